/*
 * witness.h: members that vote and store the log, but have no tables.
 *
 * A witness is an ordinary Raft voter. It certifies every entry, so it can lead any group, but it
 * delivers all entries as replayed, so its host applies nothing. Every other member is a data node.
 *
 * Invariants:
 * 1. A member is a witness for its whole life or never. A node whose host disagrees with its member
 *    record stops, because it would either apply entries to missing tables or serve none.
 * 2. A cluster has at most one witness, or two while one replaces the other. So every quorum of a
 *    settled cluster contains a data node, and a committed entry that a data node lacks is in the
 *    log of the only witness that could win an election against it.
 * 3. Some data node always keeps its vote (member.c).
 * 4. A witness truncates an entry that a data node lacks only if its log has outgrown keep_bytes
 *    plus hold_bytes, however long that node has been absent (truncate.c). Even then, the cluster
 *    must have released the entry, and a connected data node must have stored it. So the witness
 *    never discards the last reachable copy of an entry.
 * 5. A witness needs no node copy, because any snapshot fits it (install.c). It never supplies one,
 *    so it does not count as a donor (donors.c).
 * 6. A witness leads only until a data voter has caught up. Meanwhile it serves no locks, and
 *    clients wait as they do during an election.
 * 7. Whatever concerns tables ignores witnesses: waits for other nodes to apply an entry (shown.c),
 *    table locks (lock_service.c), and votes on entries that cannot be applied (dispute.c).
 *
 * Failures, with data nodes A and B and the witness W:
 * - If A fails and W alone has the newest entries, B cannot win the election. W wins it, sends the
 *   entries to B and transfers each group to B.
 * - If the transfer or B's election fails, W remains or becomes the leader, and tries again.
 * - If W fails, A and B continue. W later catches up from the log or from a snapshot.
 * - If W crashes, it restarts from its last checkpoint, which depends on no tables.
 * - If A has truncated what B lacks, B asks for a copy of A. If A fails first, B catches up from W.
 * - If B is absent until W's log reaches its limit, B needs a copy of A. Until B has that copy, A
 *   has the only complete data, and the failure of A would be a second failure.
 * - If W is replaced while B lags, W stays until its successor's log reaches back to B's. If A fails
 *   meanwhile and the successor wins the election, it transfers the group to W.
 * - If W's disk is full, W truncates to keep_bytes, and commits need both A and B until it has room.
 */
#ifndef ND_WITNESS_H
#define ND_WITNESS_H

#include "node_internal.h"

/* `m` is a member of one of group 0's configurations. */
bool node__member_is_witness(const RaftMember *m);
/* False for a node that group 0 does not know. */
bool node__is_witness(const Node *n, NdNodeId id);
bool node__has_witness(const Node *n);

/* Count the data voters of group 0's configuration `c` that are not leaving, apart from `except`. */
uint32_t node__other_data_voters(const RaftConfiguration *c, NdNodeId except);

/* Stop the node if the committed members contradict NodeConfig.witness (invariant 1). */
void node__witness_check_self(Node *n);

/* On the leader of group 0: return true and fill in `a` if the request must be refused. */
bool node__witness_refuse_join(const Node *n, const WireJoinRequest *r, WireJoinAnswer *a);

/* The last entry of a data group that this node may truncate as far as invariant 4 is concerned. */
uint64_t node__witness_truncation_limit(NodeGroup *g);

/* On a witness, at every tick: transfer the groups that it leads. */
void node__witness_hand_over(Node *n);

#endif
