/*
 * read_schema_use.h: which statements depend on the schema without using a replicated table.
 */
#ifndef NODEDB_READ_SCHEMA_USE_H
#define NODEDB_READ_SCHEMA_USE_H

#include "compat.h"

#include "nodes/parsenodes.h"
#include "nodes/plannodes.h"

/* What a statement uses. The highest value among its relations and functions counts. */
typedef enum SchemaUse
{
	SCHEMA_USE_NONE,
	SCHEMA_USE_CATALOGS,   /* it can look up any object */
	SCHEMA_USE_MONITORING, /* it describes this node, which is most needed while the node lags */
	SCHEMA_USE_CODE		   /* it runs the application's functions */
} SchemaUse;

typedef struct NamedObjects
{
	List *relations; /* OIDs */
	List *items;	 /* PlanInvalItem */
} NamedObjects;

/* These make a plan depend on the objects that its query names, even if it is just a constant. */
extern NamedObjects schema_use_before_planning(Query *query);
extern void schema_use_after_planning(PlannedStmt *plan, NamedObjects objects);

extern SchemaUse schema_use_of_function(Oid function);
/* The caller adds the functions that the executor initializes. */
extern SchemaUse schema_use_of_plan(const PlannedStmt *plan);
/* Whether such a statement waits on a node that lags. */
extern bool schema_use_must_wait(SchemaUse use);

#endif
