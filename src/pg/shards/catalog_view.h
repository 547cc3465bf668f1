/*
 * catalog_view.h: lets a query read the catalogs as if sharded tables were plain ones.
 *
 * A view *merges* some sharded tables. Their shards have no rows, and each table and its indexes
 * take the columns that describe storage from the first shard. listing.c and dump.c choose the view.
 *
 * Invariant: one view applies to the whole query. Whatever its conditions are, it finds either a
 * plain table, or a partitioned table with all its shards.
 */
#ifndef NODEDB_SHARDS_CATALOG_VIEW_H
#define NODEDB_SHARDS_CATALOG_VIEW_H

#include "hooks.h"

typedef enum CatalogView
{
	VIEW_OF_TABLES,		 /* merges all sharded tables */
	VIEW_OF_PARTITIONS,	 /* merges those that are partitions themselves */
	VIEW_OF_CONSTRAINTS, /* only hides the foreign keys that PostgreSQL has derived for shards */
	VIEW_OF_DUMP		 /* merges those that dump.c has chosen */
} CatalogView;

typedef struct ViewedRelation
{
	Oid relid;
	bool is_hidden;
	HeapTuple first_shard; /* its row of pg_class, or NULL unless the relation is merged */
	/* In a dump, one shard's row of pg_seclabel becomes a label on a column of its table. */
	text *label;
	Oid labeled_table;
	AttrNumber labeled_column;
	const char *note; /* for the label of a shard that is dumped itself (own_access.h) */
} ViewedRelation;

extern void catalog_view_apply(Query *query, CatalogView view);
/* Another column of the same catalog row. Its type must not be collatable. */
extern Var *catalog_view_column_beside(const Var *column, AttrNumber number, Oid type);

/* ---- dump.c ---- */

extern bool shard_dump_is_running(void);
extern void shard_dump_adapt_query(Query *query, bool database_has_shards);
/* Returns NULL unless the relation is a merged table of this dump, its shard, or has a note. */
extern const ViewedRelation *shard_dump_find(Oid relid);
/* Whether the table is sharded, and its shards have nothing of their own. */
extern bool shard_dump_is_whole(Oid relid);
extern void shard_dump_check_locked(const LockStmt *stmt);

/* Shard a table as its label says. Returns false for any other label. */
extern bool shard_dump_restore_label(const SecLabelStmt *stmt);

#endif
