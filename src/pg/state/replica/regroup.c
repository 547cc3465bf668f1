/*
 * regroup.c: what a node does with its rows of a table that changes its data group in place.
 *
 * Both groups start on the same nodes, but a node may apply the change much later, when its replica of
 * either group has been dropped, added or detached (../../scale/moves/README.md).
 *
 *   has the rows   new group   result
 *   yes            ready       The rows stay.
 *   yes            loading     The table counts as loaded, because there may be no other source.
 *   no             ready       The group stops being ready, and is loaded from another node.
 *   otherwise                  The table is emptied, and loaded if the group is.
 *
 * Invariant: a ready group never gets a table whose rows this node lacks. The new group has no other
 * tables, so the transaction holds the locks that a change of its locality needs.
 */
#include "regroup.h"

#include "held_rows.h"
#include "move_state.h"
#include "placement.h"
#include "util/process_mode.h"

#include "access/table.h"
#include "access/xact.h"

Oid regroup_table = InvalidOid;

static bool has_rows(Oid relid)
{
	Relation rel = table_open(relid, NoLock);
	bool is_held = held_rows_exist(rel);

	table_close(rel, NoLock);
	return is_held;
}

/* Later entries of the same local transaction would not see the new phase or keep the mark. */
static void replay_alone(void)
{
	if (apply_active && !apply_alone)
		apply_ask_alone();
}

bool regroup_hand_over_rows(Oid relid, NdGroupId target)
{
	MovePhase phase;
	bool is_held;

	held_rows_begin_schema_change();
	is_held = has_rows(relid);
	phase = move_phase(target);
	if (!is_held && phase == MOVE_READY && target != PLACEMENT_DEFAULT)
	{
		replay_alone();
		move_state_store(target, MOVE_DROPPING, 0);
		CommandCounterIncrement();
	}
	else if (is_held && phase == MOVE_LOADING && apply_active)
	{
		replay_alone();
		held_rows_mark(relid, target, pg_atomic_read_u64(&move_shared->groups[target].attempt));
		return true;
	}
	return false;
}
