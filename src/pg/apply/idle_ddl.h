/*
 * idle_ddl.h: keeps an idle transaction from blocking the schema changes of other sessions.
 */
#ifndef NODEDB_IDLE_DDL_H
#define NODEDB_IDLE_DDL_H

/* The guard calls this on each iteration. */
extern void idle_ddl_watch(void);

#endif
