/*
 * commit_remote.h: the steps of a commit that concern parts in remote groups.
 */
#ifndef NODEDB_COMMIT_REMOTE_H
#define NODEDB_COMMIT_REMOTE_H

#include "capture/parts.h"

/* Whether the transaction has a branch on any node. */
extern bool commit_remote_has_branches(void);
/* commit_base() of a remote group. */
extern uint64 commit_remote_base(NdGroupId group);
/* The number of void decisions that a part honors (voided.h). Call it after commit_base(). */
extern uint32 commit_honoured_strikes(NdGroupId group);
/* The transaction's reservation in a remote group has been granted at `index`. */
extern void commit_remote_reserved(NdGroupId group, uint64 index);

/* Fix the bases of the remote parts and end the branches. Call it before anything is sent. */
extern void commit_remote_prepare(const TxnPart *parts, uint32 n);
/* Whether this group's base is final, so that a conflict in it would only repeat. */
extern bool commit_remote_base_is_final(NdGroupId group);

/* The transaction is committed in the cluster. `index` is that of the TXN if it has one part. */
extern void commit_remote_granted(const TxnPart *parts, uint32 n, uint64 index);
/* Call this in the commit callback, before cluster locks are released. Raises no error. */
extern void commit_remote_done(TxnId id);
extern void commit_remote_forget(void);

#endif
