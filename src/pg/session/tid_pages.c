/*
 * tid_pages.c: compares the page counts that other nodes gave out with this copy (tid_pages.h).
 */
#include "tid_pages.h"

#include "page_marks.h"
#include "tid_marks.h"

#include "placement.h"
#include "scale/remote/sizes.h"
#include "state/member/cluster_version.h"
#include "state/replica/replicas.h"
#include "state/replica/size_notes.h"
#include "util/catalog_scan.h"
#include "util/relation_name.h"
#include "util/type_oid_range.h"

#include "access/htup_details.h"
#include "access/parallel.h"
#include "access/relation.h"
#include "access/transam.h"
#include "access/xlog.h"
#include "catalog/pg_authid.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/syscache.h"

#include <sys/stat.h>

#define MARKED_ANSWER_MS 5000 /* a batch waits this long only once, because it then fails */
#define UNMARKED_ANSWER_MS 1000
#define ANY_ROLE 1 /* invariant 6; the keys of real roles are even */

/* What this node knows about the table and one role of a batch. */
typedef struct Batch
{
	Oid relid;
	BlockNumber pages;
	SizeNoteKey key;   /* of the role's counts */
	SizeNote creation; /* the table's SIZE_NOTE_CREATED */
	int64 epoch;
	bool may_be_renamed; /* invariant 5 */
	List *marks;		 /* the role's PageMarks that cover the table */
} Batch;

/* The roles that the session acts for. Returns their number. */
static int find_roles(Oid roles[2])
{
	roles[0] = GetSessionUserId();
	roles[1] = GetOuterUserId();
	return roles[0] == roles[1] ? 1 : 2;
}

/* ---- what the client reads ---- */

static bool is_watched(Oid relid)
{
	return relid >= FirstNormalObjectId && (MyBackendType == B_BACKEND || IsParallelWorker()) &&
		   tid_marks_apply_to(relid) && get_rel_namespace(relid) != nodedb_schema_oid();
}

void tid_pages_measured(Oid relid, uint64 pages)
{
	SizeNoteKey key = {.kind = SIZE_NOTE_COUNT};
	Oid roles[2];
	int64 epoch;

	if (!is_watched(relid) || (key.table = size_notes_table_key(relid)) == 0)
		return;
	page_marks_await_group(PLACEMENT_DEFAULT);
	key.source = (uint64) page_marks_last_reset(key.table).epoch;
	epoch = Max((int64) key.source, size_notes_latest_creation(key.table));
	key.role = ANY_ROLE;
	size_notes_merge(key, pages, Max(epoch, size_notes_run()));
	for (int i = find_roles(roles); i-- > 0;)
		do
		{
			key.role = size_notes_role_key(roles[i]);
			size_notes_merge(key, pages, Max(epoch, size_notes_run()));
			page_marks_require(key.role, epoch);
		} while (key.role != size_notes_role_key(roles[i])); /* renamed before it was marked */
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

/* A scan of pg_class must not wait for a table's lock, without which the storage manager is unsafe. */
static int64 count_file_pages(const FormData_pg_class *form)
{
	const char *directory = GetDatabasePath(
		MyDatabaseId, OidIsValid(form->reltablespace) ? form->reltablespace : MyDatabaseTableSpace);
	const char *path = psprintf("%s/%u", directory, form->relfilenode);
	struct stat file;
	int64 pages = 0;

	for (int segment = 1; stat(path, &file) == 0; segment++)
	{
		pages += file.st_size / BLCKSZ;
		if (file.st_size / BLCKSZ < RELSEG_SIZE)
			break;
		path = psprintf("%s/%u.%d", directory, form->relfilenode, segment);
	}
	return pages;
}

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
	return nodedb_pg_class(relid, &form) ? count_file_pages(&form) : 0;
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
static bool may_be_renamed(Relation table, PageReset reset)
{
	Oid type = table->rd_rel->reltype;
	TransactionId since = reset.xmin;

	if (type >= TYPE_OIDS_FIRST && type <= TYPE_OIDS_LAST)
		return false;
	if (reset.epoch == 0)
		since = find_xmin(TYPEOID,
						  get_rel_type_id(get_relname_relid("page_marks", nodedb_schema_oid())));
	return is_older(since, find_xmin(TYPEOID, type)) ||
		   is_older(since, find_xmin(NAMESPACEOID, RelationGetNamespace(table)));
}

/* Whether the role that has the mark's name now has been unchanged since the mark was written. */
static bool has_same_role(const PageMark *mark)
{
	SysScanDesc scan = catalog_scan_all(AuthIdRelationId);
	HeapTuple row;
	bool is_found = false;

	while (!is_found && (row = systable_getnext(scan)) != NULL)
		is_found = is_older(HeapTupleHeaderGetRawXmin(row->t_data), mark->xmin) &&
				   size_notes_role_key(((Form_pg_authid) GETSTRUCT(row))->oid) == mark->role;
	catalog_scan_end(scan);
	return is_found;
}

/* The role's key and those that it may have had, as a list of OIDs. */
static List *list_role_keys(Oid role, const List *marks)
{
	List *keys = list_make1_oid(size_notes_role_key(role));
	TransactionId changed = find_xmin(AUTHOID, role);
	const ListCell *cell;

	foreach (cell, marks)
	{
		const PageMark *mark = lfirst(cell);

		if (!is_older(changed, mark->xmin) && !list_member_oid(keys, mark->role) &&
			!has_same_role(mark))
			keys = lappend_oid(keys, mark->role);
	}
	return keys;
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

static const char *name_reader(const Batch *batch)
{
	return batch->key.role == ANY_ROLE ? "another role" : "your role";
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

/* ---- the check ---- */

static void check_own_mark(const Batch *batch, const PageMark *mark)
{
	if (mark->timeline != GetWALInsertionTimeLine())
		refuse_batch(batch, psprintf("This node was rebuilt after %s had read sizes on it.",
									 name_reader(batch)));
}

static void check_other_node(const Batch *batch, NdNodeId node)
{
	bool must_answer = is_marked(batch, node);
	SizeReport report;

	if (must_answer && batch->may_be_renamed)
		refuse_batch(batch,
					 psprintf("The table may have had another name when %s read sizes on node %u.",
							  name_reader(batch), node));
	if (!size_notes_ask(node, batch->key, must_answer ? MARKED_ANSWER_MS : UNMARKED_ANSWER_MS,
						&report))
	{
		if (must_answer)
			refuse_batch(batch, psprintf("Node %u does not answer, and %s has read sizes there.",
										 node, name_reader(batch)));
		return;
	}
	if (has_lost_counts(batch, node, &report))
		refuse_batch(batch, psprintf("Node %u no longer knows which sizes %s has read.", node,
									 name_reader(batch)));
	if (!covers_copy(batch, &report))
		refuse_batch(batch, psprintf("Earlier, %s read the table's size or pg_class.relpages on "
									 "node %u, which gave " UINT64_FORMAT " pages.",
									 name_reader(batch), node, report.pages));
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

static void check_role(Batch batch, uint32 role, const List *marks)
{
	List *nodes = list_responding_members();
	const ListCell *cell;

	batch.key.role = role;
	foreach (cell, marks)
	{
		PageMark *mark = lfirst(cell);

		if (mark->role != role && role != ANY_ROLE)
			continue;
		if (mark->node == nodedb_shared->self)
			check_own_mark(&batch, mark);
		batch.marks = lappend(batch.marks, mark);
		nodes = list_append_unique_int(nodes, (int) mark->node);
	}
	foreach (cell, nodes)
		if ((NdNodeId) lfirst_int(cell) != nodedb_shared->self)
			check_other_node(&batch, (NdNodeId) lfirst_int(cell));
}

static Batch describe_batch(Oid relid)
{
	Batch batch = {relid, .key = {size_notes_table_key(relid), .kind = SIZE_NOTE_COUNT}};
	PageReset reset = page_marks_last_reset(batch.key.table);
	Relation table = relation_open(relid, NoLock);

	batch.pages = RelationGetNumberOfBlocks(table);
	batch.may_be_renamed = may_be_renamed(table, reset);
	relation_close(table, NoLock);
	batch.key.source = (uint64) reset.epoch;
	batch.creation = size_notes_get((SizeNoteKey){batch.key.table, 0, SIZE_NOTE_CREATED});
	batch.epoch = reset.epoch != 0 ? reset.epoch : batch.creation.stamp;
	return batch;
}

/* After a rename, the last reset under this name may be that of another table. */
static List *list_covering_marks(const Batch *batch)
{
	List *marks = page_marks_list();
	ListCell *cell;

	foreach (cell, marks)
	{
		const PageMark *mark = lfirst(cell);

		if (mark->epoch < batch->epoch &&
			!(batch->may_be_renamed && mark->node != nodedb_shared->self) &&
			(batch->key.source != 0 || is_older(mark->xmin, (TransactionId) batch->creation.value)))
			marks = foreach_delete_current(marks, cell);
	}
	return marks;
}

static bool has_measured_here(const Batch *batch, const List *roles)
{
	SizeNoteKey key = batch->key;
	const ListCell *cell;

	foreach (cell, roles)
	{
		key.role = lfirst_oid(cell);
		if (size_notes_get(key).time_us != 0)
			return true;
	}
	return false;
}

void tid_pages_check(const List *relids)
{
	const ListCell *cell;
	Oid roles[2];

	if (MyBackendType != B_BACKEND || !cluster_runs_0_7() || !tid_marks_are_kept())
		return;
	foreach (cell, relids)
	{
		Batch batch = describe_batch(lfirst_oid(cell));
		List *marks = list_covering_marks(&batch);
		List *keys = NIL;
		const ListCell *key;

		for (int i = find_roles(roles); i-- > 0;)
			keys = list_concat_unique_oid(keys, list_role_keys(roles[i], marks));
		if (!has_measured_here(&batch, keys))
			keys = lappend_oid(keys, ANY_ROLE);
		foreach (key, keys)
			check_role(batch, lfirst_oid(key), marks);
	}
}
