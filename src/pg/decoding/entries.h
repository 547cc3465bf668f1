/*
 * entries.h: which entries of the log a walsender decodes, and which positions of the log (util/position.h)
 * its consumer is told for them.
 *
 * For one stream at a time, in the walsender that sends it.
 */
#ifndef NODEDB_STREAM_ENTRIES_H
#define NODEDB_STREAM_ENTRIES_H

#include "nodedb.h"

#include "access/xlogdefs.h"

/* The consumer has all up to this entry. What it has is passed by, and so is what no entry brought. */
extern void entries_begin(uint64 done);
extern void entries_end(void);

/* What PostgreSQL calls so, in a message of data. */
extern XLogRecPtr entries_position(XLogRecPtr lsn);
/* ... where a transaction's commit begins, which is being sent. */
extern XLogRecPtr entries_commit(void);
/* How far everything is sent, in a message without data. */
extern XLogRecPtr entries_progress(void);

/* Up to which entry somebody has everything who has all up to this one: none of interest may follow. */
extern uint64 entries_had(uint64 entry);
/* Somebody who has all up to this entry has what PostgreSQL has sent up to this LSN; 0: not known. */
extern XLogRecPtr entries_lsn(uint64 entry);
/* The last entry of which the consumer got changes. */
extern uint64 entries_sent(void);

#endif
