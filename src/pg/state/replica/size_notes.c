/*
 * size_notes.c: keeps the notes in a set-associative table, and serves them (size_notes.h).
 */
#include "size_notes.h"

#include "state/member/databases.h"
#include "util/monotonic.h"
#include "util/relation_name.h"
#include "util/type_oid_range.h"

#include "access/xact.h"
#include "common/hashfn.h"
#include "miscadmin.h"
#include "storage/spin.h"
#include "utils/timestamp.h"

#define SET_COUNT 512
#define SET_ENTRIES 16
#define REQUEST_BYTES 8
#define REPLY_BYTES 32

typedef struct NoteEntry
{
	SizeNoteKey key;
	SizeNote note;
} NoteEntry;

typedef struct NoteSet
{
	slock_t lock;			  /* a leaf; any process may write the other fields under it */
	int64 displaced_count;	  /* the largest stamp of a displaced SIZE_NOTE_COUNT */
	int64 displaced_creation; /* the same for SIZE_NOTE_CREATED */
	NoteEntry entries[SET_ENTRIES];
} NoteSet;

typedef struct Notes
{
	int64 run; /* constant */
	NoteSet sets[SET_COUNT];
} Notes;

StaticAssertDecl(sizeof(SizeNoteKey) == 24, "a key is hashed and compared, so it has no padding");

static Notes *notes = NULL;

Size size_notes_shmem_size(void)
{
	return sizeof(Notes);
}

void size_notes_shmem_init(void *at, bool found)
{
	notes = at;
	if (found)
		return;
	memset(notes, 0, sizeof(Notes));
	notes->run = GetCurrentTimestamp();
	for (int i = 0; i < SET_COUNT; i++)
		SpinLockInit(&notes->sets[i].lock);
}

int64 size_notes_run(void)
{
	return notes->run;
}

/* ---- keys ---- */

static uint64 hash_name(const char *name, uint64 seed)
{
	return hash_bytes_extended((const unsigned char *) name, (int) strlen(name), seed);
}

/* Only a type that the cluster has numbered has the same OID on all nodes. Others get 0. */
static uint64 type_key(Oid type)
{
	return type >= TYPE_OIDS_FIRST && type <= TYPE_OIDS_LAST
			   ? (uint64) databases_current_id() << 32 | type
			   : 0;
}

uint64 size_notes_table_key(Oid relid)
{
	FormData_pg_class form;
	const char *name;

	if (!nodedb_pg_class(relid, &form))
		return 0;
	if (type_key(form.reltype) != 0)
		return type_key(form.reltype);
	name = relation_qualified_name(relid);
	return name != NULL ? hash_name(name, databases_current_id()) : 0;
}

/* ---- notes ---- */

static NoteSet *lock_set(const SizeNoteKey *key)
{
	NoteSet *set = &notes->sets[hash_bytes((const unsigned char *) key, sizeof(*key)) % SET_COUNT];

	SpinLockAcquire(&set->lock);
	return set;
}

static NoteEntry *find_entry(NoteSet *set, const SizeNoteKey *key)
{
	for (NoteEntry *entry = set->entries; entry < set->entries + SET_ENTRIES; entry++)
		if (entry->note.time_us != 0 && memcmp(&entry->key, key, sizeof(*key)) == 0)
			return entry;
	return NULL;
}

/* Invariant 1. A missing mark stays noted, unless the set has nothing else. */
static NoteEntry *choose_entry(NoteSet *set)
{
	NoteEntry *oldest = NULL;

	for (NoteEntry *entry = set->entries; entry < set->entries + SET_ENTRIES; entry++)
	{
		if (entry->note.time_us == 0)
			return entry;
		if (entry->key.kind == SIZE_NOTE_UNMARKED)
			continue;
		if (oldest == NULL || entry->note.time_us < oldest->note.time_us)
			oldest = entry;
	}
	return oldest != NULL ? oldest : set->entries;
}

/* Invariant 2. */
static void record_displacement(NoteSet *set, const NoteEntry *entry)
{
	if (entry->key.kind == SIZE_NOTE_COUNT)
		set->displaced_count = Max(set->displaced_count, entry->note.stamp);
	else if (entry->key.kind == SIZE_NOTE_CREATED)
		set->displaced_creation = Max(set->displaced_creation, entry->note.stamp);
}

static void store_note(SizeNoteKey key, SizeNote note, bool merges)
{
	NoteSet *set = lock_set(&key);
	NoteEntry *entry = find_entry(set, &key);

	if (entry == NULL)
	{
		entry = choose_entry(set);
		record_displacement(set, entry);
	}
	else if (merges)
		note = (SizeNote){Min(note.value, entry->note.value), Max(note.stamp, entry->note.stamp),
						  Max(note.time_us, entry->note.time_us + 1)};
	*entry = (NoteEntry){key, note};
	SpinLockRelease(&set->lock);
}

void size_notes_put(SizeNoteKey key, uint64 value, int64 stamp)
{
	store_note(key, (SizeNote){value, stamp, monotonic_us()}, false);
}

void size_notes_merge(SizeNoteKey key, uint64 value, int64 stamp)
{
	store_note(key, (SizeNote){value, stamp, monotonic_us()}, true);
}

SizeNote size_notes_get(SizeNoteKey key)
{
	NoteSet *set = lock_set(&key);
	const NoteEntry *entry = find_entry(set, &key);
	SizeNote note = entry != NULL ? entry->note : (SizeNote){0};

	SpinLockRelease(&set->lock);
	return note;
}

void size_notes_remove(SizeNoteKey key, SizeNote note)
{
	NoteSet *set = lock_set(&key);
	NoteEntry *entry = find_entry(set, &key);

	if (entry != NULL && entry->note.time_us == note.time_us)
		*entry = (NoteEntry){0};
	SpinLockRelease(&set->lock);
}

/* ---- commands ---- */

/* A replayed command has its origin's start time, so all nodes note the same stamp. */
void size_notes_put_creation(Oid type)
{
	if (type_key(type) != 0)
		size_notes_put((SizeNoteKey){type_key(type), SIZE_NOTE_CREATED}, GetTopTransactionId(),
					   GetCurrentStatementStartTimestamp());
}

int64 size_notes_latest_creation(uint64 table)
{
	SizeNoteKey key = {table, SIZE_NOTE_CREATED};
	NoteSet *set = lock_set(&key);
	const NoteEntry *entry = find_entry(set, &key);
	int64 stamp = entry != NULL ? entry->note.stamp : set->displaced_creation;

	SpinLockRelease(&set->lock);
	return stamp;
}

/* ---- reports and CALL_SIZE_NOTES ---- */

SizeReport size_notes_report(SizeNoteKey key)
{
	SizeNote count = size_notes_get(key); /* first, because it may be displaced meanwhile */
	NoteSet *set = lock_set(&key);
	int64 displaced_epoch = set->displaced_count;

	SpinLockRelease(&set->lock);
	/* Without the creation's note, the table's counts had no reliable epoch. */
	if (displaced_epoch != 0 &&
		size_notes_get((SizeNoteKey){key.table, SIZE_NOTE_CREATED}).time_us == 0)
		displaced_epoch = PG_INT64_MAX;
	return (SizeReport){notes->run, displaced_epoch, count.value, count.time_us};
}

bool size_notes_ask(NdNodeId node, SizeNoteKey key, uint32 timeout_ms, SizeReport *report)
{
	NodeCall call = {.command = CALL_SIZE_NOTES,
					 .node = node,
					 .timeout_ms = timeout_ms,
					 .needs_connection = true};
	NdBuf *request = mailbox_begin();
	NdReader reply;

	nd_buf_u64(request, key.table);
	if (mailbox_call(call, false, &reply) != NULL || nd_reader_left(&reply) != REPLY_BYTES)
		return false;
	report->run = (int64) nd_read_u64(&reply);
	report->displaced_epoch = (int64) nd_read_u64(&reply);
	report->pages = nd_read_u64(&reply);
	report->count_id = nd_read_u64(&reply);
	return true;
}

CallStatus size_notes_serve(CallRequest *call, NdBuf *reply)
{
	SizeNoteKey key = {.kind = SIZE_NOTE_COUNT};
	SizeReport report;

	if (nd_reader_left(&call->body) != REQUEST_BYTES)
		return CALL_UNSUPPORTED;
	key.table = nd_read_u64(&call->body);
	report = size_notes_report(key);
	nd_buf_u64(reply, (uint64) report.run);
	nd_buf_u64(reply, (uint64) report.displaced_epoch);
	nd_buf_u64(reply, report.pages);
	nd_buf_u64(reply, report.count_id);
	return CALL_OK;
}
