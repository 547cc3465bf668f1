/*
 * reference.c: the session's steps for foreign keys to reference tables (reference.h).
 */
#include "reference.h"

#include "commit_internal.h"
#include "foreign_key_query.h"
#include "read_internal.h"

#include "capture/parts.h"
#include "capture/writeset_internal.h"
#include "placement.h"
#include "scale/remote/remote.h"
#include "state/worker/background.h"
#include "wait.h"

#include "miscadmin.h"
#include "parser/parsetree.h"
#include "utils/timestamp.h"

#define RETRY_MS 10

/* Valid while the write set has this epoch and the transaction this ID. */
static struct
{
	uint64 epoch;
	uint64 owner;
	uint32 key_count[ENTRY_GROUPS_MAX + 1]; /* the keys before this one are reserved in the group */
} reserved;

static uint64 relying_serial; /* the write set whose foreign key queries relied on reservations */

/* ---- children ---- */

Oid reference_checked_table(const QueryDesc *query)
{
	const PlannedStmt *plan = query->plannedstmt;
	const RangeTblEntry *table;

	/* A reference table can also be a child. */
	if (foreign_key_query(plan, query->estate) != FOREIGN_KEY_PARENT ||
		list_length(plan->rtable) != 1 || parts_groups() == 1)
		return InvalidOid;
	table = rt_fetch(1, plan->rtable);
	if (!nodedb_relid_is_distributed(table->relid) || !relation_entry(table->relid)->is_reference)
		return InvalidOid;
	return table->relid;
}

uint64 reference_take_base(NdGroupId group)
{
	StringInfoData nothing;
	uint64 index;
	uint64 base;

	if (writeset_reference_lock_count() == 0)
		return remote_base(group);
	/* A base that lacks a change that the checks have seen would conflict with that change. */
	index = commit_base(PLACEMENT_DEFAULT);
	if (remote_default_group_index(group) < index)
	{
		remote_require(PLACEMENT_DEFAULT, index);
		initStringInfo(&nothing);
		(void) remote_call(group, REMOTE_SERVICE_NONE, &nothing, false);
	}
	base = remote_base(group);
	/* Invariant 3. If a change has removed a parent, the applier ends this transaction. */
	wait_watermark(PLACEMENT_DEFAULT, remote_default_group_index(group), nodedb_commit_timeout);
	return base;
}

/* ---- changes ---- */

static void reserve_keys(NdGroupId group, EntryKey *keys, uint32 count)
{
	TimestampTz began = GetCurrentTimestamp();

	/* A transaction that already has a reservation in the group is refused instead of queued. */
	while (!session_reserve(group, keys, count, true))
	{
		if (TimestampDifferenceExceeds(began, GetCurrentTimestamp(), nodedb_commit_timeout))
			ereport(ERROR,
					(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
					 errmsg("could not reserve the changed rows of a reference table within %d ms",
							nodedb_commit_timeout),
					 errdetail("Another transaction is using the rows in data group %u.", group),
					 errhint("Retry the transaction.")));
		background_sleep(RETRY_MS);
		session_check_doomed();
	}
}

static bool is_shared_placement_key(const WriteKey *key)
{
	return key->mode == KEY_REL_ACCESS_SHARE && parts_is_placement_key(key->hash);
}

/* Reserve the keys that the transaction has taken since the last call for this group. */
static void reserve_in_group(NdGroupId group, bool with_placement_key)
{
	uint32 taken_count;
	const WriteKey *taken = writeset_taken(&taken_count);
	EntryKey *keys;
	uint32 count = 0;

	if (reserved.epoch != writeset_epoch() || reserved.owner != commit_reserving())
		memset(&reserved, 0, sizeof(reserved));
	keys = palloc_extended((taken_count - reserved.key_count[group] + 1) * sizeof(EntryKey),
						   MCXT_ALLOC_HUGE);
	for (uint32 i = reserved.key_count[group]; i < taken_count; i++)
		if ((writeset_key_changes_reference(&taken[i]) && writeset_key_counts(&taken[i])) ||
			(with_placement_key && is_shared_placement_key(&taken[i])))
			keys[count++] = (EntryKey){.hash = taken[i].hash, .mode = taken[i].mode};
	if (count > 0)
		reserve_keys(group, keys, count);
	pfree(keys);
	reserved.epoch = writeset_epoch();
	reserved.owner = commit_reserving();
	reserved.key_count[group] = taken_count;
}

void reference_before_query(QueryDesc *query)
{
	ReadGroups groups;

	if (!writeset_may_change_reference() || !InNoForceRLSOperation() ||
		query->dest->mydest != DestSPI || parts_groups() == 1 || !read_plan_groups(query, &groups))
		return;
	for (NdGroupId group = PLACEMENT_DEFAULT; group <= parts_groups(); group++)
		if (read_groups_have(&groups, group))
			reserve_in_group(group, false);
	relying_serial = writeset_serial();
	/* In REPEATABLE READ, only the queries that have a crosscheck look for newer rows. */
	if (!IsolationUsesXactSnapshot() || query->crosscheck_snapshot != InvalidSnapshot)
		read_replace_snapshot(query, NULL);
}

/* This makes each base cover the children that the change has waited for. */
void reference_before_commit(void)
{
	if (!writeset_may_change_reference() || parts_groups() == 1)
		return;
	/* A group that this node does not know yet can have received its first table. */
	parts_add_placement_key(KEY_REL_ACCESS_SHARE);
	for (NdGroupId group = PLACEMENT_DEFAULT; group <= parts_groups(); group++)
		reserve_in_group(group, group == PLACEMENT_DEFAULT);
}

bool reference_needs_reservations(void)
{
	return relying_serial == writeset_serial();
}
