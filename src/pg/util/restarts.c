/*
 * restarts.c: counts the starts of a background worker for one job (restarts.h).
 */
#include "restarts.h"

#include "common/hashfn.h"

static uint32 hash_job(const char *job)
{
	return hash_bytes((const unsigned char *) job, (int) strlen(job));
}

void restarts_count(Restarts *restarts, const char *job)
{
	if (restarts->job_hash != hash_job(job))
		*restarts = (Restarts){.job_hash = hash_job(job)};
	restarts->starts++;
}

char *restarts_exhausted(const Restarts *restarts, const char *job, const char *worker)
{
	if (restarts->job_hash != hash_job(job) || restarts->starts < RESTARTS_MAX)
		return NULL;
	return psprintf("background worker \"%s\" exited %d times before it finished", worker,
					restarts->starts);
}
