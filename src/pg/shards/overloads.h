/*
 * overloads.h: keeps the privileges of the functions to which release 0.7 has added a second form.
 *
 * Invariants:
 * 1. The second form also needs the EXECUTE privilege on the first.
 * 2. In GRANT and REVOKE, a name without arguments means the first form. A node that joins with
 *    version 0.7 can therefore replay the commands of 0.6.
 */
#ifndef NODEDB_SHARDS_OVERLOADS_H
#define NODEDB_SHARDS_OVERLOADS_H

#include "hooks.h"

extern void shard_overloads_check_call(FunctionCallInfo fcinfo);
extern void shard_overloads_adapt_grant(UtilityCall *call);

#endif
