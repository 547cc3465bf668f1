/*
 * housekeeping.h: the background worker that runs the node's own maintenance transactions.
 */
#ifndef NODEDB_HOUSEKEEPING_H
#define NODEDB_HOUSEKEEPING_H

extern void housekeeping_register(void); /* _PG_init */

#endif
