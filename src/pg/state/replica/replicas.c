/*
 * replicas.c: where the rows of each data group are, in shared memory (replicas.h).
 */
#include "replicas.h"

#include "placement.h"
#include "shmem.h"
#include "util/hash_table.h"
#include "util/monotonic.h"
#include "util/relcache_callbacks.h"

#include "catalog/pg_class.h"
#include "utils/inval.h"

#define BUSY_MS 1000

typedef struct SharedGroup
{
	pg_atomic_uint32 local_state;
	pg_atomic_uint64 changed_at;
	slock_t lock; /* protects `replicas` */
	NodeGroupReplicas replicas;
} SharedGroup;

typedef struct SharedReplicas
{
	pg_atomic_uint32 partial;
	pg_atomic_uint32 remote_groups; /* how many groups are not ready here */
	pg_atomic_uint64 change_count;
	/* Backends write it. Nodes whose IDs share an element only look busy together. */
	pg_atomic_uint64 busy_until_ms[RAFT_MEMBERS_MAX];
	SharedGroup groups[ENTRY_GROUPS_MAX + 1];
} SharedReplicas;

typedef struct CachedGroup
{
	Oid relid;
	NdGroupId group;
} CachedGroup;

bool (*replicas_locality_hook)(Relation rel, bool remote) = NULL;

static SharedReplicas *shared;
static HTAB *cached_groups;

Size replicas_shmem_size(void)
{
	return sizeof(SharedReplicas);
}

void replicas_shmem_init(void *at, bool found)
{
	shared = at;
	if (found)
		return;
	memset(shared, 0, sizeof(*shared));
	pg_atomic_init_u32(&shared->partial, 0);
	pg_atomic_init_u64(&shared->change_count, 0);
	pg_atomic_init_u32(&shared->remote_groups, 0);
	for (int i = 0; i < RAFT_MEMBERS_MAX; i++)
		pg_atomic_init_u64(&shared->busy_until_ms[i], 0);
	for (NdGroupId group = 0; group <= ENTRY_GROUPS_MAX; group++)
	{
		pg_atomic_init_u32(&shared->groups[group].local_state, REPLICA_READY);
		pg_atomic_init_u64(&shared->groups[group].changed_at, 0);
		SpinLockInit(&shared->groups[group].lock);
	}
}

bool replicas_lack_groups(void)
{
	return shared != NULL && pg_atomic_read_u32(&shared->remote_groups) > 0;
}

bool replicas_are_partial(void)
{
	return replicas_lack_groups() || (shared != NULL && pg_atomic_read_u32(&shared->partial) != 0);
}

ReplicaState replicas_local_state(NdGroupId group)
{
	if (!replicas_lack_groups() || group > ENTRY_GROUPS_MAX)
		return REPLICA_READY;
	return (ReplicaState) pg_atomic_read_u32(&shared->groups[group].local_state);
}

bool replicas_group_is_remote(NdGroupId group)
{
	return replicas_local_state(group) != REPLICA_READY;
}

uint64 replicas_change_count(void)
{
	return pg_atomic_read_u64(&shared->change_count);
}

uint64 replicas_changed_at(NdGroupId group)
{
	return pg_atomic_read_u64(&shared->groups[group].changed_at);
}

static void forget_cached_group(Datum arg, Oid relid)
{
	HASH_SEQ_STATUS scan;
	CachedGroup *entry;

	if (OidIsValid(relid))
	{
		(void) hash_search(cached_groups, &relid, HASH_REMOVE, NULL);
		return;
	}
	hash_seq_init(&scan, cached_groups);
	while ((entry = hash_seq_search(&scan)) != NULL)
		(void) hash_search(cached_groups, &entry->relid, HASH_REMOVE, NULL);
}

NdGroupId replicas_table_group(Relation rel)
{
	Oid relid = RelationGetRelid(rel);
	CachedGroup *entry;
	NdGroupId group;

	if (cached_groups == NULL)
	{
		cached_groups = hash_table_create("nodedb table groups", 64, sizeof(Oid),
										  sizeof(CachedGroup), TopMemoryContext);
		relcache_callbacks_add(forget_cached_group);
	}
	entry = hash_search(cached_groups, &relid, HASH_FIND, NULL);
	if (entry != NULL)
		return entry->group;
	group = placement_group(relid);
	entry = hash_search(cached_groups, &relid, HASH_ENTER, NULL);
	entry->group = group;
	return group;
}

bool replicas_table_is_remote(Relation rel)
{
	bool remote;

	if ((!replicas_lack_groups() && replicas_locality_hook == NULL) ||
		rel->rd_rel->relkind != RELKIND_RELATION ||
		rel->rd_rel->relpersistence != RELPERSISTENCE_PERMANENT || !nodedb_is_distributed(rel))
		return false;
	remote = replicas_lack_groups() && replicas_group_is_remote(replicas_table_group(rel));
	return replicas_locality_hook != NULL ? replicas_locality_hook(rel, remote) : remote;
}

void replicas_get(NdGroupId group, NodeGroupReplicas *out)
{
	SharedGroup *entry = &shared->groups[group];

	SpinLockAcquire(&entry->lock);
	*out = entry->replicas;
	SpinLockRelease(&entry->lock);
}

NdGroupId replicas_find_sole_group(NdNodeId node)
{
	for (NdGroupId group = PLACEMENT_DEFAULT + 1; group <= placement_groups(); group++)
	{
		NodeGroupReplicas all;

		replicas_get(group, &all);
		if (node_has_last_replica(&all, node))
			return group;
	}
	return 0;
}

static ReplicaRank rank_member(const NodeMember *member, const MemberHealth *health)
{
	uint32 reason = member_health_reason(health);

	if (reason == SERVING_DAMAGED)
		return REPLICA_RANK_DAMAGED;
	if (!serving_reason_is_healthy(reason) && reason != SERVING_STOPPING)
		return REPLICA_RANK_NOT_READY;
	if (member->drained != 0 || reason != SERVING_READY)
		return REPLICA_RANK_DRAINED;
	if (health->known && health->said.catch_up_ms >= HEALTH_CAUGHT_UP_MS)
		return REPLICA_RANK_LAGGING;
	if (monotonic_ms() <
		pg_atomic_read_u64(&shared->busy_until_ms[member->node % RAFT_MEMBERS_MAX]))
		return REPLICA_RANK_BUSY;
	return REPLICA_RANK_READY;
}

/* This takes no lock, because a wrong answer only selects a replica that may refuse a request. */
ReplicaRank replicas_rank(NdNodeId node)
{
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
		if (nodedb_shared->members[i].node == node)
			return rank_member(&nodedb_shared->members[i], &nodedb_shared->member_health[i].seen);
	return REPLICA_RANK_READY;
}

void replicas_note_busy(NdNodeId node)
{
	pg_atomic_write_u64(&shared->busy_until_ms[node % RAFT_MEMBERS_MAX], monotonic_ms() + BUSY_MS);
}

/* A transaction cannot leave a replica that has its changes, so it should start on a sound one. */
static uint32 omit_damaged_nodes(NdNodeId *nodes, uint32 count)
{
	uint32 sound_count = 0;

	for (uint32 i = 0; i < count; i++)
		if (replicas_rank(nodes[i]) != REPLICA_RANK_DAMAGED)
			nodes[sound_count++] = nodes[i];
	return sound_count > 0 ? sound_count : count;
}

uint32 replicas_ready_nodes(NdGroupId group, NdNodeId *nodes)
{
	NodeGroupReplicas all;
	uint32 count = 0;

	replicas_get(group, &all);
	for (uint32 i = 0; i < all.count; i++)
	{
		const NodeReplica *replica = &all.replicas[i];

		if (replica->state != REPLICA_READY || !replica->connected ||
			replica->node == nodedb_shared->self)
			continue;
		nodes[count++] = replica->node;
		if (replica->node == all.leader)
		{
			nodes[count - 1] = nodes[0];
			nodes[0] = replica->node;
		}
	}
	return omit_damaged_nodes(nodes, count);
}

void replicas_publish(NdGroupId group, const NodeGroupReplicas *replicas)
{
	SharedGroup *entry = &shared->groups[group];

	SpinLockAcquire(&entry->lock);
	entry->replicas = *replicas;
	SpinLockRelease(&entry->lock);
}

void replicas_publish_partial(bool partial)
{
	pg_atomic_write_u32(&shared->partial, partial);
}

void replicas_set_local_state(NdGroupId group, ReplicaState state)
{
	bool was_ready =
		pg_atomic_exchange_u32(&shared->groups[group].local_state, state) == REPLICA_READY;

	if (was_ready != (state == REPLICA_READY))
		pg_atomic_write_u64(&shared->groups[group].changed_at,
							pg_atomic_add_fetch_u64(&shared->change_count, 1));
	if (was_ready && state != REPLICA_READY)
		pg_atomic_fetch_add_u32(&shared->remote_groups, 1);
	else if (!was_ready && state == REPLICA_READY)
		pg_atomic_fetch_sub_u32(&shared->remote_groups, 1);
	nodedb_wake(&nodedb_shared->raft_latch);
}
