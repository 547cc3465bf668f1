/*
 * wait.c: a table is about to be spread: all nodes are told to prepare it, and are waited for (online.h).
 *
 * The session stands in a transaction, where nothing can be committed: the lease worker puts rows into nodedb.shard_builds for it, one for each member, and takes them out again when the session's
 * transaction is over, whichever way. It also writes down how far this node's builder is, and starts and ends it. One table at a time in each database, because a node prepares one there;
 * sessions stand in line. Once all members run 0.7, an extra row with node_id 0 describes the session to the builders. It names no table, which hides it from the table's users.
 *
 * Not waited for are nodes that are not connected or stand still (wait_headway()): they copy the rows at the schema change's place in the log. A node that reports that it cannot prepare the
 * table is an error, nothing has changed anywhere: at the schema change it would most likely fail as well, and stop applying.
 *
 * request.c decides which tables are prepared. The rows with a negative node_id belong to queue.c.
 */
#include "ddl/ddl.h"
#include "ddl/gather.h"
#include "layout.h"
#include "online.h"
#include "partitioned.h"
#include "queue.h"

#include "locks/waiting.h"
#include "state/member/major_upgrade.h"
#include "state/member/databases.h"
#include "state/worker/database_workers.h"
#include "state/replica/regroup.h"
#include "session/session.h"
#include "transaction_end.h"
#include "wait.h"
#include "state/worker/background.h"
#include "state/worker/worker_session.h"
#include "state/member/cluster_version.h"
#include "util/restarts.h"
#include "shmem.h"
#include "stop_event.h"

#include "access/xact.h"
#include "catalog/pg_type_d.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "storage/latch.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

#include <signal.h>

#define POLL_MS 100
#define PUBLISH_EVERY_MS 1000

/* ---- the session ---- */

typedef struct Wait
{
	ShardsJob	job;
	WaitHeadway headway;
	dsm_segment *description;
	MemoryContext context;
	bool		awaits_blockers;
	/* answers */
	int64		rows;			/* of this session, in nodedb.shard_builds */
	int64		open;			/* nodes that are waited for */
	char	   *failed;			/* "node: reason"; NULL: none */
	int64		blocker;		/* a transaction that postpones the switch, as node << 32 | pid; 0: none */
} Wait;

static bool wanting = false;	/* this transaction does */

void
shards_at_xact(XactEvent event)
{
	if (event != XACT_EVENT_COMMIT && event != XACT_EVENT_ABORT)
		return;
	shard_queue_release();
	if (!wanting)
		return;
	wanting = false;
	SpinLockAcquire(&shards_shared->lock);
	if (shards_shared->want_pid == MyProcPid)
		shards_shared->want_pid = 0;
	SpinLockRelease(&shards_shared->lock);
	database_workers_wake(WORKER_LEASES, databases_current_id(), DATABASE_WORK_BUILDS);
}

/* False: another session of this node is in line before us. */
static bool
ask(Wait *w)
{
	bool		free;

	SpinLockAcquire(&shards_shared->lock);
	free = shards_shared->want_pid == 0;
	if (free)
	{
		shards_shared->want_pid = MyProcPid;
		snprintf(w->job.session, NAMEDATALEN, "%u.%u.%d.%u", nodedb_shared->self, nodedb_shared->incarnation, MyProcPid, ++shards_shared->want_number);
		shards_shared->want = w->job;
		shards_shared->want_description = dsm_segment_handle(w->description);
		wanting = true;
	}
	SpinLockRelease(&shards_shared->lock);
	if (free)
		database_workers_wake(WORKER_LEASES, databases_current_id(), DATABASE_WORK_BUILDS);
	return free;
}

static void
look(void *arg)
{
	Wait	   *w = arg;
	Oid			types[] = {TEXTOID, INT4ARRAYOID, BOOLOID};
	Datum		values[] = {CStringGetTextDatum(w->job.session), wait_headway_still(&w->headway), BoolGetDatum(w->awaits_blockers)};
	bool		isnull;
	char	   *failed;

	if (SPI_execute_with_args("SELECT pg_catalog.count(*), pg_catalog.count(*) FILTER (WHERE (b.state NOT IN ('ready', 'failed') OR $3 AND b.message IS NOT NULL)"
							  " AND (n.connected AND b.node_id <> ALL ($2) OR n.is_self)),"
							  " pg_catalog.min(coalesce(n.name, b.node_id::pg_catalog.text) || ': ' || b.message) FILTER (WHERE b.state = 'failed'),"
							  " coalesce(pg_catalog.min((b.node_id::pg_catalog.int8 << 32) + pg_catalog.substring(b.message, '[0-9]+$')::pg_catalog.int8)"
							  " FILTER (WHERE $3 AND b.state = 'ready' AND n.connected), 0)"
							  " FROM nodedb.shard_builds b LEFT JOIN nodedb.nodes n ON n.node_id = b.node_id WHERE b.session = $1 AND b.node_id >= 0",
							  3, types, values, NULL, true, 1) != SPI_OK_SELECT || SPI_processed != 1)
		elog(ERROR, "nodedb: could not read nodedb.shard_builds");
	w->rows = DatumGetInt64(SPI_getbinval(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, 1, &isnull));
	w->open = DatumGetInt64(SPI_getbinval(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, 2, &isnull));
	w->blocker = DatumGetInt64(SPI_getbinval(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, 4, &isnull));
	failed = SPI_getvalue(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, 3);
	w->failed = failed == NULL ? NULL : MemoryContextStrdup(w->context, failed);
}

/* The blocker may in turn wait for this session or for a builder. The sharding then fails, and not the application. */
static void
check_deadlock(const Wait *w)
{
	lock_waiting_through((NdNodeId) (w->blocker >> 32), (uint32) w->blocker);
	(void) lock_waiting_check();	/* for lock_timeout */
}

static void
sleep_and_look(Wait *w)
{
	(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, POLL_MS, PG_WAIT_EXTENSION);
	ResetLatch(MyLatch);
	CHECK_FOR_INTERRUPTS();
	session_check_doomed();
	if (!wanting && !ask(w))
		return;
	wait_headway(&w->headway, nodedb_commit_timeout);
	wait_headway_warn(&w->headway, "The node will copy the rows when it resumes.");
	PushActiveSnapshot(GetTransactionSnapshot());
	session_internal(look, w);
	PopActiveSnapshot();
	check_deadlock(w);
}

void
ddl_shards_prepare(const Sharding *p, bool awaits_blockers)
{
	Oid			relid = p->relid;
	Wait	   *w;
	char	   *name;
	const char *session;
	bool		announced = false;

	if (partitioned_by_application(relid) || (relid != regroup_table && gather_must_ship(relid)))
		return;
	major_upgrade_refuse_schema_change();
	w = palloc0(sizeof(Wait));
	w->awaits_blockers = awaits_blockers && (LockTimeout == 0 || cluster_runs_0_7());	/* check_deadlock() enforces it */
	w->context = CurrentMemoryContext;
	name = get_rel_name(relid);
	if (name == NULL)
		return;					/* dropped since it was looked at; the caller looks again */
	strlcpy(w->job.table, name, NAMEDATALEN);
	strlcpy(w->job.schema, get_namespace_name(get_rel_namespace(relid)), NAMEDATALEN);
	strlcpy(w->job.column, p->column == NULL ? "" : p->column, sizeof(w->job.column));
	w->job.n_shards = Max(p->n_shards, 1);
	w->job.modulus = layout_base_modulus(p);
	session = worker_session_describe(false);	/* the notes of each index have its custom settings */
	w->description = dsm_create(strlen(session) + 1, 0);
	memcpy(dsm_segment_address(w->description), session, strlen(session) + 1);
	do
	{
		sleep_and_look(w);
		if (announced && w->rows == 0)
			ereport(ERROR,
					(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
					 errmsg("the preparation of table \"%s\" was canceled by another process", w->job.table),
					 errdetail("If the other nodes could not reach this one, they may have taken over the work."),
					 errhint("See nodedb.shards and nodedb.shard_builds.")));
		announced = w->rows > 0;
		if (w->failed != NULL)
			ereport(ERROR,
					(errcode(worker_session_take_sqlstate(w->failed)),
					 errmsg("table \"%s\" could not be prepared on every node", w->job.table),
					 errdetail("Node %s", w->failed),
					 errhint("Nothing has been changed. Check that node's server log, and try again.")));
	} while (!announced || w->open > 0);
	lock_waiting_end();
	dsm_detach(w->description);
	STOP_EVENT("shards-ready");
}

/* ---- the lease worker ---- */

typedef struct Mind
{
	ShardsJob	mine;			/* what a session of this node wants; no session: none */
	dsm_handle	description;	/* of that session */
	ShardsJob	job;			/* what this node is to prepare */
	char		state[NAMEDATALEN]; /* as it has told */
	bool		owner_is_gone;	/* the session's node is not connected */
	bool		leftovers;
	bool		announces;		/* this transaction has inserted the rows of `mine` */
} Mind;

static char *
text_at(int column)
{
	char	   *text = SPI_getvalue(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, column);

	return text == NULL ? "" : text;
}

static void
run(const char *sql, int n, Oid *types, Datum *values, int expected)
{
	if (SPI_execute_with_args(sql, n, types, values, NULL, false, 0) != expected)
		elog(ERROR, "nodedb: could not change nodedb.shard_builds");
}

bool
ddl_shards_have_leftovers(void)
{
	run("SELECT FROM pg_catalog.pg_class WHERE relnamespace = 'nodedb'::pg_catalog.regnamespace AND relkind = 'r' AND starts_with(relname, 'shard_build_')", 0, NULL, NULL, SPI_OK_SELECT);
	return SPI_processed > 0 || (shards_shared->pid == 0 && ddl_shards_files_left());
}

/* The segment is gone if the session has stopped waiting. */
static void
announce_session(const Mind *m)
{
	dsm_segment *segment = dsm_attach(m->description);

	if (segment == NULL)
		return;
	run("INSERT INTO nodedb.shard_builds (node_id, schema, table_name, shards, session, state, message) VALUES (0, '', '', $3, $1, 'settings', $2)",
		3, (Oid[]) {TEXTOID, TEXTOID, INT4OID},
		(Datum[]) {CStringGetTextDatum(m->mine.session), CStringGetTextDatum(dsm_segment_address(segment)), Int32GetDatum(m->mine.modulus)}, SPI_OK_INSERT);
	dsm_detach(segment);
}

static void
read_description(void *arg)
{
	char	  **text = arg;

	run("SELECT message FROM nodedb.shard_builds WHERE node_id = 0 AND session = $1", 1, (Oid[]) {TEXTOID}, (Datum[]) {CStringGetTextDatum(*text)}, SPI_OK_SELECT);
	*text = SPI_processed > 0 ? MemoryContextStrdup(TopTransactionContext, text_at(1)) : NULL;
}

void
ddl_shards_adopt_session(const ShardsJob *job)
{
	char	   *text = pstrdup(job->session);

	session_internal(read_description, &text);
	worker_session_adopt(text);
}

static void
mind_rows(void *arg)
{
	Mind	   *m = arg;
	Oid			types[] = {INT4OID, TEXTOID, TEXTOID, TEXTOID, TEXTOID, INT4OID};
	Datum		values[] = {Int32GetDatum(nodedb_shared->self), CStringGetTextDatum(m->mine.session), CStringGetTextDatum(m->mine.schema),
		CStringGetTextDatum(m->mine.table), CStringGetTextDatum(m->mine.column), Int32GetDatum(m->mine.n_shards)};

	run("DELETE FROM nodedb.shard_builds WHERE split_part(session, '.', 1)::int = $1 AND session <> $2 AND node_id >= 0", 2, types, values, SPI_OK_DELETE);
	if (m->mine.session[0] != '\0')
		run("INSERT INTO nodedb.shard_builds (node_id, schema, table_name, column_name, shards, session, state) SELECT node_id, $3, $4, nullif($5, ''), $6, $2, 'waiting' FROM nodedb.nodes"
			" WHERE NOT EXISTS (SELECT FROM nodedb.shard_builds WHERE node_id >= 0)", 6, types, values, SPI_OK_INSERT);
	m->announces = m->mine.session[0] != '\0' && SPI_processed > 0;
	if (m->announces && cluster_runs_0_7())
		announce_session(m);
	run("SELECT b.session, b.schema, b.table_name, coalesce(b.column_name, ''), b.shards, b.state, coalesce(n.connected, false),"
		" coalesce((SELECT shards FROM nodedb.shard_builds WHERE node_id = 0), b.shards) FROM nodedb.shard_builds b"
		" LEFT JOIN nodedb.nodes n ON n.node_id = split_part(b.session, '.', 1)::int WHERE b.node_id = $1", 1, types, values, SPI_OK_SELECT);
	if (SPI_processed > 0)
	{
		strlcpy(m->state, text_at(6), NAMEDATALEN);
		m->owner_is_gone = text_at(7)[0] == 'f';
		strlcpy(m->job.session, text_at(1), NAMEDATALEN);
		strlcpy(m->job.schema, text_at(2), NAMEDATALEN);
		strlcpy(m->job.table, text_at(3), NAMEDATALEN);
		strlcpy(m->job.column, text_at(4), sizeof(m->job.column));
		m->job.n_shards = atoi(text_at(5));
		m->job.modulus = atoi(text_at(8));
	}
	m->leftovers = ddl_shards_have_leftovers();
}

static const char *
state_text(ShardsPhase phase)
{
	switch (phase)
	{
		case SHARDS_IDLE:
		case SHARDS_STARTING:
			return "waiting";
		case SHARDS_SORTING:
			return "sorting";
		case SHARDS_COPYING:
			return "copying";
		case SHARDS_INDEXING:
			return "indexing";
		case SHARDS_FOLLOWING:
			return "following";
		case SHARDS_READY:
		case SHARDS_YIELDED:
		case SHARDS_DONE:
			return "ready";
		case SHARDS_FAILED:
			return "failed";
	}
	return "?";
}

static void
publish(void *arg)
{
	const ShardsShared *s = arg;
	Oid			types[] = {INT4OID, TEXTOID, TEXTOID, INT8OID, INT8OID, INT4OID, TEXTOID};
	Datum		values[] = {Int32GetDatum(nodedb_shared->self), CStringGetTextDatum(s->job.session), CStringGetTextDatum(state_text(s->phase)), Int64GetDatum(s->rows),
	Int64GetDatum(s->rows_estimated), Int32GetDatum(s->passes), CStringGetTextDatum(s->phase == SHARDS_FAILED || s->phase == SHARDS_READY ? s->message : "")};

	run("UPDATE nodedb.shard_builds SET state = $3, rows_copied = $4, rows_estimated = $5, passes = $6, message = nullif($7, '') WHERE node_id = $1 AND session = $2"
		" AND (state, rows_copied, rows_estimated, passes, message) IS DISTINCT FROM ($3, $4, $5, $6, nullif($7, ''))", 7, types, values, SPI_OK_UPDATE);
}

static void
fail_job(const char *message)
{
	SpinLockAcquire(&shards_shared->lock);
	shards_shared->phase = SHARDS_FAILED;
	strlcpy(shards_shared->message, message, sizeof(shards_shared->message));
	SpinLockRelease(&shards_shared->lock);
}

static Restarts restarts;

static void
start(const ShardsJob *job, BackgroundWorkerHandle **running)
{
	const char *exhausted = job->session[0] == '\0' ? NULL : restarts_exhausted(&restarts, job->session, "nodedb shard builder");

	SpinLockAcquire(&shards_shared->lock);
	shards_shared->job = *job;
	shards_shared->unwanted = false;
	shards_shared->phase = job->session[0] == '\0' ? SHARDS_IDLE : SHARDS_STARTING;
	shards_shared->relid = InvalidOid;
	shards_shared->rows = shards_shared->rows_estimated = shards_shared->passes = 0;
	shards_shared->switcher_pid = 0;
	SpinLockRelease(&shards_shared->lock);
	if (exhausted != NULL)
	{
		fail_job(exhausted);
		return;
	}
	restarts_count(&restarts, job->session);
	if (!worker_start(WORKER_SHARD_BUILDER, databases_current_id(), running))
	{
		fail_job("no background worker is free to prepare shards");
		ereport(LOG,
				(errmsg("nodedb: no background worker is free to prepare shards"),
				 errhint("Increase max_worker_processes.")));
	}
}

/* Nobody waits for it any more. */
static void
end(const ShardsJob *job)
{
	SpinLockAcquire(&shards_shared->lock);
	if (shards_shared->pid != 0 && strcmp(shards_shared->job.session, job->session) != 0 && shards_shared->phase != SHARDS_YIELDED && shards_shared->phase != SHARDS_DONE)
	{
		shards_shared->unwanted = true;
		kill(shards_shared->pid, SIGINT);
	}
	SpinLockRelease(&shards_shared->lock);
}

/* Its lease worker would remove the rows. Meanwhile no node could vacuum what its builder sees, and nobody else could spread a table. */
static void
forget_owner(void *arg)
{
	Oid			types[] = {TEXTOID};
	Datum		values[] = {CStringGetTextDatum(((Mind *) arg)->job.session)};

	run("DELETE FROM nodedb.shard_builds WHERE session = $1 AND node_id >= 0", 1, types, values, SPI_OK_DELETE);
}

static void
mind_owner(Mind *m)
{
	static char session[NAMEDATALEN];
	static TimestampTz seen = 0;

	if (!m->owner_is_gone || strcmp(session, m->job.session) != 0)
		seen = GetCurrentTimestamp();
	strlcpy(session, m->job.session, NAMEDATALEN);
	if (m->job.session[0] != '\0' && TimestampDifferenceExceeds(seen, GetCurrentTimestamp(), SHARDS_OWNER_GONE_MS))
		session_internal(forget_owner, m);
}

bool
ddl_start_shard_builder(void)
{
	static BackgroundWorkerHandle *running = NULL;
	static TimestampTz published = 0;
	Mind		m = {0};
	ShardsShared now;
	bool		over;

	if (pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_RUNNING)
	{
		end(&m.job);			/* its session would not hear of it */
		return true;
	}
	SpinLockAcquire(&shards_shared->lock);
	if (shards_shared->want_pid != 0)
		m.mine = shards_shared->want;
	m.description = shards_shared->want_description;
	now = *shards_shared;
	SpinLockRelease(&shards_shared->lock);
	session_internal(mind_rows, &m);
	/* A builder that started before the commit would not find the session's roles and settings. */
	if (m.announces)
	{
		database_workers_wake(WORKER_LEASES, databases_current_id(), DATABASE_WORK_BUILDS);
		return false;
	}
	if (m.job.session[0] == '\0' && m.mine.session[0] == '\0' && !m.leftovers && now.pid == 0)
		return true;
	mind_owner(&m);
	over = !worker_is_running(&running) && now.pid == 0;
	if (!over && strcmp(now.job.session, m.job.session) != 0)
		end(&m.job);
	else if (over && m.job.session[0] != '\0')
	{
		if (strcmp(now.job.session, m.job.session) != 0 || (now.phase != SHARDS_FAILED && now.phase != SHARDS_DONE))
			start(&m.job, &running);
	}
	else if (over && m.leftovers)
		start(&m.job, &running);
	/* A word of one node wakes the others: figures alone are told once in a while. */
	if (m.job.session[0] != '\0' && strcmp(now.job.session, m.job.session) == 0 &&
		(strcmp(m.state, state_text(now.phase)) != 0 || TimestampDifferenceExceeds(published, GetCurrentTimestamp(), PUBLISH_EVERY_MS)))
	{
		PushActiveSnapshot(GetTransactionSnapshot());
		session_internal(publish, &now);
		PopActiveSnapshot();
		published = GetCurrentTimestamp();
	}
	return false;
}

void
ddl_shards_init(void)
{
	ddl_before_change = ddl_shards_give_way;
	ddl_switch_is_prepared = ddl_shards_are_prepared;
}
