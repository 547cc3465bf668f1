/*
 * trust_keys.c: keeps a replayed command from validating foreign keys.
 *
 * The origin has validated the key. This node may lack one of the two tables, or have emptied it
 * because its rows are shipped. trust.c removes the validations that a command asks for. PostgreSQL starts others by itself, when a column changes
 * its type and when a partition is attached or detached. It has no hook for them, but each of its
 * three queries can be told from those of a user's function:
 *
 * 1. The search for referencing rows without a match follows a privilege test on both tables that
 *    raises no error. Only RI_Initial_Check() asks for such a test. The answer is no rows.
 * 2. If that test fails, each row's match is looked up under SECURITY_NOFORCE_RLS. Only the code for
 *    foreign keys sets that flag, and a replay fires no triggers. The answer is one row.
 * 3. The search for rows that reference a partition is the only query of DETACH PARTITION. The
 *    answer is no rows.
 */
#include "trust_keys.h"

#include "branches.h"

#include "hooks.h"
#include "state/replica/replicas.h"
#include "util/permission_hook.h"
#include "util/process_mode.h"

#include "commands/extension.h"
#include "miscadmin.h"

/* The innermost command that is being replayed. */
typedef struct Replay
{
	bool detaches;
	Oid tested[2]; /* the tables of a validation whose query is about to run, or InvalidOid */
} Replay;

static Replay *current;

static bool note_privilege_test(PG_CHECK_PERMISSIONS_PARAMETERS)
{
	FormData_pg_class form;
	ListCell *cell;

	if (raises || list_length(range_table) != lengthof(current->tested))
		return true;
	/* With row security PostgreSQL may still decide against the query, so decide that here. */
	foreach (cell, range_table)
		if (!nodedb_pg_class(lfirst_node(RangeTblEntry, cell)->relid, &form) || form.relrowsecurity)
			return false;
	foreach (cell, range_table)
		current->tested[foreach_current_index(cell)] = lfirst_node(RangeTblEntry, cell)->relid;
	return true;
}

/* While the query is planned, a function in an index predicate can run another one. */
static bool reads_tested_tables(const PlannedStmt *plan)
{
	return list_member_oid(plan->relationOids, current->tested[0]) &&
		   list_member_oid(plan->relationOids, current->tested[1]);
}

bool trust_keys_answer(QueryDesc *query)
{
	bool is_lookup = InNoForceRLSOperation();

	if (current == NULL || query->dest->mydest != DestSPI || query->operation != CMD_SELECT ||
		!(is_lookup || current->detaches || reads_tested_tables(query->plannedstmt)))
		return false;
	memset(current->tested, 0, sizeof(current->tested));
	query->dest->rStartup(query->dest, CMD_SELECT, query->tupDesc);
	if (is_lookup)
	{
		TupleTableSlot *row = MakeSingleTupleTableSlot(query->tupDesc, &TTSOpsVirtual);

		(void) query->dest->receiveSlot(ExecStoreAllNullTuple(row), query->dest);
		ExecDropSingleTupleTableSlot(row);
	}
	query->estate->es_processed = is_lookup ? 1 : 0;
	query->dest->rShutdown(query->dest);
	return true;
}

/* The grammar allows no other subcommand next to this one. */
static bool is_detach(const Node *stmt)
{
	const List *cmds = IsA(stmt, AlterTableStmt) ? ((const AlterTableStmt *) stmt)->cmds : NIL;

	return cmds != NIL && linitial_node(AlterTableCmd, cmds)->subtype == AT_DetachPartition;
}

/* A replay has no other permission hook (apply/replay.c). */
static void run_replay(const UtilityCall *call)
{
	Replay replay = {.detaches = is_detach(call->pstmt->utilityStmt)};
	Replay *outer = current;
	ExecutorCheckPerms_hook_type outer_checker = permission_hook_replace(note_privilege_test);

	current = &replay;
	PG_TRY();
	{
		utility_next(call);
	}
	PG_FINALLY();
	{
		current = outer;
		(void) permission_hook_replace(outer_checker);
	}
	PG_END_TRY();
}

void trust_keys_utility(UtilityCall *call)
{
	if (apply_active && (replicas_are_partial() || ddl_in_branch ||
						 (IsA(call->pstmt->utilityStmt, AlterTableStmt) && !creating_extension)))
		run_replay(call);
	else
		utility_next(call);
}
