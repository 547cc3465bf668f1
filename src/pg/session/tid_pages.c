/*
 * tid_pages.c: compares the page counts that other nodes gave out with this copy (tid_pages.h).
 */
#include "tid_pages.h"

#include "page_marks.h"
#include "tid_marks.h"

#include "placement.h"
#include "scale/remote/sizes.h"
#include "shard_tid.h"
#include "state/member/cluster_version.h"
#include "state/replica/replicas.h"
#include "state/replica/replica_status.h"
#include "state/replica/size_notes.h"
#include "state/worker/workers.h"
#include "util/relation_files.h"
#include "util/type_oid_range.h"

#include "access/htup_details.h"
#include "access/relation.h"
#include "access/transam.h"
#include "access/xlog.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/syscache.h"

#define MARKED_ANSWER_MS 5000 /* a batch waits this long only once, because it then fails */
#define UNMARKED_ANSWER_MS 1000
#define REMOTE_COPY 0
#define FIXED_COPY 1

/* What this node knows about the table of a batch. */
typedef struct Batch
{
	Oid relid;
	BlockNumber pages;
	SizeNoteKey key;	 /* of its counts */
	SizeNote creation;	 /* the table's SIZE_NOTE_CREATED */
	bool may_be_renamed; /* invariant 5 */
	bool updates;		 /* invariant 6 */
	List *marks;		 /* the PageMarks that cover the table */
} Batch;

/* Tells apart the copies that this node measures over time. A replica that arrives gets a new file. */
static uint32 identify_copy(Oid relid)
{
	FormData_pg_class form;

	if (!nodedb_relid_is_distributed(relid) || placement_group(relid) == PLACEMENT_DEFAULT)
		return FIXED_COPY;
	if (replicas_group_is_remote(placement_group(relid)) || !nodedb_pg_class(relid, &form))
		return REMOTE_COPY;
	return form.relfilenode;
}

/* ---- what the client reads ---- */

static bool is_watched(Oid relid)
{
	return relid >= FirstNormalObjectId && worker_own_kind() == WORKER_NONE &&
		   tid_marks_apply_to(relid) && get_rel_namespace(relid) != nodedb_schema_oid();
}

static void note_count(Oid relid, uint64 pages, bool may_fail)
{
	SizeNoteKey key = {.kind = SIZE_NOTE_COUNT};
	int64 epoch;

	if (!nodedb_check_page_ranges || !is_watched(relid) ||
		(key.table = size_notes_table_key(relid)) == 0)
		return;
	epoch = size_notes_latest_creation(key.table);
	if (replicas_are_partial())
	{
		uint32 copy = identify_copy(relid);
		bool has_count = size_notes_get(key).time_us != 0;
		SizeNoteKey copies = {key.table, SIZE_NOTE_COPIES};

		/* Without a note, the earlier counts are of an unknown copy. */
		if (!has_count || size_notes_get(copies).time_us != 0)
			size_notes_merge(copies, copy, copy);
	}
	size_notes_merge(key, pages, Max(epoch, size_notes_run()));
	page_marks_require(epoch, may_fail);
}

void tid_pages_measured(Oid relid, uint64 pages)
{
	note_count(relid, pages, true);
}

void tid_pages_reported(Oid relid, uint64 pages)
{
	note_count(relid, pages, false);
}

static List *list_shards(Oid relid)
{
	return relid >= FirstNormalObjectId && get_rel_relkind(relid) == RELKIND_PARTITIONED_TABLE
			   ? sizes_shards(relid)
			   : NIL;
}

/* A sharded table's relpages is the sum of its shards', and can be the bound for each of them. */
void tid_pages_estimated(Oid relid, uint64 pages)
{
	const ListCell *shard;

	tid_pages_measured(relid, pages);
	foreach (shard, list_shards(relid))
		tid_pages_measured(lfirst_oid(shard), pages);
}

/* ---- pg_class.relpages (invariant 4) ---- */

/* A scan of pg_class must not wait for a table's lock. */
static int64 count_copy_pages(Oid relid)
{
	FormData_pg_class form;

	page_marks_await_group(PLACEMENT_DEFAULT); /* for schema changes */
	if (nodedb_relid_is_distributed(relid))
	{
		NdGroupId group = placement_group(relid);

		if (replicas_group_is_remote(group))
			return 1;
		page_marks_await_group(group);
	}
	AcceptInvalidationMessages(); /* the table may have a new file */
	return nodedb_pg_class(relid, &form) ? relation_files_fork_bytes(&form, MAIN_FORKNUM) / BLCKSZ
										 : 0;
}

int32 tid_pages_correct_relpages(Oid relid, int32 stored)
{
	int64 pages = is_watched(relid) ? count_copy_pages(relid) : 0;
	const ListCell *shard;

	foreach (shard, list_shards(relid))
		pages += count_copy_pages(lfirst_oid(shard));
	return pages > Max(stored, 0) ? (int32) Min(pages, PG_INT32_MAX) : stored;
}

/* ---- names (invariant 5) ---- */

/* Unlike TransactionIdPrecedes(), this is almost always right if only one of them is very old. */
static bool is_older(TransactionId xid, TransactionId other)
{
	TransactionId next = ReadNextTransactionId();

	return TransactionIdIsNormal(other) &&
		   (!TransactionIdIsNormal(xid) || next - xid > next - other);
}

static TransactionId find_xmin(int cache, Oid object)
{
	HeapTuple row = SearchSysCache1(cache, ObjectIdGetDatum(object));
	TransactionId xmin;

	if (row == NULL)
		return InvalidTransactionId;
	xmin = HeapTupleHeaderGetRawXmin(row->t_data);
	ReleaseSysCache(row);
	return xmin;
}

/* A table's row type is renamed and moved with it, and changes less often than its pg_class row. */
static bool may_be_renamed(Relation table)
{
	Oid type = table->rd_rel->reltype;
	TransactionId since;

	if (type >= TYPE_OIDS_FIRST && type <= TYPE_OIDS_LAST)
		return false;
	since =
		find_xmin(TYPEOID, get_rel_type_id(get_relname_relid("page_marks", nodedb_schema_oid())));
	return is_older(since, find_xmin(TYPEOID, type)) ||
		   is_older(since, find_xmin(NAMESPACEOID, RelationGetNamespace(table)));
}

/* ---- batches ---- */

pg_noreturn static void refuse_batch(const Batch *batch, const char *cause)
{
	ereport(
		ERROR,
		(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
		 errmsg("a page range of table \"%s\" may come from another node",
				get_rel_name(batch->relid)),
		 errdetail("%s The table has %u pages on this node, and a loop with another bound could "
				   "skip rows or change them twice.",
				   cause, batch->pages),
		 errhint("Loop over a key instead. If the loop reads its bound and runs all its batches "
				 "on this node, turn nodedb.check_page_ranges off for its session or role.")));
}

static bool is_marked(const Batch *batch, NdNodeId node)
{
	const ListCell *cell;

	foreach (cell, batch->marks)
		if (((const PageMark *) lfirst(cell))->node == node)
			return true;
	return false;
}

/* Invariant 3. */
static bool has_lost_counts(const Batch *batch, NdNodeId node, const SizeReport *report)
{
	const ListCell *cell;

	foreach (cell, batch->marks)
	{
		const PageMark *mark = lfirst(cell);

		if (mark->node == node &&
			(mark->run != report->run || report->displaced_epoch >= Max(batch->creation.stamp, 1)))
			return true;
	}
	return false;
}

/* Invariants 1, 2 and 6. */
static bool covers_copy(const Batch *batch, const SizeReport *report)
{
	SizeNoteKey key = {batch->key.table, SIZE_NOTE_SUFFICIENT, (uint64) report->run};

	if (batch->updates)
		return report->count_id == 0;
	if (report->count_id == 0 || size_notes_get(key).value == report->count_id)
		return true;
	if (report->pages < batch->pages)
		return false;
	size_notes_put(key, report->count_id, 0);
	return true;
}

/* ---- the check ---- */

static void check_none_is_lost(const Batch *batch, NdNodeId node, const SizeReport *report)
{
	if (has_lost_counts(batch, node, report))
		refuse_batch(batch,
					 psprintf("Node %u no longer knows which sizes its clients have read.", node));
}

static void check_counts(const Batch *batch, NdNodeId node, const SizeReport *report)
{
	if (covers_copy(batch, report))
		return;
	if (report->pages == 0)
		refuse_batch(batch, psprintf("Earlier, a client used ctids, the file or a size of 0 "
									 "of another copy on node %u.",
									 node));
	refuse_batch(batch, psprintf("Earlier, a client read the table's size or pg_class.relpages "
								 "on node %u, which gave " UINT64_FORMAT " pages for another copy.",
								 node, report->pages));
}

static void check_own_node(const Batch *batch)
{
	NdNodeId self = nodedb_shared->self;
	uint32 copy = identify_copy(batch->relid);
	SizeReport report = size_notes_report(batch->key);
	SizeNote copies = size_notes_get((SizeNoteKey){batch->key.table, SIZE_NOTE_COPIES});
	const ListCell *cell;

	foreach (cell, batch->marks)
	{
		const PageMark *mark = lfirst(cell);

		if (mark->node == self && mark->timeline != GetWALInsertionTimeLine())
			refuse_batch(batch, "This node was rebuilt after a client had read sizes on it.");
	}
	if (!replicas_are_partial() || (copy == FIXED_COPY && copies.time_us == 0))
		return;
	if (copy != FIXED_COPY)
		check_none_is_lost(batch, self, &report);
	if (copies.time_us == 0 || copies.value != copy || copies.stamp != copy)
		check_counts(batch, self, &report);
}

static void check_other_node(const Batch *batch, NdNodeId node)
{
	bool must_answer = is_marked(batch, node);
	SizeReport report;

	if (must_answer && batch->may_be_renamed)
		refuse_batch(batch, psprintf("The table may have had another name when a client read sizes "
									 "on node %u.",
									 node));
	if (size_notes_ask(node, batch->key, must_answer ? MARKED_ANSWER_MS : UNMARKED_ANSWER_MS,
					   &report))
	{
		check_none_is_lost(batch, node, &report);
		check_counts(batch, node, &report);
	}
	else if (must_answer)
		refuse_batch(batch,
					 psprintf("Node %u does not answer, and a client has read sizes there.", node));
}

static Batch describe_batch(Oid relid)
{
	Batch batch = {relid, .key = {size_notes_table_key(relid), .kind = SIZE_NOTE_COUNT}};
	Relation table = relation_open(relid, NoLock);

	batch.pages = RelationGetNumberOfBlocks(table);
	batch.may_be_renamed = may_be_renamed(table);
	relation_close(table, NoLock);
	batch.creation = size_notes_get((SizeNoteKey){batch.key.table, SIZE_NOTE_CREATED});
	return batch;
}

static List *list_covering_marks(const Batch *batch)
{
	List *marks = page_marks_list();
	ListCell *cell;

	foreach (cell, marks)
	{
		const PageMark *mark = lfirst(cell);

		if (mark->epoch < batch->creation.stamp &&
			is_older(mark->xmin, (TransactionId) batch->creation.value))
			marks = foreach_delete_current(marks, cell);
	}
	return marks;
}

static void check_table(Oid relid, bool updates)
{
	Batch batch = describe_batch(relid);
	List *nodes = replica_status_responding_nodes();
	const ListCell *cell;

	batch.updates = updates;
	batch.marks = list_covering_marks(&batch);
	check_own_node(&batch);
	foreach (cell, batch.marks)
		nodes = list_append_unique_int(nodes, (int) ((const PageMark *) lfirst(cell))->node);
	foreach (cell, nodes)
		if ((NdNodeId) lfirst_int(cell) != nodedb_shared->self)
			check_other_node(&batch, (NdNodeId) lfirst_int(cell));
}

void tid_pages_check(const List *relids, bool updates)
{
	const ListCell *cell;

	if (!nodedb_check_page_ranges || !cluster_runs_0_7() || !tid_marks_are_kept())
		return;
	foreach (cell, relids)
		check_table(lfirst_oid(cell), updates);
	foreach (cell, relids)
		tid_pages_measured(lfirst_oid(cell), 0); /* invariant 8 */
}

/* ---- single tuple IDs ---- */

static bool has_item(Oid relid, const ItemPointerData *shown)
{
	Relation table = relation_open(relid, NoLock);
	ItemPointerData tid = shard_tid_stored(relid, *shown);
	BlockNumber block = ItemPointerGetBlockNumberNoCheck(&tid);
	bool is_found = false;

	if (block < RelationGetNumberOfBlocks(table))
	{
		Buffer buffer = ReadBuffer(table, block);

		LockBuffer(buffer, BUFFER_LOCK_SHARE);
		is_found = tid.ip_posid <= PageGetMaxOffsetNumber(BufferGetPage(buffer));
		UnlockReleaseBuffer(buffer);
	}
	relation_close(table, NoLock);
	return is_found;
}

bool tid_pages_has_guess(const List *relids, const List *tids)
{
	const ListCell *tid;
	const ListCell *table;

	foreach (tid, tids)
	{
		bool is_found = false;

		foreach (table, relids)
			is_found = is_found || has_item(lfirst_oid(table), lfirst(tid));
		if (!is_found)
			return true;
	}
	return false;
}
