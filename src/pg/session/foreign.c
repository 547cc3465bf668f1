/*
 * foreign.c: lets a foreign server commit only after this transaction can no longer conflict.
 *
 * postgres_fdw and similar wrappers send COMMIT in a PRE_COMMIT callback. It runs before nodedb's,
 * because PostgreSQL calls the newest callback first and a wrapper registers on first use. A
 * conflict found in nodedb's callback would come too late: the client would retry, and the foreign
 * server would get its changes twice.
 *
 * So a transaction that writes to both foreign and replicated tables registers another callback,
 * which runs before the wrapper's and reserves all changed keys. Once the reservation is granted,
 * this node has applied all earlier entries. An earlier conflicting entry would have needed this
 * transaction's locks and aborted it, and a later one fails on the reservation. The wrapper then
 * sends COMMIT while this transaction holds no ticket, so it delays no other commit.
 *
 * As in PostgreSQL, the foreign server can still commit and the local transaction then fail. Here
 * that requires losing the quorum or this node between the two commits.
 *
 * A SERIALIZABLE transaction is refused, because its reads hold no locks and so the reservation
 * does not protect them.
 */
#include "nodedb.h"

#include "read.h"
#include "session.h"

#include "hooks.h"
#include "shmem.h"
#include "util/process_mode.h"
#include "capture/parts.h"
#include "capture/writeset.h"

#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "catalog/pg_inherits.h"
#include "common/pg_prng.h"
#include "miscadmin.h"
#include "storage/proc.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

/* With more keys than this, whole tables are reserved instead of rows. */
#define KEYS_MAX 10000
#define PAUSE_MS 20

static LocalTransactionId wrote_lxid =
	InvalidLocalTransactionId; /* the transaction that has written to a foreign table */

/* ---- the pre-commit reservation ---- */

static void keep_table_keys(TxnPart *part)
{
	uint32 n = 0;

	for (uint32 i = 0; i < part->n_keys; i++)
		if (part->keys[i].mode >= KEY_REL_ROW_EXCLUSIVE)
			part->keys[n++] = (EntryKey){.hash = part->keys[i].hash,
										 .mode = Max(part->keys[i].mode, KEY_REL_EXCLUSIVE)};
	part->n_keys = n;
}

static void reserve_part(TxnPart *part)
{
	TimestampTz began = GetCurrentTimestamp();

	while (part->n_keys > 0 && !session_reserve(part->group, part->keys, part->n_keys, true))
	{
		if (TimestampDifferenceExceeds(began, GetCurrentTimestamp(), nodedb_commit_timeout))
			ereport(ERROR,
					(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
					 errmsg("could not reserve the transaction's changes within %d ms",
							nodedb_commit_timeout),
					 errdetail("The transaction also wrote to a foreign table, which can be "
							   "committed only after conflicts with other nodes are ruled out."),
					 errhint("Retry the transaction. It had no effect on the cluster or on the "
							 "foreign server.")));
		pg_usleep((long) (PAUSE_MS * 1000 * (0.5 + pg_prng_double(&pg_global_prng_state))));
		CHECK_FOR_INTERRUPTS();
	}
}

static void reserve_all(void)
{
	uint32 n;
	uint64 n_keys = 0;
	TxnPart *parts;
	MemoryContext old = MemoryContextSwitchTo(TopTransactionContext);

	writeset_join_values();
	parts = parts_make(&n);
	for (uint32 i = 0; i < n; i++)
	{
		if (parts[i].n_reads > 0)
			ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
							errmsg("a SERIALIZABLE transaction cannot write to both replicated "
								   "tables and foreign tables"),
							errdetail("The foreign server would have to commit before the "
									  "transaction's reads are checked for conflicts."),
							errhint("Use REPEATABLE READ, or two transactions.")));
		n_keys += parts[i].n_keys;
	}
	for (uint32 i = 0; i < n; i++)
	{
		if (n_keys > KEYS_MAX)
			keep_table_keys(&parts[i]);
		reserve_part(&parts[i]);
	}
	MemoryContextSwitchTo(old);
	CHECK_FOR_INTERRUPTS();
	session_check_doomed();
}

static void xact_callback(XactEvent event, void *arg)
{
	if (event != XACT_EVENT_PRE_COMMIT || wrote_lxid != pg_lxid(MyProc) || apply_active)
		return;
	read_deferred_confirm();
	if (writeset_has_ops())
	{
		session_check_doomed();
		reserve_all();
	}
}

/* ---- detecting writes to foreign tables ---- */

static void record_foreign_write(void)
{
	wrote_lxid = pg_lxid(MyProc);
	/* Register again, to run before any callback that was registered in the meantime. */
	UnregisterXactCallback(xact_callback, NULL);
	RegisterXactCallback(xact_callback, NULL);
}

static bool any_is_foreign(List *opened)
{
	ListCell *lc;

	foreach (lc, opened)
		if (((ResultRelInfo *) lfirst(lc))->ri_FdwRoutine != NULL)
			return true;
	return false;
}

void foreign_executor_run(QueryDesc *query, const ExecutorCall *call)
{
	executor_next(query, call);
	if (query->operation != CMD_SELECT || query->plannedstmt->hasModifyingCTE)
	{
		EState *estate = query->estate;

		/* Partitions that rows were routed to are not in the plan. */
		if (any_is_foreign(estate->es_opened_result_relations) ||
			any_is_foreign(estate->es_tuple_routing_result_relations))
			record_foreign_write();
	}
}

static bool has_foreign_table(RangeVar *name)
{
	Oid relid = name == NULL ? InvalidOid : RangeVarGetRelid(name, NoLock, true);
	ListCell *lc;

	if (!OidIsValid(relid))
		return false;
	foreach (lc, find_all_inheritors(relid, NoLock, NULL))
		if (get_rel_relkind(lfirst_oid(lc)) == RELKIND_FOREIGN_TABLE)
			return true;
	return false;
}

/* COPY FROM and TRUNCATE do not pass through the executor hook. */
static bool writes_to_foreign_table(Node *stmt)
{
	ListCell *lc;

	if (IsA(stmt, CopyStmt))
		return ((CopyStmt *) stmt)->is_from && has_foreign_table(((CopyStmt *) stmt)->relation);
	if (IsA(stmt, TruncateStmt))
		foreach (lc, ((TruncateStmt *) stmt)->relations)
			if (has_foreign_table(lfirst_node(RangeVar, lc)))
				return true;
	return false;
}

void foreign_utility(UtilityCall *call)
{
	bool writes =
		(IsA(call->pstmt->utilityStmt, CopyStmt) || IsA(call->pstmt->utilityStmt, TruncateStmt)) &&
		IsTransactionState() && !apply_active && writes_to_foreign_table(call->pstmt->utilityStmt);

	utility_next(call);
	if (writes)
		record_foreign_write();
}
