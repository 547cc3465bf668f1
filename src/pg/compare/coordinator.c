/*
 * coordinator.c: the process that leads through a round, "nodedb comparer", on one node.
 *
 * It takes one step after the other (step.c), as fast as nodedb.compare_rate allows. Behind a stretch
 * of ranges it calls the roll, and has those read again that a node has missed. It ends with the
 * round, or when another node takes a step.
 *
 * Invariant: a round ends only when each range was compared by all nodes that answer, or was missed
 * PASSES_IN_VAIN times in a row while no other one was made up for.
 */
#include "compare/compare.h"

#include "shared/background.h"
#include "shmem.h"

#include "miscadmin.h"
#include "pgstat.h"
#include "postmaster/interrupt.h"
#include "storage/ipc.h"
#include "tcop/tcopprot.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#define READERS_START_MS 2000 /* so long the other nodes have */
#define READ_MS 10000		  /* ... this one's, for a range */
#define ANSWER_MS 10000		  /* ... and all, at a roll call */
#define ANSWER_POLL_MS 20
#define AGAIN_MS 1000
#define PASSES_IN_VAIN 5
#define LAST_STEPS 2 /* behind the last range: it is read, and compared */

PGDLLEXPORT void nodedb_compare_asker_main(Datum arg);

/* A range that not all nodes are known to have compared. */
typedef struct OpenRange
{
	CompareRange range;
	uint64 number; /* of the last step that named it */
	uint64 bytes;
	bool again;
	bool settled;
} OpenRange;

typedef struct Asker
{
	MemoryContext context; /* of the stretch */
	uint64 number;		   /* of the last step */
	bool rested;		   /* that named nothing to read */
	CompareContent told;   /* with the next one */
	CompareRange reached;  /* the round goes on behind it */
	OpenRange open[STRETCH_RANGES];
	int n_open;
	bool all_answered; /* at the last look */
} Asker;

/* ---- steps ---- */

/* What this node's reader has found in range `number`; its number is 0 when it missed it. */
static CompareContent found(uint64 number)
{
	TimestampTz until = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), READ_MS);
	CompareContent read;

	do
	{
		SpinLockAcquire(&compare_shared->lock);
		read = compare_shared->read;
		SpinLockRelease(&compare_shared->lock);
		if (read.number == number)
			return read;
		background_sleep(5);
	} while (pg_atomic_read_u64(&compare_shared->missed_turn) != number + 1 &&
			 GetCurrentTimestamp() < until);
	return (CompareContent){0};
}

/* It comes to its end, or to a range that cannot be read; else this process ends. */
static void take(Asker *a, CompareStep *s)
{
	CompareStep wanted = *s;

	wanted.number = a->number;
	wanted.told = a->told;
	wanted.context = a->context;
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
	if (s->displaced)
		proc_exit(0);
	if (s->over && s->stays_in_round)
		return;
	a->number = s->number;
	a->told = s->begins || a->rested ? (CompareContent){0} : found(s->number - 1);
	a->rested = s->over || s->kind == STEP_REST || s->kind == STEP_ROLL_CALL;
	if (s->begins)
		background_sleep(READERS_START_MS);
	background_sleep((long) (s->bytes * 1000 / ((uint64) Max(nodedb_compare_rate, 1) * 1024)));
}

/* This node is the odd one, and where the next range would begin nobody knows: on to the next table. */
static void pass_damaged(Asker *a, const CompareStep *s)
{
	a->reached = s->range;
	a->reached.has_up_to = false;
	findings_difference(&(CompareFinding){.range = a->reached,
										  .content.number = s->number,
										  .round = s->round,
										  .asked_by = (int32) nodedb_shared->self,
										  .damage = s->damage},
						0, a->context);
	take(a, &(CompareStep){.kind = STEP_REST, .range = a->reached});
}

/* ---- roll calls ---- */

static void look_for_answers(void *arg)
{
	Asker *a = arg;

	a->all_answered = findings_all_answered(a->number);
}

static bool have_all_answered(Asker *a)
{
	return background_try_queries(look_for_answers, a, a->context) && a->all_answered;
}

static void judge_answers(void *arg)
{
	Asker *a = arg;

	for (OpenRange *o = a->open; o < a->open + a->n_open; o++)
	{
		o->settled = findings_all_compared(a->number, o->number);
		if (o->settled && o->again)
			findings_supersede(&o->range, o->number);
	}
}

/* Only what a node has missed stays open. */
static void call_roll(Asker *a)
{
	TimestampTz until;
	int n = 0;

	take(a, &(CompareStep){.kind = STEP_REST, .range = a->reached});
	take(a, &(CompareStep){.kind = STEP_ROLL_CALL, .range = a->reached});
	until = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), ANSWER_MS);
	while (!have_all_answered(a) && GetCurrentTimestamp() < until)
		background_sleep(ANSWER_POLL_MS);
	if (!background_try_queries(judge_answers, a, a->context))
		return;
	for (int i = 0; i < a->n_open; i++)
		if (!a->open[i].settled)
			a->open[n++] = a->open[i];
	a->n_open = n;
}

static void read_again(Asker *a)
{
	for (OpenRange *o = a->open; o < a->open + a->n_open; o++)
	{
		take(a, &(CompareStep){.kind = STEP_AGAIN, .range = o->range, .bytes = o->bytes});
		o->number = a->number;
		o->again = true;
	}
}

static void end_stretch(Asker *a)
{
	int in_vain = 0;

	for (;;)
	{
		int before = a->n_open;

		call_roll(a);
		in_vain = a->n_open == before ? in_vain + 1 : 0;
		if (a->n_open == 0 || in_vain == PASSES_IN_VAIN)
			break;
		background_sleep((long) in_vain * AGAIN_MS);
		read_again(a);
	}
	if (a->n_open > 0)
		ereport(LOG, (errmsg("nodedb: could not compare %d ranges with all nodes in this round, "
							 "starting with one of table %s.%s",
							 a->n_open, a->open[0].range.schema, a->open[0].range.table),
					  errdetail("A node was too busy at each attempt, or the table has changed.")));
	a->n_open = 0;
}

/* ---- life ---- */

static void at_exit(int code, Datum arg)
{
	worker_leave(&compare_shared->asker_pid);
}

void nodedb_compare_asker_main(Datum arg)
{
	Asker *a = MemoryContextAllocZero(TopMemoryContext, sizeof(Asker));
	int last = 0;

	pqsignal(SIGHUP, SignalHandlerForConfigReload);
	pqsignal(SIGTERM, die);
	BackgroundWorkerUnblockSignals();
	background_connect(nodedb_database);
	if (!worker_claim(&compare_shared->asker_pid))
		proc_exit(0);
	before_shmem_exit(at_exit, (Datum) 0);
	background_settings();
	a->context = AllocSetContextCreate(TopMemoryContext, "nodedb comparer", ALLOCSET_DEFAULT_SIZES);
	pgstat_report_activity(STATE_RUNNING, "comparing the tables of all nodes");
	while (last < LAST_STEPS)
	{
		CompareStep s = {.kind = STEP_NEXT, .stays_in_round = a->n_open > 0};

		if (a->n_open == 0)
			MemoryContextReset(a->context);
		take(a, &s);
		if (s.damage != NULL)
			pass_damaged(a, &s);
		else if (!s.over && s.has_roll_calls)
		{
			a->reached = s.range;
			a->open[a->n_open++] = (OpenRange){s.range, s.number, s.bytes};
		}
		last = s.over && !s.stays_in_round ? last + 1 : 0;
		if (a->n_open == STRETCH_RANGES || (s.over && s.stays_in_round))
			end_stretch(a);
	}
	proc_exit(0);
}
