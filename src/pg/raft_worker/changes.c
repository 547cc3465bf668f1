/*
 * changes.c: carries out maintenance changes (node/change.h) that a backend has requested through
 * shared memory (admin/change.c).
 *
 * A request uses the command slot with COMMAND_NONE, so these changes and the commands of
 * commands.c exclude each other. The change is requested again a few times a second, whenever the
 * status is published, until it has taken effect or times out.
 */
#include "changes.h"
#include "worker.h"

#include "core/wire/join_token.h"
#include "state/replica/group_recovery.h"
#include "state/member/health.h"
#include "node/change.h"
#include "node/keys.h"

#include "utils/builtins.h"
#include "utils/timestamp.h"

#define TOKEN_SECRET_BYTES 33

static struct
{
	bool active;
	TimestampTz until;
	NodeChange change;
	char secret[TOKEN_SECRET_BYTES]; /* TOKEN */
} run;

static void finish_change(NdStatus status, int sqlerrcode, const char *hint, const char *fmt, ...)
	pg_attribute_printf(4, 5);

/*
 * Complete the change and wake the caller. If sqlerrcode is 0, it is derived from the status. The
 * text is the result if the status is ND_OK, and otherwise the error message.
 */
static void finish_change(NdStatus status, int sqlerrcode, const char *hint, const char *fmt, ...)
{
	NodedbCommand *c = &nodedb_shared->command;
	va_list args;

	c->status = status;
	c->sqlerrcode = sqlerrcode;
	c->detail[0] = '\0';
	strlcpy(c->hint, hint != NULL ? hint : "", sizeof(c->hint));
	va_start(args, fmt);
	vsnprintf(c->text, sizeof(c->text), fmt, args);
	va_end(args);
	c->change = 0;
	pg_write_barrier();
	pg_atomic_write_u32(&c->done, 1);
	SetLatch(&ProcGlobal->allProcs[c->pgprocno].procLatch);
}

static bool make_secret(void)
{
	uint8 raw[(TOKEN_SECRET_BYTES - 1) / 2];

	if (!pg_strong_random(raw, sizeof(raw)))
		return false;
	for (int i = 0; i < (int) lengthof(raw); i++)
		sprintf(run.secret + 2 * i, "%02x", raw[i]);
	explicit_bzero(raw, sizeof(raw));
	return true;
}

static bool begin_change(const NodedbCommand *c)
{
	memset(&run, 0, sizeof(run));
	run.active = true;
	run.until = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), c->timeout_ms);
	run.change.kind = (NodeChangeKind) c->change;
	run.change.node = c->node;
	run.change.number = c->number;
	strlcpy(run.change.name, c->name, sizeof(run.change.name));
	if (run.change.kind == NODE_CHANGE_MOVE)
		run.change.target = nodedb_health->replicas.move_target;
	if (run.change.kind == NODE_CHANGE_KEY)
		(void) hex_decode(c->token, 2 * sizeof(run.change.key), (char *) run.change.key.bytes);
	if (run.change.kind != NODE_CHANGE_TOKEN)
		return true;
	if (!make_secret())
		return false;
	wire_token_hash(run.secret, strlen(run.secret), run.change.token_hash);
	return true;
}

static void return_token(void)
{
	JoinToken token = {.cluster_id = nodedb_shared->cluster_id,
					   .tls_only = node_cluster_requires_tls(rw.node)};
	char text[JOIN_TOKEN_TEXT_MAX];

	strlcpy(token.secret, run.secret, sizeof(token.secret));
	join_token_format(&token, text);
	finish_change(ND_OK, 0, NULL, "%s", text);
	explicit_bzero(&token, sizeof(token));
	explicit_bzero(text, sizeof(text));
}

static void refuse_unknown(void)
{
	if (run.change.kind == NODE_CHANGE_LEADER)
		finish_change(ND_NOTFOUND, 0, "See nodedb.groups and nodedb.nodes.",
					  "there is no group %d with node %u", (int) run.change.number,
					  run.change.node);
	else
		finish_change(ND_NOTFOUND, 0, "See nodedb.nodes.", "there is no node %u in the cluster",
					  run.change.node);
}

static void report_timeout(const NodedbCommand *c)
{
	if (run.change.kind == NODE_CHANGE_LEADER)
		finish_change(ND_BUSY, ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
					  "A node that is down, slow or lagging cannot become the leader. See "
					  "nodedb.health, and try again.",
					  "node %u did not take over the leadership of group %d", run.change.node,
					  (int) run.change.number);
	else if (run.change.kind == NODE_CHANGE_BALANCE)
		finish_change(ND_BUSY, ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
					  "See nodedb.health, and try again.",
					  "not every group has its preferred leader after %d s", c->timeout_ms / 1000);
	else if (run.change.kind == NODE_CHANGE_DRAIN && run.change.why[0] != '\0')
		finish_change(ND_BUSY, ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
					  "Wait until the other node is back in service, or resume it with "
					  "nodedb.resume_node().",
					  "node %u cannot be drained now: %s", run.change.node, run.change.why);
	else if (run.change.why[0] != '\0')
		finish_change(ND_BUSY, ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
					  "See nodedb.status(), and try again.", "could not make the change: %s",
					  run.change.why);
	else
		finish_change(
			ND_NOLEADER, 0,
			"Try again when the cluster has a majority; see nodedb.status(). If some nodes "
			"run an older version, transfer the leadership of group 0 to an upgraded node.",
			"could not get agreement from a majority of the cluster within %d s",
			c->timeout_ms / 1000);
}

void changes_turn(void)
{
	NodedbCommand *c = &nodedb_shared->command;
	NdStatus status;

	if (c->change == 0)
		return;
	pg_read_barrier();
	if (c->change == CHANGE_RECOVER_GROUP)
	{
		recovery_host_turn();
		return;
	}
	if (!run.active && !begin_change(c))
	{
		run.active = false;
		finish_change(ND_IO, ERRCODE_INTERNAL_ERROR, NULL, "could not generate random bytes");
		return;
	}
	status = node_change(rw.node, &run.change);
	/* Stop if the caller has exited. A request that was already sent may still take effect. */
	if (status == ND_BUSY && c->pid != 0 && GetCurrentTimestamp() < run.until)
		return;
	run.active = false;
	if (status == ND_OK && run.change.kind == NODE_CHANGE_TOKEN)
		return_token();
	else if (status == ND_OK)
		finish_change(ND_OK, 0, NULL, "done");
	else if (status == ND_BUSY)
		report_timeout(c);
	else if (status == ND_NOTFOUND)
		refuse_unknown();
	else if (status == ND_VERSION)
		finish_change(status, ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
					  "Install the newest version of nodedb on all nodes first.",
					  "a node of the cluster runs a version that does not support this operation");
	else if (run.change.why[0] != '\0')
		finish_change(status, 0,
					  run.change.kind == NODE_CHANGE_MOVE ? "See nodedb.replicas."
														  : "See nodedb.nodes.",
					  "the request was refused: %s", run.change.why);
	else
		finish_change(status, 0, NULL, "the request was refused: %s", nd_status_text(status));
	explicit_bzero(run.secret, sizeof(run.secret));
}
