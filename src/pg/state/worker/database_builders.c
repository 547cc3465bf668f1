/*
 * database_builders.c: starts, watches and ends the builders of new databases (database_builders.h).
 */
#include "database_builders.h"

#include "database_workers.h"
#include "state/member/databases.h"
#include "state/member/serving.h"
#include "state/replica/move_state.h"
#include "util/monotonic.h"
#include "worker_slots.h"

#include "access/xact.h"
#include "catalog/pg_database.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "storage/ipc.h"
#include "storage/proc.h"

#define BUILDERS_MAX 8
#define STALL_MS 100 /* a ticket that is next for so long may be waiting for a database task */
/* The origin is silent while it commits, and this node may apply the entry much later. */
#define KEEP_READY_MS 60000
/* The origin asks the nodes in turn, and waits for each at most serving_patience_ms(). */
#define SILENT_PATIENCES 3

typedef struct Builder
{
	BuilderJob job; /* the raft worker writes it while the state is NONE and no process runs */

	/* Under Builders.lock. */
	BuilderState state;
	bool is_published;
	Oid template; /* InvalidOid until the builder knows it */

	/* The builder writes these before the state. */
	char version[NAMEDATALEN];
	BuilderError error;

	/* Only the raft worker uses these. */
	BackgroundWorkerHandle *process;
	uint64 heard_ms;
} Builder;

typedef struct Builders
{
	slock_t lock; /* a leaf */
	Builder all[BUILDERS_MAX];
} Builders;

static Builders *builders = NULL;
static Builder *mine = NULL;

Size database_builders_shmem_size(void)
{
	return sizeof(Builders);
}

void database_builders_shmem_init(void *at, bool found)
{
	builders = at;
	if (found)
		return;
	memset(builders, 0, sizeof(Builders));
	SpinLockInit(&builders->lock);
}

static bool has_builders; /* raft worker: false if no builder is in use */

static BuilderState get_state(Builder *builder)
{
	BuilderState state;

	SpinLockAcquire(&builders->lock);
	state = builder->state;
	SpinLockRelease(&builders->lock);
	return state;
}

static void set_state(Builder *builder, BuilderState state)
{
	SpinLockAcquire(&builders->lock);
	builder->state = state;
	SpinLockRelease(&builders->lock);
}

/* ---- requests ---- */

static bool is_in_use(Builder *builder)
{
	return builder->process != NULL || get_state(builder) != BUILDER_NONE;
}

static BuilderState start_builder(const BuilderJob *job)
{
	Builder *unused = NULL;
	bool has_others = false;
	uint8 number;

	if (job->origin != nodedb_shared->self && !serving_check().ready)
		return BUILDER_NOT_SERVING;
	for (Builder *builder = builders->all; builder < builders->all + BUILDERS_MAX; builder++)
		if (is_in_use(builder))
			has_others = true;
		else
			unused = builder;
	/* Each builder needs a second worker slot to finish. */
	if (unused == NULL || (has_others && worker_slots_for_optional() <= 0))
		return BUILDER_QUEUED;
	number = (uint8) (unused - builders->all);
	unused->job = *job;
	unused->is_published = false;
	unused->template = InvalidOid;
	unused->heard_ms = monotonic_ms();
	has_builders = true;
	set_state(unused, BUILDER_STARTING);
	if (worker_start_with(WORKER_DATABASE_BUILDER, DATABASE_ID_HOME, &number, sizeof(number),
						  &unused->process))
		return BUILDER_STARTING;
	set_state(unused, BUILDER_NONE);
	return has_others ? BUILDER_QUEUED : BUILDER_NO_WORKER;
}

static void put_reply(Builder *builder, NdBuf *reply)
{
	BuilderState state = get_state(builder);

	nd_buf_u8(reply, state);
	if (state != BUILDER_FAILED)
		return;
	nd_buf_u32(reply, (uint32) builder->error.sqlerrcode);
	nd_buf_text(reply, builder->error.message);
	nd_buf_text(reply, builder->error.detail);
	nd_buf_text(reply, builder->error.hint);
}

CallStatus database_builders_serve(CallRequest *request, NdBuf *reply)
{
	BuilderRequest kind = nd_read_u8(&request->body);
	BuilderJob job = {.origin = request->from};
	Builder *found = NULL;

	job.database = nd_read_u32(&request->body);
	job.origin_pid = nd_read_u32(&request->body);
	if (kind == BUILDER_START)
		(void) nd_read_text(&request->body, job.command, sizeof(job.command));
	if (request->body.failed || kind < BUILDER_START || kind > BUILDER_STOP)
		return CALL_UNSUPPORTED;
	for (Builder *builder = builders->all; builder < builders->all + BUILDERS_MAX; builder++)
		if (builder->job.database == job.database && is_in_use(builder))
			found = builder;
	if (found == NULL && kind == BUILDER_START)
		nd_buf_u8(reply, start_builder(&job));
	else if (found == NULL || found->job.origin != job.origin ||
			 found->job.origin_pid != job.origin_pid)
		nd_buf_u8(reply, serving_check().ready || job.origin == nodedb_shared->self
							 ? BUILDER_NONE
							 : BUILDER_NOT_SERVING);
	else
	{
		found->heard_ms = monotonic_ms();
		if (kind == BUILDER_STOP)
			set_state(found, BUILDER_NONE);
		put_reply(found, reply);
	}
	return CALL_OK;
}

/* ---- watching ---- */

static bool commit_order_stands(uint64 now_ms)
{
	static uint64 ticket = 0;
	static uint64 since_ms;
	uint64 turn = pg_atomic_read_u64(&nodedb_shared->turn);

	if (turn != ticket || turn >= pg_atomic_read_u64(&nodedb_shared->tickets_end))
		since_ms = now_ms;
	ticket = turn;
	return now_ms >= since_ms + STALL_MS;
}

/* This reads without a lock, so a result can be outdated. That costs at most one copy. */
static bool waits_for_database(const volatile PGPROC *proc, Oid database)
{
	const LOCK *lock = proc->waitLock;
	LOCKTAG tag;

	SET_LOCKTAG_OBJECT(tag, InvalidOid, DatabaseRelationId, database, 0);
	return lock != NULL && memcmp(&lock->tag, &tag, sizeof(tag)) == 0;
}

/*
 * A login can wait, as it does on one server, and so can another copy. A command on the template
 * cannot, because it may have reserved a key that CREATE DATABASE needs.
 */
static bool cannot_wait(const PGPROC *proc, Oid template, bool order_stands)
{
	WorkerKind kind = worker_kind_of(proc->pid);
	uint64 ticket;
	Oid database;

	if (proc->waitLockMode != RowExclusiveLock && proc->waitLockMode != ShareLock)
		return true;
	if (database_workers_next_ticket(&ticket, &database) && database == template)
		return true;
	return kind == WORKER_DATABASE_TASK && (order_stands || move_any_is_urgent());
}

static bool must_end(Builder *builder, uint64 now_ms, bool order_stands)
{
	Oid template = builder->template;
	uint64 silent_ms = now_ms - builder->heard_ms;
	bool watches_origin =
		get_state(builder) == BUILDER_READY && strcmp(builder->job.command, BUILDER_HOLD) == 0;
	bool is_silent = !watches_origin && silent_ms > SILENT_PATIENCES * serving_patience_ms();

	if (is_silent && (get_state(builder) != BUILDER_READY || silent_ms > KEEP_READY_MS))
		return true;
	for (uint32 i = 0; OidIsValid(template) && i < ProcGlobal->allProcCount; i++)
	{
		const PGPROC *proc = &ProcGlobal->allProcs[i];

		if (waits_for_database(proc, template) &&
			(is_silent || cannot_wait(proc, template, order_stands)))
			return true;
	}
	return false;
}

static void reap_builder(Builder *builder)
{
	if (builder->process == NULL || worker_is_running(&builder->process))
		return;
	if (get_state(builder) != BUILDER_FAILED)
		set_state(builder, BUILDER_NONE);
	if (!builder->is_published)
		(void) worker_start(WORKER_DATABASE_CLEANUP, DATABASE_ID_HOME, NULL);
}

void database_builders_watch(void)
{
	if (!has_builders)
		return;
	has_builders = false;
	for (Builder *builder = builders->all; builder < builders->all + BUILDERS_MAX; builder++)
	{
		uint64 now_ms;

		/* Only this process can take a builder out of the state NONE. */
		if (builder->process == NULL && builder->state == BUILDER_NONE)
			continue;
		has_builders = true;
		now_ms = monotonic_ms();
		reap_builder(builder);
		if (must_end(builder, now_ms, commit_order_stands(now_ms)))
			set_state(builder, BUILDER_NONE);
		if (builder->process != NULL && get_state(builder) == BUILDER_NONE)
			TerminateBackgroundWorker(builder->process);
	}
}

/* ---- any process ---- */

bool database_builders_have_copy(Oid database, const char *command, const char *version)
{
	bool found = false;

	SpinLockAcquire(&builders->lock);
	for (Builder *builder = builders->all; builder < builders->all + BUILDERS_MAX; builder++)
		found |= builder->state == BUILDER_READY && builder->job.database == database &&
				 strcmp(builder->job.command, command) == 0 &&
				 strcmp(builder->version, version) == 0;
	SpinLockRelease(&builders->lock);
	return found;
}

static void stop_builders(Oid database, Oid template, bool spares_ready, bool publishes)
{
	SpinLockAcquire(&builders->lock);
	for (Builder *builder = builders->all; builder < builders->all + BUILDERS_MAX; builder++)
		if (builder->state != BUILDER_NONE && !(spares_ready && builder->state == BUILDER_READY) &&
			(builder->job.database == database ||
			 (OidIsValid(template) && builder->template == template)))
		{
			builder->state = BUILDER_NONE;
			builder->is_published = publishes;
		}
	SpinLockRelease(&builders->lock);
	nodedb_wake(&nodedb_shared->raft_latch);
}

void database_builders_stop_unfinished(Oid database)
{
	stop_builders(database, InvalidOid, true, false);
}

void database_builders_release(Oid database)
{
	stop_builders(database, InvalidOid, false, true);
}

void database_builders_stop_all(Oid template)
{
	stop_builders(InvalidOid, template, false, false);
}

/* ---- the builder ---- */

/* Returns false if the builder has failed or been told to end. */
static bool advance_state(BuilderState state)
{
	bool is_active;

	SpinLockAcquire(&builders->lock);
	is_active = mine->state != BUILDER_NONE && mine->state != BUILDER_FAILED;
	if (is_active)
		mine->state = state;
	SpinLockRelease(&builders->lock);
	return is_active;
}

/* PostgreSQL releases the session locks of a process only if it aborts a transaction. */
static void detach_builder(int code, Datum arg)
{
	(void) advance_state(BUILDER_NONE);
	AbortOutOfAnyTransaction();
	LockReleaseAll(DEFAULT_LOCKMETHOD, true);
}

const BuilderJob *database_builder_attach(void)
{
	mine = &builders->all[(uint8) MyBgworkerEntry->bgw_extra[0]];
	before_shmem_exit(detach_builder, (Datum) 0);
	return &mine->job;
}

void database_builder_report_template(Oid template)
{
	SpinLockAcquire(&builders->lock);
	mine->template = template;
	SpinLockRelease(&builders->lock);
}

void database_builder_report_locked(void)
{
	if (!advance_state(BUILDER_COPYING))
		proc_exit(0);
}

void database_builder_report_ready(const char *version)
{
	strlcpy(mine->version, version, sizeof(mine->version));
	if (!advance_state(BUILDER_READY))
		proc_exit(0);
}

static void copy_text(char *to, Size size, const char *text)
{
	if (text == NULL)
		text = "";
	strlcpy(to, text, pg_mbcliplen(text, (int) strlen(text), (int) size - 1) + 1);
}

void database_builder_report_error(const ErrorData *error)
{
	mine->error.sqlerrcode = error->sqlerrcode;
	copy_text(mine->error.message, sizeof(mine->error.message), error->message);
	copy_text(mine->error.detail, sizeof(mine->error.detail), error->detail);
	copy_text(mine->error.hint, sizeof(mine->error.hint), error->hint);
	(void) advance_state(BUILDER_FAILED);
}
