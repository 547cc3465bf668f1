/*
 * fragment.h: a *fragment* is a part of a plan that reads only tables of one remote data group.
 *
 * In the plan it is a CustomScan whose outer plan is that part, unchanged. EXPLAIN shows the outer
 * plan, and the coordinator runs it itself if a replica cannot.
 */
#ifndef NODEDB_PUSHDOWN_FRAGMENT_H
#define NODEDB_PUSHDOWN_FRAGMENT_H

#include "nodedb.h"

#include "nodes/extensible.h"

typedef struct Fragment
{
	NdGroupId group;
	int cohort;			/* fragments with the same number start together; 0: none */
	bool may_stop;		/* its consumer may not want all rows */
	bool needs_replica; /* it has a scan that the remote access method cannot run */
	bool uses_index;
	/* custom_exprs has the inputs, and then this many numbers whose sum limits the rows. */
	int limit_count;
	char *plan_text;	/* of the portable copy */
	List *tables;		/* range table indexes */
	List *object_kinds; /* each catalog object whose OID differs between nodes */
	List *object_oids;
	List *lazy_inputs; /* positions (portable.h) */
} Fragment;

extern const CustomScanMethods fragment_methods;

/*
 * Wrap a portable plan. The caller has set the first three fields of `fragment`. `limits` are
 * expressions of type bigint.
 */
extern CustomScan *fragment_wrap(Plan *plan, Fragment *fragment, List *limits);
extern Fragment fragment_of(const CustomScan *scan);
/* Whether this one node must run where its table is stored. */
extern bool fragment_node_needs_replica(const Plan *plan);

#endif
