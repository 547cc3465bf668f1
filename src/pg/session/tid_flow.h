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
#include "storage/itemptr.h"

typedef struct TidFlow
{
	bool shows;				 /* a ctid, or a value computed from it, may outlive the statement */
	bool prints;			 /* that may be a computed value */
	bool converts;			 /* the statement may compare such a computed value itself */
	bool reads_offset;		 /* it may compute with the offset of a ctid */
	List *known;			 /* the ItemPointers that it is given as constants and parameters */
	List *temporary_columns; /* further ones: Vars whose varno is the OID of a temporary table */
	bool brings_unknown;	 /* it may get still others, for example from a permanent table */
	bool may_have_bounds;	 /* those that it gets may select the rows up to some page */
	/* It only shows ctids, or compares them within one shard (tid_match.h). */
	bool is_safe_across_shards;
	bool may_use_table_oid; /* false: a tableoid is at most an unused column of a subquery */
} TidFlow;

/* Call this before the planner changes the query. Returns NIL if the query names no ctid. */
extern List *tid_flow_examine(Query *query);
/* Keeps that result with the plan, and with its copies. */
extern void tid_flow_attach(PlannedStmt *plan, List *examined);
/* The flow of one execution of a plan that names a ctid. */
extern TidFlow tid_flow_of(const PlannedStmt *plan, ParamListInfo parameters);
/* Whether the query has a parameter of type tid, such as NEW.ctid in a trigger. */
extern bool tid_flow_has_parameter(Query *query);

/* Whether the type is tid or tid[]. */
extern bool tid_is_type(Oid type);
/* The ItemPointers in a value of such a type. They point into the value. */
extern List *tid_list_values(NullableDatum value, Oid type);
/* Returns false unless the text is a tuple ID. Unlike tidin(), this raises no error. */
extern bool tid_parse(const char *text, ItemPointerData *tid);
/* Whether no row can have this tuple ID. */
extern bool tid_is_page_bound(const ItemPointerData *tid);

#endif
