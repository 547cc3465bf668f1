/*
 * xids.h: reports statements that treat a transaction ID as if it were valid on all nodes.
 */
#ifndef NODEDB_BACKENDS_XIDS_H
#define NODEDB_BACKENDS_XIDS_H

/* Install the planner hook. For _PG_init(). */
extern void xids_init(void);

#endif
