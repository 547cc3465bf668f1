/*
 * range_keys.c: describes a table's indexes, and lists the range keys of changes (range_keys.h).
 */
#include "range_keys.h"

#include "index_values.h"
#include "lost_index.h"
#include "old_values.h"
#include "readset.h"
#include "state/applier/index_notes.h"
#include "state/member/cluster_version.h"

#include "core/wire/range_modes.h"

#include "access/genam.h"
#include "access/sysattr.h"
#include "access/xact.h"
#include "catalog/pg_am_d.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "utils/hsearch.h"
#include "utils/memutils.h"

/* Of one transaction. These keys push older entries out of the certifier's window. */
#define WRITTEN_KEYS_MAX 2000

uint64 range_keys_child(uint64 parent, uint64 label)
{
	const uint64 words[] = {parent, label};

	return nd_checksum(words, sizeof(words), 0);
}

uint64 range_keys_prefix(uint64 prefix, RangeColumn *column, Datum value, bool is_null)
{
	const uint64 words[] = {column->id, is_null,
							is_null ? 0 : key_column_hash(&column->key, value)};

	return nd_checksum(words, sizeof(words), prefix);
}

/* ---- indexes, described at their first use by a SERIALIZABLE transaction ---- */

typedef struct DescribedTable
{
	const RelationInfo *info;
	bool has_lost_index;
	bool knows_indexes;
	List *indexes;
} DescribedTable;

static HTAB *described; /* an entry goes with the memory of its RelationInfo */

static uint64 column_id(const RelationInfo *info, const RangeColumn *column, Node *expression)
{
	uint64 id = range_keys_child(expression != NULL, column->order.nulls_are_low);
	Bitmapset *inputs = NULL;

	pull_varattnos(expression, 1, &inputs);
	for (int i = 0; i < info->n_columns; i++)
		if (info->columns[i].attnum == column->key.attnum ||
			bms_is_member(info->columns[i].attnum - FirstLowInvalidHeapAttributeNumber, inputs))
			id = range_keys_child(id, i);
	return id;
}

static RangeIndex *describe_index(Relation rel, const RelationInfo *info, Relation index,
								  uint64 seed)
{
	Form_pg_index form = index->rd_index;
	RangeIndex *result = palloc0(sizeof(RangeIndex) + form->indnkeyatts * sizeof(RangeColumn));
	/* Unlike the relcache's copies, these are not simplified, which depends on the session. */
	List *stored = index_notes_expressions(index);
	int expression_count = 0;

	result->oid = RelationGetRelid(index);
	result->seed = seed;
	pull_varattnos((Node *) stored, 1, &result->inputs);
	for (int i = 0; i < form->indnatts; i++)
		if (form->indkey.values[i] != 0)
			result->inputs = bms_add_member(result->inputs, form->indkey.values[i] -
																FirstLowInvalidHeapAttributeNumber);
	for (int i = 0; i < form->indnkeyatts && i == result->hashed_count; i++)
	{
		RangeColumn *column = &result->columns[result->column_count++];
		AttrNumber attnum = form->indkey.values[i];
		Node *expression = attnum == 0 ? list_nth(linitial(stored), expression_count++) : NULL;
		Oid type = attnum == 0 ? exprType(expression)
							   : TupleDescAttr(RelationGetDescr(rel), attnum - 1)->atttypid;

		column->key.attnum = attnum;
		column->order = range_code_order(index, i);
		column->id = column_id(info, column, expression);
		result->hashed_count += key_column_init(&column->key, index, i, type, info->cx);
	}
	return result;
}

static List *describe_indexes(Relation rel, const RelationInfo *info, uint64 seed)
{
	List *indexes = NIL;
	ListCell *cell;

	foreach (cell, RelationGetIndexList(rel))
	{
		Relation index = index_open(lfirst_oid(cell), AccessShareLock);
		bool is_common = index->rd_index->indisunique || readset_index_is_named(lfirst_oid(cell));

		if ((index->rd_rel->relam == BTREE_AM_OID || index->rd_rel->relam == HASH_AM_OID) &&
			(is_common || index->rd_index->indisready))
		{
			RangeIndex *result = describe_index(rel, info, index, seed);

			result->is_common = is_common;
			indexes = lappend(indexes, result);
		}
		index_close(index, AccessShareLock);
	}
	return indexes;
}

static void forget_table(void *info)
{
	(void) hash_search(described, &info, HASH_REMOVE, NULL);
}

static DescribedTable *describe_table(Relation rel, const RelationInfo *info)
{
	DescribedTable *table;
	MemoryContextCallback *callback;
	bool has_lost_index;

	if (described == NULL)
	{
		HASHCTL options = {.keysize = sizeof(RelationInfo *), .entrysize = sizeof(DescribedTable)};

		described = hash_create("nodedb range indexes", 16, &options, HASH_ELEM | HASH_BLOBS);
	}
	if ((table = hash_search(described, &info, HASH_FIND, NULL)) != NULL)
		return table;
	has_lost_index = lost_index_is_marked(RelationGetRelid(rel));
	callback = MemoryContextAlloc(info->cx, sizeof(MemoryContextCallback));
	*callback = (MemoryContextCallback){.func = forget_table, .arg = (void *) info};
	MemoryContextRegisterResetCallback(info->cx, callback);
	table = hash_search(described, &info, HASH_ENTER, NULL);
	*table = (DescribedTable){.info = info, .has_lost_index = has_lost_index};
	return table;
}

List *range_keys_indexes(Relation rel, const RelationEntry *entry, const RelationInfo *info)
{
	DescribedTable *table = describe_table(rel, info);

	if (!table->knows_indexes)
	{
		MemoryContext caller = MemoryContextSwitchTo(info->cx);

		table->indexes = describe_indexes(rel, info, nd_checksum("range", 5, entry->hash));
		table->knows_indexes = true;
		MemoryContextSwitchTo(caller);
	}
	return table->indexes;
}

/* ---- the running transaction's changes ---- */

typedef struct WrittenKey
{
	uint64 hash;
	uint64 group;
} WrittenKey;

/* The keys of a subtransaction stay after its rollback, which can only add conflicts. */
static struct
{
	uint64 serial;	  /* writeset_serial() of the transaction that the other fields describe */
	bool is_complete; /* invariant 1 */
	HTAB *keys;		  /* NULL until the first one */
} written;

static void add_key(NdGroupId group, uint64 hash)
{
	WrittenKey key = {hash, group};

	if (written.keys == NULL)
	{
		HASHCTL options = {
			.keysize = sizeof(key), .entrysize = sizeof(key), .hcxt = TopTransactionContext};

		written.keys =
			hash_create("nodedb range keys", 64, &options, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
	}
	(void) hash_search(written.keys, &key, HASH_ENTER, NULL);
	if (hash_get_num_entries(written.keys) > Min(WRITTEN_KEYS_MAX, nodedb_bulk_keys))
		written.is_complete = false;
}

static void add_digits(NdGroupId group, uint64 node, const RangeOrder *order, Datum value,
					   bool is_null)
{
	RangeCode code = {.len = 1, .digits = {RANGE_DIGIT_UNORDERED}};

	if (order->kind != RANGE_UNORDERED)
		code = range_code_of(order, value, is_null);
	for (int i = 0; i < code.len; i++)
	{
		node = range_keys_child(node, code.digits[i]);
		add_key(group, node);
	}
}

/* Returns false if the path ends at an expression because `computed` is NULL. */
static bool add_path(NdGroupId group, RangeIndex *index, const Datum *values, const bool *nulls,
					 const IndexValues *computed)
{
	uint64 prefix = index->seed;
	int expression_count = 0;

	for (int i = 0; i < index->column_count; i++)
	{
		RangeColumn *column = &index->columns[i];
		uint64 root = range_keys_child(prefix, column->id);
		int at = column->key.attnum - 1;
		Datum value;
		bool is_null;

		if (at < 0 && computed == NULL)
		{
			add_key(group, range_keys_child(root, RANGE_DIGIT_REMOVED));
			return false;
		}
		value = at < 0 ? computed->values[expression_count] : values[at];
		is_null = at < 0 ? computed->nulls[expression_count++] : nulls[at];
		add_key(group, root);
		add_digits(group, root, &column->order, value, is_null);
		if (i == index->hashed_count)
			return true;
		prefix = range_keys_prefix(prefix, column, value, is_null);
	}
	add_key(group, prefix);
	return true;
}

static const IndexValues *find_computed(const List *index_values, Oid index)
{
	ListCell *cell;

	foreach (cell, index_values)
		if (((IndexValues *) lfirst(cell))->index == index)
			return lfirst(cell);
	return NULL;
}

static void note_in_index(Relation rel, NdGroupId group, RangeIndex *index,
						  const RangeChange *change)
{
	const IndexValues *computed = find_computed(change->index_values, index->oid);
	TupleTableSlot *row = change->row;

	if (change->old_values != NULL && row != NULL &&
		!old_values_differ(rel, index->inputs, change->old_values, change->old_nulls,
						   row->tts_values, row->tts_isnull))
		return;
	if (change->old_values != NULL)
		(void) add_path(group, index, change->old_values, change->old_nulls, NULL);
	if (row != NULL && (computed == NULL || computed->has_entry) &&
		!add_path(group, index, row->tts_values, row->tts_isnull, computed))
		written.is_complete = false;
}

void range_keys_note(Relation rel, const RelationEntry *entry, const RelationInfo *info,
					 const RangeChange *change)
{
	ListCell *cell;

	if (describe_table(rel, info)->has_lost_index)
		writeset_values_begin(entry->relid);
	if (written.serial != writeset_serial())
	{
		written.serial = writeset_serial();
		written.is_complete = IsolationIsSerializable() && cluster_runs_0_7();
		written.keys = NULL;
	}
	if (!written.is_complete)
		return;
	foreach (cell, range_keys_indexes(rel, entry, info))
		note_in_index(rel, entry->group, lfirst(cell), change);
}

TxnPart range_keys_add(const TxnPart *part)
{
	TxnPart result = *part;
	HASH_SEQ_STATUS scan;
	WrittenKey *key;
	Size capacity = part->n_keys;

	if (written.serial != writeset_serial() || !written.is_complete || writeset_has_utility() ||
		writeset_has_emptied())
		return result;
	if (written.keys != NULL)
		capacity += hash_get_num_entries(written.keys);
	result.keys = MemoryContextAllocHuge(CurrentMemoryContext, capacity * sizeof(EntryKey));
	for (uint32 i = 0; i < part->n_keys; i++)
	{
		result.keys[i] = part->keys[i];
		if (result.keys[i].mode == KEY_REL_ROW_EXCLUSIVE)
			result.keys[i].mode = KEY_RANGED_ROW_EXCLUSIVE;
	}
	if (written.keys == NULL)
		return result;
	hash_seq_init(&scan, written.keys);
	while ((key = hash_seq_search(&scan)) != NULL)
		if (key->group == part->group || parts_groups() == 1)
			result.keys[result.n_keys++] = (EntryKey){key->hash, KEY_REL_ROW_EXCLUSIVE};
	return result;
}
