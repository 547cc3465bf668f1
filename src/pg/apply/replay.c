/*
 * replay.c: settings of the processes that replay entries, and how they read one (replay.h).
 */
#include "replay.h"

#include "util/permission_hook.h"
#include "util/rights.h"
#include "apply.h"
#include "state/replica/move_state.h"
#include "shmem.h"
#include "store/store_window.h"

#include "executor/executor.h"
#include "miscadmin.h"

static char log_dir[MAXPGPATH];
static StoreReader reader = {.dir = log_dir};	/* process life */
static StoreWindow window;

void
replay_init(void)
{
	move_state_restore();
	apply_active = true;
	/*
	 * Other modules checked and audited table access on the origin. Here a refusal would stop the node, and pgaudit would crash: a replayed command is a
	 * subcommand, so its hook finds no current statement when PostgreSQL validates a foreign key.
	 */
	(void) permission_hook_replace(NULL);
	if (nodedb_directory[0] != '\0')
		strlcpy(log_dir, nodedb_directory, sizeof(log_dir));
	else
		snprintf(log_dir, sizeof(log_dir), "%s/nodedb", DataDir);
	if (vfs_posix_create(&reader.vfs) != ND_OK)
		ereport(ERROR, (errcode(ERRCODE_OUT_OF_MEMORY), errmsg("out of memory")));
}

int
replay_sqlstate(NdStatus status)
{
	if (status == ND_DAMAGED || status == ND_INVALID || status == ND_VERSION || status == ND_COMPACTED)
		return ERRCODE_DATA_CORRUPTED;
	return status == ND_NOMEM ? ERRCODE_OUT_OF_MEMORY : ERRCODE_IO_ERROR;
}

void
replay_read(StorePosition at, NdGroupId group, uint64 index, uint64 term, NdBuf *payload, EntryHeader *header)
{
	/* The entries of later tickets probably follow this one in the file. */
	uint64		turn = pg_atomic_read_u64(&nodedb_shared->turn);
	uint64		open_tickets = pg_atomic_read_u64(&nodedb_shared->tickets_end) - turn;
	NdStatus	status;

	nd_buf_init(payload);
	status = store_window_read(&reader, &window, open_tickets > 1 ? Min(open_tickets, TICKETS) * at.len : 0, at, group, index, term, payload);
	if (status == ND_OK)
		status = entry_decode(payload->data, payload->len, header);
	if (status != ND_OK)
	{
		nd_buf_free(payload);
		ereport(ERROR,
				(errcode(replay_sqlstate(status)),
				 errmsg("could not read entry " UINT64_FORMAT " of group %u from the log: %s", index, group, nd_status_text(status))));
	}
}
