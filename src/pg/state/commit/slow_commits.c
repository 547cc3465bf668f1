/*
 * slow_commits.c: times the steps of each commit (slow_commits.h).
 *
 * A commit that takes at least nodedb.log_min_commit_duration is reported in the server log and in
 * nodedb.slow_commits. nodedb.waits shows the commits and reads that are waiting now, because
 * PostgreSQL 15 has only one wait event, "Extension", for all extensions.
 *
 * A commit reads the clock five times and writes to its backend's own entry. The report and
 * the histograms (commit_latency.h) are written after the turnstile has advanced, so no other
 * commit waits for them.
 */
#include "slow_commits.h"

#include "commit_latency.h"
#include "state/member/health.h"
#include "transaction_end.h"

#include "access/xact.h"
#include "fmgr.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "storage/proc.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

PG_FUNCTION_INFO_V1(nodedb_show_slow_commits);
PG_FUNCTION_INFO_V1(nodedb_show_waits);

/*
 * A backend's current step. Only that backend writes it, without a lock, so a reader may see a step
 * with the start time of the previous one.
 */
typedef struct BackendStep
{
	int pid;
	int step;
	TimestampTz since;
} BackendStep;

int nodedb_log_min_commit_duration = 1000;

static BackendStep *backend_steps = NULL;
static TimestampTz began[COMMIT_STEPS + 1];
static CommitStep step = COMMIT_NOT_BEGUN;
static bool reads = false; /* this backend's entry shows a read */

static const char *const events[COMMIT_STEPS] = {
	[COMMIT_IN_LOG] = "before-propose",
	[COMMIT_LEDGER] = "granted",
	[COMMIT_TURN] = "before-turn",
	[COMMIT_TABLES] = "in-turn",
};

static const char *const waits[READ_STEPS] = {
	[COMMIT_IN_LOG] = "a majority of the nodes logs and certifies the transaction",
	[COMMIT_LEDGER] = "the ledger row is written",
	[COMMIT_TURN] = "earlier transactions are applied on this node first",
	[COMMIT_TABLES] = "PostgreSQL commits",
	[READ_ROUND] = "a majority of the nodes confirms the commit position for a read",
	[READ_APPLIED] = "changes that were committed before a read are applied on this node",
};

Size slow_commits_size(void)
{
	return mul_size(MaxBackends, sizeof(BackendStep));
}

void slow_commits_shmem_init(void *at, bool found)
{
	backend_steps = at;
	if (!found)
		memset(backend_steps, 0, slow_commits_size());
}

static void publish_step(int what, TimestampTz since)
{
	int i = pg_backend(MyProc);

	if (backend_steps != NULL && i >= 0 && i < MaxBackends)
		backend_steps[i] = (BackendStep){.pid = MyProcPid, .step = what, .since = since};
}

static void enter_step(CommitStep now)
{
	step = now;
	publish_step((int) now, began[now]);
}

void slow_commits_read(ReadStep now)
{
	reads = now != READ_GOES_ON;
	publish_step((int) now, reads ? GetCurrentTimestamp() : 0);
}

void slow_commits_step(const char *event)
{
	for (int i = COMMIT_IN_LOG; i < COMMIT_STEPS; i++)
	{
		if (strcmp(events[i], event) != 0)
			continue;
		/* A log entry without a transaction, such as a reservation, does not have these steps. */
		if (i != COMMIT_IN_LOG && step == COMMIT_NOT_BEGUN)
			return;
		began[i] = GetCurrentTimestamp();
		for (int k = step + 1; k < i; k++)
			began[k] = began[i];
		enter_step((CommitStep) i);
		return;
	}
}

/* ---- end of transaction ---- */

static void record_slow_commit(const SlowCommit *c)
{
	SlowCommits *s = &nodedb_health->slow_commits;

	SpinLockAcquire(&s->lock);
	s->kept[s->n++ % SLOW_COMMITS_KEPT] = *c;
	SpinLockRelease(&s->lock);
}

static void log_slow_commit(const SlowCommit *c, int64 total)
{
	ereport(LOG,
			(errmsg("nodedb: a commit took %.1f ms", (double) total / 1000),
			 errdetail("The commit spent %.1f ms on replication to a majority and certification, "
					   "%.1f ms waiting for earlier transactions to be applied on this node, and "
					   "%.1f ms in PostgreSQL.",
					   (double) c->us[COMMIT_IN_LOG] / 1000,
					   (double) (c->us[COMMIT_LEDGER] + c->us[COMMIT_TURN]) / 1000,
					   (double) c->us[COMMIT_TABLES] / 1000),
			 errhint("See nodedb.health for the network and disk latency of each node.")));
}

void slow_commits_at_xact(XactEvent event)
{
	SlowCommit c = {0};
	int64 total = 0;

	if (event != XACT_EVENT_COMMIT && event != XACT_EVENT_ABORT)
		return;
	if (reads)
		slow_commits_read(READ_GOES_ON);
	if (step == COMMIT_NOT_BEGUN)
		return;
	if (event == XACT_EVENT_COMMIT && step == COMMIT_TABLES)
	{
		c.ended = began[COMMIT_STEPS] = GetCurrentTimestamp();
		for (int i = COMMIT_IN_LOG; i < COMMIT_STEPS; i++)
			total += c.us[i] = began[i + 1] - began[i];
		commit_latency_observe(&c);
	}
	enter_step(COMMIT_NOT_BEGUN);
	if (nodedb_health == NULL || total == 0 || nodedb_log_min_commit_duration < 0 ||
		total < (int64) nodedb_log_min_commit_duration * 1000)
		return;
	c.pid = MyProcPid;
	c.role = GetSessionUserId();
	record_slow_commit(&c);
	log_slow_commit(&c, total);
}

/* ---- views ---- */

static Datum milliseconds(int64 us)
{
	return Float8GetDatum((double) us / 1000);
}

/* show_slow_commits(): the newest first */
Datum nodedb_show_slow_commits(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;
	SlowCommits *all = palloc(sizeof(SlowCommits));

	if (nodedb_health == NULL)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("nodedb must be loaded at server start")));
	InitMaterializedSRF(fcinfo, 0);
	SpinLockAcquire(&nodedb_health->slow_commits.lock);
	memcpy(all, &nodedb_health->slow_commits, sizeof(SlowCommits));
	SpinLockRelease(&nodedb_health->slow_commits.lock);
	for (uint64 i = all->n; i > 0 && i + SLOW_COMMITS_KEPT > all->n; i--)
	{
		const SlowCommit *c = &all->kept[(i - 1) % SLOW_COMMITS_KEPT];
		int64 total = 0;
		Datum values[7];
		bool nulls[7] = {false};

		for (int k = COMMIT_IN_LOG; k < COMMIT_STEPS; k++)
			total += c->us[k];
		values[0] = TimestampTzGetDatum(c->ended);
		values[1] = Int32GetDatum(c->pid);
		values[2] = ObjectIdGetDatum(c->role);
		values[3] = milliseconds(total);
		values[4] = milliseconds(c->us[COMMIT_IN_LOG]);
		values[5] = milliseconds(c->us[COMMIT_LEDGER] + c->us[COMMIT_TURN]);
		values[6] = milliseconds(c->us[COMMIT_TABLES]);
		tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
	}
	return (Datum) 0;
}

/* show_waits(): commits in progress, and reads that are waiting */
Datum nodedb_show_waits(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *rsinfo = (ReturnSetInfo *) fcinfo->resultinfo;

	InitMaterializedSRF(fcinfo, 0);
	for (int i = 0; backend_steps != NULL && i < MaxBackends; i++)
	{
		BackendStep p = backend_steps[i];
		Datum values[3];
		bool nulls[3] = {false};

		if (p.step <= COMMIT_NOT_BEGUN || p.step >= READ_STEPS)
			continue;
		values[0] = Int32GetDatum(p.pid);
		values[1] = CStringGetTextDatum(waits[p.step]);
		values[2] = TimestampTzGetDatum(p.since);
		tuplestore_putvalues(rsinfo->setResult, rsinfo->setDesc, values, nulls);
	}
	return (Datum) 0;
}
