/*
 * global_index.c: makes PostgreSQL accept a unique index that lacks the distribution column.
 *
 * DefineIndex() looks for each column of the partition key in the index, and many commands reach it
 * without a hook. But it calls the handler of the index's access method just before that check. So
 * B-tree's handler *hides* the columns of the key in this process's relcache, until the index exists.
 *
 * Invariants:
 * 1. Only the keys of hash-partitioned tables are hidden. Their bounds do not depend on the columns.
 * 2. No query and no other command is planned or run while a key is hidden.
 * 3. A replay accepts whatever its origin has accepted, and so does pg_upgrade.
 */
#include "global_index.h"

#include "ddl.h"

#include "state/member/cluster_version.h"
#include "state/member/conversion.h"
#include "util/hash_partitions.h"
#include "util/process_mode.h"

#include "catalog/namespace.h"
#include "catalog/pg_inherits.h"
#include "commands/extension.h"
#include "lib/ilist.h"
#include "miscadmin.h"
#include "utils/fmgrprotos.h"
#include "utils/partcache.h"

/* It is in the key's own memory, which the relcache can free at any time. */
typedef struct HiddenKey
{
	dlist_node link;
	MemoryContextCallback on_free;
	PartitionKey key;
	int16 column_count;
} HiddenKey;

static dlist_head hidden_keys = DLIST_STATIC_INIT(hidden_keys);
static List *tables; /* whose keys the innermost command may hide */

static void show_key(void *arg)
{
	HiddenKey *hidden = arg;

	if (hidden->key == NULL)
		return;
	hidden->key->partnatts = hidden->column_count;
	hidden->key = NULL;
	dlist_delete(&hidden->link);
}

static void show_keys(void)
{
	while (!dlist_is_empty(&hidden_keys))
		show_key(dlist_head_element(HiddenKey, link, &hidden_keys));
}

/* DefineIndex() has its table open, and an open table keeps its key through an invalidation. */
static void hide_key_if_open(Oid relid)
{
	Relation table = RelationIdGetRelation(relid);
	PartitionKey key;

	if (!RelationIsValid(table))
		return;
	key = table->rd_refcnt > 1 ? RelationGetPartitionKey(table) : NULL;
	if (key != NULL && key->partnatts > 0)
	{
		HiddenKey *hidden = MemoryContextAlloc(table->rd_partkeycxt, sizeof(HiddenKey));

		*hidden = (HiddenKey){.on_free = {.func = show_key, .arg = hidden},
							  .key = key,
							  .column_count = key->partnatts};
		MemoryContextRegisterResetCallback(table->rd_partkeycxt, &hidden->on_free);
		dlist_push_head(&hidden_keys, &hidden->link);
		key->partnatts = 0;
	}
	RelationClose(table);
}

static void hide_keys(void)
{
	List *all = tables;
	ListCell *cell;

	tables = NIL; /* opening a catalog's index calls the handler again */
	foreach (cell, all)
		hide_key_if_open(lfirst_oid(cell));
	tables = all;
}

Datum global_index_btree_handler(PG_FUNCTION_ARGS)
{
	if (tables != NIL && InSecurityRestrictedOperation())
		hide_keys();
	return bthandler(fcinfo);
}

void global_index_object_access(ObjectAccessType access, Oid catalog, Oid object, int subid,
								void *arg)
{
	if (access == OAT_POST_CREATE)
		show_keys();
}

/* ---- commands and queries ---- */

static void run_with_tables(List *own, void (*run)(void *arg), void *arg)
{
	List *outer = tables;
	volatile bool were_hidden = !dlist_is_empty(&hidden_keys);

	show_keys();
	tables = own;
	PG_TRY();
	{
		run(arg);
	}
	PG_FINALLY();
	{
		show_keys();
		tables = outer;
	}
	PG_END_TRY();
	if (were_hidden)
		hide_keys();
}

/* The check must stay for an exclusion constraint. */
static RangeVar *table_of_alter(const AlterTableStmt *command)
{
	RangeVar *table = NULL;
	ListCell *cell;

	foreach (cell, command->cmds)
	{
		const AlterTableCmd *part = lfirst(cell);
		const Constraint *constraint = (const Constraint *) part->def;

		if (part->subtype == AT_AttachPartition)
			return ((PartitionCmd *) part->def)->name;
		if (part->subtype == AT_AddConstraint && constraint->contype == CONSTR_EXCLUSION)
			return NULL;
		if (part->subtype == AT_AddConstraint || part->subtype == AT_AddColumn ||
			part->subtype == AT_AlterColumnType || pg_sets_expression(part))
			table = command->relation;
	}
	return table;
}

static List *tables_of_command(Node *command)
{
	RangeVar *name = NULL;
	List *result = NIL;
	ListCell *cell;
	Oid relid;

	if (IsA(command, IndexStmt) && ((IndexStmt *) command)->unique)
		name = ((IndexStmt *) command)->relation;
	else if (IsA(command, AlterTableStmt))
		name = table_of_alter((AlterTableStmt *) command);
	if (name == NULL || creating_extension ||
		!(apply_active || conversion_is_running() || (ddl_is_running() && cluster_runs_0_7())))
		return NIL;
	relid = RangeVarGetRelid(name, NoLock, true);
	if (!OidIsValid(relid) || !SearchSysCacheExists1(PARTRELID, ObjectIdGetDatum(relid)))
		return NIL;
	foreach (cell, find_all_inheritors(relid, NoLock, NULL))
		if (hash_partition_column(lfirst_oid(cell)) >= 0)
			result = lappend_oid(result, lfirst_oid(cell));
	return result;
}

void global_index_utility(UtilityCall *call)
{
	List *own = tables_of_command(call->pstmt->utilityStmt);

	if (own == NIL && tables == NIL)
		utility_next(call);
	else
		run_with_tables(own, utility_next_callback, call);
}

typedef struct Execution
{
	QueryDesc *query;
	const ExecutorCall *call;
} Execution;

static void run_executor(void *arg)
{
	executor_next(((Execution *) arg)->query, ((Execution *) arg)->call);
}

void global_index_executor(QueryDesc *query, const ExecutorCall *call)
{
	if (tables == NIL)
		executor_next(query, call);
	else
		run_with_tables(NIL, run_executor, &(Execution){query, call});
}

typedef struct Planning
{
	Query *query;
	const PlannerCall *call;
	PlannedStmt *plan;
} Planning;

static void run_planner(void *arg)
{
	Planning *planning = arg;

	planning->plan = planner_next(planning->query, planning->call);
}

PlannedStmt *global_index_plan(Query *query, PlannerCall *call)
{
	Planning planning = {query, call};

	if (tables == NIL)
		return planner_next(query, call);
	run_with_tables(NIL, run_planner, &planning);
	return planning.plan;
}
