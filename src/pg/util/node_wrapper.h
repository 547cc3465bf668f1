/*
 * node_wrapper.h: lets several modules stand between a plan node and the reader of its rows.
 *
 * Invariant: the wrappers own PlanState.ExecProcNode, and look up ExecProcNodeReal at each call. So
 * a module may replace the latter at any time (session/serial.c), but must not save and call it, or
 * use ExecSetExecProcNode(), which would drop the wrappers.
 */
#ifndef NODEDB_NODE_WRAPPER_H
#define NODEDB_NODE_WRAPPER_H

#include "compat.h"

#include "lib/ilist.h"
#include "nodes/execnodes.h"

typedef struct NodeWrapper NodeWrapper;
typedef TupleTableSlot *(*NodeWrapperFunction)(NodeWrapper *wrapper);

struct NodeWrapper
{
	PlanState *node;
	NodeWrapperFunction function;
	void *arg;
	NodeWrapper *inner; /* the one that was added before, or NULL */
	dlist_node link;
	MemoryContextCallback on_free;
};

/* The function supplies the node's rows from now on. The wrapper is freed with the query. */
extern NodeWrapper *node_wrapper_add(PlanState *node, NodeWrapperFunction function, void *arg);
/* Returns the node's wrapper with this function, or NULL. */
extern const NodeWrapper *node_wrapper_find(const PlanState *node, NodeWrapperFunction function);
/* Returns the next row of the inner wrapper, or else of the node. */
extern TupleTableSlot *node_wrapper_read(const NodeWrapper *wrapper);

#endif
