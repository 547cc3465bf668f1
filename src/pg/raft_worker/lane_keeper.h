/*
 * lane_keeper.h: keeps the sockets of this node's lanes, and lends them to sessions
 * (scale/remote/lane_sockets.h).
 */
#ifndef NODEDB_LANE_KEEPER_H
#define NODEDB_LANE_KEEPER_H

#include "nodedb.h"

extern void lane_keeper_start(void);
extern void lane_keeper_turn(uint64 now_ms);

#endif
