/*
 * read_cascade.c: lets the searches for a foreign key's children share a cluster snapshot.
 *
 * PostgreSQL runs one query for each parent row and foreign key. If the key lacks the distribution
 * column, each query reads several nodes, and its cluster snapshot costs more than the query.
 *
 * A search needs only a snapshot that was taken after its parent row had changed, because no other
 * transaction can give that row a new child from then on. An older snapshot can also show children
 * that have since been deleted or given another parent. An UPDATE or DELETE rechecks such a row and
 * skips it. FOR KEY SHARE does not, so a check that finds a child runs again under a new snapshot.
 *
 * Invariants:
 * 1. A search shares a snapshot only if this transaction has since changed no row of any table that
 *    the searched table references.
 * 2. No violation is reported from a shared snapshot.
 * 3. No snapshot is shared after a schema change, because it would show a rewritten table as empty.
 * 4. None is shared after a lock wait, which can last long enough to outdate many rows. A search
 *    would wait for their locks, or fail if they have moved to another shard.
 * 5. The snapshot is kept no longer than the client's message, and only in READ COMMITTED.
 */
#include "read_partial.h"

#include "foreign_key_query.h"
#include "read.h"
#include "read_internal.h"

#include "hooks.h"
#include "state/commit/schema_version.h"
#include "state/replica/replicas.h"

#include "access/relation.h"
#include "access/xact.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "parser/parsetree.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"

/* Bounds the snapshot's age, and so the outdated rows that a search locks and rechecks. */
#define MAX_SEARCHES 100

/* What is known about the kept view. It lives in the view's memory. */
typedef struct SharedView
{
	int search_count;
	uint64 schema_index; /* the snapshot shows the schema changes up to this index */
	uint64 lock_wait_epoch;
	List *changed_tables; /* the OIDs of tables with rows updated or deleted since the snapshot */
} SharedView;

static uint32 kept_id; /* 0: none. The view may have ended with its transaction. */
static SharedView *shared;
static bool awaits_message_end;

static void forget_view(void)
{
	uint32 id = kept_id;

	kept_id = 0;
	if (id != 0)
		read_view_release(id);
}

static void at_message_end(void *arg)
{
	awaits_message_end = false;
	forget_view();
}

static ReadView *kept_view(void)
{
	return kept_id != 0 ? read_view_find(kept_id) : NULL;
}

static bool searches_children(const QueryDesc *query)
{
	ForeignKeyQuery kind = foreign_key_query(query->plannedstmt, NULL);

	return kind == FOREIGN_KEY_CHILDREN || kind == FOREIGN_KEY_CASCADE;
}

void read_cascade_note_change(Relation rel)
{
	const ReadView *view = kept_view();
	MemoryContext caller;

	if (view == NULL)
		return;
	caller = MemoryContextSwitchTo(view->memory);
	shared->changed_tables = list_append_unique_oid(shared->changed_tables, RelationGetRelid(rel));
	MemoryContextSwitchTo(caller);
}

void read_cascade_keep(const QueryDesc *query, ReadView *view, uint64 schema_index)
{
	static MemoryContextCallback callback = {.func = at_message_end};

	if (view->cluster == NULL || IsolationUsesXactSnapshot() || MyBackendType != B_BACKEND ||
		MessageContext == NULL || !searches_children(query))
		return;
	forget_view();
	if (!awaits_message_end)
		MemoryContextRegisterResetCallback(MessageContext, &callback);
	awaits_message_end = true;
	shared = MemoryContextAllocZero(view->memory, sizeof(*shared));
	shared->search_count = 1;
	shared->schema_index = schema_index;
	shared->lock_wait_epoch = read_rounds_lock_wait_epoch();
	view->hold_count++;
	kept_id = view->id;
}

/* The list has an entry for each partition of a referenced table. */
static bool may_have_newer_parent(const QueryDesc *query)
{
	Relation children = relation_open(rt_fetch(1, query->plannedstmt->rtable)->relid, NoLock);
	bool found = false;
	ListCell *cell;

	foreach (cell, RelationGetFKeyList(children))
		found |= list_member_oid(shared->changed_tables,
								 lfirst_node(ForeignKeyCacheInfo, cell)->confrelid);
	relation_close(children, NoLock);
	return found;
}

static bool is_outdated(const ReadView *view)
{
	return shared->search_count >= MAX_SEARCHES || view->stand_in != NULL ||
		   view->change_count != replicas_change_count() ||
		   schema_version_get().changed > shared->schema_index ||
		   shared->lock_wait_epoch != read_rounds_lock_wait_epoch();
}

void read_cascade_before_query(void)
{
	if (!InNoForceRLSOperation())
		forget_view();
}

ReadView *read_cascade_share(QueryDesc *query, const Bitmapset *groups)
{
	ReadView *view = kept_view();

	if (view == NULL || !searches_children(query) || is_outdated(view) ||
		!bms_equal(groups, view->groups) || may_have_newer_parent(query))
		return NULL;
	shared->search_count++;
	view->is_reused = true;
	if (view->snapshot != NULL)
		read_replace_snapshot(query, view->snapshot);
	return view;
}

/* ---- checks ---- */

bool read_cascade_is_shared_check(const QueryDesc *query)
{
	const ReadView *view;

	if (foreign_key_query(query->plannedstmt, query->estate) != FOREIGN_KEY_CHILDREN)
		return false;
	view = read_view_of(query->snapshot);
	return view != NULL && view->is_reused;
}

static bool discard_row(TupleTableSlot *slot, DestReceiver *self)
{
	return true;
}

static void repeat_check(QueryDesc *query, uint64 row_limit)
{
	DestReceiver receiver = read_continued_receiver(query->dest);
	QueryDesc *again;

	forget_view();
	PushActiveSnapshot(GetTransactionSnapshot());
	again = CreateQueryDesc(query->plannedstmt, query->sourceText, GetActiveSnapshot(),
							InvalidSnapshot, &receiver, query->params, query->queryEnv, 0);
	ExecutorStart(again, EXEC_FLAG_SKIP_TRIGGERS);
	pg_executor_run(ExecutorRun, again, ForwardScanDirection, row_limit, true);
	ExecutorFinish(again);
	query->estate->es_processed = again->estate->es_processed;
	ExecutorEnd(again);
	FreeQueryDesc(again);
	PopActiveSnapshot();
}

void read_cascade_run_check(QueryDesc *query, const ExecutorCall *call)
{
	DestReceiver *original = query->dest;
	DestReceiver discarding = *original;

	discarding.receiveSlot = discard_row;
	query->dest = &discarding;
	executor_next(query, call);
	query->dest = original;
	if (query->estate->es_processed > 0)
		repeat_check(query, call->count);
}
