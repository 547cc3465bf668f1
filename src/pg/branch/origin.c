/*
 * origin.c: statements of this session's client run in a branch, from the first change of a
 * transaction to its COMMIT (README.md).
 *
 * A statement is started here, so that whoever looks at its plan finds one, but its rows are read and
 * changed there. Nothing of it is captured or certified here.
 *
 * Invariants:
 * 1. Once a branch has a transaction, this node neither reads nor changes distributed tables for the
 *    same transaction: it would not see what the branch has changed. The transaction comes home first.
 * 2. COMMIT here succeeds only when the branch's transaction is committed. An answer that is lost is
 *    asked for by the transaction's id.
 * 3. Behind the branch's commit nothing can fail here but the process.
 * 4. What came home under a savepoint stays in the branch, too, until no rollback can take it away
 *    here. After such a rollback the transaction is there again: all that it did here since is undone.
 */
#include "branch/behind.h"
#include "branch/branch.h"
#include "branch/call.h"
#include "branch/crossing.h"
#include "branch/home.h"
#include "branch/keepers.h"
#include "branch/link.h"
#include "branch/listed.h"
#include "branch/message.h"
#include "branch/settings.h"
#include "branch/values.h"
#include "branch/where.h"

#include "capture/writeset.h"
#include "placement.h"
#include "role.h"
#include "sequence/sequence.h"
#include "session/commit.h"
#include "session/notify.h"
#include "session/read.h"
#include "session/session.h"
#include "shmem.h"

#include "access/parallel.h"
#include "access/xact.h"
#include "commands/trigger.h"
#include "executor/executor.h"
#include "libpq/pqformat.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "storage/proc.h"
#include "tcop/pquery.h"
#include "tcop/utility.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"
#include "utils/tuplestore.h"

extern Datum nodedb_transaction_status(PG_FUNCTION_ARGS);

int nodedb_max_branches = 0;
int nodedb_forward = FORWARD_AUTO;

static ExecutorStart_hook_type prev_start = NULL;
static ExecutorRun_hook_type prev_run = NULL;
static ExecutorFinish_hook_type prev_finish = NULL;
static ExecutorEnd_hook_type prev_end = NULL;
static ProcessUtility_hook_type prev_utility = NULL;

static int depth = 0;			 /* executors and utility commands under way */
static bool mixes = false;		 /* transactions of this session do what no branch can */
static Link *run_link = NULL;	 /* to the branch that runs the transaction */
static bool cancel_held = false; /* the branch has committed, or is asked to */
static LocalTransactionId read_here =
	InvalidLocalTransactionId; /* a snapshot of this node counts */
static LocalTransactionId stays_here =
	InvalidLocalTransactionId; /* it has come home, or SET CONSTRAINTS was heard here alone */

/* The transaction that a branch has. */
static struct
{
	bool open;
	int home_level;			   /* of the subtransaction in which it came home; 0: it runs there */
	bool did;				   /* found a row, or may have changed or locked one */
	StringInfoData savepoints; /* since the last statement */
	StringInfoData settings;   /* as they were sent; empty: not yet */
	char id[512];			   /* of the branch's transaction; empty: it has changed nothing */
	uint64 draws;			   /* of sequences, that the branch knows */
	char node[ND_ADDRESS_MAX];
} there;

/* A statement that runs there: of the transaction. */
typedef struct Statement
{
	QueryDesc *query;
	SubTransactionId within; /* whose rollback ends it without a word */
	bool sent;
	RowReader *reader;
	Tuplestorestate *rows; /* what the client has not asked for yet; NULL: nothing is kept */
	uint64 processed;
} Statement;

static List *statements = NIL; /* in the transaction's context */

static Statement *find(const QueryDesc *query)
{
	ListCell *lc;

	foreach (lc, statements)
		if (((Statement *) lfirst(lc))->query == query)
			return lfirst(lc);
	return NULL;
}

static bool runs_there(void)
{
	return there.open && there.home_level == 0;
}

/* ---- answers ---- */

static void answer_for_row(StringInfo request, StringInfo answer)
{
	keepers_answer(link_node(run_link), request, answer);
}

static void take_besides(char type, StringInfo m)
{
	if (type == 'i')
		strlcpy(there.id, pq_getmsgrawstring(m), sizeof(there.id));
	else if (type == 'h')
		mixes = true;
	else if (type == 'k')
		call_answer(run_link, answer_for_row, m);
	else if (type == 'n')
		call_answer(run_link, sequence_answer, m);
	else if (type == 'm')
		behind_take(m);
	else if (type == 'u')
		sequence_take_back(m);
	else if (type == 'q')
	{
		sequence_take_drawn(m);
		there.draws = sequence_draws();
	}
}

/* Of what has no rows. */
static void take_tag(char type, StringInfo m, void *arg)
{
	take_besides(type, m);
}

pg_noreturn static void raise_other_form(void)
{
	ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
					errmsg("a row of another form came from the node at \"%s\"", there.node),
					errhint("The schema is changing. Run the transaction again.")));
}

static void take_statement(char type, StringInfo m, void *arg)
{
	Statement *s = arg;

	if (type == 'D')
	{
		TupleTableSlot *row = row_read(s->reader, m);

		if (row == NULL)
			raise_other_form();
		if (s->rows != NULL)
			tuplestore_puttupleslot(s->rows, row);
		else if (s->query->dest->receiveSlot(row, s->query->dest))
			s->processed++;
	}
	else if (type == 'C')
	{
		const char *tag = pq_getmsgrawstring(m);
		const char *number = strrchr(tag, ' ');

		there.did |= number == NULL || strcmp(number, " 0") != 0;
		if (number != NULL && s->query->operation != CMD_SELECT)
			s->processed = strtou64(number + 1, NULL, 10);
	}
	else
		take_besides(type, m);
}

pg_noreturn static void raise_lost(void)
{
	ereport(ERROR,
			(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
			 errmsg("lost the transaction's node at \"%s\"", there.node),
			 errdetail("The transaction ran there, and has no effect."), errhint("Run it again.")));
}

/* ---- a statement ---- */

static void put_settings(StringInfo m)
{
	StringInfoData now;

	initStringInfo(&now);
	settings_collect(&now);
	if (now.len == there.settings.len && memcmp(now.data, there.settings.data, now.len) == 0)
		return;
	m->data[0] |= FLAG_SETTINGS;
	resetStringInfo(&there.settings);
	appendBinaryStringInfo(&there.settings, now.data, now.len);
}

/* Spaces stand for what precedes it, so that errors point to the right place. */
static void put_text(StringInfo m, const PlannedStmt *plan, const char *text)
{
	int before = Max(plan->stmt_location, 0);
	const char *from = text + before;
	int len = plan->stmt_len > 0 ? plan->stmt_len : (int) strlen(from);

	appendStringInfoSpaces(m, pg_mbstrlen_with_len(text, before));
	pq_sendbytes(m, from, len);
	pq_sendbyte(m, 0);
}

static void put_savepoints(StringInfo m)
{
	pq_sendint32(m, there.savepoints.len);
	pq_sendbytes(m, there.savepoints.data, there.savepoints.len);
	resetStringInfo(&there.savepoints);
}

/* A request S up to the statement's parameters. */
static void put_statement(StringInfo m, const PlannedStmt *plan, const char *text)
{
	initStringInfo(m);
	pq_sendbyte(m, (there.open ? 0 : FLAG_BEGIN) | (XactReadOnly ? FLAG_READ_ONLY : 0) |
					   (XactDeferrable ? FLAG_DEFERRABLE : 0));
	pq_sendbyte(m, XactIsoLevel);
	pq_sendint64(m, GetCurrentTransactionStartTimestamp());
	pq_sendint64(m, nodedb_watermark(PLACEMENT_DEFAULT));
	put_savepoints(m);
	put_settings(m);
	if (m->data[0] & FLAG_SETTINGS)
		pq_sendbytes(m, there.settings.data, there.settings.len);
	sequence_put_drawn(m, there.draws);
	there.draws = sequence_draws();
	put_text(m, plan, text);
}

static void send_statement(Statement *s)
{
	const PlannedStmt *plan = s->query->plannedstmt;
	StringInfoData m;

	put_statement(&m, plan, s->query->sourceText);
	params_put(&m, s->query->params);
	row_reader_ask(s->reader, &m);
	if (link_version(run_link) >= 3)
	{
		m.data[0] |= FLAG_CALLS;
		pq_sendint64(&m, crossing_born());
		sequence_lend(&m, plan->commandType == CMD_INSERT ? plan->relationOids : NIL);
	}
	there.open = true;
	there.did |= plan->hasModifyingCTE || plan->rowMarks != NIL;
	s->sent = true;
	if (!link_ask(run_link, 'S', m.data, m.len, take_statement, s))
		raise_lost();
	pfree(m.data);
}

/* One without parameters and rows. */
static void send_command(const PlannedStmt *plan, const char *text)
{
	StringInfoData m;

	put_statement(&m, plan, text);
	params_put(&m, NULL);
	pq_sendint16(&m, 0); /* no columns */
	if (!link_ask(run_link, 'S', m.data, m.len, take_tag, NULL))
		raise_lost();
	pfree(m.data);
}

/* Rows that were kept, as many as the client asks for now. */
static void give_kept(Statement *s, uint64 count, bool forward)
{
	while ((count == 0 || s->processed < count) &&
		   tuplestore_gettupleslot(s->rows, forward, false, row_slot(s->reader)))
	{
		if (!s->query->dest->receiveSlot(row_slot(s->reader), s->query->dest))
			break;
		s->processed++;
	}
}

static void run_there(Statement *s, ScanDirection direction, uint64 count)
{
	QueryDesc *query = s->query;
	bool sends = query->operation == CMD_SELECT || query->plannedstmt->hasReturning;

	if (runs_there() && !link_is_there(run_link))
		raise_lost();
	if (sends)
		query->dest->rStartup(query->dest, query->operation, query->tupDesc);
	s->processed = 0;
	if (!s->sent)
	{
		if (count != 0 && sends)
		{
			MemoryContext old = MemoryContextSwitchTo(query->estate->es_query_cxt);

			s->rows = tuplestore_begin_heap(false, false, work_mem);
			MemoryContextSwitchTo(old);
		}
		send_statement(s);
	}
	if (s->rows != NULL && !ScanDirectionIsNoMovement(direction))
		give_kept(s, count, ScanDirectionIsForward(direction));
	if (sends)
		query->dest->rShutdown(query->dest);
	query->estate->es_processed = s->processed;
}

/* ---- coming home ---- */

static void let_branch_go(void)
{
	link_tell(run_link, 'R');
	there.open = false;
	there.home_level = 0;
	stays_here = pg_lxid(MyProc);
}

pg_noreturn static void raise_bound(const char *what, const char *why)
{
	mixes = true;
	ereport(
		ERROR,
		(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
		 errmsg("the transaction cannot go on: it runs on another node, and %s can run only here",
				what),
		 errdetail_internal("%s", why),
		 errhint("Run it again: transactions of this session stay here from now on. Sessions "
				 "with \"nodedb.forward\" off begin so.")));
}

/* NULL: nothing that is known here. */
static const char *what_binds(void)
{
	ListCell *lc;

	if (IsolationUsesXactSnapshot())
		return "Its snapshot is of that node.";
	foreach (lc, statements)
		if (!((Statement *) lfirst(lc))->sent)
			return "One of its portals was bound to run there, and has not run yet.";
	return NULL;
}

/*
 * Something can run only here. True: the transaction has changes here now that it had not before.
 *
 * anew  the caller's snapshot is of no matter, or he can take it anew
 */
static bool come_home(const char *what, bool anew)
{
	const char *why;
	StringInfoData m;
	Homecoming result;

	if (!runs_there())
		return false;
	if (!link_is_there(run_link))
		raise_lost();
	if ((why = what_binds()) != NULL)
		raise_bound(what, why);
	if (link_version(run_link) < 3 && !there.did && there.id[0] == '\0')
	{
		let_branch_go();
		return false;
	}
	if (link_version(run_link) < 3)
		raise_bound(what, "That node has an older version of nodedb.");
	if (!anew)
		raise_bound(what, "It is part of a statement that has begun without those changes.");
	there.home_level = GetCurrentTransactionNestLevel();
	initStringInfo(&m);
	put_savepoints(&m);
	result = home_fetch(run_link, &m, &why);
	if (result == HOME_LOST)
		raise_lost();
	if (result == HOME_BOUND)
		raise_bound(what, why);
	if (there.home_level == 1)
		let_branch_go();
	return true;
}

/* It changes one row, and reads no table of the branch's. */
static void come_home_for_call(const char *what)
{
	(void) come_home(what, true);
	behind_catch_up();
}

/* While the branch holds what came home, this process would wait for it. */
static bool keep_row(Relation rel, ItemPointer tid, TupleTableSlot *next, LockTupleMode mode,
					 bool waits)
{
	return there.open || keepers_wait(rel, tid, next, mode, waits);
}

/* ---- which statements ---- */

/* What is committed under an advisory lock says so, and that lock is this session's. */
static bool is_under_locks(void)
{
	EntryLocks locks;

	return commit_locks != NULL && commit_locks->under(&locks);
}

/* Who has used temporary tables is likely to bring them together with distributed ones. */
static bool may_begin(const QueryDesc *query, NdNodeId *node)
{
	return !mixes && (MyXactFlags & XACT_FLAGS_ACCESSEDTEMPNAMESPACE) == 0 &&
		   stays_here != pg_lxid(MyProc) && nodedb_read_consistency >= READ_STRONG &&
		   pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_RUNNING &&
		   GetSessionUserId() == GetAuthenticatedUserId() && writeset_body_len() == 0 &&
		   !keepers_asked() && !commit_has_id() &&
		   !(IsolationUsesXactSnapshot() && read_here == pg_lxid(MyProc)) &&
		   where_it_leads(query, node, there.node) && where_it_runs(query) == RUNS_THERE &&
		   !is_under_locks();
}

/*
 * The branch gets as many savepoints as there are here. False: that node takes no branches now, or not
 * for this role. The statement runs here, as without.
 */
static bool could_begin(NdNodeId node)
{
	if (!link_could_open(run_link, node, there.node))
		return false;
	there.id[0] = '\0';
	there.did = false;
	there.draws = 0;
	resetStringInfo(&there.savepoints);
	resetStringInfo(&there.settings);
	for (int i = 1; i < GetCurrentTransactionNestLevel(); i++)
		appendStringInfoChar(&there.savepoints, SAVEPOINT_BEGINS);
	session_announce();
	return true;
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
	NdNodeId node;
	Where where;

	if (!there.open)
		return is_clients(query) && eflags == 0 && may_begin(query, &node) && could_begin(node);
	/* The planner asks functions what they would answer. */
	if (ActivePortal == NULL || !runs_there())
		return false;
	where = where_it_runs(query);
	if (where == RUNS_HERE)
		return false;
	if (where == RUNS_THERE && eflags == 0 && is_clients(query))
		return true;
	if (come_home("one of its statements", read_can_begin_anew(query)))
		read_begin_anew(query);
	return false;
}

static void start_there(QueryDesc *query, int eflags)
{
	MemoryContext old = MemoryContextSwitchTo(TopTransactionContext);
	Statement *s = palloc0(sizeof(Statement));

	s->query = query;
	s->within = GetCurrentSubTransactionId();
	statements = lappend(statements, s);
	MemoryContextSwitchTo(old);
	runs_elsewhere = true;
	PG_TRY();
	{
		prev_start ? prev_start(query, eflags) : standard_ExecutorStart(query, eflags);
	}
	PG_FINALLY();
	{
		runs_elsewhere = false;
	}
	PG_END_TRY();
	old = MemoryContextSwitchTo(query->estate->es_query_cxt);
	s->reader = row_reader(query->tupDesc);
	MemoryContextSwitchTo(old);
}

/* ---- hooks ---- */

/* Nodes are configured alike: without places here there are none elsewhere. */
static bool wants_to_forward(void)
{
	return nodedb_forward != FORWARD_OFF && nodedb_max_branches > 0;
}

static void executor_start(QueryDesc *query, int eflags)
{
	if ((wants_to_forward() || there.open) && goes_there(query, eflags))
	{
		start_there(query, eflags);
		return;
	}
	if (behind_is() && !runs_there() && !where_it_reads_strongly(query))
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
	Statement *s = statements != NIL ? find(query) : NULL;
	ErrorContextCallback context;

	if (s != NULL)
		run_there(s, direction, count);
	else if (depth > 0 || !wants_to_forward() ||
			 (query->operation == CMD_SELECT && query->plannedstmt->rowMarks == NIL))
		pg_executor_run(run_here, query, direction, count, once);
	else
	{
		/* It may have to wait for a row of this node, while others wait for those that are kept. */
		crossing_watch(&context);
		keepers_statement(true);
		pg_executor_run(run_here, query, direction, count, once);
		keepers_statement(false);
		crossing_watch_end(&context);
	}
}

static void executor_finish(QueryDesc *query)
{
	if (statements == NIL || find(query) == NULL)
	{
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
		return;
	}
	/* What standard_ExecutorFinish() would do, without running the rest of the plan. */
	if ((query->estate->es_top_eflags & EXEC_FLAG_SKIP_TRIGGERS) == 0)
		AfterTriggerEndQuery(query->estate);
	query->estate->es_finished = true;
}

static void executor_end(QueryDesc *query)
{
	Statement *s = statements != NIL ? find(query) : NULL;

	if (s != NULL)
	{
		statements = list_delete_ptr(statements, s);
		if (s->rows != NULL)
			tuplestore_end(s->rows);
		row_reader_end(s->reader);
	}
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

static void utility(PlannedStmt *plan, const char *text, bool read_only,
					ProcessUtilityContext context, ParamListInfo params, QueryEnvironment *env,
					DestReceiver *dest, QueryCompletion *done)
{
	/* A part of a command that is apart reads no rows of the branch's. */
	if (runs_there() && !where_command_is_apart(plan->utilityStmt) &&
		come_home(GetCommandTagName(CreateCommandTag(plan->utilityStmt)),
				  context == PROCESS_UTILITY_TOPLEVEL || context == PROCESS_UTILITY_SUBCOMMAND) &&
		context == PROCESS_UTILITY_TOPLEVEL)
		read_begin_anew(NULL);
	if (!runs_there() && needs_last_commit(plan->utilityStmt))
		behind_catch_up();
	depth++;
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
	if (!IsA(plan->utilityStmt, ConstraintsSetStmt))
		return;
	/* It concerns the triggers that wait there. With IMMEDIATE they fire at once. */
	if (runs_there())
		send_command(plan, text);
	else if (MyProc != NULL)
		stays_here = pg_lxid(MyProc);
}

/* ---- the end ---- */

static void raise_unknown(void)
{
	ereport(
		ERROR,
		(errcode(ERRCODE_T_R_STATEMENT_COMPLETION_UNKNOWN),
		 errmsg("lost the transaction's node at \"%s\" during COMMIT", there.node),
		 errhint("The transaction may have been committed: SELECT nodedb.transaction_status('%s') "
				 "tells. Ask before you run it again.",
				 there.id)));
}

/* The connection is gone, and the branch may have committed before. Its id tells, on any node. */
static void settle(void)
{
	LOCAL_FCINFO(call, 1);
	volatile Datum status = (Datum) 0;
	MemoryContext context = CurrentMemoryContext;

	if (there.id[0] == '\0')
		return; /* it had changed nothing */
	InitFunctionCallInfoData(*call, NULL, 1, InvalidOid, NULL, NULL);
	call->args[0].value = CStringGetTextDatum(there.id);
	call->args[0].isnull = false;
	PG_TRY();
	{
		status = nodedb_transaction_status(call);
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(context);
		FlushErrorState();
		raise_unknown();
	}
	PG_END_TRY();
	if (call->isnull)
		raise_unknown();
	if (strcmp(TextDatumGetCString(status), "committed") != 0)
		raise_lost();
}

/* What the client has rolled back to a savepoint since the last statement must not be committed. */
static void send_rollbacks(void)
{
	const PlannedStmt whole = {.type = T_PlannedStmt};

	if (there.savepoints.len > 0 &&
		memchr(there.savepoints.data, SAVEPOINT_ROLLED_BACK, there.savepoints.len) != NULL)
		send_command(&whole, "SELECT");
}

static void commit_there(void)
{
	if (link_is_there(run_link))
		send_rollbacks();
	notify_wait(NOTIFY_ALONE);
	behind_begin();
	session_enter_commit();
	HOLD_CANCEL_INTERRUPTS();
	cancel_held = true;
	if (!link_is_there(run_link))
		raise_lost();
	if (!link_ask(run_link, 'C', NULL, 0, take_tag, NULL))
		settle();
	there.open = false;
}

static void forget(void)
{
	there.open = false;
	there.home_level = 0;
	statements = NIL;
	depth = 0;
}

static void xact_callback(XactEvent event, void *arg)
{
	switch (event)
	{
		case XACT_EVENT_PRE_COMMIT:
			if (there.open)
				commit_there();
			break;
		case XACT_EVENT_PRE_PREPARE:
			if (there.open)
				ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
								errmsg("PREPARE TRANSACTION is not supported for transactions that "
									   "used distributed tables"),
								errhint("Use COMMIT: a commit is atomic over all nodes.")));
			break;
		case XACT_EVENT_COMMIT:
			if (cancel_held)
			{
				cancel_held = false;
				RESUME_CANCEL_INTERRUPTS();
				QueryCancelPending = false; /* it was for this transaction, which is committed */
			}
			statements = NIL;
			keepers_end();
			break;
		case XACT_EVENT_ABORT:
			cancel_held = false; /* an error takes back every hold */
			link_close_busy();
			if (there.open)
				link_tell(run_link, 'R');
			keepers_end();
			forget();
			break;
		default:
			break;
	}
}

/* A savepoint that came and went without a statement need not be known there. */
static void savepoint_ends(char how)
{
	StringInfo s = &there.savepoints;

	if (s->len > 0 && s->data[s->len - 1] == SAVEPOINT_BEGINS)
		s->data[--s->len] = '\0';
	else
		appendStringInfoChar(s, how);
}

/* Nobody calls ExecutorEnd() for what a rollback ends, and the address of a query is used again. */
static void statements_end(SubXactEvent event, SubTransactionId mine, SubTransactionId parent)
{
	ListCell *lc;

	foreach (lc, statements)
	{
		Statement *s = lfirst(lc);

		if (s->within != mine)
			continue;
		if (event == SUBXACT_EVENT_COMMIT_SUB)
			s->within = parent;
		else if (event == SUBXACT_EVENT_ABORT_SUB)
			statements = foreach_delete_current(statements, lc);
	}
}

static void home_level_ends(SubXactEvent event)
{
	if (event == SUBXACT_EVENT_ABORT_SUB)
		there.home_level = 0;
	else if (event == SUBXACT_EVENT_COMMIT_SUB && --there.home_level == 1)
		let_branch_go();
}

static void subxact_callback(SubXactEvent event, SubTransactionId mine, SubTransactionId parent,
							 void *arg)
{
	statements_end(event, mine, parent);
	if (event == SUBXACT_EVENT_ABORT_SUB)
	{
		depth = 0;
		link_close_busy();
		keepers_forget();
	}
	if (there.home_level == GetCurrentTransactionNestLevel())
		home_level_ends(event);
	if (!there.open)
		return;
	if (event == SUBXACT_EVENT_START_SUB)
		appendStringInfoChar(&there.savepoints, SAVEPOINT_BEGINS);
	else if (event == SUBXACT_EVENT_COMMIT_SUB)
		savepoint_ends(SAVEPOINT_RELEASED);
	else if (event == SUBXACT_EVENT_ABORT_SUB)
	{
		savepoint_ends(SAVEPOINT_ROLLED_BACK);
		resetStringInfo(&there.settings); /* those that came behind it are gone there */
	}
}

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
	MemoryContext old = MemoryContextSwitchTo(TopMemoryContext);

	initStringInfo(&there.savepoints);
	initStringInfo(&there.settings);
	run_link = link_new();
	MemoryContextSwitchTo(old);
	role_come_home = come_home_for_call;
	role_keep_row = keep_row;
	RegisterXactCallback(xact_callback, NULL);
	RegisterSubXactCallback(subxact_callback, NULL);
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
