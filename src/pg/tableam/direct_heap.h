/*
 * direct_heap.h: changes of distributed tables that no callback of the access method has seen.
 */
#ifndef NODEDB_DIRECT_HEAP_H
#define NODEDB_DIRECT_HEAP_H

#include "nodedb.h"
#include "utils/rel.h"

/* When the access method is used first in this process. */
extern void direct_heap_init(void);
/* Heap has changed so many rows for the access method. */
extern void direct_heap_note(Relation rel, int64 rows);
/* The table is about to get a new, empty file. */
extern void direct_heap_new_file(Relation rel);

#endif
