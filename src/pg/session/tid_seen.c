/*
 * tid_seen.c: keeps the ctids that a transaction has read in bitmaps for each page (tid_seen.h).
 */
#include "tid_seen.h"

#include "tid_flow.h"

#include "state/replica/replicas.h"
#include "state/replica/resharded.h"
#include "util/hash_table.h"
#include "util/node_wrapper.h"
#include "util/user_code.h"

#include "access/xact.h"
#include "catalog/pg_type.h"
#include "executor/executor.h"
#include "storage/proc.h"
#include "utils/builtins.h"
#include "utils/memutils.h"

/* By invariants 1 to 3. */
typedef enum SeenKind
{
	SEEN_CHOSEN,
	SEEN_LISTED,
	SEEN_IN_SERVER
} SeenKind;

#define OFFSETS_PER_ENTRY 256

typedef struct SeenPage
{
	struct
	{
		Oid root;
		BlockNumber block;
		int first_offset; /* above 0 for the numbered ctids of shards */
		SeenKind kind;
	} key;
	bits8 offsets[OFFSETS_PER_ENTRY / BITS_PER_BYTE];
} SeenPage;

/* A plan node whose rows have ctids. It lives as long as its statement. */
typedef struct Watch
{
	PlanState *node;
	const List *roots;
	SeenKind kind;
	bool prints;
	uint64 count;
} Watch;

static MemoryContext seen_context; /* outlives the transaction (invariant 5) */

static struct
{
	HTAB *pages;
	bool has_remote_table;
	LocalTransactionId transaction;
	TimestampTz statement; /* the last one that has used the values */
	uint64 replica_changes;
	uint64 reshardings;
	/* The latest list. If it has one value, that becomes chosen when the next list begins. */
	uint64 list_length;
	List *list_roots;
	ItemPointerData list_first;
} seen;

static void forget_ended_values(void)
{
	bool continues = seen.transaction == pg_lxid(MyProc) ||
					 (seen.statement == GetCurrentStatementStartTimestamp() &&
					  !seen.has_remote_table && seen.reshardings == resharded_count());

	if (seen_context == NULL)
		seen_context =
			AllocSetContextCreate(TopMemoryContext, "nodedb ctids", ALLOCSET_SMALL_SIZES);
	if (!continues || seen.replica_changes != replicas_change_count())
	{
		memset(&seen, 0, sizeof(seen));
		MemoryContextReset(seen_context);
		seen.replica_changes = replicas_change_count();
		seen.reshardings = resharded_count();
	}
	seen.transaction = pg_lxid(MyProc);
	seen.statement = GetCurrentStatementStartTimestamp();
}

static void remember_tid(const List *roots, const ItemPointerData *tid, SeenKind kind)
{
	int bit = tid->ip_posid % OFFSETS_PER_ENTRY;
	const ListCell *root;

	if (seen.pages == NULL)
		seen.pages = hash_table_create("nodedb ctids", 16, offsetof(SeenPage, offsets),
									   sizeof(SeenPage), seen_context);
	foreach (root, roots)
	{
		SeenPage empty = {
			.key = {lfirst_oid(root), ItemPointerGetBlockNumber(tid), tid->ip_posid - bit, kind}};
		bool found;
		SeenPage *page = hash_search(seen.pages, &empty.key, HASH_ENTER, &found);

		if (!found)
			*page = empty;
		page->offsets[bit / BITS_PER_BYTE] |= 1 << (bit % BITS_PER_BYTE);
	}
}

static bool is_remembered(const List *roots, const ItemPointerData *tid, SeenKind kind)
{
	int bit = tid->ip_posid % OFFSETS_PER_ENTRY;
	const ListCell *root;

	if (seen.pages == NULL || tid_is_page_bound(tid))
		return false;
	foreach (root, roots)
	{
		SeenPage wanted = {
			.key = {lfirst_oid(root), ItemPointerGetBlockNumber(tid), tid->ip_posid - bit, kind}};
		const SeenPage *page = hash_search(seen.pages, &wanted.key, HASH_FIND, NULL);

		if (page != NULL && (page->offsets[bit / BITS_PER_BYTE] & 1 << (bit % BITS_PER_BYTE)))
			return true;
	}
	return false;
}

static void choose_only_value(void)
{
	if (seen.list_length == 1)
		remember_tid(seen.list_roots, &seen.list_first, SEEN_CHOSEN);
}

/* ---- watching a statement ---- */

static void note_tid(Watch *watch, const ItemPointerData *tid)
{
	MemoryContext caller;

	if (tid_is_page_bound(tid))
		return;
	remember_tid(watch->roots, tid, watch->kind);
	if (watch->kind != SEEN_LISTED)
		return;
	if (++watch->count == 1)
	{
		choose_only_value();
		caller = MemoryContextSwitchTo(seen_context);
		list_free(seen.list_roots);
		seen.list_roots = list_copy(watch->roots);
		MemoryContextSwitchTo(caller);
		seen.list_first = *tid;
	}
	seen.list_length = watch->count;
}

static void note_column(Watch *watch, TupleTableSlot *row, AttrNumber column)
{
	Oid type = TupleDescAttr(row->tts_tupleDescriptor, column - 1)->atttypid;
	NullableDatum value;
	ItemPointerData printed;
	const ListCell *cell;

	value.value = slot_getattr(row, column, &value.isnull);
	if (tid_is_type(type))
		foreach (cell, tid_list_values(value, type))
			note_tid(watch, lfirst(cell));
	else if (watch->prints && !value.isnull && (type == TEXTOID || type == VARCHAROID) &&
			 tid_parse(TextDatumGetCString(value.value), &printed))
		note_tid(watch, &printed);
}

static void note_row(Watch *watch, TupleTableSlot *row)
{
	MemoryContext caller = MemoryContextSwitchTo(GetPerTupleMemoryContext(watch->node->state));
	const ListCell *cell;

	foreach (cell, watch->node->plan->targetlist)
		if (!lfirst_node(TargetEntry, cell)->resjunk)
			note_column(watch, row, lfirst_node(TargetEntry, cell)->resno);
	MemoryContextSwitchTo(caller);
}

static TupleTableSlot *run_and_note_row(NodeWrapper *wrapper)
{
	TupleTableSlot *row = node_wrapper_read(wrapper);

	if (!TupIsNull(row))
		note_row(wrapper->arg, row);
	return row;
}

static bool locks_rows(const PlannedStmt *plan)
{
	const ListCell *cell;

	foreach (cell, plan->rowMarks)
		if (lfirst_node(PlanRowMark, cell)->strength != LCS_NONE)
			return true;
	return false;
}

static SeenKind kind_of_values(const QueryDesc *query)
{
	if (query->plannedstmt->hasReturning || locks_rows(query->plannedstmt))
		return SEEN_CHOSEN;
	if (query->operation != CMD_SELECT || user_code_may_be_running() ||
		(query->dest != NULL && query->dest->mydest == DestIntoRel))
		return SEEN_IN_SERVER;
	return SEEN_LISTED;
}

void tid_seen_watch(QueryDesc *query, const List *roots, bool has_remote_table, bool prints)
{
	bool stores = IsA(query->planstate, ModifyTableState) && !query->plannedstmt->hasReturning;
	MemoryContext caller = MemoryContextSwitchTo(query->estate->es_query_cxt);
	Watch *watch = palloc(sizeof(Watch));

	*watch = (Watch){.node = stores ? outerPlanState(query->planstate) : query->planstate,
					 .roots = list_copy(roots),
					 .kind = kind_of_values(query),
					 .prints = prints};
	MemoryContextSwitchTo(caller);
	(void) node_wrapper_add(watch->node, run_and_note_row, watch);
	forget_ended_values();
	seen.has_remote_table |= has_remote_table;
}

/* ---- questions ---- */

bool tid_seen_has(const List *roots, const ItemPointerData *tid, bool is_from_table)
{
	forget_ended_values();
	choose_only_value();
	return is_remembered(roots, tid, SEEN_CHOSEN) ||
		   ((is_from_table || user_code_may_be_running()) &&
			is_remembered(roots, tid, SEEN_IN_SERVER));
}

bool tid_seen_is_list(const List *roots, const List *tids)
{
	const ListCell *cell;

	forget_ended_values();
	foreach (cell, tids)
		if (!is_remembered(roots, lfirst(cell), SEEN_LISTED))
			return false;
	return list_length(tids) == seen.list_length;
}
