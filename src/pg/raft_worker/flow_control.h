/*
 * flow_control.h: the raft worker's part of flow control (core/flow/README.md).
 */
#ifndef NODEDB_FLOW_CONTROL_H
#define NODEDB_FLOW_CONTROL_H

#include "shmem.h"

/* Count a delivered entry that has a header and is not replayed. */
extern void flow_control_delivered(const NodeDelivery *d);

/* Set the pace of this node's commits (../state/commit/throttle.h). */
extern void flow_control_tick(void);

/* Measure this node's applier, and fill in `applied` and `catch_up_ms`. `lag` must be set. */
extern void flow_control_fill_report(WireHealth *own);

/* As of the last report. The estimate is at least the time since the applier last made progress. */
extern uint32 flow_control_catch_up_ms(void);
extern bool flow_control_applier_is_stuck(void);

#endif
