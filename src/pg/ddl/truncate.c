/*
 * truncate.c: replicates TRUNCATE and REFRESH MATERIALIZED VIEW as data changes (truncate.h).
 *
 * The command locks its relations on all nodes, as LOCK TABLE does, and reserves nothing. The write
 * set gets a 'Z' record for each table at the moment when PostgreSQL discards its rows, so whatever
 * a TRUNCATE trigger writes is on the correct side of that record.
 *
 * Invariants:
 * 1. A relation is locked on all nodes before its record is written. The appliers then hold that
 *    lock already, and do not wait for it when they replay the record.
 * 2. A role that may not run the command locks nothing.
 * 3. A remote table is gathered (gather.h) from its truncation on, so no branch has to truncate it.
 * 4. Records of several data groups stay in one body. The parts of a transaction are replayed in
 *    any order, but logical decoding must see one TRUNCATE between the same rows on every node.
 */
#include "truncate.h"

#include "ddl.h"
#include "ddl_internal.h"
#include "gather.h"
#include "grant_locks.h"
#include "preexisting.h"

#include "bulk.h"
#include "capture/writeset.h"
#include "locks/owner.h"
#include "locks/tables.h"
#include "locks/yielding.h"
#include "session/commit_internal.h"
#include "session/read.h"
#include "session/session.h"
#include "shmem.h"
#include "state/member/cluster_version.h"
#include "state/replica/replicas.h"
#include "transaction_end.h"
#include "util/rights.h"
#include "util/subtransaction.h"

#include "access/table.h"
#include "catalog/dependency.h"
#include "catalog/heap.h"
#include "catalog/namespace.h"
#include "catalog/partition.h"
#include "catalog/pg_inherits.h"
#include "miscadmin.h"
#include "storage/smgr.h"
#include "utils/acl.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

/* Beyond these limits, the replay would delay other commits noticeably. */
#define TABLES_AT_TURN_MAX 8
#define UNLINKED_PAGES_AT_TURN_MAX 1024
#define DELETED_PAGES_AT_TURN_MAX 32

/* What a statement means under the current catalogs. */
typedef struct Targets
{
	Node *stmt;
	List *relids;	  /* the replicated relations, in the order in which PostgreSQL locks them */
	List *sequences;  /* the replicated sequences that it restarts */
	bool has_storage; /* it empties a replicated relation or a foreign table */
	bool has_local;	  /* it also names a permanent node-local relation */
	bool fails;		  /* PostgreSQL is going to refuse it */
	int recorded;	  /* the number of relids that have their records */
} Targets;

static Targets *running; /* the innermost TRUNCATE */

/* What the transaction has emptied, including in subtransactions that were rolled back. */
static struct
{
	List *locked; /* the relations of its commands, in TopTransactionContext */
	int table_count;
	NdGroupId group; /* of the last table */
	bool spans_groups;
	bool restarts_sequences;
	bool may_differ; /* a materialized view may have been created on each node by hand */
	uint64 unlinked_pages;
	uint64 deleted_pages;
	bool is_prepared;
} emptied;

/* Without table locks, only the reservation of a schema change keeps writers out. */
static bool is_data_change(void)
{
	return nodedb_replicate_ddl && cluster_runs_0_7() && lock_owner_policy() != LOCK_POLICY_NONE &&
		   pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_RUNNING;
}

/* ---- the relations of a statement ---- */

static bool has_privilege(Oid relid, AclMode privilege)
{
	bool missing = false;

	return pg_class_aclcheck_ext(relid, GetUserId(), privilege, &missing) == ACLCHECK_OK;
}

static bool may_truncate(Oid relid)
{
	char relkind = get_rel_relkind(relid);

	return (relkind == RELKIND_RELATION || relkind == RELKIND_PARTITIONED_TABLE ||
			relkind == RELKIND_FOREIGN_TABLE) &&
		   has_privilege(relid, ACL_TRUNCATE);
}

static bool may_refresh(Oid relid)
{
	return get_rel_relkind(relid) == RELKIND_MATVIEW &&
		   (object_ownercheck(RelationRelationId, relid, GetUserId()) ||
			has_privilege(relid, ACL_MAINTAIN));
}

static List *find_truncated(const TruncateStmt *stmt)
{
	List *relids = NIL;
	List *referencing;
	ListCell *cell;

	foreach (cell, stmt->relations)
	{
		const RangeVar *name = lfirst_node(RangeVar, cell);
		Oid relid = RangeVarGetRelid(name, NoLock, true);

		if (!may_truncate(relid) ||
			(!name->inh && get_rel_relkind(relid) == RELKIND_PARTITIONED_TABLE))
			return NIL;
		relids = list_concat_unique_oid(relids, name->inh ? find_all_inheritors(relid, NoLock, NULL)
														  : list_make1_oid(relid));
	}
	while (stmt->behavior == DROP_CASCADE && (referencing = heap_truncate_find_FKs(relids)) != NIL)
	{
		foreach (cell, referencing)
			if (!may_truncate(lfirst_oid(cell)))
				return NIL;
		relids = list_concat(relids, referencing);
	}
	return relids;
}

static List *find_refreshed(const RefreshMatViewStmt *stmt)
{
	Oid relid = RangeVarGetRelid(stmt->relation, NoLock, true);

	return may_refresh(relid) ? list_make1_oid(relid) : NIL;
}

static List *find_restarted(const List *relids)
{
	List *sequences = NIL;
	const ListCell *table;
	ListCell *cell;

	foreach (table, relids)
		foreach (cell, getOwnedSequences(lfirst_oid(table)))
			if (ddl_relation_scope(lfirst_oid(cell)) == DDL_CLUSTER)
				sequences = lappend_oid(sequences, lfirst_oid(cell));
	return sequences;
}

static Targets find_targets(Node *stmt)
{
	List *all = IsA(stmt, TruncateStmt) ? find_truncated((TruncateStmt *) stmt)
										: find_refreshed((RefreshMatViewStmt *) stmt);
	Targets targets = {.stmt = stmt, .fails = all == NIL};
	FormData_pg_class form;
	ListCell *cell;

	foreach (cell, all)
	{
		if (!nodedb_pg_class(lfirst_oid(cell), &form))
			continue;
		/* Only the origin truncates a foreign table, so it gets no record. */
		if (form.relkind == RELKIND_FOREIGN_TABLE && ddl_relation_scope(form.oid) == DDL_CLUSTER)
			targets.has_storage = true;
		else if (ddl_relation_scope(form.oid) == DDL_CLUSTER)
		{
			targets.relids = lappend_oid(targets.relids, form.oid);
			targets.has_storage |= form.relkind != RELKIND_PARTITIONED_TABLE;
		}
		else
			targets.has_local |= form.relpersistence == RELPERSISTENCE_PERMANENT;
	}
	if (IsA(stmt, TruncateStmt) && ((TruncateStmt *) stmt)->restart_seqs)
		targets.sequences = find_restarted(all);
	return targets;
}

static bool is_concurrent(const Node *stmt)
{
	return IsA(stmt, RefreshMatViewStmt) && ((const RefreshMatViewStmt *) stmt)->concurrent;
}

static void lock_targets(const Targets *targets)
{
	LOCKMODE mode = is_concurrent(targets->stmt) ? ExclusiveLock : AccessExclusiveLock;
	/* The locks of the sequences make nextval() wait, and keep the nodes from taking new leases. */
	List *relids = list_concat_copy(targets->relids, targets->sequences);
	List *modes = NIL;

	while (list_length(modes) < list_length(relids))
		modes = lappend_int(modes, mode);
	(void) yielding_locks_acquire(relids, modes, false);
}

/* Returns false if the names mean other relations on up-to-date catalogs. */
static bool lock_and_confirm(void *arg)
{
	const Targets *targets = arg;
	Targets current;

	lock_targets(targets);
	read_know_schema();
	AcceptInvalidationMessages();
	current = find_targets(targets->stmt);
	if (!equal(current.relids, targets->relids) || !equal(current.sequences, targets->sequences))
		return false;
	lock_targets(targets); /* locks go by name, and a partition may have been renamed */
	return true;
}

/* ---- records ---- */

/* The size of a remote table is known only from its statistics. */
static void count_table(Relation rel, uint8 flags)
{
	NdGroupId group = writeset_group(RelationGetRelid(rel));
	uint64 pages = Max(smgrnblocks(RelationGetSmgr(rel), MAIN_FORKNUM),
					   (BlockNumber) Max(rel->rd_rel->relpages, 0));

	emptied.spans_groups |= emptied.table_count > 0 && group != emptied.group;
	emptied.table_count++;
	emptied.group = group;
	emptied.restarts_sequences |= (flags & EMPTY_RESTART_IDENTITY) != 0;
	if (flags & EMPTY_CONCURRENTLY)
		emptied.deleted_pages += pages;
	else
		emptied.unlinked_pages += pages;
}

static bool is_partitioned(Oid relid)
{
	return get_rel_relkind(relid) == RELKIND_PARTITIONED_TABLE;
}

/* Record the table, and the partitioned tables among `relids`, in that order. */
static void record_table(Relation rel, const List *relids, uint8 flags)
{
	/* This looks into the owner's index functions, and may evaluate them. */
	Rights caller = rights_of_role(rel->rd_rel->relowner, NULL);
	const ListCell *cell;

	foreach (cell, relids)
		if (lfirst_oid(cell) == RelationGetRelid(rel) || is_partitioned(lfirst_oid(cell)))
		{
			writeset_empty(rel, lfirst_oid(cell), flags);
			flags &= ~EMPTY_FIRST;
		}
	rights_back(&caller);
}

/* The running command's relations up to this table, and the partitioned ones that follow it. */
static List *take_targets(Oid relid)
{
	List *relids = NIL;
	bool is_past = false;

	for (; running->recorded < list_length(running->relids); running->recorded++)
	{
		Oid next = list_nth_oid(running->relids, running->recorded);

		if (is_past && !is_partitioned(next))
			break;
		is_past |= next == relid;
		relids = lappend_oid(relids, next);
	}
	return list_append_unique_oid(relids, relid);
}

/*
 * A subscription does not say which partitioned tables it truncates. It keeps their locks until the
 * commit, but has them open only during the one TRUNCATE.
 */
static bool is_being_truncated(Oid relid)
{
	Relation rel;
	bool is_open;

	if (table_locks_local_mode(relid) != AccessExclusiveLock)
		return false;
	rel = table_open(relid, NoLock);
	is_open = rel->rd_refcnt > 1;
	table_close(rel, NoLock);
	return is_open;
}

static List *with_truncated_ancestors(Relation rel)
{
	List *relids = list_make1_oid(RelationGetRelid(rel));
	ListCell *cell;

	if (rel->rd_rel->relispartition)
		foreach (cell, get_partition_ancestors(RelationGetRelid(rel)))
			if (is_being_truncated(lfirst_oid(cell)))
				relids = lcons_oid(lfirst_oid(cell), relids);
	return relids;
}

static uint8 flags_of_running(void)
{
	const TruncateStmt *stmt = (const TruncateStmt *) running->stmt;

	return (running->recorded == 0 ? EMPTY_FIRST : 0) |
		   (stmt->behavior == DROP_CASCADE ? EMPTY_CASCADE : 0) |
		   (stmt->restart_seqs ? EMPTY_RESTART_IDENTITY : 0);
}

bool truncate_capture(Relation rel)
{
	Oid relid = RelationGetRelid(rel);
	bool by_command = running != NULL && list_member_oid(running->relids, relid);
	uint8 flags = by_command ? flags_of_running() : 0;

	if (!by_command && !is_data_change())
		return false;
	session_before_write(rel);
	ddl_rewrite_check(relid);
	(void) table_locks_acquire(relid, AccessExclusiveLock, TABLE_LOCK_QUEUE);
	grant_locks_exclude(relid);
	count_table(rel, flags);
	record_table(rel, by_command ? take_targets(relid) : with_truncated_ancestors(rel), flags);
	if (replicas_table_is_remote(rel))
		gather_keep(relid);
	return true;
}

/* ---- commands ---- */

static void ship_view(Oid relid, uint8 flags)
{
	Relation rel =
		try_table_open(relid, AccessShareLock); /* an event trigger may have dropped it */

	if (rel == NULL)
		return;
	record_table(rel, list_make1_oid(relid),
				 flags | (RelationIsPopulated(rel) ? 0 : EMPTY_NO_DATA));
	table_close(rel, NoLock);
	ddl_ship_rows(relid);
}

void truncate_ship_new_view(Oid relid)
{
	if (list_member_oid(emptied.locked, relid))
		ship_view(relid, EMPTY_FIRST | EMPTY_REFRESH);
	else
		ddl_ship_rows(relid);
}

static void run_refresh(const Targets *targets, void (*run)(void *arg), void *arg)
{
	Oid relid = linitial_oid(targets->relids);
	uint8 flags = EMPTY_FIRST | EMPTY_REFRESH;
	Relation rel = table_open(relid, AccessShareLock);

	flags |= is_concurrent(targets->stmt) ? EMPTY_CONCURRENTLY : 0;
	grant_locks_exclude(relid);
	count_table(rel, flags);
	emptied.may_differ |= !nodedb_is_distributed(rel) && preexisting_any();
	table_close(rel, NoLock);
	run(arg);
	CommandCounterIncrement();
	ship_view(relid, flags);
}

static void run_locked(Targets *targets, void (*run)(void *arg), void *arg)
{
	Targets *outer = running;
	DdlCommand *outer_command = ddl_touched_begin(NULL);

	running = IsA(targets->stmt, TruncateStmt) ? targets : NULL;
	PG_TRY();
	{
		if (running != NULL)
			run(arg);
		else
			run_refresh(targets, run, arg);
	}
	PG_FINALLY();
	{
		running = outer;
		ddl_touched_end(outer_command);
	}
	PG_END_TRY();
}

static bool is_missing_on_a_node(Oid relid)
{
	return preexisting_node_without(&(ObjectAddress){RelationRelationId, relid}) != NULL;
}

static void remember_locked(const List *relids)
{
	MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);

	/* Otherwise the end of the transaction would not reset the list. */
	if (emptied.table_count > 0)
		emptied.locked = list_concat(emptied.locked, relids);
	MemoryContextSwitchTo(caller);
}

bool truncate_run_command(Node *stmt, void (*run)(void *arg), void *arg)
{
	bool own_snapshot = !IsolationUsesXactSnapshot() && ActiveSnapshotSet();
	Targets targets;
	ListCell *cell;

	if ((!IsA(stmt, TruncateStmt) && !IsA(stmt, RefreshMatViewStmt)) || !is_data_change())
		return false;
	if (XactReadOnly)
	{
		run(arg); /* PostgreSQL refuses both commands at once */
		return true;
	}
	for (;;)
	{
		targets = find_targets(stmt);
		if (!targets.fails && !targets.has_storage)
			return false;
		session_before_utility();
		if (subtransaction_keep_if(lock_and_confirm, &targets))
			break;
	}
	/*
	 * If a concurrent GRANT or CREATE lets a TRUNCATE succeed after all, truncate_capture() still
	 * sees each table. Nothing would see a REFRESH, so it is refused as a schema change.
	 */
	if (IsA(stmt, RefreshMatViewStmt) &&
		(targets.fails || is_missing_on_a_node(linitial_oid(targets.relids))))
		return false;
	if (targets.has_local)
		session_note_local_write();
	ddl_before_change(targets.relids);
	foreach (cell, targets.sequences)
		grant_locks_exclude(lfirst_oid(cell));
	/* The command's queries must see what it has waited for. */
	if (own_snapshot)
		PushActiveSnapshot(GetTransactionSnapshot());
	run_locked(&targets, run, arg);
	if (own_snapshot)
		PopActiveSnapshot();
	remember_locked(targets.relids);
	return true;
}

/* A rollback to a savepoint may have released a lock. */
bool truncate_has_locked(const List *relids)
{
	const ListCell *cell;

	foreach (cell, relids)
		if (table_locks_local_mode(lfirst_oid(cell)) < ExclusiveLock ||
			!list_member_oid(emptied.locked, lfirst_oid(cell)))
			return false;
	return relids != NIL;
}

/* ---- the commit ---- */

/* It conflicts with nothing, and only marks the entry. */
static uint64 preparation_key(void)
{
	static const char name[] = "nodedb: prepared truncation";

	return nd_checksum(name, sizeof(name) - 1, 0);
}

/*
 * Bulk appliers replay a large body anyway, but they change nodedb.sequences only in a preparation.
 * A node that is loading the group would replay its own transaction's part, which needs the lock
 * that the transaction holds.
 */
static bool needs_preparation(void)
{
	bool is_large = writeset_body_len() > (uint64) BULK_PIECES_MIN * CHUNK_BYTES;

	return emptied.spans_groups || emptied.may_differ || emptied.table_count > TABLES_AT_TURN_MAX ||
		   emptied.deleted_pages > DELETED_PAGES_AT_TURN_MAX ||
		   (is_large ? emptied.restarts_sequences
					 : emptied.unlinked_pages > UNLINKED_PAGES_AT_TURN_MAX) ||
		   (replicas_are_partial() && replicas_local_state(emptied.group) == REPLICA_COPYING);
}

void truncate_at_xact(XactEvent event)
{
	if (likely(emptied.table_count == 0))
		return;
	if (event != XACT_EVENT_PRE_COMMIT)
		memset(&emptied, 0, sizeof(emptied));
	else if (writeset_has_ops() && (writeset_has_utility() || needs_preparation()))
	{
		writeset_keep_whole();
		writeset_key(preparation_key(), KEY_REL_ACCESS_SHARE);
		emptied.is_prepared = true;
	}
}

bool truncate_wants_preparation(void)
{
	return emptied.is_prepared;
}

bool truncate_was_prepared(const EntryHeader *header)
{
	uint64 key = preparation_key();

	for (uint32 i = 0; i < header->n_keys; i++)
		if (entry_key(header, i).hash == key)
			return true;
	return false;
}
