/*
 * amtest.c: the access method without cluster: a module for one scratch server that keeps what transactions would have put into the log.
 *
 * It links the sources of src/pg/tableam and stands in for the session: at pre-commit the body goes to the end of the file amtest.log, from where
 * amtest_replay() applies it in another database. Bodies are handed over in pieces of changing length.
 */
#include "nodedb.h"

#include <unistd.h>

#include "access/xact.h"
#include "catalog/pg_type.h"
#include "state/member/conversion.h"
#include "state/member/major_upgrade.h"
#include "session/subscription.h"
#include "state/applier/aside_list.h"
#include "jobs/jobs.h"
#include "operate/compare/compare.h"
#include "operate/settings/settings.h"
#include "state/member/damage.h"
#include "state/replica/move_state.h"
#include "state/replica/resharded.h"
#include "state/member/databases.h"
#include "state/member/disk_space.h"
#include "ddl/catalog_guard.h"
#include "ddl/ddl.h"
#include "ddl/extension_effects.h"
#include "ddl/extension_rows.h"
#include "ddl/index_digest.h"
#include "ddl/index_outdated.h"
#include "ddl/index_unshared.h"
#include "ddl/truncate.h"
#include "ddl/trust_checks.h"
#include "executor/spi.h"
#include "fmgr.h"
#include "largeobject/largeobject.h"
#include "locks/on_conflict.h"
#include "locks/rows.h"
#include "scale/keys/keys.h"
#include "scope.h"
#include "sequence/sequence.h"
#include "session/local_writers.h"
#include "session/read.h"
#include "session/session.h"
#include "session/copy_order.h"
#include "state/commit/schema_version.h"
#include "stop_event.h"
#include "state/member/node_properties.h"
#include "shmem.h"
#include "transaction_end.h"
#include "storage/fd.h"
#include "storage/lmgr.h"
#include "apply/apply.h"
#include "capture/compressed.h"
#include "capture/parts.h"
#include "capture/value_names.h"
#include "capture/writeset.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/snapmgr.h"
#include "state/commit/wal_mark.h"
#include "state/member/witness.h"

PG_MODULE_MAGIC;

PG_FUNCTION_INFO_V1(amtest_keys);
PG_FUNCTION_INFO_V1(amtest_body_len);
PG_FUNCTION_INFO_V1(amtest_replay);
PG_FUNCTION_INFO_V1(amtest_apply);
PG_FUNCTION_INFO_V1(amtest_utility);
PG_FUNCTION_INFO_V1(amtest_lock);

void		_PG_init(void);

NodedbShared *nodedb_shared = NULL;	/* no cluster: one group */
int			nodedb_writeset_memory = 16384;
int			nodedb_max_transaction_size = 4096;
int			nodedb_bulk_keys = 100000;
List	   *ddl_rewriting = NIL;
static char *log_path = NULL;
static int	before_write_calls = 0;

/* ---- what the other modules do in the real library ---- */

void nodedb_show_applying(const char *schema, const char *table)
{
}

void session_before_write(Relation rel)
{
	before_write_calls++;
}

bool databases_current_is_home(void)
{
	return true;
}

Oid databases_current_id(void)
{
	return DATABASE_ID_HOME;
}

/* A single server has no other nodes to compare with, so no table is ever out of service. */
DamageShared *damage_shared = NULL;

bool damage_is_listed(Oid relid)
{
	return false;
}

bool damage_note_mismatch(Oid relid)
{
	return false;
}

void damage_refuse_if_listed(Relation rel)
{
}

void damage_add(Oid relid, const char *name, const char *reason)
{
}

void resharded_check(Oid relid, Snapshot snapshot)
{
}

void aside_list_note_change(void)
{
}

void aside_list_note_duplicate(void)
{
}

void aside_list_request_comparison(void)
{
}

void move_state_check_standby(Relation rel)
{
}

void subscription_note_local_change(Oid relid)
{
}

void aside_list_count_addition(void)
{
}

void aside_list_lock_table(Oid relid, LOCKMODE mode)
{
	LockRelationOid(relid, mode);
}

void catalog_guard_accept(Oid catalog, Oid object, CommandId command)
{
}

void bulk_prepare_note_failed_build(Oid schema, const char *index)
{
}

void index_digest_note_build(Relation index)
{
}

struct DigestedBuild *index_digest_begin(Relation table, Relation index, BuildScan *scan)
{
	return NULL;
}

void index_digest_end(struct DigestedBuild *build)
{
}

bool index_digest_watch(Relation table, Relation index)
{
	return false;
}

void index_digest_end_watch(Relation index, bool has_computed_keys, bool is_digested)
{
}

int index_outdated_count_changes(Oid index)
{
	return 0;
}

bool		trust_checks_adds_partition = false;

bool trust_checks_is_validation(Relation rel, Snapshot snapshot, uint32 flags)
{
	return false;
}

bool range_is_comparable(Oid relid)
{
	return false;
}

uint32 witness_count_data_voters(void)
{
	return 3;
}

void compare_note_difference(void)
{
}

bool node_properties_agree(const char *name)
{
	return false;
}

void session_note_local_write(void)
{
}

void schema_version_refresh_caches(void)
{
}

void copy_order_note_buffer(Relation rel, const CopyLines *lines)
{
}

void read_cascade_note_change(Relation rel)
{
}

void copy_order_before_removal(Relation rel)
{
}

uint64 schema_version_is_behind(const SchemaVersion *coordinator)
{
	return 0;
}

char *nodedb_stop_at = "";

void stop_event_wait(const char *name)
{
}

void read_duplicate_begin_scan(void)
{
}

void read_duplicate_found(Relation rel, ItemPointer root, ItemPointer version)
{
}

void sequence_row_applied(Relation rel, TupleTableSlot *slot)
{
}

void restore_point_row_applied(Relation rel, TupleTableSlot *slot)
{
}

void compare_row_applied(Relation rel, TupleTableSlot *slot)
{
}

void wal_mark_as_schema_change(void)
{
}

void wal_mark_row_applied(Relation rel)
{
}

void origins_row_applied(Relation rel, TupleTableSlot *slot, bool is_deleted)
{
}

void settings_row_applied(Relation rel)
{
}

void ddl_build_row_applied(Relation rel)
{
}

void ddl_rewrite_check(Oid relid)
{
}

void notifications_collect(const char *channel, const char *payload)
{
}

bool lock_sessions_holds(void)
{
	return false;
}

void		visits_before_schema_change(void);

void visits_before_schema_change(void)
{
}

void		visits_before_emptying(Oid relid);

void visits_before_emptying(Oid relid)
{
}

/* A truncation is captured as deletions here, so no body has a 'Z' record. */
bool truncate_capture(Relation rel)
{
	return false;
}

void truncate_replay(Oid relid, uint8 flags, bool is_repeated)
{
	elog(ERROR, "unexpected truncation");
}

void truncate_log(const List *relids, uint8 flags)
{
	elog(ERROR, "unexpected truncation");
}

/* Every table is local. */
bool replicas_table_is_remote(Relation rel)
{
	return false;
}

NdGroupId replicas_table_group(Relation rel)
{
	return 1;
}

bool replica_status_is_sole_survivor(NdGroupId group)
{
	return false;
}

Oid			held_rows_loading = InvalidOid;

bool held_rows_exist(Relation rel)
{
	return true;
}

void held_rows_begin_schema_change(void)
{
}

void held_rows_end_schema_change(bool at_origin)
{
}

HeapTuple remote_row_version(Relation rel, ItemPointer tid)
{
	elog(ERROR, "unexpected request for a remote row");
}

void local_writers_note_change(void)
{
}

void cluster_snapshot_wait_for_older(void)
{
}

void read_before_index_scan(Relation rel)
{
}

void on_conflict_watch_indexes(Relation rel)
{
}

void claims_note_change(Relation rel, HeapTuple old, TupleTableSlot *row)
{
}

void moved_rows_note_removal(Relation rel)
{
}

void arbiters_before_insert(Relation rel, CommandId command)
{
}

void row_locks_value_found(void)
{
}

void row_locks_before_insert(Relation rel, TupleTableSlot *row, bool duplicate_fails)
{
}

List *row_locks_before_update(Relation rel, ItemPointer tid, TupleTableSlot *row)
{
	return NIL;
}

void row_locks_after_update(Relation rel, TM_Result result, List *new_values)
{
}

void row_locks_before_delete(Relation rel, ItemPointer tid)
{
}

bool row_locks_before_lock(Relation rel, ItemPointer tid, LockTupleMode mode, LockWaitPolicy policy)
{
	return true;
}

void row_locks_after(TM_Result result)
{
}

/* Without cluster locks, heap can follow an updated row itself. */
bool row_locks_find_latest(Relation rel, ItemPointer tid)
{
	return false;
}

bool row_locks_is_own_version(Relation rel, ItemPointer tid)
{
	return false;
}

bool session_in_replicated_database(void)
{
	return true;
}

bool ddl_refills(void)
{
	return false;
}

bool ddl_is_running(void)
{
	return false;
}

DdlScope ddl_relation_scope(Oid relid)
{
	return DDL_CLUSTER;
}

/* No extension's script runs here. */
bool extension_effects_any_compared;

bool extension_effects_has_next_row(Oid relid, bool advances)
{
	return false;
}

bool extension_rows_note(Relation rel, bool changes)
{
	return false;
}

bool largeobject_replay(Relation rel, TupleTableSlot **slots, int n)
{
	return false;
}

bool ddl_look_ahead(const char *data, Size len, bool is_first)
{
	return false;
}

void ddl_apply(const char *data, Size len)
{
	if (ActiveSnapshotSet())
		elog(ERROR, "a snapshot is pushed while a utility command runs");
	PushActiveSnapshot(GetTransactionSnapshot());
	SPI_connect();
	if (SPI_execute(pnstrdup(data, len), false, 0) < 0)
		elog(ERROR, "utility command failed");
	SPI_finish();
	PopActiveSnapshot();
}

/* ---- the log ---- */

static void append_body(void)
{
	uint64		len = writeset_body_len();
	FILE	   *file = AllocateFile(log_path, "ab");
	char		piece[7777];

	if (file == NULL)
		elog(ERROR, "could not open \"%s\": %m", log_path);
	fwrite(&len, sizeof(len), 1, file);
	for (uint64 at = 0; at < len; at += sizeof(piece))
	{
		Size		n = Min(sizeof(piece), len - at);

		writeset_read(at, piece, n);
		fwrite(piece, n, 1, file);
	}
	FreeFile(file);
}

static void transaction_event(XactEvent event, void *arg)
{
	direct_heap_at_xact(event);
	value_tokens_at_xact(event);
	if (event == XACT_EVENT_PRE_COMMIT && writeset_has_ops() && log_path != NULL && log_path[0] != '\0')
	{
		if (before_write_calls == 0)
			elog(ERROR, "rows were captured without asking the session");
		append_body();
	}
	if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_ABORT)
	{
		writeset_reset();
		before_write_calls = 0;
	}
}

static void subtransaction_event(SubXactEvent event, SubTransactionId self, SubTransactionId parent, void *arg)
{
	value_names_at_subxact(event, self);
	direct_heap_at_subxact(event);
	writeset_subxact(event);
}

typedef struct Source
{
	FILE	   *file;			/* or */
	const char *bytes;
	uint64		left;
	unsigned	calls;
} Source;

static bool fetch(void *ctx, StringInfo buf)
{
	Source	   *source = ctx;
	Size		piece = 1 + (source->calls++ * 7919) % 50000;
	Size		n = Min(source->left, piece);

	if (n == 0)
		return false;
	enlargeStringInfo(buf, n);
	if (source->file == NULL)
	{
		appendBinaryStringInfo(buf, source->bytes, n);
		source->bytes += n;
	}
	else
	{
		if (fread(buf->data + buf->len, n, 1, source->file) != 1)
			elog(ERROR, "the log is cut short");
		buf->len += n;
	}
	source->left -= n;
	return true;
}

static uint64 apply_one(Source *source)
{
	ApplyBody  *body = apply_begin(NULL);

	apply_feed(body, fetch, source);
	return apply_end(body);
}

/* amtest_replay(path, from): apply all bodies from this offset on; returns the offset behind. */
Datum amtest_replay(PG_FUNCTION_ARGS)
{
	char	   *path = text_to_cstring(PG_GETARG_TEXT_PP(0));
	FILE	   *file = AllocateFile(path, "rb");
	uint64		len;
	int64		end;

	if (file == NULL)
		PG_RETURN_INT64(0);
	fseeko(file, PG_GETARG_INT64(1), SEEK_SET);
	PopActiveSnapshot();		/* as in the applier: none is pushed */
	while (fread(&len, sizeof(len), 1, file) == 1)
	{
		Source		source = {.file = file, .left = len};

		(void) apply_one(&source);
		if (ActiveSnapshotSet())
			elog(ERROR, "apply left a snapshot behind");
	}
	PushActiveSnapshot(GetTransactionSnapshot());
	end = ftello(file);
	FreeFile(file);
	PG_RETURN_INT64(end);
}

/* amtest_apply(bytes): apply one body given as it is. */
Datum amtest_apply(PG_FUNCTION_ARGS)
{
	bytea	   *body = PG_GETARG_BYTEA_PP(0);
	Source		source = {.bytes = VARDATA_ANY(body), .left = VARSIZE_ANY_EXHDR(body)};

	PG_RETURN_INT64(apply_one(&source));
}

/* ---- what the transaction holds ---- */

static int compare_keys(const void *a, const void *b)
{
	const EntryKey *x = a;
	const EntryKey *y = b;

	return x->hash != y->hash ? (x->hash < y->hash ? -1 : 1) : x->mode - y->mode;
}

/* Keys as 'hash/mode', ascending, without repeats. */
Datum amtest_keys(PG_FUNCTION_ARGS)
{
	uint32		n_parts;
	TxnPart    *part = parts_make(&n_parts);	/* there is one */
	EntryKey   *keys = part->keys;
	uint32		n = part->n_keys;
	Datum	   *texts = palloc(Max(n, 1) * sizeof(Datum));
	int			count = 0;

	qsort(keys, n, sizeof(EntryKey), compare_keys);
	for (uint32 i = 0; i < n; i++)
		if (i == 0 || compare_keys(&keys[i - 1], &keys[i]) != 0)
			texts[count++] = CStringGetTextDatum(psprintf("%016llx/%d", (unsigned long long) keys[i].hash, keys[i].mode));
	PG_RETURN_ARRAYTYPE_P(construct_array(texts, count, TEXTOID, -1, false, TYPALIGN_INT));
}

Datum amtest_body_len(PG_FUNCTION_ARGS)
{
	PG_RETURN_INT64(writeset_body_len());
}

/* amtest_utility(sql): run it here and put it into the body. */
Datum amtest_utility(PG_FUNCTION_ARGS)
{
	char	   *sql = text_to_cstring(PG_GETARG_TEXT_PP(0));

	session_before_write(NULL);
	SPI_connect();
	if (SPI_execute(sql, false, 0) < 0)
		elog(ERROR, "utility command failed");
	SPI_finish();
	value_names_before_command();
	writeset_utility(sql, strlen(sql));
	PG_RETURN_VOID();
}

Datum amtest_lock(PG_FUNCTION_ARGS)
{
	writeset_relation_lock(PG_GETARG_OID(0), PG_GETARG_INT32(1));
	PG_RETURN_VOID();
}

void disk_space_check_write(Relation rel)
{
}

void disk_space_check_replay(Relation rel)
{
}

void index_unshared_note_build(Relation index)
{
}

void _PG_init(void)
{
	DefineCustomBoolVariable("amtest.lz4", "", NULL, &compressed_has_lz4, compressed_has_lz4, PGC_USERSET, 0, NULL, NULL, NULL);
	DefineCustomStringVariable("amtest.log", "File that bodies are appended to.", NULL, &log_path, "", PGC_USERSET, 0, NULL, NULL, NULL);
	DefineCustomIntVariable("amtest.writeset_memory", "kB before a body spills.", NULL, &nodedb_writeset_memory, 16384, 1, 1000000,
							PGC_USERSET, 0, NULL, NULL, NULL);
	DefineCustomIntVariable("amtest.max_transaction_size", "MB of a body.", NULL, &nodedb_max_transaction_size, 4096, 1, 100000,
							PGC_USERSET, 0, NULL, NULL, NULL);
	DefineCustomIntVariable("amtest.bulk_keys", "Keys before escalation.", NULL, &nodedb_bulk_keys, 100000, 1, 100000000, PGC_USERSET, 0,
							NULL, NULL, NULL);
	RegisterXactCallback(transaction_event, NULL);
	RegisterSubXactCallback(subtransaction_event, NULL);
}

bool
conversion_is_running(void)
{
	return false;
}

int
major_upgrade_cluster_version(void)
{
	return OWN_MAJOR;
}

void
cron_row_applied(Relation rel)
{
}

void
subscription_row_applied(Relation rel, TupleTableSlot *slot)
{
}

bool
replicas_are_partial(void)
{
	return false;
}

bool
replicas_group_is_remote(NdGroupId group)
{
	return false;
}
