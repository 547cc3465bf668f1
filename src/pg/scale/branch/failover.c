/*
 * failover.c: repeats the changes of a lost branch, and translates its tuple IDs (failover.h).
 *
 * A row is found by its primary key. If its values are those that the coordinator has read, it
 * counts as the same version. Otherwise the coordinator's version is *outdated*, and an attempt to
 * change it has the result that heap gives after a concurrent update.
 *
 * Invariants:
 * 1. No change is applied to a version whose values differ from those that the coordinator has read.
 * 2. A failover fails if a locked row has changed or a new key may have a duplicate, so that the
 *    transaction never sees that. Other conflicts, such as those of foreign keys and deferrable
 *    constraints, are left to the certifier, because they have committed after the coordinator's
 *    base.
 */
#include "failover.h"

#include "request.h"

#include "state/applier/index_aside.h"
#include "scale/remote/redo.h"
#include "util/hash_table.h"

#include "access/genam.h"
#include "access/stratnum.h"
#include "access/sysattr.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/pg_am.h"
#include "libpq/pqformat.h"
#include "storage/lmgr.h"
#include "utils/datum.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"

typedef struct AliasKey
{
	Oid relid;
	ItemPointerData tid;
	uint16 is_local; /* `tid` is this node's, and not the coordinator's */
} AliasKey;

StaticAssertDecl(sizeof(AliasKey) == 12, "a hash key must have no padding");

typedef struct TidAlias
{
	AliasKey key;
	ItemPointerData other;
	bool is_outdated;
	bool has_same_key; /* of an outdated version: in all columns that KEY SHARE protects */
} TidAlias;

/* The pointers are into TopTransactionContext, and NULL until they are needed. */
static struct
{
	uint8 *generations; /* by group */
	HTAB *aliases;
	bool last_has_same_key;
	ItemPointerData *provisional; /* by number */
	Size provisional_capacity;
} current;

/* Valid while a REDO_CHANGE is served. */
static struct
{
	ItemPointerData tid; /* replaces the request's, which may have named an older version */
	StringInfoData versions;
} repeated;

void branch_failover_forget(void)
{
	memset(&current, 0, sizeof(current));
}

pg_noreturn static void raise_lost(const char *reason)
{
	ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
					errmsg("could not serialize access because a replica of data group %u was lost",
						   branch_request.group),
					errdetail("The transaction could not continue on another replica, because %s.",
							  reason),
					errhint("Retry the transaction.")));
}

/* ---- tuple IDs ---- */

static int offset_shift(void)
{
	return current.generations == NULL
			   ? 0
			   : current.generations[branch_request.group] * (int) MaxHeapTuplesPerPage;
}

static bool is_repeating(void)
{
	return branch_request.service == REMOTE_SERVICE_FAILOVER;
}

static const TidAlias *find_alias(Oid relid, const ItemPointerData *tid, bool is_local)
{
	return hash_search(current.aliases, &(AliasKey){relid, *tid, is_local}, HASH_FIND, NULL);
}

static void add_alias(Oid relid, const ItemPointerData *old, const ItemPointerData *local,
					  bool is_outdated, bool has_same_key)
{
	TidAlias alias = {{relid, *old, false}, *local, is_outdated, has_same_key};

	*(TidAlias *) hash_search(current.aliases, &alias.key, HASH_ENTER, NULL) = alias;
	if (is_outdated)
		return;
	alias = (TidAlias){{relid, *local, true}, *old};
	*(TidAlias *) hash_search(current.aliases, &alias.key, HASH_ENTER, NULL) = alias;
}

bool branch_failover_has_happened(void)
{
	return offset_shift() > 0;
}

void branch_failover_name_version(uint32 number, const ItemPointerData *tid)
{
	if (number >= current.provisional_capacity)
	{
		Size capacity = 2 * (Size) number + 16;
		ItemPointerData *grown = MemoryContextAllocExtended(
			TopTransactionContext, capacity * sizeof(*tid), MCXT_ALLOC_HUGE | MCXT_ALLOC_ZERO);

		if (current.provisional != NULL)
		{
			memcpy(grown, current.provisional, current.provisional_capacity * sizeof(*tid));
			pfree(current.provisional);
		}
		current.provisional = grown;
		current.provisional_capacity = capacity;
	}
	current.provisional[number] = *tid;
}

ItemPointerData branch_failover_get_tid(StringInfo request, Relation rel, bool *is_outdated)
{
	ItemPointerData tid = protocol_get_tid(request);
	int shift = offset_shift();
	const TidAlias *alias;

	if (is_outdated != NULL)
		*is_outdated = false;
	if (protocol_tid_is_provisional(&tid) &&
		ItemPointerGetBlockNumber(&tid) < current.provisional_capacity)
		return current.provisional[ItemPointerGetBlockNumber(&tid)];
	if (shift == 0 || !ItemPointerIsValid(&tid))
		return tid;
	if (is_repeating() && ItemPointerIsValid(&repeated.tid))
		tid = repeated.tid;
	if (tid.ip_posid > shift)
	{
		tid.ip_posid -= shift;
		return tid;
	}
	alias = find_alias(RelationGetRelid(rel), &tid, false);
	if (alias == NULL || (alias->is_outdated && is_outdated == NULL))
		raise_lost("a row version was not found there");
	if (is_outdated != NULL)
		*is_outdated = alias->is_outdated;
	current.last_has_same_key = alias->has_same_key;
	return alias->other;
}

bool branch_failover_key_is_intact(void)
{
	return is_repeating() && current.last_has_same_key;
}

bool branch_failover_last_key_is_intact(void)
{
	return current.last_has_same_key;
}

void branch_failover_put_tid(StringInfo reply, Oid relid, const ItemPointerData *tid)
{
	ItemPointerData sent = *tid;

	/* Higher offsets have special meanings. */
	if (offset_shift() > 0 && ItemPointerIsValid(tid) && tid->ip_posid <= MaxHeapTuplesPerPage)
	{
		const TidAlias *alias = find_alias(relid, tid, true);

		/* The lost branch may have reused the ID of a speculative insertion that it had undone. */
		if (alias != NULL &&
			ItemPointerEquals((ItemPointer) &find_alias(relid, &alias->other, false)->other, &sent))
			sent = alias->other;
		else
			sent.ip_posid += offset_shift();
	}
	protocol_put_tid(reply, &sent);
}

static bool is_deferrable(Oid index_oid)
{
	Relation index = index_open(index_oid, AccessShareLock);
	bool result = !index->rd_index->indimmediate;

	index_close(index, AccessShareLock);
	return result;
}

void branch_failover_note_version(const TupleTableSlot *slot, const List *conflicts)
{
	ItemPointerData old;
	ListCell *cell;

	if (!is_repeating() || repeated.versions.cursor == repeated.versions.len)
		return;
	/* The transaction itself may violate a deferrable constraint for a while. */
	foreach (cell, conflicts)
		if (!is_deferrable(lfirst_oid(cell)))
			branch_failover_note_conflict();
	old = protocol_get_tid(&repeated.versions);
	add_alias(slot->tts_tableOid, &old, &slot->tts_tid, false, true);
}

void branch_failover_note_conflict(void)
{
	if (is_repeating())
		raise_lost("another transaction has changed one of its rows");
}

void branch_failover_check_range(void)
{
	if (offset_shift() > 0)
		raise_lost("its rows have other tuple IDs");
}

/* ---- finding rows ---- */

static TupleTableSlot *get_row(StringInfo request, Relation rel)
{
	TupleTableSlot *row =
		MakeSingleTupleTableSlot(CreateTupleDescCopy(RelationGetDescr(rel)), &TTSOpsVirtual);
	RowCodec codec = row_codec_begin(rel);

	row_codec_get(&codec, request, row->tts_values, row->tts_isnull);
	row_codec_end(&codec);
	return ExecStoreVirtualTuple(row);
}

/* `columns` is a bitmap of the relation cache, or NULL for all columns. */
static bool have_same_values(TupleTableSlot *stored, const TupleTableSlot *row,
							 const Bitmapset *columns)
{
	slot_getallattrs(stored);
	for (int i = 0; i < row->tts_tupleDescriptor->natts; i++)
	{
		Form_pg_attribute column = TupleDescAttr(row->tts_tupleDescriptor, i);

		if (columns != NULL && !bms_is_member(i + 1 - FirstLowInvalidHeapAttributeNumber, columns))
			continue;
		if (column->attisdropped || (stored->tts_isnull[i] && row->tts_isnull[i]))
			continue;
		if (stored->tts_isnull[i] || row->tts_isnull[i] ||
			!datum_image_eq(stored->tts_values[i], row->tts_values[i], column->attbyval,
							column->attlen))
			return false;
	}
	return true;
}

static IndexScanDesc begin_key_scan(Relation rel, Relation index, const TupleTableSlot *row)
{
	int key_count = IndexRelationGetNumberOfKeyAttributes(index);
	IndexScanDesc scan = pg_index_beginscan(rel, index, SnapshotSelf, key_count);
	ScanKeyData keys[INDEX_MAX_KEYS];

	for (int i = 0; i < key_count; i++)
	{
		Oid type = index->rd_opcintype[i];
		Oid equal = get_opfamily_member(index->rd_opfamily[i], type, type, BTEqualStrategyNumber);

		ScanKeyEntryInitialize(&keys[i], 0, (AttrNumber) (i + 1), BTEqualStrategyNumber, InvalidOid,
							   index->rd_indcollation[i], get_opcode(equal),
							   row->tts_values[index->rd_index->indkey.values[i] - 1]);
	}
	index_rescan(scan, keys, key_count, NULL, 0);
	return scan;
}

static bool is_own_version(TupleTableSlot *stored)
{
	return TransactionIdIsCurrentTransactionId(
		HeapTupleHeaderGetRawXmin(ExecFetchSlotHeapTuple(stored, false, NULL)->t_data));
}

/*
 * Make `old` an alias of the newest version with the row's key, if there is one. A version of this
 * transaction is taken only if `may_be_own`, because a statement must not change its own result.
 */
static void adopt_row(Relation rel, const ItemPointerData *old, const TupleTableSlot *row,
					  bool may_be_own)
{
	const TidAlias *known = find_alias(RelationGetRelid(rel), old, false);
	Oid key = pg_primary_key(rel);
	Relation index;

	if ((known != NULL && !known->is_outdated) || !OidIsValid(key))
		return;
	index = index_open(key, AccessShareLock);
	index_aside_check_read(index);
	/* Other keys can match several rows. */
	if (index->rd_rel->relam == BTREE_AM_OID && index->rd_index->indimmediate)
	{
		TupleTableSlot *stored = table_slot_create(rel, NULL);
		IndexScanDesc scan = begin_key_scan(rel, index, row);

		if (index_getnext_slot(scan, ForwardScanDirection, stored) &&
			(may_be_own || !is_own_version(stored)))
			add_alias(RelationGetRelid(rel), old, &stored->tts_tid,
					  !have_same_values(stored, row, NULL),
					  have_same_values(stored, row,
									   RelationGetIndexAttrBitmap(rel, INDEX_ATTR_BITMAP_KEY)));
		index_endscan(scan);
		ExecDropSingleTupleTableSlot(stored);
	}
	index_close(index, NoLock);
}

/* ---- requests ---- */

static void begin_generation(uint8 generation)
{
	if (current.aliases == NULL)
		current.aliases = hash_table_create("nodedb aliases", 64, sizeof(AliasKey),
											sizeof(TidAlias), TopTransactionContext);
	if (current.generations == NULL)
		current.generations = MemoryContextAllocZero(TopTransactionContext, ENTRY_GROUPS_MAX + 1);
	current.generations[branch_request.group] = generation;
}

/*
 * Heap stores TOAST values under this process's command ID, which the changes of other groups may
 * have advanced. The command that has that ID could then not delete them.
 */
static void check_toast_values(Relation rel)
{
	Relation toast;

	if (!OidIsValid(rel->rd_rel->reltoastrelid) ||
		GetCurrentCommandId(false) == command_id_here(branch_request.command))
		return;
	toast = table_open(rel->rd_rel->reltoastrelid, AccessShareLock);
	if (CheckRelationLockedByMe(toast, RowExclusiveLock, false))
		raise_lost("it has changed large values");
	table_close(toast, AccessShareLock);
}

static void repeat_change(Relation rel, StringInfo request)
{
	StringInfoData reply;
	StorageOp op;
	int len;

	repeated.tid = protocol_get_tid(request);
	if (pq_getmsgbyte(request))
		adopt_row(rel, &repeated.tid, get_row(request, rel), true);
	len = (int) (pq_getmsgint(request, 4) * sizeof(ItemPointerData));
	repeated.versions = (StringInfoData){.data = (char *) pq_getmsgbytes(request, len), .len = len};
	op = (StorageOp) (request->data[request->cursor] & STORAGE_OP_MASK);
	initStringInfo(&reply);
	storage_serve(request, &reply);
	if (op != STORAGE_INSERT && op != STORAGE_CONFIRM && op != STORAGE_QUEUED && reply.len > 0 &&
		pq_getmsgbyte(&reply) != TM_Ok)
		branch_failover_note_conflict();
	check_toast_values(rel);
}

void branch_failover_serve(StringInfo request, StringInfo reply)
{
	RedoOp op = (RedoOp) pq_getmsgbyte(request);
	Relation rel;

	if (op == REDO_BEGIN)
	{
		begin_generation((uint8) pq_getmsgbyte(request));
		return;
	}
	if (offset_shift() == 0)
		elog(ERROR, "unexpected failover request %d to a branch", op);
	rel = storage_open_table(request, AccessShareLock);
	if (rel == NULL)
		return;
	if (op == REDO_CHANGE)
		repeat_change(rel, request);
	else
	{
		ItemPointerData old = protocol_get_tid(request);

		adopt_row(rel, &old, get_row(request, rel), false);
	}
	table_close(rel, NoLock);
}
