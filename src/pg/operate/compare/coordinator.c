/*
 * coordinator.c: the process "nodedb comparer", which drives a round of comparison from one node.
 *
 * It takes steps (step.c) as fast as nodedb.compare_rate allows. After each stretch of ranges it
 * holds a roll call and repeats the ranges that any node has missed. It exits when the round ends
 * or when another node takes a step.
 *
 * Invariant: a round ends only when every range was compared by all nodes that answer, or was
 * missed in IDLE_PASSES_MAX consecutive passes that settled no other range.
 */
#include "operate/compare/compare.h"

#include "state/worker/background.h"
#include "shmem.h"

#include "miscadmin.h"
#include "pgstat.h"
#include "storage/ipc.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#define READERS_START_MS 2000 /* time for the readers on other nodes to start */
#define READ_MS 10000		  /* time for this node's reader to read a range */
#define ANSWER_MS 10000		  /* time for all nodes to answer a roll call */
#define ANSWER_POLL_MS 20
#define AGAIN_MS 1000
#define IDLE_PASSES_MAX 5
#define LAST_STEPS 2 /* after the last range: one to read it and one to compare it */

/* A range that not all nodes are known to have compared. */
typedef struct OpenRange
{
	CompareRange range;
	uint64 number; /* of the last step that named it */
	uint64 bytes;
	bool again;
	bool settled;
} OpenRange;

typedef struct Coordinator
{
	MemoryContext context; /* of the stretch */
	uint64 number;		   /* of the last step */
	bool rested;		   /* the last step named nothing to read */
	CompareContent told;   /* sent with the next step */
	CompareRange reached;  /* the round continues after this range */
	OpenRange open[STRETCH_RANGES];
	int n_open;
	bool all_answered; /* as of the last check */
} Coordinator;

/* ---- steps ---- */

/* Wait for this node's result for range `number`. Its number is 0 if the reader missed it. */
static CompareContent await_local_result(uint64 number)
{
	TimestampTz until = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), READ_MS);
	CompareContent read;

	do
	{
		SpinLockAcquire(&compare_state()->lock);
		read = compare_state()->read;
		SpinLockRelease(&compare_state()->lock);
		if (read.number == number)
			return read;
		background_sleep(5);
	} while (pg_atomic_read_u64(&compare_state()->missed_turn) != number + 1 &&
			 GetCurrentTimestamp() < until);
	return (CompareContent){0};
}

/*
 * Retry the step until it succeeds or finds a damaged range. Exits the process if comparison is
 * disabled, the node is not running, or another node has taken over.
 */
static void take_step(Coordinator *c, CompareStep *s)
{
	CompareStep wanted = *s;

	wanted.number = c->number;
	wanted.told = c->told;
	wanted.context = c->context;
	for (;;)
	{
		if (nodedb_compare_rate == 0 ||
			pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_RUNNING)
			proc_exit(0);
		*s = wanted;
		if (step_take(s))
			break;
		if (s->damage != NULL && s->has_roll_calls)
			return;
		background_sleep(AGAIN_MS);
	}
	if (s->displaced || s->successor != 0)
		proc_exit(0);
	if (s->over && s->stays_in_round)
		return;
	c->number = s->number;
	c->told = s->begins || s->is_unordered || c->rested ? (CompareContent){0}
														: await_local_result(s->number - 1);
	c->rested = s->over || s->kind == STEP_REST || s->kind == STEP_ROLL_CALL;
	if (s->begins)
		background_sleep(READERS_START_MS);
	background_sleep((long) (s->bytes * 1000 / ((uint64) Max(nodedb_compare_rate, 1) * 1024)));
}

/* This node cannot read the range, so it cannot find the next one. Skip to the next table. */
static void skip_damaged_table(Coordinator *c, const CompareStep *s)
{
	c->reached = s->range;
	c->reached.has_up_to = false;
	findings_difference(&(CompareFinding){.range = c->reached,
										  .content.number = s->number,
										  .round = s->round,
										  .asked_by = (int32) nodedb_shared->self,
										  .damage = s->damage},
						0, c->context);
	take_step(c, &(CompareStep){.kind = STEP_REST, .range = c->reached});
}

/* ---- roll calls ---- */

static void query_answers(void *arg)
{
	Coordinator *c = arg;

	c->all_answered = findings_all_answered(c->number);
}

static bool have_all_answered(Coordinator *c)
{
	return background_try_queries(query_answers, c, c->context) && c->all_answered;
}

static void mark_settled_ranges(void *arg)
{
	Coordinator *c = arg;

	for (OpenRange *o = c->open; o < c->open + c->n_open; o++)
	{
		o->settled = findings_all_compared(c->number, o->number);
		if (o->settled && o->again)
			findings_supersede(&o->range, o->number);
	}
}

/* Hold a roll call. Afterward, only the ranges that some node has missed remain open. */
static void call_roll(Coordinator *c)
{
	TimestampTz until;
	int n = 0;

	take_step(c, &(CompareStep){.kind = STEP_REST, .range = c->reached});
	take_step(c, &(CompareStep){.kind = STEP_ROLL_CALL, .range = c->reached});
	until = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), ANSWER_MS);
	while (!have_all_answered(c) && GetCurrentTimestamp() < until)
		background_sleep(ANSWER_POLL_MS);
	if (!background_try_queries(mark_settled_ranges, c, c->context))
		return;
	for (int i = 0; i < c->n_open; i++)
		if (!c->open[i].settled)
			c->open[n++] = c->open[i];
	c->n_open = n;
}

static void read_again(Coordinator *c)
{
	for (OpenRange *o = c->open; o < c->open + c->n_open; o++)
	{
		take_step(c, &(CompareStep){.kind = STEP_AGAIN, .range = o->range, .bytes = o->bytes});
		o->number = c->number;
		o->again = true;
	}
}

static void end_stretch(Coordinator *c)
{
	int idle_passes = 0;

	for (;;)
	{
		int before = c->n_open;

		call_roll(c);
		idle_passes = c->n_open == before ? idle_passes + 1 : 0;
		if (c->n_open == 0 || idle_passes == IDLE_PASSES_MAX)
			break;
		background_sleep((long) idle_passes * AGAIN_MS);
		read_again(c);
	}
	if (c->n_open > 0)
		ereport(LOG, (errmsg("nodedb: could not compare %d ranges with all nodes in this round, "
							 "starting with one of table %s.%s",
							 c->n_open, c->open[0].range.schema, c->open[0].range.table),
					  errdetail("A node was too busy at each attempt, or the table has changed.")));
	c->n_open = 0;
}

/* ---- the process ---- */

void nodedb_compare_coordinator_main(Oid database, MemoryContext context)
{
	Coordinator *c = MemoryContextAllocZero(TopMemoryContext, sizeof(Coordinator));
	int last = 0;

	worker_claim_or_exit(&compare_state()->coordinator_pid);
	c->context = context;
	pgstat_report_activity(STATE_RUNNING, "comparing the tables of all nodes");
	while (last < LAST_STEPS)
	{
		CompareStep s = {.kind = STEP_NEXT, .stays_in_round = c->n_open != 0};

		if (c->n_open == 0)
			MemoryContextReset(c->context);
		take_step(c, &s);
		if (s.damage != NULL)
			skip_damaged_table(c, &s);
		else if (!s.over && s.has_roll_calls)
		{
			c->reached = s.range;
			c->open[c->n_open++] = (OpenRange){s.range, s.number, s.bytes};
		}
		last = s.over && !s.stays_in_round ? last + 1 : 0;
		if (c->n_open == STRETCH_RANGES || (s.over && s.stays_in_round))
			end_stretch(c);
	}
	worker_leave(&compare_state()->coordinator_pid);
	compare_wake(NULL); /* for the queue of other databases */
}
