/*
 * database_update.c: replicates the UPDATE statements on catalogs that common tools run.
 *
 * Installers, test runners and pg_dump set datistemplate, datallowconn and datconnlimit in
 * pg_database. After such a statement, the equivalent ALTER DATABASE runs in the same transaction
 * for each replicated database that it changed.
 *
 * PostGIS sets extversion in pg_extension to choose its update script. No command does that, so the
 * other nodes repeat the UPDATE as a schema change.
 *
 * catalog_guard.c refuses the changes of other columns.
 */
#include "nodedb.h"
#include "ddl/catalog_guard.h"
#include "ddl/ddl.h"
#include "ddl/ddl_internal.h"
#include "ddl/reserve.h"

#include "hooks.h"
#include "state/member/databases.h"
#include "capture/writeset.h"
#include "session/session.h"
#include "util/process_mode.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/sysattr.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_database.h"
#include "catalog/pg_extension.h"
#include "executor/executor.h"
#include "utils/builtins.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

/* The columns of the catalog that the statement sets, or NULL. */
static Bitmapset *updated_columns(EState *estate, Oid catalog)
{
	Bitmapset *columns = NULL;
	ListCell *cell;

	foreach (cell, estate->es_opened_result_relations)
	{
		ResultRelInfo *result = lfirst(cell);

		if (RelationGetRelid(result->ri_RelationDesc) == catalog)
			columns = bms_union(columns, ExecGetUpdatedCols(result, estate));
	}
	return columns;
}

/* Copies of the rows that a command of this transaction has written. */
static List *written_rows(Oid relid, CommandId command)
{
	Relation catalog = table_open(relid, AccessShareLock);
	SysScanDesc scan = systable_beginscan(catalog, InvalidOid, false, SnapshotSelf, 0, NULL);
	List *rows = NIL;
	HeapTuple row;

	while ((row = systable_getnext(scan)) != NULL)
		if (TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetXmin(row->t_data)) &&
			HeapTupleHeaderGetCmin(row->t_data) == command)
			rows = lappend(rows, heap_copytuple(row));
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
	return rows;
}

/* Return the command that repeats the change on the other nodes, or NULL if none is needed. */
static char *translate_row(Form_pg_database form, const Bitmapset *columns, CommandId command)
{
	const char *name = NameStr(form->datname);
	StringInfoData options;
	bool others = false;
	int member = -1;

	initStringInfo(&options);
	while ((member = bms_next_member(columns, member)) >= 0)
	{
		int column = member + FirstLowInvalidHeapAttributeNumber;

		if (column == Anum_pg_database_datistemplate)
			appendStringInfo(&options, " IS_TEMPLATE %s", form->datistemplate ? "true" : "false");
		else if (column == Anum_pg_database_datallowconn)
			appendStringInfo(&options, " ALLOW_CONNECTIONS %s",
							 form->datallowconn ? "true" : "false");
		else if (column == Anum_pg_database_datconnlimit)
			appendStringInfo(&options, " CONNECTION LIMIT %d", form->datconnlimit);
		else
			others = true;
	}
	if (!others)
		catalog_guard_accept(DatabaseRelationId, form->oid, command);
	/* With scope database, each node has its own options for the home database. */
	if (options.len > 0 && (nodedb_scope == SCOPE_SERVER || form->oid != databases_home_oid()))
		return psprintf("ALTER DATABASE %s%s", quote_identifier(name), options.data);
	return NULL;
}

static void replicate_databases(const Bitmapset *columns, CommandId command)
{
	List *commands = NIL;
	ListCell *cell;

	CommandCounterIncrement();
	foreach (cell, written_rows(DatabaseRelationId, command))
	{
		Form_pg_database form = (Form_pg_database) GETSTRUCT((HeapTuple) lfirst(cell));

		if (databases_is_replicated(form->oid))
			commands = lappend(commands, translate_row(form, columns, command));
	}
	/* The first command makes the guard examine all rows, so all must be accepted by then. */
	foreach (cell, commands)
		if (lfirst(cell) != NULL)
			ddl_run(lfirst(cell));
}

static void replicate_extension_versions(CommandId command)
{
	Relation catalog = table_open(ExtensionRelationId, AccessShareLock);
	ListCell *cell;

	CommandCounterIncrement();
	foreach (cell, written_rows(ExtensionRelationId, command))
	{
		HeapTuple row = lfirst(cell);
		Form_pg_extension form = (Form_pg_extension) GETSTRUCT(row);
		ObjectAddress extension = {ExtensionRelationId, form->oid, 0};
		bool is_null;
		Datum version =
			heap_getattr(row, Anum_pg_extension_extversion, RelationGetDescr(catalog), &is_null);
		char *block;

		if (ddl_object_scope(&extension) != DDL_CLUSTER)
			continue;
		block = psprintf("BEGIN UPDATE pg_catalog.pg_extension SET extversion = %s"
						 " WHERE extname OPERATOR(pg_catalog.=) %s; END",
						 quote_literal_cstr(TextDatumGetCString(version)),
						 quote_literal_cstr(NameStr(form->extname)));
		ddl_reserve_schema();
		ddl_add_schema_keys(NULL);
		ddl_record_command(psprintf("DO %s", quote_literal_cstr(block)));
		catalog_guard_accept(ExtensionRelationId, form->oid, command);
	}
	table_close(catalog, AccessShareLock);
}

void database_executor_finish(QueryDesc *query, const ExecutorCall *call)
{
	Bitmapset *of_database;
	Bitmapset *of_extension;

	executor_next(query, call);
	of_database = updated_columns(query->estate, DatabaseRelationId);
	of_extension = updated_columns(query->estate, ExtensionRelationId);
	if ((of_database == NULL && of_extension == NULL) || apply_active || !nodedb_replicate_ddl ||
		!ddl_is_member())
		return;
	if (bms_equal(of_extension, bms_make_singleton(Anum_pg_extension_extversion -
												   FirstLowInvalidHeapAttributeNumber)) &&
		session_in_replicated_database())
		replicate_extension_versions(query->estate->es_output_cid);
	if (of_database != NULL)
		replicate_databases(of_database, query->estate->es_output_cid);
}
