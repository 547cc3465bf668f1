/*
 * commit.h: the callbacks of commit.c, called by session.c in the order of a transaction's life.
 */
#ifndef NODEDB_COMMIT_H
#define NODEDB_COMMIT_H

#include "core/certifier/certifier.h"
#include "session.h"
#include "access/xact.h"

extern void commit_pre_commit(bool used_temporary);	/* XACT_EVENT_PRE_COMMIT: may raise */
extern void commit_done(void);			/* XACT_EVENT_COMMIT: after visibility, before locks are released; never raises */
extern void commit_prepared(void);		/* XACT_EVENT_PREPARE */
extern void commit_aborted(void);		/* XACT_EVENT_ABORT: never raises */
extern void commit_subxact(SubXactEvent event);	/* never raises */
extern uint64 commit_reserving(void);	/* what the transaction has reserved stands as long as this is the same; 0: nothing */
extern bool commit_outcome_open(void);	/* proposed, no definite answer yet */

/* What a reservation does if its keys are busy. The last two need a cluster that runs 0.7. */
typedef enum ReserveWait
{
	RESERVE_NO_WAIT,
	RESERVE_WAIT_UNLESS_OWNER,	/* it is refused if the transaction has keys in the group */
	RESERVE_WAIT,
	RESERVE_WAIT_YIELDING		/* once a second, it lets the later requests pass */
} ReserveWait;

/* session_reserve() with more ways to wait. */
extern bool commit_reserve(NdGroupId group, EntryKey *keys, uint32 n, ReserveWait wait);

/* Text of this transaction's id, palloc'd: node.incarnation.counter, and .base for each data group. Gives it one if it has none. */
extern char *commit_transaction_id(void);
/*
 * What became of the transaction `id` in this group? Puts a CANCEL of it into its log: the first of that and the TXN or MARKER there wins, so afterwards the answer
 * stands, for this group. base: of the group, applied before the id's TXN can have been proposed. False: no majority within nodedb.commit_timeout.
 */
extern bool commit_ask_outcome(TxnId id, NdGroupId group, uint64 base, Verdict *verdict);

/*
 * A fence (read_fence.c): a transaction of its own, with a part in every data group, that changes nothing. Its ticket is this backend's until commit_fence_leave(), then the
 * applier's, like that of a transaction whose backend is gone.
 */
typedef enum FenceState
{
	FENCE_OPEN,
	FENCE_TURN,					/* at the turnstile: what this node shows is what stands before the fence, in all groups */
	FENCE_DEMOTED				/* the applier needs a lock of ours first */
} FenceState;

extern void commit_fence_propose(void);
extern FenceState commit_fence_state(void);	/* ereports when there is none: refused, or no majority */
extern bool commit_fence_leave(void);	/* there was one */

/*
 * Advisory locks of this session (src/pg/advisory), which commit.c asks and tells. NULL: the module is not there.
 */
typedef struct CommitLocks
{
	bool		(*under) (EntryLocks *locks);	/* what is about to be proposed is made under these; palloc'd. false: under none */
	void		(*alone) (void);	/* pre-commit of a transaction that proposes nothing: its own locks end. May raise an error */
	void		(*committed) (void);	/* nothing below raises one */
	void		(*aborted) (void);	/* what was under way is abandoned */
	bool		(*of_transaction) (void);	/* has it locks that end with it? */
} CommitLocks;

extern const CommitLocks *commit_locks;

/* For requests under another id than the transaction's. */
extern TxnId commit_new_id(void);
extern void commit_ask(EntryKind kind, NdGroupId group, NdBuf *request);	/* the answer comes into the slot. Frees the request */
extern bool commit_ask_in_abort(EntryKind kind, NdGroupId group, NdBuf *request);	/* waits briefly, and raises no error. True: granted. Frees the request */
extern void commit_tell(NdGroupId group, NdBuf *request);	/* nobody waits, nothing raises an error: it is proposed until it is in the log. Likewise */
extern void commit_raise_failed(NdStatus reason);	/* without effect, as nodedb.commit_timeout was over, for instance */

/* Raise an error if some member cannot read this database's entries. */
extern void commit_check_database(void);
/* Begin an entry with the prefix that names this database. */
extern void commit_name_database(NdBuf *entry);

#endif
