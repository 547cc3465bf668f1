/*
 * moves_internal.h: declarations shared by the files of the mover.
 */
#ifndef NODEDB_MOVES_INTERNAL_H
#define NODEDB_MOVES_INTERNAL_H

#include "moves.h"

#include "apply/apply.h"
#include "state/replica/move_state.h"

#include "storage/lock.h"

/* ---- tasks.c ---- */

#define MOVE_LISTED_TABLES 512

/* The argument and result of a function that runs in one transaction of one database. */
typedef struct MoveTask
{
	void (*run)(struct MoveTask *task);
	NdGroupId group;
	uint64 attempt;
	int lock_wait_ms;
	bool is_starved;	 /* the holders of tables are aborted if they do not finish soon */
	bool has_other_work; /* the mover has just made progress, so it waits for no known blocker */
	int last_sqlerrcode; /* of the group's previous step; 0 if that succeeded */
	Oid resume_after;	 /* for moves__step_next_table(); any value is correct */
	bool done;			 /* result: nothing is left to do in this database */
	bool made_progress;	 /* result: a table has been loaded */

	/* moves__list_tables() returns the tables above `after`, in ascending order. */
	Oid after;
	uint32 count;
	uint32 marked_count;
	uint64 bytes; /* estimated */
	uint64 marked_bytes;
	Oid relids[MOVE_LISTED_TABLES];
} MoveTask;

/*
 * Run task->run in a database. The caller is in a transaction. For the current database that same
 * transaction is used. A database that has been dropped counts as having no tables.
 */
extern void moves__run_task(Oid database, MoveTask *task);

/* The group's tables in the current database, in ascending order. */
extern List *moves__group_tables(NdGroupId group);
/* Returns false if it has nothing to do for this table. */
typedef bool (*MoveTableStep)(MoveTask *task, Oid relid);
/*
 * Offer the group's tables in the current database to `step` until it takes one. Returns false if it
 * takes none. The search begins where the previous one ended, so all steps take linear time.
 */
extern bool moves__step_next_table(MoveTask *task, MoveTableStep step);
extern uint64 moves__estimate_bytes(Oid relid);
/* Returns false if the table has no rows, not even dead ones. Otherwise the caller must commit. */
extern bool moves__empty_table(MoveTask *task, Oid relid);

extern void moves__list_tables(MoveTask *task);
extern void moves__empty_next_table(MoveTask *task);
/* Free most of the space of rows that are being dropped. Unlike emptying, this needs no space. */
extern void moves__shrink_tables(MoveTask *task);
extern void moves__mark_tables(MoveTask *task);
extern void moves__unmark_tables(MoveTask *task);

/* Returns false after `wait_ms`. Nothing else is rolled back then. */
extern bool moves__try_lock(const LOCKTAG *tag, LOCKMODE mode, int wait_ms);
/* The same for one of the group's tables, in ACCESS EXCLUSIVE mode. A failure notes a *blocker*. */
extern bool moves__try_table_lock(const MoveTask *task, const LOCKTAG *tag, int wait_ms);
/*
 * While the group's blocker holds its table, a request for that lock would only stall other sessions.
 * So wait briefly for its transaction instead, and call moves__raise_busy() if it is still open.
 * Unless `table` is NULL, the blockers of other tables are ignored.
 */
extern void moves__await_blocker(const MoveTask *task, const LOCKTAG *table);
/* Raises the error that the step must be repeated because of a lock. `table` may be NULL. */
pg_noreturn extern void moves__raise_busy(const LOCKTAG *table);
/* Record that the group's tables show its log up to its watermark, even if no ticket did that. */
extern void moves__record_watermark(NdGroupId group, uint64 watermark);
/* Record the voided entries up to there as skipped, because the loaded rows do not show them. */
extern void moves__record_voided_entries(NdGroupId group, uint64 watermark);

/* ---- locality.c ---- */

typedef struct MoveStarvation
{
	TimestampTz since; /* 0: no step has been refused a lock */
	List *holders;	   /* the VirtualTransactionIds that were using the group's tables then */
} MoveStarvation;

/*
 * Call this before repeating a step that was refused a lock. Returns true if the group lacks replicas,
 * and waiting has proved useless: the first holders have ended, and others have taken their place. So
 * a single long transaction, such as a dump, only delays the step.
 */
extern bool moves__is_starved(MoveStarvation *starvation, NdGroupId group);
extern void moves__forget_starvation(MoveStarvation *starvation);

/*
 * Make a group remote or local when the current transaction commits. If `urgent`, transactions that
 * use its tables are aborted.
 */
extern void moves__make_remote(MoveTask *task, MovePhase phase, bool urgent);
/*
 * Returns false, and changes nothing, if one of the tables has no mark. If no other replica can serve
 * the group, transactions that use its tables are aborted.
 */
extern bool moves__make_local(MoveTask *task);

/* ---- source.c ---- */

/* Each request begins with one of these and the group. The numbers are on the wire. */
typedef enum MoveRequest
{
	MOVE_REQUEST_ALIGN = 1,
	MOVE_REQUEST_OPEN = 2,
	MOVE_REQUEST_ROWS = 3
} MoveRequest;

/* A place in the log of the group that is being loaded, and in that of group 1. */
typedef struct MovePosition
{
	uint64 group_index;
	uint64 schema_index;
} MovePosition;

extern void moves__put_position(StringInfo message, MovePosition position);
extern MovePosition moves__get_position(StringInfo message);
/* Append a write set's record, whose length is filled in by the second call. */
extern int moves__begin_record(StringInfo body, char op);
extern void moves__end_record(StringInfo body, int start);
extern void moves__put_varint(StringInfo body, uint64 value);
extern void moves__put_bytes(StringInfo body, const char *data, Size len);

/* ---- load.c ---- */

/* Wait until the group's log and group 1's have passed the same schema changes. */
extern void moves__align(MoveTask *task);
extern void moves__load_next_table(MoveTask *task);
/* Whether another node is known to have all rows of the group. */
extern bool moves__has_source(NdGroupId group);
/* Raises an error if the attempt should end, because it is not wanted or a disk is filling up. */
extern void moves__check_attempt(NdGroupId group);

/* ---- catch_up.c ---- */

/* Returns the position after which the journal is complete. */
extern MovePosition moves__start_journal(NdGroupId group);
extern void moves__stop_journal(void);
/*
 * Replay the table's changes after `loaded`, until the appliers have skipped no others. Returns the
 * group's watermark, with the schema gate and the table's hand-over lock held.
 */
extern uint64 moves__catch_up(NdGroupId group, Oid relid, ApplyTables *tables, MovePosition loaded);

#endif
