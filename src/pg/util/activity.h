/*
 * activity.h: shows a process that has no database connection in pg_stat_activity.
 */
#ifndef NODEDB_ACTIVITY_H
#define NODEDB_ACTIVITY_H

#include "compat.h"

/* Call this once at process start. pgstat_report_activity() works from then on. */
extern void activity_begin(void);

#endif
