/*
 * range_keys.h: certification keys for ranges of an index, and the writer's side of them.
 *
 * The codes of a column's values (range_code.h) form a tree, with one such tree for each value of
 * the preceding columns. Every tree node has a key. A writer lists the path to each index entry
 * that it adds or removes, and a reader lists the subtrees that cover its range (range_reads.h).
 * They share a key if the entry is in the range.
 *
 * Only SERIALIZABLE writers do this, and their log entries say so by a key mode
 * (core/wire/range_modes.h). Nothing is switched on, so no failure can leave nodes in disagreement.
 *
 * Invariants:
 * 1. A log entry uses KEY_RANGED_ROW_EXCLUSIVE only if it has the paths of all its changes, in all
 *    B-tree and hash indexes that a reader may rely on. Any writer may give up at any time.
 * 2. A writer evaluates no expression for this. A new row's path uses the values that replicas
 *    receive. An old row's path ends at the first expression, with RANGE_DIGIT_REMOVED.
 * 3. Keys depend on the table's name and the positions of columns, but not on an index's name or
 *    predicate. Indexes may share keys, which can only add conflicts.
 */
#ifndef NODEDB_RANGE_KEYS_H
#define NODEDB_RANGE_KEYS_H

#include "parts.h"
#include "range_code.h"
#include "writeset_internal.h"

/* Stands for the value that an expression had in an old row. */
#define RANGE_DIGIT_REMOVED 254
/* Stands for any code. Another node's C library may give the same column an order. */
#define RANGE_DIGIT_UNORDERED 255

typedef struct RangeColumn
{
	uint64 id;
	KeyColumn key;
	RangeOrder order;
} RangeColumn;

typedef struct RangeIndex
{
	Oid oid;
	bool is_common;	   /* every node's writers have it (ddl/index_named.c) */
	uint64 seed;	   /* the key of the empty prefix */
	Bitmapset *inputs; /* offset by FirstLowInvalidHeapAttributeNumber */
	int hashed_count;  /* the leading columns that have a hash function */
	int column_count;  /* those, and the next key column if there is one */
	RangeColumn columns[FLEXIBLE_ARRAY_MEMBER];
} RangeIndex;

/* The table's RangeIndexes. They last as long as `info`. */
extern List *range_keys_indexes(Relation rel, const RelationEntry *entry, const RelationInfo *info);
/* The key below `parent`: a column's root below a prefix, or a digit's node below another node. */
extern uint64 range_keys_child(uint64 parent, uint64 label);
/* The key of a prefix that is longer by this column's value. */
extern uint64 range_keys_prefix(uint64 prefix, RangeColumn *column, Datum value, bool is_null);

typedef struct RangeChange
{
	Datum *old_values; /* NULL for an insertion */
	bool *old_nulls;
	TupleTableSlot *row; /* NULL for a deletion */
	List *index_values;	 /* of `row` (index_values.h) */
} RangeChange;

/* Call this for every changed row, at every isolation level. */
extern void range_keys_note(Relation rel, const RelationEntry *entry, const RelationInfo *info,
							const RangeChange *change);
/* The part as its log entry has it. The argument stays as it is, for reservations. */
extern TxnPart range_keys_add(const TxnPart *part);

/* ---- shared with the keys of values (writeset_relation.c, writeset_keys.c) ---- */

extern bool key_column_init(KeyColumn *column, Relation index, int i, Oid typid, MemoryContext cx);
/* Whether that succeeds for a column of a B-tree. This needs no lock on the index. */
extern bool key_column_is_hashable(Oid opclass, Oid collation, Oid typid);
/* False if the value, or a part of it, compares by a nondeterministic collation but hashes without it, as name and citext do. */
extern bool key_hash_follows_collation(Oid type, Oid collation);
extern uint64 key_column_hash(KeyColumn *column, Datum value);

#endif
