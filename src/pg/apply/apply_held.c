/*
 * apply_held.c: remembers which rows the applier's transaction has locked, changed or inserted.
 *
 * Write sets often name a row several times: SELECT FOR UPDATE precedes an UPDATE, and foreign keys
 * lock rows that the transaction has just written. The transactions of a batch share hot rows too.
 * With this cache, the applier skips a lock that it already holds, and finds a row without its index.
 *
 * Skipping is safe because the earlier lock lasts until the same local commit, and conflicts with
 * everything that the skipped one would. See "Certification and local locks" in ARCHITECTURE.md.
 *
 * Invariants:
 * 1. An entry belongs to one opening of a table, and a table is open only within one transaction
 *    and between two schema changes.
 * 2. The transaction holds at least the entry's lock mode on the row with the entry's key. Keys are
 *    compared byte by byte, and an entry may be evicted at any time.
 * 3. An entry has the row's position only if its mode keeps other transactions from replacing that
 *    version. The version cannot be pruned then, but this transaction may have deleted it.
 */
#include "apply_internal.h"

#include "common/hashfn.h"

#define HELD_ROWS 512

static HeldRow held_rows[HELD_ROWS];
static uint64 openings = 0;

uint64 apply_held_new_opening(void)
{
	return ++openings;
}

void apply_held_find(const ApplyTable *table, const WireValue *tuple, HeldRow *row)
{
	const HeldRow *entry;

	row->opening = 0;
	row->key_len = 0;
	row->mode = HELD_NONE;
	ItemPointerSetInvalid(&row->tid);
	if (table->identity == NULL)
		return;
	for (int i = 0; i < table->n_keys; i++)
	{
		const WireValue *value = &tuple[table->key_columns[i]];

		if (value->form < VALUE_RAW || value->form == VALUE_COMPRESSED ||
			value->len + 1 > sizeof(row->key) - row->key_len)
			return;
		row->key[row->key_len++] = (uint8) value->len;
		memcpy(row->key + row->key_len, value->data, value->len);
		row->key_len += value->len;
	}
	row->opening = table->opening;
	row->position = (hash_bytes(row->key, row->key_len) + table->opening * 97) % HELD_ROWS;
	entry = &held_rows[row->position];
	if (entry->opening != row->opening || entry->key_len != row->key_len ||
		memcmp(entry->key, row->key, row->key_len) != 0)
		return;
	row->mode = entry->mode;
	row->tid = entry->tid;
}

void apply_held_remember(HeldRow *row, LockTupleMode mode, ItemPointer tid)
{
	if (row->opening == 0)
		return;
	row->mode = (int8) Max(row->mode, (int) mode);
	if (tid != NULL && row->mode >= LockTupleShare)
		row->tid = *tid;
	else
		ItemPointerSetInvalid(&row->tid);
	held_rows[row->position] = *row;
}

void apply_held_forget(const HeldRow *row)
{
	if (row->mode != HELD_NONE)
		held_rows[row->position].opening = 0;
}
