/*
 * replaces.c: implements join_cluster(..., replaces => N), which removes node N once this node has
 * joined.
 *
 * The request is stored in a file in the log directory, because installing a node copy restarts the
 * server in between. The file is written before this node becomes a member, and removed when node N
 * has left. If node N is in service again by then, it stays a member. So does a node that is down
 * and has the last replica of a group.
 */
#include "worker.h"

#include <unistd.h>

#include "node/operate.h"
#include "state/replica/replica_status.h"
#include "state/replica/replicas.h"
#include "storage/fd.h"
#include "utils/timestamp.h"

#define POLL_MS 1000

static char path[MAXPGPATH + 16];
static NdNodeId wanted = 0;

void replaces_write(NdNodeId node)
{
	char temporary[MAXPGPATH + 20];
	FILE *file;

	snprintf(path, sizeof(path), "%s/replaces", rw.dir);
	snprintf(temporary, sizeof(temporary), "%s.tmp", path);
	wanted = node;
	if (node == 0)
	{
		/* Remove the file of an interrupted attempt. */
		if (unlink(path) != 0 && errno != ENOENT)
			ereport(ERROR,
					(errcode_for_file_access(), errmsg("could not remove file \"%s\": %m", path)));
		return;
	}
	file = AllocateFile(temporary, "w");
	if (file == NULL || fprintf(file, "%u\n", node) < 0 || FreeFile(file) != 0)
		ereport(ERROR,
				(errcode_for_file_access(), errmsg("could not write file \"%s\": %m", temporary)));
	(void) durable_rename(temporary, path, ERROR);
}

void replaces_read(void)
{
	FILE *file;

	snprintf(path, sizeof(path), "%s/replaces", rw.dir);
	file = AllocateFile(path, "r");
	if (file == NULL)
		return;
	if (fscanf(file, "%u", &wanted) != 1)
		wanted = 0;
	FreeFile(file);
}

/* Only this process writes the status, so it needs no lock. */
static NdGroupId find_group_at_risk(void)
{
	return replicas_are_partial() && !replica_status_is_connected(wanted)
			   ? replicas_find_sole_group(wanted)
			   : 0;
}

void replaces_turn(void)
{
	static TimestampTz polled_at = 0;
	static uint64_t again_tick = 0;
	TimestampTz now = GetCurrentTimestamp();
	NdGroupId group;

	if (wanted == 0 || !TimestampDifferenceExceeds(polled_at, now, POLL_MS))
		return;
	polled_at = now;
	if (!nodedb_has_joined())
		return;
	/* A request that has been sent may still take effect, so it is not withdrawn. */
	if (again_tick == 0 && node_member_is_in_service(rw.node, wanted))
		ereport(WARNING,
				(errmsg("nodedb: this node has not replaced node %u, which is running and healthy",
						wanted),
				 errhint("To remove that node, run SELECT nodedb.remove_node(%u).", wanted)));
	else if (again_tick == 0 && (group = find_group_at_risk()) != 0)
		ereport(WARNING,
				(errmsg("nodedb: this node has not replaced node %u, which has the last replica of "
						"group %u",
						wanted, group),
				 errhint("Start that node and remove it. If it is lost, restore a backup.")));
	else
	{
		NdStatus status = node_want_removal(rw.node, wanted, &again_tick);

		if (status != ND_OK && status != ND_NOTFOUND)
			return;
		ereport(LOG, (errmsg("nodedb: this node has replaced node %u", wanted)));
	}
	wanted = 0;
	(void) unlink(path);
}
