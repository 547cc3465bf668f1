/*
 * cursor.c: receives the rows of a scan from a branch, in batches.
 *
 * The first batch is small, for the sake of LIMIT, and later ones grow. If the first batch has all
 * rows, the branch keeps nothing, and the scan can move in both directions and be repeated here.
 * Otherwise the branch's scan is ahead of this one, and must skip that many rows when it turns.
 */
#include "batch_size.h"
#include "row_cache.h"
#include "storage_internal.h"

#include "state/member/cluster_version.h"
#include "state/replica/replicas.h"

#include "lib/ilist.h"
#include "libpq/pqformat.h"
#include "storage/lmgr.h"
#include "utils/memutils.h"

#define BATCH_ROWS_MAX 8192
#define BATCH_GROWTH 4

typedef struct BatchRow
{
	HeapTuple tuple;
	bool recheck;
} BatchRow;

struct Cursor
{
	dlist_node link;
	Relation rel;
	bool for_change;	   /* the statement may lock or change the rows */
	MemoryContext context; /* its deletion, also by an abort, closes the branch's scan */
	MemoryContext batch_context;
	MemoryContextCallback on_delete;
	PlacePin pin;
	const void *filtered_scan; /* or NULL */
	bool started;
	int number; /* of the branch's scan; 0: all rows are here */

	BatchRow *rows;
	int count;
	ScanDirection direction; /* in which the batch was read */
	bool at_end;			 /* the branch's scan has passed its last row in that direction */
	int position;			 /* of the row returned last; -1 and `count` are outside the batch */
	bool rewound;			 /* the next call starts at the end that its direction calls for */
	int limit;				 /* rows in the next batch */
};

static dlist_head cursors = DLIST_STATIC_INIT(cursors);

static void release(Cursor *cursor)
{
	remote_unpin(&cursor->pin, cursor->number);
	cursor->number = 0;
	cursor->started = false;
}

static void forget_cursor(void *arg)
{
	Cursor *cursor = arg;

	dlist_delete(&cursor->link);
	release(cursor);
}

Cursor *cursor_create(Relation rel)
{
	MemoryContext context =
		AllocSetContextCreate(CurrentMemoryContext, "nodedb cursor", ALLOCSET_SMALL_SIZES);
	Cursor *cursor = MemoryContextAllocZero(context, sizeof(Cursor));

	cursor->rel = rel;
	cursor->for_change = CheckRelationLockedByMe(rel, RowShareLock, true);
	cursor->context = context;
	cursor->batch_context = AllocSetContextCreate(context, "nodedb batch", ALLOCSET_DEFAULT_SIZES);
	cursor->on_delete = (MemoryContextCallback){.func = forget_cursor, .arg = cursor};
	MemoryContextRegisterResetCallback(context, &cursor->on_delete);
	dlist_push_tail(&cursors, &cursor->link);
	return cursor;
}

void cursor_destroy(Cursor *cursor)
{
	MemoryContextDelete(cursor->context);
}

/* The pin stays, because the statement may still use the tuple IDs of the last scan. */
void cursor_reset(Cursor *cursor)
{
	NdGroupId group = cursor->pin.group;

	release(cursor);
	if (group == 0)
		return;
	remote_pin(&cursor->pin, group);
	remote_set_pin_loose(&cursor->pin, true);
}

void cursor_rewind(Cursor *cursor)
{
	if (cursor->number != 0)
		cursor_reset(cursor);
	cursor->rewound = true;
}

bool cursor_is_started(const Cursor *cursor)
{
	return cursor->started;
}

void cursor_follow_filter(Cursor *cursor, const void *descriptor)
{
	cursor->filtered_scan = descriptor;
}

List *cursor_rows_for_change(NdGroupId group)
{
	List *rows = NIL;
	dlist_iter iter;

	dlist_foreach (iter, &cursors)
	{
		const Cursor *cursor = dlist_container(Cursor, link, iter.cur);

		for (int i = 0; cursor->for_change && cursor->pin.group == group && i < cursor->count; i++)
			rows = lappend(rows, cursor->rows[i].tuple);
	}
	return rows;
}

static void clear_batch(Cursor *cursor, ScanDirection direction)
{
	MemoryContextReset(cursor->batch_context);
	cursor->count = 0;
	cursor->position = -1;
	cursor->direction = direction;
	cursor->at_end = true;
	cursor->rewound = false;
}

/* A row can be changed without a request only while it is in the row cache. */
static void limit_batch(Cursor *cursor, int rows, Size row_bytes)
{
	cursor->limit =
		cursor->for_change ? remote_batch_rows(Min(rows, row_cache_batch_rows(row_bytes))) : rows;
}

static void take_batch(Cursor *cursor, StringInfo reply)
{
	RowCodec codec = row_codec_begin(cursor->rel);
	int capacity = FIRST_BATCH_ROWS;
	int start = reply->cursor;
	BatchMark mark;

	cursor->rows = MemoryContextAlloc(cursor->batch_context, capacity * sizeof(BatchRow));
	while ((mark = (BatchMark) pq_getmsgbyte(reply)) < BATCH_MORE)
	{
		if (cursor->count == capacity)
		{
			capacity *= 2;
			cursor->rows = repalloc(cursor->rows, capacity * sizeof(BatchRow));
		}
		cursor->rows[cursor->count] =
			(BatchRow){reply_get_row(reply, cursor->rel, &codec, cursor->batch_context),
					   mark == BATCH_ROW_RECHECK};
		cursor->count++;
	}
	row_codec_end(&codec);
	cursor->at_end = mark == BATCH_END;
	limit_batch(cursor, Min(cursor->limit * BATCH_GROWTH, BATCH_ROWS_MAX),
				(reply->len - start) / Max(cursor->count, 1));
	remote_count_rows(cursor->count);
}

static void complete_first_request(Cursor *cursor, Request *request, Snapshot snapshot)
{
	limit_batch(cursor, FIRST_BATCH_ROWS, 0);
	request_put_snapshot(request, snapshot);
	pq_sendbyte(&request->bytes, ScanDirectionIsBackward(cursor->direction));
	pq_sendint32(&request->bytes, cursor->limit);
}

static void take_first_batch(Cursor *cursor, Request *request, StringInfo reply)
{
	if (cursor->pin.group == 0)
		remote_pin(&cursor->pin, request->group);
	cursor->number = (int) pq_getmsgint(reply, 4);
	remote_set_pin_loose(&cursor->pin, cursor->number == 0);
	take_batch(cursor, reply);
}

void cursor_start(Cursor *cursor, Request *request, Snapshot snapshot, ScanDirection direction)
{
	StringInfo reply;

	clear_batch(cursor, direction);
	cursor->started = true;
	if (request == NULL)
		return;
	complete_first_request(cursor, request, snapshot);
	remote_set_only_request(request->is_only && !cursor->for_change);
	reply = request_send(request, false);
	remote_set_only_request(false);
	take_first_batch(cursor, request, reply);
	request_end(request);
}

void cursor_start_many(const List *starts)
{
	RemoteCall *calls = palloc(list_length(starts) * sizeof(RemoteCall));
	ListCell *cell;

	foreach (cell, starts)
	{
		ScanStart *start = lfirst(cell);

		cursor_start(start->cursor, NULL, NULL, start->direction);
		complete_first_request(start->cursor, &start->request, start->snapshot);
		calls[foreach_current_index(cell)] = request_as_call(&start->request);
	}
	remote_call_many(REMOTE_SERVICE_STORAGE, calls, list_length(starts));
	foreach (cell, starts)
	{
		ScanStart *start = lfirst(cell);

		take_first_batch(start->cursor, &start->request, calls[foreach_current_index(cell)].reply);
		request_end(&start->request);
	}
}

void cursor_start_known(Cursor *cursor, HeapTuple row)
{
	MemoryContext caller;

	cursor_start(cursor, NULL, NULL, ForwardScanDirection);
	if (row == NULL)
		return;
	caller = MemoryContextSwitchTo(cursor->batch_context);
	cursor->rows = palloc(sizeof(BatchRow));
	cursor->rows[0] = (BatchRow){heap_copytuple(row)};
	cursor->count = 1;
	MemoryContextSwitchTo(caller);
	if (cursor->pin.group == 0)
		remote_pin(&cursor->pin, replicas_table_group(cursor->rel));
	remote_set_pin_loose(&cursor->pin, true);
}

static void ask_more(Cursor *cursor, ScanDirection direction)
{
	int branch_position = cursor->count - (cursor->at_end ? 0 : 1);
	const StringInfoData *filter = NULL;
	Request request;

	if (cursor->filtered_scan != NULL && cluster_runs_0_7() &&
		request_filter_expires(cursor->filtered_scan))
		filter = request_find_filter(cursor->filtered_scan);
	request_begin(&request, STORAGE_MORE, cursor->rel);
	pq_sendint32(&request.bytes, cursor->number);
	pq_sendint32(&request.bytes,
				 direction == cursor->direction ? 0 : branch_position - cursor->position);
	if (direction != cursor->direction)
		cursor->limit = FIRST_BATCH_ROWS;
	pq_sendbyte(&request.bytes, ScanDirectionIsBackward(direction));
	pq_sendint32(&request.bytes, cursor->limit);
	if (filter != NULL)
		request_put_filter(&request, filter);
	clear_batch(cursor, direction);
	take_batch(cursor, request_send(&request, false));
	request_end(&request);
}

HeapTuple cursor_next(Cursor *cursor, ScanDirection direction, bool *recheck)
{
	const BatchRow *row;

	if (ScanDirectionIsNoMovement(direction))
		return NULL;
	if (cursor->number != 0 && (direction != cursor->direction ||
								(cursor->position == cursor->count - 1 && !cursor->at_end)))
		ask_more(cursor, direction);
	if (cursor->rewound)
		cursor->position = direction == cursor->direction ? -1 : cursor->count;
	cursor->rewound = false;
	if (direction == cursor->direction)
		cursor->position = Min(cursor->position + 1, cursor->count);
	else
		cursor->position = Max(cursor->position - 1, -1);
	if (cursor->position < 0 || cursor->position == cursor->count)
		return NULL;
	row = &cursor->rows[cursor->position];
	if (cursor->for_change)
		fetch_remember(row->tuple);
	*recheck = row->recheck;
	return row->tuple;
}
