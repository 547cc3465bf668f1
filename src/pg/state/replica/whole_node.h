/*
 * whole_node.h: logical decoding works only on a node that holds every data group.
 *
 * A node's WAL has no changes of the groups that it lacks, and PostgreSQL cannot tell a consumer
 * that some are missing.
 *
 * Invariants:
 * 1. With a replication factor, a logical slot is created only on a node that has
 *    nodedb.keep_all_data and all its groups.
 * 2. A node drops its logical slots before it stops applying a group. So no slot spans a gap, even
 *    if the node gets the group back.
 *
 * Slots of node-local databases are not affected.
 */
#ifndef NODEDB_SHARED_WHOLE_NODE_H
#define NODEDB_SHARED_WHOLE_NODE_H

#include "nodedb.h"
#include "state/member/mailbox.h"

/* Whether this node may create a logical slot in a replicated database, or stream from one. */
extern bool whole_node_may_create_slot(void);
extern bool whole_node_may_stream(void);
/* Raise the error for a "no" from either function. */
pg_noreturn extern void whole_node_refuse(void);

/* The name of a logical slot in a replicated database, or NULL. Call this in a transaction. */
extern char *whole_node_find_slot(void);
/* Serves CALL_LOGICAL_SLOT. The request is empty, and the reply is that name or empty. */
extern CallStatus whole_node_serve_slot(CallRequest *call, NdBuf *reply);

/*
 * Disconnect all consumers and drop their slots. Call this in a transaction, before this node's
 * replica of `group` durably stops being ready.
 */
extern void whole_node_drop_slots(NdGroupId group);

#endif
