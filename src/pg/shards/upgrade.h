/*
 * upgrade.h: lets pg_upgrade restore the constraints that only sharded tables can have.
 */
#ifndef NODEDB_SHARDS_UPGRADE_H
#define NODEDB_SHARDS_UPGRADE_H

#include "hooks.h"

/* Only during a conversion (state/member/conversion.h). */
extern UtilityHook shard_upgrade_utility;

#endif
