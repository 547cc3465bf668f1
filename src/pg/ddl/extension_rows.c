/*
 * extension_rows.c: gives all nodes the rows that an extension's script has left on its origin
 * (extension_rows.h).
 *
 * Every node runs the script, including its writes, because later statements may read them
 * (extension_replay.c). But a replica gets other values from volatile functions, and skips the
 * application's triggers. The origin therefore ships each table that the script has written. Single
 * changes cannot be shipped, because the script may alter the table after them. A replica applies
 * only the difference (extension_effects.c).
 *
 * Invariants:
 * 1. Writers are excluded on all nodes from before a query uses a table until the commit, so that
 *    each node's script reads the same rows.
 * 2. Replicas delete rows instead of the file, so older snapshots keep theirs.
 * 3. Only the origin changes nodedb.sequences, and those changes are captured.
 * 4. The scripts of nodedb itself are exempt, because some of its tables differ between nodes.
 */
#include "extension_rows.h"

#include "ddl_internal.h"
#include "extension_effects.h"
#include "replayable.h"
#include "results.h"

#include "capture/writeset.h"
#include "locks/tables.h"
#include "placement.h"
#include "util/process_mode.h"
#include "util/rights.h"

#include "access/relation.h"
#include "access/xact.h"
#include "catalog/pg_attrdef.h"
#include "rewrite/rewriteHandler.h"
#include "storage/lmgr.h"
#include "utils/lsyscache.h"

bool ddl_is_other_extension(Node *stmt)
{
	return ddl_is_extension(stmt) && strcmp(ddl_extension_name(stmt), "nodedb") != 0;
}

/* ---- while the script runs ---- */

/* Returns NULL unless this is the origin of a script whose tables are shipped. */
static DdlCommand *running_script(void)
{
	DdlCommand *c = apply_active ? NULL : ddl_running_command();

	return c != NULL && ddl_is_other_extension(c->stmt) ? c : NULL;
}

bool extension_rows_note(Relation rel, bool changes)
{
	DdlCommand *c = running_script();

	if (RelationGetNamespace(rel) == nodedb_schema_oid())
		return c != NULL && strcmp(RelationGetRelationName(rel), "sequences") == 0;
	if (changes)
		extension_effects_note_rows(RelationGetRelid(rel));
	return false;
}

void extension_rows_check_group(Oid relid)
{
	if (nodedb_relid_is_distributed(relid) && placement_group(relid) != PLACEMENT_DEFAULT)
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("an extension script cannot use table \"%s\"", get_rel_name(relid)),
				 errdetail("The script runs on every node, but only some nodes have the "
						   "table's rows."),
				 errhint("Move the table to data group 1 with nodedb.place_table() first.")));
}

static void exclude_writers(Oid relid, LOCKMODE mode)
{
	extension_rows_check_group(relid);
	(void) table_locks_acquire(relid, mode, TABLE_LOCK_QUEUE);
	LockRelationOid(relid, mode);
	writeset_relation_lock(relid, mode);
}

void extension_rows_note_plan(const PlannedStmt *plan)
{
	const DdlCommand *c = running_script();
	ListCell *cell;

	if (c == NULL || !results_contain(c->results, RESULT_SCRIPT) || IsInParallelMode())
		return;
	foreach (cell, plan->rtable)
	{
		const RangeTblEntry *entry = lfirst(cell);
		FormData_pg_class form;

		if (entry->rtekind != RTE_RELATION || !extension_effects_is_replicated(entry->relid))
			continue;
		exclude_writers(entry->relid,
						entry->rellockmode == AccessShareLock ? ShareLock : ExclusiveLock);
		/* A trigger may suppress the change here, and be skipped on a replica. */
		if (entry->rellockmode == RowExclusiveLock && nodedb_pg_class(entry->relid, &form) &&
			form.relhastriggers)
			extension_effects_note_rows(entry->relid);
	}
}

/* ---- after the script ---- */

/* Whether each node has computed the values of a column: in a rewrite, or for a new default. */
static bool has_computed_rows(const ObjectAddress *object)
{
	bool is_default = object->classId == AttrDefaultRelationId && object->objectSubId > 0;
	Relation rel;
	bool result;

	if ((!is_default && object->classId != RelationRelationId) ||
		!extension_effects_is_replicated(object->objectId))
		return false;
	rel = relation_open(object->objectId, AccessShareLock);
	if (is_default)
		result = TupleDescAttr(RelationGetDescr(rel), object->objectSubId - 1)->atthasmissing &&
				 !replayable_expression(build_column_default(rel, object->objectSubId));
	else
		result = rel->rd_firstRelfilelocatorSubid != InvalidSubTransactionId;
	relation_close(rel, NoLock);
	return result;
}

static List *find_changed(const DdlCommand *c)
{
	List *relids = NIL;
	ListCell *cell;

	foreach (cell, list_concat_copy(c->altered, c->created))
		if (has_computed_rows(lfirst(cell)))
			extension_effects_note_rows(((ObjectAddress *) lfirst(cell))->objectId);
	foreach (cell, extension_effects_changed())
		if (extension_effects_is_replicated(lfirst_oid(cell)))
			relids = lappend_oid(relids, lfirst_oid(cell));
	return relids;
}

static void ship_table(Oid relid)
{
	Relation rel = relation_open(relid, NoLock);
	Rights caller;

	/* This looks into the owner's index functions, and may evaluate them. */
	caller = rights_of_role(rel->rd_rel->relowner, NULL);
	writeset_empty(rel, relid,
				   EMPTY_FIRST | EMPTY_REFRESH | EMPTY_CONCURRENTLY |
					   (RelationIsPopulated(rel) ? 0 : EMPTY_NO_DATA));
	rights_back(&caller);
	relation_close(rel, NoLock);
	ddl_ship_rows(relid);
}

void extension_rows_ship(DdlCommand *c)
{
	List *changed;
	ListCell *cell;

	if (!ddl_is_other_extension(c->stmt))
		return;
	CommandCounterIncrement();
	ddl_adopt_new_sequences(c);
	if (!results_contain(c->results, RESULT_SCRIPT))
		return;
	changed = find_changed(c);
	foreach (cell, changed)
		exclude_writers(lfirst_oid(cell), ExclusiveLock);
	extension_effects_record(changed);
	foreach (cell, changed)
		ship_table(lfirst_oid(cell));
	if (changed != NIL)
		extension_effects_record(NIL);
}
