/*
 * extension_rows.c: gives all nodes the rows that an extension's script has left on its origin
 * (extension_rows.h).
 *
 * Every node runs the script, including its writes, because later statements may read them. But a
 * replica fires no triggers, and gets other values from sequences and volatile functions. The origin
 * therefore ships each table that the script has written, and the replicas replace its rows. Single
 * changes cannot be shipped, because the script may alter the table after them.
 *
 * Invariants:
 * 1. Writers are excluded on all nodes from before a table is read until the commit.
 * 2. Replicas delete the rows instead of the file, so older snapshots keep theirs.
 * 3. Only the origin changes nodedb.sequences, and those changes are captured. The local sequences
 *    that a replica's script uses decide nothing afterward.
 * 4. The scripts of nodedb itself are exempt, because some of its tables differ between nodes.
 */
#include "extension_rows.h"

#include "ddl_internal.h"
#include "replayable.h"

#include "capture/writeset.h"
#include "locks/tables.h"
#include "placement.h"
#include "sequence/sequence.h"
#include "state/member/cluster_version.h"
#include "util/process_mode.h"
#include "util/rights.h"

#include "access/relation.h"
#include "access/xact.h"
#include "catalog/pg_attrdef.h"
#include "commands/extension.h"
#include "rewrite/rewriteHandler.h"
#include "storage/lmgr.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

static bool is_other_extension(Node *stmt)
{
	return ddl_is_extension(stmt) && strcmp(ddl_extension_name(stmt), "nodedb") != 0;
}

/* ---- while the script runs ---- */

bool extension_rows_note(Relation rel, bool changes)
{
	DdlCommand *c = apply_active ? NULL : ddl_running_command();
	MemoryContext caller;
	List **relids;

	if (c == NULL || !is_other_extension(c->stmt))
		return false;
	if (RelationGetNamespace(rel) == nodedb_schema_oid())
		return strcmp(RelationGetRelationName(rel), "sequences") == 0;
	relids = changes ? &c->script_changed : &c->script_locked;
	caller = MemoryContextSwitchTo(GetMemoryChunkContext(c));
	if (*relids == NIL || llast_oid(*relids) != RelationGetRelid(rel))
		*relids = list_append_unique_oid(*relids, RelationGetRelid(rel));
	MemoryContextSwitchTo(caller);
	return false;
}

/* ---- after the script ---- */

/* Returns NULL if the relation was dropped, is node-local or has no rows of its own. */
static Relation open_replicated(Oid relid)
{
	char relkind = get_rel_relkind(relid);

	if ((relkind != RELKIND_RELATION && relkind != RELKIND_MATVIEW) ||
		ddl_relation_scope(relid) != DDL_CLUSTER)
		return NULL;
	return relation_open(relid, AccessShareLock);
}

/* Whether each node has computed the values of a column: in a rewrite, or for a new default. */
static bool has_computed_rows(const ObjectAddress *object)
{
	bool is_default = object->classId == AttrDefaultRelationId && object->objectSubId > 0;
	Relation rel = is_default || object->classId == RelationRelationId
					   ? open_replicated(object->objectId)
					   : NULL;
	bool result;

	if (rel == NULL)
		return false;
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
	List *relids = c->script_changed;
	ListCell *cell;

	foreach (cell, list_concat_copy(c->altered, c->created))
		if (has_computed_rows(lfirst(cell)))
			relids = list_append_unique_oid(relids, ((ObjectAddress *) lfirst(cell))->objectId);
	return relids;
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

static void exclude_writers(Oid relid)
{
	Relation rel = open_replicated(relid);

	if (rel == NULL)
		return;
	extension_rows_check_group(relid);
	relation_close(rel, NoLock);
	(void) table_locks_acquire(relid, ExclusiveLock, TABLE_LOCK_QUEUE);
	LockRelationOid(relid, ExclusiveLock);
	writeset_relation_lock(relid, ExclusiveLock);
}

static void ship_table(Oid relid)
{
	Relation rel = open_replicated(relid);
	Rights caller;

	if (rel == NULL)
		return;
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

	if (!is_other_extension(c->stmt))
		return;
	CommandCounterIncrement();
	ddl_adopt_new_sequences(c);
	if (!cluster_runs_0_7())
		return;
	changed = find_changed(c);
	foreach (cell, list_concat_unique_oid(list_copy(changed), c->script_locked))
		exclude_writers(lfirst_oid(cell));
	foreach (cell, changed)
		ship_table(lfirst_oid(cell));
}

/* ---- on a replica ---- */

/* A local sequence follows its row with a delay, and could repeat a value that a table has. */
void extension_rows_before_replay(Node *stmt)
{
	Oid extension =
		is_other_extension(stmt) ? get_extension_oid(ddl_extension_name(stmt), true) : InvalidOid;
	ListCell *cell;

	foreach (cell,
			 OidIsValid(extension) ? ddl_extension_relations(extension, RELKIND_SEQUENCE) : NIL)
		sequence_follow_row(lfirst_oid(cell));
}
