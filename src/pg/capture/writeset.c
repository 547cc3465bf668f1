/*
 * writeset.c: the write set of the running transaction: its body, its keys, and the stack that undoes aborted subtransactions.
 *
 * Owns a buffer and a key array that outlive transactions (small ones are kept, to save allocations), and a temporary file for a long body.
 *
 * Invariants:
 * 1. Body offset = spilled bytes + offset in the buffer; what is in the file is never changed, only cut.
 * 2. Before anything is appended in a subtransaction, the lengths at its beginning are on the stack. A subtransaction that appends nothing
 *    costs nothing.
 * 3. A record is appended whole, or the (sub)transaction that tried aborts.
 * 4. A table is announced ('R') before its first record, and again after an aborted subtransaction that announced it, or an invalidation, so after a utility
 *    command that changed its columns or name. A number never stands for two names, nor for two groups.
 */
#include "writeset_internal.h"
#include "parts.h"

#include "state/member/cluster_version.h"
#include "compressed.h"
#include "state/applier/index_aside.h"
#include "index_values.h"
#include "lock_chain.h"
#include "range_keys.h"
#include "value_names.h"
#include "state/replica/row_storage.h"
#include "state/member/databases.h"
#include "placement.h"
#include "state/replica/replicas.h"
#include "util/rights.h"
#include "shmem.h"

#include "access/htup_details.h"
#include "access/tableam.h"
#include "catalog/namespace.h"
#include "util/spill_file.h"
#include "miscadmin.h"
#include "parser/parser.h"
#include "storage/lock.h"
#include "storage/fd.h"
#include "utils/builtins.h"
#include "utils/hsearch.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/resowner.h"
#include "utils/wait_event.h"

#define BUFFER_KEEP_BYTES	(64 * 1024)		/* an idle session keeps no more than these */
#define KEYS_KEEP			1024

/* What a subtransaction found when it first appended. */
typedef struct Mark
{
	int			level;			/* nesting level of the subtransaction */
	uint64		body_len;
	uint32		n_keys;
	uint32		n_row_keys;
	uint32		n_value_keys;
	int64		n_relations;
	uint64		n_ops;
	bool		escalated;
	bool		joined;
} Mark;

#define REFERENCE_LOCKS_MAX	1000		/* their keys are in every part and cannot be escalated; further locks are ordinary ones */
#define MODE_REFERENCE_CHANGE (1 << (MaxLockMode + 1))	/* in RelationEntry.modes: all rows of a reference table count as changed */
#define LOCKS_SEEN			256		/* a power of 2 */

/* A row lock that has its key and its record: the checks of many children lock the same parents again and again. */
typedef struct LockSeen
{
	uint64		epoch;
	Oid			relid;
	ItemPointerData tid;
	uint8		mode;
} LockSeen;

static struct
{
	uint64		serial;			/* of the transaction */
	uint64		epoch;			/* of what RelationEntry remembers for it */

	char	   *buf;			/* the body's tail */
	Size		len;
	Size		cap;
	Size		record;			/* offset of the record being written */
	uint64		spilled;		/* bytes in the file */
	File		file;			/* 0: none */
	int64		n_relations;	/* announced */
	NdGroupId  *relation_groups;	/* of each of them; in TopTransactionContext */
	Oid		   *relation_oids;	/* likewise */
	uint64		first_epoch;	/* of this transaction */
	int64		cap_relations;
	uint64		n_ops;			/* records that change something */

	/* The last record, when it is a row lock: a trigger or ON CONFLICT locks a row just before it is changed, and then the change is enough. */
	uint64		lock_begin;
	uint64		lock_end;		/* 0: none */
	SubTransactionId lock_subxact;
	LockSeen	lock;
	LockSeen	locks_seen[LOCKS_SEEN];

	WriteKey   *keys;
	uint32		n_keys;
	uint32		n_row_keys;
	uint32		n_value_keys;	/* until they are joined */
	uint32		cap_keys;
	bool		escalated;		/* row keys have become relation keys */
	bool		joined;			/* value keys have become one of their table */
	bool		has_utility;	/* or had, before a rollback to a savepoint */
	bool		has_emptied;	/* likewise */
	bool		changes_reference;	/* likewise */
	uint64		first_utility_end;	/* in the body, or 0 if it has no utility record */
	uint32		n_reference_locks;	/* including those that were rolled back */
	uint64		reference_locks[REFERENCE_LOCKS_MAX];	/* their hashes */
	uint32		first_reference_lock;	/* the first one since the last rollback */
	bool		command_running;	/* the last utility record's command may not have all its locks yet */
	List	   *path;			/* schemas of the last 'P', in TopMemoryContext; of the epoch path_epoch */
	Oid			path_role;
	uint64		path_epoch;

	Mark	   *marks;			/* in TopTransactionContext */
	int			n_marks;
	int			cap_marks;
}			ws = {.serial = 1, .epoch = 1};

static MemoryContext scratch = NULL;	/* of one row: detoasted values, texts, index expressions */
static ItemPointerData row_tid;			/* of the row whose keys are being taken */

uint64 writeset_serial(void)
{
	return ws.serial;
}

uint64 writeset_epoch(void)
{
	return ws.epoch;
}

Oid			writeset_checked_reference = InvalidOid;
NdNodeId	(*writeset_remote_place) (NdGroupId group);

bool writeset_may_change_reference(void)
{
	return ws.changes_reference;
}

uint32 writeset_reference_lock_count(void)
{
	return ws.n_reference_locks;
}

/* ---- subtransactions ---- */

static void mark_level(void)
{
	int			level = GetCurrentTransactionNestLevel();
	Mark	   *mark;

	if (level <= 1 || (ws.n_marks > 0 && ws.marks[ws.n_marks - 1].level >= level))
		return;
	if (ws.n_marks == ws.cap_marks)
	{
		int			cap = Max(16, ws.cap_marks * 2);

		ws.marks = ws.marks == NULL ? MemoryContextAlloc(TopTransactionContext, cap * sizeof(Mark)) : repalloc(ws.marks, cap * sizeof(Mark));
		ws.cap_marks = cap;
	}
	mark = &ws.marks[ws.n_marks++];
	mark->level = level;
	mark->body_len = writeset_body_len();
	mark->n_keys = ws.n_keys;
	mark->n_row_keys = ws.n_row_keys;
	mark->n_value_keys = ws.n_value_keys;
	mark->n_relations = ws.n_relations;
	mark->n_ops = ws.n_ops;
	mark->escalated = ws.escalated;
	mark->joined = ws.joined;
}

static void cut_back(const Mark *mark)
{
	if (mark->body_len >= ws.spilled)
		ws.len = mark->body_len - ws.spilled;
	else
	{
		/* The bytes behind the cut stay in the file until they are overwritten: an abort must not fail, so it does no I/O. */
		ws.spilled = mark->body_len;
		ws.len = 0;
	}
	if (mark->body_len < ws.first_utility_end)
		ws.first_utility_end = 0;
	ws.n_keys = mark->n_keys;
	ws.n_row_keys = mark->n_row_keys;
	ws.n_value_keys = mark->n_value_keys;
	ws.n_relations = mark->n_relations;
	ws.n_ops = mark->n_ops;
	ws.lock_end = 0;
	ws.escalated = mark->escalated;
	ws.joined = mark->joined;
	ws.first_reference_lock = ws.n_reference_locks;
	ws.epoch++;
}

void writeset_subxact(SubXactEvent event)
{
	int			level = GetCurrentTransactionNestLevel();

	if (ws.n_marks == 0 || ws.marks[ws.n_marks - 1].level < level)
		return;
	if (event == SUBXACT_EVENT_ABORT_SUB)
		cut_back(&ws.marks[--ws.n_marks]);
	else if (event == SUBXACT_EVENT_COMMIT_SUB)
	{
		/* What it wrote is now its parent's: undone with it, unless the parent has an older mark or is the transaction itself. */
		if (level == 2 || (ws.n_marks > 1 && ws.marks[ws.n_marks - 2].level == level - 1))
			ws.n_marks--;
		else
			ws.marks[ws.n_marks - 1].level = level - 1;
	}
}

void writeset_reset(void)
{
	if (ws.file != 0)
		FileClose(ws.file);
	ws.file = 0;
	ws.spilled = 0;
	ws.len = 0;
	ws.n_relations = 0;
	ws.relation_groups = NULL;	/* went with its memory context, or goes with it now */
	ws.relation_oids = NULL;
	ws.cap_relations = 0;
	ws.n_ops = 0;
	ws.lock_end = 0;
	ws.has_utility = false;
	ws.first_utility_end = 0;
	ws.has_emptied = false;
	ws.changes_reference = false;
	ws.n_reference_locks = ws.first_reference_lock = 0;
	ws.command_running = false;
	if (ws.cap > BUFFER_KEEP_BYTES)
	{
		pfree(ws.buf);
		ws.buf = NULL;
		ws.cap = 0;
	}
	ws.n_keys = 0;
	ws.n_row_keys = 0;
	ws.n_value_keys = 0;
	ws.escalated = false;
	ws.joined = false;
	if (ws.cap_keys > KEYS_KEEP)
	{
		pfree(ws.keys);
		ws.keys = NULL;
		ws.cap_keys = 0;
	}
	ws.marks = NULL;			/* went with its memory context, or goes with it now */
	ws.n_marks = 0;
	ws.cap_marks = 0;
	ws.serial++;
	ws.first_epoch = ++ws.epoch;
	if (scratch != NULL)
		MemoryContextReset(scratch);
	relation_sweep();
}

/* ---- body ---- */

bool writeset_has_utility(void)
{
	return ws.has_utility;
}

bool writeset_changes_schema(void)
{
	return ws.first_utility_end != 0;
}

void writeset_keep_whole(void)
{
	ws.has_utility = true;
}

bool writeset_has_emptied(void)
{
	return ws.has_emptied;
}

bool writeset_has_ops(void)
{
	return ws.n_ops > 0;
}

uint64 writeset_body_len(void)
{
	return ws.spilled + ws.len;
}

uint64 writeset_stable_len(void)
{
	uint64		len = writeset_body_len();

	return ws.lock_end == len && len > 0 ? ws.lock_begin : len;	/* see drop_last_lock() */
}

bool writeset_command_is_running(void)
{
	return ws.command_running;
}

void writeset_command_finished(void)
{
	value_names_check();
	ws.command_running = false;
}

static void check_size(uint64 len)
{
	if (len > (uint64) nodedb_max_transaction_size * 1024 * 1024)
		ereport(ERROR, (errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED), errmsg("transaction changes too much data to be replicated"),
						errdetail("The limit is %d MB of changed rows.", nodedb_max_transaction_size),
						errhint("Split the change into several transactions, or increase nodedb.max_transaction_size.")));
}

/* TopMemoryContext: the buffer is kept over transactions. */
static void grow(Size more)
{
	Size		cap = Max(ws.cap, 8192);

	check_size(ws.spilled + ws.len + more);
	while (cap < ws.len + more)
		cap *= 2;
	ws.buf = ws.buf == NULL ? MemoryContextAllocHuge(TopMemoryContext, cap) : repalloc_huge(ws.buf, cap);
	ws.cap = cap;
}

static void put(const void *data, Size len)
{
	if (unlikely(ws.len + len > ws.cap))
		grow(len);
	memcpy(ws.buf + ws.len, data, len);
	ws.len += len;
}

static void put_u8(uint8 v)
{
	put(&v, 1);
}

static void put_varint(uint64 v)
{
	uint8		bytes[10];
	int			n = 0;

	while (v >= 0x80)
	{
		bytes[n++] = (uint8) v | 0x80;
		v >>= 7;
	}
	bytes[n++] = (uint8) v;
	put(bytes, n);
}

static void put_bytes(const char *data, Size len)
{
	put_varint(len);
	put(data, len);
}

static void spill(void)
{
	if (ws.file == 0)
		ws.file = spill_file_open();
	spill_file_write(ws.file, ws.buf, ws.len, ws.spilled);
	ws.spilled += ws.len;
	ws.len = 0;
}

static void record_begin(char op)
{
	uint32		length = 0;

	mark_level();
	ws.record = ws.len;
	put(&length, sizeof(length));
	put_u8(op);
	ws.n_ops += strchr("RPLTEW", op) == NULL;
}

static void record_end(void)
{
	Size		len = ws.len - ws.record - sizeof(uint32);

	check_size(writeset_body_len());
	if (len > MaxAllocSize - 1024)
		ereport(ERROR, (errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED), errmsg("changed row is too large to be replicated"),
						errdetail("The row needs %zu bytes, but the limit is %zu.", len, (Size) MaxAllocSize - 1024)));
	for (int i = 0; i < 4; i++)
		ws.buf[ws.record + i] = (char) (len >> (8 * i));
	if (ws.len > (Size) nodedb_writeset_memory * 1024)
		spill();
}

void writeset_read(uint64 offset, void *dst, Size len)
{
	char	   *out = dst;

	if (offset + len > writeset_body_len())
		elog(ERROR, "read past the end of the write set");
	while (len > 0 && offset < ws.spilled)
	{
		int			piece = Min(Min(len, ws.spilled - offset), 1024 * 1024);
		int			got = FileRead(ws.file, out, piece, offset, WAIT_EVENT_BUFFILE_READ);

		if (got <= 0)
			ereport(ERROR, (errcode_for_file_access(), errmsg("could not read the changes of the transaction from a temporary file: %m")));
		out += got;
		offset += got;
		len -= got;
	}
	memcpy(out, ws.buf + (offset - ws.spilled), len);
}

/* ---- keys ---- */

/* entry: NULL: of no table of this node. */
static WriteKey *append_key(uint64 hash, uint8 mode, const RelationEntry *entry, bool row, bool everywhere)
{
	WriteKey   *key;

	mark_level();
	if (ws.n_keys == ws.cap_keys)
	{
		uint32		cap = Max(64, ws.cap_keys * 2);

		ws.keys = ws.keys == NULL ? MemoryContextAllocHuge(TopMemoryContext, cap * sizeof(WriteKey)) :
			repalloc_huge(ws.keys, cap * sizeof(WriteKey));
		ws.cap_keys = cap;
	}
	key = &ws.keys[ws.n_keys++];
	key->hash = hash;
	key->mode = mode;
	key->row = row;
	key->value = false;
	key->name = false;
	key->everywhere = everywhere;
	key->reference = entry != NULL && entry->is_reference &&
		(mode == KEY_ROW_UPDATE || mode == KEY_REL_ACCESS_EXCLUSIVE || (mode == KEY_REL_EXCLUSIVE && everywhere));
	ws.changes_reference |= key->reference;
	key->relid = entry != NULL ? entry->relid : InvalidOid;
	key->group = entry != NULL ? entry->group : 0;
	if (row)
		key->tid = row_tid;
	ws.n_row_keys += row;
	return key;
}

void writeset_key(uint64 hash, uint8 mode)
{
	append_key(hash, mode, NULL, false, false);
}

void writeset_name_key(uint64 hash)
{
	append_key(hash, KEY_REL_ACCESS_SHARE, NULL, false, false)->name = true;
}

void writeset_default_group_key(uint64 hash, uint8 mode)
{
	append_key(hash, mode, NULL, false, false)->group = PLACEMENT_DEFAULT;
}

/* In this transaction, before whatever was cut off since. Else thousands of rollbacks would leave thousands of numbers, and appliers open the table for each. */
static bool still_announced(const RelationEntry *entry)
{
	return entry->epoch >= ws.first_epoch && entry->relno >= 0 && entry->relno < ws.n_relations && ws.relation_oids[entry->relno] == entry->relid;
}

static void entry_refresh(RelationEntry *entry)
{
	if (entry->epoch != ws.epoch)
	{
		if (!still_announced(entry))
			entry->relno = -1;
		entry->epoch = ws.epoch;
		entry->modes = 0;
	}
}

void writeset_entry_lock(RelationEntry *entry, LOCKMODE mode)
{
	entry_refresh(entry);
	if (entry->modes & (1 << mode))
		return;
	append_key(entry->hash, KEY_REL_ACCESS_SHARE - AccessShareLock + mode, entry, false, false);
	entry->modes |= 1 << mode;
}

static void escalate_entry(RelationEntry *entry)
{
	if (entry->row_serial != ws.serial)
		return;
	writeset_entry_lock(entry, ExclusiveLock);
	/* Only a change concerns the other groups. A large load of children has merely locked the rows. */
	if (entry->change_serial == ws.serial && (entry->modes & MODE_REFERENCE_CHANGE) == 0)
	{
		append_key(entry->hash, KEY_REL_EXCLUSIVE, entry, false, false)->reference = true;
		entry->modes |= MODE_REFERENCE_CHANGE;
		ws.changes_reference = true;
	}
}

/*
 * The window of the certifier is bounded in keys: one huge entry would push all others out. EXCLUSIVE on the table stands for all its rows; it excludes
 * writers and row locks of others, not readers.
 */
void writeset_escalate(void)
{
	if (ws.escalated)
		return;
	writeset_join_values();		/* EXCLUSIVE stands for them, too, but not where no row has a key: insertions without an identity */
	mark_level();
	relation_each_entry(escalate_entry);
	ws.escalated = true;
}

static void any_value(RelationEntry *entry)
{
	entry_refresh(entry);
	if (entry->modes & (1 << NoLock))
		return;
	append_key(keys_any_value(entry), KEY_REL_ROW_EXCLUSIVE, entry, false, false);
	entry->modes |= 1 << NoLock;
}

static void join_entry(RelationEntry *entry)
{
	if (entry->value_serial == ws.serial)
		any_value(entry);
}

/* Values give way before rows do: without their keys nobody loses but SERIALIZABLE readers of the table. */
void writeset_join_values(void)
{
	if (ws.joined)
		return;
	mark_level();
	relation_each_entry(join_entry);
	ws.joined = true;
	ws.n_value_keys = 0;
}

void writeset_values_begin(Oid relid)
{
	any_value(relation_entry(relid));
}

bool writeset_wants_values(RelationEntry *entry)
{
	entry->value_serial = ws.serial;
	if (ws.joined)
		any_value(entry);
	return !ws.joined;
}

void writeset_value_key(RelationEntry *entry, uint64 hash)
{
	if (ws.n_row_keys + ws.n_value_keys >= nodedb_bulk_keys)
		writeset_join_values();
	if (!writeset_wants_values(entry))
		return;
	append_key(hash, KEY_REL_ROW_EXCLUSIVE, entry, false, false)->value = true;
	ws.n_value_keys++;
}

void writeset_row_key(RelationEntry *entry, uint64 hash, uint8 mode)
{
	entry->row_serial = ws.serial;
	if (entry->is_reference && mode == KEY_ROW_UPDATE)
		entry->change_serial = ws.serial;
	if (ws.n_row_keys + ws.n_value_keys >= nodedb_bulk_keys)
		writeset_join_values();
	if (ws.n_row_keys >= nodedb_bulk_keys)
		writeset_escalate();
	if (ws.escalated)
		escalate_entry(entry);
	else
		append_key(hash, mode, entry, true, false);
}

const WriteKey *writeset_taken(uint32 *n)
{
	*n = ws.n_keys;
	return ws.keys;
}

bool writeset_key_counts(const WriteKey *key)
{
	return !(ws.escalated && key->row) && !(ws.joined && key->value);
}

const NdGroupId *writeset_relation_groups(int64 *n)
{
	*n = ws.n_relations;
	return ws.relation_groups;
}

const Oid *writeset_relation_oids(int64 *n)
{
	*n = ws.n_relations;
	return ws.relation_oids;
}

bool writeset_key_source(uint64 hash, KeySource *source)
{
	WriteKey   *strongest = NULL;

	for (uint32 i = 0; i < ws.n_keys; i++)
	{
		WriteKey   *key = &ws.keys[i];

		if (key->hash == hash && writeset_key_counts(key) && (strongest == NULL || key->mode > strongest->mode))
			strongest = key;
	}
	if (strongest == NULL)
		return false;
	*source = (KeySource) {.relid = strongest->relid, .row = strongest->row, .mode = strongest->mode};
	if (strongest->row)
		source->tid = strongest->tid;
	return true;
}

uint64 writeset_relation_hash(const char *schema, const char *name)
{
	uint64		hash = nd_checksum(schema, strlen(schema), databases_current_id());

	/* Schema and name apart: "a.b"."c" and "a"."b.c" are two tables. */
	return nd_checksum(name, strlen(name), nd_checksum(".", 1, hash));
}

void writeset_relation_lock(Oid relid, LOCKMODE mode)
{
	writeset_entry_lock(relation_entry(relid), mode);
}

void writeset_relation_lock_name(const char *schema, const char *name, LOCKMODE mode)
{
	append_key(writeset_relation_hash(schema, name), KEY_REL_ACCESS_SHARE - AccessShareLock + mode, NULL, false, false);
}

/* ---- records ---- */

/* Do all members read rows format 1? test/pg runs without shared memory, and so without other members. */
static bool all_read_rows_format_1(void)
{
	return nodedb_shared == NULL || pg_atomic_read_u32(&nodedb_shared->formats[WIRE_FORMAT_ROWS]) >= 1;
}

void writeset_utility(const char *data, Size len)
{
	record_begin('X');
	ws.has_utility = true;
	ws.command_running = true;
	put(data, len);
	record_end();
	if (ws.first_utility_end == 0)
		ws.first_utility_end = writeset_body_len();
}

void writeset_notification(const char *channel, const char *payload)
{
	record_begin('N');
	put_bytes(channel, strlen(channel));
	put_bytes(payload, strlen(payload));
	record_end();
}

void writeset_message(const char *prefix, const char *content, Size len)
{
	record_begin('G');
	put_bytes(prefix, strlen(prefix));
	put_bytes(content, len);
	record_end();
}

/* The table's number in the body. */
static int64 announce(RelationEntry *entry, RelationInfo *info)
{
	entry_refresh(entry);
	if (entry->relno >= 0)
		return entry->relno;
	record_begin('R');
	put_varint(ws.n_relations);
	put_bytes(info->schema, strlen(info->schema));
	put_bytes(info->name, strlen(info->name));
	put_varint(info->n_columns);
	record_end();
	if (ws.n_relations == ws.cap_relations)
	{
		int64		cap = Max(16, ws.cap_relations * 2);

		ws.relation_groups = ws.relation_groups == NULL ? MemoryContextAlloc(TopTransactionContext, cap * sizeof(NdGroupId)) :
			repalloc_huge(ws.relation_groups, cap * sizeof(NdGroupId));
		ws.relation_oids = ws.relation_oids == NULL ? MemoryContextAlloc(TopTransactionContext, cap * sizeof(Oid)) :
			repalloc_huge(ws.relation_oids, cap * sizeof(Oid));
		ws.cap_relations = cap;
	}
	ws.relation_groups[ws.n_relations] = entry->group;
	ws.relation_oids[ws.n_relations] = entry->relid;
	return entry->relno = ws.n_relations++;
}

/* As whom, and under which search path, PostgreSQL evaluates expressions of its indexes here. */
static void announce_path(RelationInfo *info)
{
	List	   *path;
	char	   *text;
	char	   *role;
	MemoryContext old;

	if (!info->evaluates)
		return;
	path = fetch_search_path(false);
	if (ws.path_epoch == ws.epoch && ws.path_role == GetUserId() && equal(path, ws.path))
		return;
	text = rights_search_path();
	role = GetUserNameFromId(GetUserId(), true);
	if (role == NULL)
		role = "";				/* it was dropped under its session */
	record_begin('P');
	put_varint(strlen(text) + 1 + strlen(role));
	put(text, strlen(text) + 1);
	put(role, strlen(role));
	record_end();
	old = MemoryContextSwitchTo(TopMemoryContext);
	list_free(ws.path);
	ws.path = NIL;
	ws.path = list_copy(path);
	ws.path_role = GetUserId();
	ws.path_epoch = ws.epoch;
	MemoryContextSwitchTo(old);
}

typedef enum TupleKind
{
	TUPLE_WHOLE,
	TUPLE_SAME_IDENTITY,		/* the whole new row of an update that has no old tuple */
	TUPLE_IDENTITY,				/* the columns by which the row is found; the others as null */
	TUPLE_UNIQUE				/* the columns of unique indexes; the others as unchanged */
} TupleKind;

/* stored: NULL if the value must travel expanded. flags: for the form byte (compressed.h). */
static void put_value(Column *column, Datum value, StoredRow *stored, uint8 flags)
{
	const char *data;
	Size		len;
	char		bytes[8];

	put_u8(value_encode_column(column, value, stored, stored != NULL ? VALUE_FOR_ROW : VALUE_FOR_SEARCH, bytes, &data, &len) | flags);
	put_bytes(data, len);
}

/*
 * old_values: what the row had before, for columns that need not travel again; NULL when there is none.
 * stored: of a new row; NULL for a tuple by which other nodes search, and while a member does not read compressed values.
 */
static void put_values(Relation rel, RelationInfo *info, Datum *values, bool *nulls, TupleKind kind, Datum *old_values, bool *old_nulls, StoredRow *stored)
{
	/* Other nodes search by the new row's identity, and keep it as they have stored it. */
	bool		identity_is_searched = kind == TUPLE_SAME_IDENTITY;

	put_varint(info->n_columns);
	for (int i = 0; i < info->n_columns; i++)
	{
		Column	   *column = &info->columns[i];
		int			at = column->attnum - 1;
		uint8		flags = i == 0 && stored != NULL ? compressed_default_method() << VALUE_DEFAULT_METHOD_SHIFT : 0;

		if (kind == TUPLE_UNIQUE && !column->in_unique)
			put_u8(VALUE_UNCHANGED);
		else if (nulls[at] || (kind == TUPLE_IDENTITY && !column->in_identity))
			put_u8(VALUE_NULL | flags);
		else if (old_values != NULL && !old_nulls[at] && !column->in_identity &&
				 value_big_unchanged(TupleDescAttr(RelationGetDescr(rel), at), old_values[at], values[at]))
			put_u8(VALUE_UNCHANGED | flags);
		else
			put_value(column, values[at], column->in_identity && identity_is_searched ? NULL : stored, flags);
	}
}

static void put_tuple(Relation rel, RelationInfo *info, Datum *values, bool *nulls, TupleKind kind)
{
	put_values(rel, info, values, nulls, kind, NULL, NULL, NULL);
}

/* in_heap: heap has just stored the row at the slot's address. */
static void put_new_row(Relation rel, RelationInfo *info, TupleTableSlot *slot, TupleKind kind, bool in_heap, Datum *old_values, bool *old_nulls)
{
	StoredRow	stored = {.rel = rel, .tid = slot->tts_tid};

	if (!in_heap)
		ItemPointerSetInvalid(&stored.tid);
	put_values(rel, info, slot->tts_values, slot->tts_isnull, kind, old_values, old_nulls, all_read_rows_format_1() ? &stored : NULL);
}

/* Call this before row_begin(), because a function of an index may write rows itself. */
static List *compute_index_values(Relation rel, RelationInfo *info, TupleTableSlot *slot, HeapTuple old)
{
	return info->evaluates && cluster_runs_0_7() ? index_values_compute(rel, info, slot, old) : NIL;
}

static void put_index_values(const IndexValues *index)
{
	for (int i = 0; i < 8; i++)
		put_u8((uint8) (index->fingerprint >> (8 * i)));
	put_u8(index->has_entry);
	put_varint(index->count);
	for (int i = 0; i < index->count; i++)
	{
		const char *data;
		Size		len;
		char		bytes[8];

		if (index->nulls[i])
		{
			put_u8(VALUE_NULL);
			continue;
		}
		put_u8(index_values_encode(&index->types[i], index->values[i], bytes, &data, &len));
		put_bytes(data, len);
	}
}

static void record_index_values(const RelationInfo *info, int64 relno, const List *indexes, uint8 flags)
{
	ListCell   *cell;

	if (indexes == NIL && (flags == 0 || !info->evaluates || !cluster_runs_0_7()))
		return;
	record_begin('E');
	put_varint(relno);
	put_u8(flags | (standard_conforming_strings ? 0 : INDEX_ROW_ESCAPES));
	foreach(cell, indexes)
		put_index_values(lfirst(cell));
	record_end();
}

/* The session may keep the ctids of identical rows, so the branch's node must change this very row. */
static void record_remote_place(Relation rel, const RelationInfo *info, int64 relno, HeapTuple old)
{
	if (info->has_identity || !replicas_table_is_remote(rel) || !cluster_runs_0_7())
		return;
	record_begin('W');
	put_varint(relno);
	put_varint(writeset_remote_place(replicas_table_group(rel)));
	put_varint(ItemPointerGetBlockNumber(&old->t_self));
	put_varint(ItemPointerGetOffsetNumber(&old->t_self));
	record_end();
}

/* A row is worked on in a context of its own, reset behind it. */
static MemoryContext row_begin(void)
{
	if (scratch == NULL)
		scratch = AllocSetContextCreate(TopMemoryContext, "nodedb captured row", ALLOCSET_DEFAULT_SIZES);
	return MemoryContextSwitchTo(scratch);
}

static void row_end(MemoryContext caller)
{
	MemoryContextSwitchTo(caller);
	MemoryContextReset(scratch);
}

static void deform(Relation rel, HeapTuple tuple, Datum **values, bool **nulls)
{
	int			natts = RelationGetDescr(rel)->natts;

	*values = palloc(natts * sizeof(Datum));
	*nulls = palloc(natts * sizeof(bool));
	heap_deform_tuple(tuple, RelationGetDescr(rel), *values, *nulls);
}

static bool identity_differs(Relation rel, RelationInfo *info, Datum *old_values, bool *old_nulls, Datum *values, bool *nulls)
{
	for (int i = 0; i < info->n_columns; i++)
	{
		int			at = info->columns[i].attnum - 1;

		if (info->columns[i].in_identity &&
			(old_nulls[at] != nulls[at] ||
			 (!nulls[at] && !value_same_image(TupleDescAttr(RelationGetDescr(rel), at), old_values[at], values[at]))))
			return true;
	}
	return false;
}

static bool lock_is(const LockSeen *seen, Relation rel, ItemPointer tid)
{
	return seen->epoch == ws.epoch && seen->relid == RelationGetRelid(rel) && ItemPointerEquals((ItemPointer) &seen->tid, tid);
}

/* A change of the row in the same or a stronger mode follows on the record of its lock. */
static void drop_last_lock(Relation rel, ItemPointer tid, uint8 mode)
{
	if (ws.lock_end == writeset_body_len() && ws.lock_end > 0 && ws.lock_begin >= ws.spilled && ws.lock_subxact == GetCurrentSubTransactionId() &&
		ws.lock.mode <= mode && lock_is(&ws.lock, rel, tid))
		ws.len = ws.lock_begin - ws.spilled;
}

static void record_insert(Relation rel, TupleTableSlot *slot, bool keys)
{
	RelationEntry *entry = relation_entry_full(rel);
	RelationInfo *info = entry->info;
	MemoryContext caller;
	int64		relno;
	int			level;
	List	   *index_values;

	slot_getallattrs(slot);
	index_values = compute_index_values(rel, info, slot, NULL);
	caller = row_begin();
	row_tid = slot->tts_tid;
	if (keys)
	{
		range_keys_note(rel, entry, info, &(RangeChange) {.row = slot, .index_values = index_values});
		keys_insert(rel, entry, info, slot->tts_values, slot->tts_isnull);
	}
	relno = announce(entry, info);
	announce_path(info);
	record_index_values(info, relno, index_values, 0);
	level = value_settings_begin(info->settings);
	record_begin('I');
	put_varint(relno);
	put_new_row(rel, info, slot, TUPLE_WHOLE, keys, NULL, NULL);
	record_end();
	value_settings_end(level);
	row_end(caller);
}

void writeset_insert(Relation rel, TupleTableSlot *slot)
{
	index_aside_check_write(rel);
	record_insert(rel, slot, true);
}

void writeset_rewritten(Relation rel, TupleTableSlot *slot)
{
	record_insert(rel, slot, false);
}

void writeset_emptied(Relation rel)
{
	announce_path(relation_entry_full(rel)->info);
}

void writeset_empty(Relation rel, Oid relid, uint8 flags)
{
	RelationEntry *entry = relation_entry_full(rel);
	RelationEntry *locked = relation_entry(relid);
	char	   *schema = get_namespace_name(get_rel_namespace(relid));
	char	   *name = get_rel_name(relid);
	int64		relno = announce(entry, entry->info);

	/* A transaction that has only read the relation can have its key in any group (parts.h). */
	if (flags & EMPTY_CONCURRENTLY)
		writeset_entry_lock(locked, ExclusiveLock);
	else
		append_key(locked->hash, KEY_REL_ACCESS_EXCLUSIVE, locked, false, true);
	ws.has_emptied = true;
	record_begin('Z');
	put_varint(relno);
	put_u8(flags | (locked != entry ? EMPTY_PARENT : 0));
	if (locked != entry)
	{
		put_bytes(schema, strlen(schema));
		put_bytes(name, strlen(name));
	}
	record_end();
}

void writeset_update(Relation rel, HeapTuple old, TupleTableSlot *slot, LockTupleMode mode, bool is_hot)
{
	RelationEntry *entry = relation_entry_full(rel);
	RelationInfo *info = entry->info;
	MemoryContext caller;
	Datum	   *old_values;
	bool	   *old_nulls;
	bool		identity_changed;
	int64		relno;
	int			level;
	List	   *index_values;

	index_aside_check_write(rel);
	slot_getallattrs(slot);
	index_values = compute_index_values(rel, info, slot, old);
	caller = row_begin();
	deform(rel, old, &old_values, &old_nulls);
	row_tid = old->t_self;
	drop_last_lock(rel, &old->t_self, (uint8) mode);
	identity_changed = identity_differs(rel, info, old_values, old_nulls, slot->tts_values, slot->tts_isnull);
	range_keys_note(rel, entry, info, &(RangeChange) {old_values, old_nulls, slot, index_values});
	keys_update(rel, entry, info, old_values, old_nulls, slot->tts_values, slot->tts_isnull, identity_changed, (uint8) mode);
	relno = announce(entry, info);
	announce_path(info);
	record_remote_place(rel, info, relno, old);
	record_index_values(info, relno, index_values, is_hot ? 0 : INDEX_ROW_NOT_HOT);
	level = value_settings_begin(info->settings);
	record_begin('U');
	put_varint(relno);
	put_u8(!info->has_identity ? 2 : identity_changed ? 1 : 0);
	if (!info->has_identity)
		put_tuple(rel, info, old_values, old_nulls, TUPLE_WHOLE);
	else if (identity_changed)
		put_tuple(rel, info, old_values, old_nulls, TUPLE_IDENTITY);
	put_new_row(rel, info, slot, info->has_identity && !identity_changed ? TUPLE_SAME_IDENTITY : TUPLE_WHOLE, true, old_values, old_nulls);
	record_end();
	value_settings_end(level);
	row_end(caller);
}

static void record_delete(Relation rel, HeapTuple old, char op)
{
	RelationEntry *entry = relation_entry_full(rel);
	RelationInfo *info = entry->info;
	MemoryContext caller = row_begin();
	Datum	   *values;
	bool	   *nulls;
	int64		relno;
	int			level;

	deform(rel, old, &values, &nulls);
	row_tid = old->t_self;
	drop_last_lock(rel, &old->t_self, LockTupleExclusive);
	range_keys_note(rel, entry, info, &(RangeChange) {values, nulls});
	keys_delete(rel, entry, info, values, nulls);
	relno = announce(entry, info);
	announce_path(info);		/* the applier opens the indexes for any change */
	record_remote_place(rel, info, relno, old);
	level = value_settings_begin(info->settings);
	record_begin(op);
	put_varint(relno);
	put_u8(info->has_identity ? 1 : 2);
	put_tuple(rel, info, values, nulls, info->has_identity ? TUPLE_IDENTITY : TUPLE_WHOLE);
	record_end();
	value_settings_end(level);
	row_end(caller);
}

void writeset_delete(Relation rel, HeapTuple old)
{
	record_delete(rel, old, 'D');
}

void writeset_move(Relation rel, HeapTuple old)
{
	record_delete(rel, old, all_read_rows_format_1() ? 'M' : 'D');
}

static LockSeen *lock_place(Relation rel, ItemPointer tid)
{
	uint32		at = RelationGetRelid(rel) * 31 + ItemPointerGetBlockNumber(tid) * 7 + ItemPointerGetOffsetNumber(tid);

	return &ws.locks_seen[at & (LOCKS_SEEN - 1)];
}

static bool has_reference_lock(uint64 hash)
{
	for (uint32 i = ws.first_reference_lock; i < ws.n_reference_locks; i++)
		if (ws.reference_locks[i] == hash)
			return true;
	return false;
}

/* Takes the keys of a foreign key check in a reference table. Returns false if the lock needs a record. */
static bool note_reference_lock(Relation rel, TupleTableSlot *slot)
{
	RelationEntry *entry = relation_entry_full(rel);
	RelationInfo *info = entry->info;
	MemoryContext caller;
	uint64		hash;
	bool		has_key;

	if (info->identity == NULL || ws.n_reference_locks >= REFERENCE_LOCKS_MAX)
		return false;
	slot_getallattrs(slot);
	caller = row_begin();
	has_key = keys_version(rel, entry, info, slot->tts_values, slot->tts_isnull, &hash);
	row_end(caller);
	if (!has_key)
		return false;
	if (!has_reference_lock(hash))
	{
		append_key(entry->hash, KEY_REL_ROW_SHARE, entry, false, false)->reference = true;
		append_key(hash, KEY_ROW_SHARE_KEY, entry, false, false)->reference = true;
		ws.reference_locks[ws.n_reference_locks++] = hash;
	}
	*lock_place(rel, &slot->tts_tid) = (LockSeen) {.epoch = ws.epoch, .relid = RelationGetRelid(rel), .tid = slot->tts_tid, .mode = LockTupleKeyShare};
	return true;
}

static void record_lock(Relation rel, TupleTableSlot *slot, LockTupleMode mode)
{
	LockSeen   *seen = lock_place(rel, &slot->tts_tid);
	RelationEntry *entry = relation_entry_full(rel);
	RelationInfo *info = entry->info;
	/* Under any mode but KEY SHARE the image stays as it is until this transaction ends. */
	TupleKind	kind = info->has_identity ? TUPLE_IDENTITY : mode == LockTupleKeyShare ? TUPLE_UNIQUE : TUPLE_WHOLE;
	MemoryContext caller;
	int64		relno;
	int			level;

	slot_getallattrs(slot);
	caller = row_begin();
	row_tid = slot->tts_tid;
	keys_lock(rel, entry, info, slot->tts_values, slot->tts_isnull, (uint8) mode);
	relno = announce(entry, info);
	ws.lock_begin = writeset_body_len();
	level = value_settings_begin(info->settings);
	record_begin('L');
	put_varint(relno);
	put_u8((uint8) mode);
	put_u8(kind == TUPLE_IDENTITY ? 1 : kind == TUPLE_WHOLE ? 2 : 3);
	put_tuple(rel, info, slot->tts_values, slot->tts_isnull, kind);
	record_end();
	value_settings_end(level);
	row_end(caller);
	*seen = (LockSeen) {.epoch = ws.epoch, .relid = RelationGetRelid(rel), .tid = slot->tts_tid, .mode = (uint8) mode};
	ws.lock = *seen;
	ws.lock_end = writeset_body_len();
	ws.lock_subxact = GetCurrentSubTransactionId();
}

LockTupleMode writeset_row_lock_mode(Relation rel, TupleTableSlot *slot, LockTupleMode mode)
{
	RelationInfo *info;

	if (mode != LockTupleKeyShare)
		return mode;
	info = relation_entry_full(rel)->info;
	if (info->has_identity)
		return mode;
	slot_getallattrs(slot);
	return all_read_rows_format_1() && keys_has_unique_value(info, slot->tts_isnull) ? mode : LockTupleShare;
}

/*
 * Heap grants KEY SHARE on a version that another transaction has replaced or is replacing, and
 * other nodes would not find that image. So lock and record the newest version. The caller's lock
 * guarantees that there is one, and the caller's statement still sees the version that it locked.
 */
static void lock_newest_version(Relation rel, ItemPointerData tid, LockTupleMode mode)
{
	TupleTableSlot *newest = table_slot_create(rel, NULL);
	TM_FailureData failure;
	TM_Result	result = row_storage_of(rel)->tuple_lock(rel, &tid, InvalidSnapshot, newest, GetCurrentCommandId(false), mode, LockWaitBlock,
															   TUPLE_LOCK_FLAG_FIND_LAST_VERSION, &failure);

	/* If this transaction has changed the newest version, the record of that change locks it. */
	if (result == TM_Ok)
		record_lock(rel, newest, mode);
	else if (result != TM_SelfModified)
		elog(ERROR, "unexpected state %d of a locked row of \"%s\"", result, RelationGetRelationName(rel));
	ExecDropSingleTupleTableSlot(newest);
}

void writeset_row_lock(Relation rel, TupleTableSlot *slot, LockTupleMode mode)
{
	LockSeen   *seen = lock_place(rel, &slot->tts_tid);
	LockTupleMode needed;

	if (lock_is(seen, rel, &slot->tts_tid) && seen->mode >= (uint8) mode)
		return;
	if (mode == LockTupleKeyShare && !row_storage_is_remote(rel) && !lock_chain_complete(rel, slot))
		ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE), errmsg("could not serialize access due to concurrent update"),
						errhint("Retry the transaction.")));
	if (mode == LockTupleKeyShare && RelationGetRelid(rel) == writeset_checked_reference && note_reference_lock(rel, slot))
		return;
	needed = writeset_row_lock_mode(rel, slot, mode);
	if (needed == mode)
		record_lock(rel, slot, mode);
	else
		lock_newest_version(rel, slot->tts_tid, needed);
}

void writeset_table_lock(Relation rel, LOCKMODE mode)
{
	RelationEntry *entry = relation_entry_full(rel);
	int64		relno;

	entry_refresh(entry);
	append_key(entry->hash, KEY_REL_ACCESS_SHARE - AccessShareLock + mode, entry, false, true);
	parts_add_placement_key(KEY_REL_ACCESS_SHARE);
	relno = announce(entry, entry->info);
	record_begin('T');
	put_varint(relno);
	put_u8((uint8) mode);
	record_end();
}
