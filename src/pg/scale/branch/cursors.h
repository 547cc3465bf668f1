/*
 * cursors.h: the scans and fragments that a branch keeps open between requests.
 *
 * Invariant: a cursor belongs to the whole transaction, because it can outlive the savepoint in
 * which it was first read. The coordinator says when it has ended.
 */
#ifndef NODEDB_BRANCH_CURSORS_H
#define NODEDB_BRANCH_CURSORS_H

#include "nodedb.h"

#include "lib/stringinfo.h"
#include "nodes/pg_list.h"
#include "utils/resowner.h"

typedef struct BranchCursor
{
	int number;
	MemoryContext context;
	ResourceOwner owner; /* the current one while the cursor is being read */
	List *relations;	 /* the tables and indexes that it has open */
} BranchCursor;

/* `size` is that of a struct that starts with a BranchCursor. The rest of it is zero. */
extern void *cursors_create(Size size);
/* Raises an error if the cursor has ended. */
extern void *cursors_find(int number);
/* Does nothing if the cursor has ended. The number can be ALL_CURSORS. */
extern void cursors_close(int number);
extern bool cursors_any_is_open(void);
/*
 * Read the cursor in a subtransaction. Returns NULL, or an encoded error that can wait until the
 * coordinator wants the row that caused it. Other errors, such as a cancellation, are raised.
 */
extern StringInfo cursors_read_ahead(BranchCursor *cursor, void (*read)(void *arg), void *arg);
/* Before the current subtransaction is rolled back, or with `all`, the whole transaction. */
extern void cursors_before_rollback(bool all);

#endif
