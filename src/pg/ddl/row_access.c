/*
 * row_access.c: which rows a utility command finds in a table (row_access.h).
 *
 * PostgreSQL's own scans for a schema change, such as rewrites, index builds and constraint checks,
 * call the table access method directly. Everything that a user's code reads goes through the
 * executor or a nested command. The hooks here switch between the two, so no list of commands is
 * needed.
 *
 * Invariant: at the origin, no query finds a remote table empty.
 */
#include "row_access.h"

#include "gather.h"
#include "index_digest.h"
#include "trust_keys.h"

#include "placement.h"
#include "scale/remote/remote.h"
#include "state/replica/replicas.h"
#include "util/process_mode.h"

#include "commands/extension.h"
#include "executor/executor.h"
#include "optimizer/planner.h"
#include "utils/lsyscache.h"

static RowAccess *current; /* NULL while remote tables have their real rows */

static planner_hook_type prev_planner;
static ExecutorStart_hook_type prev_executor_start;
static ExecutorRun_hook_type prev_executor_run;
static ExecutorFinish_hook_type prev_executor_finish;
static ExecutorEnd_hook_type prev_executor_end;

static bool decide_locality(Relation rel, bool remote)
{
	if (gather_has_table(RelationGetRelid(rel)))
		return false;
	if (current != NULL && current->is_empty != NULL)
		return current->is_empty(current, rel, remote);
	return remote;
}

void row_access_enable(void)
{
	replicas_locality_hook = decide_locality;
}

static void set_access(RowAccess *access)
{
	remote_tables_empty += (access != NULL) - (current != NULL);
	current = access;
}

#define WITH_ACCESS(access, call)                                                                  \
	do                                                                                             \
	{                                                                                              \
		RowAccess *outer = current;                                                                \
                                                                                                   \
		set_access(access);                                                                        \
		PG_TRY();                                                                                  \
		{                                                                                          \
			(call);                                                                                \
		}                                                                                          \
		PG_FINALLY();                                                                              \
		{                                                                                          \
			set_access(outer);                                                                     \
		}                                                                                          \
		PG_END_TRY();                                                                              \
	} while (0)

/* An extension's script runs on every node, so its queries are part of the schema change. */
#define WITH_REAL_ROWS(call)                                                                       \
	do                                                                                             \
	{                                                                                              \
		if (likely(current == NULL) || creating_extension)                                         \
			(call);                                                                                \
		else                                                                                       \
			WITH_ACCESS(NULL, (announce_query(outer), call));                                      \
	} while (0)

static void announce_query(RowAccess *access)
{
	if (access->before_query != NULL)
		access->before_query(access);
}

void row_access_run(RowAccess *access, void (*run)(void *arg), void *arg)
{
	row_access_enable();
	WITH_ACCESS(access, run(arg));
}

void row_access_run_query(void (*run)(void *arg), void *arg)
{
	WITH_REAL_ROWS(run(arg));
}

/* ---- queries that cannot see the real rows ---- */

/* The script would have different effects on nodes with and without the table's rows. */
static void check_script_query(const PlannedStmt *plan)
{
	ListCell *cell;

	foreach (cell, plan->relationOids)
		if (nodedb_relid_is_distributed(lfirst_oid(cell)) &&
			placement_group(lfirst_oid(cell)) != PLACEMENT_DEFAULT)
			ereport(ERROR,
					(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					 errmsg("an extension script cannot use table \"%s\"",
							get_rel_name(lfirst_oid(cell))),
					 errdetail("The script runs on every node, but only some nodes have the "
							   "table's rows."),
					 errhint("Move the table to data group 1 with nodedb.place_table() first.")));
}

/* ---- hooks ---- */

static PlannedStmt *plan_query(Query *query, const char *text, int options, ParamListInfo params)
{
	PlannedStmt *plan = NULL;

	WITH_REAL_ROWS(
		(plan = (prev_planner ? prev_planner : standard_planner)(query, text, options, params)));
	return plan;
}

static void executor_start(QueryDesc *query, int eflags)
{
	if (unlikely(creating_extension) && current != NULL && !apply_active)
		check_script_query(query->plannedstmt);
	if (unlikely(apply_active))
		index_digest_note_query(query->plannedstmt);
	WITH_REAL_ROWS(
		(prev_executor_start ? prev_executor_start : standard_ExecutorStart)(query, eflags));
}

static void executor_run(QueryDesc *query, ScanDirection direction, uint64 count PG_ONCE)
{
	ExecutorRun_hook_type next = prev_executor_run ? prev_executor_run : standard_ExecutorRun;

	if (unlikely(apply_active) && trust_keys_answer(query))
		return;
	WITH_REAL_ROWS(pg_executor_run(next, query, direction, count, once));
}

static void executor_finish(QueryDesc *query)
{
	WITH_REAL_ROWS((prev_executor_finish ? prev_executor_finish : standard_ExecutorFinish)(query));
}

static void executor_end(QueryDesc *query)
{
	WITH_REAL_ROWS((prev_executor_end ? prev_executor_end : standard_ExecutorEnd)(query));
}

void row_access_init(void)
{
	trust_keys_init();
	prev_planner = planner_hook;
	planner_hook = plan_query;
	prev_executor_start = ExecutorStart_hook;
	ExecutorStart_hook = executor_start;
	prev_executor_run = ExecutorRun_hook;
	ExecutorRun_hook = executor_run;
	prev_executor_finish = ExecutorFinish_hook;
	ExecutorFinish_hook = executor_finish;
	prev_executor_end = ExecutorEnd_hook;
	ExecutorEnd_hook = executor_end;
}
