/*
 * row_functions.c: finds the STABLE functions of CHECK constraints and triggers (row_functions.h).
 *
 * Invariant: a cached answer is valid if it has the current generation. The generation advances when
 * a function changes, or a partition that may be part of its parent's answer.
 */
#include "row_functions.h"

#include "util/catalog_scan.h"
#include "util/hash_table.h"
#include "util/relcache_callbacks.h"
#include "util/user_code.h"

#include "catalog/pg_constraint.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_trigger.h"
#include "nodes/nodeFuncs.h"
#include "utils/builtins.h"
#include "utils/rel.h"

typedef struct Answer
{
	Oid relid;
	bool may_be_partition;
	bool has_stable;
	uint64 generation;
} Answer;

static HTAB *answers;
static uint64 generation = 1;

static void forget_all(Datum arg, int cache_id, uint32 hash)
{
	generation++;
}

static void forget_relation(Datum arg, Oid relid)
{
	const Answer *answer = hash_search(answers, &relid, HASH_FIND, NULL);

	if (!OidIsValid(relid) || (answer != NULL && answer->may_be_partition))
		generation++;
	(void) hash_search(answers, &relid, HASH_REMOVE, NULL);
}

static bool is_stable(Oid function, void *context)
{
	return function >= FirstNormalObjectId && OidIsValid(user_code_stable_language(function));
}

static bool calls_stable(Node *node, void *context)
{
	return node != NULL && (check_functions_in_node(node, is_stable, context) ||
							expression_tree_walker(node, calls_stable, context));
}

static bool column_calls_stable(SysScanDesc scan, HeapTuple row, AttrNumber column)
{
	bool is_null;
	Datum tree = heap_getattr(row, column, RelationGetDescr(scan->heap_rel), &is_null);

	return !is_null && calls_stable(stringToNode(TextDatumGetCString(tree)), NULL);
}

static bool is_in_checks(Oid relid)
{
	SysScanDesc scan = catalog_scan_by_oid(ConstraintRelationId, ConstraintRelidTypidNameIndexId,
										   Anum_pg_constraint_conrelid, relid);
	HeapTuple row;
	bool found = false;

	while (!found && (row = systable_getnext(scan)) != NULL)
		found = column_calls_stable(scan, row, Anum_pg_constraint_conbin);
	catalog_scan_end(scan);
	return found;
}

static bool is_in_triggers(Oid relid)
{
	SysScanDesc scan = catalog_scan_by_oid(TriggerRelationId, TriggerRelidNameIndexId,
										   Anum_pg_trigger_tgrelid, relid);
	HeapTuple row;
	bool found = false;

	while (!found && (row = systable_getnext(scan)) != NULL)
		found = is_stable(((Form_pg_trigger) GETSTRUCT(row))->tgfoid, NULL) ||
				column_calls_stable(scan, row, Anum_pg_trigger_tgqual);
	catalog_scan_end(scan);
	return found;
}

static bool is_in_partitions(Oid relid)
{
	ListCell *cell;

	foreach (cell, find_inheritance_children(relid, NoLock))
		if (row_functions_include_stable(lfirst_oid(cell)))
			return true;
	return false;
}

static Answer look_up(Oid relid)
{
	Answer answer = {.relid = relid, .generation = generation};
	HeapTuple tuple = SearchSysCache1(RELOID, ObjectIdGetDatum(relid));
	Form_pg_class form;

	if (!HeapTupleIsValid(tuple))
		return answer;
	form = (Form_pg_class) GETSTRUCT(tuple);
	answer.may_be_partition = form->relispartition;
	answer.has_stable = (form->relchecks > 0 && is_in_checks(relid)) ||
						(form->relhastriggers && is_in_triggers(relid)) ||
						(form->relkind == RELKIND_PARTITIONED_TABLE && is_in_partitions(relid));
	ReleaseSysCache(tuple);
	return answer;
}

bool row_functions_include_stable(Oid relid)
{
	Answer *cached;
	Answer answer;
	bool found;

	if (answers == NULL)
	{
		answers = hash_table_create("nodedb row functions", 16, sizeof(Oid), sizeof(Answer),
									CacheMemoryContext);
		relcache_callbacks_add(forget_relation);
		CacheRegisterSyscacheCallback(PROCOID, forget_all, (Datum) 0);
	}
	cached = hash_search(answers, &relid, HASH_ENTER, &found);
	if (found && cached->generation == generation)
		return cached->has_stable;
	/* An invalidation during the lookup finds this entry, and so outdates the new answer. */
	*cached = (Answer){.relid = relid, .may_be_partition = true};
	answer = look_up(relid);
	*(Answer *) hash_search(answers, &relid, HASH_ENTER, NULL) = answer;
	return answer.has_stable;
}
