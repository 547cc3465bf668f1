/*
 * storage.h: the remote access method, which stores a table's rows in a branch.
 *
 * Tuple IDs are those of the branch. In an applier, and while remote_tables_empty is set, a remote
 * table is empty and discards writes.
 */
#ifndef NODEDB_REMOTE_STORAGE_H
#define NODEDB_REMOTE_STORAGE_H

#include "nodedb.h"

#include "access/heapam.h"
#include "access/tableam.h"

/* Sets row_storage_remote. */
extern void remote_storage_init(void);

/* A scan continues with the access method that began it. Heap uses neither of these values. */
#define REMOTE_SCAN_FLAG (1u << 30)
#define REMOTE_FETCH_BUFFER PG_INT32_MIN

static inline bool remote_owns_scan(TableScanDesc scan)
{
	return (scan->rs_flags & REMOTE_SCAN_FLAG) != 0;
}

static inline bool remote_owns_fetch(const IndexFetchTableData *fetch)
{
	return ((const IndexFetchHeapData *) fetch)->xs_cbuf == REMOTE_FETCH_BUFFER;
}

/* A copy of a row version, visible or not, or NULL. A version that was just read costs nothing. */
extern HeapTuple remote_row_version(Relation rel, ItemPointer tid);
/* Follow updates to the newest version. Returns false if the row has been deleted. */
extern bool remote_row_find_latest(Relation rel, ItemPointer tid);

/* Called before a dirty index scan, which is how ON CONFLICT searches (locks/on_conflict.c). */
extern void (*remote_before_dirty_scan)(struct IndexScanDescData *scan, struct ScanKeyData *keys,
										int count);

/* Returns the encoded filter of a table or index scan descriptor, or NULL (pushdown/filter.h). */
extern const StringInfoData *(*remote_scan_filter)(const void *descriptor);
/* Discards the filter and returns true if its parameters have changed. Call it at each rescan. */
extern bool (*remote_scan_filter_expires)(const void *descriptor);

/* The rows that this node's sessions have sent to branches or received from them. */
extern Size remote_counters_shmem_size(void);
extern void remote_counters_shmem_init(void *at, bool found);
extern void remote_count_rows(int count);
extern uint64 remote_rows_total(void);

#endif
