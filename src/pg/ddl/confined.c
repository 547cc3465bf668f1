/*
 * confined.c: decides which commands are confined, and which other schema changes conflict with
 * them (confined.h).
 *
 * A confined command's replay depends on four things, and there is a kind of key for each:
 *
 *   its tables     Their own keys, and a *definition key* for each table. The latter is for commands
 *                  that use or change a table's definition under a weak lock, such as LIKE and GRANT.
 *   names          A key for each name that it looks up or creates (confined_names.h).
 *   code           The *code key* of the database, for the bodies of functions and the existence of
 *                  functions and types. Only a build that has an expression shares it.
 *   all the rest   The *objects key* of the database, for other changes of existing objects, and
 *                  for what is found without a name, such as casts and operator classes.
 *                  Confined commands share it. Any other command takes it exclusively, unless it is
 *                  known to change only tables or to add an object that is found by its name.
 *
 * Invariants:
 * 1. Both sides reserve these keys before they run, so each has applied the other's commit or
 *    waits for it. The reservation lasts until the commit.
 * 2. The names that a transaction has created are the exception, because only those of indexes are
 *    known beforehand. They are keys of its entry, which aborts if another transaction has reserved one.
 *    The transaction first reserves them, and so waits instead, if another object has one of the
 *    names, or if its node shows a confined command. Otherwise a conflicting command has not found
 *    an object by that name, and causes 40001 only if it is too new to be shown.
 * 3. A confined command never waits for the schema lock, also not at its commit. The holder of that
 *    lock can therefore wait for the command's tables.
 *
 * The *turn key* affects no result, and only avoids deadlocks. A transaction that continues after its
 * build waits for the schema lock while it holds a table, which that lock's holder may need. Only a
 * long build is worth this risk, so a short one takes the turn key, which the holders of the schema
 * lock share. Unlike that lock, the key is left out by a transaction that has read the build's table.
 * The build's transaction can therefore wait for such a reader to finish its own schema changes.
 */
#include "confined.h"

#include "confined_names.h"
#include "index_definition.h"
#include "index_early.h"
#include "reserve.h"
#include "schema_keys.h"
#include "table_locks.h"
#include "truncate.h"
#include "ddl.h"

#include "capture/value_names.h"
#include "capture/writeset.h"
#include "hooks.h"
#include "locks/shared.h"
#include "placement.h"
#include "session/commit.h"
#include "shmem.h"
#include "state/member/cluster_version.h"
#include "state/member/databases.h"
#include "transaction_end.h"
#include "util/catalog_scan.h"
#include "util/subtransaction.h"

#include "access/table.h"
#include "catalog/dependency.h"
#include "catalog/namespace.h"
#include "catalog/pg_amproc.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "commands/defrem.h"
#include "miscadmin.h"
#include "storage/proc.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/syscache.h"

/* A longer command takes the objects key instead of a key for each word. */
#define WORDS_BYTES_MAX (16 * 1024)

typedef struct Transaction
{
	LocalTransactionId lxid;
	bool is_alone; /* no other command can follow the current one */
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

static uint64 database_key(const char *name)
{
	return nd_checksum(name, strlen(name), databases_current_id());
}

static uint64 code_key(void)
{
	return database_key("nodedb: code of confined commands");
}

static uint64 turn_key(void)
{
	return database_key("nodedb: turn of a short build");
}

/* The number is small, so that it is among the first keys of a reservation, which are shown. */
static uint64 objects_key(void)
{
	return database_key("nodedb: objects of confined commands") >> 16;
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

typedef struct NewIndex
{
	char *name; /* NULL: PostgreSQL generates it, as it does for all partitions */
	/* The parts of a generated name after that of the table: */
	char *columns; /* NULL for a primary key */
	const char *label;
} NewIndex;

/* What a statement that builds or validates refers to. */
typedef struct Build
{
	RangeVar *relation;
	List *looked_up; /* raw nodes */
	List *indexes;	 /* NewIndex * */
	bool has_code;	 /* it may use functions or types other than through a B-tree operator class */
} Build;

static void add_index(Build *build, char *name, List *columns, const char *label)
{
	NewIndex *index = palloc(sizeof(NewIndex));
	ListCell *cell;

	*index = (NewIndex){name, columns != NIL ? ddl_index_name_columns(columns) : NULL, label};
	build->indexes = lappend(build->indexes, index);
	foreach (cell, columns)
		build->has_code |=
			IsA(lfirst(cell), IndexElem) && ((IndexElem *) lfirst(cell))->expr != NULL;
}

static bool read_subcommand(const AlterTableCmd *command, Build *build)
{
	Constraint *constraint = (Constraint *) command->def;
	List *excluded = NIL;
	ListCell *cell;

	if (command->subtype != AT_AddConstraint)
		return command->subtype == AT_ValidateConstraint || command->subtype == AT_SetNotNull;
	/* NOT VALID scans nothing, and USING INDEX renames an index. */
	if (constraint->skip_validation || constraint->indexname != NULL)
		return false;
	foreach (cell, constraint->exclusions)
		excluded = lappend(excluded, linitial(lfirst_node(List, cell)));
	build->looked_up =
		lappend(build->looked_up, list_make4(constraint->raw_expr, constraint->where_clause,
											 constraint->pktable, excluded));
	build->has_code |= constraint->raw_expr != NULL || excluded != NIL;
	if (constraint->contype == CONSTR_PRIMARY)
		add_index(build, constraint->conname, NIL, "pkey");
	else if (constraint->contype == CONSTR_UNIQUE)
		add_index(build, constraint->conname,
				  list_concat_copy(constraint->keys, constraint->including), "key");
	else if (constraint->contype == CONSTR_EXCLUSION)
		add_index(build, constraint->conname, list_concat_copy(excluded, constraint->including),
				  "excl");
	return true;
}

static void read_index(const IndexStmt *stmt, Build *build)
{
	build->relation = stmt->relation;
	build->looked_up = list_make2(stmt->indexParams, stmt->whereClause);
	build->has_code = stmt->whereClause != NULL || strcmp(stmt->accessMethod, "btree") != 0;
	add_index(build, stmt->idxname, list_concat_copy(stmt->indexParams, stmt->indexIncludingParams),
			  "idx");
}

/* Returns false if the statement does anything else. */
static bool read_build(Node *stmt, Build *build)
{
	ListCell *cell;

	*build = (Build){0};
	if (IsA(stmt, IndexStmt))
		read_index((IndexStmt *) stmt, build);
	else if (IsA(stmt, ReindexStmt))
		*build = (Build){.relation = ((ReindexStmt *) stmt)->relation, .has_code = true};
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
	{
		const NewIndex *index = lfirst(cell);

		if (index->name != NULL && OidIsValid(get_relname_relid(index->name, schema_of(build))))
			return !adopts_index();
	}
	return false;
}

void confined_begin(const DdlCommand *c)
{
	bool is_top_level = c->call->context == PROCESS_UTILITY_TOPLEVEL || IsA(c->stmt, ReindexStmt);

	this_transaction()->is_alone = adopts_index() || (is_top_level && !IsTransactionBlock());
}

static bool is_worthwhile(const DdlCommand *c)
{
	return c->confined || adopts_index() || !this_transaction()->is_alone ||
		   ddl_tables_may_have_bytes(c, 1);
}

/* Whether the transaction has read a table that another one has locked on all nodes, or waits for. */
static bool has_read_locked_table(void)
{
	SharedVisit visit;
	LOCKTAG tag;

	for (uint32 i = 0; i < pg_atomic_read_u32(&lock_shared->visit_end); i++)
	{
		if (!lock_shared_visit(i, &visit) || visit.state == VISIT_LEFT ||
			visit.note.database != databases_current_id() ||
			(visit.id.node == nodedb_shared->self &&
			 locks_owner_pid(visit.id.owner) == (uint32) MyProcPid))
			continue;
		SET_LOCKTAG_RELATION(tag, MyDatabaseId, visit.relid);
		if (pg_holds_lock(&tag, AccessShareLock) || pg_holds_lock(&tag, RowShareLock))
			return true;
	}
	return false;
}

static bool takes_turn(const DdlCommand *c)
{
	if (!c->confined)
		return ddl_lacks_schema_lock(c->stmt) && !has_read_locked_table();
	/* After a TRUNCATE, the transaction holds the tables anyway. */
	return commit_reserving() == 0 && !this_transaction()->is_alone &&
		   !truncate_has_locked(c->relations) && !has_read_locked_table() &&
		   !ddl_tables_may_have_bytes(c, DDL_LARGE_TABLE_BYTES);
}

/* The name without a number orders the commands that would try the same series of names. */
static void add_generated_name(List **keys, const NewIndex *index, Oid table)
{
	char *name = get_rel_name(table);
	Oid schema = get_rel_namespace(table);
	bool is_constraint = strcmp(index->label, "idx") != 0;

	if (name == NULL)
		return;
	confined_add_new_name(keys, schema, makeObjectName(name, index->columns, index->label));
	confined_add_new_name(
		keys, schema,
		ChooseRelationName(name, index->columns, index->label, schema, is_constraint));
}

/* A name that is reserved only at the commit could be chosen on another node meanwhile. */
static void add_index_names(List **keys, const DdlCommand *c, const Build *build)
{
	Oid table = RangeVarGetRelid(build->relation, NoLock, true);
	ListCell *cell;
	ListCell *relation;

	foreach (cell, build->indexes)
	{
		const NewIndex *index = lfirst(cell);

		if (index->name != NULL)
			confined_add_new_name(keys, get_rel_namespace(table), index->name);
		foreach (relation, c->relations)
			if (lfirst_oid(relation) == table ? index->name == NULL
											  : get_rel_relispartition(lfirst_oid(relation)))
				add_generated_name(keys, index, lfirst_oid(relation));
	}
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
	bool admits_others;
	ListCell *cell;
	Build build;

	(void) read_build(c->stmt, &build);
	(void) confined_add_lookups(&keys, (Node *) build.looked_up);
	confined_add_key(&keys, objects_key(), KEY_REL_SHARE);
	if (build.has_code)
		confined_add_key(&keys, code_key(), KEY_REL_SHARE);
	add_index_names(&keys, c, &build);
	/*
	 * SHARE locks admit several builds, unless they adopt the partitions' indexes. The others wait
	 * here and not for the table's key, because a wait in a remote group has a timeout.
	 */
	admits_others = IsA(c->stmt, IndexStmt) && list_length(c->relations) == 1;
	foreach (cell, c->relations)
		add_definition_key(&keys, lfirst_oid(cell), !admits_others);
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

/* Whether an operator class calls an SQL or procedural function, and so may call any function. */
static bool has_procedural_operator_class(void)
{
	Relation catalog = table_open(AccessMethodProcedureRelationId, AccessShareLock);
	SysScanDesc scan = systable_beginscan(catalog, InvalidOid, false, NULL, 0, NULL);
	bool found = false;
	HeapTuple row;

	while (!found && HeapTupleIsValid(row = systable_getnext(scan)))
	{
		Oid function = ((Form_pg_amproc) GETSTRUCT(row))->amproc;
		HeapTuple definition = function >= FirstNormalObjectId
								   ? SearchSysCacheCopy1(PROCOID, ObjectIdGetDatum(function))
								   : NULL;
		Oid language =
			definition != NULL ? ((Form_pg_proc) GETSTRUCT(definition))->prolang : ClanguageId;

		found = language != ClanguageId && language != INTERNALlanguageId;
	}
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
	return found;
}

static bool changes_only_code(Node *stmt)
{
	const DropStmt *drop = (DropStmt *) stmt;

	if (IsA(stmt, DropStmt))
		return drop->behavior == DROP_RESTRICT &&
			   (drop->removeType == OBJECT_FUNCTION || drop->removeType == OBJECT_PROCEDURE ||
				drop->removeType == OBJECT_TYPE || drop->removeType == OBJECT_DOMAIN);
	return (IsA(stmt, AlterFunctionStmt) ||
			(IsA(stmt, CreateFunctionStmt) && replaces_function((CreateFunctionStmt *) stmt))) &&
		   !has_procedural_operator_class();
}

static bool changes_only_tables_and_names(const DdlCommand *c)
{
	ListCell *cell;

	switch (nodeTag(c->stmt))
	{
		case T_AlterEnumStmt:
			return ((AlterEnumStmt *) c->stmt)->oldVal == NULL;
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
		case T_CreateForeignTableStmt:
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

bool confined_changes_other_objects(const DdlCommand *c)
{
	return !changes_only_code(c->stmt) && !changes_only_tables_and_names(c);
}

/* The transaction then has a conflicting key already, or no other one can see the relation. */
static bool has_written_relation(Oid relid)
{
	HeapTuple row = SearchSysCacheCopy1(RELOID, ObjectIdGetDatum(relid));

	return row != NULL && TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetXmin(row->t_data));
}

static void add_weakly_locked(List **keys, const DdlCommand *c)
{
	List *relids = NIL;
	ListCell *cell;

	foreach (cell, c->relations)
		if (ddl_relation_lock_mode(c, lfirst_oid(cell)) <= ShareLock)
			relids = lappend_oid(relids, lfirst_oid(cell));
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
	bool changes_code = changes_only_code(c->stmt);
	bool is_harmless = changes_code || changes_only_tables_and_names(c);
	List *keys = NIL;
	Build build;

	if (changes_code)
		confined_add_key(&keys, code_key(), KEY_REL_EXCLUSIVE);
	/* For a table that is new or was just altered, this would cost another log entry. */
	if (read_build(c->stmt, &build) &&
		!has_written_relation(RangeVarGetRelid(build.relation, NoLock, true)))
		add_index_names(&keys, c, &build);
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
	if (takes_turn(c))
		confined_add_key(&keys, turn_key(), c->confined ? KEY_REL_EXCLUSIVE : KEY_REL_SHARE);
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
	bool is_contested;
	ListCell *cell;

	if (event != XACT_EVENT_PRE_COMMIT || commit_reserving() == 0 || !cluster_runs_0_7())
		return;
	transaction = this_transaction();
	is_contested = transaction->has_confined_command || transaction->has_shared_name ||
				   sees_confined_command();
	ddl_reserve_for_commit(is_contested ? transaction->new_names : NIL);
	foreach (cell, transaction->new_names)
		writeset_default_group_key(((EntryKey *) lfirst(cell))->hash,
								   ((EntryKey *) lfirst(cell))->mode);
}
