/*
 * copies.h: the raft worker's part in node copies. It starts them, forwards messages from the node
 * port to the receiver, and ensures that the log matches the new tables. All of these functions run
 * in the raft worker.
 */
#ifndef NODEDB_COPIES_H
#define NODEDB_COPIES_H

#include "operate/copy/copy.h"
#include "node/node.h"
#include "store/store.h"

/* Call this in every loop iteration once the node exists. Without a copy, it works only if is_due. */
extern void copies_turn(bool is_due);
/* Handle a request or an answer. Each function returns false if it does not belong to a copy. */
extern bool copies_request(uint64 request_id, const uint8 *data, size_t len);
extern bool copies_answer(uint64 request_id, bool ok, const uint8 *data, size_t len);
/* NodeCallbacks.copy_wanted */
extern void copies_wanted(void *ctx, NdGroupId group);
/*
 * If a copy was just installed, reset the log to match the new tables. Call this at startup, after
 * the ledger has been read and before the node runs.
 */
extern void copies_plant(Store *store);
/* Discard an incoming copy when a membership ends or begins, because it belongs to the old one. */
extern void copies_forget(void);

#endif
