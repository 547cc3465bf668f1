/*
 * current_of.c: skips the shards that a cursor does not read (current_of.h).
 *
 * PostgreSQL asks the cursor for its row in each shard, and fails at one that the cursor has pruned.
 *
 * Invariant: a shard is skipped only if the cursor has another shard of the same table. An unsuitable
 * cursor therefore still causes PostgreSQL's error.
 */
#include "current_of.h"

#include "catalog/partition.h"
#include "catalog/pg_type.h"
#include "nodes/nodeFuncs.h"
#include "utils/builtins.h"
#include "utils/portal.h"
#include "utils/rel.h"

static Portal find_cursor(const CurrentOfExpr *condition, ParamListInfo params)
{
	int id = condition->cursor_param;
	ParamExternData workspace;
	const ParamExternData *name;

	if (condition->cursor_name != NULL)
		return GetPortalByName(condition->cursor_name);
	if (params == NULL || id < 1 || id > params->numParams)
		return NULL;
	name = params->paramFetch != NULL ? params->paramFetch(params, id, false, &workspace)
									  : &params->params[id - 1];
	if (name->ptype != REFCURSOROID || name->isnull)
		return NULL;
	return GetPortalByName(TextDatumGetCString(name->value));
}

/* Returns NULL if the cursor's current row cannot be in this entry of its range table. */
static Relation get_candidate(const EState *cursor, Index position)
{
	const ExecRowMark *mark;

	if (cursor->es_rowmarks == NULL)
		return cursor->es_relations[position];
	mark = cursor->es_rowmarks[position];
	return mark != NULL && RowMarkRequiresRowShareLock(mark->markType) ? mark->relation : NULL;
}

static bool has_only_other_shards(const EState *cursor, Oid shard)
{
	Oid table = get_partition_parent(shard, true);
	bool has_other = false;

	for (Index i = 0; i < cursor->es_range_table_size; i++)
	{
		Relation rel = get_candidate(cursor, i);

		if (rel == NULL || !rel->rd_rel->relispartition)
			continue;
		if (RelationGetRelid(rel) == shard)
			return false;
		has_other = has_other || get_partition_parent(RelationGetRelid(rel), true) == table;
	}
	return has_other;
}

static void skip_if_other_shard(TidScanState *scan)
{
	const CurrentOfExpr *condition = linitial(((TidScan *) scan->ss.ps.plan)->tidquals);
	Relation rel = scan->ss.ss_currentRelation;
	Portal cursor;

	if (!rel->rd_rel->relispartition || !nodedb_is_distributed(rel))
		return;
	cursor = find_cursor(condition, scan->ss.ps.state->es_param_list_info);
	if (cursor != NULL && cursor->queryDesc != NULL && cursor->queryDesc->estate != NULL &&
		cursor->status != PORTAL_FAILED &&
		has_only_other_shards(cursor->queryDesc->estate, RelationGetRelid(rel)))
		scan->tss_tidexprs = NIL;
}

static bool visit_scans(PlanState *node, void *context)
{
	if (IsA(node, TidScanState) && ((TidScanState *) node)->tss_isCurrentOf)
		skip_if_other_shard((TidScanState *) node);
	return planstate_tree_walker(node, visit_scans, context);
}

void current_of_skip_other_shards(const QueryDesc *query)
{
	if (query->plannedstmt->resultRelations != NIL && query->plannedstmt->appendRelations != NIL &&
		query->planstate != NULL)
		(void) visit_scans(query->planstate, NULL);
}
