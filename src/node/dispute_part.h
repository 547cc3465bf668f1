/*
 * dispute_part.h: reports a part that cannot be applied, in a cluster with a replication factor.
 */
#ifndef ND_NODE_DISPUTE_PART_H
#define ND_NODE_DISPUTE_PART_H

#include "node.h"

/*
 * Like node_cannot_apply(), but only the replicas of this part's group vote, and only this part can
 * be voided. Call it only if node_is_partial(), because older nodes cannot read the report.
 */
NodeDisputed node_cannot_apply_part(Node *n, TxnId txn, DisputePart part, const char *reason);

#endif
