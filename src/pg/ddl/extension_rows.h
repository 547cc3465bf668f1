/*
 * extension_rows.h: gives all nodes the rows that an extension's script has left on its origin.
 */
#ifndef NODEDB_DDL_EXTENSION_ROWS_H
#define NODEDB_DDL_EXTENSION_ROWS_H

#include "nodedb.h"

#include "nodes/nodes.h"

struct DdlCommand;
struct DdlRecord;

/*
 * For the table access method, while a script runs: it changes or locks a row of this relation.
 * Returns true if that must be captured as usual.
 */
extern bool extension_rows_note(Relation rel, bool changes);
/* Raise an error if a script cannot use the relation, because some nodes may lack its rows. */
extern void extension_rows_check_group(Oid relid);
/* At the origin, after CREATE EXTENSION or ALTER EXTENSION has run. */
extern void extension_rows_ship(struct DdlCommand *c);

/* ---- on a replica ---- */

/* Call `run` for any command. A script gets the triggers and rules that it had at its origin. */
extern void extension_rows_replay(Node *stmt, const List *results, void (*run)(void *arg),
								  void *arg);
/* Apply a SCRIPT_TABLES record. */
extern void extension_rows_compare(const struct DdlRecord *r);
/* Whether the table's rows are being shipped, and this node's script has left the same ones. */
extern bool extension_rows_are_here(Oid relid);

#endif
