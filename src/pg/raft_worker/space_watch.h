/*
 * space_watch.h: the raft worker's part of ../state/member/disk_space.h.
 */
#ifndef NODEDB_SPACE_WATCH_H
#define NODEDB_SPACE_WATCH_H

#include "shmem.h"

/*
 * Measure the disks, open or close the log's reserve, and publish which groups take no more rows.
 * Fills in `disk_full`, `tablespace_full` and `frees_space` of this node's report.
 */
extern void space_watch_turn(WireHealth *own);
/* Whether a disk that holds tables is short of space, so that smaller tables would help. */
extern bool space_watch_tables_lack_space(void);

#endif
