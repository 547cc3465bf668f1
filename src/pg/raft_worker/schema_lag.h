/*
 * schema_lag.h: finds the periods in which this node may lack an acknowledged schema change.
 */
#ifndef NODEDB_SCHEMA_LAG_H
#define NODEDB_SCHEMA_LAG_H

#include "nodedb.h"

/* Call this several times per SCHEMA_LAG_MS. */
extern void schema_lag_turn(bool has_majority, bool not_applying);

#endif
