/*
 * request.h: what serve.c and the handler for rows (storage.c, scans.c, changes.c) share.
 */
#ifndef NODEDB_BRANCH_REQUEST_H
#define NODEDB_BRANCH_REQUEST_H

#include "scale/remote/protocol.h"
#include "scale/remote/row_codec.h"

#include "access/tableam.h"
#include "nodes/params.h"
#include "nodes/plannodes.h"

/* ---- serve.c ---- */

/* The request that is being served. */
extern RemoteHeader branch_request;

/*
 * Call this with the table locked, or with NULL if it does not exist. If it returns false, the
 * handler must return without doing anything, and the coordinator asks again.
 */
extern bool branch_can_serve(Relation rel);
/* Make the coordinator ask another replica. The handler must have done nothing. */
extern void branch_decline(void);

/* ---- command_ids.c ---- */

/* Translate a command ID of the coordinator to this process's, and back. */
extern CommandId command_id_here(CommandId coordinator);
extern CommandId command_id_there(CommandId here);
/* Bracket a handler that runs commands of its own, at this command ID of the coordinator. */
extern void command_ids_before(CommandId coordinator);
extern void command_ids_after(CommandId coordinator);
/* After a read that may have advanced the command ID. The running command keeps its translation. */
extern void command_ids_after_read(CommandId coordinator);
extern void command_ids_forget(void);

/* ---- storage.c ---- */

extern void storage_serve(StringInfo request, StringInfo reply);
/* The request is a lock mode and tables (session/remote_table_locks.c). */
extern void storage_serve_table_locks(StringInfo request, StringInfo reply);
/* Open the table that a request names. Returns NULL if branch_can_serve() says no. */
extern Relation storage_open_table(StringInfo request, LOCKMODE mode);
/* A copy in the current memory context, or InvalidSnapshot. */
extern Snapshot storage_get_snapshot(StringInfo request);
/* The same for a fragment, as in branch_view_decode(). */
extern Snapshot storage_get_snapshot_of(StringInfo request, bool with_references);
extern void storage_put_xid(StringInfo reply, TransactionId xid);
extern void storage_put_version(StringInfo reply, TupleTableSlot *slot);
extern void storage_put_row(StringInfo reply, Relation rel, TupleTableSlot *slot);

/* ---- analyze.c ---- */

extern void analyze_serve(StringInfo request, StringInfo reply);

/* ---- key_search.c ---- */

extern void key_search_serve(StringInfo request, StringInfo reply);

/* ---- sizes.c ---- */

extern void sizes_serve(StringInfo request, StringInfo reply);

/* ---- scans.c ---- */

extern void scans_open(StorageOp op, Relation rel, StringInfo request, StringInfo reply);
extern void scans_continue(StringInfo request, StringInfo reply);

/* ---- fragments.c ---- */

struct FragmentObjects;

extern void fragments_serve(StringInfo request, StringInfo reply);
/* Read a plan, and give it this node's OIDs and column numbers. `tables` are FragmentTables. */
extern Plan *fragments_read_plan(StringInfo request, List *tables,
								 const struct FragmentObjects *objects);
extern ParamListInfo fragments_read_inputs(StringInfo request);

/* ---- changes.c ---- */

extern void changes_serve(StorageOp op, Relation rel, StringInfo request, StringInfo reply);
/* After any error: if the insertion of a row has caused it, append the row's position. */
extern void changes_put_failed_row(StringInfo reply);

#endif
