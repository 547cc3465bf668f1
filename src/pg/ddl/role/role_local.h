/*
 * role_local.h: remembers which roles may exist on this node only.
 */
#ifndef NODEDB_ROLE_LOCAL_H
#define NODEDB_ROLE_LOCAL_H

#include "compat.h"

/* Record that other nodes may lack the role, as part of the current transaction. */
extern void role_local_mark(Oid role);
extern bool role_local_is_marked(Oid role);

#endif
