/*
 * references.c: decides when a fragment may read reference tables (references.h).
 *
 * Invariants:
 * 1. A branch lacks the transaction's changes in group 1. A table that the transaction may have
 *    changed is therefore read here. Its lock shows that, also for the statement's own target. A
 *    change after the statement has started is invisible to the statement on any node.
 * 2. A SERIALIZABLE transaction reads reference tables here, where PostgreSQL's SSI sees the reads.
 * 3. A fragment uses only indexes that every node has, with the same entries.
 */
#include "references.h"

#include "plan_walk.h"

#include "capture/index_values.h"
#include "capture/readset.h"
#include "capture/writeset.h"
#include "capture/writeset_internal.h"
#include "scale/remote/index_limits.h"
#include "util/planted_bugs.h"

#include "access/genam.h"
#include "access/table.h"
#include "access/transam.h"
#include "access/xact.h"
#include "parser/parsetree.h"
#include "storage/lmgr.h"

static bool is_reference_table(Oid relid)
{
	return relid >= FirstNormalObjectId && nodedb_relid_is_distributed(relid) &&
		   relation_entry(relid)->is_reference;
}

bool references_can_send(Oid relid)
{
	Relation rel;
	bool may_have_changed;

	if (!is_reference_table(relid) || IsolationIsSerializable() || writeset_has_utility())
		return false;
	rel = table_open(relid, NoLock);
	may_have_changed = CheckRelationLockedByMe(rel, RowExclusiveLock, true);
	table_close(rel, NoLock);
	return !may_have_changed || read_bug == READ_BUG_CHANGED_REFERENCE;
}

bool references_can_send_index(Oid index_oid)
{
	Relation index = index_open(index_oid, AccessShareLock);
	bool result =
		(index->rd_index->indisunique || readset_index_is_named(index_oid)) &&
		index_limits_is_unrestricted(index) &&
		(RelationGetIndexExpressions(index) == NIL || !index_values_depend_on_oids(index));

	index_close(index, NoLock);
	return result;
}

bool references_must_stay(const Fragment *fragment, const List *range_table)
{
	ListCell *cell;

	foreach (cell, fragment->references)
		if (!references_can_send(rt_fetch(lfirst_int(cell), range_table)->relid))
			return true;
	return false;
}

static List *column_types(const Fragment *fragment, const List *range_table)
{
	List *types = NIL;
	ListCell *cell;

	foreach (cell, fragment->tables)
	{
		Relation rel = table_open(rt_fetch(lfirst_int(cell), range_table)->relid, NoLock);

		for (int i = 0; i < RelationGetNumberOfAttributes(rel); i++)
			types = lappend_oid(types, TupleDescAttr(RelationGetDescr(rel), i)->atttypid);
		table_close(rel, NoLock);
	}
	return types;
}

/* A replica may lack any other object, and would then refuse the fragment. */
static bool has_only_objects_of_tables(const Fragment *fragment, const List *range_table)
{
	ListCell *kind;
	ListCell *oid;

	forboth(kind, fragment->object_kinds, oid, fragment->object_oids)
	{
		if (lfirst_int(kind) != OBJECT_KIND_INDEX &&
			(lfirst_int(kind) != OBJECT_KIND_TYPE ||
			 !list_member_oid(column_types(fragment, range_table), lfirst_oid(oid))))
			return false;
	}
	return true;
}

bool references_are_all_sent(const PlannedStmt *statement)
{
	const Plan *plan = statement->planTree;
	Fragment fragment;

	while (!fragment_is_wrapper(plan))
	{
		if (statement->subplans != NIL || outerPlan(plan) == NULL || innerPlan(plan) != NULL)
			return false;
		plan = outerPlan(plan);
	}
	fragment = fragment_of((const CustomScan *) plan);
	return fragment.references != NIL && plan->initPlan == NIL &&
		   !references_must_stay(&fragment, statement->rtable) &&
		   has_only_objects_of_tables(&fragment, statement->rtable);
}
