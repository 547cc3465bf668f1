/*
 * dispute_part.h: reports a part that cannot be applied, in a cluster with a replication factor,
 * and discards an entry or a part for an administrator.
 */
#ifndef ND_NODE_DISPUTE_PART_H
#define ND_NODE_DISPUTE_PART_H

#include "node.h"

/*
 * Like node_cannot_apply(), but only the replicas of this part's group vote, and only this part can
 * be voided. Call it only if node_is_partial(), because older nodes cannot read the report.
 */
NodeDisputed node_cannot_apply_part(Node *n, TxnId txn, DisputePart part, const char *reason);

typedef enum NodeDiscard
{
	NODE_DISCARD_DONE,		  /* the entry is voided */
	NODE_DISCARD_POSSIBLE,	  /* the log shows that most nodes cannot apply it */
	NODE_DISCARD_UNCONFIRMED, /* too few nodes have reported that so far */
	NODE_DISCARD_APPLIED,	  /* half or more have applied it */
	NODE_DISCARD_NO_ROOM,	  /* it would exceed DISPUTE_STRIKES_MAX */
	NODE_DISCARD_OLD_RULE	  /* some member may still run release 0.6 */
} NodeDiscard;

/*
 * Tell whether an administrator can discard the entry that the host cannot apply. The arguments are
 * those of node_cannot_apply(), or with `alone` those of node_cannot_apply_part().
 *
 * With `propose`, an answer of NODE_DISCARD_POSSIBLE means that the request is on its way to the
 * log. It can be lost, so repeat the call, and do not apply the entry meanwhile.
 */
NodeDiscard node_discard(Node *n, TxnId txn, bool alone, const DisputePart *parts, uint32_t n_parts,
						 bool propose);

/* The host has destroyed its tables. Until it restarts with a copy, no replica here counts as ready. */
void node_set_discarded(Node *n);

#endif
