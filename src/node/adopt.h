/*
 * adopt.h: creates a new cluster from the tables of another one (adopt.c).
 */
#ifndef ND_NODE_ADOPT_H
#define ND_NODE_ADOPT_H

#include "node.h"

/*
 * Use this instead of node_bootstrap() on the first node. `shown` is indexed by group, up to
 * n_data_groups, and gives the last index of the old log that the tables contain, or 0. `limits`
 * are the certifier limits. Returns ND_INVALID for an impossible index.
 */
NdStatus node_bootstrap_adopted(Store *store, const NodeMember *self, uint32_t n_data_groups,
								const uint64_t *shown, CertifierLimits limits);

#endif
