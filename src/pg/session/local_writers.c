/*
 * local_writers.c: a ring of the latest writers of node-local tables (local_writers.h).
 *
 * A backend reads it right after it has taken its cluster snapshot, so the ring can be small.
 */
#include "local_writers.h"

#include "capture/writeset.h"
#include "shmem.h"
#include "state/replica/snapshot_history.h"
#include "transaction_end.h"
#include "util/process_mode.h"

#include "access/xact.h"
#include "storage/spin.h"

#define WRITERS_MAX 4096

typedef struct WriterRing
{
	slock_t lock; /* protects the rest; readers hold it only to read `head` */
	uint64 head;  /* the number of records ever written */
	LocalWriter writers[WRITERS_MAX];
} WriterRing;

static WriterRing *ring;
static bool has_changed;

Size local_writers_shmem_size(void)
{
	return sizeof(WriterRing);
}

void local_writers_shmem_init(void *at, bool found)
{
	ring = at;
	if (found)
		return;
	SpinLockInit(&ring->lock);
	ring->head = 0;
}

void local_writers_note_change(void)
{
	has_changed = true;
}

static void record_writer(void)
{
	LocalWriter writer = {.xid = GetTopTransactionIdIfAny()};
	TransactionId *children;

	writer.has_subxacts = xactGetCommittedChildren(&children) > 0;
	SpinLockAcquire(&ring->lock);
	writer.turn = pg_atomic_read_u64(&nodedb_shared->turn);
	ring->writers[ring->head++ % WRITERS_MAX] = writer;
	SpinLockRelease(&ring->lock);
}

/* Only a transaction that changes replicated tables is sure to report its other changes. */
void local_writers_at_xact(XactEvent event)
{
	if ((event == XACT_EVENT_PRE_COMMIT || event == XACT_EVENT_PRE_PREPARE) && ring != NULL &&
		snapshot_history_oldest_hold() != 0 && !apply_active &&
		TransactionIdIsValid(GetTopTransactionIdIfAny()) && (has_changed || !writeset_has_ops()))
		record_writer();
	has_changed = false;
}

static uint64 read_head(void)
{
	uint64 head;

	SpinLockAcquire(&ring->lock);
	head = ring->head;
	SpinLockRelease(&ring->lock);
	return head;
}

LocalWriter *local_writers_since(uint64 turn, uint32 *count)
{
	uint64 end = read_head();
	uint64 start = end;
	LocalWriter *copy;

	while (start > 0 && end - start < WRITERS_MAX &&
		   ring->writers[(start - 1) % WRITERS_MAX].turn >= turn)
		start--;
	*count = (uint32) (end - start);
	copy = palloc(sizeof(LocalWriter) * (*count + 1));
	for (uint32 i = 0; i < *count; i++)
		copy[i] = ring->writers[(start + i) % WRITERS_MAX];
	/* The record before the first one proves that none is missing. */
	if (read_head() - (start > 0 ? start - 1 : 0) <= WRITERS_MAX)
		return copy;
	pfree(copy);
	return NULL;
}
