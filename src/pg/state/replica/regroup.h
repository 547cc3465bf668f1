/*
 * regroup.h: a table changes its data group while its rows stay where they are.
 */
#ifndef NODEDB_REGROUP_H
#define NODEDB_REGROUP_H

#include "nodedb.h"

/* At the origin: the table that the current command places or shards without shipping its rows. */
extern Oid regroup_table;

/*
 * Call this with the table locked, before its label changes to `target` without any rows following.
 * Returns true if this node must keep the table's rows even though that group is remote.
 */
extern bool regroup_hand_over_rows(Oid relid, NdGroupId target);

#endif
