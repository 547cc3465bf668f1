/*
 * early_chunks.h: what a backend (session/commit_chunks.c) and the raft worker
 * (raft_worker/own_chunks.c) share about the early chunks of the backend's transaction.
 *
 *   any                       -> OPEN       backend, before it submits the first early chunk
 *   OPEN                      -> CLAIMED    backend: its TXN will name the chunks
 *   OPEN                      -> ABANDONED  either process: the raft worker is to withdraw them
 *   OPEN, CLAIMED, ABANDONED  -> CLOSED     raft worker: the certifier no longer keeps them
 *   any                       -> NONE       backend: the raft worker has nothing more to do
 *
 * Invariant: the raft worker proposes a withdrawal only in state ABANDONED, after it has set
 * first_index. So claimed chunks are never withdrawn.
 */
#ifndef NODEDB_EARLY_CHUNKS_H
#define NODEDB_EARLY_CHUNKS_H

#include "nodedb.h"

#include "datatype/timestamp.h"
#include "storage/spin.h"

typedef enum EarlyState
{
	EARLY_NONE = 0,
	EARLY_OPEN,
	EARLY_CLAIMED,
	EARLY_ABANDONED,
	EARLY_CLOSED
} EarlyState;

/* `lock` protects all fields. */
typedef struct EarlyChunks
{
	slock_t lock;
	EarlyState state;
	uint64 counter;			 /* backend: of the transaction ID */
	uint64 first_index;		 /* raft worker: of the first chunk; 0 until it is delivered */
	uint64 closed_index;	 /* raft worker, with CLOSED: of the entry that ended the chunks */
	TimestampTz progress_at; /* raft worker: when another node last reported progress */
} EarlyChunks;

extern EarlyChunks *early_chunks; /* by slot number */

extern Size early_chunks_shmem_size(void);
extern void early_chunks_shmem_init(void *at, bool found);

/* Returns a consistent copy. */
extern EarlyChunks early_chunks_read(uint32 slot);
/* Changes the state if it is `from` and belongs to this transaction. Returns whether it did. */
extern bool early_chunks_change(uint32 slot, uint64 counter, EarlyState from, EarlyState to);

#endif
