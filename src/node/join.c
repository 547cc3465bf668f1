/*
 * join.c: who may come in and under which id: the meta record of group 0 (token hash, highest id ever, number of data groups, limits of the
 * certifiers), and join requests.
 *
 * Invariants:
 * 1. The meta record is written by a leader only when it has delivered everything committed: it changes what it knows, never what it has missed.
 * 2. A join is accepted when the configuration with the new member is committed, not before: an id that was told to somebody stays his.
 * 3. The same name, address and host id get the same id, however often they ask, until that node has acknowledged anything: one that asks then has
 *    lost its log, and what it once promised must not be answered for by an empty one. It is removed, and joins as a new node.
 */
#include <stdio.h>
#include <string.h>

#include "node_internal.h"
#include "introduction.h"
#include "operate.h"
#include "donors.h"
#include "zones.h"
#include "witness.h"
#include "node/recovery/recovery_internal.h"
#include "routes_internal.h"

NdStatus node__take_meta(Node *n, const RaftEntry *e)
{
	WireMeta	meta;
	NdStatus	status = e->payload == NULL ? ND_INVALID : wire_decode_meta(e->payload->data, e->payload->len, &meta);

	/* The cluster goes by what it says: to go on by an older record, or to write one above it, would undo that. */
	if (status == ND_VERSION)
		return status;
	if (status != ND_OK)
	{
		node__log(n, 2, "could not decode entry %llu of group 0: %s", (unsigned long long) e->index, nd_status_text(status));
		return ND_OK;
	}
	if (meta.replication_factor != n->meta.replication_factor)
		node__alarm(n->groups[0], "the cluster keeps %u replicas of each data group, but this version places one on every node", meta.replication_factor);
	if (strcmp(meta.preferred_zone, n->meta.preferred_zone) != 0)
		node__unpin_leaders(n);
	n->meta = meta;
	n->has_meta = true;
	node__disputes_formats(n);
	n->changed = true;
	return node__make_groups(n, e->index);
}

/* The limits in the log of group 0, delivered or not: they are the same in all its records. */
static bool limits_in_log(Node *n, CertifierLimits *out)
{
	bool		found = false;

	for (uint64_t i = store_first_index(n->store, ND_GROUP_META); !found && i <= store_last_index(n->store, ND_GROUP_META); i++)
	{
		RaftEntry	e;
		uint32_t	got = 0;
		WireMeta	meta;

		if (store_entries(n->store, ND_GROUP_META, i, i + 1, UINT32_MAX, &e, 1, &got) != ND_OK || got == 0)
			return false;
		found = e.kind == RAFT_ENTRY_DATA && e.payload != NULL && wire_decode_meta(e.payload->data, e.payload->len, &meta) == ND_OK;
		if (found)
			*out = (CertifierLimits) {.keys_max = meta.certifier_keys_max, .ids_max = meta.certifier_ids_max};
		nd_blob_unref(e.payload);
	}
	return found;
}

CertifierLimits node__certifier_limits(Node *n)
{
	CertifierLimits limits = n->config.certifier;

	if (n->has_meta)
		limits = (CertifierLimits) {.keys_max = n->meta.certifier_keys_max, .ids_max = n->meta.certifier_ids_max};
	else
		(void) limits_in_log(n, &limits);
	return limits;
}

static WireMeta wanted_meta(const Node *n)
{
	WireMeta	m = n->meta;

	if (!n->has_meta)
	{
		m.formats = WIRE_FORMATS_FIRST;
		m.n_data_groups = node__data_groups(n);
		m.certifier_keys_max = n->config.certifier.keys_max;
		m.certifier_ids_max = n->config.certifier.ids_max;
	}
	node__want_formats(n, &m);
	node__give_up(n, &m);
	m.tls_required |= node__wants_tls(n, &m);
	if (n->highest_seen > m.highest_node)
		m.highest_node = n->highest_seen;
	if (n->want_token && n->token_term == n->groups[0]->term)
	{
		m.has_token = true;
		memcpy(m.token_hash, n->token_hash, sizeof(m.token_hash));
	}
	return m;
}

bool node__meta_settled(const Node *n)
{
	NodeGroup  *g = n->groups[0];

	raft_status(g->raft, &g->node->scratch_status);
	return node__ready(g) && g->leads && n->scratch_status.term_committed && g->delivered >= g->commit &&
		!(n->meta_proposed > g->delivered && n->meta_term == g->term);
}

NdStatus node__propose_record(Node *n, const NdBuf *record)
{
	NodeGroup  *g = n->groups[0];
	NdBlob	   *blob = nd_blob_new(record->data, (uint32_t) record->len);
	uint64_t	index;
	uint64_t	term;
	NdStatus	status;

	if (blob == NULL)
		return ND_NOMEM;
	status = raft_propose(g->raft, &blob, 1, &index, &term);
	if (status == ND_OK)
	{
		n->meta_proposed = index;
		n->meta_term = term;
	}
	node__wake(g);
	node__event(g, status);
	nd_blob_unref(blob);
	return status;
}

NdStatus node__propose_meta(Node *n, const WireMeta *m)
{
	NdBuf		buf;
	NdStatus	status;

	nd_buf_init(&buf);
	status = wire_encode_meta(m, &buf);
	if (status == ND_OK)
		status = node__propose_record(n, &buf);
	nd_buf_free(&buf);
	return status;
}

void node__reconcile_meta(Node *n)
{
	WireMeta	m = wanted_meta(n);

	if (!node__meta_settled(n))
		return;
	if (n->has_meta && m.highest_node == n->meta.highest_node && m.has_token == n->meta.has_token && m.tls_required == n->meta.tls_required &&
		wire_token_equal(m.token_hash, n->meta.token_hash) && memcmp(&m.formats, &n->meta.formats, sizeof(m.formats)) == 0 &&
		memcmp(m.given_up, n->meta.given_up, sizeof(m.given_up)) == 0 && strcmp(m.traits, n->meta.traits) == 0)
		return;
	(void) node__propose_meta(n, &m);
}

NdStatus node_set_token(Node *n, const void *secret, size_t len)
{
	if (n->failed != ND_OK)
		return n->failed;
	if (n->groups[0]->stopped != NULL)
		return ND_FROZEN;
	if (!raft_is_leader(n->groups[0]->raft))
		return ND_NOTLEADER;
	wire_token_hash(secret, len, n->token_hash);
	if (n->has_meta && n->meta.has_token && wire_token_equal(n->meta.token_hash, n->token_hash))
	{
		n->want_token = false;
		return ND_OK;
	}
	n->want_token = true;
	n->token_term = n->groups[0]->term;
	node__wake(n->groups[0]);
	return ND_BUSY;
}

/* ---- join requests ---- */

static void refuse(WireJoinAnswer *a, const char *text)
{
	a->kind = WIRE_JOIN_REFUSED;
	snprintf(a->text, sizeof(a->text), "%s", text);
}

static void elsewhere(const Node *n, WireJoinAnswer *a)
{
	const RaftMember *m = raft_configuration_find(&n->goal, n->groups[0]->leader);
	WireMember	w;

	a->kind = WIRE_JOIN_ELSEWHERE;
	if (m != NULL && wire_member_from_raft(m, &w) == ND_OK)
		memcpy(a->leader_address, w.address, sizeof(a->leader_address));
	snprintf(a->text, sizeof(a->text), "this node does not lead the metadata group");
}

static void accept(const Node *n, NdNodeId id, WireJoinAnswer *a)
{
	a->kind = WIRE_JOIN_ACCEPTED;
	a->cluster_id = n->config.cluster_id;
	a->node = id;
	a->n_data_groups = n->meta.n_data_groups;
	a->certifier_keys_max = n->meta.certifier_keys_max;
	a->certifier_ids_max = n->meta.certifier_ids_max;
	a->has_sequencer = n->sequencer_group != NULL;
	a->tls_required = n->meta.tls_required;
	for (uint32_t i = 0; i < n->goal.n; i++)
		if (wire_member_from_raft(&n->goal.members[i], &a->members[a->n_members]) == ND_OK)
			a->n_members++;
}

/* Has this member a vote anywhere, or has it acknowledged entries of group 0 to us? scratch_status: group 0's. */
static bool has_begun(const Node *n, NdNodeId id)
{
	for (uint32_t i = 0; i < n->n_groups; i++)
	{
		const RaftMember *m = raft_configuration_find(raft_configuration(n->groups[i]->raft), id);

		if (m != NULL && m->role == RAFT_VOTER)
			return true;
	}
	for (uint32_t i = 0; i < n->scratch_status.n_peers; i++)
		if (n->scratch_status.peers[i].node == id && n->scratch_status.peers[i].match > 0)
			return true;
	return false;
}

/* A group without a leader could never copy the replica, so the joining server should not wait for it. */
static bool is_handing_over_replicas(const Node *n, NdNodeId node)
{
	for (uint32_t i = 0; i < n->n_groups; i++)
		if (node__placement(n->groups[i]) != NULL && node__is_placed(n->groups[i], node) && !node__reaches_leader(n->groups[i]))
			return false;
	return node__has_replicas(n, node);
}

/*
 * A dead member's name or address is wanted by the node that takes its place: it has to go first.
 * ND_BUSY: it goes.
 */
static NdStatus make_way(Node *n, const WireMember *w, WireJoinAnswer *a)
{
	NdStatus status = ND_BUSY;

	if (!w->leaving && node__connected(n, w->node))
	{
		a->kind = WIRE_JOIN_REFUSED;
		snprintf(a->text, sizeof(a->text), "node %u, which this server is to replace, is still running with the same name or address; use a different one, or stop that node", w->node);
		return ND_OK;
	}
	if (w->leaving && is_handing_over_replicas(n, w->node))
	{
		a->kind = WIRE_JOIN_LATER;
		return ND_OK;
	}
	if (!w->leaving)
		status = node_remove_member(n, w->node);
	if (status != ND_INVALID)
		return ND_BUSY;
	refuse(a, "the node that this server is to replace is the last voter that has data");
	return ND_OK;
}

/* Copy the request's attributes, unless some member could not read them. The node then registers them later (attributes.c). */
static void take_attributes(const Node *n, const WireJoinRequest *r, WireMember *m)
{
	if (!node_has_attributes(n))
		return;
	m->key = r->key;
	m->witness = r->witness;
	memcpy(m->zone, r->zone, sizeof(m->zone));
}

/* A repeated request may have other attributes, such as a new key. They must be committed before the answer. */
static NdStatus accept_again(Node *n, const WireJoinRequest *r, const WireMember *known, WireJoinAnswer *a)
{
	WireMember	m = *known;

	take_attributes(n, r, &m);
	if (!wire_key_equal(&m.key, &known->key) || strcmp(m.zone, known->zone) != 0)
	{
		if (raft_configuration(n->groups[0]->raft)->index == n->goal.index)
			(void) node__put_member(n, &m);
		return ND_BUSY;
	}
	accept(n, m.node, a);
	return ND_OK;
}

static bool refuse_attributes(const Node *n, const WireJoinRequest *r, WireJoinAnswer *a)
{
	if (r->witness && !node_has_attributes(n))
		refuse(a, "some nodes of the cluster are too old for a witness; first install the newest version of nodedb on all nodes");
	else if (r->witness && node_is_partial(n))
		refuse(a, "a cluster with a replication factor cannot have a witness; join as a data node instead");
	else if (n->meta.tls_required && !wire_key_is_set(&r->key))
		refuse(a, "the cluster requires TLS, but the joining server has no node key");
	else if (strlen(r->name) + strlen(r->address) + strlen(r->zone) > WIRE_MEMBER_TEXT_MAX)
	{
		a->kind = WIRE_JOIN_REFUSED;
		snprintf(a->text, sizeof(a->text), "the name, address and zone of a node must not be longer than %d bytes in total", WIRE_MEMBER_TEXT_MAX);
	}
	else
		return false;
	return true;
}

/* ND_OK: judged; ND_NOTFOUND: nobody like him is known, he may be added; ND_BUSY: somebody goes first. */
static NdStatus compare_members(Node *n, const WireJoinRequest *r, WireJoinAnswer *a)
{
	WireMember	w;

	for (uint32_t i = 0; i < n->goal.n; i++)
	{
		bool		name;
		bool		address;
		bool		host;

		if (wire_member_from_raft(&n->goal.members[i], &w) != ND_OK)
			continue;
		name = strcmp(w.name, r->name) == 0;
		address = strcmp(w.address, r->address) == 0;
		host = w.host_id == r->host_id;
		if (!name && !address && !(host && r->host_id != 0))
			continue;
		if (name && address && host && !w.leaving && !has_begun(n, w.node))
			return accept_again(n, r, &w, a);
		if (r->replaces == w.node)
			return make_way(n, &w, a);
		else if (name && address && host && !w.leaving)
		{
			a->kind = WIRE_JOIN_REFUSED;
			snprintf(a->text, sizeof(a->text), "this server is already node %u of the cluster but has lost its log; remove it with nodedb.remove_node(%u), then join again", w.node, w.node);
		}
		else if (w.leaving)
			refuse(a, "a node with the same name, address or system identifier is being removed; join again when the removal has finished");
		else if (name || address)
		{
			a->kind = WIRE_JOIN_REFUSED;
			snprintf(a->text, sizeof(a->text), "node %u of the cluster has this %s; choose another %s, or, if that node is lost, join with replaces => %u or first run SELECT nodedb.remove_node(%u) on any other node",
					 w.node, name ? "name" : "address", name ? "name" : "address", w.node, w.node);
		}
		else
			refuse(a, "another node has this system identifier; a copied data directory cannot join");
		return ND_OK;
	}
	return ND_NOTFOUND;
}

/* What is written from now on, and what stands in the logs. */
static bool reads_all(const Node *n, const WireJoinRequest *r)
{
	for (int i = 0; i < WIRE_FORMATS; i++)
		if (r->formats.newest[i] < node_format(n, (WireFormat) i))
			return false;
	return r->format_min <= ENTRY_FORMAT && r->format_max >= node_format(n, WIRE_FORMAT_ENTRY);
}

/* What must be equal is not. The asker gets the cluster's values, and can say what to do about each. */
static bool refuse_stranger(const Node *n, const WireJoinRequest *r, WireJoinAnswer *a)
{
	const char *cluster = n->meta.traits[0] != '\0' ? n->meta.traits : n->traits;
	const char *at = r->traits;
	WireTrait	its;
	WireTrait	ours;

	while (wire_trait_differs(&at, cluster, &its, &ours))
	{
		if (its.name[0] == '~')
			continue;
		a->kind = WIRE_JOIN_REFUSED;
		snprintf(a->text, sizeof(a->text), "the joining server's %s is \"%.60s\", but the cluster's is \"%.60s\"", its.name, its.value, ours.value);
		memcpy(a->traits, cluster, sizeof(a->traits));
		return true;
	}
	return false;
}

/* Rows come by the log from its beginning, or with a copy of another node's tables: would a new member get them? */
static bool has_rows_to_give(const Node *n)
{
	if (node__copies(n))
		return true;
	for (uint32_t i = 0; i < n->n_groups; i++)
	{
		const NodeGroup *g = n->groups[i];

		if (g->certifier != NULL && store_first_index(n->store, g->id) > 1)
			return false;
		for (uint32_t k = 0; k < g->n_peers; k++)
			if (g->peers[k].first > 1)
				return false;
	}
	return true;
}

/* A node that is down cannot hand its replicas over. */
static bool refuse_loss_of_group(const Node *n, NdNodeId replaced, WireJoinAnswer *a)
{
	NodeGroupReplicas replicas;

	if (replaced == 0 || replaced == n->config.self || !node_is_partial(n) || node__connected(n, replaced))
		return false;
	for (NdGroupId group = 2; group <= node_data_groups(n); group++)
	{
		node_group_replicas(n, group, &replicas);
		if (!node_has_last_replica(&replicas, replaced))
			continue;
		a->kind = WIRE_JOIN_REFUSED;
		snprintf(a->text, sizeof(a->text), "node %u, which this server is to replace, has the last replica of group %u; start that node and remove it, or restore a backup", replaced, group);
		return true;
	}
	return false;
}

/* ND_OK: `a` is the answer; ND_BUSY: not decided. */
static NdStatus judge(Node *n, const WireJoinRequest *r, WireJoinAnswer *a)
{
	NodeGroup  *g = n->groups[0];
	uint8_t		hash[WIRE_TOKEN_HASH_BYTES];
	NodeMember	m = {.role = RAFT_LEARNER, .host_id = r->host_id};
	NdStatus	status;

	if (!node__ready(g) || !g->leads)
	{
		if (g->leader == 0 || g->leader == n->config.self)
			return ND_BUSY;
		elsewhere(n, a);
		return ND_OK;
	}
	/* A record under way may say that all read what the joining node does not. */
	if (!node__meta_settled(n) || !n->has_meta)
		return ND_BUSY;
	wire_token_hash(r->token, strlen(r->token), hash);
	if (!n->meta.has_token || !wire_token_equal(hash, n->meta.token_hash))
	{
		refuse(a, "the join token is wrong");
		return ND_OK;
	}
	if (!reads_all(n, r))
	{
		refuse(a, "this cluster's data format cannot be read by the joining node's version of nodedb; install the version that the other nodes have");
		return ND_OK;
	}
	if (refuse_stranger(n, r, a) || refuse_attributes(n, r, a) || node__witness_refuse_join(n, r, a) || node__refuse_restored(n, r, a))
		return ND_OK;
	if (r->groups_max > 0 && r->groups_max < n->meta.n_data_groups)
	{
		a->kind = WIRE_JOIN_REFUSED;
		snprintf(a->text, sizeof(a->text), "the cluster has %u data groups, and the joining server has room for %u; set nodedb.max_groups = %u or more there and restart it",
				 n->meta.n_data_groups, r->groups_max, n->meta.n_data_groups + 1);
		return ND_OK;
	}
	if (r->replaces > 0 && raft_configuration_find(&n->goal, r->replaces) == NULL &&
		r->replaces > n->meta.highest_node && r->replaces > n->highest_seen)
	{
		a->kind = WIRE_JOIN_REFUSED;
		snprintf(a->text, sizeof(a->text), "there is no node %u in the cluster", r->replaces);
		return ND_OK;
	}
	if (refuse_loss_of_group(n, r->replaces, a))
		return ND_OK;
	status = compare_members(n, r, a);
	if (status != ND_NOTFOUND)
		return status;
	if (node_member_is_in_service(n, r->replaces))
	{
		a->kind = WIRE_JOIN_REFUSED;
		snprintf(a->text, sizeof(a->text), "node %u, which this server is to replace, is running and healthy; check the node ID, or drain or stop that node first", r->replaces);
		return ND_OK;
	}
	if (node__key_owner(n, &r->key) != 0)
	{
		a->kind = WIRE_JOIN_REFUSED;
		snprintf(a->text, sizeof(a->text), "node %u has the same node key; remove the file member.key from the joining server's log directory, and join again", node__key_owner(n, &r->key));
		return ND_OK;
	}
	if (!has_rows_to_give(n))
	{
		refuse(a, "the cluster's log has been truncated (nodedb.log_keep), and some of its nodes are too old to send a node copy; first install the newest version of nodedb on all nodes");
		return ND_OK;
	}
	m.node = (n->meta.highest_node > n->highest_seen ? n->meta.highest_node : n->highest_seen) + 1;
	memcpy(m.name, r->name, sizeof(m.name));
	memcpy(m.address, r->address, sizeof(m.address));
	take_attributes(n, r, &m);
	status = node_add_member(n, &m);
	if (status == ND_TOOBIG)
	{
		refuse(a, "the cluster already has the maximum number of nodes");
		return ND_OK;
	}
	/* Proposed, or somebody else's change is under way (then the newest configuration may hold this very id: also later). */
	return ND_BUSY;
}

NdStatus node_handle_join(Node *n, const uint8_t *request, size_t len, NdBuf *answer)
{
	if (n->failed == ND_OK && node__answer_standing(n, request, len, answer))
		return ND_OK;
	return node_answer_joiner(n, request, len, answer);
}

NdStatus node_answer_joiner(Node *n, const uint8_t *request, size_t len, NdBuf *answer)
{
	WireJoinRequest r;
	WireJoinAnswer *a;
	NdStatus	status;

	if (n->failed != ND_OK)
		return n->failed;
	if (node__take_introduction(n, request, len))
		return ND_OK;
	a = nd_zalloc(sizeof(*a));
	if (a == NULL)
		return ND_BUSY;
	status = wire_decode_join_request(request, len, &r);
	if (status == ND_OK)
		status = judge(n, &r, a);
	else if (status == ND_INVALID)
	{
		refuse(a, "the request is malformed");
		status = ND_OK;
	}
	if (status == ND_OK)
		status = wire_encode_join_answer(a, answer);
	nd_free(a);
	if (status == ND_NOMEM)
	{
		nd_buf_free(answer);
		nd_buf_init(answer);
		status = ND_BUSY;
	}
	return status;
}
