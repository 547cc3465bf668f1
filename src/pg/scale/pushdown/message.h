/*
 * message.h: the requests of REMOTE_SERVICE_FRAGMENT, as the coordinator writes them and a branch
 * reads them (branch/fragments.c). Both directions of each part are in message.c.
 *
 * A request has the operation, the most rows to return, the milliseconds left until
 * statement_timeout (0: none), and then:
 *
 *   FRAGMENT_OPEN  the tables, the snapshot, PostgreSQL's version, the objects, the settings, the
 *                  plan, the number of executor parameters, the options of EXPLAIN ANALYZE, the
 *                  row limit (-1: none) and the inputs
 *   FRAGMENT_MORE  the cursor's number
 *
 * The plan of a fragment with subplans is a list. Its element n is subplan n, or null.
 *
 * A reply has a FragmentStatus. A refusal is followed by its reason. Otherwise come the cursor's
 * number, the number of rows, the statistics for EXPLAIN ANALYZE and the rows. FRAGMENT_NEEDS_INPUT
 * adds the input's position, and FRAGMENT_FAILED the error. These two have statistics only if they
 * have rows, and are sent only once all members run release 0.7.
 */
#ifndef NODEDB_PUSHDOWN_MESSAGE_H
#define NODEDB_PUSHDOWN_MESSAGE_H

#include "fragment.h"

#include "lib/stringinfo.h"
#include "nodes/execnodes.h"
#include "nodes/params.h"
#include "utils/rel.h"

typedef enum FragmentOp
{
	FRAGMENT_OPEN = 0,
	FRAGMENT_MORE = 1
} FragmentOp;

typedef enum FragmentStatus
{
	FRAGMENT_FINISHED = 0, /* the branch has closed the cursor */
	FRAGMENT_UNFINISHED = 1,
	FRAGMENT_REFUSED = 2,
	FRAGMENT_NEEDS_INPUT = 3, /* the next row needs a withheld input; the cursor is closed */
	FRAGMENT_FAILED = 4		  /* the next row raises an error; likewise */
} FragmentStatus;

/* What EXPLAIN ANALYZE shows of a plan node, since the fragment was opened. */
typedef struct FragmentStatistics
{
	double rows;
	double loops;
	double startup_seconds;
	double total_seconds;
	double filtered[2];
} FragmentStatistics;

/* A table of a fragment in the branch. */
typedef struct FragmentTable
{
	Index range_index;
	Oid relid;
	Relation rel;		 /* opened by the caller */
	AttrNumber *columns; /* this node's column numbers, by the coordinator's */
} FragmentTable;

/* The catalog objects of a fragment in the branch. */
typedef struct FragmentObjects
{
	List *kinds;
	List *their_oids;
	List *own_oids;
	List *indexes; /* open */
} FragmentObjects;

extern void message_put_table(StringInfo out, Index range_index, Relation rel);
/* Read what follows the table's name. */
extern FragmentTable *message_get_table(StringInfo in, Relation rel);

/* `tables` are the open relations of fragment->tables. */
extern void message_put_objects(StringInfo out, const Fragment *fragment, const List *tables);
/* Returns NULL, or the description of an object that this node lacks. */
extern char *message_get_objects(StringInfo in, const List *tables, FragmentObjects *objects);

/*
 * Evaluate the first `count` of these ExprStates, and put their number and their values. Those at the
 * positions in `withheld` are not evaluated, which a branch accepts only if cluster_runs_0_7().
 */
extern void message_put_inputs(StringInfo out, const List *inputs, int count,
							   const Bitmapset *withheld, ExprContext *context);
/* A withheld input gets no flags, and any other PARAM_FLAG_CONST. */
extern void message_get_input(StringInfo in, ParamExternData *input);

#endif
