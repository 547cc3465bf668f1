/*
 * runner.h: chooses the runner of each piece of work that must run on one node at a time, such as
 * pg_cron's jobs or a subscription.
 *
 * On every node, the process that could do the work calls runner_poll() about once a second. The
 * choice is a row of nodedb.runner_terms in that process's database, and each change of the runner
 * starts a new term. The row changes only if the runner stops being ready or resigns.
 *
 * Invariants:
 * 1. A term has at most one runner, because a takeover updates the row of the term that it has read.
 * 2. A stalled or partitioned node may still believe that it is the runner. However, a transaction
 *    that has called runner_fence() commits before the next term begins, or not at all.
 * 3. Only a ready node takes over, so never a witness or a drained node.
 * 4. A row from another cluster's backup has no runner, because its node ID now means another node.
 */
#ifndef NODEDB_RUNNER_H
#define NODEDB_RUNNER_H

#include "compat.h"

#include "lib/stringinfo.h"

/* The caller sets `work`, and keeps the rest between calls. */
typedef struct Runner
{
	const char *work; /* its name, which users see */
	int64 term;		  /* the last term that this process has seen */
	uint64 polled_ms;
	uint64 doubted_ms; /* since when that term's runner has not been ready, or 0 */
} Runner;

/* Whether the current database is replicated and has the tables of release 0.7. */
extern bool runners_are_available(void);

/*
 * Return whether this node is the runner, as far as it knows. If the work needs a new runner and
 * `is_able` is true, take it over; a later call then returns true. Without `is_able`, resign.
 *
 * This needs a transaction with a snapshot. It writes, and can fail, only when the runner changes.
 */
extern bool runner_poll(Runner *runner, bool is_able);

/* Raise 40001 if the term has ended. Otherwise it lasts until the transaction ends. */
extern void runner_fence(const char *work, int64 term);
/* The same with a result instead of an error. Without `fences`, it only reads this node's row. */
extern bool runner_holds(const char *work, int64 term, bool fences);

/* Append a line for each piece of work in the current database. */
extern void runners_show_status(StringInfo out);

#endif
