/*
 * entries.h: tracks which log entries a process decodes, and translates LSNs into positions that
 * are the same on all nodes (util/position.h). A process has one stream at a time. A walsender's
 * stream has log positions, and that of an SQL function has row positions.
 */
#ifndef NODEDB_DECODING_ENTRIES_H
#define NODEDB_DECODING_ENTRIES_H

#include "nodedb.h"

#include "access/xlogdefs.h"

/* Whether an SQL function reads this entry, whose commit record starts at `lsn`. */
typedef bool (*EntryLimit)(uint64 entry, XLogRecPtr lsn);

/*
 * Start a stream after entry `done`. Earlier and node-local transactions are skipped. `merges` is
 * true if the slot uses barriers. `accepts` is NULL in a walsender.
 */
extern void entries_begin(uint64 done, bool merges, EntryLimit accepts);
extern void entries_end(void);
/* Whether the limit has refused an entry. */
extern bool entries_are_stopped(void);
/* Ask for a barrier if transactions are waiting for one. Call this regularly. */
extern void entries_request_barrier(void);

/* The position that replaces this LSN in a data message. Call this when the message is sent. */
extern XLogRecPtr entries_position(XLogRecPtr lsn);
/* The position that a change with this LSN gets if it is sent next. */
extern XLogRecPtr entries_next_position(XLogRecPtr lsn);
/* The positions of the start and of the end of the commit that is being sent. */
extern XLogRecPtr entries_commit(void);
extern XLogRecPtr entries_end_of_commit(void);
/* In a walsender: the position up to which everything has been sent, for a keepalive message. */
extern XLogRecPtr entries_progress(void);

/* The entry that is being sent, or else the last one that the stream has passed. */
extern uint64 entries_last(void);
/*
 * In a walsender: the last entry that a consumer can be counted as having once it has received
 * `entry`. The result is higher than `entry` if the entries that follow contained nothing to send.
 */
extern uint64 entries_had(uint64 entry);
/*
 * The LSN up to which a consumer with this entry has everything, or 0 if that is not known. The WAL
 * has been decoded up to `reached`.
 */
extern XLogRecPtr entries_lsn(uint64 entry, XLogRecPtr reached);
/* Record that the entry that is being sent is not empty. */
extern void entries_note_change(void);
/* The last such entry. */
extern uint64 entries_sent(void);

#endif
