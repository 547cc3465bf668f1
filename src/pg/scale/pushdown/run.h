/*
 * run.h: one execution of a fragment, as the coordinator sees it (scan.c, run.c, explain.c).
 */
#ifndef NODEDB_PUSHDOWN_RUN_H
#define NODEDB_PUSHDOWN_RUN_H

#include "hashed_scan.h"
#include "message.h"

#include "scale/remote/places.h"
#include "scale/remote/row_codec.h"

#include "nodes/execnodes.h"

/* Identifies a set of rows, whatever their order. */
typedef struct RowDigest
{
	uint64 count;
	uint64 sum; /* of their hashes */
} RowDigest;

typedef struct FragmentState
{
	CustomScanState node;
	Fragment fragment;
	int executor_flags;
	bool runs_here;	 /* the coordinator runs the outer plan itself */
	List *inputs;	 /* ExprStates of custom_exprs */
	dlist_node link; /* among the fragments of this process's queries */
	MemoryContextCallback on_delete;

	Bitmapset *needed_inputs; /* the lazy ones that a replica has asked for */
	bool withholds_inputs;
	RowDigest read;		/* since the last start; summed only if a later start may need it */
	RowDigest returned; /* before that start, and therefore to be skipped */

	bool is_started;
	struct SentInputs *sent; /* the row limit and the inputs that it was started with */
	StringInfoData sent_settings;
	bool has_all_rows;	   /* they came in one batch, so a rescan can repeat them */
	PlacePin pin;		   /* held while the branch has a cursor */
	int cursor;			   /* 0: the branch has no more rows */
	FragmentStatus status; /* of the last reply */
	int batch_rows;		   /* to ask for next */
	StringInfoData batch;  /* the encoded rows of the last reply */
	int rows_left;		   /* in the batch */
	int row_count;		   /* of the batch */
	MemoryContext row_context;
	const struct RowFormat *format;

	HashedScan hashed; /* zero until it has been considered */
	bool runs_hashed;  /* implies runs_here */

	/* For EXPLAIN ANALYZE. */
	NdNodeId replica;
	uint64 rows_received;
	uint64 request_count;
	FragmentStatistics *reported; /* by the current execution, for each node in preorder */
} FragmentState;

/* ---- run.c ---- */

/* Start these fragments at the same time. One that its replica refuses gets runs_here set. */
extern void run_start(const List *states);
/* Fill the slot with the next row, or clear it. Returns false if that row needs a withheld input. */
extern bool run_next_row(FragmentState *state, TupleTableSlot *slot);
/* The withheld input that the next row is known to need, or NULL. */
extern const Expr *run_missing_input(const FragmentState *state);
/* Stop the fragment, so that run_start() sends it that input. */
extern void run_release_input(FragmentState *state);
/* Executor parameters have changed, so the inputs that use them are lazy again. */
extern void run_forget_needed_inputs(FragmentState *state);
/* Stop the execution. Raises no error, and may follow an abort. */
extern void run_stop(FragmentState *state);

/* ---- explain.c ---- */

struct ExplainState;
extern void fragment_explain(CustomScanState *node, List *ancestors, struct ExplainState *explain);
extern void fragment_statistics_put(StringInfo reply, PlanState *top);
/* Add them to the outer plan's nodes, which have not run here. */
extern void fragment_statistics_get(StringInfo reply, FragmentState *state);

#endif
