/*
 * serial_progress.h: follows an ordered index scan, so that one which stops early, as under LIMIT,
 * counts as a read only up to its last row.
 *
 * Invariant: a range is partial only between two calls of its node, and only if every call so far
 * has moved forward and returned a row. An error inside a call thus leaves the whole range read.
 */
#ifndef NODEDB_SERIAL_PROGRESS_H
#define NODEDB_SERIAL_PROGRESS_H

#include "capture/range_reads.h"

typedef struct ScanProgress ScanProgress;

/*
 * The node has just returned its first row, and `range` is all that it looks for. Returns false if
 * its progress cannot be followed. Otherwise it is followed until the next rescan.
 */
extern bool serial_progress_start(ScanState *node, Relation index, const RangeScan *scan,
								  RangeRead *range);
/* Call this before each further call of the node. Returns NULL if the whole range has been read. */
extern ScanProgress *serial_progress_suspend(ScanState *node);
/* That call has returned a row. */
extern void serial_progress_advance(ScanProgress *progress);

#endif
