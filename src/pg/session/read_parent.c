/*
 * read_parent.c: lets a foreign key check share its round trip with the rest of its statement.
 *
 * The check locks the row that it finds. The lock's index covers every commit that has deleted the
 * row or changed its key, and heap then reports that the row is gone. Other changes do not matter
 * to the check. But locks can be lost, so the check still needs a ReadIndex round. That round starts
 * with the INSERT, and runs while the statement waits for nextval() and its locks. The check waits
 * for it last. If the row is stale, the applier then needs its lock, and the error is 40001.
 *
 * Invariants:
 * 1. Finding no row proves nothing. The check then waits and runs again (read.c).
 * 2. The check does not count as a wait, so the statement's other queries take their own round.
 * 3. The parent is not a partition. Locking a row that has moved to another one raises 40001.
 * 4. No savepoint can undo the lock and leave the check's result uncertified.
 * 5. The check finds the row by its identity, which names the lock. Another unique value may have
 *    moved to a different row, and the check would wait for the wrong one and lock it.
 * 6. No check passes before this node has applied what a read of that client message would see.
 */
#include "read_internal.h"

#include "foreign_key_query.h"

#include "capture/row.h"
#include "capture/writeset_internal.h"
#include "locks/owner.h"
#include "shmem.h"
#include "state/replica/replicas.h"

#include "access/xact.h"
#include "storage/proc.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/rel.h"

static const QueryDesc *early_check; /* from its start until it runs */

typedef struct ParentRound
{
	NdGroupId group;
	ReadIndexRequest request; /* its number is 0 if it was not requested in advance */
	bool is_applied;
} ParentRound;

/* The rounds of one client message, in TopTransactionContext. */
static List *rounds;
static LocalTransactionId rounds_lxid;
static TimestampTz rounds_message;

static bool may_check_early(void)
{
	return nodedb_read_consistency >= READ_STRONG && nodedb_read_consistency != READ_FENCED &&
		   !IsolationUsesXactSnapshot() && !IsSubTransaction() &&
		   lock_owner_policy() == LOCK_POLICY_WAIT;
}

/* A wrong guess costs only time, because read_wait() decides for a round that was not requested. */
static bool needs_round(NdGroupId group)
{
	const ReadGroups one = {.some = bms_make_singleton((int) group)};
	uint64 commit;
	bool leads = read_index_leads(group, &commit) != 0;
	bool needs = !read_has_waited(&one) && (nodedb_read_consistency == READ_STRONG
												? !(leads && read_rounds_cover(&one))
												: nodedb_read_consistency == READ_LEASED && !leads);

	bms_free(one.some);
	return needs;
}

static ParentRound *find_or_start_round(NdGroupId group)
{
	MemoryContext caller;
	ParentRound *round;
	ListCell *cell;

	if (rounds_lxid != pg_lxid(MyProc))
		rounds = NIL;
	if (rounds_message != GetCurrentStatementStartTimestamp())
	{
		list_free_deep(rounds);
		rounds = NIL;
	}
	rounds_lxid = pg_lxid(MyProc);
	rounds_message = GetCurrentStatementStartTimestamp();
	foreach (cell, rounds)
		if (((ParentRound *) lfirst(cell))->group == group)
			return lfirst(cell);
	caller = MemoryContextSwitchTo(TopTransactionContext);
	round = palloc0(sizeof(ParentRound));
	round->group = group;
	rounds = lappend(rounds, round);
	MemoryContextSwitchTo(caller);
	if (needs_round(group))
		read_index_ask(&round->request, group + 1, false, bms_make_singleton((int) group));
	return round;
}

void read_parent_ask_ahead(const QueryDesc *query)
{
	ListCell *cell;

	if (!may_check_early() || pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_RUNNING)
		return;
	foreach (cell, query->estate->es_opened_result_relations)
	{
		const TriggerDesc *all = lfirst_node(ResultRelInfo, cell)->ri_TrigDesc;

		for (int i = 0; all != NULL && i < all->numtriggers; i++)
		{
			const Trigger *trigger = &all->triggers[i];
			const RelationEntry *parent;

			if (trigger->tgfoid != F_RI_FKEY_CHECK_INS ||
				(trigger->tginitdeferred && IsTransactionBlock()) ||
				!nodedb_relid_is_distributed(trigger->tgconstrrelid))
				continue;
			parent = relation_entry(trigger->tgconstrrelid);
			if (!parent->is_reference && !replicas_group_is_remote(parent->group))
				(void) find_or_start_round(parent->group);
		}
	}
}

static NdGroupId parent_group(const QueryDesc *query)
{
	LockTupleMode mode;

	return writeset_group(row_locked_table(query->plannedstmt, &mode));
}

void read_parent_confirm(const QueryDesc *query)
{
	ParentRound *round = find_or_start_round(parent_group(query));

	if (round->is_applied || query->estate->es_processed == 0 ||
		read_bug == READ_BUG_NO_CONFIRMATION)
		return;
	if (round->request.number != 0)
		read_wait_asked(round->group, &round->request);
	else
		read_await_group(round->group);
	round->is_applied = true;
}

static bool is_covered_by_lock(const QueryDesc *query)
{
	LockTupleMode mode;
	Oid relid;
	StringInfoData key;

	if (foreign_key_query(query->plannedstmt, query->estate) != FOREIGN_KEY_PARENT ||
		!may_check_early())
		return false;
	relid = row_locked_table(query->plannedstmt, &mode);
	return OidIsValid(relid) && !get_rel_relispartition(relid) && row_key(query, relid, &key);
}

bool read_parent_is_early(const QueryDesc *query)
{
	if (!is_covered_by_lock(query))
		return false;
	(void) find_or_start_round(parent_group(query));
	early_check = query;
	return true;
}

bool read_parent_runs_early(const QueryDesc *query)
{
	if (early_check != query)
		return false;
	early_check = NULL; /* another query may reuse the address */
	return read_bug != READ_BUG_NO_RECHECK;
}
