/*
 * automatic_moves.h: the settings of automatic moves, and whether this node has room for
 * another replica (automatic_moves.c). The driver decides on the moves (node/placement/healing.h).
 */
#ifndef NODEDB_AUTOMATIC_MOVES_H
#define NODEDB_AUTOMATIC_MOVES_H

#include "shmem.h"

#include "node/placement/healing.h"

extern NodeHealingSettings automatic_moves_settings(void);

/* The free space of the data disk or the log disk, whichever has less. */
extern uint64 automatic_moves_free_bytes(void);
/* A load that began with this much free space has filled a disk. 0 means that a load succeeded. */
extern void automatic_moves_note_too_little(uint64 free_bytes);
extern NodeRoom automatic_moves_room(void);

#endif
