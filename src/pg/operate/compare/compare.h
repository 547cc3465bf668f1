/*
 * compare.h: background comparison of table contents between nodes. README.md defines the terms
 * round, step, turn, coordinator and roll call.
 */
#ifndef NODEDB_COMPARE_H
#define NODEDB_COMPARE_H

#include "nodedb.h"

#include "internal.h"

#include "executor/tuptable.h"
#include "port/atomics.h"
#include "storage/latch.h"
#include "storage/spin.h"
#include "utils/rel.h"

/* The number of ranges between two roll calls. */
#define STRETCH_RANGES 1024

/* A condition on nodedb.comparison: a round is running or due. */
#define COMPARE_IS_PENDING "schema IS NOT NULL OR due <= pg_catalog.now()"

/* Columns of nodedb.comparison. */
#define COLUMN_NUMBER 2
#define COLUMN_ROUND 3
#define COLUMN_SCHEMA 4
#define COLUMN_TABLE 5
#define COLUMN_AFTER 6
#define COLUMN_UP_TO 7
#define COLUMN_TOLD 8 /* range number; the next two columns hold its row count and digest */
#define COLUMN_ASKED_BY 11

/*
 * The rows of a table whose primary key is above `after` and at most `up_to`. Both bounds are
 * text[] values, and an absent bound means no limit.
 */
typedef struct CompareRange
{
	char schema[NAMEDATALEN];
	char table[NAMEDATALEN];
	Datum after;
	bool has_after;
	Datum up_to;
	bool has_up_to;
} CompareRange;

/*
 * A flag in the row count of a summary whose digest is made from rows format 2. Nodes change to
 * that format at different moments, so a range can be read in both formats.
 */
#define COMPARE_ROWS_BINARY (UINT64CONST(1) << 62)

/* A summary of a range. Equal rows give the same summary on every node. */
typedef struct CompareContent
{
	uint64 number; /* of the step that named the range */
	uint64 rows;
	uint64 digest;
} CompareContent;

/* A range as this node has read it. */
typedef struct CompareFinding
{
	CompareRange range;
	CompareContent content;
	int64 round;
	int32 asked_by;
	char *damage;	/* the read error, or NULL */
	bool is_remote; /* this node does not hold the table, and has read nothing */
} CompareFinding;

/* What a step carries in addition to its range. */
typedef struct CompareTold
{
	CompareContent content; /* the coordinator's result for an earlier range */
	uint64 roll_call;		/* the step's number if it is a roll call, or 0 */
} CompareTold;

/* Each database has its own, and so its own reader and coordinator. */
typedef struct CompareState
{
	slock_t lock; /* protects `told` and `read` */
	/* The turn that is waiting for a snapshot, and the last turn that got one. */
	pg_atomic_uint64 turn;
	pg_atomic_uint64 taken;
	pg_atomic_uint64 missed_turn;	 /* the last turn that the reader missed */
	pg_atomic_uint64 asked_at;		 /* when a round was last requested */
	pg_atomic_uint64 difference_at;	 /* when a difference was last recorded or repaired */
	pg_atomic_uint32 reader_wanted;	 /* a vote needs the reader */
	pg_atomic_uint32 reader_is_busy; /* it has not looked for a turn since it missed one */
	Latch *reader;					 /* NULL if no reader is running */
	int reader_pid;
	int coordinator_pid;
	int queue_pid; /* only in the home database */
	CompareTold told;
	CompareContent read; /* the last range that this node has read */
} CompareState;

/* Counters for all databases. */
typedef struct CompareShared
{
	pg_atomic_uint64 ranges;
	pg_atomic_uint64 missed;
	pg_atomic_uint64 differences;
} CompareShared;

extern CompareShared *compare_shared;

extern CompareState *compare_state(void);
extern Size compare_shmem_size(void);
extern void compare_shmem_init(void *at, bool found);

/* The applier calls this when it inserts or updates a row. It is cheap for unrelated tables. */
extern void compare_row_applied(Relation rel, TupleTableSlot *slot);
/*
 * A periodic task of the lease worker: start the reader and the coordinator when they are needed.
 * Returns false if it should be called again soon.
 */
extern bool compare_start_if_needed(void);

/* Make the lease worker check nodedb.differences. */
extern void compare_note_difference(void);

/* ---- for this folder and repair/ ---- */

/* launcher.c, in a transaction: request a round in this database, and test whether it has ended. */
extern void compare_request(void);
extern bool compare_is_pending(void);

/* queue.c: if this is the home database, queue the others. Requires an SPI connection. */
extern void queue_fill(void);
/* queue.c: a task of the lease worker on the leader. Returns false if no worker was available. */
extern bool queue_start_if_needed(void);

/* snapshot.c: make the lease worker check whether a round is due. */
extern void compare_wake(void *arg);
/* snapshot.c: let this node's reader take a snapshot, in the turn of the step with this number. */
extern void compare_turn(uint64 number, const CompareTold *told);
/* snapshot.c: give the reader a moment to take its snapshot for this turn. False: it did not. */
extern bool compare_wait_for_snapshot(uint64 turn);
/* snapshot.c: have the reader started, if it is not running. */
extern void compare_want_reader(void);

/*
 * reader.c: open and lock the range's table, and let commits continue. The caller has its snapshot.
 * Raises 40001 if the turn is over, or if the table is not available.
 */
extern Relation reader_claim_turn(uint64 turn, const CompareRange *range);
/* A copy of the key in a column, for a CompareRange. Sets *has to false if it is null. */
extern Datum reader_copy_bound(TupleTableSlot *slot, int column, bool *has);

/* findings.c: false if nodedb.differences has no page, which spares a healthy cluster a query. */
extern bool findings_may_exist(void);
/* Whether the error indicates damaged data. Other errors imply nothing about rows. */
extern bool findings_is_damage(const ErrorData *edata);
/* Both functions commit a transaction and then switch back to `context`. */
extern void findings_difference(const CompareFinding *found, uint64 other_rows,
								MemoryContext context);
extern void findings_answer(uint64 roll_call, const uint64 *ranges, int n, MemoryContext context);
/* Run one statement in its own transaction, with a few retries. */
extern void findings_write(const char *sql, const Argument *arguments, MemoryContext context);
/* Whether all connected nodes have answered the roll call. Requires an SPI connection. */
extern bool findings_all_answered(uint64 roll_call);
/* Whether all nodes that answered have compared this range. Requires an SPI connection. */
extern bool findings_all_compared(uint64 roll_call, uint64 number);
/* If step `number` found a difference, delete the round's older ones in its range. Requires SPI. */
extern void findings_supersede(const CompareRange *range, uint64 number);

/* passes.c: the node whose pass follows that of `after`, which may be 0. Returns 0 after the last. */
extern NdNodeId passes_next_node(NdNodeId after);
/* passes.c: whether this node's pass covers the table. Only a lock makes the answer last. */
extern bool passes_include(Oid relid);
/*
 * passes.c: give the current transaction a part in the group of the range's table, so that all
 * replicas have the same rows in its turn. Returns false if the table or its group is not available.
 */
extern bool passes_order_with_table(const CompareRange *range);

/* key_check.c, for background_try(): check more pages of the table of this CompareFinding. */
extern bool key_check_continue(void *finding);

/* step.c */
typedef enum StepKind
{
	STEP_NEXT,	   /* read the range that follows the current one */
	STEP_AGAIN,	   /* read the given range again */
	STEP_REST,	   /* read nothing; the given range records the round's progress */
	STEP_ROLL_CALL /* like STEP_REST, and the nodes report what they have compared */
} StepKind;

typedef struct CompareStep
{
	/* in */
	StepKind kind;
	bool stays_in_round; /* take no step if the round has no range left */
	CompareContent told;
	MemoryContext context; /* for the results */
	/* in and out */
	uint64 number; /* of the last step, or 0 if this process has taken none */
	CompareRange range;
	uint64 bytes;
	/* out */
	int64 round;
	bool has_roll_calls; /* the extension has version 0.5 or more */
	bool begins;		 /* the step starts a round */
	bool over;			 /* no range is left */
	bool displaced;		 /* another node is coordinating, so no step was taken */
	char *damage;		 /* the error, if this node could not read the range */
	bool is_unordered;	 /* what the readers read in its turn must not be compared */
	NdNodeId successor;	 /* the step hands the round over to this node; 0 if it does not */
} CompareStep;

/*
 * The kind of step in a row of nodedb.comparison that has a range. STEP_AGAIN reads as STEP_NEXT.
 */
extern StepKind step_kind(TupleTableSlot *row);
/* Take a step in its own transaction. Returns false if the transaction failed. */
extern bool step_take(CompareStep *s);

#define RANGE_KEY_HAS_CHANGED "the primary key of \"%s\" has changed"

/* range.c: whether the relation exists, stores rows, and has the same ones on all nodes. */
extern bool range_is_comparable(Oid relid);
/* range.c: whether it has a primary key that all nodes sort and print alike. */
extern bool range_can_split(Relation rel);
/* range.c: the range's table, or InvalidOid if it does not exist or is not comparable. */
extern Oid range_table(const CompareRange *range);
/* The same, but locks the table in ACCESS SHARE mode. Returns InvalidOid if that would wait. */
extern Oid range_try_lock_table(const CompareRange *range);
/* Summarize the range under the active snapshot. The table must be locked. Can raise errors. */
extern void range_read(Relation rel, const CompareRange *range, CompareContent *out);
/*
 * Find the last key of a range that starts after range->after and has about bytes_wanted bytes.
 * Returns false if the range extends to the end of the table. Sets *bytes to its size.
 */
extern bool range_end(Relation rel, const CompareRange *range, uint64 bytes_wanted, Datum *up_to,
					  uint64 *bytes);

/* The range of all large objects. */
extern const CompareRange range_of_large_objects;
extern bool range_is_of_large_objects(const CompareRange *range);

typedef struct RangeRow
{
	TupleTableSlot *slot;
	struct ContentRow *content;
	uint64 digest;	   /* 0 if the row is unreadable */
	const char *error; /* why it is unreadable, or NULL */
} RangeRow;

/*
 * Call `visit` for each row of the range, as the table's owner. Unlike range_read(), this continues
 * after a row with an unreadable value. In a table with a primary key it stops when it has read
 * bytes_max; then it returns true and sets *stopped_at to the last key.
 */
extern bool range_visit(Relation rel, const CompareRange *range, uint64 bytes_max,
						void (*visit)(const RangeRow *row, void *arg), void *arg,
						Datum *stopped_at);

#endif
