/*
 * commit_tables.c: keeps a transaction from failing on the certification key of a whole table.
 *
 * A transaction with very many rows, or one on a table with an exclusion constraint, is certified
 * by its table's key in EXCLUSIVE mode. That conflicts with every writer of the table whose commit
 * this node has not applied yet, although row locks have kept them apart. Such a transaction, and
 * one that meets a reservation, reserves its tables and is proposed again. A schema change cannot be
 * proposed again, so one that places a table reserves the placement key beforehand.
 *
 * Invariant: this is as safe as a first proposal. The new base covers only entries that this node
 * has applied while the transaction held its locks, and the applier ends it on a conflict.
 */
#include "commit_internal.h"

#include "capture/parts.h"
#include "capture/writeset.h"
#include "locks/owner.h"
#include "state/member/cluster_version.h"

#include "miscadmin.h"
#include "storage/proc.h"

static bool refused;
static uint64 contested_key; /* another transaction can have reserved a row */

static bool is_table_key(const EntryKey *key)
{
	return key->mode >= KEY_REL_ACCESS_SHARE;
}

static bool has_key(const EntryKey *keys, uint32 count, uint64 hash, bool table_keys_too)
{
	for (uint32 i = 0; i < count; i++)
		if (keys[i].hash == hash && (table_keys_too || !is_table_key(&keys[i])))
			return true;
	return false;
}

bool commit_tables_refused(const TxnPart *parts, uint32 n, const Verdict *verdict)
{
	/* A worker with a lock_timeout (worker_list.h) does not wait, and tries again later. */
	if (AmBackgroundWorkerProcess() && LockTimeout > 0)
		return false;
	if (lock_owner_policy() != LOCK_POLICY_WAIT ||
		(verdict->kind != VERDICT_ABORT_RESERVED && verdict->kind != VERDICT_ABORT_CONFLICT))
		return false;
	for (uint32 i = 0; i < n && verdict->kind == VERDICT_ABORT_CONFLICT; i++)
		if (has_key(parts[i].keys, parts[i].n_keys, verdict->key, false) ||
			has_key(parts[i].reads, parts[i].n_reads, verdict->key, true))
			return false;
	contested_key = verdict->key;
	refused = true;
	return true;
}

static bool excludes_writers(const TxnPart *parts, uint32 n)
{
	for (uint32 i = 0; i < n; i++)
		for (uint32 k = 0; k < parts[i].n_keys; k++)
			if (parts[i].keys[k].mode >= KEY_REL_EXCLUSIVE)
				return true;
	return false;
}

/* If the reservation is not granted, the proposal is made without it. */
static void reserve_part(const TxnPart *part)
{
	EntryKey *keys = palloc((part->n_keys + 1) * sizeof(EntryKey));
	uint32 count = 0;

	for (uint32 i = 0; i < part->n_keys; i++)
		if (is_table_key(&part->keys[i]) || part->keys[i].hash == contested_key)
			keys[count++] = part->keys[i];
	if (count > 0)
		(void) session_reserve(part->group, keys, count, true);
	pfree(keys);
}

/*
 * Transactions with LOCK TABLE or a change of a reference table hold this key in shared mode while
 * they commit. The reservation blocks them, so it must follow the preparation, which can be long.
 */
static void reserve_placement_key(const TxnPart *part)
{
	EntryKey *keys = palloc((part->n_keys + 1) * sizeof(EntryKey));
	uint32 count = 0;

	for (uint32 i = 0; i < part->n_keys; i++)
		if (part->keys[i].mode == KEY_REL_ACCESS_EXCLUSIVE &&
			parts_is_placement_key(part->keys[i].hash))
			keys[count++] = part->keys[i];
	if (count > 0)
		(void) commit_reserve(part->group, keys, count,
							  cluster_runs_0_7() ? RESERVE_WAIT : RESERVE_WAIT_UNLESS_OWNER);
	pfree(keys);
}

void commit_reserve_tables(const TxnPart *parts, uint32 n, bool large)
{
	bool expects_refusal = large && lock_owner_policy() == LOCK_POLICY_WAIT &&
						   commit_reserving() == 0 && excludes_writers(parts, n);

	if (n > 1 && writeset_has_utility())
		reserve_placement_key(&parts[0]);
	for (uint32 i = 0; (refused || expects_refusal) && i < n; i++)
		reserve_part(&parts[i]);
}

void commit_tables_forget(void)
{
	refused = false;
	contested_key = 0;
}
