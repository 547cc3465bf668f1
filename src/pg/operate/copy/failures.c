/*
 * failures.c: decides when a node stops trying to get a copy, and remembers why.
 *
 * A copy costs the sender as much as a base backup, so an error that repeats must not be retried
 * forever. The state is in shared memory: a restart, like nodedb.rebuild(), starts over.
 *
 * Invariants:
 * 1. The node stops when the same error has ended two attempts. Errors are the same if they differ
 *    only in numbers, such as the sender's ID.
 * 2. A stop resets `wanted` and `discard_own`, so a later automatic copy discards nothing.
 * 3. A refusal does not apply to a request that is newer than its attempt.
 */
#include "operate/copy/copy.h"

#include "common/hashfn.h"
#include "mb/pg_wchar.h"

#define REMEMBERED_MAX 8

/* In the raft worker: hashes of the errors since the last stop. */
static uint32 remembered[REMEMBERED_MAX];
static int n_remembered = 0;

static void store_text(char *to, int size, const char *text)
{
	if (text == NULL)
		text = "";
	strlcpy(to, text, pg_mbcliplen(text, (int) strlen(text), size - 1) + 1);
}

void copy_failure_describe(const ErrorData *edata)
{
	CopyError *error = &copy_shared->attempt_error;

	store_text(error->message, sizeof(error->message), edata->message);
	store_text(error->detail, sizeof(error->detail), edata->detail);
	store_text(error->hint, sizeof(error->hint), edata->hint);
	if (copy_shared->failure == COPY_FAILURE_NONE)
		copy_shared->failure = COPY_FAILURE_ERROR;
}

/* Errors that never repeat end the attempts too, once there is no room to remember them. */
static bool is_repeated(const char *why)
{
	uint32 hash = 0;

	for (const char *c = why; *c != '\0'; c++)
		if (!isdigit((unsigned char) *c))
			hash = hash_combine(hash, (unsigned char) *c);
	for (int i = 0; i < n_remembered; i++)
		if (remembered[i] == hash)
			return true;
	remembered[n_remembered++] = hash;
	return n_remembered == REMEMBERED_MAX;
}

bool copy_failure_count(CopyFailure failure, const char *why)
{
	CopyError error = {0};
	bool stops;

	if (failure == COPY_FAILURE_NONE)
		return false;
	stops = failure != COPY_FAILURE_ERROR || is_repeated(why);
	if (copy_shared->failure != COPY_FAILURE_NONE)
		error = copy_shared->attempt_error;
	else
		strlcpy(error.message, why, sizeof(error.message));
	if (error.hint[0] == '\0')
		strlcpy(error.hint, "Correct the cause, then call nodedb.rebuild().", sizeof(error.hint));
	SpinLockAcquire(&copy_shared->lock);
	copy_shared->failures += failure != COPY_FAILURE_REFUSED;
	if (failure == COPY_FAILURE_REFUSED && copy_shared->has_new_request)
		stops = false;
	if (stops)
	{
		copy_shared->stopped = failure;
		copy_shared->stop_error = error;
		copy_shared->stops++;
		copy_shared->discard_own = false;
		copy_shared->keeps_objects = false;
		pg_atomic_write_u32(&copy_shared->wanted, 0);
		n_remembered = 0;
	}
	SpinLockRelease(&copy_shared->lock);
	return stops;
}

CopyFailure copy_stopped(CopyError *error, uint64 *stops)
{
	CopyFailure stopped;

	SpinLockAcquire(&copy_shared->lock);
	stopped = copy_shared->stopped;
	if (error != NULL)
		*error = copy_shared->stop_error;
	if (stops != NULL)
		*stops = copy_shared->stops;
	SpinLockRelease(&copy_shared->lock);
	return stopped;
}

void copy_forget_refusal(void)
{
	SpinLockAcquire(&copy_shared->lock);
	if (copy_shared->stopped == COPY_FAILURE_REFUSED)
		copy_shared->stopped = COPY_FAILURE_NONE;
	SpinLockRelease(&copy_shared->lock);
}

void copy_request(bool discard_own, bool keeps_objects)
{
	SpinLockAcquire(&copy_shared->lock);
	copy_shared->stopped = COPY_FAILURE_NONE;
	copy_shared->discard_own = discard_own;
	copy_shared->keeps_objects = keeps_objects;
	copy_shared->has_new_request = true;
	pg_write_barrier();
	pg_atomic_write_u32(&copy_shared->wanted, 1);
	SpinLockRelease(&copy_shared->lock);
}
