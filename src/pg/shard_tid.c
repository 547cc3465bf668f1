/*
 * shard_tid.c: converts between a shard's stored tuple IDs and numbered ctids (shard_tid.h).
 */
#include "shard_tid.h"

#include "shard_tree.h"
#include "util/rights.h"

#include "fmgr.h"
#include "utils/lsyscache.h"

#define PAGE_BITS 28
#define PAGE_MASK ((1U << PAGE_BITS) - 1)
#define MAX_SHARDS (SHARD_TID_SHARDS_PER_PAGE << (32 - PAGE_BITS))

bool shard_tid_is_enabled(void)
{
	return !nodedb_show_shards && !rights_are_nodedbs() && shard_tree_is_supported();
}

bool shard_tid_is_numbered(const ItemPointerData *tid)
{
	return tid->ip_posid >= SHARD_TID_FIRST_OFFSET &&
		   tid->ip_posid <
			   SHARD_TID_FIRST_OFFSET + SHARD_TID_SHARDS_PER_PAGE * MaxHeapTuplesPerPage;
}

static ItemPointerData make_tid(BlockNumber block, int offset)
{
	ItemPointerData tid = {.ip_posid = (OffsetNumber) offset};

	BlockIdSet(&tid.ip_blkid, block);
	return tid;
}

static BlockNumber block_shift(int remainder)
{
	return (BlockNumber) (remainder / SHARD_TID_SHARDS_PER_PAGE) << PAGE_BITS;
}

static int offset_shift(int remainder)
{
	return SHARD_TID_FIRST_OFFSET - FirstOffsetNumber +
		   remainder % SHARD_TID_SHARDS_PER_PAGE * MaxHeapTuplesPerPage;
}

ItemPointerData shard_tid_number(Oid relid, ItemPointerData stored)
{
	ShardIdentity shard = shard_tree_identify(relid);
	BlockNumber block = ItemPointerGetBlockNumberNoCheck(&stored);

	if (!OidIsValid(shard.table) || stored.ip_posid < FirstOffsetNumber ||
		stored.ip_posid > MaxHeapTuplesPerPage)
		return stored;
	if (block > PAGE_MASK || shard.remainder >= MAX_SHARDS)
		ereport(ERROR, (errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
						errmsg("sharded table \"%s\" is too large to have unique ctids",
							   get_rel_name(shard.table)),
						errdetail("The limit is %d shards of %u pages.", MAX_SHARDS, PAGE_MASK + 1),
						errhint("Identify the rows by a key.")));
	return make_tid(block + block_shift(shard.remainder),
					stored.ip_posid + offset_shift(shard.remainder));
}

/* The shard's stored tuple IDs compare with the result as their numbered ctids do with `shown`. */
static ItemPointerData translate(int remainder, const ItemPointerData *shown)
{
	BlockNumber block = ItemPointerGetBlockNumberNoCheck(shown);
	int offset = shown->ip_posid - offset_shift(remainder);

	if (block < block_shift(remainder))
		return make_tid(0, InvalidOffsetNumber);
	block -= block_shift(remainder);
	if (block > PAGE_MASK)
		return make_tid(block, InvalidOffsetNumber);
	/* A scan skips an invalid offset without reading the page or asking a replica. */
	if (offset > MaxHeapTuplesPerPage)
		return make_tid(block + 1, InvalidOffsetNumber);
	return make_tid(block, Max(offset, InvalidOffsetNumber));
}

ItemPointerData shard_tid_stored(Oid relid, ItemPointerData shown)
{
	ShardIdentity shard = shard_tree_identify(relid);

	return OidIsValid(shard.table) && shard_tid_is_numbered(&shown)
			   ? translate(shard.remainder, &shown)
			   : shown;
}

static Datum make_datum(ItemPointerData tid)
{
	ItemPointer copy = palloc(sizeof(tid));

	*copy = tid;
	return PointerGetDatum(copy);
}

PG_FUNCTION_INFO_V1(nodedb_numbered_ctid);

Datum nodedb_numbered_ctid(PG_FUNCTION_ARGS)
{
	Oid relid = PG_GETARG_OID(0);
	ItemPointerData stored = *(ItemPointer) PG_GETARG_POINTER(1);

	/* Invariant 1. A row has such an offset after a failover (scale/remote/redo.h). */
	if (stored.ip_posid > MaxHeapTuplesPerPage && OidIsValid(shard_tree_identify(relid).table))
		ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
						errmsg("could not serialize access because a replica was lost"),
						errdetail("A row of sharded table \"%s\" has no ctid in this transaction.",
								  get_rel_name(shard_tree_identify(relid).table)),
						errhint("Retry the transaction.")));
	return make_datum(shard_tid_number(relid, stored));
}

PG_FUNCTION_INFO_V1(nodedb_stored_ctid);

Datum nodedb_stored_ctid(PG_FUNCTION_ARGS)
{
	return make_datum(translate(PG_GETARG_INT32(0), (ItemPointer) PG_GETARG_POINTER(1)));
}
