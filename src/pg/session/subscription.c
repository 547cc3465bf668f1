/*
 * subscription.c: applies each transaction of a node-local subscription exactly once.
 *
 * PostgreSQL stores a subscription's progress (its replication origin) in the local commit record.
 * In nodedb, the replicated log makes a transaction durable. After a crash, or when the applier
 * finishes the commit of a worker that has exited, the rows exist but the origin has not advanced,
 * so the publisher would send them again. Each transaction therefore also writes its LSN to
 * nodedb.subscription_progress, and a new worker first advances its origin to that LSN.
 *
 * The same applies to a table's initial copy, whose state in pg_subscription_rel changes in the
 * commit that inserts its rows.
 *
 * Invariants:
 * 1. A publisher's rows and their LSN are committed together.
 * 2. Two attempts at one transaction update the same progress row. Either certification rejects
 *    one, or the second finds the LSN already recorded. That worker fails, and its successor starts
 *    after the transaction.
 * 3. The earlier node-local writes of all the subscription's workers are durable before a later LSN
 *    is proposed, because the publisher will not send them again.
 * 4. A table's worker replaces its slot only after a commit that conflicts with every earlier copy.
 * 5. The applier restores only the replicated half of a transaction. If the subscription also has
 *    node-local tables, its origin therefore stays, and it skips only the replicated tables.
 *    A transaction is refused if that might not repeat exactly its node-local half.
 */
#include "subscription.h"

#include "scope.h"
#include "session.h"
#include "shmem.h"
#include "capture/writeset.h"
#include "internal.h"
#include "util/setting_save.h"

#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/pg_replication_origin.h"
#include "catalog/pg_subscription_rel.h"
#include "catalog/pg_type_d.h"
#include "executor/spi.h"
#include "postmaster/bgworker.h"
#include "replication/origin.h"
#include "replication/worker_internal.h"
#include "storage/lmgr.h"
#include "storage/sinval.h"
#include "utils/lsyscache.h"
#include "utils/pg_lsn.h"
#include "utils/snapmgr.h"

bool subscription_is_local = true;

static bool progress_restored = false; /* the origin has been advanced to the recorded LSN */
static bool is_flushed = true;		   /* no node-local commit since the last flush */
static Oid changed_local_table;		   /* one that the committing transaction has changed */

/* The key of this worker's row. Relation 0 denotes the subscription's apply worker. */
#define ROW_TYPES INT8OID, OIDOID, OIDOID
#define ROW_VALUES                                                                                 \
	Int64GetDatum(nodedb_shared->self), ObjectIdGetDatum(MyLogicalRepWorker->subid),               \
		ObjectIdGetDatum(MyLogicalRepWorker->relid)

static void execute(const char *query, int n, Oid *types, Datum *values, int expected)
{
	if (SPI_execute_with_args(query, n, types, values, NULL, false, 0) != expected)
		elog(ERROR, "nodedb: could not follow the progress of a subscription");
}

/*
 * The subscription's replicated tables, if skipping them leaves exactly the node-local half of a
 * transaction. Returns NIL if there is no such half, or if a trigger might write to the other half.
 */
static List *list_skippable_tables(void)
{
	List *replicated = NIL;
	uint64 count = internal_run(
		"SELECT srrelid, srrelid IN (SELECT coalesce(relid::pg_catalog.oid, tgrelid)"
		" FROM pg_catalog.pg_trigger LEFT JOIN pg_catalog.pg_partition_ancestors(tgrelid) ON true"
		" WHERE tgenabled IN ('A', 'R') AND NOT tgisinternal)"
		" FROM pg_catalog.pg_subscription_rel WHERE srsubid = $1",
		ARGUMENTS(ARGUMENT_OID(MyLogicalRepWorker->subid)));
	bool isnull;

	for (uint64 i = 0; i < count; i++)
	{
		Oid relid = DatumGetObjectId(internal_value(i, 1, &isnull));

		if (DatumGetBool(internal_value(i, 2, &isnull)))
			return NIL;
		if (ddl_relation_scope(relid) == DDL_CLUSTER)
			replicated = lappend_oid(replicated, relid);
	}
	return (uint64) list_length(replicated) == count ? NIL : replicated;
}

/* ---- worker startup ---- */

/* Invariant 4. A read could miss a copy that this node has not applied, or that is still committing. */
static void fence_earlier_copies(void)
{
	Oid types[] = {ROW_TYPES};
	Datum values[] = {ROW_VALUES};

	execute("INSERT INTO nodedb.subscription_progress AS p VALUES ($1, $2, $3, '0/0')"
			" ON CONFLICT (node, subscription, relation) DO UPDATE SET lsn = p.lsn",
			3, types, values, SPI_OK_INSERT);
	execute("DELETE FROM nodedb.subscription_progress"
			" WHERE node = $1 AND subscription = $2 AND relation = $3 AND lsn = '0/0'",
			3, types, values, SPI_OK_DELETE);
}

/* Invariant 5. PostgreSQL skips a table's changes before the LSN where its synchronization ended. */
static bool skip_replicated_tables(XLogRecPtr lsn)
{
	Oid subid = MyLogicalRepWorker->subid;
	List *replicated = list_skippable_tables();
	ListCell *cell;

	foreach (cell, replicated)
		internal_run("UPDATE pg_catalog.pg_subscription_rel SET srsubstate = 's',"
					 " srsublsn = greatest(srsublsn, $3)"
					 " WHERE srsubid = $1 AND srrelid = $2 AND srsubstate IN ('s', 'r')",
					 ARGUMENTS(ARGUMENT_OID(subid), ARGUMENT_OID(lfirst_oid(cell)),
							   {PG_LSNOID, LSNGetDatum(lsn)}));
	return replicated != NIL;
}

static void resume_after(XLogRecPtr lsn)
{
	char name[NAMEDATALEN];
	RepOriginId origin;

	if (OidIsValid(MyLogicalRepWorker->relid))
		snprintf(name, sizeof(name), "pg_%u_%u", MyLogicalRepWorker->subid,
				 MyLogicalRepWorker->relid);
	else
		snprintf(name, sizeof(name), "pg_%u", MyLogicalRepWorker->subid);
	origin = replorigin_by_name(name, true);
	if (origin == InvalidRepOriginId)
		origin = replorigin_create(name);
	LockRelationOid(ReplicationOriginRelationId, RowExclusiveLock);
	if (replorigin_get_progress(origin, false) < lsn &&
		(OidIsValid(MyLogicalRepWorker->relid) || !skip_replicated_tables(lsn)))
		replorigin_advance(origin, lsn, InvalidXLogRecPtr, false, true);
	UnlockRelationOid(ReplicationOriginRelationId, RowExclusiveLock);
}

static void restore_progress(void *arg)
{
	Oid types[] = {ROW_TYPES};
	Datum values[] = {ROW_VALUES};
	bool isnull;

	if (OidIsValid(MyLogicalRepWorker->relid) &&
		ddl_relation_scope(MyLogicalRepWorker->relid) == DDL_CLUSTER)
		fence_earlier_copies();
	/* An earlier worker's last transaction may not be applied here yet. */
	setting_save("nodedb.read_consistency", "strong");
	execute("SELECT lsn FROM nodedb.subscription_progress"
			" WHERE node = $1 AND subscription = $2 AND relation = $3",
			3, types, values, SPI_OK_SELECT);
	if (SPI_processed == 0)
		return;
	session_note_local_write();
	resume_after(DatumGetLSN(internal_value(0, 1, &isnull)));
	/* The initial copy is committed, so mark it as finished. */
	if (OidIsValid(MyLogicalRepWorker->relid))
		execute("UPDATE pg_catalog.pg_subscription_rel SET srsubstate = 'f', srsublsn = NULL"
				" WHERE srsubid = $2 AND srrelid = $3"
				" AND srsubstate IN ('i', 'd')",
				3, types, values, SPI_OK_UPDATE);
}

/* ---- commit ---- */

static void record_progress(void *arg)
{
	XLogRecPtr *lsn = arg;
	Oid types[] = {ROW_TYPES, PG_LSNOID};
	Datum values[] = {ROW_VALUES, LSNGetDatum(*lsn)};

	execute("INSERT INTO nodedb.subscription_progress AS p VALUES ($1, $2, $3, $4)"
			" ON CONFLICT (node, subscription, relation)"
			" DO UPDATE SET lsn = excluded.lsn WHERE p.lsn < excluded.lsn",
			4, types, values, SPI_OK_INSERT);
	if (SPI_processed == 0)
		ereport(
			ERROR,
			(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
			 errmsg("the publisher's transaction that ends at %X/%X is already committed",
					LSN_FORMAT_ARGS(*lsn)),
			 errdetail("An earlier worker of the subscription applied it."),
			 errhint("No action is needed. The next worker will start after this transaction.")));
}

/* Invariant 5. The result stays valid until a catalog changes. */
static void check_local_half(void *table_name)
{
	static uint64 checked_at = PG_UINT64_MAX;
	uint64 now = SharedInvalidMessageCounter;

	if (checked_at != now && list_skippable_tables() == NIL)
		ereport(
			ERROR,
			(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			 errmsg("subscription cannot change local table \"%s\" together with replicated tables",
					(const char *) table_name),
			 errdetail("Because triggers or functions are involved, the local changes could not "
					   "be repeated after a crash."),
			 errhint("Give a trigger's target the access method of the subscribed tables, or "
					 "disable the replica triggers. The subscription can then continue.")));
	checked_at = now;
}

void subscription_note_local_change(Oid relid)
{
	bool advances_cluster_origin = replorigin_session_origin >= FIRST_CLUSTER_ORIGIN &&
								   replorigin_session_origin != DoNotReplicateId &&
								   replorigin_session_origin_lsn != InvalidXLogRecPtr;

	if ((MyLogicalRepWorker == NULL && !advances_cluster_origin) ||
		get_rel_namespace(relid) == nodedb_schema_oid())
		return;
	if (advances_cluster_origin)
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot change local table \"%s\" under a cluster-wide replication origin",
						get_rel_name(relid)),
				 errdetail("A crash could lose the changes, but keep the origin's progress."),
				 errhint("For local tables, create an origin with nodedb.replicate_ddl = off.")));
	changed_local_table = relid;
}

/* There is no enclosing statement that would provide a snapshot. */
static void run_with_snapshot(void (*run)(void *arg), void *arg)
{
	PushActiveSnapshot(GetTransactionSnapshot());
	session_internal(run, arg);
	PopActiveSnapshot();
}

/* Older versions of the extension do not have the progress table. */
static bool tracks_progress(void)
{
	return nodedb_shared != NULL && session_in_replicated_database() &&
		   pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_NONE &&
		   OidIsValid(nodedb_am_oid()) &&
		   OidIsValid(get_relname_relid("subscription_progress", nodedb_schema_oid()));
}

bool subscription_worker_is_parallel(void)
{
	return strcmp(MyBgworkerEntry->bgw_function_name, "ParallelApplyWorkerMain") == 0;
}

void subscription_pre_commit(void)
{
	XLogRecPtr lsn = replorigin_session_origin_lsn;
	Oid local_table = changed_local_table;

	if (likely(MyLogicalRepWorker == NULL))
		return;
	changed_local_table = InvalidOid;
	if (OidIsValid(local_table) && writeset_has_ops())
		run_with_snapshot(check_local_half, get_rel_name(local_table));
	if (!subscription_is_local || !tracks_progress())
		return;
	if (!progress_restored && !subscription_worker_is_parallel())
		run_with_snapshot(restore_progress, NULL);
	progress_restored = true;
	if (!writeset_has_ops())
	{
		is_flushed = false;
		/* A table's worker cannot resume from an earlier state, because it has dropped its slot. */
		if (subscription_worker_is_parallel() ||
			MyLogicalRepWorker->relstate == SUBREL_STATE_SYNCDONE)
			ForceSyncCommit();
		return;
	}
	if (replorigin_session_origin == InvalidRepOriginId)
		return;
	/* For an initial copy, use the start position of its slot. */
	if (lsn == InvalidXLogRecPtr)
		lsn = replorigin_session_get_progress(false);
	run_with_snapshot(record_progress, &lsn);
	/* A parallel worker and the apply worker do not know what the other has left unflushed. */
	if (!is_flushed || subscription_worker_is_parallel())
		XLogFlush(XactLastRecEnd);
	is_flushed = true;
}
