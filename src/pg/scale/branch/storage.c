/*
 * storage.c: serves the remote access method's requests (remote/storage.h).
 *
 * No privilege is checked here, and no trigger, default or constraint is run. The coordinator's
 * executor does all that.
 */
#include "failover.h"
#include "probes.h"
#include "request.h"
#include "view.h"

#include "session/read_internal.h"
#include "shmem.h"

#include "access/heapam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "libpq/pqformat.h"
#include "storage/bufmgr.h"
#include "utils/snapmgr.h"

/* The coordinator may lock or change the rows of this request (remote/row_cache.h). */
static bool reports_states;

Snapshot storage_get_snapshot(StringInfo request)
{
	return storage_get_snapshot_of(request, false);
}

Snapshot storage_get_snapshot_of(StringInfo request, bool with_references)
{
	Snapshot snapshot;
	Snapshot view = NULL;
	SnapshotType type;
	CommandId command;

	if (!pq_getmsgbyte(request))
		return InvalidSnapshot;
	type = (SnapshotType) pq_getmsgbyte(request);
	command = pq_getmsgint(request, 4);
	if (pq_getmsgbyte(request))
		view = branch_view_decode(request, branch_request.group, with_references);
	if (with_references && view == NULL)
		return InvalidSnapshot;
	if (type == SNAPSHOT_MVCC && view != NULL)
	{
		snapshot = read_snapshot_copy(view, CurrentMemoryContext);
		snapshot->curcid = command_id_here(command);
		return snapshot;
	}
	snapshot = palloc0(sizeof(SnapshotData));
	snapshot->snapshot_type = type;
	return snapshot;
}

void storage_put_xid(StringInfo reply, TransactionId xid)
{
	pq_sendbyte(reply, TransactionIdIsCurrentTransactionId(xid));
	pq_sendint32(reply, xid);
}

/*
 * The watermark is read first, so heap shows everything up to it. The transaction of an unfinished
 * update may be committing at a lower index.
 */
static void put_state(StringInfo reply, HeapTuple version, Buffer buffer)
{
	uint64 index = nodedb_watermark(branch_request.group);
	HeapTupleHeader header = version->t_data;
	CommandId first_command = InvalidCommandId;
	TM_Result state;

	LockBuffer(buffer, BUFFER_LOCK_SHARE);
	state = HeapTupleSatisfiesUpdate(version, InvalidCommandId, buffer);
	if (state == TM_Ok ||
		(state == TM_BeingModified && HEAP_XMAX_IS_LOCKED_ONLY(header->t_infomask)))
		first_command = TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetXmin(header))
							? command_id_there(HeapTupleHeaderGetCmin(header)) + 1
							: FirstCommandId;
	LockBuffer(buffer, BUFFER_LOCK_UNLOCK);
	pq_sendint32(reply, first_command);
	pq_sendint64(reply, index);
}

void storage_put_version(StringInfo reply, TupleTableSlot *slot)
{
	HeapTuple version = ExecFetchSlotHeapTuple(slot, false, NULL);
	HeapTupleHeader header = version->t_data;
	Buffer buffer =
		TTS_IS_BUFFERTUPLE(slot) ? ((BufferHeapTupleTableSlot *) slot)->buffer : InvalidBuffer;
	int flags_at;

	branch_failover_put_tid(reply, slot->tts_tableOid, &slot->tts_tid);
	flags_at = reply->len;
	storage_put_xid(reply, HeapTupleHeaderGetRawXmin(header));
	storage_put_xid(reply, HeapTupleHeaderGetRawXmax(header));
	pq_sendint32(reply, HeapTupleHeaderGetRawCommandId(header));
	if (!reports_states || !BufferIsValid(buffer))
		return;
	reply->data[flags_at] |= XID_HAS_STATE;
	put_state(reply, version, buffer);
}

void storage_put_row(StringInfo reply, Relation rel, TupleTableSlot *slot)
{
	RowCodec codec = row_codec_begin(rel);

	row_codec_put(&codec, reply, slot);
	row_codec_end(&codec);
	storage_put_version(reply, slot);
}

static bool fetch_chain(Relation rel, ItemPointer tid, Snapshot snapshot, TupleTableSlot *slot)
{
	IndexFetchTableData *fetch = table_index_fetch_begin(rel);
	bool again = false;
	bool found = table_index_fetch_tuple(fetch, tid, snapshot, slot, &again, NULL);

	table_index_fetch_end(fetch);
	/* The coordinator's index scans return the ID of a version, which may not start a chain. */
	return found || table_tuple_fetch_row_version(rel, tid, snapshot, slot);
}

static void find_latest(Relation rel, ItemPointer tid, Snapshot snapshot)
{
	TableScanDesc scan = table_beginscan_tid(rel, snapshot);

	table_tuple_get_latest_tid(scan, tid);
	table_endscan(scan);
}

static void serve_fetch(StorageOp op, Relation rel, StringInfo request, StringInfo reply)
{
	bool is_outdated;
	ItemPointerData tid =
		branch_failover_get_tid(request, rel, op == STORAGE_FIND_LATEST ? &is_outdated : NULL);
	Snapshot snapshot = storage_get_snapshot(request);
	TupleTableSlot *slot = table_slot_create(rel, NULL);
	bool found = ItemPointerIsValid(&tid) &&
				 ItemPointerGetBlockNumber(&tid) < RelationGetNumberOfBlocks(rel);

	if (found && op == STORAGE_FIND_LATEST)
		find_latest(rel, &tid, snapshot);
	if (found)
		found = op == STORAGE_FETCH_CHAIN
					? fetch_chain(rel, &tid, snapshot, slot)
					: table_tuple_fetch_row_version(rel, &tid, snapshot, slot);
	pq_sendbyte(reply, found);
	if (found)
		storage_put_row(reply, rel, slot);
	ExecDropSingleTupleTableSlot(slot);
}

/* The reply may end early. After a failover, an unknown tuple ID would be an error. */
static void serve_recheck(Relation rel, StringInfo request, StringInfo reply)
{
	while (request->cursor < request->len && !branch_failover_has_happened())
	{
		HeapTupleData version = {.t_self = protocol_get_tid(request)};
		Buffer buffer;

		if (!heap_fetch(rel, SnapshotAny, &version, &buffer, false))
			return;
		put_state(reply, &version, buffer);
		ReleaseBuffer(buffer);
	}
}

static LOCKMODE table_lock_mode(StorageOp op, int flags)
{
	if (flags & STORAGE_ROW_EXCLUSIVE)
		return RowExclusiveLock;
	if (op == STORAGE_LOCK ||
		((flags & STORAGE_ROW_SHARE) && (op < STORAGE_INSERT || op > STORAGE_DELETE)))
		return RowShareLock;
	return op >= STORAGE_INSERT ? RowExclusiveLock : AccessShareLock;
}

static void serve_table(StorageOp op, Relation rel, StringInfo request, StringInfo reply)
{
	switch (op)
	{
		case STORAGE_SCAN:
		case STORAGE_INDEX_SCAN:
			scans_open(op, rel, request, reply);
			break;
		case STORAGE_MORE:
			scans_continue(request, reply);
			break;
		case STORAGE_FETCH:
		case STORAGE_FETCH_CHAIN:
		case STORAGE_FIND_LATEST:
			serve_fetch(op, rel, request, reply);
			break;
		case STORAGE_RECHECK:
			serve_recheck(rel, request, reply);
			break;
		case STORAGE_PROBE:
			probes_serve(request, reply);
			break;
		case STORAGE_SIZE:
			(void) storage_get_snapshot(request); /* waits for the pages that it shows */
			pq_sendint32(reply, RelationGetNumberOfBlocks(rel));
			break;
		default:
			changes_serve(op, rel, request, reply);
	}
}

Relation storage_open_table(StringInfo request, LOCKMODE mode)
{
	Oid relid = protocol_get_table(request, mode);
	Relation rel = OidIsValid(relid) ? table_open(relid, NoLock) : NULL;

	if (!branch_can_serve(rel))
	{
		if (rel != NULL)
			table_close(rel, NoLock);
		return NULL;
	}
	if (rel == NULL || !nodedb_is_distributed(rel))
		ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
						errmsg("could not serialize access due to a concurrent schema change"),
						errdetail("The table does not exist on the node that should store it."),
						errhint("Retry the transaction.")));
	return rel;
}

void storage_serve(StringInfo request, StringInfo reply)
{
	int flags = pq_getmsgbyte(request);
	StorageOp op = (StorageOp) (flags & STORAGE_OP_MASK);
	Relation rel = storage_open_table(request, table_lock_mode(op, flags));

	if (rel == NULL)
		return;
	reports_states = flags != (int) op;
	serve_table(op, rel, request, reply);
	table_close(rel, NoLock);
}

void storage_serve_table_locks(StringInfo request, StringInfo reply)
{
	LOCKMODE mode = pq_getmsgbyte(request);
	Relation rel;

	if (mode <= NoLock || mode > MaxLockMode)
		elog(ERROR, "unknown lock mode %d in a request to a branch", mode);
	while (request->cursor < request->len && (rel = storage_open_table(request, mode)) != NULL)
		table_close(rel, NoLock);
}
