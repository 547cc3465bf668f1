/*
 * jobs.h: what other modules need from the cluster's subscriptions, origins and pg_cron jobs.
 */
#ifndef NODEDB_JOBS_H
#define NODEDB_JOBS_H

#include "compat.h"

#include "executor/tuptable.h"
#include "utils/rel.h"

/* The applier has inserted, updated or deleted a row of this table. */
extern void cron_row_applied(Relation rel);
/* The applier has updated this row. */
extern void subscription_row_applied(Relation rel, TupleTableSlot *slot);

/* The applier has inserted or deleted this row. */
extern void origins_row_applied(Relation rel, TupleTableSlot *slot, bool is_deleted);

/* Give this database's node-local subscriptions to the cluster. */
extern void subscriptions_adopt(void *unused);

/*
 * For a node that leaves its cluster. The last member continues the work. Any other node must stop
 * it, because the cluster continues it. Call the first in each database before its tables are
 * converted, with a pointer to a bool, and the second for each table that has been converted.
 */
extern void subscriptions_leave(void *is_last_member);
extern void cron_table_has_left(Oid relid, bool cluster_continues);
/* Make the database's replication origins node-local. Call it when all tables have been converted. */
extern void origins_leave(void *unused);

#endif
