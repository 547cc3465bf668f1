/*
 * var_query.h: finds the query whose range table a column refers to.
 */
#ifndef NODEDB_VAR_QUERY_H
#define NODEDB_VAR_QUERY_H

#include "compat.h"

#include "nodes/parsenodes.h"

/* `queries` lists the queries around the column, with the innermost one first. */
static inline const Query *var_query(const Var *column, const List *queries)
{
	if (queries == NIL || column->varlevelsup >= (Index) list_length(queries))
		elog(ERROR, "nodedb: a column refers to an unknown outer query");
	return list_nth(queries, (int) column->varlevelsup);
}

#endif
