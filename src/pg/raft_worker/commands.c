/*
 * commands.c: founding a cluster, joining one, answering those who join, membership changes, more data groups: commands that a backend leaves in shared memory.
 *
 * Founding and joining write, in this order: an identity file that says incarnation 0, the log with its groups, and when these are durable the identity
 * file again, with incarnation 1. A crash before the groups are durable leaves incarnation 0 and no groups, which the next start removes; from incarnation
 * 1 on a log without groups is a lost one, and the node must not come back with an empty memory. Joining again with the same name and address gives the
 * same node id (wire.h), so a crash at any point is repaired by calling again.
 */
#include "worker.h"
#include "adopt_server.h"
#include "copies.h"
#include "join_answer.h"
#include "keys.h"
#include "state/member/listen_address.h"
#include "state/member/zone.h"
#include "survey_host.h"
#include "witness_host.h"

#include "node/address.h"
#include "node/adopt.h"
#include "node/keys.h"
#include "node/member_health.h"
#include "node/operate.h"
#include "node/copy_checkpoint.h"
#include "node/recovery/recovery.h"
#include "node/seeds.h"
#include "node/placement/split.h"

#include "state/replica/restored_part.h"
#include "state/member/node_properties.h"
#include "state/member/witness.h"

#include "access/xlog.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/memutils.h"

#define REMOVE_TRIES_MS 10000
#define SECRET_BYTES 16

typedef struct Visitor
{
	uint64 request_id; /* 0 = free */
	uint8 *data;
	size_t len;
	bool only_joins; /* the caller is not a member */
	int ticks_left;
} Visitor;

#define VISITORS 16
/* The caller then asks again. One that has given up must not be admitted much later. */
#define VISITOR_MS 1000

static Visitor visitors[VISITORS];

/* The command under way. */
static struct
{
	bool active;
	Seeds seeds; /* JOIN */
	int ticks_left;
	char address[ND_ADDRESS_MAX]; /* JOIN: of the node that refused */
	JoinToken token;			  /* INIT, JOIN */
	bool accepted;
	bool refused; /* join.text says why */
	WireJoinAnswer join;
	NodeGrowth growth; /* GROW */
	NodeSplit split;   /* GROW, if it has a source */
	uint64 again_tick; /* REMOVE */
} cmd;

void command_finish(NdStatus status, int sqlerrcode, const char *hint, const char *fmt, ...)
{
	NodedbCommand *c = &nodedb_shared->command;
	va_list args;

	c->status = status;
	c->sqlerrcode = sqlerrcode != 0 ? sqlerrcode : nodedb_sqlstate(status);
	strlcpy(c->hint, hint ? hint : "", sizeof(c->hint));
	va_start(args, fmt);
	vsnprintf(c->text, sizeof(c->text), fmt, args);
	va_end(args);
	explicit_bzero(&cmd.token, sizeof(cmd.token));
	explicit_bzero(c->token, sizeof(c->token));
	cmd.active = false;
	c->kind = COMMAND_NONE;
	pg_write_barrier();
	pg_atomic_write_u32(&c->done, 1);
	SetLatch(&ProcGlobal->allProcs[c->pgprocno].procLatch);
}

#define finish(status, ...) command_finish((status), 0, NULL, __VA_ARGS__)

NdStatus command_unlink_identity(void)
{
	char path[MAXPGPATH + 16];

	snprintf(path, sizeof(path), "%s/identity", rw.dir);
	return rw.vfs->ops->unlink(rw.vfs, path);
}

/* Called until it has written. An entry that was delivered is durable, and so is everything before it. */
void command_founded(void)
{
	NodeGroupStatus status;

	if (node_group_status(rw.node, 0, &status) != ND_OK || status.delivered == 0)
		return;
	rw.unborn = store_identity_write(rw.vfs, rw.dir, &rw.identity) != ND_OK;
	if (!rw.unborn)
		raft_worker_remember();
}

static void open_new_store(void)
{
	char error[1024] = "";
	StoreIdentity unborn = rw.identity;
	NdStatus status;

	copies_forget();
	unborn.incarnation = 0;
	rw.unborn = true;
	status = store_identity_write(rw.vfs, rw.dir, &unborn);
	if (status == ND_OK)
		status = raft_worker_open_store(error, sizeof(error));
	if (status == ND_OK && store_groups(rw.store, NULL, 0) > 0)
	{
		store_close(rw.store);
		rw.store = NULL;
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("the log directory \"%s\" already holds a log", rw.dir),
						errhint("Remove it if it is left over from another cluster.")));
	}
	if (status != ND_OK)
		ereport(ERROR, (errcode(nodedb_sqlstate(status)),
						errmsg("could not create the replicated log: %s",
							   error[0] ? error : nd_status_text(status)),
						errhint("The log directory \"%s\" (nodedb.directory) must be writable, and "
								"either empty or new.",
								rw.dir)));
}

static void set_self(WireMember *m, const char *name, NdNodeId node)
{
	memset(m, 0, sizeof(*m));
	m->node = node;
	m->role = RAFT_VOTER;
	strlcpy(m->name, name, sizeof(m->name));
	strlcpy(m->address, listen_address_advertised(), sizeof(m->address));
	m->host_id = GetSystemIdentifier();
	m->key = keys_to_register(false);
}

/* ---- founding ---- */

bool command_make_secret(char *secret)
{
	char raw[SECRET_BYTES];
	bool made = pg_strong_random(raw, sizeof(raw));

	secret[hex_encode(raw, sizeof(raw), secret)] = '\0';
	explicit_bzero(raw, sizeof(raw));
	return made;
}

void command_return_token(const char *secret)
{
	JoinToken token = {.cluster_id = nodedb_shared->cluster_id,
					   .tls_only = node_cluster_requires_tls(rw.node)};
	char text[JOIN_TOKEN_TEXT_MAX];

	strlcpy(token.secret, secret, sizeof(token.secret));
	join_token_format(&token, text);
	finish(ND_OK, "%s", text);
	explicit_bzero(&token, sizeof(token));
	explicit_bzero(text, sizeof(text));
}

static void run_init(NodedbCommand *c)
{
	NdStatus status;

	if (!cmd.active)
	{
		WireMember self;
		WireTrait point;

		if (rw.node != NULL)
		{
			finish(ND_INVALID, "this server is already node %u of a cluster", nodedb_shared->self);
			return;
		}
		memset(&cmd, 0, sizeof(cmd));
		cmd.active = true;
		strlcpy(cmd.token.secret, c->token, sizeof(cmd.token.secret));
		if (!pg_strong_random(&cmd.token.cluster_id, sizeof(cmd.token.cluster_id)) ||
			(cmd.token.secret[0] == '\0' && !command_make_secret(cmd.token.secret)))
			ereport(ERROR,
					(errcode(ERRCODE_INTERNAL_ERROR), errmsg("could not generate random bytes")));
		/* A restored backup has the key of the node that it was taken from. */
		status = keys_remove_file();
		if (status != ND_OK)
			ereport(ERROR, (errcode(nodedb_sqlstate(status)),
							errmsg("could not remove the old node key in \"%s\": %s", rw.dir,
								   nd_status_text(status))));
		rw.transport = raft_worker_connect(1, cmd.token.cluster_id, 1, listen_address_bound());
		memset(&rw.identity, 0, sizeof(rw.identity));
		rw.identity.cluster_id = cmd.token.cluster_id;
		rw.identity.node = 1;
		rw.identity.incarnation = 1;
		rw.identity.host_id = GetSystemIdentifier();
		witness_remember(false);
		open_new_store();
		set_self(&self, c->name, 1);
		if (wire_trait_find(c->traits, RECOVERY_POINT_TRAIT, &point))
		{
			status = node_bootstrap_restored(rw.store, &self, point.value, c->data_groups, c->shown,
											 rw.limits);
			/* It is the last trait, and must not become one of the cluster's. */
			*strstr(c->traits, RECOVERY_POINT_TRAIT) = '\0';
		}
		else
			status =
				c->kind == COMMAND_ADOPT
					? node_bootstrap_adopted(rw.store, &self, c->data_groups, c->shown, rw.limits)
					: node_bootstrap(rw.store, &self, c->data_groups);
		/* With one data group as well: it costs nothing while it sleeps, and groups can be added later. */
		if (status == ND_OK)
			status = node_bootstrap_sequencer(rw.store, &self);
		if (status != ND_OK)
			ereport(ERROR, (errcode(nodedb_sqlstate(status)),
							errmsg("could not create the cluster: %s", nd_status_text(status))));
		raft_worker_start_node(NULL, 0);
		node_set_traits(rw.node, c->traits);
	}
	/* The token's hash goes through the log of the metadata group: wait until it is in force. */
	status = node_set_token(rw.node, cmd.token.secret, strlen(cmd.token.secret));
	if (status == ND_OK)
		command_return_token(cmd.token.secret);
	else if (status != ND_BUSY && status != ND_NOTLEADER && status != ND_NOLEADER)
		finish(status, "could not store the join token: %s", nd_status_text(status));
}

/* ---- joining ---- */

static void ask_to_join(NodedbCommand *c, Seed *seed)
{
	WireJoinRequest request;
	NdBuf bytes;

	memset(&request, 0, sizeof(request));
	strlcpy(request.token, cmd.token.secret, sizeof(request.token));
	strlcpy(request.name, c->name, sizeof(request.name));
	strlcpy(request.address, listen_address_advertised(), sizeof(request.address));
	strlcpy(request.zone, nodedb_zone, sizeof(request.zone));
	request.host_id = GetSystemIdentifier();
	request.format_min = 1;
	request.format_max = ENTRY_FORMAT;
	raft_worker_add_formats(&request.formats);
	node_own_formats(&request.formats);
	strlcpy(request.traits, c->traits, sizeof(request.traits));
	request.groups_max = Min(nodedb_shared->max_groups - 1, ENTRY_GROUPS_MAX);
	request.replaces = c->node;
	request.key = keys_to_register(cmd.token.tls_only);
	request.witness = c->witness;
	nd_buf_init(&bytes);
	if (wire_encode_join_request(&request, &bytes) != ND_OK || bytes.failed ||
		rw.transport->ops->request(rw.transport, seed->address, seed->request_id, bytes.data,
								   bytes.len, SEEDS_REQUEST_MS) != ND_OK)
		seeds_failed(&cmd.seeds, seed, "could not send the request");
	nd_buf_free(&bytes);
	explicit_bzero(&request, sizeof(request));
}

static void become_member(void)
{
	NdStatus status;

	if (cmd.join.n_data_groups >= nodedb_shared->max_groups)
		ereport(ERROR,
				(errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED),
				 errmsg("the cluster has %u groups, but nodedb.max_groups is %u",
						cmd.join.n_data_groups + 1, nodedb_shared->max_groups),
				 errhint("Increase nodedb.max_groups, restart the server, and join again.")));
	raft_worker_disconnect();
	rw.transport =
		raft_worker_connect(cmd.join.node, cmd.token.cluster_id, 1, listen_address_bound());
	memset(&rw.identity, 0, sizeof(rw.identity));
	rw.identity.cluster_id = cmd.token.cluster_id;
	rw.identity.node = cmd.join.node;
	rw.identity.incarnation = 1;
	rw.identity.host_id = GetSystemIdentifier();
	rw.limits.keys_max = cmd.join.certifier_keys_max;
	rw.limits.ids_max = cmd.join.certifier_ids_max;
	witness_host_join(&cmd.join, nodedb_shared->command.witness);
	replaces_write(nodedb_shared->command.node);
	join_answer_save(&cmd.join);
	open_new_store();
	if (restored_part_is_adopting())
		status = node_bootstrap_restored(rw.store, NULL, NULL, cmd.join.n_data_groups,
										 nodedb_shared->command.shown, rw.limits);
	else
		status = node_bootstrap_joining(rw.store, cmd.join.n_data_groups);
	if (status == ND_OK && cmd.join.has_sequencer)
		status = node_bootstrap_sequencer(rw.store, NULL);
	if (status != ND_OK)
		ereport(ERROR, (errcode(nodedb_sqlstate(status)),
						errmsg("could not join the cluster: %s", nd_status_text(status))));
	raft_worker_start_node(cmd.join.members, cmd.join.n_members);
	if (cmd.join.tls_required)
		node_require_tls(rw.node);
}

/* All differences as the detail, what to do about the first one as the hint. */
static void refuse_join(NodedbCommand *c)
{
	const char *at = c->traits;
	const char *hint = NULL;
	WireTrait mine;
	WireTrait cluster;

	while (wire_trait_differs(&at, cmd.join.traits, &mine, &cluster))
	{
		size_t len = strlen(c->detail);

		if (mine.name[0] == '~')
			continue;
		if (hint == NULL)
			hint = node_properties_remedy(mine.name, cmd.join.traits, true);
		snprintf(c->detail + len, sizeof(c->detail) - len,
				 "%s%s: \"%s\" here, \"%s\" in the cluster.", len > 0 ? " " : "", mine.name,
				 mine.value, cluster.value);
	}
	command_finish(ND_WRONG_CLUSTER, hint != NULL ? ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE : 0,
				   hint, "the node at \"%s\" refused: %s", cmd.address, cmd.join.text);
}

/* The detail lists every address with its cause. */
static void give_up_join(NodedbCommand *c, SeedsState state)
{
	const char *hint = "A seed is the node port of a running node (nodedb.advertise or "
					   "nodedb.listen, port 6543 by default), not the port for "
					   "PostgreSQL clients. Check the addresses, the firewall, and that the "
					   "nodedb.tls_* settings match the cluster's.";
	const Seed *refusal = seeds_refusal(&cmd.seeds);

	if (state != SEEDS_REFUSED || cmd.seeds.count > 1)
		seeds_describe(&cmd.seeds, c->detail, sizeof(c->detail));
	if (state == SEEDS_REFUSED)
		finish(ND_WRONG_CLUSTER, "the node at \"%s\" refused: %s", refusal->address,
			   refusal->cause);
	else if (state == SEEDS_UNREACHABLE)
		command_finish(ND_NOLEADER, 0, hint,
					   "could not get an answer from a cluster at any seed address");
	else
		command_finish(
			ND_NOLEADER, 0,
			"Check with nodedb.status() that the cluster has a majority, and that this server "
			"can reach all of its nodes. A lost data group needs nodedb.recover_group() first.",
			"could not get an answer from a cluster within %d s", SEEDS_TOTAL_MS / 1000);
}

static void run_join(NodedbCommand *c)
{
	Seed *seed;

	if (!cmd.active)
	{
		char why[HOST_PORT_WHY_BYTES];

		if (rw.node != NULL)
		{
			finish(ND_INVALID, "this server is already node %u of a cluster", nodedb_shared->self);
			return;
		}
		memset(&cmd, 0, sizeof(cmd));
		if (!join_token_parse(c->token, &cmd.token))
		{
			finish(ND_INVALID,
				   "invalid join token: use the token that nodedb.init_cluster() returned");
			return;
		}
		if (!seeds_init(&cmd.seeds, c->seeds, why))
			elog(ERROR, "invalid seed: %s", why); /* the backend has checked the list */
		/* A restored backup has the key of the node that it was taken from. */
		if (restored_part_is_adopting() && keys_remove_file() != ND_OK)
			ereport(ERROR, (errcode(ERRCODE_IO_ERROR),
							errmsg("could not remove the old node key in \"%s\"", rw.dir)));
		cmd.active = true;
		/* A node port that cannot be had is found out before the cluster knows this node. */
		rw.transport = raft_worker_connect(0, cmd.token.cluster_id, 0, listen_address_bound());
		raft_worker_disconnect();
		rw.transport = raft_worker_connect(0, cmd.token.cluster_id, 0, NULL);
		keys_use_token(&cmd.token);
	}
	if (!cmd.accepted && c->pid == 0)
	{
		raft_worker_disconnect();
		finish(ND_INVALID, "cancelled");
		return;
	}
	if (cmd.refused)
	{
		raft_worker_disconnect();
		refuse_join(c);
		return;
	}
	if (cmd.accepted)
	{
		cmd.accepted = false;
		become_member();
		finish(ND_OK, "%u", nodedb_shared->self);
		return;
	}
	if (seeds_state(&cmd.seeds) != SEEDS_TRYING)
	{
		raft_worker_disconnect();
		give_up_join(c, seeds_state(&cmd.seeds));
		return;
	}
	c->is_deferred = cmd.seeds.deferred_ms != 0;
	while ((seed = seeds_next(&cmd.seeds)) != NULL)
		ask_to_join(c, seed);
}

/* Between nodes that do not fit together by their versions, clusters or certificates: it will not be otherwise the next time. */
void command_peer_refused(const char *address, const char *text)
{
	if (cmd.active)
		seeds_refused(&cmd.seeds, address, text);
}

void command_answer(void *ctx, uint64_t request_id, bool ok, const uint8_t *data, size_t len)
{
	Seed *seed;

	if (survey_host_answer(request_id, ok, data, len) || copies_answer(request_id, ok, data, len))
		return;
	if ((rw.node != NULL && node_take_answer(rw.node, request_id, ok, data, len)) ||
		removal_check_answer(request_id, ok, data, len) || !cmd.active)
		return;
	seed = seeds_find_request(&cmd.seeds, request_id);
	/* A later answer from another seed must not overwrite the decision in cmd.join. */
	if (seed == NULL || cmd.accepted || cmd.refused ||
		!seeds_take_answer(&cmd.seeds, seed, ok, data, len, &cmd.join))
		return;
	strlcpy(cmd.address, seed->address, sizeof(cmd.address));
	cmd.accepted = cmd.join.kind == WIRE_JOIN_ACCEPTED;
	cmd.refused = !cmd.accepted;
}

/* ---- answering those who join ---- */

static bool answer_visitor(uint64 request_id, const uint8 *data, size_t len, bool only_joins)
{
	NdBuf answer;
	NdStatus status;

	nd_buf_init(&answer);
	if ((!only_joins && node_answer_words(rw.node, data, len, &answer)) ||
		adopt_refuse_join(data, len, &answer))
		status = ND_OK;
	else
		status = only_joins ? node_answer_joiner(rw.node, data, len, &answer)
							: node_handle_join(rw.node, data, len, &answer);
	if (status == ND_OK && !answer.failed)
		(void) rw.transport->ops->answer(rw.transport, request_id, answer.data, answer.len);
	else if (status != ND_BUSY)
		(void) rw.transport->ops->answer(rw.transport, request_id, NULL, 0);
	nd_buf_free(&answer);
	return status != ND_BUSY;
}

static void take_visitor(uint64 request_id, const uint8 *data, size_t len, bool only_joins)
{
	if (survey_host_request(request_id, data, len))
		return;
	if (rw.node == NULL)
	{
		(void) rw.transport->ops->answer(rw.transport, request_id, NULL, 0);
		return;
	}
	if (answer_visitor(request_id, data, len, only_joins))
		return;
	for (int i = 0; i < VISITORS; i++)
		if (visitors[i].request_id == 0)
		{
			visitors[i].data = nd_alloc(len);
			if (visitors[i].data == NULL)
				break;
			memcpy(visitors[i].data, data, len);
			visitors[i].len = len;
			visitors[i].only_joins = only_joins;
			visitors[i].request_id = request_id;
			visitors[i].ticks_left = VISITOR_MS / TICK_MS;
			return;
		}
	(void) rw.transport->ops->answer(rw.transport, request_id, NULL,
									 0); /* too many at once: they ask again */
}

void command_request(void *ctx, uint64_t request_id, const uint8_t *data, size_t len)
{
	if (!copies_request(request_id, data, len))
		take_visitor(request_id, data, len, false);
}

void command_join_request(void *ctx, uint64_t request_id, const uint8_t *data, size_t len)
{
	take_visitor(request_id, data, len, true);
}

void command_tick(void)
{
	seeds_tick(&cmd.seeds, TICK_MS);
	survey_host_tick();
	cmd.ticks_left--;
	if (rw.node == NULL || rw.transport == NULL)
		return;
	for (Visitor *visitor = visitors; visitor < visitors + VISITORS; visitor++)
	{
		if (visitor->request_id == 0)
			continue;
		if (visitor->ticks_left-- <= 0)
			(void) rw.transport->ops->answer(rw.transport, visitor->request_id, NULL, 0);
		else if (!answer_visitor(visitor->request_id, visitor->data, visitor->len,
								 visitor->only_joins))
			continue;
		nd_free(visitor->data);
		visitor->request_id = 0;
	}
}

/* ---- membership and leadership ---- */

/* Returns false if it has ended the command instead. */
static bool begin_member_command(int timeout_ms)
{
	memset(&cmd, 0, sizeof(cmd));
	cmd.active = true;
	cmd.ticks_left = timeout_ms / TICK_MS;
	if (rw.node == NULL)
		finish(ND_INVALID, "this server is not a node of a cluster");
	return cmd.active;
}

/* From any node: the leader of group 0 does it. */
static void run_remove(NodedbCommand *c)
{
	NdStatus status;
	NdNodeId ends[2];

	if (!cmd.active && !begin_member_command(REMOVE_TRIES_MS))
		return;
	status = node_want_removal(rw.node, c->node, &cmd.again_tick);
	if (status == ND_OK)
		finish(ND_OK, "done");
	else if (status == ND_NOTFOUND)
		command_finish(status, 0, "See nodedb.nodes.", "there is no node %u in the cluster",
					   c->node);
	else if (status == ND_INVALID)
		command_finish(status, 0, "To shut down the cluster permanently, stop its servers.",
					   "cannot remove node %u because it is the last %s", c->node,
					   witness_host_cluster_has_one() ? "data node" : "voter");
	else if (status != ND_BUSY)
		finish(status, "the request was refused: %s", nd_status_text(status));
	else if (cmd.ticks_left <= 0 && node_is_only_path(rw.node, c->node, ends))
		command_finish(
			ND_INVALID, ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
			"Repair the link between those nodes first. See nodedb.status().",
			"could not remove node %u because it is the only path between nodes %u and %u", c->node,
			ends[0], ends[1]);
	else if (cmd.ticks_left <= 0)
		command_finish(
			ND_NOLEADER, 0,
			"Try again when the cluster has a majority; see nodedb.status(). If some nodes run the "
			"first release, call the function "
			"on the leader of group 0 (see nodedb.groups).",
			"could not get agreement from a majority of the cluster within %d s to remove node %u",
			REMOVE_TRIES_MS / 1000, c->node);
}

/* ---- more data groups ---- */

static void refuse_growth(NodedbCommand *c, NdStatus status)
{
	const NodeGrowth *g = &cmd.growth;

	switch (status)
	{
		case ND_TOOBIG:
			snprintf(c->detail, sizeof(c->detail), "Node %u has room for %u data groups.", g->node,
					 g->room);
			command_finish(
				status, ERRCODE_CONFIGURATION_LIMIT_EXCEEDED,
				psprintf("Set nodedb.max_groups to %u or more on every node, restart the "
						 "servers one at a time, and try again.",
						 g->n_data_groups + 1),
				"there is no room for %u data groups", g->n_data_groups);
			break;
		default:
			finish(status, "could not add data groups: %s", nd_status_text(status));
			break;
	}
}

static void growth_timed_out(NodedbCommand *c)
{
	const NodeGrowth *g = &cmd.growth;

	if (g->sent && cmd.split.source != 0)
	{
		strlcpy(c->detail,
				"No table has changed its group. An empty data group may still be added.",
				sizeof(c->detail));
		command_finish(ND_NOLEADER, 0, "Try again when no replica is moving; see nodedb.status().",
					   "could not split data group %u within %d ms", cmd.split.source,
					   c->timeout_ms);
	}
	else if (g->sent)
	{
		snprintf(c->detail, sizeof(c->detail),
				 "The request for a total of %u data groups was sent, and may still take effect.",
				 g->n_data_groups);
		command_finish(ND_NOLEADER, ERRCODE_T_R_STATEMENT_COMPLETION_UNKNOWN,
					   "See nodedb.groups before you try again.",
					   "could not confirm within %d ms that the data groups were added",
					   c->timeout_ms);
	}
	else if (g->node != 0)
	{
		snprintf(c->detail, sizeof(c->detail),
				 "Node %u has not reported its limit, because it is unreachable or runs a version "
				 "that cannot add data "
				 "groups. Nothing was changed.",
				 g->node);
		command_finish(
			ND_NOLEADER, ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
			psprintf("Start node %u, or remove it with nodedb.remove_node(%u), and try again.",
					 g->node, g->node),
			"could not confirm that all nodes have room for more data groups");
	}
	else
	{
		strlcpy(c->detail, "A majority of the nodes did not respond. Nothing was changed.",
				sizeof(c->detail));
		command_finish(ND_NOLEADER, 0,
					   "Try again when the cluster has a majority; see nodedb.nodes.",
					   "could not add data groups within %d ms", c->timeout_ms);
	}
}

/* The caller holds its reservation, so the entry that has granted it is delivered. */
static NodeSplit describe_split(const NodedbCommand *c)
{
	TxnId txn = {nodedb_shared->self, nodedb_shared->incarnation,
				 nodedb_slots[pg_backend(&ProcGlobal->allProcs[c->pgprocno])].counter};
	NodeGroupStatus schema = {0};

	(void) node_group_status(rw.node, 1, &schema);
	return (NodeSplit){
		.source = c->group, .target = c->data_groups, .txn = txn, .index = schema.delivered};
}

/* The caller has the schema changes of the cluster for itself, and with them all other such calls; a command whose caller has gone ends by itself. */
static void run_grow(NodedbCommand *c)
{
	NdStatus status;

	if (!cmd.active)
	{
		if (!begin_member_command(c->timeout_ms))
			return;
		cmd.growth.n_data_groups = c->data_groups;
		if (c->group != 0)
			cmd.split = describe_split(c);
		c->group = 0;
	}
	status = cmd.split.source != 0 ? node_split_group(rw.node, &cmd.split, &cmd.growth)
								   : node_add_groups(rw.node, &cmd.growth);
	if (status == ND_NOTFOUND && cmd.split.source != 0)
		command_finish(status, ERRCODE_T_R_SERIALIZATION_FAILURE, "Retry the transaction.",
					   "could not split data group %u because another group was added concurrently",
					   cmd.split.source);
	else if (status == ND_OK ||
			 (cmd.ticks_left <= 0 && node_data_groups(rw.node) >= c->data_groups))
	{
		raft_worker_count_groups();
		finish(ND_OK, "done");
	}
	else if (status != ND_BUSY)
		refuse_growth(c, status);
	else if (cmd.ticks_left <= 0)
		growth_timed_out(c);
}

void command_run(void)
{
	NodedbCommand *c = &nodedb_shared->command;

	(void) adopt_turn();
	if (c->kind == COMMAND_NONE)
		return;
	pg_read_barrier();
	PG_TRY();
	{
		switch (c->kind)
		{
			case COMMAND_INIT:
			case COMMAND_ADOPT:
				run_init(c);
				break;
			case COMMAND_JOIN:
				run_join(c);
				break;
			case COMMAND_SURVEY:
				survey_host_run(c);
				break;
			case COMMAND_REMOVE:
				run_remove(c);
				break;
			case COMMAND_GROW:
				run_grow(c);
				break;
			case COMMAND_CHANGE: /* changes_turn() runs this and the next */
			case COMMAND_RECOVER:
			case COMMAND_NONE:
				break;
		}
	}
	PG_CATCH();
	{
		ErrorData *edata;

		/* Before the node runs nothing depends on this worker: tell the caller, and take back what was begun. */
		if (rw.node != NULL)
			PG_RE_THROW();
		MemoryContextSwitchTo(TopMemoryContext);
		edata = CopyErrorData();
		FlushErrorState();
		raft_worker_disconnect();
		if (rw.store)
			store_close(rw.store);
		rw.store = NULL;
		rw.unborn = false;
		(void) command_unlink_identity();
		status_state(MEMBER_NONE, "not in a cluster");
		elog(LOG, "nodedb: %s", edata->message);
		command_finish(ND_INVALID, edata->sqlerrcode, edata->hint, "%s", edata->message);
		FreeErrorData(edata);
	}
	PG_END_TRY();
}

void command_refuse(const char *why)
{
	if (nodedb_shared->command.kind != COMMAND_NONE)
		command_finish(ND_INVALID, ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
					   "See nodedb.status(). Fix the cause and restart the server.",
					   "this node could not start: %s", why);
}
