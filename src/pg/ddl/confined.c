/*
 * confined.c: decides which commands are confined, and which other schema changes conflict with
 * them (confined.h).
 *
 * A confined command's replay depends on three things, and there is a kind of key for each:
 *
 *   its tables     Their own keys, and a *definition key* for each table. The latter is for commands
 *                  that use or change a table's definition under a weak lock, such as LIKE and GRANT.
 *   names          A key for each name that it looks up or creates (confined_names.h).
 *   all the rest   The *objects key* of the database, for existing functions, types and schemas,
 *                  and for what is found without a name, such as casts and operator classes.
 *                  Confined commands share it. Any other command takes it exclusively, unless it is
 *                  known to change only tables or to add an object that is found by its name.
 *
 * Invariants:
 * 1. Both sides reserve these keys before they run, so each has applied the other's commit or
 *    waits for it. The reservation lasts until the commit.
 * 2. The names that a transaction has created are the exception, because they are known only
 *    afterward. They are keys of its entry, which aborts if another transaction has reserved one.
 *    The transaction first reserves them, and so waits instead, if another object has one of the
 *    names, or if its node shows a confined command. Otherwise a conflicting command has not found
 *    an object by that name, and causes 40001 only if it is too new to be shown.
 * 3. A confined command never waits for the schema lock, also not at its commit. The holder of that
 *    lock can therefore wait for the command's tables.
 */
#include "confined.h"

#include "confined_names.h"
#include "index_early.h"
#include "reserve.h"
#include "schema_keys.h"
#include "table_locks.h"
#include "ddl.h"

#include "capture/value_names.h"
#include "capture/writeset.h"
#include "hooks.h"
#include "placement.h"
#include "session/commit.h"
#include "shmem.h"
#include "state/member/cluster_version.h"
#include "state/member/databases.h"
#include "transaction_end.h"
#include "util/catalog_scan.h"
#include "util/subtransaction.h"

#include "catalog/dependency.h"
#include "catalog/namespace.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "storage/proc.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/syscache.h"

/* A longer command takes the objects key instead of a key for each word. */
#define WORDS_BYTES_MAX (16 * 1024)

typedef struct Transaction
{
	LocalTransactionId lxid;
	bool has_confined_command;
	bool has_shared_name;
	List *new_names; /* EntryKey *, in TopTransactionContext */
} Transaction;

static Transaction *this_transaction(void)
{
	static Transaction transaction = {.lxid = InvalidLocalTransactionId};

	if (transaction.lxid != pg_lxid(MyProc))
		transaction = (Transaction){.lxid = pg_lxid(MyProc)};
	return &transaction;
}

/* The number is small, so that it is among the first keys of a reservation, which are shown. */
static uint64 objects_key(void)
{
	static const char name[] = "nodedb: objects of confined commands";

	return nd_checksum(name, sizeof(name) - 1, databases_current_id()) >> 16;
}

static void add_definition_key(List **keys, Oid relid, bool exclusive)
{
	char *name = get_rel_name(relid);
	char *schema = name != NULL ? get_namespace_name(get_rel_namespace(relid)) : NULL;

	if (schema != NULL)
		confined_add_key(
			keys,
			nd_checksum("definition", strlen("definition"), writeset_relation_hash(schema, name)),
			exclusive ? KEY_ROW_UPDATE : KEY_ROW_SHARE);
}

/* ---- confined commands ---- */

/* What a statement that builds or validates refers to. */
typedef struct Build
{
	RangeVar *relation;
	List *looked_up; /* raw nodes */
	List *indexes;	 /* char *: the names that it gives to new indexes */
} Build;

static bool read_subcommand(const AlterTableCmd *command, Build *build)
{
	Constraint *constraint = (Constraint *) command->def;
	ListCell *cell;

	if (command->subtype != AT_AddConstraint)
		return command->subtype == AT_ValidateConstraint || command->subtype == AT_SetNotNull;
	/* NOT VALID scans nothing, and USING INDEX renames an index. */
	if (constraint->skip_validation || constraint->indexname != NULL)
		return false;
	build->looked_up =
		lappend(build->looked_up,
				list_make3(constraint->raw_expr, constraint->where_clause, constraint->pktable));
	foreach (cell, constraint->exclusions)
		build->looked_up = lappend(build->looked_up, linitial(lfirst_node(List, cell)));
	if (constraint->conname != NULL &&
		(constraint->contype == CONSTR_PRIMARY || constraint->contype == CONSTR_UNIQUE ||
		 constraint->contype == CONSTR_EXCLUSION))
		build->indexes = lappend(build->indexes, constraint->conname);
	return true;
}

/* Returns false if the statement does anything else. */
static bool read_build(Node *stmt, Build *build)
{
	IndexStmt *index = (IndexStmt *) stmt;
	ListCell *cell;

	*build = (Build){0};
	if (IsA(stmt, IndexStmt))
		*build = (Build){index->relation, list_make2(index->indexParams, index->whereClause),
						 index->idxname != NULL ? list_make1(index->idxname) : NIL};
	else if (IsA(stmt, ReindexStmt))
		build->relation = ((ReindexStmt *) stmt)->relation;
	else if (IsA(stmt, AlterTableStmt))
	{
		build->relation = ((AlterTableStmt *) stmt)->relation;
		foreach (cell, ((AlterTableStmt *) stmt)->cmds)
			if (!read_subcommand(lfirst_node(AlterTableCmd, cell), build))
				return false;
	}
	build->looked_up = lappend(build->looked_up, build->relation);
	return build->relation != NULL;
}

static Oid schema_of(const Build *build)
{
	return get_rel_namespace(RangeVarGetRelid(build->relation, NoLock, true));
}

static bool adopts_index(void)
{
	return OidIsValid(ddl_adopting) || ddl_adopting_remote;
}

/* IF NOT EXISTS would have an effect in a replay if that relation were dropped meanwhile. */
static bool finds_name_taken(const Build *build)
{
	ListCell *cell;

	foreach (cell, build->indexes)
		if (OidIsValid(get_relname_relid(lfirst(cell), schema_of(build))))
			return !adopts_index();
	return false;
}

/*
 * A transaction that continues with another schema change waits for the schema lock while it holds
 * tables, which can be a deadlock. Only a command that is likely to be long is worth that risk.
 */
static bool is_worthwhile(const DdlCommand *c)
{
	bool is_alone = c->call->context == PROCESS_UTILITY_TOPLEVEL || IsA(c->stmt, ReindexStmt);

	if (c->confined || this_transaction()->has_confined_command || adopts_index())
		return true;
	return ddl_tables_may_have_bytes(c,
									 is_alone && !IsTransactionBlock() ? 1 : DDL_LARGE_TABLE_BYTES);
}

/* The names in the transaction's earlier rows rely on the schema lock (value_names.h). */
void confined_decide(DdlCommand *c)
{
	List *keys = NIL;
	Build build;

	c->confined = cluster_runs_0_7() && read_build(c->stmt, &build) &&
				  ddl_lacks_schema_lock(c->stmt) && !value_names_are_used() && is_worthwhile(c) &&
				  !finds_name_taken(&build) &&
				  confined_add_lookups(&keys, (Node *) build.looked_up);
}

static List *keys_of_confined(const DdlCommand *c)
{
	List *keys = NIL;
	bool depends_on_indexes;
	ListCell *cell;
	Build build;

	(void) read_build(c->stmt, &build);
	(void) confined_add_lookups(&keys, (Node *) build.looked_up);
	confined_add_key(&keys, objects_key(), KEY_REL_SHARE);
	foreach (cell, build.indexes)
		confined_add_new_name(&keys, schema_of(&build), lfirst(cell));
	/* SHARE locks admit several builds, but these choose a name or adopt the partitions' indexes. */
	depends_on_indexes =
		IsA(c->stmt, IndexStmt) && (build.indexes == NIL || list_length(c->relations) > 1);
	foreach (cell, c->relations)
		add_definition_key(&keys, lfirst_oid(cell), depends_on_indexes);
	return keys;
}

/* ---- other schema changes ---- */

/* Whether anything but the type's own parts depends on the type or on its array. */
static bool is_type_used(Oid type)
{
	SysScanDesc scan = catalog_scan_dependents(TypeRelationId, type);
	bool found = false;
	HeapTuple row;

	while (!found && HeapTupleIsValid(row = systable_getnext(scan)))
	{
		Form_pg_depend user = (Form_pg_depend) GETSTRUCT(row);

		found = user->deptype != DEPENDENCY_INTERNAL ||
				(user->classid == TypeRelationId && is_type_used(user->objid));
	}
	catalog_scan_end(scan);
	return found;
}

/* Whether a command can use the relation without naming it, through a column or a function. */
static bool has_indirect_users(Oid relid)
{
	SysScanDesc scan = catalog_scan_dependents(RelationRelationId, relid);
	Oid type = get_rel_type_id(relid);
	bool found = false;
	HeapTuple row;

	while (!found && HeapTupleIsValid(row = systable_getnext(scan)))
		found = ((Form_pg_depend) GETSTRUCT(row))->classid == ProcedureRelationId;
	catalog_scan_end(scan);
	return found || (OidIsValid(type) && is_type_used(type));
}

/* No index or constraint can call a trigger function. */
static bool replaces_function(const CreateFunctionStmt *stmt)
{
	const TypeName *type = stmt->returnType;

	if (!stmt->replace || (type != NULL && list_length(type->names) == 1 && !type->pct_type &&
						   TypenameGetTypid(strVal(linitial(type->names))) == TRIGGEROID))
		return false;
	return FuncnameGetCandidates(stmt->funcname, -1, NIL, false, false, false, true) != NULL;
}

static bool changes_only_tables_and_names(const DdlCommand *c)
{
	ListCell *cell;

	switch (nodeTag(c->stmt))
	{
		case T_CreateFunctionStmt:
			return !replaces_function((CreateFunctionStmt *) c->stmt);
		case T_CreateSchemaStmt:
			return ((CreateSchemaStmt *) c->stmt)->schemaElts == NIL;
		case T_GrantStmt:
			/* A new privilege on a schema can extend a search path. */
			if (((GrantStmt *) c->stmt)->is_grant &&
				((GrantStmt *) c->stmt)->objtype != OBJECT_SCHEMA && c->named != NIL)
				return true;
			break;
		case T_CommentStmt:
		case T_CompositeTypeStmt:
		case T_CreateDomainStmt:
		case T_CreateEnumStmt:
		case T_CreateSeqStmt:
		case T_CreateStmt:
		case T_CreateTableAsStmt:
			return true;
		default:
			break;
	}
	if (c->named == NIL)
		return IsA(c->stmt, ViewStmt);
	foreach (cell, c->named)
		if (!OidIsValid(ddl_owning_table(lfirst(cell))))
			return false;
	foreach (cell, c->relations)
		if (ddl_relation_lock_mode(c, lfirst_oid(cell)) == AccessExclusiveLock &&
			has_indirect_users(lfirst_oid(cell)))
			return false;
	return true;
}

/* The transaction then has a conflicting key already, or no other one can see the relation. */
static bool has_written_relation(Oid relid)
{
	HeapTuple row = SearchSysCacheCopy1(RELOID, ObjectIdGetDatum(relid));

	return row != NULL && TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetXmin(row->t_data));
}

static void add_weakly_locked(List **keys, const DdlCommand *c)
{
	bool is_weak = IsA(c->stmt, IndexStmt) || ddl_lock_mode(c->stmt) < ShareLock;
	List *relids = is_weak ? list_copy(c->relations) : NIL;
	ListCell *cell;

	foreach (cell, c->named)
	{
		const ObjectAddress *object = lfirst(cell);

		if (object->classId == RelationRelationId &&
			!list_member_oid(c->relations, object->objectId))
			relids = lappend_oid(relids, object->objectId);
	}
	foreach (cell, relids)
		if (!has_written_relation(lfirst_oid(cell)))
			add_definition_key(keys, lfirst_oid(cell), true);
}

static List *keys_of_ordinary(const DdlCommand *c)
{
	List *path = fetch_search_path(false);
	bool is_harmless = changes_only_tables_and_names(c);
	List *keys = NIL;

	/* A new index would hide the relation of that name in a later schema of the path. */
	if (is_harmless && list_length(path) > 1)
	{
		char *text = ddl_source_part(c->call->pstmt, c->source);

		is_harmless = strlen(text) <= WORDS_BYTES_MAX;
		if (is_harmless)
			confined_add_words(&keys, list_delete_last(path), text);
	}
	/* A replay of DROP ... IF EXISTS would find an index that is missing now. */
	if (IsA(c->stmt, DropStmt) && ((DropStmt *) c->stmt)->removeType == OBJECT_INDEX)
		is_harmless &= !c->retry_fresh;
	if (is_harmless)
		add_weakly_locked(&keys, c);
	else
		confined_add_key(&keys, objects_key(), KEY_REL_EXCLUSIVE);
	return keys;
}

static List *keys_against_confined(const DdlCommand *c)
{
	List *keys = NIL;

	if (!schema_keys_need_database(c->stmt))
		return NIL;
	if (c->call != NULL)
		return keys_of_ordinary(c);
	confined_add_key(&keys, objects_key(), KEY_REL_EXCLUSIVE);
	return keys;
}

List *confined_keys(const DdlCommand *c)
{
	List *keys = schema_keys_of_command(c->stmt);
	ListCell *cell;

	if (!cluster_runs_0_7())
		return keys;
	if (!c->confined)
		return list_concat(keys, keys_against_confined(c));
	foreach (cell, keys)
		if (((EntryKey *) lfirst(cell))->hash == schema_keys_database())
			keys = foreach_delete_current(keys, cell);
	return list_concat(keys, keys_of_confined(c));
}

/* Only a hint, because shared memory may be slightly out of date and shows only some keys. */
static bool sees_confined_command(void)
{
	uint64 key = objects_key();
	bool found = false;

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	for (uint32 i = 0; !found && i < nodedb_shared->n_reservations; i++)
	{
		const NodedbReservation *other = &nodedb_shared->reservations[i];

		if (other->group != PLACEMENT_DEFAULT)
			continue;
		for (uint32 k = 0; k < other->n_relations; k++)
			found |= other->relations[k] == key;
	}
	LWLockRelease(nodedb_shared->status_lock);
	return found;
}

static bool reserve_and_release(void *keys)
{
	ddl_reserve_keys(keys);
	return false;
}

void confined_await_conflicts(const DdlCommand *c)
{
	List *keys;

	/* A transaction that has reserved something cannot release single keys. */
	if (!c->confined && !c->fresh && commit_reserving() == 0 && sees_confined_command() &&
		(keys = keys_against_confined(c)) != NIL)
		(void) subtransaction_keep_if(reserve_and_release, keys);
}

/* ---- created names (invariant 2) ---- */

static void note_name(List **keys, const ObjectAddress *object)
{
	Transaction *transaction = this_transaction();

	confined_add_name_of(keys, object);
	if (!transaction->has_shared_name)
		transaction->has_shared_name = confined_name_is_shared(object);
}

void confined_note_command(const DdlCommand *c)
{
	Transaction *transaction = this_transaction();
	bool renames = IsA(c->stmt, RenameStmt) || IsA(c->stmt, AlterObjectSchemaStmt);
	List *keys = NIL;
	MemoryContext caller;
	ListCell *cell;

	foreach (cell, c->created)
		note_name(&keys, lfirst(cell));
	/* Other commands can rename an index, as ADD CONSTRAINT ... USING INDEX does. */
	foreach (cell, c->altered)
		if (renames || get_rel_relkind(((ObjectAddress *) lfirst(cell))->objectId) == RELKIND_INDEX)
			note_name(&keys, lfirst(cell));
	caller = MemoryContextSwitchTo(TopTransactionContext);
	foreach (cell, keys)
		confined_add_key(&transaction->new_names, ((EntryKey *) lfirst(cell))->hash,
						 ((EntryKey *) lfirst(cell))->mode);
	MemoryContextSwitchTo(caller);
	transaction->has_confined_command |= c->confined;
}

void confined_at_xact(XactEvent event)
{
	Transaction *transaction;
	ListCell *cell;

	if (event != XACT_EVENT_PRE_COMMIT || commit_reserving() == 0)
		return;
	transaction = this_transaction();
	if (transaction->new_names == NIL || !cluster_runs_0_7())
		return;
	if (transaction->has_confined_command || transaction->has_shared_name ||
		sees_confined_command())
		ddl_reserve_keys(transaction->new_names);
	foreach (cell, transaction->new_names)
		writeset_default_group_key(((EntryKey *) lfirst(cell))->hash,
								   ((EntryKey *) lfirst(cell))->mode);
}
