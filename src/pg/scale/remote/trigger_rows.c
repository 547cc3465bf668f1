/*
 * trigger_rows.c: the list of the batched rows that have AFTER triggers (trigger_rows.h).
 */
#include "trigger_rows.h"

#include "batch_size.h"
#include "probe.h"
#include "row_cache.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "miscadmin.h"
#include "storage/proc.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

/* A batch leaves this much room in the row cache for each row and its parents. */
#define BYTES_PER_ROW 512
/* A trigger that empties the row cache must not make each row read a whole batch again. */
#define READS_MAX 4

typedef struct TriggerRow
{
	Oid relid;
	CommandId command;
	ItemPointerData tid; /* invalid until the row has been sent */
	uint8 read_count;
	uint8 passes; /* a bit for each pass that has visited it */
} TriggerRow;

static struct
{
	LocalTransactionId lxid;
	TriggerRow *rows; /* in TopTransactionContext */
	Size count;
	Size capacity;
	Size resolved; /* the position of the row that was resolved last */
} list;

static void check_transaction(void)
{
	if (list.lxid == pg_lxid(MyProc))
		return;
	memset(&list, 0, sizeof(list));
	list.lxid = pg_lxid(MyProc);
}

bool trigger_rows_are_needed(Relation rel)
{
	return rel->trigdesc != NULL && rel->trigdesc->trig_insert_after_row;
}

ItemPointerData trigger_rows_add(Relation rel, CommandId command)
{
	ItemPointerData placeholder;

	check_transaction();
	if (list.count == list.capacity)
	{
		Size capacity = Max(64, 2 * list.capacity);
		Size size = capacity * sizeof(TriggerRow);

		list.rows = list.rows == NULL ? MemoryContextAlloc(TopTransactionContext, size)
									  : repalloc_huge(list.rows, size);
		list.capacity = capacity;
	}
	ItemPointerSet(&placeholder, (BlockNumber) list.count, TRIGGER_ROW_OFFSET);
	list.rows[list.count++] = (TriggerRow){RelationGetRelid(rel), command};
	return placeholder;
}

void trigger_rows_set_tid(const ItemPointerData *placeholder, const ItemPointerData *tid)
{
	list.rows[ItemPointerGetBlockNumber(placeholder)].tid = *tid;
}

/* The number of rows in the batch that begins with the resolved row. */
static int batch_length(void)
{
	const TriggerRow *rows = &list.rows[list.resolved];
	int limit = remote_batch_rows(row_cache_batch_rows(BYTES_PER_ROW));
	int length = 1;

	while (length < limit && list.resolved + length < list.count &&
		   rows[length].command == rows[0].command && ItemPointerIsValid(&rows[length].tid))
		length++;
	return length;
}

static void read_ahead(void)
{
	MemoryContext memory =
		AllocSetContextCreate(CurrentMemoryContext, "nodedb trigger rows", ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(memory);
	TriggerRow *rows = &list.rows[list.resolved];
	int length = batch_length();
	ProbeAnswer *answers = palloc0(length * sizeof(ProbeAnswer));
	List *probes = NIL;

	for (int i = 0; i < length; i++)
	{
		/* A shard whose triggers have all fired may have been dropped or rewritten since. */
		Relation rel = RelationIdGetRelation(rows[i].relid);

		if (rel == NULL)
			continue;
		if (row_cache_renew(rel, &rows[i].tid) == NULL)
			probe_add_tid(&probes, rel, &rows[i].tid, &answers[i]);
		RelationClose(rel);
	}
	probe_send(probes, SnapshotAny);
	for (int i = 0; i < length; i++)
		rows[i].read_count += answers[i].mark != PROBE_END && rows[i].read_count < READS_MAX;
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(memory);
}

ItemPointerData trigger_rows_resolve(Relation rel, const ItemPointerData *placeholder)
{
	Size position = ItemPointerGetBlockNumberNoCheck(placeholder);
	TriggerRow *row;

	check_transaction();
	if (position >= list.count || list.rows[position].relid != RelationGetRelid(rel))
		return *placeholder;
	list.resolved = position;
	row = &list.rows[position];
	if (row->read_count < READS_MAX && probe_is_possible() &&
		row_cache_find(rel, &row->tid) == NULL)
		read_ahead();
	return row->tid;
}

void trigger_rows_visit_next(Relation rel, ItemPointer tid, int pass,
							 void (*visit)(Relation rel, HeapTuple row, void *arg), void *arg)
{
	TriggerRow *rows;
	bool is_cached = true;

	check_transaction();
	if (list.count == 0)
		return;
	rows = &list.rows[list.resolved];
	if (rows[0].relid != RelationGetRelid(rel) || !ItemPointerEquals(&rows[0].tid, tid) ||
		(rows[0].passes & 1 << pass) != 0)
		return;
	rows[0].passes |= 1 << pass;
	(void) row_cache_renew(rel, tid);
	for (int i = 1, length = batch_length(); i < length && is_cached; i++)
	{
		Relation shard = RelationIdGetRelation(rows[i].relid);
		HeapTuple row;

		CHECK_FOR_INTERRUPTS();
		if (shard == NULL)
			continue;
		row = row_cache_renew(shard, &rows[i].tid);
		is_cached = row != NULL;
		if (is_cached)
		{
			rows[i].passes |= 1 << pass;
			visit(shard, row, arg);
		}
		RelationClose(shard);
	}
}
