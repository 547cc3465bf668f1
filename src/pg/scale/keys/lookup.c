/*
 * lookup.c: finds the shard for a statement that names a row by a global key.
 *
 * Such a statement is planned like one whose tenant is a parameter (tenant/tenant.h). Its choice is a
 * RowExpr of the key's values, with the index in the place of the type. Before the shard plan is chosen,
 * the statement gets its snapshot, and the shards are searched under that.
 *
 * With a replication factor that takes a cluster snapshot. A read therefore first *guesses* a local
 * shard that has the value, starts as a statement on that shard, and then looks at it again.
 *
 * Invariants:
 * 1. A plan starts only if, under its snapshot, no shard that it leaves out has the value.
 * 2. In any doubt, the statement reads all shards.
 */
#include "keys.h"

#include "claim_log.h"
#include "search.h"

#include "capture/readset.h"
#include "scale/remote/remote.h"
#include "scale/tenant/prune.h"
#include "session/read_internal.h"
#include "session/read_partial.h"
#include "state/member/witness.h"
#include "state/replica/replicas.h"
#include "util/process_mode.h"
#include "util/subtransaction.h"
#include "util/user_code.h"

#include "access/genam.h"
#include "access/stratnum.h"
#include "access/table.h"
#include "catalog/pg_opfamily.h"
#include "catalog/pg_type.h"
#include "commands/trigger.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "partitioning/partbounds.h"
#include "partitioning/partdesc.h"
#include "rewrite/rewriteManip.h"
#include "storage/lmgr.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"

#define HINT_COUNT 4096

typedef struct Lookup
{
	KeySearch *search;
	int remainder;
	Snapshot snapshot; /* a copy of the one that was searched; NULL for a guess */
} Lookup;

/* A query that is being started. */
typedef struct Start
{
	QueryDesc *query;
	int flags;
	bool has_snapshot;
	bool has_given_up;
	MemoryContext parent;
	MemoryContext memory; /* NULL until it is needed */
	List *lookups;
} Start;

/* The shard in which this session has last found a value. It is only the first place to look. */
typedef struct Hint
{
	uint64 value_hash;
	Oid shard;
} Hint;

static Start *current;
static Hint hints[HINT_COUNT];

/* ---- planning ---- */

static Node *strip_relabeling(Node *node)
{
	while (IsA(node, RelabelType))
		node = (Node *) ((RelabelType *) node)->arg;
	return node;
}

static bool needs_more_than_parameters(Node *node, void *context)
{
	if (node == NULL || IsA(node, Const))
		return false;
	if (IsA(node, Param))
		return ((Param *) node)->paramkind != PARAM_EXTERN;
	return !(IsA(node, FuncExpr) || IsA(node, OpExpr) || IsA(node, RelabelType) ||
			 IsA(node, CoerceViaIO) || IsA(node, List)) ||
		   check_functions_in_node(node, user_function_checker, NULL) ||
		   expression_tree_walker(node, needs_more_than_parameters, context);
}

/* Returns x for a condition "column = x", or NULL. */
static Node *match_condition(const OpExpr *op, Relation index, int i, Node *column)
{
	Oid types[2];

	if (!IsA(op, OpExpr) || list_length(op->args) != 2 ||
		op->inputcollid != index->rd_indcollation[i] || !op_strict(op->opno) ||
		get_op_opfamily_strategy(op->opno, index->rd_opfamily[i]) != BTEqualStrategyNumber)
		return NULL;
	op_input_types(op->opno, &types[0], &types[1]);
	for (int side = 0; side < 2; side++)
	{
		Node *value = list_nth(op->args, side);

		if ((types[side] == index->rd_opcintype[i] ||
			 index->rd_opfamily[i] == INTEGER_BTREE_FAM_OID) &&
			equal(strip_relabeling(list_nth(op->args, 1 - side)), strip_relabeling(column)) &&
			!needs_more_than_parameters(value, NULL) && !contain_mutable_functions(value))
			return value;
	}
	return NULL;
}

static Node *make_column(Relation index, AttrNumber number, Index table)
{
	Oid type;
	int32 modifier;
	Oid collation;

	get_atttypetypmodcoll(index->rd_index->indrelid, number, &type, &modifier, &collation);
	return (Node *) makeVar((int) table, number, type, modifier, collation, 0);
}

static List *match_index(const RelOptInfo *table, Relation index)
{
	List *expressions = RelationGetIndexExpressions(index);
	List *predicate = RelationGetIndexPredicate(index);
	List *values = NIL;
	int next = 0;

	ChangeVarNodes((Node *) list_make2(expressions, predicate), 1, (int) table->relid, 0);
	for (int i = 0; i < index->rd_index->indnkeyatts; i++)
	{
		AttrNumber number = index->rd_index->indkey.values[i];
		Node *column = number != InvalidAttrNumber ? make_column(index, number, table->relid)
												   : list_nth(expressions, next++);
		Node *value = NULL;

		for (int k = 0; value == NULL && k < list_length(table->baserestrictinfo); k++)
			value = match_condition(
				(OpExpr *) list_nth_node(RestrictInfo, table->baserestrictinfo, k)->clause, index,
				i, column);
		if (value == NULL)
			return NIL;
		values = lappend(values, value);
	}
	return predicate_implied_by(predicate, table->baserestrictinfo, false) ? values : NIL;
}

static RowExpr *match_key(const RelOptInfo *table, Oid relid)
{
	ListCell *cell;

	foreach (cell, global_keys_of_table(relid))
	{
		const GlobalKey *key = lfirst(cell);
		Relation index;
		RowExpr *choice;

		if (!key->is_valid || key->is_deferrable)
			continue;
		index = index_open(key->index, AccessShareLock);
		choice = makeNode(RowExpr);
		choice->row_typeid = key->index;
		choice->args = match_index(table, index);
		index_close(index, AccessShareLock);
		if (choice->args != NIL)
			return choice;
	}
	return NULL;
}

/* ---- searching ---- */

/* A number that the column cannot hold is truncated. It matches no row, so any shard will do. */
static Datum convert_integer(const Const *value, Oid to)
{
	int64 number;

	if (to != INT2OID && to != INT4OID && to != INT8OID)
		return value->constvalue;
	if (value->constlen == sizeof(int64))
		number = DatumGetInt64(value->constvalue);
	else
		number = value->constlen == sizeof(int32) ? DatumGetInt32(value->constvalue)
												  : DatumGetInt16(value->constvalue);
	if (to == INT8OID)
		return Int64GetDatum(number);
	return to == INT4OID ? Int32GetDatum((int32) number) : Int16GetDatum((int16) number);
}

typedef struct Evaluation
{
	Node *value; /* an expression, and then its result */
	ParamListInfo params;
	MemoryContext memory;
} Evaluation;

static void evaluate_value(void *arg)
{
	Evaluation *evaluation = arg;
	PlannerGlobal global = {.type = T_PlannerGlobal, .boundParams = evaluation->params};
	PlannerInfo root = {.type = T_PlannerInfo, .glob = &global};

	MemoryContextSwitchTo(evaluation->memory);
	evaluation->value = estimate_expression_value(&root, evaluation->value);
}

static bool is_bad_value(void *arg, const ErrorData *error)
{
	return ERRCODE_TO_CATEGORY(error->sqlerrcode) == ERRCODE_DATA_EXCEPTION;
}

/* The statement may never need the value, as in `$1 ~ '^[0-9]+$' AND id = $1::int`. */
static const Const *try_to_evaluate(Node *value, ParamListInfo params)
{
	Evaluation evaluation = {value, params, CurrentMemoryContext};

	if (IsA(strip_relabeling(value), Param) || IsA(value, Const))
		evaluate_value(&evaluation);
	else if (!IsInParallelMode())
		(void) subtransaction_try(evaluate_value, is_bad_value, &evaluation);
	return IsA(evaluation.value, Const) ? (Const *) evaluation.value : NULL;
}

static KeySearch *evaluate_choice(const RowExpr *choice, ParamListInfo params, Datum *values)
{
	GlobalKey *key = global_keys_find(choice->row_typeid);
	bool nulls[INDEX_MAX_KEYS] = {0};

	if (key == NULL)
		return NULL;
	for (int i = 0; i < list_length(choice->args); i++)
	{
		const Const *value = try_to_evaluate(list_nth(choice->args, i), params);

		if (value == NULL || value->constisnull)
			return NULL;
		values[i] = convert_integer(value, getBaseType(TupleDescAttr(key->columns, i)->atttypid));
	}
	return key_search_create_one(key, values, nulls);
}

static int remainder_of_shard(Oid relid, Oid shard)
{
	Relation table = table_open(relid, AccessShareLock);
	PartitionDesc shards = RelationGetPartitionDesc(table, false);
	int remainder = TENANT_IS_UNKNOWN;

	for (int i = shards->boundinfo->nindexes - 1; i >= 0; i--)
		if (shards->boundinfo->indexes[i] >= 0 &&
			shards->oids[shards->boundinfo->indexes[i]] == shard)
			remainder = i;
	table_close(table, NoLock);
	return remainder;
}

static void search_until_found(KeySearch *search, Snapshot snapshot)
{
	uint64 hash = nd_checksum(search->values.data, search->values.len, search->key->index);
	Hint *hint = &hints[hash % HINT_COUNT];

	if (hint->value_hash == hash)
	{
		search->only_shard = hint->shard;
		key_search_snapshot(search, snapshot, true);
		search->only_shard = InvalidOid;
		if (search->hits[0].count > 0 || !search->is_complete)
			return;
	}
	key_search_snapshot(search, snapshot, true);
	if (search->hits[0].count > 0)
		*hint = (Hint){hash, search->key->shards[search->hits[0].shards[0]]};
	else if (hint->value_hash == hash)
		*hint = (Hint){0};
}

static int search_shards(KeySearch *search, Snapshot snapshot)
{
	const ReadView *view = read_view_of(snapshot);
	Oid shard;

	/* An old snapshot can show both a deleted row and this transaction's new one. */
	if (IsolationUsesXactSnapshot() && claim_log_end() > 0)
		key_search_snapshot(search, snapshot, false);
	else
		search_until_found(search, snapshot);
	if (search->hits[0].count > 1)
		return TENANT_IS_UNKNOWN;
	/* SERIALIZABLE and foreign keys record the shards in which they have found nothing. */
	if (search->hits[0].count == 0)
		return search->is_complete && !IsolationIsSerializable() && !InNoForceRLSOperation()
				   ? TENANT_IS_NULL
				   : TENANT_IS_UNKNOWN;
	/* The shard is locked after the snapshot was taken, so its rows may have moved in between. */
	shard = search->key->shards[search->hits[0].shards[0]];
	LockRelationOid(shard, AccessShareLock);
	if (shard_scan_is_too_new(shard, snapshot) ||
		(view != NULL && replicas_changed_at(writeset_group(shard)) > view->change_count))
		return TENANT_IS_UNKNOWN;
	return remainder_of_shard(search->key->table, shard);
}

/* The other queries of foreign keys choose snapshots of their own (session/reference.h). */
static bool may_search(const Start *start)
{
	const QueryDesc *query = start->query;

	return !start->has_given_up && (start->flags & EXEC_FLAG_EXPLAIN_ONLY) == 0 && !apply_active &&
		   !IsInParallelMode() && remote_tables_empty == 0 && !witness_is_self() &&
		   query->snapshot != NULL && IsMVCCSnapshot(query->snapshot) &&
		   query->crosscheck_snapshot == InvalidSnapshot && !read_gaps_are_possible() &&
		   !read_groups_are_unknown() &&
		   (!InNoForceRLSOperation() ||
			(query->operation == CMD_SELECT && !writeset_may_change_reference()));
}

/* The statement will take its snapshot as usual, after it has locked all shards. */
static void give_up_snapshot(Start *start)
{
	ReadView *view = read_view_of(start->query->snapshot);

	start->has_given_up = true;
	if (IsolationUsesXactSnapshot() || !read_is_renewable(start->query) ||
		(view != NULL && view->starter != start->query))
		return;
	read_replace_snapshot(start->query, NULL);
	if (view != NULL)
		read_view_let_go(view, start->query);
}

/* A change of one row may run again under a newer snapshot (session/read_change.c). */
static bool may_guess(const Start *start)
{
	QueryDesc *query = start->query;

	return !start->has_snapshot && read_view_is_needed() && !IsolationUsesXactSnapshot() &&
		   query->plannedstmt->resultRelations == NIL && query->operation == CMD_SELECT &&
		   (query->plannedstmt->rowMarks == NIL || InNoForceRLSOperation()) &&
		   read_view_of(query->snapshot) == NULL && read_is_renewable(query);
}

static int look_up(Start *start, KeySearch *search)
{
	Lookup *lookup;
	ListCell *cell;

	foreach (cell, start->lookups)
	{
		lookup = lfirst(cell);
		if (lookup->search->key->index == search->key->index &&
			lookup->search->values.len == search->values.len &&
			memcmp(lookup->search->values.data, search->values.data, search->values.len) == 0)
			return lookup->remainder;
	}
	if (!may_search(start))
		return TENANT_IS_UNKNOWN;
	session_announce();
	lookup = palloc0(sizeof(Lookup));
	lookup->search = search;
	/* A snapshot without a view shows only local shards. */
	if (may_guess(start) &&
		(lookup->remainder = search_shards(search, start->query->snapshot)) >= 0)
	{
		start->lookups = lappend(start->lookups, lookup);
		return lookup->remainder;
	}
	if (!start->has_snapshot)
	{
		read_before_any_plan(start->query);
		start->has_snapshot = true;
	}
	if (read_again_due(start->query) || read_gaps_are_possible())
		return TENANT_IS_UNKNOWN;
	*lookup = (Lookup){search, search_shards(search, start->query->snapshot),
					   read_snapshot_copy(start->query->snapshot, start->memory)};
	if (lookup->remainder == TENANT_IS_UNKNOWN && start->lookups == NIL)
		give_up_snapshot(start);
	start->lookups = lappend(start->lookups, lookup);
	return lookup->remainder;
}

/* The plan may use another index, and would then not notice that the row has left the shard. */
static void note_serializable_read(const KeySearch *search, Datum *values)
{
	int position = search->hits[0].shards[0];
	Relation shard = table_open(search->key->shards[position], AccessShareLock);

	if (readset_wanted(shard) &&
		!readset_value(shard, search->key->shard_indexes[position], values))
		readset_relation(shard);
	table_close(shard, NoLock);
}

static int locate_key(const RowExpr *choice, ParamListInfo params)
{
	Start *start = current;
	MemoryContext caller;
	Datum values[INDEX_MAX_KEYS];
	KeySearch *search;
	int remainder;

	if (start == NULL)
		return TENANT_IS_UNKNOWN;
	if (start->memory == NULL)
		start->memory =
			AllocSetContextCreate(start->parent, "nodedb lookup", ALLOCSET_DEFAULT_SIZES);
	caller = MemoryContextSwitchTo(start->memory);
	search = evaluate_choice(choice, params, values);
	remainder = search != NULL ? look_up(start, search) : TENANT_IS_UNKNOWN;
	/* A search without results has repeated an earlier one. */
	if (remainder >= 0 && search->hits != NULL && IsolationIsSerializable())
		note_serializable_read(search, values);
	MemoryContextSwitchTo(caller);
	return remainder;
}

/* Invariant 1, after a guess, or if a later hook has given the query yet another snapshot. */
static bool lookup_holds(const Lookup *lookup, Snapshot snapshot)
{
	int remainder;

	if (lookup->remainder == TENANT_IS_UNKNOWN ||
		(lookup->snapshot != NULL && read_view_of(snapshot) == read_view_of(lookup->snapshot) &&
		 !read_snapshot_shows_more(snapshot, lookup->snapshot)))
		return true;
	remainder = search_shards(lookup->search, snapshot);
	return remainder == lookup->remainder ||
		   (remainder == TENANT_IS_NULL && lookup->snapshot != NULL);
}

/* Returns false if the plan that has started lacks a shard. */
static bool start_plan(Start *start, const ExecutorCall *call)
{
	Start *outer = current;
	MemoryContext caller;
	bool holds;

	current = start;
	PG_TRY();
	{
		executor_next(start->query, call);
	}
	PG_FINALLY();
	{
		current = outer;
	}
	PG_END_TRY();
	if (start->memory == NULL)
		return true;
	caller = MemoryContextSwitchTo(start->memory);
	holds = true;
	for (int i = 0; holds && i < list_length(start->lookups) && !read_again_due(start->query); i++)
		holds = lookup_holds(list_nth(start->lookups, i), start->query->snapshot);
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(start->memory);
	return holds;
}

void key_lookup_executor_start(QueryDesc *query, const ExecutorCall *call)
{
	Start start = {.query = query, .flags = call->eflags, .parent = CurrentMemoryContext};

	if (start_plan(&start, call))
		return;
	/* ExecutorFinish() would run data-modifying WITH queries. */
	if ((query->estate->es_top_eflags & EXEC_FLAG_SKIP_TRIGGERS) == 0)
		AfterTriggerEndQuery(query->estate);
	query->estate->es_finished = true;
	executor_next_phase(query, call, EXECUTOR_END);
	start = (Start){.query = query, .has_given_up = true, .parent = CurrentMemoryContext};
	(void) start_plan(&start, call);
}

void key_lookup_init(void)
{
	tenant_keys = (TenantKeys){match_key, locate_key};
}
