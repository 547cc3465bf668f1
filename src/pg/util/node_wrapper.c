/*
 * node_wrapper.c: chains the wrappers of each plan node (node_wrapper.h).
 */
#include "node_wrapper.h"

#include "executor/instrument.h"
#include "miscadmin.h"

/* Of all queries that have started and not ended, the newest first. */
static dlist_head wrappers = DLIST_STATIC_INIT(wrappers);

static NodeWrapper *find_outermost(const PlanState *node)
{
	dlist_iter iter;

	dlist_foreach (iter, &wrappers)
		if (dlist_container(NodeWrapper, link, iter.cur)->node == node)
			return dlist_container(NodeWrapper, link, iter.cur);
	return NULL;
}

static TupleTableSlot *run_outermost(PlanState *node)
{
	NodeWrapper *wrapper = find_outermost(node);

	if (wrapper == NULL)
		elog(ERROR, "a plan node has lost its wrapper");
	check_stack_depth();
	return wrapper->function(wrapper);
}

static void forget_wrapper(void *wrapper)
{
	dlist_delete(&((NodeWrapper *) wrapper)->link);
}

NodeWrapper *node_wrapper_add(PlanState *node, NodeWrapperFunction function, void *arg)
{
	MemoryContext memory = node->state->es_query_cxt;
	NodeWrapper *wrapper = MemoryContextAlloc(memory, sizeof(NodeWrapper));

	*wrapper = (NodeWrapper){.node = node,
							 .function = function,
							 .arg = arg,
							 .inner = find_outermost(node),
							 .on_free = {.func = forget_wrapper, .arg = wrapper}};
	dlist_push_head(&wrappers, &wrapper->link);
	MemoryContextRegisterResetCallback(memory, &wrapper->on_free);
	node->ExecProcNode = run_outermost;
	return wrapper;
}

const NodeWrapper *node_wrapper_find(const PlanState *node, NodeWrapperFunction function)
{
	for (const NodeWrapper *each = find_outermost(node); each != NULL; each = each->inner)
		if (each->function == function)
			return each;
	return NULL;
}

TupleTableSlot *node_wrapper_read(const NodeWrapper *wrapper)
{
	PlanState *node = wrapper->node;
	TupleTableSlot *row;

	if (wrapper->inner != NULL)
		return wrapper->inner->function(wrapper->inner);
	if (node->instrument != NULL)
		InstrStartNode(node->instrument);
	row = node->ExecProcNodeReal(node);
	if (node->instrument != NULL)
		InstrStopNode(node->instrument, TupIsNull(row) ? 0 : 1);
	return row;
}
