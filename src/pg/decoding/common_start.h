/*
 * common_start.h: lets a new cluster-wide slot start at an entry from which all nodes can serve it.
 *
 * Each node creates its slot at another time, so the start is that of the last one.
 *
 * Invariant: this skips nothing, because the slot's creator is still waiting, and has no snapshot yet.
 */
#ifndef NODEDB_DECODING_COMMON_START_H
#define NODEDB_DECODING_COMMON_START_H

#include "nodedb.h"

/* Raise an error if no node may have slots, because none keeps all data. */
extern void common_start_check_nodes(void);
/*
 * Wait for the connected nodes, at most for nodedb.commit_timeout, and advance the slot. Returns the
 * entry after which it starts. `commit` starts a new transaction. It can be NULL outside a
 * transaction, and at READ COMMITTED.
 */
extern uint64 common_start_await(const char *name, int64 made, void (*commit)(void));
/* Advance the slot at least to this entry, without waiting. Returns its start. */
extern uint64 common_start_set(const char *name, int64 made, uint64 entry);

#endif
