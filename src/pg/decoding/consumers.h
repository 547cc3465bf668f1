/*
 * consumers.h: which process reads a cluster-wide slot, and what it has confirmed.
 *
 * A confirmation is first recorded in its node's shared memory. The slot sync worker writes it into
 * the slot's row soon afterwards. A consumer that begins asks the other nodes meanwhile.
 *
 * An SQL function consumes at once, as in PostgreSQL, but at first only *tentatively*. Its
 * transaction may store the changes, and a commit can fail here for more reasons than on one server.
 *
 * Invariants:
 * 1. Among nodes that reach each other, a slot has one consumer at a time, which continues exactly
 *    after the last confirmation. Each registers before it asks, and confirms before it leaves.
 * 2. A node that does not answer is ignored. The consumer then gets changes again, and misses none.
 * 3. A tentative confirmation is never published. It is undone if its node fails, or if its
 *    transaction has written and aborts.
 * 4. A transaction that has written remains the consumer until it ends, because the next consumer's
 *    confirmation would cover its own. One that has only read does not, because it may never end.
 */
#ifndef NODEDB_DECODING_CONSUMERS_H
#define NODEDB_DECODING_CONSUMERS_H

#include "nodedb.h"

#include "slots.h"
#include "state/member/mailbox.h"

typedef struct Confirmation
{
	uint64 entry; /* the consumer has everything up to this one */
	uint64 sent;  /* the last entry from which it was sent changes */
} Confirmation;

extern Size consumers_shmem_size(void);
extern void consumers_shmem_init(void *at, bool found);

/* Acquire a local slot. This waits for the slot sync worker, but raises 55006 for a consumer. */
extern void consumers_acquire_slot(const char *name);
/*
 * Become the consumer of the acquired slot, until it is released. Returns the last entry that was
 * confirmed on any node, even tentatively. Raises 55006 if the slot has another consumer. A caller
 * that only peeks passes false, and is not affected by invariant 4.
 */
extern uint64 consumers_begin(const ClusterSlot *slot, bool consumes);
/* Record a confirmation. This does nothing if the acquired slot is node-local. */
extern void consumers_confirm(Confirmation confirmation);
/* The same for an SQL function. A tentative one becomes final when the transaction ends. */
extern void consumers_confirm_in_sql(Confirmation confirmation, bool is_tentative);
/*
 * The highest final confirmation on this node since the server started, or zeros. The slot sync
 * worker that calls this is woken by the next one from an SQL function.
 */
extern Confirmation consumers_confirmed(const char *name, uint64 made);

/*
 * Serves CALL_SLOT_CONSUMER. The request is the slot's `made` as a u64, `consumes` as a u8, and the
 * slot's name. The reply is the last confirmed entry, even if tentative, as a u64, and the
 * consumer's process ID or 0 as a u32.
 */
extern CallStatus consumers_serve(CallRequest *request, NdBuf *reply);

#endif
