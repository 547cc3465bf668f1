/*
 * commit_action.c: the single action that the current transaction runs at the turnstile
 * (commit_action.h).
 */
#include "commit_action.h"

static struct
{
	void (*what)(void *arg);
	void *arg;
	bool awaited;
} action;

void commit_action_set(void (*what)(void *arg), void *arg, bool awaited)
{
	action.what = what;
	action.arg = arg;
	action.awaited = awaited;
}

bool commit_action_is_set(void)
{
	return action.what != NULL;
}

bool commit_action_run(void)
{
	if (action.what == NULL)
		return false;
	action.what(action.arg);
	return action.awaited;
}

void commit_action_forget(void)
{
	action.what = NULL;
}
