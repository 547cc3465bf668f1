/*
 * disputes.c: connects a stuck applier (stuck.h) and an administrator's call to discard its entry
 * with the node driver (node/dispute.c). It also quarantines this node if its tables contain a
 * voided entry, or have been discarded (../state/member/damage.h).
 *
 * Invariant: this node reports that it cannot apply an entry only once all members run release 0.7,
 * because such a report could help to void the entry before that.
 */
#include "disputes.h"

#include "state/member/cluster_version.h"
#include "node/dispute_part.h"
#include "node/placement/replicas.h"
#include "state/member/damage.h"
#include "state/member/serving.h"
#include "state/commit/voided.h"

static void check_for_voided_entry(void);

void disputes_outcome(void *ctx, const Dispute *d)
{
	if (d->outcome == DISPUTE_VOIDED)
		voided_add(d);
	if (rw.node != NULL)
		check_for_voided_entry();
	nodedb_wake_replaying_applier();
}

bool disputes_holds(void *ctx, NdGroupId group, uint64_t index)
{
	return group < nodedb_shared->max_groups && nodedb_watermark(group) >= index;
}

static void find_positions(StuckRequest *request)
{
	for (uint32 i = 0; i < request->count; i++)
	{
		StuckPosition *p = &request->positions[i];

		p->status = node_entry_position(rw.node, request->group, p->index, &p->position, &p->term);
	}
}

static NodeDiscard discard_entry(bool propose)
{
	StuckSubject subject;

	if (!stuck_get_subject(&subject))
		return NODE_DISCARD_UNCONFIRMED;
	return node_discard(rw.node, subject.entry.txn, subject.alone, subject.parts, subject.n_parts,
						propose);
}

void disputes_serve(void)
{
	StuckRequest *request = &voided_shared->stuck.request;

	if (pg_atomic_read_u32(&request->is_open) == 0)
		return;
	pg_read_barrier();
	if (request->kind == STUCK_FIND_POSITIONS)
		find_positions(request);
	else
		request->answer = discard_entry(request->kind == STUCK_DISCARD);
	pg_write_barrier();
	pg_atomic_write_u32(&request->is_open, 0);
	SetLatch(request->latch);
}

static void report_stuck_entry(void)
{
	StuckSubject s;
	NodeDisputed answer;

	if (!cluster_runs_0_7() || !stuck_get_subject(&s))
		return;
	answer = s.alone ? node_cannot_apply_part(rw.node, s.entry.txn, s.parts[0], s.entry.reason)
					 : node_cannot_apply(rw.node, s.entry.txn, s.parts, s.n_parts, s.entry.reason);
	if (answer == NODE_DISPUTED_STANDS)
		pg_atomic_write_u64(&voided_shared->stuck.standing_ticket, s.ticket);
}

static const Dispute *find_dispute(const DisputePart *part)
{
	const Disputes *all = node_disputes(rw.node);
	const Dispute *d;

	for (uint32 i = 0; (d = disputes_decided(all, i)) != NULL; i++)
		for (uint32 p = 0; p < d->n_parts; p++)
			if (d->parts[p].group == part->group && d->parts[p].index == part->index)
				return d;
	return NULL;
}

static void check_for_voided_entry(void)
{
	DisputePart part;
	const Dispute *d;

	if (pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_QUARANTINED ||
		!voided_held(&part))
		return;
	d = find_dispute(&part);
	status_state(
		MEMBER_QUARANTINED,
		"its tables hold entry " UINT64_FORMAT
		" of group %u, a discarded transaction of node %u that most other nodes cannot apply: %s",
		part.index, part.group, d != NULL ? d->txn.node : 0, d != NULL ? d->reason : "");
	ConditionVariableBroadcast(&nodedb_shared->applied_cv);
	ereport(
		LOG,
		(errmsg("nodedb: this node is quarantined: its tables hold entry " UINT64_FORMAT
				" of group %u, which has been discarded",
				part.index, part.group),
		 errdetail("%s", d != NULL ? d->reason : ""),
		 errhint("The other nodes continue without that transaction and without the transactions "
				 "that depend on it. They save the lost changes in \"%s\" in their data "
				 "directories. To return this node to service, run SELECT nodedb.rebuild().",
				 VOIDED_DIRECTORY)));
}

static void check_for_discarded_tables(void)
{
	if (!damage_tables_are_discarded())
		return;
	node_set_discarded(rw.node);
	if (pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_QUARANTINED)
		return;
	status_state(MEMBER_QUARANTINED, "it has discarded its tables to make room for a copy");
	ConditionVariableBroadcast(&nodedb_shared->applied_cv);
}

void disputes_tick(void)
{
	if (rw.node == NULL)
		return;
	check_for_discarded_tables();
	check_for_voided_entry();
	if (pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_QUARANTINED)
	{
		node_set_ended(rw.node);
		return;
	}
	node_set_idle(rw.node, stuck_for(serving_patience_ms()));
	report_stuck_entry();
}
