/*
 * there.c: the transaction that a branch runs for this session (there.h).
 *
 * Invariants:
 * 1. COMMIT here succeeds only when the branch's transaction is committed. An answer that is lost is
 *    asked for by the transaction's id.
 * 2. Behind the branch's commit nothing can fail here but the process.
 * 3. What came home under a savepoint stays in the branch, too, until no rollback can take it away
 *    here. After such a rollback the transaction is there again: all that it did here since is undone.
 */
#include "branch/there.h"

#include "branch/behind.h"
#include "branch/call.h"
#include "branch/crossing.h"
#include "branch/home.h"
#include "branch/keepers.h"
#include "branch/message.h"
#include "branch/settings.h"

#include "capture/writeset.h"
#include "placement.h"
#include "sequence/sequence.h"
#include "session/commit.h"
#include "session/notify.h"
#include "session/session.h"
#include "shmem.h"

#include "access/xact.h"
#include "libpq/pqformat.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "storage/proc.h"
#include "utils/builtins.h"
#include "utils/memutils.h"

extern Datum nodedb_transaction_status(PG_FUNCTION_ARGS);

static bool mixes = false;		 /* transactions of this session do what no branch can */
static Link *run_link = NULL;	 /* to the branch that runs the transaction */
static bool cancel_held = false; /* the branch has committed, or is asked to */
static LocalTransactionId stays_here = InvalidLocalTransactionId;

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

/* Who gets a statement's rows and tag. */
typedef struct Taker
{
	LinkTake take;
	void *arg;
} Taker;

bool there_is_open(void)
{
	return there.open;
}

bool there_runs(void)
{
	return there.open && there.home_level == 0;
}

/* ---- the beginning ---- */

bool there_may_begin(void)
{
	return !mixes && stays_here != pg_lxid(MyProc) && writeset_body_len() == 0 &&
		   !keepers_asked() && !commit_has_id();
}

void there_never(void)
{
	stays_here = pg_lxid(MyProc);
}

/* The branch gets as many savepoints as there are here. */
bool there_could_begin(NdNodeId node, const char *address)
{
	if (!link_could_open(run_link, node, address))
		return false;
	strlcpy(there.node, address, sizeof(there.node));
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

/* ---- answers ---- */

static void answer_for_row(StringInfo request, StringInfo answer)
{
	keepers_answer(link_node(run_link), request, answer);
}

/* arg: a Taker, or NULL. */
static void take_answer(char type, StringInfo m, void *arg)
{
	const Taker *taker = arg;

	if (type == 'C' && (m->len < 3 || memcmp(m->data + m->len - 3, " 0", 3) != 0))
		there.did = true;
	if ((type == 'D' || type == 'C') && taker != NULL)
		taker->take(type, m, taker->arg);
	else if (type == 'i')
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

pg_noreturn static void raise_lost(void)
{
	ereport(ERROR,
			(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
			 errmsg("lost the transaction's node at \"%s\"", there.node),
			 errdetail("The transaction ran there, and has no effect."), errhint("Run it again.")));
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

void there_run(const QueryDesc *query, const RowReader *reader, LinkTake take, void *arg)
{
	const PlannedStmt *plan = query->plannedstmt;
	Taker taker = {take, arg};
	StringInfoData m;

	/* Between Bind and Execute another statement may have run. */
	if (!there_runs() && (there.open || !there_may_begin()))
		raise_bound("a statement between Bind and Execute", "The portal was bound to run there.");
	if (there.open && !link_is_there(run_link))
		raise_lost();
	put_statement(&m, plan, query->sourceText);
	params_put(&m, query->params);
	row_reader_ask(reader, &m);
	if (link_version(run_link) >= 3)
	{
		m.data[0] |= FLAG_CALLS;
		pq_sendint64(&m, crossing_born());
		sequence_lend(&m, plan->commandType == CMD_INSERT ? plan->relationOids : NIL);
	}
	there.open = true;
	there.did |= plan->hasModifyingCTE || plan->rowMarks != NIL;
	if (!link_ask(run_link, 'S', m.data, m.len, take_answer, &taker))
		raise_lost();
	pfree(m.data);
}

void there_command(const PlannedStmt *plan, const char *text)
{
	StringInfoData m;

	put_statement(&m, plan, text);
	params_put(&m, NULL);
	pq_sendint16(&m, 0); /* no columns */
	if (!link_ask(run_link, 'S', m.data, m.len, take_answer, NULL))
		raise_lost();
	pfree(m.data);
}

/* ---- coming home ---- */

static void let_branch_go(void)
{
	link_tell(run_link, 'R');
	there.open = false;
	there.home_level = 0;
	there_never();
}

bool there_come_home(const char *what, const char *bound)
{
	StringInfoData m;
	Homecoming result;

	if (!link_is_there(run_link))
		raise_lost();
	if (IsolationUsesXactSnapshot())
		raise_bound(what, "Its snapshot is of that node.");
	if (link_version(run_link) < 3)
	{
		if (there.did || there.id[0] != '\0')
			raise_bound(what, "That node has an older version of nodedb.");
		let_branch_go();
		return false;
	}
	if (bound != NULL)
		raise_bound(what, bound);
	there.home_level = GetCurrentTransactionNestLevel();
	initStringInfo(&m);
	put_savepoints(&m);
	keepers_statement(true);
	result = home_fetch(run_link, &m, &bound);
	keepers_statement(false);
	if (result == HOME_LOST)
		raise_lost();
	if (result == HOME_BOUND)
		raise_bound(what, bound);
	if (there.home_level == 1)
		let_branch_go();
	return true;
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
		there_command(&whole, "SELECT");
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
	if (!link_ask(run_link, 'C', NULL, 0, take_answer, NULL))
		settle();
	there.open = false;
	behind_committed();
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
			keepers_end();
			break;
		case XACT_EVENT_ABORT:
			cancel_held = false; /* an error takes back every hold */
			link_close_busy();
			if (there.open)
				link_tell(run_link, 'R');
			keepers_end();
			there.open = false;
			there.home_level = 0;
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
	if (event == SUBXACT_EVENT_ABORT_SUB)
	{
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

void there_init(void)
{
	MemoryContext old = MemoryContextSwitchTo(TopMemoryContext);

	initStringInfo(&there.savepoints);
	initStringInfo(&there.settings);
	run_link = link_new();
	MemoryContextSwitchTo(old);
	RegisterXactCallback(xact_callback, NULL);
	RegisterSubXactCallback(subxact_callback, NULL);
}
