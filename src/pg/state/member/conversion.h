/*
 * conversion.h: how the library behaves while "nodedb upgrade" converts its data directory.
 *
 * pg_upgrade must read and rebuild the catalogs exactly as they are. So nodedb installs none of its
 * usual hooks and workers, and its tables are plain heap tables.
 *
 * Invariant: while NODEDB_UPGRADING_FILE exists, the server starts only in binary upgrade mode. A
 * service manager therefore cannot change the files between two steps of the conversion.
 */
#ifndef NODEDB_CONVERSION_H
#define NODEDB_CONVERSION_H

#include "compat.h"

#include "nodes/nodes.h"

/* For _PG_init(), which only installs the hook (hooks.c) if this returns true. */
extern bool conversion_init(void);
extern void hooks_install_for_conversion(void);
/* Adapt a command of pg_upgrade's dump in place. Returns false if it must be skipped. */
extern bool conversion_adapt_command(Node *stmt);
extern bool conversion_is_running(void);

#endif
