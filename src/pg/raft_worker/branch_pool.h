/*
 * branch_pool.h: starts, reuses and ends the processes of branches. Only link_relay.c uses it.
 */
#ifndef NODEDB_BRANCH_POOL_H
#define NODEDB_BRANCH_POOL_H

#include "scale/remote/link_port.h"

typedef struct PooledBranch PooledBranch;

/* Call this before offering the waiting links to branch_pool_assign(), oldest first. */
extern void branch_pool_begin_pass(uint64 now_ms);
/* Give a link a branch. Returns NULL if the link must wait. `owner` is for branch_pool_reap(). */
extern PooledBranch *branch_pool_assign(NdNodeId node, uint64 link, const LinkOpen *open,
										uint32 other_branches, uint64 opened_ms, void *owner);
/* The branch's port, or -1 if its process is not running. */
extern int branch_pool_port(const PooledBranch *branch);
extern void branch_pool_cancel(PooledBranch *branch, uint32 message);
/* Make the branch roll back. The caller must not use it afterwards. */
extern void branch_pool_release(PooledBranch *branch, uint64 now_ms);
/*
 * End idle processes and forget those that have exited. For each one that had a link, `lose` is
 * called and must release the branch. Returns false if the pool is empty.
 */
extern bool branch_pool_reap(uint64 now_ms, void (*lose)(void *owner));

/* ---- branches of lanes (scale/remote/lanes.h) ---- */

/* A scan of the links that the relay does not know. It starts as zeros. */
typedef struct DirectLinkScan
{
	int next;
	NdNodeId node;
	int coordinator_pid;
	uint64 link;
	uint64 opened_ms;
} DirectLinkScan;

/* In a pass: whether a link may get a branch for a new lane. This may end another lane. */
extern bool branch_pool_grant_lane(NdNodeId node, Oid database);
extern bool branch_pool_next_direct(DirectLinkScan *scan);
/* Make the branch of such a link roll back, if there is one. */
extern void branch_pool_end_direct(NdNodeId node, uint64 link);
/* Treat such a link as assigned, and set *opened_ms. Returns NULL if its lane's branch lacks it. */
extern PooledBranch *branch_pool_take_over(NdNodeId node, uint64 link, const LinkOpen *open,
										   void *owner, uint64 *opened_ms);

#endif
