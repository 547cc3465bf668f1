/*
 * compare.h: the nodes compare the content of their tables, in the background (README.md).
 */
#ifndef NODEDB_COMPARE_H
#define NODEDB_COMPARE_H

#include "nodedb.h"

#include "executor/tuptable.h"
#include "port/atomics.h"
#include "storage/latch.h"
#include "storage/spin.h"
#include "utils/rel.h"

/* So many ranges follow each other before the nodes say which of them they have compared. */
#define STRETCH_RANGES 1024

/* Columns of nodedb.comparison. */
#define COLUMN_NUMBER 2
#define COLUMN_ROUND 3
#define COLUMN_SCHEMA 4
#define COLUMN_TABLE 5
#define COLUMN_AFTER 6
#define COLUMN_UP_TO 7
#define COLUMN_TOLD 8 /* of which range; then come its rows and their digest */
#define COLUMN_ASKED_BY 11

/* Rows of a table by its primary key: behind `after`, up to `up_to`. Both are text[], NULL: no limit. */
typedef struct CompareRange
{
	char schema[NAMEDATALEN];
	char table[NAMEDATALEN];
	Datum after;
	bool has_after;
	Datum up_to;
	bool has_up_to;
} CompareRange;

/* What a node has there: equal for equal rows, on every node. */
typedef struct CompareContent
{
	uint64 number; /* of the range, in the order of all */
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
	char *damage; /* NULL: it was read */
} CompareFinding;

/* What a step brings beside its range. */
typedef struct CompareTold
{
	CompareContent content; /* what the node that asks has read */
	uint64 roll_call;		/* 0, or the step's number: say what you have compared */
} CompareTold;

typedef struct CompareShared
{
	slock_t lock; /* what is told, and read */
	/* The latest turn that ranges are read at, and the latest that the reader has a snapshot of. */
	pg_atomic_uint64 turn;
	pg_atomic_uint64 taken;
	pg_atomic_uint64 missed_turn;	/* the latest that it could not use */
	pg_atomic_uint64 asked_at;		/* somebody wants a round, as of this time */
	pg_atomic_uint64 difference_at; /* when a difference was last recorded or repaired */
	pg_atomic_uint32 reader_wanted; /* a vote needs the reader */
	Latch *reader;					/* NULL: there is none */
	int reader_pid;
	int asker_pid;
	CompareTold told;
	CompareContent read; /* what this node has read last */
	pg_atomic_uint64 ranges;
	pg_atomic_uint64 missed;
	pg_atomic_uint64 differences;
} CompareShared;

extern CompareShared *compare_shared;
extern int nodedb_compare_rate; /* kB a second; 0: never */
extern int
	nodedb_compare_interval; /* minutes from the end of a round to the next one; 0: only when asked for */

extern void compare_guc_init(void);
extern Size compare_shmem_size(void);
extern void compare_shmem_init(void *at, bool found);

/* The applier inserts or changes a row of `rel`. Cheap for other tables. */
extern void compare_row_applied(Relation rel, TupleTableSlot *slot);
/* A chore: starts the processes of this folder when there is something to do. */
extern bool compare_mind(void);

/* Make the lease worker look at nodedb.differences. */
extern void compare_note_difference(void);

/* ---- inside of this folder, and for repair/ ---- */

/* snapshot.c: the lease worker looks whether a round is due. */
extern void compare_wake(void *arg);
/* snapshot.c: every node's reader gets a snapshot now, in the turn of the transaction with this number. */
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

/* findings.c: does the error say that a page is damaged? All others say nothing about the rows. */
extern bool findings_is_damage(const ErrorData *edata);
/* Both commit a transaction, and return to the context. */
extern void findings_difference(const CompareFinding *found, uint64 other_rows,
								MemoryContext context);
extern void findings_answer(uint64 roll_call, const uint64 *ranges, int n, MemoryContext context);
/* Run one statement in its own transaction, with a few retries. */
extern void findings_write(const char *sql, int n, Oid *types, Datum *values, const char *nulls,
						   MemoryContext context);
/* Connected to SPI: have all connected nodes answered? */
extern bool findings_all_answered(uint64 roll_call);
/* Connected to SPI: have all that answered compared this range? */
extern bool findings_all_compared(uint64 roll_call, uint64 number);
/* Connected to SPI: what was found there in this round before step `number` counts no more. */
extern void findings_supersede(const CompareRange *range, uint64 number);

/* step.c */
typedef enum StepKind
{
	STEP_NEXT,	   /* the range behind the one that the row has is read */
	STEP_AGAIN,	   /* the given one is read */
	STEP_REST,	   /* nothing is read; the given range says how far the round is */
	STEP_ROLL_CALL /* likewise, and the nodes answer */
} StepKind;

typedef struct CompareStep
{
	/* in */
	StepKind kind;
	bool stays_in_round; /* at the round's end no step is taken */
	CompareContent told;
	MemoryContext context; /* of what comes out */
	/* in and out */
	uint64 number; /* of the last step; 0: this process has taken none */
	CompareRange range;
	uint64 bytes;
	/* out */
	int64 round;
	bool has_roll_calls; /* the extension has version 0.5 or more */
	bool begins;		 /* a round */
	bool over;			 /* no range any more */
	bool displaced;		 /* another node has taken a step: this one took none */
	char *damage;		 /* it failed, for the range cannot be read here */
} CompareStep;

/* Of a row of nodedb.comparison that has a range; STEP_NEXT for one that is read. */
extern StepKind step_kind(TupleTableSlot *row);
/* One transaction. False: it failed. */
extern bool step_take(CompareStep *s);

/* range.c: whether the relation exists, stores rows, and has the same ones on all nodes. */
extern bool range_is_comparable(Oid relid);
/* range.c: the table whose rows the range has; InvalidOid: there is none */
extern Oid range_table(const CompareRange *range);
/* Under the active snapshot. The table is open and locked; it errors out. */
extern void range_read(Relation rel, const CompareRange *range, CompareContent *out);
/*
 * The last key of a range that begins behind `after` and has about so many bytes; false: it goes to
 * the end. *bytes: what it has.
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
