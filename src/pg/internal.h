/*
 * internal.h: queries of nodedb's own, inside of a user's transaction.
 */
#ifndef NODEDB_INTERNAL_H
#define NODEDB_INTERNAL_H

#include "util/rights.h"

/*
 * Run queries connected to SPI, with a superuser's rights, reading what is applied here. What is
 * kept beyond the end is allocated elsewhere.
 */
extern void session_internal_begin(Rights *caller);
extern void session_internal_end(const Rights *caller);
extern void session_internal(void (*run)(void *arg), void *arg);

#endif
