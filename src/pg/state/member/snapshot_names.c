/*
 * snapshot_names.c: adds the node ID to the names of exported snapshots (snapshot_names.h).
 */
#include "snapshot_names.h"

#include "shmem.h"

#include "utils/builtins.h"

extern Datum nodedb_export_snapshot(PG_FUNCTION_ARGS);

const char *snapshot_names_qualify(const char *name)
{
	if (nodedb_shared == NULL || nodedb_shared->self == 0 ||
		pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_NONE)
		return name;
	return psprintf("%s-%u", name, nodedb_shared->self);
}

/* Replaces pg_export_snapshot() (redirect/redirect.c). */
Datum nodedb_export_snapshot(PG_FUNCTION_ARGS)
{
	const char *name = TextDatumGetCString(pg_export_snapshot(fcinfo));

	return CStringGetTextDatum(snapshot_names_qualify(name));
}

VariableSetStmt *snapshot_names_resolve(VariableSetStmt *stmt)
{
	const char *name;
	int own_len;
	NdNodeId node;
	char rest;

	if (stmt->kind != VAR_SET_MULTI || strcmp(stmt->name, "TRANSACTION SNAPSHOT") != 0)
		return stmt;
	name = strVal(&linitial_node(A_Const, stmt->args)->val);
	if (sscanf(name, "%*X-%*X-%*u%n-%u%c", &own_len, &node, &rest) != 1)
		return stmt;
	if (node != nodedb_shared->self)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("cannot import snapshot \"%s\" on another node", name),
				 errdetail("Node %u exported the snapshot, but this connection is to node %u.",
						   node, nodedb_shared->self),
				 errhint("All connections of a tool such as pg_dump -j must reach one node. Turn "
						 "on affinity by client address in the load balancer (\"stick on src\" in "
						 "HAProxy), or connect directly to a node.")));
	stmt = copyObject(stmt);
	strVal(&linitial_node(A_Const, stmt->args)->val)[own_len] = '\0';
	return stmt;
}
