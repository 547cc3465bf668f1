/*
 * shard_tree.h: tells shards from the partitions that an application has created.
 *
 * A table is *sharded* if it is partitioned by hash into replicated tables whose names end in their
 * remainders, no remainder is missing, and one partition has a placement label. That survives a
 * dump. A sharded table may itself be a partition, for example by time.
 *
 * These functions read only replicated catalog rows, so all nodes agree at a given log position.
 * They take no locks, and accept the OID of a dropped relation.
 */
#ifndef NODEDB_SHARD_TREE_H
#define NODEDB_SHARD_TREE_H

#include "nodedb.h"

#include "nodes/parsenodes.h"

/* The label of a partitioned table's distribution column is this prefix and a list of groups. */
#define SHARD_TREE_LABEL_PREFIX "shards "
/* The labels that a restore may put on a shard's row type (shards/own_access.h). */
#define SHARD_TREE_OWN_PRIVILEGES "own privileges"
#define SHARD_TREE_OWN_ROW_SECURITY SHARD_TREE_OWN_PRIVILEGES " and row security"

typedef struct ShardIdentity
{
	Oid relid;
	Oid table; /* InvalidOid unless the relation is a shard */
	int remainder;
} ShardIdentity;

extern bool nodedb_show_shards;
extern bool nodedb_shard_triggers;

/* Whether this calls one of the procedures that create or replace shards. */
extern bool shard_tree_is_sharding_call(const CallStmt *stmt);
/* A function of the extension that takes one OID, or InvalidOid if its version is too old. */
extern Oid shard_tree_function(const char *name);
/* The same for one that takes a value of the given type and a tid. */
extern Oid shard_tree_tid_function(const char *name, Oid type);

/*
 * A node that joins has the newest extension, but must replay each command as its origin ran it.
 * The command's record therefore has this mark among its settings if the origin had version 0.7.
 */
#define SHARD_TREE_RECORD_MARK "nodedb_origin.shard_trees"
/* During a replay, whether the record has the mark. Otherwise NULL. */
extern const bool *shard_tree_replayed_mark;

static inline bool shard_tree_is_supported(void)
{
	if (shard_tree_replayed_mark != NULL)
		return *shard_tree_replayed_mark;
	return OidIsValid(shard_tree_function("shard_parent_name"));
}

/* The table or index of which this one is a partition, or InvalidOid. */
extern Oid shard_tree_parent(Oid relid);
/* The topmost such parent, or else the relation itself. */
extern Oid shard_tree_root(Oid relid);
extern bool shard_tree_is_sharded(Oid relid);
extern bool shard_tree_is_shard(Oid relid);
/* This is cached, so it can be called for each row. */
extern ShardIdentity shard_tree_identify(Oid relid);
/* The shard's table, or InvalidOid if it is no shard or the extension is too old. */
extern Oid shard_tree_table_of(Oid relid);
/* Whether the database has a table that is partitioned by hash. This is cached too. */
extern bool shard_tree_may_exist(void);
/* The partitions, if one is named or labeled like a shard. Release 0.6 labeled none in group 1. */
extern List *shard_tree_possible_shards(Oid relid, bool with_any_name);
/* The name of a table or index as the application knows it: for a shard's, that of its parent. */
extern char *shard_tree_application_name(Oid relid);
/* The tables at or below this one that hold rows as the application sees it, sharded or not. */
extern List *shard_tree_leaves(Oid relid);
/* Give a new shard its placement label. */
extern void shard_tree_label(Oid shard, NdGroupId group);
/* The groups in a column's label, as integers, or NIL if it is no such label. */
extern List *shard_tree_parse_label(const char *label);
extern bool shard_tree_is_access_note(const char *label);

#endif
