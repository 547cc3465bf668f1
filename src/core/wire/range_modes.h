/*
 * range_modes.h: two key modes, besides those of KeyMode, that let a reader rely on range keys
 * although only some writers list them (pg/capture/range_keys.h).
 *
 * Invariant: each conflicts like the mode that it is named after, but they do not conflict with
 * each other. They are written only when all members read rows format 2.
 */
#ifndef NODEDB_RANGE_MODES_H
#define NODEDB_RANGE_MODES_H

#include "entry.h"

#define KEY_RANGED_ROW_EXCLUSIVE 25 /* the entry has the range keys of all its changes */
#define KEY_RANGED_SHARE 26			/* the entry has the range keys of this read */

static inline uint8_t key_mode_without_ranges(uint8_t mode)
{
	if (mode == KEY_RANGED_ROW_EXCLUSIVE)
		return KEY_REL_ROW_EXCLUSIVE;
	return mode == KEY_RANGED_SHARE ? (uint8_t) KEY_REL_SHARE : mode;
}

#endif
