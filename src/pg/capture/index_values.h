/*
 * index_values.h: computes the values of a row in the indexes that have expressions or a predicate,
 * so that other nodes store them without evaluating anything.
 *
 * An expression can depend on the session in spite of IMMUTABLE. Another node would then fail, or
 * index the row under another value.
 */
#ifndef NODEDB_INDEX_VALUES_H
#define NODEDB_INDEX_VALUES_H

#include "writeset_internal.h"

/* The flags of an 'E' record. A row without that record has none. */
#define INDEX_ROW_NOT_HOT 1 /* the origin's update has made new index entries */
#define INDEX_ROW_ESCAPES 2 /* the origin has standard_conforming_strings off */

/* A row's values in one index. */
typedef struct IndexValues
{
	Oid index;
	uint64 fingerprint;
	bool has_entry; /* the row satisfies the predicate */
	int count;		/* of the index's expressions, or 0 without an entry */
	ValueType *types;
	Datum values[INDEX_MAX_KEYS];
	bool nulls[INDEX_MAX_KEYS];
} IndexValues;

/*
 * The innermost running statement that writes, or NULL. The ExecutorRun hook sets it. It is given
 * the computed values, so that it does not evaluate the expressions again.
 */
extern EState *index_values_executor;

/* Whether the index has an expression or a predicate. */
extern bool index_values_are_computed(Relation index);
/* The same for a row of pg_index. */
extern bool index_values_row_has_expressions(HeapTuple index_row);

/*
 * Whether the index may compute its values from the OIDs in a column, as `relation::oid` and
 * `hashenum(mood)` do. OIDs differ between nodes, so each node computes such values itself. An SQL
 * or procedural function of an enum is taken to depend on the label.
 */
extern bool index_values_depend_on_oids(Relation index);
/*
 * Whether it calls a function in SQL or a procedural language, or may do so in a domain's check. An
 * extension's C function counts too, unless it is PARALLEL SAFE.
 */
extern bool index_values_call_user_code(Relation index);
/* The same for an analyzed expression, or a list of them. */
extern bool index_values_find_user_code(Node *expression, void *context);
/* Whether it calls only built-in functions, and no setting can change their results. */
extern bool index_values_are_reproducible(Relation index);
/* Call this before a row enters the index. A digest that awaits its comparison lacks that row. */
extern void index_values_note_write(Relation index);
/* The types of its expressions. This calls no function of the index. */
extern List *index_values_types(Relation index);
/*
 * Identifies an index between nodes by its name, expressions and predicate. It is never 0. A node
 * ignores values for an index that it lacks, and computes those that it does not receive.
 */
extern uint64 index_values_fingerprint(Relation index);

/*
 * Evaluate the indexes for a new row, under the current role and settings. `old` is the version that
 * it replaces, or NULL. Returns a list of IndexValues, valid until the table's next row.
 */
extern List *index_values_compute(Relation rel, const RelationInfo *info, TupleTableSlot *slot,
								  HeapTuple old);

/* For subtransaction_try(): whether an error is the function's own, and not a cancellation or the like. */
extern bool index_values_error_is_own(void *arg, const ErrorData *error);

/* Add a key to a hash. Equal keys give equal hashes on all nodes. */
extern uint64 index_values_hash(ValueType *type, Datum value, bool is_null, uint64 hash);

/* Like value_encode() and value_decode(), but a large value travels compressed. */
extern ValueForm index_values_encode(ValueType *type, Datum value, char *scratch, const char **data,
									 Size *len);
extern Datum index_values_decode(ValueType *type, ValueForm form, const char *data, Size len);

#endif
