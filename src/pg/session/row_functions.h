/*
 * row_functions.h: finds the STABLE functions that a table's CHECK constraints and triggers call.
 *
 * The executor prepares these, and opens a partition, only when a row needs them. By then the
 * statement's snapshot can no longer be replaced, so they are looked up in the catalogs at its start.
 */
#ifndef NODEDB_ROW_FUNCTIONS_H
#define NODEDB_ROW_FUNCTIONS_H

#include "nodedb.h"

/* Whether the table or one of its partitions has such a function. This is cached, and takes no lock. */
extern bool row_functions_include_stable(Oid relid);

#endif
