/*
 * kick.c: aborts another session's transaction, whether it is active or idle (kick.h).
 *
 * A running statement is canceled. An idle session ignores a cancel, so it also gets an
 * invalidation message. That makes it check whether its transaction is doomed, and roll back
 * (session/session.c).
 */
#include "kick.h"

#include "shmem.h"

#include "storage/procsignal.h"
#include "storage/sinval.h"

void kick_wake_idle(const PGPROC *proc)
{
	SharedInvalidationMessage message = {0};

	message.rc.id = SHAREDINVALRELCACHE_ID;
	message.rc.dbId = proc->databaseId;
	message.rc.relId = 1; /* no such relation */
	SendSharedInvalidMessages(&message, 1);
	(void) SendProcSignal(proc->pid, PROCSIG_CATCHUP_INTERRUPT, pg_signal_id(proc));
}

/* A transaction that cannot be doomed thereby reports 40001 instead of a user's cancel request. */
static void note_unannounced_kick(NodedbSlot *slot, const PGPROC *proc)
{
	if (slot->kicked_pid != proc->pid || slot->kicked_lxid != pg_lxid(proc))
		slot->kicks = 0; /* the guard has not begun to time this transaction */
	slot->kicked_pid = proc->pid;
	slot->kicked_lxid = pg_lxid(proc);
	slot->told = true;
}

bool kick_out(PGPROC *proc, const char *detail, bool terminate)
{
	NodedbSlot *slot = &nodedb_slots[pg_backend(proc)];
	bool ours = slot->pid == proc->pid;
	bool committing;

	/* Signal under the lock, because session_enter_commit() relies on no signal coming later. */
	SpinLockAcquire(&slot->kick_lock);
	committing = ours && slot->committing;
	if (!committing)
	{
		if (ours && slot->lxid != 0 && slot->lxid == pg_lxid(proc))
		{
			slot->doomed_lxid = slot->lxid;
			slot->kicked_schema[0] = '\0';
			strlcpy(slot->kicked_table, detail, NAMEDATALEN);
		}
		else
			note_unannounced_kick(slot, proc);
		kill(proc->pid, terminate ? SIGTERM : SIGINT);
	}
	SpinLockRelease(&slot->kick_lock);
	/* A session that is slow to handle these wakeups would never get to the termination. */
	if (!committing && !terminate)
		kick_wake_idle(proc);
	return !committing;
}
