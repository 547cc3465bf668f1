/*
 * aside_list.c: finds, counts and reports the indexes that are set aside (aside_list.h).
 *
 * Invariant: the marks are the only record. Shared memory holds counts and wakeups, which a lease
 * worker computes again when it starts.
 */
#include "aside_list.h"

#include "state/worker/database_workers.h"
#include "state/member/databases.h"
#include "index_notes.h"
#include "stop_event.h"
#include "transaction_end.h"
#include "util/database_state.h"
#include "util/relation_name.h"

#include "access/heapam.h"
#include "access/relation.h"
#include "access/table.h"
#include "access/tableam.h"
#include "access/xact.h"
#include "catalog/index.h"
#include "catalog/pg_class.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "storage/ipc.h"
#include "storage/lmgr.h"
#include "storage/smgr.h"
#include "utils/builtins.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

#define INDEXES_SHOWN 10

PG_FUNCTION_INFO_V1(nodedb_set_aside_indexes);

/* ---- shared memory ---- */

typedef struct AsideShared
{
	pg_atomic_uint64 total_count;
	pg_atomic_uint32 locking_count; /* processes in aside_list_lock_table() */
} AsideShared;

static void init_state(void *arg)
{
	AsideState *state = arg;

	pg_atomic_init_u32(&state->index_count, 0);
	pg_atomic_init_u32(&state->has_changed, 0);
	pg_atomic_init_u32(&state->wants_comparison, 0);
}

static AsideShared *shared = NULL;
static DatabaseStates states = {sizeof(AsideState), init_state};

Size aside_list_shmem_size(void)
{
	return MAXALIGN(sizeof(AsideShared)) + database_states_size(&states);
}

void aside_list_shmem_init(void *at, bool found)
{
	shared = at;
	database_states_init(&states, (char *) at + MAXALIGN(sizeof(AsideShared)), found);
	if (found)
		return;
	pg_atomic_init_u64(&shared->total_count, 0);
	pg_atomic_init_u32(&shared->locking_count, 0);
}

AsideState *aside_list_state(void)
{
	return database_state(&states);
}

static bool has_news = false; /* in this transaction */

void aside_list_at_xact(XactEvent event)
{
	if (!has_news || (event != XACT_EVENT_COMMIT && event != XACT_EVENT_ABORT))
		return;
	has_news = false;
	pg_atomic_write_u32(&aside_list_state()->has_changed, 1);
	database_workers_wake(WORKER_LEASES, databases_current_id(), DATABASE_WORK_BUILDS);
}

void aside_list_note_change(void)
{
	(void) aside_list_state(); /* the callback must not be the first to ask for it */
	has_news = true;
}

void aside_list_request_comparison(void)
{
	pg_atomic_write_u32(&aside_list_state()->wants_comparison, 1);
	aside_list_note_change();
}

void aside_list_count_addition(void)
{
	pg_atomic_fetch_add_u64(&shared->total_count, 1);
}

static void end_locking(int code, Datum arg)
{
	pg_atomic_fetch_sub_u32(&shared->locking_count, 1);
}

void aside_list_lock_table(Oid relid, LOCKMODE mode)
{
	pg_atomic_fetch_add_u32(&shared->locking_count, 1);
	PG_ENSURE_ERROR_CLEANUP(end_locking, (Datum) 0);
	LockRelationOid(relid, mode);
	PG_END_ENSURE_ERROR_CLEANUP(end_locking, (Datum) 0);
	end_locking(0, (Datum) 0);
}

bool aside_list_is_locking(void)
{
	return pg_atomic_read_u32(&shared->locking_count) > 0;
}

uint64 aside_list_current_count(void)
{
	return database_states_sum(&states, offsetof(AsideState, index_count));
}

uint64 aside_list_total_count(void)
{
	return pg_atomic_read_u64(&shared->total_count);
}

/* ---- finding them ---- */

static RelFileLocator file_of(const FormData_pg_class *form)
{
	return (RelFileLocator){.spcOid = OidIsValid(form->reltablespace) ? form->reltablespace
																	  : MyDatabaseTableSpace,
							.dbOid = MyDatabaseId,
							.relNumber = form->relfilenode};
}

/* Returns false if the index has been dropped. */
static bool find_current_file(Oid oid, RelFileLocator *file)
{
	HeapTuple tuple;

	AcceptInvalidationMessages();
	tuple = SearchSysCache1(RELOID, ObjectIdGetDatum(oid));
	if (!HeapTupleIsValid(tuple))
		return false;
	*file = file_of((Form_pg_class) GETSTRUCT(tuple));
	ReleaseSysCache(tuple);
	return true;
}

/*
 * Looks for the fork without a lock, so that a long command on another index delays nobody. A rebuild
 * can therefore replace the file at any time. Its commit invalidates the catalog row before it removes
 * the old file, so a missing fork counts only if the row still names that file afterward.
 */
static bool may_have_mark(const FormData_pg_class *form)
{
	RelFileLocator file = file_of(form);

	if (form->relkind != RELKIND_INDEX || form->oid < FirstNormalObjectId ||
		form->relpersistence != RELPERSISTENCE_PERMANENT)
		return false;
	while (!smgrexists(smgropen(file, INVALID_PROC_NUMBER), VISIBILITYMAP_FORKNUM))
	{
		RelFileLocator tried = file;

		if (!find_current_file(form->oid, &file) || RelFileLocatorEquals(file, tried))
			return false;
	}
	return true;
}

bool aside_list_describe(Oid oid, AsideIndex *listed)
{
	Relation index;
	bool is_listed;

	*listed = (AsideIndex){.index = oid, .table = IndexGetRelation(oid, true)};
	if (!ConditionalLockRelationOid(oid, AccessShareLock))
		return OidIsValid(listed->table);
	index = try_relation_open(oid, NoLock);
	is_listed = index != NULL && index->rd_index != NULL && index->rd_index->indisvalid;
	if (is_listed)
	{
		listed->mark = index_aside_read_mark(index);
		listed->refuses_writes = index_aside_refuses_writes(index);
		is_listed = listed->mark.state != INDEX_IN_USE;
	}
	if (index != NULL)
		relation_close(index, NoLock);
	UnlockRelationOid(oid, AccessShareLock);
	return is_listed;
}

static bool is_set_aside(Oid oid)
{
	AsideIndex listed;

	return aside_list_describe(oid, &listed);
}

static bool is_unverified(Oid oid)
{
	Relation index;
	bool result = false;

	if (!ConditionalLockRelationOid(oid, AccessShareLock))
		return false;
	if ((index = try_relation_open(oid, NoLock)) != NULL)
	{
		result = index_notes_key_state(index) != KEYS_TRUSTED;
		relation_close(index, NoLock);
	}
	UnlockRelationOid(oid, AccessShareLock);
	return result;
}

static List *find_indexes(bool (*is_wanted)(Oid oid))
{
	Relation catalog = table_open(RelationRelationId, AccessShareLock);
	Snapshot snapshot = RegisterSnapshot(GetLatestSnapshot());
	TableScanDesc scan = table_beginscan(catalog, snapshot, 0, NULL);
	List *indexes = NIL;
	HeapTuple tuple;

	STOP_EVENT("indexes-listing");
	while ((tuple = heap_getnext(scan, ForwardScanDirection)) != NULL)
	{
		Form_pg_class form = (Form_pg_class) GETSTRUCT(tuple);

		if (may_have_mark(form) && is_wanted(form->oid))
			indexes = lappend_oid(indexes, form->oid);
	}
	table_endscan(scan);
	UnregisterSnapshot(snapshot);
	table_close(catalog, AccessShareLock);
	return indexes;
}

List *aside_list_indexes(void)
{
	return find_indexes(is_set_aside);
}

/* ---- reporting ---- */

static const char *state_text(const AsideIndex *listed)
{
	return listed->mark.state != INDEX_SET_ASIDE ? "rebuilding"
		   : listed->mark.failed_rebuilds > 0	 ? "failed"
												 : "waiting";
}

/* set_aside_indexes() returns setof (index, table, refuses_writes, state, failures, reason) */
Datum nodedb_set_aside_indexes(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *result = (ReturnSetInfo *) fcinfo->resultinfo;
	List *indexes = aside_list_indexes();
	ListCell *cell;

	InitMaterializedSRF(fcinfo, 0);
	foreach (cell, indexes)
	{
		AsideIndex listed;

		if (aside_list_describe(lfirst_oid(cell), &listed))
			tuplestore_putvalues(result->setResult, result->setDesc,
								 (Datum[]){ObjectIdGetDatum(listed.index),
										   ObjectIdGetDatum(listed.table),
										   BoolGetDatum(listed.refuses_writes),
										   CStringGetTextDatum(state_text(&listed)),
										   Int32GetDatum((int32) listed.mark.failed_rebuilds),
										   CStringGetTextDatum(listed.mark.reason)},
								 (bool[6]){0});
	}
	return (Datum) 0;
}

static void show_index(StringInfo out, const AsideIndex *listed)
{
	const char *name = relation_qualified_name(listed->index);

	if (name == NULL)
		return;
	appendStringInfo(out,
					 "\nWARNING: index %s is set aside on this node: %s\n  for clients: Queries on "
					 "this node do not use the index%s.\n  what to do: ",
					 name, listed->mark.reason,
					 listed->refuses_writes
						 ? ", and INSERT and UPDATE on its table fail with SQLSTATE 55000"
						 : "");
	if (listed->mark.failed_rebuilds == 0)
		appendStringInfoString(out, "Wait while the node rebuilds it.");
	else
		appendStringInfo(
			out,
			"The rebuild has failed and will be retried. Fix the cause and run REINDEX "
			"INDEX %s on this node, or drop the index.",
			name);
}

static void show_unverified(StringInfo out, Oid index)
{
	const char *name = relation_qualified_name(index);

	if (name == NULL)
		return;
	appendStringInfo(out,
					 "\nWARNING: index %s may have other keys on this node than on the other "
					 "nodes\n  for clients: If a function of the index is not really immutable, "
					 "queries may find other rows here.\n  what to do: Run REINDEX INDEX %s on "
					 "this node, which then rebuilds the index on all nodes.",
					 name, name);
}

void aside_list_show_status(StringInfo out)
{
	List *indexes = aside_list_indexes();
	uint64 elsewhere = aside_list_current_count();
	ListCell *cell;

	elsewhere -= Min(elsewhere, pg_atomic_read_u32(&aside_list_state()->index_count));
	foreach (cell, indexes)
	{
		AsideIndex listed;

		if (foreach_current_index(cell) < INDEXES_SHOWN &&
			aside_list_describe(lfirst_oid(cell), &listed))
			show_index(out, &listed);
	}
	foreach (cell, list_truncate(find_indexes(is_unverified), INDEXES_SHOWN))
		show_unverified(out, lfirst_oid(cell));
	if (elsewhere > 0)
		appendStringInfoString(out, "\nWARNING: indexes of other databases are set aside on this "
									"node\n  what to do: Call nodedb.status() in those databases.");
}
