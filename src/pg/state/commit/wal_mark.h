/*
 * wal_mark.h: records in the WAL which log entry each commit belongs to.
 *
 * With wal_level = logical, each transaction that commits a log entry first writes a mark to the
 * WAL. The mark is an XLOG_NOOP record, so recovery and logical decoding ignore it whether or not
 * nodedb is loaded. It lets a node map its own WAL to the log order that all nodes share
 * (decoding/).
 */
#ifndef NODEDB_WAL_MARK_H
#define NODEDB_WAL_MARK_H

#include "nodedb.h"

#include "access/xlogreader.h"
#include "utils/rel.h"

typedef struct WalMark
{
	NdGroupId group;
	uint64 index;
	bool is_barrier;   /* the transaction is a stream barrier (decoding/barrier.h) */
	bool keeps_schema; /* it is known to change no replicated object's definition */
} WalMark;

/* Write the mark in the transaction that commits the entry. Does nothing at a lower wal_level. */
extern void wal_mark(NdGroupId group, uint64 index);
/* Make the marks that the current transaction writes from now on say that it is a barrier. */
extern void wal_mark_as_barrier(void);
/* Likewise, that it changes the schema (decoding/row_order.h). */
extern void wal_mark_as_schema_change(void);
/* The applier calls this when it inserts or updates a row, so that it recognizes a barrier. */
extern void wal_mark_row_applied(Relation rel);
/*
 * If the reader's record is a mark, return true and its entry. The record has the transaction ID.
 */
extern bool wal_mark_read(XLogReaderState *reader, WalMark *out);

/*
 * Log positions (util/position.h) need a minimum amount of WAL for each entry. A commit writes more
 * than that, but some entries have no commit. wal_lengthen() then switches to a new WAL segment,
 * which makes up for 262,144 entries.
 */
extern bool wal_is_long_enough(uint64 index);
extern void wal_lengthen(void);

#endif
