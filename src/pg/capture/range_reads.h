/*
 * range_reads.h: the index ranges that a SERIALIZABLE transaction has read (range_keys.h).
 *
 * A range is given by values for the first columns of an index, and bounds on the next column. Its
 * *fallback* is the key that covers it against every writer: that of those values, or of the table.
 *
 * Invariants:
 * 1. The read set has each range's fallback. Its mode is KEY_RANGED_SHARE only if the read set also
 *    has range keys that cover the range, so it conflicts with each writer that lists none.
 * 2. The caller notes the rows that the scan fetches. A change that keeps a row's index entry has
 *    no range key, and neither has the removal of an expression's value.
 * 3. The read set has the key for all values of the table. So a reader conflicts with the creation
 *    of an index after its snapshot, which earlier writers knew nothing of.
 */
#ifndef NODEDB_RANGE_READS_H
#define NODEDB_RANGE_READS_H

#include "range_keys.h"

#include "access/skey.h"

typedef struct RangeRead
{
	KeySource source;
	NdGroupId group;
	uint64 fallback;
	uint64 root;
	RangeOrder order;
	RangeCode low;
	RangeCode high;

	/* The caller sets these while the scan has seen nothing beyond `reached`. */
	bool is_partial;
	bool descends;
	RangeCode reached;
} RangeRead;

typedef struct RangeScan
{
	Relation rel;
	RangeIndex *index;
	ScanKey keys;
	int key_count;
	int prefix_count; /* at most index->hashed_count */
	bool fetches_rows;
} RangeScan;

/* Returns NULL if this transaction cannot note ranges of the index. */
extern RangeIndex *range_reads_index(Relation rel, Oid index);
/*
 * Note the range that the scan's keys allow under these values of the prefix. The result lasts as
 * long as the transaction. It is NULL if there are too many ranges, and the fallback was noted.
 */
extern RangeRead *range_reads_note(const RangeScan *scan, Datum *values, bool *nulls);
/* Add the keys of all ranges, as far as they have been read, to the read set. */
extern void range_reads_list(void);
/* Call this at the end of the transaction. */
extern void range_reads_reset(void);

#endif
