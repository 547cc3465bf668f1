/*
 * damage.c: the list of tables that are out of service, in shared memory and on disk (damage.h).
 *
 * The file holds decimal numbers: its format, the timeline, and the OIDs of the tables. A node copy
 * or a recovery from a backup starts a new timeline, and so invalidates the file. A heavyweight
 * lock serializes the processes that add or remove a table and write the file.
 */
#include "damage.h"

#include "util/process_mode.h"
#include "shmem.h"

#include <unistd.h>

#include "access/xlog.h"
#include "catalog/pg_namespace.h"
#include "miscadmin.h"
#include "nodes/pg_list.h"
#include "postmaster/bgworker.h"
#include "storage/fd.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"

#define LIST_FILE "nodedb_damaged_tables"
#define LIST_FILE_NEW LIST_FILE ".tmp"
#define LIST_FORMAT 1
#define NOT_LOADED PG_UINT32_MAX

DamageShared *damage_shared = NULL;

Size damage_shmem_size(void)
{
	return MAXALIGN(sizeof(DamageShared));
}

void damage_shmem_init(void *at, bool found)
{
	damage_shared = at;
	if (found)
		return;
	memset(damage_shared, 0, sizeof(*damage_shared));
	SpinLockInit(&damage_shared->lock);
	pg_atomic_init_u32(&damage_shared->table_count, NOT_LOADED);
	pg_atomic_init_u32(&damage_shared->slots_used, 0);
	pg_atomic_init_u32(&damage_shared->repair_failed, 0);
	pg_atomic_init_u32(&damage_shared->differing_tables, 0);
	pg_atomic_init_u64(&damage_shared->repaired_rows, 0);
}

/* ---- the file ---- */

static bool read_number(FILE *file, uint32 *number)
{
	char line[16];

	if (fgets(line, sizeof(line), file) == NULL)
		return false;
	*number = (uint32) strtoul(line, NULL, 10);
	return true;
}

/* Returns the number of tables. Without the file, nodedb.differences still names them. */
static uint32 read_file(Oid *relids)
{
	FILE *file = AllocateFile(LIST_FILE, "r");
	uint32 format;
	uint32 timeline;
	uint32 count = 0;

	if (file == NULL)
	{
		if (errno != ENOENT)
			ereport(LOG, (errcode_for_file_access(),
						  errmsg("could not open file \"%s\": %m", LIST_FILE)));
		return 0;
	}
	if (read_number(file, &format) && format == LIST_FORMAT && read_number(file, &timeline) &&
		timeline == GetWALInsertionTimeLine())
		while (count < DAMAGE_TABLES_MAX && read_number(file, &relids[count]))
			count += OidIsValid(relids[count]);
	FreeFile(file);
	return count;
}

/* The timeline is not known yet when shared memory is initialized, so the first user loads. */
static void load_list(void)
{
	DamageShared *s = damage_shared;
	Oid relids[DAMAGE_TABLES_MAX];
	uint32 count = read_file(relids);

	SpinLockAcquire(&s->lock);
	if (pg_atomic_read_u32(&s->table_count) == NOT_LOADED)
	{
		for (uint32 i = 0; i < count; i++)
		{
			s->relids[i] = relids[i];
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
	List *relids = damage_tables();
	ListCell *cell;
	FILE *file;
	bool written;

	if (relids == NIL)
	{
		(void) durable_unlink(LIST_FILE, LOG);
		return;
	}
	file = AllocateFile(LIST_FILE_NEW, "w");
	written = file != NULL && fprintf(file, "%d\n%u\n", LIST_FORMAT, GetWALInsertionTimeLine()) > 0;
	foreach (cell, relids)
		written = written && fprintf(file, "%u\n", lfirst_oid(cell)) > 0;
	if (file != NULL && FreeFile(file) != 0)
		written = false;
	if (written)
		(void) durable_rename(LIST_FILE_NEW, LIST_FILE, LOG);
	else
		ereport(LOG, (errcode_for_file_access(),
					  errmsg("could not write file \"%s\": %m", LIST_FILE_NEW)));
	list_free(relids);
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

/* Returns -1 if there is no such slot. InvalidOid finds a free one. */
static int find_slot(Oid relid)
{
	int used = (int) pg_atomic_read_u32(&damage_shared->slots_used);

	for (int i = 0; i < used; i++)
		if (damage_shared->relids[i] == relid)
			return i;
	return -1;
}

bool damage_is_listed(Oid relid)
{
	return damage_shared != NULL && damage_table_count() > 0 && find_slot(relid) >= 0;
}

List *damage_tables(void)
{
	List *relids = NIL;

	if (damage_table_count() == 0)
		return NIL;
	for (uint32 i = 0; i < pg_atomic_read_u32(&damage_shared->slots_used); i++)
	{
		Oid relid = damage_shared->relids[i];

		if (OidIsValid(relid))
			relids = lappend_oid(relids, relid);
	}
	return relids;
}

/* The schema has no sub-objects, so PostgreSQL never takes this lock itself. */
static void lock_list(void)
{
	LockDatabaseObject(NamespaceRelationId, nodedb_schema_oid(), 1, ExclusiveLock);
}

static void unlock_list(void)
{
	UnlockDatabaseObject(NamespaceRelationId, nodedb_schema_oid(), 1, ExclusiveLock);
}

static void add_to_list(Oid relid)
{
	DamageShared *s = damage_shared;
	int slot;

	if (damage_table_count() == DAMAGE_TABLES_MAX)
		ereport(ERROR, (errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
						errmsg("more than %d tables are damaged", DAMAGE_TABLES_MAX)));
	slot = find_slot(InvalidOid);
	SpinLockAcquire(&s->lock);
	if (slot < 0)
		slot = (int) pg_atomic_fetch_add_u32(&s->slots_used, 1);
	s->mismatches[slot] = 0;
	s->relids[slot] = relid;
	pg_atomic_fetch_add_u32(&s->table_count, 1);
	SpinLockRelease(&s->lock);
	save_list();
}

void damage_add(Oid relid, const char *name, const char *reason)
{
	lock_list();
	if (!damage_is_listed(relid))
	{
		add_to_list(relid);
		ereport(LOG,
				(errmsg("nodedb: table %s is damaged on this node and is out of service", name),
				 errdetail_internal("%s", reason)));
	}
	unlock_list();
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
		damage_add(relid,
				   quote_qualified_identifier(get_namespace_name(get_rel_namespace(relid)),
											  get_rel_name(relid)),
				   "It has received rows from a damaged table.");
		(void) damage_note_mismatch(relid);
	}
}

bool damage_note_mismatch(Oid relid)
{
	DamageShared *s = damage_shared;
	int slot = find_slot(relid);
	bool listed;

	if (slot < 0)
		return false;
	SpinLockAcquire(&s->lock);
	listed = s->relids[slot] == relid;
	s->mismatches[slot] += listed;
	SpinLockRelease(&s->lock);
	return listed;
}

uint64 damage_mismatch_count(Oid relid)
{
	int slot = damage_table_count() > 0 ? find_slot(relid) : -1;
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
	int slot = find_slot(relid);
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
		s->relids[slot] = InvalidOid;
		pg_atomic_fetch_sub_u32(&s->table_count, 1);
	}
	SpinLockRelease(&s->lock);
	if (removed)
		save_list();
	unlock_list();
	return removed;
}

/* ---- refusing access ---- */

/* A restored backup is not a member of a cluster, and must be readable as it is. */
static bool serves_clients(void)
{
	if (apply_active || pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_NONE)
		return false;
	return MyBgworkerEntry == NULL || strcmp(MyBgworkerEntry->bgw_library_name, "nodedb") != 0;
}

pg_noreturn static void refuse_table(const char *name)
{
	ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED),
					errmsg("table \"%s\" is damaged on this node and is out of service", name),
					errdetail("A majority of the nodes has different rows in this table."),
					errhint("Use another node, or retry when this node has repaired the table. See "
							"nodedb.status().")));
}

void damage_refuse_if_listed(Relation rel)
{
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
