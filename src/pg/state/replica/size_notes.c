/*
 * size_notes.c: keeps the notes in a set-associative table, and serves them (size_notes.h).
 */
#include "size_notes.h"

#include "state/member/databases.h"
#include "util/monotonic.h"
#include "util/relation_name.h"
#include "util/type_oid_range.h"

#include "common/hashfn.h"
#include "miscadmin.h"
#include "storage/spin.h"

#define SET_COUNT 512
#define SET_ENTRIES 16
#define EXPIRY_US ((uint64) USECS_PER_DAY)
#define REQUEST_BYTES 13

typedef struct NoteEntry
{
	SizeNoteKey key;
	SizeNote note;
} NoteEntry;

typedef struct NoteSet
{
	slock_t lock; /* a leaf; any process may write the entries under it */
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
}

/* ---- keys ---- */

static uint64 hash_name(const char *name, uint64 seed)
{
	return hash_bytes_extended((const unsigned char *) name, (int) strlen(name), seed);
}

/* Only a row type that the cluster has numbered has the same OID on all nodes. */
uint64 size_notes_table_key(Oid relid)
{
	FormData_pg_class form;
	const char *name;

	if (!nodedb_pg_class(relid, &form))
		return 0;
	if (form.reltype >= TYPE_OIDS_FIRST && form.reltype <= TYPE_OIDS_LAST)
		return (uint64) databases_current_id() << 32 | form.reltype;
	name = relation_qualified_name(relid);
	return name != NULL ? hash_name(name, databases_current_id()) : 0;
}

uint32 size_notes_role_key(void)
{
	const char *name = GetUserNameFromId(GetSessionUserId(), true);

	return name != NULL ? (uint32) hash_name(name, 0) : 0;
}

/* ---- notes ---- */

static NoteSet *set_of(const SizeNoteKey *key)
{
	return &sets[hash_bytes((const unsigned char *) key, sizeof(*key)) % SET_COUNT];
}

static bool is_current(SizeNote note, uint64 now_us)
{
	return note.time_us != 0 && note.time_us + EXPIRY_US > now_us;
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
	return oldest_of_role != NULL && is_current(oldest->note, now_us) ? oldest_of_role : oldest;
}

void size_notes_put(SizeNoteKey key, uint64 value)
{
	NoteSet *set = set_of(&key);
	uint64 now_us = monotonic_us();

	SpinLockAcquire(&set->lock);
	*choose_entry(set, &key, now_us) = (NoteEntry){key, {value, now_us}};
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
	return is_current(note, monotonic_us()) ? note : (SizeNote){0};
}

void size_notes_put_relpages(Oid relid)
{
	FormData_pg_class form;

	if (nodedb_pg_class(relid, &form) &&
		(nodedb_relid_is_distributed(relid) || form.relkind == RELKIND_MATVIEW))
		size_notes_put((SizeNoteKey){size_notes_table_key(relid), 0, SIZE_NOTE_RELPAGES},
					   (BlockNumber) form.relpages);
}

/* ---- other nodes' requests ---- */

static void put_count(NdBuf *reply, SizeNote count, uint64 reset_us)
{
	if (count.time_us <= reset_us)
		count = (SizeNote){0};
	nd_buf_u64(reply, count.value);
	nd_buf_u64(reply, count.time_us);
	nd_buf_u64(reply, count.time_us != 0 ? monotonic_us() - count.time_us : 0);
}

/* The role has got the noted value only if it has read relpages after that was set. */
static SizeNote find_relpages_read(uint64 table, uint32 role)
{
	SizeNote set = size_notes_get((SizeNoteKey){table, 0, SIZE_NOTE_RELPAGES});
	SizeNote read = size_notes_get((SizeNoteKey){0, role, SIZE_NOTE_RELPAGES_READ});

	return set.time_us != 0 && read.time_us >= set.time_us ? (SizeNote){set.value, read.time_us}
														   : (SizeNote){0};
}

CallStatus size_notes_serve(CallRequest *call, NdBuf *reply)
{
	SizeNoteKey reset = {.kind = SIZE_NOTE_RESET};
	uint8 request;
	uint32 role;
	uint64 reset_us;

	if (nd_reader_left(&call->body) != REQUEST_BYTES)
		return CALL_UNSUPPORTED;
	request = nd_read_u8(&call->body);
	reset.table = nd_read_u64(&call->body);
	role = nd_read_u32(&call->body);
	if (request == SIZE_NOTES_RESET)
	{
		size_notes_put(reset, 0);
		return CALL_OK;
	}
	if (request != SIZE_NOTES_GET)
		return CALL_UNSUPPORTED;
	reset_us = size_notes_get(reset).time_us;
	put_count(reply, size_notes_get((SizeNoteKey){reset.table, role, SIZE_NOTE_MEASURED}),
			  reset_us);
	put_count(reply, find_relpages_read(reset.table, role), reset_us);
	return CALL_OK;
}
