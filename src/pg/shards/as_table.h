/*
 * as_table.h: makes a sharded table behave like the plain table that the application has created.
 */
#ifndef NODEDB_SHARDS_AS_TABLE_H
#define NODEDB_SHARDS_AS_TABLE_H

#include "hooks.h"
#include "util/function_calls.h"

#include "parser/parse_node.h"

/* ---- listing.c ---- */

/* Hide the shards from a query on pg_class or pg_constraint, if it is a listing. */
extern void listing_hide_shards(Query *query);
/* Whether nothing may be hidden from this query. */
extern bool listing_needs_real_catalogs(Query *query);

/* ---- drops.c ---- */

/* Call these around a command. The first returns the tables that it may cascade to. */
extern List *shard_drops_begin(const Node *stmt);
extern void shard_drops_check(const List *tables, const Node *stmt);

/* ---- own_schema.c ---- */

/* Hide the schema nodedb from a query on pg_namespace, if it excludes the system schemas. */
extern void own_schema_hide(Query *query);
/* Hide its relations from a query on pg_class that tests their names, but not their schemas. */
extern void own_schema_hide_from_search(Query *query);

/* ---- definitions.c ---- */

/* Adapts ALTER TABLE and CREATE INDEX, and ignores other commands. */
extern void shard_definitions_adapt(UtilityCall *call);

/* ---- system_columns.c ---- */

extern PlannerHook shard_system_columns_plan;
extern CallFilter shard_system_columns_wants_call;
/* Describes a constraint, generated column or WHEN clause with tableoid or ctid, or returns NULL. */
extern const char *shard_system_columns_find_misuse(Oid relid, bool only_new);
/* Raises an error if this transaction has added one to a table with shards. */
extern void shard_system_columns_check_altered(Oid relid);

/* ---- jit.c ---- */

extern PlannerHook shard_jit_plan;

/* ---- tid_paths.c ---- */

extern void shard_tid_paths_add(PlannerInfo *root, RelOptInfo *rel, const RangeTblEntry *entry);

/* ---- statements.c ---- */

extern PlannerHook shard_statements_plan;
extern ExecutorHook shard_statements_executor_start;
extern UtilityHook shard_statements_utility;

/* Raises an error if the table's TABLESAMPLE clause would mean something else for its shards. */
extern void shard_statements_check_sample(const RangeTblEntry *table);
/* For ONLY in an inlined function. If true, the relation has been described again as a parent. */
extern bool shard_statements_ignore_only(PlannerInfo *root, Oid relid, RelOptInfo *rel);

/* ---- upsert_moves.c ---- */

/* For ExecutorRun() and ExecutorEnd(). */
extern ExecutorHook upsert_moves_executor;

/* ---- triggers.c ---- */

extern CallFilter shard_triggers_want_call;
extern CallWrapper shard_triggers_wrap_call;
extern void shard_triggers_guard_moves(PlanState *state);
/* Makes the row's move to another shard of the table fire the triggers of an UPDATE, or refuses it. */
extern void shard_triggers_prepare_move(ModifyTableState *modify, ResultRelInfo *source, Oid table,
										TupleTableSlot *row);
/* Make COPY FROM fire AFTER triggers in the order of its input, and not shard by shard. */
extern void shard_triggers_keep_copy_order(UtilityCall *call);

/* ---- privileges.c ---- */

extern void shard_privileges_pass_down(Oid relid);
/* For partitions that have just become shards. They keep what they were granted. */
extern void shard_privileges_adopt(Oid relid);
extern void shard_privileges_follow_grant(const GrantStmt *stmt);
extern bool shard_privileges_have_policies(Oid shard);
/* Raise an error for a shard that a query names, and whose rows row security would all hide. */
extern void shard_privileges_check_policies(Oid relid);

/* ---- named_shards.c ---- */

/* Call the first before a client's command, and pass its result to the second afterward. */
extern List *named_shards_find_tables(const UtilityCall *call);
extern void named_shards_warn(const List *tables);
/* Raises an error if the command would drop a hidden shard, or take one for another object. */
extern void named_shards_refuse_accident(const Node *stmt);
/* Both raise an error if a name resolves to a hidden shard, but probably means another relation. */
extern void named_shards_after_parse(ParseState *state, Query *query);
extern void named_shards_check_command(const UtilityCall *call);
/* Raises an error if this session's restore has tried to create a table with this shard's name. */
extern void named_shards_refuse_namesake(Oid relid);
/* Whether a restore drops a hidden shard. The caller skips that, so the shard goes with its table. */
extern bool named_shards_skips_drop(const Node *stmt);
/* A dump that attaches a table's shards also adds their constraints, perhaps in other sessions. */
extern void named_shards_note_attached(Oid partition);
extern bool named_shards_were_attached(Oid relid);

/* ---- commands.c ---- */

extern UtilityHook shard_commands_utility;
/* Run a statement, or one subcommand of ALTER TABLE, on this node as a part of the call. */
extern void shard_commands_run(const UtilityCall *call, Node *stmt);
extern void shard_commands_alter(const UtilityCall *call, Oid relid, const AlterTableCmd *cmd);
extern RangeVar *shard_commands_name(Oid relid);

/* ---- constraints.c: the caller has locked the table and its shards ---- */

/* Whether the exclusion constraint of this index compares the column for equality. */
extern bool shard_constraints_compare_column(Oid index, AttrNumber column);
extern void shard_constraints_add_exclusion(const UtilityCall *call, Oid relid,
											const AlterTableCmd *cmd, bool recurses);
/* ALTER INDEX ATTACH PARTITION. Returns false unless both have the same exclusion constraint. */
extern bool shard_constraints_attach_exclusion(Oid index, Oid shard_index);
extern void shard_constraints_add_using_index(const UtilityCall *call, Oid relid,
											  const AlterTableCmd *cmd);
/* Raise an error if a restore has left a key of the table without its parts. Needs no lock. */
extern void shard_constraints_require_complete(Oid relid);

#endif
