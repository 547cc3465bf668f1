/*
 * recovery_log.c: the survivor's steps from the recovery record to a new log (README.md).
 *
 * The old log has no leader, so the survivor gives its Raft core the APPENDs that a leader would have
 * sent. Storage and delivery then work as they always do.
 *
 * Invariants:
 * 1. No other node sees the old log from the record on, so its indexes may be reused for OUTCOMEs.
 * 2. The rows are READY before another entry commits. A schema change would otherwise make the host
 *    load a table again, and there is no source.
 * 3. The old log is replaced, in one flush, only when the tables durably contain all of it.
 * 4. By then, no undecided transaction has a yes vote of the group, so none can commit without it.
 * 5. Group 0 has the report before the first OUTCOME is appended, so a crash cannot shorten it.
 *
 * No step is remembered. After a crash, the survivor repeats them on what its log has.
 */
#include <string.h>

#include "../../core/certifier/resume.h"
#include "../../core/sequencer/sequencer_int.h"
#include "recovery_internal.h"
#include "node/relay/relay.h"

#define STAND_IN_LEADER RECOVERY_AWAITED_NODE
#define BARRIER_TIMEOUTS 4

/* ---- the old log ---- */

NdStatus node__append_and_commit(NodeGroup *g, NdBlob *payload)
{
	Node *n = g->node;
	RaftStatus *s = &n->scratch_status;
	RaftEntry entry = {.kind = RAFT_ENTRY_DATA, .payload = payload};
	RaftMessage m = {.type = RAFT_MSG_APPEND,
					 .group = g->id,
					 .from = STAND_IN_LEADER,
					 .to = n->config.self,
					 .n_entries = payload != NULL,
					 .entries = &entry};
	NdStatus status;

	raft_status(g->raft, s);
	m.term = entry.term = s->term + (s->leader != STAND_IN_LEADER);
	m.index = s->last_index;
	m.log_term = raft_term_of(g->raft, s->last_index);
	m.commit = entry.index = s->last_index + m.n_entries;
	status = raft_step(g->raft, &m);
	node__event(g, status);
	return status;
}

void node__describe_commit(const SeqTxn *t, DecidedCommit *out)
{
	out->txn = t->txn;
	out->position = t->epoch != 0 ? t->position : 0;
	out->decision = t->decision;
	out->group_count = t->n_parts;
	for (uint32_t i = 0; i < t->n_parts; i++)
		out->groups[i] = t->parts[i].group;
}

NdStatus node__append_outcome(NodeGroup *g, const DecidedCommit *c)
{
	NdBlob *blob = NULL;
	NdBuf buf;
	NdStatus status;

	nd_buf_init(&buf);
	status = entry_encode_outcome(&buf, c->txn, true, c->position, c->decision,
								  certifier_decision(g->certifier), c->groups, c->group_count);
	if (status == ND_OK && !buf.failed)
		blob = nd_blob_new(buf.data, (uint32_t) buf.len);
	status = blob != NULL ? node__append_and_commit(g, blob) : ND_NOMEM;
	nd_blob_unref(blob);
	nd_buf_free(&buf);
	return status;
}

/* ---- multi-group transactions ---- */

/* Whether the sequencer's state here has every vote that the lost replicas could still cast. */
static bool has_current_sequencer(NodeGroup *g, GroupRecovery *recovery)
{
	Node *n = g->node;
	uint64_t patience = (uint64_t) BARRIER_TIMEOUTS * n->config.election_ticks;
	Read barrier = {
		.wait = {.token = n->routing->last_barrier + 1, .deadline_tick = n->tick + patience},
		.is_barrier = true};

	if (!node__relay_votes_settled(g, recovery->record_index))
	{
		recovery->barrier = 0;
		return false;
	}
	if (recovery->barrier != 0 && n->routing->done_barrier >= recovery->barrier)
		return node__await_sequencer(n, n->routing->barrier_index);
	if ((recovery->barrier != 0 && n->tick - recovery->barrier_tick < patience) ||
		node__start_read(n->sequencer_group, &barrier) != ND_OK)
		return false;
	recovery->barrier = ++n->routing->last_barrier;
	recovery->barrier_tick = n->tick;
	return false;
}

/* Invariant 4. The other groups vote, or the sequencer's leader aborts the transaction. */
static bool has_undecided_vote(const NodeGroup *g)
{
	const Sequencer *s = node_sequencer(g->node);

	for (const SeqTxn *t = sequencer_next(s, g->id, 0); t != NULL;
		 t = sequencer_next(s, g->id, t->position))
		if (t->decided == SEQ_OPEN && sequencer_part(t, g->id)->vote == SEQ_VOTE_YES)
			return true;
	return false;
}

static void name_lost_part(NodeGroup *g, RecoveryReport *report, TxnId txn, bool is_committed)
{
	if (report->lost_count < RECOVERY_NAMED_MAX)
		report->lost[report->lost_count] = txn;
	report->lost_count++;
	node__log(g->node, 2, "group %u: transaction %u.%u.%llu %s, but its part in this group is lost",
			  g->id, txn.node, txn.incarnation, (unsigned long long) txn.counter,
			  is_committed ? "is committed" : "may be committed");
}

const SeqTxn *node__next_commit(const NodeGroup *g, uint64_t after_decision)
{
	const SeqTxn *t = sequencer_next_decided(node_sequencer(g->node), g->id, after_decision);

	while (t != NULL && t->decided != SEQ_COMMIT)
		t = sequencer_next_decided(node_sequencer(g->node), g->id, t->decision);
	return t;
}

/* The sequencer forgets a transaction once the lost replicas have confirmed its OUTCOME. */
static void take_inventory(NodeGroup *g, GroupRecovery *recovery)
{
	RecoveryReport *report = &recovery->report;
	const Sequencer *s = node_sequencer(g->node);
	uint64_t decision = certifier_decision(g->certifier);
	CertifierReservation open;

	*report = (RecoveryReport){.kept_index = g->commit,
							   .has_unnamed = sequencer_acked(s, g->id) > decision};
	for (const SeqTxn *t = node__next_commit(g, decision); t != NULL;
		 t = node__next_commit(g, t->decision))
		if (certifier_is_prepared(g->certifier, t->txn))
			report->finished_count++;
		else
			name_lost_part(g, report, t->txn, true);
	for (uint64_t i = 0; certifier_reservation(g->certifier, i, &open); i++)
		if (open.marker && report->has_unnamed && sequencer_find(s, open.txn) == NULL)
			name_lost_part(g, report, open.txn, false);
	node__log(g->node, 2, "group %u: recovering from this node's log, which ends at entry %llu%s",
			  g->id, (unsigned long long) g->commit,
			  report->has_unnamed ? "; it lacks the outcomes of transactions that span groups, "
									"which may therefore be half applied"
								  : "");
	if (node__count_lost_entries(recovery) > 0)
		node__log(g->node, 2, "group %u: at least %llu later entries were committed, and are lost",
				  g->id, (unsigned long long) node__count_lost_entries(recovery));
	else if (report->lost_count == 0 && !report->has_unnamed)
		node__log(g->node, 1, "group %u: no commit is known to be lost", g->id);
	recovery->has_report = true;
}

/* Returns true if no committed transaction is left whose MARKER is here. */
static bool finish_next_commit(NodeGroup *g)
{
	const SeqTxn *t = node__next_commit(g, certifier_decision(g->certifier));
	DecidedCommit commit;

	while (t != NULL && !certifier_is_prepared(g->certifier, t->txn))
		t = node__next_commit(g, t->decision);
	if (MUTANT(NODE_RECOVERY_NO_OUTCOME))
		return true;
	if (t == NULL)
		return true;
	node__describe_commit(t, &commit);
	(void) node__append_outcome(g, &commit);
	return false;
}

/* ---- the new log ---- */

static void make_configuration(const NodeGroup *g, RaftConfiguration *c)
{
	uint64_t stamp = g->node->replicas->local[g->id].changed_index;

	memset(c, 0, sizeof(*c));
	c->n = 1;
	c->members[0].node = g->node->config.self;
	c->members[0].role = RAFT_VOTER;
	c->members[0].context_len = sizeof(stamp);
	for (size_t i = 0; i < sizeof(stamp); i++)
		c->members[0].context[i] = (uint8_t) (stamp >> (8 * i));
}

/* A restart raises the commit index to the start of the log, and the term to that of its last entry. */
static NdStatus store_new_log(NodeGroup *g, uint64_t start_index)
{
	Node *n = g->node;
	const SeqGroup *last = sequencer__group(node_sequencer(n), g->id);
	NdBuf state;
	NdStatus status;

	nd_buf_init(&state);
	status = certifier_save_resumed(node__certifier_limits(n), start_index,
									last != NULL ? last->position : 0,
									last != NULL ? last->decision : 0, &state);
	make_configuration(g, &n->scratch_configuration);
	if (status == ND_OK)
		status = store_reset_group(n->store, g->id, start_index, start_index >> RECOVERY_TERM_SHIFT,
								   &n->scratch_configuration, start_index, state.data, state.len);
	nd_buf_free(&state);
	return status;
}

/*
 * Nothing of the new log leaves this node before it is durable, because the election that follows
 * waits for a later flush.
 */
static void begin_new_log(NodeGroup *g, const GroupRecovery *recovery)
{
	Node *n = g->node;
	NdStatus status = store_new_log(g, recovery->start_index);

	if (node__log_lost(n, status) || status != ND_OK)
		return;
	node__fail_sent(g, ND_COMPACTED);
	node__restart_group(g);
	node__fail_skipped(g, ND_COMPACTED);
	n->replicas->review_due = true;
	node__log(n, 2, "group %u: recovered on this node; its log restarts after entry %llu", g->id,
			  (unsigned long long) recovery->start_index);
}

/* ---- the steps ---- */

void node__continue_recovery(NodeGroup *g)
{
	Node *n = g->node;
	GroupRecovery *recovery = node__recovery(g);

	if (!node__is_recovering(g) || n->sequencer == NULL || node__rows_state(g) != REPLICA_READY ||
		!node__ready(g) || node__has_unflushed_writes(g) || node__installing(g))
		return;
	if (g->commit < store_last_index(n->store, g->id))
	{
		(void) node__append_and_commit(g, NULL);
		return;
	}
	if (g->delivered < g->commit || !has_current_sequencer(g, recovery) || has_undecided_vote(g))
		return;
	if (!recovery->has_result && !recovery->has_report)
		take_inventory(g, recovery);
	if (!recovery->has_result)
		node__send_recovery_result(g);
	else if (finish_next_commit(g) && g->applied_durable >= certifier_last_commit(g->certifier))
		begin_new_log(g, recovery);
}

void node__recovery_ticks(Node *n)
{
	if (n->replicas->recoveries == NULL || !n->replicas->current)
		return;
	for (uint32_t i = 0; i < n->n_groups; i++)
	{
		NodeGroup *g = n->groups[i];

		if (node__is_recovering(g))
			n->replicas->review_due = true;
		else if (n->tick % n->config.heartbeat_ticks == 0)
			node__offer_backup(g);
	}
}
