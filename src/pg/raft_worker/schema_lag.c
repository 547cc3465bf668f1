/*
 * schema_lag.c: finds the periods in which this node may lack a schema change whose COMMIT has
 * returned. Sessions take extra care then (../session/read_schema.c).
 *
 * The origin of a schema change asks all nodes to report when they have applied it (node/shown.c).
 *
 * | COMMIT returns without this node if | This node notices that                        |
 * | nodedb.schema_wait has passed       | a question has been open for SCHEMA_LAG_MS    |
 * | the node is not applying            | a question is open while it is not applying   |
 * | the node is cut off or paused       | it hears no majority, or has missed its turns |
 * | the node is down                    | it has not caught up since its start          |
 *
 * Invariant: a period ends only when the node has applied what it may have missed. A mistake in the
 * other direction costs each statement one ReadIndex round.
 */
#include "schema_lag.h"

#include "worker.h"

#include "placement.h"
#include "state/commit/read_index.h"
#include "state/commit/schema_version.h"
#include "state/member/serving.h"
#include "state/member/witness.h"
#include "wait.h"

static bool has_overdue_question(uint64 applied, uint64 now_ms, bool not_applying)
{
	static uint64 index = 0;
	static uint64 since_ms = 0;

	if (applied >= index)
	{
		index = node_shown_wanted(rw.node, PLACEMENT_DEFAULT);
		since_ms = now_ms;
	}
	return applied < index && (not_applying || now_ms - since_ms >= SCHEMA_LAG_MS);
}

/* Returns false until a round that began after the last gap has given *index. */
static bool learn_missed_index(bool is_in_gap, uint64 *index)
{
	static ReadIndexRequest request;
	static ReadIndexState state = READ_INDEX_DONE;
	uint64 indexes[PLACEMENT_DEFAULT + 1];
	uint32 ends;

	if (is_in_gap)
		state = READ_INDEX_FAILED;
	if (is_in_gap || state == READ_INDEX_DONE)
		return !is_in_gap;
	if (state == READ_INDEX_FAILED)
	{
		Bitmapset *one = bms_make_singleton(PLACEMENT_DEFAULT);

		read_index_ask(&request, lengthof(indexes), false, one);
		bms_free(one);
	}
	state = read_index_poll(&request, lengthof(indexes), indexes, &ends);
	if (state == READ_INDEX_DONE)
		*index = Max(*index, indexes[PLACEMENT_DEFAULT]);
	return state == READ_INDEX_DONE;
}

void schema_lag_turn(bool has_majority, bool not_applying)
{
	static uint64 missed_index = 0;
	static uint64 settled = 0; /* the entries up to here have sent their invalidations */
	uint64 applied = nodedb_watermark(PLACEMENT_DEFAULT);
	bool is_known;

	pg_read_barrier();
	if (wait_unsettled_ticket() == 0)
		settled = applied;
	if (!pg_atomic_read_u32(&nodedb_shared->caught_up) || witness_is_self())
	{
		schema_version_set_lag(true);
		return;
	}
	is_known = learn_missed_index(!has_majority || schema_version_is_unwatched(), &missed_index);
	if (has_overdue_question(applied, serving_clock_ms(), not_applying))
	{
		uint64 wanted = node_shown_wanted(rw.node, PLACEMENT_DEFAULT);

		schema_version_set_overdue(wanted);
		missed_index = Max(missed_index, wanted);
	}
	schema_version_set_lag(!is_known || settled < missed_index);
}
