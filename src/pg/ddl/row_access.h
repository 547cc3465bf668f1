/*
 * row_access.h: which rows a utility command finds in a table when nodes lack data groups.
 */
#ifndef NODEDB_DDL_ROW_ACCESS_H
#define NODEDB_DDL_ROW_ACCESS_H

#include "nodedb.h"

#include "utils/rel.h"

/* Lets a schema change observe and change which tables count as empty. */
typedef struct RowAccess
{
	/* Returns whether the table counts as remote, and thus as empty. May be NULL. */
	bool (*is_empty)(struct RowAccess *access, Relation rel, bool remote);
	/* Called before a query or a command that sees the real rows. May be NULL. */
	void (*before_query)(struct RowAccess *access);
} RowAccess;

/*
 * Run a function with remote tables empty, because other processes handle their rows. Queries and
 * commands that it calls still see the real rows.
 */
extern void row_access_run(RowAccess *access, void (*run)(void *arg), void *arg);
/* Run a query or a command on the real rows, even inside such a function. */
extern void row_access_run_query(void (*run)(void *arg), void *arg);
/* Make replicas_table_is_remote() ask this module. A cluster that is not partial never does. */
extern void row_access_enable(void);

#endif
