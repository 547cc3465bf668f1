/*
 * index_early.h: decides whether the replicas begin an index build concurrently with the origin.
 */
#ifndef NODEDB_INDEX_EARLY_H
#define NODEDB_INDEX_EARLY_H

#include "ddl_internal.h"

/* A smaller table is indexed in about the time that it takes to start a bulk applier. */
#define DDL_LARGE_TABLE_BYTES ((uint64) 4 << 20)

/* Whether the command's tables have this size together. A locked or remote table counts as large. */
extern bool ddl_tables_may_have_bytes(const DdlCommand *c, uint64 bytes);
/* Whether the command should be sent to the replicas before it runs. It must be reserved. */
extern bool ddl_is_long_index_build(const DdlCommand *c);

#endif
