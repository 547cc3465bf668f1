/*
 * statistics.h: gives this node planner statistics for rows that are on other nodes.
 *
 * A remote table gets a copy of a replica's sizes and pg_statistic rows, for the table and its
 * indexes. That does not cover extended statistics. A partitioned table's statistics are computed
 * here, from a sample of every partition. ANALYZE does both (analyze.c), and so does a background
 * worker (statistics_worker.c).
 *
 * The caller of a function that takes a table has locked it, in SHARE UPDATE EXCLUSIVE mode if the
 * function changes its statistics.
 */
#ifndef NODEDB_REMOTE_STATISTICS_H
#define NODEDB_REMOTE_STATISTICS_H

#include "nodedb.h"

#include "catalog/pg_statistic.h"
#include "lib/stringinfo.h"
#include "utils/rel.h"

/* The first byte of a request to REMOTE_SERVICE_MAINTENANCE. The table's name follows. */
typedef enum StatisticsOp
{
	STATISTICS_ANALYZE = 0, /* analyze the table, and export the result */
	STATISTICS_COPY = 1,	/* export what the replica has */
	STATISTICS_SAMPLE = 2
} StatisticsOp;

typedef struct StatisticsRow
{
	Datum values[Natts_pg_statistic];
	bool nulls[Natts_pg_statistic];
} StatisticsRow;

/* ---- statistics.c ---- */

extern StringInfo statistics_begin_request(StatisticsOp op, Relation table);
extern StringInfo statistics_send_request(StringInfo request, Relation table);

extern void statistics_export(StringInfo out, Relation table, bool with_columns);
extern void statistics_import(StringInfo in, Relation table);
/* A hash of the column statistics that is the same for a copy on another node. 0: there are none. */
extern uint64 statistics_fingerprint(Relation table);

/* The number of rows that the table has now, as estimated on this node. */
extern double statistics_row_count(Relation table);
extern void statistics_set_size(Relation rel, BlockNumber pages, double tuples);
/* Fills in the row's key. An unchanged row is not written again. */
extern void statistics_store_column(Relation rel, AttrNumber attnum, StatisticsRow *row);
/* How many transactions ago the column statistics last changed, or PG_UINT32_MAX without any. */
extern uint32 statistics_age(Relation table);

/* ---- statistics_parent.c ---- */

/* Whether a partition, at any level, is stored on only some nodes. This takes no locks. */
extern bool statistics_parent_is_spread(Oid parent);
/* Like find_all_inheritors() without locks, which fails if one of the tables is dropped meanwhile. */
extern List *statistics_list_inheritors(Oid parent);
/* Whether the partitions have changed enough since the parent was last analyzed. */
extern bool statistics_parent_is_due(Relation parent);
/* The sizes of the remote partitions must be current. */
extern void statistics_analyze_parent(Relation parent);

/* ---- analyze.c ---- */

/* Run PostgreSQL's ANALYZE on this table, without its partitions and without the utility hooks. */
extern void statistics_analyze_locally(Relation table);
/* Wait until this transaction can see the group's commits so far, or raise 57P03. */
extern void statistics_await_group(NdGroupId group);
/* Analyze the table that another node's request names, if it still exists. */
extern void statistics_execute_request(StringInfo body);

/* ---- statistics_worker.c ---- */

/* Cancel the worker's task if another process waits for this table, which the task has locked. */
extern void statistics_yield_table(Oid relid);
/*
 * For the home database's lease worker, with the DATABASE_WORK flags that it has taken. Returns the
 * milliseconds until the next call is due.
 */
extern long statistics_worker_start_if_due(uint32 work);

#endif
