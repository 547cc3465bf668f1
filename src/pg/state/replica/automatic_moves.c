/*
 * automatic_moves.c: the settings of automatic moves, and whether this node has room for
 * another replica (automatic_moves.h).
 *
 * The size of a group is not known before it is loaded. A node whose disk has filled up during a
 * load therefore reports no room until it has clearly more free space than it had then. It would
 * otherwise get the same replica again as soon as it has dropped the rows.
 */
#include "automatic_moves.h"

#include "move_state.h"

#include "miscadmin.h"
#include "utils/guc.h"

#include <sys/statvfs.h>

#define AMPLE_BYTES ((uint64) 1 << 30) /* of each disk, or 10 % if that is less */

int nodedb_copy_rate = 0;

static int replace_after_ms = 300000;
static bool auto_rebalance = true;
static int rebalance_delay_ms = 30000;

void automatic_moves_guc_init(void)
{
	DefineCustomIntVariable(
		"nodedb.replace_after",
		"Sets how long a node can be down before its replicas are recreated on other nodes.",
		"0 turns replacement off. It applies only with a replication factor. Set the same value on "
		"all nodes, and raise it before maintenance that takes longer.",
		&replace_after_ms, 300000, 0, INT_MAX, PGC_SIGHUP, GUC_UNIT_MS, NULL, NULL, NULL);
	DefineCustomBoolVariable(
		"nodedb.auto_rebalance", "Spreads the replicas over the nodes and zones automatically.",
		"It applies only with a replication factor. Set the same value on all nodes. If it is off, "
		"call nodedb.rebalance() after a node has joined or returned.",
		&auto_rebalance, true, PGC_SIGHUP, 0, NULL, NULL, NULL);
	DefineCustomIntVariable(
		"nodedb.rebalance_delay",
		"Sets how long automatic rebalancing waits after a node has joined or returned.",
		"Raise it if you add several nodes with longer pauses between them, so that no replica "
		"moves twice.",
		&rebalance_delay_ms, 30000, 0, INT_MAX, PGC_SIGHUP, GUC_UNIT_MS, NULL, NULL, NULL);
}

NodeHealingSettings automatic_moves_settings(void)
{
	return (NodeHealingSettings){.replace_after_ms = replace_after_ms,
								 .auto_rebalance = auto_rebalance,
								 .rebalance_delay_ms = rebalance_delay_ms};
}

static uint64 measure_disks(bool *is_ample)
{
	const char *paths[] = {DataDir, nodedb_directory};
	uint64 least = PG_UINT64_MAX;

	*is_ample = true;
	for (size_t i = 0; i < lengthof(paths); i++)
	{
		struct statvfs disk;
		uint64 free_bytes;

		if (paths[i][0] == '\0' || statvfs(paths[i], &disk) != 0)
			continue;
		free_bytes = (uint64) disk.f_bavail * disk.f_frsize;
		*is_ample &= free_bytes >= Min(AMPLE_BYTES, (uint64) disk.f_blocks * disk.f_frsize / 10);
		least = Min(least, free_bytes);
	}
	return least;
}

uint64 automatic_moves_free_bytes(void)
{
	bool is_ample;

	return measure_disks(&is_ample);
}

void automatic_moves_note_too_little(uint64 free_bytes)
{
	pg_atomic_write_u64(&move_shared->too_little_bytes, free_bytes);
}

NodeRoom automatic_moves_room(void)
{
	uint64 too_little = pg_atomic_read_u64(&move_shared->too_little_bytes);
	bool is_ample;
	uint64 free_bytes = measure_disks(&is_ample);

	if (too_little > 0 && (!is_ample || free_bytes - free_bytes / 5 <= too_little))
		return NODE_ROOM_OVERFILLED;
	return is_ample ? NODE_ROOM_AMPLE : NODE_ROOM_SCARCE;
}
