/*
 * database_update.c: replicates UPDATE statements on pg_database.
 *
 * Installers, test runners and pg_dump set datistemplate, datallowconn and datconnlimit in the
 * catalog. After such a statement, the equivalent ALTER DATABASE runs in the same transaction for
 * each replicated database that it changed. catalog_guard.c deals with the other columns.
 */
#include "database_update.h"
#include "catalog_guard.h"
#include "ddl_internal.h"

#include "databases.h"
#include "util/process_mode.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/sysattr.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_database.h"
#include "executor/executor.h"
#include "utils/builtins.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

static ExecutorFinish_hook_type prev_executor_finish = NULL;

/* The columns of pg_database that the statement sets, or NULL. */
static Bitmapset *updated_columns(EState *estate)
{
	Bitmapset *columns = NULL;
	ListCell *cell;

	foreach (cell, estate->es_opened_result_relations)
	{
		ResultRelInfo *result = lfirst(cell);

		if (RelationGetRelid(result->ri_RelationDesc) == DatabaseRelationId)
			columns = bms_union(columns, ExecGetUpdatedCols(result, estate));
	}
	return columns;
}

/* Copies of the rows that a command of this transaction has written. */
static List *written_rows(CommandId command)
{
	Relation catalog = table_open(DatabaseRelationId, AccessShareLock);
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

static void executor_finish(QueryDesc *query)
{
	Bitmapset *columns;
	List *commands = NIL;
	ListCell *cell;

	(prev_executor_finish ? prev_executor_finish : standard_ExecutorFinish)(query);
	columns = updated_columns(query->estate);
	if (columns == NULL || apply_active || !nodedb_replicate_ddl || !ddl_is_member())
		return;
	CommandCounterIncrement();
	foreach (cell, written_rows(query->estate->es_output_cid))
	{
		Form_pg_database form = (Form_pg_database) GETSTRUCT((HeapTuple) lfirst(cell));

		if (databases_is_replicated(form->oid))
			commands =
				lappend(commands, translate_row(form, columns, query->estate->es_output_cid));
	}
	/* The first command makes the guard examine all rows, so all must be accepted by then. */
	foreach (cell, commands)
		if (lfirst(cell) != NULL)
			ddl_run(lfirst(cell));
}

void database_update_init(void)
{
	prev_executor_finish = ExecutorFinish_hook;
	ExecutorFinish_hook = executor_finish;
}
