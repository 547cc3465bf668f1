/*
 * damaged_tables.h: the part of nodedb.status() about tables that differ between nodes.
 */
#ifndef NODEDB_DAMAGED_TABLES_H
#define NODEDB_DAMAGED_TABLES_H

#include "diagnose.h"

/* For diagnose_all(): this node has tables that are out of service. */
extern bool diagnose_damaged_tables(Diagnosis *t);

/* Append the differing tables of all nodes to a StringInfo. Call through session_internal(). */
extern void damaged_tables_show(void *out);

#endif
