/*
 * read_tids.c: refuses a ctid that the session has read from another copy of a table's rows.
 *
 * Each replica stores the rows in its own places, and a ctid does not say which replica it came from.
 * A statement *shows* a ctid if it returns or stores it, and *brings* one that it is given, such as a
 * constant. The session remembers the copy, or *source*, of each table whose ctids it has been shown.
 * Every later statement that shows or brings a ctid of that table must read the same sources.
 *
 * Invariants:
 * 1. Once a source has changed, the session is shown no further ctid of the table, and may bring none.
 *    Neither nodedb nor the session's own code could tell a new ctid from an old one.
 * 2. A remote source is known from a reply, after which the transaction stays with that replica
 *    (remote/remote.h, invariant 3).
 * 3. The rows that a transaction writes through a branch get other places at its commit, so their
 *    ctids are *provisional*. Such a value is accepted only in a transaction that has itself read it.
 * 4. A refused statement that only shows ctids ends the session, so that a pool replaces it. One that
 *    brings a ctid does not, because a client might repeat it on its next connection.
 * 5. A tuple ID that no row can have is a *page bound*. Batches between such bounds must all read the
 *    same sources, and a statement with the bound (0,0) begins a new series. A sharded or remote
 *    table has no size here, so its batches would end too early and are refused.
 * 6. The shards of a table have the same ctids. A statement that reads several of them must name
 *    tableoid too, and so be written for partitions, or else be known to be safe (tid_flow.h).
 * 7. A pool can take a ctid or a series of batches to another session. Unless its transaction has
 *    been shown the table's ctids, a statement may bring one only while clients have used no other
 *    source (tid_marks.h).
 */
#include "read_internal.h"

#include "tid_flow.h"

#include "placement.h"
#include "scale/remote/remote.h"
#include "state/replica/replicas.h"
#include "shmem.h"
#include "state/member/databases.h"
#include "state/replica/tid_marks.h"
#include "util/hash_partitions.h"
#include "util/relation_name.h"

#include "access/htup_details.h"
#include "access/sysattr.h"
#include "access/transam.h"
#include "access/xact.h"
#include "catalog/partition.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_type.h"
#include "common/hashfn.h"
#include "executor/executor.h"
#include "libpq/pqformat.h"
#include "nodes/nodeFuncs.h"
#include "parser/parsetree.h"
#include "storage/proc.h"
#include "utils/fmgrprotos.h"
#include "utils/hsearch.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/syscache.h"

#define PROVISIONAL_TIDS_MAX 100000 /* in all tables; about 5 MB */
#define MOVED_DETAIL "The rows have moved, or the session has changed to another replica."
#define PROVISIONAL_DETAIL                                                                         \
	"They were read by the transaction that wrote the rows on another node, and those rows moved " \
	"when it ended."

/* One copy of the rows of a table or a shard. */
typedef struct TidSource
{
	Oid relid;
	NdGroupId group;
	NdNodeId node; /* 0: not known, because the statement only inserts */
	uint32 incarnation;
	uint64 arrival; /* replicas_changed_at() on that node */
} TidSource;

typedef struct ProvisionalTid
{
	ItemPointerData tid;
	Oid relid;					/* of the shard; invalid if several have had this tuple ID */
	LocalTransactionId read_in; /* the last transaction that has read it, from any row */
} ProvisionalTid;

/* A table with all its partitions. */
typedef struct ShownTable
{
	Oid root;
	bool has_expired; /* invariant 1 */
	List *sources;
	LocalTransactionId shown_in; /* the last transaction that has read its ctids */
	LocalTransactionId fresh_in; /* the same, in a query that has brought none */
	HTAB *provisional;			 /* of ProvisionalTid; may be NULL */
	bool forgets_provisional;	 /* at the next read, because a refusal has told the client */
	bool lacks_provisional;		 /* there was no room, so any ctid may be provisional */
} ShownTable;

static MemoryContext tids_context; /* ctids outlive their transaction */
static List *shown_tables;
static int provisional_count;

/* What a started plan does with tuple IDs. */
typedef struct TidUse
{
	List *roots;   /* of the tables whose ctid it names */
	List *sources; /* of those tables, as far as the plan reads or writes them */
	const List *range_table;
	List *row_nodes;	 /* the PlanStates that may return a ctid of those tables */
	List *known_tids;	 /* the ItemPointers of rows that it brings as constants and parameters */
	bool brings_unknown; /* it may match ctids with other values */
	bool only_shows;	 /* a refusal ends the session (invariant 4) */
	bool brings_bounds;
	bool brings_first_bound;
} TidUse;

static Oid root_of(Oid relid)
{
	List *ancestors = get_rel_relispartition(relid) ? get_partition_ancestors(relid) : NIL;

	return ancestors != NIL ? llast_oid(ancestors) : relid;
}

/* ---- the plan ---- */

static bool names_column(const pg_wanted_rights *table, AttrNumber column)
{
	return bms_is_member(column - FirstLowInvalidHeapAttributeNumber, table->selectedCols);
}

static List *list_named_roots(const PlannedStmt *plan)
{
	List *roots = NIL;
	ListCell *cell;

	foreach (cell, pg_plan_rights(plan))
	{
		const pg_wanted_rights *table = lfirst(cell);

		if (table->relid >= FirstNormalObjectId &&
			names_column(table, SelfItemPointerAttributeNumber))
			roots = list_append_unique_oid(roots, root_of(table->relid));
	}
	return roots;
}

static void add_known_tid(TidUse *use, ItemPointer tid)
{
	if (tid->ip_posid < FirstOffsetNumber || tid->ip_posid > MaxHeapTuplesPerPage)
		use->brings_bounds = true;
	else
		use->known_tids = lappend(use->known_tids, tid);
	use->brings_first_bound |= tid->ip_posid == 0 && ItemPointerGetBlockNumberNoCheck(tid) == 0;
}

static bool has_tid_column(Node *node, void *context)
{
	if (node != NULL && IsA(node, Var))
		return ((Var *) node)->vartype == TIDOID;
	return node != NULL && expression_tree_walker(node, has_tid_column, context);
}

static TidSource *find_source(const List *sources, Oid relid)
{
	ListCell *cell;

	foreach (cell, sources)
		if (((TidSource *) lfirst(cell))->relid == relid)
			return lfirst(cell);
	return NULL;
}

/* Returns false if the plan does not name the table's ctid. */
static bool add_source(TidUse *use, Oid relid)
{
	TidSource *source;

	if (find_source(use->sources, relid) != NULL)
		return true;
	if (!nodedb_relid_is_distributed(relid) || !list_member_oid(use->roots, root_of(relid)))
		return false;
	source = palloc0(sizeof(TidSource));
	source->relid = relid;
	source->group = placement_group(relid);
	use->sources = lappend(use->sources, source);
	return true;
}

static bool returns_tids(const Plan *plan)
{
	return IsA(plan, ModifyTable) &&
		   has_tid_column((Node *) ((const ModifyTable *) plan)->returningLists, NULL);
}

static bool scans_heap(const Plan *plan)
{
	return IsA(plan, SeqScan) || IsA(plan, SampleScan) || IsA(plan, IndexScan) ||
		   IsA(plan, BitmapHeapScan) || IsA(plan, TidScan) || IsA(plan, TidRangeScan);
}

static bool examine_node(PlanState *node, TidUse *use)
{
	const Plan *plan = node->plan;

	if (returns_tids(plan) ||
		(scans_heap(plan) &&
		 add_source(use, rt_fetch(((const Scan *) plan)->scanrelid, use->range_table)->relid)))
		use->row_nodes = lappend(use->row_nodes, node);
	return planstate_tree_walker(node, examine_node, use);
}

/* ---- sources ---- */

static void identify_local_source(TidSource *source)
{
	source->node = nodedb_shared->self;
	source->arrival = replicas_changed_at(source->group);
}

/* A node of release 0.6 sends an empty reply, so only its ID identifies it. */
static void identify_sources(const List *sources)
{
	RemoteCall *calls = palloc0(list_length(sources) * sizeof(RemoteCall));
	int call_of[ENTRY_GROUPS_MAX + 1] = {0}; /* from 1 */
	int count = 0;
	ListCell *cell;

	foreach (cell, sources)
	{
		TidSource *source = lfirst(cell);

		if (!replicas_group_is_remote(source->group))
			identify_local_source(source);
		else if (call_of[source->group] == 0)
		{
			calls[count].group = source->group;
			call_of[source->group] = ++count;
		}
	}
	if (count == 0)
		return;
	remote_show_tids();
	remote_call_many(REMOTE_SERVICE_NONE, calls, count);
	foreach (cell, sources)
	{
		TidSource *source = lfirst(cell);
		StringInfoData reply;

		if (call_of[source->group] == 0)
			continue;
		reply = *calls[call_of[source->group] - 1].reply;
		source->node = remote_place(source->group);
		if (reply.cursor == reply.len)
			continue;
		source->incarnation = pq_getmsgint(&reply, 4);
		source->arrival = pq_getmsgint64(&reply);
	}
}

/* Rows can be routed to partitions that the plan does not scan. */
static void add_written_sources(TidUse *use, const PlannedStmt *plan)
{
	int scanned_count = list_length(use->sources);
	ListCell *result;
	ListCell *cell;

	foreach (result, plan->resultRelations)
		foreach (cell, find_all_inheritors(rt_fetch(lfirst_int(result), plan->rtable)->relid,
										   NoLock, NULL))
			(void) add_source(use, lfirst_oid(cell));
	for_each_from(cell, use->sources, scanned_count)
	{
		if (!replicas_group_is_remote(((TidSource *) lfirst(cell))->group))
			identify_local_source(lfirst(cell));
	}
}

static bool differ(const TidSource *a, const TidSource *b)
{
	return a->node != 0 && b->node != 0 &&
		   (a->group != b->group || a->node != b->node || a->incarnation != b->incarnation ||
			a->arrival != b->arrival);
}

/* ---- the session's tables ---- */

static ShownTable *find_shown_table(Oid root)
{
	ListCell *cell;

	foreach (cell, shown_tables)
	{
		ShownTable *table = lfirst(cell);

		if (table->root == root)
			return table;
	}
	return NULL;
}

static void forget_provisional(ShownTable *table)
{
	if (table->provisional != NULL)
		provisional_count -= (int) hash_get_num_entries(table->provisional);
	hash_destroy(table->provisional);
	table->provisional = NULL;
	table->forgets_provisional = false;
}

static void free_table(ShownTable *table)
{
	forget_provisional(table);
	list_free_deep(table->sources);
	pfree(table);
}

static void forget_dropped_tables(void)
{
	ListCell *cell;

	foreach (cell, shown_tables)
	{
		ShownTable *table = lfirst(cell);

		if (SearchSysCacheExists1(RELOID, ObjectIdGetDatum(table->root)))
			continue;
		shown_tables = foreach_delete_current(shown_tables, cell);
		free_table(table);
	}
}

/* A split replaces a shard by new ones. */
static bool has_lost_shard(const ShownTable *table)
{
	ListCell *cell;

	foreach (cell, table->sources)
		if (!SearchSysCacheExists1(RELOID, ObjectIdGetDatum(((TidSource *) lfirst(cell))->relid)))
			return true;
	return false;
}

static void compare_source(ShownTable *table, const TidSource *source)
{
	const TidSource *shown = find_source(table->sources, source->relid);

	table->has_expired |= shown != NULL ? differ(shown, source) : has_lost_shard(table);
}

static ShownTable *remember_source(const TidSource *source)
{
	Oid root = root_of(source->relid);
	ShownTable *table = find_shown_table(root);
	MemoryContext caller;
	TidSource *shown;

	if (table == NULL)
		forget_dropped_tables();
	else
		compare_source(table, source);
	if (tids_context == NULL)
		tids_context =
			AllocSetContextCreate(TopMemoryContext, "nodedb ctids", ALLOCSET_SMALL_SIZES);
	caller = MemoryContextSwitchTo(tids_context);
	if (table == NULL)
	{
		table = palloc(sizeof(ShownTable));
		*table = (ShownTable){.root = root};
		shown_tables = lappend(shown_tables, table);
	}
	shown = find_source(table->sources, source->relid);
	if (shown == NULL)
		table->sources = lappend(table->sources, shown = palloc0(sizeof(TidSource)));
	MemoryContextSwitchTo(caller);
	if (source->node != 0 || shown->node == 0)
		*shown = *source;
	table->shown_in = pg_lxid(MyProc);
	return table;
}

/* ---- provisional ctids ---- */

static ProvisionalTid *find_provisional(const ShownTable *table, const ItemPointerData *tid)
{
	return table->provisional != NULL ? hash_search(table->provisional, tid, HASH_FIND, NULL)
									  : NULL;
}

static void add_provisional(ShownTable *table, Oid relid, const ItemPointerData *tid)
{
	HASHCTL options = {.keysize = sizeof(ItemPointerData),
					   .entrysize = sizeof(ProvisionalTid),
					   .hcxt = tids_context};

	if (provisional_count >= PROVISIONAL_TIDS_MAX)
	{
		table->lacks_provisional = true;
		return;
	}
	if (table->provisional == NULL)
		table->provisional = hash_create("nodedb provisional ctids", 16, &options,
										 HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
	*(ProvisionalTid *) hash_search(table->provisional, tid, HASH_ENTER, NULL) =
		(ProvisionalTid){*tid, relid, pg_lxid(MyProc)};
	provisional_count++;
}

static bool is_own_version(TupleTableSlot *row)
{
	bool is_null;

	return TransactionIdIsCurrentTransactionId(
		DatumGetTransactionId(slot_getsysattr(row, MinTransactionIdAttributeNumber, &is_null)));
}

static void note_row(ShownTable *table, const TidSource *source, TupleTableSlot *row, bool is_new)
{
	ProvisionalTid *known = find_provisional(table, &row->tts_tid);
	bool is_provisional =
		replicas_group_is_remote(source->group) && (is_new || is_own_version(row));

	if (known == NULL && is_provisional)
		add_provisional(table, source->relid, &row->tts_tid);
	if (known == NULL)
		return;
	known->read_in = pg_lxid(MyProc);
	if (is_provisional && known->relid != source->relid)
		known->relid = InvalidOid;
}

/* Replaces the function of a scan, or of a ModifyTable node that has a RETURNING clause. */
static TupleTableSlot *run_and_note_row(PlanState *node)
{
	bool is_new = IsA(node, ModifyTableState);
	TupleTableSlot *result;
	TupleTableSlot *row;
	ListCell *cell;

	if (node->instrument != NULL)
		InstrStartNode(node->instrument);
	result = node->ExecProcNodeReal(node);
	if (node->instrument != NULL)
		InstrStopNode(node->instrument, TupIsNull(result) ? 0 : 1);
	if (TupIsNull(result))
		return result;
	row = is_new ? node->ps_ExprContext->ecxt_scantuple : ((ScanState *) node)->ss_ScanTupleSlot;
	/* DELETE has cleared the slot. */
	if (TupIsNull(row) || !ItemPointerIsValid(&row->tts_tid))
		return result;
	foreach (cell, shown_tables)
	{
		ShownTable *table = lfirst(cell);
		const TidSource *source = find_source(table->sources, row->tts_tableOid);

		if (source != NULL)
			note_row(table, source, row, is_new);
	}
	return result;
}

/* A query that returns ctids is taken to have replaced the values that cannot be examined. */
static bool brings_ended_tid(ShownTable *table, const TidSource *source, const TidUse *use)
{
	ListCell *cell;
	HASH_SEQ_STATUS scan;
	const ProvisionalTid *known;
	bool has_ended = false;

	foreach (cell, use->known_tids)
	{
		known = find_provisional(table, lfirst(cell));
		if (known != NULL && known->read_in != pg_lxid(MyProc) &&
			(known->relid == source->relid || !OidIsValid(known->relid)))
			return true;
	}
	if (!use->brings_unknown || table->provisional == NULL || table->fresh_in == pg_lxid(MyProc))
		return false;
	hash_seq_init(&scan, table->provisional);
	while ((known = hash_seq_search(&scan)) != NULL)
		has_ended |= known->read_in != pg_lxid(MyProc);
	table->forgets_provisional |= has_ended;
	return has_ended;
}

/* ---- statements ---- */

static void refuse(const ShownTable *table, bool ends_session, const char *detail, const char *hint)
{
	ereport(ends_session ? FATAL : ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("ctids that this session has read from table \"%s\" are no longer valid",
					get_rel_name(table->root)),
			 errdetail_internal("%s", detail), errhint("%s", hint)));
}

static void check_shown_source(const TidSource *source, const TidUse *use)
{
	ShownTable *table = find_shown_table(root_of(source->relid));

	if (table == NULL)
		return;
	compare_source(table, source);
	if (table->has_expired || (table->lacks_provisional && table->shown_in != pg_lxid(MyProc)))
		refuse(table, use->only_shows, table->has_expired ? MOVED_DETAIL : PROVISIONAL_DETAIL,
			   "Read the ctids again in a new session, or identify the rows by a key.");
	if (brings_ended_tid(table, source, use))
		refuse(table, use->only_shows, PROVISIONAL_DETAIL,
			   "Read each ctid in the transaction that uses it, or identify the rows by a key.");
}

/* ---- other sessions (invariant 7) ---- */

static TidMark *make_mark(const TidSource *source, bool is_for_bounds, bool replaces)
{
	const char *subject = psprintf("%u %u %d %s", databases_current_id(), source->group,
								   is_for_bounds, relation_qualified_name(root_of(source->relid)));
	TidMark *mark = palloc(sizeof(TidMark));
	uint64 process = (uint64) source->node << 32 | source->incarnation;

	*mark = (TidMark){string_hash(subject, MAXPGPATH), hash_combine64(process, source->arrival),
					  replaces};
	return mark;
}

/* A source that is not known has only provisional ctids. */
static void mark_sources(const TidUse *use, bool is_for_bounds)
{
	List *marks = NIL;
	const ListCell *cell;

	foreach (cell, use->sources)
		if (((const TidSource *) lfirst(cell))->node != 0)
			marks = lappend(marks, make_mark(lfirst(cell), is_for_bounds,
											 is_for_bounds && use->brings_first_bound));
	tid_marks_set(marks);
}

/*
 * A trigger has the ctids of its rows without a query. Each session chooses its own replica of a
 * remote table, so it can use only the ctids that it has read itself.
 */
static void check_other_sources(const TidSource *source, bool brings_tids)
{
	const ShownTable *table = find_shown_table(root_of(source->relid));

	if ((table == NULL || table->shown_in != pg_lxid(MyProc)) &&
		DatumGetInt32(pg_trigger_depth(NULL)) == 0 &&
		((brings_tids && table == NULL && replicas_group_is_remote(source->group)) ||
		 tid_marks_conflict(make_mark(source, false, false))))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("a ctid of table \"%s\" may come from another node",
						get_rel_name(root_of(source->relid))),
				 errdetail("Each replica has its own ctids, and this one may have been read from "
						   "another replica."),
				 errhint("Select the ctid in the transaction that uses it, or identify the rows by "
						 "a key.")));
}

static void check_bounds(const TidUse *use)
{
	const ListCell *cell;

	foreach (cell, use->sources)
	{
		const TidSource *source = lfirst(cell);

		if (replicas_group_is_remote(source->group))
			ereport(
				ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot select pages of remote table \"%s\"", get_rel_name(source->relid)),
				 errdetail("This node does not store the table, and reports its size as 0."),
				 errhint("Use a node that holds the table, or select batches by a key.")));
		if (tid_marks_conflict(make_mark(source, true, use->brings_first_bound)))
			ereport(ERROR,
					(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
					 errmsg("other pages of table \"%s\" were selected on another node",
							get_rel_name(source->relid)),
					 errdetail("Each node has its own pages, so the batches would skip or repeat "
							   "rows."),
					 errhint("Start again at (0,0), and run all batches on one node.")));
	}
}

/* ---- the start of a statement ---- */

static void remember_shown_tids(TidUse *use, const PlannedStmt *plan)
{
	bool writes = plan->hasReturning || plan->hasModifyingCTE;
	bool watches_rows = false;
	ListCell *cell;

	if (writes)
		add_written_sources(use, plan);
	foreach (cell, use->sources)
	{
		const TidSource *source = lfirst(cell);
		ShownTable *table = remember_source(source);

		if (use->known_tids == NIL && !use->brings_unknown && !writes)
			table->fresh_in = pg_lxid(MyProc);
		if (table->forgets_provisional && table->fresh_in == pg_lxid(MyProc))
			forget_provisional(table);
		watches_rows |= table->provisional != NULL || replicas_group_is_remote(source->group);
	}
	foreach (cell, use->row_nodes)
		if (watches_rows)
			((PlanState *) lfirst(cell))->ExecProcNode = run_and_note_row;
}

/* Invariant 6. The privileges of a plan list every use of a column, also in views and functions. */
static void check_shards(const TidUse *use, const PlannedStmt *plan, bool is_safe)
{
	const ListCell *cell;
	const ListCell *source;

	foreach (cell, pg_plan_rights(plan))
	{
		const pg_wanted_rights *table = lfirst(cell);
		int shard_count = 0;

		if (!names_column(table, SelfItemPointerAttributeNumber) ||
			names_column(table, TableOidAttributeNumber) || hash_partition_column(table->relid) < 0)
			continue;
		foreach (source, use->sources)
			shard_count += root_of(((const TidSource *) lfirst(source))->relid) == table->relid;
		if (shard_count > 1 && !is_safe)
			ereport(ERROR,
					(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					 errmsg("cannot identify rows of sharded table \"%s\" by ctid alone",
							get_rel_name(table->relid)),
					 errdetail("Each shard has its own ctids, so the statement could confuse rows "
							   "of different shards."),
					 errhint("Identify the rows by a key, or by the pair (tableoid, ctid). For "
							 "batches by page range, name each shard.")));
	}
}

void read_tids_started(QueryDesc *query)
{
	const PlannedStmt *plan = query->plannedstmt;
	TidUse use = {.roots = list_named_roots(plan), .range_table = plan->rtable};
	TidFlow flow;
	bool brings_tids;
	ListCell *cell;

	if (use.roots == NIL || remote_tables_empty > 0)
		return;
	flow = tid_flow_of(plan, query->params);
	(void) examine_node(query->planstate, &use);
	check_shards(&use, plan, flow.is_safe_across_shards);
	foreach (cell, flow.known)
		add_known_tid(&use, lfirst(cell));
	use.brings_unknown = flow.converts || (flow.brings_unknown && flow.matches);
	brings_tids = use.known_tids != NIL || flow.brings_unknown;
	use.only_shows = flow.shows && !brings_tids;
	if (!flow.shows && !flow.converts && !brings_tids && !use.brings_bounds)
		return;
	identify_sources(use.sources);
	foreach (cell, use.sources)
		if (flow.shows || flow.converts || brings_tids)
			check_shown_source(lfirst(cell), &use);
	foreach (cell, use.sources)
		if (flow.converts || brings_tids)
			check_other_sources(lfirst(cell), brings_tids);
	if (use.brings_bounds)
	{
		check_bounds(&use);
		mark_sources(&use, true);
		check_bounds(&use); /* Two nodes may have marked at once. */
	}
	if (!flow.shows)
		return;
	remember_shown_tids(&use, plan);
	mark_sources(&use, false);
}
