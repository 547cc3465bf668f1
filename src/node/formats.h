/*
 * formats.h: what single members have announced (formats.c). node.h has the cluster's values.
 */
#ifndef NODEDB_NODE_FORMATS_H
#define NODEDB_NODE_FORMATS_H

#include "node.h"

/* The traits that a member has last announced to this incarnation, or an empty string. */
const char *node_member_traits(const Node *n, NdNodeId node);

#endif
