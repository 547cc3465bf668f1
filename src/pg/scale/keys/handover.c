/*
 * handover.c: finds the row in another shard that has taken over a value (handover.h).
 *
 * Invariants:
 * 1. NO ACTION accepts the removal of a parent if any shard has another row with its value.
 *    PostgreSQL would look only in the shard of the removed row.
 * 2. A value with ON UPDATE CASCADE is removed from one row before it is given to the next, as on
 *    one server. Otherwise the second cascade would also move the children of the first. The same
 *    holds if wal_level is logical, because a subscriber would stop at the duplicate.
 * 3. Only the transaction itself can have added that row, so a filter of its claims spares most
 *    searches. A false positive costs one search.
 */
#include "handover.h"

#include "locks/acquire.h"
#include "placement.h"
#include "scale/remote/insert_batch.h"
#include "session/commit_internal.h"

#include "access/table.h"
#include "access/tupconvert.h"
#include "access/xlog.h"
#include "catalog/pg_constraint.h"
#include "commands/trigger.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"
#include "utils/memutils.h"
#include "utils/syscache.h"

#define FILTER_BYTES_MIN 256
#define FILTER_BYTES_MAX (16 * 1024 * 1024)
#define FILTER_GROWTH 4
#define BYTES_PER_CLAIM 4
#define PROBES 4

/* A Bloom filter, in TopTransactionContext. When it is full, a larger one takes the next claims. */
typedef struct Filter
{
	struct Filter *full;
	uint64 bytes;
	uint64 count;
	uint8 bits[FLEXIBLE_ARRAY_MEMBER];
} Filter;

static Filter *all_claims;
static Filter *unchecked_claims;

/* ---- filters ---- */

static uint64 probe_bit(const Filter *filter, uint64 hash, int probe)
{
	return (hash + probe * (hash >> 32)) & (filter->bytes * BITS_PER_BYTE - 1);
}

static Filter *add_to_filter(Filter *filter, uint64 hash)
{
	if (filter == NULL ||
		(filter->count * BYTES_PER_CLAIM >= filter->bytes && filter->bytes < FILTER_BYTES_MAX))
	{
		uint64 bytes = filter != NULL ? filter->bytes * FILTER_GROWTH : FILTER_BYTES_MIN;
		Filter *larger = MemoryContextAllocZero(TopTransactionContext, sizeof(Filter) + bytes);

		larger->full = filter;
		larger->bytes = bytes;
		filter = larger;
	}
	for (int probe = 0; probe < PROBES; probe++)
	{
		uint64 bit = probe_bit(filter, hash, probe);

		filter->bits[bit / BITS_PER_BYTE] |= 1 << (bit % BITS_PER_BYTE);
	}
	filter->count++;
	return filter;
}

static bool may_contain(const Filter *filter, uint64 hash)
{
	bool found = false;

	for (; !found && filter != NULL; filter = filter->full)
	{
		found = true;
		for (int probe = 0; found && probe < PROBES; probe++)
		{
			uint64 bit = probe_bit(filter, hash, probe);

			found = (filter->bits[bit / BITS_PER_BYTE] & (1 << (bit % BITS_PER_BYTE))) != 0;
		}
	}
	return found;
}

void handover_note_claim(uint64 hash)
{
	all_claims = add_to_filter(all_claims, hash);
	unchecked_claims = add_to_filter(unchecked_claims, hash);
}

void handover_note_checked(void)
{
	while (unchecked_claims != NULL)
	{
		Filter *filter = unchecked_claims;

		unchecked_claims = filter->full;
		pfree(filter);
	}
}

void handover_forget(void)
{
	all_claims = unchecked_claims = NULL;
}

/* ---- searching ---- */

static KeySearch *find_in_other_shard(Relation shard, const ShardKey *part, TupleTableSlot *old)
{
	Datum values[INDEX_MAX_KEYS];
	bool nulls[INDEX_MAX_KEYS];
	KeySearch *search;

	if (!keys_index_values(shard, part->index, old, values, nulls) ||
		!may_contain(all_claims, keys_value_or_null(part->index, values, nulls)))
		return NULL;
	search = key_search_create_one(part->key, values, nulls);
	insert_batch_stop();
	(void) key_search_newest(list_make1(search),
							 Max(commit_base(PLACEMENT_DEFAULT), lock_acquire_global_index()));
	for (int i = 0; i < search->hits[0].count; i++)
		if (search->key->shards[search->hits[0].shards[i]] != RelationGetRelid(shard))
			return search;
	return NULL;
}

static bool order_matters(const TriggerDesc *triggers, const ShardKey *part)
{
	for (int i = 0; triggers != NULL && i < triggers->numtriggers; i++)
		if (triggers->triggers[i].tgfoid == F_RI_FKEY_CASCADE_UPD &&
			triggers->triggers[i].tgconstrindid == part->index->indexoid)
			return true;
	return XLogLogicalInfoActive() && part->key->is_valid && !part->key->is_deferrable;
}

KeySearch *handover_find_overlap(Relation shard, const ShardKey *part, HeapTuple old, uint64 hash)
{
	TupleTableSlot *row;
	KeySearch *search;

	if (!may_contain(unchecked_claims, hash) || !order_matters(shard->trigdesc, part))
		return NULL;
	row = MakeSingleTupleTableSlot(RelationGetDescr(shard), &TTSOpsHeapTuple);
	search = find_in_other_shard(shard, part, ExecStoreHeapTuple(old, row, false));
	ExecDropSingleTupleTableSlot(row);
	return search;
}

/* ---- NO ACTION ---- */

static Datum run_no_action(FunctionCallInfo fcinfo)
{
	return fcinfo->flinfo->fn_oid == F_RI_FKEY_NOACTION_DEL ? RI_FKey_noaction_del(fcinfo)
															: RI_FKey_noaction_upd(fcinfo);
}

/* PostgreSQL fires the table's trigger in the same way for a row that changes partitions. */
static void run_no_action_on_table(FunctionCallInfo fcinfo, Oid relid)
{
	TriggerData *real = (TriggerData *) fcinfo->context;
	TriggerData event = *real;
	Trigger trigger = *real->tg_trigger;
	Relation table = table_open(relid, RowShareLock);
	TupleDesc columns = RelationGetDescr(table);

	trigger.tgconstraint = GetSysCacheOid1(CONSTROID, Anum_pg_constraint_conparentid,
										   ObjectIdGetDatum(trigger.tgconstraint));
	event.tg_trigger = &trigger;
	event.tg_relation = table;
	event.tg_trigslot =
		execute_attr_map_slot(pg_attrmap_by_name(RelationGetDescr(real->tg_relation), columns),
							  real->tg_trigslot, MakeSingleTupleTableSlot(columns, &TTSOpsVirtual));
	fcinfo->context = (Node *) &event;
	(void) run_no_action(fcinfo);
	fcinfo->context = (Node *) real;
	ExecDropSingleTupleTableSlot(event.tg_trigslot);
	table_close(table, NoLock);
}

Datum handover_no_action(PG_FUNCTION_ARGS)
{
	const TriggerData *event = (TriggerData *) fcinfo->context;
	ListCell *cell;

	/* A trigger that is no clone belongs to a foreign key that references the shard itself. */
	if (all_claims == NULL || !CALLED_AS_TRIGGER(fcinfo) || !event->tg_trigger->tgisclone)
		return run_no_action(fcinfo);
	foreach (cell, global_keys_of_shard(event->tg_relation))
	{
		const ShardKey *part = lfirst(cell);

		if (part->index->indexoid != event->tg_trigger->tgconstrindid ||
			find_in_other_shard(event->tg_relation, part, event->tg_trigslot) == NULL)
			continue;
		run_no_action_on_table(fcinfo, part->key->table);
		return PointerGetDatum(NULL);
	}
	return run_no_action(fcinfo);
}
