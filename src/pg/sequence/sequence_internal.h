/*
 * sequence_internal.h: what the files of sequence/ share: a sequence's facts, a lease, the table of leases, the cluster's row.
 */
#ifndef NODEDB_SEQUENCE_INTERNAL_H
#define NODEDB_SEQUENCE_INTERNAL_H

#include "state/commit/sequence_holder.h"
#include "locks/drawn.h"
#include "sequence.h"

#include "access/xact.h"
#include "nodes/parsenodes.h"
#include "nodes/plannodes.h"
#include "utils/queryenvironment.h"
#include "utils/timestamp.h"

#define BLOCK_GROWTH 1000		/* the largest lease, as a multiple of nodedb.sequence_block */

/* Take the next value; false: the lease is empty. */
static inline bool
lease_draw(Lease *lease, int64 *value)
{
	if (lease->left == 0)
		return false;
	*value = lease->next;
	/* The value after the last one could overflow. */
	if (--lease->left > 0)
		lease->next += lease->increment;
	return true;
}

/* The last value of a lease that is not empty. */
static inline int64
lease_last(const Lease *lease)
{
	return (int64) (lease->next + (int128) (lease->left - 1) * lease->increment);
}

/* Does the new lease begin where the old one ends? */
static inline bool
lease_continues(const Lease *old, const Lease *new)
{
	return old->left > 0 && old->generation == new->generation && old->increment == new->increment &&
		old->next + (int128) old->left * old->increment == new->next;
}

/* The values that the running statement has received from the holder (ordered.c). */
typedef struct Batch
{
	SequenceName sequence;
	Lease		values;
	uint64		size;			/* how many there were at first */
	HolderReceipt receipt;
	TimestampTz received_at;
	uint64		lookups;		/* SequenceInfo.lookups at that time */
	uint64		used;			/* values that the statement has drawn recently */
	bool		listed;			/* in the list of sequences that the statement has drawn from */
	struct SequenceInfo *next;	/* in that list */
	bool		is_locked;		/* the transaction has locked the values, so it keeps them however old they get */
} Batch;

/* A lease, or the end of all leases, that takes effect when its transaction commits (staged.c). */
typedef struct Staged
{
	struct Staged *outer;
	Oid			sequence;
	SequenceName name;
	int			level;
	Lease		lease;
	uint64		term;			/* not 0: the lease is for the holder of this term */
	bool		gives_back;		/* the unused values return to the row before the commit */
} Staged;

/* ---- info.c: what the catalogs say of a sequence, cached per session ---- */
typedef struct SequenceInfo
{
	Oid			oid;			/* hash key */
	bool		valid;
	Oid			owner_table;	/* InvalidOid: owned by no column */
	bool		replicated;		/* its values are the cluster's */
	bool		is_locked;		/* by this transaction, against the lease worker */
	bool		mine;			/* made, altered, moved or restarted by this transaction: its row may be locked by it */
	char		schema[NAMEDATALEN];
	char		name[NAMEDATALEN];
	int64		start;
	int64		increment;
	int64		min;
	int64		max;
	int64		cache;
	bool		cycle;
	uint64		index;			/* watermark of HOLDER_GROUP that covers these facts */
	uint64		lookups;		/* how often they were read from the catalogs */
	Batch		batch;

	/* what currval() answers: survives invalidations */
	bool		drawn;
	int64		last;

	/* These survive invalidations too. */
	bool		awaits_column;	/* ALTER TABLE is adding its column, and fills that from the local sequence */
	LocalTransactionId mine_in; /* the last transaction in which `mine` was true */
	LocalTransactionId read_in; /* the last one that called direct_before_read() */
	SequencePosition before_read;	/* what PostgreSQL's currval() returned then */
} SequenceInfo;

/* NULL: no such sequence. The pointer lasts as long as the session; its facts until the next invalidation. */
extern SequenceInfo *info_get(Oid sequence);
/* Whether another transaction has a lock that can hold up a lease. The session should wait for that lock, where deadlocks are found. */
extern bool info_is_being_changed(Oid sequence);
extern void info_end_of_transaction(void);
extern void info_note_schema_rename(void);	/* call it before the command runs */
extern void info_forget_drawn(void);	/* DISCARD SEQUENCES */
/* Are sequences of this database leased here and now? Not before there is a cluster, and not in the applier. */
extern bool sequences_active(void);

/* ---- table.c: the leases of this node, in shared memory ---- */
typedef enum AskKind
{
	ASK_LEASE = 0,
	ASK_SET,
	ASK_HOLD					/* a lease for the holder */
} AskKind;

/* What the worker is asked for. */
typedef struct Ask
{
	Oid			sequence;		/* not for ASK_HOLD */
	SequenceName name;			/* ASK_HOLD */
	uint64		term;			/* ASK_HOLD */
	uint64		number;
	AskKind		kind;
	int64		value;			/* ASK_SET */
	bool		called;
	uint64		block;			/* ASK_LEASE, ASK_HOLD: values wanted */
	TimestampTz asked_at;
} Ask;

extern Size table_shmem_size(void);
extern Size table_shmem_entries(void);
extern void table_shmem_init(void *at, bool found);
/* The size of a sequence's next lease, given the size and the time of its previous one. */
extern uint64 table_next_block(uint64 previous, TimestampTz leased_at);
extern uint64 table_block_max(void);
/* Has every session given up on a request of this age? Its database may have been dropped. */
extern bool table_ask_is_stale(TimestampTz asked_at);
/* `database` is a database ID (databases.h). */
extern void table_wake_worker(Oid database);
extern void table_drop_database(Oid database_oid);
extern bool table_draw(Oid sequence, int64 *value);
/* Ask the worker and wait; ereports what went wrong. After ASK_LEASE draw again: others may have been faster. */
extern void table_ask(Oid sequence, AskKind kind, int64 value, bool called);
/* COMMIT callbacks: never raise. Publishing replaces what was there, or adds to what it continues; no room means that the values are lost. */
extern void table_publish(Oid sequence, const Lease *lease);
extern void table_drop(Oid sequence);
extern void table_drop_other_generation(Oid sequence, int64 generation);
extern void table_rows_changed(Oid database);	/* local sequences should be brought up to date */
/* Worker. */
extern int	table_asks(Ask *asks, int max);	/* unanswered ones */
extern void table_answer(Oid sequence, uint64 number, int sqlstate, const char *message, const char *hint);
extern bool table_take_rows_changed(void);

/* ---- holder.c: the holder's leases, in shared memory ---- */
extern Size holder_shmem_size(void);
extern Size holder_shmem_entries(void);
extern void holder_shmem_init(void *at, bool found);
/* The name of a sequence in the current database. */
extern SequenceName holder_name(const char *schema, const char *name);
/* These three are for COMMIT callbacks and appliers, and raise no error. */
extern void holder_publish(const SequenceName *sequence, uint64 term, const Lease *lease);
extern void holder_forget(const SequenceName *sequence);
extern void holder_forget_all(Oid database, const char *schema);	/* schema NULL: all schemas */
/* HOLDER_RECLAIM from this node's memory, even if the node is no longer the holder. */
extern void holder_reclaim_here(const SequenceName *sequence, HolderReply *reply);
/* Worker. A published lease answers its request. `error` is NULL if the request has timed out. */
extern int	holder_asks(Ask *asks, int max);
extern void holder_fail(const Ask *ask, const ErrorData *error);

/* ---- relay.c: a backend's request to the holder ---- */
/* Returns false after nodedb.commit_timeout. */
extern bool relay_call(const HolderRequest *request, HolderReply *reply);

typedef enum DrawOutcome
{
	DRAW_ANSWERED,
	DRAW_TIMED_OUT,
	DRAW_MET_CHANGE /* see info_is_being_changed() */
} DrawOutcome;

extern DrawOutcome relay_draw(const HolderRequest *request, Oid sequence, DrawnLocks *locks,
							  HolderReply *reply);
/* Send a request once, without waiting. This raises no error. */
extern void relay_send(const HolderRequest *request);

/* ---- ordered.c: sequences whose values come from the holder ---- */
/* Can all nodes act as the holder? */
extern bool ordered_is_available(void);
extern bool ordered_applies(const SequenceInfo *info);
/* Returns false if the sequence has changed meanwhile. The caller then looks it up again. */
extern bool ordered_draw(SequenceInfo *info, int64 *value);
/* Wait until the holder has applied a setval() that this node has committed. */
extern void ordered_after_set(SequenceInfo *info);
/* Move the row back to the last value that was used, before this transaction continues from it. */
extern void ordered_reclaim(Oid oid, const char *schema, const char *name);
/* Returns false if the sequence has no row, so that the local sequence has the position. */
extern bool ordered_position(const SequenceInfo *info, SequencePosition *position);
/* Around a statement: enter, leave (also after an error), and then done if it has succeeded. */
extern void ordered_enter_statement(void);
extern void ordered_leave_statement(void);
extern void ordered_statement_done(void);

/* ---- names.c: names that stop meaning a sequence ---- */
/* A sequence, or a schema if `name` is empty, is being altered or dropped under this name. */
extern void names_note(Oid object, const char *schema, const char *name);
/* Could the holder know another sequence by this name, because of this transaction's commands? */
extern bool names_reused(Oid oid, const SequenceName *sequence);

/* ---- row.c: a sequence's row in nodedb.sequences, changed in the current transaction ---- */
extern Oid	row_table(void);	/* InvalidOid: the extension is older, or not here */
/* Lease up to `wanted` values. */
extern Staged *row_lease(const SequenceInfo *info, uint64 wanted);
/* How many of the wanted values a lease from `first` gets. */
extern uint64 row_lease_size(const SequenceInfo *info, int128 first, uint64 wanted);
/* Raises an error for a CYCLE sequence during a rolling upgrade. */
extern void row_check_cycle(const SequenceInfo *info);
/* Returns false if there is no row. */
extern bool row_lock(const char *schema, const char *name);
/* If `unused` is the end of the newest lease, move the row back to `position`, which precedes it. */
extern void row_shorten(const char *schema, const char *name, const Lease *unused, SequencePosition position);
/* The newest version of the row, without a lock; false: there is none. `generation` may be NULL. */
extern bool row_position(const char *schema, const char *name, SequencePosition *position, int64 *generation);
/* Like setval() on the local sequence, this is not undone by a rollback. */
extern void row_set_local(Oid sequence, SequencePosition position);
/* setval() and RESTART: the next value is `value`, or the one behind it when called. */
extern void row_place(const SequenceInfo *info, int64 value, bool called);
/* Where the local sequence stands, as the current transaction sees it. */
extern void row_local_position(const SequenceInfo *info, int64 *value, bool *called);
/* Leases on every node end; the position stays. */
extern void row_new_generation(const SequenceInfo *info);
extern void row_delete(const char *schema, const char *name);
extern void row_rename(const char *schema, const char *name, const char *new_schema, const char *new_name);
extern void row_rename_schema(const char *schema, const char *new_schema);
/* Give a sequence that has moved but has no row its row; true when it was done. */
extern bool row_adopt(const SequenceInfo *info);

/* ---- upkeep.c: each call does a part of the job, and says in `work` whether more is left ---- */
extern void upkeep_follow(MemoryContext context, SequenceWork *work);
extern void upkeep_adopt(MemoryContext context, SequenceWork *work);

/* ---- staged.c: leases that take effect at the end of the transaction ---- */
/* Of the newest lease that this (sub)transaction has taken of a sequence; NULL when none. */
extern Lease *staged_lease(Oid sequence);
/* lease NULL: nothing is left, and this node's leases end. */
extern Staged *staged_add(Oid sequence, const SequenceName *name, const Lease *lease);
/* Local sequences should follow when this transaction has committed. */
extern void staged_rows_changed(void);

/* ---- rewrite.c: identity columns become calls of nodedb.nextval() ---- */
extern bool rewrite_wanted(Node *node);
extern Node *rewrite_expression(Node *node);
extern bool rewrite_is_identity(Node *call);	/* of nodedb.nextval(): made from an identity column, whose owner needs no right on the sequence */

/* ---- copy.c ---- */
/* Run COPY FROM when it omits an identity column; false: PostgreSQL's own way is right. */
extern bool copy_with_leases(PlannedStmt *pstmt, const char *source, QueryEnvironment *env, uint64 *processed);

/* ---- draw.c ---- */
extern void draw_forget_last(void);

/* ---- direct.c: values that C code draws past draw.c ---- */
/* Call this before a function of PostgreSQL that locks the sequence like nextval(), but only reads it. */
extern void direct_before_read(Oid sequence);
extern Datum direct_lastval(Oid known);	/* PostgreSQL's lastval(). Its sequence is not known if it was used before an adoption. */

#endif
