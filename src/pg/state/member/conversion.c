/*
 * conversion.c: the library's behavior under the pg_upgrade of "nodedb upgrade" (conversion.h).
 */
#include "conversion.h"

#include "membership.h"

#include <unistd.h>

#include "catalog/pg_attribute.h"
#include "miscadmin.h"
#include "nodes/parsenodes.h"

static bool is_running = false;

/* Some minor releases keep a column option for themselves, which other releases would reject. */
static void remove_unknown_options(AlterTableStmt *stmt)
{
#ifndef ATTRIBUTE_VERSION_ATTOPTION
	AlterTableCmd *command = linitial(stmt->cmds);
	List *options = (List *) command->def;
	ListCell *cell;

	if (command->subtype != AT_SetOptions)
		return;
	foreach (cell, options)
		if (strcmp(lfirst_node(DefElem, cell)->defname, "pg_attver") == 0)
			options = foreach_delete_current(options, cell);
	command->def = (Node *) options;
#endif
}

bool conversion_adapt_command(Node *stmt)
{
	const char *provider = IsA(stmt, SecLabelStmt) ? ((SecLabelStmt *) stmt)->provider : NULL;

	/* A dump has only some of nodedb's labels, so the program copies all of them itself. */
	if (provider != NULL && strcmp(provider, "nodedb") == 0)
		return false;
	if (IsA(stmt, AlterTableStmt))
		remove_unknown_options((AlterTableStmt *) stmt);
	return true;
}

bool conversion_init(void)
{
	if (access(NODEDB_UPGRADING_FILE, F_OK) != 0)
		return false;
	if (!IsBinaryUpgrade)
		ereport(FATAL, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("cannot start a server whose major upgrade is unfinished"),
						errhint("Repeat \"nodedb upgrade\", unless it is still running.")));
	is_running = true;
	return true;
}

bool conversion_is_running(void)
{
	return is_running;
}
