/*
 * housekeeping.h: the process that keeps a node's house.
 */
#ifndef NODEDB_HOUSEKEEPING_H
#define NODEDB_HOUSEKEEPING_H

extern void housekeeping_register(void); /* _PG_init */

#endif
