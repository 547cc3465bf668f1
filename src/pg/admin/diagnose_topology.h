/*
 * diagnose_topology.h: the warnings at the end of nodedb.status() (diagnose_topology.c).
 *
 * Unlike the problems in diagnose.h, a warning does not affect clients yet. It never appears on the
 * first line, which programs read to learn the node's state.
 */
#ifndef NODEDB_DIAGNOSE_TOPOLOGY_H
#define NODEDB_DIAGNOSE_TOPOLOGY_H

#include "compat.h"

#include "lib/stringinfo.h"

/*
 * Warn if one failure would stop the cluster, or if a setting about this node's place in the
 * cluster is not in effect. The caller holds status_lock.
 */
extern void diagnose_topology_show(StringInfo out);

/*
 * Name the nodedb settings in the configuration files that the server rejects. The caller checks
 * the user's privileges, and must not hold status_lock.
 */
extern void diagnose_rejected_settings_show(StringInfo out);

#endif
