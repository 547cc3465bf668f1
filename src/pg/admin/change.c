/*
 * change.c: SQL functions for routine maintenance, which can be called on any node. They drain,
 * resume, remove or rename a node, set the number of voters, rotate the join token, and
 * transfer leadership.
 *
 * Each function is safe to call again: completed work is not repeated. A drain that fails or is
 * canceled is undone. nodedb.health shows the progress.
 */
#include "admin/command.h"

#include "admin/replica_moves.h"
#include "locks/waiting.h"
#include "state/member/health.h"
#include "state/replica/replica_status.h"
#include "state/replica/replicas.h"
#include "state/member/serving.h"
#include "shmem.h"
#include "state/member/zone.h"
#include "util/unused_snapshot.h"

#include "fmgr.h"
#include "miscadmin.h"
#include "storage/ipc.h"
#include "storage/latch.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

PG_FUNCTION_INFO_V1(nodedb_drain_node);
PG_FUNCTION_INFO_V1(nodedb_resume_node);
PG_FUNCTION_INFO_V1(nodedb_decommission_node);
PG_FUNCTION_INFO_V1(nodedb_remove_node);
PG_FUNCTION_INFO_V1(nodedb_rename_node);
PG_FUNCTION_INFO_V1(nodedb_set_voters);
PG_FUNCTION_INFO_V1(nodedb_rotate_token);
PG_FUNCTION_INFO_V1(nodedb_set_node_key);
PG_FUNCTION_INFO_V1(nodedb_transfer_leadership);
PG_FUNCTION_INFO_V1(nodedb_balance_leadership);
PG_FUNCTION_INFO_V1(nodedb_set_preferred_zone);

#define POLL_MS 100
#define NOTICE_AFTER_MS 3000

void command_require_running(void)
{
	MemberState state;

	if (nodedb_shared == NULL)
		return; /* command_begin() raises the error */
	state = (MemberState) pg_atomic_read_u32(&nodedb_shared->member_state);
	if (state == MEMBER_NONE)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("this server is not a node of a cluster")));
	if (state == MEMBER_STARTING || state == MEMBER_FAILED)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("this node is not currently participating in its cluster"),
						errhint("Call the function on another node. See nodedb.status() for the "
								"problem on this node.")));
}

NodedbCommand *command_begin_change(NodeChangeKind kind, NdNodeId node, uint32 number)
{
	bool leads = kind == NODE_CHANGE_LEADER || kind == NODE_CHANGE_BALANCE;
	NodedbCommand *c;

	command_require_running();
	c = command_begin();
	c->change = (NodeChange){.kind = kind, .node = node, .number = number};
	c->timeout_ms = leads ? 4 * nodedb_election_timeout : nodedb_commit_timeout;
	/* Balancing passes over a node for four election timeouts after it connects (node/balance.c). */
	if (kind == NODE_CHANGE_BALANCE)
		c->timeout_ms *= 3;
	return c;
}

/* `text` is a name, or for NODE_CHANGE_KEY a fingerprint. */
static void request_change(NodeChangeKind kind, NdNodeId node, uint32 number, const char *text)
{
	NodedbCommand *c = command_begin_change(kind, node, number);

	if (kind == NODE_CHANGE_KEY)
		(void) hex_decode(text, 2 * sizeof(WireKey), (char *) c->change.key.bytes);
	else
		strlcpy(c->change.name, text, sizeof(c->change.name));
	(void) command_wait(c, COMMAND_CHANGE);
}

/* The node that an argument names; this one if it is null. */
static NdNodeId node_argument(FunctionCallInfo fcinfo, int arg)
{
	if (!PG_ARGISNULL(arg))
		return (NdNodeId) PG_GETARG_INT32(arg);
	if (nodedb_shared == NULL || nodedb_shared->self == 0)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("this server is not a node of a cluster")));
	return nodedb_shared->self;
}

/* Concurrent index builds must not wait for the caller, because they can block the node's clients. */
static void sleep_until_next_poll(void)
{
	CHECK_FOR_INTERRUPTS();
	unused_snapshot_release_waiters();
	(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, POLL_MS,
					 PG_WAIT_EXTENSION);
	ResetLatch(MyLatch);
	unused_snapshot_declare(false);
}

/* ---- drain ---- */

typedef enum DrainState
{
	DRAINING,
	DRAINED,
	DISCONNECTED, /* its state is unknown */
	RESUMED,	  /* by another session or a restart */
	REMOVED
} DrainState;

static DrainState drain_state(NdNodeId node)
{
	const NodedbShared *s = nodedb_shared;
	DrainState state = REMOVED;

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	for (uint32 i = 0; i < s->n_members; i++)
	{
		const WireHealth *said = &s->member_health[i].seen.said;

		if (s->members[i].node != node)
			continue;
		if (s->members[i].drained == 0)
			state = RESUMED;
		else if (!s->member_connected[i])
			state = DISCONNECTED;
		else
			state = said->drained && said->leads + said->clients == 0 ? DRAINED : DRAINING;
	}
	LWLockRelease(nodedb_shared->status_lock);
	return state;
}

/* Return whether `from` was in the list of drains to undo, in which 0 marks a free entry. */
static bool replace_undo(NdNodeId from, NdNodeId to)
{
	for (int i = 0; i < HEALTH_DRAIN_UNDOS; i++)
	{
		uint32 expected = from;

		if (pg_atomic_compare_exchange_u32(&nodedb_health->drain_undo[i], &expected, to))
			return true;
	}
	return false;
}

/*
 * Error cleanup: have the raft worker resume the node (raft_worker/drain_undo.c), unless the
 * argument is 0. Wait for a while, so that the node is back in service when the caller sees the
 * error.
 */
static void undo_drain(int code, Datum argument)
{
	NdNodeId node = DatumGetUInt32(argument);
	uint64 until_ms = serving_clock_ms() + serving_patience_ms();

	if (node == 0 || !replace_undo(0, node) || proc_exit_inprogress)
		return;
	while (replace_undo(node, node))
	{
		if (serving_clock_ms() >= until_ms)
		{
			ereport(
				WARNING,
				(errmsg("node %u may still be drained", node),
				 errdetail("This node will return it to service when the cluster has a majority."),
				 errhint("If this server stops before then, run SELECT nodedb.resume_node(%u).",
						 node)));
			return;
		}
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, POLL_MS,
						 PG_WAIT_EXTENSION);
		ResetLatch(MyLatch);
	}
}

/* Why the removal of `node` cannot proceed, as a sentence. */
static char *removal_obstacle(NdNodeId node)
{
	const NodedbShared *s = nodedb_shared;
	char *obstacle = NULL;
	bool draining = false;

	LWLockAcquire(s->status_lock, LW_SHARED);
	for (uint32 i = 0; i < s->n_members && !draining; i++)
	{
		const MemberHealth *h = &s->member_health[i].seen;
		uint32 reason = member_health_reason(h);

		if (s->members[i].node == node)
		{
			draining = !s->members[i].leaving && s->member_connected[i];
			if (draining)
				obstacle =
					psprintf("The node is being drained. It leads %u groups and has %u sessions.",
							 h->said.leads, h->said.clients);
		}
		else if (!s->member_connected[i] || !serving_reason_is_healthy(reason))
			obstacle = psprintf(
				"The remaining nodes must have all data and a quorum, but node %u %s.",
				s->members[i].node,
				s->member_connected[i] ? serving_reason_predicate(reason) : "is not connected");
	}
	LWLockRelease(s->status_lock);
	return obstacle != NULL ? obstacle : pstrdup("The remaining nodes are catching up.");
}

/* What decommission_node() has last told its client. */
typedef struct WaitReport
{
	uint64 next_at_ms;
	char *obstacle;
} WaitReport;

static void report_wait(WaitReport *report, NdNodeId node)
{
	char *obstacle;

	if (report == NULL || serving_clock_ms() < report->next_at_ms)
		return;
	report->next_at_ms = serving_clock_ms() + NOTICE_AFTER_MS;
	obstacle = removal_obstacle(node);
	if (report->obstacle != NULL && strcmp(obstacle, report->obstacle) == 0)
	{
		pfree(obstacle);
		return;
	}
	report->obstacle = obstacle;
	ereport(NOTICE, (errmsg("waiting to remove node %u", node), errdetail("%s", obstacle)));
}

/* Return false if the drain was ended by someone else. */
static bool await_drain(NdNodeId node, WaitReport *report)
{
	TimestampTz disconnected_since = 0;
	DrainState state;

	while ((state = drain_state(node)) == DRAINING || state == DISCONNECTED)
	{
		TimestampTz now = GetCurrentTimestamp();

		if (state != DISCONNECTED)
			disconnected_since = 0;
		else if (disconnected_since == 0)
			disconnected_since = now;
		/* The node is down, or it is isolated and its clients cannot write. */
		else if (TimestampDifferenceExceeds(disconnected_since, now, 4 * nodedb_election_timeout))
			break;
		report_wait(report, node);
		lock_waiting_for_drain(node);
		sleep_until_next_poll();
	}
	lock_waiting_end();
	return state != RESUMED;
}

/* `report` may be NULL. After an error, the node is drained only if it was before the call. */
static void drain(NdNodeId node, bool until_start, WaitReport *report)
{
	bool was_drained;
	volatile bool drained = false;
	NodedbCommand *c;
	Datum to_undo;

	if (node == nodedb_shared->self && nodedb_shared->n_members == 1)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("cannot drain the only node of a cluster"),
						errdetail("No other node can take over its leadership and its clients."),
						errhint("Stop the server without draining it.")));
	if (node == nodedb_shared->self)
		pg_atomic_write_u32(&nodedb_health->drain_caller, (uint32) MyProcPid);
	was_drained = drain_state(node) != RESUMED;
	c = command_begin_change(NODE_CHANGE_DRAIN, node, until_start);
	/* This call takes over from an earlier one whose drain is not undone yet. */
	while (node != 0 && replace_undo(node, 0))
		was_drained = false;
	to_undo = UInt32GetDatum(was_drained ? 0 : node);
	PG_ENSURE_ERROR_CLEANUP(undo_drain, to_undo);
	{
		(void) command_wait(c, COMMAND_CHANGE);
		drained = await_drain(node, report);
	}
	PG_END_ENSURE_ERROR_CLEANUP(undo_drain, to_undo);
	if (!drained)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("node %u is no longer being drained: it was restarted, or "
							   "nodedb.resume_node() was called",
							   node)));
}

/*
 * drain_node(node_id int, until_start boolean): returns when the node leads no group and has no
 * clients.
 */
Datum nodedb_drain_node(PG_FUNCTION_ARGS)
{
	drain(node_argument(fcinfo, 0), !PG_ARGISNULL(1) && PG_GETARG_BOOL(1), NULL);
	PG_RETURN_VOID();
}

Datum nodedb_resume_node(PG_FUNCTION_ARGS)
{
	request_change(NODE_CHANGE_RESUME, node_argument(fcinfo, 0), 0, "");
	PG_RETURN_VOID();
}

static bool is_member(NdNodeId node)
{
	bool found = false;

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
		found |= nodedb_shared->members[i].node == node;
	LWLockRelease(nodedb_shared->status_lock);
	return found;
}

static void require_other_node(NdNodeId node)
{
	if (node == nodedb_shared->self)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("a node cannot wait for its own removal to complete"),
						errhint("Call the function on a node that remains in the cluster.")));
}

static bool is_leaving(NdNodeId node)
{
	bool leaving = false;

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
		leaving |= nodedb_shared->members[i].node == node && nodedb_shared->members[i].leaving;
	LWLockRelease(nodedb_shared->status_lock);
	return leaving;
}

static bool is_connected_peer(NdNodeId node)
{
	bool is_connected;

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	is_connected = replica_status_is_connected(node);
	LWLockRelease(nodedb_shared->status_lock);
	return is_connected && node != nodedb_shared->self;
}

/* The node is still a member afterwards, until the others can do without it. */
static void begin_removal(NdNodeId node)
{
	NodedbCommand *c = command_begin();

	c->node = node;
	(void) command_wait(c, COMMAND_REMOVE);
	if (replicas_are_partial())
		replica_moves_await(node);
}

/* remove_node(node_id int): its caller may stop the node next, so it waits briefly for the end. */
Datum nodedb_remove_node(PG_FUNCTION_ARGS)
{
	NdNodeId node = (NdNodeId) PG_GETARG_INT32(0);
	uint64 until_ms;

	replica_moves_check_removal(node);
	begin_removal(node);
	until_ms = serving_clock_ms() + NOTICE_AFTER_MS;
	while (is_connected_peer(node) && serving_clock_ms() < until_ms)
		sleep_until_next_poll();
	if (is_connected_peer(node))
		ereport(WARNING, (errmsg("the removal of node %u has not finished", node),
						  errdetail("%s", removal_obstacle(node)),
						  errhint("Keep the node running until nodedb.nodes no longer lists it, "
								  "because the majority may need it.")));
	PG_RETURN_VOID();
}

/* decommission_node(node_id int): drains the node, then removes it from every group. */
Datum nodedb_decommission_node(PG_FUNCTION_ARGS)
{
	NdNodeId node = (NdNodeId) PG_GETARG_INT32(0);
	WaitReport report = {.next_at_ms = serving_clock_ms() + NOTICE_AFTER_MS};

	if (nodedb_shared != NULL)
		require_other_node(node);
	replica_moves_check_removal(node);
	if (nodedb_shared != NULL && is_member(node) && !is_leaving(node))
		drain(node, false, &report);
	begin_removal(node);
	while (is_member(node))
	{
		report_wait(&report, node);
		sleep_until_next_poll();
	}
	PG_RETURN_VOID();
}

/* ---- names, voters, token ---- */

Datum nodedb_rename_node(PG_FUNCTION_ARGS)
{
	char *name = text_to_cstring(PG_GETARG_TEXT_PP(1));

	if (name[0] == '\0' || strlen(name) >= ND_NAME_MAX)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("a node name must be 1 to %d bytes long", ND_NAME_MAX - 1)));
	request_change(NODE_CHANGE_NAME, (NdNodeId) PG_GETARG_INT32(0), 0, name);
	PG_RETURN_VOID();
}

/* Whether exactly the intended members are voters. Disconnected members are not waited for. */
static bool voters_settled(uint32 wanted)
{
	const NodedbShared *s = nodedb_shared;
	uint32 members = 0;
	uint32 intended = 0;
	bool settled = true;

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	for (uint32 i = 0; i < s->n_members; i++)
	{
		const NodeMember *m = &s->members[i];

		if (m->leaving)
			continue;
		members++;
		intended += !m->learns;
		settled &= (m->role == RAFT_VOTER) == !m->learns || !s->member_connected[i];
	}
	LWLockRelease(nodedb_shared->status_lock);
	return settled && intended == (wanted == 0 ? members : Min(wanted, members));
}

/* set_voters(n int): NULL makes all nodes voters. */
Datum nodedb_set_voters(PG_FUNCTION_ARGS)
{
	int wanted = PG_ARGISNULL(0) ? 0 : PG_GETARG_INT32(0);

	if (!PG_ARGISNULL(0) && (wanted < 3 || wanted > RAFT_MEMBERS_MAX || wanted % 2 == 0))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("the number of voters must be 3, 5, 7 or another odd number"),
						errdetail("An even number of voters tolerates no more failures than the "
								  "odd number below it."),
						errhint("Pass NULL to make all nodes voters.")));
	request_change(NODE_CHANGE_VOTERS, 0, (uint32) wanted, "");
	while (!voters_settled((uint32) wanted))
		sleep_until_next_poll();
	PG_RETURN_VOID();
}

Datum nodedb_rotate_token(PG_FUNCTION_ARGS)
{
	NodedbCommand *c = command_begin_change(NODE_CHANGE_TOKEN, 0, 0);

	PG_RETURN_TEXT_P(cstring_to_text(command_wait(c, COMMAND_CHANGE)->text));
}

/* A node that misses the key changes of all its peers can no longer authenticate any of them. */
static void warn_about_absent_nodes(NdNodeId changed)
{
	const NodedbShared *s = nodedb_shared;
	NdNodeId absent = 0;

	LWLockAcquire(s->status_lock, LW_SHARED);
	for (uint32 i = 0; i < s->n_members; i++)
		if (!s->member_connected[i] && s->members[i].node != changed)
			absent = s->members[i].node;
	LWLockRelease(s->status_lock);
	if (absent != 0)
		ereport(WARNING,
				(errmsg("node %u is not connected, and has not received the new key", absent),
				 errdetail("It can return only while another node still has a key that it knows."),
				 errhint("Let node %u reconnect before you replace more keys.", absent)));
}

/* set_node_key(node_id int, fingerprint text) */
Datum nodedb_set_node_key(PG_FUNCTION_ARGS)
{
	char *fingerprint = text_to_cstring(PG_GETARG_TEXT_PP(1));
	size_t digits = strspn(fingerprint, "0123456789abcdefABCDEF");

	if (digits != 2 * sizeof(WireKey) || fingerprint[digits] != '\0')
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("a key fingerprint must have %d hexadecimal digits", 2 * WIRE_KEY_BYTES),
				 errhint("Run nodedb.status() on the node whose key has changed.")));
	request_change(NODE_CHANGE_KEY, (NdNodeId) PG_GETARG_INT32(0), 0, fingerprint);
	warn_about_absent_nodes((NdNodeId) PG_GETARG_INT32(0));
	PG_RETURN_VOID();
}

/* ---- leaders ---- */

/*
 * transfer_leadership(group_id int, node_id int): returns when this node learns that the target
 * leads the group. A leader aborts a transfer that takes longer than an election timeout (Raft
 * dissertation, section 3.10), and the request is then repeated.
 */
Datum nodedb_transfer_leadership(PG_FUNCTION_ARGS)
{
	request_change(NODE_CHANGE_LEADER, (NdNodeId) PG_GETARG_INT32(1), (uint32) PG_GETARG_INT32(0),
				   "");
	PG_RETURN_VOID();
}

/* set_preferred_zone(zone text): returns when the choice is committed. The leaders move later. */
Datum nodedb_set_preferred_zone(PG_FUNCTION_ARGS)
{
	const char *zone = PG_ARGISNULL(0) ? "" : text_to_cstring(PG_GETARG_TEXT_PP(0));

	command_require_running();
	if (nodedb_shared != NULL && zone[0] != '\0')
		zone_require_data_node(zone);
	request_change(NODE_CHANGE_PREFERRED_ZONE, 0, 0, zone);
	PG_RETURN_VOID();
}

Datum nodedb_balance_leadership(PG_FUNCTION_ARGS)
{
	request_change(NODE_CHANGE_BALANCE, 0, 0, "");
	PG_RETURN_VOID();
}
