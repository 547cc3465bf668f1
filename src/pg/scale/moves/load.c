/*
 * load.c: loads one table from a ready replica, in one local transaction (README.md).
 *
 * The rows arrive as a write set, so the applier's code stores them and makes their index entries.
 *
 * Invariants:
 * 1. The table is locked from before the source's snapshot until the commit. A schema change of the
 *    table cannot be applied meanwhile, because the load gives way to it first.
 * 2. No row is stored before this node has applied everything that the source's snapshot shows. With
 *    invariant 1, the table therefore has the same definition on both nodes.
 * 3. The load commits only if no name that values or records depend on has changed during it.
 */
#include "moves_internal.h"

#include "apply/apply_fit.h"
#include "state/replica/automatic_moves.h"
#include "capture/writeset_internal.h"
#include "state/replica/held_rows.h"
#include "placement.h"
#include "scale/remote/remote.h"
#include "state/worker/background.h"
#include "stop_event.h"
#include "wait.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "catalog/pg_type.h"
#include "common/hashfn.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "storage/smgr.h"
#include "utils/catcache.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"

#include <sys/statvfs.h>

#define BLOCKING_CHECK_MS 1000
#define POLL_MS 200
#define PACING_POLL_MS 20
#define RESERVED_BYTES ((uint64) 256 << 20) /* of each disk, or 5 % if that is less */

typedef struct TableLoad
{
	MoveTask *task;
	Oid relid;
	char *schema;
	char *name;
	int column_count;
	uint64 scan_id;
	MovePosition shown;	 /* by the source's snapshot */
	uint64 schema_index; /* the source's catalogs showed nothing later while it sent rows */
	MoveProgress progress;
	ApplyTables *tables;
} TableLoad;

/* ---- waiting and giving up ---- */

static void check_disk(const char *path)
{
	struct statvfs disk;

	if (path[0] != '\0' && statvfs(path, &disk) == 0 &&
		(uint64) disk.f_bavail * disk.f_frsize <
			Min(RESERVED_BYTES, (uint64) disk.f_blocks * disk.f_frsize / 20))
		ereport(ERROR,
				(errcode(ERRCODE_DISK_FULL), errmsg("the disk of \"%s\" is almost full", path)));
}

/*
 * A statement that waits for the table would make the table's other users wait behind it. This reads
 * shared memory without a lock, because a wrong answer only delays or restarts the load.
 */
static bool is_awaited(Oid relid)
{
	LOCKTAG tag;

	SET_LOCKTAG_RELATION(tag, MyDatabaseId, relid);
	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
	{
		const volatile PGPROC *proc = &ProcGlobal->allProcs[i];
		const LOCK *lock = proc->waitLock;

		if (lock != NULL && memcmp(&lock->tag, &tag, sizeof(tag)) == 0 &&
			DoLockModesConflict(proc->waitLockMode, RowExclusiveLock))
			return true;
	}
	return false;
}

/* A load may wait for group 1, which such a group holds up until the mover has dealt with it. */
static void yield_to_blocking_group(NdGroupId own)
{
	static TimestampTz checked_at = 0;
	TimestampTz now = GetCurrentTimestamp();
	NodeGroupReplicas replicas;

	if (!TimestampDifferenceExceeds(checked_at, now, BLOCKING_CHECK_MS))
		return;
	checked_at = now;
	for (NdGroupId group = 2; group < pg_atomic_read_u32(&nodedb_shared->n_groups); group++)
	{
		replicas_get(group, &replicas);
		if (group != own && replicas.rows_blocking)
			ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
							errmsg("data group %u holds up this node's other groups", group)));
	}
}

void moves__check_attempt(NdGroupId group)
{
	NodeGroupReplicas replicas;

	CHECK_FOR_INTERRUPTS();
	check_applying();
	replicas_get(group, &replicas);
	if (!replicas.rows_wanted || replicas.rows_stale)
		ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
						errmsg("the replica is no longer wanted, or its log has a gap")));
	yield_to_blocking_group(group);
	if (OidIsValid(held_rows_loading) && is_awaited(held_rows_loading))
		ereport(ERROR, (errcode(ERRCODE_LOCK_NOT_AVAILABLE),
						errmsg("another transaction needs to lock table \"%s\"",
							   get_rel_name(held_rows_loading))));
	check_disk(DataDir);
	check_disk(nodedb_directory);
}

bool moves__has_source(NdGroupId group)
{
	NdNodeId nodes[RAFT_MEMBERS_MAX];

	return replicas_ready_nodes(group, nodes) > 0;
}

static void wait_for_position(NdGroupId group, MovePosition position)
{
	while (!wait_watermark_briefly(group, position.group_index, POLL_MS) ||
		   !wait_watermark_briefly(PLACEMENT_DEFAULT, position.schema_index, POLL_MS))
		moves__check_attempt(group);
}

/* ---- requests ---- */

static StringInfo begin_request(MoveRequest kind, NdGroupId group)
{
	StringInfo request = makeStringInfo();

	pq_sendbyte(request, kind);
	pq_sendint32(request, group);
	return request;
}

static void put_name(StringInfo request, const char *name)
{
	pq_sendint32(request, strlen(name));
	pq_sendbytes(request, name, (int) strlen(name));
}

static StringInfo call_source(NdGroupId group, StringInfo request)
{
	return remote_call(group, REMOTE_SERVICE_COPY, request, false);
}

/*
 * Until now, the group's entries were passed without waiting for group 1, and the reverse. A ready
 * replica passes each schema change in both groups at once, so its watermarks name a common point.
 */
void moves__align(MoveTask *task)
{
	StringInfo request = begin_request(MOVE_REQUEST_ALIGN, task->group);
	MovePosition position;

	moves__check_attempt(task->group);
	moves__put_position(request, moves__start_journal(task->group));
	moves__stop_journal();
	position = moves__get_position(call_source(task->group, request));
	remote_release();
	wait_for_position(task->group, position);
	moves__record_watermark(task->group, nodedb_watermark(task->group));
}

/* ---- names that can change without a lock on the table (invariant 3) ---- */

static uint64 hash_version(uint64 hash, HeapTuple row)
{
	return hash_combine64(hash, HeapTupleHeaderGetRawXmin(row->t_data));
}

static uint64 hash_catalog_row(uint64 hash, int cache, Oid oid)
{
	HeapTuple row = SearchSysCache1(cache, ObjectIdGetDatum(oid));

	if (!HeapTupleIsValid(row))
		return hash + 1;
	hash = hash_version(hash, row);
	ReleaseSysCache(row);
	return hash;
}

static uint64 hash_enum_labels(uint64 hash, Oid type)
{
	CatCList *labels = SearchSysCacheList1(ENUMTYPOIDNAME, ObjectIdGetDatum(type));

	for (int i = 0; i < labels->n_members; i++)
		hash = hash_version(hash, &labels->members[i]->tuple);
	ReleaseSysCacheList(labels);
	return hash;
}

static uint64 hash_columns(uint64 hash, Oid relid, bool is_composite);

static uint64 hash_type(uint64 hash, Oid declared)
{
	Oid type = getBaseType(declared);

	check_stack_depth();
	switch (get_typtype(type))
	{
		case TYPTYPE_ENUM:
			return hash_enum_labels(hash, type);
		case TYPTYPE_COMPOSITE:
			return hash_columns(hash, get_typ_typrelid(type), true);
		case TYPTYPE_RANGE:
			return hash_type(hash, get_range_subtype(type));
		case TYPTYPE_MULTIRANGE:
			return hash_type(hash, get_multirange_range(type));
		default:
			break;
	}
	if (OidIsValid(get_element_type(type)))
		return hash_type(hash, get_element_type(type));
	/* A type such as regclass travels as the name of any object. */
	if (value_holds_oids(type))
		return hash_combine64(hash, pg_atomic_read_u32(&move_shared->schema_changes));
	return hash;
}

static uint64 hash_columns(uint64 hash, Oid relid, bool is_composite)
{
	HeapTuple row;

	for (AttrNumber attnum = 1; HeapTupleIsValid(
			 row = SearchSysCache2(ATTNUM, ObjectIdGetDatum(relid), Int16GetDatum(attnum)));
		 attnum++)
	{
		Form_pg_attribute column = (Form_pg_attribute) GETSTRUCT(row);

		if (is_composite)
			hash = hash_version(hash, row);
		if (!column->attisdropped)
			hash = hash_type(hash, column->atttypid);
		ReleaseSysCache(row);
	}
	return hash;
}

/* The caller holds the schema gate. */
static uint64 hash_names(Oid relid)
{
	AcceptInvalidationMessages();
	return hash_columns(hash_catalog_row(0, NAMESPACEOID, get_rel_namespace(relid)), relid, false);
}

/* ---- one table ---- */

static bool fetch_once(void *ctx, StringInfo buf)
{
	StringInfo body = ctx;
	int len = body->len - body->cursor;

	appendBinaryStringInfo(buf, body->data + body->cursor, len);
	body->cursor = body->len;
	return len > 0;
}

static void store_rows(const TableLoad *load, StringInfo rows)
{
	ApplyBody *body = apply_begin(load->tables);
	StringInfo head = makeStringInfo();
	int start = moves__begin_record(head, 'R');

	moves__put_varint(head, 0);
	moves__put_bytes(head, load->schema, strlen(load->schema));
	moves__put_bytes(head, load->name, strlen(load->name));
	moves__put_varint(head, load->column_count);
	moves__end_record(head, start);
	apply_feed(body, fetch_once, head);
	apply_feed(body, fetch_once, rows);
	(void) apply_end(body);
}

static void open_source(TableLoad *load)
{
	NdGroupId group = load->task->group;
	MovePosition start = moves__start_journal(group);
	StringInfo request = begin_request(MOVE_REQUEST_OPEN, group);
	StringInfo reply;

	moves__put_position(request, start);
	put_name(request, load->schema);
	put_name(request, load->name);
	reply = call_source(group, request);
	load->scan_id = pq_getmsgint64(reply);
	load->shown = moves__get_position(reply);
	/* The ledger has no rows for entries that changed nothing in this database. */
	load->shown.group_index = Max(load->shown.group_index, start.group_index);
	load->shown.schema_index = Max(load->shown.schema_index, start.schema_index);
	move_progress_get(group, &load->progress);
	load->progress.source = remote_place(group);
	load->progress.bytes_total -=
		Min(load->progress.bytes_total, moves__estimate_bytes(load->relid));
	load->progress.bytes_total += pq_getmsgint64(reply);
	move_progress_set(group, &load->progress);
}

/* Wait until a batch has taken as long as nodedb.copy_rate demands, which may change meanwhile. */
static void limit_rate(NdGroupId group, TimestampTz began_at, uint64 bytes)
{
	while (nodedb_copy_rate > 0)
	{
		long left_ms = (long) (bytes * 1000 / ((uint64) nodedb_copy_rate << 10)) -
					   TimestampDifferenceMilliseconds(began_at, GetCurrentTimestamp());

		if (left_ms <= 0)
			return;
		background_sleep(Min(left_ms, PACING_POLL_MS));
		moves__check_attempt(group);
	}
}

static void receive_rows(TableLoad *load)
{
	NdGroupId group = load->task->group;
	uint64 earlier_bytes = load->progress.bytes_done;
	MemoryContext batch_context =
		AllocSetContextCreate(CurrentMemoryContext, "nodedb moved rows", ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(batch_context);

	for (bool is_last = false; !is_last; MemoryContextReset(batch_context))
	{
		StringInfo request = begin_request(MOVE_REQUEST_ROWS, group);
		TimestampTz began_at = GetCurrentTimestamp();
		StringInfo reply;

		moves__check_attempt(group);
		pq_sendint64(request, load->scan_id);
		reply = call_source(group, request);
		is_last = pq_getmsgbyte(reply) != 0;
		load->progress.bytes_done = earlier_bytes + pq_getmsgint64(reply);
		load->schema_index = pq_getmsgint64(reply);
		store_rows(load, reply);
		move_progress_set(group, &load->progress);
		STOP_EVENT("move-rows");
		limit_rate(group, began_at, reply->len);
	}
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(batch_context);
}

pg_noreturn static void raise_changed(const TableLoad *load)
{
	ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
					errmsg("table \"%s\" changed while it was being loaded", load->name)));
}

/* Returns the result of hash_names(). */
static uint64 lock_and_describe(TableLoad *load)
{
	LOCKTAG gate = held_rows_schema_gate();
	Relation rel = try_table_open(load->relid, RowExclusiveLock);
	uint64 names;

	if (rel == NULL || !moves__try_lock(&gate, ExclusiveLock, load->task->lock_wait_ms))
		moves__raise_busy(NULL);
	names = hash_names(load->relid);
	load->schema = get_namespace_name(RelationGetNamespace(rel));
	load->name = pstrdup(RelationGetRelationName(rel));
	LockRelease(&gate, ExclusiveLock, false);
	if (placement_group(load->relid) != load->task->group ||
		smgrnblocks(RelationGetSmgr(rel), MAIN_FORKNUM) > 0)
		raise_changed(load);
	for (int i = 0; i < RelationGetNumberOfAttributes(rel); i++)
		load->column_count += !TupleDescAttr(RelationGetDescr(rel), i)->attisdropped;
	table_close(rel, NoLock);
	return names;
}

static void load_table(MoveTask *task, Oid relid)
{
	TableLoad load = {.task = task, .relid = relid};
	uint64 names = lock_and_describe(&load);
	uint64 watermark;

	LockTimeout = 0;
	held_rows_loading = relid;
	apply_fit_wanted = task->last_sqlerrcode != 0;
	open_source(&load);
	wait_for_position(task->group, load.shown);
	load.tables = apply_tables_begin_only(load.schema, load.name);
	receive_rows(&load);
	remote_release();
	wait_for_position(task->group, (MovePosition){.schema_index = load.schema_index});
	STOP_EVENT("move-loaded");
	watermark = moves__catch_up(task->group, relid, load.tables, load.shown);
	apply_tables_end(load.tables);
	if (hash_names(relid) != names)
		raise_changed(&load);
	held_rows_mark(relid, task->group, task->attempt);
	moves__record_watermark(task->group, watermark);
	STOP_EVENT("move-hand-over");
	load.progress.tables_done++;
	load.progress.tables_total = Max(load.progress.tables_total, load.progress.tables_done);
	move_progress_set(task->group, &load.progress);
	task->made_progress = true;
}

static bool load_unless_marked(MoveTask *task, Oid relid)
{
	if (held_rows_is_marked(relid, task->group))
		return false;
	/* Until then, this node's outdated rows may be the only ones that are left. */
	if (!moves__has_source(task->group))
		ereport(ERROR, (errcode(ERRCODE_CANNOT_CONNECT_NOW),
						errmsg("no node with a ready replica is connected")));
	if (!moves__empty_table(task, relid))
		load_table(task, relid);
	return true;
}

void moves__load_next_table(MoveTask *task)
{
	task->done = !moves__step_next_table(task, load_unless_marked);
}
