/*
 * disputes.c: connects the applier, when it cannot apply an entry, to the node driver, which checks
 * with the other nodes (node/dispute.c). It also quarantines this node if its tables contain an
 * entry that most other nodes cannot apply.
 */
#include "disputes.h"

#include "node/dispute_part.h"
#include "node/replicas.h"
#include "voided.h"

void disputes_outcome(void *ctx, const Dispute *d)
{
	if (d->outcome == DISPUTE_VOIDED)
		voided_add(d);
	disputes_tick();
}

bool disputes_holds(void *ctx, NdGroupId group, uint64_t index)
{
	return group < nodedb_shared->max_groups && nodedb_watermark(group) >= index;
}

void disputes_serve(void)
{
	VoidedShared *s = voided_shared;
	VoidedQuestion question = (VoidedQuestion) pg_atomic_read_u32(&s->question);
	const NodedbTicket *t;
	DisputePart *parts;

	if (question != VOIDED_CANNOT_APPLY && question != VOIDED_TRY_AGAIN)
		return;
	pg_read_barrier();
	t = &nodedb_tickets[s->ticket % TICKETS];
	if (question == VOIDED_TRY_AGAIN)
		s->answer = node_try_again(rw.node, s->txn);
	else if (node_is_partial(rw.node) && !s->is_schema_change)
		s->answer = node_cannot_apply_part(rw.node, s->txn, s->part, s->reason);
	else if (node_is_partial(rw.node)) /* only group 1's part is known to all nodes */
		s->answer = node_cannot_apply(rw.node, s->txn, &s->part, 1, s->reason);
	else
	{
		parts = palloc(t->n_parts * sizeof(DisputePart));
		for (uint32 i = 0; i < t->n_parts; i++)
			parts[i] = (DisputePart){ticket_part(t, i)->group, ticket_part(t, i)->index};
		s->answer = node_cannot_apply(rw.node, s->txn, parts, t->n_parts, s->reason);
		pfree(parts);
	}
	pg_write_barrier();
	pg_atomic_write_u32(&s->question, VOIDED_ANSWERED);
	nodedb_wake_replaying_applier();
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

void disputes_tick(void)
{
	DisputePart part;
	const Dispute *d;

	if (rw.node == NULL)
		return;
	if (pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_QUARANTINED)
	{
		node_set_ended(rw.node);
		return;
	}
	node_set_idle(rw.node, pg_atomic_read_u32(&voided_shared->waits_for_mending) != 0);
	if (!voided_held(&part))
		return;
	d = find_dispute(&part);
	status_state(MEMBER_QUARANTINED,
				 "its tables hold entry " UINT64_FORMAT
				 " of group %u, a transaction of node %u that most other nodes cannot apply: %s",
				 part.index, part.group, d != NULL ? d->txn.node : 0, d != NULL ? d->reason : "");
	ConditionVariableBroadcast(&nodedb_shared->applied_cv);
	ereport(LOG,
			(errmsg("nodedb: this node is quarantined: its tables hold entry " UINT64_FORMAT
					" of group %u, which most other nodes cannot apply",
					part.index, part.group),
			 errdetail("%s", d != NULL ? d->reason : ""),
			 errhint("The other nodes continue without that transaction and without this node's "
					 "transactions that depend on it. Compare this node's functions, libraries and "
					 "node-local objects with those of another node, then remove the node and join "
					 "it again as a new node. To see what was lost, run nodedb_logdump "
					 "--transaction=%u.%u." UINT64_FORMAT " --rows.",
					 d != NULL ? d->txn.node : 0, d != NULL ? d->txn.incarnation : 0,
					 d != NULL ? d->txn.counter : 0)));
}
