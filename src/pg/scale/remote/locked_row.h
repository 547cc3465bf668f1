/*
 * locked_row.h: answers a scan by key for the row that the transaction has just locked.
 *
 * Applications often lock a row with SELECT FOR UPDATE, and name it again in their next statement.
 *
 * Invariants:
 * 1. The lock excludes all updates, and the transaction has not replaced the version (row_cache.h).
 * 2. The scan's snapshot was taken after the lock, in READ COMMITTED. It therefore shows this version,
 *    and no other row with the same unique key.
 */
#ifndef NODEDB_REMOTE_LOCKED_ROW_H
#define NODEDB_REMOTE_LOCKED_ROW_H

#include "nodedb.h"

#include "access/genam.h"
#include "nodes/lockoptions.h"

/* Call this when a version has been locked. */
extern void locked_row_note(Relation rel, ItemPointer tid, LockTupleMode mode);
/* The only row that the scan can return, from the row cache, or NULL if that is not known. */
extern HeapTuple locked_row_find(IndexScanDesc scan);

#endif
