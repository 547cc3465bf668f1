/*
 * tid_pages.c: compares the page counts that other nodes gave out with this copy (tid_pages.h).
 */
#include "tid_pages.h"

#include "tid_marks.h"

#include "state/member/cluster_version.h"
#include "state/replica/size_notes.h"
#include "util/hash_table.h"
#include "util/monotonic.h"
#include "util/relation_name.h"

#include "access/parallel.h"
#include "access/relation.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/rel.h"

#define ANSWER_MS 5000
#define LOOP_PAUSE_MS 60000
#define OLD_COUNT_US ((int64) USECS_PER_HOUR)
#define REPLY_BYTES (COUNT_KINDS * 3 * sizeof(uint64))

/* This session's latest measurement of a table, and the loop that follows it (invariant 3). */
typedef struct OwnLoop
{
	Oid relid;
	uint64 measured_us;
	BlockNumber bound; /* of the latest batch */
	uint64 active_ms;  /* when that batch was accepted, or 0 */
} OwnLoop;

/* What this node knows about the table and the role of a batch. A time of 0 means never. */
typedef struct Batch
{
	Oid relid;
	uint64 table;
	uint32 role;
	BlockNumber pages;
	BlockNumber relpages;
	uint64 measured_us; /* by this session, or by nodedb.reset_ctids() */
	uint64 relpages_set_us;
	uint64 relpages_read_us;
	bool continues_own_loop; /* invariant 3 */
} Batch;

/* A node's count, which it gave at some time between two readings of this node's clock. */
typedef struct Count
{
	NdNodeId node;
	CountKind kind;
	SizeNote note;
	int64 earliest_us;
	int64 latest_us;
} Count;

static HTAB *own_loops = NULL; /* lasts as long as the session */
static uint64 own_relpages_read_us = 0;

/* ---- what the client reads ---- */

static bool serves_client(void)
{
	return MyBackendType == B_BACKEND || IsParallelWorker();
}

/* The keys of the roles that the session acts for. Returns their number. */
static int find_role_keys(uint32 keys[2])
{
	keys[0] = size_notes_role_key(GetSessionUserId());
	keys[1] = size_notes_role_key(GetOuterUserId());
	return keys[0] == keys[1] ? 1 : 2;
}

void tid_pages_measured(Oid relid, uint64 pages, bool is_exact)
{
	uint32 roles[2];

	if (!serves_client() || !tid_marks_apply_to(relid))
		return;
	for (int i = find_role_keys(roles); i-- > 0;)
	{
		SizeNoteKey key = {size_notes_table_key(relid), roles[i], SIZE_NOTE_MEASURED};
		SizeNote earlier = size_notes_get(key);

		/* A client that reads both kinds of size takes its bound from the exact one. */
		size_notes_put(key, is_exact || earlier.time_us == 0 ? pages : Min(pages, earlier.value));
	}
	if (own_loops == NULL)
		own_loops = hash_table_create("nodedb page loops", 16, sizeof(Oid), sizeof(OwnLoop),
									  TopMemoryContext);
	*(OwnLoop *) hash_search(own_loops, &relid, HASH_ENTER, NULL) =
		(OwnLoop){.relid = relid, .measured_us = monotonic_us()};
}

void tid_pages_estimated(void)
{
	uint32 roles[2];

	if (MyBackendType != B_BACKEND)
		return;
	for (int i = find_role_keys(roles); i-- > 0;)
		size_notes_put((SizeNoteKey){0, roles[i], SIZE_NOTE_RELPAGES_READ}, 0);
	own_relpages_read_us = monotonic_us();
}

void tid_pages_reset(const List *relids)
{
	const ListCell *cell;

	foreach (cell, relids)
		size_notes_put((SizeNoteKey){size_notes_table_key(lfirst_oid(cell)), 0, SIZE_NOTE_RESET},
					   0);
}

/* ---- batches ---- */

static OwnLoop *find_own_loop(Oid relid)
{
	return own_loops != NULL ? hash_search(own_loops, &relid, HASH_FIND, NULL) : NULL;
}

static bool continues_loop(const OwnLoop *loop, BlockNumber bound)
{
	return loop != NULL && loop->active_ms != 0 && bound > loop->bound &&
		   monotonic_ms() <= loop->active_ms + LOOP_PAUSE_MS;
}

static bool is_after(uint64 own_us, int64 other_us)
{
	return own_us != 0 && (int64) own_us > other_us;
}

/* Invariant 2. */
static bool covers_copy(const Batch *batch, const Count *count, uint64 pages)
{
	SizeNoteKey key = {batch->table, batch->role, SIZE_NOTE_SUFFICIENT,
					   (uint64) count->node * COUNT_KINDS + count->kind};

	if (size_notes_get(key).value == count->note.time_us)
		return true;
	if (pages < batch->pages)
		return false;
	size_notes_put(key, count->note.time_us);
	return true;
}

static Batch describe_batch(Oid relid, uint32 role, BlockNumber bound)
{
	Batch batch = {relid, size_notes_table_key(relid), role};
	const OwnLoop *loop = find_own_loop(relid);
	Relation table = relation_open(relid, NoLock);
	SizeNote reset = size_notes_get((SizeNoteKey){batch.table, 0, SIZE_NOTE_RESET});

	batch.pages = RelationGetNumberOfBlocks(table);
	batch.relpages = (BlockNumber) table->rd_rel->relpages;
	relation_close(table, NoLock);
	batch.measured_us = Max(loop != NULL ? loop->measured_us : 0, reset.time_us);
	batch.relpages_set_us =
		size_notes_get((SizeNoteKey){batch.table, 0, SIZE_NOTE_RELPAGES}).time_us;
	batch.relpages_read_us = size_notes_count(batch.table, batch.role, COUNT_RELPAGES).time_us;
	batch.continues_own_loop = continues_loop(loop, bound);
	return batch;
}

static void refuse_batch(const Batch *batch, const char *cause)
{
	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("a page range of table \"%s\" may come from another node",
					get_rel_name(batch->relid)),
			 errdetail("%s The table has %u pages on this node, and a loop that ends earlier would "
					   "skip rows.",
					   cause, batch->pages),
			 errhint("Take the loop's bound from pg_relation_size() on the connection that "
					 "runs the batches. If the bound is from this node or from no size at all, the "
					 "table's owner can instead call nodedb.reset_ctids(%s) on this node.",
					 quote_literal_cstr(relation_qualified_name(batch->relid)))));
}

/*
 * Whether the session has got a count on this node since. A query on relpages may be about another
 * table, so it replaces only a size that is older than the ANALYZE or VACUUM before it.
 */
static bool is_replaced(const Batch *batch, const Count *count)
{
	uint64 relpages_us = own_relpages_read_us;

	if (count->kind != COUNT_RELPAGES)
		relpages_us = relpages_us >= batch->relpages_set_us ? batch->relpages_set_us : 0;
	return is_after(Max(batch->measured_us, relpages_us), count->latest_us);
}

/* Invariant 4. No role can have got a count before the table existed. */
static bool may_use_unknown_count(const Batch *batch, const Count *count)
{
	SizeNote created = size_notes_get((SizeNoteKey){batch->table, 0, SIZE_NOTE_CREATED});
	uint64 role_us = Max(size_notes_count(batch->table, batch->role, COUNT_SIZE).time_us,
						 batch->relpages_read_us);
	bool is_before_table =
		created.time_us != 0 && (int64) (created.time_us - created.value) > count->latest_us;

	return !batch->continues_own_loop && !is_before_table && !is_replaced(batch, count) &&
		   !is_after(role_us, count->latest_us + OLD_COUNT_US);
}

static void check_unknown_count(const Batch *batch, const Count *count)
{
	if (!may_use_unknown_count(batch, count))
		return;
	refuse_batch(batch, psprintf(count->kind == COUNT_RELPAGES
									 ? "Your role has read pg_class.relpages on node %u."
									 : "Node %u no longer knows which sizes your role has read.",
								 count->node));
}

/* Invariant 1. */
static void check_known_count(const Batch *batch, const Count *count)
{
	if (is_replaced(batch, count) || covers_copy(batch, count, count->note.value))
		return;
	refuse_batch(batch,
				 psprintf("Your role has read %s on node %u, which gave " UINT64_FORMAT " pages.",
						  count->kind == COUNT_SIZE ? "the table's size" : "pg_class.relpages",
						  count->node, count->note.value));
}

/* Invariant 5. If relpages was set after the role read it, the value that it got is unknown. */
static void check_own_relpages(const Batch *batch, const Count *command)
{
	bool is_set_later = batch->relpages_set_us > batch->relpages_read_us;

	if (!is_after(batch->relpages_read_us, command->earliest_us) ||
		is_after(batch->measured_us, command->latest_us) ||
		(!is_set_later && is_after(batch->relpages_set_us, command->latest_us)) ||
		covers_copy(batch, command, is_set_later ? 0 : batch->relpages))
		return;
	refuse_batch(batch, psprintf("Your role has read pg_class.relpages on this node, where an "
								 "ANALYZE or VACUUM on node %u had not updated it.",
								 command->node));
}

static void check_other_node(const Batch *batch, NdNodeId node)
{
	NodeCall call = {.command = CALL_SIZE_NOTES,
					 .node = node,
					 .timeout_ms = ANSWER_MS,
					 .needs_connection = true};
	Count absent = {node, COUNT_FORGOTTEN, .latest_us = (int64) size_notes_absent_since_us(node)};
	NdBuf *request = mailbox_begin();
	uint64 sent_us = monotonic_us();
	NdReader reply;

	nd_buf_u64(request, batch->table);
	nd_buf_u32(request, batch->role);
	if (absent.latest_us != 0 || mailbox_call(call, false, &reply) != NULL ||
		nd_reader_left(&reply) != REPLY_BYTES)
	{
		if (absent.latest_us == 0)
			absent.latest_us = (int64) monotonic_us();
		if (may_use_unknown_count(batch, &absent))
			refuse_batch(batch, psprintf("Node %u does not answer, and your role may have read the "
										 "table's size there.",
										 node));
		return;
	}
	for (Count count = {node}; count.kind < COUNT_KINDS; count.kind++)
	{
		uint64 age_us;

		count.note.value = nd_read_u64(&reply);
		count.note.time_us = nd_read_u64(&reply);
		age_us = nd_read_u64(&reply);
		count.earliest_us = (int64) (sent_us - age_us);
		count.latest_us = (int64) (monotonic_us() - age_us);
		if (count.note.time_us == 0)
			continue;
		if (count.kind == COUNT_MAINTAINED)
			check_own_relpages(batch, &count);
		else if (count.note.value == SIZE_UNKNOWN)
			check_unknown_count(batch, &count);
		else
			check_known_count(batch, &count);
	}
}

static void check_batch(Batch batch)
{
	Count forgotten = {nodedb_shared->self, COUNT_FORGOTTEN};
	List *nodes = NIL;
	const ListCell *node;

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
		if (nodedb_shared->members[i].node != nodedb_shared->self &&
			!nodedb_shared->members[i].witness)
			nodes = lappend_int(nodes, (int) nodedb_shared->members[i].node);
	LWLockRelease(nodedb_shared->status_lock);
	foreach (node, nodes)
		check_other_node(&batch, (NdNodeId) lfirst_int(node));
	/* This node may be the only one that has seen a member leave. */
	forgotten.latest_us =
		(int64) size_notes_count(batch.table, batch.role, COUNT_FORGOTTEN).time_us;
	check_unknown_count(&batch, &forgotten);
}

void tid_pages_check(const List *relids, const List *tids)
{
	BlockNumber bound = 0;
	const ListCell *cell;

	if (MyBackendType != B_BACKEND || !cluster_runs_0_7())
		return;
	foreach (cell, tids)
		bound = Max(bound, ItemPointerGetBlockNumberNoCheck((ItemPointer) lfirst(cell)));
	foreach (cell, relids)
	{
		OwnLoop *loop = find_own_loop(lfirst_oid(cell));
		uint32 roles[2];

		for (int i = find_role_keys(roles); i-- > 0;)
			check_batch(describe_batch(lfirst_oid(cell), roles[i], bound));
		if (loop != NULL)
		{
			loop->bound = bound;
			loop->active_ms = monotonic_ms();
		}
	}
}
