/*
 * commit_chunks.h: sends a large write set to the log in chunks, starting while the transaction is
 * still running.
 */
#ifndef NODEDB_COMMIT_CHUNKS_H
#define NODEDB_COMMIT_CHUNKS_H

#include "nodedb.h"

/* Call this before each row change. Sends an early chunk if one is due, without waiting for it. */
extern void commit_chunks_continue(void);
/*
 * Sends the whole write set so far as early chunks, because the command that was just recorded will
 * run for a long time. Waits until the chunks are in the log.
 */
extern void commit_chunks_flush(void);
/* Waits for the early chunk that occupies the backend's slot, if there is one. */
extern void commit_chunks_settle(void);

/*
 * At the commit of a transaction in one data group: sends what its TXN will not carry. Returns the
 * indexes of all *count chunks in a palloc'd array, and their total length in *sent_bytes. This can
 * change the transaction's ID, if nothing depends on that ID.
 */
extern uint64 *commit_chunks_finish(NdGroupId group, uint32 *count, uint64 *sent_bytes);
/* At any other commit: makes sure that no early chunk interferes. This can change the ID too. */
extern void commit_chunks_discard(void);

/* These three raise no error. Call the last two before the cluster locks are released. */
extern void commit_chunks_forget_id(void);
extern void commit_chunks_abort_subtransaction(void);
extern void commit_chunks_end_transaction(void);

#endif
