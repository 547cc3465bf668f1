/*
 * repair.h: a node repairs tables in which a majority of the voters has other rows (README.md).
 */
#ifndef NODEDB_REPAIR_H
#define NODEDB_REPAIR_H

#include "operate/compare/vote.h"

/* A chore of the lease worker: starts the repair worker if needed. False: call again soon. */
extern bool repair_start_if_needed(void);

/* ---- inside this folder ---- */

/* Changes whenever rows that were read earlier may no longer fit the table's columns. */
typedef struct TableLayout
{
	Oid file;
	int column_count; /* including dropped columns */
} TableLayout;

/* A table that differs on this node, or may. */
typedef struct Repair
{
	Oid relid;				 /* InvalidOid if no replicated table has the name any more */
	CompareRange whole;		 /* all of the table */
	List *ranges;			 /* CompareRange, from nodedb.differences */
	int64 difference_number; /* the highest one among those ranges, or 0 */
	bool is_copying;		 /* its group is not ready on this node, so the repair must wait */
	bool index_checked;
	bool has_corrupt_index; /* that is why the repair failed */
	bool indexes_set_aside;
	bool is_unverified; /* in some vote, this node was the majority by itself */
	uint64 rows_changed;
	char *error; /* why the repair failed, or NULL; in `context` */
	MemoryContext context;
} Repair;

/* suspects.c. These run their own transactions, and allocate in the current memory context. */
/* Set *repairs to a list of Repair. Returns false if the query failed. */
extern bool repair__list(List **repairs);
/* Write the outcome to nodedb.repairs. */
extern void repair__record(Repair *repair);

/* patch.c. These run inside a transaction, and raise errors. */
extern TableLayout repair__layout(Oid relid);
/* Raise an error if the table has a primary key that does not find all its rows. */
extern void repair__check_primary_key(Oid relid);
/* Have the table's indexes rebuilt, because their entries may point to lost rows. */
extern void repair__set_indexes_aside(Oid relid, bool with_primary_key);
/* Whether an index of the table waits for its first rebuild. */
extern bool repair__is_rebuilding_indexes(Oid relid);
/*
 * Apply the difference between the lists of a vote. `layout` was taken before the vote. The caller
 * has set apply_active.
 */
extern void repair__patch(Repair *repair, const Vote *vote, TableLayout layout);

#endif
