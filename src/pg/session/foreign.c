/*
 * foreign.c: the other server hears COMMIT when this transaction cannot lose any more.
 *
 * postgres_fdw and its like send COMMIT to their servers in PRE_COMMIT callbacks, which run
 * before ours: PostgreSQL calls the newest first, and a wrapper registers itself when it is
 * first used. A conflict that shows in our callback would come too late: the client runs the
 * transaction again, and the other server has its part twice.
 *
 * So a transaction that has written to a foreign table and to distributed ones reserves, in a
 * callback that it registers behind the wrapper's, all that it changed. When that is granted,
 * everything before it in the log is applied here. What conflicts with this transaction would
 * have needed its locks, so it would have been told to give way; and what comes later loses to
 * the reservation. Then the wrapper sends its COMMIT, with no ticket held that others wait
 * behind.
 *
 * What is left is what PostgreSQL has, too: the other server has committed, and this one fails
 * before it does. Here that takes the loss of the majority, or of the node, in between.
 *
 * SERIALIZABLE: what was read has no lock, so a reservation proves nothing of it. Refused.
 */
#include "foreign.h"

#include "session.h"

#include "shmem.h"
#include "util/process_mode.h"
#include "capture/parts.h"
#include "capture/writeset.h"

#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "catalog/pg_inherits.h"
#include "common/pg_prng.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "storage/proc.h"
#include "tcop/utility.h"
#include "utils/lsyscache.h"
#include "utils/timestamp.h"

/* Above it the tables are reserved instead of their rows. */
#define KEYS_MAX 10000
#define PAUSE_MS 20

static ExecutorRun_hook_type prev_executor_run = NULL;
static ProcessUtility_hook_type prev_process_utility = NULL;
static LocalTransactionId wrote_lxid =
	InvalidLocalTransactionId; /* the transaction that has written to a foreign table */

/* ---- before the others' callbacks ---- */

static void only_tables(TxnPart *part)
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
			only_tables(&parts[i]);
		reserve_part(&parts[i]);
	}
	MemoryContextSwitchTo(old);
	CHECK_FOR_INTERRUPTS();
	session_check_doomed();
}

static void xact_callback(XactEvent event, void *arg)
{
	if (event == XACT_EVENT_PRE_COMMIT && wrote_lxid == pg_lxid(MyProc) && !apply_active &&
		writeset_has_ops())
	{
		session_check_doomed();
		reserve_all();
	}
}

/* ---- who writes to a foreign table ---- */

static void note_write(void)
{
	wrote_lxid = pg_lxid(MyProc);
	/* In front of whoever has registered meanwhile. */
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

static void executor_run(QueryDesc *query, ScanDirection direction, uint64 count PG_ONCE)
{
	pg_executor_run(prev_executor_run ? prev_executor_run : standard_ExecutorRun, query, direction,
					count, once);
	if (query->operation != CMD_SELECT || query->plannedstmt->hasModifyingCTE)
	{
		EState *estate = query->estate;

		/* Partitions that rows were routed to are not in the plan. */
		if (any_is_foreign(estate->es_opened_result_relations) ||
			any_is_foreign(estate->es_tuple_routing_result_relations))
			note_write();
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

/* COPY FROM and TRUNCATE have no executor. */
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

static void process_utility(PlannedStmt *pstmt, const char *source, bool read_only_tree,
							ProcessUtilityContext context, ParamListInfo params,
							QueryEnvironment *env, DestReceiver *dest, QueryCompletion *qc)
{
	bool writes = (IsA(pstmt->utilityStmt, CopyStmt) || IsA(pstmt->utilityStmt, TruncateStmt)) &&
				  IsTransactionState() && !apply_active &&
				  writes_to_foreign_table(pstmt->utilityStmt);

	(prev_process_utility ? prev_process_utility : standard_ProcessUtility)(
		pstmt, source, read_only_tree, context, params, env, dest, qc);
	if (writes)
		note_write();
}

void foreign_init(void)
{
	prev_executor_run = ExecutorRun_hook;
	ExecutorRun_hook = executor_run;
	prev_process_utility = ProcessUtility_hook;
	ProcessUtility_hook = process_utility;
}
