/*
 * index_await.c: makes a schema change wait for the concurrent index builds on its tables.
 *
 * On one server, CREATE INDEX CONCURRENTLY holds a table lock from its start to its end. Here each
 * step locks the table separately (index_concurrent.c), so a waiting command would run between two
 * of them. The command therefore releases its locks again, up to ROUNDS times, while the build has
 * rows in nodedb.index_builds.
 *
 * Invariants:
 * 1. The command waits without a snapshot, which the builders would wait for in turn.
 * 2. Every unbounded wait is for a table lock, so deadlocks are detected. If the build stays between
 *    two steps, perhaps because it needs a lock of this session, the command goes first.
 * 3. The nodes' agreement does not depend on this wait (index_unshared.c).
 */
#include "index_await.h"

#include "index_unshared.h"
#include "table_locks.h"

#include "hooks.h"
#include "locks/tables.h"
#include "session/commit.h"
#include "session/session.h"
#include "util/latch_sleep.h"
#include "util/subtransaction.h"
#include "wait.h"

#include "access/heapam.h"
#include "catalog/index.h"
#include "catalog/namespace.h"
#include "storage/proc.h"
#include "tcop/pquery.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

#define POLL_MS 20
#define ROUNDS 5
#define ROUND_MS 1000 /* how long the command polls before it requests the locks again */

/* A row of nodedb.index_builds. This node may lack the relations. */
typedef struct BuildRow
{
	Oid table;
	Oid index;
	const char *state;
} BuildRow;

static char *column_text(Relation builds, TupleTableSlot *slot, const char *name)
{
	bool is_null;

	return TextDatumGetCString(
		slot_getattr(slot, get_attnum(RelationGetRelid(builds), name), &is_null));
}

static BuildRow read_row(Relation builds, TupleTableSlot *slot)
{
	Oid schema = get_namespace_oid(column_text(builds, slot, "schema"), true);
	BuildRow row = {.table = get_relname_relid(column_text(builds, slot, "table_name"), schema),
					.index = get_relname_relid(column_text(builds, slot, "name"), schema),
					.state = column_text(builds, slot, "state")};

	/* In the last step of a global key, only a row without a table is left. */
	if (!OidIsValid(row.table))
		row.table = IndexGetRelation(row.index, true);
	return row;
}

/* Scans nodedb.index_builds directly, because a query would count as a read by the client. */
static bool has_row(bool (*matches)(BuildRow row, const void *arg), const void *arg)
{
	Relation builds =
		try_table_open(get_relname_relid("index_builds", nodedb_schema_oid()), AccessShareLock);
	TableScanDesc scan;
	TupleTableSlot *slot;
	bool found = false;

	if (builds == NULL)
		return false;
	scan = heap_beginscan(builds, SnapshotSelf, 0, NULL, NULL, SO_TYPE_SEQSCAN);
	slot = table_slot_create(builds, NULL);
	while (!found && heap_getnextslot(scan, ForwardScanDirection, slot))
		found = matches(read_row(builds, slot), arg);
	ExecDropSingleTupleTableSlot(slot);
	heap_endscan(scan);
	table_close(builds, AccessShareLock);
	return found;
}

/* A build cannot finish before a transaction that has written its table. */
static bool is_awaited(BuildRow row, const void *tables)
{
	return list_member_oid(tables, row.table) && strcmp(row.state, "unwanted") != 0 &&
		   table_locks_local_mode(row.table) < RowExclusiveLock;
}

static bool builds_end_soon(const DdlCommand *c, TimestampTz began)
{
	TimestampTz end = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), ROUND_MS);

	while (has_row(is_awaited, c->relations))
	{
		TimestampTz now = GetCurrentTimestamp();

		if (LockTimeout > 0 && TimestampDifferenceExceeds(began, now, LockTimeout))
			ereport(ERROR, (errcode(ERRCODE_LOCK_NOT_AVAILABLE),
							errmsg("canceling statement due to lock timeout"),
							errdetail("The command was waiting for a concurrent index build."),
							errhint("See nodedb.index_builds.")));
		if (now >= end)
			return false;
		check_applying();
		InvalidateCatalogSnapshot();
		latch_sleep(POLL_MS, PG_WAIT_LOCK | LOCKTAG_RELATION);
	}
	return true;
}

static bool lock_and_release(void *command)
{
	(void) ddl_lock_relations(command);
	return false;
}

/* Returns false if the transaction still has a snapshot, as in REPEATABLE READ. */
static bool release_snapshot(void)
{
	if (ActiveSnapshotSet() && GetActiveSnapshot() == ActivePortal->portalSnapshot)
	{
		PopActiveSnapshot();
		ActivePortal->portalSnapshot = NULL;
	}
	InvalidateCatalogSnapshot();
	return !TransactionIdIsValid(MyProc->xmin);
}

bool index_await_builds(DdlCommand *c)
{
	TimestampTz began = GetCurrentTimestamp();

	if (c->scope != DDL_CLUSTER || !nodedb_replicate_ddl || c->call == NULL ||
		c->call->context != PROCESS_UTILITY_TOPLEVEL || ActivePortal == NULL ||
		commit_reserving() != 0 || !(ddl_locks_relations(c) || IsA(c->stmt, RenameStmt)) ||
		!has_row(is_awaited, c->relations) || !ddl_may_reserve(c))
		return false;
	session_before_utility();
	if (release_snapshot())
		for (int round = 0; round < ROUNDS && !builds_end_soon(c, began); round++)
			(void) subtransaction_keep_if(lock_and_release, c);
	EnsurePortalSnapshotExists();
	AcceptInvalidationMessages();
	return true;
}

static bool is_unfinished(BuildRow row, const void *index)
{
	return row.index == *(const Oid *) index &&
		   (strcmp(row.state, "waiting") == 0 || strcmp(row.state, "building") == 0);
}

void index_await_refuse_drop(const Node *stmt)
{
	const DropStmt *drop = (const DropStmt *) stmt;
	ListCell *cell;

	foreach (cell, IsA(stmt, DropStmt) && drop->removeType == OBJECT_INDEX ? drop->objects : NIL)
	{
		Oid index = RangeVarGetRelid(makeRangeVarFromNameList(lfirst(cell)), NoLock, true);

		if (OidIsValid(index) && index_unshared_is_build(index) && has_row(is_unfinished, &index))
			ereport(ERROR, (errcode(ERRCODE_OBJECT_IN_USE),
							errmsg("cannot drop index \"%s\" while it is being built",
								   get_rel_name(index)),
							errdetail("A node that has not finished would create it again."),
							errhint("Cancel the build, or wait for it. See nodedb.index_builds.")));
	}
}
