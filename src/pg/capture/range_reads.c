/*
 * range_reads.c: turns index conditions into ranges, and ranges into keys (range_reads.h).
 */
#include "range_reads.h"

#include "readset.h"
#include "state/member/cluster_version.h"
#include "util/planted_bugs.h"

#include "core/wire/range_modes.h"

#include "access/xact.h"
#include "utils/memutils.h"

/* Of one transaction. Further ranges are read by their fallbacks. */
#define RANGES_MAX 1000
#define READ_KEYS_MAX 10000

static List *ranges; /* in TopTransactionContext */

void range_reads_reset(void)
{
	ranges = NIL;
}

RangeIndex *range_reads_index(Relation rel, Oid index)
{
	RelationEntry *entry;
	ListCell *cell;

	if (XactReadOnly || !cluster_runs_0_7())
		return NULL;
	entry = relation_entry_full(rel);
	foreach (cell, range_keys_indexes(rel, entry, entry->info))
	{
		RangeIndex *found = lfirst(cell);

		if (found->oid == index && found->is_common)
			return found;
	}
	return NULL;
}

/* ---- conditions ---- */

/* Both bounds are valid, so either choice would be safe. */
static void narrow_range(RangeRead *range, bool is_upper, RangeCode code)
{
	RangeCode *bound = is_upper ? &range->high : &range->low;
	int order = is_upper ? range_code_compare(bound, &code) : range_code_compare(&code, bound);

	if (order > 0 || (order == 0 && (code.len > bound->len || code.is_excluded)))
		*bound = code;
}

/* Of a row comparison, only the first column counts. It may equal its bound. */
static void apply_condition(RangeRead *range, ScanKey key)
{
	const RangeOrder *order = &range->order;
	bool is_row = (key->sk_flags & SK_ROW_HEADER) != 0;
	ScanKey first = is_row ? (ScanKey) DatumGetPointer(key->sk_argument) : key;
	Oid type = OidIsValid(first->sk_subtype) ? first->sk_subtype : order->type;
	bool is_strict = !is_row && (key->sk_strategy == BTLessStrategyNumber ||
								 key->sk_strategy == BTGreaterStrategyNumber);

	if (key->sk_flags & SK_SEARCHNULL)
		return;
	narrow_range(range, false, range_code_not_null(order, false));
	narrow_range(range, true, range_code_not_null(order, true));
	if (first->sk_flags & (SK_ISNULL | SK_SEARCHARRAY))
		return;
	if (key->sk_strategy <= BTEqualStrategyNumber)
		narrow_range(range, true,
					 range_code_bound(order, first->sk_argument, type, true, is_strict));
	if (key->sk_strategy >= BTEqualStrategyNumber)
		narrow_range(range, false,
					 range_code_bound(order, first->sk_argument, type, false, is_strict));
}

/* A scan that fetches no rows has no row keys, which would cover their removal (invariant 2). */
static uint64 enter_column(const RangeScan *scan, const RangeRead *range, int column)
{
	uint64 root = range_keys_child(range->root, scan->index->columns[column].id);

	if (!scan->fetches_rows && scan->index->columns[column].key.attnum == 0)
		(void) readset_share(range_keys_child(root, RANGE_DIGIT_REMOVED), range->group,
							 &range->source);
	return root;
}

RangeRead *range_reads_note(const RangeScan *scan, Datum *values, bool *nulls)
{
	RangeIndex *index = scan->index;
	int count = scan->prefix_count;
	bool has_room = list_length(ranges) < RANGES_MAX;
	uint8 mode = read_bug == READ_BUG_NO_FALLBACK ? KEY_REL_ROW_SHARE : KEY_RANGED_SHARE;
	RangeRead range = {
		.source = {.relid = RelationGetRelid(scan->rel), .index = index->oid, .row = true},
		.group = writeset_group(RelationGetRelid(scan->rel)),
		.root = index->seed};
	MemoryContext caller;

	range.fallback = readset_prefix(scan->rel, index->oid, values, nulls, count,
									has_room ? mode : KEY_REL_SHARE);
	if (!has_room)
		return NULL;
	for (int i = 0; i < count; i++)
	{
		(void) enter_column(scan, &range, i);
		range.root = range_keys_prefix(range.root, &index->columns[i], values[i], nulls[i]);
	}
	if (count < index->column_count)
	{
		range.root = enter_column(scan, &range, count);
		range.order = index->columns[count].order;
	}
	for (int i = 0; i < scan->key_count && range.order.kind != RANGE_UNORDERED; i++)
		if (scan->keys[i].sk_attno == count + 1)
			apply_condition(&range, &scan->keys[i]);
	caller = MemoryContextSwitchTo(TopTransactionContext);
	ranges = lappend(ranges, memcpy(palloc(sizeof(range)), &range, sizeof(range)));
	MemoryContextSwitchTo(caller);
	return llast(ranges);
}

/* ---- keys ---- */

/*
 * Cover the range below a tree node, and return the number of new keys. `at_low` and `at_high` say
 * whether the node's `depth` digits are a prefix of that bound.
 */
static int cover_subtree(const RangeRead *range, uint64 node, int depth, bool at_low, bool at_high)
{
	int count = 0;
	int first;
	int last;

	if ((at_low && depth == range->low.len && range->low.is_excluded) ||
		(at_high && depth == range->high.len && range->high.is_excluded))
		return 0;
	at_low = at_low && depth < range->low.len;
	at_high = at_high && depth < range->high.len;
	if (!at_low && !at_high)
		return readset_share(node, range->group, &range->source);
	first = at_low ? range->low.digits[depth] : 0;
	last = at_high ? range->high.digits[depth] : range_code_digit_max(&range->order, depth);
	for (int digit = first; digit <= last; digit++)
		count += cover_subtree(range, range_keys_child(node, digit), depth + 1,
							   at_low && digit == first, at_high && digit == last);
	return count;
}

void range_reads_list(void)
{
	int count = 0;
	ListCell *cell;

	if (read_bug == READ_BUG_NO_RANGE_KEYS)
		return;
	foreach (cell, ranges)
	{
		RangeRead range = *(RangeRead *) lfirst(cell);

		if (count >= Min(READ_KEYS_MAX, nodedb_bulk_keys))
		{
			(void) readset_share(range.fallback, range.group, &range.source);
			continue;
		}
		if (range.is_partial)
			narrow_range(&range, !range.descends, range.reached);
		count += cover_subtree(&range, range.root, 0, true, true);
		if (range.order.kind == RANGE_STRING)
			count += readset_share(range_keys_child(range.root, RANGE_DIGIT_UNORDERED), range.group,
								   &range.source);
	}
}
