/*
 * tid_flow.h: tells whether tuple IDs can enter or leave a statement that names a ctid.
 *
 * A statement is *closed* if it only compares the ctids that it reads with each other, as in
 * DELETE ... WHERE ctid IN (SELECT ctid ... LIMIT 1000). It then works on any copy of the rows.
 *
 * Invariant: only what is known to keep a tuple ID within the statement counts as closed. An
 * expression that this module does not understand therefore causes a needless check, never a missing
 * one.
 */
#ifndef NODEDB_SESSION_TID_FLOW_H
#define NODEDB_SESSION_TID_FLOW_H

#include "postgres.h"

#include "nodes/params.h"
#include "nodes/parsenodes.h"
#include "nodes/plannodes.h"

typedef struct TidFlow
{
	bool shows;			 /* a ctid, or a value computed from it, may outlive the statement */
	bool converts;		 /* the statement may compare such a computed value itself */
	bool matches;		 /* it tests tuple IDs other than by order */
	List *known;		 /* the ItemPointers that it is given as constants and parameters */
	bool brings_unknown; /* it may get other tuple IDs, for example from a table */
	/* It only shows ctids, or compares them within one shard (tid_match.h). */
	bool is_safe_across_shards;
} TidFlow;

/* Call this before the planner changes the query. Returns NIL if the query names no ctid. */
extern List *tid_flow_examine(Query *query);
/* Keeps that result with the plan, and with its copies. */
extern void tid_flow_attach(PlannedStmt *plan, List *examined);
/* The flow of one execution of a plan that names a ctid. */
extern TidFlow tid_flow_of(const PlannedStmt *plan, ParamListInfo parameters);

#endif
