/*
 * removals.c: announces bulk removals of unique values, and waits for them (removals.h).
 *
 * An insertion of a new value must not wait, and B-tree finds a duplicate with a page locked. So the
 * insertion has to look for the value beforehand, which is too slow to do always. The remover
 * therefore tells all nodes, with a table lock that has no note and conflicts with nothing.
 * A node of release 0.6 acknowledges and ignores such a lock.
 *
 * Invariants:
 * 1. A transaction that has announced a table also has a lock on all its rows, on which others wait.
 * 2. An announcement still counts for the statements that began before it ended. Their node may not
 *    have applied the commit yet, and the wait takes care of that.
 */
#include "removals.h"

#include "acquire.h"

#include "capture/writeset_internal.h"

static LockSpec announcement_of(uint64 table)
{
	return (LockSpec){.table = ~table, .mode = KEY_REL_SHARE};
}

static LockWanted any_row_of(Oid relid, uint8 mode, uint8 flags)
{
	const RelationEntry *entry = relation_entry(relid);

	return (LockWanted){.group = entry->group,
						.spec = {.table = entry->hash, .key = 1, .mode = mode, .flags = flags}};
}

void removals_announce(Relation rel)
{
	LockWanted rows;
	LockSpec announcement;

	if (!lock_acquire_skips_values())
		return;
	rows = any_row_of(RelationGetRelid(rel), KEY_ROW_NO_KEY_UPDATE, 0);
	announcement = announcement_of(rows.spec.table);
	if (!lock_owner_has(&announcement))
		lock_acquire_announced(&rows, &announcement);
}

static bool is_in_force(const LockSpec *announcement)
{
	TimestampTz end = (TimestampTz) pg_atomic_read_u64(lock_shared_removal(announcement->table));

	return end >= Max(GetCurrentStatementStartTimestamp(), GetCurrentTransactionStartTimestamp()) &&
		   lock_owner_policy() == LOCK_POLICY_WAIT;
}

bool removals_are_announced(uint64 table)
{
	LockSpec announcement = announcement_of(table);

	return is_in_force(&announcement) && !lock_owner_has(&announcement);
}

void removals_await(Relation rel)
{
	LockWanted row = any_row_of(RelationGetRelid(rel), KEY_ROW_SHARE, 0);

	lock_acquire_briefly(&row);
}

bool removals_await_in_shard(Oid shard)
{
	LockWanted row = any_row_of(shard, KEY_ROW_SHARE, LOCKS_REMOTE);
	LockSpec announcement = announcement_of(row.spec.table);

	if (!is_in_force(&announcement))
		return false;
	lock_acquire_briefly(&row);
	return true;
}
