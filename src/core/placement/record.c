/*
 * record.c: the placement record in group 0's log (placement.h).
 *
 * Group 0 is never truncated and is replayed at every start, so a record lists only the groups that
 * it changes:
 *   u8 format  u8 type (4)  u8 active  u32 factor
 *   then for each changed group, in ascending order:
 *     u16 group  u8 count  count times (u32 node  u8 stage  u8 votes)
 * In format 2, each replica ends with u32 moved_from. It is used only if a listed replica is pinned.
 * In format 3, each group also ends with u32 size in MB. It is used only if a size changes.
 */
#include <string.h>

#include "placement.h"

#define RECORD_TYPE 4 /* distinct from the meta record and from dispute reports */
#define FORMAT_PINS 2
#define FORMAT_SIZES 3

const PlacedReplica *placement_find(const GroupPlacement *g, NdNodeId node)
{
	for (uint32_t i = 0; i < g->count; i++)
		if (g->replicas[i].node == node)
			return &g->replicas[i];
	return NULL;
}

bool placement_group_equal(const GroupPlacement *a, const GroupPlacement *b)
{
	if (a->count != b->count)
		return false;
	for (uint32_t i = 0; i < a->count; i++)
		if (a->replicas[i].node != b->replicas[i].node ||
			a->replicas[i].stage != b->replicas[i].stage ||
			a->replicas[i].votes != b->replicas[i].votes ||
			a->replicas[i].moved_from != b->replicas[i].moved_from)
			return false;
	return true;
}

bool placement_is_record(const void *data, size_t len)
{
	return len >= 2 && ((const uint8_t *) data)[1] == RECORD_TYPE;
}

static uint8_t format_needed(const Placement *previous, const Placement *next)
{
	if (memcmp(previous->sizes_mb, next->sizes_mb, sizeof(next->sizes_mb)) != 0)
		return FORMAT_SIZES;
	for (uint32_t id = PLACEMENT_FIRST_GROUP; id <= PLACEMENT_LAST_GROUP; id++)
		for (uint32_t i = 0; i < next->groups[id].count; i++)
			if (next->groups[id].replicas[i].moved_from != 0 &&
				!placement_group_equal(&next->groups[id], &previous->groups[id]))
				return FORMAT_PINS;
	return 1;
}

NdStatus placement_encode(const Placement *previous, const Placement *next, NdBuf *out)
{
	uint8_t format = format_needed(previous, next);

	nd_buf_u8(out, format);
	nd_buf_u8(out, RECORD_TYPE);
	nd_buf_u8(out, next->active);
	nd_buf_u32(out, next->factor);
	for (uint32_t id = PLACEMENT_FIRST_GROUP; id <= PLACEMENT_LAST_GROUP; id++)
	{
		const GroupPlacement *g = &next->groups[id];

		if (placement_group_equal(g, &previous->groups[id]) &&
			next->sizes_mb[id] == previous->sizes_mb[id])
			continue;
		nd_buf_u16(out, (uint16_t) id);
		nd_buf_u8(out, (uint8_t) g->count);
		for (uint32_t i = 0; i < g->count; i++)
		{
			nd_buf_u32(out, g->replicas[i].node);
			nd_buf_u8(out, g->replicas[i].stage);
			nd_buf_u8(out, g->replicas[i].votes);
			if (format >= FORMAT_PINS)
				nd_buf_u32(out, g->replicas[i].moved_from);
		}
		if (format >= FORMAT_SIZES)
			nd_buf_u32(out, next->sizes_mb[id]);
	}
	return out->failed ? ND_NOMEM : ND_OK;
}

static bool read_group(NdReader *r, uint8_t format, GroupPlacement *g)
{
	NdNodeId previous = 0;

	g->count = nd_read_u8(r);
	if (g->count > RAFT_MEMBERS_MAX)
		return false;
	for (uint32_t i = 0; i < g->count; i++)
	{
		NdNodeId node = nd_read_u32(r);
		uint8_t stage = nd_read_u8(r);
		uint8_t votes = nd_read_u8(r);
		NdNodeId moved_from = format >= FORMAT_PINS ? nd_read_u32(r) : 0;

		if (node <= previous || stage < PLACED_ADDING || stage > PLACED_RELEASED || votes > 1)
			return false;
		g->replicas[i] = (PlacedReplica){node, stage, votes, moved_from};
		previous = node;
	}
	return !r->failed;
}

/* With a NULL `p`, the record is only checked. */
static NdStatus read_record(Placement *p, const void *data, size_t len)
{
	NdReader r;
	GroupPlacement group = {0};
	uint32_t lowest = PLACEMENT_FIRST_GROUP;
	uint8_t format;
	uint8_t active;
	uint32_t factor;

	nd_reader_init(&r, data, len);
	format = nd_read_u8(&r);
	if (format > PLACEMENT_RECORD_FORMAT)
		return ND_VERSION;
	if (format == 0 || nd_read_u8(&r) != RECORD_TYPE)
		return ND_INVALID;
	active = nd_read_u8(&r);
	factor = nd_read_u32(&r);
	if (r.failed || active > 1 || (!active && factor > 0))
		return ND_INVALID;
	while (nd_reader_left(&r) > 0)
	{
		uint32_t id = nd_read_u16(&r);
		uint32_t size_mb;

		if (id < lowest || id > PLACEMENT_LAST_GROUP || !read_group(&r, format, &group))
			return ND_INVALID;
		size_mb = format >= FORMAT_SIZES ? nd_read_u32(&r) : 0;
		if (r.failed)
			return ND_INVALID;
		lowest = id + 1;
		if (p != NULL)
			p->groups[id] = group;
		if (p != NULL && format >= FORMAT_SIZES)
			p->sizes_mb[id] = size_mb;
	}
	if (p != NULL)
	{
		p->active = active;
		p->factor = factor;
	}
	return ND_OK;
}

NdStatus placement_apply(Placement *p, const void *data, size_t len)
{
	NdStatus status = read_record(NULL, data, len);

	return status == ND_OK ? read_record(p, data, len) : status;
}
