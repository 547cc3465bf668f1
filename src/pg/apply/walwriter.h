/*
 * walwriter.h: wakes PostgreSQL's WAL writer only when it has something to flush.
 */
#ifndef NODEDB_WALWRITER_H
#define NODEDB_WALWRITER_H

/* The guard calls this on each iteration, at least twice per wal_writer_delay. */
extern void walwriter_mind(void);
/* Restore the WAL writer's latch. The guard calls this when it exits. */
extern void walwriter_leave(void);

#endif
