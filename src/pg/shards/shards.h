/*
 * shards.h: a table becomes partitions by hash, or one table again, in place (shards.c): what its files share.
 */
#ifndef NODEDB_DDL_SHARDS_H
#define NODEDB_DDL_SHARDS_H

#include "ddl/ddl_internal.h"

#include "arrays/arrays.h"
#include "placement.h"

#include "fmgr.h"
#include "utils/rel.h"

/* What a table is to become: partitions by the hash of its key, one for each of `groups`; no groups: one table. */
typedef struct Sharding
{
	Oid			relid;
	char	   *column;			/* the key's text, mostly a column's name; NULL: one table */
	Dimensions	key;			/* what it means */
	int			n_shards;
	NdGroupId  *groups;
	int			modulus;		/* the base modulus (layout.h); 0: n_shards */
	bool		groups_are_default; /* another layout of as many shards would do */
} Sharding;

typedef struct ShardsAsked
{
	FunctionCallInfo fcinfo;	/* of the function that was called */
	Sharding	p;
	List	   *tables;			/* OIDs of the partitions that change instead of p.relid (partitioned.h) */
	bool		keeps_keys;		/* each sharded table keeps its own key */
	bool		with_colocated;
} ShardsAsked;

/* ---- request.c ---- */
/* `ask` finds out from a ShardsAsked's call what is wanted, and checks it; the nodes prepare it, and the schema change is issued. */
extern void ddl_shards_ask(FunctionCallInfo fcinfo, void (*ask) (void *arg));

/* ---- shards.c: commands ---- */
/* Open a table with ACCESS SHARE. Raises 42P01 if it has been dropped, also during the wait. */
extern Relation ddl_shards_open(Oid relid);
/* Run the schema change, and report it to the client. */
extern void ddl_shards_issue(const Sharding *p);
extern void ddl_shards_report(const Sharding *p);
/* Enable or disable a shard's triggers as those of its table are, or only those of its deferrable keys. */
extern void ddl_shards_follow_triggers(Oid shard, bool only_of_keys);
pg_noreturn extern void ddl_shards_raise_changed(Oid relid);
/* Takes (regclass, name, int, regclass). The second function only raises the errors of the first. */
extern PGDLLEXPORT Datum nodedb_create_distributed_table(PG_FUNCTION_ARGS);
extern void ddl_shards_check_create(FunctionCallInfo fcinfo);
/* Raises what is wrong with it; fills in what the names mean. */
extern void ddl_shards_check(Sharding *p);
/* Fill in the key's text and the groups of a sharded table. ereports for any other table. */
extern void ddl_shards_read_layout(Oid relid, Sharding *layout);
extern void ddl_shards_check_count(int n_shards);
/* 0: as many as the groups ask for. */
extern void ddl_shards_choose_groups(Sharding *p, int n_shards);
/* The shards by remainder, and the key's text. ereports for any other table. */
extern Oid *ddl_shards_required(Oid relid, int *n, char **key);
/* The same, but returns NULL for any other table. */
extern Oid *ddl_shards_of(Oid relid, int *n, char **key_text);

/*
 * ---- catalog.c: the catalogs of a table and its indexes ----
 * The caller holds ACCESS EXCLUSIVE on all tables, and has none of them open.
 */
/* The table becomes partitioned by the hash of this key, whose operator classes are there, without partitions yet. Its rows are in a table without name and indexes of its own, whose oid is returned. */
extern Oid	ddl_shards_to_partitioned(Oid relid, const Dimensions *key);
/* An empty table for the rows of this one, without indexes, with the options of another. */
extern Oid	ddl_shards_make_heap(Oid relid, Oid options_of);
/* The options of a table or of its TOAST table, as pg_class has them; 0: none. */
extern Datum ddl_shards_options(Oid relid);
/* Replaces a relation's options without validating them. The lock of ALTER ... SET is enough. */
extern void ddl_shards_set_options(Oid relid, Datum options);
/* The reverse: a partitioned table without partitions takes over the rows of `heap`; its indexes are there and empty. */
extern void ddl_shards_to_plain(Oid relid, Oid heap);
/* Oids of a table's indexes. */
extern List *ddl_shards_indexes(Oid relid);
/* A table, or an index, gets the file of another, which gets its. */
extern void ddl_shards_exchange(Oid relid, Oid prepared);
/* The same with TOAST tables; the one that comes keeps the options that the table's had. */
extern void ddl_shards_exchange_toast(Oid relid, Oid prepared);
/* As PostgreSQL names it, when it has come from another table. */
extern void ddl_shards_rename_toast(Oid relid);

/* ---- rows.c: the rows ---- */
/* All rows of `from`, which has the columns of `table`, into the partitions, by remainder. */
extern void ddl_shards_spread(Oid table, Oid from, const Oid *shards, int n_shards);
/* All rows of the partitions into `to`, which has the columns of `table`. */
extern void ddl_shards_gather(Oid table, const Oid *shards, int n_shards, Oid to);
/* Of a table that has got its rows: all its indexes are there already. */
extern void ddl_shards_build_indexes(Oid relid);

#endif
