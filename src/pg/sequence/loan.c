/*
 * loan.c: a session whose statement runs on another node draws the values of its own node.
 *
 * Else its values would go up and down between two nodes' leases. So the branch borrows them: one
 * comes with an INSERT for each sequence that the plan names, for more it calls its origin, and
 * gets as many again as it has drawn in this statement. What is left at the end goes back.
 *
 * Invariants:
 * 1. A value is in one place: in the node's lease, or in a loan. The branch forgets a loan when it
 *    gives it back. One that is lost on the way is a hole.
 * 2. setval() is done by the origin, so that no lease of its node outlives it.
 */
#include "sequence_internal.h"

#include "catalog/pg_class.h"
#include "libpq/pqformat.h"
#include "utils/lsyscache.h"

#define LOANS_MAX 32 /* sequences of one statement; of further ones each value is a call */

/* The first byte of a call. */
#define CALL_DRAW 'd'
#define CALL_SET 's'

typedef struct Loan
{
	Oid sequence;
	Oid at_origin;
	Lease lease;
	uint64 drawn;
} Loan;

SequenceCall sequence_call = NULL;

static Loan loans[LOANS_MAX];
static int n_loans = 0;

/* ---- what is said ---- */

static SequenceInfo *take_name(StringInfo m)
{
	const char *schema = pq_getmsgrawstring(m);

	return info_by_name(schema, pq_getmsgrawstring(m));
}

static void put_lease(StringInfo m, Oid at_origin, const Lease *lease)
{
	pq_sendint32(m, at_origin);
	pq_sendint64(m, lease->next);
	pq_sendint64(m, lease->left);
	pq_sendint64(m, lease->increment);
	pq_sendint64(m, lease->generation);
}

static Oid take_lease(StringInfo m, Lease *lease)
{
	Oid at_origin = pq_getmsgint(m, 4);

	lease->next = pq_getmsgint64(m);
	lease->left = pq_getmsgint64(m);
	lease->increment = pq_getmsgint64(m);
	lease->generation = pq_getmsgint64(m);
	return at_origin;
}

/* ---- origin ---- */

static void lend(StringInfo m, Oid sequence, uint64 wanted)
{
	Lease lease = table_lend(sequence, wanted);

	put_lease(m, sequence, &lease);
}

void sequence_lend(StringInfo out, List *relations)
{
	List *lent = NIL;
	ListCell *lc;

	foreach (lc, relations)
	{
		Oid oid = lfirst_oid(lc);
		const SequenceInfo *info = get_rel_relkind(oid) == RELKIND_SEQUENCE ? info_get(oid) : NULL;

		if (info == NULL || !info->replicated || list_member_oid(lent, oid) ||
			list_length(lent) == LOANS_MAX)
			continue;
		lent = lappend_oid(lent, oid);
		draw_wait_for_change(oid);
		pq_sendbyte(out, true);
		info_put_name(out, info);
		lend(out, oid, 1);
	}
	pq_sendbyte(out, false);
}

/* The branch has checked rights and bounds. No answer: this node does not have the sequence yet. */
void sequence_answer(StringInfo request, StringInfo answer)
{
	int what = pq_getmsgbyte(request);
	const SequenceInfo *info = take_name(request);
	int64 number = pq_getmsgint64(request);

	if (info == NULL || !info->replicated)
		return;
	if (what == CALL_SET)
	{
		table_ask(info->oid, ASK_SET, number, pq_getmsgbyte(request));
		pq_sendbyte(answer, true);
		return;
	}
	draw_wait_for_change(info->oid);
	pq_sendint64(answer, draw_next(info->oid));
	lend(answer, info->oid, number);
}

void sequence_take_back(StringInfo message)
{
	while (message->cursor < message->len)
	{
		Lease lease;
		Oid sequence = take_lease(message, &lease);

		table_take_back(sequence, &lease);
	}
}

/* ---- branch ---- */

/* NULL: no room. */
static Loan *loan_of(Oid sequence)
{
	for (int i = 0; i < n_loans; i++)
		if (loans[i].sequence == sequence)
			return &loans[i];
	if (n_loans == LOANS_MAX)
		return NULL;
	loans[n_loans] = (Loan){.sequence = sequence};
	return &loans[n_loans++];
}

static void take_loan(StringInfo m, Loan *loan)
{
	Loan unused;

	if (loan == NULL)
		loan = &unused;
	loan->at_origin = take_lease(m, &loan->lease);
}

void sequence_borrow(StringInfo message)
{
	while (pq_getmsgbyte(message))
	{
		const SequenceInfo *info = take_name(message);

		take_loan(message, info != NULL ? loan_of(info->oid) : NULL);
	}
}

static void begin_call(StringInfo m, int what, const SequenceInfo *info, int64 number)
{
	initStringInfo(m);
	pq_sendbyte(m, what);
	info_put_name(m, info);
	pq_sendint64(m, number);
}

bool loan_draw(const SequenceInfo *info, int64 *value)
{
	StringInfoData request;
	StringInfoData answer;
	Loan *loan;

	if (sequence_call == NULL || info->mine)
		return false;
	loan = loan_of(info->oid);
	if (loan != NULL && lease_draw(&loan->lease, value))
	{
		loan->drawn++;
		return true;
	}
	begin_call(&request, CALL_DRAW, info, loan != NULL ? (int64) loan->drawn++ : 0);
	sequence_call(&request, &answer);
	pfree(request.data);
	if (answer.len == 0)
		return false;
	*value = pq_getmsgint64(&answer);
	take_loan(&answer, loan);
	return true;
}

bool loan_set(const SequenceInfo *info, int64 value, bool called)
{
	StringInfoData request;
	StringInfoData answer;
	Loan *loan;

	if (sequence_call == NULL)
		return false;
	loan = loan_of(info->oid);
	if (loan != NULL)
		loan->lease.left = 0;
	begin_call(&request, CALL_SET, info, value);
	pq_sendbyte(&request, called);
	sequence_call(&request, &answer);
	pfree(request.data);
	return answer.len > 0;
}

void sequence_give_back(StringInfo out)
{
	int n = n_loans;

	n_loans = 0;
	for (int i = 0; i < n; i++)
		if (loans[i].lease.left > 0)
			put_lease(out, loans[i].at_origin, &loans[i].lease);
}
