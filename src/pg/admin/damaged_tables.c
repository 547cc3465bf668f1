/*
 * damaged_tables.c: the part of nodedb.status() about tables that differ between nodes.
 */
#include "damaged_tables.h"

#include "state/member/damage.h"
#include "state/member/databases.h"
#include "internal.h"

#include "commands/dbcommands.h"
#include "executor/spi.h"
#include "utils/builtins.h"

#define TABLES_SHOWN 10

bool diagnose_damaged_tables(Diagnosis *t)
{
	int count = damage_table_count();

	if (count == 0)
		return false;
	t->state =
		psprintf("DAMAGED (%d %s out of service)", count, count == 1 ? "table is" : "tables are");
	t->clients = "On this node, statements that use a damaged table fail with SQLSTATE XX001. "
				 "Other tables and other nodes are not affected.";
	if (damage_repair_has_failed())
		t->remedy = "The node could not repair itself; nodedb.repairs has the reason. "
					"Remove the cause, or run on this node: SELECT nodedb.rebuild()";
	else
		t->remedy = "Wait while the node repairs itself from the other nodes. Then check its disk.";
	return true;
}

static void show_other_databases(StringInfo out)
{
	List *ids = damage_databases();
	ListCell *cell;

	foreach (cell, ids)
	{
		Oid id = lfirst_oid(cell);
		char *name = id == DATABASE_ID_HOME ? nodedb_database : get_database_name(id);

		if (id != databases_current_id() && name != NULL)
			appendStringInfo(out,
							 "\nDAMAGED on this node: tables in database %s\n  what to do: Call "
							 "nodedb.status() in that database.",
							 quote_identifier(name));
	}
	if (ids == NIL && damage_differing_table_count() >
						  pg_atomic_read_u32(&damage_repair_state()->differing_tables))
		appendStringInfoString(out, "\nDIFFERS from the other nodes: tables in another database\n"
									"  what to do: Call nodedb.status() in each database.");
}

void damaged_tables_show(void *out)
{
	show_other_databases(out);
	/* The view has the columns about repairs since version 0.6 of the extension. */
	internal_run("SELECT pg_catalog.format('%I.%I on %s (node %s)', schema, table_name,"
				 " node_name, node_id), node_id, j ? 'repaired_at', j ->> 'repaired_at',"
				 " j ->> 'repair_error' FROM nodedb.differing_tables d, pg_catalog.to_jsonb(d) j"
				 " ORDER BY j ->> 'repaired_at' NULLS FIRST, 2, 1 LIMIT $1",
				 ARGUMENTS(ARGUMENT_INT8(TABLES_SHOWN)));
	for (uint64 i = 0; i < SPI_processed; i++)
	{
		HeapTuple row = SPI_tuptable->vals[i];
		char *table = SPI_getvalue(row, SPI_tuptable->tupdesc, 1);
		char *node = SPI_getvalue(row, SPI_tuptable->tupdesc, 2);
		bool can_repair = SPI_getvalue(row, SPI_tuptable->tupdesc, 3)[0] == 't';
		char *repaired_at = SPI_getvalue(row, SPI_tuptable->tupdesc, 4);
		char *error = SPI_getvalue(row, SPI_tuptable->tupdesc, 5);

		if (repaired_at != NULL)
		{
			appendStringInfo(out, "\nrepaired at %s: table %s", repaired_at, table);
			continue;
		}
		appendStringInfo(out, "\nDIFFERS from the other nodes: table %s\n  what to do: ", table);
		if (can_repair && error == NULL)
		{
			appendStringInfo(out, "Wait while node %s repairs it.", node);
			continue;
		}
		if (error != NULL)
			appendStringInfo(out, "The automatic repair failed: %s. ", error);
		appendStringInfo(out,
						 "See nodedb.differences. If node %s is the one with the wrong rows, run "
						 "there: SELECT nodedb.rebuild()",
						 node);
	}
}
