/*
 * below.h: changes of distributed tables that no callback of the access method has seen.
 */
#ifndef NODEDB_BELOW_H
#define NODEDB_BELOW_H

#include "nodedb.h"
#include "utils/rel.h"

/* When the access method is used first in this process. */
extern void below_init(void);
/* Heap has changed so many rows for the access method. */
extern void below_note(Relation rel, int64 rows);
/* The table is about to get a new, empty file. */
extern void below_new_file(Relation rel);

#endif
