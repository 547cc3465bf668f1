/*
 * index_aside.c: stores the mark of an index that is set aside, and keeps queries and writes away
 * from such an index (index_aside.h).
 */
#include "index_aside.h"

#include "aside_list.h"
#include "index_notes.h"
#include "hooks.h"
#include "util/hash_table.h"
#include "util/relcache_callbacks.h"

#include "access/genam.h"
#include "access/table.h"
#include "access/transam.h"
#include "access/xlog.h"
#include "access/xloginsert.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "storage/sinval.h"
#include "storage/smgr.h"
#include "storage/standby.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/timestamp.h"

#define MARK_FORK VISIBILITYMAP_FORKNUM
#define MARK_MAGIC 0x4e444931 /* "NDI1": format 1 */

StaticAssertDecl(sizeof(IndexMark) == 512, "IndexMark is stored");

bool (*index_aside_skips_build)(Relation table, Relation index) = NULL;
bool index_aside_builds_serially = false;

/* ---- the mark ---- */

static bool has_page(Relation index, IndexPage page)
{
	return RELKIND_HAS_STORAGE(index->rd_rel->relkind) &&
		   smgrexists(RelationGetSmgr(index), MARK_FORK) &&
		   RelationGetNumberOfBlocksInFork(index, MARK_FORK) > (BlockNumber) page;
}

void index_aside_read_page(Relation index, IndexPage page, void *data, Size size)
{
	Buffer buffer;

	if (!has_page(index, page))
	{
		memset(data, 0, size);
		return;
	}
	buffer = ReadBufferExtended(index, MARK_FORK, page, RBM_NORMAL, NULL);
	LockBuffer(buffer, BUFFER_LOCK_SHARE);
	memcpy(data, PageGetContents(BufferGetPage(buffer)), size);
	UnlockReleaseBuffer(buffer);
}

void index_aside_write_page(Relation index, IndexPage number, const void *data, Size size)
{
	Buffer buffer;
	Page page;

	LockRelationForExtension(index, ExclusiveLock); /* the workers of a parallel build write too */
	if (!smgrexists(RelationGetSmgr(index), MARK_FORK))
		smgrcreate(RelationGetSmgr(index), MARK_FORK, false);
	while (!has_page(index, number))
		ReleaseBuffer(ReadBufferExtended(index, MARK_FORK, P_NEW, RBM_NORMAL, NULL));
	UnlockRelationForExtension(index, ExclusiveLock);
	buffer = ReadBufferExtended(index, MARK_FORK, number, RBM_NORMAL, NULL);
	LockBuffer(buffer, BUFFER_LOCK_EXCLUSIVE);
	page = BufferGetPage(buffer);
	START_CRIT_SECTION();
	PageInit(page, BLCKSZ, 0);
	memcpy(PageGetContents(page), data, size);
	((PageHeader) page)->pd_lower = PageGetContents(page) + size - (char *) page;
	MarkBufferDirty(buffer);
	if (RelationNeedsWAL(index))
		log_newpage_buffer(buffer, true); /* its replay creates the fork */
	END_CRIT_SECTION();
	UnlockReleaseBuffer(buffer);
}

IndexMark index_aside_read_mark(Relation index)
{
	IndexMark mark;

	index_aside_read_page(index, INDEX_PAGE_MARK, &mark, sizeof(mark));
	return mark.magic == MARK_MAGIC ? mark : (IndexMark){0};
}

/* Sessions and standbys must learn of the mark even if this transaction rolls back. */
static void invalidate_table_now(Oid relid)
{
	SharedInvalidationMessage message;

	memset(&message, 0, sizeof(message));
	message.rc.id = SHAREDINVALRELCACHE_ID;
	message.rc.dbId = MyDatabaseId;
	message.rc.relId = relid;
	if (XLogStandbyInfoActive())
		LogStandbyInvalidations(1, &message, false);
	SendSharedInvalidMessages(&message, 1);
	AcceptInvalidationMessages();
}

void index_aside_write_mark(Relation index, IndexMark mark)
{
	mark.magic = MARK_MAGIC;
	mark.changed_at = GetCurrentTimestamp();
	index_aside_write_page(index, INDEX_PAGE_MARK, &mark, sizeof(mark));
	invalidate_table_now(index->rd_index->indrelid);
	aside_list_note_change();
}

void index_set_aside(Relation index, const char *reason)
{
	Oid relid = index->rd_index->indrelid;
	IndexMark mark;

	/* A failed rebuild must not cancel the table's readers, which do not see the index anyway. */
	if (index_aside_read_mark(index).state != INDEX_IN_USE)
		LockRelationOid(relid, ShareUpdateExclusiveLock);
	mark = index_aside_read_mark(index);
	if (mark.state == INDEX_IN_USE)
	{
		aside_list_lock_table(relid, AccessExclusiveLock);
		mark = (IndexMark){0};
	}
	else
		mark.failed_rebuilds++;
	mark.state = INDEX_SET_ASIDE;
	strlcpy(mark.reason, reason,
			pg_mbcliplen(reason, (int) strlen(reason), sizeof(mark.reason) - 1) + 1);
	index_aside_write_mark(index, mark);
	if (mark.failed_rebuilds == 0)
		aside_list_count_addition();
	ereport(WARNING,
			(errmsg("nodedb: index %s is set aside on this node: %s",
					quote_qualified_identifier(get_namespace_name(RelationGetNamespace(index)),
											   RelationGetRelationName(index)),
					reason),
			 mark.failed_rebuilds == 0
				 ? errdetail("No row is lost. The node rebuilds the index in the background.")
				 : errdetail("Rebuild %u has failed. The node will retry.", mark.failed_rebuilds),
			 errhint("If the rebuild keeps failing, fix the cause and run REINDEX on this node, or "
					 "drop the index.")));
}

/* ---- the cache ---- */

typedef struct TableEntry
{
	Oid relid;
	List *set_aside; /* in CacheMemoryContext */
} TableEntry;

static HTAB *tables = NULL;
static uint64 invalidation_count = 0;

static void forget_entry(TableEntry *entry)
{
	list_free(entry->set_aside);
	(void) hash_search(tables, &entry->relid, HASH_REMOVE, NULL);
}

static void forget_table(Datum arg, Oid relid)
{
	HASH_SEQ_STATUS scan;
	TableEntry *entry;

	invalidation_count++;
	if (OidIsValid(relid))
	{
		if ((entry = hash_search(tables, &relid, HASH_FIND, NULL)) != NULL)
			forget_entry(entry);
		return;
	}
	hash_seq_init(&scan, tables);
	while ((entry = hash_seq_search(&scan)) != NULL)
		forget_entry(entry);
}

static List *read_marks(Oid relid)
{
	Relation rel = RelationIdGetRelation(relid);
	List *indexes = RelationGetIndexList(rel);
	List *set_aside = NIL;
	ListCell *cell;

	RelationClose(rel);
	foreach (cell, indexes)
	{
		Relation index = index_open(lfirst_oid(cell), AccessShareLock);

		if (index_aside_read_mark(index).state != INDEX_IN_USE)
			set_aside = lappend_oid(set_aside, lfirst_oid(cell));
		index_close(index, AccessShareLock);
	}
	list_free(indexes);
	return set_aside;
}

List *index_aside_of_table(Oid relid)
{
	TableEntry *entry;
	uint64 count_before = invalidation_count;
	List *set_aside;

	if (unlikely(tables == NULL))
	{
		tables = hash_table_create("nodedb indexes set aside", 64, sizeof(Oid), sizeof(TableEntry),
								   TopMemoryContext);
		relcache_callbacks_add(forget_table);
	}
	entry = hash_search(tables, &relid, HASH_FIND, NULL);
	if (likely(entry != NULL))
		return list_copy(entry->set_aside);
	/* The table's lock keeps the list from growing, so it is safe to use, if not to keep. */
	set_aside = read_marks(relid);
	if (count_before == invalidation_count)
	{
		MemoryContext caller = MemoryContextSwitchTo(CacheMemoryContext);
		List *kept = list_copy(set_aside);

		MemoryContextSwitchTo(caller);
		entry = hash_search(tables, &relid, HASH_ENTER, NULL);
		entry->set_aside = kept;
	}
	return set_aside;
}

bool index_is_set_aside(Relation index)
{
	return list_member_oid(index_aside_of_table(index->rd_index->indrelid),
						   RelationGetRelid(index));
}

/* ---- reads and writes ---- */

/* An invalid index is the remainder of a concurrent build, and enforces no constraint. */
bool index_aside_refuses_writes(Relation index)
{
	return index->rd_index->indisvalid &&
		   (index->rd_index->indisunique || index->rd_index->indisexclusion);
}

static int hint_at_rebuild(void)
{
	return errhint("Use another node, or retry when this node has rebuilt the index. See "
				   "nodedb.status().");
}

void index_aside_check_write(Relation rel)
{
	List *set_aside = index_aside_of_table(RelationGetRelid(rel));
	ListCell *cell;

	foreach (cell, set_aside)
	{
		Relation index = index_open(lfirst_oid(cell), AccessShareLock);

		if (index_aside_refuses_writes(index) && index_aside_read_mark(index).state != INDEX_IN_USE)
			ereport(ERROR,
					(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
					 errmsg("could not write to table \"%s\" on this node",
							RelationGetRelationName(rel)),
					 errdetail("Index \"%s\" is set aside and cannot enforce its constraint.",
							   RelationGetRelationName(index)),
					 hint_at_rebuild()));
		index_close(index, AccessShareLock);
	}
	list_free(set_aside);
}

void index_aside_raise_unusable(Relation index)
{
	ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
					errmsg("could not use index \"%s\", because it is set aside on this node",
						   RelationGetRelationName(index)),
					hint_at_rebuild()));
}

void index_aside_check_read(Relation index)
{
	if (index_is_set_aside(index))
		index_aside_raise_unusable(index);
}

/* This ignores the access method, because a table can become node-local and keep its indexes. */
void index_aside_relation_info(PlannerInfo *root, Oid relid, bool is_parent, RelOptInfo *rel)
{
	List *set_aside =
		rel->indexlist != NIL && relid >= FirstNormalObjectId ? index_aside_of_table(relid) : NIL;
	ListCell *cell;

	if (set_aside != NIL)
		foreach (cell, rel->indexlist)
			if (list_member_oid(set_aside, lfirst_node(IndexOptInfo, cell)->indexoid))
				rel->indexlist = foreach_delete_current(rel->indexlist, cell);
	if (index_aside_builds_serially)
		rel->rel_parallel_workers = 0;
}
