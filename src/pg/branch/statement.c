/*
 * statement.c: a statement that runs in a branch, as the executor's caller sees it (statement.h).
 *
 * It is started here, so that whoever looks at its plan finds one. Nothing of it is captured or
 * certified here. It runs there whole, when its first row is asked for.
 */
#include "branch/statement.h"

#include "branch/there.h"
#include "role.h"

#include "access/xact.h"
#include "commands/trigger.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/memutils.h"
#include "utils/tuplestore.h"

struct Statement
{
	QueryDesc *query;
	SubTransactionId within; /* whose rollback ends it without a word */
	bool sent;
	RowReader *reader;
	Tuplestorestate *rows; /* what the client has not asked for yet; NULL: nothing is kept */
	uint64 processed;
};

static List *statements = NIL; /* in the transaction's context */

Statement *statement_of(const QueryDesc *query)
{
	ListCell *lc;

	foreach (lc, statements)
		if (((Statement *) lfirst(lc))->query == query)
			return lfirst(lc);
	return NULL;
}

void statement_start(QueryDesc *query, int eflags, ExecutorStart_hook_type start)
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
		start(query, eflags);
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

pg_noreturn static void raise_other_form(void)
{
	ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
					errmsg("a row of another form came from the transaction's node"),
					errhint("The schema is changing. Run the transaction again.")));
}

static void take(char type, StringInfo m, void *arg)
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
	else
	{
		const char *number = strrchr(pq_getmsgrawstring(m), ' ');

		if (number != NULL && s->query->operation != CMD_SELECT)
			s->processed = strtou64(number + 1, NULL, 10);
	}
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

void statement_run(Statement *s, ScanDirection direction, uint64 count)
{
	QueryDesc *query = s->query;
	bool sends = query->operation == CMD_SELECT || query->plannedstmt->hasReturning;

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
		s->sent = true;
		there_run(query, s->reader, take, s);
	}
	if (s->rows != NULL && !ScanDirectionIsNoMovement(direction))
		give_kept(s, count, ScanDirectionIsForward(direction));
	if (sends)
		query->dest->rShutdown(query->dest);
	query->estate->es_processed = s->processed;
}

/* What standard_ExecutorFinish() would do, without running the rest of the plan. */
void statement_finish(Statement *s)
{
	EState *estate = s->query->estate;

	if ((estate->es_top_eflags & EXEC_FLAG_SKIP_TRIGGERS) == 0)
		AfterTriggerEndQuery(estate);
	estate->es_finished = true;
}

void statement_end(Statement *s)
{
	statements = list_delete_ptr(statements, s);
	if (s->rows != NULL)
		tuplestore_end(s->rows);
	row_reader_end(s->reader);
}

/* Nobody calls ExecutorEnd() for what a rollback ends, and the address of a query is used again. */
static void subxact_callback(SubXactEvent event, SubTransactionId mine, SubTransactionId parent,
							 void *arg)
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

static void xact_callback(XactEvent event, void *arg)
{
	if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_ABORT)
		statements = NIL;
}

void statement_init(void)
{
	RegisterXactCallback(xact_callback, NULL);
	RegisterSubXactCallback(subxact_callback, NULL);
}
