/*
 * prune.h: keeps the planner from looking at shards that a statement cannot need (tenant.h).
 *
 * A *choice* records that an expression has selected a shard. It is a node tree, so that it is copied
 * with its plan.
 */
#ifndef NODEDB_TENANT_PRUNE_H
#define NODEDB_TENANT_PRUNE_H

#include "hooks.h"

/* In the place of a remainder. */
#define TENANT_IS_NULL (-1)
#define TENANT_IS_UNKNOWN (-2)

/* keys/lookup.c provides these, for a choice by the values of a global key. */
typedef struct TenantKeys
{
	/* Returns NULL unless the table's conditions determine such a key. */
	RowExpr *(*match)(const RelOptInfo *table, Oid relid);
	/* Returns a remainder for the query that is starting. This may replace its snapshot. */
	int (*locate)(const RowExpr *values, ParamListInfo params);
} TenantKeys;

extern TenantKeys tenant_keys;

typedef struct TenantPruning
{
	ParamListInfo params;
	bool is_executing; /* the parameters and settings are those that the plan will run with */

	/* The results. */
	List *choices;
	bool has_opaque_tenant; /* PostgreSQL may prune by a function that can read any setting */
	bool has_guessed;		/* a tenant was unknown, so the plan is good only for its cost */
	List *shards;			/* the OIDs of the chosen ones */
	List *parents;			/* and of their tables */

	/* Private. */
	Oid guessed_shard; /* until the planner has opened it */
	List *unused;	   /* range table entries whose lock the planner has taken in vain */
} TenantPruning;

/* Run the later planner hooks. With a null `pruning`, no shard is left out. */
extern PlannedStmt *tenant_prune_plan(Query *query, const PlannerCall *call,
									  TenantPruning *pruning);
/*
 * Whether each expression selects the same shard now. Unless it is null, `digest` receives a hash of
 * the shards that they select.
 */
extern bool tenant_choices_hold(const List *choices, ParamListInfo params, uint32 *digest);
/* The same for a query that has started, and whose choices by global keys are therefore final. */
extern bool tenant_choices_still_hold(const List *choices, ParamListInfo params);
extern Expr *tenant_choice_expression(const List *choice);

#endif
