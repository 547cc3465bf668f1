/*
 * local_shadows.c: hides the node-local objects that would capture the names in a replayed command
 * (local_shadows.h).
 *
 * The origin has resolved the command's names to replicated objects. On this node, a local object
 * may come earlier in the search path, or be a better match for a call. PostgreSQL has no hook in
 * its name lookup, so such an object has another name in its catalog row while the command runs.
 *
 * Invariants:
 * 1. An object gets its name back in the same transaction, so no other session sees the change, and
 *    sessions can keep reading and writing a hidden table.
 * 2. The search uses indexes, so its cost does not grow with the number of objects.
 */
#include "local_shadows.h"

#include "ddl_internal.h"

#include "util/catalog_scan.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/indexing.h"
#include "catalog/namespace.h"
#include "catalog/pg_collation.h"
#include "catalog/pg_conversion.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_opclass.h"
#include "catalog/pg_operator.h"
#include "catalog/pg_opfamily.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_statistic_ext.h"
#include "catalog/pg_ts_config.h"
#include "catalog/pg_ts_dict.h"
#include "catalog/pg_ts_parser.h"
#include "catalog/pg_ts_template.h"
#include "catalog/pg_type.h"
#include "commands/defrem.h"
#include "common/keywords.h"
#include "parser/scanner.h"
#include "storage/lmgr.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/varlena.h"

/* parser/scanner.h guarantees these numbers. The keywords follow the last one. */
#define TOKEN_IDENTIFIER 258
#define TOKEN_STRING 261
#define TOKEN_OPERATOR 265
#define TOKEN_LAST_OPERATOR 274

/* A catalog whose objects are found through the search path, and its index on their names. */
typedef struct Catalog
{
	Oid relation;
	Oid index;
} Catalog;

static const Catalog catalogs[] = {
	{RelationRelationId, ClassNameNspIndexId},
	{TypeRelationId, TypeNameNspIndexId},
	{ProcedureRelationId, ProcedureNameArgsNspIndexId},
	{OperatorRelationId, OperatorNameNspIndexId},
	{OperatorClassRelationId, OpclassAmNameNspIndexId},
	{OperatorFamilyRelationId, OpfamilyAmNameNspIndexId},
	{CollationRelationId, CollationNameEncNspIndexId},
	{ConversionRelationId, ConversionNameNspIndexId},
	{StatisticExtRelationId, StatisticExtNameIndexId},
	{TSConfigRelationId, TSConfigNameNspIndexId},
	{TSDictionaryRelationId, TSDictionaryNameNspIndexId},
	{TSParserRelationId, TSParserNameNspIndexId},
	{TSTemplateRelationId, TSTemplateNameNspIndexId},
};

typedef struct NamedObject
{
	ObjectAddress address;
	char *name;
} NamedObject;

/* ---- the names in a command ---- */

/* A literal such as 'orders'::regclass or 'total(int)'::regprocedure names an object too. */
static List *add_literal(List *names, char *literal)
{
	List *parts;

	names = lappend(names, pstrdup(literal));
	literal[strcspn(literal, "([")] = '\0';
	return SplitIdentifierString(literal, '.', &parts) ? list_concat(names, parts) : names;
}

/* Takes every word for a name. A false match only hides an object without need. */
static List *names_in(const char *text)
{
	/* These have tokens of their own, or are implied by keywords such as IN and LIKE. */
	static char *const operators[] = {"=", "<>", "<", "<=", ">",  ">=", "+",   "-",	  "*",
									  "/", "%",	 "^", "~",	"!~", "~~", "!~~", "~~*", "!~~*"};
	core_yy_extra_type state;
	core_yyscan_t scanner = scanner_init(text, &state, &ScanKeywords, ScanKeywordTokens);
	core_YYSTYPE value;
	YYLTYPE location;
	List *names = NIL;
	int token;

	state.escape_string_warning = false;
	while ((token = core_yylex(&value, &location, scanner)) != 0)
		if (token == TOKEN_STRING)
			names = add_literal(names, value.str);
		else if (token == TOKEN_IDENTIFIER || token == TOKEN_OPERATOR ||
				 token > TOKEN_LAST_OPERATOR)
			names = lappend(names, value.str);
	scanner_finish(scanner);
	for (int i = 0; i < lengthof(operators); i++)
		names = lappend(names, operators[i]);
	return names;
}

/* ---- objects ---- */

/* A key that matches any of these strings if `type` is NAMEOID, and otherwise any of these OIDs. */
static ScanKeyData key_for_any(AttrNumber column, Oid type, const List *values)
{
	ArrayBuildState *array = initArrayResult(type, CurrentMemoryContext, false);
	const ListCell *cell;
	ScanKeyData key;

	foreach (cell, values)
		(void) accumArrayResult(array,
								type == NAMEOID
									? DirectFunctionCall1(namein, CStringGetDatum(lfirst(cell)))
									: ObjectIdGetDatum(lfirst_oid(cell)),
								false, type, CurrentMemoryContext);
	ScanKeyInit(&key, column, BTEqualStrategyNumber, type == NAMEOID ? F_NAMEEQ : F_OIDEQ,
				makeArrayResult(array, CurrentMemoryContext));
	key.sk_flags = SK_SEARCHARRAY;
	return key;
}

static List *add_object(List *objects, Oid catalog, Oid oid, const char *name)
{
	NamedObject *object = palloc(sizeof(NamedObject));

	*object = (NamedObject){{catalog, oid, 0}, pstrdup(name)};
	return lappend(objects, object);
}

static List *find_objects(const Catalog *catalog, const List *names, const List *schemas)
{
	AttrNumber oid_column = get_object_attnum_oid(catalog->relation);
	AttrNumber name_column = get_object_attnum_name(catalog->relation);
	ScanKeyData keys[] = {
		key_for_any(name_column, NAMEOID, names),
		key_for_any(get_object_attnum_namespace(catalog->relation), OIDOID, schemas)};
	Relation rel = table_open(catalog->relation, AccessShareLock);
	SysScanDesc scan = systable_beginscan(rel, catalog->index, true, NULL, lengthof(keys), keys);
	TupleDesc columns = RelationGetDescr(rel);
	List *found = NIL;
	HeapTuple row;
	bool isnull;

	while (HeapTupleIsValid(row = systable_getnext(scan)))
		found =
			add_object(found, catalog->relation,
					   DatumGetObjectId(heap_getattr(row, oid_column, columns, &isnull)),
					   NameStr(*DatumGetName(heap_getattr(row, name_column, columns, &isnull))));
	catalog_scan_end(scan);
	return found;
}

/* Every node has the members of an extension, even its heap tables. */
static bool is_local(const ObjectAddress *object)
{
	return object->objectId >= FirstNormalObjectId && ddl_object_scope(object) == DDL_NODE &&
		   !OidIsValid(getExtensionOfObject(object->classId, object->objectId));
}

static bool has_replicated_namesake(const Catalog *catalog, char *name, const List *path)
{
	ListCell *cell;

	foreach (cell, find_objects(catalog, list_make1(name), path))
		if (!is_local(&((NamedObject *) lfirst(cell))->address))
			return true;
	return false;
}

/* Does nothing if the object has been dropped. The locks exclude its DDL and its VACUUM. */
static void store_name(const ObjectAddress *object, const char *name)
{
	int column = get_object_attnum_name(object->classId);
	Datum value = DirectFunctionCall1(namein, CStringGetDatum(name));
	bool isnull = false;
	Relation catalog;
	HeapTuple row;

	if (object->classId == RelationRelationId)
		LockRelationOid(ddl_owning_table(object), ShareUpdateExclusiveLock);
	else
		LockDatabaseObject(object->classId, object->objectId, 0, AccessShareLock);
	PushActiveSnapshot(GetTransactionSnapshot()); /* the row may have values out of line */
	catalog = table_open(object->classId, RowExclusiveLock);
	row = get_catalog_object_by_oid(catalog, get_object_attnum_oid(object->classId),
									object->objectId);
	if (row != NULL)
		CatalogTupleUpdate(
			catalog, &row->t_self,
			heap_modify_tuple_by_cols(row, RelationGetDescr(catalog), 1, &column, &value, &isnull));
	table_close(catalog, RowExclusiveLock);
	PopActiveSnapshot();
	CommandCounterIncrement();
}

/* ---- what to hide ---- */

/* Unlike fetch_search_path(), this never creates a temporary schema. */
static List *search_path(void)
{
	int count = fetch_search_path_array(NULL, 0);
	Oid *schemas = palloc(count * sizeof(Oid));
	List *path = NIL;

	count = Min(count, fetch_search_path_array(schemas, count));
	for (int i = 0; i < count; i++)
		path = lappend_oid(path, schemas[i]);
	return path;
}

/* The local schemas in front of the one in which the origin creates objects. */
static List *find_leading_schemas(const Node *stmt, const List *schemas)
{
	const ListCell *cell;
	List *found = NIL;

	/* These create nothing there, and the user code that they run may read a local schema. */
	if (IsA(stmt, CreateSchemaStmt) || IsA(stmt, AlterTableStmt) || IsA(stmt, IndexStmt) ||
		IsA(stmt, ReindexStmt) || IsA(stmt, CallStmt))
		return NIL;
	foreach (cell, schemas)
	{
		Oid schema = lfirst_oid(cell);
		char *name = get_namespace_name(schema);

		if (name == NULL || !is_local(&(ObjectAddress){NamespaceRelationId, schema, 0}))
			return found;
		found = add_object(found, NamespaceRelationId, schema, name);
	}
	return NIL;
}

static List *add_named_schemas(List *schemas, const List *names)
{
	const ListCell *cell;

	foreach (cell, names)
	{
		Oid schema = get_namespace_oid(lfirst(cell), true);

		if (OidIsValid(schema) && !isAnyTempNamespace(schema))
			schemas = lappend_oid(schemas, schema);
	}
	return schemas;
}

List *local_shadows_hide(const Node *stmt, const char *text)
{
	/* The origin may have found no object at all for a name of this command. */
	bool may_be_missing = IsA(stmt, DropStmt) && ((const DropStmt *) stmt)->missing_ok;
	List *path = search_path();
	List *schemas = list_delete_oid(list_copy(path), PG_CATALOG_NAMESPACE);
	List *hidden = find_leading_schemas(stmt, schemas);
	List *names = names_in(text);
	ListCell *cell;

	if (may_be_missing)
		schemas = add_named_schemas(schemas, names);
	for (int i = 0; schemas != NIL && i < lengthof(catalogs); i++)
		foreach (cell, find_objects(&catalogs[i], names, schemas))
		{
			NamedObject *object = lfirst(cell);

			if (is_local(&object->address) &&
				(may_be_missing || has_replicated_namesake(&catalogs[i], object->name, path)))
				hidden = lappend(hidden, object);
		}
	foreach (cell, hidden)
	{
		const NamedObject *object = lfirst(cell);

		store_name(
			&object->address,
			makeObjectName(object->name, NULL, psprintf("hidden%u", object->address.objectId)));
	}
	return hidden;
}

void local_shadows_restore(const List *hidden)
{
	const ListCell *cell;

	foreach (cell, hidden)
	{
		const NamedObject *object = lfirst(cell);

		store_name(&object->address, object->name);
	}
}
