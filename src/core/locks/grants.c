/*
 * grants.c: the leader's side of table grants.
 *
 * A grant lets one node lock rows of a table in one mode without asking. A node gets it when no
 * other node has lately asked for a conflicting mode, or when one statement asks for many locks.
 *
 * Invariants:
 * 1. Two nodes never have grants for conflicting modes of one table.
 * 2. The grant's filter has every key that another node holds or wants in a conflicting mode, and
 *    every later request of that kind recalls the grant. So a later filter is a subset, and
 *    deadlock detection learns of all holders that a request waits for.
 * 3. A request waits only for grants that are older than it, so new grants cannot starve it.
 * 4. For locks with LOCKS_REMOTE, the other owners on the same node count as another node.
 */
#include <string.h>

#include "locks_internal.h"

#define STREAK_MIN 4 /* with a load balancer and few clients, grants would only move around */
#define FILTER_KEYS_MAX 32768 /* with more keys the filter is nearly full anyway */

static uint8_t conflicting_modes(uint8_t mode)
{
	uint8_t mask = 0;

	for (uint8_t other = 0; other < LOCKS_ROW_MODES; other++)
		mask |= (uint8_t) (locks_modes_conflict(mode, other) << other);
	return mask;
}

static LockServer *server_of(const Hold *hold)
{
	return hold->use->session->server;
}

/* Whether other owners could take locks under this grant that do not order them with the hold. */
static bool is_foreign_grant(const TableUse *use, int mode, const Hold *hold)
{
	return use != hold->use ||
		   use->grantee[mode] != (locks__is_remote(hold) ? hold->owner->by_id.key : 0);
}

static bool competes_with(const TableUse *use, const Hold *hold)
{
	return use != hold->use || locks__is_remote(hold);
}

uint64_t locks__grant_index(const LockServer *server, uint64_t table)
{
	return locks__max(server->floor_index,
					  server->any_key_index[locks__mix(table) % LOCKS_TABLE_BUCKETS]);
}

void locks__grant_note_request(const Hold *hold)
{
	uint8_t mode = hold->spec.mode;
	uint8_t conflicts = conflicting_modes(mode);

	hold->use->asked_tick[mode] = server_of(hold)->locks->tick;
	hold->use->streak[mode] += hold->use->streak[mode] < STREAK_MIN;
	LOCKS_EACH (at, &hold->use->table->uses)
	{
		TableUse *use = LOCKS_ITEM(at, TableUse, in_table);

		for (int other = 0; competes_with(use, hold) && other < LOCKS_ROW_MODES; other++)
			if (conflicts & 1 << other)
				use->streak[other] = 0;
	}
}

void locks__grant_recall(Hold *hold)
{
	uint8_t conflicts = conflicting_modes(hold->spec.mode);

	hold->grant_serial = server_of(hold)->grant_serial;
	LOCKS_EACH (at, &hold->use->table->uses)
	{
		TableUse *use = LOCKS_ITEM(at, TableUse, in_table);
		uint8_t modes = use->granted & conflicts & ~use->recalled;

		for (uint8_t mode = 0; mode < LOCKS_ROW_MODES; mode++)
		{
			if ((modes & 1 << mode) == 0 || !is_foreign_grant(use, mode, hold))
				continue;
			use->recalled |= 1 << mode;
			locks__put(
				server_of(hold)->locks, &use->session->channel,
				&(LockRecord){.op = OP_RECALL, .spec = {.table = hold->spec.table, .mode = mode}});
		}
	}
}

static bool has_conflicting_grant(const Hold *hold, uint64_t serial_max)
{
	uint8_t conflicts = conflicting_modes(hold->spec.mode);

	LOCKS_EACH (at, &hold->use->table->uses)
	{
		const TableUse *use = LOCKS_ITEM(at, TableUse, in_table);

		for (int mode = 0; mode < LOCKS_ROW_MODES; mode++)
			if ((use->granted & conflicts & 1 << mode) && use->grant_serial[mode] <= serial_max &&
				is_foreign_grant(use, mode, hold))
				return true;
	}
	return false;
}

bool locks__grant_awaited(const Hold *hold)
{
	return has_conflicting_grant(hold, hold->grant_serial) && !MUTANT(LOCKS_RECALL_NOT_AWAITED);
}

bool locks__grant_conflicts(const Hold *hold)
{
	return has_conflicting_grant(hold, UINT64_MAX);
}

void locks__grant_returned(LockSession *session, const LockRecord *record)
{
	TableUse *use = locks__table_use(session, record->spec.table, false);
	uint8_t bit = (uint8_t) (1 << record->spec.mode);

	if (use == NULL || (use->granted & bit) == 0)
		return;
	use->granted &= ~bit;
	use->recalled &= ~bit;
	use->streak[record->spec.mode] = 0;
	session->grant_count--;
	if (!MUTANT(LOCKS_RETURN_WITHOUT_INDEX))
		locks__table_note_index(session->server, record->spec.table, record->value);
	locks__table_serve(session->server, use->table);
}

/* ---- filters ---- */

/* Returns the new number of keys, or more than FILTER_KEYS_MAX if the filter must have them all. */
static uint32_t add_keys(const Hold *hold, const LockList *holds, uint32_t count)
{
	/* A grant that several owners share must not cover even this owner's keys. */
	bool is_private = (hold->spec.flags & LOCKS_ALL_ROWS) != 0 ||
					  locks_grantee(&hold->spec, hold->owner->by_id.key) != LOCKS_ANY_REMOTE_OWNER;

	LOCKS_EACH (at, holds)
	{
		const Hold *other = LOCKS_ITEM(at, Hold, in_table);

		server_of(hold)->locks->step_count++;
		if (!competes_with(other->use, hold) || (is_private && other->owner == hold->owner) ||
			!locks_modes_conflict(other->spec.mode, hold->spec.mode))
			continue;
		if ((other->spec.flags & LOCKS_ALL_ROWS) || ++count > FILTER_KEYS_MAX)
			return FILTER_KEYS_MAX + 1;
		locks__filter_add(&server_of(hold)->locks->filter, other->spec.key);
	}
	return count;
}

uint32_t locks__grant_filter(const Hold *hold, bool with_waiters, NdBuf *out)
{
	LockFilter *filter = &server_of(hold)->locks->filter;
	uint32_t count = 0;

	memset(filter, 0, sizeof(*filter));
	LOCKS_EACH (at, &hold->use->table->uses)
	{
		const TableUse *use = LOCKS_ITEM(at, TableUse, in_table);

		for (uint8_t mode = 0; competes_with(use, hold) && mode < LOCKS_ROW_MODES; mode++)
			if (locks_modes_conflict(mode, hold->spec.mode) && !MUTANT(LOCKS_FILTER_OMITS_HOLDERS))
				count = add_keys(hold, &use->held[mode], count);
	}
	if (with_waiters)
		count = add_keys(hold, &hold->use->table->waiting, count);
	if (count > FILTER_KEYS_MAX)
		memset(filter, 0xff, sizeof(*filter));
	nd_buf_reset(out);
	locks__filter_encode(filter, out);
	return count;
}

/* ---- offers ---- */

static bool others_are_quiet(const Hold *hold)
{
	const Locks *locks = server_of(hold)->locks;
	uint8_t conflicts = conflicting_modes(hold->spec.mode);

	LOCKS_EACH (at, &hold->use->table->uses)
	{
		const TableUse *use = LOCKS_ITEM(at, TableUse, in_table);

		for (int mode = 0; competes_with(use, hold) && mode < LOCKS_ROW_MODES; mode++)
			if ((conflicts & 1 << mode) && use->asked_tick[mode] != 0 &&
				locks->tick - use->asked_tick[mode] < locks->config.quiet_ticks)
				return false;
	}
	return true;
}

void locks__grant_offer(const Hold *hold)
{
	LockServer *server = server_of(hold);
	TableUse *use = hold->use;
	NdBuf *filter = &server->locks->scratch;
	uint8_t mode = hold->spec.mode;
	uint8_t bit = (uint8_t) (1 << mode);
	bool stands = (use->granted & bit) != 0;
	LockOwnerId grantee = locks_grantee(&hold->spec, hold->owner->by_id.key);
	uint32_t count;

	if ((use->recalled & bit) ||
		(stands && ((use->filtered & bit) == 0 || use->grantee[mode] != grantee)))
		return;
	if (((hold->spec.flags & LOCKS_BATCH) == 0 || stands) &&
		(use->streak[mode] < STREAK_MIN || !others_are_quiet(hold)))
		return;
	if (locks__grant_conflicts(hold))
		return;
	/* A filter is expensive to build if other nodes hold many locks. */
	if (use->offer_tick == server->locks->tick)
		return;
	use->streak[mode] = 0;
	count = locks__grant_filter(hold, true, filter);
	if (count > FILTER_KEYS_MAX / 32)
		use->offer_tick = server->locks->tick;
	if (count > FILTER_KEYS_MAX || filter->failed)
		return;
	use->session->grant_count += !stands;
	if (!stands)
		use->grant_serial[mode] = ++server->grant_serial;
	use->granted |= bit;
	use->grantee[mode] = grantee;
	use->filtered = (uint8_t) (count > 0 ? use->filtered | bit : use->filtered & ~bit);
	locks__put_with_index(use->session,
						  &(LockRecord){.op = grantee == 0 ? OP_GRANT : OP_GRANT_REMOTE,
										.owner = grantee,
										.result = stands,
										.spec = {.table = hold->spec.table, .mode = mode},
										.value = locks__grant_index(server, hold->spec.table),
										.bytes = filter->data,
										.len = (uint32_t) filter->len});
}
