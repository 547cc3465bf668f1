/*
 * diagnose.c: diagnoses why a node has stopped applying the log (diagnose.h).
 *
 * Invariant: a check reads only shared memory, and reports what is known rather than what is
 * likely, because an administrator will follow its advice during an incident.
 */
#include "diagnose.h"

#include "placement.h"
#include "state/replica/replica_status.h"
#include "state/member/damage.h"
#include "state/member/health.h"
#include "state/applier/applier_blocker.h"
#include "state/commit/voided.h"
#include "views.h"

/* Returns true, with all fields of *t set, if the problem is present. */
typedef bool (*DiagnosisCheck)(Diagnosis *t);

static MemberState member_state(void)
{
	return (MemberState) pg_atomic_read_u32(&nodedb_shared->member_state);
}

/* The usual remedies need another node that has the rows, which a survivor lacks. */
static void advise_survivor(Diagnosis *t)
{
	for (NdGroupId group = PLACEMENT_DEFAULT; group <= placement_groups(); group++)
		if (voided_schema_change_fails() && replica_status_is_sole_survivor(group))
			t->remedy = "This node has the only rows of a recovered data group. If the schema "
						"change fails because commits were lost, remove the offending rows with "
						"nodedb.discard_row() (docs/recovery.md, \"Recover a lost data group\").";
}

static bool diagnose_discarded(Diagnosis *t)
{
	Diagnosis copy;

	if (!damage_tables_are_discarded())
		return false;
	t->state = "HAS DISCARDED ITS TABLES to make room on its disk for a copy of another node";
	t->clients = "Replicated tables cannot be used on this server. The other nodes continue.";
	t->remedy =
		diagnose_copy_stopped(&copy)
			? copy.remedy
			: diagnose_add_room_obstacle("The node returns by itself. See nodedb.copies for "
										 "the progress.");
	return true;
}

static bool diagnose_quarantined(Diagnosis *t)
{
	if (member_state() != MEMBER_QUARANTINED || damage_tables_are_discarded())
		return false;
	t->state = psprintf("QUARANTINED (%s)", member_state_reason());
	t->clients =
		"Writes and strong reads fail on this node. Local reads return stale data. The other nodes "
		"continue.";
	t->remedy = "Direct clients to the other nodes. To replace this node's tables with a copy from "
				"another node, run on this node: SELECT nodedb.rebuild()";
	advise_survivor(t);
	return true;
}

static bool diagnose_cannot_apply(Diagnosis *t)
{
	Diagnosis copy;

	if (member_state() != MEMBER_RUNNING || voided_shared->stands_at[0] == '\0')
		return false;
	t->state = psprintf("APPLIES NOTHING (%s)",
						may_see_reasons() ? voided_shared->stands_at : REASON_IS_HIDDEN);
	t->clients = "Strong reads and writes on this node wait or fail, and new sessions are refused. "
				 "The node still votes, so the nodes that have applied the entry continue. No "
				 "commit is lost.";
	t->remedy = may_see_reasons() ? voided_shared->remedy : "Ask an administrator.";
	if (stuck_now() && voided_shared->stuck.entry.lacks_space && may_see_reasons())
		t->remedy = diagnose_add_room_obstacle(t->remedy);
	else if (stuck_needs_copy() && may_see_reasons())
		t->remedy = psprintf(
			"The schema change runs code that fails on this node, so the node needs a copy of "
			"another node. %s",
			diagnose_copy_stopped(&copy)
				? copy.remedy
				: "It requests one by itself. If nodedb.copies shows no progress, run SELECT "
				  "nodedb.rebuild() on this node.");
	else if (stuck_now() && may_see_reasons())
		t->remedy = psprintf(
			"%s The node retries every second. Alternatively, run SELECT nodedb.rebuild() on this "
			"node to copy the tables of a node that has applied the entry. %s",
			t->remedy,
			stuck_entry_stands()
				? "At least half of the nodes have applied it."
				: "If no node can be repaired, SELECT * FROM nodedb.preview_discard() lists what "
				  "discarding the entry would lose.");
	advise_survivor(t);
	return true;
}

/* The applier waits for a lock whose holder neither it nor the guard can abort. */
static bool diagnose_blocked_applier(Diagnosis *t)
{
	char *blocker;
	int pid;

	if (!applier_is_blocked(&pid))
		return false;
	if (pid == 0)
	{
		blocker = "a prepared transaction";
		t->remedy = "Run COMMIT PREPARED or ROLLBACK PREPARED in the transaction's database. "
					"To find it, run: SELECT gid, database, prepared FROM "
					"pg_catalog.pg_prepared_xacts.";
	}
	else
	{
		blocker = psprintf("process %d, which waits for a synchronous standby,", pid);
		t->remedy = "Restart the standby, or remove it from synchronous_standby_names.";
	}
	t->state = psprintf("APPLIES NOTHING (%s holds a lock that it needs)", blocker);
	t->clients = "Strong reads and writes on this node wait or fail. The other nodes continue.";
	return true;
}

static bool diagnose_stalled_process(Diagnosis *t)
{
	uint32 pid = pg_atomic_read_u32(&nodedb_health->stalled_pid);

	if (pid == 0)
		return false;
	t->state = psprintf("APPLIES NOTHING (it waits for process %u, which is not responding)", pid);
	t->clients = "Strong reads and writes on this node wait or fail. The other nodes continue.";
	t->remedy =
		"Check whether the process is stopped or waits for a disk. If it does not continue, "
		"end it with SIGKILL, which restarts this server but loses no committed data.";
	return true;
}

static bool diagnose_failed(Diagnosis *t)
{
	if (member_state() != MEMBER_FAILED)
		return false;
	t->state = psprintf("FAILED (%s)", member_state_reason());
	t->clients =
		"Writes and strong reads fail on this node. Local reads return stale data. The other nodes "
		"continue.";
	t->remedy = psprintf(
		"Fix the reported problem and restart this server. If log entries were lost, because of "
		"damage or because the disk was reverted to an earlier state, run SELECT "
		"nodedb.remove_node(%u) on another node, and join as a new node from a new data "
		"directory.",
		nodedb_shared->self);
	return true;
}

/* The most serious problem comes first. */
static const DiagnosisCheck checks[] = {diagnose_discarded,		  diagnose_quarantined,
										diagnose_failed,		  diagnose_cannot_apply,
										diagnose_blocked_applier, diagnose_stalled_process};

int diagnose_stopped(Diagnosis *out)
{
	int n = 0;

	for (int i = 0; i < (int) lengthof(checks) && n < STOP_DIAGNOSES_MAX; i++)
		n += checks[i](&out[n]);
	return n;
}
