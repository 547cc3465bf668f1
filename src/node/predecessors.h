/*
 * predecessors.h: keeps a session's commits in order across data groups.
 *
 * The logs of different groups do not wait for each other. So when a session commits in another
 * group than before, its entry names *predecessors*: the indexes of the session's earlier commits in
 * the other groups (pg/session/session_order.h). A snapshot of one node respects them because the
 * node delivers the entry after them. A cluster snapshot asks the replicas for them
 * (snapshots_predecessors.c).
 *
 * Invariants:
 * 1. A predecessor was committed, and every transaction decided before it had its OUTCOME in the
 *    entry's group, before the entry was proposed. The waits therefore form no cycle.
 * 2. An entry waits only for groups whose rows are on this node, and only after its verdict.
 * 3. A group that has stopped, or has delivered nothing for PREDECESSOR_TIMEOUTS although the host
 *    would accept it, is not waited for until it delivers again. The loss of one group's majority
 *    therefore does not stop the others. The host learns of each predecessor that is passed over
 *    (node_missing_predecessors()), and allows no read of its group until it is applied.
 *
 * Nothing here is stored. After a restart the entries are delivered again, and wait again.
 */
#ifndef ND_NODE_PREDECESSORS_H
#define ND_NODE_PREDECESSORS_H

#include "node_internal.h"

#define PREDECESSOR_TIMEOUTS 3 /* election timeouts */

/* Call this before the entry is certified. It may be repeated. Returns ND_OK or ND_NOMEM. */
NdStatus node__record_predecessors(NodeGroup *g, uint64_t index, const EntryHeader *h);

/* Whether the group's held entry, which has been recorded, must wait. If so, g->awaited is set. */
bool node__awaits_predecessors(NodeGroup *g, const EntryHeader *h);

/*
 * Raise `highest`, which is indexed by group, to the predecessors of the entries up to `index`, or up
 * to the OUTCOME of `decision` if that comes later. Entries before this node's last checkpoint may be
 * missing. Returns false if the group has not certified that far, or is too far beyond it.
 */
bool node__predecessors_up_to(const NodeGroup *g, uint64_t index, uint64_t decision,
							  uint64_t *highest);

void node__free_predecessors(NodeGroup *g);

#endif
