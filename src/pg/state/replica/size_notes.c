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
#define REQUEST_BYTES 12

typedef struct NoteEntry
{
	SizeNoteKey key;
	SizeNote note;
} NoteEntry;

typedef struct NoteSet
{
	slock_t lock;		 /* a leaf; any process may write the other fields under it */
	uint64 forgotten_us; /* invariant 2 */
	NoteEntry entries[SET_ENTRIES];
} NoteSet;

StaticAssertDecl(sizeof(SizeNoteKey) == 24, "a key is hashed and compared, so it has no padding");

static NoteSet *sets = NULL;

Size size_notes_shmem_size(void)
{
	return SET_COUNT * sizeof(NoteSet);
}

void size_notes_shmem_init(void *at, bool found)
{
	sets = at;
	if (found)
		return;
	memset(sets, 0, size_notes_shmem_size());
	for (int i = 0; i < SET_COUNT; i++)
		SpinLockInit(&sets[i].lock);
	size_notes_forget();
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

uint32 size_notes_role_key(Oid role)
{
	const char *name = GetUserNameFromId(role, true);

	return name != NULL ? (uint32) hash_name(name, 0) : 0;
}

/* ---- notes ---- */

static NoteSet *set_of(const SizeNoteKey *key)
{
	return &sets[hash_bytes((const unsigned char *) key, sizeof(*key)) % SET_COUNT];
}

/* Invariant 1. */
static NoteEntry *choose_entry(NoteSet *set, const SizeNoteKey *key, uint64 now_us)
{
	NoteEntry *oldest = set->entries;
	NoteEntry *oldest_of_role = NULL;

	for (NoteEntry *entry = set->entries; entry < set->entries + SET_ENTRIES; entry++)
	{
		if (memcmp(&entry->key, key, sizeof(*key)) == 0)
			return entry;
		if (entry->note.time_us < oldest->note.time_us)
			oldest = entry;
		if (entry->key.role == key->role &&
			(oldest_of_role == NULL || entry->note.time_us < oldest_of_role->note.time_us))
			oldest_of_role = entry;
	}
	if (oldest->note.time_us == 0 || oldest->note.time_us + SIZE_NOTES_RECENT_US < now_us)
		return oldest;
	return oldest_of_role != NULL ? oldest_of_role : oldest;
}

void size_notes_put(SizeNoteKey key, uint64 value)
{
	NoteSet *set = set_of(&key);
	uint64 now_us = monotonic_us();
	NoteEntry *entry;

	SpinLockAcquire(&set->lock);
	entry = choose_entry(set, &key, now_us);
	if (memcmp(&entry->key, &key, sizeof(key)) != 0 &&
		(entry->key.kind == SIZE_NOTE_MEASURED || entry->key.kind == SIZE_NOTE_RELPAGES_READ))
		set->forgotten_us = Max(set->forgotten_us, entry->note.time_us);
	*entry = (NoteEntry){key, {value, now_us}};
	SpinLockRelease(&set->lock);
}

SizeNote size_notes_get(SizeNoteKey key)
{
	NoteSet *set = set_of(&key);
	SizeNote note = {0};

	SpinLockAcquire(&set->lock);
	for (int i = 0; i < SET_ENTRIES; i++)
		if (memcmp(&set->entries[i].key, &key, sizeof(key)) == 0)
			note = set->entries[i].note;
	SpinLockRelease(&set->lock);
	return note;
}

void size_notes_put_relpages(Oid relid, bool is_by_client)
{
	FormData_pg_class form;
	uint64 table;

	if (!nodedb_pg_class(relid, &form) ||
		(!nodedb_relid_is_distributed(relid) && form.relkind != RELKIND_MATVIEW))
		return;
	table = size_notes_table_key(relid);
	size_notes_put((SizeNoteKey){table, 0, SIZE_NOTE_RELPAGES}, (BlockNumber) form.relpages);
	if (is_by_client)
		size_notes_put((SizeNoteKey){table, 0, SIZE_NOTE_MAINTAINED}, 0);
}

/* A replayed command has its origin's start time. */
void size_notes_put_creation(Oid type)
{
	int64 delay_us = GetCurrentTimestamp() - GetCurrentStatementStartTimestamp();

	if (type_key(type) != 0)
		size_notes_put((SizeNoteKey){type_key(type), 0, SIZE_NOTE_CREATED}, Max(delay_us, 0));
}

uint64 size_notes_absent_since_us(NdNodeId node)
{
	SizeNote note = size_notes_get((SizeNoteKey){0, 0, SIZE_NOTE_ABSENT, node});

	return note.value != 0 ? note.time_us : 0;
}

void size_notes_put_absence(NdNodeId node, bool is_absent)
{
	if (is_absent != (size_notes_absent_since_us(node) != 0))
		size_notes_put((SizeNoteKey){0, 0, SIZE_NOTE_ABSENT, node}, is_absent);
}

void size_notes_forget(void)
{
	uint64 now_us = monotonic_us();

	for (NoteSet *set = sets; set < sets + SET_COUNT; set++)
	{
		SpinLockAcquire(&set->lock);
		set->forgotten_us = Max(set->forgotten_us, now_us);
		SpinLockRelease(&set->lock);
	}
}

/* ---- counts ---- */

static uint64 forgotten_until_us(SizeNoteKey key)
{
	NoteSet *set = set_of(&key);
	uint64 time_us;

	SpinLockAcquire(&set->lock);
	time_us = set->forgotten_us;
	SpinLockRelease(&set->lock);
	return time_us;
}

/* The role has got the noted value only if it has read relpages after that was set. */
static SizeNote find_relpages_read(uint64 table, SizeNote read)
{
	SizeNote set = size_notes_get((SizeNoteKey){table, 0, SIZE_NOTE_RELPAGES});

	read.value = set.time_us != 0 && read.time_us >= set.time_us ? set.value : SIZE_UNKNOWN;
	return read;
}

SizeNote size_notes_count(uint64 table, uint32 role, CountKind kind)
{
	SizeNoteKey size = {table, role, SIZE_NOTE_MEASURED};
	SizeNoteKey read = {0, role, SIZE_NOTE_RELPAGES_READ};

	if (kind == COUNT_SIZE)
		return size_notes_get(size);
	if (kind == COUNT_RELPAGES)
		return find_relpages_read(table, size_notes_get(read));
	if (kind == COUNT_FORGOTTEN)
		return (SizeNote){SIZE_UNKNOWN, Max(forgotten_until_us(size), forgotten_until_us(read))};
	return size_notes_get((SizeNoteKey){table, 0, SIZE_NOTE_MAINTAINED});
}

CallStatus size_notes_serve(CallRequest *call, NdBuf *reply)
{
	uint64 table;
	uint32 role;

	if (nd_reader_left(&call->body) != REQUEST_BYTES)
		return CALL_UNSUPPORTED;
	table = nd_read_u64(&call->body);
	role = nd_read_u32(&call->body);
	for (CountKind kind = 0; kind < COUNT_KINDS; kind++)
	{
		SizeNote count = size_notes_count(table, role, kind);

		nd_buf_u64(reply, count.value);
		nd_buf_u64(reply, count.time_us);
		nd_buf_u64(reply, monotonic_us() - count.time_us);
	}
	return CALL_OK;
}
