/*
 * request_buffer.h: the shared memory that carries a request's bytes from a backend to the raft
 * worker. The buffer belongs to the raft worker while the slot is `queued`, and to the slot's
 * backend at all other times.
 */
#ifndef NODEDB_REQUEST_BUFFER_H
#define NODEDB_REQUEST_BUFFER_H

#include "shmem.h"

extern Size request_buffer_shmem_size(void);
extern Size request_buffer_pool_size(void);
extern void request_buffer_shmem_init(void *at, bool found);

/*
 * Backend: returns room for the slot's next request, which replaces the previous one. Raises an
 * error only if `length` is above SLOT_INLINE_BYTES and no shared memory is left.
 */
extern char *request_buffer_reserve(NodedbSlot *slot, Size length);

/* Backend: frees what the transaction has used. A request that is still queued may be lost. */
extern void request_buffer_end_transaction(void);

/* Raft worker: the request's bytes, or NULL if they are in the segment that the slot names. */
extern const char *request_buffer_bytes(const NodedbSlot *slot);

/* Raft worker: it is done with the bytes. Call it before the slot's `queued` is cleared. */
extern void request_buffer_release(const NodedbSlot *slot);

#endif
