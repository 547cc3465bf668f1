/*
 * activity.c: puts this process into pg_stat_activity (activity.h).
 *
 * PostgreSQL does that when a process connects to a database. Then it would have to read invalidation
 * messages, and could have to wait for locks: nothing for the raft worker and the guard.
 */
#include "activity.h"

#include "miscadmin.h"
#include "storage/sinvaladt.h"
#include "utils/backend_status.h"

void activity_begin(void)
{
	InitializeSessionUserIdStandalone(); /* shown as the one that it works for */
	pg_number_process();
	pgstat_beinit();
	pg_show_process();
}
