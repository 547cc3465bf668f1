/*
 * listed.h: nodedb.forward_tables: tables that are known to be fought for before anybody has lost.
 */
#ifndef NODEDB_BRANCH_LISTED_H
#define NODEDB_BRANCH_LISTED_H

#include "compat.h"

extern void listed_guc_init(void);
/* Does the setting name this table, or one that it is a partition of? */
extern bool listed_is(Oid relid);

#endif
