/*
 * resharded.c: refuses snapshots that are older than a table's shards (resharded.h).
 *
 * A shard's dependency on its access method is as old as the shard, and a merged or moved table gets
 * a new one. A snapshot that does not see that row of pg_depend may not see the table's rows.
 *
 * That is harmless for a table that is simply new. So only snapshots that may be older than the
 * server's last resharding are checked. No snapshot survives a restart, so shared memory suffices to
 * remember it. A hot standby does not know it, and checks all snapshots.
 */
#include "resharded.h"

#include "nodedb.h"
#include "util/catalog_scan.h"

#include "access/transam.h"
#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/pg_am.h"
#include "catalog/pg_depend.h"
#include "executor/executor.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

/* The highest full ID of a resharding transaction, or 0. Any process may change it. */
static pg_atomic_uint64 *newest;
static pg_atomic_uint64 *count;

typedef struct OwnChange
{
	Oid relid;
	CommandId command; /* the first whose snapshot shows the moved rows */
} OwnChange;

static List *own_changes; /* of the current transaction */

Size resharded_shmem_size(void)
{
	return sizeof(*newest) + sizeof(*count);
}

void resharded_shmem_init(void *at, bool found)
{
	newest = at;
	count = newest + 1;
	if (found)
		return;
	pg_atomic_init_u64(newest, 0);
	pg_atomic_init_u64(count, 0);
}

uint64 resharded_count(void)
{
	return pg_atomic_read_u64(count);
}

void resharded_note(void)
{
	uint64 own = U64FromFullTransactionId(GetTopFullTransactionId());
	uint64 seen = pg_atomic_read_u64(newest);

	(void) pg_atomic_fetch_add_u64(count, 1);
	while (seen < own && !pg_atomic_compare_exchange_u64(newest, &seen, own))
		continue;
}

static void forget_own_changes(void *unused)
{
	own_changes = NIL;
}

void resharded_note_done(Oid relid, bool had_rows)
{
	static MemoryContextCallback at_end = {.func = forget_own_changes};
	MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
	OwnChange *change = palloc(sizeof(OwnChange));

	*change = (OwnChange){relid, had_rows ? GetCurrentCommandId(false) : FirstCommandId};
	own_changes = lappend(own_changes, change);
	if (list_length(own_changes) == 1)
		MemoryContextRegisterResetCallback(TopTransactionContext, &at_end);
	MemoryContextSwitchTo(caller);
}

void resharded_note_move(Oid relid)
{
	resharded_note();
	(void) changeDependencyFor(RelationRelationId, relid, AccessMethodRelationId, nodedb_am_oid(),
							   nodedb_am_oid());
	CommandCounterIncrement();
}

static bool may_be_older(Snapshot snapshot)
{
	uint64 xid;

	if (newest == NULL || snapshot == NULL || snapshot->snapshot_type != SNAPSHOT_MVCC)
		return false;
	if (snapshot->takenDuringRecovery)
		return true;
	xid = pg_atomic_read_u64(newest);
	if (xid == 0 || TransactionIdPrecedes((TransactionId) xid, snapshot->xmin))
		return false;
	if (U64FromFullTransactionId(ReadNextFullTransactionId()) - xid <= PG_INT32_MAX)
		return true;
	/* The comparison has wrapped around. */
	return !pg_atomic_compare_exchange_u64(newest, &xid, 0);
}

static bool is_newer(HeapTuple row, Snapshot snapshot)
{
	TransactionId xmin = HeapTupleHeaderGetXmin(row->t_data);

	return TransactionIdIsNormal(xmin) && !TransactionIdIsCurrentTransactionId(xmin) &&
		   XidInMVCCSnapshot(xmin, snapshot);
}

static bool has_newer_storage(Oid relid, Snapshot snapshot)
{
	HeapTuple row = SearchSysCache1(RELOID, ObjectIdGetDatum(relid));
	SysScanDesc scan;
	bool found;

	if (!HeapTupleIsValid(row))
		return false;
	found = is_newer(row, snapshot);
	ReleaseSysCache(row);
	if (!found || !nodedb_relid_is_distributed(relid))
		return false;
	found = false;
	scan = catalog_scan_dependencies(RelationRelationId, relid);
	while (!found && (row = systable_getnext(scan)) != NULL)
		found = ((Form_pg_depend) GETSTRUCT(row))->refclassid == AccessMethodRelationId &&
				is_newer(row, snapshot);
	catalog_scan_end(scan);
	return found;
}

bool resharded_after(Oid relid, Snapshot snapshot)
{
	return unlikely(may_be_older(snapshot)) && has_newer_storage(relid, snapshot);
}

void resharded_check(Oid relid, Snapshot snapshot)
{
	if (resharded_after(relid, snapshot))
		ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
						errmsg("could not serialize access due to a concurrent schema change"),
						errdetail("\"%s\" was created, resharded or moved after the snapshot.",
								  get_rel_name(relid)),
						errhint("Retry the transaction.")));
}

/* Before PostgreSQL 18, an SQL function keeps its plan for a transaction, whatever has changed. */
static bool is_outdated_plan(const PlannedStmt *plan)
{
	ListCell *cell;

	foreach (cell, plan->rtable)
	{
		const RangeTblEntry *table = lfirst(cell);

		if (table->rtekind == RTE_RELATION &&
			table->relkind != RELKIND_COMPOSITE_TYPE && /* EXCLUDED */
			get_rel_relkind(table->relid) != table->relkind)
			return true;
	}
	return false;
}

static void check_own_change(const OwnChange *change, const QueryDesc *query)
{
	if (list_member_oid(query->plannedstmt->relationOids, change->relid) &&
		(is_outdated_plan(query->plannedstmt) ||
		 (query->snapshot != NULL && query->snapshot->curcid < change->command)))
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot use a table as it was before this transaction changed its shards"),
				 errdetail("A function has kept an earlier plan or snapshot."),
				 errhint("Change the shards in a transaction of its own.")));
}

void resharded_executor_start(QueryDesc *query, const ExecutorCall *call)
{
	ListCell *cell;

	foreach (cell, own_changes)
		check_own_change(lfirst(cell), query);
	executor_next(query, call);
	if (likely(!may_be_older(query->snapshot)) || (call->eflags & EXEC_FLAG_EXPLAIN_ONLY))
		return;
	foreach (cell, query->plannedstmt->rtable)
		if (lfirst_node(RangeTblEntry, cell)->rtekind == RTE_RELATION)
			resharded_check(lfirst_node(RangeTblEntry, cell)->relid, query->snapshot);
}
