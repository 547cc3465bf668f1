/*
 * colocation.h: proves from a finished plan that a join matches only rows of corresponding shards.
 */
#ifndef NODEDB_PUSHDOWN_COLOCATION_H
#define NODEDB_PUSHDOWN_COLOCATION_H

#include "nodedb.h"

#include "nodes/plannodes.h"

#define NO_SHARD (-1)

/* How the shards that have been seen are hashed and placed. Set range_table, and zero the rest. */
typedef struct Colocation
{
	const List *range_table;
	int modulus; /* the greatest one */
	int *moduli; /* for each of its remainders: the modulus of the shard that has it, or 0 */
	Oid operator_family;
	Oid collation;
	NdGroupId *groups;		   /* by remainder */
	struct ShardTable *tables; /* by range table index */
} Colocation;

/* The remainder of all tables in the tree, or NO_SHARD unless they are colocated with the others. */
extern int colocation_shard_of(Colocation *colocation, Plan *plan);
/* Whether the join's own conditions equate the distribution columns of its inputs. */
extern bool colocation_joins_on_key(const Colocation *colocation, Plan *join);
/* Whether each member of `append`, the loop's inner input, is searched for the outer row's key. */
extern bool colocation_probes_by_key(const Colocation *colocation, NestLoop *loop, Plan *append);

#endif
