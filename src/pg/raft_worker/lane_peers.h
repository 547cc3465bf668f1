/*
 * lane_peers.h: tells backends and branches which nodes they can reach, and which of them on channels
 * (scale/remote/lanes.h).
 */
#ifndef NODEDB_LANE_PEERS_H
#define NODEDB_LANE_PEERS_H

extern void lane_peers_publish(void);

#endif
