/*
 * internal.h: runs nodedb's own queries inside a user's transaction.
 */
#ifndef NODEDB_INTERNAL_H
#define NODEDB_INTERNAL_H

#include "util/rights.h"

/*
 * Run queries through SPI with superuser privileges. They read what this node has applied so far.
 * Allocate any result that must outlive the call outside SPI's memory context.
 */
extern void session_internal_begin(Rights *caller);
extern void session_internal_end(const Rights *caller);
extern void session_internal(void (*run)(void *arg), void *arg);

#endif
