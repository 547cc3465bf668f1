/*
 * moved_triggers.h: fires a table's AFTER UPDATE triggers for a row that changes shards.
 */
#ifndef NODEDB_SHARDS_MOVED_TRIGGERS_H
#define NODEDB_SHARDS_MOVED_TRIGGERS_H

#include "nodedb.h"

#include "nodes/execnodes.h"

typedef struct RowMove
{
	ResultRelInfo *source;
	ResultRelInfo *destination;
	TupleTableSlot *new_row; /* the slot that is going to be inserted */
} RowMove;

/* Call this before each move. The statement must name the shards' own table. */
extern void moved_triggers_expect(ModifyTableState *modify, RowMove move);

#endif
