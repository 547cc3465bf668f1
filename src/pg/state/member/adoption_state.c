/*
 * adoption_state.c: the shared state of an adoption or a departure (adoption_state.h).
 */
#include "adoption_state.h"

#include <unistd.h>

#include "access/xact.h"
#include "miscadmin.h"

AdoptionShared *adoption_shared = NULL;

static bool file_exists(const char *path)
{
	return access(path, F_OK) == 0;
}

Size adoption_shmem_size(void)
{
	return MAXALIGN(offsetof(AdoptionShared, local_listeners) + sizeof(int) * MaxBackends);
}

void adoption_shmem_init(void *at, bool found)
{
	AdoptionPhase phase = ADOPTION_NONE;

	adoption_shared = at;
	if (found)
		return;
	if (file_exists(LEAVING_FILE))
		phase = ADOPTION_LEAVING;
	else if (file_exists(ADOPTING_FILE))
		phase = ADOPTION_ADOPTING;
	memset(at, 0, adoption_shmem_size());
	pg_atomic_init_u32(&adoption_shared->phase, phase);
	pg_atomic_init_u32(&adoption_shared->commits_locally, phase != ADOPTION_NONE);
	pg_atomic_init_u32(&adoption_shared->settings_changes, 0);
	pg_atomic_init_u32(&adoption_shared->has_left, 0);
	pg_atomic_init_u32(&adoption_shared->is_abandoned, 0);
	pg_atomic_init_u32(&adoption_shared->request, ADOPTION_REQUEST_NONE);
}

AdoptionPhase adoption_phase(void)
{
	return (AdoptionPhase) pg_atomic_read_u32(&adoption_shared->phase);
}

const char *adoption_status(void)
{
	switch (adoption_phase())
	{
		case ADOPTION_ADOPTING:
			return "the adoption of this server has not finished\n"
				   "  for clients: Clients can read and write, but no other server can join.\n"
				   "  what to do: Unless the call is still running, call "
				   "nodedb.init_cluster(scope => 'server') again to finish the adoption, or "
				   "nodedb.leave_cluster() to undo it.";
		case ADOPTION_LEAVING:
			return "this server has not finished leaving its cluster\n"
				   "  what to do: Unless the call is still running, call nodedb.leave_cluster() "
				   "again.";
		case ADOPTION_NONE:
			break;
	}
	if (adoption_is_abandoned() && adoption_member_state() != MEMBER_RUNNING)
		return "this server has abandoned its cluster\n  what to do: " ABANDONED_HINT;
	if (adoption_is_abandoned())
		return "this node has abandoned its cluster, and still has its log\n"
			   "  for clients: Strong reads and writes fail.\n"
			   "  what to do: Unless the call is still running, call nodedb.abandon_cluster() "
			   "again, with force => true to give up entries that it cannot apply.";
	return NULL;
}

void adoption_refuse_unfinished(void)
{
	if (adoption_phase() == ADOPTION_ADOPTING)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("the adoption of this server has not finished"),
						errhint("Call nodedb.init_cluster(scope => 'server') to finish it, or "
								"nodedb.leave_cluster() to undo it.")));
	if (adoption_phase() == ADOPTION_LEAVING)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("this server has not finished leaving its cluster"),
						errhint("Call nodedb.leave_cluster() again.")));
}

bool adoption_has_left(void)
{
	return pg_atomic_read_u32(&adoption_shared->has_left) != 0;
}

bool adoption_is_abandoned(void)
{
	return pg_atomic_read_u32(&adoption_shared->is_abandoned) != 0;
}

bool adoption_commits_locally(void)
{
	MemberState state;

	if (likely(pg_atomic_read_u32(&adoption_shared->commits_locally) == 0))
		return false;
	state = adoption_member_state();
	if ((state != MEMBER_RUNNING && state != MEMBER_NONE) || nodedb_shared->n_members > 1)
		return false;
	/* A later transaction that is in the log may depend on this one. */
	ForceSyncCommit();
	return true;
}

AdoptionRequest adoption_request(void)
{
	return (AdoptionRequest) pg_atomic_read_u32(&adoption_shared->request);
}

void adoption_answer(NdStatus status)
{
	adoption_shared->answer = status;
	pg_write_barrier();
	pg_atomic_write_u32(&adoption_shared->request, ADOPTION_REQUEST_NONE);
}
