/*
 * serving.h: the one definition of "this node can serve clients". The connection check, probes,
 * metrics, may_stop() and the health reports to other members all use it.
 *
 * Invariants:
 * 1. serving_check() reads only shared memory. It needs no database connection, takes no lock,
 *    allocates nothing and raises no error. So any thread may call it, even if the raft worker
 *    hangs.
 * 2. Its texts are constant and name no object, so an unauthenticated caller may see them.
 * 3. The answer only routes clients. No consistency guarantee depends on it.
 */
#ifndef NODEDB_SERVING_H
#define NODEDB_SERVING_H

#include "compat.h"

#include "node/serving_reason.h"

typedef struct Serving
{
	bool ready;	  /* reason == SERVING_READY */
	bool refuses; /* sessions are refused; start.c has its own rules for starting and drained */
	ServingReason reason; /* the most serious one, if several apply */
	const char *code;	  /* stable, such as "no_majority"; "ready" if the node is ready */
	const char *detail;	  /* complete sentences: the cause */
	const char *hint;	  /* complete sentences: the remedy; empty if the node is ready */
} Serving;

extern Serving serving_check(void);

/* Whether a node in this state applies no new commits, although other nodes may. */
extern bool serving_misses_commits(ServingReason reason);

/*
 * Whether a sequencer that is on only some nodes has had no leader for a while. The node stays ready,
 * because the same statements fail on all nodes.
 */
extern bool serving_lacks_sequencer(void);

#define SERVING_SEQUENCER_REMEDY                                                                   \
	"Start the sequencer's nodes, or repair the network to them. nodedb.groups lists them. "       \
	"If most of them are lost for good, restore the cluster from a backup."

/*
 * Why this node's published view of the members may be out of date, as a predicate that can follow
 * "this node", or NULL if the view is current. An outdated view must not allow a member to stop.
 */
extern const char *serving_doubt_about_members(void);

/*
 * Record that a load balancer has asked whether this node is ready. A drain then keeps accepting
 * sessions until the load balancer has had time to notice it (raft_worker/drain.c).
 */
extern void serving_note_probe(void);

/* How long an election or a pause of the raft worker may last before the node stops serving. */
extern uint64 serving_patience_ms(void);

/* A monotonic clock in milliseconds that all processes share. It is never 0. */
extern uint64 serving_clock_ms(void);

/* Whether `condition` has been true at every call for `duration_ms`. *since_ms starts as 0. */
extern bool serving_has_lasted(uint64 *since_ms, bool condition, uint64 duration_ms);

#endif
