/*
 * renamed.c: moves recorded differences to the new name of their table (renamed.h).
 */
#include "operate/compare/renamed.h"

#include "internal.h"
#include "operate/compare/compare.h"

#include "access/xact.h"
#include "nodes/parsenodes.h"
#include "utils/lsyscache.h"

typedef struct NotedTable
{
	Oid relid;
	CompareRange name;
} NotedTable;

typedef struct NotedTables
{
	List *tables;
	MemoryContext context;
} NotedTables;

static void find_tables(void *arg)
{
	NotedTables *noted = arg;
	uint64 count = internal_run("SELECT DISTINCT schema, table_name FROM nodedb.differences", NULL);
	MemoryContext old = MemoryContextSwitchTo(noted->context);

	for (uint64 i = 0; i < count; i++)
	{
		NotedTable *table = palloc0(sizeof(NotedTable));

		strlcpy(table->name.schema, internal_text(i, 1), NAMEDATALEN);
		strlcpy(table->name.table, internal_text(i, 2), NAMEDATALEN);
		table->relid = range_table(&table->name);
		if (OidIsValid(table->relid) && !range_is_of_large_objects(&table->name))
			noted->tables = lappend(noted->tables, table);
	}
	MemoryContextSwitchTo(old);
}

List *renamed_note_tables(const Node *command)
{
	NotedTables noted = {NIL, CurrentMemoryContext};

	if ((IsA(command, RenameStmt) || IsA(command, AlterObjectSchemaStmt)) && findings_may_exist())
		session_internal(find_tables, &noted);
	return noted.tables;
}

/* What is recorded under the new name belongs to an earlier table, whose repair must not count. */
static void move_differences(void *arg)
{
	const NotedTable *table = arg;
	const char *schema = get_namespace_name(get_rel_namespace(table->relid));
	const char *name = get_rel_name(table->relid);
	const Argument *names =
		ARGUMENTS(ARGUMENT_TEXT(schema), ARGUMENT_TEXT(name), ARGUMENT_TEXT(table->name.schema),
				  ARGUMENT_TEXT(table->name.table));

	if (strcmp(schema, table->name.schema) == 0 && strcmp(name, table->name.table) == 0)
		return;
	for (int i = 0; i < 2; i++)
	{
		const char *records = i == 0 ? "differences" : "repairs";

		internal_run(
			psprintf("DELETE FROM nodedb.%s WHERE (schema, table_name) = ($1, $2)", records),
			names);
		internal_run(psprintf("UPDATE nodedb.%s SET schema = $1, table_name = $2"
							  " WHERE (schema, table_name) = ($3, $4)",
							  records),
					 names);
	}
}

void renamed_move_differences(List *noted)
{
	ListCell *cell;

	if (noted != NIL)
		CommandCounterIncrement();
	foreach (cell, noted)
		session_internal(move_differences, lfirst(cell));
}
