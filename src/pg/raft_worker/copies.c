/*
 * copies.c: dispatches node copy messages from the node port, and resets the log to the copy
 * checkpoints (called seeds in the code) after a copy has been installed.
 */
#include "raft_worker/copies_internal.h"

#include <dirent.h>
#include <sys/stat.h>
#include <unistd.h>

#include "miscadmin.h"
#include "postmaster/interrupt.h"
#include "shmem.h"
#include "util/latch_sleep.h"
#include "storage/fd.h"
#include "storage/ipc.h"

void copies_turn(bool is_due)
{
	if (!is_due && !pg_atomic_read_u32(&copy_shared->wanted) &&
		pg_atomic_read_u32(&copy_shared->seed_state) == COPY_SEED_NONE)
		return;
	copy_queue_turn();
	copy_out_turn();
	copy_in_turn();
	copy_archive_turn();
}

void copy_answer(uint64 request_id, const WireCopyMessage *m, WireCopyVerdict verdict,
				 const char *text)
{
	WireCopyMessage answer = {
		.kind = WIRE_COPY_ANSWER, .node = nodedb_shared->self, .verdict = verdict};
	NdBuf bytes;

	memcpy(answer.key, m->key, sizeof(answer.key));
	strlcpy(answer.text, text, sizeof(answer.text));
	nd_buf_init(&bytes);
	wire_copy_put(&bytes, &answer);
	if (!bytes.failed)
		(void) rw.transport->ops->answer(rw.transport, request_id, bytes.data, bytes.len);
	nd_buf_free(&bytes);
}

bool copies_request(uint64 request_id, const uint8 *data, size_t len)
{
	WireCopyMessage m;
	NdReader pieces;
	NdStatus status;

	if (!wire_copy_is_one(data, len))
		return false;
	status = wire_copy_get(data, len, &m, &pieces);
	if (status != ND_OK || rw.node == NULL)
		copy_answer(request_id, &m, WIRE_COPY_OVER,
					status == ND_VERSION ? "its version of nodedb uses a different copy protocol"
					: status != ND_OK	 ? "it could not decode the message"
										 : "it is not currently participating in the cluster");
	else if (m.kind == WIRE_COPY_TURN)
		copy_queue_asked(request_id, &m);
	else if (m.kind == WIRE_COPY_ASK)
		copy_out_asked(request_id, &m);
	else
		copy_in_message(request_id, &m, data, len);
	return true;
}

/* ---- copy checkpoints in files ---- */

char *copy_seed_read(const char *directory, NdGroupId group, size_t *len)
{
	char path[MAXPGPATH];
	FILE *file;
	char *data;
	struct stat st;

	snprintf(path, sizeof(path), "%s%s%s%u", directory, directory[0] ? "/" : "", COPY_SEED_FILE,
			 group);
	file = AllocateFile(path, "r");
	if (file == NULL && errno == ENOENT)
		return NULL;
	if (file == NULL || fstat(fileno(file), &st) != 0)
		ereport(ERROR, (errcode_for_file_access(), errmsg("could not open file \"%s\": %m", path)));
	*len = (size_t) st.st_size;
	data = palloc_extended(*len + 1, MCXT_ALLOC_HUGE);
	if (fread(data, 1, *len, file) != *len)
		ereport(ERROR, (errcode_for_file_access(), errmsg("could not read file \"%s\": %m", path)));
	FreeFile(file);
	return data;
}

/* Wait for the disk, or for memory to become available. */
static void wait_a_moment(void)
{
	latch_sleep(1, PG_WAIT_EXTENSION);
	if (ShutdownRequestPending)
		proc_exit(1);
}

static void install_checkpoint(Store *store, NdGroupId group, const char *seed, size_t len)
{
	NdStatus status;

	while ((status = node_plant(store, seed, len, nodedb_watermark(group))) == ND_BUSY ||
		   status == ND_NOMEM)
		wait_a_moment();
	while (status == ND_OK && (status = node_planted(store)) == ND_BUSY)
	{
		wait_a_moment();
		status = ND_OK;
	}
	if (status != ND_OK)
		ereport(ERROR,
				(errcode(nodedb_sqlstate(status)),
				 errmsg("could not resume the log of group %u from the copied tables: %s", group,
						nd_status_text(status)),
				 errhint("Remove this node by calling nodedb.remove_node() on another node, and "
						 "join as a new node from a new data directory.")));
}

void copies_plant(Store *store)
{
	DIR *dir = AllocateDir("global");
	struct dirent *entry;
	const char *prefix = strchr(COPY_SEED_FILE, '/') + 1;
	List *groups = NIL;
	ListCell *cell;

	while ((entry = ReadDir(dir, "global")) != NULL)
		if (strncmp(entry->d_name, prefix, strlen(prefix)) == 0)
			groups = lappend_int(groups, atoi(entry->d_name + strlen(prefix)));
	FreeDir(dir);
	if (groups == NIL)
		return;
	list_sort(groups, list_int_cmp);
	foreach (cell, groups)
	{
		size_t len = 0;
		char *seed = copy_seed_read("", (NdGroupId) lfirst_int(cell), &len);

		install_checkpoint(store, (NdGroupId) lfirst_int(cell), seed, len);
		pfree(seed);
	}
	/* Remove the files only now that all checkpoints are durable in the log. */
	foreach (cell, groups)
	{
		char path[MAXPGPATH];

		snprintf(path, sizeof(path), "%s%d", COPY_SEED_FILE, lfirst_int(cell));
		if (unlink(path) != 0)
			ereport(ERROR,
					(errcode_for_file_access(), errmsg("could not remove file \"%s\": %m", path)));
	}
	ereport(LOG, (errmsg("nodedb is resuming from copied tables in %d data groups",
						 list_length(groups))));
}
