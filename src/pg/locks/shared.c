/*
 * shared.c: lays out the shared memory of shared.h, and encodes the notes of table locks.
 *
 *   note   u64 schema index, u32 group, u32 patience, then schema and name: u8 length, bytes
 */
#include "shared.h"

#include "state/replica/replicas.h"
#include "shmem.h"

#include "miscadmin.h"
#include "storage/shmem.h"

StaticAssertDecl(20 + 2 * NAMEDATALEN <= LOCKS_NOTE_BYTES_MAX, "a note has room for two names");

LockShared *lock_shared = NULL;
LockSlot *lock_slots = NULL;

static Size header_size(void)
{
	return MAXALIGN(offsetof(LockShared, pending) +
					(MaxBackends + 31) / 32 * sizeof(pg_atomic_uint32));
}

Size lock_shared_size(void)
{
	return add_size(header_size(), mul_size(MaxBackends, sizeof(LockSlot)));
}

/* The memory is zeroed, which is also what pg_atomic_init_u32() does on supported platforms. */
void lock_shared_init(void *at, bool found)
{
	lock_shared = at;
	lock_slots = (LockSlot *) ((char *) at + header_size());
	if (found)
		return;
	SpinLockInit(&lock_shared->visit_lock);
	pg_atomic_init_u64(&lock_shared->requests, 0);
	for (int i = 0; i < LOCK_GRANTS; i++)
		pg_atomic_init_u64(&lock_shared->grants[i].index, 0);
	for (int i = 0; i < LOCK_REMOVALS; i++)
		pg_atomic_init_u64(&lock_shared->removals[i], 0);
	for (int i = 0; i < MaxBackends; i++)
		SpinLockInit(&lock_slots[i].lock);
}

bool lock_shared_enabled(void)
{
	return nodedb_shared != NULL &&
		   pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_RUNNING &&
		   pg_atomic_read_u32(&nodedb_shared->formats[WIRE_FORMAT_LOCKS]) >= LOCKS_FORMAT;
}

LockGrant *lock_shared_grants(uint64 table, uint8 mode)
{
	return &lock_shared->grants[(table + mode) % (LOCK_GRANTS / LOCK_GRANT_WAYS) * LOCK_GRANT_WAYS];
}

pg_atomic_uint64 *lock_shared_removal(uint64 hash)
{
	return &lock_shared->removals[hash % LOCK_REMOVALS];
}

bool lock_shared_table_is_current(NdGroupId group, uint64 index)
{
	return nodedb_watermark(group) >= index || replicas_local_state(group) == REPLICA_ABSENT;
}

bool lock_shared_visit(uint32 i, SharedVisit *visit)
{
	SpinLockAcquire(&lock_shared->visit_lock);
	visit->state = lock_shared->visits[i].state;
	if (visit->state != VISIT_FREE)
		*visit = lock_shared->visits[i];
	SpinLockRelease(&lock_shared->visit_lock);
	return visit->state != VISIT_FREE;
}

static void put_name(NdBuf *out, const char *name)
{
	size_t len = strnlen(name, NAMEDATALEN - 1);

	nd_buf_u8(out, (uint8) len);
	nd_buf_bytes(out, name, len);
}

void lock_shared_encode_note(const TableLockNote *note, NdBuf *out)
{
	if (note->name[0] == '\0')
		return;
	nd_buf_u64(out, note->schema_index);
	nd_buf_u32(out, note->group);
	nd_buf_u32(out, note->patience_ms);
	put_name(out, note->schema);
	put_name(out, note->name);
	if (OidIsValid(note->database) || note->upgrades)
		nd_buf_u32(out, note->database);
	if (note->upgrades)
		nd_buf_u8(out, 1);
}

static void read_name(NdReader *in, char *name)
{
	uint8 len = nd_read_u8(in);
	const uint8 *bytes = nd_read_bytes(in, len);

	in->failed |= len >= NAMEDATALEN;
	if (!in->failed)
		memcpy(name, bytes, len);
}

bool lock_shared_decode_note(const uint8 *data, size_t len, TableLockNote *note)
{
	NdReader in;

	memset(note, 0, sizeof(*note));
	nd_reader_init(&in, data, len);
	note->schema_index = nd_read_u64(&in);
	note->group = nd_read_u32(&in);
	note->patience_ms = nd_read_u32(&in);
	read_name(&in, note->schema);
	read_name(&in, note->name);
	if (nd_reader_left(&in) > 0)
		note->database = nd_read_u32(&in);
	if (nd_reader_left(&in) > 0)
		note->upgrades = nd_read_u8(&in) != 0;
	return !in.failed && note->group < nodedb_shared->max_groups;
}
