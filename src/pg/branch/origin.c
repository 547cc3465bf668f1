/*
 * origin.c: the hooks by which statements of this session's client go to a branch, from the first
 * change of a transaction to its COMMIT (README.md).
 *
 * Invariant: while a branch runs a transaction, this node neither reads nor changes distributed tables
 * for it: it would not see what the branch has changed. The transaction comes home first.
 */
#include "branch/behind.h"
#include "branch/branch.h"
#include "branch/crossing.h"
#include "branch/keepers.h"
#include "branch/listed.h"
#include "branch/statement.h"
#include "branch/there.h"
#include "branch/variables.h"
#include "branch/where.h"

#include "role.h"
#include "session/commit.h"
#include "session/read.h"
#include "session/session.h"
#include "shmem.h"

#include "access/parallel.h"
#include "access/xact.h"
#include "miscadmin.h"
#include "storage/proc.h"
#include "tcop/pquery.h"
#include "tcop/utility.h"
#include "utils/guc.h"

int nodedb_max_branches = 0;
int nodedb_forward = FORWARD_AUTO;

static ExecutorStart_hook_type prev_start = NULL;
static ExecutorRun_hook_type prev_run = NULL;
static ExecutorFinish_hook_type prev_finish = NULL;
static ExecutorEnd_hook_type prev_end = NULL;
static ProcessUtility_hook_type prev_utility = NULL;

#define BEGUN "It is part of a statement that has begun without those changes."

static int depth = 0; /* executors and utility commands under way */
/* The transaction for which a snapshot of this node counts. */
static LocalTransactionId read_here = InvalidLocalTransactionId;

/* ---- which statements ---- */

/* What is committed under an advisory lock says so, and that lock is this session's. */
static bool is_under_locks(void)
{
	EntryLocks locks;

	return commit_locks != NULL && commit_locks->under(&locks);
}

/* Who has used temporary tables is likely to bring them together with distributed ones. */
static bool could_begin(const QueryDesc *query)
{
	char address[ND_ADDRESS_MAX];
	NdNodeId node;

	return there_may_begin() && (MyXactFlags & XACT_FLAGS_ACCESSEDTEMPNAMESPACE) == 0 &&
		   nodedb_read_consistency >= READ_STRONG &&
		   pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_RUNNING &&
		   GetSessionUserId() == GetAuthenticatedUserId() &&
		   !(IsolationUsesXactSnapshot() && read_here == pg_lxid(MyProc)) &&
		   where_it_leads(query, &node, address) && where_it_runs(query) == RUNS_THERE &&
		   !is_under_locks() && there_could_begin(node, address);
}

/*
 * Rules may have made several statements of one: their text would run each of them there. Or a SELECT of
 * a change, whose rows no portal gives to a branch.
 */
static bool is_clients(const QueryDesc *query)
{
	return depth == 0 && ActivePortal != NULL && list_length(ActivePortal->stmts) == 1 &&
		   !(query->operation == CMD_SELECT && ActivePortal->strategy == PORTAL_MULTI_QUERY) &&
		   nodedb_shared != NULL && !apply_active && !branch_serves && !IsParallelWorker() &&
		   session_in_replicated_database();
}

static bool goes_there(QueryDesc *query, int eflags)
{
	Where where;

	if (!there_is_open())
		return is_clients(query) && eflags == 0 && could_begin(query);
	/* The planner asks functions what they would answer. */
	if (ActivePortal == NULL || !there_runs())
		return false;
	where = where_it_runs(query);
	if (where == RUNS_HERE)
		return false;
	if (where == RUNS_THERE && eflags == 0 && is_clients(query))
		return true;
	if (there_come_home("one of its statements", read_can_begin_anew(query) ? NULL : BEGUN))
		read_begin_anew(query);
	return false;
}

/* ---- hooks ---- */

/* Nodes are configured alike: without places here there are none elsewhere. */
static bool wants_to_forward(void)
{
	return nodedb_forward != FORWARD_OFF && nodedb_max_branches > 0;
}

static void executor_start(QueryDesc *query, int eflags)
{
	if ((wants_to_forward() || there_is_open()) && goes_there(query, eflags))
	{
		statement_start(query, eflags, prev_start ? prev_start : standard_ExecutorStart);
		return;
	}
	if (behind_is() && !there_runs() && !where_it_reads_strongly(query))
		behind_catch_up();
	if (depth == 0 && MyProc != NULL)
		read_here = pg_lxid(MyProc);
	prev_start ? prev_start(query, eflags) : standard_ExecutorStart(query, eflags);
}

static void run_here(QueryDesc *query, ScanDirection direction, uint64 count PG_ONCE)
{
	depth++;
	PG_TRY();
	{
		pg_executor_run(prev_run ? prev_run : standard_ExecutorRun, query, direction, count, once);
	}
	PG_FINALLY();
	{
		depth--;
	}
	PG_END_TRY();
}

static void executor_run(QueryDesc *query, ScanDirection direction, uint64 count PG_ONCE)
{
	Statement *s = statement_of(query);
	ErrorContextCallback context;

	if (s != NULL)
		statement_run(s, direction, count);
	else if (depth > 0 || !wants_to_forward() ||
			 (query->operation == CMD_SELECT && query->plannedstmt->rowMarks == NIL))
		pg_executor_run(run_here, query, direction, count, once);
	else
	{
		/* It may have to wait for a row of this node, while others wait for those that are kept. */
		crossing_watch(&context);
		keepers_statement(true);
		pg_executor_run(run_here, query, direction, count, once);
		keepers_statement(query->operation != CMD_SELECT); /* its triggers are still to come */
		crossing_watch_end(&context);
	}
}

static void executor_finish(QueryDesc *query)
{
	Statement *s = statement_of(query);

	if (s != NULL)
	{
		statement_finish(s);
		return;
	}
	depth++;
	PG_TRY();
	{
		prev_finish ? prev_finish(query) : standard_ExecutorFinish(query);
	}
	PG_FINALLY();
	{
		depth--;
	}
	PG_END_TRY();
	if (depth == 0)
		keepers_statement(false);
}

static void executor_end(QueryDesc *query)
{
	Statement *s = statement_of(query);

	if (s != NULL)
		statement_end(s);
	prev_end ? prev_end(query) : standard_ExecutorEnd(query);
}

/* What begins or ends a transaction, or sets something for it, need not wait. */
static bool needs_last_commit(Node *stmt)
{
	const char *name = IsA(stmt, VariableSetStmt) ? ((VariableSetStmt *) stmt)->name : NULL;

	if (name != NULL)
		return pg_strcasecmp(name, "nodedb.read_consistency") == 0;
	return !IsA(stmt, TransactionStmt);
}

/* A part of a command that is apart reads no rows of the branch's: its snapshot may stay. */
static void come_home_for(Node *stmt, ProcessUtilityContext context)
{
	bool clients = context == PROCESS_UTILITY_TOPLEVEL;

	if (there_come_home(GetCommandTagName(CreateCommandTag(stmt)),
						clients || context == PROCESS_UTILITY_SUBCOMMAND ? NULL : BEGUN) &&
		clients)
		read_begin_anew(NULL);
}

static void utility(PlannedStmt *plan, const char *text, bool read_only,
					ProcessUtilityContext context, ParamListInfo params, QueryEnvironment *env,
					DestReceiver *dest, QueryCompletion *done)
{
	if (there_runs() && !where_command_is_apart(plan->utilityStmt))
		come_home_for(plan->utilityStmt, context);
	if (!there_runs() && needs_last_commit(plan->utilityStmt))
		behind_catch_up();
	if (depth++ == 0 && !IsA(plan->utilityStmt, TransactionStmt))
		keepers_statement(true);
	PG_TRY();
	{
		(prev_utility ? prev_utility : standard_ProcessUtility)(plan, text, read_only, context,
																params, env, dest, done);
	}
	PG_FINALLY();
	{
		depth--;
	}
	PG_END_TRY();
	if (depth == 0)
		keepers_statement(false);
	if (!IsA(plan->utilityStmt, ConstraintsSetStmt))
		return;
	/* It concerns the triggers that wait there. With IMMEDIATE they fire at once. */
	if (there_runs())
		there_command(plan, text);
	else if (MyProc != NULL)
		there_never();
}

/* ---- the access method ---- */

/* Large objects are read under any snapshot: a transaction that has changed one there is bound. */
static void before_write(Relation rel)
{
	if (there_runs())
		(void) there_come_home("a call without a statement",
							   RelationGetNamespace(rel) == nodedb_schema_oid() ? NULL : BEGUN);
	behind_catch_up();
}

/* While the branch holds what came home, this process would wait for it. */
static bool keep_row(Relation rel, ItemPointer tid, TupleTableSlot *next, LockTupleMode mode,
					 bool waits)
{
	return there_is_open() || keepers_wait(rel, tid, next, mode, waits);
}

/* ---- the server's start ---- */

static const struct config_enum_entry forward_options[] = {
	{"off", FORWARD_OFF, false}, {"auto", FORWARD_AUTO, false}, {"on", FORWARD_ON, false},
	{"true", FORWARD_ON, true},	 {"false", FORWARD_OFF, true},	{NULL, 0, false}};

void branch_guc_init(void)
{
	DefineCustomIntVariable(
		"nodedb.max_branches",
		"How many transactions of other nodes' clients may run on this node at a time.",
		"Each takes a process. They are added to max_worker_processes. 0: none.",
		&nodedb_max_branches, 0, 0, 10000, PGC_POSTMASTER, 0, NULL, NULL, NULL);
	DefineCustomEnumVariable(
		"nodedb.forward",
		"Which transactions run on the node that leads their data, where they wait for each "
		"other's "
		"row locks instead of failing at COMMIT.",
		"auto: those that begin with a change of a table where transactions of this node have lost "
		"conflicts lately. on: all that change something. Needs nodedb.max_branches on "
		"all nodes.",
		&nodedb_forward, FORWARD_AUTO, forward_options, PGC_USERSET, 0, NULL, NULL, NULL);
	listed_guc_init();
	if (nodedb_max_branches > 0 && process_shared_preload_libraries_in_progress)
		SetConfigOption("max_worker_processes",
						psprintf("%d", max_worker_processes + nodedb_max_branches), PGC_POSTMASTER,
						PGC_S_OVERRIDE);
}

void branch_init(void)
{
	if (nodedb_max_branches > 0)
		variables_init();
	crossing_init();
	there_init();
	statement_init();
	role_come_home = before_write;
	role_keep_row = keep_row;
	prev_start = ExecutorStart_hook;
	ExecutorStart_hook = executor_start;
	prev_run = ExecutorRun_hook;
	ExecutorRun_hook = executor_run;
	prev_finish = ExecutorFinish_hook;
	ExecutorFinish_hook = executor_finish;
	prev_end = ExecutorEnd_hook;
	ExecutorEnd_hook = executor_end;
	prev_utility = ProcessUtility_hook;
	ProcessUtility_hook = utility;
}
