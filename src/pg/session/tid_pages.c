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

#define ANSWER_MS 250
#define SKIP_MS 2500 /* a session leaves out a node for so long after it has not answered */
#define LOOP_PAUSE_MS 60000
#define REPLY_BYTES 48

/* A loop whose bound this session has measured (invariant 3). */
typedef struct OwnLoop
{
	Oid relid;
	BlockNumber bound; /* of the latest batch */
	uint64 active_ms;
} OwnLoop;

/* In the order of a reply. */
typedef enum CountKind
{
	COUNT_SIZE,
	COUNT_RELPAGES,
	COUNT_KINDS
} CountKind;

static HTAB *own_loops = NULL; /* lasts as long as the session */

/* ---- what the client reads ---- */

static bool serves_client(void)
{
	return MyBackendType == B_BACKEND || IsParallelWorker();
}

void tid_pages_measured(Oid relid, uint64 pages, bool is_exact)
{
	SizeNoteKey key = {.kind = SIZE_NOTE_MEASURED};
	SizeNote earlier;

	if (!serves_client() || !tid_marks_apply_to(relid))
		return;
	key.table = size_notes_table_key(relid);
	key.role = size_notes_role_key();
	/* A client that reads both kinds of size takes its bound from the exact one. */
	earlier = size_notes_get(key);
	size_notes_put(key, is_exact || earlier.time_us == 0 ? pages : Min(pages, earlier.value));
	if (own_loops == NULL)
		own_loops = hash_table_create("nodedb page loops", 16, sizeof(Oid), sizeof(OwnLoop),
									  TopMemoryContext);
	*(OwnLoop *) hash_search(own_loops, &relid, HASH_ENTER, NULL) =
		(OwnLoop){.relid = relid, .active_ms = monotonic_ms()};
}

void tid_pages_estimated(void)
{
	if (MyBackendType == B_BACKEND)
		size_notes_put((SizeNoteKey){0, size_notes_role_key(), SIZE_NOTE_RELPAGES_READ}, 0);
}

/* ---- other nodes ---- */

/* The data nodes that can be expected to answer, including this one. */
static List *list_reachable_nodes(void)
{
	List *nodes = NIL;

	if (!cluster_runs_0_7())
		return NIL;
	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
		if (!nodedb_shared->members[i].witness && !nodedb_shared->member_health[i].seen.silent)
			nodes = lappend_int(nodes, (int) nodedb_shared->members[i].node);
	LWLockRelease(nodedb_shared->status_lock);
	return nodes;
}

/* Returns false if the node does not answer (invariant 4). */
static bool call_node(NdNodeId node, SizeNotesRequest kind, SizeNoteKey key, NdReader *reply)
{
	static uint64 skip_until_ms[RAFT_MEMBERS_MAX];
	static NdNodeId skipped[RAFT_MEMBERS_MAX];
	static int next_skipped = 0;
	NodeCall call = {.command = CALL_SIZE_NOTES,
					 .node = node,
					 .timeout_ms = ANSWER_MS,
					 .needs_connection = true};
	NdBuf *request = mailbox_begin();

	for (int i = 0; i < RAFT_MEMBERS_MAX; i++)
		if (skipped[i] == node && monotonic_ms() < skip_until_ms[i])
			return false;
	nd_buf_u8(request, kind);
	nd_buf_u64(request, key.table);
	nd_buf_u32(request, key.role);
	if (mailbox_call(call, false, reply) == NULL)
		return true;
	skipped[next_skipped] = node;
	skip_until_ms[next_skipped] = monotonic_ms() + SKIP_MS;
	next_skipped = (next_skipped + 1) % RAFT_MEMBERS_MAX;
	return false;
}

void tid_pages_reset(const List *relids)
{
	const ListCell *node;
	const ListCell *table;
	NdReader reply;

	foreach (node, list_reachable_nodes())
		foreach (table, relids)
			(void) call_node((NdNodeId) lfirst_int(node), SIZE_NOTES_RESET,
							 (SizeNoteKey){size_notes_table_key(lfirst_oid(table))}, &reply);
}

/* ---- batches ---- */

static bool continues_own_loop(Oid relid, BlockNumber bound)
{
	OwnLoop *loop = own_loops != NULL ? hash_search(own_loops, &relid, HASH_FIND, NULL) : NULL;

	if (loop == NULL)
		return false;
	if (bound < loop->bound || monotonic_ms() > loop->active_ms + LOOP_PAUSE_MS)
	{
		(void) hash_search(own_loops, &relid, HASH_REMOVE, NULL);
		return false;
	}
	loop->bound = bound;
	loop->active_ms = monotonic_ms();
	return true;
}

/*
 * When the role last got a count on this node that replaces another node's count of this kind. A
 * query on relpages may be about another table, so it replaces only a size that is older than the
 * ANALYZE or VACUUM before it.
 */
static uint64 replaced_at_us(SizeNoteKey key, CountKind kind)
{
	uint64 measured_us = size_notes_get(key).time_us;
	uint64 set_us = size_notes_get((SizeNoteKey){key.table, 0, SIZE_NOTE_RELPAGES}).time_us;
	uint64 read_us = size_notes_get((SizeNoteKey){0, key.role, SIZE_NOTE_RELPAGES_READ}).time_us;

	if (kind == COUNT_RELPAGES)
		return Max(measured_us, read_us);
	return read_us >= set_us ? Max(measured_us, set_us) : measured_us;
}

static void require_pages(Oid relid, NdNodeId node, CountKind kind, uint64 given_pages)
{
	Relation table = relation_open(relid, NoLock);
	BlockNumber pages = RelationGetNumberOfBlocks(table);

	relation_close(table, NoLock);
	if (given_pages < pages)
		ereport(
			ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("a page range of table \"%s\" may come from another node", get_rel_name(relid)),
			 errdetail("Your role has read %s on node %u, where the table had " UINT64_FORMAT
					   " pages. It has %u pages on this node, so a loop could skip rows.",
					   kind == COUNT_SIZE ? "the table's size" : "pg_class.relpages", node,
					   given_pages, pages),
			 errhint("Take the loop's bound from pg_relation_size() on the connection that "
					 "runs the batches. If the bound does not depend on that size, call "
					 "nodedb.reset_ctids(%s).",
					 quote_literal_cstr(relation_qualified_name(relid)))));
}

static void check_counts_of_node(Oid relid, SizeNoteKey key, NdNodeId node)
{
	NdReader reply;

	if (!call_node(node, SIZE_NOTES_GET, key, &reply) || nd_reader_left(&reply) != REPLY_BYTES)
		return;
	for (CountKind kind = 0; kind < COUNT_KINDS; kind++)
	{
		SizeNoteKey sufficient = {key.table, key.role, SIZE_NOTE_SUFFICIENT,
								  (uint64) node * COUNT_KINDS + kind};
		uint64 pages = nd_read_u64(&reply);
		uint64 time_us = nd_read_u64(&reply);
		uint64 age_us = nd_read_u64(&reply);
		uint64 replaced_us = replaced_at_us(key, kind);

		/* The reply's delay makes the count seem newer, which can only cause a refusal. */
		if (time_us == 0 || (replaced_us != 0 && replaced_us + age_us > monotonic_us()) ||
			size_notes_get(sufficient).value == time_us)
			continue;
		require_pages(relid, node, kind, pages);
		size_notes_put(sufficient, time_us);
	}
}

void tid_pages_check(const List *relids, const List *tids)
{
	BlockNumber bound = 0;
	const ListCell *cell;
	const ListCell *node;

	if (MyBackendType != B_BACKEND)
		return;
	foreach (cell, tids)
		bound = Max(bound, ItemPointerGetBlockNumberNoCheck((ItemPointer) lfirst(cell)));
	foreach (cell, relids)
	{
		Oid relid = lfirst_oid(cell);
		SizeNoteKey key = {size_notes_table_key(relid), size_notes_role_key(), SIZE_NOTE_MEASURED};

		if (continues_own_loop(relid, bound))
			continue;
		foreach (node, list_reachable_nodes())
			if ((NdNodeId) lfirst_int(node) != nodedb_shared->self)
				check_counts_of_node(relid, key, (NdNodeId) lfirst_int(node));
	}
}
