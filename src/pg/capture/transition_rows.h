/*
 * transition_rows.h: gives a transition table the generated values of rows inserted into shards.
 */
#ifndef NODEDB_CAPTURE_TRANSITION_ROWS_H
#define NODEDB_CAPTURE_TRANSITION_ROWS_H

#include "nodedb.h"

#include "nodes/execnodes.h"

/* Whether the node needs this correction. An INSERT must then copy its rows to ri_newTupleSlot. */
extern bool transition_rows_are_affected(const PlanState *state);
/* Call this for each started node that may modify a table. COPY needs no such call. */
extern void transition_rows_watch(PlanState *state);
/* Call this when a row has been stored, before PostgreSQL queues its triggers. */
extern void transition_rows_after_insert(Relation rel, TupleTableSlot *row);

#endif
