/*
 * hooks.c: installs nodedb's hooks, and lists the modules that each one runs, in order.
 *
 * There are up to two hooks of each kind. The inner one is installed when nodedb is loaded, and
 * encloses the "earlier" libraries, which precede nodedb in shared_preload_libraries. The outer one
 * is installed when shared memory is created, and also encloses the "later" ones. So a call passes
 * through the outer list, the later libraries, the inner list, the earlier libraries and PostgreSQL.
 *
 * Invariants:
 * 1. No other file installs a hook (test/lint/one_place.py). transaction_end.c has the callbacks.
 * 2. Every process has the same lists. A function that concerns only some processes returns at once
 *    in the others.
 */
#include "hooks.h"

#include "ddl/extension_update.h"
#include "ddl/global_index.h"
#include "ddl/shard_errors.h"
#include "redirect/redirect.h"
#include "scale/keys/keys.h"
#include "scale/remote/write_queue.h"
#include "scale/tenant/guarded_casts.h"
#include "scale/tenant/tenant.h"
#include "ddl/hidden_keys.h"
#include "ddl/invalidations.h"
#include "shards/as_table.h"
#include "shards/partitioned.h"
#include "shards/upgrade.h"
#include "state/member/conversion.h"
#include "state/replica/resharded.h"
#include "shmem.h"
#include "util/unused_snapshot.h"

/* Kerberos' headers are not needed, and Port has the same layout without them. */
#undef ENABLE_GSS
#include "executor/executor.h"
#include "libpq/auth.h"
#include "miscadmin.h"
#include "optimizer/paths.h"
#include "optimizer/plancat.h"
#include "optimizer/planner.h"
#include "parser/analyze.h"
#include "storage/ipc.h"
#include "utils/fmgroids.h"

/* The hooks that nodedb has found, or PostgreSQL's own functions. */
typedef struct OtherHooks
{
	ProcessUtility_hook_type utility;
	ExecutorStart_hook_type start;
	ExecutorRun_hook_type run;
	ExecutorFinish_hook_type finish;
	ExecutorEnd_hook_type end;
	planner_hook_type planner;
	object_access_hook_type object_access;
	get_relation_info_hook_type relation_info;
	set_rel_pathlist_hook_type pathlist;
	create_upper_paths_hook_type upper_paths;
	post_parse_analyze_hook_type after_parse;
	ClientAuthentication_hook_type authentication;
	emit_log_hook_type emit_log;
	needs_fmgr_hook_type needs_fmgr;
	fmgr_hook_type fmgr;
	shmem_request_hook_type shmem_request;
	shmem_startup_hook_type shmem_startup;
} OtherHooks;

static OtherHooks earlier;
static OtherHooks later;

static UtilityHook later_utility, earlier_utility;
static ExecutorHook later_executor, earlier_executor;
static PlannerHook earlier_planner;
static ObjectAccessHook later_object_access, earlier_object_access;

/* ---- hooks that enclose the later rows, outermost first ---- */

static UtilityHook *const outer_utility_rows[] = {
	shard_errors_utility,  /* names the application's table in an error, instead of a shard */
	retry_utility,		   /* sees all that an attempt does, to know whether it may run again */
	catalog_guard_utility, /* must enclose every hook that writes to a catalog */
	adoption_utility,	   /* applies stored settings that have changed since the login */
	witness_utility,	   /* refuses COPY and LISTEN on a witness */
	largeobject_utility,   /* records a large object's new owner, privileges and comment */
	foreign_utility,	   /* notes COPY and TRUNCATE of foreign tables */
	maintenance_utility,   /* limits how long a command such as VACUUM blocks the applier */
	disk_space_utility,	   /* lets DROP and TRUNCATE use the reserve of a full disk */
	later_utility,
};

static UtilityHook *const inner_utility_rows[] = {
	drain_exit_utility,			/* ends a drained node's session before a new transaction */
	write_queue_utility,		/* sends queued remote changes before their tables change */
	restore_utility,			/* adapts or refuses the command before it is recorded */
	subscription_utility,		/* replicates the result of a command on a subscription */
	index_references_utility,	/* keeps the OIDs of the indexes that rows refer to */
	shard_statements_utility,	/* adapts COPY TO and ONLY to sharded tables */
	copy_order_utility,			/* keeps COPY from buffering rows while user code runs */
	partitioned_utility,		/* shards a new partition with a second command */
	ddl_utility,				/* reserves and records it, so the rest runs in log order */
	shard_commands_utility,		/* passes a command on to the shards */
	database_utility,			/* replicates commands on databases */
	trust_keys_utility,			/* keeps a replay from validating foreign keys */
	index_maintenance_utility,	/* skips a REINDEX that has nothing left to rebuild */
	notify_utility,				/* captures NOTIFY, and connects LISTEN to the other nodes */
	advisory_utility,			/* makes DISCARD ALL release cluster-wide advisory locks */
	sequence_utility,			/* makes the command draw the cluster's sequence values */
	read_deferred_utility,		/* confirms the transaction's reads before an error leaves */
	read_utility,				/* waits for the commits that the command must see */
	remote_analyze_utility,		/* extends ANALYZE to remote tables and to other nodes */
	type_oids_utility,			/* gives new types the OIDs in the command's record */
	transaction_limits_utility, /* protects the limits that an administrator has stored */
	maintenance_locks_utility,	/* locks each table that the command rebuilds on all nodes */
	settings_utility,			/* makes ALTER SYSTEM reach all nodes */
	claims_utility,				/* checks global keys after COPY and SET CONSTRAINTS */
	global_index_utility,		/* allows a unique index without the distribution column */
	extension_owner_utility,	/* gives nodedb's own objects to the bootstrap superuser */
	earlier_utility,
};

/* The columns are ExecutorStart, ExecutorRun, ExecutorFinish and ExecutorEnd. */
static ExecutorRow outer_executor_rows[] = {
	/* Only in a parallel applier: gives up if an index function reads a table. */
	{parallel_applier_executor_start},
	/* Names the application's table in an error, instead of a shard. */
	{NULL, shard_errors_executor, shard_errors_executor},
	/* Runs the whole statement again, so it must enclose everything that a session runs. */
	{retry_executor_start, retry_executor_run, retry_executor_finish, retry_executor_end},
	/* Shows the partition keys that a surrounding command has hidden. */
	{global_index_executor, global_index_executor, global_index_executor},
	/* Lets the next row search the shards for a global key, under the query's snapshot. */
	{key_lookup_executor_start},
	/* Replaces a template with the plan for the tenant's shard, which all later rows must see. */
	{tenant_executor_start, tenant_executor_run, NULL, tenant_executor_end},
	/* Tells the catalog writes of queries from those of commands. */
	{catalog_guard_executor_start, catalog_guard_executor_run, catalog_guard_executor_finish},
	/* Refuses reads of replicated data on a witness. */
	{witness_executor_start},
	/* Notes writes to foreign tables. */
	{NULL, foreign_executor_run},
	{later_executor, later_executor, later_executor, later_executor},
};

static ExecutorRow inner_executor_rows[] = {
	/* Ends a drained node's session before a new transaction. */
	{drain_exit_executor_start},
	/* Keeps the roles that an extension's script reads unchanged. */
	{extension_queries_executor_start},
	/* Replicates an UPDATE of pg_database or pg_extension. */
	{NULL, NULL, database_executor_finish},
	/* Shows the real rows of remote tables to the queries inside a schema change. */
	{row_access_executor_start, row_access_executor_run, row_access_executor_finish,
	 row_access_executor_end},
	/* Returns unused sequence values when the outermost statement ends. */
	{NULL, ordered_executor_run, ordered_executor_finish},
	/* Marks the checks of foreign keys for the rows below. */
	{foreign_key_query_executor_start},
	/* Takes locks and waits before the statement, and releases unused row locks after it. */
	{session_executor_start, session_executor_run},
	/* Refuses a snapshot that is older than the shards of a table. */
	{resharded_executor_start},
	/* Confirms the transaction's reads before an error leaves. */
	{NULL, read_deferred_executor_run, read_deferred_executor_finish},
	/* Forgets the names that earlier statements have sent to replicas. */
	{peer_names_executor_start},
	/* Waits again if the started plan calls functions that read, and may run the rest twice. */
	{read_executor_start, read_executor_run},
	/* Sends the filters of a statement that changes rows to the nodes that store them. */
	{pushdown_executor_start},
	/* Sends the queued remote changes that must not outlast the statement. */
	{NULL, write_queue_executor_run, write_queue_executor_run},
	/* Batches an INSERT's remote rows. It is inside read.c, which must see their errors. */
	{insert_batch_executor_start, insert_batch_executor_run},
	/* Lets an INSERT into a sharded table return xmin and xmax, and guards moves of rows. */
	{shard_statements_executor_start},
	/* Makes each shard rebuild its hash table of a correlated subquery. */
	{subplans_executor_start},
	/* Checks the statement's new values of global keys in all shards. */
	{NULL, claims_executor_run, claims_executor_run},
	/* Lets ON CONFLICT find a row in another shard. It gets the input after a batch has read it. */
	{NULL, arbiters_executor_run},
	/* Lets ON CONFLICT move a row to another shard. It must see the shard that holds the row. */
	{NULL, upsert_moves_executor, NULL, upsert_moves_executor},
	{earlier_executor, earlier_executor, earlier_executor, earlier_executor},
};

static PlannerHook *const inner_planner_rows[] = {
	global_index_plan,		   /* shows the partition keys that a command has hidden */
	shard_statements_plan,	   /* hides shards from listings, and includes them despite ONLY */
	tenant_plan,			   /* plans one shard, and runs the rest again for each other one */
	row_access_plan,		   /* shows the real rows of remote tables inside a schema change */
	extension_queries_plan,	   /* keeps the roles that an extension's script reads unchanged */
	xids_plan,				   /* reports statements that rely on transaction IDs across nodes */
	rewrite_plan,			   /* turns identity columns into calls of nextval() */
	read_deferred_plan,		   /* confirms reads before an error leaves, and follows tuple IDs */
	shard_system_columns_plan, /* hides the shards from ctid and tableoid */
	foreign_key_query_plan,	   /* tells the kinds of foreign key checks apart */
	shard_jit_plan,			   /* raises the thresholds of JIT compilation */
	pushdown_plan,			   /* splits the plan into fragments, and may plan twice */
	remote_plan,	  /* keeps queries that may read remote tables out of parallel workers */
	index_notes_plan, /* notes mutable expressions during an index build */
	earlier_planner,
};

static const CallWatcher call_watchers[] = {
	/* Skips a start trigger that has fired already, and guards the settings of a rewrite. */
	{event_triggers_want_call, event_triggers_wrap_call},
	/* Leaves an extension's script during an event trigger. */
	{script_wants_call, script_wrap_call},
	/* Skips the application's triggers in a replayed script. */
	{extension_replay_wants_call, extension_replay_wrap_call},
	/* Completes a command before an event trigger. */
	{results_wants_call, results_wrap_call},
	/* Passes a command's changes of sequences on to the cluster before its triggers use them. */
	{sequence_wants_call, sequence_wrap_call},
	/* Leaves a command during a call. */
	{catalog_guard_wants_call, catalog_guard_wrap_call},
	/* Replaces a replayed command's failing call with NULL. */
	{folding_wants_call, folding_wrap_call},
	/* Skips the validator of a foreign-data wrapper in a replay. */
	{foreign_data_wants_call, foreign_data_wrap_call},
	/* Prevents the inlining of a query that uses ctid, tableoid or xmin. */
	{shard_system_columns_wants_call, NULL},
	/* Gives a STABLE function one view. */
	{read_stable_wants_call, read_stable_wrap_call},
	/* Refuses writes in an applier's calls. */
	{replayed_code_wants_call, replayed_code_wrap_call},
	/* Makes cron.unschedule() delete its row with a statement. */
	{cron_wants_call, cron_wrap_call},
	/* Makes pg_relpages() agree with pg_relation_size(). */
	{sizes_wants_call, sizes_wrap_call},
	/* Shows a trigger its sharded table instead of the shard. */
	{shard_triggers_want_call, shard_triggers_wrap_call},
	/* Keeps JIT-compiled code from bypassing the redirection of built-in functions. */
	{redirect_wants_call, NULL},
	/* Keeps nodedb's privileges from user code. */
	{rights_wants_call, rights_wrap_call},
	{NULL},
};

/* ---- hooks that are notified, first to last ---- */

static ObjectAccessHook *const outer_object_access_rows[] = {
	later_object_access, largeobject_object_access, /* captures drops */
	catalog_guard_object_access, /* refuses catalog changes that leave no rows to examine */
	retry_object_access,		 /* notes functions whose effects a rollback cannot undo */
};

static ObjectAccessHook *const inner_object_access_rows[] = {
	global_index_object_access, /* shows the partition keys that were hidden for a new index */
	rights_object_access,		/* refuses user code that would run with nodedb's privileges */
	type_oids_object_access,	/* ends binary upgrade mode before any other code sees it */
	earlier_object_access,
	function_calls_object_access,	 /* notes which function an expression is looking up */
	index_notes_object_access,		 /* notes mutable functions during an index build */
	whole_node_object_access,		 /* checks functions that need all tables on this node */
	insert_batch_object_access,		 /* ends batching if a function may read the new rows */
	read_object_access,				 /* notes functions that may read tables */
	sequence_object_access,			 /* notes changed and dropped sequences */
	ddl_touched_object_access,		 /* records and locks the objects that a command touches */
	index_outdated_object_access,	 /* marks the indexes of a changed function */
	invalidations_object_access,	 /* invalidates caches that PostgreSQL leaves outdated */
	hidden_keys_object_access,		 /* renames the parts of a foreign key to a sharded table */
	role_local_object_access,		 /* marks roles that are created on this node only */
	named_objects_object_access,	 /* keeps values that name an object valid */
	extension_queries_object_access, /* watches what an extension's script uses and changes */
	subscription_object_access,		 /* notes calls of pg_replication_origin_advance() */
	protect_object_access,			 /* refuses to drop nodedb's own objects */
};

static void inner_relation_info(PlannerInfo *root, Oid relid, bool is_parent, RelOptInfo *rel)
{
	shard_statements_check_sample(root->simple_rte_array[rel->relid]);
	if (shard_statements_ignore_only(root, relid, rel))
		return;
	if (earlier.relation_info != NULL)
		earlier.relation_info(root, relid, is_parent, rel);
	tenant_relation_info(root, relid, is_parent, rel);		/* prunes the other shards */
	index_aside_relation_info(root, relid, is_parent, rel); /* hides indexes that are set aside */
	unused_snapshot_limit_indexes(root, rel);				/* hides those that may lack rows */
	remote_relation_info(root, relid, is_parent, rel);		/* limits scans of remote tables */
	pushdown_relation_info(root, relid, is_parent, rel);	/* enables partitionwise plans */
	subplans_relation_info(root, relid, is_parent, rel);	/* keeps subplans from being lost */
}

static void inner_pathlist(PlannerInfo *root, RelOptInfo *rel, Index index, RangeTblEntry *entry)
{
	if (earlier.pathlist != NULL)
		earlier.pathlist(root, rel, index, entry);
	shard_tid_paths_add(root, rel, entry);		/* finds a shard's rows by their numbered ctids */
	costs_pathlist(root, rel, index, entry);	/* charges for fetching remote rows */
	guarded_casts_pathlist(root, rel, entry);	/* keeps pruning from failing at a guarded cast */
	position_pathlist(root, rel, index, entry); /* shows an ordered sequence's true position */
}

static void inner_upper_paths(PlannerInfo *root, UpperRelationKind stage, RelOptInfo *input,
							  RelOptInfo *output, void *extra)
{
	if (earlier.upper_paths != NULL)
		earlier.upper_paths(root, stage, input, output, extra);
	pushdown_upper_paths(root, stage, input, output, extra); /* prefers partial aggregates */
}

static void outer_after_parse(ParseState *state, Query *query, JumbleState *jumble)
{
	adoption_after_parse(); /* applies stored settings that have changed since the login */
	named_shards_after_parse(state, query); /* refuses a name that means a shard by accident */
	read_schema_after_parse(state, query);	/* keeps no analysis under an outdated schema */
	if (later.after_parse != NULL)
		later.after_parse(state, query, jumble);
}

static void outer_authentication(Port *port, int status)
{
	move_state_authentication(port, status); /* loads the phases of moves, which the rest needs */
	if (later.authentication != NULL)
		later.authentication(port, status);
}

static void inner_authentication(Port *port, int status)
{
	if (earlier.authentication != NULL)
		earlier.authentication(port, status);
	walsender_authentication(port, status); /* makes a change stream's positions name this node */
	start_authentication(port, status);		/* admits no client while the tables are behind */
	settings_authentication(port, status);	/* waits until the node has loaded new settings */
}

static void outer_emit_log(ErrorData *error)
{
	shard_errors_emit_log(error); /* names the application's table, instead of a shard */
	stale_login_emit_log(error);  /* says that a failed login may be due to old catalogs */
	stale_schema_emit_log(error); /* says that a missing object may be due to an old schema */
	witness_emit_log(error);	  /* says that a missing object may exist on the data nodes */
	if (later.emit_log != NULL)
		later.emit_log(error);
	databases_run_emit_log(error); /* passes a worker's error to its caller */
	worker_emit_log(error);		   /* hides a worker's routine exit */
}

static void inner_emit_log(ErrorData *error)
{
	if (earlier.emit_log != NULL)
		earlier.emit_log(error);
	session_emit_log(error); /* explains errors that the guard or another node has caused */
	ddl_emit_log(error);	 /* says that a deadlock may be due to the schema lock */
}

/* ---- between PostgreSQL and the tables above ---- */

static void call_utility(const OtherHooks *others, const UtilityCall *call)
{
	others->utility(call->pstmt, call->source, call->read_only_tree, call->context, call->params,
					call->env, call->dest, call->qc);
}

static void later_utility(UtilityCall *call)
{
	call_utility(&later, call);
}

static void earlier_utility(UtilityCall *call)
{
	call_utility(&earlier, call);
}

static void call_executor(const OtherHooks *others, QueryDesc *query, const ExecutorCall *call)
{
	if (call->phase == EXECUTOR_START)
		others->start(query, call->eflags);
	else if (call->phase == EXECUTOR_RUN)
		pg_executor_run(others->run, query, call->direction, call->count, call->once);
	else if (call->phase == EXECUTOR_FINISH)
		others->finish(query);
	else
		others->end(query);
}

static void later_executor(QueryDesc *query, const ExecutorCall *call)
{
	call_executor(&later, query, call);
}

static void earlier_executor(QueryDesc *query, const ExecutorCall *call)
{
	call_executor(&earlier, query, call);
}

static PlannedStmt *earlier_planner(Query *query, PlannerCall *call)
{
	return earlier.planner(query, call->source, call->options, call->params);
}

static void later_object_access(ObjectAccessType access, Oid class, Oid object, int sub, void *arg)
{
	later.object_access(access, class, object, sub, arg); /* at least the inner hook is there */
}

static void earlier_object_access(ObjectAccessType access, Oid class, Oid object, int sub,
								  void *arg)
{
	if (earlier.object_access != NULL)
		earlier.object_access(access, class, object, sub, arg);
}

/*
 * An exiting process drops its temporary objects, which concern no module. A FATAL error skips
 * PG_FINALLY, so the modules may still point to the freed memory of the interrupted command.
 */
static bool sees_access(ObjectAccessHook *row, ObjectAccessType access)
{
	return likely(!proc_exit_inprogress) || access != OAT_DROP || row == later_object_access ||
		   row == earlier_object_access;
}

/* Define the functions outer_utility(), inner_utility() and so on, which enter the tables. */
#define DEFINE_ENTRIES(side)                                                                       \
	static void side##_utility(PlannedStmt *pstmt, const char *source, bool read_only_tree,        \
							   ProcessUtilityContext context, ParamListInfo params,                \
							   QueryEnvironment *env, DestReceiver *dest, QueryCompletion *qc)     \
	{                                                                                              \
		utility_next(&(UtilityCall){pstmt, source, read_only_tree, context, params, env, dest, qc, \
									side##_utility_rows});                                         \
	}                                                                                              \
	static void side##_run(QueryDesc *query, ScanDirection direction, uint64 count PG_ONCE)        \
	{                                                                                              \
		executor_next(query, &(ExecutorCall){side##_executor_rows, EXECUTOR_RUN, 0, direction,     \
											 PG_ONCE_VALUE, count});                               \
	}                                                                                              \
	static void side##_finish(QueryDesc *query)                                                    \
	{                                                                                              \
		executor_next(query, &(ExecutorCall){side##_executor_rows, EXECUTOR_FINISH});              \
	}                                                                                              \
	static void side##_end(QueryDesc *query)                                                       \
	{                                                                                              \
		executor_next(query, &(ExecutorCall){side##_executor_rows, EXECUTOR_END});                 \
	}                                                                                              \
	static void side##_start(QueryDesc *query, int eflags)                                         \
	{                                                                                              \
		bool is_outermost =                                                                        \
			ExecutorStart_hook == side##_start && ExecutorRun_hook == side##_run &&                \
			ExecutorFinish_hook == side##_finish && ExecutorEnd_hook == side##_end;                \
                                                                                                   \
		executor_next(query, &(ExecutorCall){side##_executor_rows, EXECUTOR_START, eflags,         \
											 .is_outermost = is_outermost});                       \
	}                                                                                              \
	static void side##_object_access(ObjectAccessType access, Oid class, Oid object, int sub,      \
									 void *arg)                                                    \
	{                                                                                              \
		for (size_t i = 0; i < lengthof(side##_object_access_rows); i++)                           \
			if (sees_access(side##_object_access_rows[i], access))                                 \
				side##_object_access_rows[i](access, class, object, sub, arg);                     \
	}

DEFINE_ENTRIES(outer)
DEFINE_ENTRIES(inner)

static PlannedStmt *inner_planner(Query *query, const char *text, int options, ParamListInfo params)
{
	return planner_next(query, &(PlannerCall){text, options, params, inner_planner_rows});
}

static bool inner_needs_fmgr(Oid function)
{
	return function_calls_are_wanted(call_watchers, function) ||
		   (earlier.needs_fmgr != NULL && earlier.needs_fmgr(function));
}

static void inner_fmgr(FmgrHookEventType event, FmgrInfo *function, Datum *private)
{
	if (event != FHET_START)
		function_calls_end(function);
	if (earlier.fmgr != NULL)
		earlier.fmgr(event, function, private);
	if (event == FHET_START)
		function_calls_divert(call_watchers, function);
}

/* ---- installation ---- */

#define INSTALL(hook, ours, other, standard)                                                       \
	((other) = (hook) != NULL ? (hook) : (standard), (hook) = (ours))

static void install_outer_hooks(void)
{
	INSTALL(ProcessUtility_hook, outer_utility, later.utility, NULL);
	INSTALL(ExecutorStart_hook, outer_start, later.start, NULL);
	INSTALL(ExecutorRun_hook, outer_run, later.run, NULL);
	INSTALL(ExecutorFinish_hook, outer_finish, later.finish, NULL);
	INSTALL(ExecutorEnd_hook, outer_end, later.end, NULL);
	INSTALL(object_access_hook, outer_object_access, later.object_access, NULL);
	INSTALL(post_parse_analyze_hook, outer_after_parse, later.after_parse, NULL);
	INSTALL(ClientAuthentication_hook, outer_authentication, later.authentication, NULL);
	INSTALL(emit_log_hook, outer_emit_log, later.emit_log, NULL);
}

static void inner_shmem_request(void)
{
	if (earlier.shmem_request != NULL)
		earlier.shmem_request();
	nodedb_shmem_request();
}

static void inner_shmem_startup(void)
{
	if (earlier.shmem_startup != NULL)
		earlier.shmem_startup();
	takeover_shmem_startup();
	nodedb_shmem_startup();
	/* After a crash, the postmaster creates shared memory again, but it still has the hooks. */
	if (later.utility == NULL)
		install_outer_hooks();
}

static void conversion_utility(PlannedStmt *pstmt, const char *source, bool read_only_tree,
							   ProcessUtilityContext context, ParamListInfo params,
							   QueryEnvironment *env, DestReceiver *dest, QueryCompletion *qc)
{
	static UtilityHook *const rows[] = {shard_upgrade_utility, global_index_utility,
										earlier_utility};

	if (read_only_tree || conversion_adapt_command(pstmt->utilityStmt))
		utility_next(
			&(UtilityCall){pstmt, source, read_only_tree, context, params, env, dest, qc, rows});
}

static void conversion_object_access(ObjectAccessType access, Oid catalog, Oid object, int subid,
									 void *arg)
{
	global_index_object_access(access, catalog, object, subid, arg);
	if (earlier.object_access != NULL)
		earlier.object_access(access, catalog, object, subid, arg);
}

void hooks_install_for_conversion(void)
{
	INSTALL(ProcessUtility_hook, conversion_utility, earlier.utility, standard_ProcessUtility);
	INSTALL(object_access_hook, conversion_object_access, earlier.object_access, NULL);
	(void) addresses_replace_builtin(F_BTHANDLER, global_index_btree_handler);
}

void hooks_install(void)
{
	INSTALL(ProcessUtility_hook, inner_utility, earlier.utility, standard_ProcessUtility);
	INSTALL(ExecutorStart_hook, inner_start, earlier.start, standard_ExecutorStart);
	INSTALL(ExecutorRun_hook, inner_run, earlier.run, standard_ExecutorRun);
	INSTALL(ExecutorFinish_hook, inner_finish, earlier.finish, standard_ExecutorFinish);
	INSTALL(ExecutorEnd_hook, inner_end, earlier.end, standard_ExecutorEnd);
	INSTALL(planner_hook, inner_planner, earlier.planner, standard_planner);
	INSTALL(object_access_hook, inner_object_access, earlier.object_access, NULL);
	INSTALL(get_relation_info_hook, inner_relation_info, earlier.relation_info, NULL);
	INSTALL(set_rel_pathlist_hook, inner_pathlist, earlier.pathlist, NULL);
	INSTALL(create_upper_paths_hook, inner_upper_paths, earlier.upper_paths, NULL);
	INSTALL(ClientAuthentication_hook, inner_authentication, earlier.authentication, NULL);
	INSTALL(emit_log_hook, inner_emit_log, earlier.emit_log, NULL);
	INSTALL(needs_fmgr_hook, inner_needs_fmgr, earlier.needs_fmgr, NULL);
	INSTALL(fmgr_hook, inner_fmgr, earlier.fmgr, NULL);
	INSTALL(shmem_request_hook, inner_shmem_request, earlier.shmem_request, NULL);
	INSTALL(shmem_startup_hook, inner_shmem_startup, earlier.shmem_startup, NULL);
}
