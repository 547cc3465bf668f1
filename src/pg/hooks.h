/*
 * hooks.h: the functions by which modules take part in PostgreSQL's hooks.
 *
 * To add one, define it in its module, declare it here, and give it a row in hooks.c, which says
 * what each function does and when it runs.
 *
 * A utility, executor or planner hook encloses the later rows of its table, and runs them with
 * utility_next(), executor_next() or planner_next(). It may do so once, several times or never.
 * Each hook gets its own copy of the call, so hooks can be re-entered. The other kinds of hooks are
 * only notified, and call nothing.
 */
#ifndef NODEDB_HOOKS_H
#define NODEDB_HOOKS_H

#include "compat.h"

#include "util/function_calls.h"

#include "catalog/objectaccess.h"
#include "executor/execdesc.h"
#include "nodes/pathnodes.h"
#include "tcop/utility.h"

/* For _PG_init(). */
extern void hooks_install(void);

/* ---- utility commands ---- */

typedef struct UtilityCall UtilityCall;
/* A hook may change the call, which affects only the later rows. */
typedef void UtilityHook(UtilityCall *call);

struct UtilityCall
{
	PlannedStmt *pstmt;
	const char *source;
	bool read_only_tree;
	ProcessUtilityContext context;
	ParamListInfo params;
	QueryEnvironment *env;
	DestReceiver *dest;
	QueryCompletion *qc;
	UtilityHook *const *next; /* the next row */
};

static inline void utility_next(const UtilityCall *call)
{
	UtilityCall inner = *call;

	inner.next++;
	(*call->next)(&inner);
}

/* The same, for functions that take a callback and its argument. */
static inline void utility_next_callback(void *call)
{
	utility_next(call);
}

extern UtilityHook adoption_utility;
extern UtilityHook advisory_utility;
extern UtilityHook catalog_guard_utility;
extern UtilityHook database_utility;
extern UtilityHook ddl_utility;
extern UtilityHook disk_space_utility;
extern UtilityHook drain_exit_utility;
extern UtilityHook foreign_utility;
extern UtilityHook index_maintenance_utility;
extern UtilityHook largeobject_utility;
extern UtilityHook maintenance_locks_utility;
extern UtilityHook maintenance_utility;
extern UtilityHook notify_utility;
extern UtilityHook read_deferred_utility;
extern UtilityHook read_utility;
extern UtilityHook remote_analyze_utility;
extern UtilityHook restore_utility;
extern UtilityHook index_references_utility;
extern UtilityHook retry_utility;
extern UtilityHook sequence_utility;
extern UtilityHook settings_utility;
extern UtilityHook subscription_utility;
extern UtilityHook transaction_limits_utility;
extern UtilityHook trust_keys_utility;
extern UtilityHook type_oids_utility;
extern UtilityHook witness_utility;
extern UtilityHook copy_order_utility;

/* ---- the executor ---- */

typedef enum ExecutorPhase
{
	EXECUTOR_START,
	EXECUTOR_RUN,
	EXECUTOR_FINISH,
	EXECUTOR_END,
	EXECUTOR_PHASES
} ExecutorPhase;

typedef struct ExecutorCall ExecutorCall;
typedef void ExecutorHook(QueryDesc *query, const ExecutorCall *call);
typedef ExecutorHook *const ExecutorRow[EXECUTOR_PHASES]; /* NULL skips a phase */

struct ExecutorCall
{
	ExecutorRow *next;
	ExecutorPhase phase;
	int eflags;				 /* of ExecutorStart() */
	ScanDirection direction; /* this and the rest are arguments of ExecutorRun() */
	bool once;
	uint64 count;
	bool is_outermost; /* in ExecutorStart(): no library has hooks around this call's table */
};

static inline void executor_next(QueryDesc *query, const ExecutorCall *call)
{
	ExecutorCall inner = *call;
	ExecutorRow *row = call->next;

	while ((*row)[call->phase] == NULL)
		row++;
	inner.next = row + 1;
	(*row)[call->phase](query, &inner);
}

/* Run any phase of the later rows, with the arguments for a query that runs to its end at once. */
static inline void executor_next_phase(QueryDesc *query, const ExecutorCall *call,
									   ExecutorPhase phase)
{
	executor_next(query, &(ExecutorCall){call->next, phase, 0, ForwardScanDirection, true, 0});
}

extern ExecutorHook catalog_guard_executor_finish;
extern ExecutorHook catalog_guard_executor_run;
extern ExecutorHook catalog_guard_executor_start;
extern ExecutorHook database_executor_finish;
extern ExecutorHook drain_exit_executor_start;
extern ExecutorHook extension_queries_executor_start;
extern ExecutorHook foreign_executor_run;
extern ExecutorHook foreign_key_query_executor_start;
extern ExecutorHook insert_batch_executor_run;
extern ExecutorHook insert_batch_executor_start;
extern ExecutorHook peer_names_executor_start;
extern ExecutorHook ordered_executor_finish;
extern ExecutorHook ordered_executor_run;
extern ExecutorHook parallel_applier_executor_start;
extern ExecutorHook pushdown_executor_start;
extern ExecutorHook read_deferred_executor_finish;
extern ExecutorHook read_deferred_executor_run;
extern ExecutorHook read_executor_run;
extern ExecutorHook read_executor_start;
extern ExecutorHook retry_executor_end;
extern ExecutorHook retry_executor_finish;
extern ExecutorHook retry_executor_run;
extern ExecutorHook retry_executor_start;
extern ExecutorHook row_access_executor_end;
extern ExecutorHook row_access_executor_finish;
extern ExecutorHook row_access_executor_run;
extern ExecutorHook row_access_executor_start;
extern ExecutorHook session_executor_run;
extern ExecutorHook session_executor_start;
extern ExecutorHook subplans_executor_start;
extern ExecutorHook witness_executor_start;

/* ---- the planner ---- */

typedef struct PlannerCall PlannerCall;
/* A hook may change the call, which affects only the later rows. */
typedef PlannedStmt *PlannerHook(Query *query, PlannerCall *call);

struct PlannerCall
{
	const char *source;
	int options;
	ParamListInfo params;
	PlannerHook *const *next; /* the next row */
};

static inline PlannedStmt *planner_next(Query *query, const PlannerCall *call)
{
	PlannerCall inner = *call;

	inner.next++;
	return (*call->next)(query, &inner);
}

extern PlannerHook extension_queries_plan;
extern PlannerHook foreign_key_query_plan;
extern PlannerHook index_notes_plan;
extern PlannerHook pushdown_plan;
extern PlannerHook read_deferred_plan;
extern PlannerHook remote_plan;
extern PlannerHook rewrite_plan;
extern PlannerHook row_access_plan;
extern PlannerHook xids_plan;

/* ---- notifications ---- */

typedef void ObjectAccessHook(ObjectAccessType access, Oid catalog, Oid object, int subid,
							  void *arg);
extern ObjectAccessHook catalog_guard_object_access;
extern ObjectAccessHook ddl_touched_object_access;
extern ObjectAccessHook extension_queries_object_access;
extern ObjectAccessHook function_calls_object_access;
extern ObjectAccessHook index_notes_object_access;
extern ObjectAccessHook index_outdated_object_access;
extern ObjectAccessHook insert_batch_object_access;
extern ObjectAccessHook largeobject_object_access;
extern ObjectAccessHook named_objects_object_access;
extern ObjectAccessHook protect_object_access;
extern ObjectAccessHook read_object_access;
extern ObjectAccessHook retry_object_access;
extern ObjectAccessHook rights_object_access;
extern ObjectAccessHook role_local_object_access;
extern ObjectAccessHook sequence_object_access;
extern ObjectAccessHook subscription_object_access;
extern ObjectAccessHook type_oids_object_access;
extern ObjectAccessHook whole_node_object_access;

typedef void RelationInfoHook(PlannerInfo *root, Oid relid, bool is_parent, RelOptInfo *rel);
extern RelationInfoHook index_aside_relation_info;
extern RelationInfoHook pushdown_relation_info;
extern RelationInfoHook remote_relation_info;
extern RelationInfoHook subplans_relation_info;

typedef void PathlistHook(PlannerInfo *root, RelOptInfo *rel, Index index, RangeTblEntry *entry);
extern PathlistHook costs_pathlist;
extern PathlistHook position_pathlist;

extern void pushdown_upper_paths(PlannerInfo *root, UpperRelationKind stage, RelOptInfo *input,
								 RelOptInfo *output, void *extra);
extern void adoption_after_parse(void);
struct ParseState;
extern void read_schema_after_parse(struct ParseState *state, Query *query);

struct Port;
typedef void AuthenticationHook(struct Port *port, int status);
extern AuthenticationHook move_state_authentication;
extern AuthenticationHook settings_authentication;
extern AuthenticationHook start_authentication;
extern AuthenticationHook walsender_authentication;

typedef void LogHook(ErrorData *error);
extern LogHook databases_run_emit_log;
extern LogHook ddl_emit_log;
extern LogHook session_emit_log;
extern LogHook stale_login_emit_log;
extern LogHook stale_schema_emit_log;
extern LogHook witness_emit_log;
extern LogHook worker_emit_log;

extern void takeover_shmem_startup(void);

/* ---- calls of functions (util/function_calls.h) ---- */

extern CallFilter catalog_guard_wants_call;
extern CallWrapper catalog_guard_wrap_call;
extern CallFilter cron_wants_call;
extern CallWrapper cron_wrap_call;
extern CallFilter event_triggers_want_call;
extern CallWrapper event_triggers_wrap_call;
extern CallFilter folding_wants_call;
extern CallWrapper folding_wrap_call;
extern CallFilter foreign_data_wants_call;
extern CallWrapper foreign_data_wrap_call;
extern CallFilter read_stable_wants_call;
extern CallWrapper read_stable_wrap_call;
extern CallFilter sizes_wants_call;
extern CallWrapper sizes_wrap_call;
extern CallFilter redirect_wants_call;
extern CallFilter replayed_code_wants_call;
extern CallWrapper replayed_code_wrap_call;
extern CallFilter sequence_wants_call;
extern CallWrapper sequence_wrap_call;
extern CallFilter results_wants_call;
extern CallWrapper results_wrap_call;
extern CallFilter rights_wants_call;
extern CallWrapper rights_wrap_call;
extern CallFilter script_wants_call;
extern CallWrapper script_wrap_call;
extern CallFilter extension_replay_wants_call;
extern CallWrapper extension_replay_wrap_call;

#endif
