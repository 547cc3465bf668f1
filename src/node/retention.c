/*
 * retention.c: how much log a node keeps, given the space on its disk (retention.h).
 */
#include "retention.h"

#include <inttypes.h>

#include "node_internal.h"

#define SPACE_PARTS 4

/* Report the limit when it first takes effect, and again whenever it has halved. */
static void report_limit(Node *n, uint64_t limit)
{
	if (store_horizon(n->store, limit).segment == 0 ||
		(n->reported_keep_bytes != 0 && limit >= n->reported_keep_bytes / 2))
		return;
	n->reported_keep_bytes = limit;
	node__log(n, 1,
			  "keeping only %" PRIu64 " MB of the replicated log, less than nodedb.log_keep, "
			  "because of the free space on its disk",
			  limit >> 20);
}

uint64_t node__limit_retention(Node *n, uint64_t keep_bytes)
{
	/* The limit is never 0, which would turn off the early checkpoints that truncation needs. */
	uint64_t space = store_space(n->store);
	uint64_t limit = space == UINT64_MAX ? space : space / SPACE_PARTS + 1;

	n->hold_bytes_max = limit;
	if (keep_bytes <= limit)
		return keep_bytes;
	report_limit(n, limit);
	return limit;
}
