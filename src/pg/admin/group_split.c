/*
 * group_split.c: nodedb.split_group(). One transaction locks half of a group's tables, reserves the
 * schema, adds a group on the same nodes, and changes the tables' labels (../scale/moves/README.md).
 *
 * Invariants:
 * 1. The group is added only when the transaction has all its locks, so a call that is canceled while
 *    it waits for them changes nothing.
 * 2. The transaction holds its reservation from before the group is added until it ends. That keeps
 *    both groups on their nodes (src/node/placement/split.c).
 * 3. The transaction gives up all its locks before a deadlock with the application would be
 *    detected, and tries again until lock_timeout.
 */
#include "admin/command.h"
#include "admin/replica_moves.h"
#include "capture/writeset.h"
#include "ddl/ddl.h"
#include "ddl/place_schema.h"
#include "ddl/reserve.h"
#include "state/member/health.h"
#include "locks/tables.h"
#include "state/replica/move_state.h"
#include "scale/moves/split_plan.h"
#include "placement.h"
#include "state/replica/regroup.h"
#include "state/replica/replica_status.h"
#include "session/read.h"
#include "session/session.h"
#include "shard_tree.h"
#include "shards/queue.h"
#include "state/worker/background.h"
#include "stop_event.h"
#include "util/lock_attempts.h"
#include "util/relation_name.h"
#include "util/subtransaction.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "storage/proc.h"
#include "utils/builtins.h"
#include "utils/fmgrprotos.h"
#include "utils/lsyscache.h"

PG_FUNCTION_INFO_V1(nodedb_split_group);

#define POLL_MS 2
#define RETRY_MS 100

typedef struct Attempt
{
	NdGroupId group;
	SplitPlan plan;
	List *busy; /* relations that earlier attempts have waited for in vain, the latest first */
	Oid locking;
	LockAttempts timeouts;
	bool is_locked;
} Attempt;

static void check_group(int group)
{
	if (group < -1 || group > (int) placement_groups())
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT), errmsg("there is no group %d", group),
						errhint("See nodedb.groups.")));
	if (group <= PLACEMENT_DEFAULT)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("cannot split group %d", group),
				 errdetail("Every node holds groups 0 and 1, and nodedb chooses the members of the "
						   "sequencer (group -1)."),
				 errhint("To move a table out of group 1, use nodedb.place_table() or "
						 "nodedb.create_distributed_table().")));
	if (placement_groups() >= ENTRY_GROUPS_MAX)
		ereport(ERROR,
				(errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED),
				 errmsg("a cluster cannot have more than %d data groups", ENTRY_GROUPS_MAX)));
}

/* ---- locking ---- */

/* The source must be at rest, and a node that is loading rows would be late to drop the new group. */
static bool are_replicas_moving(void)
{
	return pg_atomic_read_u32(&nodedb_health->replicas.move_count) > 0 ||
		   (replicas_are_partial() && replica_status_factor() == 0);
}

/*
 * A statement locks a partitioned table before it takes its snapshot, but may lock a shard later.
 * Locking the former thus makes the statement wait, instead of missing the new group.
 */
static List *list_locks(const Attempt *attempt)
{
	List *first = NIL;
	List *relids = NIL;
	ListCell *cell;

	foreach (cell, attempt->plan.moved)
		if (get_rel_relispartition(lfirst_oid(cell)))
			relids = list_append_unique_oid(relids, shard_tree_root(lfirst_oid(cell)));
	relids = list_concat(relids, attempt->plan.moved);
	/* Beginning with the busy ones converges on the order in which the application locks them. */
	foreach (cell, attempt->busy)
		if (list_member_oid(relids, lfirst_oid(cell)))
			first = lappend_oid(first, lfirst_oid(cell));
	return list_concat_unique_oid(first, relids);
}

/* Returns false if the plan is out of date. */
static bool lock_and_reserve(void *arg)
{
	Attempt *attempt = arg;
	List *relids = list_locks(attempt);
	ListCell *cell;

	foreach (cell, relids)
	{
		attempt->locking = lfirst_oid(cell);
		(void) table_locks_acquire(attempt->locking, AccessExclusiveLock, TABLE_LOCK_QUEUE);
		LockRelationOid(attempt->locking, AccessExclusiveLock);
	}
	ddl_reserve_cluster();
	read_know_groups();
	if (are_replicas_moving() || !shard_queue_is_empty() ||
		!split_plan_is_current(&attempt->plan, attempt->group))
		return false;
	foreach (cell, relids)
		if (get_rel_name(lfirst_oid(cell)) != NULL)
			writeset_relation_lock(lfirst_oid(cell), AccessExclusiveLock);
	return true;
}

static void run_attempt(void *arg)
{
	Attempt *attempt = arg;

	lock_attempts_limit(&attempt->timeouts, lock_attempt_ms());
	attempt->is_locked = subtransaction_keep_if(lock_and_reserve, attempt);
	lock_attempts_restore(&attempt->timeouts);
}

static bool is_retried(void *arg, const ErrorData *error)
{
	const Attempt *attempt = arg;

	lock_attempts_restore(&attempt->timeouts);
	return error->sqlerrcode == ERRCODE_T_R_DEADLOCK_DETECTED ||
		   lock_attempts_may_retry(&attempt->timeouts, error);
}

static SplitPlan plan_and_lock(NdGroupId group)
{
	Attempt attempt = {.group = group};

	for (;;)
	{
		/* The shards of a colocated set do not match while it is being resharded. */
		shard_queue_await();
		attempt.plan = split_plan_make(group);
		replica_moves_await(0);
		STOP_EVENT("split-planned");
		if (attempt.timeouts.began == 0)
			attempt.timeouts = lock_attempts_begin();
		if (!subtransaction_try(run_attempt, is_retried, &attempt))
			attempt.busy =
				lcons_oid(attempt.locking, list_delete_oid(attempt.busy, attempt.locking));
		if (attempt.is_locked)
			return attempt.plan;
		background_sleep(RETRY_MS);
	}
}

/* ---- the new group ---- */

/* A new group counts as ready on every node, until the mover finds that it is not wanted. */
static bool knows_own_state(NdGroupId group)
{
	NodeGroupReplicas replicas;

	replicas_get(group, &replicas);
	return replicas.count > 0 && (move_phase(group) != MOVE_READY || replicas.rows_wanted);
}

static NdGroupId add_group(NdGroupId source)
{
	NdGroupId target = placement_groups() + 1;

	check_group((int) source);
	command_grow(target, replicas_are_partial() ? source : 0);
	while (replicas_are_partial() && !knows_own_state(target))
	{
		command_require_running();
		background_sleep(POLL_MS);
	}
	return target;
}

static void relabel_table(Oid relid, NdGroupId target)
{
	const char *name = relation_qualified_name(relid);

	regroup_table = relid;
	PG_TRY();
	{
		ddl_run(psprintf("SECURITY LABEL FOR " PLACEMENT_PROVIDER " ON TABLE %s IS '%s'", name,
						 placement_label(target)));
	}
	PG_FINALLY();
	{
		regroup_table = InvalidOid;
	}
	PG_END_TRY();
}

static char *pretty_size(uint64 bytes)
{
	return TextDatumGetCString(DirectFunctionCall1(pg_size_pretty, Int64GetDatum((int64) bytes)));
}

/* split_group(group_id int) returns int */
Datum nodedb_split_group(PG_FUNCTION_ARGS)
{
	int group = PG_GETARG_INT32(0);
	NdGroupId target;
	SplitPlan plan;
	ListCell *cell;

	session_check_node();
	/* The transaction must do nothing else with the tables, and must end soon. */
	PreventInTransactionBlock(true, "nodedb.split_group()");
	PreventCommandIfReadOnly("nodedb.split_group()");
	read_committed_if_alone();
	session_before_utility();
	read_know_groups();
	check_group(group);
	plan = plan_and_lock((NdGroupId) group);
	target = add_group((NdGroupId) group);
	STOP_EVENT("split-added");
	foreach (cell, plan.moved)
		relabel_table(lfirst_oid(cell), target);
	foreach (cell, plan.moved_schemas)
		place_schema_label(lfirst_oid(cell), target);
	ereport(NOTICE,
			(errmsg("data group %u gets %d of the %d tables and shards of group %d", target,
					list_length(plan.moved), list_length(plan.tables), group),
			 errdetail("The new group has %s, and group %d keeps %s.",
					   pretty_size(plan.moved_bytes), group, pretty_size(plan.kept_bytes))));
	PG_RETURN_INT32((int32) target);
}
