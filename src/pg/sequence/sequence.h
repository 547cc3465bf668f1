/*
 * sequence.h: sequences of the cluster: nextval() never gives one value twice, whatever the node, whatever crashes.
 */
#ifndef NODEDB_SEQUENCE_H
#define NODEDB_SEQUENCE_H

#include "nodedb.h"
#include "executor/tuptable.h"
#include "lib/stringinfo.h"
#include "nodes/nodes.h"
#include "utils/rel.h"

extern void sequence_init(void);	/* hooks; init.c says when */

/* For init.c: what is shared; the leases, a hash table beside it; the name of its lock. */
#define SEQUENCE_LOCK "nodedb leases"
extern Size sequence_shmem_size(void);
extern Size sequence_shmem_entries(void);
extern void sequence_shmem_init(void *at, bool found);

/*
 * The applier inserted or changed this row of `rel`: when it is a row of nodedb.sequences that was set anew, this node's share of the sequence is
 * dropped. Cheap for other tables. Call it after the row is changed, in the transaction that changed it.
 */
extern void sequence_row_applied(Relation rel, TupleTableSlot *slot);
/*
 * For rewrites of tables (ddl/rewrite.c), whose expressions no planner sees. Calls in an expression that is not analyzed yet become ours, in place; true:
 * there were some.
 */
extern bool sequence_raw_calls(Node *expr);
/* Would this expression, as it is, draw from PostgreSQL's own sequence where the cluster's is meant? */
extern bool sequence_draws_locally(Node *expr);
/* This transaction made the sequence, and PostgreSQL drew from it without us: the cluster's goes on from there. */
extern void sequence_was_used_alone(Oid sequence);
/*
 * For a session whose statements run in two processes (branch/): how many values it has drawn; what currval() and lastval() answer because of those above a number, as a part of a
 * message; and the same read in the other process.
 */
extern uint64 sequence_draws(void);
extern void sequence_put_drawn(StringInfo out, uint64 above);
extern void sequence_take_drawn(StringInfo message);
/*
 * Such a session draws the values of its client's node (loan.c). Origin: lend a value of each sequence among these relations; answer a
 * call; take back what is left.
 */
extern void sequence_lend(StringInfo out, List *relations);
extern void sequence_answer(StringInfo request, StringInfo answer);
extern void sequence_take_back(StringInfo message);
/* Branch: how it calls its origin, NULL: it draws its own node's values; take what was lent; give it back, which looks nothing up. */
typedef void (*SequenceCall) (StringInfo request, StringInfo answer);
extern SequenceCall sequence_call;
extern void sequence_borrow(StringInfo message);
extern void sequence_give_back(StringInfo out);
/* The lease worker has something to do. */
extern void sequence_wake_worker(void);

/* For chores.c, whose process takes the leases: once, and again and again. */
typedef struct SequenceWork
{
	bool		done;			/* there was something to do */
	int			open;			/* questions that could not be answered yet */
	bool		late;			/* local sequences could not be brought up to date */
} SequenceWork;

extern void sequence_work_begin(void);
extern SequenceWork sequence_work(MemoryContext context);

#endif
