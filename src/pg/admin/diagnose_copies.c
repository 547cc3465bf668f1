/*
 * diagnose_copies.c: diagnoses problems with node copies, for nodedb.status() and nodedb.metrics.
 */
#include "operate/backup/backup.h"
#include "operate/copy/copy.h"
#include "diagnose.h"

#include "catalog/pg_authid.h"
#include "miscadmin.h"
#include "state/applier/stuck.h"
#include "state/replica/replica_status.h"
#include "utils/acl.h"

#define NO_DONOR_REMEDY                                                                            \
	"No connected node can send the copy. Start a data node that is NOT CONNECTED below, and do "  \
	"not replace it, because it may have the only complete tables."

/* A healthy node whose rebuild() was refused has no problem, and the caller has got the error. */
bool diagnose_copy_has_stopped(void)
{
	CopyFailure stopped = copy_stopped(NULL, NULL);

	return stopped == COPY_FAILURE_REFUSED
			   ? copy_shared->log_needs_copy || stuck_or_quarantined_as_diverged()
			   : stopped != COPY_FAILURE_NONE;
}

bool diagnose_copy_stopped(Diagnosis *t)
{
	CopyError error;

	if (!diagnose_copy_has_stopped())
		return false;
	(void) copy_stopped(&error, NULL);
	if (copy_shared->log_needs_copy)
	{
		t->state = "NEEDS A COPY AND CANNOT GET ONE";
		t->clients = "This node is too far behind to catch up from the log. Writes and strong "
					 "reads fail here. The other nodes continue.";
	}
	else
	{
		t->state = "running, but its last copy has failed";
		t->clients = "The node continues with its previous tables.";
	}
	/* The error may name objects and files, so only pg_monitor sees it. */
	t->remedy = has_privs_of_role(GetUserId(), ROLE_PG_MONITOR)
					? psprintf("The error was: %s. %s%s%s", error.message, error.detail,
							   error.detail[0] != '\0' ? " " : "", error.hint)
					: "Members of pg_monitor can see the error here.";
	return true;
}

/* Whether a connected data node needs no copy itself. */
static bool has_donor(void)
{
	const NodedbShared *s = nodedb_shared;

	for (uint32 i = 0; i < s->n_members; i++)
		if (s->member_connected[i] && s->members[i].role == RAFT_VOTER && !s->members[i].witness &&
			!s->member_health[i].seen.said.needs_copy)
			return true;
	return false;
}

bool diagnose_copy_needed(Diagnosis *t)
{
	const NodeMember *self = replica_status_member(nodedb_shared->self);

	if (!copy_shared->log_needs_copy || diagnose_copy_has_stopped() || self == NULL ||
		self->role != RAFT_VOTER)
		return false;
	t->state = "WAITS FOR A NODE COPY";
	t->clients = "This node is too far behind to catch up from the log. Writes and strong reads "
				 "fail here, and it serves no rows to other nodes.";
	t->remedy = has_donor() ? "The copy starts by itself. See nodedb.copies for the progress."
							: NO_DONOR_REMEDY;
	return true;
}

bool diagnose_majority_needs_copy(Diagnosis *t)
{
	const NodedbShared *s = nodedb_shared;
	const NodeMember *waiting = NULL;
	uint32 voters = 0;
	uint32 connected = 0;
	uint32 working = 0;

	for (uint32 i = 0; i < s->n_members; i++)
	{
		if (s->members[i].role != RAFT_VOTER)
			continue;
		voters++;
		connected += s->member_connected[i];
		if (s->member_connected[i] && s->member_health[i].seen.said.needs_copy)
			waiting = &s->members[i];
		else
			working += s->member_connected[i];
	}
	if (waiting == NULL || connected <= voters / 2 || working > voters / 2)
		return false;
	t->state = psprintf("NO MAJORITY until node %u \"%s\" has received a node copy", waiting->node,
						waiting->name);
	t->clients = "Writes and strong reads fail on all nodes until then.";
	t->remedy = has_donor() ? "Start the nodes that are NOT CONNECTED below, or wait for the copy. "
							  "The status of that node shows whether it needs your help."
							: NO_DONOR_REMEDY;
	return true;
}

bool diagnose_backup_needed(Diagnosis *t)
{
	if (!copy_backup_is_needed())
		return false;
	t->state = "running, but it needs a new base backup";
	t->clients = "Clients are not affected. The node has received a copy of another node, and "
				 "its earlier base backups cannot be recovered beyond that point.";
	t->remedy = "Take a full base backup of this node (docs/backup.md, \"After a node has "
				"received a copy\").";
	return true;
}

bool diagnose_backup_failing(Diagnosis *t)
{
	BackupStatus status = backup_status();

	if (status.problem[0] == '\0')
		return false;
	t->state = "running, but scheduled backups fail";
	t->clients = "Clients are not affected, but a restore may not reach their recent commits.";
	t->remedy = pstrdup(status.problem);
	return true;
}
