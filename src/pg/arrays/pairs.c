/*
 * pairs.c: sorts pairs of numbers by their first number, using work_mem and temporary files. A pair
 * maps a row's old location to its new one after a table was reordered.
 */
#include "arrays.h"

#include "catalog/pg_operator_d.h"
#include "catalog/pg_type.h"
#include "executor/tuptable.h"
#include "miscadmin.h"
#include "utils/tuplesort.h"

struct Pairs
{
	Tuplesortstate *sort;
	bool sorted;
	TupleTableSlot *in;
	TupleTableSlot *out;
};

Pairs *pairs_begin(void)
{
	Pairs *p = palloc0(sizeof(Pairs));
	TupleDesc desc = CreateTemplateTupleDesc(2);
	AttrNumber column = 1;
	Oid less = Int8LessOperator;
	Oid collation = InvalidOid;
	bool nulls_first = false;

	TupleDescInitEntry(desc, 1, "first", INT8OID, -1, 0);
	TupleDescInitEntry(desc, 2, "second", INT8OID, -1, 0);
	p->in = MakeSingleTupleTableSlot(desc, &TTSOpsVirtual);
	p->out = MakeSingleTupleTableSlot(desc, &TTSOpsMinimalTuple);
	p->sort = tuplesort_begin_heap(desc, 1, &column, &less, &collation, &nulls_first, work_mem,
								   NULL, TUPLESORT_NONE);
	return p;
}

void pairs_put(Pairs *p, int64 first, int64 second)
{
	ExecClearTuple(p->in);
	p->in->tts_values[0] = Int64GetDatum(first);
	p->in->tts_values[1] = Int64GetDatum(second);
	p->in->tts_isnull[0] = p->in->tts_isnull[1] = false;
	ExecStoreVirtualTuple(p->in);
	tuplesort_puttupleslot(p->sort, p->in);
}

bool pairs_next(Pairs *p, int64 *first, int64 *second)
{
	if (!p->sorted)
		tuplesort_performsort(p->sort);
	p->sorted = true;
	if (!tuplesort_gettupleslot(p->sort, true, false, p->out, NULL))
		return false;
	slot_getallattrs(p->out);
	*first = DatumGetInt64(p->out->tts_values[0]);
	*second = DatumGetInt64(p->out->tts_values[1]);
	return true;
}

void pairs_end(Pairs *p)
{
	tuplesort_end(p->sort);
	ExecDropSingleTupleTableSlot(p->in);
	ExecDropSingleTupleTableSlot(p->out);
	pfree(p);
}
