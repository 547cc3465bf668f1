/*
 * move_reports.h: tells the other nodes how far this node's mover is (move_progress_of()).
 */
#ifndef NODEDB_RAFT_WORKER_MOVE_REPORTS_H
#define NODEDB_RAFT_WORKER_MOVE_REPORTS_H

#include "nodedb.h"

extern void move_reports_start(void);
/* Call this often while the mover runs. */
extern void move_reports_send(uint64 now_ms);

#endif
