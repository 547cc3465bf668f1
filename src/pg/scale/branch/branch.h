/*
 * branch.h: the interface between a branch's process (worker.c) and its request handler (serve.c).
 */
#ifndef NODEDB_BRANCH_H
#define NODEDB_BRANCH_H

#include "nodedb.h"

#include "lib/stringinfo.h"

/* ---- serve.c ---- */

/*
 * Serve one message of the link. The first one starts a transaction. Errors, including those of
 * link_cancel(), are caught and sent to the coordinator.
 */
extern void branch_serve(StringInfo message);
/* Roll back, because the link was closed or lost. The process can then serve another link. */
extern void branch_end(void);
/*
 * Call this when the latch is set between two messages. If the guard wants the transaction to give
 * way, it is rolled back, and the next request gets 40001.
 */
extern void branch_check_idle(void);

/* ---- worker.c ---- */

/* Send a message to the coordinator. A lost link discards it. See also link_send_last(). */
extern void branch_send(const char *data, Size len, bool may_be_last);
/* Call this before a request locks a table (apply/visit_branches.c). */
extern void branch_publish_coordinator_watermark(uint64 index);

#endif
