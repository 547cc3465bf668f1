/*
 * index_unshared.c: keeps replicated commands away from the indexes that only some nodes have
 * (index_unshared.h).
 *
 * An index of a replicated table is *unshared* unless a command in the log has created or adopted
 * it. That covers concurrent builds, the two transient indexes of REINDEX CONCURRENTLY, and indexes
 * created with nodedb.replicate_ddl = off. Validity cannot identify them, because a finished build
 * is valid before the log adopts it.
 *
 * The mark is a normal dependency of the index on its whole table, which PostgreSQL never records.
 * A builder's index also depends on nodedb.index_builds. REINDEX CONCURRENTLY exchanges the
 * dependencies of its two indexes, so the mark stays with the one that is to be dropped.
 * The transient index of a client's REINDEX has a normal dependency on nodedb.index_builds instead.
 *
 * Invariants:
 * 1. An index gets its mark in the transaction that creates it, so no failure leaves it unmarked.
 *    It loses the mark in the transaction that adopts it.
 * 2. A replicated command that names, copies, attaches or depends on an unshared index is refused
 *    at its origin. It may drop one, or rebuild it with its table.
 * 3. A replay does not see unshared indexes where it would copy or attach them. Only commands that
 *    write no rows to existing tables run that way, so a hidden index misses no entry.
 * 4. An unshared index and a shared one are never attached to each other.
 * 5. A replay adopts an unshared index only if it has the origin's table and definition.
 * 6. What a failed REINDEX CONCURRENTLY has left does not outlast a schema change that locks
 *    its table exclusively. Such a command could create it again, or drop the index that it copies.
 *    A command that only drops unshared indexes can do neither.
 * 7. Only its own concurrent build makes an invalid unshared index valid. PostgreSQL does so whenever
 *    it rebuilds an index, as in TRUNCATE or VACUUM FULL, and that is undone before the commit.
 */
#include "index_unshared.h"

#include "ddl.h"
#include "index_definition.h"
#include "index_order.h"
#include "results.h"

#include "state/applier/stuck.h"
#include "state/member/cluster_version.h"
#include "transaction_end.h"
#include "util/catalog_scan.h"
#include "util/relcache_callbacks.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/index.h"
#include "catalog/namespace.h"
#include "catalog/partition.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_inherits.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "storage/proc.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

/* An unshared index that the running command has dropped, and may create again. */
typedef struct Dropped
{
	Oid schema;
	char *name;
	bool is_build;
	bool is_transient;
} Dropped;

bool index_unshared_in_builder;
const char *index_unshared_adopted_definition;

static List *dropped; /* Dropped *, in TopTransactionContext */
static LocalTransactionId dropped_lxid = InvalidLocalTransactionId;
static List *rebuilt;	/* OIDs of invalid unshared indexes, in TopTransactionContext */
static List *hiding;	/* OIDs of the tables whose unshared indexes a replay does not see */
static bool has_hidden; /* any index, during that replay */

/* ---- the mark ---- */

static Oid builds_table(void)
{
	return get_relname_relid("index_builds", nodedb_schema_oid());
}

static bool depends_on(Oid index, Oid relid, DependencyType type)
{
	SysScanDesc scan = catalog_scan_dependencies(RelationRelationId, index);
	HeapTuple tuple;
	bool found = false;

	while (!found && HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_depend form = (Form_pg_depend) GETSTRUCT(tuple);

		found = form->refclassid == RelationRelationId && form->refobjid == relid &&
				form->refobjsubid == 0 && form->deptype == (char) type;
	}
	catalog_scan_end(scan);
	return found;
}

bool index_is_unshared(Oid relid)
{
	Oid table = IndexGetRelation(relid, true);

	return OidIsValid(table) && depends_on(relid, table, DEPENDENCY_NORMAL);
}

bool index_unshared_is_build(Oid relid)
{
	return index_is_unshared(relid) && depends_on(relid, builds_table(), DEPENDENCY_AUTO);
}

static List *unshared_dependents(Oid relid, DependencyType type)
{
	SysScanDesc scan = catalog_scan_dependents(RelationRelationId, relid);
	List *indexes = NIL;
	HeapTuple tuple;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_depend form = (Form_pg_depend) GETSTRUCT(tuple);

		if (form->classid == RelationRelationId && form->refobjsubid == 0 &&
			form->deptype == (char) type && index_is_unshared(form->objid) &&
			(relid == builds_table() || IndexGetRelation(form->objid, true) == relid))
			indexes = list_append_unique_oid(indexes, form->objid);
	}
	catalog_scan_end(scan);
	return indexes;
}

static List *unshared_of(Oid table)
{
	return unshared_dependents(table, DEPENDENCY_NORMAL);
}

List *index_unshared_builds(void)
{
	return unshared_dependents(builds_table(), DEPENDENCY_AUTO);
}

static void mark(Oid index, Oid table, bool is_build)
{
	const ObjectAddress object = {RelationRelationId, index, 0};

	recordDependencyOn(&object, &(ObjectAddress){RelationRelationId, table, 0}, DEPENDENCY_NORMAL);
	if (is_build)
		recordDependencyOn(&object, &(ObjectAddress){RelationRelationId, builds_table(), 0},
						   DEPENDENCY_AUTO);
}

static void mark_transient(Oid index)
{
	recordDependencyOn(&(ObjectAddress){RelationRelationId, index, 0},
					   &(ObjectAddress){RelationRelationId, builds_table(), 0}, DEPENDENCY_NORMAL);
}

static void mark_existing(Oid index, bool is_build)
{
	if (index_is_unshared(index))
		return;
	mark(index, IndexGetRelation(index, false), is_build);
	CommandCounterIncrement();
}

void index_unshared_mark_invalid(Oid table)
{
	Relation rel = table_open(table, NoLock);
	List *indexes = RelationGetIndexList(rel);
	ListCell *cell;

	table_close(rel, NoLock);
	foreach (cell, indexes)
		if (!get_index_isvalid(lfirst_oid(cell)) && !get_rel_relispartition(lfirst_oid(cell)))
			mark_existing(lfirst_oid(cell), false);
}

void index_unshared_unmark(Oid index)
{
	if (!index_is_unshared(index))
		return;
	(void) deleteDependencyRecordsForSpecific(RelationRelationId, index, DEPENDENCY_NORMAL,
											  RelationRelationId, IndexGetRelation(index, false));
	(void) deleteDependencyRecordsForSpecific(RelationRelationId, index, DEPENDENCY_NORMAL,
											  RelationRelationId, builds_table());
	(void) deleteDependencyRecordsForSpecific(RelationRelationId, index, DEPENDENCY_AUTO,
											  RelationRelationId, builds_table());
	CommandCounterIncrement();
}

/* The index's row is not visible yet, but the relation cache has it. */
static bool is_named_as_transient(Oid index)
{
	Relation rel = RelationIdGetRelation(index);
	bool found = strstr(RelationGetRelationName(rel), "_ccnew") != NULL;

	RelationClose(rel);
	return found;
}

/* Only a concurrent command creates an index that is not ready. Its row is not visible yet. */
static void mark_if_concurrent(Oid relid)
{
	Oid table = InvalidOid;
	SysScanDesc scan;
	HeapTuple tuple;

	scan = catalog_scan_latest(IndexRelationId, IndexRelidIndexId, Anum_pg_index_indexrelid, relid);
	tuple = systable_getnext(scan);
	if (HeapTupleIsValid(tuple) && !((Form_pg_index) GETSTRUCT(tuple))->indisready)
		table = ((Form_pg_index) GETSTRUCT(tuple))->indrelid;
	catalog_scan_end(scan);
	if (!OidIsValid(table) || !OidIsValid(nodedb_am_oid()) ||
		ddl_relation_scope(table) != DDL_CLUSTER)
		return;
	mark(relid, table, index_unshared_in_builder);
	if (!index_unshared_in_builder && is_named_as_transient(relid))
		mark_transient(relid);
}

/* ---- keeping unfinished indexes invalid ---- */

/* A partition of an index belongs to its parent, which is valid only together with it. */
bool index_unshared_is_unfinished(Oid relid)
{
	return get_rel_relkind(relid) == RELKIND_INDEX && !get_rel_relispartition(relid) &&
		   index_is_unshared(relid) &&
		   (!get_index_isvalid(relid) || list_member_oid(rebuilt, relid));
}

void index_unshared_note_build(Relation index)
{
	Oid oid = RelationGetRelid(index);
	MemoryContext caller;

	if (index->rd_index->indisvalid || !ReindexIsProcessingIndex(oid) ||
		!index_unshared_is_unfinished(oid))
		return;
	caller = MemoryContextSwitchTo(TopTransactionContext);
	rebuilt = list_append_unique_oid(rebuilt, oid);
	MemoryContextSwitchTo(caller);
}

/* The transaction may have dropped or adopted an index since, or rolled its rebuild back. */
static void invalidate_rebuilt(void)
{
	ListCell *cell;

	CommandCounterIncrement();
	PushActiveSnapshot(GetTransactionSnapshot());
	foreach (cell, rebuilt)
		if (index_is_unshared(lfirst_oid(cell)) && get_index_isvalid(lfirst_oid(cell)))
			index_set_state_flags(lfirst_oid(cell), INDEX_DROP_CLEAR_VALID);
	PopActiveSnapshot();
	CommandCounterIncrement();
}

void index_unshared_at_xact(XactEvent event)
{
	if (rebuilt != NIL && (event == XACT_EVENT_PRE_COMMIT || event == XACT_EVENT_PRE_PREPARE))
		invalidate_rebuilt();
	rebuilt = NIL;
}

/* ---- indexes that ALTER TABLE creates again ---- */

static List *current_dropped(void)
{
	return dropped_lxid == pg_lxid(MyProc) ? dropped : NIL;
}

static void remember_dropped(Oid index)
{
	Dropped found = {get_rel_namespace(index), get_rel_name(index), index_unshared_is_build(index),
					 index_unshared_is_unfinished(index) ||
						 depends_on(index, builds_table(), DEPENDENCY_NORMAL)};
	MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);

	found.name = pstrdup(found.name);
	dropped = lappend(current_dropped(), memcpy(palloc(sizeof(found)), &found, sizeof(found)));
	dropped_lxid = pg_lxid(MyProc);
	MemoryContextSwitchTo(caller);
}

/* The index of a constraint is a new one that has merely taken the name. */
static void mark_recreated(const Node *stmt)
{
	List *candidates = IsA(stmt, AlterTableStmt) ? current_dropped() : NIL;
	ListCell *cell;
	ListCell *member;

	dropped = NIL;
	foreach (cell, candidates)
	{
		const Dropped *old = lfirst(cell);
		Oid index = get_relname_relid(old->name, old->schema);

		if (!OidIsValid(IndexGetRelation(index, true)) || OidIsValid(get_index_constraint(index)))
			continue;
		if (get_rel_relispartition(index) && !index_is_unshared(get_partition_parent(index, true)))
			continue;
		foreach (member, find_all_inheritors(index, NoLock, NULL))
			mark_existing(lfirst_oid(member), old->is_build);
		if (old->is_transient)
		{
			mark_transient(index);
			CommandCounterIncrement();
		}
	}
}

void index_unshared_object_access(ObjectAccessType access, Oid relid)
{
	if (access == OAT_POST_CREATE)
		mark_if_concurrent(relid);
	else if (access == OAT_DROP && index_is_unshared(relid))
		remember_dropped(relid);
}

/* ---- dropping ---- */

static void drop_unshared(Oid index, const char *reason)
{
	PushActiveSnapshot(GetTransactionSnapshot());
	ereport(
		LOG,
		(errmsg("nodedb: dropping node-local index \"%s\" because %s", get_rel_name(index), reason),
		 errdetail("Its definition was: %s", TextDatumGetCString(DirectFunctionCall1(
												 pg_get_indexdef, ObjectIdGetDatum(index))))));
	performDeletion(&(ObjectAddress){RelationRelationId, index, 0}, DROP_CASCADE,
					PERFORM_DELETION_INTERNAL | PERFORM_DELETION_QUIETLY);
	CommandCounterIncrement();
	PopActiveSnapshot();
}

static bool holds_exclusively(Oid table)
{
	LOCKTAG tag;

	SET_LOCKTAG_RELATION(tag, MyDatabaseId, table);
	return pg_holds_lock(&tag, AccessExclusiveLock);
}

/* A running REINDEX holds a lock on the table, so the exclusive lock shows that it has ended. */
static void drop_leftovers(void)
{
	ListCell *cell;

	foreach (cell, unshared_dependents(builds_table(), DEPENDENCY_NORMAL))
		if (holds_exclusively(IndexGetRelation(lfirst_oid(cell), true)))
		{
			drop_unshared(lfirst_oid(cell), "a failed concurrent build has left it");
			dropped = NIL;
		}
}

/* ---- at the origin ---- */

void index_unshared_refuse(Oid relid)
{
	if (!index_is_unshared(relid))
		return;
	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_IN_USE),
			 errmsg("cannot use index \"%s\" because it does not exist on all nodes",
					get_rel_name(relid)),
			 index_unshared_is_build(relid)
				 ? errdetail("The index is being built or removed concurrently.")
				 : errdetail("The index belongs to a running or failed concurrent command, or "
							 "was created with nodedb.replicate_ddl = off."),
			 index_unshared_is_build(relid)
				 ? errhint("Retry when the index has left nodedb.index_builds.")
				 : errhint("Wait for a running REINDEX to finish, or drop the index.")));
}

static Oid find_relation(const RangeVar *name)
{
	return name != NULL ? RangeVarGetRelid(name, NoLock, true) : InvalidOid;
}

/* The relation of this name in the table's schema. */
static Oid find_beside(const RangeVar *table, const char *name)
{
	return name != NULL ? get_relname_relid(name, get_rel_namespace(find_relation(table)))
						: InvalidOid;
}

static Oid index_of_subcommand(const RangeVar *table, const AlterTableCmd *cmd)
{
	switch (cmd->subtype)
	{
		case AT_ClusterOn:
			return find_beside(table, cmd->name);
		case AT_ReplicaIdentity:
			return find_beside(table, castNode(ReplicaIdentityStmt, cmd->def)->name);
		case AT_AddConstraint:
			return find_beside(table, castNode(Constraint, cmd->def)->indexname);
		case AT_AttachPartition:
			return find_relation(castNode(PartitionCmd, cmd->def)->name);
		default:
			return InvalidOid;
	}
}

/* The unshared indexes that CREATE TABLE would copy from its parent or its templates. */
static List *copied_indexes(const CreateStmt *stmt)
{
	List *indexes =
		stmt->partbound != NULL ? unshared_of(find_relation(linitial(stmt->inhRelations))) : NIL;
	const ListCell *cell;

	foreach (cell, stmt->tableElts)
	{
		const TableLikeClause *like = lfirst(cell);

		if (IsA(like, TableLikeClause) && (like->options & CREATE_TABLE_LIKE_INDEXES) != 0)
			indexes = list_concat(indexes, unshared_of(find_relation(like->relation)));
	}
	return indexes;
}

/* The relations that the statement names where an index is allowed, or whose copies it creates. */
static List *used_relations(const Node *stmt)
{
	const AlterTableStmt *alter = (const AlterTableStmt *) stmt;
	const CommentStmt *comment = (const CommentStmt *) stmt;
	List *used = NIL;
	const ListCell *cell;

	switch (nodeTag(stmt))
	{
		case T_RenameStmt:
			return list_make1_oid(find_relation(((const RenameStmt *) stmt)->relation));
		case T_AlterObjectDependsStmt:
			return list_make1_oid(find_relation(((const AlterObjectDependsStmt *) stmt)->relation));
		case T_CommentStmt:
			return comment->objtype != OBJECT_INDEX
					   ? NIL
					   : list_make1_oid(find_relation(
							 makeRangeVarFromNameList(castNode(List, comment->object))));
		case T_AlterTableStmt:
			foreach (cell, alter->cmds)
				used = lappend_oid(used, index_of_subcommand(alter->relation, lfirst(cell)));
			return lappend_oid(used, find_relation(alter->relation));
		case T_CreateStmt:
			return copied_indexes((const CreateStmt *) stmt);
		case T_CreateSchemaStmt:
			foreach (cell, ((const CreateSchemaStmt *) stmt)->schemaElts)
				used = list_concat(used, used_relations(lfirst(cell)));
			return used;
		default:
			return NIL;
	}
}

void index_unshared_begin(DdlCommand *c)
{
	const IndexStmt *create = (const IndexStmt *) c->stmt;
	ListCell *cell;

	foreach (cell, used_relations(c->stmt))
		index_unshared_refuse(lfirst_oid(cell));
	if (!IsA(create, IndexStmt) || !create->if_not_exists)
		return;
	if (OidIsValid(ddl_adopting) || ddl_adopting_remote)
	{
		/* The definition of a unique index is in a record of its own (index_unique.c). */
		if (!create->unique && cluster_runs_0_7())
			results_add(c, RESULT_ADOPTION, "", index_unshared_adopted_definition);
		return;
	}
	index_unshared_refuse(find_beside(create->relation, create->idxname));
	if (cluster_runs_0_7())
		results_add(c, RESULT_NO_ADOPTION, "", "");
}

/* PostgreSQL chooses these indexes itself, so they are checked after the command. */
static void check_attachments(Oid index)
{
	List *linked = find_inheritance_children(index, NoLock);
	ListCell *cell;

	if (get_rel_relispartition(index))
		linked = lappend_oid(linked, get_partition_parent(index, true));
	foreach (cell, linked)
		if (!index_is_unshared(lfirst_oid(cell)))
			index_unshared_refuse(index);
}

/* A script that drops the leftovers of a table one by one must still find the later ones. */
static bool has_dropped_only_unshared(const Node *stmt)
{
	const DropStmt *drop = (const DropStmt *) stmt;

	return IsA(stmt, DropStmt) && drop->removeType == OBJECT_INDEX &&
		   list_length(drop->objects) == list_length(current_dropped());
}

void index_unshared_finish(DdlCommand *c)
{
	const bool keeps_leftovers = has_dropped_only_unshared(c->stmt);
	ListCell *cell;
	ListCell *index;

	mark_recreated(c->stmt);
	if (IsA(c->stmt, IndexStmt))
		index_unshared_unmark(c->adopted);
	foreach (cell, c->created)
	{
		const ObjectAddress *object = lfirst(cell);

		if (object->classId == RelationRelationId && index_is_unshared(object->objectId))
			c->created = foreach_delete_current(c->created, cell);
	}
	if (!keeps_leftovers)
		drop_leftovers();
	if (!IsA(c->stmt, IndexStmt) && !IsA(c->stmt, AlterTableStmt))
		return;
	foreach (cell, c->relations)
		foreach (index, unshared_of(lfirst_oid(cell)))
			check_attachments(lfirst_oid(index));
}

/* A repair creates by hand what the other nodes have. */
void index_unshared_finish_local(const DdlCommand *c)
{
	const bool is_repair = stuck_now();
	List *indexes = NIL;
	ListCell *cell;

	foreach (cell, c->created)
	{
		const ObjectAddress *object = lfirst(cell);

		if (object->classId == RelationRelationId &&
			OidIsValid(IndexGetRelation(object->objectId, true)) &&
			ddl_relation_scope(object->objectId) == DDL_CLUSTER)
			indexes = lappend_oid(indexes, object->objectId);
	}
	foreach (cell, indexes)
		if (is_repair)
			index_unshared_unmark(lfirst_oid(cell));
		else
			mark_existing(lfirst_oid(cell), false);
	mark_recreated(c->stmt);
	foreach (cell, is_repair ? NIL : indexes)
		check_attachments(lfirst_oid(cell));
}

/* ---- on a replica ---- */

static List *list_tree(const RangeVar *name)
{
	Oid relid = find_relation(name);

	return OidIsValid(relid) ? find_all_inheritors(relid, NoLock, NULL) : NIL;
}

/* The tables among whose indexes the statement chooses. It writes no rows to them. */
static List *tables_to_hide(Node *stmt)
{
	const AlterTableStmt *alter = (const AlterTableStmt *) stmt;
	const AlterTableCmd *cmd;

	if (IsA(stmt, CreateStmt) || IsA(stmt, CreateSchemaStmt))
		return index_order_tables(&(DdlCommand){.stmt = stmt});
	if (IsA(stmt, IndexStmt))
		return list_delete_first(list_tree(((const IndexStmt *) stmt)->relation)); /* partitions */
	if (!IsA(stmt, AlterTableStmt) || alter->objtype != OBJECT_TABLE)
		return NIL;
	cmd = linitial_node(AlterTableCmd, alter->cmds);
	if (cmd->subtype != AT_AttachPartition || !OidIsValid(find_relation(alter->relation)))
		return NIL;
	return lappend_oid(list_tree(castNode(PartitionCmd, cmd->def)->name),
					   find_relation(alter->relation));
}

/* The list is loaded before the marks are read, so the marks cover every index in it. */
static void hide_in_cache(Oid table)
{
	Relation rel = RelationIdGetRelation(table);
	ListCell *cell;

	if (rel == NULL)
		return;
	list_free(RelationGetIndexList(rel));
	foreach (cell, unshared_of(table))
	{
		has_hidden = true;
		rel->rd_indexlist = list_delete_oid(rel->rd_indexlist, lfirst_oid(cell));
	}
	RelationClose(rel);
}

/* As in index_order.c, this may read catalogs. */
static void hide_after_invalidation(Datum arg, Oid relid)
{
	ListCell *cell;

	foreach (cell, hiding)
		if ((relid == InvalidOid || relid == lfirst_oid(cell)) && IsTransactionState())
			hide_in_cache(lfirst_oid(cell));
}

/* A rollback repeats these invalidations, which restores the lists. */
static void invalidate_tables(const List *tables)
{
	const ListCell *cell;

	foreach (cell, tables)
		if (get_rel_relkind(lfirst_oid(cell)) != '\0')
			CacheInvalidateRelcacheByRelid(lfirst_oid(cell));
	CommandCounterIncrement();
}

static void run_hidden(List *tables, void (*run)(void *arg), void *arg)
{
	static bool is_registered;
	ListCell *cell;

	if (!is_registered)
		relcache_callbacks_add(hide_after_invalidation);
	is_registered = true;
	foreach (cell, tables)
		LockRelationOid(lfirst_oid(cell), AccessShareLock);
	hiding = tables;
	has_hidden = false;
	PG_TRY();
	{
		invalidate_tables(tables);
		run(arg);
	}
	PG_FINALLY();
	{
		hiding = NIL;
	}
	PG_END_TRY();
	if (has_hidden)
		invalidate_tables(tables);
}

void index_unshared_drop_all(Oid table)
{
	ListCell *cell;

	foreach (cell, unshared_of(table))
		drop_unshared(lfirst_oid(cell), "its table is being sharded");
}

/* False if the origin has sent no definition. */
static bool differs_from_adopted(Oid index, const List *results)
{
	const ListCell *cell;
	bool differs = false;

	PushActiveSnapshot(GetTransactionSnapshot());
	foreach (cell, results)
	{
		const DdlResult *result = lfirst(cell);

		if (result->kind == RESULT_ADOPTION)
			differs = !ddl_index_has_definition(index, result->value);
	}
	PopActiveSnapshot();
	return differs;
}

/*
 * IF NOT EXISTS relies on an unshared index only to adopt it. Otherwise the command fails on the
 * name, which makes the index give way (local_rename.c). The leftover of a build is dropped instead.
 */
static void check_adoption(IndexStmt *stmt, const List *results)
{
	Oid table = RangeVarGetRelid(stmt->relation, ShareLock, true); /* the builder gives way */
	Oid holder = find_beside(stmt->relation, stmt->idxname);

	if (!index_is_unshared(holder))
	{
		if (OidIsValid(holder) && results_contain(results, RESULT_ADOPTION) &&
			ddl_relation_scope(holder) == DDL_NODE)
			stmt->if_not_exists = false;
	}
	else if (results_contain(results, RESULT_NO_ADOPTION) ||
			 IndexGetRelation(holder, true) != table)
		stmt->if_not_exists = false;
	else if (differs_from_adopted(holder, results))
	{
		if (index_unshared_is_build(holder))
			drop_unshared(holder, "the other nodes have built a different one");
		else
			stmt->if_not_exists = false;
	}
}

void index_unshared_replay(Node *stmt, const List *results, void (*run)(void *arg), void *arg)
{
	IndexStmt *create = IsA(stmt, IndexStmt) ? (IndexStmt *) stmt : NULL;
	List *tables = NIL;
	ListCell *cell;

	foreach (cell, tables_to_hide(stmt))
		if (ddl_relation_scope(lfirst_oid(cell)) == DDL_CLUSTER)
			tables = lappend_oid(tables, lfirst_oid(cell));
	if (create != NULL && create->if_not_exists)
		check_adoption(create, results);
	/* The name of a leftover may be taken in the new schema. */
	if (IsA(stmt, AlterObjectSchemaStmt) && ((AlterObjectSchemaStmt *) stmt)->relation != NULL)
	{
		(void) RangeVarGetRelid(((AlterObjectSchemaStmt *) stmt)->relation, AccessExclusiveLock,
								true);
		drop_leftovers();
	}
	if (tables != NIL)
		run_hidden(tables, run, arg);
	else
		run(arg);
	mark_recreated(stmt);
	drop_leftovers();
	if (create != NULL && create->if_not_exists && !results_contain(results, RESULT_NO_ADOPTION))
		index_unshared_unmark(find_beside(create->relation, create->idxname));
}
