/*
 * redirect.h: makes every call of certain built-in functions reach nodedb (README.md).
 */
#ifndef NODEDB_REDIRECT_H
#define NODEDB_REDIRECT_H

#include "compat.h"

#include "fmgr.h"

/* Redirect the functions in this process and its children. For _PG_init(). */
extern void redirect_init(void);

/*
 * Make fmgr_info() return `address` for a built-in function, and return the previous address. Raises
 * an error if the operating system does not allow that (builtin_table.c).
 */
extern PGFunction builtin_table_replace(Oid function, PGFunction address);

#endif
