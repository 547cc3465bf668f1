/*
 * applier_blocker.h: finds a lock holder that stops the applier and that nodedb cannot abort.
 */
#ifndef NODEDB_APPLIER_BLOCKER_H
#define NODEDB_APPLIER_BLOCKER_H

#include "compat.h"

/*
 * Has the applier waited several seconds for a prepared transaction, or for a process that waits
 * for a synchronous standby? If so, *pid is that process, or 0 for a prepared transaction. Needs no
 * database connection.
 */
extern bool applier_is_blocked(int *pid);

#endif
