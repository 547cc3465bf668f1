/*
 * capture.c: replacements for PostgreSQL's functions that use large objects. Each one calls the
 * original function and adds any change to the write set. redirect/ sends the calls here.
 *
 * Invariants:
 * 1. A transaction locks an object's row in nodedb.large_objects before it changes the object. The
 *    lock makes other sessions wait, lets the applier abort the holder, and adds a certification
 *    key.
 * 2. A change is captured after PostgreSQL has made it. An error aborts the (sub)transaction, which
 *    undoes both.
 * 3. A replacement requires the same privileges as the original, on the function and the object.
 * 4. A function that names an object first waits as a read does.
 */
#include "largeobject.h"

#include "core/base/base.h"
#include "hooks.h"
#include "nodedb.h"
#include "session/read_function.h"
#include "session/session.h"
#include "shmem.h"
#include "stop_event.h"
#include "util/function_calls.h"
#include "util/process_mode.h"
#include "capture/readset.h"
#include "capture/writeset.h"
#include "state/member/node_properties.h"

#include "access/genam.h"
#include "access/table.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_largeobject.h"
#include "commands/extension.h"
#include "common/pg_prng.h"
#include "executor/executor.h"
#include "libpq/libpq-fs.h"
#include "miscadmin.h"
#include "storage/large_object.h"
#include "storage/proc.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/fmgrprotos.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"

/* The data size limit for one record, which the applier holds in memory. */
#define PIECE_BYTES (512 * 1024)

PG_FUNCTION_INFO_V1(nodedb_lo_create);
PG_FUNCTION_INFO_V1(nodedb_lo_creat);
PG_FUNCTION_INFO_V1(nodedb_lo_import);
PG_FUNCTION_INFO_V1(nodedb_lo_from_bytea);
PG_FUNCTION_INFO_V1(nodedb_lo_put);
PG_FUNCTION_INFO_V1(nodedb_lo_open);
PG_FUNCTION_INFO_V1(nodedb_lowrite);
PG_FUNCTION_INFO_V1(nodedb_lo_truncate);
PG_FUNCTION_INFO_V1(nodedb_lo_truncate64);
PG_FUNCTION_INFO_V1(nodedb_lo_unlink);
PG_FUNCTION_INFO_V1(nodedb_lo_function);
PG_FUNCTION_INFO_V1(largeobject_get);
PG_FUNCTION_INFO_V1(largeobject_export);
PG_FUNCTION_INFO_V1(largeobject_read);
PG_FUNCTION_INFO_V1(largeobject_seek);
PG_FUNCTION_INFO_V1(largeobject_seek64);

/* ---- the two tables ---- */

static Oid table_oid(const char *name)
{
	Oid relid = get_relname_relid(name, nodedb_schema_oid());

	if (!OidIsValid(relid))
		ereport(ERROR,
				(errcode(ERRCODE_UNDEFINED_TABLE), errmsg("table nodedb.%s does not exist", name),
				 errhint("Run ALTER EXTENSION nodedb UPDATE on every node.")));
	return relid;
}

void largeobject_capture(LargeObjectChange change, Oid object, int64 position, const char *data,
						 Size len, const char *note)
{
	Relation rel = table_open(table_oid("large_object_changes"), RowExclusiveLock);
	TupleTableSlot *slot = MakeSingleTupleTableSlot(RelationGetDescr(rel), &TTSOpsVirtual);

	if (creating_extension)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("an extension script cannot change large objects"),
						errdetail("The script runs on every node, which would repeat the change."),
						errhint("Change the large object before or after the script.")));
	session_before_write(rel);
	writeset_relation_lock(RelationGetRelid(rel), RowExclusiveLock);
	ExecClearTuple(slot);
	slot->tts_values[0] = ObjectIdGetDatum(object);
	slot->tts_values[1] = CharGetDatum((char) change);
	slot->tts_values[2] = Int64GetDatum(position);
	slot->tts_values[3] =
		data == NULL ? (Datum) 0 : PointerGetDatum(cstring_to_text_with_len(data, (int) len));
	slot->tts_values[4] = note == NULL ? (Datum) 0 : CStringGetTextDatum(note);
	memset(slot->tts_isnull, false, 5);
	slot->tts_isnull[3] = data == NULL;
	slot->tts_isnull[4] = note == NULL;
	ExecStoreVirtualTuple(slot);
	writeset_rewritten(rel, slot);
	ExecDropSingleTupleTableSlot(slot);
	table_close(rel, NoLock);
}

static void capture_data(Oid object, int64 position, const char *data, Size len)
{
	for (Size done = 0; done < len; done += PIECE_BYTES)
		largeobject_capture(LO_WRITTEN, object, position + (int64) done, data + done,
							Min(len - done, PIECE_BYTES), NULL);
}

static Oid index_of(Relation rel)
{
	List *indexes = RelationGetIndexList(rel);

	if (indexes == NIL)
		elog(ERROR, "nodedb.large_objects has no index");
	return linitial_oid(indexes);
}

/*
 * Uses the latest snapshot instead of the transaction's, as PostgreSQL's functions do when they
 * write to a large object.
 */
static bool find_row(Relation rel, Oid object, ItemPointer tid)
{
	Snapshot snapshot = RegisterSnapshot(GetLatestSnapshot());
	ScanCover outer = tableam_scan_cover;
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple tuple;

	ScanKeyInit(&key, 1, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(object));
	scan = systable_beginscan(rel, index_of(rel), true, snapshot, 1, &key);
	/* The caller locks the row, so SERIALIZABLE need not count this as a read of the table. */
	tableam_scan_cover = (ScanCover){.relid = RelationGetRelid(rel)};
	tuple = systable_getnext(scan);
	tableam_scan_cover = outer;
	if (HeapTupleIsValid(tuple))
		*tid = tuple->t_self;
	systable_endscan(scan);
	UnregisterSnapshot(snapshot);
	return HeapTupleIsValid(tuple);
}

pg_noreturn static void raise_changed(Oid object)
{
	ereport(ERROR,
			(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
			 errmsg("could not serialize access to large object %u due to concurrent drop", object),
			 errhint("Retry the transaction.")));
}

static bool lock_row(Relation rel, Oid object, ItemPointer tid)
{
	TupleTableSlot *slot;
	TM_FailureData failure;
	Snapshot snapshot;
	TM_Result result;

	if (!find_row(rel, object, tid))
		return false;
	slot = table_slot_create(rel, NULL);
	snapshot = RegisterSnapshot(GetLatestSnapshot());
	result =
		table_tuple_lock(rel, tid, snapshot, slot, GetCurrentCommandId(false), LockTupleExclusive,
						 LockWaitBlock, TUPLE_LOCK_FLAG_FIND_LAST_VERSION, &failure);
	UnregisterSnapshot(snapshot);
	ExecDropSingleTupleTableSlot(slot);
	if (result != TM_Ok && result != TM_SelfModified)
		raise_changed(object);
	return true;
}

bool largeobject_lock(Oid object)
{
	Relation rel = table_open(table_oid("large_objects"), RowShareLock);
	ItemPointerData tid;
	bool found;

	session_before_write(rel);
	found = lock_row(rel, object, &tid);
	table_close(rel, NoLock);
	return found;
}

static void insert_row(Oid object)
{
	Relation rel = table_open(table_oid("large_objects"), RowExclusiveLock);
	EState *estate = CreateExecutorState();
	ResultRelInfo *result = makeNode(ResultRelInfo);
	TupleTableSlot *slot = table_slot_create(rel, NULL);

	InitResultRelInfo(result, rel, 0, NULL, 0);
	ExecOpenIndices(result, false);
	writeset_relation_lock(RelationGetRelid(rel), RowExclusiveLock);
	ExecClearTuple(slot);
	slot->tts_values[0] = ObjectIdGetDatum(object);
	slot->tts_isnull[0] = false;
	ExecStoreVirtualTuple(slot);
	ExecSimpleRelationInsert(result, estate, slot);
	ExecCloseIndices(result);
	ExecDropSingleTupleTableSlot(slot);
	FreeExecutorState(estate);
	table_close(rel, NoLock);
	CommandCounterIncrement(); /* the statement may use the row: lo_put(lo_create(0), ...) */
}

static void delete_row(Oid object)
{
	Relation rel = table_open(table_oid("large_objects"), RowExclusiveLock);
	ItemPointerData tid;
	TM_FailureData failure;

	writeset_relation_lock(RelationGetRelid(rel), RowExclusiveLock);
	if (!find_row(rel, object, &tid) ||
		table_tuple_delete(rel, &tid, GetCurrentCommandId(true), GetLatestSnapshot(),
						   InvalidSnapshot, true, &failure, false) != TM_Ok)
		raise_changed(object);
	table_close(rel, NoLock);
	CommandCounterIncrement();
}

/* ---- scope ---- */

/* Whether every node has the tables that it needs to replay captured changes. */
static bool all_have_tables(void)
{
	static bool known = false; /* the extension is never downgraded */

	return known || (known = node_properties_extension_everywhere());
}

bool largeobject_is_shared(void)
{
	static LocalTransactionId warned = InvalidLocalTransactionId;

	if (nodedb_shared == NULL || apply_active || !nodedb_replicate_ddl ||
		!session_in_replicated_database() ||
		pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_NONE ||
		!OidIsValid(get_relname_relid("large_objects", nodedb_schema_oid())))
	{
		session_note_local_write();
		return false;
	}
	/* A member that is not running does not know the others' versions. This raises an error. */
	if (pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_RUNNING)
		session_before_utility();
	if (warned == pg_lxid(MyProc))
		return false;
	if (all_have_tables())
		return true;
	warned = pg_lxid(MyProc);
	session_note_local_write();
	ereport(
		WARNING,
		(errmsg("large objects are not replicated until all nodes are upgraded"),
		 errhint("Upgrade all servers, then run ALTER EXTENSION nodedb UPDATE on one of them.")));
	return false;
}

/* Whether changes to this object are replicated. If so, this also locks the object. */
static bool is_shared_object(Oid object)
{
	static LocalTransactionId warned = InvalidLocalTransactionId;

	if (!largeobject_is_shared())
		return false;
	if (largeobject_lock(object))
		return true;
	STOP_EVENT("object-missing");
	/* Another transaction can create it at any moment, and it must not count as node-local then. */
	if (!LargeObjectExists(object))
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						errmsg("large object %u does not exist", object)));
	if (largeobject_lock(object))
		return true;
	session_note_local_write();
	if (warned != pg_lxid(MyProc))
		ereport(
			WARNING,
			(errmsg("large object %u exists only on this node", object),
			 errdetail("It was created before the cluster replicated large objects, or with "
					   "nodedb.replicate_ddl = off. Other nodes do not see changes to it."),
			 errhint("To create a replicated copy, call lo_from_bytea(0, lo_get(%u)).", object)));
	warned = pg_lxid(MyProc);
	return false;
}

/*
 * Choose an OID. PostgreSQL's counter is nearly equal on all nodes, so concurrent transactions
 * would collide. Each session instead counts up from a random start. OIDs stay below 2^31, because
 * some clients treat them as signed.
 */
static Oid new_object(void)
{
	static Oid next = InvalidOid;

	if (next == InvalidOid || next >= PG_INT32_MAX)
		next = (Oid) pg_prng_uint64_range(&pg_global_prng_state, 1 << 24, PG_INT32_MAX - (1 << 20));
	while (LargeObjectExists(next))
		next++;
	return next++;
}

/* Another node may have just dropped an object with the requested OID. */
static Oid prepare_creation(Oid requested)
{
	read_function_begin();
	if (!OidIsValid(requested))
		return new_object();
	if (LargeObjectExists(requested))
		read_function_await_latest();
	return requested;
}

static void capture_creation(Oid object)
{
	insert_row(object);
	largeobject_capture(LO_CREATED, object, 0, NULL, 0, largeobject_role_name(GetUserId()));
}

static Oid create_object(Oid object)
{
	if (!largeobject_is_shared())
		return DatumGetObjectId(largeobject_call(be_lo_create, ObjectIdGetDatum(object), 0, 0));
	PreventCommandIfReadOnly("lo_create()");
	object = prepare_creation(object);
	(void) largeobject_call(be_lo_create, ObjectIdGetDatum(object), 0, 0);
	capture_creation(object);
	return object;
}

/* ---- descriptors ---- */

/* The object of each descriptor that lo_open() has opened for writing in this transaction. */
static struct
{
	LocalTransactionId lxid;
	int n;
	Oid *objects; /* lives as long as the process */
} opened;

static void note_opened(int fd, Oid object)
{
	if (fd >= opened.n)
	{
		int n = Max(64, fd * 2);

		opened.objects = opened.objects == NULL
							 ? MemoryContextAlloc(TopMemoryContext, n * sizeof(Oid))
							 : repalloc(opened.objects, n * sizeof(Oid));
		memset(opened.objects + opened.n, 0, (n - opened.n) * sizeof(Oid));
		opened.n = n;
	}
	if (opened.lxid != pg_lxid(MyProc))
		memset(opened.objects, 0, opened.n * sizeof(Oid));
	opened.lxid = pg_lxid(MyProc);
	opened.objects[fd] = object;
}

/* Returns InvalidOid if the descriptor is invalid, is read-only, or was opened from C. */
static Oid object_of(int fd)
{
	return fd >= 0 && fd < opened.n && opened.lxid == pg_lxid(MyProc) ? opened.objects[fd]
																	  : InvalidOid;
}

/* ---- the functions ---- */

Datum nodedb_lo_create(PG_FUNCTION_ARGS)
{
	function_check_original(fcinfo, F_LO_CREATE);
	PG_RETURN_OID(create_object(PG_GETARG_OID(0)));
}

Datum nodedb_lo_creat(PG_FUNCTION_ARGS)
{
	function_check_original(fcinfo, F_LO_CREAT);
	PG_RETURN_OID(create_object(InvalidOid));
}

Datum nodedb_lo_import(PG_FUNCTION_ARGS)
{
	Oid object = PG_NARGS() > 1 ? PG_GETARG_OID(1) : InvalidOid;
	int64 position = 0;

	function_check_original(fcinfo, PG_NARGS() > 1 ? F_LO_IMPORT_TEXT_OID : F_LO_IMPORT_TEXT);
	if (!largeobject_is_shared())
		return PG_NARGS() > 1 ? largeobject_call(be_lo_import_with_oid, PG_GETARG_DATUM(0),
												 PG_GETARG_DATUM(1), 0)
							  : largeobject_call(be_lo_import, PG_GETARG_DATUM(0), 0, 0);
	PreventCommandIfReadOnly("lo_import()");
	object = prepare_creation(object);
	(void) largeobject_call(be_lo_import_with_oid, PG_GETARG_DATUM(0), ObjectIdGetDatum(object), 0);
	capture_creation(object);
	for (;;)
	{
		bytea *piece;
		int len;

		CHECK_FOR_INTERRUPTS();
		PushActiveSnapshot(GetLatestSnapshot());
		piece = DatumGetByteaPP(DirectFunctionCall3(be_lo_get_fragment, ObjectIdGetDatum(object),
													Int64GetDatum(position),
													Int32GetDatum(PIECE_BYTES)));
		PopActiveSnapshot();
		len = (int) VARSIZE_ANY_EXHDR(piece);
		if (len == 0)
			break;
		largeobject_capture(LO_WRITTEN, object, position, VARDATA_ANY(piece), len, NULL);
		pfree(piece);
		position += len;
	}
	PG_RETURN_OID(object);
}

Datum nodedb_lo_from_bytea(PG_FUNCTION_ARGS)
{
	Oid object = PG_GETARG_OID(0);
	bytea *data = PG_GETARG_BYTEA_PP(1);

	function_check_original(fcinfo, F_LO_FROM_BYTEA);
	if (!largeobject_is_shared())
		return largeobject_call(be_lo_from_bytea, ObjectIdGetDatum(object), PointerGetDatum(data),
								0);
	PreventCommandIfReadOnly("lo_from_bytea()");
	object = prepare_creation(object);
	(void) largeobject_call(be_lo_from_bytea, ObjectIdGetDatum(object), PointerGetDatum(data), 0);
	capture_creation(object);
	capture_data(object, 0, VARDATA_ANY(data), VARSIZE_ANY_EXHDR(data));
	PG_RETURN_OID(object);
}

Datum nodedb_lo_put(PG_FUNCTION_ARGS)
{
	Oid object = PG_GETARG_OID(0);
	int64 position = PG_GETARG_INT64(1);
	bytea *data = PG_GETARG_BYTEA_PP(2);
	bool shared;

	function_check_original(fcinfo, F_LO_PUT);
	PreventCommandIfReadOnly("lo_put()");
	read_function_await_latest();
	shared = is_shared_object(object);
	(void) largeobject_call(be_lo_put, ObjectIdGetDatum(object), Int64GetDatum(position),
							PointerGetDatum(data));
	if (shared)
		capture_data(object, position, VARDATA_ANY(data), VARSIZE_ANY_EXHDR(data));
	PG_RETURN_VOID();
}

static Datum call_reader(PGFunction original, FunctionCallInfo fcinfo)
{
	Datum result;

	read_function_push_snapshot();
	result = original(fcinfo);
	PopActiveSnapshot();
	return result;
}

Datum largeobject_get(PG_FUNCTION_ARGS)
{
	return call_reader(PG_NARGS() > 1 ? be_lo_get_fragment : be_lo_get, fcinfo);
}

Datum largeobject_export(PG_FUNCTION_ARGS)
{
	return call_reader(be_lo_export, fcinfo);
}

Datum nodedb_lo_open(PG_FUNCTION_ARGS)
{
	bool for_writing = (PG_GETARG_INT32(1) & INV_WRITE) != 0;
	int fd;

	function_check_original(fcinfo, F_LO_OPEN);
	if (for_writing)
		read_function_await_latest();
	fd = DatumGetInt32(call_reader(be_lo_open, fcinfo));
	note_opened(fd, for_writing ? PG_GETARG_OID(0) : InvalidOid);
	PG_RETURN_INT32(fd);
}

/* A descriptor for writing has no snapshot, and reads the latest contents. */
Datum largeobject_read(PG_FUNCTION_ARGS)
{
	if (OidIsValid(object_of(PG_GETARG_INT32(0))))
		read_function_await_latest();
	return be_loread(fcinfo);
}

static Datum call_seek(PGFunction original, FunctionCallInfo fcinfo)
{
	if (OidIsValid(object_of(PG_GETARG_INT32(0))) && PG_GETARG_INT32(2) == SEEK_END)
		read_function_await_latest();
	return original(fcinfo);
}

Datum largeobject_seek(PG_FUNCTION_ARGS)
{
	return call_seek(be_lo_lseek, fcinfo);
}

Datum largeobject_seek64(PG_FUNCTION_ARGS)
{
	return call_seek(be_lo_lseek64, fcinfo);
}

Datum nodedb_lowrite(PG_FUNCTION_ARGS)
{
	int fd = PG_GETARG_INT32(0);
	bytea *data = PG_GETARG_BYTEA_PP(1);
	Oid object = object_of(fd);
	bool shared;
	int64 position = 0;
	int written;

	function_check_original(fcinfo, F_LOWRITE);
	PreventCommandIfReadOnly("lowrite()");
	if (!OidIsValid(object))
		return be_lowrite(fcinfo); /* unseen.c refuses the write */
	shared = is_shared_object(object);
	if (shared)
		position = DatumGetInt64(DirectFunctionCall1(be_lo_tell64, Int32GetDatum(fd)));
	written =
		DatumGetInt32(largeobject_call(be_lowrite, Int32GetDatum(fd), PointerGetDatum(data), 0));
	if (shared)
		capture_data(object, position, VARDATA_ANY(data), written);
	PG_RETURN_INT32(written);
}

static Datum truncate_object(int fd, int64 len)
{
	Oid object = object_of(fd);
	bool shared;
	Datum result;

	PreventCommandIfReadOnly("lo_truncate()");
	if (!OidIsValid(object))
		return DirectFunctionCall2(be_lo_truncate64, Int32GetDatum(fd), Int64GetDatum(len));
	shared = is_shared_object(object);
	result = largeobject_call(be_lo_truncate64, Int32GetDatum(fd), Int64GetDatum(len), 0);
	if (shared)
		largeobject_capture(LO_TRUNCATED, object, len, NULL, 0, NULL);
	return result;
}

Datum nodedb_lo_truncate(PG_FUNCTION_ARGS)
{
	function_check_original(fcinfo, F_LO_TRUNCATE);
	return truncate_object(PG_GETARG_INT32(0), PG_GETARG_INT32(1));
}

Datum nodedb_lo_truncate64(PG_FUNCTION_ARGS)
{
	function_check_original(fcinfo, F_LO_TRUNCATE64);
	return truncate_object(PG_GETARG_INT32(0), PG_GETARG_INT64(1));
}

Datum nodedb_lo_unlink(PG_FUNCTION_ARGS)
{
	Oid object = PG_GETARG_OID(0);

	function_check_original(fcinfo, F_LO_UNLINK);
	PreventCommandIfReadOnly("lo_unlink()");
	read_function_await_latest();
	/* Wait for other writers before PostgreSQL takes a lock that their applier may need. */
	(void) is_shared_object(object);
	return DirectFunctionCall1(be_lo_unlink, ObjectIdGetDatum(object));
}

/* Every drop arrives here: from lo_unlink(), from C code such as lo_manage(), and DROP OWNED. */
static void capture_drop(Oid object)
{
	if (!is_shared_object(object))
		return;
	delete_row(object);
	largeobject_capture(LO_DROPPED, object, 0, NULL, 0, NULL);
}

/* Released scripts declare this. A fast-path client now calls the function that it looked up. */
Datum nodedb_lo_function(PG_FUNCTION_ARGS)
{
	PG_RETURN_OID(PG_GETARG_OID(0));
}

void largeobject_object_access(ObjectAccessType access, Oid class, Oid object, int sub, void *arg)
{
	if (access == OAT_DROP && class == LargeObjectRelationId)
		capture_drop(object);
}
