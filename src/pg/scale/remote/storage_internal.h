/*
 * storage_internal.h: what the files of the remote access method share.
 */
#ifndef NODEDB_REMOTE_STORAGE_INTERNAL_H
#define NODEDB_REMOTE_STORAGE_INTERNAL_H

#include "conflicts.h"
#include "places.h"
#include "planner.h"
#include "protocol.h"
#include "row_codec.h"
#include "storage.h"

#include "access/genam.h"

/* ---- request.c ---- */

/* One request about a table. Its memory context is current until request_end(). */
typedef struct Request
{
	Relation rel;
	NdGroupId group;
	StringInfoData bytes;
	MemoryContext context;
	MemoryContext caller;
	bool is_unrecorded; /* it has changed rows, and redo_record() has not kept it */
	bool is_only;		/* for remote_set_only_request() */
} Request;

extern void request_begin(Request *request, StorageOp op, Relation rel);
/* The snapshot may be NULL. */
extern void request_put_snapshot(Request *request, Snapshot snapshot);
/* An input of a filter can run a query, so call this before request_begin(). Can return NULL. */
extern const StringInfoData *request_find_filter(const void *descriptor);
extern bool request_filter_expires(const void *descriptor);
extern void request_put_filter(Request *request, const StringInfoData *filter);
extern StringInfo request_send(Request *request, bool changes);
/* A request that changes nothing, for remote_call_many(). */
extern RemoteCall request_as_call(Request *request);
extern void request_end(Request *request);

extern TransactionId reply_get_xid(StringInfo reply);
/* Give a tuple the ID and the transaction IDs of a version in the branch. */
extern void reply_get_version(StringInfo reply, Relation rel, HeapTuple tuple);
/* A version with its values, allocated in `context`. */
extern HeapTuple reply_get_row(StringInfo reply, Relation rel, const RowCodec *codec,
							   MemoryContext context);
/* The same for a single row, in the request's context. */
extern HeapTuple reply_get_only_row(StringInfo reply, Relation rel);

extern void remote_store_row(HeapTuple row, TupleTableSlot *slot);

/* ---- redo.c ---- */

/* Keep a change for a failover: the row that it names, if any, and the versions that it creates. */
extern void redo_record(Request *request, TM_Result result, ItemPointer tid,
						const ItemPointerData *versions, int count);

/* ---- fetch.c ---- */

/* Keep a version for remote_row_version(). */
extern void fetch_remember(HeapTuple row);
/* A kept version or NULL, and a list of all. They are valid until the next one is kept. */
extern HeapTuple fetch_find_recent(Relation rel, ItemPointer tid);
extern List *fetch_recent_rows(void);
/* Record in a kept version that this transaction has updated or deleted it. */
extern void fetch_note_replaced(Relation rel, ItemPointer tid, CommandId command);
extern bool fetch_row(Relation rel, StorageOp op, ItemPointer tid, Snapshot snapshot,
					  TupleTableSlot *slot);
extern void fetch_install(TableAmRoutine *routine);

/* ---- cursor.c ---- */

typedef struct Cursor Cursor;

/* The cursor lives in the current memory context. */
extern Cursor *cursor_create(Relation rel);
/* Make the next call of cursor_next() start a new scan. */
extern void cursor_reset(Cursor *cursor);
extern void cursor_destroy(Cursor *cursor);
extern bool cursor_is_started(const Cursor *cursor);
/* Send this scan's filter again with a later request if it has changed. NULL turns that off. */
extern void cursor_follow_filter(Cursor *cursor, const void *descriptor);
/* Send a request that describes a scan, and end it. NULL starts a scan without rows. */
extern void cursor_start(Cursor *cursor, Request *request, Snapshot snapshot,
						 ScanDirection direction);

/* The arguments of cursor_start(). The request's memory context is not current. */
typedef struct ScanStart
{
	Cursor *cursor;
	Request request;
	Snapshot snapshot;
	ScanDirection direction;
} ScanStart;

/* Start a list of these, with one message to each branch. */
extern void cursor_start_many(const List *starts);
/* Start a scan whose result is known to be this row, or none. */
extern void cursor_start_known(Cursor *cursor, HeapTuple row);
/* Like cursor_reset(), but keeps the rows if they are all here. */
extern void cursor_rewind(Cursor *cursor);
/* The row is valid until the next call. Returns NULL at the end. */
extern HeapTuple cursor_next(Cursor *cursor, ScanDirection direction, bool *recheck);
/* The rows of the group's open scans that a statement may lock or change. */
extern List *cursor_rows_for_change(NdGroupId group);

/* ---- the other parts of the routine ---- */

extern void table_scan_install(TableAmRoutine *routine);
extern void index_scan_install(TableAmRoutine *routine);
extern void modify_install(TableAmRoutine *routine);
extern void planner_install(TableAmRoutine *routine);

/* What the scan's first row would send. These return NULL if it needs no request. */
extern ScanStart *table_scan_describe_start(TableScanDesc scan);
extern ScanStart *index_scan_describe_start(IndexScanDesc scan, ScanDirection direction);

/* Redirect the callbacks of the table's indexes. This lasts while an index stays open. */
extern void index_proxies_install(Relation rel);
extern void index_init_equality_key(ScanKey key, Relation index, int column, Datum value,
									bool isnull);
/* Whether it is a valid unique B-tree that is not deferrable. */
extern bool index_is_checked_at_once(Relation index);
/*
 * Whether another row has these index values of a new row. This waits for their writers. It raises
 * 40001 instead of returning false if the new row has no entry.
 */
extern bool index_has_duplicate(Relation rel, Relation index, const Datum *values,
								const bool *nulls, EntryState entry);
/* Fetch a row that has these values in a B-tree, and is committed or this transaction's own. */
extern bool index_fetch_by_value(Relation rel, Oid index_oid, const Datum *values,
								 const bool *nulls, TupleTableSlot *row);
/* The routines of the index's access method, without nodedb's wrappers. */
extern const struct IndexAmRoutine *index_original_routine(Relation index);
pg_noreturn extern void index_raise_duplicate(Relation rel, Relation index, Datum *values,
											  bool *nulls);
/*
 * Insert rows that row_codec_put() has written. Returns a list of RowConflict. `tuples` is NIL, or has
 * the same rows with their placeholders (trigger_rows.h).
 */
extern List *modify_insert_encoded(Relation rel, CommandId command, const StringInfoData *rows,
								   int count, List *tuples);

#endif
