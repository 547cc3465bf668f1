/*
 * zones.c: shows the members' zones and the preferred zone, as group 0 has committed them.
 */
#include "nodedb.h"

#include "shmem.h"
#include "views.h"

#include "fmgr.h"
#include "funcapi.h"
#include "utils/builtins.h"
#include "utils/tuplestore.h"

PG_FUNCTION_INFO_V1(nodedb_preferred_zone);
PG_FUNCTION_INFO_V1(nodedb_show_zones);

Datum nodedb_preferred_zone(PG_FUNCTION_ARGS)
{
	char zone[ND_ZONE_MAX] = "";

	require_loaded();
	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	if (nodedb_shared->n_members > 0)
		strlcpy(zone, nodedb_shared->preferred_zone, sizeof(zone));
	LWLockRelease(nodedb_shared->status_lock);
	if (zone[0] == '\0')
		PG_RETURN_NULL();
	PG_RETURN_TEXT_P(cstring_to_text(zone));
}

/* show_zones(OUT node_id int, OUT zone text): one row for each member that has a zone. */
Datum nodedb_show_zones(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	NodeMember *members = palloc(sizeof(NodeMember) * RAFT_MEMBERS_MAX);
	uint32 count;

	require_loaded();
	InitMaterializedSRF(fcinfo, 0);
	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	count = nodedb_shared->n_members;
	memcpy(members, nodedb_shared->members, sizeof(NodeMember) * count);
	LWLockRelease(nodedb_shared->status_lock);
	for (uint32 i = 0; i < count; i++)
	{
		Datum values[2] = {Int32GetDatum((int32) members[i].node),
						   CStringGetTextDatum(members[i].zone)};
		bool nulls[2] = {false};

		if (members[i].zone[0] != '\0')
			tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
	}
	return (Datum) 0;
}
