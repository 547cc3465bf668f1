/*
 * changes.c: carries out maintenance changes (node/change.h) that a backend has requested through
 * shared memory (admin/change.c).
 *
 * The change is requested again a few times a second, whenever the status is published, until it
 * has taken effect or times out. The views therefore show it when the caller wakes.
 */
#include "changes.h"
#include "worker.h"

#include "utils/timestamp.h"

static void refuse_unknown(const NodedbCommand *c)
{
	if (c->change.kind == NODE_CHANGE_LEADER)
		command_finish(ND_NOTFOUND, 0, "See nodedb.groups and nodedb.nodes.",
					   "there is no group %d with node %u", (int) c->change.number, c->change.node);
	else
		command_finish(ND_NOTFOUND, 0, "See nodedb.nodes.", "there is no node %u in the cluster",
					   c->change.node);
}

static void report_timeout(const NodedbCommand *c)
{
	if (c->change.kind == NODE_CHANGE_LEADER)
		command_finish(ND_BUSY, ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
					   "A node that is down, slow or lagging cannot become the leader. See "
					   "nodedb.health, and try again.",
					   "node %u did not take over the leadership of group %d", c->change.node,
					   (int) c->change.number);
	else if (c->change.kind == NODE_CHANGE_BALANCE)
		command_finish(ND_BUSY, ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
					   "See nodedb.health, and try again.",
					   "not every group has its preferred leader after %d s", c->timeout_ms / 1000);
	else if (c->change.kind == NODE_CHANGE_DRAIN && c->change.why[0] != '\0')
		command_finish(ND_BUSY, ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
					   "Wait until the other node is back in service, or resume it with "
					   "nodedb.resume_node().",
					   "node %u cannot be drained now: %s", c->change.node, c->change.why);
	else if (c->change.why[0] != '\0')
		command_finish(ND_BUSY, ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
					   "See nodedb.status(), and try again.", "could not make the change: %s",
					   c->change.why);
	else
		command_finish(
			ND_NOLEADER, 0,
			"Try again when the cluster has a majority; see nodedb.status(). If some nodes "
			"run an older version, transfer the leadership of group 0 to an upgraded node.",
			"could not get agreement from a majority of the cluster within %d s",
			c->timeout_ms / 1000);
}

void changes_turn(void)
{
	NodedbCommand *c = &nodedb_shared->command;
	CommandKind kind = c->kind;
	NdStatus status;

	pg_read_barrier();
	if (kind == COMMAND_RECOVER)
		recovery_host_turn(c);
	if (kind != COMMAND_CHANGE)
		return;
	if (c->change.kind == NODE_CHANGE_TOKEN)
	{
		if (c->token[0] == '\0' && !command_make_secret(c->token))
		{
			command_finish(ND_IO, ERRCODE_INTERNAL_ERROR, NULL, "could not generate random bytes");
			return;
		}
		wire_token_hash(c->token, strlen(c->token), c->change.token_hash);
	}
	status = node_change(rw.node, &c->change);
	/* Stop if the caller has exited. A request that was already sent may still take effect. */
	if (status == ND_BUSY && c->pid != 0 && GetCurrentTimestamp() < c->deadline)
		return;
	if (status == ND_OK && c->change.kind == NODE_CHANGE_TOKEN)
		command_return_token(c->token);
	else if (status == ND_OK)
		command_finish(ND_OK, 0, NULL, "done");
	else if (status == ND_BUSY)
		report_timeout(c);
	else if (status == ND_NOTFOUND)
		refuse_unknown(c);
	else if (status == ND_VERSION)
		command_finish(status, ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
					   "Install the newest version of nodedb on all nodes first.",
					   "a node of the cluster runs a version that does not support this operation");
	else if (c->change.why[0] != '\0')
		command_finish(status, 0,
					   c->change.kind == NODE_CHANGE_MOVE ? "See nodedb.replicas."
														  : "See nodedb.nodes.",
					   "the request was refused: %s", c->change.why);
	else
		command_finish(status, 0, NULL, "the request was refused: %s", nd_status_text(status));
}
