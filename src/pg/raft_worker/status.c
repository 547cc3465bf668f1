/*
 * status.c: copies what the views show into shared memory.
 */
#include "adopt_server.h"
#include "node/formats.h"
#include "state/member/major_upgrade.h"
#include "changes.h"
#include "join_answer.h"
#include "keys.h"
#include "worker.h"

#include "locks.h"

#include "node/attributes.h"
#include "placement.h"

#include "pgstat.h"

void
status_state(MemberState state, const char *fmt,...)
{
	va_list		args;

	if (adopt_defers_state(state))
		return;
	LWLockAcquire(nodedb_shared->status_lock, LW_EXCLUSIVE);
	va_start(args, fmt);
	vsnprintf(nodedb_shared->state_text, sizeof(nodedb_shared->state_text), fmt, args);
	va_end(args);
	LWLockRelease(nodedb_shared->status_lock);
	pg_atomic_write_u32(&nodedb_shared->member_state, state);
	ConditionVariableBroadcast(&nodedb_shared->applied_cv);
}

static void
publish_reservations(void)
{
	NodedbShared *s = nodedb_shared;

	s->n_reservations = 0;
	for (NdGroupId g = 1; g < raft_worker_groups(); g++)
	{
		CertifierReservation r;

		for (uint64 i = 0; s->n_reservations < SHOWN_RESERVATIONS && node_reservation(rw.node, g, i, &r); i++)
		{
			NodedbReservation *to = &s->reservations[s->n_reservations++];

			*to = (NodedbReservation) {.group = g, .txn = r.txn, .index = r.index, .since = r.since, .last = nodedb_watermark(g), .marker = r.marker, .n_keys = r.n_keys};
			for (uint64 k = 0; k < r.n_keys && to->n_relations < SHOWN_RELATIONS; k++)
				if (r.keys[k].mode >= KEY_REL_ACCESS_SHARE)
					to->relations[to->n_relations++] = r.keys[k].hash;
		}
	}
}

/* In pg_stat_activity. */
static void
show_activity(void)
{
	static uint32 shown_leads = UINT32_MAX;
	static uint32 shown_groups = 0;
	uint32		leads = node_leads(rw.node);
	uint32		groups = node_group_count(rw.node);

	if (leads == shown_leads && groups == shown_groups)
		return;
	shown_leads = leads;
	shown_groups = groups;
	pgstat_report_activity(STATE_RUNNING, psprintf("writing the replicated log, leading %u of its %u groups", leads, groups));
}

static void
publish_major_versions(void)
{
	bool		is_uniform = true;
	int			newest = 0;

	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
	{
		const NodeMember *m = &nodedb_shared->members[i];
		int			major = major_upgrade_version_in(node_member_traits(rw.node, m->node), 0);

		is_uniform &= m->witness || major == OWN_MAJOR;
		newest = Max(newest, major);
	}
	major_upgrade_publish(major_upgrade_version_in(node_cluster_traits(rw.node), OWN_MAJOR), newest, is_uniform);
}

void
status_publish(void)
{
	NodedbShared *s = nodedb_shared;
	NodeMember	members[RAFT_MEMBERS_MAX];
	uint32		n;
	NdStatus	failure;
	StoreStatus log;

	if (rw.node == NULL)
		return;
	n = node_members(rw.node, members, RAFT_MEMBERS_MAX);
	LWLockAcquire(s->status_lock, LW_EXCLUSIVE);
	s->n_members = Min(n, RAFT_MEMBERS_MAX);
	s->newest_member = node_newest_member(rw.node);
	for (uint32 i = 0; i < s->n_members; i++)
	{
		s->members[i] = members[i];
		s->member_connected[i] = members[i].node == s->self ||
			(rw.transport != NULL && rw.transport->ops->connected(rw.transport, members[i].node));
		s->member_shown[i] = node_shown_by(rw.node, PLACEMENT_DEFAULT, members[i].node);
	}
	strlcpy(s->preferred_zone, node_preferred_zone(rw.node), sizeof(s->preferred_zone));
	health_members();
	health_replicas();
	keys_publish();
	for (uint32 i = 0; i < node_group_count(rw.node); i++)
	{
		NodeGroupStatus gs;

		if (node_group_status(rw.node, i, &gs) != ND_OK)
			continue;
		if (gs.group == ND_GROUP_SEQUENCER)
			s->sequencer = gs;
		else
			nodedb_groups[gs.group].status = gs;
	}
	publish_reservations();
	locks_publish();
	node_set_traits(rw.node, s->traits);
	strlcpy(s->cluster_traits, node_cluster_traits(rw.node), sizeof(s->cluster_traits));
	publish_major_versions();
	LWLockRelease(s->status_lock);
	raft_worker_count_groups();
	for (int i = 0; i < WIRE_FORMATS; i++)
		pg_atomic_write_u32(&s->formats[i], node_format(rw.node, (WireFormat) i));
	if (node_sequencer(rw.node) != NULL)
	{
		pg_atomic_write_u64(&s->sequencer_ordered, sequencer_position(node_sequencer(rw.node)));
		pg_atomic_write_u64(&s->sequencer_decided, sequencer_decision(node_sequencer(rw.node)));
		pg_atomic_write_u64(&s->sequencer_unfinished, sequencer_unfinished(node_sequencer(rw.node)));
	}
	store_status(rw.store, &log);
	pg_atomic_write_u64(&s->scrub_rounds, log.scrub_rounds);
	pg_atomic_write_u64(&s->scrub_bytes, log.scrub_bytes);
	pg_atomic_write_u64(&s->log_damages, log.damages);
	rw.changed = false;
	health_publish();
	keys_turn();
	join_answer_turn();
	show_activity();

	if (node_failed(rw.node, &failure) && !rw.alarmed)
	{
		const char *what = failure == ND_DAMAGED && log.damage != NULL ? log.damage : nd_status_text(failure);

		rw.alarmed = true;
		if (node_failure(rw.node) != NULL)
		{
			status_state(MEMBER_FAILED, "%s", node_failure(rw.node));
			ereport(LOG,
					(errmsg("nodedb: this node has stopped participating in its cluster: %s", node_failure(rw.node)),
					 errhint("If this server is a copy, stop it; the original continues. "
							 "Otherwise, remove this node by calling nodedb.remove_node(%u) on "
							 "another node, and join as a new node from a new data directory.", s->self)));
			return;
		}
		status_state(MEMBER_FAILED, "the replicated log failed: %s", what);
		ereport(LOG,
				(errmsg("nodedb: the replicated log failed: %s; this node has stopped participating in its cluster", what),
				 failure == ND_DAMAGED ?
				 errhint("Remove this node by calling nodedb.remove_node() on another node, "
						 "repair its disk, and join as a new node from a new data directory. The "
						 "other nodes continue without it.") :
				 errhint("Repair the disk and restart the server. The other nodes continue without this node.")));
	}
}
