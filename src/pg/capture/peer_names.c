/*
 * peer_names.c: checks the names that a transaction has sent to replicas (peer_names.h).
 */
#include "peer_names.h"

#include "value_names.h"
#include "writeset_internal.h"

#include "hooks.h"
#include "shmem.h"
#include "state/replica/replicas.h"
#include "util/hash_table.h"
#include "util/process_mode.h"

#include "access/htup_details.h"
#include "access/transam.h"
#include "access/xact.h"
#include "catalog/pg_proc.h"
#include "storage/proc.h"
#include "utils/builtins.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

#define HARMLESS_SLOTS 31

typedef struct SentName
{
	Oid catalog;
	Oid object;
	uint64 fingerprint;
} SentName;

static HTAB *sent; /* a set of SentName, in TopTransactionContext */
static LocalTransactionId sent_lxid = InvalidLocalTransactionId;
/* This process's caches show the schema change at this index, and all names in `sent` held there. */
static uint64 checked_index;
/* Of the first request since the names were forgotten. In a branch, of the current request. */
static SchemaVersion agreed;
static LocalTransactionId agreed_lxid = InvalidLocalTransactionId;
static bool is_branch;
/* Some row versions that are newer than that, but have taken no other's name. */
static struct
{
	Oid object;
	TransactionId writer;
} harmless[HARMLESS_SLOTS];
static uint64 epoch;
static int open_query_count;

static uint64 hash_function_text(HeapTuple row, AttrNumber column, uint64 seed)
{
	bool is_null;
	Datum stored = SysCacheGetAttr(PROCOID, row, column, &is_null);
	const char *value = is_null ? "" : TextDatumGetCString(stored);

	return nd_checksum(value, strlen(value), seed);
}

static uint64 fingerprint(const NameCatalog *catalog, HeapTuple row)
{
	Oid schema;
	const char *name = value_objects_name(catalog, row, &schema);
	uint64 hash = nd_checksum(name, strlen(name), schema);

	if (catalog->relation != ProcedureRelationId)
		return hash;
	/* A running query keeps a function's old body too. */
	hash = hash_function_text(row, Anum_pg_proc_prosrc, hash);
	return hash_function_text(row, Anum_pg_proc_probin, hash);
}

static bool has_names(void)
{
	return sent_lxid == pg_lxid(MyProc) && sent_lxid != InvalidLocalTransactionId;
}

void peer_names_note(const NameCatalog *catalog, Oid object, HeapTuple row)
{
	if (is_branch)
		peer_names_check_object(catalog, object);
	if (is_branch || apply_active || !replicas_are_partial())
		return;
	/* No other transaction can change this one's own version, but a rollback can remove it. */
	if (TransactionIdIsCurrentTransactionId(HeapTupleHeaderGetXmin(row->t_data)))
	{
		epoch++;
		return;
	}
	if (!has_names())
	{
		sent = hash_table_create("nodedb sent names", 8, sizeof(SentName), sizeof(SentName),
								 TopTransactionContext);
		sent_lxid = pg_lxid(MyProc);
	}
	(void) hash_search(sent, &(SentName){catalog->relation, object, fingerprint(catalog, row)},
					   HASH_ENTER, NULL);
}

uint64 peer_names_epoch(void)
{
	return epoch;
}

void peer_names_forget(void)
{
	epoch++;
	if (has_names())
		hash_destroy(sent);
	sent_lxid = agreed_lxid = InvalidLocalTransactionId;
}

static void count_closed_query(void *arg)
{
	open_query_count--;
}

/* An open cursor or a calling statement can still hold an encoded request. */
void peer_names_executor_start(QueryDesc *query, const ExecutorCall *call)
{
	MemoryContextCallback *at_end;

	if (open_query_count == 0 && !is_branch)
		peer_names_forget();
	executor_next(query, call);
	if (nodedb_shared == NULL || !replicas_are_partial())
		return;
	at_end = MemoryContextAllocZero(query->estate->es_query_cxt, sizeof(*at_end));
	at_end->func = count_closed_query;
	MemoryContextRegisterResetCallback(query->estate->es_query_cxt, at_end);
	open_query_count++;
}

void peer_names_raise_changed(const NameCatalog *catalog)
{
	ereport(ERROR,
			(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
			 errmsg("could not serialize access due to a concurrent schema change"),
			 errdetail("Another transaction has renamed, replaced or dropped the %s that this "
					   "transaction uses on a remote table.",
					   catalog->noun),
			 errhint("Retry the transaction.")));
}

static void check_name(const SentName *name)
{
	const NameCatalog *catalog = value_objects_catalog(name->catalog);
	HeapTuple row = SearchSysCache1(catalog->oid_cache, ObjectIdGetDatum(name->object));

	if (!HeapTupleIsValid(row) || fingerprint(catalog, row) != name->fingerprint)
		peer_names_raise_changed(catalog);
	ReleaseSysCache(row);
}

static void agree_on(const SchemaVersion *version)
{
	agreed = *version;
	agreed_lxid = pg_lxid(MyProc);
	memset(harmless, 0, sizeof(harmless));
}

static void check_sent_names(void)
{
	HASH_SEQ_STATUS scan;
	const SentName *name;

	hash_seq_init(&scan, sent);
	while ((name = hash_seq_search(&scan)) != NULL)
		check_name(name);
}

void peer_names_check(const SchemaVersion *version)
{
	if (agreed_lxid != pg_lxid(MyProc))
	{
		agree_on(version);
	}
	/* The replica returns a request whose sender has not applied its last schema change. */
	if (version->changed == checked_index || version->applied < version->changed ||
		!IsTransactionState())
		return;
	schema_version_refresh_caches(); /* also for the names in the reply */
	if (has_names())
		check_sent_names();
	checked_index = version->changed;
}

void peer_names_serve(const SchemaVersion *version)
{
	is_branch = true;
	agree_on(version);
}

/* The active snapshot is not newer than the agreed version, so it shows the name from before. */
static void check_row_version(const NameCatalog *catalog, Oid object, HeapTuple row)
{
	TransactionId writer = HeapTupleHeaderGetXmin(row->t_data);
	int slot = (int) (object % HARMLESS_SLOTS);

	if (TransactionIdIsCurrentTransactionId(writer) ||
		!XidInMVCCSnapshot(writer, GetActiveSnapshot()) ||
		(harmless[slot].object == object && harmless[slot].writer == writer))
		return;
	if (value_names_differ_under(catalog, object, row, GetActiveSnapshot()))
		peer_names_raise_changed(catalog);
	harmless[slot].object = object;
	harmless[slot].writer = writer;
}

void peer_names_check_object(const NameCatalog *catalog, Oid object)
{
	HeapTuple row;

	if (agreed_lxid != pg_lxid(MyProc) || apply_active || !OidIsValid(object) ||
		!ActiveSnapshotSet() || schema_version_is_behind(&agreed) == 0)
		return;
	row = SearchSysCache1(catalog->oid_cache, ObjectIdGetDatum(object));
	if (!HeapTupleIsValid(row))
		peer_names_raise_changed(catalog);
	check_row_version(catalog, object, row);
	ReleaseSysCache(row);
}
