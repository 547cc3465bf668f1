/*
 * sample.c: draws a random sample of a table's rows (sample.h).
 *
 * Like ANALYZE, it chooses as many pages as it wants rows, and keeps a reservoir of their rows.
 * Sampled rows do not count in nodedb_remote_rows_total, which describes the sessions' statements.
 */
#include "sample.h"

#include "protocol.h"
#include "row_codec.h"
#include "statistics.h"

#include "state/replica/replicas.h"

#include "access/detoast.h"
#include "access/heapam.h"
#include "common/pg_prng.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "utils/sampling.h"
#include "utils/snapmgr.h"

#include <math.h>

/* A replica sends whole values, so a sample of wide rows is thinned to these sizes. */
#define ROW_BYTES 2048
#define SAMPLE_BYTES_MAX (128 * 1024 * 1024)

typedef struct Reservoir
{
	Sample sample;
	int capacity;
	uint64 seen;
} Reservoir;

static void offer_row(Reservoir *reservoir, HeapTuple row)
{
	uint64 position = reservoir->seen++;

	if (position < (uint64) reservoir->capacity)
		reservoir->sample.count++;
	else
	{
		position = pg_prng_uint64_range(&pg_global_prng_state, 0, position);
		if (position >= (uint64) reservoir->capacity)
			return;
		heap_freetuple(reservoir->sample.rows[position]);
	}
	reservoir->sample.rows[position] = heap_copytuple(row);
}

static void offer_page(Reservoir *reservoir, Relation rel, Buffer buffer)
{
	Page page = BufferGetPage(buffer);

	for (int offset = FirstOffsetNumber; offset <= (int) PageGetMaxOffsetNumber(page); offset++)
	{
		ItemId item = PageGetItemId(page, offset);
		HeapTupleData row = {.t_len = ItemIdGetLength(item), .t_tableOid = RelationGetRelid(rel)};

		if (!ItemIdIsNormal(item))
			continue;
		row.t_data = (HeapTupleHeader) PageGetItem(page, item);
		ItemPointerSet(&row.t_self, BufferGetBlockNumber(buffer), offset);
		if (HeapTupleSatisfiesVisibility(&row, SnapshotSelf, buffer))
			offer_row(reservoir, &row);
	}
}

static int compare_positions(const void *a, const void *b)
{
	return ItemPointerCompare(&(*(const HeapTuple *) a)->t_self, &(*(const HeapTuple *) b)->t_self);
}

static Sample draw_here(Relation rel, int wanted)
{
	Reservoir reservoir = {.sample.rows = palloc(wanted * sizeof(HeapTuple)), .capacity = wanted};
	BufferAccessStrategy strategy = GetAccessStrategy(BAS_BULKREAD);
	BlockNumber pages = RelationGetNumberOfBlocks(rel);
	BlockSamplerData sampler;
	BlockNumber chosen =
		BlockSampler_Init(&sampler, pages, wanted, pg_prng_uint32(&pg_global_prng_state));

	while (BlockSampler_HasMore(&sampler))
	{
		Buffer buffer = ReadBufferExtended(rel, MAIN_FORKNUM, BlockSampler_Next(&sampler),
										   RBM_NORMAL, strategy);

		LockBuffer(buffer, BUFFER_LOCK_SHARE);
		offer_page(&reservoir, rel, buffer);
		UnlockReleaseBuffer(buffer);
		CHECK_FOR_INTERRUPTS();
	}
	FreeAccessStrategy(strategy);
	qsort(reservoir.sample.rows, reservoir.sample.count, sizeof(HeapTuple), compare_positions);
	if (chosen > 0)
		reservoir.sample.total_rows = rint((double) reservoir.seen / chosen * pages);
	return reservoir.sample;
}

static double count_bytes(const Sample *sample, TupleDesc desc)
{
	double bytes = 0;

	for (int i = 0; i < sample->count; i++)
	{
		bytes += sample->rows[i]->t_len;
		for (int column = 0; column < desc->natts; column++)
		{
			bool isnull;
			Datum value = heap_getattr(sample->rows[i], column + 1, desc, &isnull);

			if (!isnull && TupleDescAttr(desc, column)->attlen == -1 &&
				!TupleDescAttr(desc, column)->attisdropped &&
				VARATT_IS_EXTERNAL(DatumGetPointer(value)))
				bytes += (double) toast_raw_datum_size(value);
		}
	}
	return bytes;
}

/* Local shards are thinned too, so that every shard has the same weight in a combined sample. */
static Sample draw_thinned(Relation rel, int wanted)
{
	Sample sample = draw_here(rel, wanted);
	double allowed = Min((double) wanted * ROW_BYTES, SAMPLE_BYTES_MAX);
	double bytes = count_bytes(&sample, RelationGetDescr(rel));
	int kept = bytes > allowed ? (int) ceil(sample.count * allowed / bytes) : sample.count;

	for (int i = 0; i < kept; i++)
		sample.rows[i] = sample.rows[(int64) i * sample.count / kept];
	sample.count = kept;
	return sample;
}

void sample_serve(Relation rel, StringInfo request, StringInfo reply)
{
	Sample sample = draw_thinned(rel, (int) pq_getmsgint(request, 4));
	TupleTableSlot *slot = MakeSingleTupleTableSlot(RelationGetDescr(rel), &TTSOpsHeapTuple);
	RowCodec codec = row_codec_begin(rel);

	pq_sendfloat8(reply, sample.total_rows);
	pq_sendint32(reply, sample.count);
	for (int i = 0; i < sample.count; i++)
		row_codec_put(&codec, reply, ExecStoreHeapTuple(sample.rows[i], slot, false));
	row_codec_end(&codec);
	ExecDropSingleTupleTableSlot(slot);
}

static Sample draw_remotely(Relation rel, int wanted)
{
	StringInfo request = statistics_begin_request(STATISTICS_SAMPLE, rel);
	Datum values[MaxHeapAttributeNumber];
	bool nulls[MaxHeapAttributeNumber];
	StringInfo reply;
	RowCodec codec;
	Sample sample;

	pq_sendint32(request, wanted);
	reply = statistics_send_request(request, rel);
	sample.total_rows = pq_getmsgfloat8(reply);
	sample.count = (int) pq_getmsgint(reply, 4);
	sample.rows = palloc(sample.count * sizeof(HeapTuple));
	codec = row_codec_begin(rel);
	for (int i = 0; i < sample.count; i++)
	{
		row_codec_get(&codec, reply, values, nulls);
		sample.rows[i] = heap_form_tuple(codec.desc, values, nulls);
	}
	row_codec_end(&codec);
	pfree(reply->data);
	return sample;
}

Sample sample_draw(Relation rel, int wanted)
{
	return replicas_table_is_remote(rel) ? draw_remotely(rel, wanted) : draw_thinned(rel, wanted);
}
