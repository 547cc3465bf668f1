/*
 * foreign_key_query.h: recognizes the queries by which PostgreSQL enforces a foreign key.
 */
#ifndef NODEDB_SESSION_FOREIGN_KEY_QUERY_H
#define NODEDB_SESSION_FOREIGN_KEY_QUERY_H

#include "compat.h"

#include "nodes/execnodes.h"

typedef enum ForeignKeyQuery
{
	FOREIGN_KEY_NONE,	  /* any other query */
	FOREIGN_KEY_PARENT,	  /* looks for the referenced row */
	FOREIGN_KEY_CHILDREN, /* looks for referencing rows */
	FOREIGN_KEY_PERIOD,	  /* looks for referenced rows that together cover a period */
	FOREIGN_KEY_CASCADE	  /* updates or deletes referencing rows */
} ForeignKeyQuery;

/* The kind of a query. `estate` is NULL in the hooks that precede standard_ExecutorStart(). */
extern ForeignKeyQuery foreign_key_query(const PlannedStmt *plan, const EState *estate);

#endif
