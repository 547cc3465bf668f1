/*
 * room.c: makes room for a node copy by discarding this node's replicated tables.
 *
 * A node whose disk is full cannot reach a DROP behind its backlog, and has no room for a second
 * copy of the data. The planner therefore compares another node's size with the space that this
 * node would have without its tables. raft_worker/copies_room.c decides whether to discard them.
 *
 * Invariants:
 * 1. Only the rows of replicated tables are discarded. Catalogs and nodedb's own tables stay, so the
 *    server can restart, vote and receive the copy.
 * 2. Nothing is discarded if this server would refuse the copy for a reason that it can know before.
 * 3. The mark (damage.h) is durable before the first truncation, and only the copy removes it.
 * 4. Truncation takes no disk space apart from a little WAL.
 * 5. Checkpoints surround the truncations. Crash recovery would otherwise replay earlier changes,
 *    extend the tables again, and fail because the copy has taken their space.
 */
#include "operate/copy/prepare.h"

#include "state/member/copy_size.h"
#include "state/member/damage.h"
#include "state/member/databases.h"
#include "state/worker/background.h"
#include "state/worker/databases_run.h"
#include "state/worker/workers.h"
#include "stop_event.h"
#include "store/vfs.h"
#include "util/catalog_scan.h"
#include "util/process_mode.h"

#include <signal.h>
#include <sys/stat.h>
#include <sys/statvfs.h>

#include "access/htup_details.h"
#include "access/relation.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/pg_tablespace.h"
#include "catalog/storage.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "postmaster/bgwriter.h"
#include "storage/lmgr.h"
#include "storage/smgr.h"
#include "utils/memutils.h"

#define DISKS_MAX 64
#define CALL_MS 60000
#define LOCK_POLL_MS 100
#define CHECKPOINT_BYTES (256 * 1024) /* a checkpoint that cannot write its small files panics */
#define COPY_WAL_SEGMENTS 4			  /* the sender's, and the new one in two places */

typedef struct Disk
{
	dev_t device;
	Oid tablespace; /* the first on this disk */
	uint64 free_bytes;
	uint64 table_bytes;	 /* of this node's replicated tables */
	uint64 needed_bytes; /* for the copy and the reserve */
} Disk;

/* The first disk is that of the data directory. */
typedef struct Disks
{
	int count;
	Disk disks[DISKS_MAX];
} Disks;

void copy_room_put(const CopyRoom *room)
{
	SpinLockAcquire(&copy_shared->lock);
	copy_shared->room = *room;
	SpinLockRelease(&copy_shared->lock);
}

CopyRoom copy_room_get(void)
{
	CopyRoom room;

	SpinLockAcquire(&copy_shared->lock);
	room = copy_shared->room;
	SpinLockRelease(&copy_shared->lock);
	return room;
}

/* ---- the tables ---- */

static List *list_replicated_tables(void)
{
	SysScanDesc scan = catalog_scan_all(RelationRelationId);
	List *relids = NIL;
	HeapTuple row;

	while ((row = systable_getnext(scan)) != NULL)
	{
		Form_pg_class form = (Form_pg_class) GETSTRUCT(row);

		if (form->relnamespace != nodedb_schema_oid() && nodedb_relid_is_distributed(form->oid))
			relids = lappend_oid(relids, form->oid);
	}
	catalog_scan_end(scan);
	return relids;
}

/* Visit a table, its TOAST table and their indexes. The caller has locked the table. */
static void visit_relations(Oid relid, LOCKMODE mode, void (*visit)(Relation, void *), void *arg)
{
	Relation rel = try_relation_open(relid, mode);
	List *parts;
	ListCell *cell;

	if (rel == NULL)
		return;
	visit(rel, arg);
	parts = rel->rd_index == NULL ? RelationGetIndexList(rel) : NIL;
	if (OidIsValid(rel->rd_rel->reltoastrelid))
		parts = lappend_oid(parts, rel->rd_rel->reltoastrelid);
	foreach (cell, parts)
		visit_relations(lfirst_oid(cell), mode, visit, arg);
	relation_close(rel, mode);
}

static void run_in_each_database(void (*function)(void *arg), void *arg, Size size)
{
	MemoryContext caller = CurrentMemoryContext;
	List *databases;
	ListCell *cell;

	background_begin();
	MemoryContextSwitchTo(caller);
	databases = databases_list();
	background_commit();
	MemoryContextSwitchTo(caller);
	foreach (cell, databases)
		(void) databases_run_unless_dropped(WORKER_COPY_INSPECTOR, lfirst_oid(cell), function, arg,
											size);
}

/* ---- measuring ---- */

static Disk *find_disk(Disks *all, Oid tablespace)
{
	char *path = tablespace == DEFAULTTABLESPACE_OID ? "." : psprintf("pg_tblspc/%u", tablespace);
	struct statvfs space;
	struct stat st;

	if (stat(path, &st) != 0 || statvfs(path, &space) != 0)
		ereport(ERROR,
				(errcode_for_file_access(), errmsg("could not stat directory \"%s\": %m", path)));
	for (int i = 0; i < all->count; i++)
		if (all->disks[i].device == st.st_dev)
			return &all->disks[i];
	if (all->count == DISKS_MAX)
		ereport(ERROR, (errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
						errmsg("the tablespaces are on more than %d disks", DISKS_MAX)));
	all->disks[all->count] =
		(Disk){.device = st.st_dev,
			   .tablespace = tablespace,
			   .free_bytes = (uint64) space.f_bavail * space.f_frsize,
			   .needed_bytes = vfs_posix_reserve_bytes((uint64) space.f_blocks * space.f_frsize)};
	return &all->disks[all->count++];
}

static void measure_relation(Relation rel, void *disks)
{
	Oid tablespace = rel->rd_rel->reltablespace;

	find_disk(disks, OidIsValid(tablespace) ? tablespace : MyDatabaseTableSpace)->table_bytes +=
		(uint64) smgrnblocks(RelationGetSmgr(rel), MAIN_FORKNUM) * BLCKSZ;
}

static void measure_tables(void *disks)
{
	List *relids = list_replicated_tables();
	ListCell *cell;

	foreach (cell, relids)
		visit_relations(lfirst_oid(cell), AccessShareLock, measure_relation, disks);
}

/* The bytes of one of the donor's tablespaces, or of all if it has none with this name. */
static uint64 donor_bytes(NdReader sizes, const char *tablespace)
{
	char name[NAMEDATALEN];
	uint64 total = 0;

	while (nd_reader_left(&sizes) > 0 && nd_read_text(&sizes, name, sizeof(name)))
	{
		uint64 bytes = nd_read_u64(&sizes);

		if (strcmp(name, tablespace) == 0)
			return bytes;
		total += bytes;
	}
	if (sizes.failed)
		ereport(ERROR, (errcode(ERRCODE_PROTOCOL_VIOLATION),
						errmsg("could not decode the size of another node")));
	return total;
}

/* The whole copy arrives in the data directory, and parts of it then move to the tablespaces. */
static uint64 add_needs(Disks *all, NdNodeId donor)
{
	List *tablespaces =
		own_query("SELECT oid, spcname FROM pg_catalog.pg_tablespace WHERE oid >= 16384");
	Disk *data = find_disk(all, DEFAULTTABLESPACE_OID);
	const char *failure;
	NdReader sizes;
	uint64 total;
	ListCell *cell;

	(void) mailbox_begin();
	failure = mailbox_call((NodeCall){.command = CALL_COPY_SIZE,
									  .node = donor,
									  .timeout_ms = CALL_MS,
									  .needs_connection = true},
						   true, &sizes);
	if (failure != NULL)
		ereport(ERROR,
				(errcode(ERRCODE_CANNOT_CONNECT_NOW),
				 errmsg("could not get the size of node %u", donor), errdetail("%s", failure)));
	total = donor_bytes(sizes, "");
	data->free_bytes +=
		copy_size_of_directory(COPY_INCOMING) + copy_size_of_directory(COPY_REPLACED);
	data->needed_bytes += total + total / 20 + (uint64) COPY_WAL_SEGMENTS * wal_segment_size;
	foreach (cell, tablespaces)
	{
		char **row = lfirst(cell);
		Disk *disk = find_disk(all, atooid(row[0]));

		if (disk != data)
			disk->needed_bytes += donor_bytes(sizes, row[1]);
	}
	return total;
}

/* Invariant 2. A full disk fails the test of the layout for no lasting reason. */
static void refuse_unusable_layout(void)
{
	const char *trouble = takeover_trouble();

	if (trouble != NULL && strstr(trouble, strerror(ENOSPC)) == NULL)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("this server cannot receive a copy: %s", trouble)));
}

static CopyRoom plan_room(NdNodeId donor)
{
	Disks all = {0};
	CopyRoom room = {.fit = COPY_FIT_BESIDE, .copy_bytes = add_needs(&all, donor)};

	run_in_each_database(measure_tables, &all, sizeof(all));
	for (const Disk *disk = all.disks; disk < all.disks + all.count; disk++)
	{
		if (disk->free_bytes < disk->needed_bytes)
			room.fit = COPY_FIT_INSTEAD;
		if (disk->free_bytes + disk->table_bytes >= disk->needed_bytes)
			continue;
		snprintf(room.obstacle, sizeof(room.obstacle),
				 "a copy of node %u needs " UINT64_FORMAT " MB more than the disk of %s would have "
				 "without this node's tables. Drop or truncate more tables.",
				 donor, ((disk->needed_bytes - disk->free_bytes - disk->table_bytes) >> 20) + 1,
				 disk == all.disks ? "the data directory"
								   : psprintf("pg_tblspc/%u", disk->tablespace));
		room.fit = COPY_FIT_NONE;
		return room;
	}
	refuse_unusable_layout();
	receiver_refuse_own();
	return room;
}

/* Its `extra` is the donor. It runs repeatedly, so an error is published instead of logged. */
void nodedb_copy_planner_main(Oid database, MemoryContext context)
{
	NdNodeId donor;

	memcpy(&donor, MyBgworkerEntry->bgw_extra, sizeof(donor));
	PG_TRY();
	{
		CopyRoom room = plan_room(donor);

		copy_room_put(&room);
	}
	PG_CATCH();
	{
		CopyRoom room = {.fit = COPY_FIT_NONE};
		const ErrorData *error;
		const char *message;

		MemoryContextSwitchTo(context);
		error = CopyErrorData();
		message = psprintf("%s.%s%s", error->message, error->hint ? " " : "",
						   error->hint ? error->hint : "");
		FlushErrorState();
		AbortOutOfAnyTransaction();
		memcpy(room.obstacle, message,
			   pg_mbcliplen(message, (int) strlen(message), sizeof(room.obstacle) - 1));
		copy_room_put(&room);
	}
	PG_END_TRY();
}

/* ---- discarding ---- */

/* The restart with the copy would end these sessions anyway. */
static void terminate_lock_holders(Oid relid)
{
	const LockData *locks = GetLockStatusData();
	LOCKTAG tag;

	SET_LOCKTAG_RELATION(tag, MyDatabaseId, relid);
	for (const LockInstanceData *lock = locks->locks; lock < locks->locks + locks->nelements;
		 lock++)
		if (memcmp(&lock->locktag, &tag, sizeof(tag)) == 0 && lock->pid > 0 &&
			lock->pid != MyProcPid)
			(void) kill(lock->pid, SIGTERM);
}

/* The planner of a query reads an index's first page before the table refuses the scan. */
static void truncate_relation(Relation rel, void *arg)
{
	BlockNumber kept = rel->rd_index != NULL ? 1 : 0;

	if (smgrnblocks(RelationGetSmgr(rel), MAIN_FORKNUM) > kept)
		RelationTruncate(rel, kept);
}

static void truncate_tables(void *arg)
{
	List *relids;
	ListCell *cell;

	MemoryContextSwitchTo(TopMemoryContext); /* the process ends with this function */
	relids = list_replicated_tables();
	apply_active = true;
	foreach (cell, relids)
	{
		Oid relid = lfirst_oid(cell);

		while (!ConditionalLockRelationOid(relid, AccessExclusiveLock))
		{
			terminate_lock_holders(relid);
			background_sleep(LOCK_POLL_MS);
		}
		visit_relations(relid, AccessExclusiveLock, truncate_relation, NULL);
		UnlockRelationOid(relid, AccessExclusiveLock);
		/* A standby holds these locks until the transaction ends. */
		background_commit();
		background_begin();
	}
}

/* Invariant 5. */
static void take_checkpoint(void)
{
	Disks all = {0};

	if (find_disk(&all, DEFAULTTABLESPACE_OID)->free_bytes >= CHECKPOINT_BYTES)
		RequestCheckpoint(CHECKPOINT_IMMEDIATE | CHECKPOINT_FORCE | CHECKPOINT_WAIT);
}

void receiver_discard_tables(void)
{
	if (!damage_tables_are_discarded())
		ereport(LOG,
				(errmsg("nodedb: this node discards its tables to make room for a copy"),
				 errdetail("A majority of the nodes has newer tables, which fit on its disks.")));
	damage_mark_discarded();
	STOP_EVENT("copy-discard");
	take_checkpoint();
	run_in_each_database(truncate_tables, NULL, 0);
	take_checkpoint();
}
