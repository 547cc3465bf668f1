/*
 * foreign_key_query.h: recognizes the queries by which PostgreSQL checks a foreign key.
 */
#ifndef NODEDB_SESSION_FOREIGN_KEY_QUERY_H
#define NODEDB_SESSION_FOREIGN_KEY_QUERY_H

#include "compat.h"

#include "nodes/execnodes.h"

typedef enum ForeignKeyQuery
{
	FOREIGN_KEY_NONE,	  /* any other query, including the changes of a cascade */
	FOREIGN_KEY_PARENT,	  /* looks for the referenced row */
	FOREIGN_KEY_CHILDREN, /* looks for referencing rows */
	FOREIGN_KEY_PERIOD	  /* looks for referenced rows that together cover a period */
} ForeignKeyQuery;

/* The kind of a query. `estate` is NULL in the hooks that precede standard_ExecutorStart(). */
extern ForeignKeyQuery foreign_key_query(const PlannedStmt *plan, const EState *estate);
/* In the hooks that precede standard_ExecutorStart(): is it a check for children, or a cascade? */
extern bool foreign_key_query_searches_children(const PlannedStmt *plan);

#endif
