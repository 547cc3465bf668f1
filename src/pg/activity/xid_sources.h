/*
 * xid_sources.h: traces which kinds of transaction IDs an expression is computed from.
 */
#ifndef NODEDB_BACKENDS_XID_SOURCES_H
#define NODEDB_BACKENDS_XID_SOURCES_H

#include "nodedb.h"

#include "nodes/parsenodes.h"

typedef enum XidSource
{
	SOURCE_XMIN = 1 << 0,		 /* xmin of a replicated table */
	SOURCE_XMIN_AGE = 1 << 1,	 /* age() of that */
	SOURCE_THIS_NODE = 1 << 2,	 /* a function that returns this node's current ID or snapshot */
	SOURCE_LOCAL_XID = 1 << 3,	 /* xmax, xmin of a local table, or an ID in a catalog */
	SOURCE_GIVEN_XID = 1 << 4,	 /* a constant or parameter of a transaction ID type */
	SOURCE_STORED = 1 << 5,		 /* a column of a replicated table, of any type */
	SOURCE_STORED_XID8 = 1 << 6, /* such a column of type xid8 */
	SOURCE_REMOTE = 1 << 7,		 /* with SOURCE_XMIN: some of the table's rows are on other nodes */
} XidSource;

/* The place of an expression in a statement. */
typedef struct XidPlace
{
	List *queries;		/* the expression's query, then those around it */
	Query *sublink;		/* the subquery whose output the expression tests, or NULL */
	bool shows_new_row; /* it is in the RETURNING list of an INSERT or UPDATE */
} XidPlace;

/* Return the XidSource bits of an expression, following casts, arithmetic and subqueries. */
extern int xid_sources(Node *expression, XidPlace place);

/* The place of the expressions of a query that is nested at `place`. */
extern XidPlace xid_place_inside(Query *query, XidPlace place);

extern bool xid_function_reads_this_node(Oid function);
/* Whether a relation is a replicated table other than nodedb's own. */
extern bool xid_table_is_replicated(Oid relid);

#endif
