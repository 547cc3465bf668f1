/*
 * drain_exit.h: ends a busy session between two transactions while its node is drained.
 */
#ifndef NODEDB_DRAIN_EXIT_H
#define NODEDB_DRAIN_EXIT_H

#include "postgres.h"

extern void drain_exit_init(void);

#endif
