/*
 * worker_tasks.c: runs the tasks of worker_tasks.h, and finds the idle databases that have such work.
 *
 * A commit that creates work wakes the lease worker of its database. That wakeup is lost if the
 * server stops. After each start, the worker "nodedb survey" therefore reads the databases one at a
 * time, and wakes those that have work.
 *
 * Invariant: if a database has work, then its lease worker is running or starting, or a survey is
 * running or wanted.
 */
#include "worker_tasks.h"

#include "state/applier/aside_list.h"
#include "operate/compare/compare.h"
#include "state/member/damage.h"
#include "state/member/databases.h"
#include "ddl/ddl.h"
#include "decoding/decoding.h"
#include "state/worker/database_workers.h"
#include "internal.h"
#include "operate/repair/index_rebuild.h"
#include "operate/repair/repair.h"
#include "session/page_marks.h"
#include "shards/online.h"
#include "shards/queue.h"
#include "state/worker/background.h"

#include "executor/spi.h"
#include "miscadmin.h"
#include "storage/ipc.h"
#include "utils/lsyscache.h"

#define SURVEY_AGAIN_MS 10000

PGDLLEXPORT void nodedb_survey_prepare(void);

typedef bool (*WorkerTask)(void); /* runs in a transaction; false: call it again soon */

/* Set at startup and by a survey that fails. The home database's lease worker resets it. */
static pg_atomic_uint32 *survey_wanted = NULL;

Size worker_tasks_shmem_size(void)
{
	return MAXALIGN(sizeof(*survey_wanted));
}

void worker_tasks_shmem_init(void *at, bool found)
{
	survey_wanted = at;
	if (!found)
		pg_atomic_init_u32(survey_wanted, 1);
}

/* ---- the survey ---- */

/* A table that an older version of the extension lacks has no work. */
static bool has_rows(const char *table, const char *condition)
{
	if (!OidIsValid(get_relname_relid(table, nodedb_schema_oid())))
		return false;
	internal_read(psprintf("SELECT FROM nodedb.%s WHERE %s", table, condition), NULL, 1);
	return SPI_processed > 0;
}

static void query_work(void *found)
{
	*(bool *) found = has_rows("index_builds", "true") || has_rows("shard_builds", "true") ||
					  has_rows("slots", "true") || has_rows("slot_nodes", "true") ||
					  has_rows("comparison", COMPARE_IS_PENDING) ||
					  has_rows("differences", "true") || damage_tables() != NIL ||
					  ddl_shards_have_leftovers() || aside_list_indexes() != NIL;
}

static void find_work(void *found)
{
	if (OidIsValid(nodedb_am_oid()))
		session_internal(query_work, found);
}

static bool survey_database(void *arg)
{
	Oid database = *(Oid *) arg;
	bool found = false;

	background_begin();
	if (databases_is_replicated(database))
		databases_run(database, find_work, &found, sizeof(found));
	background_commit();
	if (found)
		database_workers_wake(WORKER_LEASES, database, DATABASE_WORK_BUILDS);
	return true;
}

static void repeat_after_failure(int code, Datum arg)
{
	if (code != 0)
		pg_atomic_write_u32(survey_wanted, 1);
}

void nodedb_survey_prepare(void)
{
	before_shmem_exit(repeat_after_failure, (Datum) 0);
}

void nodedb_survey_main(Oid database, MemoryContext context)
{
	List *databases;
	ListCell *cell;

	background_begin();
	MemoryContextSwitchTo(context);
	databases = list_delete_first(databases_list());
	background_commit();
	while (databases != NIL)
	{
		foreach (cell, databases)
			if (background_try(survey_database, &lfirst_oid(cell), context))
				databases = foreach_delete_current(databases, cell);
		if (databases != NIL)
			background_sleep(SURVEY_AGAIN_MS);
	}
}

static bool start_survey(void)
{
	if (!databases_current_is_home() || pg_atomic_exchange_u32(survey_wanted, 0) == 0 ||
		list_length(databases_list()) <= 1 || worker_start(WORKER_SURVEY, DATABASE_ID_HOME, NULL))
		return true;
	pg_atomic_write_u32(survey_wanted, 1);
	return false;
}

/* ---- the lease worker ---- */

static bool run_task(void *task)
{
	bool done;

	background_begin();
	done = !OidIsValid(nodedb_am_oid()) || (*(const WorkerTask *) task)();
	background_commit();
	return done;
}

bool worker_tasks_run(MemoryContext context)
{
	static WorkerTask tasks[] = {page_marks_write,
								 ddl_start_builder,
								 ddl_start_shard_builder,
								 shard_queue_supervise,
								 compare_start_if_needed,
								 repair_start_if_needed,
								 slot_sync_start_if_needed,
								 index_rebuild_start_if_needed,
								 start_survey};
	bool done = true;

	for (int i = 0; i < lengthof(tasks); i++)
		done &= background_try(run_task, &tasks[i], context);
	return done;
}
