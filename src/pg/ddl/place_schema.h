/*
 * place_schema.h: the data group of a schema, in which its new tables are placed.
 */
#ifndef NODEDB_DDL_PLACE_SCHEMA_H
#define NODEDB_DDL_PLACE_SCHEMA_H

#include "nodedb.h"

#include "nodes/parsenodes.h"

/* Returns 0 if the schema is not placed. */
extern NdGroupId place_schema_group(Oid schema);
/* The group that a new table gets from its schema, or 0. */
extern NdGroupId place_schema_group_of_new(Oid relid);
/* Change the schema's group on all nodes, without moving a table. 0 removes the placement. */
extern void place_schema_label(Oid schema, NdGroupId group);

/* Whether the command sets or removes the group of a schema. */
extern bool place_schema_is_label(const SecLabelStmt *stmt);
/* Raises an error unless the schema can be placed in the group. */
extern void place_schema_check(Oid schema, NdGroupId group);

#endif
