/*
 * position.c: shows the current last_value and is_called of a replicated sequence.
 *
 * The local sequence relation follows the end of the newest lease, after a delay. So a scan of the
 * relation, pg_sequence_last_value() and pg_get_sequence_data() ask the holder of an ordered
 * sequence, and read the row of any other one. That covers the view pg_sequences and pg_dump.
 *
 * Invariant: PostgreSQL reads the local sequence first and checks the privileges. Only the two
 * values are replaced.
 */
#include "sequence_internal.h"

#include "hooks.h"
#include "session/read_function.h"
#include "shmem.h"
#include "util/function_calls.h"
#include "util/rights.h"

#include "access/htup_details.h"
#include "access/sysattr.h"
#include "access/tableam.h"
#include "commands/sequence.h"
#include "executor/executor.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "nodes/extensible.h"
#include "optimizer/optimizer.h"
#include "optimizer/pathnode.h"
#include "optimizer/restrictinfo.h"
#include "utils/acl.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"

#define SCAN_NAME "nodedb sequence"

PG_FUNCTION_INFO_V1(nodedb_sequence_last_value);
PG_FUNCTION_INFO_V1(nodedb_get_sequence_data);

typedef struct PositionScan
{
	CustomScanState base;
	bool done;
	bool asked;
	bool exact;
	SequencePosition position;
} PositionScan;

/* nodedb's own queries want the local sequence. */
static SequenceInfo *find_replicated(Oid sequence)
{
	SequenceInfo *info = sequences_active() && !rights_are_nodedbs() ? info_get(sequence) : NULL;

	return info != NULL && info->replicated ? info : NULL;
}

/* Returns false if the local sequence has to do, as for reads that must work without a quorum. */
static bool get_exact_position(Oid sequence, SequencePosition *position)
{
	SequenceInfo *info = find_replicated(sequence);
	SequenceName name;

	if (info == NULL || nodedb_read_consistency < READ_STRONG || IsInParallelMode() ||
		pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_RUNNING)
		return false;
	if (ordered_applies(info))
		return ordered_position(info, position);
	name = holder_name(info->schema, info->name); /* the wait can invalidate `info` */
	read_function_await_latest();
	return row_position(name.schema, name.name, position, NULL);
}

/* ---- functions ---- */

Datum nodedb_sequence_last_value(PG_FUNCTION_ARGS)
{
	Oid sequence = PG_GETARG_OID(0);
	Datum local;
	SequencePosition position;

	function_check_original(fcinfo, F_PG_SEQUENCE_LAST_VALUE);
	direct_before_read(sequence);
	local = pg_sequence_last_value(fcinfo);
	if (pg_class_aclcheck(sequence, GetUserId(), ACL_SELECT | ACL_USAGE) != ACLCHECK_OK ||
		!get_exact_position(sequence, &position))
		return local;
	fcinfo->isnull = !position.called;
	PG_RETURN_INT64(position.last);
}

Datum nodedb_get_sequence_data(PG_FUNCTION_ARGS)
{
	Oid sequence;
	Datum local;
	SequencePosition position;
	TupleDesc desc;
	Datum values[2];
	bool nulls[2] = {false, false};
	bool hidden;

	if (!OidIsValid(PG_SEQUENCE_DATA_OID))
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("pg_get_sequence_data() requires PostgreSQL 18 or later")));
	function_check_original(fcinfo, PG_SEQUENCE_DATA_OID);
	sequence = PG_GETARG_OID(0);
	direct_before_read(sequence);
	local = pg_sequence_data(fcinfo);
	(void) GetAttributeByNum(DatumGetHeapTupleHeader(local), 1, &hidden);
	if (hidden || !get_exact_position(sequence, &position))
		return local;
	(void) get_call_result_type(fcinfo, NULL, &desc);
	values[0] = Int64GetDatum(position.last);
	values[1] = BoolGetDatum(position.called);
	return HeapTupleGetDatum(heap_form_tuple(BlessTupleDesc(desc), values, nulls));
}

/* ---- SELECT ... FROM sequence ---- */

static void ask_for_position(PositionScan *scan)
{
	if (!scan->asked)
		scan->exact =
			get_exact_position(RelationGetRelid(scan->base.ss.ss_currentRelation), &scan->position);
	scan->asked = true;
}

static void begin_scan(CustomScanState *node, EState *estate, int flags)
{
	/* Once the plan runs in parallel mode, it cannot take the snapshot that it may need. */
	if (estate->es_plannedstmt->parallelModeNeeded && (flags & EXEC_FLAG_EXPLAIN_ONLY) == 0)
		ask_for_position((PositionScan *) node);
}

static TupleTableSlot *next_row(ScanState *node)
{
	PositionScan *scan = (PositionScan *) node;
	TupleTableSlot *slot = ExecClearTuple(node->ss_ScanTupleSlot);
	TupleTableSlot *local;
	TableScanDesc heap;

	if (scan->done)
		return slot;
	scan->done = true;
	ask_for_position(scan);
	local = table_slot_create(node->ss_currentRelation, NULL);
	heap = table_beginscan(node->ss_currentRelation, node->ps.state->es_snapshot, 0, NULL);
	if (table_scan_getnextslot(heap, ForwardScanDirection, local))
	{
		ExecCopySlot(slot, local);
		slot->tts_tableOid = RelationGetRelid(node->ss_currentRelation);
		if (scan->exact)
		{
			slot->tts_values[SEQ_COL_LASTVAL - 1] = Int64GetDatum(scan->position.last);
			slot->tts_values[SEQ_COL_CALLED - 1] = BoolGetDatum(scan->position.called);
		}
	}
	ExecDropSingleTupleTableSlot(local);
	table_endscan(heap);
	return slot;
}

static bool recheck_row(ScanState *node, TupleTableSlot *slot)
{
	return true;
}

static TupleTableSlot *run_scan(CustomScanState *node)
{
	return ExecScan(&node->ss, next_row, recheck_row);
}

static void end_scan(CustomScanState *node)
{
	ExecClearTuple(node->ss.ss_ScanTupleSlot);
}

static void restart_scan(CustomScanState *node)
{
	((PositionScan *) node)->done = false;
	ExecScanReScan(&node->ss);
}

static Node *create_scan_state(CustomScan *plan)
{
	static const CustomExecMethods methods = {SCAN_NAME, begin_scan, run_scan, end_scan,
											  restart_scan};
	PositionScan *scan = palloc0(sizeof(PositionScan));

	NodeSetTag(scan, T_CustomScanState);
	scan->base.methods = &methods;
	return (Node *) scan;
}

static const CustomScanMethods scan_methods = {SCAN_NAME, create_scan_state};

static Plan *plan_scan(PlannerInfo *root, RelOptInfo *rel, CustomPath *path, List *targets,
					   List *clauses, List *children)
{
	CustomScan *plan = makeNode(CustomScan);

	plan->scan.plan.targetlist = targets;
	plan->scan.plan.qual = extract_actual_clauses(clauses, false);
	plan->scan.scanrelid = rel->relid;
	plan->flags = path->flags;
	plan->methods = &scan_methods;
	return &plan->scan.plan;
}

/* The scan returns a virtual tuple, whose only system column is tableoid. */
static bool needs_stored_tuple(const RelOptInfo *rel)
{
	Bitmapset *columns = NULL;
	int first;

	pull_varattnos((Node *) rel->reltarget->exprs, rel->relid, &columns);
	pull_varattnos((Node *) extract_actual_clauses(rel->baserestrictinfo, false), rel->relid,
				   &columns);
	first = bms_next_member(columns, TableOidAttributeNumber - FirstLowInvalidHeapAttributeNumber);
	return first >= 0 && first + FirstLowInvalidHeapAttributeNumber < 0;
}

void position_pathlist(PlannerInfo *root, RelOptInfo *rel, Index index, RangeTblEntry *rte)
{
	static const CustomPathMethods methods = {SCAN_NAME, plan_scan};
	CustomPath *path;

	if (rte->rtekind != RTE_RELATION || rte->relkind != RELKIND_SEQUENCE || IS_DUMMY_REL(rel) ||
		needs_stored_tuple(rel) || find_replicated(rte->relid) == NULL)
		return;
	path = makeNode(CustomPath);
	path->path = *create_seqscan_path(root, rel, rel->lateral_relids, 0);
	NodeSetTag(path, T_CustomPath);
	path->path.pathtype = T_CustomScan;
	path->path.parallel_safe = false;
	path->flags = CUSTOMPATH_SUPPORT_PROJECTION;
	path->methods = &methods;
	rel->pathlist = list_make1(path);
	rel->partial_pathlist = NIL;
	rel->consider_parallel = false;
}

void position_init(void)
{
	RegisterCustomScanMethods(&scan_methods);
}
