/*
 * read_order.h: decides which reads need a ReadIndex round when groups are on different nodes.
 */
#ifndef NODEDB_READ_ORDER_H
#define NODEDB_READ_ORDER_H

#include "nodedb.h"

#include "nodes/bitmapset.h"

#define READ_MANY_NODES PG_UINT32_MAX /* in the place of a node ID */

/* What the node that holds a group does before it takes a snapshot. The numbers are on the wire. */
typedef enum ReadMode
{
	READ_MODE_NONE = 0,
	READ_MODE_BOUNDED = 1, /* a round, unless its rows are recent enough */
	READ_MODE_LEASED = 2,  /* a round, unless it has a lease */
	READ_MODE_ROUND = 3
} ReadMode;

/* What a query asks for. */
typedef struct ReadDemand
{
	ReadConsistency level;
	bool after_changes; /* the round must also follow the transaction's latest change of a row */
} ReadDemand;

extern void read_order_session_starts(void);
/* The session is about to read on this node, or under a cluster snapshot (READ_MANY_NODES). */
extern void read_order_note_node(NdNodeId node);
/* The transaction may update or delete rows on this node, or on several. */
extern void read_order_note_change(NdNodeId node);
/* Whether it may have done so on any other node. */
extern bool read_order_changed_elsewhere(NdNodeId node);
/* The transaction has waited for a lock. */
extern void read_order_note_lock(void);
/* The session has received a token that has no index for some groups. */
extern void read_order_note_token(void);
/* A transaction or subtransaction has aborted, so a requested round may not have been taken. */
extern void read_order_note_abort(void);

/* How `node` must wait before it reads these groups. The round counts as taken from here on. */
extern ReadMode read_order_choose(const Bitmapset *groups, NdNodeId node, ReadDemand demand);
/* Whether it has chosen a round for the group in this transaction. */
extern bool read_order_has_round(NdGroupId group);

#endif
