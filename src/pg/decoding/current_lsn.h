/*
 * current_lsn.h: makes the current WAL position cover this node's commits, as it does on one server.
 *
 * A commit is durable in the replicated log, so it does not wait for this node's WAL to be written.
 * But only flushed WAL is decoded, and programs take pg_current_wal_lsn() for "all commits so far".
 */
#ifndef NODEDB_DECODING_CURRENT_LSN_H
#define NODEDB_DECODING_CURRENT_LSN_H

#include "nodedb.h"

#include "access/xlogdefs.h"

/* Flush all WAL that has been inserted, and return its end. */
extern XLogRecPtr current_lsn_flush(void);

#endif
