/*
 * entries.h: tracks which log entries a walsender decodes, and translates LSNs into log positions
 * (util/position.h). A walsender has one stream at a time.
 */
#ifndef NODEDB_DECODING_ENTRIES_H
#define NODEDB_DECODING_ENTRIES_H

#include "nodedb.h"

#include "access/xlogdefs.h"
#include "fmgr.h"

/*
 * Start a stream after entry `done`. Earlier and node-local transactions are skipped. `merges` is
 * true if the slot uses barriers.
 */
extern void entries_begin(uint64 done, bool merges);
extern void entries_end(void);
/* Call an SQL function that reads a slot, whose plugin then sees node positions instead of LSNs. */
extern Datum entries_read_with_node_positions(PGFunction read, FunctionCallInfo fcinfo);
/* Ask for a barrier if transactions are waiting for one. Call this regularly. */
extern void entries_request_barrier(void);

/* The log position that replaces this LSN in a data message. */
extern XLogRecPtr entries_position(XLogRecPtr lsn);
/* The log position of the start of the commit that is being sent. */
extern XLogRecPtr entries_commit(void);
/* The log position up to which everything has been sent, for a keepalive message. */
extern XLogRecPtr entries_progress(void);

/*
 * The last entry that a consumer can be counted as having once it has received `entry`. The result
 * is higher than `entry` if the entries that follow contained nothing to send.
 */
extern uint64 entries_had(uint64 entry);
/* The LSN up to which a consumer with this entry has everything, or 0 if that is not known. */
extern XLogRecPtr entries_lsn(uint64 entry);
/* The last entry from which changes were sent to the consumer. */
extern uint64 entries_sent(void);

#endif
