/*
 * replica_moves.c: SQL functions that set the replication factor and move replicas.
 *
 * Each function commits a new goal in group 0 and then only watches. The nodes carry out the moves,
 * so the moves continue if the caller is canceled or its node fails.
 *
 * The checks here exist to give good messages. They use this node's view, which may be out of date,
 * and the leader of group 0 makes the decision.
 */
#include "admin/replica_moves.h"

#include "admin/command.h"
#include "admin/views.h"
#include "state/member/damage.h"
#include "state/member/databases.h"
#include "ddl/ddl.h"
#include "ddl/reserve.h"
#include "state/member/health.h"
#include "state/member/cluster_version.h"
#include "state/member/mailbox.h"
#include "locks/waiting.h"
#include "operate/compare/ties.h"
#include "placement.h"
#include "state/replica/move_state.h"
#include "scale/remote/group_sizes.h"
#include "state/replica/replica_status.h"
#include "state/replica/replicas.h"
#include "state/member/serving.h"
#include "state/worker/background.h"
#include "state/replica/whole_node.h"
#include "state/member/zone.h"
#include "util/relation_name.h"
#include "util/unused_snapshot.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "utils/memutils.h"

PG_FUNCTION_INFO_V1(nodedb_replication_factor);
PG_FUNCTION_INFO_V1(nodedb_set_replication_factor);
PG_FUNCTION_INFO_V1(nodedb_move_replica);
PG_FUNCTION_INFO_V1(nodedb_rebalance);

#define POLL_MS 50
#define NOTICE_AFTER_MS 3000
#define SAFE_FACTOR 3 /* the smallest that survives the failure of a node */

#define MOVES_CONTINUE "The moves continue in the background. See nodedb.replicas."

/* The members that can hold replicas. */
typedef struct DataNodes
{
	uint32 count;
	uint32 zones; /* 0 if none of them has a zone */
} DataNodes;

static bool can_hold_replicas(const NodeMember *member)
{
	return !member->witness && !member->leaving;
}

static DataNodes count_data_nodes(void)
{
	const NodeMember *members = nodedb_shared->members;
	DataNodes nodes = {0};

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
	{
		bool is_new_zone = members[i].zone[0] != '\0';

		if (!can_hold_replicas(&members[i]))
			continue;
		for (uint32 k = 0; k < i; k++)
			if (can_hold_replicas(&members[k]) && strcmp(members[k].zone, members[i].zone) == 0)
				is_new_zone = false;
		nodes.count++;
		nodes.zones += is_new_zone;
	}
	LWLockRelease(nodedb_shared->status_lock);
	return nodes;
}

/* ---- waiting ---- */

typedef struct MoveSummary
{
	bool is_done;
	uint32 count;
	char *current; /* a move that is under way, or NULL */
	char *blocked; /* a move that cannot proceed, or NULL */
	char *obstacle;
	NdNodeId mover_node; /* with mover_pid: a mover that waits for a lock */
	uint32 mover_pid;
} MoveSummary;

static MoveSummary read_progress(NdNodeId removed)
{
	const ReplicaStatus *status = &nodedb_health->replicas;
	MoveSummary progress = {0};

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	progress.count = pg_atomic_read_u32(&nodedb_health->replicas.move_count);
	/* A node's own view of the members and the moves may stop just short of its removal. */
	if (removed != 0 && removed == nodedb_shared->self)
		progress.is_done = pg_atomic_read_u32(&nodedb_health->removed) != 0;
	else
		progress.is_done = progress.count == 0 && replica_status_member(removed) == NULL;
	for (uint32 i = 0; i < Min(progress.count, REPLICA_STATUS_MOVES); i++)
	{
		const NodeMove *move = &status->moves[i];
		NdNodeId node = replica_status_working_node(move);
		MoveProgress work;

		if (progress.mover_pid == 0 && node != 0 && move_progress_of(node, move->group, &work))
		{
			progress.mover_node = node;
			progress.mover_pid = work.blocked_pid;
		}
		if (progress.current == NULL && move->state == REPLICA_COPYING)
			progress.current = replica_status_describe(move);
		if (progress.blocked == NULL && (progress.obstacle = replica_status_obstacle(move)) != NULL)
			progress.blocked = replica_status_describe(move);
	}
	LWLockRelease(nodedb_shared->status_lock);
	return progress;
}

/* Equal progress gives an equal text. */
static char *progress_detail(const MoveSummary *progress)
{
	if (progress->blocked != NULL)
		return psprintf("The move of %s cannot proceed, because %s. Moves left: %u.",
						progress->blocked, progress->obstacle, progress->count);
	if (progress->current != NULL)
		return psprintf("Moving %s. Moves left: %u.", progress->current, progress->count);
	return psprintf("Moves left: %u.", progress->count);
}

static void poll_moves(NdNodeId removed)
{
	MemoryContext caller = CurrentMemoryContext;
	MemoryContext turn = AllocSetContextCreate(caller, "nodedb moves", ALLOCSET_SMALL_SIZES);
	uint64 notice_at_ms = serving_clock_ms() + NOTICE_AFTER_MS;
	char reported[256] = "";

	for (;;)
	{
		/* Read this first, because a node stops running once it has been removed. */
		bool is_running = pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_RUNNING;
		MoveSummary progress;
		char *detail;

		MemoryContextReset(turn);
		MemoryContextSwitchTo(turn);
		progress = read_progress(removed);
		detail = progress_detail(&progress);
		MemoryContextSwitchTo(caller);
		if (progress.is_done)
			break;
		if (!is_running)
			command_require_running();
		if (serving_clock_ms() >= notice_at_ms && strcmp(detail, reported) != 0)
		{
			notice_at_ms = serving_clock_ms() + NOTICE_AFTER_MS;
			strlcpy(reported, detail, sizeof(reported));
			ereport(progress.blocked != NULL ? WARNING : NOTICE,
					(errmsg("waiting for replicas to move"), errdetail("%s", detail),
					 progress.blocked != NULL
						 ? errhint("You can cancel this call. %s", MOVES_CONTINUE)
						 : 0));
		}
		/* REINDEX CONCURRENTLY must not wait for the caller, because it can block a move. */
		unused_snapshot_release_waiters();
		/* The mover may wait for a transaction that wants an advisory lock of this session. */
		lock_waiting_through(progress.mover_node, progress.mover_pid);
		background_sleep(POLL_MS);
	}
	lock_waiting_end();
	MemoryContextDelete(turn);
}

void replica_moves_await(NdNodeId removed)
{
	MemoryContext context = CurrentMemoryContext;

	PG_TRY();
	{
		poll_moves(removed);
		unused_snapshot_declare(false);
	}
	PG_CATCH();
	{
		ErrorData *error;

		MemoryContextSwitchTo(context);
		error = CopyErrorData();
		FlushErrorState();
		error->detail = pstrdup(MOVES_CONTINUE);
		ReThrowError(error);
	}
	PG_END_TRY();
}

/* A move waits for the locks of open transactions, which could include the caller's. */
static void begin_call(const char *function)
{
	require_loaded();
	command_require_running();
	PreventInTransactionBlock(true, function);
}

static void request_goal(NodeChangeKind kind, uint32 number, NdNodeId from, NdNodeId to)
{
	NodedbCommand *c = command_begin_change(kind, from, number);

	c->change.target = to;
	(void) command_wait(c, COMMAND_CHANGE);
}

/* ---- the factor ---- */

Datum nodedb_replication_factor(PG_FUNCTION_ARGS)
{
	uint32 factor = replica_status_factor();

	if (factor == 0)
		PG_RETURN_NULL();
	PG_RETURN_INT32((int32) factor);
}

void replica_moves_check_factor(int factor, uint32 data_groups)
{
	if (factor < 1 || factor > RAFT_MEMBERS_MAX)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("the replication factor must be between 1 and %d", RAFT_MEMBERS_MAX),
						errhint("Pass NULL to keep all data on every node.")));
	if (data_groups < 2)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("a replication factor requires more than one data group"),
						errdetail("Every node holds group 1, whatever the replication factor is."),
						errhint("Pass data_groups to nodedb.init_cluster(), or call "
								"nodedb.add_data_groups().")));
}

static void warn_about_small_factor(int factor)
{
	if (factor > 0 && factor < SAFE_FACTOR)
		ereport(
			WARNING,
			(errmsg("a replication factor of %d does not survive the failure of a node", factor),
			 factor == 1 ? errdetail("If a node is lost, so are the rows of its groups.")
						 : errdetail("A group needs both of its replicas to commit."),
			 errhint("Use a replication factor of %d or more in production.", SAFE_FACTOR)));
}

void replica_moves_set_factor(int factor)
{
	request_goal(NODE_CHANGE_FACTOR, (uint32) factor, 0, 0);
	warn_about_small_factor(factor);
}

/*
 * A schema change that began while every node held everything sends no rows to a table's new group,
 * so it must end first. This runs in a transaction of its own, because the reservation must not
 * block schema changes while the replicas move.
 */
static void set_first_factor(void *factor)
{
	ddl_reserve_cluster();
	request_goal(NODE_CHANGE_FACTOR, (uint32) * (int *) factor, 0, 0);
}

/* The name of one of the node's logical slots, or NULL. */
static char *find_slot_of(NdNodeId node)
{
	const char *failure;
	NdReader reply;

	if (node == nodedb_shared->self)
		return whole_node_find_slot();
	if (!cluster_runs_0_7() || replica_status_factor() > 0)
		return NULL;
	(void) mailbox_begin();
	failure = mailbox_call((NodeCall){.command = CALL_LOGICAL_SLOT,
									  .node = node,
									  .timeout_ms = nodedb_commit_timeout,
									  .needs_connection = true},
						   true, &reply);
	if (failure != NULL)
		ereport(WARNING, (errmsg("could not check whether node %u has logical replication slots, "
								 "which it will drop",
								 node),
						  errdetail("%s", failure)));
	else if (nd_reader_left(&reply) > 0)
		return pnstrdup((const char *) reply.p, nd_reader_left(&reply));
	return NULL;
}

/* If a node keeps all data, the slots of the others may be mere copies of cluster-wide slots. */
static void protect_logical_slots(void)
{
	const NodedbShared *s = nodedb_shared;
	List *nodes = list_make1_int((int) s->self);
	bool has_whole_node = false;
	ListCell *cell;

	if (nodedb_keep_all_data)
		return;
	LWLockAcquire(s->status_lock, LW_SHARED);
	for (const NodeMember *member = s->members; member < s->members + s->n_members; member++)
	{
		has_whole_node |= member->keep_all_data;
		if (can_hold_replicas(member))
			nodes = list_append_unique_int(nodes, (int) member->node);
	}
	LWLockRelease(s->status_lock);
	if (has_whole_node)
		nodes = list_truncate(nodes, 1);
	foreach (cell, nodes)
	{
		char *slot = find_slot_of((NdNodeId) lfirst_int(cell));

		if (slot != NULL)
			ereport(ERROR,
					(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
					 errmsg("a replication factor would break replication slot \"%s\" of node %d",
							slot, lfirst_int(cell)),
					 errdetail("A node drops its logical slots when it gives up a data group."),
					 errhint("Set nodedb.keep_all_data on every node that has a consumer.")));
	}
}

static void check_cluster_for_factor(int factor)
{
	DataNodes nodes = count_data_nodes();

	if (!nodedb_shared->has_sequencer)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("this cluster cannot have a replication factor"),
						errdetail("The cluster was created by a version without a sequencer group, "
								  "so it can use only one data group."),
						errhint("Move the data to a new cluster.")));
	replica_moves_check_factor(factor, placement_groups());
	if ((uint32) factor > nodes.count)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("the replication factor cannot exceed the number of data nodes"),
				 errdetail_plural("The cluster has %u data node.", "The cluster has %u data nodes.",
								  nodes.count, nodes.count),
				 errhint("Add nodes first, or pass NULL to keep all data on every node.")));
	protect_logical_slots();
	if (nodes.zones > 0 && nodes.zones < Min((uint32) factor, SAFE_FACTOR))
		ereport(WARNING, (errmsg("the data groups cannot survive the loss of a zone"),
						  errdetail("There are too few zones for %d replicas of each group to be "
									"in different ones.",
									factor),
						  errhint("Place the data nodes in at least three zones.")));
}

/* The placement does not know which replicas are damaged, and a repair needs two good ones. */
static void refuse_small_factor_during_repair(int factor)
{
	const NodedbShared *s = nodedb_shared;
	int current = (int) replica_status_factor();
	NdNodeId damaged = damage_table_count() > 0 ? s->self : 0;

	if (factor <= 0 || factor >= SAFE_FACTOR || (current > 0 && factor >= current))
		return;
	LWLockAcquire(s->status_lock, LW_SHARED);
	for (uint32 i = 0; i < s->n_members; i++)
		if (member_health_reason(&s->member_health[i].seen) == SERVING_DAMAGED)
			damaged = s->members[i].node;
	LWLockRelease(s->status_lock);
	if (damaged != 0)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cannot lower the replication factor while node %u has damaged tables",
						damaged),
				 errdetail("The replicas that are needed for the repair could be dropped."),
				 errhint("Wait for the repair, or remove that node. See nodedb.status().")));
}

/* set_replication_factor(n int): NULL keeps all data on every node. */
Datum nodedb_set_replication_factor(PG_FUNCTION_ARGS)
{
	int factor = PG_ARGISNULL(0) ? 0 : PG_GETARG_INT32(0);

	begin_call("nodedb.set_replication_factor()");
	refuse_small_factor_during_repair(factor);
	if (!PG_ARGISNULL(0))
		check_cluster_for_factor(factor);
	if (factor > 0 && replica_status_factor() == 0)
		databases_run(MyDatabaseId, set_first_factor, &factor, sizeof(factor));
	else
		request_goal(NODE_CHANGE_FACTOR, (uint32) factor, 0, 0);
	warn_about_small_factor(factor);
	replica_moves_await(0);
	PG_RETURN_VOID();
}

/* ---- moves ---- */

static void require_factor(void)
{
	if (replica_status_factor() == 0)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("the cluster has no replication factor"),
						errdetail("Every node holds every data group."),
						errhint("Call nodedb.set_replication_factor() first.")));
}

static void check_movable_group(int group)
{
	if (group >= -1 && group <= PLACEMENT_DEFAULT)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("cannot move a replica of group %d", group),
						errdetail("Every node holds groups 0 and 1, and nodedb chooses the members "
								  "of the sequencer (group -1)."),
						errhint("To move a table out of group 1, use nodedb.place_table().")));
	if (group < 0 || (uint32) group > placement_groups())
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT), errmsg("there is no group %d", group),
						errhint("See nodedb.groups.")));
}

static NodeMember find_data_node(int node, bool *is_connected)
{
	const NodeMember *found;
	NodeMember member = {0};

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	found = replica_status_member((NdNodeId) node);
	if (found != NULL)
		member = *found;
	*is_connected = replica_status_is_connected((NdNodeId) node);
	LWLockRelease(nodedb_shared->status_lock);
	if (found == NULL)
		ereport(ERROR,
				(errcode(ERRCODE_UNDEFINED_OBJECT),
				 errmsg("there is no node %d in the cluster", node), errhint("See nodedb.nodes.")));
	if (member.witness)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("node %d is a witness, which holds no tables", node)));
	return member;
}

/* move_replica(group_id int, from_node int, to_node int) */
Datum nodedb_move_replica(PG_FUNCTION_ARGS)
{
	NodeMember from;
	NodeMember to;
	bool is_connected;

	begin_call("nodedb.move_replica()");
	if (PG_ARGISNULL(0) || PG_ARGISNULL(1) || PG_ARGISNULL(2))
		ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED),
						errmsg("group_id, from_node and to_node must not be null")));
	check_movable_group(PG_GETARG_INT32(0));
	from = find_data_node(PG_GETARG_INT32(1), &is_connected);
	to = find_data_node(PG_GETARG_INT32(2), &is_connected);
	require_factor();
	if (from.node == to.node)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("from_node and to_node must be different nodes")));
	if (!is_connected)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("could not move a replica to node %u, which is not connected", to.node),
				 errhint("Start that node, or choose another one.")));
	request_goal(NODE_CHANGE_MOVE, (uint32) PG_GETARG_INT32(0), from.node, to.node);
	replica_moves_await(0);
	PG_RETURN_VOID();
}

Datum nodedb_rebalance(PG_FUNCTION_ARGS)
{
	begin_call("nodedb.rebalance()");
	require_factor();
	group_sizes_record();
	request_goal(NODE_CHANGE_REBALANCE, 0, 0, 0);
	replica_moves_await(0);
	PG_RETURN_VOID();
}

/* ---- removing a node ---- */

/* A node that does not apply may have discarded its tables, and then depends on the others. */
static void refuse_removal_of_last_tables(NdNodeId node)
{
	const NodedbShared *s = nodedb_shared;
	bool is_damaged = damage_table_count() > 0; /* other reasons can hide this one */
	uint32 own_reason = is_damaged ? SERVING_DAMAGED : serving_check().reason;
	bool may_be_healthy = false;
	uint32 working = 0;
	uint32 stopped = 0;
	bool is_unknown = is_damaged && s->n_members == 0; /* the raft worker has not started */

	LWLockAcquire(s->status_lock, LW_SHARED);
	for (uint32 i = 0; i < s->n_members; i++)
	{
		const NodeMember *member = &s->members[i];
		uint32 reason =
			member->node == s->self ? own_reason : member_health_reason(&s->member_health[i].seen);

		if (member->witness || member->leaving)
			continue;
		if (member->node == node)
			may_be_healthy =
				(is_damaged && node != s->self) ||
				(replica_status_is_connected(node) && serving_reason_is_healthy(reason));
		else if (reason == SERVING_NOT_APPLYING || reason == SERVING_DAMAGED)
			stopped++;
		else
			working += replica_status_is_connected(member->node);
	}
	LWLockRelease(s->status_lock);
	if (is_unknown || (may_be_healthy && stopped > 0 && working == 0))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cannot remove node %u because no other node has current tables", node),
				 errdetail("The other data nodes are down, damaged or not applying commits."),
				 errhint("Repair one of them first. See nodedb.status() on those nodes.")));
}

/* Removing a node is a way to discard its wrong rows, but this node may have the right ones. */
static void warn_about_ties(NdNodeId node)
{
	ListCell *cell;

	foreach (cell, serving_check().reason == SERVING_READY ? ties_list_tables(node) : NIL)
		ereport(WARNING,
				(errmsg("node %u has one of the two differing replicas of table %s", node,
						relation_qualified_name(lfirst_oid(cell))),
				 errdetail("The other replica's rows will remain."),
				 errhint("If those are the wrong ones, restore the table from a backup.")));
}

void replica_moves_check_removal(NdNodeId node)
{
	const NodeMember *member;
	bool is_connected;
	bool is_data_node;
	bool keeps_all_data;
	NdGroupId group;
	DataNodes nodes;

	if (nodedb_shared == NULL)
		return;
	refuse_removal_of_last_tables(node);
	warn_about_ties(node);
	if (!replicas_are_partial())
		return;
	PreventInTransactionBlock(true, "removing a node");
	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	member = replica_status_member(node);
	is_data_node = member != NULL && can_hold_replicas(member);
	keeps_all_data = is_data_node && member->keep_all_data;
	is_connected = replica_status_is_connected(node);
	LWLockRelease(nodedb_shared->status_lock);
	/* A connected node hands its replicas over before it leaves. */
	if (!is_connected && (group = replicas_find_sole_group(node)) != 0)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("cannot remove node %u because it has the last replica of group %u",
							   node, group),
						errdetail("The node is not connected, so its rows cannot be copied."),
						errhint("Start the node and try again. If it is lost, restore a backup.")));
	if (keeps_all_data)
		ereport(
			WARNING,
			(errmsg("node %u keeps all data, but gives up its replicas when it is removed", node),
			 errdetail("Its standbys lose those rows too, and its backups and change streams end."),
			 errhint("Make sure that another node has nodedb.keep_all_data.")));
	nodes = count_data_nodes();
	if (is_data_node && nodes.count > 1 && nodes.count <= replica_status_factor())
		ereport(WARNING, (errmsg("the remaining nodes are too few for the replication factor of %u",
								 replica_status_factor()),
						  errhint("Add a node, which then receives the missing replicas.")));
}
