/*
 * redirect.h: makes every call of certain built-in functions reach nodedb (README.md).
 */
#ifndef NODEDB_REDIRECT_H
#define NODEDB_REDIRECT_H

#include "compat.h"

#include "fmgr.h"

/* Redirect the functions in this process and its children. For _PG_init(). */
extern void redirect_init(void);

/* ---- addresses.c ---- */

/*
 * Make fmgr_info() return `address` for a built-in function, and return the previous address. Raises
 * an error if the operating system does not allow that.
 */
extern PGFunction addresses_replace_builtin(Oid function, PGFunction address);
/*
 * Make all other libraries, including those that are loaded later, call `replacement` instead of a
 * function that the server exports. The server and nodedb.so keep calling the original.
 */
extern void addresses_replace_symbol(void *original, void *replacement);

#endif
