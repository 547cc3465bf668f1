/*
 * node_id.c: nodedb.node_id(), which lets callers name a node wherever a function takes a node ID.
 *
 * Those functions have no overloads for text. PostgreSQL would then infer text instead of integer
 * for an untyped parameter, as in may_stop($1), and drivers that bind integers to it would fail.
 */
#include "nodedb.h"

#include "shmem.h"
#include "views.h"

#include "fmgr.h"
#include "utils/builtins.h"

PG_FUNCTION_INFO_V1(nodedb_node_id);

Datum nodedb_node_id(PG_FUNCTION_ARGS)
{
	NdNodeId node = 0;
	const char *name;

	/* A NULL result would make drain_node() drain the caller's own node. */
	if (PG_ARGISNULL(0))
		ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
						errmsg("the node name must not be null")));
	name = text_to_cstring(PG_GETARG_TEXT_PP(0));
	require_loaded();
	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
		if (strcmp(nodedb_shared->members[i].name, name) == 0)
			node = nodedb_shared->members[i].node;
	LWLockRelease(nodedb_shared->status_lock);
	if (node == 0)
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						errmsg("there is no node named \"%s\" in the cluster", name),
						errhint("See nodedb.nodes.")));
	PG_RETURN_INT32((int32) node);
}
