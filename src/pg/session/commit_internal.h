/*
 * commit_internal.h: what commit.c and commit_several.c share: requests of the transaction that is being committed.
 */
#ifndef NODEDB_COMMIT_INTERNAL_H
#define NODEDB_COMMIT_INTERNAL_H

#include "commit.h"

#include "shmem.h"
#include "capture/parts.h"

#define CHUNK_BYTES (1024 * 1024)

/* ---- commit.c ---- */

extern TxnId commit_txn_id(void);
/* Which part of the group's log this transaction has surely seen (invariant 1 of commit.c). */
extern uint64 commit_base(NdGroupId group);
/*
 * Put a piece of the body into the group's log, as its number'th; returns its index. head: bytes of the body; then len bytes of the captured one from offset on.
 * base: of the group, sampled before the first of them.
 */
extern uint64 commit_chunk(NdGroupId group, uint32 number, uint64 base, const char *head, Size head_len, uint64 offset, Size len);
/* The same without waiting. Returns the number of the request, whose answer comes into the slot. */
extern uint64 commit_submit_chunk(NdGroupId group, uint32 number, uint64 base, const char *head, Size head_len, uint64 offset, Size len);
extern bool commit_owns_reservation(NdGroupId group);
/* Cancel the ID and continue under a new one. Returns false if the client knows the ID, or if it has a reservation. */
extern bool commit_renew_id(void);
/* Before the proposal: a base from the time of the first early chunk may be too old to prove an unknown outcome. */
extern void commit_refresh_id_base(NdGroupId group);
/*
 * Submit the TXN, or for ND_GROUP_SEQUENCER the REQUEST, and await the answer. From here on errors are 40003. Frees header.
 */
extern SlotState commit_submit(EntryKind kind, NdGroupId group, NdBuf *header, uint64 offset, Size len);
/* Where the SERIALIZABLE transaction's reads of the group are judged from; ereports when that is not known. */
extern uint64 commit_read_base(NdGroupId group);
/* Initialize `entry` with the part's TXN, without its body. Sets entry->failed if memory is lacking. */
extern void commit_encode_part(NdBuf *entry, const TxnPart *part, uint64 read_base, const EntryLocks *locks, const uint64 *chunks, uint32 n_chunks);
extern void commit_check(NdBuf *buf);

/* ---- commit_tables.c ---- */

/* Whether the verdict is about a table's key alone. If so, the next proposal reserves the tables. */
extern bool commit_tables_refused(const TxnPart *parts, uint32 n, const Verdict *verdict);
/* Just before a proposal. `large`: its chunks would have to be sent again after a refusal. */
extern void commit_reserve_tables(const TxnPart *parts, uint32 n, bool large);
extern void commit_tables_forget(void);

/* ---- commit_several.c ---- */

/* Raises an error if the request would be too large. May escalate the parts' keys, which makes the parts again. */
extern void commit_several_check(TxnPart **parts, uint32 *n);
/* The way of a transaction over several groups, as far as the answer to its request. */
extern SlotState commit_several(TxnPart **parts, uint32 *n);
/* The REQUEST of a fence: a part without keys in every data group. */
extern void commit_several_fence(TxnId id, NdBuf *request);

#endif
