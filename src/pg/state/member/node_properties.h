/*
 * node_properties.h: the properties that must match on all nodes, such as encoding, locale and
 * versions. The wire format calls them traits.
 *
 * node_properties.c has the list. A server that differs cannot join. A member that differs after an
 * update reports the mismatch in nodedb.status().
 */
#ifndef NODEDB_NODE_PROPERTIES_H
#define NODEDB_NODE_PROPERTIES_H

#include "nodedb.h"

#include "core/wire/wire.h"

/* Read the current properties in wire format. Needs a transaction in the replicated database. */
extern void node_properties_read(char out[WIRE_TRAITS_MAX]);
/* The properties that matter on a node without tables. This needs no database connection. */
extern void node_properties_of_witness(char out[WIRE_TRAITS_MAX]);

/*
 * The version that ALTER EXTENSION nodedb UPDATE changes. Tables that a later version added are
 * written to only when all nodes have them.
 */
#define PROPERTY_EXTENSION "~version of extension nodedb"
#define PROPERTY_MINOR_VERSION "~PostgreSQL minor version"
/* Whether all nodes have this node's value. False while any member runs the first release. */
extern bool node_properties_agree(const char *name);
/*
 * Whether all nodes have this node's extension version, and therefore its tables. A new cluster
 * needs a moment to agree on it, so this waits, unless a member runs the first release.
 */
extern bool node_properties_extension_everywhere(void);

/*
 * Publish the properties for the raft worker, which has no database connection. This is a task of
 * housekeeping.c, and returns true when it is done.
 */
extern bool node_properties_publish(void);

/*
 * Return the remedy for a property that differs from the cluster's, in complete sentences.
 * `joining` means that this server is not a member yet, so its database can be recreated.
 */
extern char *node_properties_remedy(const char *name, const char *cluster, bool joining);

#endif
