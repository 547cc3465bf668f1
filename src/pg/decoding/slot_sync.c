/*
 * slot_sync.c: the background worker "nodedb slots". This node's replication slots are made, moved and dropped
 * as the cluster's rows say (slots.h).
 *
 * What a consumer has confirmed on one node frees WAL on all: the keeper there writes it into the slot's row,
 * and the others move their slots to a place in their WAL in front of which nothing later was committed.
 *
 * Invariants:
 * 1. `begins` is written when the slot is there, and taken back before another one takes its place. So a node
 *    that has lost its slots, for it got a copy of another one, promises nothing that it does not have.
 * 2. WAL is kept up to a bound (nodedb.slot_keep). Who has more to read loses the slot, and is told.
 * 3. A slot that somebody has made on this node alone is left as it is, whatever its name.
 * 4. A consumer may go on at a node as soon as it has what that node lacks: a slot that is idle says so, too.
 * 5. WAL is longer than the log has positions (util/position.h).
 * 6. An error delays only the slot that caused it.
 */
#include "decoding.h"

#include "shared/background.h"
#include "internal.h"
#include "placement.h"
#include "lsn_map.h"
#include "shmem.h"
#include "util/slot_wal.h"
#include "slots.h"
#include "wal_mark.h"

#include <signal.h>

#include "access/xlog.h"
#include "catalog/pg_type_d.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "postmaster/interrupt.h"
#include "replication/slot.h"
#include "tcop/tcopprot.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/pg_lsn.h"
#include "utils/timestamp.h"

#define ROUND_MS 1000
#define FAILED_MS 10000
#define ROUNDS_PATIENT 60
#define SETTLE_MS 10
#define ENTRIES_AHEAD 200000 /* without a commit until the next round */
#define ENTRIES_UNTOLD 1000	 /* that were not for the consumer */

PGDLLEXPORT void nodedb_slots_main(Datum arg);

/* ---- places in this node's WAL ---- */

static Places places;
static XLogRecPtr next_place = InvalidXLogRecPtr;
static uint64 next_tickets; /* that were given when the WAL ended there */

static void look_for_place(void)
{
	if (next_place != InvalidXLogRecPtr && pg_atomic_read_u64(&nodedb_shared->turn) < next_tickets)
		return;
	if (next_place != InvalidXLogRecPtr)
		lsn_map_note(&places, nodedb_watermark(PLACEMENT_DEFAULT), next_place);
	next_place = GetXLogInsertRecPtr();
	pg_memory_barrier();
	next_tickets = pg_atomic_read_u64(&nodedb_shared->tickets_end);
}

/* What is in the WAL by now has no higher entry. */
static uint64 last_entry(void)
{
	uint64 tickets = pg_atomic_read_u64(&nodedb_shared->tickets_end);

	while (pg_atomic_read_u64(&nodedb_shared->turn) < tickets)
		background_sleep(SETTLE_MS);
	return nodedb_watermark(PLACEMENT_DEFAULT);
}

static bool wal_reaches(uint32 ahead)
{
	return wal_is_long_enough(nodedb_watermark(PLACEMENT_DEFAULT) + ahead);
}

/* ---- slots ---- */

typedef struct Slot
{
	char name[NAMEDATALEN];
	char plugin[NAMEDATALEN];
	bool is_wanted;
	bool is_foreign; /* of the cluster that had these tables before */
	bool is_ours;	 /* this node's slot of the name */
	bool is_former;	 /* ... but of one that was dropped */
	bool is_made;
	bool is_lost; /* given up, when its consumer had this entry */
	uint64 lost;
	uint64 made;
	uint64 confirmed;
	uint64 begins; /* on the node that got it last */
} Slot;

static uint32 rounds = 0;
static Slot *slots; /* in the context of the round */
static int n_slots;

static uint64 execute(const char *query, int n, Datum *values, int expected)
{
	static Oid types[] = {TEXTOID, INT8OID, INT8OID, TEXTOID};

	if (SPI_execute_with_args(query, n, types, values, NULL, false, 0) != expected)
		elog(ERROR, "nodedb: could not manage replication slots");
	return SPI_processed;
}

static Datum column(uint64 row, int i, bool *isnull)
{
	return SPI_getbinval(SPI_tuptable->vals[row], SPI_tuptable->tupdesc, i, isnull);
}

static void read_rows(void *arg)
{
	Datum values[] = {CStringGetTextDatum(""), Int64GetDatum(nodedb_shared->self)};

	n_slots = (int) execute(
		"SELECT coalesce(s.name, n.slot), coalesce(s.plugin, ''), s.confirmed, n.slot, n.begins,"
		" s.cluster, (SELECT max(begins) FROM nodedb.slot_nodes WHERE slot = s.name),"
		" s.made, n.made IS DISTINCT FROM s.made, n.lost"
		" FROM nodedb.slots s FULL JOIN (SELECT * FROM nodedb.slot_nodes WHERE node = $2) n"
		" ON n.slot = s.name",
		2, values, SPI_OK_SELECT);
	slots = MemoryContextAllocZero(arg, sizeof(Slot) * Max(n_slots, 1));
	for (int i = 0; i < n_slots; i++)
	{
		Slot *slot = &slots[i];
		bool isnull;

		text_to_cstring_buffer(DatumGetTextPP(column(i, 1, &isnull)), slot->name, NAMEDATALEN);
		text_to_cstring_buffer(DatumGetTextPP(column(i, 2, &isnull)), slot->plugin, NAMEDATALEN);
		slot->confirmed = (uint64) DatumGetInt64(column(i, 3, &isnull));
		slot->is_wanted = !isnull;
		(void) column(i, 4, &isnull);
		slot->is_ours = !isnull;
		(void) column(i, 5, &isnull);
		slot->is_made = !isnull;
		slot->is_foreign = slot->is_wanted && (uint64) DatumGetInt64(column(i, 6, &isnull)) !=
												  nodedb_shared->cluster_id;
		slot->begins = (uint64) DatumGetInt64(column(i, 7, &isnull));
		slot->made = (uint64) DatumGetInt64(column(i, 8, &isnull));
		slot->is_former = slot->is_ours && DatumGetBool(column(i, 9, &isnull));
		slot->lost = (uint64) DatumGetInt64(column(i, 10, &isnull));
		slot->is_lost = !isnull;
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
	int expected;
	uint64 rows;
} Step;

static void run_step(void *arg)
{
	Step *step = arg;
	Datum values[] = {CStringGetTextDatum(step->slot->name), Int64GetDatum((int64) step->number),
					  Int64GetDatum(nodedb_shared->self), CStringGetTextDatum(step->slot->plugin)};

	step->rows = execute(step->query, 4, values, step->expected);
}

/* $1: the slot, $2: the number, $3: this node, $4: the slot's plugin. How many rows. */
static uint64 in_transaction(const Slot *slot, const char *query, uint64 number, int expected)
{
	Step step = {slot, query, number, expected, 0};

	background_begin();
	session_internal(run_step, &step);
	background_commit();
	return step.rows;
}

/* False: somebody reads from it, and was told to end. */
static bool drop(const Slot *slot)
{
	ReplicationSlot *here = SearchNamedReplicationSlot(slot->name, true);
	int reader;

	if (here == NULL)
		return true;
	SpinLockAcquire(&here->mutex);
	reader = here->active_pid;
	SpinLockRelease(&here->mutex);
	if (reader == 0)
		ReplicationSlotDrop(slot->name, true);
	else
		(void) kill(reader, SIGTERM);
	return reader == 0;
}

static void make(const Slot *slot)
{
	if (!wal_reaches(0) || !drop(slot))
		return;
	(void) in_transaction(slot,
						  "SELECT pg_catalog.pg_create_logical_replication_slot("
						  "$1::pg_catalog.name, $4::pg_catalog.name)",
						  0, SPI_OK_SELECT);
	if (in_transaction(slot,
					   "UPDATE nodedb.slot_nodes SET begins = $2 WHERE slot = $1 AND node = $3",
					   last_entry(), SPI_OK_UPDATE) == 0)
		(void) drop(slot); /* it was dropped meanwhile */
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

static void give_up(const Slot *slot)
{
	if (!drop(slot))
		return;
	(void) in_transaction(slot,
						  "UPDATE nodedb.slot_nodes SET begins = NULL, lost = $2"
						  " WHERE slot = $1 AND node = $3",
						  slot->confirmed, SPI_OK_UPDATE);
	ereport(LOG, (errmsg("nodedb: dropped replication slot \"%s\" on this node because it retained "
						 "too much WAL",
						 slot->name),
				  errdetail("nodedb.slot_keep is %d MB.", nodedb_slot_keep),
				  errhint("The consumer can continue on a node that still has the slot. If no node "
						  "has it, resynchronize the consumer from a copy of the tables.")));
}

/* Its consumer lives and goes on elsewhere, or no node has it any more. */
static void mind_lost(const Slot *slot, const ReplicationSlot *here)
{
	if (here == NULL && slot->confirmed > slot->lost)
		(void) in_transaction(
			slot, "UPDATE nodedb.slot_nodes SET lost = NULL WHERE slot = $1 AND node = $3", 0,
			SPI_OK_UPDATE);
	else
		(void) in_transaction(slot,
							  "DELETE FROM nodedb.slots WHERE name = $1 AND NOT EXISTS ("
							  "SELECT FROM nodedb.slot_nodes WHERE slot = $1 AND lost IS NULL)",
							  0, SPI_OK_DELETE);
}

/* ---- one that reads ---- */

/*
 * Somebody who is connected here moves it by himself, and who connects while it is moved is turned away. So
 * not before that frees a file of WAL; and now and then, for the old rows of the catalogs.
 */
static void move(const Slot *slot, ReplicationSlot *here)
{
	XLogRecPtr place = Min(lsn_map_find(&places, slot->confirmed), GetFlushRecPtr(NULL));
	uint64 worth = rounds % ROUNDS_PATIENT == 0 ? 1 : (uint64) wal_segment_size;
	bool is_behind;

	SpinLockAcquire(&here->mutex);
	is_behind = here->active_pid == 0 && here->data.restart_lsn != InvalidXLogRecPtr &&
				here->data.confirmed_flush + worth <= place;
	SpinLockRelease(&here->mutex);
	if (is_behind)
		(void) in_transaction(slot,
							  "SELECT pg_catalog.pg_replication_slot_advance($1::pg_catalog.name,"
							  " '0/0'::pg_catalog.pg_lsn + $2::pg_catalog.numeric)",
							  place, SPI_OK_SELECT);
}

/* A row that changes is an entry, too: such ones alone are no reason to change it again. Invariant 4. */
static void tell(const Slot *slot)
{
	uint64 untold = rounds % ROUNDS_PATIENT == 0 ? 2 * (uint64) n_slots + 2 : ENTRIES_UNTOLD;
	uint64 entry;
	uint64 sent;

	if (slots_confirmed(slot->name, &entry, &sent) && entry > slot->confirmed &&
		(sent > slot->confirmed || slot->begins > slot->confirmed ||
		 entry - slot->confirmed > untold))
		(void) in_transaction(
			slot, "UPDATE nodedb.slots SET confirmed = $2 WHERE name = $1 AND confirmed < $2",
			entry, SPI_OK_UPDATE);
}

static bool keep(void *arg)
{
	const Slot *slot = arg;
	ReplicationSlot *here = SearchNamedReplicationSlot(slot->name, true);

	if (slot->is_foreign)
		(void) in_transaction(slot, "DELETE FROM nodedb.slots WHERE name = $1 AND cluster <> $2",
							  nodedb_shared->cluster_id, SPI_OK_DELETE);
	else if (slot->is_former && (slot->is_lost || drop(slot)))
		(void) in_transaction(slot, "DELETE FROM nodedb.slot_nodes WHERE slot = $1 AND node = $3",
							  0, SPI_OK_DELETE);
	else if (!slot->is_ours && here == NULL)
	{
		(void) in_transaction(
			slot, "INSERT INTO nodedb.slot_nodes (slot, node, made) VALUES ($1, $3, $2)",
			slot->made, SPI_OK_INSERT);
		/* Who has dropped it before that row came does not wait for this node. */
		if (in_transaction(
				slot,
				"DELETE FROM nodedb.slot_nodes WHERE slot = $1 AND node = $3 AND NOT EXISTS"
				" (SELECT FROM nodedb.slots WHERE name = $1 AND made = $2)",
				slot->made, SPI_OK_DELETE) == 0)
			make(slot);
	}
	if (!slot->is_ours || slot->is_foreign || slot->is_former)
		return true;
	if (slot->is_lost)
		mind_lost(slot, here);
	else if (!slot->is_made)
		make(slot);
	else if (here == NULL)
		(void) in_transaction(
			slot, "UPDATE nodedb.slot_nodes SET begins = NULL WHERE slot = $1 AND node = $3", 0,
			SPI_OK_UPDATE);
	else
	{
		tell(slot);
		move(slot, here);
		if (keeps_too_much(here))
			give_up(slot);
	}
	return true;
}

/* ---- slots that fail ---- */

typedef struct Failure
{
	char slot[NAMEDATALEN];
	uint64 made; /* tells the slot from a later one of the same name */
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
static void try_keep(Slot *slot, MemoryContext context)
{
	if (failed_recently(slot) || background_try(keep, slot, context))
		return;
	/* An abort does not release the slot. This also drops one that was not completely created. */
	if (MyReplicationSlot != NULL)
		ReplicationSlotRelease();
	note_failure(slot);
}

/* ---- the process ---- */

void nodedb_slots_main(Datum arg)
{
	MemoryContext context;

	pqsignal(SIGHUP, SignalHandlerForConfigReload);
	pqsignal(SIGTERM, die);
	BackgroundWorkerUnblockSignals();
	while (nodedb_shared == NULL ||
		   pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_RUNNING)
		background_sleep(ROUND_MS);
	background_connect(nodedb_database);
	background_settings();
	/* A slot is ready when all transactions have ended that ran when it was begun. */
	SetConfigOption("lock_timeout", "0", PGC_SUSET, PGC_S_OVERRIDE);
	context = AllocSetContextCreate(TopMemoryContext, "nodedb slots", ALLOCSET_DEFAULT_SIZES);
	for (;; rounds++)
	{
		bool done = true;

		MemoryContextSwitchTo(context);
		MemoryContextReset(context);
		if (pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_RUNNING)
		{
			if (!wal_reaches(ENTRIES_AHEAD))
				wal_lengthen();
			look_for_place();
			pgstat_report_activity(STATE_RUNNING, "synchronizing replication slots");
			done = background_try(read_slots, context, context);
			for (int i = 0; done && i < n_slots; i++)
				try_keep(&slots[i], context);
			(void) pgstat_report_stat(false);
			pgstat_report_activity(STATE_IDLE, NULL);
		}
		background_sleep(done ? ROUND_MS : FAILED_MS);
	}
}

void slot_sync_register(void)
{
	if (wal_level >= WAL_LEVEL_LOGICAL)
		background_register("nodedb slots", "nodedb", "nodedb_slots_main", true);
}
