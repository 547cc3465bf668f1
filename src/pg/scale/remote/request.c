/*
 * request.c: builds the remote access method's routine, and the parts that its requests share.
 */
#include "insert_batch.h"
#include "redo.h"
#include "row_cache.h"
#include "storage_internal.h"
#include "view.h"

#include "state/member/cluster_version.h"
#include "state/replica/replicas.h"
#include "state/replica/row_storage.h"
#include "util/process_mode.h"

#include "access/htup_details.h"
#include "access/xact.h"
#include "executor/executor.h"
#include "libpq/pqformat.h"
#include "port/atomics.h"
#include "storage/lmgr.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

const StringInfoData *(*remote_scan_filter)(const void *descriptor) = NULL;
bool (*remote_scan_filter_expires)(const void *descriptor) = NULL;

static TableAmRoutine routine;
static pg_atomic_uint64 *rows_total;

void remote_storage_init(void)
{
	routine = *GetHeapamTableAmRoutine();
	table_scan_install(&routine);
	index_scan_install(&routine);
	fetch_install(&routine);
	modify_install(&routine);
	planner_install(&routine);
	row_storage_remote = &routine;
}

bool remote_is_empty(void)
{
	return apply_active || remote_tables_empty > 0;
}

/* ---- requests ---- */

void request_begin(Request *request, StorageOp op, Relation rel)
{
	request->rel = rel;
	request->is_unrecorded = false;
	request->is_only = false;
	request->group = replicas_table_group(rel);
	request->context =
		AllocSetContextCreate(CurrentMemoryContext, "nodedb request", ALLOCSET_DEFAULT_SIZES);
	request->caller = MemoryContextSwitchTo(request->context);
	initStringInfo(&request->bytes);
	pq_sendbyte(&request->bytes, op);
	protocol_put_table(&request->bytes, rel);
}

void request_put_snapshot(Request *request, Snapshot snapshot)
{
	remote_view_put_snapshot(&request->bytes, request->group, snapshot);
}

const StringInfoData *request_find_filter(const void *descriptor)
{
	return remote_scan_filter != NULL ? remote_scan_filter(descriptor) : NULL;
}

bool request_filter_expires(const void *descriptor)
{
	return remote_scan_filter_expires != NULL && remote_scan_filter_expires(descriptor);
}

void request_put_filter(Request *request, const StringInfoData *filter)
{
	pq_sendint32(&request->bytes, filter != NULL ? filter->len : 0);
	if (filter != NULL)
		appendBinaryStringInfo(&request->bytes, filter->data, filter->len);
}

static int table_lock_flag(Relation rel)
{
	if (!cluster_runs_0_7())
		return 0;
	if (CheckRelationLockedByMe(rel, RowExclusiveLock, false))
		return STORAGE_ROW_EXCLUSIVE;
	return CheckRelationLockedByMe(rel, RowShareLock, false) ? STORAGE_ROW_SHARE : 0;
}

static void add_table_lock_flag(Request *request)
{
	request->bytes.data[0] = (char) (request->bytes.data[0] | table_lock_flag(request->rel));
}

StringInfo request_send(Request *request, bool changes)
{
	request->is_unrecorded = request->bytes.data[0] >= STORAGE_INSERT;
	add_table_lock_flag(request);
	return remote_call(request->group, REMOTE_SERVICE_STORAGE, &request->bytes, changes);
}

RemoteCall request_as_call(Request *request)
{
	add_table_lock_flag(request);
	return (RemoteCall){.group = request->group, .request = &request->bytes};
}

void request_end(Request *request)
{
	if (request->is_unrecorded)
		redo_give_up(request->group);
	MemoryContextSwitchTo(request->caller);
	MemoryContextDelete(request->context);
}

/* ---- rows ---- */

/*
 * Foreign keys, ON CONFLICT and MERGE ask whether a transaction ID is the current one. So the
 * branch's own IDs become this backend's, and no other ID may look like one of those.
 */
TransactionId reply_get_xid(StringInfo reply)
{
	bool own = (pq_getmsgbyte(reply) & XID_IS_OWN) != 0;
	TransactionId xid = pq_getmsgint(reply, 4);

	if (own)
		return TransactionIdIsValid(GetCurrentTransactionIdIfAny()) ? GetCurrentTransactionIdIfAny()
																	: GetTopTransactionIdIfAny();
	return TransactionIdIsCurrentTransactionId(xid) ? FrozenTransactionId : xid;
}

void reply_get_version(StringInfo reply, Relation rel, HeapTuple tuple)
{
	HeapTupleHeader header = tuple->t_data;
	bool has_state;

	tuple->t_self = protocol_get_tid(reply);
	tuple->t_tableOid = RelationGetRelid(rel);
	header->t_ctid = tuple->t_self;
	header->t_infomask = (header->t_infomask & ~HEAP_XACT_MASK) | HEAP_XMAX_INVALID;
	has_state = (reply->data[reply->cursor] & XID_HAS_STATE) != 0;
	HeapTupleHeaderSetXmin(header, reply_get_xid(reply));
	HeapTupleHeaderSetXmax(header, reply_get_xid(reply));
	header->t_choice.t_heap.t_field3.t_cid = pq_getmsgint(reply, 4);
	if (has_state)
	{
		CommandId first_command = pq_getmsgint(reply, 4);

		row_cache_note_read(tuple, first_command, pq_getmsgint64(reply));
	}
}

HeapTuple reply_get_row(StringInfo reply, Relation rel, const RowCodec *codec,
						MemoryContext context)
{
	Datum values[MaxHeapAttributeNumber];
	bool nulls[MaxHeapAttributeNumber];
	MemoryContext caller;
	HeapTuple row;

	row_codec_get(codec, reply, values, nulls);
	caller = MemoryContextSwitchTo(context);
	row = heap_form_tuple(codec->desc, values, nulls);
	MemoryContextSwitchTo(caller);
	reply_get_version(reply, rel, row);
	return row;
}

HeapTuple reply_get_only_row(StringInfo reply, Relation rel)
{
	RowCodec codec = row_codec_begin(rel);
	HeapTuple row = reply_get_row(reply, rel, &codec, CurrentMemoryContext);

	row_codec_end(&codec);
	remote_count_rows(1);
	return row;
}

void remote_store_row(HeapTuple row, TupleTableSlot *slot)
{
	ExecForceStoreHeapTuple(row, slot, false);
	ExecMaterializeSlot(slot);
	slot->tts_tid = row->t_self;
	slot->tts_tableOid = row->t_tableOid;
}

/* ---- the counter ---- */

Size remote_counters_shmem_size(void)
{
	return sizeof(*rows_total);
}

void remote_counters_shmem_init(void *at, bool found)
{
	rows_total = at;
	if (!found)
		pg_atomic_init_u64(rows_total, 0);
}

void remote_count_rows(int count)
{
	pg_atomic_fetch_add_u64(rows_total, count);
}

uint64 remote_rows_total(void)
{
	return pg_atomic_read_u64(rows_total);
}
