/*
 * bundle.h: several requests of one service in one message, for any groups of one branch.
 *
 * After its header, a *bundle* has a limit for the reply's size. Each request follows with its group,
 * the index that it requires and its bytes. For each request that was served, the reply has the base,
 * the count of honored strikes, the watermark of group 1 and the handler's bytes.
 *
 * Invariants:
 * 1. Each request is served as if it had come alone, and in order. None changes anything.
 * 2. The branch stops at the size limit, or before a request that it cannot serve. The coordinator
 *    sends the rest again, so any status but an error concerns only the first request.
 * 3. An error or a cancel ends the whole bundle.
 * 4. Bundles are sent only if cluster_runs_0_7(), and after the queued changes of their groups.
 */
#ifndef NODEDB_REMOTE_BUNDLE_H
#define NODEDB_REMOTE_BUNDLE_H

#include "nodedb.h"

#include "libpq/pqformat.h"

/* A bundle or its reply ends with the part that reaches this size, or work_mem if that is less. */
#define BUNDLE_KILOBYTES_MAX 1024

static inline void bundle_put_bytes(StringInfo out, const StringInfoData *part)
{
	pq_sendint32(out, part->len);
	appendBinaryStringInfo(out, part->data, part->len);
}

/* The result points into `in`. */
static inline StringInfo bundle_get_bytes(StringInfo in)
{
	StringInfo part = palloc0(sizeof(StringInfoData));

	part->len = (int) pq_getmsgint(in, 4);
	part->data = (char *) pq_getmsgbytes(in, part->len);
	return part;
}

#endif
