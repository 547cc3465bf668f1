/*
 * restarts.h: a limit on how often a background worker is started for the same job.
 *
 * A worker reports the errors that it can catch. It cannot report a FATAL error, so the process
 * that starts it counts the starts and reports the failure to the waiting client instead.
 */
#ifndef NODEDB_RESTARTS_H
#define NODEDB_RESTARTS_H

#include "nodedb.h"

#define RESTARTS_MAX 5

typedef struct Restarts
{
	uint32 job_hash;
	int starts;
} Restarts;

/* Count a start for the job, which any unique text identifies. A new job restarts the count. */
extern void restarts_count(Restarts *restarts, const char *job);

/* Return the message for the client if the job has used up its starts, or else NULL. */
extern char *restarts_exhausted(const Restarts *restarts, const char *job, const char *worker);

#endif
