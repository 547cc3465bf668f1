/*
 * reserve.h: reserves the keys of a schema change.
 */
#ifndef NODEDB_RESERVE_H
#define NODEDB_RESERVE_H

#include "ddl_internal.h"

/* Classify the command on up-to-date catalogs, and reserve all relations that it locks. */
extern void ddl_classify_and_reserve(DdlCommand *c);

#endif
