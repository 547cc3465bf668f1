/*
 * replaces.c: join_cluster(..., replaces => N): node N goes when this one votes.
 *
 * The wish stands in a file beside the log, for a copy of another node's tables begins this server
 * anew in between. It is written before this node is a member, and removed when N has left.
 */
#include "worker.h"

#include <unistd.h>

#include "node/operate.h"
#include "storage/fd.h"
#include "utils/timestamp.h"

#define LOOK_MS 1000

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
		/* of an attempt that was cut off */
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

void replaces_turn(void)
{
	static TimestampTz looked_at = 0;
	static uint64_t again_tick = 0;
	TimestampTz now = GetCurrentTimestamp();
	NdStatus status;

	if (wanted == 0 || !TimestampDifferenceExceeds(looked_at, now, LOOK_MS))
		return;
	looked_at = now;
	if (!nodedb_has_joined())
		return;
	status = node_want_removal(rw.node, wanted, &again_tick);
	if (status != ND_OK && status != ND_NOTFOUND)
		return;
	ereport(LOG, (errmsg("nodedb: this node has replaced node %u", wanted)));
	wanted = 0;
	(void) unlink(path);
}
