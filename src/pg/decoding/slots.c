/*
 * slots.c: the rows of cluster-wide replication slots (slots.h).
 */
#include "slots.h"

#include "barrier.h"
#include "state/member/databases.h"
#include "state/worker/database_workers.h"
#include "internal.h"
#include "operate/settings/settings.h"
#include "state/commit/ledger.h"
#include "placement.h"
#include "session/read.h"
#include "shmem.h"
#include "state/commit/wal_mark.h"
#include "transaction_end.h"

#include <unistd.h>

#include "access/xact.h"
#include "access/xlog.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "replication/slot.h"
#include "storage/fd.h"
#include "storage/proc.h"
#include "storage/procarray.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/resowner.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

#define DROP_POLL_US 100000
#define DROP_POLLS 50 /* limits the wait for a slow node, or one with another wal_level */

bool slots_mine_is_transient(void)
{
	uint32 subscription;
	uint32 table;
	uint64 server;

	return MyReplicationSlot->data.persistency == RS_TEMPORARY ||
		   sscanf(NameStr(MyReplicationSlot->data.name), "pg_%u_sync_%u_" UINT64_FORMAT,
				  &subscription, &table, &server) == 3;
}

/* ---- the mark of a slot that has streamed ---- */

/* PostgreSQL ignores other files in a slot's directory, and removes them with the slot. */
static char *stream_mark_path(const char *name)
{
	return psprintf("pg_replslot/%s/nodedb_streamed", name);
}

bool slots_has_streamed(const char *name)
{
	return access(stream_mark_path(name), F_OK) == 0;
}

void slots_mark_as_streamed(const char *name)
{
	int file;

	if (slots_has_streamed(name))
		return;
	file = OpenTransientFile(stream_mark_path(name), O_WRONLY | O_CREAT | PG_BINARY);
	/* A full disk must not stop the consumer, whose progress frees WAL. */
	if (file < 0)
	{
		ereport(LOG, (errcode_for_file_access(),
					  errmsg("could not create file \"%s\": %m", stream_mark_path(name))));
		return;
	}
	CloseTransientFile(file);
	fsync_fname(psprintf("pg_replslot/%s", name), true);
}

/* ---- several data groups ---- */

void slots_await_earlier_commits(void)
{
	for (NdGroupId group = 1; group <= placement_groups(); group++)
		read_await_group(group);
}

bool slots_need_barriers(void)
{
	return placement_groups() > 1;
}

void slots_refuse_old_version(void)
{
	ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					errmsg("log positions with several data groups require version 0.6 of the "
						   "extension"),
					errhint("Run ALTER EXTENSION nodedb UPDATE.")));
}

void slots_refuse_added_groups(const char *name)
{
	ereport(
		ERROR,
		(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
		 errmsg("replication slot \"%s\" was created when the cluster had one data group", name),
		 errdetail("Its positions do not cover the data groups that were added since."),
		 errhint("Drop the slot, and resynchronize the consumer with a new one.")));
}

const char *slots_barriers_column(void)
{
	if (!barrier_is_installed())
		return "false";
	return "EXISTS (SELECT FROM nodedb.barrier_slots b WHERE b.name = s.name AND b.made = s.made)";
}

/* ---- transactions of a walsender ---- */

/*
 * Vacuum ignores the snapshot of a decoding walsender, whose slot protects only catalog rows. So
 * clear the flag while the walsender reads ordinary tables.
 */
static void hold_back_vacuum(bool keep)
{
	LWLockAcquire(ProcArrayLock, LW_EXCLUSIVE);
	if (keep)
		MyProc->statusFlags &= ~PROC_IN_LOGICAL_DECODING;
	else
		MyProc->statusFlags |= PROC_IN_LOGICAL_DECODING;
	ProcGlobal->statusFlags[MyProc->pgxactoff] = MyProc->statusFlags;
	LWLockRelease(ProcArrayLock);
}

bool slots_exist(void)
{
	return OidIsValid(nodedb_am_oid()) &&
		   OidIsValid(get_relname_relid("slot_nodes", nodedb_schema_oid()));
}

static void run_in_transaction(void (*what)(void *arg), void *arg, bool must)
{
	MemoryContext context = CurrentMemoryContext;
	ResourceOwner owner = CurrentResourceOwner;
	bool decodes = (MyProc->statusFlags & PROC_IN_LOGICAL_DECODING) != 0;
	bool begins = !IsTransactionState();

	if (decodes)
		hold_back_vacuum(true);
	if (begins)
	{
		/* The defaults of the consumer's role are not meant for nodedb's own rows. */
		StartTransactionCommand();
		XactReadOnly = RecoveryInProgress();
		XactIsoLevel = XACT_READ_COMMITTED;
	}
	PushActiveSnapshot(GetTransactionSnapshot());
	if (slots_exist())
		session_internal(what, arg);
	else if (must)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("log positions require version 0.5 of the extension"),
						errhint("Run ALTER EXTENSION nodedb UPDATE.")));
	PopActiveSnapshot();
	if (begins)
		CommitTransactionCommand();
	if (decodes)
		hold_back_vacuum(false);
	MemoryContextSwitchTo(context);
	CurrentResourceOwner = owner;
}

void slots_run(void (*what)(void *arg), void *arg)
{
	run_in_transaction(what, arg, true);
}

/* ---- rows ---- */

typedef struct Row
{
	const char *name;
	const char *plugin;
	uint64 done;
	int64 made;
	bool is_gone;
	bool remains;
	ClusterSlot *slot;
} Row;

static uint64 get_uint64_column(int column, bool *isnull)
{
	return (uint64) DatumGetInt64(internal_value(0, column, isnull));
}

static void select_slot(void *arg)
{
	const Row *row = arg;
	bool has_own_row;
	bool isnull;

	/* The local slot does not belong to the transaction's snapshot. */
	PushActiveSnapshot(GetLatestSnapshot());
	internal_read(psprintf("SELECT s.confirmed, CASE WHEN n.made = s.made THEN n.begins END, %s,"
						   " n.slot IS NOT NULL AND n.lost IS NULL, s.made FROM (SELECT)"
						   " AS one LEFT JOIN nodedb.slots s ON s.name = $1 AND s.cluster = $3"
						   " LEFT JOIN nodedb.slot_nodes n ON n.slot = $1 AND n.node = $2",
						   slots_barriers_column()),
				  ARGUMENTS(ARGUMENT_TEXT(row->name), ARGUMENT_INT8(nodedb_shared->self),
							ARGUMENT_INT8(nodedb_shared->cluster_id)),
				  0);
	PopActiveSnapshot();
	has_own_row = DatumGetBool(internal_value(0, 4, &isnull));
	row->slot->confirmed = get_uint64_column(1, &isnull);
	row->slot->known = !isnull;
	row->slot->is_dropped = !row->slot->known && has_own_row;
	if (!row->slot->known)
		return;
	row->slot->begins = get_uint64_column(2, &isnull);
	row->slot->is_here = !isnull;
	row->slot->uses_barriers = DatumGetBool(internal_value(0, 3, &isnull));
	row->slot->is_being_made = !row->slot->is_here && has_own_row;
	row->slot->made = get_uint64_column(5, &isnull);
}

void slots_find(const char *name, ClusterSlot *slot)
{
	Row row = {.name = name, .slot = slot};

	memset(slot, 0, sizeof(*slot));
	run_in_transaction(select_slot, &row, false);
}

void slots_find_for_consumer(const char *name, ClusterSlot *slot)
{
	slots_find(name, slot);
	if (slot->is_dropped)
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						errmsg("replication slot \"%s\" does not exist", name)));
}

static bool wakes_at_commit = false;

/* This node's slot sync worker must start if the transaction adds a slot. */
void slots_at_xact(XactEvent event)
{
	if (wakes_at_commit && event == XACT_EVENT_COMMIT)
		database_workers_wake(WORKER_LEASES, databases_current_id(), DATABASE_WORK_BUILDS);
	if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_ABORT)
		wakes_at_commit = false;
}

static void check_barriers(void *is_installed)
{
	*(bool *) is_installed = barrier_is_installed();
}

bool slots_lack_barriers(void)
{
	bool is_installed = false;

	if (!slots_need_barriers())
		return false;
	/* A transaction that only exports a snapshot must not take one. */
	if (IsTransactionState())
		return !slots_exist() || !barrier_is_installed();
	run_in_transaction(check_barriers, &is_installed, false);
	return !is_installed;
}

int64 slots_insert(const char *name, const char *plugin, uint64 confirmed)
{
	int64 made = GetCurrentTimestamp();
	const Argument *arguments =
		ARGUMENTS(ARGUMENT_TEXT(name), ARGUMENT_TEXT(plugin), ARGUMENT_INT8(confirmed),
				  ARGUMENT_INT8(nodedb_shared->cluster_id), ARGUMENT_INT8(made));

	settings_check_new_slot(name);
	wakes_at_commit = true;
	internal_run("INSERT INTO nodedb.slots (name, plugin, confirmed, cluster, made)"
				 " VALUES ($1, $2, $3, $4, $5)",
				 arguments);
	/* The row of a dropped slot has no effect, and stays until the next slot is created. */
	if (slots_need_barriers())
		internal_run("WITH dropped AS (DELETE FROM nodedb.barrier_slots b WHERE NOT EXISTS"
					 " (SELECT FROM nodedb.slots s WHERE s.name = b.name AND s.made = b.made))"
					 " INSERT INTO nodedb.barrier_slots VALUES ($1, $5)",
					 arguments);
	return made;
}

static void insert_slot_rows(void *arg)
{
	Row *row = arg;

	row->made = slots_insert(row->name, row->plugin, row->done);
	internal_run("INSERT INTO nodedb.slot_nodes (slot, node, made, begins) VALUES ($1, $2, $3, $4)",
				 ARGUMENTS(ARGUMENT_TEXT(row->name), ARGUMENT_INT8(nodedb_shared->self),
						   ARGUMENT_INT8(row->made), ARGUMENT_INT8(row->done)));
}

int64 slots_adopt(const char *name, const char *plugin, uint64 done)
{
	Row row = {.name = name, .plugin = plugin, .done = done};

	if (!wal_is_long_enough(barrier_watermark_sum()))
		ereport(ERROR, (errcode(ERRCODE_CANNOT_CONNECT_NOW),
						errmsg("the WAL position of this node is lower than the log position"),
						errhint("The node advances its WAL position automatically. Try again in "
								"a minute.")));
	run_in_transaction(insert_slot_rows, &row, true);
	return row.made;
}

static void delete_slot_rows(void *arg)
{
	const Row *row = arg;
	const Argument *arguments =
		ARGUMENTS(ARGUMENT_TEXT(row->name), ARGUMENT_INT8(nodedb_shared->self));

	internal_run("DELETE FROM nodedb.slots WHERE name = $1", arguments);
	if (!row->is_gone)
		return;
	/*
	 * Delete this node's row too, so that the name is free at once. But the slot sync worker may
	 * have recreated the slot since it was dropped, and then needs the row to drop it again. The
	 * worker clears `begins` before it creates a slot, which the row lock prevents from now on.
	 */
	internal_run("SELECT FROM nodedb.slot_nodes WHERE slot = $1 AND node = $2"
				 " AND begins IS NOT NULL FOR UPDATE",
				 arguments);
	if (SPI_processed > 0 && SearchNamedReplicationSlot(row->name, true) == NULL)
		internal_run("DELETE FROM nodedb.slot_nodes WHERE slot = $1 AND node = $2", arguments);
}

void slots_drop(const char *name, bool is_gone)
{
	Row row = {.name = name, .is_gone = is_gone};

	run_in_transaction(delete_slot_rows, &row, false);
}

/*
 * A slot that is still being created counts. Its creation may be waiting for the caller's client,
 * so the caller must limit how long it waits.
 */
static void find_remaining(void *arg)
{
	Row *row = arg;

	internal_run("SELECT FROM nodedb.slot_nodes JOIN nodedb.nodes ON node_id = node AND connected"
				 " WHERE slot = $1",
				 ARGUMENTS(ARGUMENT_TEXT(row->name)));
	row->remains = SPI_processed > 0;
}

void slots_await_drop(const char *name)
{
	Row row = {.name = name};

	for (int i = 0; i < DROP_POLLS; i++)
	{
		run_in_transaction(find_remaining, &row, false);
		if (!row.remains)
			return;
		CHECK_FOR_INTERRUPTS();
		pg_usleep(DROP_POLL_US);
	}
}

/* A slot that is still being dropped counts, because the slot sync worker would drop the new one. */
void slots_check_new_name(const char *name)
{
	ClusterSlot slot;

	slots_find(name, &slot);
	if (slot.known || slot.is_dropped)
		ereport(ERROR, (errcode(ERRCODE_DUPLICATE_OBJECT),
						errmsg("cluster-wide replication slot \"%s\" already exists", name),
						errhint("SELECT nodedb.drop_slot('%s') drops it on all nodes.", name)));
}

static void find_entry(void *arg)
{
	bool isnull;

	internal_read("SELECT max(index) FROM nodedb.ledger WHERE group_id = $1",
				  ARGUMENTS(ARGUMENT_INT4(PLACEMENT_DEFAULT)), 0);
	*(uint64 *) arg = get_uint64_column(1, &isnull);
}

uint64 slots_entry_of_snapshot(void)
{
	uint64 entry = 0;

	run_in_transaction(find_entry, &entry, true);
	return entry;
}
