/*
 * sequence.h: sequences of the cluster: nextval() never gives one value twice, whatever the node, whatever crashes.
 */
#ifndef NODEDB_SEQUENCE_H
#define NODEDB_SEQUENCE_H

#include "nodedb.h"
#include "executor/tuptable.h"
#include "nodes/nodes.h"
#include "utils/rel.h"

extern void position_init(void);	/* registers the scan of ordered sequences */
extern bool sequence_was_replicated;	/* this session has used a replicated one, so draw.c has its currval(), even after leave_cluster() */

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
/* This transaction made the sequence, and PostgreSQL drew from it without us: the cluster's goes on from there. */
extern void sequence_was_used_alone(Oid sequence);
/*
 * Before a replicated sequence becomes local on this node, move the local sequence past every value that any node has used. The caller holds a
 * lock that conflicts with nextval(). This changes no replicated table, and works on a node that has left its cluster.
 */
extern void sequence_make_local(Oid sequence);

typedef struct StoredValuesResult
{
	int			moved_count;	/* sequences */
	int			unchecked_count;	/* tables */
} StoredValuesResult;

/* For databases_run() on a server that is to replace its cluster (stored.c). Adds to a StoredValuesResult. */
extern void sequence_pass_stored_values(void *result);

/* For housekeeping.c, whose process takes the leases: once, and again and again. */
typedef struct SequenceWork
{
	bool		done;			/* there was something to do */
	int			open;			/* questions that could not be answered yet */
	bool		late;			/* local sequences could not be brought up to date */
} SequenceWork;

extern void sequence_work_begin(void);
extern SequenceWork sequence_work(MemoryContext context);

#endif
