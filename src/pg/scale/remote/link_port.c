/*
 * link_port.c: the rings between processes and the raft worker (link_port.h).
 */
#include "link_port.h"

#include "shmem.h"
#include "state/applier/stuck.h"
#include "state/member/health.h"
#include "state/worker/worker_slots.h"

#include "miscadmin.h"
#include "port/pg_bitutils.h"
#include "storage/shmem.h"

#define ALL_RINGS_BYTES (16 << 20) /* exceeded only if the rings have their minimum size */
#define RING_BYTES_MIN (8 << 10)
#define RING_BYTES_MAX (64 << 10)
#define RESERVE_DIVISOR 4
#define LINK_COUNTER_BITS 40 /* of an ID; the node's incarnation is in the others */

StaticAssertDecl(LINK_PIECE_BYTES + (LINKS_PER_PROCESS_MAX + 1) * sizeof(LinkRecord) <=
					 RING_BYTES_MIN,
				 "a ring must hold a piece and a LINK_CLOSE for every link");

LinkShared *link_shared = NULL;

static LinkRing *rings;				  /* two for each port */
static pg_atomic_uint32 *written_map; /* one bit for each port */
static char *ring_memory;
static uint32 ring_bytes;

static uint32 choose_ring_bytes(void)
{
	uint32 share = ALL_RINGS_BYTES / (2 * (uint32) MaxBackends);

	return pg_prevpower2_32(Min(Max(share, RING_BYTES_MIN), RING_BYTES_MAX));
}

static int map_words(void)
{
	return (MaxBackends + 31) / 32;
}

Size link_shmem_size(void)
{
	return offsetof(LinkShared, branches) + worker_slots_branches_max() * sizeof(BranchSlot) +
		   2 * sizeof(LinkRing) * MaxBackends + map_words() * sizeof(pg_atomic_uint32);
}

Size link_rings_size(void)
{
	return mul_size(2 * (Size) MaxBackends, choose_ring_bytes());
}

void link_shmem_init(void *at, bool found)
{
	bool rings_found;

	link_shared = at;
	rings = (LinkRing *) &link_shared->branches[worker_slots_branches_max()];
	written_map = (pg_atomic_uint32 *) &rings[2 * (Size) MaxBackends];
	ring_bytes = choose_ring_bytes();
	/* A separate allocation is not zeroed, so its pages take no memory until they are used. */
	ring_memory = ShmemInitStruct("nodedb links", link_rings_size(), &rings_found);
	if (found)
		return;
	pg_atomic_init_u64(&link_shared->links_opened, 0);
	pg_atomic_init_u64(&link_shared->requests, 0);
	pg_atomic_init_u64(&link_shared->relayed_requests, 0);
	pg_atomic_init_u32(&link_shared->open_branches, 0);
	pg_atomic_init_u32(&link_shared->links_wait, 0);
	pg_atomic_init_u32(&link_shared->pool_changed, 0);
	pg_atomic_init_u32(&link_shared->any_written, 0);
	for (int i = 0; i < 2 * MaxBackends; i++)
	{
		pg_atomic_init_u32(&rings[i].written, 0);
		pg_atomic_init_u32(&rings[i].read, 0);
		pg_atomic_init_u32(&rings[i].writer_waits, 0);
	}
	for (int i = 0; i < map_words(); i++)
		pg_atomic_init_u32(&written_map[i], 0);
}

uint64 link_new_id(void)
{
	return ((uint64) nodedb_shared->incarnation << LINK_COUNTER_BITS) +
		   pg_atomic_add_fetch_u64(&link_shared->links_opened, 1);
}

/*
 * A drained node still serves, and so does one that lacks a majority in some group. After a refusal,
 * the coordinator tries another replica. A stuck node would make it wait for entries that the node
 * does not apply, although another replica has them.
 */
bool link_can_serve(void)
{
	return worker_slots_branches_max() > 0 &&
		   pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_RUNNING &&
		   pg_atomic_read_u32(&nodedb_shared->caught_up) != 0 && !stuck_now() &&
		   pg_atomic_read_u32(&nodedb_health->removed) == 0;
}

int link_reserved_branches(void)
{
	return Min(Max((int) nodedb_shared->n_members - 2, 0),
			   worker_slots_branches_max() / RESERVE_DIVISOR);
}

bool link_admit(uint32 other_branches)
{
	int size = worker_slots_branches_max();
	int64 reserve = link_reserved_branches();
	uint32 open = pg_atomic_read_u32(&link_shared->open_branches);

	while (size - (int64) open > Max(reserve - other_branches, 0))
		if (pg_atomic_compare_exchange_u32(&link_shared->open_branches, &open, open + 1))
			return true;
	return false;
}

static BranchSlot *find_branch(int pid)
{
	for (int i = 0; pid != 0 && i < worker_slots_branches_max(); i++)
		if (pg_atomic_read_u32(&link_shared->branches[i].pid) == (uint32) pid)
			return &link_shared->branches[i];
	return NULL;
}

bool link_is_branch(int pid)
{
	return find_branch(pid) != NULL;
}

bool link_find_coordinator(int branch_pid, NdNodeId *node, int *coordinator_pid)
{
	BranchSlot *slot =
		pg_atomic_read_u32(&link_shared->open_branches) != 0 ? find_branch(branch_pid) : NULL;
	uint32 assigned;

	if (slot == NULL)
		return false;
	assigned = pg_atomic_read_u32(&slot->assigned);
	pg_read_barrier();
	*node = slot->node;
	*coordinator_pid = slot->coordinator_pid;
	pg_read_barrier();
	return pg_atomic_read_u32(&slot->ended) + 1 == assigned;
}

static LinkRing *ring_of(int port, LinkDirection direction)
{
	return &rings[2 * (Size) port + direction];
}

static void copy_to_ring(const LinkRing *ring, uint32 position, const void *from, uint32 len)
{
	char *bytes = ring_memory + (Size) (ring - rings) * ring_bytes;
	uint32 offset = position % ring_bytes;
	uint32 first = Min(len, ring_bytes - offset);

	memcpy(bytes + offset, from, first);
	memcpy(bytes, (const char *) from + first, len - first);
}

static void copy_from_ring(const LinkRing *ring, uint32 position, void *to, uint32 len)
{
	const char *bytes = ring_memory + (Size) (ring - rings) * ring_bytes;
	uint32 offset = position % ring_bytes;
	uint32 first = Min(len, ring_bytes - offset);

	memcpy(to, bytes + offset, first);
	memcpy((char *) to + first, bytes, len - first);
}

static Size free_bytes(LinkRing *ring)
{
	return ring_bytes - (pg_atomic_read_u32(&ring->written) - pg_atomic_read_u32(&ring->read));
}

bool link_port_write(int port, LinkDirection direction, const LinkRecord *record,
					 const void *payload, Size reserve)
{
	LinkRing *ring = ring_of(port, direction);
	uint32 position = pg_atomic_read_u32(&ring->written);
	uint32 size = sizeof(*record) + record->len;

	if (free_bytes(ring) < size + reserve)
	{
		(void) pg_atomic_exchange_u32(&ring->writer_waits, 1);
		if (free_bytes(ring) < size + reserve)
			return false;
	}
	pg_memory_barrier();
	copy_to_ring(ring, position, record, sizeof(*record));
	if (record->len > 0)
		copy_to_ring(ring, position + sizeof(*record), payload, record->len);
	pg_write_barrier();
	pg_atomic_write_u32(&ring->written, position + size);
	return true;
}

bool link_port_peek(int port, LinkDirection direction, LinkRecord *record)
{
	LinkRing *ring = ring_of(port, direction);
	uint32 position = pg_atomic_read_u32(&ring->read);

	if (position == pg_atomic_read_u32(&ring->written))
		return false;
	pg_read_barrier();
	copy_from_ring(ring, position, record, sizeof(*record));
	return true;
}

void link_port_read(int port, LinkDirection direction, const LinkRecord *record, void *payload)
{
	LinkRing *ring = ring_of(port, direction);

	if (payload != NULL)
		copy_from_ring(ring, pg_atomic_read_u32(&ring->read) + sizeof(*record), payload,
					   record->len);
	(void) pg_atomic_fetch_add_u32(&ring->read, (int32) sizeof(*record) + record->len);
	/* Waking the writer only for an empty ring lets it write many records at once. */
	if (pg_atomic_read_u32(&ring->writer_waits) == 0 || free_bytes(ring) < ring_bytes)
		return;
	pg_atomic_write_u32(&ring->writer_waits, 0);
	if (direction == LINK_IN)
		nodedb_wake(&nodedb_shared->raft_latch);
	else
		SetLatch(&ProcGlobal->allProcs[port].procLatch);
}

void link_port_wake_reader(int port, LinkDirection direction)
{
	if (direction == LINK_IN)
	{
		SetLatch(&ProcGlobal->allProcs[port].procLatch);
		return;
	}
	(void) pg_atomic_fetch_or_u32(&written_map[port / 32], (uint32) 1 << (port % 32));
	pg_atomic_write_u32(&link_shared->any_written, 1);
	nodedb_wake(&nodedb_shared->raft_latch);
}

void link_port_visit_written(void (*visit)(int port))
{
	if (pg_atomic_read_u32(&link_shared->any_written) == 0)
		return;
	(void) pg_atomic_exchange_u32(&link_shared->any_written, 0);
	for (int i = 0; i < map_words(); i++)
	{
		uint32 bits = pg_atomic_read_u32(&written_map[i]);

		if (bits != 0)
			bits = pg_atomic_exchange_u32(&written_map[i], 0);
		for (; bits != 0; bits &= bits - 1)
			visit(32 * i + pg_rightmost_one_pos32(bits));
	}
}
