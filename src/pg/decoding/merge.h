/*
 * merge.h: puts the transactions of several data groups into an order that is the same on all nodes.
 *
 * Nodes commit the entries of different groups in different orders, but they all commit the same
 * transactions between two barriers (barrier.h). A reader therefore holds back each transaction
 * until the next barrier, and then sorts the whole *batch*: it repeatedly takes the first
 * transaction of the lowest group, unless that transaction is not yet first in all its groups. The
 * barrier comes last. Transactions are numbered backward from the barrier's number.
 *
 * To PostgreSQL, a transaction that is held back looks like one that is prepared, and that
 * commits at the barrier's LSN. Its changes can spill to disk, and the slot retains its WAL.
 *
 * Invariants:
 * 1. The order keeps the log order of every group, and depends only on the logs.
 * 2. Each transaction adds at least one to the sum of the log indexes, so the numbers of a batch
 *    are above the previous barrier's number.
 * 3. The numbers are the same on all nodes only for a complete batch. A slot must therefore start
 *    inside a batch only if its consumer needs none of that batch, or reads it from this slot alone.
 */
#ifndef NODEDB_DECODING_MERGE_H
#define NODEDB_DECODING_MERGE_H

#include "nodedb.h"

#include "state/commit/wal_mark.h"

#include "access/xact.h"
#include "replication/decode.h"

typedef struct HeldTransaction HeldTransaction;

/* Forget the batch of an earlier stream. */
extern void merge_begin(void);

/*
 * Take over a commit record of this database, instead of PostgreSQL's decoding. `marks` are the
 * transaction's marks, in ascending order of groups.
 */
extern void merge_hold(LogicalDecodingContext *ctx, XLogRecordBuffer *buf,
					   const xl_xact_parsed_commit *commit, const WalMark *marks, int mark_count);
/* A transaction that is not held back has changed the catalogs. */
extern void merge_note_catalog_change(void);
/* Take over a record of the standby resource manager, if it would end a held transaction. */
extern bool merge_decode_running(LogicalDecodingContext *ctx, XLogRecordBuffer *buf);

/* Where the batch's first commit record starts and its last one ends, or 0 if it is empty. */
extern XLogRecPtr merge_first_lsn(void);
extern XLogRecPtr merge_last_lsn(void);
/* Where the transaction's own commit record starts, or 0 for a barrier, which has no changes. */
extern XLogRecPtr merge_commit_lsn(const HeldTransaction *held);

/*
 * End the batch, whose last transaction is a barrier. `visit` is called for each transaction in
 * order, and must call merge_replay().
 */
typedef void (*MergeVisit)(HeldTransaction *held, uint64 number, LogicalDecodingContext *ctx,
						   XLogRecordBuffer *buf);
extern void merge_release(LogicalDecodingContext *ctx, XLogRecordBuffer *buf, uint64 barrier_number,
						  MergeVisit visit);
/* Pass the transaction to the output plugin, or discard it. `buf` is the barrier's record. */
extern void merge_replay(HeldTransaction *held, bool sends, LogicalDecodingContext *ctx,
						 XLogRecordBuffer *buf);

#endif
