/*
 * sizes.h: measures the files of a relation, on this node or on a replica.
 *
 * The size functions (redirect/sizes.c) use it, and branch/sizes.c answers its requests.
 */
#ifndef NODEDB_REMOTE_SIZES_H
#define NODEDB_REMOTE_SIZES_H

#include "nodedb.h"

#include "common/relpath.h"
#include "fmgr.h"
#include "lib/stringinfo.h"
#include "nodes/parsenodes.h"
#include "storage/block.h"

/* The size of a relation that does not exist. */
#define SIZE_MISSING (-1)

/* The numbers of both enums are on the wire. */
typedef enum SizeFunction
{
	SIZE_OF_FORK = 0, /* pg_relation_size() */
	SIZE_OF_TABLE = 1,
	SIZE_OF_INDEXES = 2,
	SIZE_IN_TOTAL = 3
} SizeFunction;

/* Which of a table's relations is measured. The names of TOAST relations differ between nodes. */
typedef enum SizePart
{
	SIZE_PART_TABLE = 0,
	SIZE_PART_INDEX = 1,
	SIZE_PART_TOAST = 2,
	SIZE_PART_TOAST_INDEX = 3
} SizePart;

typedef struct SizeQuestion
{
	SizeFunction function;
	ForkNumber fork; /* MAIN_FORKNUM unless the function takes one */
} SizeQuestion;

/* A relation of a remote table, by the names that it has on all nodes. */
typedef struct SizeTarget
{
	NdGroupId group;
	SizePart part;
	NameData schema;
	NameData table;
	NameData index; /* empty for the other parts */
} SizeTarget;

/* PostgreSQL's answer for this node's files, or SIZE_MISSING. */
extern int64 sizes_measure_here(Oid relid, SizeQuestion question);
/*
 * The answer at the group's place, or SIZE_MISSING. `relid` is the target on this node, and need not
 * be locked. Raises 57P03 if no replica answers.
 */
extern int64 sizes_measure_remotely(Oid relid, const SizeTarget *target, SizeQuestion question);

/* The shards whose sizes count as this table's, or NIL. Takes no lock. */
extern List *sizes_shards(Oid relid);
/* What ANALYZE should record as relpages of a partitioned table. */
extern BlockNumber sizes_parent_pages(Oid relid);

/* Before planning: marks the calls in nodedb's views, and returns whether the query needs a size. */
extern bool sizes_prepare_query(Query *query);
/* Whether a call of pg_total_relation_size() has that mark, and so describes this node's disk. */
extern bool sizes_call_is_local(FunctionCallInfo fcinfo);
/* Whether the view also shows that size by itself, and not only in a group's sum. */
extern bool sizes_call_is_shown(FunctionCallInfo fcinfo);

#endif
