/*
 * table_locks.c: takes the cluster's table locks for schema changes and LOCK TABLE.
 *
 * PostgreSQL has no hook between a command's privilege check and its lock, so the locks are taken
 * before the command runs, in the modes that it is known to use.
 *
 * Invariants:
 * 1. A user who may not run the command locks nothing.
 * 2. A mode is never weaker than what the command takes on a replica. Where it is not known
 *    exactly it is stronger, because a later upgrade could deadlock where one server would not.
 * 3. A mode below SHARE is taken on all nodes only if PostgreSQL takes it on the table itself. The
 *    command then waits for each node's index builder or VACUUM before it has the schema lock.
 */
#include "table_locks.h"

#include "ddl.h"
#include "shard_cluster_lock.h"

#include "capture/range_keys.h"
#include "capture/writeset.h"
#include "locks/ended.h"
#include "locks/owner.h"
#include "locks/polite.h"
#include "locks/tables.h"
#include "locks/yielding.h"
#include "state/member/cluster_version.h"
#include "state/replica/replicas.h"
#include "session/remote_table_locks.h"
#include "session/session.h"
#include "util/catalog_scan.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/partition.h"
#include "catalog/pg_attrdef.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_index.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_policy.h"
#include "catalog/pg_rewrite.h"
#include "catalog/pg_trigger.h"
#include "commands/tablecmds.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "rewrite/rewriteHandler.h"
#include "storage/lmgr.h"
#include "storage/proc.h"
#include "utils/acl.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/syscache.h"

/* ---- modes ---- */

static bool is_partition_of(Oid relid, Oid top)
{
	return OidIsValid(top) && list_member_oid(find_all_inheritors(top, NoLock, NULL), relid);
}

/* ATTACH PARTITION checks the rows of the new partition, and those of the default partition. */
static bool is_checked_by_attach(Oid relid, const AlterTableStmt *stmt, const PartitionCmd *attach)
{
	return is_partition_of(relid, RangeVarGetRelid(attach->name, NoLock, true)) ||
		   is_partition_of(
			   relid, get_default_partition_oid(RangeVarGetRelid(stmt->relation, NoLock, true)));
}

static LOCKMODE alter_table_mode(AlterTableStmt *stmt, Oid relid)
{
	const AlterTableCmd *first = linitial_node(AlterTableCmd, stmt->cmds);

	/* Other hash partitions may share a global key with the new one. */
	if (first->subtype == AT_AttachPartition)
		return is_checked_by_attach(relid, stmt, (PartitionCmd *) first->def)
				   ? AccessExclusiveLock
				   : ShareRowExclusiveLock;
	if (first->subtype == AT_DetachPartition)
		return AccessExclusiveLock;
	return Max(ShareRowExclusiveLock, AlterTableGetLockLevel(stmt->cmds));
}

/*
 * The keys of unique values depend on the index's name, but a plain reader has none. Its commit must
 * not wait for the reservation, because the renaming transaction may need one of its locks next.
 * With a replication factor, readers and their branches also refer to the index by name.
 * A materialized view has no concurrent writers, so its keys do not matter.
 * PostgreSQL also accepts ALTER INDEX for the table itself, which then has one of the two names.
 */
static LOCKMODE rename_mode(const RenameStmt *stmt, Oid relid)
{
	char *table = get_rel_name(relid);
	bool is_index = stmt->renameType == OBJECT_INDEX && table != NULL &&
					strcmp(table, stmt->relation->relname) != 0 &&
					strcmp(table, stmt->newname) != 0;

	if (!is_index || !cluster_runs_0_7() || replicas_are_partial())
		return AccessExclusiveLock;
	return get_rel_relkind(relid) == RELKIND_MATVIEW ? AccessShareLock : ExclusiveLock;
}

/* Whether the index gives every row a key for its locks. */
static bool names_all_rows(HeapTuple row)
{
	Form_pg_index form = (Form_pg_index) GETSTRUCT(row);
	bool is_null;
	const oidvector *classes = (oidvector *) DatumGetPointer(
		SysCacheGetAttr(INDEXRELID, row, Anum_pg_index_indclass, &is_null));
	const oidvector *collations = (oidvector *) DatumGetPointer(
		SysCacheGetAttr(INDEXRELID, row, Anum_pg_index_indcollation, &is_null));

	if (!form->indisunique || !form->indisvalid || !form->indimmediate ||
		!heap_attisnull(row, Anum_pg_index_indpred, NULL))
		return false;
	for (int i = 0; i < form->indnkeyatts; i++)
	{
		HeapTuple tuple = SearchSysCacheCopyAttNum(form->indrelid, form->indkey.values[i]);
		Form_pg_attribute column = tuple != NULL ? (Form_pg_attribute) GETSTRUCT(tuple) : NULL;

		if (column == NULL || !column->attnotnull ||
			!key_column_is_hashable(classes->values[i], collations->values[i], column->atttypid))
			return false;
	}
	return true;
}

/* Returns a name that does not sort after the new index's, or "" if none is known. */
static const char *lowest_name(const IndexStmt *stmt, const char *table)
{
	const char *name = stmt->idxname;
	ListCell *cell;

	foreach (cell, stmt->indexParams)
		if (lfirst_node(IndexElem, cell)->name == NULL)
			return ""; /* the parser may yet turn the expression into a column */
	/* A generated name begins like this, unless it is truncated. */
	if (name == NULL || strcmp(table, stmt->relation->relname) != 0)
		name = psprintf("%s_%s", table, linitial_node(IndexElem, stmt->indexParams)->name);
	return strlen(table) > NAMEDATALEN / 3 || strlen(name) > 2 * NAMEDATALEN / 3 ? "" : name;
}

/*
 * The primary key gives the keys of row locks, or else the first unique index in the order of names
 * (capture/writeset_keys.c). A new one that takes this place must wait for their holders.
 */
static bool changes_row_keys(const IndexStmt *stmt, Oid relid)
{
	const char *table = get_rel_name(relid);
	const char *name;
	bool changes = true;
	SysScanDesc scan;
	HeapTuple row;

	if (!stmt->unique || stmt->whereClause != NULL || table == NULL ||
		get_rel_relkind(relid) == RELKIND_MATVIEW)
		return false;
	name = lowest_name(stmt, table);
	scan =
		catalog_scan_by_oid(IndexRelationId, IndexIndrelidIndexId, Anum_pg_index_indrelid, relid);
	while (changes && HeapTupleIsValid(row = systable_getnext(scan)))
	{
		Form_pg_index form = (Form_pg_index) GETSTRUCT(row);
		const char *own_name = get_rel_name(form->indexrelid);
		bool comes_first = form->indisprimary || (own_name != NULL && strcmp(own_name, name) < 0);

		changes = !comes_first || !names_all_rows(row);
	}
	catalog_scan_end(scan);
	return changes;
}

LOCKMODE ddl_relation_lock_mode(const DdlCommand *c, Oid relid)
{
	LOCKMODE mode = ddl_lock_mode(c->stmt);

	/* Members without table locks rely on the strongest key to refuse what is in the way. */
	if (mode < ShareLock || lock_owner_policy() == LOCK_POLICY_NONE)
		return mode;
	if (list_member_oid(c->only_referenced, relid))
		return ShareRowExclusiveLock;
	if (list_member_oid(c->only_parents, relid))
		return ShareUpdateExclusiveLock;
	switch (nodeTag(c->stmt))
	{
		case T_IndexStmt:
			return changes_row_keys((IndexStmt *) c->stmt, relid) ? ExclusiveLock : ShareLock;
		case T_AlterTableStmt:
			return alter_table_mode((AlterTableStmt *) c->stmt, relid);
		case T_CreateForeignTableStmt:
		case T_CreateStmt:
			return ((CreateStmt *) c->stmt)->partbound != NULL ? mode : ShareRowExclusiveLock;
		case T_CreateTrigStmt:
		case T_AlterSeqStmt:
			return ShareRowExclusiveLock;
		case T_AlterDomainStmt:
			return ShareLock;
		case T_RenameStmt:
			return rename_mode((RenameStmt *) c->stmt, relid);
		case T_RefreshMatViewStmt:
			return ((RefreshMatViewStmt *) c->stmt)->concurrent ? ExclusiveLock : mode;
		default:
			return mode;
	}
}

/*
 * SHARE UPDATE EXCLUSIVE would exclude the writers that are certified by the table's key in EXCLUSIVE
 * mode (../session/commit_tables.c). Other schema changes are excluded by the schema lock, or by the
 * table's definition key (confined.c).
 */
LOCKMODE ddl_relation_key_mode(const DdlCommand *c, Oid relid)
{
	LOCKMODE mode = ddl_relation_lock_mode(c, relid);

	return mode == ShareUpdateExclusiveLock ? AccessShareLock : mode;
}

/* ---- schema changes ---- */

static TableLockWait wait_of(const DdlCommand *c)
{
	if (IsA(c->stmt, CallStmt))
		return TABLE_LOCK_UPGRADE;
	if (c->polite || c->concurrently || OidIsValid(ddl_adopting) || OidIsValid(c->adopted))
		return TABLE_LOCK_POLITE;
	return TABLE_LOCK_QUEUE;
}

/* Returns the relations that a command with a weak mode locks on all nodes (invariant 3). */
static List *weakly_locked(const DdlCommand *c)
{
	const ObjectAddress *named = c->named != NIL ? linitial(c->named) : NULL;
	List *relids = NIL;
	ListCell *cell;

	if (IsA(c->stmt, AlterTableStmt) && ((AlterTableStmt *) c->stmt)->objtype == OBJECT_INDEX)
		return NIL;
	if (IsA(c->stmt, DropStmt) && cluster_runs_0_7()) /* only DROP STATISTICS has a weak mode */
		return c->as_named;
	if (named == NULL || named->classId != RelationRelationId ||
		!list_member_oid(c->relations, named->objectId) || !cluster_runs_0_7())
		return NIL;
	/* After a wait, the caller has yet to classify the command again. */
	if (get_rel_name(named->objectId) == NULL)
		return list_make1_oid(named->objectId);
	foreach (cell, find_all_inheritors(named->objectId, NoLock, NULL))
		if (list_member_oid(c->relations, lfirst_oid(cell)))
			relids = lappend_oid(relids, lfirst_oid(cell));
	return relids;
}

/*
 * An extension's script takes its own locks while it runs. But the reservation refuses the writers
 * of the extension's tables, so they must wait before they have a lock that the script may need.
 */
static List *tables_of_update(const DdlCommand *c)
{
	List *tables = NIL;
	ListCell *cell;

	if (IsA(c->stmt, AlterExtensionStmt) && ddl_is_other_extension(c->stmt))
		foreach (cell, c->relations)
			if (get_rel_relkind(lfirst_oid(cell)) == RELKIND_RELATION)
				tables = lappend_oid(tables, lfirst_oid(cell));
	return tables;
}

bool ddl_locks_relations(const DdlCommand *c)
{
	if (IsA(c->stmt, RenameStmt) && ((RenameStmt *) c->stmt)->renameType == OBJECT_INDEX &&
		c->relations != NIL &&
		rename_mode((RenameStmt *) c->stmt, linitial_oid(c->relations)) < ShareLock)
		return false;
	if (ddl_is_extension(c->stmt))
		return tables_of_update(c) != NIL && lock_owner_policy() != LOCK_POLICY_NONE;
	return c->relations != NIL &&
		   (ddl_lock_mode(c->stmt) >= ShareLock || weakly_locked(c) != NIL) &&
		   lock_owner_policy() != LOCK_POLICY_NONE;
}

/*
 * PostgreSQL may not take such a lock at all, so it must not make a deadlock's victim. Nor may any
 * wait of ATTACH PARTITION, whose lock on the parent can be stronger than PostgreSQL's.
 */
static bool may_lock_more_than_postgresql(const DdlCommand *c)
{
	return (IsA(c->stmt, AlterTableStmt) && ((AlterTableStmt *) c->stmt)->objtype == OBJECT_TYPE) ||
		   ddl_attaches_partition(c->stmt);
}

static List *relations_to_lock(const DdlCommand *c)
{
	if (ddl_is_extension(c->stmt))
		return tables_of_update(c);
	return ddl_lock_mode(c->stmt) >= ShareLock ? c->as_named : weakly_locked(c);
}

bool ddl_lock_relations(const DdlCommand *c)
{
	List *relids;
	List *modes = NIL;
	ListCell *cell;
	bool any = false;

	if (!ddl_locks_relations(c))
		return false;
	if (IsA(c->stmt, CallStmt))
		return shard_cluster_lock(c);
	relids = relations_to_lock(c);
	/* Readers may continue during a script. */
	foreach (cell, relids)
		modes = lappend_int(modes, ddl_is_extension(c->stmt)
									   ? ExclusiveLock
									   : ddl_relation_lock_mode(c, lfirst_oid(cell)));
	if (wait_of(c) == TABLE_LOCK_QUEUE)
		return yielding_locks_acquire(relids, modes, may_lock_more_than_postgresql(c));
	if (ddl_lock_mode(c->stmt) >= ShareLock)
		return polite_locks_acquire(relids, modes);
	for (int i = 0; i < list_length(relids); i++)
		any |= table_locks_acquire(list_nth_oid(relids, i), list_nth_int(modes, i), wait_of(c));
	return any;
}

void ddl_lock_touched(const DdlCommand *c, Oid classid, Oid relid)
{
	bool exclusive = classid == RelationRelationId || classid == ConstraintRelationId ||
					 classid == TriggerRelationId || classid == RewriteRelationId ||
					 classid == PolicyRelationId || classid == AttrDefaultRelationId;
	char relkind = get_rel_relkind(relid);

	if (!exclusive || IsA(c->stmt, CallStmt) || IsA(c->stmt, RefreshMatViewStmt) ||
		relkind == RELKIND_TOASTVALUE || relkind == RELKIND_COMPOSITE_TYPE ||
		relkind == RELKIND_SEQUENCE || relkind == '\0' || ddl_relation_scope(relid) != DDL_CLUSTER)
		return;
	if (table_locks_acquire(relid, AccessExclusiveLock, wait_of(c)))
		writeset_relation_lock(relid, AccessExclusiveLock);
}

void ddl_lock_as_taken(const DdlCommand *c)
{
	ListCell *cell;

	foreach (cell, c->relations)
	{
		Oid relid = lfirst_oid(cell);
		LOCKMODE taken = table_locks_local_mode(relid);
		LOCKMODE expected = ddl_is_extension(c->stmt) ? NoLock : ddl_relation_lock_mode(c, relid);

		if (taken < ShareLock || taken <= expected || get_rel_name(relid) == NULL)
			continue;
		(void) table_locks_acquire(relid, taken, wait_of(c));
		writeset_relation_lock(relid, taken);
	}
}

/* ---- LOCK TABLE ---- */

static bool needs_all_nodes(const LockStmt *stmt)
{
	return stmt->mode >= ShareUpdateExclusiveLock;
}

static void lock_replicated(const LockStmt *stmt, Oid relid)
{
	if (get_rel_name(relid) == NULL || ddl_relation_scope(relid) != DDL_CLUSTER)
		return;
	session_before_utility();
	(void) table_locks_acquire(relid, stmt->mode,
							   stmt->nowait ? TABLE_LOCK_NOWAIT : TABLE_LOCK_QUEUE);
}

static bool is_lockable(Oid relid)
{
	char relkind = get_rel_relkind(relid);

	return relkind == RELKIND_RELATION || relkind == RELKIND_PARTITIONED_TABLE ||
		   relkind == RELKIND_VIEW;
}

/* As PostgreSQL's LockTableAclCheck() for the strong modes. */
static bool may_lock(Oid relid, Oid role)
{
	bool missing = false;

	return is_lockable(relid) &&
		   pg_class_aclcheck_ext(relid, role, ACL_MAINTAIN | ACL_UPDATE | ACL_DELETE | ACL_TRUNCATE,
								 &missing) == ACLCHECK_OK;
}

typedef struct ViewLocking
{
	const LockStmt *stmt;
	Oid role;	 /* whose privileges count */
	List *views; /* the enclosing ones */
} ViewLocking;

static bool lock_parts(const ViewLocking *locking, Oid relid, bool with_children);

/* Follows PostgreSQL's LockViewRecurse(), whose local locks must not come first (locks/tables.c). */
static bool lock_tables_of_query(Node *node, ViewLocking *locking)
{
	ListCell *cell;

	if (node == NULL)
		return false;
	if (!IsA(node, Query))
		return expression_tree_walker(node, lock_tables_of_query, locking);
	foreach (cell, ((Query *) node)->rtable)
	{
		const RangeTblEntry *table = lfirst(cell);

		if (list_member_oid(locking->views, table->relid) || !is_lockable(table->relid))
			continue;
		if (!may_lock(table->relid, locking->role))
			return true;
		lock_replicated(locking->stmt, table->relid);
		if (!lock_parts(locking, table->relid, table->inh))
			return true;
	}
	return query_tree_walker((Query *) node, lock_tables_of_query, locking, QTW_IGNORE_JOINALIASES);
}

/* A table lower in the tree can gain a child during the wait. */
static void lock_inheritors(const LockStmt *stmt, Oid relid)
{
	List *locked = NIL;
	List *tree;
	ListCell *cell;

	while (!equal(tree = find_all_inheritors(relid, NoLock, NULL), locked))
	{
		foreach (cell, tree)
			lock_replicated(stmt, lfirst_oid(cell));
		locked = tree;
	}
}

/* Locks the children of a table, or the tables of a view. Returns false at a missing privilege. */
static bool lock_parts(const ViewLocking *locking, Oid relid, bool with_children)
{
	ViewLocking inner = {locking->stmt, .views = lappend_oid(list_copy(locking->views), relid)};
	Relation view;
	bool is_refused;

	if (with_children)
		lock_inheritors(locking->stmt, relid);
	if (get_rel_relkind(relid) != RELKIND_VIEW ||
		(locking->stmt->nowait && !ConditionalLockRelationOid(relid, locking->stmt->mode)) ||
		(view = try_table_open(relid, locking->stmt->mode)) == NULL)
		return true;
	inner.role = RelationHasSecurityInvoker(view) ? GetUserId() : view->rd_rel->relowner;
	is_refused = lock_tables_of_query(copyObjectImpl(get_view_query(view)), &inner);
	table_close(view, NoLock);
	return !is_refused;
}

/* Returns false if PostgreSQL is going to refuse the name. */
static bool lock_named_table(const LockStmt *stmt, RangeVar *name)
{
	Oid locked = InvalidOid;
	Oid relid;

	/* The name can mean another table after the wait. */
	while ((relid = RangeVarGetRelid(name, NoLock, true)) != locked)
	{
		if (!OidIsValid(relid) || !may_lock(relid, GetUserId()))
			return false;
		lock_replicated(stmt, relid);
		locked = relid;
	}
	return OidIsValid(relid) && lock_parts(&(ViewLocking){stmt}, relid, name->inh);
}

/* A holder passes the queue, and PostgreSQL reports a missing privilege first. */
static void refuse_to_pass_waiter(const LockStmt *stmt, Oid named, Oid relid)
{
	if (table_locks_local_mode(relid) == NoLock && table_locks_has_waiter(relid, stmt->mode) &&
		may_lock(named, GetUserId()))
		ereport(ERROR, (errcode(ERRCODE_LOCK_NOT_AVAILABLE),
						errmsg("could not obtain lock on relation \"%s\"", get_rel_name(relid))));
}

static void prepare_weak_nowait(const LockStmt *stmt, RangeVar *name)
{
	Oid relid = RangeVarGetRelid(name, NoLock, true);
	ListCell *cell;

	if (!OidIsValid(relid))
		return;
	/* The tables that a view reads cannot be listed before the view is locked. */
	if (get_rel_relkind(relid) == RELKIND_VIEW)
		table_locks_await_ended(InvalidOid, stmt->mode);
	else
		foreach (cell, name->inh ? find_all_inheritors(relid, NoLock, NULL) : list_make1_oid(relid))
		{
			table_locks_await_ended(lfirst_oid(cell), stmt->mode);
			refuse_to_pass_waiter(stmt, relid, lfirst_oid(cell));
		}
}

void ddl_lock_named_tables(const LockStmt *stmt, bool toplevel)
{
	ListCell *cell;

	if (!IsInTransactionBlock(toplevel))
		return;
	foreach (cell, stmt->relations)
	{
		RangeVar *name = lfirst_node(RangeVar, cell);

		if (!needs_all_nodes(stmt) && stmt->nowait)
			prepare_weak_nowait(stmt, name);
		else if (needs_all_nodes(stmt) && !lock_named_table(stmt, name))
			return;
	}
}

/* PostgreSQL has checked the privileges, and has locked here what the view reads. */
static void lock_tables_of_view(const LockStmt *stmt, Oid view, List **locked)
{
	Relation rel;
	List *relids;
	List *other_dependencies;
	bool row_security;
	ListCell *cell;
	ListCell *child;

	if (get_rel_relkind(view) != RELKIND_VIEW)
		return;
	rel = table_open(view, NoLock);
	extract_query_dependencies((Node *) get_view_query(rel), &relids, &other_dependencies,
							   &row_security);
	table_close(rel, NoLock);
	foreach (cell, relids)
		foreach (child, find_all_inheritors(lfirst_oid(cell), NoLock, NULL))
		{
			if (table_locks_local_mode(lfirst_oid(child)) < stmt->mode ||
				list_member_oid(*locked, lfirst_oid(child)))
				continue;
			*locked = lappend_oid(*locked, lfirst_oid(child));
			if (needs_all_nodes(stmt))
				lock_replicated(stmt, lfirst_oid(child));
			lock_tables_of_view(stmt, lfirst_oid(child), locked);
		}
}

void ddl_lock_tables_of_views(const LockStmt *stmt)
{
	List *locked = NIL;
	ListCell *cell;

	/* ACCESS SHARE protects only the table's definition, which every node has. */
	if (stmt->mode == AccessShareLock)
		return;
	foreach (cell, stmt->relations)
	{
		RangeVar *name = lfirst_node(RangeVar, cell);
		Oid relid = RangeVarGetRelid(name, NoLock, false);

		locked = list_concat(locked, name->inh ? find_all_inheritors(relid, NoLock, NULL)
											   : list_make1_oid(relid));
		lock_tables_of_view(stmt, relid, &locked);
	}
	remote_table_locks_take(locked, stmt->mode);
}
