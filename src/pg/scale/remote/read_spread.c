/*
 * read_spread.c: counts this node's recent branches on other nodes (read_spread.h).
 */
#include "read_spread.h"

#include "shmem.h"
#include "util/monotonic.h"

#include "access/xact.h"
#include "storage/proc.h"

#define HALF_LIFE_MS 1000
/* A follower counts as this much busier, so that chance alone moves no read. */
#define FOLLOWER_PERCENT 10
#define FOLLOWER_BRANCHES 32

/* All backends write this without a lock. Nodes whose IDs share an element look equally busy. */
typedef struct RecentBranches
{
	pg_atomic_uint64 period; /* the clock in half-lives, when `count` was last halved */
	pg_atomic_uint32 count;
} RecentBranches;

static RecentBranches *recent;
static LocalTransactionId reading_lxid; /* the transaction whose current query may use a follower */

Size read_spread_shmem_size(void)
{
	return RAFT_MEMBERS_MAX * sizeof(RecentBranches);
}

void read_spread_shmem_init(void *at, bool found)
{
	recent = at;
	for (int i = 0; !found && i < RAFT_MEMBERS_MAX; i++)
	{
		pg_atomic_init_u64(&recent[i].period, 0);
		pg_atomic_init_u32(&recent[i].count, 0);
	}
}

static pg_atomic_uint32 *get_count(NdNodeId node)
{
	RecentBranches *entry = &recent[node % RAFT_MEMBERS_MAX];
	uint64 now = monotonic_ms() / HALF_LIFE_MS;
	uint64 period = pg_atomic_read_u64(&entry->period);

	if (period < now && pg_atomic_compare_exchange_u64(&entry->period, &period, now))
		pg_atomic_write_u32(&entry->count,
							pg_atomic_read_u32(&entry->count) >> Min(now - period, 31));
	return &entry->count;
}

void read_spread_count_branch(NdNodeId node)
{
	pg_atomic_fetch_add_u32(get_count(node), 1);
}

/* A portal starts its query without a destination, unlike a function or a trigger. */
static bool is_standalone_read(const QueryDesc *query)
{
	return query->operation == CMD_SELECT && query->plannedstmt->rowMarks == NIL &&
		   !query->plannedstmt->hasModifyingCTE && query->dest->mydest == DestNone &&
		   !IsTransactionBlock();
}

/*
 * A transaction keeps its replica, and a writer should be near its locks. The other levels avoid the
 * round that a change of replica needs. A preferred zone says that the followers are far away.
 */
void read_spread_before_query(const QueryDesc *query, bool is_plain)
{
	bool spreads =
		is_plain && (XactReadOnly || is_standalone_read(query)) &&
		(nodedb_read_consistency == READ_STRONG || nodedb_read_consistency == READ_TRANSACTION) &&
		nodedb_shared->preferred_zone[0] == '\0';

	reading_lxid = spreads ? pg_lxid(MyProc) : InvalidLocalTransactionId;
}

uint32 read_spread_weigh(NdNodeId node, bool is_leader)
{
	uint32 count;

	if (reading_lxid != pg_lxid(MyProc))
		return 0;
	count = pg_atomic_read_u32(get_count(node));
	return is_leader ? count : count + count * FOLLOWER_PERCENT / 100 + FOLLOWER_BRANCHES;
}
