/*
 * absent_names.h: makes all nodes skip the names that DROP IF EXISTS has skipped at its origin.
 */
#ifndef NODEDB_DDL_ABSENT_NAMES_H
#define NODEDB_DDL_ABSENT_NAMES_H

#include "ddl_internal.h"

/* At the origin, after the reservation: add a result for each such name. */
extern void absent_names_describe(DdlCommand *c);
/* On a replica: remove those names from the statement, as it was parsed. */
extern void absent_names_remove(Node *stmt, const List *results);

#endif
