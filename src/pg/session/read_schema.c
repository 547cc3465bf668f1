/*
 * read_schema.c: keeps a strong statement from running under a schema that is out of date.
 *
 * PostgreSQL plans a statement before any hook can make it wait. Normally that is harmless, because
 * the COMMIT of a schema change waits for every node: a change that a node applies after planning is
 * concurrent with the statement. But COMMIT does not wait for a node that lags or is cut off. The
 * raft worker records those periods (raft_worker/schema_lag.c).
 *
 * Invariants:
 * 1. A message that arrives in such a period waits for all schema changes before it uses a replicated
 *    table, or before a function changes anything replicated. That includes a plain INSERT, and a
 *    query whose partitions are all pruned. Catalog queries and calls of functions wait too
 *    (read_schema_use.c).
 * 2. If that outdates the plan, the statement is planned again or fails with 40001. A change of
 *    anything but relations, or of a row type, is assumed to do so, because a plan does not name all
 *    that it depends on. Parameters cannot be converted again, so outdated ones always give 40001.
 *    A running function gets 40001 after any change, because it may have found a table missing.
 * 3. A function may catch that error, so nothing commits until the client's transaction has aborted.
 * 4. A statement that will not be analyzed again, such as a named one, also waits after its analysis.
 * 5. At other times, nothing waits or fails here.
 */
#include "read_function.h"
#include "read_internal.h"
#include "read_schema_use.h"

#include "portal.h"

#include "hooks.h"
#include "placement.h"
#include "scope.h"
#include "shmem.h"
#include "state/commit/schema_version.h"
#include "util/next_message.h"
#include "util/planted_bugs.h"
#include "util/relcache_callbacks.h"
#include "util/rights.h"
#include "util/user_code.h"
#include "wait.h"

#include "access/xact.h"
#include "catalog/catalog.h"
#include "catalog/namespace.h"
#include "miscadmin.h"
#include "nodes/memnodes.h"
#include "optimizer/optimizer.h"
#include "parser/parse_node.h"
#include "rewrite/rewriteHandler.h"
#include "tcop/pquery.h"
#include "tcop/tcopprot.h"
#include "tcop/utility.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/timestamp.h"

static TimestampTz waited_message = 0;
static TimestampTz accepted_at = 0;
static TimestampTz settled_message = 0; /* the message that took the transaction's snapshot */
static const List *watched_relations = NIL;
static bool is_outdated = false;
static bool has_failed_function = false;
static SchemaUse function_use = SCHEMA_USE_NONE; /* of the plan that is starting */

/* Only maintenance invalidates a catalog, and that changes no query's meaning. */
static void relation_changed(Datum arg, Oid relid)
{
	is_outdated |= !OidIsValid(relid) ||
				   (relid >= FirstUnpinnedObjectId && list_member_oid(watched_relations, relid));
}

static bool must_wait(void)
{
	TimestampTz message = GetCurrentStatementStartTimestamp();

	return nodedb_read_consistency >= READ_STRONG && MyBackendType == B_BACKEND &&
		   message != waited_message && schema_version_lagged_at(message) &&
		   read_bug != READ_BUG_NO_SCHEMA_WAIT &&
		   pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_RUNNING;
}

static bool is_replicated(Oid relid)
{
	return relid >= FirstNormalObjectId && ddl_relation_scope(relid) == DDL_CLUSTER &&
		   get_rel_namespace(relid) != nodedb_schema_oid();
}

static bool uses_replicated_table(const PlannedStmt *plan)
{
	ListCell *cell;

	foreach (cell, plan->rtable)
	{
		const RangeTblEntry *entry = lfirst(cell);

		/* A view may read only catalogs, which stay readable on a node that is stuck. */
		if (entry->rtekind == RTE_RELATION && entry->relkind != RELKIND_VIEW &&
			is_replicated(entry->relid))
			return true;
	}
	return false;
}

void read_schema_accept(void)
{
	/* The applier sends its invalidations a moment after it advances the watermark. */
	wait_watermark(PLACEMENT_DEFAULT, nodedb_watermark(PLACEMENT_DEFAULT), nodedb_commit_timeout);
	accepted_at = GetCurrentTimestamp();
	AcceptInvalidationMessages();
}

/* Returns false if the session's locks block the applier. */
static bool await_changes(bool lets_go)
{
	const ReadGroups one = {.some = bms_make_singleton(PLACEMENT_DEFAULT)};
	bool had_round = read_rounds_has_round(PLACEMENT_DEFAULT);
	bool is_done = read_wait(&one, lets_go) != READ_IN_THE_WAY;

	/* The transaction's first read from that group may come much later. */
	if (!had_round)
		read_rounds_forget(PLACEMENT_DEFAULT);
	read_schema_accept();
	waited_message = GetCurrentStatementStartTimestamp();
	return is_done;
}

static bool was_replayed(SchemaReach reach)
{
	return schema_version_replayed_since(GetCurrentStatementStartTimestamp(), reach);
}

static bool has_outdated_function(void)
{
	return user_code_may_be_running() && was_replayed(SCHEMA_REACHES_RELATIONS);
}

/* A new relation can hide another one that is later in the search path. */
static int count_visible(const List *relations)
{
	int count = 0;
	ListCell *cell;

	foreach (cell, relations)
		count += get_rel_relkind(lfirst_oid(cell)) != '\0' && RelationIsVisible(lfirst_oid(cell));
	return count;
}

/*
 * The statement uses these relations, and has seen all changes before `since`. A plan may not have
 * seen one whose lock it has waited for, because the planner lists children before it locks them.
 */
static bool survives_wait(const List *relids, TimestampTz since, bool is_plan, bool lets_go)
{
	static bool is_registered = false;
	volatile bool is_done = false;
	int visible_count = count_visible(relids);
	TimestampTz current_at = Max(accepted_at, since);
	/* A function or a command around the query can be older than an earlier wait of the message. */
	bool has_caller = user_code_may_be_running() || read_is_in_command();

	if (!is_registered)
		relcache_callbacks_add(relation_changed);
	is_registered = true;
	/* The callback has missed the changes that arrived during planning. */
	is_outdated = is_plan ? schema_version_replayed_since(current_at, SCHEMA_REACHES_RELATIONS)
						  : schema_version_recorded_since(current_at, SCHEMA_REACHES_RELATIONS);
	watched_relations = relids;
	PG_TRY();
	{
		is_done = await_changes(lets_go);
	}
	PG_FINALLY();
	{
		watched_relations = NIL;
	}
	PG_END_TRY();
	if (!is_done || has_outdated_function() ||
		(has_caller ? was_replayed(SCHEMA_REACHES_ALL)
					: schema_version_replayed_since(current_at, SCHEMA_REACHES_ALL)))
		return false;
	/* Autovacuum invalidates relations too. */
	return !was_replayed(SCHEMA_REACHES_RELATIONS) ||
		   (!is_outdated && count_visible(relids) == visible_count);
}

pg_noreturn static void raise_outdated(void)
{
	has_failed_function |= user_code_may_be_running();
	ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
					errmsg("could not serialize access because the schema has changed"),
					errdetail("This node was behind the others when it planned the statement."),
					errhint("Retry the transaction.")));
}

static bool check_plan(QueryDesc *query, bool must_read)
{
	const PlannedStmt *plan = query->plannedstmt;

	if (likely(!must_wait()) || !(must_read || uses_replicated_table(plan)))
		return true;
	/* The transaction's snapshot does not show the later schema changes either. */
	if (IsolationUsesXactSnapshot() && !read_is_unsettled() && plan->resultRelations == NIL &&
		settled_message != GetCurrentStatementStartTimestamp())
		return true;
	if (survives_wait(plan->relationOids, GetCurrentStatementStartTimestamp(), true,
					  read_may_let_go(query)))
		return true;
	if (!read_may_let_go(query))
		raise_outdated();
	read_again_later(query);
	return false;
}

/*
 * Bind converts the parameters before it locks the tables, and the lag can end before Execute. A
 * function's cursor has a portal too, but gets its values later.
 */
void read_schema_check_parameters(void)
{
	if (ActivePortal != NULL && ActivePortal->atStart && nodedb_read_consistency >= READ_STRONG &&
		portal_has_outdated_values(ActivePortal) && debug_query_string != NULL &&
		strcmp(debug_query_string, ActivePortal->sourceText) == 0)
		raise_outdated();
}

static bool has_portal_parameters(const QueryDesc *query)
{
	return query->params != NULL && ActivePortal != NULL &&
		   query->params == ActivePortal->portalParams;
}

bool read_schema_before_query(QueryDesc *query, bool must_read)
{
	if (!check_plan(query, must_read))
		return false;
	if (has_portal_parameters(query))
		read_schema_check_parameters();
	return true;
}

/* A function's own queries are covered by the decision about its caller. */
static bool may_wait_without_table(void)
{
	return nodedb_shared != NULL && unlikely(must_wait()) && nodedb_replicate_ddl &&
		   !user_code_may_be_running() && read_is_concerned();
}

void read_schema_before_start(void)
{
	if (!user_code_may_be_running())
		function_use = SCHEMA_USE_NONE;
}

void read_schema_note_function(Oid function)
{
	if (may_wait_without_table())
	{
		SchemaUse use = schema_use_of_function(function);

		function_use = Max(function_use, use);
	}
}

bool read_schema_is_used_by(const QueryDesc *query)
{
	SchemaUse use;

	/* A period of lag can be noticed during the wait for the table, after check_plan() has decided. */
	if (!may_wait_without_table() || uses_replicated_table(query->plannedstmt))
		return false;
	use = schema_use_of_plan(query->plannedstmt);
	return schema_use_must_wait(Max(function_use, use));
}

/* EXECUTE evaluates its arguments before it starts a plan. */
static SchemaUse use_of_command(const Node *command)
{
	if (IsA(command, CallStmt))
		return schema_use_of_function(((const CallStmt *) command)->funcexpr->funcid);
	if (IsA(command, ExecuteStmt) && ((const ExecuteStmt *) command)->params != NIL)
		return SCHEMA_USE_CATALOGS;
	return IsA(command, DoStmt) ? SCHEMA_USE_CODE : SCHEMA_USE_NONE;
}

void read_schema_before_command(const Node *command)
{
	if (!may_wait_without_table() || !schema_use_must_wait(use_of_command(command)))
		return;
	(void) await_changes(false);
	/* CALL was analyzed before the wait. DO and the arguments of EXECUTE are analyzed later. */
	if (IsA(command, CallStmt) && was_replayed(SCHEMA_REACHES_RELATIONS))
		raise_outdated();
}

void read_schema_before_run(const QueryDesc *query)
{
	if (has_portal_parameters(query))
		read_schema_check_parameters();
}

void read_schema_before_snapshot(void)
{
	settled_message = GetCurrentStatementStartTimestamp();
}

/* This includes the tables of views. */
static List *list_relations(const Query *query)
{
	List *relids;
	List *other_dependencies;
	bool row_security;

	extract_query_dependencies((Node *) QueryRewrite(copyObjectImpl(query)), &relids,
							   &other_dependencies, &row_security);
	return relids;
}

static bool has_replicated_table(const List *relids)
{
	ListCell *cell;

	foreach (cell, relids)
		if (get_rel_relkind(lfirst_oid(cell)) != RELKIND_VIEW && is_replicated(lfirst_oid(cell)))
			return true;
	return false;
}

static bool creates_replicated_table(const Node *command)
{
	return IsA(command, CreateTableAsStmt) && nodedb_replicate_ddl &&
		   ((const CreateTableAsStmt *) command)->into->rel->relpersistence != RELPERSISTENCE_TEMP;
}

/* Such a statement can be planned again (portal.c). Parse names its memory context so. */
static bool is_unnamed_and_bound_next(void)
{
	return strcmp(CurrentMemoryContext->name, "unnamed prepared statement") == 0 &&
		   next_message_type() == 'B';
}

/* Returns the query of invariant 4, or NULL. Only Parse and PREPARE infer the types of parameters. */
static const Query *find_kept_query(const ParseState *state, const Query *query)
{
	if (query->commandType == CMD_UTILITY)
		return UtilityContainsQuery(query->utilityStmt);
	return state->p_coerce_param_hook != NULL && !is_unnamed_and_bound_next() ? query : NULL;
}

void read_schema_after_parse(ParseState *state, Query *query)
{
	const Query *kept;
	List *relids;
	TimestampTz since;

	if (state->p_sourcetext != debug_query_string || !read_is_concerned() || likely(!must_wait()) ||
		(kept = find_kept_query(state, query)) == NULL)
		return;
	/* Parse often waits for the lock of a change, and must not fail because of that change. */
	since = kept == query ? GetCurrentTimestamp() : GetCurrentStatementStartTimestamp();
	relids = list_relations(kept);
	if ((has_replicated_table(relids) ||
		 (kept != query && creates_replicated_table(query->utilityStmt))) &&
		!survives_wait(relids, since, false, false))
		raise_outdated();
}

/* A query can contain an inlined function. A client's command is analyzed after it has caught up. */
static bool may_run_function(void)
{
	return user_code_may_be_running() ||
		   (ActivePortal != NULL && command_tag_display_rowcount(ActivePortal->commandTag));
}

void read_schema_before_commit(void)
{
	if (unlikely(has_failed_function))
		raise_outdated();
}

/* A procedure continues after its own ROLLBACK. */
void read_schema_after_abort(void)
{
	has_failed_function = has_failed_function && user_code_may_be_running();
}

void read_schema_before_change(void)
{
	if (likely(!must_wait()) || !nodedb_replicate_ddl || !may_run_function() ||
		rights_are_nodedbs())
		return;
	if (!await_changes(false) || was_replayed(SCHEMA_REACHES_ALL) || has_outdated_function())
		raise_outdated();
}

bool read_schema_catch_up(void)
{
	static TimestampTz caught_up_message = 0;

	if (!must_wait() || caught_up_message == GetCurrentStatementStartTimestamp())
		return false;
	(void) await_changes(false);
	/* The calling function may be outdated, which its first use of a table must still find out. */
	caught_up_message = waited_message;
	waited_message = 0;
	return true;
}

void read_schema_before_planning(void)
{
	if (must_wait())
		(void) await_changes(false);
}

void read_schema_before_copy(const CopyStmt *copy)
{
	Oid relid;

	if (likely(!must_wait()) || copy->relation == NULL)
		return;
	relid = RangeVarGetRelid(copy->relation, NoLock, true);
	if (is_replicated(relid))
		(void) await_changes(false);
	else if (IsCatalogRelationOid(relid) && may_wait_without_table() &&
			 schema_use_must_wait(SCHEMA_USE_CATALOGS))
	{
		(void) await_changes(false);
		/* The command's snapshot is older than the wait. */
		if (was_replayed(SCHEMA_REACHES_RELATIONS))
			raise_outdated();
	}
}
