/*
 * foreign.h: transactions that write to both replicated tables and foreign tables.
 */
#ifndef NODEDB_FOREIGN_H
#define NODEDB_FOREIGN_H

#include "compat.h"

/* Call this after all libraries are loaded, from shmem_startup. */
extern void foreign_init(void);

#endif
