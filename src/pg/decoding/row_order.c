/*
 * row_order.c: postpones the changes of all groups but the first until the commit (row_order.h).
 *
 * It wraps the reorder buffer's callbacks, so that it works with every output plugin.
 *
 * Invariant: the queues belong to the local transaction in which PostgreSQL replays the changes.
 * An error therefore frees them. The commit callback still has the historic snapshot, which shows
 * no later commit (merge.c).
 */
#include "row_order.h"

#include "placement.h"

#include "access/detoast.h"
#include "access/htup_details.h"
#include "catalog/pg_type_d.h"
#include "executor/tuptable.h"
#include "miscadmin.h"
#include "replication/logical.h"
#include "utils/builtins.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/tuplestore.h"

/*
 * In a queue, further items follow it: the old and the new row, a message's prefix and content, or
 * the OIDs of the truncated tables.
 */
typedef struct Postponed
{
	ReorderBufferChange change; /* its pointers are invalid */
	Oid relid;					/* of a row */
} Postponed;

static ReorderBuffer original; /* only its callbacks */

static struct
{
	NdGroupId first;   /* 0: the transaction is not sorted */
	NdGroupId highest; /* among its changes so far */
	Oid last_relid;
	NdGroupId last_group;
	TupleTableSlot *slot;  /* for one item, which is a bytea; NULL until something is postponed */
	MemoryContext scratch; /* for one change */
	Tuplestorestate *queues[ENTRY_GROUPS_MAX + 1];
} order;

/* ---- queues ---- */

/* The caller resets the context that this switches to. */
static MemoryContext open_queue(NdGroupId group)
{
	MemoryContext caller = MemoryContextSwitchTo(CurTransactionContext);

	if (order.slot == NULL)
	{
		TupleDesc desc = CreateTemplateTupleDesc(1);

		TupleDescInitEntry(desc, 1, NULL, BYTEAOID, -1, 0);
		order.slot = MakeSingleTupleTableSlot(desc, &TTSOpsMinimalTuple);
		order.scratch = AllocSetContextCreate(CurTransactionContext, "nodedb row order",
											  ALLOCSET_DEFAULT_SIZES);
	}
	if (order.queues[group] == NULL)
		order.queues[group] = tuplestore_begin_heap(false, false, work_mem);
	MemoryContextSwitchTo(order.scratch);
	return caller;
}

static void put_item(Tuplestorestate *queue, const void *data, Size size)
{
	Datum item = PointerGetDatum(cstring_to_text_with_len(data, (int) size));

	tuplestore_putvalues(queue, order.slot->tts_tupleDescriptor, &item, &(bool){false});
}

/* Returns an aligned copy, or NULL at the end. */
static void *get_item(Tuplestorestate *queue, Size *size)
{
	bytea *item;

	if (!tuplestore_gettupleslot(queue, true, false, order.slot))
		return NULL;
	item = DatumGetByteaPP(slot_getattr(order.slot, 1, &(bool){false}));
	*size = VARSIZE_ANY_EXHDR(item);
	return memcpy(palloc(*size), VARDATA_ANY(item), *size);
}

/* A large value points into memory that PostgreSQL frees after the change. */
static void put_row(Tuplestorestate *queue, Relation rel, HeapTuple row)
{
	TupleDesc desc = RelationGetDescr(rel);

	if (row != NULL && HeapTupleHasExternal(row))
	{
		Datum *values = palloc(desc->natts * sizeof(Datum));
		bool *nulls = palloc(desc->natts * sizeof(bool));

		heap_deform_tuple(row, desc, values, nulls);
		for (int i = 0; i < desc->natts; i++)
			if (!nulls[i] && TupleDescAttr(desc, i)->attlen == -1 &&
				VARATT_IS_EXTERNAL_INDIRECT(DatumGetPointer(values[i])))
				values[i] =
					PointerGetDatum(detoast_external_attr((void *) DatumGetPointer(values[i])));
		row = heap_form_tuple(desc, values, nulls);
	}
	put_item(queue, row != NULL ? (void *) row->t_data : "", row != NULL ? row->t_len : 0);
}

static void *get_row(Tuplestorestate *queue)
{
	pg_decoded_row *row = palloc0(sizeof(pg_decoded_row));
	Size size = 0;

	pg_decoded_tuple(row)->t_data = get_item(queue, &size);
	pg_decoded_tuple(row)->t_len = size;
	return size > 0 ? row : NULL;
}

/* ---- sending ---- */

static Relation open_relation(Oid relid)
{
	Relation rel = RelationIdGetRelation(relid);

	if (!RelationIsValid(rel))
		elog(ERROR, "nodedb: could not open relation %u of a decoded change", relid);
	return rel;
}

/* These three switch to `caller` before they call the output plugin. */
static void send_row(ReorderBuffer *buffer, Postponed *row, Tuplestorestate *queue,
					 MemoryContext caller)
{
	Relation rel = open_relation(row->relid);

	row->change.data.tp.oldtuple = get_row(queue);
	row->change.data.tp.newtuple = get_row(queue);
	MemoryContextSwitchTo(caller);
	original.apply_change(buffer, row->change.txn, rel, &row->change);
	RelationClose(rel);
}

static void send_message(ReorderBuffer *buffer, const ReorderBufferChange *change,
						 Tuplestorestate *queue, MemoryContext caller)
{
	Size size = 0;
	const char *prefix = get_item(queue, &size);
	const char *message = get_item(queue, &size);

	MemoryContextSwitchTo(caller);
	original.message(buffer, change->txn, change->lsn, true, prefix, size, message);
}

static void send_truncation(ReorderBuffer *buffer, ReorderBufferChange *change,
							Tuplestorestate *queue, MemoryContext caller)
{
	Size size = 0;
	Oid *relids = get_item(queue, &size);
	int count = (int) (size / sizeof(Oid));
	Relation *rels = palloc(count * sizeof(Relation));

	change->data.truncate.relids = relids;
	change->data.truncate.nrelids = count;
	for (int i = 0; i < count; i++)
		rels[i] = open_relation(relids[i]);
	MemoryContextSwitchTo(caller);
	original.apply_truncate(buffer, change->txn, count, rels, change);
	for (int i = 0; i < count; i++)
		RelationClose(rels[i]);
}

/* Returns false if the queue is empty. */
static bool send_next(ReorderBuffer *buffer, ReorderBufferTXN *txn, Tuplestorestate *queue)
{
	MemoryContext caller = MemoryContextSwitchTo(order.scratch);
	Size size = 0;
	Postponed *next = get_item(queue, &size);

	if (next != NULL)
	{
		next->change.txn = txn;
		if (next->change.action == REORDER_BUFFER_CHANGE_MESSAGE)
			send_message(buffer, &next->change, queue, caller);
		else if (next->change.action == REORDER_BUFFER_CHANGE_TRUNCATE)
			send_truncation(buffer, &next->change, queue, caller);
		else
			send_row(buffer, next, queue, caller);
	}
	MemoryContextSwitchTo(caller);
	ExecClearTuple(order.slot);
	MemoryContextReset(order.scratch);
	return next != NULL;
}

static void send_postponed(ReorderBuffer *buffer, ReorderBufferTXN *txn)
{
	for (NdGroupId group = order.first; group <= order.highest; group++)
	{
		if (order.queues[group] == NULL)
			continue;
		while (send_next(buffer, txn, order.queues[group]))
			CHECK_FOR_INTERRUPTS();
		tuplestore_end(order.queues[group]);
		order.queues[group] = NULL;
	}
}

/* ---- callbacks ---- */

/* Returns 0 if the transaction is not sorted. */
static NdGroupId note_group(Relation rel)
{
	if (order.first != 0 && order.last_relid != RelationGetRelid(rel))
	{
		order.last_relid = RelationGetRelid(rel);
		order.last_group = placement_group(order.last_relid);
		order.highest = Max(order.highest, order.last_group);
	}
	return order.last_group;
}

static void on_change(ReorderBuffer *buffer, ReorderBufferTXN *txn, Relation rel,
					  ReorderBufferChange *change)
{
	NdGroupId group = note_group(rel);
	MemoryContext caller;
	Tuplestorestate *queue;

	if (group <= order.first)
	{
		original.apply_change(buffer, txn, rel, change);
		return;
	}
	caller = open_queue(group);
	queue = order.queues[group];
	put_item(queue, &(Postponed){*change, RelationGetRelid(rel)}, sizeof(Postponed));
	put_row(queue, rel,
			change->data.tp.oldtuple ? pg_decoded_tuple(change->data.tp.oldtuple) : NULL);
	put_row(queue, rel,
			change->data.tp.newtuple ? pg_decoded_tuple(change->data.tp.newtuple) : NULL);
	MemoryContextReset(MemoryContextSwitchTo(caller));
	/* A walsender that sends nothing must still answer its consumer. */
	OutputPluginUpdateProgress(buffer->private_data, false);
}

/* The group of all the tables that have rows, or 0 if they have none in common. */
static NdGroupId note_common_group(Relation rels[], int count)
{
	NdGroupId common = 0;
	bool differs = false;

	for (int i = 0; i < count; i++)
		if (rels[i]->rd_rel->relkind != RELKIND_PARTITIONED_TABLE)
		{
			NdGroupId group = note_group(rels[i]);

			differs |= common != 0 && group != common;
			common = group;
		}
	return differs ? 0 : common;
}

static void on_truncate(ReorderBuffer *buffer, ReorderBufferTXN *txn, int count, Relation rels[],
						ReorderBufferChange *change)
{
	NdGroupId group = note_common_group(rels, count);
	MemoryContext caller;
	Oid *relids;

	if (group == 0)
		send_postponed(buffer, txn);
	if (group <= order.first)
	{
		original.apply_truncate(buffer, txn, count, rels, change);
		return;
	}
	caller = open_queue(group);
	relids = palloc(count * sizeof(Oid));
	for (int i = 0; i < count; i++)
		relids[i] = RelationGetRelid(rels[i]);
	put_item(order.queues[group], &(Postponed){.change = *change}, sizeof(Postponed));
	put_item(order.queues[group], relids, count * sizeof(Oid));
	MemoryContextReset(MemoryContextSwitchTo(caller));
}

static void on_message(ReorderBuffer *buffer, ReorderBufferTXN *txn, XLogRecPtr lsn,
					   bool is_transactional, const char *prefix, Size size, const char *message)
{
	MemoryContext caller;

	if (!is_transactional || order.highest <= order.first)
	{
		original.message(buffer, txn, lsn, is_transactional, prefix, size, message);
		return;
	}
	caller = open_queue(order.highest);
	put_item(order.queues[order.highest],
			 &(Postponed){.change = {.lsn = lsn, .action = REORDER_BUFFER_CHANGE_MESSAGE}},
			 sizeof(Postponed));
	put_item(order.queues[order.highest], prefix, strlen(prefix) + 1);
	put_item(order.queues[order.highest], message, size);
	MemoryContextReset(MemoryContextSwitchTo(caller));
}

static void on_commit(ReorderBuffer *buffer, ReorderBufferTXN *txn, XLogRecPtr lsn)
{
	send_postponed(buffer, txn);
	original.commit(buffer, txn, lsn);
}

void row_order_begin(ReorderBuffer *buffer, NdGroupId first)
{
	memset(&order, 0, sizeof(order));
	order.first = first;
	if (buffer->commit == on_commit)
		return;
	original = *buffer;
	buffer->apply_change = on_change;
	buffer->apply_truncate = on_truncate;
	buffer->message = on_message;
	buffer->commit = on_commit;
}
