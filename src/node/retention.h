/*
 * retention.h: how much log a node keeps, given the space on its disk.
 *
 * The host's limit (nodedb.log_keep) knows nothing about the disk, which the log may share with
 * tables and WAL. So the node also measures the log's space: its own files plus what is free.
 * Because that sum does not change when the log grows or is truncated, the limits are stable, and
 * they shrink as other files fill the disk.
 *
 * Invariants:
 * 1. The node keeps at most a quarter of the log's space for members that may come back or join.
 * 2. It holds at most another quarter for members that lag or wait for a copy. The log therefore
 *    leaves about as much free as it uses, which is the margin for segments that are not yet
 *    checkpointed and for the time between two measurements.
 * 3. These limits never override what truncate.c needs for correctness. If that alone fills the
 *    disk, the store stops growing before the last free space is gone (store/vfs_posix.c).
 */
#ifndef ND_RETENTION_H
#define ND_RETENTION_H

#include "node.h"

/* Measure the disk, and return how much of keep_bytes fits. Also sets Node.hold_bytes_max. */
uint64_t node__limit_retention(Node *n, uint64_t keep_bytes);

#endif
