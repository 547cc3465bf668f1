/*
 * witnesses.c: supplies the column `witness` of nodedb.nodes.
 */
#include "nodedb.h"

#include "shmem.h"
#include "views.h"

#include "fmgr.h"

PG_FUNCTION_INFO_V1(nodedb_show_witness);

/* show_witness(node_id int) returns boolean */
Datum nodedb_show_witness(PG_FUNCTION_ARGS)
{
	NdNodeId node = (NdNodeId) PG_GETARG_INT32(0);
	bool is_witness = false;

	require_loaded();
	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
		is_witness |= nodedb_shared->members[i].node == node && nodedb_shared->members[i].witness;
	LWLockRelease(nodedb_shared->status_lock);
	PG_RETURN_BOOL(is_witness);
}
