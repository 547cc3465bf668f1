/*
 * where.c: on which node does a statement run (where.h)?
 */
#include "branch/where.h"

#include "branch/branch.h"
#include "branch/here.h"
#include "branch/listed.h"
#include "placement.h"
#include "session/hot.h"
#include "shmem.h"

#include "access/transam.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "catalog/pg_type.h"
#include "nodes/nodeFuncs.h"
#include "nodes/plannodes.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

/* Record values have no name for their type: the other node could not say what they are. */
static bool rows_can_travel(const PlannedStmt *plan)
{
	ListCell *lc;

	foreach (lc, plan->planTree->targetlist)
	{
		const TargetEntry *entry = lfirst_node(TargetEntry, lc);
		Oid type = exprType((Node *) entry->expr);

		if (!entry->resjunk && get_typtype(type) == TYPTYPE_PSEUDO && type != VOIDOID)
			return false;
	}
	return true;
}

static bool calls_users_functions(const PlannedStmt *plan)
{
	ListCell *lc;

	/* PostgreSQL writes down those that are not built in. */
	foreach (lc, plan->invalItems)
		if (lfirst_node(PlanInvalItem, lc)->cacheId == PROCOID)
			return true;
	return false;
}

Where where_it_runs(const QueryDesc *query)
{
	bool distributed = calls_users_functions(query->plannedstmt);
	bool here = !rows_can_travel(query->plannedstmt);
	ListCell *lc;

	foreach (lc, query->plannedstmt->rtable)
	{
		RangeTblEntry *rte = lfirst_node(RangeTblEntry, lc);

		if (rte->rtekind != RTE_RELATION || rte->relid < FirstNormalObjectId)
			continue;
		if (get_rel_persistence(rte->relid) == RELPERSISTENCE_TEMP ||
			(rte->relkind == RELKIND_RELATION && !nodedb_relid_is_distributed(rte->relid)))
			here = true; /* of this session, or of this node */
		else if (rte->relkind == RELKIND_FOREIGN_TABLE)
			here = true;
		else
			distributed = true;
	}
	if (!distributed)
		return RUNS_HERE;
	return here || query->queryEnv != NULL || here_is_meant(query->plannedstmt) ? RUNS_HERE_ONLY
																				: RUNS_THERE;
}

/* ---- commands ---- */

/* Of this session, or of this node. One that is not there makes an error of its own. */
static bool is_apart(const RangeVar *name)
{
	Oid relid = RangeVarGetRelid(name, NoLock, true);

	return !OidIsValid(relid) || get_rel_persistence(relid) == RELPERSISTENCE_TEMP ||
		   (get_rel_relkind(relid) == RELKIND_RELATION && !nodedb_relid_is_distributed(relid));
}

static bool are_apart(const List *names)
{
	ListCell *lc;

	foreach (lc, names)
		if (!is_apart(lfirst_node(RangeVar, lc)))
			return false;
	return true;
}

static bool drops_apart(const DropStmt *drop)
{
	ListCell *lc;

	if (drop->removeType != OBJECT_TABLE)
		return false;
	foreach (lc, drop->objects)
		if (!is_apart(makeRangeVarFromNameList(lfirst_node(List, lc))))
			return false;
	return true;
}

bool where_command_is_apart(Node *stmt)
{
	switch (nodeTag(stmt))
	{
		case T_TransactionStmt:
		case T_VariableSetStmt:
		case T_VariableShowStmt:
		case T_NotifyStmt:
		case T_ListenStmt:
		case T_UnlistenStmt:
		case T_PrepareStmt:
		case T_DeallocateStmt:
		case T_ClosePortalStmt:
		case T_ConstraintsSetStmt:
		case T_ExplainStmt: /* with ANALYZE its query is judged */
		case T_ExecuteStmt:
		case T_DeclareCursorStmt:
		case T_FetchStmt:
			return true;
		case T_CreateStmt:
			return ((CreateStmt *) stmt)->relation->relpersistence == RELPERSISTENCE_TEMP;
		case T_CreateTableAsStmt: /* its query is judged */
			return ((CreateTableAsStmt *) stmt)->into->rel->relpersistence == RELPERSISTENCE_TEMP;
		case T_CopyStmt: /* likewise */
			return ((CopyStmt *) stmt)->relation == NULL || is_apart(((CopyStmt *) stmt)->relation);
		case T_IndexStmt:
			return is_apart(((IndexStmt *) stmt)->relation);
		case T_TruncateStmt:
			return are_apart(((TruncateStmt *) stmt)->relations);
		case T_DropStmt:
			return drops_apart((DropStmt *) stmt);
		default:
			return false;
	}
}

/* ---- who leads ---- */

static bool leader_of(NdGroupId group, NdNodeId *node, char *address)
{
	bool found = false;

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	*node = nodedb_groups[group].status.raft.leader;
	for (uint32 i = 0; i < nodedb_shared->n_members && *node != nodedb_shared->self; i++)
		if (nodedb_shared->members[i].node == *node && nodedb_shared->member_connected[i])
		{
			strlcpy(address, nodedb_shared->members[i].address, ND_ADDRESS_MAX);
			found = true;
		}
	LWLockRelease(nodedb_shared->status_lock);
	return found;
}

bool where_group_leads(NdGroupId group, NdNodeId *node, char *address)
{
	return leader_of(group, node, address) || *node == nodedb_shared->self;
}

/* 0: not of one group that is known. Rows of a partitioned table find theirs when they are there. */
static NdGroupId group_of(Oid relid, char relkind)
{
	if (placement_groups() == 1)
		return PLACEMENT_DEFAULT;
	if (relkind != RELKIND_RELATION || !nodedb_relid_is_distributed(relid))
		return 0;
	return placement_group(relid);
}

static bool is_ours(const RangeTblEntry *rte)
{
	return rte->rtekind == RTE_RELATION &&
		   (rte->relkind == RELKIND_PARTITIONED_TABLE ||
			(rte->relkind == RELKIND_RELATION && nodedb_relid_is_distributed(rte->relid)));
}

bool where_it_reads_strongly(const QueryDesc *query)
{
	const PlannedStmt *plan = query->plannedstmt;
	ListCell *lc;

	if (nodedb_read_consistency < READ_STRONG || plan->commandType != CMD_SELECT ||
		plan->hasModifyingCTE || calls_users_functions(plan))
		return false;
	foreach (lc, plan->rtable)
		if (is_ours(lfirst_node(RangeTblEntry, lc)))
			return true;
	return false;
}

bool where_is_fought_for(Oid relid)
{
	return nodedb_forward == FORWARD_ON ||
		   (nodedb_forward == FORWARD_AUTO && (hot_is(relid) || listed_is(relid)));
}

bool where_it_leads(const QueryDesc *query, NdNodeId *node, char *address)
{
	const PlannedStmt *plan = query->plannedstmt;
	const RangeTblEntry *first = NULL;
	NdGroupId group;
	ListCell *lc;

	foreach (lc, plan->resultRelations)
	{
		const RangeTblEntry *rte = list_nth(plan->rtable, lfirst_int(lc) - 1);

		if (is_ours(rte) && (first == NULL || first->relkind == RELKIND_PARTITIONED_TABLE))
			first = rte;
	}
	foreach (lc, plan->rowMarks)
	{
		const PlanRowMark *mark = lfirst_node(PlanRowMark, lc);
		const RangeTblEntry *rte = list_nth(plan->rtable, mark->rti - 1);

		if (first == NULL && RowMarkRequiresRowShareLock(mark->markType) && is_ours(rte))
			first = rte;
	}
	if (first == NULL || !where_is_fought_for(first->relid))
		return false;
	group = group_of(first->relid, first->relkind);
	return group != 0 && leader_of(group, node, address);
}
