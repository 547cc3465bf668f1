/*
 * rewrite_reads.h: refuses the queries that would see a table half converted by ALTER TABLE.
 */
#ifndef NODEDB_DDL_REWRITE_READS_H
#define NODEDB_DDL_REWRITE_READS_H

#include "ddl_internal.h"

#include "executor/execdesc.h"

typedef struct RewriteReads RewriteReads;

/* Call this just before the command runs. Returns NULL if it gives no column new values. */
extern RewriteReads *rewrite_reads_begin(const DdlCommand *c);
/*
 * Before a query is planned, replace the new columns of a half converted table with NULL, which is
 * their value in the old rows. Returns the tables on which the plan must then depend.
 */
extern List *rewrite_reads_adapt(const RewriteReads *reads, Query *query);
/* Check a query that has been started while the command runs. */
extern void rewrite_reads_check(const RewriteReads *reads, const QueryDesc *query,
								bool in_rewrite_trigger);

#endif
