/*
 * local_rename.c: renames node-local objects whose names a replicated command needs.
 *
 * Such an object becomes NAME_local. Only the command's text shows which names it needs. So every
 * local object that the text mentions is renamed before the command runs, and gets its name back
 * afterward if the name is still free. The same happens if a local object comes before the
 * command's target in the search path, or makes a name ambiguous.
 *
 * Invariants:
 * 1. Nothing is renamed until the command has failed twice (local_conflicts.c).
 * 2. All renaming happens in the command's transaction.
 * 3. An operator is renamed only as an overload, and always gets its name back.
 */
#include "local_rename.h"

#include "index_unshared.h"
#include "results.h"
#include "util/catalog_scan.h"
#include "util/rights.h"
#include "util/sql_tokens.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/catalog.h"
#include "catalog/dependency.h"
#include "catalog/index.h"
#include "catalog/indexing.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "catalog/pg_collation.h"
#include "catalog/pg_conversion.h"
#include "catalog/pg_foreign_data_wrapper.h"
#include "catalog/pg_foreign_server.h"
#include "catalog/pg_operator.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_publication.h"
#include "catalog/pg_statistic_ext.h"
#include "catalog/pg_ts_config.h"
#include "catalog/pg_ts_dict.h"
#include "catalog/pg_ts_parser.h"
#include "catalog/pg_ts_template.h"
#include "catalog/pg_type.h"
#include "commands/defrem.h"
#include "commands/tablecmds.h"
#include "common/keywords.h"
#include "executor/spi.h"
#include "mb/pg_wchar.h"
#include "parser/scanner.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/catcache.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

typedef struct Renamed
{
	ObjectAddress object;
	Oid schema;
	char *name; /* the original name */
} Renamed;

/* Ignores case and quoting. A false match is harmless, because the name is restored. */
static bool mentions(const char *text, const char *name)
{
	StringInfoData quoted;

	initStringInfo(&quoted);
	for (const char *p = name; *p != '\0'; p++)
	{
		if (*p == '"')
			appendStringInfoChar(&quoted, '"');
		appendStringInfoChar(&quoted, *p);
	}
	return strcasestr(text, quoted.data) != NULL;
}

/* ALTER keywords for the object classes that have no C function for renaming. */
static const struct
{
	Oid classid;
	const char *keyword;
	bool (*is_visible)(Oid object); /* NULL if the search path does not apply */
} others[] = {
	{ProcedureRelationId, "ROUTINE", FunctionIsVisible},
	{CollationRelationId, "COLLATION", CollationIsVisible},
	{ConversionRelationId, "CONVERSION", ConversionIsVisible},
	{ForeignDataWrapperRelationId, "FOREIGN DATA WRAPPER"},
	{ForeignServerRelationId, "SERVER"},
	{PublicationRelationId, "PUBLICATION"},
	{StatisticExtRelationId, "STATISTICS", StatisticsObjIsVisible},
	{TSConfigRelationId, "TEXT SEARCH CONFIGURATION", TSConfigIsVisible},
	{TSDictionaryRelationId, "TEXT SEARCH DICTIONARY", TSDictionaryIsVisible},
	{TSParserRelationId, "TEXT SEARCH PARSER", TSParserIsVisible},
	{TSTemplateRelationId, "TEXT SEARCH TEMPLATE", TSTemplateIsVisible},
};

static bool is_free_routine(const Renamed *r, const char *name)
{
	HeapTuple tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(r->object.objectId));
	bool isnull;
	bool found;

	if (!HeapTupleIsValid(tuple))
		return true;
	found =
		SearchSysCacheExists3(PROCNAMEARGSNSP, CStringGetDatum(name),
							  SysCacheGetAttr(PROCOID, tuple, Anum_pg_proc_proargtypes, &isnull),
							  ObjectIdGetDatum(r->schema));
	ReleaseSysCache(tuple);
	return !found;
}

static bool is_free_operator(const Renamed *r, const char *name)
{
	HeapTuple row = SearchSysCacheCopy1(OPEROID, ObjectIdGetDatum(r->object.objectId));
	Form_pg_operator form = (Form_pg_operator) GETSTRUCT(row);

	return !SearchSysCacheExists4(OPERNAMENSP, CStringGetDatum(name),
								  ObjectIdGetDatum(form->oprleft), ObjectIdGetDatum(form->oprright),
								  ObjectIdGetDatum(r->schema));
}

/* Finds an object that its schema and name identify, such as a type. Not for relations. */
static Oid find_in_schema(Oid catalog, Oid schema, const char *name)
{
	Oid found;

	if (catalog != CollationRelationId)
		return GetSysCacheOid2(get_object_catcache_name(catalog), get_object_attnum_oid(catalog),
							   CStringGetDatum(name), ObjectIdGetDatum(schema));
	found = GetSysCacheOid3(COLLNAMEENCNSP, Anum_pg_collation_oid, CStringGetDatum(name),
							Int32GetDatum(GetDatabaseEncoding()), ObjectIdGetDatum(schema));
	if (OidIsValid(found))
		return found;
	return GetSysCacheOid3(COLLNAMEENCNSP, Anum_pg_collation_oid, CStringGetDatum(name),
						   Int32GetDatum(-1), ObjectIdGetDatum(schema));
}

static bool is_free(const Renamed *r, const char *name)
{
	switch (r->object.classId)
	{
		case RelationRelationId:
		case TypeRelationId:
			return !OidIsValid(get_relname_relid(name, r->schema)) &&
				   !OidIsValid(find_in_schema(TypeRelationId, r->schema, name));
		case ProcedureRelationId:
			return is_free_routine(r, name);
		case OperatorRelationId:
			return is_free_operator(r, name);
		case ForeignDataWrapperRelationId:
		case ForeignServerRelationId:
		case PublicationRelationId:
			return !SearchSysCacheExists1(get_object_catcache_name(r->object.classId),
										  CStringGetDatum(name));
		default:
			return !OidIsValid(find_in_schema(r->object.classId, r->schema, name));
	}
}

static void rename_other(const ObjectAddress *object, const char *keyword, const char *name)
{
	char *command = psprintf("ALTER %s %s RENAME TO %s", keyword, getObjectIdentity(object, false),
							 quote_identifier(name));
	Rights before = rights_of_nodedb(NULL);

	if (SPI_connect() != SPI_OK_CONNECT || SPI_execute(command, false, 0) != SPI_OK_UTILITY)
		elog(ERROR, "nodedb: could not run \"%s\"", command);
	SPI_finish();
	rights_back(&before);
}

/* SQL has no command for this. */
static void rename_operator(Oid oid, const char *name)
{
	Relation catalog = table_open(OperatorRelationId, RowExclusiveLock);
	HeapTuple row = SearchSysCacheCopy1(OPEROID, ObjectIdGetDatum(oid));

	namestrcpy(&((Form_pg_operator) GETSTRUCT(row))->oprname, name);
	CatalogTupleUpdate(catalog, &row->t_self, row);
	table_close(catalog, RowExclusiveLock);
}

static void rename_object(const Renamed *r, const char *name)
{
	const ObjectAddress *object = &r->object;

	if (object->classId == TypeRelationId)
		RenameTypeInternal(object->objectId, name, r->schema);
	else if (object->classId == OperatorRelationId)
		rename_operator(object->objectId, name);
	else if (object->classId == RelationRelationId)
	{
		char relkind = get_rel_relkind(object->objectId);

		LockRelationOid(object->objectId, AccessExclusiveLock);
		RenameRelationInternal(object->objectId, name, true,
							   relkind == RELKIND_INDEX || relkind == RELKIND_PARTITIONED_INDEX);
	}
	for (int i = 0; i < lengthof(others); i++)
		if (others[i].classid == object->classId)
			rename_other(object, others[i].keyword, name);
	CommandCounterIncrement();
}

static bool is_local(Oid catalog, Oid object)
{
	return object >= FirstNormalObjectId &&
		   (ddl_object_scope(&(ObjectAddress){catalog, object, 0}) == DDL_NODE ||
			(catalog == RelationRelationId && index_is_unshared(object)));
}

static void add_candidate(List **found, Oid classid, Oid objid, Oid schema, const char *name,
						  const DdlRefused *refused, const char *text)
{
	Renamed *r;
	ListCell *lc;
	bool wanted = text == NULL || mentions(text, name);

	foreach (lc, refused->names)
		wanted |= strcmp(lfirst(lc), name) == 0;
	if (!wanted || !is_local(classid, objid) || OidIsValid(getExtensionOfObject(classid, objid)))
		return;
	r = palloc(sizeof(Renamed));
	ObjectAddressSet(r->object, classid, objid);
	r->schema = schema;
	r->name = pstrdup(name);
	*found = lappend(*found, r);
}

/* Returns InvalidOid if objects of this class do not belong to a schema. */
static Oid schema_of(Relation catalog, HeapTuple tuple)
{
	AttrNumber column = get_object_attnum_namespace(RelationGetRelid(catalog));
	bool isnull;

	return column == InvalidAttrNumber
			   ? InvalidOid
			   : DatumGetObjectId(heap_getattr(tuple, column, RelationGetDescr(catalog), &isnull));
}

static void add_others(List **found, Oid classid, const DdlRefused *refused, const char *text)
{
	SysScanDesc scan = catalog_scan_all(classid);
	HeapTuple tuple;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		TupleDesc columns = RelationGetDescr(scan->heap_rel);
		bool isnull;
		Oid objid =
			DatumGetObjectId(heap_getattr(tuple, get_object_attnum_oid(classid), columns, &isnull));
		Oid schema = schema_of(scan->heap_rel, tuple);
		Name name =
			DatumGetName(heap_getattr(tuple, get_object_attnum_name(classid), columns, &isnull));

		if (objid >= FirstNormalObjectId && !isAnyTempNamespace(schema))
			add_candidate(found, classid, objid, schema, NameStr(*name), refused, text);
	}
	catalog_scan_end(scan);
}

/* Find the node-local objects that the text mentions, or all of them if text is NULL. */
static List *objects_with_names_in(const char *text, const DdlRefused *refused)
{
	List *found = NIL;
	SysScanDesc scan = catalog_scan_all(RelationRelationId);
	HeapTuple tuple;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_class form = (Form_pg_class) GETSTRUCT(tuple);

		if (form->oid >= FirstNormalObjectId && form->relpersistence != RELPERSISTENCE_TEMP &&
			form->relkind != RELKIND_TOASTVALUE && !IsToastNamespace(form->relnamespace))
			add_candidate(&found, RelationRelationId, form->oid, form->relnamespace,
						  NameStr(form->relname), refused, text);
	}
	catalog_scan_end(scan);

	scan = catalog_scan_all(TypeRelationId);
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_type form = (Form_pg_type) GETSTRUCT(tuple);

		/* Array types and row types are renamed with their base object. */
		if (form->oid >= FirstNormalObjectId && !OidIsValid(form->typrelid) &&
			form->typsubscript != F_ARRAY_SUBSCRIPT_HANDLER &&
			!isAnyTempNamespace(form->typnamespace))
			add_candidate(&found, TypeRelationId, form->oid, form->typnamespace,
						  NameStr(form->typname), refused, text);
	}
	catalog_scan_end(scan);

	for (int i = 0; i < lengthof(others); i++)
		add_others(&found, others[i].classid, refused, text);
	if (refused->by_overload)
		add_others(&found, OperatorRelationId, refused, text);
	return found;
}

static char *local_name(const Renamed *r)
{
	char *name = makeObjectName(r->name, NULL, "local");

	for (int i = 2; !is_free(r, name); i++)
		name = makeObjectName(r->name, NULL, psprintf("local%d", i));
	return name;
}

List *ddl_local_rename(Node *stmt, const char *text, const DdlRefused *refused)
{
	List *renamed = NIL;
	ListCell *lc;

	if (!refused->by_name)
		return NIL;
	/* Extension scripts and sharding create names that are not in the command's text. */
	renamed =
		objects_with_names_in(ddl_is_extension(stmt) || IsA(stmt, CallStmt) ? NULL : text, refused);
	foreach (lc, renamed)
	{
		Renamed *r = lfirst(lc);

		rename_object(r, local_name(r));
	}
	return renamed;
}

static void report_renamed(const Renamed *r)
{
	ereport(LOG, (errmsg("nodedb: renamed node-local object \"%s\" to %s because another node "
						 "created an object with that name",
						 r->name, getObjectDescription(&r->object, false))));
}

void ddl_local_rename_back(List *renamed)
{
	ListCell *lc;

	foreach (lc, renamed)
	{
		Renamed *r = lfirst(lc);

		if (getObjectDescription(&r->object, true) == NULL)
			continue;
		if (is_free(r, r->name))
			rename_object(r, r->name);
		else if (r->object.classId == OperatorRelationId)
			ereport(ERROR, (errcode(ERRCODE_DUPLICATE_FUNCTION),
							errmsg("node-local operator %s already exists", r->name)));
		else
			report_renamed(r);
	}
}

void local_rename_for_unique(const DdlRecord *record, const DdlRefused *refused)
{
	List *found = NIL;
	Oid schema;
	Oid holder;

	if (refused == NULL || !refused->by_name || record->n_pairs < 2)
		return;
	schema = get_namespace_oid(record->keys[0], false);
	holder = get_relname_relid(record->values[0], schema);
	if (!OidIsValid(holder) ||
		IndexGetRelation(holder, true) == get_relname_relid(record->values[1], schema))
		return;
	PushActiveSnapshot(GetTransactionSnapshot());
	add_candidate(&found, RelationRelationId, holder, schema, record->values[0], refused, NULL);
	if (found != NIL)
	{
		rename_object(linitial(found), local_name(linitial(found)));
		report_renamed(linitial(found));
	}
	PopActiveSnapshot();
}

/* ---- local objects that hide a command's target ---- */

static void describe_target(DdlCommand *c, Oid catalog, Oid object, bool (*is_visible)(Oid object))
{
	int cache = get_object_catcache_oid(catalog);
	HeapTuple row = SearchSysCacheCopy1(cache, ObjectIdGetDatum(object));
	bool isnull;
	Datum name;
	Datum schema;

	if (row == NULL || object < FirstNormalObjectId || !is_visible(object))
		return;
	name = SysCacheGetAttr(cache, row, get_object_attnum_name(catalog), &isnull);
	schema = SysCacheGetAttr(cache, row, get_object_attnum_namespace(catalog), &isnull);
	results_add(c, RESULT_TARGET, NameStr(*DatumGetName(name)),
				psprintf("%u %s", catalog, get_namespace_name(DatumGetObjectId(schema))));
}

void local_rename_describe_targets(DdlCommand *c)
{
	ListCell *cell;

	foreach (cell, c->named_indexes)
		describe_target(c, RelationRelationId, lfirst_oid(cell), RelationIsVisible);
	foreach (cell, c->named)
	{
		const ObjectAddress *object = lfirst(cell);

		if (object->classId == RelationRelationId)
			describe_target(c, object->classId, object->objectId, RelationIsVisible);
		else if (object->classId == TypeRelationId)
			describe_target(c, object->classId, object->objectId, TypeIsVisible);
		for (int i = 0; i < lengthof(others); i++)
			if (others[i].classid == object->classId && others[i].is_visible != NULL)
				describe_target(c, object->classId, object->objectId, others[i].is_visible);
	}
}

/* A function hides only one that has the same argument types. */
static bool is_hidden_by(Oid other_schema, Oid catalog, Oid schema, const char *name)
{
	CatCList *functions;
	bool found = false;

	if (catalog == RelationRelationId)
		return is_local(catalog, get_relname_relid(name, other_schema));
	if (catalog != ProcedureRelationId)
		return is_local(catalog, find_in_schema(catalog, other_schema, name));
	functions = SearchSysCacheList1(PROCNAMEARGSNSP, CStringGetDatum(name));
	for (int i = 0; !found && i < functions->n_members; i++)
	{
		Form_pg_proc form = (Form_pg_proc) GETSTRUCT(&functions->members[i]->tuple);

		found =
			form->pronamespace == other_schema && is_local(catalog, form->oid) &&
			SearchSysCacheExists3(PROCNAMEARGSNSP, CStringGetDatum(name),
								  PointerGetDatum(&form->proargtypes), ObjectIdGetDatum(schema));
	}
	ReleaseSysCacheList(functions);
	return found;
}

static bool has_unqualified_name(const char *text, const char *name)
{
	core_yy_extra_type state;
	core_yyscan_t scanner = scanner_init(text, &state, &ScanKeywords, ScanKeywordTokens);
	core_YYSTYPE value;
	YYLTYPE location;
	int previous = 0;
	int token;

	state.escape_string_warning = false;
	while ((token = core_yylex(&value, &location, scanner)) != 0)
	{
		if (previous != '.' && (token == TOKEN_IDENTIFIER || token > TOKEN_LAST_OPERATOR) &&
			strcmp(value.str, name) == 0)
			break;
		previous = token;
	}
	scanner_finish(scanner);
	return token != 0;
}

static void check_target(Oid catalog, const char *schema, const char *name, const char *text)
{
	Oid own_schema = get_namespace_oid(schema, true);
	int count = fetch_search_path_array(NULL, 0);
	Oid *path = palloc(count * sizeof(Oid));

	count = Min(count, fetch_search_path_array(path, count));
	for (int i = 0; i < count && path[i] != own_schema; i++)
		if (is_hidden_by(path[i], catalog, own_schema, name) && has_unqualified_name(text, name))
			ereport(ERROR, (errcode(ERRCODE_DUPLICATE_OBJECT),
							errmsg("a node-local object in schema \"%s\" hides \"%s.%s\"",
								   get_namespace_name(path[i]), schema, name)));
	pfree(path);
}

void local_rename_check_targets(const List *results, const char *text)
{
	const ListCell *cell;

	foreach (cell, results)
	{
		const DdlResult *result = lfirst(cell);
		const char *space = result->kind == RESULT_TARGET ? strchr(result->value, ' ') : NULL;

		if (space != NULL)
			check_target(atooid(result->value), space + 1, result->key, text);
	}
}
