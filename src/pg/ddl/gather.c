/*
 * gather.c: tables whose rows a transaction keeps on its own node until it commits (gather.h).
 *
 * Some commands need all rows of a table in one place: a rewrite whose values the origin computes,
 * and a move to other data groups. The origin copies the remote rows into the table's own file,
 * runs the command as on a node that has every group, and ships the result (rewrite.c). The table
 * stays *gathered* for the rest of the transaction, so no branch ever needs the shipped rows. A new
 * table is gathered from the start, and so is a sharded table that becomes a plain one again.
 *
 * Invariants:
 * 1. A gathered table is new or locked exclusively on all nodes, so its file stays complete.
 * 2. Rows are gathered into a new file, so a rollback or a crash restores the old state.
 * 3. A table whose group is remote is emptied before the transaction commits. Replicas do the same
 *    right after the command.
 * 4. Rows from group 1 are never shipped, because every node has them.
 * 5. Shards that are split or merged in place are not shipped either. The origin lacks the rows of
 *    the remote ones, so that transaction belongs to a worker and reads nothing (shards/queue.c).
 * 6. Copied rows are frozen, so the command's own snapshot shows them. Earlier ones are refused.
 */
#include "gather.h"

#include "branches.h"
#include "ddl.h"
#include "locked_rows.h"
#include "row_access.h"
#include "shard_lock.h"

#include "state/replica/held_rows.h"
#include "operate/compare/ties.h"
#include "placement.h"
#include "state/replica/regroup.h"
#include "state/replica/replica_status.h"
#include "state/replica/replicas.h"
#include "state/replica/resharded.h"
#include "scale/remote/statistics.h"
#include "session/read.h"
#include "shard_tree.h"
#include "stop_event.h"
#include "transaction_end.h"
#include "util/hash_table.h"
#include "util/process_mode.h"

#include "access/table.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "catalog/index.h"
#include "catalog/namespace.h"
#include "catalog/pg_inherits.h"
#include "commands/tablecmds.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "storage/smgr.h"
#include "utils/acl.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"

typedef struct Gathered
{
	Oid relid;
	SubTransactionId since;
	CommandId copied_at; /* of remote rows; FirstCommandId if there were none */
} Gathered;

static HTAB *gathered; /* in TopTransactionContext */

static Gathered *find_gathered(Oid relid)
{
	return gathered != NULL ? hash_search(gathered, &relid, HASH_FIND, NULL) : NULL;
}

bool gather_has_table(Oid relid)
{
	return find_gathered(relid) != NULL;
}

void gather_keep(Oid relid)
{
	Gathered *entry;
	bool found;

	if (!replicas_are_partial() || apply_active)
		return;
	if (gathered == NULL)
	{
		row_access_enable();
		gathered = hash_table_create("nodedb gathered tables", 16, sizeof(Oid), sizeof(Gathered),
									 TopTransactionContext);
	}
	entry = hash_search(gathered, &relid, HASH_ENTER, &found);
	if (!found)
		*entry = (Gathered){relid, GetCurrentSubTransactionId(), FirstCommandId};
	/* Plans and index routines depend on the locality. A rollback repeats the invalidation. */
	CacheInvalidateRelcacheByRelid(relid);
	CommandCounterIncrement();
}

/* ---- copying remote rows ---- */

static void store_row(TupleTableSlot *row, void *sink)
{
	slot_getallattrs(row);
	locked_rows_put(sink, row->tts_values, row->tts_isnull);
}

static void gather_table(Oid relid, CommandId command)
{
	Relation rel = table_open(relid, AccessExclusiveLock);
	ReindexParams params = {0};
	SavedRows rows;
	RowSink sink;

	if (!replicas_table_is_remote(rel))
	{
		table_close(rel, NoLock);
		return;
	}
	/* Open scans and pending triggers refer to the branch's tuple IDs. */
	CheckTableNotInUse(rel, "ALTER TABLE");
	rows = locked_rows_save(rel);
	table_close(rel, NoLock);

	gather_keep(relid);
	find_gathered(relid)->copied_at = command;
	ddl_empty_table(relid);
	sink = locked_rows_open_sink(relid, rows.columns);
	sink.options |= TABLE_INSERT_FROZEN;
	locked_rows_read_saved(&rows, store_row, &sink);
	locked_rows_close_sink(&sink);
	CommandCounterIncrement();
	(void) pg_reindex_relation(relid, 0, &params);
	CommandCounterIncrement();
}

void gather_rows(const List *relids)
{
	CommandId command = GetCurrentCommandId(false);
	const ListCell *cell;

	if (replicas_are_partial())
		foreach (cell, relids)
			gather_table(lfirst_oid(cell), command);
}

void gather_check_query(const QueryDesc *query)
{
	ListCell *cell;

	if (likely(gathered == NULL) || query->snapshot == NULL)
		return;
	foreach (cell, query->plannedstmt->rtable)
	{
		const Gathered *table = find_gathered(lfirst_node(RangeTblEntry, cell)->relid);

		if (table != NULL && query->snapshot->curcid < table->copied_at)
			ereport(
				ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot read table \"%s\" with a snapshot from before its schema change",
						shard_tree_application_name(table->relid)),
				 errdetail("The change has kept only the latest versions of its remote rows."),
				 errhint("Finish reading before the change, or use a VOLATILE function.")));
	}
}

/* ---- moves between data groups ---- */

/* The table itself if it has storage, and otherwise its shards. */
static List *tables_with_storage(Oid relid, LOCKMODE mode)
{
	List *tables = NIL;
	ListCell *cell;

	if (nodedb_relid_is_distributed(relid))
		return list_make1_oid(relid);
	foreach (cell, find_all_inheritors(relid, mode, NULL))
		if (nodedb_relid_is_distributed(lfirst_oid(cell)))
			tables = lappend_oid(tables, lfirst_oid(cell));
	return tables;
}

bool gather_must_ship(Oid relid)
{
	ListCell *cell;

	foreach (cell, tables_with_storage(relid, NoLock))
		if (placement_group(lfirst_oid(cell)) != PLACEMENT_DEFAULT)
		{
			/* Another node may have just set the first factor. It has to reserve the schema. */
			if (!replicas_are_partial())
				read_know_groups();
			return replicas_are_partial() || replica_status_factor() > 0;
		}
	return false;
}

/* Returns the table whose rows the command gives to other data groups, or InvalidOid. */
static Oid find_moved_table(Node *stmt)
{
	const SecLabelStmt *label = (const SecLabelStmt *) stmt;
	Oid relid;

	if (IsA(stmt, CallStmt))
		return ddl_sharded_table((CallStmt *) stmt);
	if (!IsA(stmt, SecLabelStmt) || label->objtype != OBJECT_TABLE)
		return InvalidOid;
	relid = RangeVarGetRelid(makeRangeVarFromNameList((List *) label->object), NoLock, true);
	if (!nodedb_relid_is_distributed(relid) ||
		placement_group(relid) == Max(placement_of_label(label->label), PLACEMENT_DEFAULT))
		return InvalidOid;
	return relid;
}

/* This node's rows are dropped at the commit if the new group is remote. */
static void begin_move_in_place(Oid relid, const SecLabelStmt *stmt)
{
	(void) regroup_hand_over_rows(relid, placement_of_label(stmt->label));
	if (!replicas_group_is_remote(placement_group(relid)))
		gather_keep(relid);
}

static void add_to_digest(TupleTableSlot *row, void *digest)
{
	*(uint64 *) digest += nd_checksum(&row->tts_tid, sizeof(row->tts_tid), 0);
}

static uint64 digest_row_versions(Oid relid, Snapshot (*get_snapshot)(void))
{
	Relation rel = table_open(relid, AccessShareLock);
	uint64 digest = 0;

	locked_rows_read_under(rel, get_snapshot(), add_to_digest, &digest);
	table_close(rel, AccessShareLock);
	return digest;
}

/*
 * A move copies the latest rows as the transaction's own, so its snapshot would begin to show the
 * changes of others. The command's locks and reservation already exclude further writers.
 */
static void require_unchanged_rows(Oid relid)
{
	ListCell *cell;

	foreach (cell, IsolationUsesXactSnapshot() ? tables_with_storage(relid, NoLock) : NIL)
		if (digest_row_versions(lfirst_oid(cell), GetTransactionSnapshot) !=
			digest_row_versions(lfirst_oid(cell), GetLatestSnapshot))
			ereport(ERROR,
					(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
					 errmsg("could not serialize access due to concurrent update"),
					 errdetail("The command moves the rows of table \"%s\", which have changed "
							   "since the transaction's snapshot.",
							   get_rel_name(relid)),
					 errhint("Retry the transaction, or use READ COMMITTED.")));
}

Oid gather_begin_move(const DdlCommand *c)
{
	Oid relid = find_moved_table(c->stmt);
	List *sources;

	/* Another role's command fails by itself. */
	if (!OidIsValid(relid) || !object_ownercheck(RelationRelationId, relid, GetUserId()))
		return InvalidOid;
	if (relid == regroup_table && IsA(c->stmt, SecLabelStmt))
	{
		regroup_table = InvalidOid;
		begin_move_in_place(relid, (const SecLabelStmt *) c->stmt);
		return InvalidOid;
	}
	if (relid == regroup_table || !gather_must_ship(relid))
	{
		/* Sharding keeps its new shards itself, and must not have written anything before. */
		if (IsA(c->stmt, SecLabelStmt))
			gather_keep(relid);
		else
			require_unchanged_rows(relid);
		return InvalidOid;
	}
	require_unchanged_rows(relid);
	if (IsA(c->stmt, CallStmt))
		ddl_shards_lock(relid);
	else
		LockRelationOid(relid, AccessExclusiveLock);
	sources = tables_with_storage(relid, AccessExclusiveLock);
	ties_refuse_tables(sources);
	ddl_rewrite_announce(sources);
	if (IsA(c->stmt, SecLabelStmt))
	{
		gather_keep(relid);
		resharded_note_move(relid);
	}
	return relid;
}

void gather_end_move(Oid relid)
{
	ddl_rewrite_ship(tables_with_storage(relid, NoLock));
}

/* ---- dropping rows that this node must not keep ---- */

static bool has_remote_group(Oid relid)
{
	return nodedb_relid_is_distributed(relid) && replicas_group_is_remote(placement_group(relid));
}

static bool has_pages(Oid relid)
{
	Relation rel = table_open(relid, AccessExclusiveLock);
	bool found = smgrnblocks(RelationGetSmgr(rel), MAIN_FORKNUM) > 0;

	table_close(rel, NoLock);
	return found;
}

/* The rows still exist on other nodes, so the planner needs their number. */
static void empty_but_keep_size(Oid relid)
{
	Relation rel = table_open(relid, NoLock);
	BlockNumber pages = (BlockNumber) rel->rd_rel->relpages;
	double rows = rel->rd_rel->reltuples;

	ddl_empty_table(relid);
	if (rows > 0)
		statistics_set_size(rel, pages, rows);
	table_close(rel, NoLock);
}

static void empty_tables(void *relids)
{
	ListCell *cell;

	PushActiveSnapshot(GetTransactionSnapshot());
	foreach (cell, (List *) relids)
		if (has_remote_group(lfirst_oid(cell)) && has_pages(lfirst_oid(cell)))
			empty_but_keep_size(lfirst_oid(cell));
	PopActiveSnapshot();
}

static void empty_remote_tables(List *relids)
{
	RowAccess access = {0};

	row_access_run(&access, empty_tables, relids);
}

void gather_drop_remote_rows(Oid relid)
{
	if (replicas_are_partial() && apply_active && OidIsValid(relid))
		empty_remote_tables(tables_with_storage(relid, NoLock));
}

bool gather_keeps_replayed_table(Node *stmt)
{
	Oid relid;

	if (ddl_in_branch || !IsA(stmt, SecLabelStmt) || !ddl_is_placement((SecLabelStmt *) stmt))
		return false;
	relid = find_moved_table(stmt);
	if (OidIsValid(relid) && ddl_trust_has_shipped_rows())
		resharded_note_move(relid);
	if (!replicas_lack_groups() || ddl_trust_has_shipped_rows())
		return false;
	/* A table that leaves group 1 may go to a group that has other tables, but every node has it. */
	return OidIsValid(relid) && placement_group(relid) != PLACEMENT_DEFAULT &&
		   regroup_hand_over_rows(
			   relid, Max(placement_of_label(((SecLabelStmt *) stmt)->label), PLACEMENT_DEFAULT));
}

static pg_noinline List *gathered_tables(void)
{
	List *relids = NIL;
	HASH_SEQ_STATUS scan;
	Gathered *entry;

	hash_seq_init(&scan, gathered);
	while ((entry = hash_seq_search(&scan)) != NULL)
		relids = lappend_oid(relids, entry->relid);
	return relids;
}

static void drop_gathered_rows(void)
{
	bool was_applying;

	/* No group can become ready between this decision and the commit. */
	held_rows_begin_schema_change();
	/* The new files must not be captured as deletions. */
	was_applying = apply_mode_begin();
	PG_TRY();
	{
		STOP_EVENT("gathered-drop");
		empty_remote_tables(gathered_tables());
	}
	PG_FINALLY();
	{
		apply_mode_end(was_applying);
	}
	PG_END_TRY();
}

void gather_at_xact(XactEvent event)
{
	if (gathered == NULL)
		return;
	if (event == XACT_EVENT_PRE_COMMIT)
		drop_gathered_rows();
	else if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_ABORT || event == XACT_EVENT_PREPARE)
		gathered = NULL;
}

void gather_at_subxact(SubXactEvent event, SubTransactionId mine)
{
	HASH_SEQ_STATUS scan;
	Gathered *entry;

	if (gathered == NULL || event != SUBXACT_EVENT_ABORT_SUB)
		return;
	hash_seq_init(&scan, gathered);
	while ((entry = hash_seq_search(&scan)) != NULL)
		if (entry->since >= mine)
			(void) hash_search(gathered, &entry->relid, HASH_REMOVE, NULL);
}
