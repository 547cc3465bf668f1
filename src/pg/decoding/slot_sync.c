/*
 * slot_sync.c: the background worker "nodedb slots". It creates, advances and drops this node's
 * replication slots to match the rows of the cluster-wide slots (slots.h).
 *
 * A confirmation on one node frees WAL on all nodes. The worker on that node writes the confirmed
 * entry into the slot's row, and the other workers advance their slots to an LSN before which no
 * later entry was committed.
 *
 * Invariants:
 * 1. `begins` is set after the local slot exists, and cleared before that slot is replaced. A node
 *    that has lost its slots to a node copy therefore promises no changes that it lacks.
 * 2. A slot retains at most nodedb.slot_keep of WAL. Beyond that the node drops the slot, and the
 *    consumer gets an error.
 * 3. A slot that a user has created on this node alone is never touched, whatever its name.
 * 4. A consumer can use a node once it has confirmed everything that the node lacks, so the
 *    position of an idle slot is published too.
 * 5. This node's WAL position stays above every log position (util/position.h).
 * 6. An error delays only the slot that caused it, and a conflict only until the next round.
 * 7. The home database's worker always runs. Another database has one while it has such slots.
 *    Slot names are unique in a server, so a worker never touches a slot of another database.
 * 8. With a replication factor, only the nodes that keep all data have slots.
 * 9. With several data groups, `begins` and the entry of each point in the map are at or above the
 *    number of a barrier that follows the LSN. So no consumer needs part of a batch (merge.h).
 */
#include "decoding.h"

#include "barrier.h"
#include "consumers.h"
#include "state/worker/background.h"
#include "state/replica/whole_node.h"
#include "state/member/databases.h"
#include "internal.h"
#include "operate/settings/settings.h"
#include "placement.h"
#include "lsn_map.h"
#include "shmem.h"
#include "util/monotonic.h"
#include "util/slot_wal.h"
#include "slots.h"
#include "state/commit/wal_mark.h"

#include <signal.h>

#include "access/xlog.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "replication/slot.h"
#include "replication/walsender.h"
#include "replication/walsender_private.h"
#include "storage/ipc.h"
#include "utils/builtins.h"
#include "utils/memutils.h"
#include "utils/pg_lsn.h"
#include "utils/timestamp.h"

#define ROUND_MS 1000
#define FAILED_MS 10000
#define THOROUGH_MS 60000 /* between the rounds that also do small amounts of work */
#define SETTLE_MS 10
#define ENTRIES_AHEAD 200000	 /* headroom for entries without a commit */
#define ENTRIES_UNMERGED 10000	 /* entries without a barrier, while no consumer asks for one */
#define ENTRIES_UNPUBLISHED 1000 /* entries with nothing for the consumer */

/* ---- mapping entries to LSNs ---- */

static LsnMap lsn_map;
static XLogRecPtr next_lsn = InvalidXLogRecPtr;
static uint64 next_tickets;	 /* tickets issued when the WAL ended at next_lsn */
static uint64 next_barriers; /* barriers that were visible soon after that */
static bool awaits_barrier;	 /* no later barrier has been seen yet */
static uint64 barriers;		 /* as of this round */
static uint64 merged_entry;	 /* the sum of the watermarks when that count last changed */

static void read_barrier_count(void *count)
{
	*(uint64 *) count = barrier_count();
}

static void count_barriers(void)
{
	uint64 count = barriers;

	if (!slots_need_barriers())
		return;
	background_begin();
	if (slots_exist())
		session_internal(read_barrier_count, &count);
	background_commit();
	if (count != barriers)
		merged_entry = barrier_watermark_sum();
	barriers = count;
}

/* Whether the watermarks cover all commits before next_lsn, and a later barrier (invariant 9). */
static bool next_lsn_is_covered(void)
{
	if (awaits_barrier)
	{
		if (barriers == next_barriers)
			return false;
		/* A barrier is visible before the watermarks include it, so wait for its ticket too. */
		next_tickets = pg_atomic_read_u64(&nodedb_shared->tickets_end);
		awaits_barrier = false;
	}
	return pg_atomic_read_u64(&nodedb_shared->turn) >= next_tickets;
}

static bool update_lsn_map(void *arg)
{
	XLogRecPtr lsn;

	count_barriers();
	if (next_lsn != InvalidXLogRecPtr)
	{
		if (!next_lsn_is_covered())
			return true;
		lsn_map_note(&lsn_map, barrier_watermark_sum(), next_lsn);
	}
	next_lsn = InvalidXLogRecPtr;
	lsn = GetXLogInsertRecPtr();
	pg_memory_barrier();
	next_tickets = pg_atomic_read_u64(&nodedb_shared->tickets_end);
	awaits_barrier = slots_need_barriers();
	count_barriers();
	next_barriers = barriers;
	next_lsn = lsn;
	return true;
}

/* Return an entry index such that no commit in the WAL so far has a higher one. */
static uint64 last_entry(void)
{
	uint64 tickets = pg_atomic_read_u64(&nodedb_shared->tickets_end);

	while (pg_atomic_read_u64(&nodedb_shared->turn) < tickets)
		background_sleep(SETTLE_MS);
	return nodedb_watermark(PLACEMENT_DEFAULT);
}

static bool wal_reaches(uint32 ahead)
{
	return wal_is_long_enough(barrier_watermark_sum() + ahead);
}

/* ---- slots ---- */

typedef struct Slot
{
	char name[NAMEDATALEN];
	char plugin[NAMEDATALEN];
	bool is_wanted;
	bool is_foreign; /* left from the previous cluster (adopt_cluster()) */
	bool is_ours;	 /* this node has a row in nodedb.slot_nodes */
	bool is_former;	 /* that row belongs to a slot that was dropped */
	bool is_made;
	bool uses_barriers;
	bool is_lost; /* this node gave the slot up at entry `lost` */
	uint64 lost;
	uint64 made;
	uint64 confirmed;
	uint64 begins; /* the latest start entry of any node */
} Slot;

static bool is_thorough; /* the current round */
static Slot *slots;		 /* in the context of the round */
static int n_slots;

static void read_rows(void *arg)
{
	n_slots = (int) internal_run(
		psprintf(
			"SELECT coalesce(s.name, n.slot), coalesce(s.plugin, ''), s.confirmed, n.slot,"
			" n.begins, s.cluster, (SELECT max(begins) FROM nodedb.slot_nodes WHERE slot = s.name),"
			" s.made, n.made IS DISTINCT FROM s.made, n.lost, %s"
			" FROM nodedb.slots s FULL JOIN (SELECT * FROM nodedb.slot_nodes WHERE node = $2) n"
			" ON n.slot = s.name",
			slots_barriers_column()),
		ARGUMENTS(ARGUMENT_TEXT(""), ARGUMENT_INT8(nodedb_shared->self)));
	slots = MemoryContextAllocZero(arg, sizeof(Slot) * Max(n_slots, 1));
	for (int i = 0; i < n_slots; i++)
	{
		Slot *slot = &slots[i];
		bool isnull;

		text_to_cstring_buffer(DatumGetTextPP(internal_value(i, 1, &isnull)), slot->name,
							   NAMEDATALEN);
		text_to_cstring_buffer(DatumGetTextPP(internal_value(i, 2, &isnull)), slot->plugin,
							   NAMEDATALEN);
		slot->confirmed = (uint64) DatumGetInt64(internal_value(i, 3, &isnull));
		slot->is_wanted = !isnull;
		(void) internal_value(i, 4, &isnull);
		slot->is_ours = !isnull;
		(void) internal_value(i, 5, &isnull);
		slot->is_made = !isnull;
		slot->is_foreign =
			slot->is_wanted &&
			(uint64) DatumGetInt64(internal_value(i, 6, &isnull)) != nodedb_shared->cluster_id;
		slot->begins = (uint64) DatumGetInt64(internal_value(i, 7, &isnull));
		slot->made = (uint64) DatumGetInt64(internal_value(i, 8, &isnull));
		slot->is_former = slot->is_ours && DatumGetBool(internal_value(i, 9, &isnull));
		slot->lost = (uint64) DatumGetInt64(internal_value(i, 10, &isnull));
		slot->is_lost = !isnull;
		slot->uses_barriers = DatumGetBool(internal_value(i, 11, &isnull));
	}
}

static bool read_slots(void *context)
{
	n_slots = 0;
	background_begin();
	if (slots_exist())
		session_internal(read_rows, context);
	background_commit();
	return true;
}

typedef struct Step
{
	const Slot *slot;
	const char *query;
	uint64 number;
	uint64 rows;
} Step;

static void run_step(void *arg)
{
	Step *step = arg;

	step->rows = internal_run(step->query, ARGUMENTS(ARGUMENT_TEXT(step->slot->name),
													 ARGUMENT_INT8((int64) step->number),
													 ARGUMENT_INT8(nodedb_shared->self),
													 ARGUMENT_TEXT(step->slot->plugin)));
}

/*
 * Run a query in its own transaction and return its row count. $1 is the slot name, $2 is `number`,
 * $3 is this node and $4 is the slot's plugin.
 */
static uint64 in_transaction(const Slot *slot, const char *query, uint64 number)
{
	Step step = {slot, query, number, 0};

	background_begin();
	session_internal(run_step, &step);
	background_commit();
	return step.rows;
}

/* This database's slot with that name, or NULL. */
static ReplicationSlot *find_local_slot(const Slot *slot)
{
	ReplicationSlot *here = SearchNamedReplicationSlot(slot->name, true);

	return here != NULL && here->data.database == MyDatabaseId ? here : NULL;
}

static bool is_walsender(int pid)
{
	for (int i = 0; i < max_wal_senders; i++)
		if (WalSndCtl->walsnds[i].pid == pid)
			return true;
	return false;
}

/*
 * Returns false if the slot is in use. A retry can succeed, because its walsender is then
 * terminated, and an SQL function releases it soon.
 */
static bool drop_local_slot(const Slot *slot)
{
	ReplicationSlot *here = find_local_slot(slot);
	int reader;

	if (here == NULL)
		return true;
	SpinLockAcquire(&here->mutex);
	reader = here->active_pid;
	SpinLockRelease(&here->mutex);
	if (reader == 0)
		ReplicationSlotDrop(slot->name, true);
	else if (is_walsender(reader))
		(void) kill(reader, SIGTERM);
	return reader == 0;
}

static void create_local_slot(const Slot *slot)
{
	if (!wal_reaches(0) || !drop_local_slot(slot))
		return;
	background_begin();
	settings_check_new_slot(slot->name);
	background_commit();
	(void) in_transaction(slot,
						  "SELECT pg_catalog.pg_create_logical_replication_slot("
						  "$1::pg_catalog.name, $4::pg_catalog.name)",
						  0);
	if (in_transaction(slot,
					   "UPDATE nodedb.slot_nodes SET begins = $2 WHERE slot = $1 AND node = $3",
					   slot->uses_barriers ? barrier_commit() : last_entry()) == 0)
		(void) drop_local_slot(slot); /* it was dropped meanwhile */
	else
		ereport(LOG, (errmsg("nodedb: replication slot \"%s\" is ready on this node", slot->name)));
}

/* ---- a consumer that is too slow ---- */

static bool keeps_too_much(ReplicationSlot *here)
{
	/* PostgreSQL has invalidated it, for max_slot_wal_keep_size. */
	if (here->data.restart_lsn == InvalidXLogRecPtr)
		return true;
	return nodedb_slot_keep > 0 && slot_wal(here) >> 20 >= (uint64) nodedb_slot_keep;
}

static void give_up_slot(const Slot *slot)
{
	if (!drop_local_slot(slot))
		return;
	(void) in_transaction(slot,
						  "UPDATE nodedb.slot_nodes SET begins = NULL, lost = $2"
						  " WHERE slot = $1 AND node = $3",
						  slot->confirmed);
	ereport(LOG, (errmsg("nodedb: dropped replication slot \"%s\" on this node because it retained "
						 "too much WAL",
						 slot->name),
				  errdetail("nodedb.slot_keep is %d MB.", nodedb_slot_keep),
				  errhint("The consumer can continue on a node that still has the slot. If no node "
						  "has it, resynchronize the consumer from a copy of the tables.")));
}

/*
 * Recreate a lost slot if its consumer has advanced on another node. Drop the cluster-wide slot if
 * every node has lost it.
 */
static void handle_lost_slot(const Slot *slot, const ReplicationSlot *here)
{
	if (here == NULL && slot->confirmed > slot->lost)
		(void) in_transaction(
			slot, "UPDATE nodedb.slot_nodes SET lost = NULL WHERE slot = $1 AND node = $3", 0);
	else
		(void) in_transaction(slot,
							  "DELETE FROM nodedb.slots WHERE name = $1 AND NOT EXISTS ("
							  "SELECT FROM nodedb.slot_nodes WHERE slot = $1 AND lost IS NULL)",
							  0);
}

/* ---- following the consumer ---- */

/*
 * A consumer that is connected to this node advances the slot itself, and one that connects during
 * an advance is refused. So advance only when that frees a WAL segment, and occasionally to let
 * vacuum remove old catalog rows.
 */
static void advance_local_slot(const Slot *slot, ReplicationSlot *here)
{
	XLogRecPtr target = Min(lsn_map_find(&lsn_map, slot->confirmed), GetFlushRecPtr(NULL));
	uint64 worth = is_thorough ? 1 : (uint64) wal_segment_size;
	bool is_behind;

	SpinLockAcquire(&here->mutex);
	is_behind = here->active_pid == 0 && here->data.restart_lsn != InvalidXLogRecPtr &&
				here->data.confirmed_flush + worth <= target;
	SpinLockRelease(&here->mutex);
	if (is_behind)
		(void) in_transaction(slot,
							  "SELECT pg_catalog.pg_replication_slot_advance($1::pg_catalog.name,"
							  " '0/0'::pg_catalog.pg_lsn + $2::pg_catalog.numeric)",
							  target);
}

/*
 * The update is a barrier, which would have to follow it anyway. As an ordinary transaction it would
 * come first in its batch, and so stop a reader with a plain LSN ahead of earlier commits.
 */
static void write_confirmed(void *arg)
{
	Step *step = arg;

	run_step(step);
	if (step->rows > 0 && step->slot->uses_barriers)
		barrier_write();
}

/*
 * Write the consumer's confirmed entry into the slot's row (invariant 4). Each such update is
 * itself a log entry, so the threshold keeps these updates from causing further ones.
 */
static void publish_confirmed(const Slot *slot)
{
	uint64 unpublished_max = is_thorough ? 2 * (uint64) n_slots + 2 : ENTRIES_UNPUBLISHED;
	Confirmation confirmed = consumers_confirmed(slot->name, slot->made);
	Step step = {slot, "UPDATE nodedb.slots SET confirmed = $2 WHERE name = $1 AND confirmed < $2",
				 confirmed.entry, 0};

	if (confirmed.entry > slot->confirmed &&
		(confirmed.sent > slot->confirmed || slot->begins > slot->confirmed ||
		 confirmed.entry - slot->confirmed > unpublished_max))
	{
		background_begin();
		session_internal(write_confirmed, &step);
		background_commit();
	}
}

static bool sync_slot(void *arg)
{
	const Slot *slot = arg;
	ReplicationSlot *here = find_local_slot(slot);
	bool may_create = whole_node_may_create_slot();
	bool is_given_up = slot->is_ours && here == NULL && !may_create; /* with a data group */

	if (slot->is_foreign)
		(void) in_transaction(slot, "DELETE FROM nodedb.slots WHERE name = $1 AND cluster <> $2",
							  nodedb_shared->cluster_id);
	else if (slot->is_former ? slot->is_lost || drop_local_slot(slot) : is_given_up)
		(void) in_transaction(slot, "DELETE FROM nodedb.slot_nodes WHERE slot = $1 AND node = $3",
							  0);
	else if (!slot->is_ours && may_create && SearchNamedReplicationSlot(slot->name, true) == NULL)
	{
		(void) in_transaction(
			slot, "INSERT INTO nodedb.slot_nodes (slot, node, made) VALUES ($1, $3, $2)",
			slot->made);
		/* A drop that committed before that row does not wait for this node, so check for one. */
		if (in_transaction(
				slot,
				"DELETE FROM nodedb.slot_nodes WHERE slot = $1 AND node = $3 AND NOT EXISTS"
				" (SELECT FROM nodedb.slots WHERE name = $1 AND made = $2)",
				slot->made) == 0)
			create_local_slot(slot);
	}
	if (!slot->is_ours || slot->is_foreign || slot->is_former || is_given_up)
		return true;
	if (slot->is_lost)
		handle_lost_slot(slot, here);
	else if (!slot->is_made)
		create_local_slot(slot);
	else if (here == NULL)
		(void) in_transaction(
			slot, "UPDATE nodedb.slot_nodes SET begins = NULL WHERE slot = $1 AND node = $3", 0);
	else
	{
		/* Publishing comes last, because a barrier fails while any data group has no majority. */
		advance_local_slot(slot, here);
		if (keeps_too_much(here))
			give_up_slot(slot);
		publish_confirmed(slot);
	}
	return true;
}

/* Limit the batch that a walsender must hold when a consumer returns after a long time. */
static bool limit_batch(void *arg)
{
	bool is_needed = false;

	for (int i = 0; i < n_slots; i++)
		is_needed = is_needed || (slots[i].uses_barriers && slots[i].is_made);
	if (is_needed && barrier_watermark_sum() > merged_entry + ENTRIES_UNMERGED)
		(void) barrier_commit();
	return true;
}

/* ---- slots that fail ---- */

typedef struct Failure
{
	char slot[NAMEDATALEN];
	uint64 made; /* distinguishes slots with the same name */
	TimestampTz retry_at;
} Failure;

static List *failures = NIL; /* in TopMemoryContext, because they outlive the round */

static bool failed_recently(const Slot *slot)
{
	ListCell *lc;

	foreach (lc, failures)
	{
		Failure *failure = lfirst(lc);

		if (failure->retry_at <= GetCurrentTimestamp())
		{
			failures = foreach_delete_current(failures, lc);
			pfree(failure);
		}
		else if (strcmp(failure->slot, slot->name) == 0 && failure->made == slot->made)
			return true;
	}
	return false;
}

static void note_failure(const Slot *slot)
{
	MemoryContext old = MemoryContextSwitchTo(TopMemoryContext);
	Failure *failure = palloc(sizeof(Failure));

	strlcpy(failure->slot, slot->name, NAMEDATALEN);
	failure->made = slot->made;
	failure->retry_at = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), FAILED_MS);
	failures = lappend(failures, failure);
	MemoryContextSwitchTo(old);
}

/* Invariant 6. */
static void try_sync_slot(Slot *slot, MemoryContext context)
{
	if (failed_recently(slot) || background_try(sync_slot, slot, context))
		return;
	/* An abort does not release the slot. This also drops one that was not completely created. */
	if (MyReplicationSlot != NULL)
		ReplicationSlotRelease();
	if (!background_had_conflict())
		note_failure(slot);
}

/* ---- the process ---- */

void nodedb_slots_main(Oid database, MemoryContext context)
{
	uint64 next_map_ms = 0;
	uint64 next_thorough_ms = 0;

	/* A confirmation from an SQL function starts a round early. */
	for (;;)
	{
		uint64 now_ms = monotonic_ms();
		bool done = true;

		is_thorough = now_ms >= next_thorough_ms;
		if (is_thorough)
			next_thorough_ms = now_ms + THOROUGH_MS;
		MemoryContextSwitchTo(context);
		MemoryContextReset(context);
		if (pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_RUNNING)
		{
			if (database == DATABASE_ID_HOME && !wal_reaches(ENTRIES_AHEAD))
				wal_lengthen();
			if (now_ms >= next_map_ms && background_try(update_lsn_map, NULL, context))
				next_map_ms = now_ms + ROUND_MS;
			pgstat_report_activity(STATE_RUNNING, "synchronizing replication slots");
			done = background_try(read_slots, context, context);
			if (done && n_slots == 0 && database != DATABASE_ID_HOME)
				proc_exit(0);
			for (int i = 0; done && i < n_slots; i++)
				try_sync_slot(&slots[i], context);
			if (done)
				(void) background_try(limit_batch, NULL, context);
			(void) pgstat_report_stat(false);
			pgstat_report_activity(STATE_IDLE, NULL);
		}
		background_sleep(done || background_had_conflict() ? ROUND_MS : FAILED_MS);
	}
}

bool slot_sync_start_if_needed(void)
{
	static BackgroundWorkerHandle *running = NULL;

	if (wal_level < WAL_LEVEL_LOGICAL || databases_current_is_home() || !slots_exist())
		return true;
	if (worker_is_running(&running) || worker_is_connected(WORKER_SLOTS))
		return false;
	session_internal(read_rows, CurrentMemoryContext);
	if (n_slots == 0)
		return true;
	(void) worker_start(WORKER_SLOTS, databases_current_id(), &running);
	return false;
}
