/*
 * read_again.c: a lone SELECT that stands in the applier's way lets go of its locks, waits, and is planned anew.
 *
 * A reader waits with AccessShareLock on its tables: the parser took it. When a TRUNCATE or ALTER TABLE of another node is among the entries that it
 * waits for, applier and reader wait for each other. In a block that costs the transaction its life (40001), but a SELECT outside of one has read
 * nothing and its client would not expect to retry it. So its plan is started without waiting and ended at once when it is to run; the transaction
 * is committed, as CALL would, and nothing is held while waiting; then the text is analyzed and planned again, under the new schema.
 *
 * It does the same if a table's shards are being changed. That can admit readers on each node until it switches there. A reader whose branch waits
 * on a node that has switched would block its own node's switch, and be the victim of that deadlock.
 *
 * Invariants:
 * 1. Only for the one statement of a transaction that did nothing else: no block, no pipeline, no function, utility statement or cursor around it.
 * 2. The rows keep the form that the client was told (extended protocol: before the query ran), else 40001.
 * 3. `waiting` is forgotten at the end of its transaction: the address of a QueryDesc is used again.
 */
#include "read_internal.h"

#include "commit.h"
#include "locks/upgrade.h"
#include "portal.h"
#include "read_view.h"
#include "scale/tenant/tenant.h"
#include "state/replica/replicas.h"

#include "access/tupdesc.h"
#include "access/xact.h"
#include "executor/executor.h"
#include "storage/lmgr.h"
#include "storage/proc.h"
#include "tcop/pquery.h"
#include "utils/resowner.h"
#include "utils/snapmgr.h"

static QueryDesc *waiting = NULL;
static LocalTransactionId waiting_lxid = InvalidLocalTransactionId;
static Oid	resharded_table;	/* that `waiting` is to wait for, or InvalidOid */

bool
read_again_possible(QueryDesc *query)
{
	Portal		p = ActivePortal;

	return p != NULL && p->status == PORTAL_DEFINED && p->strategy == PORTAL_ONE_SELECT && p->name[0] == '\0' && list_length(p->stmts) == 1 &&
		linitial(p->stmts) == (void *) tenant_original_plan(query) && !IsInTransactionBlock(true) &&
		!TransactionIdIsValid(GetTopTransactionIdIfAny());
}

void
read_again_later(QueryDesc *query)
{
	waiting = query;
	waiting_lxid = pg_lxid(MyProc);
	resharded_table = InvalidOid;
}

bool
read_again_after_resharding(QueryDesc *query)
{
	ListCell   *lc;

	foreach(lc, replicas_lack_groups() ? query->plannedstmt->rtable : NIL)
	{
		const RangeTblEntry *table = lfirst(lc);

		if (table->relkind == RELKIND_PARTITIONED_TABLE && lock_upgrade_is_announced(table->relid) && read_may_let_go(query))
		{
			read_again_later(query);
			resharded_table = table->relid;
			return true;
		}
	}
	return false;
}

bool
read_again_due(QueryDesc *query)
{
	return waiting == query && waiting_lxid == pg_lxid(MyProc);
}

/* The next snapshot is taken at the fence, if one is wanted. */
static void
fence(void)
{
	const ReadGroups all = READ_ALL_GROUPS;

	if (read_fences(&all) && !read_view_is_needed())
		(void) read_fence(false);
}

/* The statement has turned out to share its transaction, so it keeps its locks. It may still finish before the switch. */
static void
start_with_locks(Portal p, QueryDesc *query)
{
	ExecutorFinish(query);
	ExecutorEnd(query);
	query->plannedstmt = linitial(p->stmts);
	ExecutorStart(query, 0);
	p->tupDesc = query->tupDesc;
	query->already_executed = false;
}

void
read_again(QueryDesc *query)
{
	Portal		p = ActivePortal;
	MemoryContext context = CurrentMemoryContext;
	const ReadGroups all = READ_ALL_GROUPS;	/* its plan is not known yet */
	PlannedStmt *plan;
	TupleDesc	told;
	char	   *text;

	waiting = NULL;
	if (p == NULL || p->queryDesc != query || IsInTransactionBlock(true) || !portal_is_last(p))
	{
		if (p == NULL || p->queryDesc != query || !OidIsValid(resharded_table))
			read_raise_in_the_way();
		MemoryContextSwitchTo(p->portalContext);
		start_with_locks(p, query);
		MemoryContextSwitchTo(context);
		return;
	}

	/* What must survive the transaction. */
	MemoryContextSwitchTo(p->portalContext);
	text = pstrdup(query->sourceText);
	told = CreateTupleDescCopy(query->tupDesc);
	MemoryContextSwitchTo(context);
	ExecutorFinish(query);
	ExecutorEnd(query);
	p->tupDesc = told;
	PopActiveSnapshot();		/* PortalRunSelect() pushed it, and pops one afterwards */
	UnregisterSnapshot(query->snapshot);
	query->snapshot = NULL;
	CommitTransactionCommand();

	StartTransactionCommand();
	p->resowner = ResourceOwnerCreate(TopTransactionResourceOwner, "Portal");
	CurrentResourceOwner = p->resowner;
	MemoryContextSwitchTo(p->portalContext);
	if (OidIsValid(resharded_table))
	{
		LockRelationOid(resharded_table, RowShareLock);	/* the weakest mode that the command excludes */
		UnlockRelationOid(resharded_table, RowShareLock);
	}
	read_schema_before_planning();
	(void) read_wait(&all, false);
	if (!read_view_is_needed())	/* otherwise ExecutorStart() chooses a view and waits again */
		read_mark_waited(&all);
	if (IsolationUsesXactSnapshot())
		fence();
	PushActiveSnapshot(GetTransactionSnapshot());
	(void) commit_fence_leave();
	plan = portal_plan_again(text, query->params, query->queryEnv);
	if (plan == NULL)
		read_raise_in_the_way();
	query->plannedstmt = plan;
	query->sourceText = text;
	PopActiveSnapshot();
	if (!IsolationUsesXactSnapshot())
		fence();
	PushActiveSnapshot(GetTransactionSnapshot());
	(void) commit_fence_leave();
	query->snapshot = RegisterSnapshot(GetActiveSnapshot());
	ExecutorStart(query, 0);
	if (!equalTupleDescs(query->tupDesc, told))
	{
		if (p->visible)
			read_raise_in_the_way();
		p->stmts = list_make1(plan);
		p->tupDesc = query->tupDesc;
		PortalSetResultFormat(p, 0, NULL);
	}
	query->already_executed = false;
	MemoryContextSwitchTo(context);
}
