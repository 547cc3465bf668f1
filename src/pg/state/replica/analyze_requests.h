/*
 * analyze_requests.h: the queue of tables that a node must analyze because a client has run ANALYZE
 * on another node. scale/remote/analyze.c writes and executes the requests, and
 * scale/remote/statistics_worker.c works through the queue.
 *
 * A request is a file in pg_stat_tmp, named after its target node, its database and its table. When
 * the client's transaction commits, its backend writes one for each other data node. A worker sends
 * it with CALL_ANALYZE, and the target stores it in the same way. The log is not involved, so
 * ANALYZE works in a read-only transaction, cannot conflict, and never waits for another node.
 *
 * Invariants:
 * 1. A request is removed only when its target has stored it, has executed it or has left the
 *    cluster. So it outlasts lost messages and a target that is down or stalled. It may run twice.
 * 2. A newer request for a table replaces an older one, so repeated commands take no more space.
 * 3. A worker renames a request before it reads it, so it never removes a newer one unread.
 * 4. The files are not synced. A power failure or a full disk can lose a request, which only leaves
 *    the target with its earlier statistics.
 */
#ifndef NODEDB_ANALYZE_REQUESTS_H
#define NODEDB_ANALYZE_REQUESTS_H

#include "state/member/mailbox.h"

#include "lib/stringinfo.h"
#include "nodes/pg_list.h"

typedef struct AnalyzeRequest
{
	NdNodeId node;
	Oid database; /* a database ID */
	uint64 table; /* a key; requests are written, sent and listed in its order */
} AnalyzeRequest;

/* Queue a request for each other data node if the transaction commits. This copies `body`. */
extern void analyze_requests_add(uint64 table, const StringInfoData *body);

/* The queued AnalyzeRequests, for all nodes. */
extern List *analyze_requests_list(void);
/* Whether this node has a request for that table of the current database. */
extern bool analyze_requests_has(uint64 table);
/* Whether the request's target is another member that is not connected. */
extern bool analyze_requests_must_wait(const AnalyzeRequest *request);
/* Send the requests for other nodes. This gives up on a node at its first failure. */
extern void analyze_requests_send(void);
/* Return the newest body, or NULL if the request is gone. It stays queued until it is finished. */
extern StringInfo analyze_requests_take(const AnalyzeRequest *request);
extern void analyze_requests_finish(const AnalyzeRequest *request);

/* The handler of CALL_ANALYZE. A request has the database ID, the key and the body. */
extern CallStatus analyze_requests_serve(CallRequest *call, NdBuf *reply);

#endif
