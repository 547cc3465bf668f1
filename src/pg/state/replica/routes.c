/*
 * routes.c: publishes the driver's routes in shared memory (routes.h).
 *
 * Backends raise `own_commit`, and the raft worker writes the rest. The fields are independent, so
 * they need no lock.
 */
#include "routes.h"

#include "replicas.h"
#include "restored_part.h"
#include "shmem.h"

typedef enum RouteHealth
{
	ROUTE_HAS_LEADER,
	ROUTE_LACKS_LEADER,
	ROUTE_UNAVAILABLE
} RouteHealth;

typedef struct SharedRoute
{
	pg_atomic_uint64 commit;
	pg_atomic_uint64 own_commit;
	pg_atomic_uint32 health;
} SharedRoute;

static SharedRoute *routes;

Size routes_shmem_size(void)
{
	return (ENTRY_GROUPS_MAX + 1) * sizeof(SharedRoute);
}

void routes_shmem_init(void *at, bool found)
{
	routes = at;
	for (NdGroupId group = 0; !found && group <= ENTRY_GROUPS_MAX; group++)
	{
		pg_atomic_init_u64(&routes[group].commit, 0);
		pg_atomic_init_u64(&routes[group].own_commit, 0);
		pg_atomic_init_u32(&routes[group].health, ROUTE_HAS_LEADER);
	}
}

void routes_publish(NdGroupId group, const NodeRoute *route)
{
	RouteHealth health = route->leader != 0 ? ROUTE_HAS_LEADER : ROUTE_LACKS_LEADER;

	pg_atomic_write_u64(&routes[group].commit, route->commit);
	pg_atomic_write_u32(&routes[group].health, route->unavailable ? ROUTE_UNAVAILABLE : health);
}

uint64 routes_known_index(NdGroupId group)
{
	uint64 watermark = nodedb_watermark(group);

	if (!replicas_group_is_remote(group))
		return watermark;
	return Max(watermark, pg_atomic_read_u64(&routes[group].commit));
}

void routes_note_own_commit(NdGroupId group, uint64 index)
{
	uint64 known = pg_atomic_read_u64(&routes[group].own_commit);

	while (known < index &&
		   !pg_atomic_compare_exchange_u64(&routes[group].own_commit, &known, index))
		continue;
}

uint64 routes_own_commit(NdGroupId group)
{
	return group <= ENTRY_GROUPS_MAX ? pg_atomic_read_u64(&routes[group].own_commit) : 0;
}

static RouteHealth get_health(NdGroupId group)
{
	if (!replicas_are_partial() || group > ENTRY_GROUPS_MAX)
		return ROUTE_HAS_LEADER;
	return (RouteHealth) pg_atomic_read_u32(&routes[group].health);
}

bool routes_lacks_leader(NdGroupId group)
{
	return get_health(group) != ROUTE_HAS_LEADER;
}

bool routes_is_unavailable(NdGroupId group)
{
	return get_health(group) == ROUTE_UNAVAILABLE;
}

void routes_raise_unavailable(NdGroupId group)
{
	if (restored_part_is_awaited(group))
		ereport(ERROR,
				(errcode(ERRCODE_CANNOT_CONNECT_NOW),
				 errmsg("data group %u has not been restored", group),
				 errdetail("None of the backups that have joined this cluster holds the group."),
				 errhint(RESTORED_PART_HINT)));
	ereport(ERROR,
			(errcode(ERRCODE_CANNOT_CONNECT_NOW),
			 errmsg("could not reach a majority of the replicas of data group %u", group),
			 errdetail("The transaction had no effect. Other data groups are not affected."),
			 errhint("See nodedb.replicas and nodedb.nodes. The data group recovers automatically "
					 "when most of its replicas are reachable again.")));
	pg_unreachable();
}
