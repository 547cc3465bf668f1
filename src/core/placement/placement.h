/*
 * placement.h: the nodes of each data group, the planner that chooses them, and the record that
 * stores them in group 0. Nothing here does I/O or allocates memory.
 *
 * Invariants:
 * 1. The replicas of a group are sorted by node ID, and name each node once.
 * 2. The planner never releases or forgets a replica. It marks an unwanted one as LEAVING, and the
 *    driver releases it once the wanted ones are ready (src/node/placement/replica_goal.c).
 * 3. The planner leaves a RELEASED replica alone, because its node may be dropping the rows.
 * 4. The same input gives the same plan, and planning again changes nothing.
 * 5. A rebalancing move either puts fewer replicas of its group into one zone, or keeps that number
 *    and lowers the sum of the squares of the nodes' loads. No series of such moves can therefore
 *    return to an earlier placement while the sizes stay the same.
 */
#ifndef ND_PLACEMENT_H
#define ND_PLACEMENT_H

#include "../raft/raft.h"

#define PLACEMENT_FIRST_GROUP 2 /* groups 0 and 1 are on every node */
#define PLACEMENT_LAST_GROUP 256
#define PLACEMENT_RECORD_FORMAT 3
#define PLACEMENT_SIZE_UNKNOWN UINT32_MAX

/* The numbers are stored in the record. */
typedef enum PlacedStage
{
	PLACED_ADDING = 1,	/* wanted, but not yet known to be ready */
	PLACED_HELD = 2,	/* wanted, and has been ready */
	PLACED_LEAVING = 3, /* unwanted, but keeps its rows until the wanted replicas are ready */
	PLACED_RELEASED = 4 /* drops its rows; forgotten once the group's configuration lacks it */
} PlacedStage;

typedef struct PlacedReplica
{
	NdNodeId node;
	uint8_t stage; /* PlacedStage */
	bool votes;	   /* false for the additional replica of a node that keeps all data */
	/* An administrator has moved this replica here from that node, which pins it; 0: not pinned. */
	NdNodeId moved_from;
} PlacedReplica;

typedef struct GroupPlacement
{
	uint32_t count; /* 0: the group is not placed */
	PlacedReplica replicas[RAFT_MEMBERS_MAX];
} GroupPlacement;

typedef struct Placement
{
	/* False if every node holds every group. It stays true after the factor returns to 0, until the
	 * nodes have all groups again. */
	bool active;
	uint32_t factor; /* 0: every node */
	GroupPlacement groups[PLACEMENT_LAST_GROUP + 1];
	uint32_t sizes_mb[PLACEMENT_LAST_GROUP + 1]; /* of one replica, as last recorded */
} Placement;

static inline bool placed_is_wanted(const PlacedReplica *r)
{
	return r != NULL && (r->stage == PLACED_ADDING || r->stage == PLACED_HELD);
}

/* Return the node's replica, or NULL. */
const PlacedReplica *placement_find(const GroupPlacement *g, NdNodeId node);
bool placement_group_equal(const GroupPlacement *a, const GroupPlacement *b);

/* ---- the planner (planner.c) ---- */

typedef struct PlannerNode
{
	NdNodeId node;
	uint32_t zone; /* equal numbers mean the same zone; 0: a zone of its own */
	bool keep_all_data;
	bool leaving;
	bool connected;
	bool evicted; /* it is not connected, and a group was recovered without it */
	/* Only automatic moves look at these. */
	bool lost;		 /* it has been down for so long that its replicas must be replaced */
	bool overfilled; /* its disk has filled up while it loaded a replica */
	bool usable;	 /* it is up, healthy and has room, so it may get replicas */
	bool steady;	 /* it has been up for long enough to take part in rebalancing */
} PlannerNode;

typedef enum GroupCondition
{
	GROUP_STOPPED = 0, /* it has no majority, so no replica can be replaced */
	GROUP_WORKING,
	GROUP_LOADED,  /* it works, and its new replicas only wait for transactions on their nodes */
	GROUP_COMPLETE /* it has a leader, and all its voters are ready */
} GroupCondition;

/* The data nodes, sorted by ID, and the number of data groups. */
typedef struct PlannerCluster
{
	uint32_t last_group;
	uint32_t count;
	PlannerNode nodes[RAFT_MEMBERS_MAX];
	uint8_t conditions[PLACEMENT_LAST_GROUP + 1]; /* GroupCondition; only for automatic moves */
} PlannerCluster;

/*
 * Give each group as many wanted replicas as the factor and the nodes allow, without moving any
 * other replica. This replaces the replicas of leaving nodes, and places groups that are new.
 */
void placement_repair(Placement *p, const PlannerCluster *cluster);

/*
 * Move replicas to spread each group over the zones, and then to even out the nodes' loads. This
 * removes all pins.
 */
void placement_rebalance(Placement *p, const PlannerCluster *cluster);

/*
 * The automatic moves. Each call begins only those whose target is loading no other replica, so the
 * caller repeats it as moves finish. The replacement of a lost replica waits only for another one.
 *
 * placement_replace_lost() moves replicas away from lost nodes, and redirects the moves to an
 * overfilled node. It returns true if it has begun a move or must wait with one.
 */
bool placement_replace_lost(Placement *p, const PlannerCluster *cluster);
/* Take the next steps of a rebalance among the steady nodes, without undoing a pinned move. */
void placement_rebalance_gradually(Placement *p, const PlannerCluster *cluster);

/*
 * Adopt measured sizes, by group ID, if one of them changes its group's weight by more than a
 * quarter. Smaller changes must cause neither records nor moves. Returns whether they were adopted.
 */
bool placement_update_sizes(Placement *p, const uint32_t *sizes_mb, uint32_t last_group);

/* Whether the group's replicas would be spread over the zones at least as well after the move. */
bool placement_move_keeps_zones(const GroupPlacement *g, const PlannerCluster *cluster,
								NdNodeId from, NdNodeId to);
/* `from` must be wanted, and `to` must be neither wanted nor RELEASED. */
void placement_move(GroupPlacement *g, NdNodeId from, NdNodeId to);
/* The same for an administrator, whose move pins the new replica. */
void placement_move_and_pin(GroupPlacement *g, NdNodeId from, NdNodeId to);

/* ---- the record (record.c) ---- */

/* Whether this entry of group 0 is a placement record. */
bool placement_is_record(const void *data, size_t len);

/* Encode `next`, leaving out the groups that are the same in `previous`. Returns ND_NOMEM or ND_OK. */
NdStatus placement_encode(const Placement *previous, const Placement *next, NdBuf *out);

/* Apply a record to *p. After ND_INVALID or ND_VERSION nothing has changed. */
NdStatus placement_apply(Placement *p, const void *data, size_t len);

#endif
