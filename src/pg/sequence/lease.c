/*
 * lease.c: takes leases and sets sequences for sessions, in the lease worker (housekeeping.c).
 *
 * nextval() must survive the rollback of the user's transaction, so a lease needs a transaction of
 * its own. Each database has one worker on a node, so sessions that want the same sequence share one
 * lease.
 *
 * The worker also moves each local sequence to the end of the newest lease. No value is drawn from
 * the local sequence, but queries and pg_dump read it unless position.c has a more exact value.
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
#include "internal.h"
#include "util/hash_table.h"
#include "util/sequence_tuple.h"

#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "executor/spi.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"

#define ASKS_MAX 64

/* ---- questions ---- */

static Oid sequence_named(const char *schema, const char *name);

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

/* ---- local sequences follow ---- */

typedef struct Followed
{
	Oid sequence; /* hash key */
	int64 last;
	bool called;
	int64 generation;
} Followed;

/* A row of nodedb.sequences that its local sequence does not say yet. */
typedef struct Behind
{
	Oid sequence;
	int64 last;
	bool called;
	int64 generation;
} Behind;

static HTAB *followed = NULL;

static Oid sequence_named(const char *schema, const char *name)
{
	Oid namespace = get_namespace_oid(schema, true);
	Oid sequence = OidIsValid(namespace) ? get_relname_relid(name, namespace) : InvalidOid;

	return OidIsValid(sequence) && get_rel_relkind(sequence) == RELKIND_SEQUENCE ? sequence
																				 : InvalidOid;
}

static List *find_behind(MemoryContext context)
{
	List *found = NIL;

	background_begin();
	if (OidIsValid(row_table()))
	{
		Rights caller;

		session_internal_begin(&caller);
		internal_run("SELECT schema, name, last_value, is_called, generation FROM nodedb.sequences",
					 NULL);
		for (uint64 i = 0; i < SPI_processed; i++)
		{
			bool isnull;
			Behind b = {.sequence = sequence_named(internal_text(i, 1), internal_text(i, 2)),
						.last = DatumGetInt64(internal_value(i, 3, &isnull)),
						.called = DatumGetBool(internal_value(i, 4, &isnull)),
						.generation = DatumGetInt64(internal_value(i, 5, &isnull))};
			Followed *f =
				OidIsValid(b.sequence) ? hash_search(followed, &b.sequence, HASH_FIND, NULL) : NULL;

			if (OidIsValid(b.sequence) && (f == NULL || f->last != b.last ||
										   f->called != b.called || f->generation != b.generation))
			{
				MemoryContext old = MemoryContextSwitchTo(context);
				Behind *copy = palloc(sizeof(Behind));

				*copy = b;
				found = lappend(found, copy);
				MemoryContextSwitchTo(old);
			}
		}
		session_internal_end(&caller);
	}
	background_commit();
	return found;
}

/* A worker that has just started must not write WAL for every sequence of its database. */
static bool local_differs(const SequenceInfo *info, const Behind *b)
{
	SequencePosition local;

	row_local_position(info, &local.last, &local.called);
	return local.last != b->last || local.called != b->called;
}

/*
 * The row may have moved on, or the name may belong to another sequence, since it was read: then another round is due already. false: its lock is
 * not to be had at once.
 */
static bool follow(void *arg)
{
	Behind *b = arg;
	SequenceInfo *info;
	Followed *f;
	bool found;
	bool followed_before;
	bool locked;

	(void) hash_search(followed, &b->sequence, HASH_REMOVE, &followed_before);
	background_begin();
	locked = ConditionalLockRelationOid(b->sequence, RowExclusiveLock);
	info = locked ? info_get(b->sequence) : NULL;
	if (info != NULL && info->replicated && b->last >= info->min && b->last <= info->max &&
		(followed_before || local_differs(info, b)))
		row_set_local(b->sequence, (SequencePosition){b->last, b->called});
	background_commit();
	if (!locked)
		return false;
	f = hash_search(followed, &b->sequence, HASH_ENTER, &found);
	f->last = b->last;
	f->called = b->called;
	f->generation = b->generation;
	return true;
}

static bool follow_all(void *arg)
{
	MemoryContext context = arg;
	bool complete = true;
	ListCell *lc;

	foreach (lc, find_behind(context))
		complete &= background_try(follow, lfirst(lc), context);
	return complete;
}

/* ---- sequences that were used before there was a cluster ---- */

/*
 * Such a sequence has different values on different nodes, so the first node to lease it would
 * decide where it continues. The node that has used it has the right value.
 */
static List *unchecked = NIL; /* the OIDs of sequences without a row, in TopMemoryContext */
static bool has_listed_unchecked = false;

static void list_unchecked(void *arg)
{
	if (!OidIsValid(row_table()))
		return;
	internal_run("SELECT c.oid FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON "
				 "n.oid = c.relnamespace"
				 " WHERE c.relkind = 'S' AND c.relpersistence = 'p'"
				 " AND NOT EXISTS (SELECT FROM nodedb.sequences s WHERE s.schema = "
				 "n.nspname AND s.name = c.relname)"
				 " ORDER BY n.nspname DESC, c.relname DESC",
				 NULL);
	for (uint64 i = 0; i < SPI_processed; i++)
	{
		bool isnull;
		Oid sequence = DatumGetObjectId(internal_value(i, 1, &isnull));
		MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);

		unchecked = lappend_oid(unchecked, sequence);
		MemoryContextSwitchTo(caller);
	}
}

/* The applier may have dropped the sequence. */
static bool is_used(Oid sequence)
{
	bool is_called = false;
	int64 last_value;

	if (get_rel_relkind(sequence) == RELKIND_SEQUENCE)
		sequence_tuple_read(sequence, &last_value, &is_called);
	return is_called;
}

/*
 * Each sequence has its own transaction, because there can be more of them than locks. Returns false
 * if it is locked.
 */
static bool adopt_if_used(Oid sequence)
{
	SequenceInfo *info;
	bool is_free;

	background_begin();
	is_free = ConditionalLockRelationOid(sequence, AccessShareLock);
	info = is_free && is_used(sequence) ? info_get(sequence) : NULL;
	if (info != NULL && info->replicated && row_adopt(info))
		ereport(LOG,
				(errmsg("nodedb: sequence \"%s.%s\" continues from its current value on this node",
						info->schema, info->name)));
	background_commit();
	return is_free;
}

/* Returns false if some sequences remain to be checked. An error ends the round. */
static bool adopt_all(void *arg)
{
	/* From the end, where removing an element costs nothing. */
	for (int i = list_length(unchecked) - 1; i >= 0; i--)
		if (adopt_if_used(list_nth_oid(unchecked, i)))
			unchecked = list_delete_nth_cell(unchecked, i);
	return unchecked == NIL;
}

/* ---- for housekeeping.c ---- */

static Ask *asks = NULL;
static bool behind = false;

void sequence_work_begin(void)
{
	asks = MemoryContextAlloc(TopMemoryContext, sizeof(Ask) * 2 * ASKS_MAX);
	followed = hash_table_create("nodedb local sequences", 64, sizeof(Oid), sizeof(Followed),
								 TopMemoryContext);
}

SequenceWork sequence_work(MemoryContext context)
{
	SequenceWork work = {0};
	bool has_adopted;
	int n;

	if (!has_listed_unchecked)
		has_listed_unchecked = background_try_queries(list_unchecked, NULL, context);
	/* Leases need not wait for this, because a first lease starts from the local value too. */
	has_adopted = has_listed_unchecked && background_try(adopt_all, NULL, context);
	n = table_asks(asks, ASKS_MAX);
	n += holder_asks(asks + n, ASKS_MAX);
	for (int i = 0; i < n; i++)
		work.open += !answer(&asks[i], context);
	work.done = n > work.open;
	if (table_take_rows_changed() || behind)
	{
		work.done |= !behind;
		behind = !background_try(follow_all, context, context);
	}
	work.late = !has_adopted || behind;
	return work;
}
