/*
 * recovery_record.c: the records in group 0 that recover a group or begin a restore (README.md).
 *
 *   u8 format (2)  u8 type (9)  u16 group  u32 survivor  u64 start index  u8 length  restore point
 *   u64 known commit  u64 time of the request  u8 whether it is a result
 *   a placement record (core/placement/record.c), or the varints of a result's RecoveryReport
 *
 * A recovery has one record that begins it and one with its result, and no restore point. The first
 * record of a restored cluster has group 0. Format 1 lacks the second line, and has no results.
 *
 * Invariants:
 * 1. One entry both names the survivor and takes the group from all other nodes.
 * 2. The start indexes of a group ascend, so a late copy of a request has no effect.
 * 3. Everything here follows from group 0 and the group's own commit index, so a restart, which
 *    replays group 0, loses nothing.
 */
#include <string.h>

#include "recovery_internal.h"
#include "node/routes_internal.h"

#define RECORD_FORMAT 2
#define RECORD_TYPE 9

typedef struct RecoveryRecord
{
	NdGroupId group;
	RecoveryRequest request;
	char point[WIRE_TRAIT_MAX];
	bool is_result;
	RecoveryReport report;
	const uint8_t *placement;
	size_t placement_len;
} RecoveryRecord;

NodeRecoveries *node__recoveries(Node *n)
{
	if (n->replicas->recoveries == NULL)
		n->replicas->recoveries = nd_zalloc(sizeof(NodeRecoveries));
	return n->replicas->recoveries;
}

GroupRecovery *node__recovery(const NodeGroup *g)
{
	NodeRecoveries *all = g->node->replicas->recoveries;

	if (all == NULL || g->id > PLACEMENT_LAST_GROUP || all->groups[g->id].start_index == 0)
		return NULL;
	return &all->groups[g->id];
}

/* The difference counts entries only if both indexes are of the same log. */
uint64_t node__count_lost_entries(const GroupRecovery *recovery)
{
	uint64_t kept_index = recovery->report.kept_index;

	if (recovery->known_commit < kept_index ||
		recovery->known_commit - kept_index > RECOVERY_INDEX_GAP / 2)
		return 0;
	return recovery->known_commit - kept_index;
}

bool node_recovery_status(const Node *n, NdGroupId group, RecoveryStatus *out)
{
	const NodeGroup *g = node__group(n, group);
	const GroupRecovery *recovery = g != NULL ? node__recovery(g) : NULL;

	if (recovery == NULL || recovery->requested_at == 0)
		return false;
	*out = (RecoveryStatus){.group = group,
							.survivor = recovery->survivor,
							.requested_at = recovery->requested_at,
							.is_running = !recovery->has_result || node__is_recovering(g),
							.lost_entries = node__count_lost_entries(recovery),
							.report = recovery->report};
	return true;
}

/* ---- writing ---- */

void node__put_recovery_report(NdBuf *buf, const RecoveryReport *report)
{
	nd_buf_varint(buf, report->kept_index);
	nd_buf_varint(buf, report->finished_count);
	nd_buf_varint(buf, report->lost_count);
	nd_buf_varint(buf, report->has_unnamed);
	for (uint32_t i = 0; i < report->lost_count && i < RECOVERY_NAMED_MAX; i++)
	{
		nd_buf_varint(buf, report->lost[i].node);
		nd_buf_varint(buf, report->lost[i].incarnation);
		nd_buf_varint(buf, report->lost[i].counter);
	}
}

static void encode_head(const RecoveryRecord *record, NdBuf *out)
{
	nd_buf_u8(out, RECORD_FORMAT);
	nd_buf_u8(out, RECORD_TYPE);
	nd_buf_u16(out, (uint16_t) record->group);
	nd_buf_u32(out, record->request.survivor);
	nd_buf_u64(out, record->request.start_index);
	nd_buf_u8(out, (uint8_t) strlen(record->point));
	nd_buf_bytes(out, record->point, strlen(record->point));
	nd_buf_u64(out, record->request.known_commit);
	nd_buf_u64(out, record->request.requested_at);
	nd_buf_u8(out, record->is_result);
}

static void place_only_on(GroupPlacement *placed, NdNodeId node)
{
	placed->count = 1;
	placed->replicas[0] = (PlacedReplica){.node = node, .stage = PLACED_HELD, .votes = true};
}

/* A factor of 1 keeps the first servers from copying each other's groups before there is room. */
void node__encode_restore_record(const char *point, uint32_t n_data_groups, NdBuf *out)
{
	RecoveryRecord record = {0};
	Placement *placements = nd_zalloc(2 * sizeof(Placement));

	out->failed |= placements == NULL;
	if (placements == NULL)
		return;
	strncat(record.point, point, sizeof(record.point) - 1);
	placements[1].active = true;
	placements[1].factor = 1;
	for (NdGroupId id = PLACEMENT_FIRST_GROUP; id <= n_data_groups; id++)
		place_only_on(&placements[1].groups[id], RECOVERY_AWAITED_NODE);
	encode_head(&record, out);
	(void) placement_encode(&placements[0], &placements[1], out);
	nd_free(placements);
}

/* The leader must see the loss too, so that a requester that is cut off cannot evict anybody. */
void node__propose_recovery(NodeGroup *g, const RecoveryRequest *request)
{
	Node *n = g->node;
	NodeReplicas *r = n->replicas;
	const GroupRecovery *earlier = node__recovery(g);
	RecoveryRecord record = {.group = g->id, .request = *request};
	NdBuf buf;

	if (!r->current || !node__meta_settled(n) || node__placement(g) == NULL ||
		(earlier != NULL && earlier->start_index >= request->start_index) ||
		raft_configuration_find(&n->goal, request->survivor) == NULL ||
		!(node__awaits_backup(g) || node__route_unavailable(g)))
		return;
	*r->scratch = *r->placement;
	/* NOLINTNEXTLINE(clang-analyzer-security.ArrayBound): node__placement() checks the index */
	place_only_on(&r->scratch->groups[g->id], request->survivor);
	nd_buf_init(&buf);
	encode_head(&record, &buf);
	if (placement_encode(r->placement, r->scratch, &buf) == ND_OK)
		(void) node__propose_record(n, &buf);
	nd_buf_free(&buf);
}

void node__propose_recovery_result(NodeGroup *g, uint64_t start_index, const RecoveryReport *report)
{
	const GroupRecovery *recovery = node__recovery(g);
	RecoveryRecord record = {.group = g->id, .request.start_index = start_index, .is_result = true};
	NdBuf buf;

	if (recovery == NULL || recovery->start_index != start_index || recovery->has_result ||
		!node__meta_settled(g->node))
		return;
	nd_buf_init(&buf);
	encode_head(&record, &buf);
	node__put_recovery_report(&buf, report);
	if (!buf.failed)
		(void) node__propose_record(g->node, &buf);
	nd_buf_free(&buf);
}

/* ---- reading ---- */

void node__read_recovery_report(NdReader *r, RecoveryReport *report)
{
	memset(report, 0, sizeof(*report));
	report->kept_index = nd_read_varint(r);
	report->finished_count = (uint32_t) nd_read_varint(r);
	report->lost_count = (uint32_t) nd_read_varint(r);
	report->has_unnamed = nd_read_varint(r) != 0;
	for (uint32_t i = 0; i < report->lost_count && i < RECOVERY_NAMED_MAX; i++)
	{
		report->lost[i].node = (NdNodeId) nd_read_varint(r);
		report->lost[i].incarnation = (uint32_t) nd_read_varint(r);
		report->lost[i].counter = nd_read_varint(r);
	}
}

bool node__is_recovery_record(const RaftEntry *e)
{
	return e->kind == RAFT_ENTRY_DATA && e->payload != NULL && e->payload->len >= 2 &&
		   e->payload->data[1] == RECORD_TYPE;
}

static NdStatus decode_record(const RaftEntry *e, RecoveryRecord *record)
{
	NdReader r;
	const uint8_t *point;
	size_t point_len;
	uint8_t format;

	memset(record, 0, sizeof(*record));
	nd_reader_init(&r, e->payload->data, e->payload->len);
	format = nd_read_u8(&r);
	if (format > RECORD_FORMAT)
		return ND_VERSION;
	(void) nd_read_u8(&r);
	record->group = nd_read_u16(&r);
	record->request.survivor = nd_read_u32(&r);
	record->request.start_index = nd_read_u64(&r);
	point_len = nd_read_u8(&r);
	point = nd_read_bytes(&r, point_len);
	if (format >= 2)
	{
		record->request.known_commit = nd_read_u64(&r);
		record->request.requested_at = nd_read_u64(&r);
		record->is_result = nd_read_u8(&r) != 0;
	}
	if (record->is_result)
		node__read_recovery_report(&r, &record->report);
	record->placement_len = nd_reader_left(&r);
	record->placement = nd_read_bytes(&r, record->placement_len);
	if (r.failed || point_len >= sizeof(record->point) || record->group == 1 ||
		record->group > PLACEMENT_LAST_GROUP)
		return ND_INVALID;
	if (point_len > 0)
		memcpy(record->point, point, point_len);
	return ND_OK;
}

/* The recovered log may stay shorter than the one that this node had. */
static void note_possible_release(Node *n, const RecoveryRecord *record)
{
	if (record->group != 0 && record->request.survivor != n->config.self)
		n->replicas->local[record->group].released_index = UINT64_MAX;
}

void node__scan_recovery(Node *n, const RaftEntry *e)
{
	RecoveryRecord record;
	NdStatus status = decode_record(e, &record);

	if (record.is_result)
		return; /* it changes no placement */
	n->replicas->start_index = e->index;
	n->replicas->partial = true;
	if (status == ND_OK)
		note_possible_release(n, &record);
}

/* There is room for twice as many nodes as can be members, so a member always gets an entry. */
static void evict(Node *n, NdNodeId node, uint64_t record_index)
{
	NodeRecoveries *all = n->replicas->recoveries;
	uint32_t kept = 0;

	for (uint32_t i = 0; i < all->evicted_count; i++)
		if (all->evicted[i].node != node &&
			raft_configuration_find(&n->goal, all->evicted[i].node) != NULL)
			all->evicted[kept++] = all->evicted[i];
	all->evicted[kept] = (EvictedNode){node, record_index};
	all->evicted_count = kept + 1;
}

static void begin_recovery(Node *n, const RecoveryRecord *record, uint64_t record_index)
{
	GroupRecovery *recovery = &n->replicas->recoveries->groups[record->group];
	NodeGroup *g = node__group(n, record->group);

	*recovery = (GroupRecovery){.survivor = record->request.survivor,
								.start_index = record->request.start_index,
								.known_commit = record->request.known_commit,
								.requested_at = record->request.requested_at,
								.record_index = record_index};
	note_possible_release(n, record);
	if (g != NULL)
		node__wake(g);
}

static void take_result(Node *n, const RecoveryRecord *record)
{
	GroupRecovery *recovery = &n->replicas->recoveries->groups[record->group];

	if (recovery->start_index != record->request.start_index || recovery->has_result)
		return;
	recovery->report = record->report;
	recovery->has_result = true;
	n->replicas->review_due = n->changed = true;
}

NdStatus node__take_recovery(Node *n, const RaftEntry *e)
{
	RecoveryRecord record;
	RaftEntry inner = *e;
	NdStatus status = decode_record(e, &record);
	const Placement *before = n->replicas->placement;

	/* Every node sees the same malformed entry, so all can ignore it. */
	if (status != ND_OK)
		return status == ND_INVALID ? ND_OK : status;
	if (node__recoveries(n) == NULL)
		return ND_NOMEM;
	if (record.is_result)
	{
		take_result(n, &record);
		return ND_OK;
	}
	for (uint32_t i = 0; before != NULL && i < before->groups[record.group].count; i++)
		if (before->groups[record.group].replicas[i].node != record.request.survivor)
			evict(n, before->groups[record.group].replicas[i].node, e->index);
	inner.payload = nd_blob_new(record.placement, (uint32_t) record.placement_len);
	status = inner.payload != NULL ? node__take_placement(n, &inner) : ND_NOMEM;
	nd_blob_unref(inner.payload);
	if (status == ND_OK && record.group == 0)
		memcpy(n->replicas->recoveries->restore_point, record.point, sizeof(record.point));
	else if (status == ND_OK)
		begin_recovery(n, &record, e->index);
	return status;
}

/* ---- what the records forbid ---- */

static bool has_old_log(const NodeGroup *g)
{
	const GroupRecovery *recovery = node__recovery(g);

	return recovery != NULL && g->commit < recovery->start_index;
}

/* A survivor that has given up its replica since then has an empty log, which does not count. */
bool node__is_recovering(const NodeGroup *g)
{
	return has_old_log(g) && node__recovery(g)->survivor == g->node->config.self &&
		   node__rows_state(g) != REPLICA_ABSENT && raft_configuration(g->raft)->n > 0;
}

bool node__has_abandoned_log(const NodeGroup *g)
{
	return has_old_log(g) && !node__is_recovering(g) && !MUTANT(NODE_RECOVERY_OLD_LOG);
}

bool node__is_from_new_log(const NodeGroup *g, const RaftMessage *m)
{
	if (m->term < node__recovery(g)->start_index >> RECOVERY_TERM_SHIFT)
		return false;
	/* A deposed leader may remember what this node acknowledged before it emptied its log. */
	if (m->type == RAFT_MSG_HEARTBEAT)
		return m->commit <= g->commit;
	return m->type == RAFT_MSG_APPEND || m->type == RAFT_MSG_SNAPSHOT;
}

bool node__is_fenced(const Node *n, NdNodeId peer)
{
	const NodeRecoveries *all = n->replicas->recoveries;

	for (uint32_t i = 0; all != NULL && i < all->evicted_count; i++)
		if (all->evicted[i].node == peer)
		{
			const ReplicaReport *report = node__report_of(n, peer);

			return (report == NULL || report->version < all->evicted[i].record_index) &&
				   !MUTANT(NODE_RECOVERY_NO_FENCE);
		}
	return false;
}

bool node__awaits_backup(const NodeGroup *g)
{
	return node__placement(g) != NULL && node__is_placed(g, RECOVERY_AWAITED_NODE);
}
