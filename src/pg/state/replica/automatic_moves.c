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

#include <sys/statvfs.h>

#define AMPLE_BYTES ((uint64) 1 << 30) /* of each disk, or 10 % if that is less */

NodeHealingSettings automatic_moves_settings(void)
{
	return (NodeHealingSettings){.replace_after_ms = nodedb_replace_after,
								 .auto_rebalance = nodedb_auto_rebalance,
								 .rebalance_delay_ms = nodedb_rebalance_delay};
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
