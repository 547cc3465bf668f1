/*
 * replayable.h: decides whether a replica may evaluate an expression of a schema change.
 *
 * An expression is *replayable* if the command's record determines its result, so that it has the
 * same value on every node, however late that node replays the command.
 */
#ifndef NODEDB_DDL_REPLAYABLE_H
#define NODEDB_DDL_REPLAYABLE_H

#include "nodedb.h"

#include "nodes/nodes.h"

/* The expression must be analyzed but not planned. NULL is replayable. */
extern bool replayable_expression(Node *expression);
/* Whether all domain checks are replayable that a value of the type, or a part of it, has to pass. */
extern bool replayable_checks(Oid type);

/*
 * Print a value as an SQL literal that the command's settings read back. The result is NULL if the
 * settings would misread it.
 */
extern char *replayable_literal(Oid type, Datum value, bool is_null);

#endif
