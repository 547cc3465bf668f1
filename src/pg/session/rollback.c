/*
 * rollback.c: a SIGINT handler that runs before PostgreSQL's. See rollback.h.
 *
 * Invariants:
 * 1. A signal is dropped only if the session's last announced transaction was doomed.
 * 2. A signal is dropped only if the client's statement has not started or will end at once. The
 *    sender repeats the signal until the lock is free.
 * 3. The handler only reads memory and calls async-signal-safe functions.
 */
#include "rollback.h"

#include "shmem.h"

#include "miscadmin.h"
#include "parser/scansup.h"
#include "storage/ipc.h"
#include "storage/proc.h"
#include "tcop/tcopprot.h"
#include "utils/backend_status.h"

#include <signal.h>

static struct sigaction postgres_action;
static const NodedbSlot *slot = NULL;

/* Skip white space, comments and semicolons. */
static const char *skip_blanks(const char *p)
{
	for (int depth = 0; *p != '\0';)
	{
		if (p[0] == '/' && p[1] == '*')
		{
			depth++;
			p += 2;
		}
		else if (depth > 0 && p[0] == '*' && p[1] == '/')
		{
			depth--;
			p += 2;
		}
		else if (depth == 0 && p[0] == '-' && p[1] == '-')
			p += strcspn(p, "\r\n");
		else if (depth > 0 || *p == ';' || scanner_isspace(*p))
			p++;
		else
			break;
	}
	return p;
}

/* Does the text hold a ROLLBACK, and no other statement? */
static bool is_only_rollback(const char *text)
{
	static const char *const words[] = {"rollback", "abort", "work", "transaction",
										"and",		"no",	 "chain"};
	const char *p = skip_blanks(text);
	int n = 0;

	while (*p != '\0')
	{
		size_t known = n++ == 0 ? 2 : lengthof(words);
		size_t i = 0;

		while (i < known && pg_strncasecmp(p, words[i], strlen(words[i])) != 0)
			i++;
		if (i == known)
			return false;
		p = skip_blanks(p + strlen(words[i]));
	}
	return n > 0;
}

static bool may_be_rollback(void)
{
	const PgBackendStatus *status = MyBEEntry;

	if (debug_query_string != NULL)
		return is_only_rollback(debug_query_string);
	/* A message has arrived but is not parsed yet, or the last one was Parse or Bind. */
	if (status == NULL || MyProc == NULL || MyProc->waitLock != NULL)
		return false;
	if (status->st_state == STATE_RUNNING)
		return is_only_rollback(status->st_activity_raw);
	return status->st_state == STATE_IDLEINTRANSACTION ||
		   status->st_state == STATE_IDLEINTRANSACTION_ABORTED;
}

static void on_cancel(int number)
{
	if (slot->doomed_lxid == 0 || proc_exit_inprogress || !may_be_rollback())
		postgres_action.sa_handler(number);
}

void rollback_shield(void)
{
	struct sigaction action;

	if (slot != NULL || MyBackendType != B_BACKEND)
		return;
	slot = nodedb_my_slot();
	if (sigaction(SIGINT, NULL, &postgres_action) != 0 ||
		(postgres_action.sa_flags & SA_SIGINFO) != 0 || postgres_action.sa_handler == SIG_IGN ||
		postgres_action.sa_handler == SIG_DFL)
		return; /* another library has taken over the signal */
	action = postgres_action;
	action.sa_handler = on_cancel;
	(void) sigaction(SIGINT, &action, NULL);
}
