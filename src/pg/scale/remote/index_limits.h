/*
 * index_limits.h: what a replica's copy of an index cannot answer for this session.
 *
 * A replica has other OIDs, other settings and another physical history than this node. A scan of
 * its index must still return the rows that a scan of the table would.
 */
#ifndef NODEDB_REMOTE_INDEX_LIMITS_H
#define NODEDB_REMOTE_INDEX_LIMITS_H

#include "nodedb.h"

#include "access/skey.h"
#include "nodes/pathnodes.h"
#include "utils/rel.h"

/* The type of the table's column or expression, which can differ from what the index stores. */
extern Oid index_limits_column_type(Relation index, int column);

/* The name under which a replica has this index. */
extern const char *index_limits_name(Relation table, Relation index);

/*
 * In a branch: open the index of that name. Raises 40001 unless it is valid. It may be set aside, so
 * pass it to table_search_install().
 */
extern Relation index_limits_open(Relation rel, const char *name);
/* Whether this node has set that index aside, so that another replica should serve the scan. */
extern bool index_limits_is_set_aside(Relation rel, const char *name);

/* Whether index_limits_restrict() would leave this index as it is. */
extern bool index_limits_is_unrestricted(Relation index);
/* Remove the indexes and key columns of a remote table that the plan must not use. */
extern void index_limits_restrict(PlannerInfo *root, RelOptInfo *rel);

/*
 * Copy the conditions that a branch can evaluate, and return their number. If some are left out, the
 * executor must recheck each row.
 */
extern int index_limits_portable_keys(Relation index, ScanKey keys, int count, ScanKey portable);

/* The time zone in which these conditions must be evaluated, or "" if it does not matter. */
extern const char *index_limits_time_zone(ScanKey keys, int count);

#endif
