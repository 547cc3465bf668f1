/*
 * damage.c: the list of tables that are out of service, in shared memory and on disk (damage.h).
 *
 * The file holds decimal numbers: its format, the timeline, and the keys of the tables. In format
 * 1 all tables are in the home database, where a key is an OID. A node copy
 * or a recovery from a backup starts a new timeline, and so invalidates the file. A heavyweight
 * lock serializes the processes that add or remove a table and write the file.
 *
 * The mark of discarded tables is an empty relation file. Its creation is in the WAL before the
 * truncations, so that every server that replays those has the mark too.
 */
#include "damage.h"

#include "databases.h"
#include "util/database_state.h"
#include "util/process_mode.h"
#include "util/relation_name.h"
#include "shmem.h"
#include "state/worker/workers.h"

#include <unistd.h>

#include "access/xlog.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_tablespace.h"
#include "catalog/storage_xlog.h"
#include "miscadmin.h"
#include "nodes/pg_list.h"
#include "storage/fd.h"
#include "storage/lmgr.h"
#include "storage/sinval.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"

#define LIST_FILE "nodedb_damaged_tables"
#define LIST_FILE_NEW LIST_FILE ".tmp"
#define LIST_FORMAT_HOME 1
#define LIST_FORMAT_DATABASES 2
#define NOT_LOADED PG_UINT32_MAX
#define MARK_NUMBER 16383 /* above initdb's shared catalogs, and below all later file numbers */
#define MARK_FILE "global/" CppAsString2(MARK_NUMBER)

DamageShared *damage_shared = NULL;

static void init_repair_state(void *arg)
{
	RepairState *state = arg;

	pg_atomic_init_u32(&state->repair_failed, 0);
	pg_atomic_init_u32(&state->differing_tables, 0);
	pg_atomic_init_u32(&state->tied_tables, 0);
}

static DatabaseStates repair_states = {sizeof(RepairState), init_repair_state};

Size damage_shmem_size(void)
{
	return MAXALIGN(sizeof(DamageShared)) + database_states_size(&repair_states);
}

void damage_shmem_init(void *at, bool found)
{
	damage_shared = at;
	database_states_init(&repair_states, (char *) at + MAXALIGN(sizeof(DamageShared)), found);
	if (found)
		return;
	memset(damage_shared, 0, sizeof(*damage_shared));
	SpinLockInit(&damage_shared->lock);
	pg_atomic_init_u32(&damage_shared->table_count, NOT_LOADED);
	pg_atomic_init_u32(&damage_shared->slots_used, 0);
	pg_atomic_init_u64(&damage_shared->repaired_rows, 0);
}

RepairState *damage_repair_state(void)
{
	return database_state(&repair_states);
}

bool damage_repair_has_failed(void)
{
	return database_states_sum(&repair_states, offsetof(RepairState, repair_failed)) > 0;
}

uint32 damage_differing_table_count(void)
{
	return database_states_sum(&repair_states, offsetof(RepairState, differing_tables));
}

uint32 damage_tied_table_count(void)
{
	return database_states_sum(&repair_states, offsetof(RepairState, tied_tables));
}

static uint64 make_key(Oid database_id, Oid relid)
{
	return (uint64) database_id << 32 | relid;
}

static uint64 table_key(Oid relid)
{
	return make_key(databases_current_id(), relid);
}

static Oid key_database(uint64 key)
{
	return (Oid) (key >> 32);
}

static int slots_used(void)
{
	return damage_table_count() > 0 ? (int) pg_atomic_read_u32(&damage_shared->slots_used) : 0;
}

/* ---- the file ---- */

static bool read_number(FILE *file, uint64 *number)
{
	char line[32];

	if (fgets(line, sizeof(line), file) == NULL)
		return false;
	*number = strtou64(line, NULL, 10);
	return true;
}

/* Returns the number of tables. Without the file, nodedb.differences still names them. */
static uint32 read_file(uint64 *keys)
{
	FILE *file = AllocateFile(LIST_FILE, "r");
	uint64 format;
	uint64 timeline;
	uint32 count = 0;

	if (file == NULL)
	{
		if (errno != ENOENT)
			ereport(LOG, (errcode_for_file_access(),
						  errmsg("could not open file \"%s\": %m", LIST_FILE)));
		return 0;
	}
	if (read_number(file, &format) &&
		(format == LIST_FORMAT_HOME || format == LIST_FORMAT_DATABASES) &&
		read_number(file, &timeline) && timeline == GetWALInsertionTimeLine())
		while (count < DAMAGE_TABLES_MAX && read_number(file, &keys[count]))
			count += keys[count] != 0;
	FreeFile(file);
	return count;
}

/* The timeline is not known yet when shared memory is initialized, so the first user loads. */
static void load_list(void)
{
	DamageShared *s = damage_shared;
	uint64 keys[DAMAGE_TABLES_MAX];
	uint32 count = read_file(keys);

	if (access(MARK_FILE, F_OK) == 0)
		s->are_discarded = true;
	SpinLockAcquire(&s->lock);
	if (pg_atomic_read_u32(&s->table_count) == NOT_LOADED)
	{
		for (uint32 i = 0; i < count; i++)
		{
			s->keys[i] = keys[i];
			s->mismatches[i] = 1; /* the count was not stored, so assume the worst */
		}
		pg_atomic_write_u32(&s->slots_used, count);
		pg_write_barrier();
		pg_atomic_write_u32(&s->table_count, count);
	}
	SpinLockRelease(&s->lock);
}

/* A failure is only logged: a full disk must not keep a damaged table in service. */
static void save_list(void)
{
	const uint64 *keys = damage_shared->keys;
	int format = LIST_FORMAT_HOME;
	FILE *file;
	bool written;

	if (damage_table_count() == 0)
	{
		(void) durable_unlink(LIST_FILE, LOG);
		return;
	}
	for (int i = 0; i < slots_used(); i++)
		if (key_database(keys[i]) != DATABASE_ID_HOME)
			format = LIST_FORMAT_DATABASES;
	file = AllocateFile(LIST_FILE_NEW, "w");
	written = file != NULL && fprintf(file, "%d\n%u\n", format, GetWALInsertionTimeLine()) > 0;
	for (int i = 0; i < slots_used(); i++)
		if (keys[i] != 0)
			written = written && fprintf(file, UINT64_FORMAT "\n", keys[i]) > 0;
	if (file != NULL && FreeFile(file) != 0)
		written = false;
	if (written)
		(void) durable_rename(LIST_FILE_NEW, LIST_FILE, LOG);
	else
		ereport(LOG, (errcode_for_file_access(),
					  errmsg("could not write file \"%s\": %m", LIST_FILE_NEW)));
}

/* ---- the list ---- */

int damage_table_count(void)
{
	uint32 count;

	if (pg_atomic_read_u32(&damage_shared->table_count) == NOT_LOADED)
	{
		if (RecoveryInProgress())
			return 0;
		load_list();
	}
	count = pg_atomic_read_u32(&damage_shared->table_count);
	pg_read_barrier();
	return (int) count;
}

/* Returns -1 if there is no such slot. The key 0 finds a free one. */
static int find_slot(uint64 key)
{
	int used = (int) pg_atomic_read_u32(&damage_shared->slots_used);

	for (int i = 0; i < used; i++)
		if (damage_shared->keys[i] == key)
			return i;
	return -1;
}

bool damage_is_listed(Oid relid)
{
	return damage_shared != NULL && damage_table_count() > 0 && find_slot(table_key(relid)) >= 0;
}

List *damage_tables(void)
{
	List *relids = NIL;

	for (int i = 0; i < slots_used(); i++)
	{
		uint64 key = damage_shared->keys[i];

		if (key != 0 && key_database(key) == databases_current_id())
			relids = lappend_oid(relids, (Oid) key);
	}
	return relids;
}

List *damage_databases(void)
{
	List *ids = NIL;

	for (int i = 0; i < slots_used(); i++)
	{
		uint64 key = damage_shared->keys[i];

		if (key != 0)
			ids = list_append_unique_oid(ids, key_database(key));
	}
	return ids;
}

/* A schema is not a shared object, so PostgreSQL never takes this lock itself. */
static void lock_list(void)
{
	LockSharedObject(NamespaceRelationId, InvalidOid, 1, ExclusiveLock);
}

static void unlock_list(void)
{
	UnlockSharedObject(NamespaceRelationId, InvalidOid, 1, ExclusiveLock);
}

static void add_to_list(uint64 key, uint64 mismatch_count)
{
	DamageShared *s = damage_shared;
	int slot;

	if (damage_table_count() == DAMAGE_TABLES_MAX)
		ereport(ERROR, (errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
						errmsg("more than %d tables are damaged", DAMAGE_TABLES_MAX)));
	slot = find_slot(0);
	SpinLockAcquire(&s->lock);
	if (slot < 0)
		slot = (int) pg_atomic_fetch_add_u32(&s->slots_used, 1);
	s->mismatches[slot] = mismatch_count;
	s->keys[slot] = key;
	pg_atomic_fetch_add_u32(&s->table_count, 1);
	SpinLockRelease(&s->lock);
	save_list();
}

void damage_add(Oid relid, const char *name, const char *reason)
{
	lock_list();
	if (!damage_is_listed(relid))
	{
		add_to_list(table_key(relid), 0);
		ereport(LOG,
				(errmsg("nodedb: table %s is damaged on this node and is out of service", name),
				 errdetail_internal("%s", reason)));
	}
	unlock_list();
}

void damage_copy_database(Oid template_id, Oid new_id)
{
	List *databases = damage_databases();

	if (!list_member_oid(databases, template_id))
		return;
	/* The lock stays until the new database is visible, so its tables are not forgotten. */
	lock_list();
	for (int i = 0; i < slots_used(); i++)
	{
		uint64 key = damage_shared->keys[i];

		if (key != 0 && key_database(key) == template_id &&
			find_slot(make_key(new_id, (Oid) key)) < 0)
			add_to_list(make_key(new_id, (Oid) key), 1);
	}
}

static bool is_of_dropped_database(uint64 key)
{
	return key_database(key) != DATABASE_ID_HOME && !databases_is_replicated(key_database(key));
}

void damage_forget_dropped_databases(void)
{
	DamageShared *s = damage_shared;

	for (int i = 0; i < slots_used(); i++)
	{
		if (!is_of_dropped_database(s->keys[i]))
			continue;
		lock_list();
		if (is_of_dropped_database(s->keys[i]))
		{
			SpinLockAcquire(&s->lock);
			s->keys[i] = 0;
			pg_atomic_fetch_sub_u32(&s->table_count, 1);
			SpinLockRelease(&s->lock);
			save_list();
		}
		unlock_list();
	}
}

bool damage_any_listed(List *relids)
{
	ListCell *cell;

	foreach (cell, relids)
		if (damage_is_listed(lfirst_oid(cell)))
			return true;
	return false;
}

void damage_inherit(List *relids)
{
	ListCell *cell;

	foreach (cell, relids)
	{
		Oid relid = lfirst_oid(cell);

		if (get_rel_relkind(relid) != RELKIND_RELATION)
			continue;
		damage_add(relid, relation_qualified_name(relid),
				   "It has received rows from a damaged table.");
		(void) damage_note_mismatch(relid);
	}
}

bool damage_note_mismatch(Oid relid)
{
	DamageShared *s = damage_shared;
	int slot = find_slot(table_key(relid));
	bool listed;

	if (slot < 0)
		return false;
	SpinLockAcquire(&s->lock);
	listed = s->keys[slot] == table_key(relid);
	s->mismatches[slot] += listed;
	SpinLockRelease(&s->lock);
	return listed;
}

uint64 damage_mismatch_count(Oid relid)
{
	int slot = damage_table_count() > 0 ? find_slot(table_key(relid)) : -1;
	uint64 count;

	if (slot < 0)
		return 0;
	SpinLockAcquire(&damage_shared->lock);
	count = damage_shared->mismatches[slot];
	SpinLockRelease(&damage_shared->lock);
	return count;
}

bool damage_remove(Oid relid, uint64 mismatch_count)
{
	DamageShared *s = damage_shared;
	int slot = find_slot(table_key(relid));
	bool removed;

	if (slot < 0)
		return true;
	/* The repair committed asynchronously, and the log cannot replay it after a crash. */
	XLogFlush(XactLastCommitEnd);
	lock_list();
	SpinLockAcquire(&s->lock);
	removed = s->mismatches[slot] == mismatch_count;
	if (removed)
	{
		s->keys[slot] = 0;
		pg_atomic_fetch_sub_u32(&s->table_count, 1);
	}
	SpinLockRelease(&s->lock);
	if (removed)
		save_list();
	unlock_list();
	return removed;
}

/* ---- discarded tables ---- */

bool damage_tables_are_discarded(void)
{
	static uint64 checked_at = PG_UINT64_MAX;

	(void) damage_table_count();
	/*
	 * A standby can replay the mark at any time. A truncation sends an invalidation, which this
	 * process receives when it locks the table.
	 */
	if (pg_atomic_read_u32(&damage_shared->table_count) == NOT_LOADED &&
		checked_at != SharedInvalidMessageCounter)
	{
		checked_at = SharedInvalidMessageCounter;
		if (access(MARK_FILE, F_OK) == 0)
			damage_shared->are_discarded = true;
	}
	return damage_shared->are_discarded;
}

void damage_mark_discarded(void)
{
	RelFileLocator mark = {GLOBALTABLESPACE_OID, InvalidOid, MARK_NUMBER};
	FILE *file = AllocateFile(MARK_FILE, "w");

	if (file == NULL || FreeFile(file) != 0)
		ereport(ERROR,
				(errcode_for_file_access(), errmsg("could not create file \"%s\": %m", MARK_FILE)));
	damage_shared->are_discarded = true;
	fsync_fname(MARK_FILE, false);
	fsync_fname("global", true);
	log_smgrcreate(&mark, MAIN_FORKNUM);
	XLogFlush(XactLastRecEnd);
}

/* ---- refusing access ---- */

/*
 * A restored backup is not a member of a cluster, and must be readable as it is. A branch serves the
 * clients of other nodes, and the moves of replicas.
 */
static bool serves_clients(void)
{
	if (apply_active || pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_NONE)
		return false;
	return worker_own_kind() == WORKER_NONE || worker_own_kind() == WORKER_BRANCH;
}

pg_noreturn static void refuse_table(const char *name)
{
	ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED),
					errmsg("table \"%s\" is damaged on this node and is out of service", name),
					errdetail("A majority of the nodes has different rows in this table."),
					errhint("Use another node, or retry when this node has repaired the table. See "
							"nodedb.status().")));
}

void damage_refuse_if_discarded(void)
{
	if (damage_tables_are_discarded())
		ereport(ERROR,
				(errcode(ERRCODE_CANNOT_CONNECT_NOW),
				 errmsg("this server has discarded the rows of its replicated tables"),
				 errdetail("The node has made room on its disk for a copy of another node."),
				 errhint("Use another node. If this server is a standby or a restored backup, "
						 "recover it to an earlier time.")));
}

void damage_refuse_if_listed(Relation rel)
{
	if (damage_tables_are_discarded() && RelationGetNamespace(rel) != nodedb_schema_oid() &&
		nodedb_is_distributed(rel))
		damage_refuse_if_discarded();
	if (damage_is_listed(RelationGetRelid(rel)) && serves_clients())
		refuse_table(RelationGetRelationName(rel));
}

static bool holds_lock(Oid relid, LOCKMODE mode)
{
	LOCKTAG tag;

	SET_LOCKTAG_RELATION(tag, MyDatabaseId, relid);
	return pg_holds_lock(&tag, mode);
}

void damage_check_commit(void)
{
	ListCell *cell;

	if (damage_table_count() == 0 || !serves_clients())
		return;
	foreach (cell, damage_tables())
	{
		Oid relid = lfirst_oid(cell);
		bool used = holds_lock(relid, AccessShareLock) || holds_lock(relid, RowShareLock) ||
					holds_lock(relid, RowExclusiveLock);
		char *name = used ? get_rel_name(relid) : NULL;

		/* The table has no name if this transaction has dropped it. */
		if (name != NULL)
			refuse_table(name);
	}
}
