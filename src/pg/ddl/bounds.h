/*
 * bounds.h: replicates partition bounds as constants.
 */
#ifndef NODEDB_DDL_BOUNDS_H
#define NODEDB_DDL_BOUNDS_H

#include "ddl_internal.h"

/* At the origin, before the command: evaluate the bounds that are not replayable, as results. */
extern void bounds_evaluate(DdlCommand *c);
/* Put those results into the statement. */
extern void bounds_substitute(Node *stmt, const List *results);

#endif
