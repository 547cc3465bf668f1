/*
 * apply_index_failure.c: decides what follows from an error in an index during replay.
 *
 * The normal path only notes which index it is using. After an error there, the applier replays the
 * entry again, alone and at its turn, so the error cannot be caused by an earlier transaction. That
 * attempt is *careful*: it runs each insertion in a subtransaction, and sets the index aside if the
 * insertion fails (apply_index.c). A search or a build cannot be continued after an error, so its
 * index is *condemned*, and the next attempt sets it aside before it would use it.
 *
 * Parallel and bulk appliers set nothing aside. They fail, and leave the entry to the applier.
 *
 * Invariants:
 * 1. Each repetition that this file asks for is alone or has one more condemned index, so an entry
 *    is not repeated for ever without the applier counting a failure.
 * 2. An error that may pass, such as a cancellation or a full disk, sets an index aside only if the
 *    same entry has had such errors for LASTING_MS.
 */
#include "apply_fit.h"
#include "apply_internal.h"
#include "bulk_prepare.h"

#include "state/applier/index_aside.h"
#include "shmem.h"

#include "storage/bufmgr.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#define LASTING_MS 5000

/* By name, because an index that the entry creates has another OID in each attempt. */
typedef struct Condemned
{
	NameData index;
	NameData table;
	char *reason;
} Condemned;

/* The index that this process is using, or has built last in the current schema change. */
static struct
{
	IndexUse use;
	NameData index;
	NameData table;
	Oid schema;
} current;

/* What is known about the entry at the turnstile. The memory is in TopMemoryContext. */
static struct
{
	uint64 ticket;
	TimestampTz failing_since; /* 0: no error that may pass */
	List *condemned;
} entry;

static void follow_turnstile(void)
{
	uint64 ticket = nodedb_shared != NULL ? pg_atomic_read_u64(&nodedb_shared->turn) : 0;
	ListCell *cell;

	if (ticket == entry.ticket)
		return;
	foreach (cell, entry.condemned)
		pfree(((Condemned *) lfirst(cell))->reason);
	list_free_deep(entry.condemned);
	entry.condemned = NIL;
	entry.failing_since = 0;
	entry.ticket = ticket;
}

bool apply_index_is_careful(const ApplyTable *table)
{
	return apply_alone || apply_fit_wanted || (table != NULL && table->repairing);
}

void apply_index_use(IndexUse use, Relation table, Relation index)
{
	current.use = use;
	if (use == INDEX_USE_SEARCH || use == INDEX_USE_BUILD)
	{
		current.index = index->rd_rel->relname;
		current.table = table->rd_rel->relname;
		current.schema = RelationGetNamespace(index);
	}
}

static bool may_pass(int sqlerrcode)
{
	switch (ERRCODE_TO_CATEGORY(sqlerrcode))
	{
		case ERRCODE_TRANSACTION_ROLLBACK:
		case ERRCODE_INSUFFICIENT_RESOURCES:
		case ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE:
		case ERRCODE_OPERATOR_INTERVENTION:
		case ERRCODE_SYSTEM_ERROR:
			return true;
		default:
			return false;
	}
}

bool apply_index_error_lasts(int sqlerrcode)
{
	if (!may_pass(sqlerrcode))
		return true;
	follow_turnstile();
	if (entry.failing_since == 0)
		entry.failing_since = GetCurrentTimestamp();
	return TimestampDifferenceExceeds(entry.failing_since, GetCurrentTimestamp(), LASTING_MS);
}

static const char *find_condemned(const char *table, const char *index)
{
	ListCell *cell;

	follow_turnstile();
	foreach (cell, entry.condemned)
	{
		const Condemned *condemned = lfirst(cell);

		if (strcmp(NameStr(condemned->index), index) == 0 &&
			strcmp(NameStr(condemned->table), table) == 0)
			return condemned->reason;
	}
	return NULL;
}

const char *apply_index_condemnation(Relation table, Relation index)
{
	if (likely(entry.condemned == NIL) || !apply_alone)
		return NULL;
	return find_condemned(RelationGetRelationName(table), RelationGetRelationName(index));
}

static void condemn_current(const char *reason)
{
	MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);
	Condemned *condemned = palloc(sizeof(Condemned));

	*condemned = (Condemned){current.index, current.table, pstrdup(reason)};
	entry.condemned = lappend(entry.condemned, condemned);
	MemoryContextSwitchTo(caller);
}

void apply_index_failed(void)
{
	IndexUse use = current.use;
	ErrorData *error;

	current.use = INDEX_USE_NONE;
	apply_index_end_schema_change();
	if (apply_prepares && use == INDEX_USE_BUILD)
		bulk_prepare_note_failed_build(current.schema, NameStr(current.index));
	/* Before its commit, a schema change can be refused instead. */
	if (!apply_can_ask_alone || apply_asked_alone || apply_prepares)
		return;
	/* With fewer indexes open, the locks of the entry may fit (apply_index_locks_are_many()). */
	if (!apply_alone)
	{
		apply_asked_alone = use != INDEX_USE_NONE || geterrcode() == ERRCODE_OUT_OF_MEMORY;
		return;
	}
	if ((use != INDEX_USE_SEARCH && use != INDEX_USE_BUILD) ||
		find_condemned(NameStr(current.table), NameStr(current.index)) != NULL)
		return;
	error = CopyErrorData();
	if (apply_index_error_lasts(error->sqlerrcode))
	{
		condemn_current(error->message);
		apply_asked_alone = true;
	}
}

/* ---- builds ---- */

/*
 * An access method can fail after its scan, when it sorts or writes, and PostgreSQL does not report
 * the end of a build. So any later error of the schema change counts against the last index. If that
 * is wrong, the error remains, and the index is rebuilt once the entry has been applied.
 */
static bool skip_condemned_build(Relation table, Relation index)
{
	const char *reason = apply_index_condemnation(table, index);

	apply_index_use(reason == NULL && RelationGetNumberOfBlocks(table) > 0 ? INDEX_USE_BUILD
																		   : INDEX_USE_NONE,
					table, index);
	if (reason != NULL && index_aside_read_mark(index).state == INDEX_IN_USE)
		index_set_aside(index, reason);
	return reason != NULL;
}

void apply_index_begin_schema_change(void)
{
	follow_turnstile();
	index_aside_skips_build = skip_condemned_build;
	index_aside_builds_serially = entry.condemned != NIL;
}

void apply_index_end_schema_change(void)
{
	current.use = INDEX_USE_NONE;
	index_aside_skips_build = NULL;
	index_aside_builds_serially = false;
}
