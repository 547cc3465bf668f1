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

#include "event_triggers.h"
#include "extension_rows.h"
#include "gather.h"
#include "index_digest.h"
#include "trust_keys.h"

#include "hooks.h"
#include "scale/remote/remote.h"
#include "state/replica/replicas.h"
#include "util/process_mode.h"

#include "commands/extension.h"

static RowAccess *current; /* NULL while remote tables have their real rows */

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
		RowAccess *volatile outer = current;                                                       \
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
		extension_rows_check_group(lfirst_oid(cell));
}

/* ---- hooks ---- */

PlannedStmt *row_access_plan(Query *query, PlannerCall *call)
{
	List *rewritten = event_triggers_adapt_query(query);
	PlannedStmt *plan = NULL;

	WITH_REAL_ROWS((plan = planner_next(query, call)));
	plan->relationOids = list_concat(plan->relationOids, rewritten);
	return plan;
}

void row_access_executor_start(QueryDesc *query, const ExecutorCall *call)
{
	if (unlikely(creating_extension) && current != NULL && !apply_active)
		check_script_query(query->plannedstmt);
	if (unlikely(apply_active))
		index_digest_note_query(query->plannedstmt);
	WITH_REAL_ROWS(executor_next(query, call));
	gather_check_query(query);
	event_triggers_check_query(query);
}

void row_access_executor_run(QueryDesc *query, const ExecutorCall *call)
{
	if (unlikely(apply_active) && trust_keys_answer(query))
		return;
	ddl_ctas_keep_columns(query);
	WITH_REAL_ROWS(executor_next(query, call));
}

void row_access_executor_finish(QueryDesc *query, const ExecutorCall *call)
{
	WITH_REAL_ROWS(executor_next(query, call));
}

void row_access_executor_end(QueryDesc *query, const ExecutorCall *call)
{
	WITH_REAL_ROWS(executor_next(query, call));
}
