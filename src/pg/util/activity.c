/*
 * activity.c: adds this process to pg_stat_activity (activity.h).
 *
 * PostgreSQL normally does that when a process connects to a database. The raft worker and the
 * guard do not connect, because they would then have to process invalidations and might wait for
 * locks.
 */
#include "activity.h"

#include "miscadmin.h"
#include "storage/sinvaladt.h"
#include "utils/backend_status.h"

void activity_begin(void)
{
	InitializeSessionUserIdStandalone(); /* shown as the bootstrap superuser */
	pg_number_process();
	pgstat_beinit();
	pg_show_process();
}
