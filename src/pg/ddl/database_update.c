/*
 * database_update.c: replicates UPDATE statements on pg_database.
 *
 * Installers, test runners and pg_dump set datistemplate, datallowconn and datconnlimit in the
 * catalog. After such a statement, the equivalent ALTER DATABASE runs in the same transaction for
 * each replicated database that it changed. A change of any other column gets a warning.
 */
#include "database_update.h"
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

static void replicate_row(Form_pg_database form, const Bitmapset *columns)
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
	if (others)
		ereport(WARNING,
				(errmsg("pg_database is changed on this node only for replicated database \"%s\"",
						name),
				 errdetail("Only datistemplate, datallowconn and datconnlimit are replicated."),
				 errhint("Use ALTER DATABASE, or run the statement on every node with "
						 "nodedb.replicate_ddl = off.")));
	if (options.len > 0)
		ddl_run(psprintf("ALTER DATABASE %s%s", quote_identifier(name), options.data));
}

static void executor_finish(QueryDesc *query)
{
	Bitmapset *columns;
	ListCell *cell;

	(prev_executor_finish ? prev_executor_finish : standard_ExecutorFinish)(query);
	columns = updated_columns(query->estate);
	if (columns == NULL || apply_active || !nodedb_replicate_ddl || !ddl_is_member())
		return;
	CommandCounterIncrement();
	foreach (cell, written_rows(query->estate->es_output_cid))
	{
		Form_pg_database form = (Form_pg_database) GETSTRUCT((HeapTuple) lfirst(cell));

		/* With scope database, each node has its own options for the home database. */
		if (databases_is_replicated(form->oid) &&
			(nodedb_scope == SCOPE_SERVER || form->oid != databases_home_oid()))
			replicate_row(form, columns);
	}
}

void database_update_init(void)
{
	prev_executor_finish = ExecutorFinish_hook;
	ExecutorFinish_hook = executor_finish;
}
