/*
 * common_start.c: waits until all nodes have a new slot, and chooses its start (common_start.h).
 */
#include "common_start.h"

#include "internal.h"
#include "shmem.h"
#include "slots.h"
#include "state/replica/replicas.h"
#include "state/replica/whole_node.h"
#include "util/latch_sleep.h"

#include "catalog/pg_type_d.h"
#include "executor/spi.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"

#define POLL_MS 100

typedef struct NewSlot
{
	const char *name;
	int64 made;
	Datum keepers; /* with a replication factor, the nodes that get the slot; otherwise 0 */
	char missing[ND_NAME_MAX]; /* the name of a node that does not have the slot yet */
	bool is_somewhere;
	uint64 start;
} NewSlot;

/* The IDs of the nodes that keep all data, as a bigint[]. Raises an error if there are none. */
static Datum find_keepers(void)
{
	Datum nodes[RAFT_MEMBERS_MAX];
	int count = 0;

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
		if (nodedb_shared->members[i].keep_all_data)
			nodes[count++] = Int64GetDatum(nodedb_shared->members[i].node);
	LWLockRelease(nodedb_shared->status_lock);
	if (count == 0)
		whole_node_refuse();
	return PointerGetDatum(
		construct_array(nodes, count, INT8OID, sizeof(int64), FLOAT8PASSBYVAL, TYPALIGN_DOUBLE));
}

void common_start_check_nodes(void)
{
	if (replicas_are_partial())
		(void) find_keepers();
}

static uint64 run_query(const NewSlot *slot, const char *query)
{
	return internal_run(query, ARGUMENTS(ARGUMENT_TEXT(slot->name),
										 {INT8ARRAYOID, slot->keepers, slot->keepers == 0},
										 ARGUMENT_INT8(slot->made), ARGUMENT_INT8(slot->start)));
}

static void find_missing_node(void *arg)
{
	NewSlot *slot = arg;
	uint64 rows = run_query(
		slot,
		"SELECT m.name FROM nodedb.nodes m LEFT JOIN nodedb.slot_nodes n ON n.node = m.node_id"
		" AND n.slot = $1 AND n.made = $3 WHERE n.begins IS NULL AND (m.connected OR m.is_self)"
		" AND ($2 IS NULL OR m.node_id = ANY ($2))"
		" AND EXISTS (SELECT FROM nodedb.slots WHERE name = $1 AND made = $3) LIMIT 1");

	strlcpy(slot->missing, rows > 0 ? internal_text(0, 1) : "", sizeof(slot->missing));
	slot->is_somewhere =
		run_query(slot, "SELECT FROM nodedb.slot_nodes"
						" WHERE slot = $1 AND made = $3 AND begins IS NOT NULL") > 0;
}

static void advance_slot(void *arg)
{
	NewSlot *slot = arg;
	bool isnull;

	/* Of two concurrent calls, one fails as it does for an existing slot. */
	if (run_query(slot,
				  "UPDATE nodedb.slots SET confirmed = greatest(confirmed, $4, (SELECT max(begins)"
				  " FROM nodedb.slot_nodes WHERE slot = $1 AND made = $3))"
				  " WHERE name = $1 AND made = $3 RETURNING confirmed") == 0)
		ereport(ERROR, (errcode(ERRCODE_UNIQUE_VIOLATION),
						errmsg("another session has replaced or dropped replication slot \"%s\"",
							   slot->name)));
	slot->start = (uint64) DatumGetInt64(internal_value(0, 1, &isnull));
}

uint64 common_start_set(const char *name, int64 made, uint64 entry)
{
	NewSlot slot = {name, made, .start = entry};

	slots_run(advance_slot, &slot);
	return slot.start;
}

static void warn_about_missing_node(const NewSlot *slot)
{
	ereport(WARNING,
			(errmsg("node \"%s\" does not have the slot yet", slot->missing),
			 errdetail("The node creates the slot when the transactions that are running on "
					   "it have finished."),
			 errhint("The node needs wal_level = logical, the output plugin, and a free slot "
					 "(max_replication_slots). See its server log for errors.")));
}

/* No node could serve a slot that starts before any of them has it, so the timeout begins then. */
uint64 common_start_await(const char *name, int64 made, void (*commit)(void))
{
	NewSlot slot = {name, made, replicas_are_partial() ? find_keepers() : 0};
	TimestampTz began = GetCurrentTimestamp();
	TimestampTz nowhere_at = began;
	bool has_warned = false;

	for (;;)
	{
		TimestampTz now = GetCurrentTimestamp();

		slots_run(find_missing_node, &slot);
		if (slot.missing[0] == '\0')
			break;
		if (!has_warned && TimestampDifferenceExceeds(began, now, nodedb_commit_timeout))
		{
			warn_about_missing_node(&slot);
			has_warned = true;
		}
		if (!slot.is_somewhere)
			nowhere_at = now;
		else if (TimestampDifferenceExceeds(nowhere_at, now, nodedb_commit_timeout))
			break;
		if (commit != NULL)
			commit();
		latch_sleep(POLL_MS, PG_WAIT_EXTENSION);
	}
	return common_start_set(name, made, 0);
}
