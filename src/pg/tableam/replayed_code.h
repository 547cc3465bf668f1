/*
 * replayed_code.h: keeps user code from writing to replicated tables while an entry is applied.
 *
 * An index may call user code on every node, for example as a function of its operator class. What
 * that code has written at the origin is part of the entry. Nothing captures the writes of an
 * applier, so a second execution would add rows on one node. The error counts against the index.
 */
#ifndef NODEDB_REPLAYED_CODE_H
#define NODEDB_REPLAYED_CODE_H

#include "compat.h"

#include "utils/relcache.h"

/* Call this before an applier writes to a replicated table. */
extern void replayed_code_check_write(Relation rel);

#endif
