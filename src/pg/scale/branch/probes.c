/*
 * probes.c: looks up rows for a coordinator's probes (probes.h).
 *
 * Invariants:
 * 1. A probe never declines its request, which may already have inserted rows. If this node cannot
 *    use the table or the index, the keys stay unanswered, and the coordinator scans as usual.
 * 2. The watermark is read before the first lookup.
 */
#include "probes.h"

#include "failover.h"
#include "request.h"
#include "unique_search.h"

#include "scale/remote/index_limits.h"
#include "scale/remote/probe.h"
#include "shmem.h"
#include "state/member/damage.h"
#include "state/replica/replicas.h"

#include "access/genam.h"
#include "access/table.h"
#include "catalog/pg_am.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "utils/lsyscache.h"

typedef struct Lookups
{
	Snapshot snapshot;
	StringInfo reply;
	int reply_bytes_max;
	Relation rel;
	TupleTableSlot *row;
	StringInfoData keys;
} Lookups;

static bool has_next_key(const Lookups *lookups)
{
	CHECK_FOR_INTERRUPTS();
	return lookups->keys.cursor < lookups->keys.len &&
		   lookups->reply->len < lookups->reply_bytes_max;
}

static void put_answer(const Lookups *lookups, bool found)
{
	Snapshot snapshot = lookups->snapshot;

	if (!found)
		pq_sendbyte(lookups->reply, PROBE_ABSENT);
	else if (snapshot->snapshot_type == SNAPSHOT_DIRTY &&
			 (TransactionIdIsValid(snapshot->xmin) || TransactionIdIsValid(snapshot->xmax)))
		pq_sendbyte(lookups->reply, PROBE_BUSY);
	else
	{
		pq_sendbyte(lookups->reply, PROBE_FOUND);
		storage_put_row(lookups->reply, lookups->rel, lookups->row);
	}
}

static void look_up_tids(Lookups *lookups)
{
	BlockNumber block_count = RelationGetNumberOfBlocks(lookups->rel);

	while (has_next_key(lookups))
	{
		ItemPointerData tid = branch_failover_get_tid(&lookups->keys, lookups->rel, NULL);

		put_answer(lookups, ItemPointerGetBlockNumberNoCheck(&tid) < block_count &&
								table_tuple_fetch_row_version(lookups->rel, &tid, lookups->snapshot,
															  lookups->row));
	}
}

static void search_index(Lookups *lookups, Relation index)
{
	TupleDesc desc = probe_key_descriptor(lookups->rel, index);
	RowCodec codec = row_codec_begin_format(row_codec_describe(desc, CurrentMemoryContext), desc);
	IndexScanDesc scan = pg_index_beginscan(lookups->rel, index, lookups->snapshot, desc->natts);
	ScanKeyData keys[INDEX_MAX_KEYS];
	Datum values[INDEX_MAX_KEYS];
	bool nulls[INDEX_MAX_KEYS];

	while (has_next_key(lookups))
	{
		UniqueSearch search = unique_search_begin();
		bool found;

		row_codec_get(&codec, &lookups->keys, values, nulls);
		for (int i = 0; i < desc->natts; i++)
			index_init_equality_key(&keys[i], index, i, values[i], nulls[i]);
		do
		{
			index_rescan(scan, keys, desc->natts, NULL, 0);
			found = index_getnext_slot(scan, ForwardScanDirection, lookups->row);
		} while (!found && lookups->snapshot->snapshot_type == SNAPSHOT_DIRTY &&
				 unique_search_must_repeat(&search));
		put_answer(lookups, found);
	}
	index_endscan(scan);
	row_codec_end(&codec);
}

static void look_up_keys(Lookups *lookups, const char *name)
{
	Oid oid = get_relname_relid(name, RelationGetNamespace(lookups->rel));
	Relation index;

	if (!list_member_oid(RelationGetIndexList(lookups->rel), oid) ||
		index_limits_is_set_aside(lookups->rel, name))
		return;
	index = index_open(oid, AccessShareLock);
	if (index->rd_index->indisvalid && index->rd_rel->relam == BTREE_AM_OID)
		search_index(lookups, index);
	index_close(index, NoLock);
}

static void serve_probe(Lookups *lookups, Oid relid, const char *index_name)
{
	if (!OidIsValid(relid) || schema_version_is_behind(&branch_request.schema) != 0 ||
		damage_is_listed(relid) || !nodedb_relid_is_distributed(relid))
		return;
	lookups->rel = table_open(relid, NoLock);
	if (!replicas_table_is_remote(lookups->rel) &&
		replicas_table_group(lookups->rel) == branch_request.group)
	{
		lookups->row = table_slot_create(lookups->rel, NULL);
		if (index_name[0] == '\0')
			look_up_tids(lookups);
		else
			look_up_keys(lookups, index_name);
		ExecDropSingleTupleTableSlot(lookups->row);
	}
	table_close(lookups->rel, NoLock);
}

void probes_serve(StringInfo request, StringInfo reply)
{
	Lookups lookups = {.reply = reply};

	if (request->cursor == request->len)
		return;
	lookups.snapshot = storage_get_snapshot(request);
	lookups.reply_bytes_max = reply->len + (int) pq_getmsgint(request, 4);
	while (request->cursor < request->len)
	{
		Oid relid = protocol_get_table(request, RowShareLock);
		const char *index_name = pq_getmsgrawstring(request);
		int len = (int) pq_getmsgint(request, 4);

		lookups.keys = (StringInfoData){.data = (char *) pq_getmsgbytes(request, len), .len = len};
		pq_sendint64(reply, nodedb_watermark(branch_request.group));
		serve_probe(&lookups, relid, index_name);
		pq_sendbyte(reply, PROBE_END);
	}
}
