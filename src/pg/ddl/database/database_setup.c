/*
 * database_setup.c: gives a database what it needs before it is marked as replicated
 * (database_setup.h).
 */
#include "database_setup.h"

#include "internal.h"
#include "nodedb.h"
#include "util/setting_save.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/namespace.h"
#include "catalog/objectaddress.h"
#include "catalog/pg_db_role_setting.h"
#include "catalog/pg_extension.h"
#include "catalog/pg_namespace.h"
#include "commands/extension.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "parser/parser.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"

char *database_extension_version(void)
{
	Oid extension = get_extension_oid("nodedb", true);
	Relation catalog;
	HeapTuple row;
	bool null;
	char *version;

	if (!OidIsValid(extension))
		return NULL;
	catalog = table_open(ExtensionRelationId, AccessShareLock);
	row = get_catalog_object_by_oid(catalog, Anum_pg_extension_oid, extension);
	version = TextDatumGetCString(
		heap_getattr(row, Anum_pg_extension_extversion, RelationGetDescr(catalog), &null));
	table_close(catalog, AccessShareLock);
	return version;
}

/*
 * CREATE EXTENSION would use an existing schema, whose owner could then add functions that shadow
 * the extension's. So an empty one is replaced, and any other is an error.
 */
static void create_schema(void)
{
	ObjectAddress schema = {NamespaceRelationId, get_namespace_oid("nodedb", true), 0};

	if (OidIsValid(schema.objectId))
	{
		performDeletion(&schema, DROP_RESTRICT, PERFORM_DELETION_INTERNAL);
		CommandCounterIncrement();
	}
	(void) NamespaceCreate("nodedb", GetUserId(), false);
	CommandCounterIncrement();
}

void database_install_extension(const char *version)
{
	CreateExtensionStmt *stmt = makeNode(CreateExtensionStmt);
	Rights before;

	if (OidIsValid(get_extension_oid("nodedb", true)))
		return;
	stmt->extname = "nodedb";
	if (version != NULL)
		stmt->options =
			list_make1(makeDefElem("new_version", (Node *) makeString(pstrdup(version)), -1));
	before = rights_of_nodedb(NULL);
	setting_save("default_table_access_method", "heap");
	setting_save("default_tablespace", "");
	create_schema();
	(void) CreateExtension(make_parsestate(NULL), stmt);
	rights_back(&before);
	CommandCounterIncrement();
}

/* An older version of the extension lacks some of the tables. */
static void delete_template_rows(void *arg)
{
	static const char *const tables[] = {"ledger",		  "slots",
										 "slot_nodes",	  "idempotency_keys",
										 "page_marks",	  "index_builds",
										 "shard_builds",  "subscription_progress",
										 "comparison",	  "compared",
										 "differences",	  "repairs",
										 "votes",		  "vote_answers",
										 "runner_terms",  "replication_origins",
										 "subscriptions", "subscription_streams"};

	for (int i = 0; i < lengthof(tables); i++)
		if (OidIsValid(get_relname_relid(tables[i], nodedb_schema_oid())))
			internal_run(psprintf("DELETE FROM nodedb.%s", tables[i]), NULL);
}

void database_forget_template(void)
{
	session_internal(delete_template_rows, NULL);
}

void database_set_defaults(Oid database)
{
	RawStmt *raw = linitial_node(
		RawStmt, raw_parser("SET default_table_access_method = nodedb", RAW_PARSE_DEFAULT));

	AlterSetting(database, InvalidOid, castNode(VariableSetStmt, raw->stmt));
	CommandCounterIncrement();
}
