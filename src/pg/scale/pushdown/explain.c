/*
 * explain.c: shows in EXPLAIN where a fragment runs, and what its nodes did there (run.h).
 */
#include "run.h"

#include "state/replica/replicas.h"

#include "commands/explain.h"
#include "executor/instrument.h"
#include "libpq/pqformat.h"
#include "nodes/nodeFuncs.h"
#include PG_EXPLAIN_FORMAT_HEADER
#include PG_EXPLAIN_STATE_HEADER

void fragment_explain(CustomScanState *node, List *ancestors, ExplainState *explain)
{
	const FragmentState *state = (FragmentState *) node;
	NdNodeId nodes[RAFT_MEMBERS_MAX];
	List *names = NIL;

	ExplainPropertyInteger("Data Group", NULL, state->fragment.group, explain);
	if (state->runs_here)
	{
		ExplainPropertyText("Runs On", "this node", explain);
		return;
	}
	if (state->replica != 0)
	{
		ExplainPropertyText("Runs On", psprintf("node %u", state->replica), explain);
		ExplainPropertyUInteger("Rows Received", NULL, state->rows_received, explain);
		ExplainPropertyUInteger("Requests", NULL, state->request_count, explain);
		return;
	}
	for (uint32 i = 0, count = replicas_ready_nodes(state->fragment.group, nodes); i < count; i++)
		names = lappend(names, psprintf("%u", nodes[i]));
	ExplainPropertyList("Runs On One of Nodes", names, explain);
}

static void list_tree(PlanState *node, List **nodes);

/* The nodes that subplans.c adds are not instrumented. */
static bool list_child(PlanState *node, List **nodes)
{
	if (node->instrument != NULL && !list_member_ptr(node->state->es_subplanstates, node))
		list_tree(node, nodes);
	return false;
}

/* Only the coordinator's copy of a subplan has fragments in it. */
static void list_tree(PlanState *node, List **nodes)
{
	if (!fragment_is_wrapper(node->plan))
		*nodes = lappend(*nodes, node);
	(void) planstate_tree_walker(node, list_child, nodes);
}

/*
 * The plan and then its subplans, each in preorder, which is the same on both nodes. NIL unless the
 * plan is instrumented. A branch passes no fragment, because it has no other subplans.
 */
static List *instrumented_nodes(PlanState *top, const Fragment *fragment)
{
	List *nodes = NIL;
	ListCell *cell;

	if (top == NULL || (top->state->es_instrument & (INSTRUMENT_TIMER | INSTRUMENT_ROWS)) == 0)
		return NIL;
	list_tree(top, &nodes);
	foreach (cell, top->state->es_subplanstates)
		if (fragment != NULL ? list_member_int(fragment->subplans, foreach_current_index(cell) + 1)
							 : lfirst(cell) != NULL)
			list_tree(lfirst(cell), &nodes);
	return nodes;
}

void fragment_statistics_put(StringInfo reply, PlanState *top)
{
	ListCell *cell;

	foreach (cell, instrumented_nodes(top, NULL))
	{
		Instrumentation counts = *((PlanState *) lfirst(cell))->instrument;
		FragmentStatistics statistics;

		INSTR_TIME_SET_ZERO(counts.starttime); /* an error may have interrupted the node */
		InstrEndLoop(&counts);
		statistics = (FragmentStatistics){.rows = counts.ntuples,
										  .loops = counts.nloops,
										  .startup_seconds = counts.startup,
										  .total_seconds = counts.total,
										  .filtered = {counts.nfiltered1, counts.nfiltered2}};
		pq_sendbytes(reply, (const char *) &statistics, sizeof(statistics));
	}
}

void fragment_statistics_get(StringInfo reply, FragmentState *state)
{
	List *nodes = instrumented_nodes(outerPlanState(state), &state->fragment);
	ListCell *cell;

	if (nodes != NIL && state->reported == NULL)
		state->reported = MemoryContextAllocZero(state->node.ss.ps.state->es_query_cxt,
												 list_length(nodes) * sizeof(FragmentStatistics));
	foreach (cell, nodes)
	{
		Instrumentation *counts = ((PlanState *) lfirst(cell))->instrument;
		FragmentStatistics *before = &state->reported[foreach_current_index(cell)];
		FragmentStatistics now;

		pq_copymsgbytes(reply, (char *) &now, sizeof(now));
		counts->ntuples += now.rows - before->rows;
		counts->nloops += now.loops - before->loops;
		counts->startup += now.startup_seconds - before->startup_seconds;
		counts->total += now.total_seconds - before->total_seconds;
		counts->nfiltered1 += now.filtered[0] - before->filtered[0];
		counts->nfiltered2 += now.filtered[1] - before->filtered[1];
		*before = now;
	}
}
