/*
 * node_properties.h: what must be equal on all nodes of a cluster, as this server has it.
 *
 * The list is in node_properties.c. A server that differs is not let into the cluster; a member that differs
 * since an update says so in nodedb.status().
 */
#ifndef NODEDB_NODE_PROPERTIES_H
#define NODEDB_NODE_PROPERTIES_H

#include "nodedb.h"

#include "core/wire/wire.h"

/* As of now (wire.h, traits). Inside a transaction in the replicated database. */
extern void node_properties_read(char out[WIRE_TRAITS_MAX]);

/* The version that ALTER EXTENSION nodedb UPDATE changes. Tables that a later one brought are written
 * to when all nodes have them. */
#define TRAIT_EXTENSION "~version of extension nodedb"
/* Do all nodes have the value that this one has? Not as long as there is a member of the first release. */
extern bool node_properties_agree(const char *name);
/*
 * Have all nodes the tables of this node's version of the extension? A new cluster learns of that
 * within a moment, so it is waited for; with a member of the first release it is not worth it.
 */
extern bool node_properties_extension_everywhere(void);

/* A chore of the lease worker: for the raft worker, which has no database. true: done. */
extern bool node_properties_publish(void);

/*
 * What to do about a trait that differs from the cluster's: whole sentences. `joining`: this server
 * is no member yet, so its database can be made anew.
 */
extern char *node_properties_remedy(const char *name, const char *cluster, bool joining);

#endif
