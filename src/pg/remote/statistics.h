/*
 * statistics.h: copies a table's planner statistics from a replica.
 *
 * That covers the sizes and the pg_statistic rows of the table and its indexes. It does not cover
 * extended statistics.
 */
#ifndef NODEDB_REMOTE_STATISTICS_H
#define NODEDB_REMOTE_STATISTICS_H

#include "nodedb.h"

#include "lib/stringinfo.h"
#include "utils/rel.h"

/* For both, the caller has locked the table in SHARE UPDATE EXCLUSIVE mode. */
extern void statistics_export(StringInfo out, Relation table);
extern void statistics_import(StringInfo in, Relation table);

extern void statistics_set_size(Relation rel, BlockNumber pages, double tuples);

/* Installs the utility hook for ANALYZE and VACUUM (analyze.c). */
extern void remote_analyze_init(void);

#endif
