/*
 * common_start.h: lets a new cluster-wide slot start at an entry from which all nodes can serve it.
 *
 * Each node creates its slot at another time, so the start is that of the last one.
 *
 * Invariant: this skips nothing, because the slot has no snapshot, and its creator is still waiting.
 */
#ifndef NODEDB_DECODING_COMMON_START_H
#define NODEDB_DECODING_COMMON_START_H

#include "nodedb.h"

/* Raise an error if no node may have slots, because none keeps all data. */
extern void common_start_check_nodes(void);
/*
 * Wait for the connected nodes, at most for nodedb.commit_timeout, and advance the slot. Returns the
 * entry after which it starts. In a transaction, `commit` must start a new one. Otherwise it is NULL.
 */
extern uint64 common_start_await(const char *name, int64 made, void (*commit)(void));

#endif
