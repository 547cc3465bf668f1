/*
 * folding.c: keeps a replayed command from failing where PostgreSQL folds a call of user code
 * (folding.h).
 *
 * Whenever PostgreSQL loads an index expression, a predicate, a partition key or a check, it calls
 * the IMMUTABLE functions whose arguments are constants. Such a function can fail on a replica, for
 * example without the session's settings. A replica needs its value only to build an index on rows,
 * because results.c and trust_checks.c leave it nothing else to compute. So a failed call gives NULL.
 *
 * A committed command can fail here in ways that no call can catch. The body of an SQL function may
 * not parse when it is inlined, or a built-in function may reject this node's value of a call. So the
 * applier's next attempts at that entry do less: they inline no IMMUTABLE function, and if a call is
 * the likely cause, they give NULL for all calls without making them.
 *
 * Invariants:
 * 1. Only PostgreSQL's own calls give NULL. An error within user code reaches that code.
 * 2. After such a failure, no index with an expression or a predicate is built on rows. Before the
 *    commit the error is raised then, and after the commit the index is set aside.
 * 3. A branch that validates a partition with such a NULL raises the error.
 * 4. No cache keeps such a NULL after the command, and no catalog ever gets one.
 */
#include "folding.h"

#include "branches.h"
#include "results.h"
#include "session_settings.h"
#include "trust_checks.h"

#include "capture/index_values.h"
#include "hooks.h"
#include "state/applier/index_aside.h"
#include "shmem.h"
#include "util/function_calls.h"
#include "util/process_mode.h"
#include "util/subtransaction.h"
#include "util/user_code.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/indexing.h"
#include "catalog/namespace.h"
#include "catalog/pg_index.h"
#include "catalog/pg_partitioned_table.h"
#include "catalog/pg_proc.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "storage/bufmgr.h"
#include "storage/lock.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"

#define LASTING_MS 5000

typedef bool (*SkipsBuild)(Relation table, Relation index);

/* Of the replayed command. */
static struct
{
	bool is_running;
	MemoryContext context;
	SkipsBuild previous_skips_build;
	int depth;			/* the function_call_depth of the command itself */
	ErrorData *failure; /* of the last call that gave NULL */
	bool has_inlined;	/* it may have inlined a function */
	bool has_folded;	/* a call has given its own value */
	bool is_in_call;	/* this stays set if a call's error is not caught */
} command;

/* What the failed attempts at a committed entry have shown. */
static struct
{
	uint64 ticket;
	TimestampTz failing_since; /* 0: no attempt has failed */
	bool skips_inlining;
	ErrorData *failure; /* in TopMemoryContext; if set, it stands for the error of every call */
} attempts;

/* ---- at the origin ---- */

/* An extension's script can store what it computes. */
void folding_describe(DdlCommand *c)
{
	if (!ddl_is_extension(c->stmt))
		results_add(c, RESULT_FOLDS_UNUSED, "", "");
}

/* ---- repeated attempts ---- */

static ErrorData *copy_failure(MemoryContext context, const ErrorData *error)
{
	size_t size = strlen(error->message) + 1;
	ErrorData *copy = MemoryContextAllocZero(context, sizeof(ErrorData) + size);

	copy->sqlerrcode = error->sqlerrcode;
	copy->message = memcpy(copy + 1, error->message, size);
	return copy;
}

/* Before its commit, a command can be refused instead. */
static bool is_committed(void)
{
	return apply_active && !apply_ahead && !ddl_in_branch;
}

bool folding_has_failed_before(void)
{
	uint64 ticket = is_committed() ? pg_atomic_read_u64(&nodedb_shared->turn) : 0;

	if (ticket != attempts.ticket)
	{
		if (attempts.failure != NULL)
			pfree(attempts.failure);
		memset(&attempts, 0, sizeof(attempts));
		attempts.ticket = ticket;
	}
	return attempts.failing_since != 0;
}

static void note_failed_attempt(void)
{
	ErrorData *error;

	if (!is_committed())
		return;
	MemoryContextSwitchTo(command.context);
	error = CopyErrorData();
	if (attempts.failing_since == 0)
		attempts.failing_since = GetCurrentTimestamp();
	attempts.skips_inlining |= command.has_inlined;
	if (attempts.failure == NULL &&
		(command.is_in_call
			 ? TimestampDifferenceExceeds(attempts.failing_since, GetCurrentTimestamp(), LASTING_MS)
			 : command.has_folded &&
				   (ERRCODE_TO_CATEGORY(error->sqlerrcode) == ERRCODE_DATA_EXCEPTION ||
					ERRCODE_TO_CATEGORY(error->sqlerrcode) == ERRCODE_PROGRAM_LIMIT_EXCEEDED)))
		attempts.failure = copy_failure(TopMemoryContext, error);
}

/* A rollback repeats this invalidation, and so removes what the command has put into the caches. */
static void invalidate_relations(void)
{
	CacheInvalidateRelcacheAll();
	(void) GetCurrentCommandId(true); /* or the next call would do nothing */
	CommandCounterIncrement();
}

/* ---- calls ---- */

typedef struct Call
{
	WatchedCall *watched;
	Datum result;
} Call;

static void make_call(void *arg)
{
	Call *call = arg;

	call->result = function_calls_continue(call->watched);
}

/* Another attempt can overcome the other errors. */
static bool keep_lasting_error(void *arg, const ErrorData *error)
{
	int category = ERRCODE_TO_CATEGORY(error->sqlerrcode);

	if (category == ERRCODE_TRANSACTION_ROLLBACK || category == ERRCODE_INSUFFICIENT_RESOURCES ||
		category == ERRCODE_OPERATOR_INTERVENTION || category == ERRCODE_SYSTEM_ERROR ||
		error->sqlerrcode == ERRCODE_LOCK_NOT_AVAILABLE)
		return false;
	command.failure = copy_failure(command.context, error);
	return true;
}

static Datum call_or_give_null(WatchedCall *watched)
{
	FunctionCallInfo fcinfo = watched->fcinfo;
	Call call = {watched, (Datum) 0};

	command.is_in_call = true;
	if (attempts.failure != NULL)
		command.failure = attempts.failure;
	else if (subtransaction_try(make_call, keep_lasting_error, &call))
	{
		command.is_in_call = false;
		command.has_folded = true;
		return call.result;
	}
	command.is_in_call = false;
	index_aside_builds_serially = true;
	invalidate_relations();
	PG_RETURN_NULL();
}

static bool is_folded(const FmgrInfo *function)
{
	const ListCell *cell;

	if (function->fn_expr == NULL || !IsA(function->fn_expr, FuncExpr) ||
		func_volatile(function->fn_oid) != PROVOLATILE_IMMUTABLE ||
		!function_is_user_code(function->fn_oid))
		return false;
	foreach (cell, ((const FuncExpr *) function->fn_expr)->args)
		if (!IsA(lfirst(cell), Const))
			return false;
	return true;
}

/* A function of another volatility is allowed in a key only because it is inlined. */
static bool prevents_inlining(Oid function)
{
	if (user_code_language(function) != SQLlanguageId)
		return false;
	command.has_inlined = true;
	return attempts.skips_inlining && func_volatile(function) == PROVOLATILE_IMMUTABLE;
}

/* The planner asks too, and would not inline a function that needs the hook. */
bool folding_wants_call(Oid function)
{
	return command.is_running && command.depth == function_call_depth &&
		   (function_calls_is_next(function) ? function_is_user_code(function)
											 : prevents_inlining(function));
}

Datum folding_wrap_call(WatchedCall *call)
{
	if (command.is_running && function_call_depth == command.depth + 1 && !IsInParallelMode() &&
		is_folded(call->fcinfo->flinfo))
		return call_or_give_null(call);
	return function_calls_continue(call);
}

/* ---- the command ---- */

static void raise_failure(void)
{
	ereport(ERROR, (errcode(command.failure->sqlerrcode), errmsg("%s", command.failure->message)));
}

/* Invariant 2. */
static bool skip_affected_build(Relation table, Relation index)
{
	if (command.previous_skips_build != NULL && command.previous_skips_build(table, index))
		return true;
	if (command.failure == NULL || !index_values_row_has_expressions(index->rd_indextuple) ||
		RelationGetNumberOfBlocks(table) == 0)
		return false;
	if (apply_ahead || ddl_in_branch || IsInParallelMode() || command.previous_skips_build == NULL)
		raise_failure();
	if (index_aside_read_mark(index).state == INDEX_IN_USE)
		index_set_aside(index, command.failure->message);
	return true;
}

static void forget_expressions_of(Oid relid)
{
	Relation rel = RelationIdGetRelation(relid);

	if (rel == NULL)
		return;
	rel->rd_indexprs = rel->rd_indpred = NIL;
	if (rel->rd_partkeycxt != NULL)
		MemoryContextDelete(rel->rd_partkeycxt);
	rel->rd_partkeycxt = NULL;
	rel->rd_partkey = NULL;
	RelationClose(rel);
}

/* An invalidation spares the relations that are open or new. This process has locked all those. */
static void forget_expressions(void)
{
	const LockData *data = GetLockStatusData();

	for (const LockInstanceData *lock = data->locks; lock < data->locks + data->nelements; lock++)
		if (lock->pid == MyProcPid && lock->locktag.locktag_type == LOCKTAG_RELATION &&
			lock->locktag.locktag_field1 == MyDatabaseId)
			forget_expressions_of(lock->locktag.locktag_field2);
	InvalidateSystemCaches();
}

static void end_command(bool built_serially)
{
	index_aside_builds_serially = built_serially;
	command.is_running = false;
	index_aside_skips_build = command.previous_skips_build;
	if (command.failure != NULL)
		CallSyscacheCallbacks(CONSTROID, 0); /* for the checks of domains */
}

void folding_run(void (*run)(void *arg), void *arg)
{
	bool built_serially = index_aside_builds_serially;

	if (command.is_running)
	{
		run(arg);
		return;
	}
	memset(&command, 0, sizeof(command));
	command.is_running = true;
	command.depth = function_call_depth;
	command.context = CurrentMemoryContext;
	command.previous_skips_build = index_aside_skips_build;
	index_aside_skips_build = skip_affected_build;
	PG_TRY();
	{
		if (folding_has_failed_before() && attempts.skips_inlining)
			invalidate_relations();
		run(arg);
	}
	PG_CATCH();
	{
		end_command(built_serially);
		note_failed_attempt();
		PG_RE_THROW();
	}
	PG_END_TRY();
	end_command(built_serially);
	if (command.failure != NULL && trust_checks_branch_validates)
		raise_failure();
	if (command.failure != NULL || attempts.skips_inlining)
		forget_expressions();
}

/* ---- a new partition key ---- */

/* A key that has become NULL would be refused as a constant. So it is wrapped while it is checked. */

static bool find_column(Node *raw, void *found)
{
	if (raw != NULL && IsA(raw, ColumnRef))
		*(Node **) found = raw;
	return raw != NULL &&
		   (IsA(raw, ColumnRef) || raw_expression_tree_walker(raw, find_column, found));
}

static bool has_constant_call(Node *raw, void *context)
{
	Node *column;

	if (raw == NULL)
		return false;
	return ((IsA(raw, FuncCall) || IsA(raw, A_Expr)) && !find_column(raw, &column)) ||
		   raw_expression_tree_walker(raw, has_constant_call, context);
}

/* An SQL function can contain a constant call, which is folded once the function is inlined. */
static bool may_become_null(Node *raw)
{
	return has_constant_call(raw, NULL) || session_settings_may_call_user_code(raw);
}

bool folding_affects_key(const Node *stmt)
{
	const ListCell *cell;

	if (!command.is_running || !IsA(stmt, CreateStmt) ||
		((const CreateStmt *) stmt)->partspec == NULL)
		return false;
	foreach (cell, ((const CreateStmt *) stmt)->partspec->partParams)
		if (may_become_null(lfirst_node(PartitionElem, cell)->expr))
			return true;
	return false;
}

/* CASE WHEN column IS NULL THEN raw ELSE raw END */
static Node *wrap_expression(Node *raw, Node *column)
{
	NullTest *test = makeNode(NullTest);
	CaseWhen *when = makeNode(CaseWhen);
	CaseExpr *wrapper = makeNode(CaseExpr);

	test->arg = (Expr *) copyObject(column);
	when->expr = (Expr *) test;
	when->result = (Expr *) copyObject(raw);
	wrapper->args = list_make1(when);
	wrapper->defresult = (Expr *) raw;
	test->location = when->location = wrapper->location = -1;
	return (Node *) wrapper;
}

List *folding_protect_key(Node *stmt)
{
	List *protected = NIL;
	ListCell *cell;

	if (!folding_affects_key(stmt))
		return NIL;
	foreach (cell, castNode(CreateStmt, stmt)->partspec->partParams)
	{
		PartitionElem *element = lfirst_node(PartitionElem, cell);
		Node *column = NULL;

		if (!may_become_null(element->expr) || !find_column(element->expr, &column))
			continue;
		element->expr = wrap_expression(element->expr, column);
		protected = lappend_int(protected, foreach_current_index(cell));
	}
	return protected;
}

/* PostgreSQL does not store a COLLATE clause at the top of a key. */
static Node *unwrap_expression(const CaseExpr *wrapper)
{
	Expr *expression = wrapper->defresult;

	while (IsA(expression, CollateExpr))
		expression = ((CollateExpr *) expression)->arg;
	return (Node *) expression;
}

void folding_restore_key(const Node *stmt, const List *protected)
{
	int column = Anum_pg_partitioned_table_partexprs;
	Oid relid;
	HeapTuple row;
	Form_pg_partitioned_table key;
	Relation catalog;
	List *expressions;
	Datum stored;
	bool is_null;

	if (protected == NIL)
		return;
	CommandCounterIncrement();
	relid = RangeVarGetRelid(((const CreateStmt *) stmt)->relation, NoLock, false);
	row = SearchSysCacheCopy1(PARTRELID, ObjectIdGetDatum(relid));
	/* IF NOT EXISTS may have found a table. */
	if (row == NULL)
		return;
	key = (Form_pg_partitioned_table) GETSTRUCT(row);
	stored = SysCacheGetAttr(PARTRELID, row, column, &is_null);
	if (is_null)
		return;
	expressions = stringToNode(TextDatumGetCString(stored));
	for (int i = 0, n = 0; i < key->partnatts; i++)
	{
		ListCell *cell = key->partattrs.values[i] == 0 ? list_nth_cell(expressions, n++) : NULL;

		if (cell != NULL && list_member_int(protected, i) && IsA(lfirst(cell), CaseExpr))
			lfirst(cell) = unwrap_expression(lfirst_node(CaseExpr, cell));
	}
	stored = CStringGetTextDatum(nodeToString(expressions));
	catalog = table_open(PartitionedRelationId, RowExclusiveLock);
	row = heap_modify_tuple_by_cols(row, RelationGetDescr(catalog), 1, &column, &stored, &is_null);
	CatalogTupleUpdate(catalog, &row->t_self, row);
	table_close(catalog, RowExclusiveLock);
	CommandCounterIncrement();
	forget_expressions_of(relid);
}
