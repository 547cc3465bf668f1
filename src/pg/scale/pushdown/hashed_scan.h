/*
 * hashed_scan.h: replaces a fragment that searches a shard again and again by a hash table.
 *
 * A correlated subquery that does not name the distribution column asks every shard for each outer
 * row, and the planner has no other plan for it. After enough requests, it is cheaper to fetch the
 * shard's rows once. The replacement is a hash join of a single row with those rows. PostgreSQL
 * keeps its hash table between rescans.
 */
#ifndef NODEDB_PUSHDOWN_HASHED_SCAN_H
#define NODEDB_PUSHDOWN_HASHED_SCAN_H

#include "fragment.h"

#include "nodes/execnodes.h"

/* No replacement is considered before this many requests. */
#define HASHED_SCAN_REQUESTS_MIN 16

typedef struct HashedScan
{
	Plan *plan;			  /* replaces the fragment's outer plan; NULL: there is no replacement */
	double request_count; /* after which it is to be used */
	Size bytes_max;
} HashedScan;

extern HashedScan hashed_scan_plan(const CustomScan *wrapper, EState *estate, Size bytes_max);
/* `state` runs scan->plan. */
extern bool hashed_scan_is_too_large(const HashedScan *scan, const PlanState *state);

#endif
