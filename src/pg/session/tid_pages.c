/*
 * tid_pages.c: compares the page counts that other nodes gave out with this copy (tid_pages.h).
 */
#include "tid_pages.h"

#include "page_marks.h"
#include "tid_marks.h"

#include "scale/remote/sizes.h"
#include "state/member/cluster_version.h"
#include "state/replica/size_notes.h"
#include "util/relation_name.h"

#include "access/parallel.h"
#include "access/relation.h"
#include "access/transam.h"
#include "access/xlog.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"

#define MARKED_ANSWER_MS 5000 /* a batch waits this long only once, because it then fails */
#define UNMARKED_ANSWER_MS 1000

/* What this node knows about the table and one role of a batch. */
typedef struct Batch
{
	Oid relid;
	BlockNumber pages;
	SizeNoteKey key; /* of the role's counts */
	int64 epoch;
	List *marks;	   /* the role's PageMarks that cover the table */
	SizeNote estimate; /* the role's SIZE_NOTE_ESTIMATE */
} Batch;

/* The keys of the roles that the session acts for. Returns their number. */
static int find_role_keys(uint32 keys[2])
{
	keys[0] = size_notes_role_key(GetSessionUserId());
	keys[1] = size_notes_role_key(GetOuterUserId());
	return keys[0] == keys[1] ? 1 : 2;
}

static SizeNoteKey estimate_key(SizeNoteKey count)
{
	count.kind = SIZE_NOTE_ESTIMATE;
	return count;
}

/* ---- what the client reads ---- */

/* The client's snapshot may be older than the latest update. */
static int64 find_update_time_us(uint64 table, uint64 relpages)
{
	SizeNote update = size_notes_get((SizeNoteKey){table, 0, SIZE_NOTE_RELPAGES});

	return relpages >= update.value ? (int64) update.time_us : 0;
}

static void note_count(Oid relid, uint64 pages, bool is_relpages)
{
	SizeNoteKey key = {.kind = SIZE_NOTE_COUNT};
	uint32 roles[2];
	int64 epoch;

	if ((MyBackendType != B_BACKEND && !IsParallelWorker()) || !tid_marks_apply_to(relid) ||
		get_rel_namespace(relid) == nodedb_schema_oid() ||
		(key.table = size_notes_table_key(relid)) == 0)
		return;
	key.source = (uint64) page_marks_last_reset(key.table);
	epoch = Max((int64) key.source, size_notes_latest_creation(key.table));
	for (int i = find_role_keys(roles); i-- > 0;)
	{
		key.role = roles[i];
		size_notes_merge(key, pages, Max(epoch, size_notes_run()));
		if (is_relpages)
			size_notes_merge(estimate_key(key), pages, -find_update_time_us(key.table, pages));
		page_marks_require(key.role, epoch);
	}
}

void tid_pages_measured(Oid relid, uint64 pages)
{
	note_count(relid, pages, false);
}

/* A sharded table's relpages is the sum of its shards', and can be the bound for each of them. */
void tid_pages_estimated(Oid relid, uint64 pages)
{
	const ListCell *shard;

	if (relid < FirstNormalObjectId)
		return;
	note_count(relid, pages, true);
	if (get_rel_relkind(relid) == RELKIND_PARTITIONED_TABLE)
		foreach (shard, sizes_shards(relid))
			note_count(lfirst_oid(shard), pages, true);
}

/* ---- batches ---- */

pg_noreturn static void refuse_batch(const Batch *batch, const char *cause)
{
	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("a page range of table \"%s\" may come from another node",
					get_rel_name(batch->relid)),
			 errdetail("%s The table has %u pages on this node, and a loop that ends earlier would "
					   "skip rows.",
					   cause, batch->pages),
			 errhint("As the table's owner, call nodedb.reset_ctids(%s). Then restart the loop "
					 "with a bound from pg_relation_size() on this node, preferably as a role "
					 "that uses no other node.",
					 quote_literal_cstr(relation_qualified_name(batch->relid)))));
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
			(mark->run != report->run || report->displaced_epoch >= Max(batch->epoch, 1)))
			return true;
	}
	return false;
}

/* Invariants 1 and 2. */
static bool covers_copy(const Batch *batch, const SizeReport *report)
{
	SizeNoteKey key = {batch->key.table, batch->key.role, SIZE_NOTE_SUFFICIENT,
					   (uint64) report->run};

	if (report->count_id == 0 || size_notes_get(key).value == report->count_id)
		return true;
	if (report->pages < batch->pages)
		return false;
	size_notes_put(key, report->count_id, 0);
	return true;
}

/* Invariant 4. */
static bool has_missed_command(const Batch *batch, const SizeReport *report)
{
	const SizeNote *estimate = &batch->estimate;

	if (estimate->time_us == 0 || estimate->value >= batch->pages ||
		report->maintained_us == PG_INT64_MIN)
		return false;
	return estimate->stamp == 0 || report->maintained_us > -estimate->stamp;
}

static void check_other_node(const Batch *batch, NdNodeId node)
{
	bool must_answer = is_marked(batch, node);
	SizeReport report;

	if (!size_notes_ask(node, batch->key, must_answer ? MARKED_ANSWER_MS : UNMARKED_ANSWER_MS,
						&report))
	{
		if (must_answer)
			refuse_batch(batch, psprintf("Node %u does not answer, and your role has read sizes "
										 "there.",
										 node));
		return;
	}
	if (has_lost_counts(batch, node, &report))
		refuse_batch(batch,
					 psprintf("Node %u no longer knows which sizes your role has read.", node));
	if (!covers_copy(batch, &report))
		refuse_batch(batch, psprintf("Your role has read the table's size or pg_class.relpages on "
									 "node %u, which gave " UINT64_FORMAT " pages.",
									 node, report.pages));
	if (has_missed_command(batch, &report))
		refuse_batch(batch, psprintf("Your role has read pg_class.relpages on this node, where an "
									 "ANALYZE or VACUUM on node %u had not updated it.",
									 node));
}

static List *list_responding_members(void)
{
	const NodedbShared *shared = nodedb_shared;
	List *nodes = NIL;

	LWLockAcquire(shared->status_lock, LW_SHARED);
	for (uint32 i = 0; i < shared->n_members; i++)
		if (!shared->members[i].witness && shared->member_connected[i] &&
			!shared->member_health[i].seen.silent)
			nodes = lappend_int(nodes, (int) shared->members[i].node);
	LWLockRelease(shared->status_lock);
	return nodes;
}

static void check_role(Batch batch, uint32 role)
{
	List *nodes = list_responding_members();
	const ListCell *cell;

	batch.key.role = role;
	batch.marks = page_marks_covering(role, batch.epoch);
	batch.estimate = size_notes_get(estimate_key(batch.key));
	foreach (cell, batch.marks)
	{
		const PageMark *mark = lfirst(cell);

		if (mark->node == nodedb_shared->self && mark->timeline != GetWALInsertionTimeLine())
			refuse_batch(&batch, "Your role has read sizes on this node before it was rebuilt.");
		nodes = list_append_unique_int(nodes, (int) mark->node);
	}
	foreach (cell, nodes)
		if ((NdNodeId) lfirst_int(cell) != nodedb_shared->self)
			check_other_node(&batch, (NdNodeId) lfirst_int(cell));
	/* A later command would not have changed what the role has read on one server either. */
	size_notes_remove(estimate_key(batch.key), batch.estimate);
}

static Batch describe_batch(Oid relid)
{
	Batch batch = {relid, .key = {size_notes_table_key(relid), .kind = SIZE_NOTE_COUNT}};
	SizeNote creation = size_notes_get((SizeNoteKey){batch.key.table, 0, SIZE_NOTE_CREATED});
	Relation table = relation_open(relid, NoLock);

	batch.pages = RelationGetNumberOfBlocks(table);
	relation_close(table, NoLock);
	batch.key.source = (uint64) page_marks_last_reset(batch.key.table);
	batch.epoch = Max((int64) batch.key.source, creation.stamp);
	return batch;
}

void tid_pages_check(const List *relids)
{
	const ListCell *cell;
	uint32 roles[2];

	if (MyBackendType != B_BACKEND || !cluster_runs_0_7() || !tid_marks_are_kept())
		return;
	foreach (cell, relids)
	{
		Batch batch = describe_batch(lfirst_oid(cell));

		for (int i = find_role_keys(roles); i-- > 0;)
			check_role(batch, roles[i]);
	}
}
