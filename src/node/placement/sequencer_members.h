/*
 * sequencer_members.h: with a replication factor, only five nodes have the sequencer's log.
 *
 *   sequencer_members.c  the sequencer's leader chooses them
 *   sequencer_mirror.c   every other node keeps a copy of the sequencer's state in memory
 */
#ifndef ND_NODE_SEQUENCER_MEMBERS_H
#define ND_NODE_SEQUENCER_MEMBERS_H

#include "node/node_internal.h"

typedef struct SequencerChoice SequencerChoice;
typedef struct SequencerMirror SequencerMirror;
struct RelayMessage;

/* ---- sequencer_members.c; for the leader of `g`, and false for any group but the sequencer ---- */

/* Whether the group is to have only the chosen members. */
bool node__has_chosen_members(const NodeGroup *g);
/* Whether the node must not be added to the group. */
bool node__is_passed_over(const NodeGroup *g, NdNodeId node);
/* Whether this member is not chosen, and the group no longer needs its vote. */
bool node__is_replaced(const NodeGroup *g, const RaftMember *m);
/* Whether exactly the chosen nodes are its members, and all of them vote. */
bool node__chosen_members_settled(const NodeGroup *g);
/* Choose again. Returns false if that is not possible yet, and the members must not be changed. */
bool node__choose_sequencer_members(Node *n);
void node__sequencer_member_ticks(Node *n);

/* ---- sequencer_mirror.c ---- */

/* Whether `g` is the sequencer group, and its leader has said that this node is not a member. */
bool node__is_mirrored(const NodeGroup *g);
/* The group's newest configuration here, or the announced one if the group is mirrored. */
const RaftConfiguration *node__known_configuration(const NodeGroup *g);
/*
 * Whether node_sequencer() reflects the sequencer's log up to this committed index. If not, it soon
 * will, provided that the caller asks again.
 */
bool node__await_sequencer(Node *n, uint64_t index);
/* A call of node__await_sequencer() is likely to follow. */
void node__prefetch_sequencer(Node *n);
/* How often this node has asked for a newer state. */
uint64_t node__mirror_questions(const Node *n);
/* Replace what describes the log of a mirrored group. */
void node__show_mirror(const NodeGroup *g, NodeGroupStatus *status);
void node__take_mirror_message(Node *n, NdNodeId from, const struct RelayMessage *m);
/* On the sequencer's leader: answer the nodes that wait for a newer state. */
void node__serve_mirrors(Node *n);
void node__mirror_ticks(Node *n);
void node__mirror_destroy(Node *n);

#endif
