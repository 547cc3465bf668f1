/*
 * arrays.h: the tiles of an array. This module determines a cell's tile (tile.c), builds the
 * partition key that keeps each tile in one shard (dimensions.c), and sorts rows by tile (order.c,
 * pairs.c).
 *
 * An array is a table whose partition key consists of its dimensions. The key is replicated and
 * displayed as text. That text is either a column name, whose values are hashed individually, or
 * pairs of a column and the tile extent along it, such as {{x,64},{y,64}}.
 *
 * Invariants:
 * 1. Equal values are in the same tile, so the key's equality is the type's equality. Primary keys,
 *    ON CONFLICT and partition pruning therefore work as with any other key.
 * 2. The tile depends only on the value, the type and the extent, on every node and in every
 *    release.
 */
#ifndef NODEDB_ARRAYS_H
#define NODEDB_ARRAYS_H

#include "compat.h"

#include "access/tupdesc.h"
#include "fmgr.h"
#include "nodes/pg_list.h"
#include "utils/partcache.h"

#define DIMENSIONS_MAX 8
/* The maximum length of a key's text. Quoting can double the length of a name. */
#define DIMENSIONS_TEXT_MAX (DIMENSIONS_MAX * (2 * NAMEDATALEN + 40) + 8)

/* ---- tile.c ---- */

/* The size of a tile along one dimension. */
typedef struct TileExtent
{
	Oid type;	/* the dimension's base type */
	int64 step; /* numbers, days, or microseconds */
	double real_step;
} TileExtent;

/*
 * Parse an extent given by a user: a number, or an interval for a time. Raises an error if the text
 * is invalid.
 */
extern TileExtent tile_extent_typed(Oid type, const char *text);
/* Parse or print an extent in the format that nodedb stores. */
extern TileExtent tile_extent_read(Oid type, const char *text);
extern char *tile_extent_text(const TileExtent *e);
/* Can values of this type have tiles? */
extern bool tile_has_type(Oid type);
/* Return the number of the tile that contains the value. Tile 0 starts at zero. */
extern int64 tile_number(const TileExtent *e, Datum value);
/* If the function is the hash function of a tile operator class, set *e and return true. */
extern bool tile_extent_of_function(Oid function, TileExtent *e);
/* Set up that hash function, even if its operator class does not exist yet. */
extern void tile_hash_function(const TileExtent *e, FmgrInfo *function);

/* ---- dimensions.c ---- */

typedef struct Dimension
{
	AttrNumber column;
	bool tiled; /* false if each value is hashed individually */
	TileExtent extent;
} Dimension;

typedef struct Dimensions
{
	int n;
	Dimension at[DIMENSIONS_MAX];
} Dimensions;

/* Parse a key's text. Returns NULL, or the name of a column that desc does not have. */
extern const char *dimensions_read(const char *key, TupleDesc desc, Dimensions *d);
extern char *dimensions_text(const Dimensions *d, TupleDesc desc);
/* Return the key's text, or NULL unless the table is hash-partitioned by plain columns. */
extern char *dimensions_of_partitions(PartitionKey key, TupleDesc desc);
extern bool dimensions_have_tiles(const Dimensions *d);
/* Get the functions and collations that compute_partition_hash_value() needs. */
extern void dimensions_hash(const Dimensions *d, TupleDesc desc, FmgrInfo *hash, Oid *collations);
/* Return the commands that create the missing operator classes. They require a superuser. */
extern List *dimensions_commands(const Dimensions *d);
extern void dimensions_classes(const Dimensions *d, TupleDesc desc, Oid *classes);

/* ---- order.c ---- */

/* Sorts rows by tile, and within a tile by the values of the dimensions. */
typedef struct TileOrder TileOrder;

extern TileOrder *tile_order_begin(const Dimensions *d, TupleDesc rows);
/* `place` is an arbitrary number that tile_order_next() returns with the row. */
extern void tile_order_put(TileOrder *o, int64 place, const Datum *values, const bool *nulls);
/* Returns false after the last row. The results are valid until the next call. */
extern bool tile_order_next(TileOrder *o, int64 *place, Datum **values, bool **nulls);
extern void tile_order_end(TileOrder *o);

/* ---- pairs.c ---- */

typedef struct Pairs Pairs;

extern Pairs *pairs_begin(void);
extern void pairs_put(Pairs *p, int64 first, int64 second);
extern bool pairs_next(Pairs *p, int64 *first, int64 *second);
extern void pairs_end(Pairs *p);

#endif
