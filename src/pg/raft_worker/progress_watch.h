/*
 * progress_watch.h: measures this node's progress against its peers' reports (node/progress.h).
 */
#ifndef NODEDB_PROGRESS_WATCH_H
#define NODEDB_PROGRESS_WATCH_H

#include "node/progress.h"

/* Take a sample, after the status has been published. */
extern void progress_watch_turn(void);

/* The results of the last sample. */
extern const Progress *progress_watch_result(void);

#endif
