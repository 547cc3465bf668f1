/*
 * keepers.h: a transaction runs on one node; its rows are waited for on the nodes that lead them.
 */
#ifndef NODEDB_BRANCH_KEEPERS_H
#define NODEDB_BRANCH_KEEPERS_H

#include "branch/link.h"

#include "executor/tuptable.h"
#include "nodes/lockoptions.h"
#include "utils/rel.h"

/* What role_keep_row does (role.h), in the process that runs the transaction. */
extern bool keepers_wait(Relation rel, ItemPointer tid, TupleTableSlot *next, LockTupleMode mode,
						 bool waits);
/* Origin: the answer to a call k of the transaction's branch, which is on that node. */
extern void keepers_answer(NdNodeId runs_on, StringInfo request, StringInfo answer);
/* Keeper: the same for a row of this node, which follows the hash in a request K. */
extern void keepers_keep(uint64 hash, StringInfo request, StringInfo answer);

/* Has this transaction asked for a row, here or elsewhere? */
extern bool keepers_asked(void);
/* A statement that may wait for rows of this node begins, or ends. */
extern void keepers_statement(bool runs);
/* A rollback to a savepoint may have let some rows go. */
extern void keepers_forget(void);
/* End of the transaction. Raises nothing. */
extern void keepers_end(void);

#endif
