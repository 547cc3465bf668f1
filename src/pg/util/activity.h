/*
 * activity.h: a process without a database connection stands in pg_stat_activity, too.
 */
#ifndef NODEDB_ACTIVITY_H
#define NODEDB_ACTIVITY_H

#include "compat.h"

/* Once for each process, at its beginning: from then on pgstat_report_activity() shows what it does. */
extern void activity_begin(void);

#endif
