/*
 * reserve.h: reserves the keys of a schema change.
 */
#ifndef NODEDB_RESERVE_H
#define NODEDB_RESERVE_H

#include "ddl_internal.h"

/* Classify the command on up-to-date catalogs, and reserve all relations that it locks. */
extern void ddl_classify_and_reserve(DdlCommand *c);
/* The log index of the transaction's last such reservation in this group, or 0. */
extern uint64 ddl_reserved_index(NdGroupId group);

#endif
