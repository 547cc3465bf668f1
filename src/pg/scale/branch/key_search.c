/*
 * key_search.c: searches a group's shards for values of a global key (keys/search.h).
 *
 * Invariant: the watermark is read before the first shard is searched.
 */
#include "request.h"

#include "placement.h"
#include "scale/keys/search.h"
#include "scale/remote/bundle.h"
#include "scale/remote/index_limits.h"
#include "shmem.h"
#include "state/replica/replicas.h"

#include "access/genam.h"
#include "access/table.h"

/* Returns false if the coordinator must ask again. */
static bool serve_shard(StringInfo request, SoughtValues *sought, Snapshot snapshot,
						StringInfo reply)
{
	int position = (int) pq_getmsgint(request, 4);
	Oid relid = protocol_get_table(request, AccessShareLock);
	const char *index_name = pq_getmsgrawstring(request);
	Relation shard = OidIsValid(relid) ? table_open(relid, NoLock) : NULL;
	bool is_here = shard != NULL && nodedb_is_distributed(shard) &&
				   replicas_table_group(shard) == branch_request.group;
	bool is_served = branch_can_serve(is_here ? shard : NULL);
	bool is_set_aside = is_served && is_here && index_limits_is_set_aside(shard, index_name);

	if (is_set_aside && snapshot == NULL)
	{
		branch_decline();
		is_served = false;
	}
	else if (is_served && is_here && !is_set_aside)
	{
		Relation index = index_limits_open(shard, index_name);

		shard_scan(sought, shard, index, snapshot, position, reply);
		index_close(index, AccessShareLock);
	}
	else
		shard_scan_put_pair(reply, KEY_SEARCH_SKIPPED, position);
	if (shard != NULL)
		table_close(shard, AccessShareLock);
	return is_served;
}

void key_search_serve(StringInfo request, StringInfo reply)
{
	Snapshot snapshot = storage_get_snapshot(request);
	SoughtValues sought = {.count = (int) pq_getmsgint(request, 4)};
	bool is_served = true;

	sought.bytes = *bundle_get_bytes(request);
	pq_sendint64(reply, nodedb_watermark(PLACEMENT_DEFAULT));
	while (is_served && request->cursor < request->len)
		is_served = serve_shard(request, &sought, snapshot, reply);
}
