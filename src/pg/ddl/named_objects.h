/*
 * named_objects.h: the part of schema changes in replicating values that name objects.
 */
#ifndef NODEDB_NAMED_OBJECTS_H
#define NODEDB_NAMED_OBJECTS_H

#include "compat.h"

#include "nodes/pg_list.h"

/* The OIDs of the replicated tables whose columns can refer to an object, or only the first one. */
extern List *named_objects_reference_tables(bool only_first);

/* For _PG_init(). */
extern void named_objects_init(void);

#endif
