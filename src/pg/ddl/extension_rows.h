/*
 * extension_rows.h: gives all nodes the rows that an extension's script has left on its origin.
 */
#ifndef NODEDB_DDL_EXTENSION_ROWS_H
#define NODEDB_DDL_EXTENSION_ROWS_H

#include "nodedb.h"

#include "nodes/plannodes.h"

struct DdlCommand;

/*
 * For the table access method, while a script runs: it changes or locks a row of this relation.
 * Returns true if that must be captured as usual.
 */
extern bool extension_rows_note(Relation rel, bool changes);
/* At the origin: the script has planned this query, or starts it. */
extern void extension_rows_note_plan(const PlannedStmt *plan);
/* Raise an error if a script cannot use the relation, because some nodes may lack its rows. */
extern void extension_rows_check_group(Oid relid);
/* At the origin, after CREATE EXTENSION or ALTER EXTENSION has run. */
extern void extension_rows_ship(struct DdlCommand *c);

#endif
