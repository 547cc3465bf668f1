/*
 * wal_mark.h: which entry of the log a commit in this node's WAL is.
 *
 * With wal_level = logical each transaction that brings an entry writes a mark into the WAL before its
 * commit. It is a record that PostgreSQL knows as one without effect (XLOG_NOOP): recovery and logical
 * decoding pass by it, whatever library is loaded. So a node can tell what it has in its WAL of the one
 * order that all nodes share (stream/).
 */
#ifndef NODEDB_WAL_MARK_H
#define NODEDB_WAL_MARK_H

#include "nodedb.h"

#include "access/xlogreader.h"

/* In the transaction that commits the entry. Nothing with a lower wal_level. */
extern void wal_mark(NdGroupId group, uint64 index);
/* The reader's record is a mark: of which entry? The transaction is the record's. */
extern bool wal_mark_read(XLogReaderState *reader, NdGroupId *group, uint64 *index);

/*
 * Positions of the log (util/position.h) need some WAL for each entry. A commit has more than that, but there are
 * entries without one: then another segment is begun, which makes up for 262,144 of them.
 */
extern bool wal_is_long_enough(uint64 index);
extern void wal_lengthen(void);

#endif
