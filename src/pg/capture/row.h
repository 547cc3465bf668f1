/*
 * row.h: the keys of a row that is about to be changed or locked, or that a statement names.
 */
#ifndef NODEDB_CAPTURE_ROW_H
#define NODEDB_CAPTURE_ROW_H

#include "nodedb.h"

#include "executor/execdesc.h"
#include "lib/stringinfo.h"

typedef struct RowKey
{
	uint64 hash; /* the same on all nodes */
	uint8 mode;	 /* LockTupleMode */
} RowKey;

/*
 * The keys on which a change or a lock of this row conflicts with other transactions.
 *
 * tid   the row as it is, or NULL for an insertion
 * next  the row as it will be, or NULL if it is deleted or locked in the given mode
 */
extern RowKey *row_keys(Relation rel, ItemPointer tid, TupleTableSlot *next, LockTupleMode mode,
						int *n);

/* Whose rows does it update or delete? InvalidOid: none's, or several tables'. */
extern Oid row_wanted_table(const PlannedStmt *plan);
/*
 * Of a statement whose only table is this distributed one: the key that its conditions name, as bytes.
 * Equal bytes are the same row, which hashes do not say. False: none, or several.
 */
extern bool row_key(const QueryDesc *query, Oid relid, StringInfo image);

#endif
