/*
 * there.h: the transaction of this session that a branch runs, from its beginning to its end.
 */
#ifndef NODEDB_BRANCH_THERE_H
#define NODEDB_BRANCH_THERE_H

#include "branch/link.h"
#include "branch/values.h"

#include "executor/execdesc.h"

extern void there_init(void); /* callbacks of transactions */

/* Has a branch the transaction? And does it run there, or has it come home under a savepoint? */
extern bool there_is_open(void);
extern bool there_runs(void);
/* Has it done nothing here that a branch would lack? */
extern bool there_may_begin(void);
/* It has, from now on. */
extern void there_never(void);
/* False: that node takes no branches now, or not for this role. The statement runs here then. */
extern bool there_could_begin(NdNodeId node, const char *address);

/* Run it there. take gets its rows and its tag. */
extern void there_run(const QueryDesc *query, const RowReader *reader, LinkTake take, void *arg);
/* The same for a command without parameters and rows. */
extern void there_command(const PlannedStmt *plan, const char *text);
/*
 * `what` can run only here. True: the transaction has changes here now that it had not before.
 * bound: why the caller could not go on with them, a sentence; or NULL. Raises 40001.
 */
extern bool there_come_home(const char *what, const char *bound);

#endif
