/*
 * direct_heap.h: captures changes to replicated tables that bypass the table access method.
 */
#ifndef NODEDB_DIRECT_HEAP_H
#define NODEDB_DIRECT_HEAP_H

#include "nodedb.h"
#include "utils/rel.h"

/* Call this when the process first uses the access method. */
extern void direct_heap_init(void);
/* Count rows that heap changed on behalf of the access method. */
extern void direct_heap_note(Relation rel, int64 rows);
/* The table is about to get a new, empty file, or to have its file truncated. */
extern void direct_heap_truncate(Relation rel, bool gets_new_file);

#endif
