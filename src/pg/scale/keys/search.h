/*
 * search.h: finds the shards that have given values of a global key, with one request to each node.
 *
 * A search locks no row and waits for no writer. It locks one shard at a time.
 *
 * A request has a snapshot or none, the 32-bit number of values, and the values after their 32-bit
 * length. For each shard, its 32-bit position, its name and the name of its index follow. The reply has
 * the 64-bit watermark of group 1, and pairs of 32-bit numbers: a value and the position of its shard.
 */
#ifndef NODEDB_KEYS_SEARCH_H
#define NODEDB_KEYS_SEARCH_H

#include "capture/global_keys.h"

#include "utils/snapshot.h"

/* In the place of a value's number: this shard could not be searched. */
#define KEY_SEARCH_SKIPPED PG_UINT32_MAX

typedef struct KeyHit
{
	int count;	   /* of shards, or for a pending key of rows; up to 2 */
	int shards[2]; /* their positions */
} KeyHit;

typedef struct KeySearch
{
	GlobalKey *key;
	int count;
	StringInfoData values;
	Oid only_shard; /* InvalidOid: all shards are searched */

	/* The results. */
	KeyHit *hits;
	bool is_complete;
} KeySearch;

/* ---- search.c; all memory is in the current context ---- */

extern void key_search_encode(StringInfo out, GlobalKey *key, const Datum *values,
							  const bool *nulls);
extern KeySearch *key_search_create(GlobalKey *key);
extern KeySearch *key_search_create_one(GlobalKey *key, const Datum *values, const bool *nulls);
/*
 * Search the newest committed rows and the transaction's own, on nodes that have applied group 1 up to
 * `required`. Returns an index of group 1 that all of them had applied before they searched.
 */
extern uint64 key_search_newest(List *searches, uint64 required);
/* Search under a snapshot. With `stops_early`, a local hit spares the requests. */
extern void key_search_snapshot(KeySearch *search, Snapshot snapshot, bool stops_early);

/* ---- shard_scan.c ---- */

typedef struct SoughtValues
{
	StringInfoData bytes;
	int count;

	/* Set for the first shard. The columns of each value are adjacent. */
	Datum *values;
	bool *nulls;
	struct ScanKeyData *keys; /* an equality for each column, without a value */
	int *order;				  /* the numbers of the values in ascending order, or NULL */
} SoughtValues;

extern void shard_scan_decode(SoughtValues *sought, Relation index);
/* Append the pairs for one local shard. A null snapshot stands for the newest rows. */
extern void shard_scan(SoughtValues *sought, Relation shard, Relation index, Snapshot snapshot,
					   int position, StringInfo pairs);
extern void shard_scan_put_pair(StringInfo pairs, uint32 value, int position);
/* Whether the relation may have got its files after the snapshot was taken. */
extern bool shard_scan_is_too_new(Oid relid, Snapshot snapshot);

#endif
