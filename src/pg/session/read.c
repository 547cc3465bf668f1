/*
 * read.c: which statements wait before they read, and when: the hooks.
 *
 * What waits, once nodedb.read_consistency asks for it:
 *   READ COMMITTED    a statement that reads a distributed or partitioned table, or calls a function that may read one under the statement's own
 *                     snapshot (not VOLATILE). Once per client message and transaction: queries nested in functions, triggers and foreign key
 *                     checks wait when nothing around them has, and share that wait until the transaction waits for a lock.
 *                     A query nested under the snapshot of a statement that has read nothing
 *                     distributed (an IMMUTABLE function of an index, a CHECK or a trigger of an INSERT) reads under a newer one than that statement.
 *   REPEATABLE READ   the transaction's first query: it fixes the snapshot of all. Outside a block or a procedure only when it, or what it calls, reads
 *                     something distributed.
 *   SERIALIZABLE      the same; besides, the snapshot is taken anew whatever the setting says when this node has applied more meanwhile: its reads are
 *                     certified from the snapshot on, so an old one is an abort.
 * While it waits, a statement must not keep the applier from what it waits for: a lone SELECT lets go and is planned again (read_again.c), anything else
 * gets 40001.
 * SELECT 1, the plain INSERT of VALUES, and in READ COMMITTED catalogues and local tables wait for nothing; nor do most changes of one row where this node leads
 * its group (read_change.c), and a SELECT of the row that its transaction has just changed (read_own.c).
 * A foreign key check waits after it has looked for its parent (read_parent.c).
 * A wait need not include a round if the transaction has taken one (read_rounds.c).
 * Where groups can be remote, read_partial.c decides first, and uses the rules above for local groups.
 *
 * Hooks: session.c calls read_before_executor(); our own ExecutorStart hook runs inside of it and starts a plan once more when its functions,
 * known only then (OAT_FUNCTION_EXECUTE), turn out to read; the utility hook sees to COPY TO and to REPEATABLE READ.
 *
 * Invariant: a statement that had to wait and could not be given a newer snapshot raises 40001; it never reads on under the older one.
 */
#include "read_internal.h"

#include "commit.h"
#include "portal.h"
#include "read_function.h"
#include "read_partial.h"
#include "reference.h"

#include "foreign_key_query.h"
#include "hooks.h"
#include "placement.h"
#include "scale/tenant/initial_pruning.h"
#include "state/replica/replicas.h"
#include "state/commit/order_gaps.h"
#include "shmem.h"
#include "state/member/serving.h"
#include "transaction_end.h"
#include "util/process_mode.h"
#include "util/rethrow.h"
#include "util/rights.h"
#include "capture/readset.h"
#include "capture/writeset_internal.h"

#include "access/genam.h"
#include "access/parallel.h"
#include "access/transam.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "catalog/pg_language.h"
#include "catalog/pg_largeobject.h"
#include "catalog/pg_largeobject_metadata.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_replication_origin.h"
#include "commands/trigger.h"
#include "executor/executor.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "nodes/plannodes.h"
#include "replication/walsender.h"
#include "storage/predicate.h"
#include "storage/proc.h"
#include "tcop/pquery.h"
#include "tcop/utility.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

/* READ COMMITTED: the client message that has waited, in this transaction, and for which groups (in TopTransactionContext). */
static TimestampTz waited_message = 0;
static LocalTransactionId waited_lxid = InvalidLocalTransactionId;
static ReadGroups waited_groups;
/* REPEATABLE READ: the transaction whose snapshot is settled: new enough, or chosen by the user. */
static LocalTransactionId settled_lxid = InvalidLocalTransactionId;
/* The transaction whose snapshot stands at one place of the order of all groups. */
static LocalTransactionId fenced_lxid = InvalidLocalTransactionId;
/* The transaction that was not yet READ ONLY when its snapshot was settled. */
static LocalTransactionId writable_lxid = InvalidLocalTransactionId;
/* SERIALIZABLE: the transaction whose snapshot shows at least read_sampled; any other one shows read_seen. */
static LocalTransactionId sampled_lxid = InvalidLocalTransactionId;
static bool snapshot_imported = false;	/* by the transaction settled_lxid */

static int	utility_depth = 0;
static bool in_row_command = false; /* the innermost utility statement calls functions row by row */
static Portal utility_portal = NULL;	/* of the outermost utility statement */
static Snapshot nested_snapshot = NULL;	/* of a utility statement in a function, when it began */
static uint32 nested_registered = 0;	/* references to it then: of the statement itself, which reads nothing under it */
static bool in_procedure = false;	/* the outermost utility statement is CALL or DO */
static bool reader_called = false;	/* a plan that is being started calls a function that may read */
static bool starts_parallel_plan = false;	/* that plan may use parallel workers */

/* ---- what a statement reads ---- */

typedef enum Reads
{
	READS_NOTHING,
	READS_LOCALLY,				/* some relation of this node only: a catalogue, a heap table */
	READS_DISTRIBUTED
} Reads;

/*
 * A plain INSERT reads nothing of its target; ON CONFLICT does. The partitions that it searches are
 * known only when its rows are routed, so it waits for them then (read_before_index_scan()).
 */
static bool
only_inserted_into(PlannedStmt *plan, int rti)
{
	ModifyTable *top = (ModifyTable *) plan->planTree;

	return plan->commandType == CMD_INSERT && IsA(top, ModifyTable) && top->onConflictAction == ONCONFLICT_NONE &&
		list_member_int(top->resultRelations, rti);
}

/* Its rows come with the schema changes that refresh it, and those have a part in every group. */
static bool
is_replicated_matview(const RangeTblEntry *rte)
{
	FormData_pg_class form;

	return rte->relkind == RELKIND_MATVIEW && nodedb_pg_class(rte->relid, &form) && form.relam == nodedb_am_oid();
}

/* These catalogs change without a schema change. A node that has stopped applying can still list its own large objects. */
static bool
holds_large_objects(const RangeTblEntry *rte)
{
	return (rte->relid == LargeObjectMetadataRelationId || rte->relid == LargeObjectRelationId) && MyBackendType == B_BACKEND &&
		pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_RUNNING;
}

/* So does this one (jobs/origins.c), which monitoring must be able to read on a node that is not ready. */
static bool
lists_origins(const RangeTblEntry *rte)
{
	return rte->relid == ReplicationOriginRelationId && MyBackendType == B_BACKEND && serving_check().ready;
}

/* A query of its replicated row follows (sequence/position.c), and could not exchange the transaction's snapshot. */
static bool
shows_sequence(const RangeTblEntry *rte)
{
	return rte->relkind == RELKIND_SEQUENCE && read_is_unsettled() && !rights_are_nodedbs() && serving_check().ready;
}

/* And the data groups that it reads from, apart from those of the partitions that are not in `scanned`, unless that is NULL. */
static Reads
tables_read(PlannedStmt *plan, const Bitmapset *scanned, ReadGroups *groups)
{
	Reads		reads = READS_NOTHING;
	ListCell   *lc;

	*groups = (ReadGroups) {.all = read_groups() <= 2};
	foreach(lc, plan->rtable)
	{
		RangeTblEntry *rte = lfirst_node(RangeTblEntry, lc);
		int			rti = foreach_current_index(lc) + 1;

		if (rte->rtekind != RTE_RELATION)
			continue;
		if (reads == READS_NOTHING)
			reads = READS_LOCALLY;
		if (is_replicated_matview(rte) || holds_large_objects(rte) || lists_origins(rte) || shows_sequence(rte))
		{
			reads = READS_DISTRIBUTED;
			groups->some = bms_add_member(groups->some, PLACEMENT_DEFAULT);
		}
		if (rte->relid >= FirstNormalObjectId && !only_inserted_into(plan, rti) &&
			(rte->relkind == RELKIND_PARTITIONED_TABLE || (rte->relkind == RELKIND_RELATION && nodedb_relid_is_distributed(rte->relid))))
		{
			reads = READS_DISTRIBUTED;
			if (groups->all)
				return reads;
			if (rte->relkind == RELKIND_RELATION && (scanned == NULL || bms_is_member(rti, scanned) || !get_rel_relispartition(rte->relid)))
				groups->some = bms_add_member(groups->some, (int) writeset_group(rte->relid));
		}
	}
	return reads;
}

bool
read_plan_groups(QueryDesc *query, ReadGroups *groups)
{
	Bitmapset  *scanned;

	if (tables_read(query->plannedstmt, NULL, groups) != READS_DISTRIBUTED)
		return false;
	if (!groups->all && bms_membership(groups->some) == BMS_MULTIPLE && (scanned = initial_pruning_predict(query)) != NULL)
		(void) tables_read(query->plannedstmt, scanned, groups);
	return true;
}

static bool
is_made_by_users(Oid function, void *context)
{
	return function >= FirstNormalObjectId;
}

static bool
calls_users_function(Node *node, void *context)
{
	return node != NULL && (check_functions_in_node(node, is_made_by_users, context) || expression_tree_walker(node, calls_users_function, context));
}

/* Do its indexes, CHECKs or generated columns call functions that may read? They are evaluated row by row: no hook knows of them when the plan starts. */
static bool
evaluates_functions(Relation rel)
{
	TupleConstr *constr = rel->rd_att->constr;
	List	   *indexes;
	ListCell   *lc;
	bool		found = false;

	if (constr != NULL)
	{
		for (int i = 0; i < constr->num_check; i++)
			if (calls_users_function(stringToNode(constr->check[i].ccbin), NULL))
				return true;
		for (int i = 0; constr->has_generated_stored && i < constr->num_defval; i++)
			if (calls_users_function(stringToNode(constr->defval[i].adbin), NULL))
				return true;
	}
	indexes = RelationGetIndexList(rel);
	foreach(lc, indexes)
	{
		Relation	index = index_open(lfirst_oid(lc), AccessShareLock);

		found = calls_users_function((Node *) RelationGetIndexExpressions(index), NULL) ||
			calls_users_function((Node *) RelationGetIndexPredicate(index), NULL);
		index_close(index, NoLock);
		if (found)
			break;
	}
	list_free(indexes);
	return found;
}

/* May what the statement changes make something read under the transaction's snapshot? Triggers, foreign key checks among them, and functions. */
static bool
changes_may_read(PlannedStmt *plan)
{
	ListCell   *lc;

	foreach(lc, plan->resultRelations)
	{
		RangeTblEntry *rte = list_nth_node(RangeTblEntry, plan->rtable, lfirst_int(lc) - 1);
		Relation	rel = RelationIdGetRelation(rte->relid);
		bool		reads;

		if (!RelationIsValid(rel))
			continue;
		/* Partitions may have what their parent has not. */
		reads = rel->trigdesc != NULL || rel->rd_rel->relkind == RELKIND_PARTITIONED_TABLE || evaluates_functions(rel);
		RelationClose(rel);
		if (reads)
			return true;
	}
	return false;
}

/* SERIALIZABLE: does this transaction's snapshot serve this statement alone? Once something was written it cannot be taken anew (read_snapshot.c). */
static bool
is_last_statement(void)
{
	Portal		p = ActivePortal;

	return p == NULL || (list_length(p->stmts) <= 1 && portal_is_last(p));
}

/* It runs a query of the catalogs, like obj_description(), or assigns a transaction ID. Some of these OIDs have no constant name. */
static bool
built_in_needs_final_snapshot(Oid function)
{
	HeapTuple	tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
	Form_pg_proc form;
	const char *name;
	bool		needs;

	if (!HeapTupleIsValid(tuple))
		return false;
	form = (Form_pg_proc) GETSTRUCT(tuple);
	name = NameStr(form->proname);
	needs = (form->prolang == SQLlanguageId && form->provolatile != PROVOLATILE_IMMUTABLE) ||
		strcmp(name, "pg_get_viewdef") == 0 || strcmp(name, "pg_get_ruledef") == 0 || strstr(name, "_to_xmlschema") != NULL ||
		(IsolationIsSerializable() && strcmp(name, "pg_logical_emit_message") == 0);
	ReleaseSysCache(tuple);
	return needs;
}

/*
 * May this function read tables under the snapshot of the statement that calls it? A VOLATILE one takes snapshots of its own in READ COMMITTED,
 * and the queries inside wait for themselves. With one snapshot per transaction it is too late then, and a parallel worker cannot wait.
 */
static bool
function_reads(Oid function)
{
	HeapTuple	tuple;
	Form_pg_proc form;
	bool		reads;

	if (function < FirstNormalObjectId)
		switch (function)
		{
			case F_QUERY_TO_XML:
			case F_QUERY_TO_XMLSCHEMA:
			case F_QUERY_TO_XML_AND_XMLSCHEMA:
			case F_TABLE_TO_XML:
			case F_TABLE_TO_XML_AND_XMLSCHEMA:
			case F_SCHEMA_TO_XML:
			case F_SCHEMA_TO_XML_AND_XMLSCHEMA:
			case F_DATABASE_TO_XML:
			case F_DATABASE_TO_XML_AND_XMLSCHEMA:
			case F_TS_STAT_TEXT:
			case F_TS_STAT_TEXT_TEXT:
			case F_TS_REWRITE_TSQUERY_TEXT:
			case F_PG_EXPORT_SNAPSHOT:	/* whoever imports it reads under it */
			case F_LO_GET_OID:
			case F_LO_GET_OID_INT8_INT4:
			case F_LO_EXPORT:
			case F_LO_OPEN:
				return true;
			/* They assign a transaction ID, after which a SERIALIZABLE snapshot cannot be exchanged. */
			case F_TXID_CURRENT:
			case F_PG_CURRENT_XACT_ID:
			case F_LO_CREAT:
			case F_LO_CREATE:
			case F_LO_FROM_BYTEA:
			case F_LO_IMPORT_TEXT:
			case F_LO_IMPORT_TEXT_OID:
			case F_LO_PUT:
			case F_LO_UNLINK:
				return IsolationIsSerializable();
			/* Their queries (jobs/origins.c, sequence/position.c) cannot exchange the transaction's snapshot. */
			case F_PG_SEQUENCE_LAST_VALUE:
			case PG_SEQUENCE_DATA_OID:
			case F_PG_REPLICATION_ORIGIN_CREATE:
			case F_PG_REPLICATION_ORIGIN_DROP:
			case F_PG_REPLICATION_ORIGIN_OID:
			case F_PG_REPLICATION_ORIGIN_SESSION_SETUP:
			case F_PG_REPLICATION_ORIGIN_SESSION_RESET:
			case F_PG_REPLICATION_ORIGIN_SESSION_PROGRESS:
			case F_PG_REPLICATION_ORIGIN_ADVANCE:
			case F_PG_REPLICATION_ORIGIN_PROGRESS:
				return IsolationUsesXactSnapshot() && serving_check().ready;
			default:
				return read_is_unsettled() && IsTransactionBlock() && built_in_needs_final_snapshot(function);
		}
	tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
	if (!HeapTupleIsValid(tuple))
		return false;
	form = (Form_pg_proc) GETSTRUCT(tuple);
	if (form->pronamespace == nodedb_schema_oid())
		reads = (IsolationUsesXactSnapshot() && strcmp(NameStr(form->proname), "submit") == 0) || strcmp(NameStr(form->proname), "lo_open") == 0;
	else if (form->provolatile == PROVOLATILE_IMMUTABLE && (form->prolang == ClanguageId || form->prolang == INTERNALlanguageId))
		reads = read_is_unsettled();	/* some run queries, as in PostGIS, and the snapshot cannot be replaced then */
	else
		reads = IsolationUsesXactSnapshot() || starts_parallel_plan || form->provolatile != PROVOLATILE_VOLATILE;
	ReleaseSysCache(tuple);
	return reads;
}

/* ---- waiting, and what follows ---- */

/* Until the snapshot may be taken. */
static ReadWait
wait_for(const ReadGroups *groups, bool lets_go)
{
	if (!read_fences(groups))
	{
		ReadWait	result = read_wait(groups, lets_go);

		/* unless the second data group has come meanwhile */
		if (result == READ_IN_THE_WAY || !read_fences(groups))
			return result;
	}
	return read_fence(lets_go);
}

/* Is this process one whose reads can have to wait? In a transaction. */
static bool
concerned(void)
{
	return nodedb_shared != NULL && !apply_active && !IsParallelWorker() && IsNormalProcessingMode() && IsTransactionState() &&
		session_in_replicated_database() && OidIsValid(nodedb_am_oid());
}

bool
read_has_waited(const ReadGroups *groups)
{
	read_rounds_notice_lock_waits();
	return waited_lxid == pg_lxid(MyProc) && waited_message == GetCurrentStatementStartTimestamp() && read_groups_within(groups, &waited_groups) &&
		(nodedb_read_consistency != READ_TRANSACTION || read_rounds_cover(groups));
}

void
read_forget_waits(void)
{
	waited_message = 0;
}

void
read_mark_waited(const ReadGroups *groups)
{
	MemoryContext old = MemoryContextSwitchTo(TopTransactionContext);

	if (waited_lxid != pg_lxid(MyProc))
		waited_groups.some = NULL;	/* went with its transaction */
	if (waited_message != GetCurrentStatementStartTimestamp() || waited_lxid != pg_lxid(MyProc))
	{
		bms_free(waited_groups.some);
		waited_groups = (ReadGroups) {.all = false};
	}
	waited_groups.all |= groups->all;
	waited_groups.some = bms_add_members(waited_groups.some, groups->some);
	MemoryContextSwitchTo(old);
	waited_lxid = pg_lxid(MyProc);
	waited_message = GetCurrentStatementStartTimestamp();
	if (IsolationUsesXactSnapshot())
		settled_lxid = pg_lxid(MyProc);
}

void
read_raise_old_snapshot(void)
{
	ereport(ERROR,
			(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
			 errmsg("could not serialize access because the snapshot is older than nodedb.read_consistency allows"),
			 errdetail("The snapshot cannot be replaced because it was already used before this statement."),
			 errhint("Retry the transaction, and read a replicated table in its first statement.")));
}

bool
read_is_in_command(void)
{
	return utility_depth > 0;
}

bool
read_settles_early(void)
{
	return in_procedure && !read_snapshot_is_tied_to_writes();
}

Portal
read_command_portal(void)
{
	return utility_portal;
}

bool
read_may_let_go(QueryDesc *query)
{
	return utility_depth == 0 && read_again_possible(query);
}

/* The references to a snapshot that no query holds. EXECUTE shares it with the hold snapshot of the portal around it. */
static uint32
count_idle_references(Snapshot s)
{
	return (utility_portal != NULL && utility_portal->holdSnapshot == s ? 1 : 0) + (s == nested_snapshot ? nested_registered : 0);
}

bool
read_is_used_by_query(Snapshot s)
{
	return s->regd_count != count_idle_references(s);
}

/* Any further reference is that of an outer query, which has called a STABLE function. */
bool
read_is_renewable(QueryDesc *query)
{
	Snapshot	s = query->snapshot;

	return ActiveSnapshotSet() && GetActiveSnapshot() == s && query->crosscheck_snapshot == InvalidSnapshot && s->regd_count == count_idle_references(s) + 1;
}

/* Has a query under this snapshot nothing to wait for any more? */
static bool
is_new_enough(QueryDesc *query, const ReadGroups *groups)
{
	if (!read_has_waited(groups) || read_snapshot_is_old(query->snapshot))
		return false;
	read_snapshot_mark(query->snapshot, groups);
	return true;
}

void
read_before_statement(QueryDesc *query, bool must_read)
{
	ReadGroups	groups = READ_ALL_GROUPS;	/* functions: whatever they look at */
	bool		renewable;
	bool		waited;

	/* A STABLE function keeps the snapshot of its first query, even after a lock wait or in a later message (Bind, then Execute). */
	if (read_snapshot_is_marked(query->snapshot) || read_use_stand_in(query))
		return;
	if (is_new_enough(query, &groups) || !read_wanted() || (!must_read && !read_plan_groups(query, &groups)) ||
		is_new_enough(query, &groups))
		return;
	renewable = read_is_renewable(query);
	if (read_change_is_early(query, must_read || !renewable) || (!must_read && renewable && (read_own_suffices(query) || read_parent_is_early(query))))
		return;
	if (!renewable)
		groups = READ_ALL_GROUPS;	/* one stand-in for all that follows under the outer snapshot */
	waited = read_has_waited(&groups) && !read_fences(&groups);
	switch (waited ? READ_RENEW : wait_for(&groups, read_may_let_go(query)))
	{
		case READ_IN_THE_WAY:
			read_again_later(query);
			return;
		case READ_RENEW:
			if (renewable)
				read_renew_statement(query);
			else
				read_create_stand_in(query);
			if (!waited)
				read_snapshot_keep(query->snapshot);
			commit_fence_leave();
			break;
		case READ_SEEN:
			break;
	}
	read_snapshot_mark(query->snapshot, &groups);
	read_mark_waited(&groups);
}

/* Whether a new snapshot would be no different from the transaction's. */
static bool
shows_all_commits(void)
{
	return !IsInParallelMode() && !RecoveryInProgress() && !read_snapshot_shows_more(GetLatestSnapshot(), GetTransactionSnapshot());
}

/* The level in force at the first query counts for the whole transaction: its snapshot does not move again. */
static void
settle_transaction(QueryDesc *query)
{
	const ReadGroups all = READ_ALL_GROUPS;
	bool		old = false;	/* older than the setting allows */
	bool		newer = false;	/* a new one would show more */
	bool		renewed = false;
	bool		alone = false;
	uint64		changes = replicas_change_count();

	/*
	 * CREATE_REPLICATION_SLOT ... USE_SNAPSHOT has imported one without a hook: the slot streams all
	 * that a newer one would show besides.
	 */
	if (am_walsender)
	{
		settled_lxid = pg_lxid(MyProc);
		snapshot_imported = true;
		return;
	}
	read_schema_before_snapshot();
	if (!XactReadOnly)
		writable_lxid = pg_lxid(MyProc);
	if (read_view_is_needed() && read_partial_wants_cluster_snapshot(query))
	{
		if (!read_partial_settle(query))
		{
			read_again_later(query);
			return;
		}
		if (read_fences(&all))
			fenced_lxid = pg_lxid(MyProc);
		snapshot_imported = false;
		read_mark_waited(&all);
		return;
	}
	newer = read_gaps_before_transaction(query);
	if (read_wanted())
	{
		bool		lets_go = query != NULL && read_may_let_go(query);
		ReadWait	result = wait_for(&all, lets_go);

		if (result == READ_IN_THE_WAY)
		{
			read_again_later(query);
			return;
		}
		old = result == READ_RENEW;
	}
	old |= changes != read_view_changes_seen();
	if (IsolationIsSerializable())
		newer |= read_sample();
	if (!FirstSnapshotSet)
	{
		(void) GetTransactionSnapshot();
		renewed = true;
	}
	else if (old || newer || read_view_is_needed())
	{
		alone = read_renew_transaction(query);
		renewed = alone || shows_all_commits();
		if (!renewed && old)
			read_raise_old_snapshot();
	}
	if (renewed)
		sampled_lxid = pg_lxid(MyProc);
	read_gaps_settle_transaction(renewed);
	if (commit_fence_leave())
		fenced_lxid = pg_lxid(MyProc);
	if (read_view_is_needed())
		read_partial_settle_locally(query, changes, alone);
	snapshot_imported = false;
	read_mark_waited(&all);
}

bool
read_is_concerned(void)
{
	return concerned();
}

bool
read_is_unsettled(void)
{
	return IsolationUsesXactSnapshot() && settled_lxid != pg_lxid(MyProc);
}

void
read_settle(void)
{
	settle_transaction(NULL);
}

void
read_take_first_snapshot(void)
{
	if (IsolationUsesXactSnapshot() && !FirstSnapshotSet)
		settle_transaction(NULL);
}

void
read_committed_if_alone(void)
{
	if (!IsolationUsesXactSnapshot() || IsInTransactionBlock(true) || !is_last_statement() || settled_lxid == pg_lxid(MyProc) ||
		TransactionIdIsValid(GetTopTransactionIdIfAny()))
		return;
	if (IsolationIsSerializable())
		ReleasePredicateLocks(false, false);
	XactIsoLevel = XACT_READ_COMMITTED;
	MyXactFlags |= XACT_FLAGS_NEEDIMMEDIATECOMMIT;	/* a pipeline's next statement gets its own level */
}

bool
read_needs_certifying(void)
{
	return IsolationIsSerializable() && (!XactReadOnly || writable_lxid == pg_lxid(MyProc)) && fenced_lxid != pg_lxid(MyProc) &&
		nodedb_read_consistency >= READ_STRONG && pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_NONE;
}

bool
read_serial_base(NdGroupId group, uint64 *index)
{
	if (snapshot_imported && settled_lxid == pg_lxid(MyProc))
		return false;
	if (read_view_is_needed() && read_partial_serial_base(group, index))
		return true;
	read_prepare();
	*index = IsolationIsSerializable() && sampled_lxid == pg_lxid(MyProc) ? read_sampled[group] : read_seen[group];
	return true;
}

/* A named portal of the extended protocol can stay open, which prevents later queries from replacing the snapshot. */
static bool
is_in_named_portal(void)
{
	return ActivePortal != NULL && ActivePortal->name[0] != '\0' && ActivePortal->status == PORTAL_DEFINED && utility_depth == 0;
}

static void
before_query_of_transaction(QueryDesc *query, bool must_read)
{
	ReadGroups	groups;
	Reads		reads;

	if (settled_lxid == pg_lxid(MyProc))
		return;
	reads = tables_read(query->plannedstmt, NULL, &groups);
	if (!must_read && !read_settles_early() && reads != READS_DISTRIBUTED &&
		(IsTransactionBlock() ? reads == READS_NOTHING && !is_in_named_portal() : !changes_may_read(query->plannedstmt) && (!IsolationIsSerializable() || is_last_statement())))
		return;
	if (read_schema_before_query(query, true))
		settle_transaction(query);
}

static void
choose_snapshot(QueryDesc *query, bool must_read)
{
	reference_before_query(query);
	if (!replicas_are_partial())
		read_children_before_query(query);
	/* The row lock makes sure that a row which the check finds still exists. If it finds none, it is repeated. */
	if (!must_read && !IsolationUsesXactSnapshot() && nodedb_read_consistency >= READ_STRONG && OidIsValid(reference_checked_table(query)))
		return;
	if (IsolationUsesXactSnapshot())
	{
		before_query_of_transaction(query, must_read);
		if (settled_lxid == pg_lxid(MyProc) && read_view_is_needed())
			read_partial_before_query(query, false);
	}
	else if (read_view_is_needed())
		read_partial_before_query(query, must_read);
	else
		read_before_statement(query, must_read || query->snapshot->speculativeToken == READ_NEEDS_ALL_GROUPS);
}

/*
 * A view and the check for gaps need the number of groups. Other tables stay readable on a node that
 * cannot open its log.
 */
static void
await_groups_of_table(Oid relid)
{
	NdGroupId	group;

	if (relid < FirstNormalObjectId || !nodedb_relid_is_distributed(relid))
		return;
	group = writeset_group(relid);
	if (replicas_group_is_remote(group) || order_gaps_closed_at(group) == ORDER_GAP_OPEN)
		read_await_groups();
}

static void
before_executor(QueryDesc *query, bool must_read)
{
	ListCell   *lc;

	if (query->snapshot == NULL || !IsMVCCSnapshot(query->snapshot))
		return;
	if (read_groups_are_unknown())
		foreach(lc, query->plannedstmt->rtable)
			await_groups_of_table(lfirst_node(RangeTblEntry, lc)->relid);
	if (read_again_after_resharding(query) || !read_schema_before_query(query, must_read))
		return;
	read_gaps_before_statement(query);
	choose_snapshot(query, must_read);
	read_gaps_check_query(query);
}

void
read_before_executor(QueryDesc *query)
{
	read_own_starting(query);
	(void) read_parent_runs_early(query);	/* forget a check at this address that failed to start */
	before_executor(query, false);
}

void
read_before_any_plan(QueryDesc *query)
{
	before_executor(query, true);
}

/* ---- functions that read ---- */

void
read_object_access(ObjectAccessType access, Oid class_id, Oid object, int sub, void *arg)
{
	if (access == OAT_FUNCTION_EXECUTE)
		read_schema_note_function(object);
	if (access == OAT_FUNCTION_EXECUTE && !reader_called && concerned() && function_reads(object))
		reader_called = true;
	/* A simple expression of PL/pgSQL starts no plan, and such a function ties the transaction to its snapshot. */
	if (access == OAT_FUNCTION_EXECUTE && object < FirstNormalObjectId && read_settles_early() && concerned() && function_reads(object))
		read_function_begin();
	/* The transaction that imports a snapshot does not depend on this transaction's commit. */
	if (access == OAT_FUNCTION_EXECUTE && object == F_PG_EXPORT_SNAPSHOT && concerned())
	{
		read_deferred_stop();
		read_export_expect();
		if (ActiveSnapshotSet())
			read_gaps_check(GetActiveSnapshot(), &READ_ALL_GROUPS);
	}
}

static bool
must_wait_again(const QueryDesc *query, bool renewable)
{
	const ReadGroups all = READ_ALL_GROUPS;
	const ReadView *view = read_view_of(query->snapshot);

	if (!concerned())
		return false;
	/*
	 * The function of an index or a CHECK rarely reads, and one that does waits then. A wait here would be repeated for each row, and the
	 * command's lock may block the applier.
	 */
	if (in_row_command && query->plannedstmt->relationOids == NIL)
		return false;
	if (!IsolationUsesXactSnapshot() && read_view_is_needed())
		return renewable && (view == NULL || !view->all_groups);
	return IsolationUsesXactSnapshot() ? settled_lxid != pg_lxid(MyProc) :
		renewable && !read_snapshot_is_marked(query->snapshot) && !read_has_waited(&all) && read_wanted();
}

static void
start_plan(QueryDesc *query, const ExecutorCall *call)
{
	executor_next(query, call);
	read_view_started(query);
	read_upsert_started(query);
}

/* Returns true if the plan calls a function that may read. */
static bool
start_after_wait(QueryDesc *query, const ExecutorCall *call)
{
	bool		outer = reader_called;
	bool		outer_is_parallel = starts_parallel_plan;
	bool		calls;
	/* Nested under another query's snapshot the functions are not waited for before they read: most never do, and those that do wait themselves. */
	bool		renewable = query->snapshot != NULL && read_is_renewable(query);

	reader_called = false;
	read_schema_before_start();
	starts_parallel_plan = query->plannedstmt->parallelModeNeeded;
	start_plan(query, call);
	starts_parallel_plan = outer_is_parallel;
	calls = reader_called || (renewable && query->plannedstmt->resultRelations != NIL && concerned() && read_stable_is_called_for_rows(query));
	reader_called = outer;
	if ((call->eflags & EXEC_FLAG_EXPLAIN_ONLY) || !((calls && must_wait_again(query, renewable)) || read_schema_is_used_by(query)))
		return calls;
	/* Nothing was executed. End it without ExecutorFinish(), which would run data-modifying WITH queries; wait; start again. */
	if (!(query->estate->es_top_eflags & EXEC_FLAG_SKIP_TRIGGERS))
		AfterTriggerEndQuery(query->estate);
	query->estate->es_finished = true;
	standard_ExecutorEnd(query);
	before_executor(query, true);
	start_plan(query, call);
	reader_called = outer;
	return calls;
}

void
read_executor_start(QueryDesc *query, const ExecutorCall *call)
{
	bool		calls = start_after_wait(query, call);

	if (IsParallelWorker() && session_in_replicated_database())
	{
		/* The session has checked the worker's own plan, but not the queries of its functions. */
		if (query->dest->mydest != DestTupleQueue)
			read_tids_started(query);
		read_tids_watch_relpages(query);
	}
	if ((call->eflags & EXEC_FLAG_EXPLAIN_ONLY) || !concerned())
		return;
	/* The queries of a function in a parallel worker are not checked there. */
	if (calls && query->plannedstmt->parallelModeNeeded)
		read_gaps_check(query->snapshot, &READ_ALL_GROUPS);
	read_tids_started(query);
	read_tids_watch_relpages(query);
}

static void
run_after_wait(QueryDesc *query, const ExecutorCall *call, DestReceiver *dest)
{
	ReadGroups	groups;
	QueryDesc  *again;

	(void) read_plan_groups(query, &groups);
	(void) wait_for(&groups, false);
	PushActiveSnapshot(GetTransactionSnapshot());
	(void) commit_fence_leave();
	read_mark_waited(&groups);
	again = CreateQueryDesc(query->plannedstmt, query->sourceText, GetActiveSnapshot(), InvalidSnapshot, dest, query->params, query->queryEnv, 0);
	read_snapshot_keep(again->snapshot);
	read_snapshot_mark(again->snapshot, &groups);
	start_plan(again, &(ExecutorCall) {call->next, EXECUTOR_START});
	executor_next_phase(again, call, EXECUTOR_RUN);
	standard_ExecutorFinish(again);
	query->estate->es_processed = again->estate->es_processed;
	standard_ExecutorEnd(again);
	FreeQueryDesc(again);
	PopActiveSnapshot();
}

/* A change that has not waited (read_change.c). */
static void
run_change(QueryDesc *query, const ExecutorCall *call)
{
	MemoryContext context = CurrentMemoryContext;

	read_change_hide_changed_rows(query);
	PG_TRY();
	{
		executor_next_phase(query, call, EXECUTOR_RUN);
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(context);
		read_change_failed();
		rethrow_error();
	}
	PG_END_TRY();
	if (query->estate->es_processed == 0)
		run_after_wait(query, call, query->dest);
}

static void
continue_receiving(DestReceiver *self, int operation, TupleDesc columns)
{
}

DestReceiver
read_continued_receiver(const DestReceiver *started)
{
	DestReceiver dest = *started;

	dest.rStartup = continue_receiving;
	return dest;
}

/*
 * At level "transaction", a foreign key check that has found no row may have missed one that another
 * node committed after the transaction's round. It runs again after a new round. So does a check that has
 * not waited at all (`is_early`): one in a reference table, or one that relies on its lock (read_parent.c).
 */
static void
repeat_foreign_key_check(QueryDesc *query, const ExecutorCall *call, bool is_early)
{
	DestReceiver dest;
	ReadGroups	groups;
	const ReadView *view = read_view_of(query->snapshot);

	if (view != NULL && (view->node != 0 || view->cluster != NULL))
		return;					/* it was a strong read */
	if (query->estate->es_processed != 0 || query->operation != CMD_SELECT ||
		foreign_key_query(query->plannedstmt, query->estate) == FOREIGN_KEY_NONE || IsolationUsesXactSnapshot() || !concerned() || !read_wanted() ||
		!read_plan_groups(query, &groups))
		return;
	read_rounds_expire_earlier();
	if (!is_early && read_rounds_cover(&groups))
		return;
	dest = read_continued_receiver(query->dest);
	run_after_wait(query, call, &dest);
}

/* In PG_CATCH(), of a statement that inserts and may not have waited. */
static void
insert_failed(MemoryContext context)
{
	NdGroupId	group;
	ReadGroups	one;

	MemoryContextSwitchTo(context);
	if (!concerned() || !read_duplicate_failed(&group))
		return;
	one = (ReadGroups) {.some = bms_make_singleton((int) group)};
	read_rounds_expire_earlier();
	if (!read_has_waited(&one))
		read_duplicate_confirm(group);
}

static void
run_insert(QueryDesc *query, const ExecutorCall *call)
{
	MemoryContext context = CurrentMemoryContext;

	read_duplicate_forget();
	if (concerned())
		read_parent_ask_ahead(query);
	PG_TRY();
	{
		executor_next(query, call);
	}
	PG_CATCH();
	{
		insert_failed(context);
		rethrow_error();
	}
	PG_END_TRY();
}

void
read_executor_run(QueryDesc *query, const ExecutorCall *call)
{
	ScanCover	outer = tableam_scan_cover;
	Oid			outer_reference = writeset_checked_reference;
	bool		is_early_check = read_parent_runs_early(query);

	if (read_again_due(query))
		read_again(query);
	read_schema_before_run(query);
	tableam_scan_cover.relid = InvalidOid;
	writeset_checked_reference = InNoForceRLSOperation() && concerned() ? reference_checked_table(query) : InvalidOid;
	if (read_change_runs_early(query))
		run_change(query, call);
	else if (query->operation == CMD_INSERT || query->plannedstmt->hasModifyingCTE)
		run_insert(query, call);
	else if (read_cascade_is_shared_check(query))
		read_cascade_run_check(query, call);
	else
		executor_next(query, call);
	if (is_early_check)
		read_parent_confirm(query);
	is_early_check |= nodedb_read_consistency >= READ_STRONG && OidIsValid(writeset_checked_reference);
	if (is_early_check || nodedb_read_consistency == READ_TRANSACTION)
		repeat_foreign_key_check(query, call, is_early_check);
	writeset_checked_reference = outer_reference;
	tableam_scan_cover = outer;
	read_own_ran(query);
	read_export_after_run(query);
	read_remote_after_run(query, call->count);
}

/* ---- utility statements ---- */

static bool
copies_distributed(CopyStmt *copy, LOCKMODE lock, ReadGroups *groups)
{
	Oid			relid;

	if (copy->is_from || copy->relation == NULL)
		return false;			/* COPY (query) goes through the executor */
	relid = RangeVarGetRelid(copy->relation, lock, true);
	if (!OidIsValid(relid) || !nodedb_relid_is_distributed(relid))
		return false;			/* of a materialized view PostgreSQL wants COPY (query) */
	*groups = (ReadGroups) {.some = bms_make_singleton((int) writeset_group(relid))};
	return true;
}

/* Does this statement run queries that it plans itself? */
static bool
runs_queries(Node *statement)
{
	ListCell   *lc;

	switch (nodeTag(statement))
	{
		case T_CopyStmt:		/* FROM: triggers, checks of foreign keys */
		case T_DeclareCursorStmt:
		case T_ExecuteStmt:
		case T_CreateTableAsStmt:
		case T_RefreshMatViewStmt:
		case T_CallStmt:
		case T_DoStmt:
			return true;
		case T_ExplainStmt:
			foreach(lc, ((ExplainStmt *) statement)->options)
				if (strcmp(lfirst_node(DefElem, lc)->defname, "analyze") == 0)
					return true;
			return false;
		default:
			return false;
	}
}

/*
 * A schema change may read nodedb's own tables, such as nodedb.sequences. In SERIALIZABLE those
 * reads are certified, and without a sampled base they would conflict with long-finished commits.
 */
static bool
may_read_later(Node *statement)
{
	return IsTransactionBlock() || read_settles_early() || (IsolationIsSerializable() && GetCommandLogLevel(statement) <= LOGSTMT_MOD);
}

/* ACCESS EXCLUSIVE assigns a transaction ID, which ties a SERIALIZABLE transaction to the snapshot that it has. */
static bool
locks_after_snapshot(Node *statement)
{
	return IsA(statement, LockStmt) && ((LockStmt *) statement)->mode == AccessExclusiveLock && IsolationIsSerializable() && FirstSnapshotSet;
}

static bool
imports_snapshot(Node *statement)
{
	VariableSetStmt *set = (VariableSetStmt *) statement;

	return IsA(statement, VariableSetStmt) && set->kind == VAR_SET_MULTI && strcmp(set->name, "TRANSACTION SNAPSHOT") == 0;
}

void
read_before_utility(PlannedStmt *plan, ProcessUtilityContext context)
{
	Node	   *statement = plan->utilityStmt;

	if (IsA(statement, VariableSetStmt))
	{
		/* An imported snapshot is what the user wants to read under. */
		if (imports_snapshot(statement))
		{
			settled_lxid = pg_lxid(MyProc);
			snapshot_imported = true;
		}
		return;
	}
	if (IsA(statement, TransactionStmt) || IsAbortedTransactionBlockState() || !concerned())
		return;
	if (!IsolationUsesXactSnapshot())
	{
		ReadGroups	groups;

		/* No executor there: the table is scanned under the portal's snapshot. Everything else waits in ExecutorStart. */
		if (!IsA(statement, CopyStmt) || !read_wanted() || read_view_is_needed() || !copies_distributed((CopyStmt *) statement, NoLock, &groups) ||
			read_has_waited(&groups))
			return;
		if (read_wait(&groups, false) == READ_RENEW)
		{
			/* In a function, the active snapshot is the statement's own, because STABLE ones cannot run it. */
			if (context == PROCESS_UTILITY_TOPLEVEL)
				read_renew_portal(ActivePortal);
			else if (ActiveSnapshotSet())
				read_renew_active_snapshot();
		}
		read_mark_waited(&groups);
	}
	else if ((context == PROCESS_UTILITY_TOPLEVEL || read_settles_early()) && settled_lxid != pg_lxid(MyProc) &&
			 (runs_queries(statement) || locks_after_snapshot(statement) || (may_read_later(statement) && PlannedStmtRequiresSnapshot(plan))))
		settle_transaction(NULL);
}

static void
run_copy(UtilityCall *call)
{
	MemoryContext memory = CurrentMemoryContext;

	if (concerned())
	{
		read_schema_before_copy((CopyStmt *) call->pstmt->utilityStmt);
		call->pstmt = read_tids_rewrite_copy(call->pstmt);
	}
	read_duplicate_forget();
	PG_TRY();
	{
		utility_next(call);
	}
	PG_CATCH();
	{
		insert_failed(memory);
		PG_RE_THROW();
	}
	PG_END_TRY();
}

/* Returns the view that COPY TO reads under, if it needs one of its own. */
static ReadView *
view_for_copy(PlannedStmt *plan)
{
	ReadGroups	groups;

	if (!IsA(plan->utilityStmt, CopyStmt) || !concerned() || !read_view_is_needed() || !ActiveSnapshotSet() ||
		!copies_distributed((CopyStmt *) plan->utilityStmt, AccessShareLock, &groups))
		return NULL;
	return read_partial_before_copy(plan, (NdGroupId) bms_singleton_member(groups.some));
}

static void
close_gaps_for_copy(PlannedStmt *plan)
{
	ReadGroups	groups;

	if (!IsA(plan->utilityStmt, CopyStmt) || !concerned() || !read_gaps_are_possible() || !ActiveSnapshotSet() ||
		!copies_distributed((CopyStmt *) plan->utilityStmt, NoLock, &groups))
		return;
	if (read_groups_are_unknown())
		await_groups_of_table(RangeVarGetRelid(((CopyStmt *) plan->utilityStmt)->relation, NoLock, false));
	read_gaps_before_copy(&groups);
}

static void
after_utility(Node *statement)
{
	if (!IsA(statement, LockStmt) && !imports_snapshot(statement))
		return;
	read_snapshot_note_early_xid();
	if (!concerned() || !read_view_is_needed())
		return;
	if (IsA(statement, LockStmt))
		read_partial_after_lock((LockStmt *) statement);
	else
		read_export_import(strVal(&linitial_node(A_Const, ((VariableSetStmt *) statement)->args)->val));
}

void
read_utility(UtilityCall *call)
{
	PlannedStmt *plan = call->pstmt;
	Snapshot	outer_snapshot = nested_snapshot;
	uint32		outer_registered = nested_registered;
	bool		outer_row_command = in_row_command;
	NodeTag		kind = nodeTag(plan->utilityStmt);
	ReadView   *copy_view;

	if (call->context == PROCESS_UTILITY_TOPLEVEL)
		read_schema_before_command(plan->utilityStmt);
	read_before_utility(plan, call->context);
	copy_view = view_for_copy(plan);
	close_gaps_for_copy(plan);
	if (call->context == PROCESS_UTILITY_TOPLEVEL)
	{
		read_schema_check_parameters();
		utility_portal = ActivePortal;
		in_procedure = kind == T_CallStmt || kind == T_DoStmt;
	}
	/* Never in a STABLE function, which shares its caller's snapshot: PostgreSQL refuses utility statements there. */
	nested_snapshot = call->context != PROCESS_UTILITY_TOPLEVEL && ActiveSnapshotSet() ? GetActiveSnapshot() : NULL;
	nested_registered = nested_snapshot != NULL ? nested_snapshot->regd_count : 0;
	in_row_command = kind == T_CopyStmt ? ((CopyStmt *) plan->utilityStmt)->is_from : !runs_queries(plan->utilityStmt);
	utility_depth++;
	PG_TRY();
	{
		if (IsA(plan->utilityStmt, CopyStmt))
			run_copy(call);
		else
			utility_next(call);
	}
	PG_FINALLY();
	{
		nested_snapshot = outer_snapshot;
		nested_registered = outer_registered;
		in_row_command = outer_row_command;
		if (--utility_depth == 0)
		{
			utility_portal = NULL;
			in_procedure = false;
		}
	}
	PG_END_TRY();
	if (copy_view != NULL)
		read_view_let_go(copy_view, plan);
	/* Other statements may have ended the transaction and freed their plan. */
	if (kind == T_LockStmt || kind == T_VariableSetStmt)
		after_utility(plan->utilityStmt);
}

void
read_at_xact(XactEvent event)
{
	/* The login's transaction then samples read_seen, from which a first SERIALIZABLE statement may be certified. */
	if (event == XACT_EVENT_PRE_COMMIT && IsInitProcessingMode() && MyBackendType == B_BACKEND && nodedb_shared != NULL)
		read_prepare();
	/* An aborted transaction saw nothing that its successor could miss. */
	if (event == XACT_EVENT_ABORT && nodedb_shared != NULL && !apply_active)
	{
		reader_called = false;
		read_schema_after_abort();
		read_end_of_transaction();
	}
}
