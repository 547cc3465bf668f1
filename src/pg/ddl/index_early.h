/*
 * index_early.h: decides whether the replicas begin an index build concurrently with the origin.
 */
#ifndef NODEDB_INDEX_EARLY_H
#define NODEDB_INDEX_EARLY_H

#include "ddl_internal.h"

/* Whether the command should be sent to the replicas before it runs. It must be reserved. */
extern bool ddl_is_long_index_build(const DdlCommand *c);

#endif
