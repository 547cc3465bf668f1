/*
 * request_buffer.c: finds shared memory for a request (request_buffer.h).
 *
 * A small request fits in its slot. A larger one borrows blocks from a pool of fixed size. The pool
 * can be small because the raft worker copies each request, and returns its blocks, in its next
 * loop iteration. A request that finds no room there gets a dynamic shared memory segment, which
 * costs both processes several system calls and page faults.
 *
 * Invariants:
 * 1. A block's bit is set exactly while one slot's loan includes the block.
 * 2. Only the buffer's owner changes a slot's loan. The raft worker returns the loan of every
 *    request that it dequeues, and the backend returns one that it could not enqueue.
 * 3. A backend has at most one segment, which is no larger than its largest request and is freed
 *    when the transaction ends. PostgreSQL has several segment slots for each backend.
 */
#include "request_buffer.h"

#include "miscadmin.h"
#include "port/pg_bitutils.h"
#include "storage/shmem.h"

#define BLOCK_BYTES ((Size) 32 * 1024)
#define ARENA_BLOCKS 64 /* one bit for each in a word; a loan lies within one arena */
#define ARENAS 4

typedef struct Loan
{
	uint64 blocks; /* consecutive bits; 0: there is no loan */
	uint32 arena;
} Loan;

typedef struct Pool
{
	pg_atomic_uint64 used[ARENAS];
	Loan loans[FLEXIBLE_ARRAY_MEMBER]; /* numbered like nodedb_slots */
} Pool;

static Pool *pool;
static char *pool_bytes;
static dsm_segment *segment;
static NodedbSlot *borrower; /* this backend's slot, if the transaction has taken a loan */

Size request_buffer_shmem_size(void)
{
	return add_size(offsetof(Pool, loans), mul_size(MaxBackends, sizeof(Loan)));
}

Size request_buffer_pool_size(void)
{
	return BLOCK_BYTES * ARENA_BLOCKS * ARENAS;
}

void request_buffer_shmem_init(void *at, bool found)
{
	bool bytes_found;

	pool = at;
	/* A separate allocation is not zeroed, so its pages take no memory until they are used. */
	pool_bytes = ShmemInitStruct("nodedb requests", request_buffer_pool_size(), &bytes_found);
	for (int i = 0; !found && i < ARENAS; i++)
		pg_atomic_init_u64(&pool->used[i], 0);
}

static Loan *loan_of(const NodedbSlot *slot)
{
	return &pool->loans[slot - nodedb_slots];
}

static char *loan_bytes(const Loan *loan)
{
	Size block = (Size) loan->arena * ARENA_BLOCKS + (Size) pg_rightmost_one_pos64(loan->blocks);

	return pool_bytes + block * BLOCK_BYTES;
}

/* Returns the bits of the lowest run of `count` free blocks, now marked as used, or 0. */
static uint64 take_blocks(pg_atomic_uint64 *arena, Size count)
{
	uint64 run = PG_UINT64_MAX >> (ARENA_BLOCKS - count);
	uint64 used = pg_atomic_read_u64(arena);

	for (Size first = 0; first + count <= ARENA_BLOCKS; first++, run <<= 1)
		while ((used & run) == 0)
			if (pg_atomic_compare_exchange_u64(arena, &used, used | run))
				return run;
	return 0;
}

static bool borrow_blocks(Loan *loan, Size length)
{
	Size count = (length + BLOCK_BYTES - 1) / BLOCK_BYTES;

	for (uint32 arena = 0; count <= ARENA_BLOCKS && arena < ARENAS; arena++)
	{
		*loan = (Loan){.blocks = take_blocks(&pool->used[arena], count), .arena = arena};
		if (loan->blocks != 0)
			return true;
	}
	return false;
}

static void free_segment(void)
{
	if (segment != NULL)
		dsm_detach(segment);
	segment = NULL;
}

char *request_buffer_reserve(NodedbSlot *slot, Size length)
{
	Assert(pg_atomic_read_u32(&slot->queued) == 0);
	pg_read_barrier();
	request_buffer_release(slot);
	slot->segment = DSM_HANDLE_INVALID;
	if (length <= SLOT_INLINE_BYTES)
		return slot->bytes;
	if (borrow_blocks(loan_of(slot), length))
	{
		borrower = slot;
		return loan_bytes(loan_of(slot));
	}
	if (segment == NULL || dsm_segment_map_length(segment) < length)
	{
		free_segment();
		segment = dsm_create(length, 0);
		/* The current resource owner may be a portal's or a subtransaction's. */
		dsm_pin_mapping(segment);
	}
	slot->segment = dsm_segment_handle(segment);
	return dsm_segment_address(segment);
}

void request_buffer_end_transaction(void)
{
	if (borrower != NULL && pg_atomic_read_u32(&borrower->queued) == 0)
	{
		pg_read_barrier();
		request_buffer_release(borrower);
	}
	borrower = NULL;
	free_segment();
}

const char *request_buffer_bytes(const NodedbSlot *slot)
{
	if (slot->segment != DSM_HANDLE_INVALID)
		return NULL;
	return loan_of(slot)->blocks != 0 ? loan_bytes(loan_of(slot)) : slot->bytes;
}

void request_buffer_release(const NodedbSlot *slot)
{
	Loan *loan = loan_of(slot);

	if (loan->blocks == 0)
		return;
	pg_atomic_fetch_and_u64(&pool->used[loan->arena], ~loan->blocks);
	loan->blocks = 0;
}
