/*
 * statement.h: a statement that is started here, and whose rows a branch reads and changes.
 */
#ifndef NODEDB_BRANCH_STATEMENT_H
#define NODEDB_BRANCH_STATEMENT_H

#include "nodedb.h"

#include "executor/executor.h"

typedef struct Statement Statement;

extern void statement_init(void); /* callbacks of transactions */

/* In the place of the executor's four steps. start: what would have started it. */
extern void statement_start(QueryDesc *query, int eflags, ExecutorStart_hook_type start);
extern void statement_run(Statement *s, ScanDirection direction, uint64 count);
extern void statement_finish(Statement *s);
extern void statement_end(Statement *s); /* before the executor's own */
/* NULL: it runs here. */
extern Statement *statement_of(const QueryDesc *query);

#endif
