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
 *    table. That includes a plain INSERT, and a query whose partitions are all pruned.
 * 2. If that outdates the plan, the statement is planned again or fails with 40001.
 * 3. At other times, nothing waits or fails here.
 */
#include "read_function.h"
#include "read_internal.h"

#include "placement.h"
#include "scope.h"
#include "shmem.h"
#include "state/commit/schema_version.h"
#include "util/relcache_callbacks.h"
#include "wait.h"

#include "access/xact.h"
#include "catalog/namespace.h"
#include "miscadmin.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

static TimestampTz waited_message = 0;
static const List *watched_relations = NIL;
static bool is_outdated = false;

static void relation_changed(Datum arg, Oid relid)
{
	is_outdated |= !OidIsValid(relid) || list_member_oid(watched_relations, relid);
}

static void object_changed(Datum arg, int cache, uint32 hash)
{
	is_outdated = true;
}

/* The callbacks receive nothing about other databases. */
static void register_callbacks(void)
{
	static const int caches[] = {PROCOID, OPEROID, NAMESPACEOID, AUTHOID, AUTHMEMROLEMEM};
	static bool are_registered = false;

	if (are_registered)
		return;
	are_registered = true;
	relcache_callbacks_add(relation_changed);
	for (size_t i = 0; i < lengthof(caches); i++)
		CacheRegisterSyscacheCallback(caches[i], object_changed, 0);
}

static bool must_wait(void)
{
	TimestampTz message = GetCurrentStatementStartTimestamp();

	return nodedb_read_consistency >= READ_STRONG && MyBackendType == B_BACKEND &&
		   message != waited_message && schema_version_lagged_at(message) &&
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

/* Returns false if the session's locks block the applier. */
static bool await_changes(bool lets_go)
{
	const ReadGroups one = {.some = bms_make_singleton(PLACEMENT_DEFAULT)};
	bool is_done = read_wait(&one, lets_go) != READ_IN_THE_WAY;

	/* The applier sends its invalidations a moment after it advances the watermark. */
	wait_watermark(PLACEMENT_DEFAULT, nodedb_watermark(PLACEMENT_DEFAULT), nodedb_commit_timeout);
	AcceptInvalidationMessages();
	waited_message = GetCurrentStatementStartTimestamp();
	return is_done;
}

static bool plan_survives_wait(const PlannedStmt *plan, bool lets_go)
{
	volatile bool is_done = false;

	register_callbacks();
	is_outdated = false;
	watched_relations = plan->relationOids;
	PG_TRY();
	{
		is_done = await_changes(lets_go);
	}
	PG_FINALLY();
	{
		watched_relations = NIL;
	}
	PG_END_TRY();
	/* Autovacuum invalidates relations too. */
	return is_done && !(is_outdated && schema_version_changed_in_lag());
}

bool read_schema_before_query(QueryDesc *query, bool must_read)
{
	const PlannedStmt *plan = query->plannedstmt;

	if (likely(!must_wait()) || !(must_read || uses_replicated_table(plan)))
		return true;
	/* The transaction's snapshot does not show the later schema changes either. */
	if (IsolationUsesXactSnapshot() && !read_is_unsettled() && plan->resultRelations == NIL)
		return true;
	if (plan_survives_wait(plan, read_may_let_go(query)))
		return true;
	if (!read_may_let_go(query))
		ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
						errmsg("could not serialize access because the schema has changed"),
						errdetail("This node was behind the others when it planned the statement."),
						errhint("Retry the transaction.")));
	read_again_later(query);
	return false;
}

bool read_schema_catch_up(void)
{
	return must_wait() && await_changes(false);
}

void read_schema_before_copy(const CopyStmt *copy)
{
	if (must_wait() && copy->is_from &&
		is_replicated(RangeVarGetRelid(copy->relation, NoLock, true)))
		(void) await_changes(false);
}
