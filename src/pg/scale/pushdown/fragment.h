/*
 * fragment.h: a *fragment* is a part of a plan that reads only tables of one remote data group.
 *
 * In the plan it is a CustomScan whose outer plan is that part, unchanged. EXPLAIN shows the outer
 * plan, and the coordinator runs it itself if a replica cannot.
 *
 * A *compound* fragment also has reference tables, subplans or subquery scans, and needs release 0.7
 * on all members. To run one itself, the coordinator first splits it into *simple* fragments.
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

	bool is_compound;
	bool is_in_compound; /* so its outer plan must keep the nodes that a replica reports on */
	bool has_init_plans; /* of its top node, which otherwise run at the coordinator */
	List *references;	 /* those of `tables` that are reference tables */
	List *subplans;		 /* IDs, ascending */
} Fragment;

extern const CustomScanMethods fragment_methods;

/*
 * Wrap a portable plan. The caller has set the first three fields of `fragment`. `limits` are
 * expressions of type bigint.
 */
extern CustomScan *fragment_wrap(Plan *plan, Fragment *fragment, List *limits);
/* The same after contents_make_compound(). `subplans` are all those of the statement. */
extern CustomScan *fragment_wrap_compound(Plan *plan, Fragment *fragment, List *limits,
										  const List *subplans);
extern bool fragment_is_wrapper(const Plan *plan);
extern Fragment fragment_of(const CustomScan *scan);
/* Whether this one node must run where its table is stored. */
extern bool fragment_node_needs_replica(const Plan *plan);

#endif
