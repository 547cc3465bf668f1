/*
 * named_objects.h: the part of schema changes in replicating values that name objects.
 */
#ifndef NODEDB_NAMED_OBJECTS_H
#define NODEDB_NAMED_OBJECTS_H

/* Install the hooks. For _PG_init(). */
extern void named_objects_init(void);

#endif
