/*
 * tenant.h: plans a statement for one shard if its tenant is a parameter or a setting.
 *
 * PostgreSQL would plan every shard and prune all but one when the executor starts. Here the planner
 * returns a *template*, which costs as much as one shard and is never run. Each execution replaces
 * it with a *shard plan* for the current tenant, which the session keeps for later executions.
 */
#ifndef NODEDB_TENANT_H
#define NODEDB_TENANT_H

#include "hooks.h"

extern PlannerHook tenant_plan;
extern RelationInfoHook tenant_relation_info;
extern ExecutorHook tenant_executor_start;
extern ExecutorHook tenant_executor_run;
extern ExecutorHook tenant_executor_end;

/* The plan that the query's caller has passed to the executor, which is the one in its portal. */
extern PlannedStmt *tenant_original_plan(const QueryDesc *query);
/* A template names partitioned tables in place of their shards, so the executor cannot start it. */
extern bool tenant_is_template(const PlannedStmt *plan);
/* Whether the expression has chosen a shard of this running plan, and so has raised no error. */
extern bool tenant_has_evaluated(const PlannedStmt *plan, const Expr *expression);

#endif
