/*
 * health.c: sets up the shared memory of health.h, and reports whether a node has joined or left.
 */
#include "health.h"
#include "shmem.h"

NodedbHealth *nodedb_health = NULL;

Size health_shmem_size(void)
{
	return MAXALIGN(sizeof(NodedbHealth)) + slow_commits_size();
}

void health_shmem_init(void *at, bool found)
{
	nodedb_health = at;
	slow_commits_shmem_init((char *) at + MAXALIGN(sizeof(NodedbHealth)), found);
	if (!found)
	{
		/* Every field starts at zero. */
		memset(nodedb_health, 0, sizeof(NodedbHealth));
		SpinLockInit(&nodedb_health->lock);
		SpinLockInit(&nodedb_health->slow_commits.lock);
	}
}

bool nodedb_has_joined(void)
{
	const NodedbShared *s = nodedb_shared;

	for (uint32 i = 0; i < s->n_members; i++)
		if (s->members[i].node == s->self)
			return s->members[i].role == RAFT_VOTER ||
				   (s->members[i].learns && pg_atomic_read_u32(&nodedb_shared->caught_up));
	return false;
}

/*
 * Build an SQL condition that is true if node `id` has left the cluster. The query reads
 * nodedb.nodes after newest_member was read here, so the view has every member up to that ID.
 */
char *nodedb_sql_has_left(const char *id)
{
	NdNodeId newest;

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	newest = nodedb_shared->newest_member;
	LWLockRelease(nodedb_shared->status_lock);
	return psprintf("(%s <= %u AND %s NOT IN (SELECT node_id FROM nodedb.nodes))", id, newest, id);
}
