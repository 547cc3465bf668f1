/*
 * subscription.c: a transaction that a publisher sends takes effect once, whatever happens to the
 * node of the subscription.
 *
 * PostgreSQL keeps how far a subscription is, its replication origin, in the WAL record of the
 * local commit. Here the log makes a transaction last: after a crash of the node, or when the
 * applier finishes for a worker that has ended, the rows are there and the origin has not moved,
 * and the publisher would send them again. So each transaction also writes its place into a row of
 * nodedb.subscription_progress, and a worker that begins first moves its origin to that place.
 *
 * The same holds for the first copy of a table, whose state in pg_subscription_rel changes with the
 * commit that brings its rows.
 *
 * Invariants:
 * 1. Rows of a publisher and their place are committed together.
 * 2. Two attempts at one transaction change the same row: the log lets one pass, or the second
 *    finds the place taken. It fails, and its successor begins behind it.
 * 3. What a worker wrote on this node alone before is durable when a later place is proposed: it is
 *    not sent again.
 */
#include "subscription.h"

#include "session.h"
#include "shmem.h"
#include "capture/writeset.h"

#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/pg_replication_origin.h"
#include "catalog/pg_type_d.h"
#include "executor/spi.h"
#include "replication/origin.h"
#include "replication/worker_internal.h"
#include "storage/lmgr.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/pg_lsn.h"
#include "utils/snapmgr.h"

static bool has_begun = false; /* this worker's origin is where the cluster's rows are */
static bool is_flushed = true; /* nothing of this node alone since */

/* The row of this worker: relation 0 is the worker of the whole subscription. */
#define ROW_TYPES INT8OID, OIDOID, OIDOID
#define ROW_VALUES                                                                                 \
	Int64GetDatum(nodedb_shared->self), ObjectIdGetDatum(MyLogicalRepWorker->subid),               \
		ObjectIdGetDatum(MyLogicalRepWorker->relid)

static void execute(const char *query, int n, Oid *types, Datum *values, int expected)
{
	if (SPI_execute_with_args(query, n, types, values, NULL, false, 0) != expected)
		elog(ERROR, "nodedb: could not follow the progress of a subscription");
}

/* ---- a worker begins ---- */

static void move_origin(XLogRecPtr place)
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
	if (replorigin_get_progress(origin, false) < place)
		replorigin_advance(origin, place, InvalidXLogRecPtr, false, true);
	UnlockRelationOid(ReplicationOriginRelationId, RowExclusiveLock);
}

static void begin(void *arg)
{
	Oid types[] = {ROW_TYPES};
	Datum values[] = {ROW_VALUES};
	bool isnull;

	/* An earlier worker's last transaction may not be applied here yet. */
	(void) set_config_option("nodedb.read_consistency", "strong", PGC_USERSET, PGC_S_SESSION,
							 GUC_ACTION_SAVE, true, 0, false);
	execute("SELECT lsn FROM nodedb.subscription_progress"
			" WHERE node = $1 AND subscription = $2 AND relation = $3",
			3, types, values, SPI_OK_SELECT);
	if (SPI_processed == 0)
		return;
	session_note_local_write();
	move_origin(
		DatumGetLSN(SPI_getbinval(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, 1, &isnull)));
	/* The copy is there: go on behind it. */
	if (OidIsValid(MyLogicalRepWorker->relid))
		execute("UPDATE pg_catalog.pg_subscription_rel SET srsubstate = 'f', srsublsn = NULL"
				" WHERE srsubid = $2 AND srrelid = $3"
				" AND srsubstate IN ('i', 'd')",
				3, types, values, SPI_OK_UPDATE);
}

/* ---- a transaction ends ---- */

static void note(void *arg)
{
	XLogRecPtr *place = arg;
	Oid types[] = {ROW_TYPES, PG_LSNOID};
	Datum values[] = {ROW_VALUES, LSNGetDatum(*place)};

	execute("INSERT INTO nodedb.subscription_progress AS p VALUES ($1, $2, $3, $4)"
			" ON CONFLICT (node, subscription, relation)"
			" DO UPDATE SET lsn = excluded.lsn WHERE p.lsn < excluded.lsn",
			4, types, values, SPI_OK_INSERT);
	if (SPI_processed == 0)
		ereport(
			ERROR,
			(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
			 errmsg("the publisher's transaction that ends at %X/%X is already committed",
					LSN_FORMAT_ARGS(*place)),
			 errdetail("An earlier worker of the subscription applied it."),
			 errhint("No action is needed. The next worker will start after this transaction.")));
}

/* There is no statement around it that would have one. */
static void run_with_snapshot(void (*run)(void *arg), void *arg)
{
	PushActiveSnapshot(GetTransactionSnapshot());
	session_internal(run, arg);
	PopActiveSnapshot();
}

/* Older scripts of the extension have no such table. */
static bool follows(void)
{
	return nodedb_shared != NULL && session_in_replicated_database() &&
		   pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_NONE &&
		   OidIsValid(nodedb_am_oid()) &&
		   OidIsValid(get_relname_relid("subscription_progress", nodedb_schema_oid()));
}

void subscription_pre_commit(void)
{
	XLogRecPtr place = replorigin_session_origin_lsn;

	if (likely(MyLogicalRepWorker == NULL) || !follows())
		return;
	if (!has_begun)
		run_with_snapshot(begin, NULL);
	has_begun = true;
	if (!writeset_has_ops())
	{
		is_flushed = false;
		return;
	}
	if (replorigin_session_origin == InvalidRepOriginId)
		return;
	if (!is_flushed)
		XLogFlush(XactLastCommitEnd);
	is_flushed = true;
	/* The copy of a table has the place where its slot begins. */
	if (place == InvalidXLogRecPtr)
		place = replorigin_session_get_progress(false);
	run_with_snapshot(note, &place);
}
