/*
 * index_aside.h: indexes that this node has set aside, because they rejected a committed row or
 * could not be built. repair/index_rebuild.c brings them back into use.
 *
 * The mark is a page in the index's visibility map fork, which PostgreSQL leaves unused. It thus
 * stays with the incomplete file through a crash, a node copy, SET TABLESPACE and an ALTER TABLE
 * that reuses the file, and it disappears with that file at REINDEX, TRUNCATE or DROP. The catalogs
 * do not change, so schema changes, pg_dump and logical decoding see the same index on every node.
 *
 * Invariants:
 * 1. No query reads an index that is set aside. The planner does not see it, and code that scans an
 *    index without the planner asks index_is_set_aside().
 * 2. An index is set aside under an ACCESS EXCLUSIVE lock on its table, so no transaction that has
 *    a plan with the index, or an uncommitted row in it, outlives that step.
 * 3. While a unique or exclusion index is set aside, this node's sessions add no row versions to
 *    the table. They may delete rows, which is how a duplicate is removed.
 * 4. The mark is not transactional. A rollback leaves a complete index set aside, which is safe.
 */
#ifndef NODEDB_INDEX_ASIDE_H
#define NODEDB_INDEX_ASIDE_H

#include "compat.h"

#include "datatype/timestamp.h"
#include "nodes/pg_list.h"
#include "utils/relcache.h"

/* The numbers are stored. */
typedef enum IndexState
{
	INDEX_IN_USE = 0,
	INDEX_SET_ASIDE = 1, /* appliers leave it out */
	INDEX_REBUILDING = 2 /* still set aside, but appliers insert into it again */
} IndexState;

typedef struct IndexMark
{
	uint32 magic;
	uint32 state;			/* IndexState */
	uint32 failed_rebuilds; /* since it was set aside */
	uint32 unused;
	TimestampTz changed_at;
	char reason[488]; /* the last error */
} IndexMark;

/* The OIDs of a locked table's indexes that are set aside. The answer is cached, and usually NIL. */
extern List *index_aside_of_table(Oid relid);
extern bool index_is_set_aside(Relation index);
/* Whether this node refuses new rows while the index is set aside. */
extern bool index_aside_refuses_writes(Relation index);
/* Raise an error if invariant 3 forbids a new row version in this table. */
extern void index_aside_check_write(Relation rel);
/* Raise an error if the index is set aside. */
extern void index_aside_check_read(Relation index);
pg_noreturn extern void index_aside_raise_unusable(Relation index);

/* Set an index aside and log the reason. This locks its table, and waits for that lock. */
extern void index_set_aside(Relation index, const char *reason);

/* The pages of the fork. The numbers are stored. */
typedef enum IndexPage
{
	INDEX_PAGE_MARK = 0,
	INDEX_PAGE_NOTES = 1 /* index_notes.h */
} IndexPage;

/* A page that was never written reads as zeros. */
extern void index_aside_read_page(Relation index, IndexPage page, void *data, Size size);
extern void index_aside_write_page(Relation index, IndexPage page, const void *data, Size size);

/* Read the mark of an open index. Without one, the state is INDEX_IN_USE. */
extern IndexMark index_aside_read_mark(Relation index);
/* Replace the mark. The caller holds at least SHARE UPDATE EXCLUSIVE on the table. */
extern void index_aside_write_mark(Relation index, IndexMark mark);

/*
 * While this is set, the table access method calls it before it scans a table for an index build.
 * If it returns true, the index is built without rows, and the function must have marked it.
 */
extern bool (*index_aside_skips_build)(Relation table, Relation index);
/* While this is set, no index is built in parallel, because a worker would not skip its scan. */
extern bool index_aside_builds_serially;

#endif
