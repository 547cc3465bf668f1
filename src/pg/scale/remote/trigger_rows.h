/*
 * trigger_rows.h: the rows that were inserted in batches, and for which AFTER triggers will fire.
 *
 * PostgreSQL queues a row's tuple ID before a batch has been sent. Such a row therefore gets a
 * *placeholder*, which is its position in a list of the transaction. When a trigger fetches the row,
 * the position also tells which rows are next, so that they and their parents are read in batches.
 *
 * Invariants:
 * 1. Only the trigger queue keeps a placeholder. The fetched row has its real tuple ID.
 * 2. Reading ahead stays among the rows of one command, which a rollback removes all together.
 * 3. The list takes 16 bytes for each row, about as much as PostgreSQL's queue.
 */
#ifndef NODEDB_REMOTE_TRIGGER_ROWS_H
#define NODEDB_REMOTE_TRIGGER_ROWS_H

#include "nodedb.h"

#include "storage/itemptr.h"
#include "utils/rel.h"

/* No other kind of tuple ID has this offset. */
#define TRIGGER_ROW_OFFSET 0x2000

static inline bool trigger_rows_is_placeholder(const ItemPointerData *tid)
{
	return tid->ip_posid == TRIGGER_ROW_OFFSET;
}

/* Whether the table has AFTER INSERT row triggers, such as those of foreign keys. */
extern bool trigger_rows_are_needed(Relation rel);
/* Returns the placeholder for the next row. */
extern ItemPointerData trigger_rows_add(Relation rel, CommandId command);
extern void trigger_rows_set_tid(const ItemPointerData *placeholder, const ItemPointerData *tid);

/* Returns the real tuple ID. If the row cache lacks the row, this reads it and those that follow. */
extern ItemPointerData trigger_rows_resolve(Relation rel, const ItemPointerData *placeholder);
/*
 * If this row was resolved last, call `visit` for a batch of the cached rows that follow it. No row is
 * visited twice in one `pass`, which is a number below 8.
 */
extern void trigger_rows_visit_next(Relation rel, ItemPointer tid, int pass,
									void (*visit)(Relation rel, HeapTuple row, void *arg),
									void *arg);

#endif
