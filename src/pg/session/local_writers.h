/*
 * local_writers.h: the order in which transactions have committed changes to node-local tables.
 *
 * A materialized cluster snapshot hides some committed transactions. If one of them has updated a
 * node-local row and a visible one has updated that row again, the row appears twice. So the
 * snapshot must also hide every later writer of such tables (materialize.c).
 *
 * Invariants:
 * 1. While this node holds a cluster snapshot, a writer is recorded after its last change and before
 *    it is visible. A writer that depends on another one is therefore recorded after it.
 * 2. A writer with a ticket is recorded in its turn.
 */
#ifndef NODEDB_LOCAL_WRITERS_H
#define NODEDB_LOCAL_WRITERS_H

#include "nodedb.h"

typedef struct LocalWriter
{
	uint64 turn; /* the turnstile when it was recorded */
	TransactionId xid;
	bool has_subxacts;
} LocalWriter;

extern Size local_writers_shmem_size(void);
extern void local_writers_shmem_init(void *at, bool found);

/* The committing transaction has changed a node-local table that other sessions can read. */
extern void local_writers_note_change(void);

/* Copy the records from this turn on, in order. Returns NULL if some have been overwritten. */
extern LocalWriter *local_writers_since(uint64 turn, uint32 *count);

#endif
