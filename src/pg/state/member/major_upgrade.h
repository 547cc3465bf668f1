/*
 * major_upgrade.h: the cluster's state while its nodes move to a new PostgreSQL major version.
 *
 * The *cluster's version* is a property in group 0, which changes once all data nodes run another
 * one. The *target* is a shared security label. An upgrade lasts while the target is the higher of
 * the two, so it ends without a further command. src/tools/cli/README.md describes a node's steps.
 *
 * Invariants:
 * 1. The target is set by a schema change that excludes all others. A node that has the target has
 *    therefore applied every schema change of the old version.
 * 2. No other schema change commits during an upgrade.
 * 3. A node sets the target after it is drained. The target is withdrawn only while all other data
 *    nodes are connected, are not drained, and run the old version.
 */
#ifndef NODEDB_MAJOR_UPGRADE_H
#define NODEDB_MAJOR_UPGRADE_H

#include "compat.h"

#define OWN_MAJOR (PG_VERSION_NUM / 10000)

extern Size major_upgrade_shmem_size(void);
extern void major_upgrade_shmem_init(void *at, bool found);

/* The major version in these node properties, or `unknown`. */
extern int major_upgrade_version_in(const char *traits, int unknown);
/* For the raft worker. `is_uniform`: all data nodes have announced this node's version. */
extern void major_upgrade_publish(int cluster_major, int newest_major, bool is_uniform);
extern bool major_upgrade_is_uniform(void);
/* The cluster's version, which is the oldest one that a data node may run. */
extern int major_upgrade_cluster_version(void);
/* The newest version that a data node has announced, or 0. */
extern int major_upgrade_newest_version(void);

/* The version that the cluster is moving to, or 0. These need a transaction. */
extern int major_upgrade_target(void);
extern void major_upgrade_store_target(int major);
/* Raise an error during an upgrade. The answer is final once the global key is reserved. */
extern void major_upgrade_refuse_schema_change(void);

#endif
