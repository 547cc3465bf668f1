/*
 * row_hints.h: suggests where a row of a table without a key may be, to avoid a scan for each row.
 */
#ifndef NODEDB_ROW_HINTS_H
#define NODEDB_ROW_HINTS_H

#include "apply_internal.h"

/* Whether the row in the table's slot `found` is the wanted one, and free to be changed. */
typedef bool (*RowTest)(void *arg);

/* Returns true with an accepted row in `found`. After false, the caller must scan the table. */
extern bool row_hints_find(ApplyTable *table, const WireValue *image, RowTest accepts, void *arg);

/* Call this after the caller's own scan too, with the page that has the row. */
extern void row_hints_note_found(ApplyTable *table, BlockNumber block);

/* The caller has inserted this row or row version. */
extern void row_hints_note_stored(ApplyTable *table, TupleTableSlot *row);

#endif
