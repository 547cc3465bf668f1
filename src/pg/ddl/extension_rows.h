/*
 * extension_rows.h: gives all nodes the rows that an extension's script has left on its origin.
 */
#ifndef NODEDB_DDL_EXTENSION_ROWS_H
#define NODEDB_DDL_EXTENSION_ROWS_H

#include "nodedb.h"

#include "nodes/nodes.h"

struct DdlCommand;

/*
 * For the table access method, while a script runs: it changes or locks a row of this relation.
 * Returns true if that must be captured as usual.
 */
extern bool extension_rows_note(Relation rel, bool changes);
/* Raise an error if a script cannot use the relation, because some nodes may lack its rows. */
extern void extension_rows_check_group(Oid relid);
/* At the origin, after CREATE EXTENSION or ALTER EXTENSION has run. */
extern void extension_rows_ship(struct DdlCommand *c);
/* On a replica, before it runs such a command. */
extern void extension_rows_before_replay(Node *stmt);

#endif
