/*
 * install.c: the receiver's side of snapshots: an arrival, from its offer to the group's new log. The protocol stands in README.md.
 *
 * Two things are replaced, in this order: the log with configuration and checkpoint (store_reset_group(), one flush), the core's view of the log
 * (raft_snapshot_installed()) with certifier and delivery. The tables stay: a group whose tables lack what the snapshot covers needs others (copy_checkpoint.h).
 *
 * Invariants:
 * 1. The stream is taken in order, each byte once: a chunk counts where the checkpoint ends alone, and when its checksum fits.
 * 2. Before the log is replaced the checkpoint was read, and the log is closed (raft_set_install()).
 * 3. From store_reset_group() until it is durable no event reaches the core (node__resetting()): its log is not the store's.
 * 4. Nothing is delivered while the log is closed, nor is a checkpoint stored: it would be of the old log.
 * 5. A proposal of this node that may stand in the log that is skipped is told NODE_UNKNOWN: nobody will ever deliver it here. Without ready rows of the
 *    group it needs no delivery, and the leader or the sequencer answers it instead (route_verdicts.c).
 */
#include <string.h>

#include "node_internal.h"
#include "routes_internal.h"

bool node__installing(const NodeGroup *g)
{
	return g->arrival != NULL && g->arrival->state == ARRIVAL_CLOSED && !MUTANT(NODE_SNAPSHOT_DELIVERS);
}

bool node__resetting(const NodeGroup *g)
{
	return g->arrival != NULL && g->arrival->log_given;
}

static void acknowledge(NodeGroup *g, NdNodeId to, uint64_t id, WireSnapshotAckKind kind, uint64_t offset)
{
	WireSnapshotAck a = {.group = g->id, .id = id, .kind = kind, .offset = offset};

	node__put_item(g->node, to, node__item_snapshot_ack, &a);
}

static void tell(NodeGroup *g, WireSnapshotAckKind kind)
{
	Arrival    *a = g->arrival;

	a->told_tick = g->node->tick;
	a->told = a->checkpoint.len;
	acknowledge(g, a->from, a->offer.id, kind == WIRE_SNAPSHOT_AGAIN ? WIRE_SNAPSHOT_NEXT : kind, a->told);
	if (kind == WIRE_SNAPSHOT_AGAIN)
		acknowledge(g, a->from, a->offer.id, kind, a->told);
}

/* Go on from where the stream stands; once for each place, for what was sent meanwhile arrives as well. */
static void ask_again(NodeGroup *g)
{
	if (g->arrival->asked_offset == g->arrival->checkpoint.len)
		return;
	g->arrival->asked_offset = g->arrival->checkpoint.len;
	tell(g, WIRE_SNAPSHOT_AGAIN);
}

void node__free_arrival(NodeGroup *g)
{
	Arrival    *a = g->arrival;

	if (a == NULL)
		return;
	nd_buf_free(&a->checkpoint);
	if (a->certifier != NULL)
		certifier_destroy(a->certifier);
	sequencer_destroy(a->sequencer);
	nd_free(a);
	g->arrival = NULL;
}

/* The old log stays as it is. Only when the core may have an event. */
static void drop(NodeGroup *g)
{
	node__free_arrival(g);
	node__event(g, raft_set_install(g->raft, RAFT_INSTALL_NONE, 0, 0));
}

static void refuse(NodeGroup *g, const char *why)
{
	node__log(g->node, 2, "group %u: could not install the snapshot from node %u: %s", g->id, g->arrival->from, why);
	tell(g, WIRE_SNAPSHOT_REFUSED);
	drop(g);
}

static bool later(NdStatus status)
{
	return status == ND_BUSY || status == ND_NOMEM;
}

/* ---- frames ---- */

static bool begin(NodeGroup *g, NdNodeId from, const WireSnapshotOffer *o)
{
	Arrival    *a = nd_zalloc(sizeof(*a));

	if (a == NULL)
		return false;
	a->from = from;
	a->offer = *o;
	a->configuration = *o->configuration;
	a->offer.configuration = &a->configuration;
	a->asked_offset = UINT64_MAX;
	nd_buf_init(&a->checkpoint);
	g->arrival = a;
	return true;
}

/* The log has the entry at L: it may have got there in another way. Or it reaches down to the sender's. */
static bool is_superfluous(const NodeGroup *g, const WireSnapshotOffer *o)
{
	return g->commit >= o->index || raft_term_of(g->raft, o->index) == o->term || (o->first > 0 && g->commit + 1 >= o->first);
}

/* Do the tables hold what the snapshot covers? If not, the host hears of it. Tables that are about to be replaced do not count. */
static bool fits_tables(NodeGroup *g, const WireSnapshotOffer *o)
{
	const NodeCallbacks *callbacks = &g->node->callbacks;

	if (g->certifier == NULL || g->node->config.witness || node__needs_no_entries(g) || (o->applied <= g->applied_durable && g->wants == 0) || MUTANT(NODE_SNAPSHOT_ROWS_BEHIND))
		return true;
	if (o->applied > g->applied_durable && node__rows_miss_snapshot(g, o))
		return false;
	if (o->applied <= g->applied_durable)
		return false;
	g->gap_index = store_last_index(g->node->store, g->id) + 1;
	node__disputes_lacks(g);
	if (callbacks->copy_wanted != NULL)
		callbacks->copy_wanted(callbacks->ctx, g->id);
	return false;
}

void node__take_snapshot_offer(NodeGroup *g, NdNodeId from, const WireSnapshotOffer *o)
{
	Node	   *n = g->node;
	Arrival    *a = g->arrival;
	NdStatus	status;

	if (g->id == ND_GROUP_META || g->stopped != NULL)
	{
		acknowledge(g, from, o->id, WIRE_SNAPSHOT_REFUSED, 0);
		return;
	}
	if (a != NULL && a->from == from && a->offer.id == o->id)
	{
		tell(g, a->ended ? WIRE_SNAPSHOT_NEXT : WIRE_SNAPSHOT_AGAIN);
		return;
	}
	if (g->arrived_from == from && g->arrived_id == o->id)
	{
		acknowledge(g, from, o->id, WIRE_SNAPSHOT_INSTALLED, 0);
		return;
	}
	/* Another one: the leader's counts more, and one that is being installed ends first. The offer comes again. */
	if (!node__ready(g) || (a != NULL && (a->state == ARRIVAL_CLOSED || (a->from == g->leader && from != g->leader))))
		return;
	if (is_superfluous(g, o) || !fits_tables(g, o))
	{
		/* The snapshot of a placed group fits once the host has dropped the rows, so its offer should come again. */
		if (!raft_is_leader(g->raft) && (is_superfluous(g, o) || node__placement(g) == NULL))
			acknowledge(g, from, o->id, is_superfluous(g, o) ? WIRE_SNAPSHOT_INSTALLED : WIRE_SNAPSHOT_REFUSED, 0);
		return;
	}
	status = raft_set_install(g->raft, RAFT_INSTALL_COMING, o->index, o->term);
	node__event(g, status);
	if (status == ND_INVALID && !raft_is_leader(g->raft))
		acknowledge(g, from, o->id, WIRE_SNAPSHOT_INSTALLED, 0);
	if (status != ND_OK)
		return;
	if (a != NULL)
		node__free_arrival(g);
	node__wake(g);
	if (begin(g, from, o))
	{
		node__log(n, 1, "group %u: receiving a snapshot from node %u (checkpoint at entry %llu, log resumes after entry %llu)", g->id, from,
				  (unsigned long long) o->checkpoint, (unsigned long long) o->index);
		tell(g, WIRE_SNAPSHOT_AGAIN);
	}
	else
		node__event(g, raft_set_install(g->raft, RAFT_INSTALL_NONE, 0, 0));
}

void node__take_snapshot_chunk(NodeGroup *g, NdNodeId from, const WireSnapshotChunk *c)
{
	Arrival    *a = g->arrival;
	size_t		len;

	if (a == NULL || a->from != from || a->offer.id != c->id || a->state != ARRIVAL_RECEIVING || a->ended || g->node->failed != ND_OK)
		return;
	if (c->checksum != wire_snapshot_checksum(c) && !MUTANT(NODE_SNAPSHOT_CHECKSUM))
	{
		node__log(g->node, 2, "group %u: received a damaged snapshot chunk from node %u; requesting it again", g->id, from);
		ask_again(g);
		return;
	}
	len = a->checkpoint.len;
	/* doubled, or sent again though it was only late; or longer than was said */
	if ((c->offset < len && !MUTANT(NODE_SNAPSHOT_OFFSET)) || len + c->len > a->offer.checkpoint_bytes)
		return;
	if (c->offset > len && !MUTANT(NODE_SNAPSHOT_OFFSET))
	{
		ask_again(g);
		return;
	}
	nd_buf_bytes(&a->checkpoint, c->data, c->len);
	if (a->checkpoint.failed)
	{
		/* No memory: as if it were lost. */
		a->checkpoint.failed = false;
		a->checkpoint.len = len;
		return;
	}
	a->ended = c->last;
}

/* ---- what can be done now ---- */

/* Nothing in it may be of an entry behind its index. */
static NdStatus read_checkpoint(NodeGroup *g)
{
	Arrival    *a = g->arrival;
	NdStatus	status = ND_OK;

	if (g->id == ND_GROUP_SEQUENCER)
	{
		if (a->sequencer == NULL)
			status = sequencer_restore(a->checkpoint.data, a->checkpoint.len, &a->sequencer);
		if (status == ND_OK && (sequencer_last_index(a->sequencer) > a->offer.checkpoint ||
								(sequencer_floor(a->sequencer) > 0 && sequencer_floor(a->sequencer) <= a->offer.index)))
			status = ND_DAMAGED;
		return status;
	}
	if (a->certifier == NULL)
		status = certifier_restore(a->checkpoint.data, a->checkpoint.len, &a->certifier);
	if (status == ND_OK && certifier_last_index(a->certifier) > a->offer.checkpoint)
		status = ND_DAMAGED;
	return status;
}

/* All bytes are here: is the checkpoint one, and may the log be closed? */
static bool close_log(NodeGroup *g)
{
	Arrival    *a = g->arrival;
	NdStatus	status;

	if (a->checkpoint.len < a->offer.checkpoint_bytes)
	{
		refuse(g, "it is shorter than its announced size");
		return false;
	}
	status = read_checkpoint(g);
	if (later(status))
		return false;
	if (status != ND_OK)
	{
		refuse(g, nd_status_text(status));
		return false;
	}
	/* What the core has decided must be in the store before its log is replaced. */
	if (!node__ready(g) || g->dirty)
		return false;
	status = raft_set_install(g->raft, RAFT_INSTALL_CLOSED, a->offer.index, a->offer.term);
	node__event(g, status);
	if (status == ND_INVALID)
	{
		tell(g, WIRE_SNAPSHOT_INSTALLED);
		drop(g);
	}
	if (status != ND_OK)
		return false;
	a->state = ARRIVAL_CLOSED;
	return true;
}

/* Configuration, checkpoint and log in one flush. */
static void replace_log(NodeGroup *g)
{
	Node	   *n = g->node;
	Arrival    *a = g->arrival;
	NdStatus	status;

	if (!node__ready(g) || g->dirty)
		return;
	if (MUTANT(NODE_SNAPSHOT_OLD_MEMBERS) && raft_configuration(g->raft)->n > 0)
	{
		raft_configuration_copy(&a->configuration, raft_configuration(g->raft));
		if (a->configuration.index > a->offer.index)
			a->configuration.index = a->offer.index;
	}
	status = store_reset_group(n->store, g->id, a->offer.index, a->offer.term, &a->configuration, a->offer.checkpoint, a->checkpoint.data,
							   a->checkpoint.len);
	if (node__log_lost(n, status) || status != ND_OK)
		return;
	a->log_given = true;
	g->durable = a->offer.index;
	g->hard_term = 0;			/* until it is: what is told meanwhile must not be remembered (disk_rollback.c) */
	g->gather.index = g->gather.term = g->flight.index = g->flight.term = g->owed.index = g->owed.term = 0;
	g->gather.reset = true;
	g->gather.checkpoint = a->offer.checkpoint;
	g->gather.epochs = a->sequencer != NULL ? sequencer_floor(a->sequencer) : 0;
	g->candidate_index = 0;
	nd_buf_reset(&g->candidate);
}

/* The group goes on behind the snapshot. */
static void finish(NodeGroup *g)
{
	Node	   *n = g->node;
	Arrival    *a = g->arrival;
	Sequencer  *sequencer;
	NdStatus	status;
	bool		held;

	status = raft_snapshot_installed(g->raft, a->offer.index, a->offer.term, &a->configuration);
	if (status == ND_NOMEM)
		return;					/* again in a later round: until then the log stays closed */
	a->log_given = false;
	node__event(g, status);
	if (status != ND_OK)
	{
		/* Invariant 2: the log was closed, and it lacked the entry. */
		node__stop_group(g, "could not activate a stored snapshot: %s", nd_status_text(status));
		return;
	}
	if (a->certifier != NULL)
	{
		certifier_destroy(g->certifier);
		g->certifier = a->certifier;
		a->certifier = NULL;
	}
	g->hard_term = g->hard.term;
	g->commit = a->offer.index;
	g->checkpoint = g->delivered = a->offer.checkpoint;
	if (a->offer.checkpoint > g->applied_start)
		g->applied_start = a->offer.checkpoint;
	if ((g->certifier != NULL && n->config.witness) || (node__needs_no_entries(g) && a->offer.checkpoint > g->applied_durable))
		g->applied_durable = a->offer.checkpoint;
	/* The log may lack the chunks and markers of the entries that the sender's tables hold. */
	if (node__rows_state(g) == REPLICA_ABSENT && a->offer.applied > g->applied_start)
		g->applied_start = a->offer.applied;
	if (g->applied_durable > g->applied_start)
		g->applied_start = g->applied_durable;
	held = g->held_owed;
	g->held = g->held_owed = g->held_judged = false;
	g->stuck_tick = 0;
	g->n_sums = 0;
	g->diverged = false;
	g->alarm = NULL;
	g->chunks_old = g->chunks_new = (ChunkNeed) {0};
	g->cut = a->offer.index + 1;
	g->gossip_due = true;
	g->arrived_from = a->from;
	g->arrived_id = a->offer.id;
	tell(g, WIRE_SNAPSHOT_INSTALLED);
	sequencer = a->sequencer;
	a->sequencer = NULL;
	node__free_arrival(g);
	node__tell_owners(g);
	n->changed = true;
	node__log(n, 1, "group %u: installed a snapshot (tables at entry %llu, log resumes after entry %llu)", g->id, (unsigned long long) g->applied_start,
			  (unsigned long long) g->commit);
	/* An entry that waited for room is skipped with the others. */
	if (held)
		n->callbacks.proposal_failed(n->callbacks.ctx, g->id, g->held_txn, g->held_kind, NODE_UNKNOWN, ND_COMPACTED);
	/* Outcomes come by the data groups' logs: what the sequencer's state has forgotten loses nobody's. */
	if (sequencer != NULL)
	{
		node__sequencer_installed(g, sequencer);
		return;
	}
	if (node__rows_state(g) != REPLICA_READY)
	{
		node__ask_again(g);
		return;
	}
	node__fail_sent(g, ND_COMPACTED);
	node__fail_skipped(g, ND_COMPACTED);
}

void node__install_log_durable(NodeGroup *g)
{
	g->arrival->log_in = true;
}

bool node__install(NodeGroup *g)
{
	Arrival    *a = g->arrival;

	if (a == NULL || g->node->failed != ND_OK || g->stopped != NULL || (!node__ready(g) && !a->log_given))
		return false;
	if (a->state == ARRIVAL_RECEIVING)
	{
		if (a->checkpoint.len > a->told)
			tell(g, WIRE_SNAPSHOT_NEXT);
		if (!a->ended || !close_log(g))
			return false;
	}
	if (!a->log_given)
		replace_log(g);
	if (!a->log_in)
		return false;
	finish(g);
	return g->arrival == NULL;
}

void node__install_ticks(NodeGroup *g)
{
	Node	   *n = g->node;
	Arrival    *a = g->arrival;

	if (a == NULL || n->failed != ND_OK)
		return;
	if (a->state == ARRIVAL_RECEIVING && node__ready(g) && is_superfluous(g, &a->offer))
	{
		tell(g, WIRE_SNAPSHOT_INSTALLED);
		drop(g);
		return;
	}
	/* The sender must not give up while the disk is at work. */
	if ((a->state == ARRIVAL_CLOSED || a->ended) && n->tick - a->told_tick >= n->config.election_ticks / 2)
		tell(g, WIRE_SNAPSHOT_NEXT);
}
