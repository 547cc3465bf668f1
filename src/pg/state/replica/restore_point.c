/*
 * restore_point.c: writes PostgreSQL restore points in commit order (restore_point.h).
 */
#include "restore_point.h"

#include "util/commit_action.h"
#include "util/process_mode.h"

#include "access/xlog.h"
#include "utils/builtins.h"
#include "utils/memutils.h"

#define COLUMN_NAME 1

static void write_point(void *name)
{
	(void) XLogRestorePoint(name);
}

void restore_point_set(const char *name)
{
	commit_action_set(write_point, MemoryContextStrdup(TopTransactionContext, name), true);
}

void restore_point_row_applied(Relation rel, TupleTableSlot *slot)
{
	bool isnull;
	Datum name;

	if (strcmp(RelationGetRelationName(rel), "restore_points") != 0 ||
		RelationGetNamespace(rel) != nodedb_schema_oid())
		return;
	/*
	 * In a batch, earlier transactions would commit after the restore point. In speculative apply,
	 * the restore point would be written too early.
	 */
	if (!apply_alone)
		apply_ask_alone();
	name = slot_getattr(slot, COLUMN_NAME, &isnull);
	if (!isnull)
		write_point(TextDatumGetCString(name));
}
