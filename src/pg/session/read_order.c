/*
 * read_order.c: decides which reads need a round when groups are on different nodes (read_order.h).
 *
 * One node applies each transaction whole and never goes back, so on one node a round serves all
 * later reads of its client message. Two nodes give no such guarantee: the second may not yet show a
 * transaction that the session has seen on the first. A new round repairs that, because a strong
 * read sees whatever any node showed before it began.
 *
 * The session numbers the events that can require a round. A read takes one unless its node has
 * taken one for its groups since the last event that matters at its level.
 *
 * Invariants:
 * 1. At every level but "local" and "bounded", a read sees what the session saw on other nodes.
 * 2. At every level, a read sees the session's own commits. Their indexes ensure that (read_token),
 *    except after a move.
 * 3. A read with `after_changes` uses a round that began after the transaction's last change, and
 *    therefore after it was granted the changed rows' locks.
 */
#include "read_order.h"

#include "read_internal.h"

#include "capture/writeset.h"
#include "scale/remote/remote.h"
#include "scale/remote/write_queue.h"
#include "state/replica/replicas.h"
#include "shmem.h"

#include "access/xact.h"
#include "storage/proc.h"

typedef struct GroupOrder
{
	NdNodeId round_node; /* the node that took the last round */
	uint64 round_at;
	uint64 moved_at; /* when its rows came to this node or left it */
} GroupOrder;

static uint64 event_count;
static GroupOrder by_group[ENTRY_GROUPS_MAX + 1];

/* The number of the last event of each kind, or 0. */
static struct
{
	uint64 other_node;
	uint64 token;
	uint64 lock;
	uint64 transaction;
	uint64 message;
	uint64 change;
} last;

static NdNodeId reading_node;
static bool has_chosen_round;
static uint64 noticed_moves; /* replicas_change_count() */
static LocalTransactionId current_lxid;
static TimestampTz current_message;
static uint64 current_write_bytes;
static uint64 current_confirmed_count;
static NdNodeId changed_node; /* in the transaction current_lxid; 0: none */

void read_order_session_starts(void)
{
	noticed_moves = replicas_change_count();
}

/* The session's earlier commits in such a group were made on a node that it no longer reads. */
static void notice_moves(void)
{
	uint64 count = replicas_change_count();

	if (count == noticed_moves)
		return;
	for (NdGroupId group = 1; group < read_groups(); group++)
		if (replicas_changed_at(group) > noticed_moves)
			by_group[group].moved_at = ++event_count;
	noticed_moves = count;
}

/* Number the events that nothing reports. */
static void notice_events(void)
{
	if (current_lxid != pg_lxid(MyProc))
	{
		current_lxid = pg_lxid(MyProc);
		changed_node = 0;
		last.transaction = last.change = ++event_count;
	}
	if (current_message != GetCurrentStatementStartTimestamp())
	{
		current_message = GetCurrentStatementStartTimestamp();
		last.message = ++event_count;
	}
	if (current_write_bytes != writeset_body_len() ||
		current_confirmed_count != write_queue_confirmed_count())
	{
		current_write_bytes = writeset_body_len();
		current_confirmed_count = write_queue_confirmed_count();
		last.change = ++event_count;
	}
	notice_moves();
	read_rounds_notice_lock_waits();
}

void read_order_note_node(NdNodeId node)
{
	notice_events();
	if ((reading_node != 0 && reading_node != node) || node == READ_MANY_NODES)
	{
		last.other_node = ++event_count;
		read_rounds_expire();
	}
	reading_node = node;
}

void read_order_note_change(NdNodeId node)
{
	notice_events();
	changed_node = changed_node == 0 || changed_node == node ? node : READ_MANY_NODES;
}

/* changed_node is noted when a statement starts, but its changes can end up on another replica. */
bool read_order_changed_elsewhere(NdNodeId node)
{
	notice_events();
	return changed_node != 0 && (changed_node != node || remote_has_left_place());
}

void read_order_note_lock(void)
{
	last.lock = ++event_count;
}

void read_order_note_token(void)
{
	last.token = ++event_count;
}

void read_order_note_abort(void)
{
	if (!has_chosen_round)
		return;
	has_chosen_round = false;
	for (NdGroupId group = 1; group < read_groups(); group++)
		by_group[group].round_at = 0;
}

static uint64 last_event_for(ReadDemand demand)
{
	uint64 event = demand.after_changes ? last.change : 0;

	if (demand.level >= READ_SESSION)
		event = Max(event, last.token);
	if (demand.level == READ_SESSION || demand.level >= READ_STRONG)
		event = Max(event, last.other_node);
	if (demand.level >= READ_STRONG)
		event = Max(event, Max(last.lock, last.transaction));
	if (demand.level >= READ_STRONG && demand.level != READ_TRANSACTION)
		event = Max(event, last.message);
	return event;
}

bool read_order_has_round(NdGroupId group)
{
	notice_events();
	return by_group[group].round_at >= last.transaction;
}

ReadMode read_order_choose(const Bitmapset *groups, NdNodeId node, ReadDemand demand)
{
	bool needs_round = false;
	uint64 event;
	int group = -1;

	notice_events();
	event = last_event_for(demand);
	while ((group = bms_next_member(groups, group)) >= 0)
	{
		const GroupOrder *order = &by_group[group];
		uint64 round_at = order->round_node == node ? order->round_at : 0;

		needs_round |= round_at < Max(event, order->moved_at);
	}
	if (!needs_round)
		return demand.level == READ_BOUNDED ? READ_MODE_BOUNDED : READ_MODE_NONE;
	has_chosen_round = true;
	for (group = -1; (group = bms_next_member(groups, group)) >= 0;)
	{
		by_group[group].round_node = node;
		by_group[group].round_at = event_count;
	}
	return demand.level == READ_LEASED ? READ_MODE_LEASED : READ_MODE_ROUND;
}
