/*
 * upkeep.c: the lease worker's jobs that concern all sequences of a database.
 *
 * Following: each local sequence is moved to the end of the newest lease. No value is drawn from the
 * local sequence, but queries and pg_dump read it unless position.c has a more exact value.
 *
 * Adoption: a sequence that was used before there was a cluster has different values on different
 * nodes, so the first node to lease it would decide where it continues. The node that has used it
 * has the right value, and inserts the row. That node's leases need not wait for this, because a
 * first lease starts from the local value too.
 *
 * Invariants:
 * 1. Apart from one query that lists the sequences, a call works for about SLICE_MS, because
 *    sessions may be waiting for leases.
 * 2. Each sequence has its own transaction, because there can be more of them than locks. A locked
 *    sequence is skipped until a later call.
 */
#include "sequence_internal.h"

#include "state/worker/background.h"
#include "internal.h"
#include "util/hash_table.h"
#include "util/monotonic.h"
#include "util/sequence_tuple.h"

#include "catalog/pg_class.h"
#include "catalog/pg_type.h"
#include "executor/spi.h"
#include "storage/lmgr.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"

#define SLICE_MS 20

typedef struct Backlog
{
	List *sequences; /* OIDs, in TopMemoryContext; the last one is handled first */
	bool is_listed;	 /* no sequence is missing from the list */
} Backlog;

static void add_to_backlog(Backlog *backlog, Oid sequence)
{
	MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);

	backlog->sequences = lappend_oid(backlog->sequences, sequence);
	MemoryContextSwitchTo(caller);
}

/* `handle` gets a pointer to an OID, and returns false if it must be called again later. */
static void process_backlog(Backlog *backlog, bool (*handle)(void *), MemoryContext context,
							SequenceWork *work)
{
	uint64 end_ms = monotonic_ms() + SLICE_MS;

	for (int i = list_length(backlog->sequences) - 1; i >= 0 && monotonic_ms() < end_ms; i--)
	{
		Oid sequence = list_nth_oid(backlog->sequences, i);

		if (!background_try(handle, &sequence, context))
			continue;
		backlog->sequences = list_delete_nth_cell(backlog->sequences, i);
		work->done = true;
	}
	work->late |= !backlog->is_listed || backlog->sequences != NIL;
}

/* ---- following ---- */

/* The last state of a sequence's row that the worker has read. */
typedef struct Followed
{
	Oid sequence; /* hash key */
	SequencePosition position;
	int64 generation;
	bool is_behind; /* the local sequence may not have this position yet */
	bool was_followed;
} Followed;

static HTAB *followed = NULL;
static Backlog behind;
static TransactionId read_horizon = InvalidTransactionId; /* rows of older transactions were read */

static void note_row(uint64 row)
{
	bool isnull;
	SequencePosition position = {.last = DatumGetInt64(internal_value(row, 1, &isnull)),
								 .called = DatumGetBool(internal_value(row, 2, &isnull))};
	int64 generation = DatumGetInt64(internal_value(row, 3, &isnull));
	Oid sequence = DatumGetObjectId(internal_value(row, 4, &isnull));
	Followed *entry;
	bool found;

	if (isnull)
		return;
	entry = hash_search(followed, &sequence, HASH_ENTER, &found);
	if (found && entry->position.last == position.last &&
		entry->position.called == position.called && entry->generation == generation)
		return;
	*entry = (Followed){.sequence = sequence,
						.position = position,
						.generation = generation,
						.is_behind = true,
						.was_followed = found && entry->was_followed};
	add_to_backlog(&behind, sequence);
}

/*
 * A new worker reads all rows. The latest changes are the likeliest to need it, so they come last.
 * The query resolves the names itself, because a commit wakes the worker before it invalidates caches.
 */
static void list_behind(void *arg)
{
	TransactionId horizon = GetActiveSnapshot()->xmin;

	if (!OidIsValid(row_table()))
		return;
	internal_run(
		"SELECT last_value, is_called, generation, (SELECT c.oid FROM pg_catalog.pg_class c"
		" WHERE c.relkind = 'S' AND c.relname = s.name::pg_catalog.name COLLATE \"C\""
		" AND c.relnamespace = (SELECT n.oid FROM pg_catalog.pg_namespace n"
		" WHERE n.nspname = s.schema::pg_catalog.name COLLATE \"C\"))"
		" FROM nodedb.sequences s"
		" WHERE pg_catalog.age(xmin) <= pg_catalog.age($1)"
		" ORDER BY pg_catalog.age(xmin) DESC",
		ARGUMENTS({XIDOID, TransactionIdGetDatum(read_horizon)}));
	for (uint64 row = 0; row < SPI_processed; row++)
		note_row(row);
	read_horizon = horizon;
}

/* A worker that has just started must not write WAL for every sequence of its database. */
static bool local_differs(const SequenceInfo *info, SequencePosition position)
{
	SequencePosition local;

	row_local_position(info, &local.last, &local.called);
	return local.last != position.last || local.called != position.called;
}

/* If the row has changed since it was read, another call is already due. */
static bool follow(void *arg)
{
	Followed *entry = hash_search(followed, arg, HASH_FIND, NULL);
	SequencePosition position = entry->position;
	SequenceInfo *info;
	bool is_free;

	if (!entry->is_behind)
		return true;
	background_begin();
	is_free = ConditionalLockRelationOid(entry->sequence, RowExclusiveLock);
	info = is_free ? info_get(entry->sequence) : NULL;
	if (info != NULL && info->replicated && position.last >= info->min &&
		position.last <= info->max && (entry->was_followed || local_differs(info, position)))
		row_set_local(entry->sequence, position);
	background_commit();
	entry->is_behind = !is_free;
	entry->was_followed = is_free;
	return is_free;
}

void upkeep_follow(MemoryContext context, SequenceWork *work)
{
	if (followed == NULL)
		followed = hash_table_create("nodedb local sequences", 64, sizeof(Oid), sizeof(Followed),
									 TopMemoryContext);
	if (table_take_rows_changed() || !behind.is_listed)
		behind.is_listed = background_try_queries(list_behind, NULL, context);
	process_backlog(&behind, follow, context, work);
}

/* ---- adoption ---- */

static Backlog without_row;

static void list_without_row(void *arg)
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
	for (uint64 row = 0; row < SPI_processed; row++)
	{
		bool isnull;

		add_to_backlog(&without_row, DatumGetObjectId(internal_value(row, 1, &isnull)));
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

static bool adopt_if_used(void *arg)
{
	Oid sequence = *(Oid *) arg;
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

void upkeep_adopt(MemoryContext context, SequenceWork *work)
{
	if (!without_row.is_listed)
		without_row.is_listed = background_try_queries(list_without_row, NULL, context);
	process_backlog(&without_row, adopt_if_used, context, work);
}
