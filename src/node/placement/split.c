/*
 * split.c: keeps the rows safe while a schema change gives tables of one group, the source, to a new
 * group, the target, without copying them (split.h).
 *
 * The target starts on the source's nodes. A node keeps the tables only if it has both groups when
 * it applies the schema change. Otherwise its host drops the target's rows and loads them again. So
 * no move, which can begin at any time, may take either group from those nodes too early.
 *
 * The leader of group 0 writes the target's placement, a split record and the new number of groups:
 *
 *   u8 format (1)  u8 type (10)  u16 source  u16 target  u32 node  u32 incarnation  u64 counter
 *   u64 index in group 1
 *
 * Invariants:
 * 1. A node reports the target as caught up only when its tables durably have the schema change, or
 *    when that can no longer commit. Until then its report lets no replica of the target be released.
 * 2. No replica of the source is released until most of the target's voters are ready in that sense.
 *
 * Nothing has to end a split. The schema change holds a reservation in group 1, which every node
 * sees, and which ends with the commit, with a rollback, or when its node has vanished. A restart
 * replays the records and finds the same. A record whose group was never added has no effect.
 */
#include "split_internal.h"

#define RECORD_FORMAT 1
#define RECORD_TYPE 10

typedef enum SplitStage
{
	SPLIT_NONE = 0,
	SPLIT_OPEN,	 /* the schema change may still commit */
	SPLIT_ENDED, /* it has been delivered here, or has failed */
	SPLIT_APPLIED
} SplitStage;

/* NodeReplicas.splits has one for each target. */
typedef struct GroupSplit
{
	NodeSplit record;
	uint64_t record_index;
	SplitStage stage;
	uint64_t last_commit; /* in group 1, when the stage became SPLIT_ENDED */
	bool has_group; /* the next entry has added the target, with the placement of the source */
	bool is_safe;	/* invariant 2 has been met */
} GroupSplit;

/* ---- the record ---- */

NdStatus node__encode_split(const NodeSplit *split, NdBuf *out)
{
	nd_buf_u8(out, RECORD_FORMAT);
	nd_buf_u8(out, RECORD_TYPE);
	nd_buf_u16(out, (uint16_t) split->source);
	nd_buf_u16(out, (uint16_t) split->target);
	nd_buf_u32(out, split->txn.node);
	nd_buf_u32(out, split->txn.incarnation);
	nd_buf_u64(out, split->txn.counter);
	nd_buf_u64(out, split->index);
	return out->failed ? ND_NOMEM : ND_OK;
}

bool node__decode_split(const uint8_t *data, size_t len, NodeSplit *split)
{
	NdReader r;

	nd_reader_init(&r, data, len);
	if (nd_read_u8(&r) != RECORD_FORMAT || nd_read_u8(&r) != RECORD_TYPE)
		return false;
	split->source = nd_read_u16(&r);
	split->target = nd_read_u16(&r);
	split->txn.node = nd_read_u32(&r);
	split->txn.incarnation = nd_read_u32(&r);
	split->txn.counter = nd_read_u64(&r);
	split->index = nd_read_u64(&r);
	return !r.failed && nd_reader_left(&r) == 0 && split->source >= PLACEMENT_FIRST_GROUP &&
		   split->source < split->target && split->target <= PLACEMENT_LAST_GROUP;
}

bool node__is_split_record(const RaftEntry *e)
{
	return e->kind == RAFT_ENTRY_DATA && e->payload != NULL && e->payload->len >= 2 &&
		   e->payload->data[1] == RECORD_TYPE;
}

NdStatus node__take_split(Node *n, const RaftEntry *e)
{
	NodeReplicas *r = n->replicas;
	NodeSplit split;

	/* Every node sees the same malformed entry, so all can ignore it. */
	if (!node__decode_split(e->payload->data, e->payload->len, &split))
		return e->payload->data[0] > RECORD_FORMAT ? ND_VERSION : ND_OK;
	if (r->splits == NULL)
		r->splits = nd_zalloc((PLACEMENT_LAST_GROUP + 1) * sizeof(GroupSplit));
	if (r->splits == NULL)
		return ND_NOMEM;
	r->splits[split.target] =
		(GroupSplit){.record = split, .record_index = e->index, .stage = SPLIT_OPEN};
	r->review_due = true;
	return ND_OK;
}

/* ---- adding the group ---- */

static bool is_at_rest(const GroupPlacement *placed)
{
	for (uint32_t i = 0; i < placed->count; i++)
		if (placed->replicas[i].stage != PLACED_HELD)
			return false;
	return placed->count > 0;
}

/* The caller has checked that group 0 has delivered all earlier records. */
NdStatus node__place_split(Node *n, const NodeSplit *split)
{
	NodeReplicas *r = n->replicas;
	const RaftConfiguration *c = raft_configuration(n->groups[0]->raft);
	NdBuf placement;
	NdBuf record;
	NdStatus status;

	if (!r->current || node_replication_factor(n) == 0 || c->joint ||
		c->index > n->groups[0]->delivered || split->target != n->meta.n_data_groups + 1 ||
		!is_at_rest(&r->placement->groups[split->source]))
		return ND_BUSY;
	*r->scratch = *r->placement;
	r->scratch->groups[split->target] = r->placement->groups[split->source];
	nd_buf_init(&placement);
	nd_buf_init(&record);
	status = placement_encode(r->placement, r->scratch, &placement);
	if (status == ND_OK)
		status = node__encode_split(split, &record);
	if (status == ND_OK)
		status = node__propose_record(n, &placement);
	if (status == ND_OK)
		status = node__propose_record(n, &record);
	nd_buf_free(&placement);
	nd_buf_free(&record);
	return status;
}

void node__note_group_added(Node *n, NdGroupId group, uint64_t index)
{
	GroupSplit *splits = n->replicas->splits;

	if (splits != NULL && group <= PLACEMENT_LAST_GROUP && splits[group].record_index + 1 == index)
		splits[group].has_group = true;
}

static bool is_same_txn(TxnId a, TxnId b)
{
	return a.node == b.node && a.incarnation == b.incarnation && a.counter == b.counter;
}

/* An earlier request whose caller gave up can still add the group, on other nodes. */
static bool was_added_by(const Node *n, const NodeSplit *split)
{
	const GroupSplit *splits = n->replicas->splits;

	return splits != NULL && is_same_txn(splits[split->target].record.txn, split->txn) &&
		   splits[split->target].has_group;
}

NdStatus node_split_group(Node *n, const NodeSplit *split, NodeGrowth *growth)
{
	NdStatus status;

	if (split->source < PLACEMENT_FIRST_GROUP || split->source >= split->target ||
		split->target > PLACEMENT_LAST_GROUP)
		return ND_INVALID;
	growth->n_data_groups = split->target;
	status = node__add_groups(n, growth, split);
	if (node__data_groups(n) >= split->target && !was_added_by(n, split))
		return ND_NOTFOUND;
	return status;
}

/* ---- the schema change ---- */

static bool has_ended(const NodeGroup *schema, const NodeSplit *split)
{
	CertifierReservation reservation;

	if (schema->delivered < split->index)
		return false;
	for (uint64_t i = 0; certifier_reservation(schema->certifier, i, &reservation); i++)
		if (is_same_txn(reservation.txn, split->txn))
			return false;
	return true;
}

static bool has_ready_majority(const NodeGroup *g)
{
	const GroupPlacement *placed = node__placement(g);
	uint32_t voters = 0;
	uint32_t ready = 0;

	for (uint32_t i = 0; placed != NULL && i < placed->count; i++)
	{
		const PlacedReplica *replica = &placed->replicas[i];
		uint16_t report = node__fresh_report(g, replica->node);

		if (!replica->votes || replica->stage == PLACED_ADDING || replica->stage == PLACED_RELEASED)
			continue;
		voters++;
		ready += (report & (REPORT_STATE | REPORT_HAS_LOG | REPORT_CAUGHT_UP)) ==
				 (REPLICA_READY | REPORT_HAS_LOG | REPORT_CAUGHT_UP);
	}
	return placed == NULL || 2 * ready > voters;
}

void node__review_splits(Node *n)
{
	const NodeGroup *schema = node__group(n, 1);
	GroupSplit *splits = n->replicas->splits;

	for (NdGroupId id = PLACEMENT_FIRST_GROUP; splits != NULL && id <= node__data_groups(n); id++)
	{
		GroupSplit *split = &splits[id];

		if (split->stage == SPLIT_OPEN && has_ended(schema, &split->record))
		{
			split->stage = SPLIT_ENDED;
			split->last_commit = certifier_last_commit(schema->certifier);
		}
		if (split->stage == SPLIT_ENDED && schema->applied_durable >= split->last_commit)
			split->stage = SPLIT_APPLIED;
		if (split->stage != SPLIT_NONE && !split->is_safe)
			split->is_safe = has_ready_majority(node__group(n, id));
	}
}

bool node__awaits_split(const NodeGroup *g)
{
	const GroupSplit *splits = g->node->replicas->splits;

	/* After a restart, the group exists before group 0 has been replayed up to its record. */
	if (g->id > g->node->meta.n_data_groups)
		return true;
	return splits != NULL && !MUTANT(NODE_SPLIT_TARGET_MOVES) &&
		   (splits[g->id].stage == SPLIT_OPEN || splits[g->id].stage == SPLIT_ENDED);
}

bool node__is_being_split(const NodeGroup *g)
{
	const GroupSplit *splits = g->node->replicas->splits;

	for (NdGroupId id = g->id + 1; splits != NULL && id <= node__data_groups(g->node); id++)
		if (splits[id].record.source == g->id && !splits[id].is_safe)
			return !MUTANT(NODE_SPLIT_SOURCE_MOVES);
	return false;
}
