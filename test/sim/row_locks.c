/*
 * row_locks.c: runs the toy database of lock_model.h on the simulated hosts.
 *
 * Its transactions commit through the real log, on keys that no other client uses. This file also
 * decides which faults may cost a node its locks. It looks only at the hosts and the network for
 * that, so a leadership transfer, or a frame that is lost, repeated or reordered, is no excuse.
 */
#include "sim.h"

#include "../../src/node/lock_service.h"

#define STEP_US (2 * SIM_MS)
#define PROPOSAL_TICKS 150

static bool is_models(TxnId txn)
{
	return txn.counter >> 40 == MODEL_COUNTER_BIT >> 40;
}

/* ---- options ---- */

/* Half of these runs have no fault that may cost a lock, so that every lock is checked there. */
void row_locks_choose(SimOptions *o, uint64_t seed)
{
	o->row_locks = seed >= SIM_LOCK_SEED_FIRST && (seed < 2 * SIM_LOCK_SEED_FIRST || seed % 8 < 2);
	if (!o->row_locks)
		return;
	o->strange = 0;
	o->past = false;
	o->clients = 1 + o->clients % 2;
	o->pad_bytes %= 4000;
	o->think_us = 20 * SIM_MS;
	o->nodes += o->nodes == 1 ? 2 : 0;
	/* With more loss or shorter timeouts, a node is sometimes silent by chance. */
	o->loss /= 5;
	o->reorder /= 5;
	o->node.election_ticks += 16;
	o->node.lease_ticks = o->node.lease_ticks > 0 ? o->node.election_ticks : 0;
	o->node.sleep_after_ticks = o->node.sleep_after_ticks > 0 ? o->node.election_ticks : 0;
	if (seed % 2 == 0)
		return;
	o->crash_every = o->partition_every = o->pause_every = o->break_every = 0;
	o->fsync_error_every = o->membership_every = o->all_crash_every = o->rot_every = 0;
	o->full_every = o->read_error_every = o->clock_every = o->rebuild_every = 0;
	o->spike = o->flush_spike = o->flush_stall = 0;
	o->churn = false;
	o->transfer_every = o->transfer_every > 0 ? o->transfer_every : 500 * SIM_MS;
}

/* ---- the model's driver ---- */

static uint64_t now_us(void *ctx)
{
	const Sim *s = ctx;

	return s->now;
}

static uint64_t applied(void *ctx, NdNodeId node, NdGroupId group)
{
	const Sim *s = ctx;

	return host_watermark(&s->hosts[node], group);
}

static NdBlob *encode_part(TxnId txn, ModelPart *part)
{
	return clients_encode(ENTRY_TXN, 0, txn, part->base, part->keys, part->key_count, NULL, 0, NULL,
						  0, part->group, &(SimReads){0}, 0, 0);
}

static NdStatus propose_several(Host *h, TxnId txn, ModelPart *parts, uint32_t count)
{
	SeqPart encoded[MODEL_GROUPS];
	NdBlob *entries[MODEL_GROUPS];
	NdBlob *request;
	NdBuf buf;
	NdStatus status;

	nd_buf_init(&buf);
	check_txn(h->sim, sim_place(h->sim, ND_GROUP_SEQUENCER), txn, ENTRY_MARKER, 0, true);
	for (uint32_t i = 0; i < count; i++)
	{
		entries[i] = encode_part(txn, &parts[i]);
		encoded[i] = (SeqPart){parts[i].group, entries[i]->data, entries[i]->len};
		check_txn(h->sim, parts[i].group, txn, ENTRY_MARKER, 0, true);
	}
	status = seq_encode_request(&buf, txn, 0, encoded, count);
	request = nd_blob_new(buf.data, (uint32_t) buf.len);
	if (status == ND_OK)
		status = node_propose_several(h->node, request, PROPOSAL_TICKS);
	nd_blob_unref(request);
	nd_buf_free(&buf);
	for (uint32_t i = 0; i < count; i++)
		nd_blob_unref(entries[i]);
	return status;
}

static bool propose(void *ctx, NdNodeId node, uint64_t counter, ModelPart *parts, uint32_t count)
{
	Sim *s = ctx;
	Host *h = &s->hosts[node];
	TxnId txn = {node, h->incarnation, counter};
	NdBlob *entry;
	NdStatus status;

	if (count > 1)
		return propose_several(h, txn, parts, count) == ND_OK;
	entry = encode_part(txn, parts);
	check_txn(s, parts->group, txn, ENTRY_TXN, 0, true);
	status = node_propose(h->node, parts->group, entry, PROPOSAL_TICKS);
	nd_blob_unref(entry);
	return status == ND_OK;
}

static void fail_run(void *ctx, const char *checker, const char *message)
{
	sim_fail(ctx, checker, "%s", message);
}

void row_locks_init(Sim *s)
{
	ModelDriver driver = {now_us, applied, propose, fail_run, s, s->o.sequencer, s->print};

	if (!s->o.row_locks)
		return;
	s->lock_model = lock_model_create(&driver, s->seed);
	sim_post(s, STEP_US, EV_ROW_LOCKS, 0, 0, 0);
}

void row_locks_host_started(Host *h)
{
	LockHost host;
	Locks *locks;

	if (!h->sim->o.row_locks || witness_is(h))
		return;
	host = lock_model_host(h->sim->lock_model, h->id);
	if (node_start_locks(h->node, &host, &locks) != ND_OK)
		sim_fail(h->sim, "memory", "no memory for the lock service");
	lock_model_attach(h->sim->lock_model, h->id, locks);
}

void row_locks_host_stopped(Host *h)
{
	if (h->sim->o.row_locks && !witness_is(h))
		lock_model_attach(h->sim->lock_model, h->id, NULL);
}

void row_locks_judge(Sim *s, const NodeDelivery *d)
{
	VerdictKind verdict = d->verdict.kind;
	bool conflict = verdict == VERDICT_ABORT_CONFLICT && is_models(d->verdict.by_txn);

	if (!is_models(d->header.txn) || verdict == VERDICT_DUPLICATE || verdict == VERDICT_REPEATED)
		return;
	if (d->header.kind != ENTRY_MARKER && verdict == VERDICT_COMMIT)
		lock_model_committed(s->lock_model, d->header.txn.counter, d->group, d->index);
	/* A late copy of an entry that committed may be too old to be known as a duplicate. */
	else if (conflict || (d->header.kind == ENTRY_OUTCOME) ||
			 (d->header.kind == ENTRY_TXN &&
			  check_txn(s, d->group, d->header.txn, ENTRY_TXN, 0, true)->seen_index == 0))
		lock_model_aborted(s->lock_model, d->header.txn.counter,
						   conflict ? d->verdict.by_txn.counter : 0);
}

bool row_locks_failed(Host *h, TxnId txn)
{
	if (is_models(txn))
		lock_model_unknown(h->sim->lock_model, txn.counter);
	return is_models(txn);
}

/* ---- faults that may cost locks ---- */

static bool is_member(const Sim *s, const Host *h)
{
	return !h->leaving && raft_configuration_find(&s->ledgers[0].configuration, h->id) != NULL;
}

static bool is_cut_off(const Sim *s, NdNodeId a, NdNodeId b, uint64_t stall_us)
{
	const Link *link = a < b ? &s->links[a][b] : &s->links[b][a];

	if (lasting_keeps_locks(s))
		return false;
	return !link->connected || s->blocked[a][b] || s->blocked[b][a] ||
		   link->last[0] > s->now + stall_us || link->last[1] > s->now + stall_us;
}

/* It does not learn of a new leader while it cannot write that leader's term. */
static bool is_stalled(const Sim *s, const Host *h, uint64_t stall_us)
{
	return h->full || h->disk_done_us > s->now + stall_us;
}

static void suspect_hosts(Sim *s)
{
	uint64_t election_us = s->o.node.election_ticks * s->o.node.tick_ms * SIM_MS;
	bool all = !s->founded || !faults_stable(s);

	/* A leader whose clock jumps finds all others silent. */
	for (NdNodeId id = 1; id < s->next_id; id++)
		all |= s->hosts[id].up &&
			   (s->hosts[id].paused_until > s->now || s->hosts[id].clock_stands_until > s->now);
	for (NdNodeId id = 1; id < s->next_id; id++)
	{
		const Host *h = &s->hosts[id];
		bool suspect = all || !is_member(s, h) || is_stalled(s, h, election_us / 4);

		for (NdNodeId other = 1; other < s->next_id; other++)
			suspect |= other != id && s->hosts[other].up && is_member(s, &s->hosts[other]) &&
					   is_cut_off(s, id, other, election_us / 4);
		if (h->up && suspect)
			lock_model_suspect(s->lock_model, id, s->now + 2 * election_us);
	}
}

void row_locks_event(Sim *s)
{
	suspect_hosts(s);
	if (s->phase >= PHASE_HEAL)
		lock_model_drain(s->lock_model);
	for (NdNodeId id = 1; id < s->next_id; id++)
	{
		Host *h = &s->hosts[id];

		if (!h->up || h->paused_until > s->now || witness_is(h))
			continue;
		lock_model_step(s->lock_model, id,
						s->phase != PHASE_FOUND && is_member(s, h) ? node_data_groups(h->node) : 0);
		host_kick(h);
	}
	sim_post(s, STEP_US, EV_ROW_LOCKS, 0, 0, 0);
}
