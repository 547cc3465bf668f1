/*
 * row_order.h: sends the changes of a multi-group transaction in the same order on all nodes.
 *
 * The origin's WAL has them in the order of execution. A replica applies them group by group, or
 * chunk by chunk as the groups deliver them. A consumer that stops inside the transaction, and skips
 * what it has received when it continues on another node, would therefore lose rows. So every node
 * sends the groups in ascending order, and each message after the highest group that precedes it.
 *
 * A transaction that changes the schema is not sorted, because a postponed row could outlive its
 * table's definition. All nodes apply it in the order of execution anyway. For a TRUNCATE of several
 * groups' tables, the changes before it and those after it are sorted separately.
 */
#ifndef NODEDB_DECODING_ROW_ORDER_H
#define NODEDB_DECODING_ROW_ORDER_H

#include "nodedb.h"

#include "replication/reorderbuffer.h"

/*
 * Call this before each ReorderBufferCommit(). `first` is the transaction's lowest group, or 0 if
 * it needs no sorting.
 */
extern void row_order_begin(ReorderBuffer *buffer, NdGroupId first);

#endif
