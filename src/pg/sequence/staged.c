/*
 * staged.c: leases taken by a transaction that takes effect as a whole: they reach the table of leases when it commits.
 *
 * The lease worker's transactions end with this. A session that has made, altered, restarted or moved a sequence in its transaction holds the lock
 * of its row, so it leases for itself, in this very transaction, and draws from what stands here: nobody else can see that sequence, or its
 * new position, yet.
 *
 * Invariants:
 * 1. Published at the commit, before session_at_xact(): the row's lock is still held and the turnstile has not moved, so no later change
 *    of the row can have been applied here, and none can be overtaken.
 * 2. A subtransaction that rolls back takes what it staged with it: what it drew was used only inside of it.
 */
#include "sequence_internal.h"

#include "state/member/databases.h"
#include "transaction_end.h"

#include "utils/memutils.h"
#include "utils/snapmgr.h"

static Staged *newest = NULL;	/* TopTransactionContext */
static bool rows_changed = false;	/* rows of nodedb.sequences, by the applier */

Lease *
staged_lease(Oid sequence)
{
	for (Staged *s = newest; s != NULL; s = s->outer)
		if (s->sequence == sequence)
			return &s->lease;
	return NULL;
}

Staged *
staged_add(Oid sequence, const SequenceName *name, const Lease *lease)
{
	Staged	   *s = MemoryContextAllocZero(TopTransactionContext, sizeof(Staged));

	s->sequence = sequence;
	s->name = *name;
	s->level = GetCurrentTransactionNestLevel();
	if (lease != NULL)
		s->lease = *lease;
	s->outer = newest;
	newest = s;
	return s;
}

static bool
is_shadowed(const Staged *s)
{
	return staged_lease(s->sequence) != &s->lease;
}

/* The holder continues an ordered sequence after the last value that this transaction has used. */
static void
give_back(void)
{
	for (Staged *s = newest; s != NULL; s = s->outer)
	{
		SequenceInfo *info = s->gives_back && s->lease.left > 0 && !is_shadowed(s) ? info_get(s->sequence) : NULL;

		if (info == NULL || !info->replicated)
			continue;
		PushActiveSnapshot(GetTransactionSnapshot());
		ordered_reclaim(info->oid, info->schema, info->name);
		PopActiveSnapshot();
	}
}

static void
publish(void)
{
	for (Staged *s = newest; s != NULL; s = s->outer)
	{
		if (is_shadowed(s))
			continue;
		if (s->term != 0)
		{
			holder_publish(&s->name, s->term, &s->lease);
			continue;
		}
		holder_forget(&s->name);
		if (s->lease.left > 0)
			table_publish(s->sequence, &s->lease);
		else
			table_drop(s->sequence);
	}
	/* Visible from now on. Told any earlier, the worker might look before it is. */
	if (newest != NULL || rows_changed)
		table_rows_changed(databases_current_id());
}

void
staged_rows_changed(void)
{
	rows_changed = true;
}

void
staged_at_xact(XactEvent event)
{
	if (event == XACT_EVENT_PRE_COMMIT || event == XACT_EVENT_PRE_PREPARE)
		give_back();
	if (event == XACT_EVENT_COMMIT)
		publish();
	if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_ABORT || event == XACT_EVENT_PREPARE)
	{
		newest = NULL;
		rows_changed = false;
		info_end_of_transaction();
	}
}

void
staged_at_subxact(SubXactEvent event)
{
	int			level = GetCurrentTransactionNestLevel();

	if (event == SUBXACT_EVENT_ABORT_SUB)
		while (newest != NULL && newest->level >= level)
			newest = newest->outer;
	else if (event == SUBXACT_EVENT_COMMIT_SUB)
		for (Staged *s = newest; s != NULL && s->level >= level; s = s->outer)
			s->level = level - 1;
}
