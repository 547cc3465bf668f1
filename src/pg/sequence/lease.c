/*
 * lease.c: takes leases and sets sequences for sessions, in the lease worker (housekeeping.c).
 *
 * nextval() must survive the rollback of the user's transaction, so a lease needs a transaction of
 * its own. Each database has one worker on a node, so sessions that want the same sequence share one
 * lease.
 *
 * Invariants:
 * 1. The worker waits only briefly for a lock on a sequence or its row, and then retries. Otherwise
 *    it would delay sessions that want other sequences. No request depends on work for another
 *    sequence having succeeded.
 * 2. After a transient error, a request is retried until it is nodedb.commit_timeout old. Taking a
 *    lease twice, or setting a sequence twice, is harmless.
 * 3. It locks a sequence as nextval() does, so that a lease cannot abort an ALTER SEQUENCE.
 */
#include "sequence_internal.h"

#include "state/worker/background.h"

#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "storage/lmgr.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

#define ASKS_MAX 64

/* ---- questions ---- */

static Oid sequence_named(const char *schema, const char *name)
{
	Oid namespace = get_namespace_oid(schema, true);
	Oid sequence = OidIsValid(namespace) ? get_relname_relid(name, namespace) : InvalidOid;

	return OidIsValid(sequence) && get_rel_relkind(sequence) == RELKIND_SEQUENCE ? sequence
																				 : InvalidOid;
}

static void lease_for_holder(const Ask *ask)
{
	const SequenceName *name = &ask->name;
	Oid sequence = sequence_named(name->schema, name->name);
	SequenceInfo *info = NULL;

	if (OidIsValid(sequence))
	{
		LockRelationOid(sequence, RowExclusiveLock);
		info = info_get(sequence);
	}
	if (info == NULL || !info->replicated || strcmp(info->schema, name->schema) != 0 ||
		strcmp(info->name, name->name) != 0)
		ereport(
			ERROR,
			(errcode(ERRCODE_UNDEFINED_TABLE),
			 errmsg("replicated sequence \"%s.%s\" does not exist on the leader of data group %d",
					name->schema, name->name, HOLDER_GROUP)));
	row_lease(info, ask->block)->term = ask->term;
}

static void do_ask(const Ask *ask)
{
	SequenceInfo *info;

	if (ask->kind == ASK_HOLD)
	{
		lease_for_holder(ask);
		return;
	}
	/* The lock, and the invalidations that come with it, make the name the one that the row stands under. */
	LockRelationOid(ask->sequence, RowExclusiveLock);
	info = info_get(ask->sequence);
	if (info == NULL)
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_TABLE),
						errmsg("sequence with OID %u does not exist", ask->sequence)));
	if (!info->replicated)
		return; /* the session will notice, and use the local sequence */
	if (ask->kind == ASK_SET)
		row_place(info, ask->value, ask->called);
	else
		(void) row_lease(info, ask->block);
}

static bool can_pass(int sqlerrcode)
{
	return ERRCODE_TO_CATEGORY(sqlerrcode) ==
			   ERRCODE_TO_CATEGORY(ERRCODE_T_R_SERIALIZATION_FAILURE) ||
		   sqlerrcode == ERRCODE_LOCK_NOT_AVAILABLE || sqlerrcode == ERRCODE_QUERY_CANCELED ||
		   sqlerrcode == ERRCODE_UNIQUE_VIOLATION;
}

/* false: still open, try again. */
static bool answer(const Ask *ask, MemoryContext context)
{
	volatile bool done = true;

	PG_TRY();
	{
		background_begin();
		do_ask(ask);
		background_commit();
		if (ask->kind != ASK_HOLD)
			table_answer(ask->sequence, ask->number, 0, NULL, NULL);
	}
	PG_CATCH();
	{
		ErrorData *error;

		MemoryContextSwitchTo(context);
		error = CopyErrorData();
		FlushErrorState();
		AbortCurrentTransaction();
		MemoryContextSwitchTo(context);
		if (can_pass(error->sqlerrcode) &&
			!TimestampDifferenceExceeds(ask->asked_at, GetCurrentTimestamp(),
										nodedb_commit_timeout))
			done = false;
		else if (ask->kind == ASK_HOLD)
			holder_fail(ask, can_pass(error->sqlerrcode) ? NULL : error);
		else
			table_answer(ask->sequence, ask->number, error->sqlerrcode, error->message,
						 error->hint);
	}
	PG_END_TRY();
	return done;
}

/* ---- for housekeeping.c ---- */

static Ask *asks = NULL;

void sequence_work_begin(void)
{
	asks = MemoryContextAlloc(TopMemoryContext, sizeof(Ask) * 2 * ASKS_MAX);
}

SequenceWork sequence_work(MemoryContext context)
{
	SequenceWork work = {0};
	int n;

	upkeep_adopt(context, &work);
	n = table_asks(asks, ASKS_MAX);
	n += holder_asks(asks + n, ASKS_MAX);
	for (int i = 0; i < n; i++)
		work.open += !answer(&asks[i], context);
	work.done |= n > work.open;
	upkeep_follow(context, &work);
	return work;
}
