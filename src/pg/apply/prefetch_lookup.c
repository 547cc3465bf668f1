/*
 * prefetch_lookup.c: descends btree indexes without waiting for each page (prefetch_internal.h).
 *
 * A lookup that needs a page outside shared buffers requests it with PrefetchBuffer() and joins a
 * queue, so one process keeps many reads in flight. The last page of a lookup is only requested.
 * The applier reads it from the kernel's cache.
 *
 * Invariants:
 * 1. A lookup holds no pin or buffer lock between two pages. A page may therefore have been split,
 *    deleted or reused. The lookup then requests a useless page or ends, but it never misreads one.
 * 2. A lookup visits at most LOOKUP_PAGES_MAX index pages.
 * 3. The queue refers to relations and memory of the current transaction.
 */
#include "prefetch_internal.h"

#include "storage/bufmgr.h"

#define IN_FLIGHT_MAX 64
#define QUEUE_SIZE 256 /* also has room for the lookups of one more record */
#define LOOKUP_PAGES_MAX 16
#define ROW_VERSIONS_MAX 4

typedef struct Lookup
{
	Relation index;
	Relation table; /* NULL: the lookup is for an insertion */
	BTScanInsert key;
	BlockNumber block; /* the next index page; InvalidBlockNumber: the lookup has ended */
	int pages_left;
} Lookup;

static Lookup queue[QUEUE_SIZE];
static uint32 queue_head = 0;
static uint32 queue_length = 0;
static uint64 requested_pages = 0;

/* Returns false if the page is in shared buffers. */
static bool request_page(Relation rel, BlockNumber block)
{
	if (BufferIsValid(PrefetchBuffer(rel, MAIN_FORKNUM, block).recent_buffer))
		return false;
	requested_pages++;
	return true;
}

/* The first item at or above the key, or above it for an insertion. It may be past the last item. */
static OffsetNumber search_page(const Lookup *lookup, Page page)
{
	OffsetNumber low = P_FIRSTDATAKEY(BTPageGetOpaque(page));
	OffsetNumber high = OffsetNumberNext(PageGetMaxOffsetNumber(page));
	int32 least = lookup->key->nextkey ? 0 : 1;

	while (low < high)
	{
		OffsetNumber middle = low + (high - low) / 2;

		if (_bt_compare(lookup->index, lookup->key, page, middle) >= least)
			low = OffsetNumberNext(middle);
		else
			high = middle;
	}
	return low;
}

/* Collect the heap pages of the key's row versions from a leaf, and return their number. */
static int find_heap_pages(const Lookup *lookup, Page page, BlockNumber *blocks)
{
	int count = 0;

	for (OffsetNumber at = search_page(lookup, page);
		 at <= PageGetMaxOffsetNumber(page) && count < ROW_VERSIONS_MAX &&
		 _bt_compare(lookup->index, lookup->key, page, at) == 0;
		 at = OffsetNumberNext(at))
	{
		ItemId id = PageGetItemId(page, at);
		IndexTuple item = (IndexTuple) PageGetItem(page, id);
		bool is_list = BTreeTupleIsPosting(item);
		int tids = is_list ? BTreeTupleGetNPosting(item) : 1;

		for (int i = 0; !ItemIdIsDead(id) && i < tids && count < ROW_VERSIONS_MAX; i++)
			blocks[count++] =
				ItemPointerGetBlockNumber(is_list ? BTreeTupleGetPostingN(item, i) : &item->t_tid);
	}
	return count;
}

static bool is_live_page(Page page)
{
	return !PageIsNew(page) && PageGetSpecialSize(page) == MAXALIGN(sizeof(BTPageOpaqueData)) &&
		   !P_IGNORE(BTPageGetOpaque(page)) && !P_ISMETA(BTPageGetOpaque(page)) &&
		   PageGetMaxOffsetNumber(page) >= P_FIRSTDATAKEY(BTPageGetOpaque(page));
}

static BlockNumber find_child(const Lookup *lookup, Page page)
{
	/* The first item of an inner page is below every key. */
	OffsetNumber at = OffsetNumberPrev(search_page(lookup, page));

	if (at < P_FIRSTDATAKEY(BTPageGetOpaque(page)))
		return InvalidBlockNumber;
	return BTreeTupleGetDownLink((IndexTuple) PageGetItem(page, PageGetItemId(page, at)));
}

/* Read the lookup's page. Then either choose its next page, or request its last pages and end it. */
static void visit_page(Lookup *lookup)
{
	Buffer buffer = ReadBuffer(lookup->index, lookup->block);
	Page page = BufferGetPage(buffer);
	BlockNumber last[ROW_VERSIONS_MAX];
	int last_count = 0;

	lookup->block = InvalidBlockNumber;
	LockBuffer(buffer, BUFFER_LOCK_SHARE);
	if (is_live_page(page) && --lookup->pages_left > 0)
	{
		BTPageOpaque opaque = BTPageGetOpaque(page);

		if (!P_RIGHTMOST(opaque) && _bt_compare(lookup->index, lookup->key, page, P_HIKEY) > 0)
			lookup->block = opaque->btpo_next;
		else if (P_ISLEAF(opaque))
			last_count = lookup->table != NULL ? find_heap_pages(lookup, page, last) : 0;
		else if (opaque->btpo_level > 1 || lookup->table != NULL)
			lookup->block = find_child(lookup, page);
		else
			last[last_count++] = find_child(lookup, page);
	}
	UnlockReleaseBuffer(buffer);
	for (int i = 0; i < last_count; i++)
		if (BlockNumberIsValid(last[i]) && (i == 0 || last[i] != last[i - 1]))
			(void) request_page(lookup->table != NULL ? lookup->table : lookup->index, last[i]);
}

static void descend_index(Lookup *lookup)
{
	while (BlockNumberIsValid(lookup->block) && !request_page(lookup->index, lookup->block))
		visit_page(lookup);
	if (BlockNumberIsValid(lookup->block) && queue_length < QUEUE_SIZE)
		queue[(queue_head + queue_length++) % QUEUE_SIZE] = *lookup;
	else
		pfree(lookup->key);
}

void prefetch__start_lookup(Relation index, BlockNumber root, BTScanInsert key, Relation table)
{
	Lookup lookup = {
		.index = index, .table = table, .key = key, .block = root, .pages_left = LOOKUP_PAGES_MAX};

	/* Equal keys are sorted by their rows' positions, and a new row is usually the last. */
	key->nextkey = table == NULL;
	descend_index(&lookup);
}

bool prefetch__continue_lookup(void)
{
	Lookup lookup;

	if (queue_length == 0)
		return false;
	lookup = queue[queue_head];
	queue_head = (queue_head + 1) % QUEUE_SIZE;
	queue_length--;
	visit_page(&lookup);
	descend_index(&lookup);
	return true;
}

bool prefetch__lookups_are_full(void)
{
	return queue_length >= IN_FLIGHT_MAX;
}

void prefetch__forget_lookups(void)
{
	queue_length = 0;
}

uint64 prefetch__requested_pages(void)
{
	return requested_pages;
}
