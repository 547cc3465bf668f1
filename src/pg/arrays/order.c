/*
 * order.c: sorts rows by tile, using maintenance_work_mem and temporary files.
 *
 * The sort keys are the tile numbers, starting with the first dimension, and then the values
 * themselves. The rows of a tile therefore end up on adjacent pages, and a slice reads only the
 * pages of the tiles that it overlaps.
 */
#include "arrays.h"

#include "catalog/pg_operator_d.h"
#include "catalog/pg_type.h"
#include "executor/tuptable.h"
#include "miscadmin.h"
#include "utils/tuplesort.h"
#include "utils/typcache.h"

struct TileOrder
{
	Dimensions d;
	Tuplesortstate *sort;
	bool sorted;
	TupleTableSlot *in;	 /* the caller's number, the tile numbers, the row */
	TupleTableSlot *out; /* the same */
};

/* The number of columns that precede the row. */
#define BEFORE(o) (1 + (o)->d.n)

typedef struct Keys
{
	int n;
	AttrNumber columns[2 * DIMENSIONS_MAX];
	Oid operators[2 * DIMENSIONS_MAX];
	Oid collations[2 * DIMENSIONS_MAX];
	bool nulls_first[2 * DIMENSIONS_MAX];
} Keys;

static void add_key(Keys *k, TupleDesc desc, int column)
{
	Form_pg_attribute at = TupleDescAttr(desc, column - 1);
	Oid less = lookup_type_cache(at->atttypid, TYPECACHE_LT_OPR)->lt_opr;

	if (!OidIsValid(less))
		return; /* the type has no sort order */
	k->columns[k->n] = (AttrNumber) column;
	k->operators[k->n] = less;
	k->collations[k->n] = at->attcollation;
	k->nulls_first[k->n++] = false;
}

static TupleDesc make_sort_desc(const TileOrder *o, TupleDesc rows)
{
	TupleDesc desc = CreateTemplateTupleDesc(BEFORE(o) + rows->natts);

	for (int i = 1; i <= BEFORE(o); i++)
		TupleDescInitEntry(desc, (AttrNumber) i, "number", INT8OID, -1, 0);
	for (int i = 1; i <= rows->natts; i++)
		TupleDescCopyEntry(desc, (AttrNumber) (BEFORE(o) + i), rows, (AttrNumber) i);
	return desc;
}

TileOrder *tile_order_begin(const Dimensions *d, TupleDesc rows)
{
	TileOrder *o = palloc0(sizeof(TileOrder));
	Keys k = {0};
	TupleDesc desc;

	o->d = *d;
	desc = make_sort_desc(o, rows);
	for (int i = 0; i < d->n; i++)
		add_key(&k, desc, d->at[i].tiled ? 2 + i : BEFORE(o) + d->at[i].column);
	for (int i = 0; i < d->n; i++)
		if (d->at[i].tiled)
			add_key(&k, desc, BEFORE(o) + d->at[i].column);
	o->in = MakeSingleTupleTableSlot(desc, &TTSOpsVirtual);
	o->out = MakeSingleTupleTableSlot(desc, &TTSOpsMinimalTuple);
	o->sort = tuplesort_begin_heap(desc, k.n, k.columns, k.operators, k.collations, k.nulls_first,
								   maintenance_work_mem, NULL, TUPLESORT_NONE);
	return o;
}

void tile_order_put(TileOrder *o, int64 place, const Datum *values, const bool *nulls)
{
	TupleTableSlot *slot = o->in;
	int n = slot->tts_tupleDescriptor->natts - BEFORE(o);

	ExecClearTuple(slot);
	slot->tts_values[0] = Int64GetDatum(place);
	slot->tts_isnull[0] = false;
	for (int i = 0; i < o->d.n; i++)
	{
		const Dimension *at = &o->d.at[i];
		bool is_null = !at->tiled || nulls[at->column - 1];

		slot->tts_isnull[1 + i] = is_null;
		slot->tts_values[1 + i] =
			is_null ? (Datum) 0 : Int64GetDatum(tile_number(&at->extent, values[at->column - 1]));
	}
	memcpy(&slot->tts_values[BEFORE(o)], values, n * sizeof(Datum));
	memcpy(&slot->tts_isnull[BEFORE(o)], nulls, n * sizeof(bool));
	ExecStoreVirtualTuple(slot);
	tuplesort_puttupleslot(o->sort, slot);
}

bool tile_order_next(TileOrder *o, int64 *place, Datum **values, bool **nulls)
{
	if (!o->sorted)
		tuplesort_performsort(o->sort);
	o->sorted = true;
	if (!tuplesort_gettupleslot(o->sort, true, false, o->out, NULL))
		return false;
	slot_getallattrs(o->out);
	*place = DatumGetInt64(o->out->tts_values[0]);
	*values = &o->out->tts_values[BEFORE(o)];
	*nulls = &o->out->tts_isnull[BEFORE(o)];
	return true;
}

void tile_order_end(TileOrder *o)
{
	tuplesort_end(o->sort);
	ExecDropSingleTupleTableSlot(o->in);
	ExecDropSingleTupleTableSlot(o->out);
	pfree(o);
}
