/*
 * conflicts.h: the new rows that may have duplicates in a remote table.
 *
 * A branch reports them with each change. The executor checks them when it inserts the index entries
 * (index_scan.c). Other changes can come between those checks, if a subscription's first copy
 * evaluates a trigger's condition.
 *
 * Invariants:
 * 1. A report is kept until it is checked, or its row is rolled back.
 * 2. A transaction cannot commit while a withheld entry is unchecked.
 */
#ifndef NODEDB_REMOTE_CONFLICTS_H
#define NODEDB_REMOTE_CONFLICTS_H

#include "nodedb.h"

#include "access/htup.h"
#include "lib/stringinfo.h"
#include "utils/rel.h"

/* What a branch has done with a new row in a unique index. */
typedef enum EntryState
{
	ENTRY_UNIQUE,
	ENTRY_DOUBTFUL, /* stored, but it may have a duplicate */
	ENTRY_WITHHELD	/* not stored, because the value was taken (../branch/unique_entry.h) */
} EntryState;

typedef struct IndexConflict
{
	NameData name;
	EntryState entry;
} IndexConflict;

/* A new row version that may have duplicates. */
typedef struct RowConflict
{
	Oid relid;
	ItemPointerData tid;
	int row; /* its position in the request */
	SubTransactionId subtransaction;
	bool is_speculative;
	int index_count;
	IndexConflict indexes[FLEXIBLE_ARRAY_MEMBER];
} RowConflict;

/* Read the indexes that follow a new version. If there are any, append it to the list. */
extern RowConflict *conflicts_read(StringInfo reply, HeapTuple version, int row, List **list,
								   MemoryContext context);
extern EntryState conflicts_entry_of(const RowConflict *conflict, Relation index);

/* Like conflicts_read(), but keeps the report for conflicts_take(). Returns whether there is one. */
extern bool conflicts_expect_check(StringInfo reply, HeapTuple version, bool is_speculative);
/* The caller must fail the statement after ENTRY_WITHHELD, unless the row is speculative. */
extern EntryState conflicts_take(Relation index, ItemPointer tid, bool *is_speculative);

#endif
