/*
 * idle_ddl.h: a client who does nothing keeps nobody from changing the schema.
 */
#ifndef NODEDB_IDLE_DDL_H
#define NODEDB_IDLE_DDL_H

/* In the guard, again and again. */
extern void idle_ddl_watch(void);

#endif
