/*
 * shutdown_signal.c: the raft worker's handler of SIGTERM (shutdown_signal.h).
 */
#include "shutdown_signal.h"

#include "state/member/postmaster_status.h"

#include <signal.h>
#include <unistd.h>

#include "miscadmin.h"
#include "postmaster/interrupt.h"
#include "storage/proc.h"

static volatile sig_atomic_t ignored_pid = 0;

/* A session can have ended by the time its signal is delivered. */
static bool may_be_from_session(const siginfo_t *info)
{
	if (info->si_pid == 0 || info->si_pid == PostmasterPid || info->si_uid != getuid())
		return false;
	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
		if (ProcGlobal->allProcs[i].pid == info->si_pid)
			return true;
	return kill(info->si_pid, 0) != 0;
}

static void handle_sigterm(int number, siginfo_t *info, void *context)
{
	int saved_errno = errno;

	if (may_be_from_session(info))
		ignored_pid = info->si_pid;
	else
		ShutdownRequestPending = true;
	SetLatch(MyLatch);
	errno = saved_errno;
}

void shutdown_signal_install(void)
{
	struct sigaction action = {.sa_sigaction = handle_sigterm, .sa_flags = SA_SIGINFO | SA_RESTART};

	sigemptyset(&action.sa_mask);
	if (sigaction(SIGTERM, &action, NULL) != 0)
		elog(ERROR, "nodedb: could not install a signal handler: %m");
}

void shutdown_signal_check(void)
{
	int pid = ignored_pid;

	if (likely(pid == 0))
		return;
	ignored_pid = 0;
	/* The kernel merges pending signals, so this one may have hidden the postmaster's. */
	if (postmaster_status_read() == POSTMASTER_STOPPING)
		ShutdownRequestPending = true;
	else
		ereport(LOG, (errmsg("nodedb: ignoring the request of process %d to terminate the raft "
							 "worker",
							 pid)));
}
