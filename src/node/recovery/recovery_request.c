/*
 * recovery_request.c: chooses the survivor of a group, asks the leader of group 0 to record it, and
 * waits until the group has a leader again (README.md).
 *
 * The messages share WIRE_SERVICE_REPLICAS with the reports, whose first byte is a small number:
 *   u8 0x80  u8 kind  varint group, and then as varints
 *     ASK      round
 *     ANSWER   round, the fields of SurvivorState
 *     REQUEST  the fields of RecoveryRequest
 *     RESULT   start index, the fields of RecoveryReport
 *
 * Invariants:
 * 1. A survivor is chosen only from a round that every connected node has answered.
 * 2. No replica with all rows has a newer log than the survivor. keep_all_data only breaks a tie.
 */
#include <string.h>

#include "recovery_internal.h"
#include "node/donors.h"
#include "node/routes_internal.h"

#define MESSAGE_FORMAT 0x80
#define RANK_ALL_GROUPS 2 /* see rank_by_slots() */

/* The numbers are on the wire. */
typedef enum MessageKind
{
	MESSAGE_ASK = 1,
	MESSAGE_ANSWER = 2,
	MESSAGE_REQUEST = 3,
	MESSAGE_RESULT = 4
} MessageKind;

/* ---- this node's state ---- */

/* Rows that a leader's snapshot has declared stale still match this node's own log. */
static bool has_usable_rows(const NodeGroup *g)
{
	const NodeReplicas *r = g->node->replicas;
	const LocalReplica *local = &r->local[g->id];

	return r->current && g->stopped == NULL && !local->dropping && !local->behind_checkpoint &&
		   !r->tables_are_discarded && raft_configuration(g->raft)->n > 0 &&
		   (local->state == REPLICA_READY ||
			(local->state == REPLICA_COPYING && local->rows_complete));
}

static uint64_t count_leaderless_entries(const Node *n)
{
	uint64_t count = 0;

	for (uint32_t i = 0; i < n->n_groups; i++)
		if (node__placement(n->groups[i]) != NULL && !node__reaches_leader(n->groups[i]))
			count += store_last_index(n->store, n->groups[i]->id);
	return count;
}

/* A leader notices only after an election timeout that it has lost its majority. */
static SurvivorState describe_survivor(const NodeGroup *g)
{
	const Node *n = g->node;
	SurvivorState state = {.node = n->config.self,
						   .has_rows = has_usable_rows(g),
						   .has_leader = node__reaches_leader(g),
						   .leads_majority = g->leads && node__reaches_most_voters(g),
						   .is_recovering = node__is_recovering(g),
						   .last_index = store_last_index(n->store, g->id),
						   .leaderless_entries = count_leaderless_entries(n)};
	NodeRoute route;

	node_route(n, g->id, &route);
	state.known_commit = route.commit;
	state.last_term = store_term(n->store, g->id, state.last_index);
	return state;
}

/* ---- messages ---- */

static void begin_message(NdBuf *buf, MessageKind kind, NdGroupId group, uint64_t first_field)
{
	nd_buf_init(buf);
	nd_buf_u8(buf, MESSAGE_FORMAT);
	nd_buf_u8(buf, (uint8_t) kind);
	nd_buf_varint(buf, group);
	nd_buf_varint(buf, first_field);
}

static void send_message(Node *n, NdNodeId to, NdBuf *buf)
{
	if (!buf->failed)
		(void) node_message_send(n, to, WIRE_SERVICE_REPLICAS, buf->data, buf->len);
	nd_buf_free(buf);
}

static void put_state(NdBuf *buf, const SurvivorState *state)
{
	const uint64_t fields[] = {
		state->has_rows,  state->has_leader, state->leads_majority, state->is_recovering,
		state->last_term, state->last_index, state->known_commit,	state->leaderless_entries};

	for (size_t i = 0; i < sizeof(fields) / sizeof(fields[0]); i++)
		nd_buf_varint(buf, fields[i]);
}

static void read_state(NdReader *r, SurvivorState *state)
{
	state->has_rows = nd_read_varint(r) != 0;
	state->has_leader = nd_read_varint(r) != 0;
	state->leads_majority = nd_read_varint(r) != 0;
	state->is_recovering = nd_read_varint(r) != 0;
	state->last_term = nd_read_varint(r);
	state->last_index = nd_read_varint(r);
	state->known_commit = nd_read_varint(r);
	if (nd_reader_left(r) > 0) /* release 0.6 does not send it */
		state->leaderless_entries = nd_read_varint(r);
}

static const SurvivorState *find_answer(const NodeRecoveries *all, NdNodeId node)
{
	for (uint32_t i = 0; i < all->answer_count; i++)
		if (all->answers[i].node == node)
			return &all->answers[i];
	return NULL;
}

static void take_answer(NodeRecoveries *all, NdNodeId from, uint64_t round, NdReader *r)
{
	SurvivorState state = {.node = from};

	read_state(r, &state);
	if (all != NULL && !r->failed && round == all->round && find_answer(all, from) == NULL &&
		all->answer_count < sizeof(all->answers) / sizeof(all->answers[0]))
		all->answers[all->answer_count++] = state;
}

static void send_answer(NodeGroup *g, NdNodeId to, uint64_t round)
{
	SurvivorState state = describe_survivor(g);
	NdBuf buf;

	begin_message(&buf, MESSAGE_ANSWER, g->id, round);
	put_state(&buf, &state);
	send_message(g->node, to, &buf);
}

static void take_request(NodeGroup *g, NdNodeId survivor, NdReader *r)
{
	RecoveryRequest request = {.survivor = survivor};

	request.start_index = nd_read_varint(r);
	request.known_commit = nd_read_varint(r);
	request.requested_at = nd_read_varint(r);
	if (!r->failed && request.start_index >= RECOVERY_INDEX_GAP)
		node__propose_recovery(g, &request);
}

static void take_result(NodeGroup *g, uint64_t start_index, NdReader *r)
{
	RecoveryReport report;

	node__read_recovery_report(r, &report);
	if (!r->failed)
		node__propose_recovery_result(g, start_index, &report);
}

bool node__take_recovery_message(Node *n, NdNodeId from, const uint8_t *data, size_t len)
{
	NdReader r;
	uint8_t kind;
	NodeGroup *g;
	uint64_t first_field;

	nd_reader_init(&r, data, len);
	if (nd_read_u8(&r) != MESSAGE_FORMAT)
		return false;
	kind = nd_read_u8(&r);
	g = node__group(n, (NdGroupId) nd_read_varint(&r));
	first_field = nd_read_varint(&r);
	if (r.failed || g == NULL || node__placement(g) == NULL)
		return true;
	/* A node that is still replaying group 0 cannot tell yet whether its rows count. */
	if (kind == MESSAGE_ASK && n->replicas->current)
		send_answer(g, from, first_field);
	else if (kind == MESSAGE_ANSWER)
		take_answer(n->replicas->recoveries, from, first_field, &r);
	else if (kind == MESSAGE_REQUEST)
		take_request(g, (NdNodeId) first_field, &r);
	else if (kind == MESSAGE_RESULT)
		take_result(g, first_field, &r);
	return true;
}

static void send_request(NodeGroup *g, const RecoveryRequest *request)
{
	NodeGroup *meta = g->node->groups[0];
	NdBuf buf;

	node__wake(meta);
	if (meta->leads)
	{
		node__propose_recovery(g, request);
		return;
	}
	begin_message(&buf, MESSAGE_REQUEST, g->id, request->survivor);
	nd_buf_varint(&buf, request->start_index);
	nd_buf_varint(&buf, request->known_commit);
	nd_buf_varint(&buf, request->requested_at);
	send_message(g->node, meta->leader, &buf);
}

void node__send_recovery_result(NodeGroup *g)
{
	NodeGroup *meta = g->node->groups[0];
	GroupRecovery *recovery = node__recovery(g);
	NdBuf buf;

	if (recovery->report_tick == g->node->tick)
		return;
	recovery->report_tick = g->node->tick;
	node__wake(meta);
	if (meta->leads)
	{
		node__propose_recovery_result(g, recovery->start_index, &recovery->report);
		return;
	}
	begin_message(&buf, MESSAGE_RESULT, g->id, recovery->start_index);
	node__put_recovery_report(&buf, &recovery->report);
	send_message(g->node, meta->leader, &buf);
}

/* Two requests that are made at the same time get the same index, so only the first one counts. */
static uint64_t next_start_index(const NodeGroup *g, uint64_t last_index)
{
	const GroupRecovery *earlier = node__recovery(g);

	if (earlier != NULL && earlier->start_index > last_index)
		last_index = earlier->start_index;
	return (last_index / RECOVERY_INDEX_GAP + 2) * RECOVERY_INDEX_GAP;
}

/* All restored servers have the same rows of a group, so the first offer wins. */
void node__offer_backup(NodeGroup *g)
{
	if (node__awaits_backup(g) && node__rows_state(g) == REPLICA_READY && has_usable_rows(g))
		send_request(g, &(RecoveryRequest){.survivor = g->node->config.self,
										   .start_index = next_start_index(g, g->commit)});
}

/* ---- the caller ---- */

static void begin_round(NodeGroup *g, NodeRecovery *recovery)
{
	Node *n = g->node;
	NodeRecoveries *all = n->replicas->recoveries;
	NdBuf buf;

	all->round = (uint64_t) n->config.incarnation << 32 | (uint32_t) (all->round + 1);
	recovery->round = all->round;
	recovery->round_tick = n->tick;
	all->answers[0] = describe_survivor(g);
	all->answer_count = 1;
	for (uint32_t i = 0; i < n->n_peers; i++)
	{
		begin_message(&buf, MESSAGE_ASK, g->id, all->round);
		send_message(n, n->peers[i].node, &buf);
	}
}

static bool is_round_complete(const Node *n, const NodeRecovery *recovery)
{
	const NodeRecoveries *all = n->replicas->recoveries;

	for (uint32_t i = 0; i < n->goal.n; i++)
		if (node__connected(n, n->goal.members[i].node) &&
			find_answer(all, n->goal.members[i].node) == NULL)
			return false;
	return recovery->round != 0 && recovery->round == all->round;
}

/* Raft's election restriction (thesis, 3.6.1). */
static bool is_more_advanced(const SurvivorState *a, const SurvivorState *b)
{
	if (MUTANT(NODE_RECOVERY_ANY_SURVIVOR))
		return b == NULL || a->node < b->node;
	return b == NULL || a->last_term > b->last_term ||
		   (a->last_term == b->last_term && a->last_index > b->last_index);
}

/* A node that is leaving or needs a node copy is about to lose its slots anyway. */
static bool keeps_all_data(const Node *n, NdNodeId node)
{
	const RaftMember *m = raft_configuration_find(&n->goal, node);
	WireMember member;

	return m != NULL && wire_member_from_raft(m, &member) == ND_OK && member.keep_all_data &&
		   !member.leaving && node__whole(n, node);
}

/*
 * Rank a node by how likely it is to have logical slots, which it drops unless it is the survivor.
 * It needs all groups for them. If several groups are lost, only the survivor of the previous
 * recovery still has the unconsumed changes, even if the other nodes have reloaded that group.
 */
static uint64_t rank_by_slots(const Node *n, NdNodeId node)
{
	uint64_t record_index = 0;

	if (!keeps_all_data(n, node))
		return 0;
	for (uint32_t i = 0; i < n->n_groups; i++)
	{
		const NodeGroup *g = n->groups[i];
		const GroupRecovery *earlier = node__recovery(g);

		if (earlier != NULL && earlier->survivor == node && earlier->record_index > record_index)
			record_index = earlier->record_index;
		if (node__placement(g) != NULL && node__reported_state(g, node) != REPLICA_READY)
			return 1;
	}
	return RANK_ALL_GROUPS + record_index;
}

/* Invariant 2. Among nodes that keep all data, the node ID decides last, so all callers agree. */
static bool is_better_survivor(const Node *n, const SurvivorState *a, const SurvivorState *b)
{
	uint64_t rank_a;
	uint64_t rank_b;

	if (is_more_advanced(a, b))
		return true;
	if (is_more_advanced(b, a))
		return false;
	rank_a = rank_by_slots(n, a->node);
	rank_b = rank_by_slots(n, b->node);
	/* A node that lags in another lost group would lose its slots in that recovery. */
	if (rank_a >= RANK_ALL_GROUPS && rank_b >= RANK_ALL_GROUPS &&
		a->leaderless_entries != b->leaderless_entries)
		return a->leaderless_entries > b->leaderless_entries;
	return rank_a > rank_b || (rank_a == rank_b && rank_a > 0 && a->node < b->node);
}

static NdStatus copy_result(const GroupRecovery *recorded, NodeRecovery *recovery)
{
	if (!recorded->has_result)
		return ND_BUSY;
	recovery->survivor = recorded->survivor;
	recovery->requested_at = recorded->requested_at;
	recovery->report = recorded->report;
	recovery->known_commit = recorded->report.kept_index + node__count_lost_entries(recorded);
	return ND_OK;
}

static NdStatus choose_survivor(NodeGroup *g, NodeRecovery *recovery)
{
	const NodeRecoveries *all = g->node->replicas->recoveries;
	const GroupRecovery *earlier = node__recovery(g);
	const SurvivorState *best = NULL;
	bool is_led = false;
	bool is_working = false;

	for (uint32_t i = 0; i < all->answer_count; i++)
	{
		const SurvivorState *state = &all->answers[i];

		if (state->is_recovering && earlier != NULL)
		{
			recovery->start_index = earlier->start_index;
			recovery->stage = RECOVERY_RECORDED;
			return ND_BUSY;
		}
		is_led |= state->has_leader;
		is_working |= state->leads_majority;
		if (state->known_commit > recovery->known_commit)
			recovery->known_commit = state->known_commit;
		if (state->has_rows && is_better_survivor(g->node, state, best))
			best = state;
	}
	recovery->was_finished = is_working && recovery->stage == RECOVERY_ASKING && earlier != NULL &&
							 earlier->requested_at != 0;
	if (recovery->was_finished)
		return copy_result(earlier, recovery);
	if (is_led)
		return recovery->stage == RECOVERY_ASKING ? ND_INVALID : ND_BUSY;
	if (!node__route_unavailable(g))
		return ND_BUSY;
	/* A node that is in a minority knows too little to advise a restore. */
	if (best == NULL && !node__reaches_leader(g->node->groups[0]))
		return ND_BUSY;
	if (best == NULL)
		return recovery->stage == RECOVERY_ASKING ? ND_NOTFOUND : ND_BUSY;
	/* Such a node cannot apply the group's log or pass its rows on, and a copy would replace them. */
	if (recovery->stage == RECOVERY_ASKING && !node__whole(g->node, best->node))
	{
		recovery->survivor = best->node;
		return node__has_reported(node__group(g->node, 1), best->node) ? ND_COMPACTED : ND_BUSY;
	}
	/* A request cannot be undone, and the recovery could not finish without the sequencer. */
	if (recovery->stage == RECOVERY_ASKING && node__group_leader(g->node->sequencer_group) == 0)
		return ND_BUSY;
	if (recovery->stage == RECOVERY_ASKING)
		recovery->start_index = next_start_index(g, best->last_index);
	recovery->stage = RECOVERY_REQUESTED;
	send_request(g, &(RecoveryRequest){best->node, recovery->start_index, recovery->known_commit,
									   recovery->requested_at});
	return ND_BUSY;
}

static NdStatus await_survivor(const NodeGroup *g, NodeRecovery *recovery)
{
	const SurvivorState *state;

	recovery->survivor = node__recovery(g)->survivor;
	state = find_answer(g->node->replicas->recoveries, recovery->survivor);
	if (state == NULL || state->known_commit <= recovery->start_index || !node__reaches_leader(g))
		return ND_BUSY;
	return copy_result(node__recovery(g), recovery);
}

NdStatus node_recover_group(Node *n, NodeRecovery *recovery)
{
	NodeGroup *g = node__group(n, recovery->group);
	NdStatus status = ND_BUSY;
	bool is_complete;

	if (n->failed != ND_OK)
		return n->failed;
	if (!n->replicas->current || node__recoveries(n) == NULL)
		return ND_BUSY;
	if (g == NULL || node__placement(g) == NULL)
		return ND_INVALID;
	if (recovery->stage == RECOVERY_REQUESTED && node__recovery(g) != NULL &&
		node__recovery(g)->start_index >= recovery->start_index)
		recovery->stage = RECOVERY_RECORDED;
	is_complete = is_round_complete(n, recovery);
	if (is_complete)
		status = recovery->stage == RECOVERY_RECORDED ? await_survivor(g, recovery)
													  : choose_survivor(g, recovery);
	if (status == ND_BUSY &&
		(recovery->round == 0 ||
		 n->tick - recovery->round_tick >=
			 (is_complete ? n->config.heartbeat_ticks : 2 * n->config.election_ticks)))
		begin_round(g, recovery);
	return status;
}
