/*
 * replicas_internal.h: what the driver's files share about data groups that are on some of the nodes.
 * ../README.md describes the protocol under "Replicas on some nodes".
 *
 *   replicas.c          this node's rows and logs
 *   replica_reports.c   what the nodes report to each other
 *   replica_goal.c      the placement in group 0, and the steps of that group's leader
 *   replica_members.c   the steps of a data group's leader
 *   healing.c           which members are lost, and the moves that need no command
 */
#ifndef ND_NODE_REPLICAS_INTERNAL_H
#define ND_NODE_REPLICAS_INTERNAL_H

#include "../../core/placement/placement.h"
#include "node/change.h"
#include "healing.h"
#include "node/node_internal.h"
#include "replica_goal.h"
#include "node/routes.h"

static_assert(PLACEMENT_LAST_GROUP == WIRE_DATA_GROUPS_MAX, "every data group can be placed");

/* A node reports these flags for each group. The values of the low byte are on the wire. */
#define REPORT_STATE 0x03	  /* ReplicaState */
#define REPORT_HAS_LOG 0x04	  /* it follows the group's log, which can keep its rows up to date */
#define REPORT_CAUGHT_UP 0x08 /* it has caught up with that log since it started or got the log */
#define REPORT_VOTES 0x10	  /* it is a voter in its committed configuration */
#define REPORT_LEADS 0x20
#define REPORT_CONFIGURED 0x40 /* it leads, and the group has let go of all released nodes */
#define REPORT_REPLACING 0x80  /* its tables are about to be replaced by a node copy */
#define REPORT_LOADED 0x100	   /* node__is_loaded() */

/* What a node contributes to the decisions of healing.c. It has no padding, so it can be compared. */
typedef struct HealingReport
{
	uint8_t room; /* NodeRoom */
	bool rebalances;
	uint16_t overdue_count;
	NdNodeId overdue[RAFT_MEMBERS_MAX]; /* absent now, and for longer than replace_after */
} HealingReport;

/* This node's timers for one member. */
typedef struct MemberWatch
{
	NdNodeId node;
	uint32_t lapses;  /* how often it has been overdue lately */
	uint64_t up_ms;	  /* of uninterrupted presence; 0: it is absent */
	uint64_t down_ms; /* since it was last present for long */
} MemberWatch;

typedef struct NodeHealing
{
	NodeHealingSettings settings;
	NodeRoom room;
	uint64_t goal_index; /* of the configuration whose members are watched */
	uint64_t quiet_ms;	 /* since that configuration changed, or a member was joining */
	uint32_t watch_count;
	MemberWatch watches[RAFT_MEMBERS_MAX];
} NodeHealing;

typedef struct ReplicaReport
{
	NdNodeId node;	  /* 0: unused */
	uint64_t version; /* NodeReplicas.version of the sender */
	bool partial;	  /* the sender's placement is active, or it lacks rows */
	bool has_ours;	  /* not on the wire: the peer was sent our newest report */
	uint32_t last_group;
	uint16_t groups[PLACEMENT_LAST_GROUP + 1];
	HealingReport healing;
} ReplicaReport;

/* This node's side of one data group. */
typedef struct LocalReplica
{
	ReplicaState state;		 /* as the host reported it */
	uint64_t changed_index;	 /* of the last record that changed the group's placement */
	uint64_t added_index;	 /* of the record that added this node to a group in use; 0: none */
	uint64_t released_index; /* of the last record that let it empty its log; 0: none */
	bool dropping;			 /* the host was told to drop the rows, and has not reported ABSENT */
	bool behind_checkpoint;	 /* the tables lack entries that can no longer be applied */
	uint64_t needed_index;	 /* a snapshot that resumes after this entry did not fit the tables */
	bool rows_complete;		 /* node_set_rows_complete() */
	bool caught_up;
	uint64_t ticket_index; /* the last entry that the host was given to apply */
	bool in_step;		   /* see NodeGroupReplicas */
	bool has_barrier;
	uint64_t barrier;	   /* the decision that all local groups must pass for in_step */
	uint64_t awaited_tick; /* since when another group's OUTCOME waits for this group; 0: none */
	/* The commit index at the last review. A higher one proves that the leader has a majority. */
	uint64_t reviewed_commit;
	bool blocking;	 /* see NodeGroupReplicas.rows_blocking */
	bool holds_node; /* see node_waits_for_lost_group() */
	bool detached;	 /* other groups do not wait for it */
	bool was_remote; /* node__is_remote() at the last review */
	NdNodeId reported_leader;
} LocalReplica;

/* For a group whose log this node follows. */
bool node__has_working_leader(const NodeGroup *g);

typedef struct NodeReplicas
{
	Placement *placement; /* as delivered; NULL before the first record */
	Placement *scratch;	  /* allocated with it */
	uint64_t version;	  /* index of the last record delivered */
	/* The last record that was in the log at the start. The node acts on no earlier one. */
	uint64_t start_index;
	uint64_t newest_stamp;		/* of a configuration that was seen before its record */
	uint64_t examined_decision; /* the last one that node__needs_detached() has looked at */
	bool is_schema_change;		/* ... and the result */
	bool current;				/* that record has been delivered, and this node is a member */
	bool partial;				/* node_is_partial() */
	bool review_due;			/* something has changed that replicas.c must look at */
	bool plan_due;				/* ... that the leader of group 0 must look at */
	bool tables_are_discarded;	/* node_set_discarded() */
	NdGroupId loading;			/* the group whose turn it is to be loaded here; 0: none */
	struct NodeRecoveries *recoveries; /* recovery_internal.h; NULL until it is needed */
	struct GroupSplit *splits;		   /* split.c; NULL until a group is split */
	LocalReplica local[PLACEMENT_LAST_GROUP + 1];
	ReplicaReport own; /* as sent last */
	ReplicaReport peers[2 * RAFT_MEMBERS_MAX];
	NodeHealing healing;
} NodeReplicas;

/* ---- replicas.c ---- */

/* Before any group is started. */
NdStatus node__replicas_create(Node *n);
void node__replicas_destroy(Node *n);
void node__replica_ticks(Node *n);
/* Act on changes, in each node_work(). */
void node__review_replicas(Node *n);

/* The group's placement, or NULL if it is on every node. */
const GroupPlacement *node__placement(const NodeGroup *g);
/* Whether the node has, or is to get, the group's log. True for all if the group is not placed. */
bool node__is_placed(const NodeGroup *g, NdNodeId node);
/* Whether the placement of any group names the node. */
bool node__has_replicas(const Node *n, NdNodeId node);
/* Whether the group counts in the sum of log positions that nodes compare (WireHealth.reached). */
static inline bool node__is_counted(const NodeGroup *g)
{
	if (g->id == ND_GROUP_SEQUENCER)
		return !node_limits_sequencer(g->node);
	return node__placement(g) == NULL;
}
/* Whether this node cannot use a log of its own for the group, and must ask another node. */
bool node__is_remote(const NodeGroup *g);
/* Whether this node takes no part in the group's Raft protocol at all. */
bool node__is_outside(const NodeGroup *g);
/* Whether the group may be given this message. */
bool node__accepts_raft(const NodeGroup *g, const RaftMessage *m);
bool node__has_unflushed_writes(const NodeGroup *g);
/* READY for the groups that are on every node. */
ReplicaState node__rows_state(const NodeGroup *g);
/* Whether the host has rows that the log cannot bring up to date. */
bool node__rows_are_behind(const NodeGroup *g);
/* Whether the group is COPYING, and only the host's transactions can keep it from becoming READY. */
bool node__is_loaded(const NodeGroup *g);
bool node__has_other_ready_replica(const NodeGroup *g);
/* At the start: the tables are older than the checkpoint. Returns false if that is damage. */
bool node__tolerate_old_tables(NodeGroup *g);
/* A snapshot does not fit the tables. Returns false if the remedy is a node copy. */
bool node__rows_miss_snapshot(NodeGroup *g, const WireSnapshotOffer *o);
/* Whether the host lacks the rows and needs nothing from the log any more. */
bool node__needs_no_entries(const NodeGroup *g);
/* Whether the group's entries must wait, because it is not known what becomes of its rows. */
bool node__holds_delivery(const NodeGroup *g);
/* Whether the log still has the entry's marker or chunks. If not, the rows count as behind. */
bool node__can_apply(NodeGroup *g, const NodeDelivery *d);
/* The host was given this entry to apply. */
void node__note_ticket(NodeGroup *g, uint64_t index);
/* Whether an OUTCOME of another group is delivered without its part in this group. */
bool node__is_skipped(const NodeGroup *g);
/* Whether an OUTCOME must wait even for this skipped group. `first` is its first local part. */
bool node__needs_detached(const NodeGroup *g, const EntryHeader *outcome, const NodePart *first);
/* An OUTCOME of another group waits for this group. */
void node__note_awaited(NodeGroup *g);
/* Whether this node's log of the group may have been emptied, and not refilled yet. */
bool node__may_have_emptied(const NodeGroup *g);

/* ---- replica_reports.c ---- */

void node__reports_create(Node *n);
/* Send this node's report to the peers that lack it. */
void node__send_report(Node *n);
void node__reports_peer_changed(Node *n, NdNodeId peer);
/* Call this with each update of a group, before any read index or lease is passed on. */
void node__note_configuration(NodeGroup *g);
/* Whether a follower's request for a read index may be answered. */
bool node__may_read_through(const NodeGroup *g, NdNodeId node);
/* The node's last report, or NULL. It may be this node. */
const ReplicaReport *node__report_of(const Node *n, NdNodeId node);
/* The node's flags for the group, or 0 unless it is reachable. */
uint16_t node__last_report(const NodeGroup *g, NdNodeId node);
/* The same, but also 0 unless the node knows the group's placement. */
uint16_t node__fresh_report(const NodeGroup *g, NdNodeId node);
/* The state of a node's rows. Rows that its log cannot keep up to date count as COPYING. */
ReplicaState node__reported_state(const NodeGroup *g, NdNodeId node);
/* Whether the node is reachable and has a ready replica. True for all if the group is not placed. */
bool node__has_ready_replica(const NodeGroup *g, NdNodeId node);
/* The group's leader or 0. For a remote group it comes from the reports. */
NdNodeId node__group_leader(const NodeGroup *g);
/* Send an item to the nodes that have the group's log. */
void node__send_to_placed(NodeGroup *g, void (*put)(NdBuf *buf, const void *item),
						  const void *item);

/* ---- replica_goal.c ---- */

/* Look through group 0's log at the start. */
NdStatus node__scan_placements(Node *n);
/* Deliver a placement record. ND_NOMEM means later, and ND_VERSION stops group 0. */
NdStatus node__take_placement(Node *n, const RaftEntry *e);
/* On the leader of group 0: propose the next record if one is due. */
void node__lead_placement(Node *n);
/* On the leader of group 0: place the groups that the meta record proposed next will add. */
NdStatus node__place_new_groups(Node *n, uint32_t last_group);
/* For NODE_CHANGE_FACTOR, MOVE and REBALANCE; as node_change(). */
NdStatus node__placement_change_status(const Node *n, NodeChange *c);
void node__write_placement_change(Node *n, const NodeChange *c);

/* ---- healing.c ---- */

/* Advance the members' timers. Call this once per heartbeat interval. */
void node__watch_members(Node *n);
void node__describe_healing(const Node *n, HealingReport *out);
/* Whether the member is present, and has been for a while if it was overdue before. */
bool node__is_back(const Node *n, NdNodeId node);
/* On the leader of group 0: add the automatic moves that can begin now to `next`. */
void node__plan_automatic_moves(const Node *n, Placement *next, PlannerCluster *cluster);

/* ---- replica_members.c ---- */

/* The index of the placement record that the configuration follows, or 0. */
uint64_t node__configuration_stamp(const RaftConfiguration *c);
/* Whether this leader knows the placement that its configuration follows. */
bool node__knows_placement(const NodeGroup *g);
/* On the leader of a placed group: take the next step toward its placement. */
void node__reconcile_placed(NodeGroup *g, const RaftStatus *s);
/* Whether the node lacks the rows, so that a snapshot serves it better than old entries. */
bool node__wants_no_entries(const NodeGroup *g, NdNodeId node);
bool node__placed_members_settled(const NodeGroup *g);
/* Whether the committed configuration follows the placement and has no released node. */
bool node__is_configured(const NodeGroup *g);
/* The first configuration of a new group. Returns false if the group is not placed. */
bool node__first_placed_members(const Node *n, NdGroupId group, RaftConfiguration *out);
/* The voters of the group, in ascending order. For a remote group they come from the placement. */
uint32_t node__group_voters(const NodeGroup *g, NdNodeId out[RAFT_MEMBERS_MAX]);
bool node__is_group_voter(const NodeGroup *g, NdNodeId node);

#endif
