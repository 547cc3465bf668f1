/*
 * redirect.c: lists the built-in functions that nodedb replaces, and dispatches their calls.
 *
 * Invariants:
 * 1. Each call chooses between the original and the replacement, so no cached plan or
 *    expression keeps an outdated choice.
 * 2. All functions of one kind are replaced together, because they share state. For example,
 *    PostgreSQL's currval() does not know the values of nodedb's nextval().
 * 3. Queries and catalogs still name the original, so PostgreSQL checks its EXECUTE privilege.
 */
#include "redirect.h"

#include "advisory/advisory.h"
#include "ddl/global_index.h"
#include "hooks.h"
#include "jobs/origins.h"
#include "locks/rows.h"
#include "nodedb.h"
#include "notify/capture.h"
#include "scale/keys/handover.h"
#include "scale/keys/moved_rows.h"
#include "sequence/script_values.h"
#include "sequence/sequence.h"
#include "state/member/adoption_state.h"
#include "state/member/databases.h"
#include "util/process_mode.h"

#include "access/htup_details.h"
#include "access/transam.h"
#include "catalog/pg_language.h"
#include "catalog/pg_proc.h"
#include "commands/async.h"
#include "utils/builtins.h"
#include "utils/catcache.h"
#include "utils/fmgroids.h"
#include "utils/fmgrtab.h"
#include "utils/syscache.h"

typedef Datum Replacement(PG_FUNCTION_ARGS);

/* sequence/draw.c and sequence/position.c */
extern Replacement nodedb_nextval, nodedb_currval, nodedb_lastval, nodedb_setval,
	nodedb_setval_called, nodedb_sequence_last_value, nodedb_get_sequence_data;
/* largeobject/capture.c */
extern Replacement nodedb_lo_create, nodedb_lo_creat, nodedb_lo_import, nodedb_lo_from_bytea,
	nodedb_lo_put, nodedb_lo_open, nodedb_lo_truncate, nodedb_lo_truncate64, nodedb_lo_unlink,
	nodedb_lowrite, largeobject_get, largeobject_export, largeobject_read, largeobject_seek,
	largeobject_seek64;
/* advisory/functions.c */
extern Replacement nodedb_advisory_lock, nodedb_advisory_lock_shared, nodedb_try_advisory_lock,
	nodedb_try_advisory_lock_shared, nodedb_advisory_xact_lock, nodedb_advisory_xact_lock_shared,
	nodedb_try_advisory_xact_lock, nodedb_try_advisory_xact_lock_shared, nodedb_advisory_unlock,
	nodedb_advisory_unlock_shared, nodedb_advisory_unlock_all;
/* notify/capture.c, ddl/publication.c and activity/functions.c */
extern Replacement nodedb_pg_notify, nodedb_publication_tables, nodedb_pg_cancel_backend,
	nodedb_pg_terminate_backend;
/* operate/settings/change.c */
extern Replacement settings_reload_conf;
/* locks/blocking_pids.c */
extern Replacement blocking_pids_list, blocking_pids_include;
/* shards/listing.c */
extern Replacement listing_index_definition, listing_partition_tree;
/* notify/messages.c */
extern Replacement messages_emit;
/* decoding/functions.c */
extern Replacement slots_create_local, slots_advance, slots_get_changes, slots_get_binary_changes,
	slots_peek_changes, slots_peek_binary_changes, current_lsn_written, current_lsn_flushed;
/* sizes.c */
extern Replacement sizes_relation_size, sizes_table_size, sizes_indexes_size,
	sizes_total_relation_size, sizes_relation_filepath;
/* state/member/snapshot_names.c */
extern Replacement nodedb_export_snapshot;

/* A version of the extension, identified by the name of a function that its script adds. */
#define SINCE_0_1 "nextval"
#define SINCE_0_2 "lo_open"
#define SINCE_0_4 "pg_notify"
#define SINCE_0_6 "pg_cancel_backend"
#define SINCE_0_7 "shard_parent_name"

/* The names of these OIDs in fmgroids.h depend on the version of PostgreSQL. */
#define F_EMIT_TEXT_MESSAGE 3577
#define F_EMIT_BYTEA_MESSAGE 3578

typedef struct Redirection
{
	Oid function; /* InvalidOid if this version of PostgreSQL lacks it */
	PGFunction replacement;
	const char *since; /* the replacement applies from this version of the extension */
} Redirection;

static const Redirection redirections[] = {
	{F_NEXTVAL, nodedb_nextval, SINCE_0_1},
	{F_CURRVAL, nodedb_currval, SINCE_0_1},
	{F_LASTVAL, nodedb_lastval, SINCE_0_1},
	{F_SETVAL_REGCLASS_INT8, nodedb_setval, SINCE_0_1},
	{F_SETVAL_REGCLASS_INT8_BOOL, nodedb_setval_called, SINCE_0_1},
	{F_PG_SEQUENCE_LAST_VALUE, nodedb_sequence_last_value, SINCE_0_1},
	{PG_SEQUENCE_DATA_OID, nodedb_get_sequence_data, SINCE_0_1},
	{F_LO_CREATE, nodedb_lo_create, SINCE_0_2},
	{F_LO_CREAT, nodedb_lo_creat, SINCE_0_2},
	{F_LO_IMPORT_TEXT, nodedb_lo_import, SINCE_0_2},
	{F_LO_IMPORT_TEXT_OID, nodedb_lo_import, SINCE_0_2},
	{F_LO_FROM_BYTEA, nodedb_lo_from_bytea, SINCE_0_2},
	{F_LO_PUT, nodedb_lo_put, SINCE_0_2},
	{F_LO_OPEN, nodedb_lo_open, SINCE_0_2},
	{F_LO_TRUNCATE, nodedb_lo_truncate, SINCE_0_2},
	{F_LO_TRUNCATE64, nodedb_lo_truncate64, SINCE_0_2},
	{F_LO_UNLINK, nodedb_lo_unlink, SINCE_0_2},
	{F_LO_GET_OID, largeobject_get, SINCE_0_2},
	{F_LO_GET_OID_INT8_INT4, largeobject_get, SINCE_0_2},
	{F_LO_EXPORT, largeobject_export, SINCE_0_2},
	{F_LOREAD, largeobject_read, SINCE_0_2},
	{F_LO_LSEEK, largeobject_seek, SINCE_0_2},
	{F_LO_LSEEK64, largeobject_seek64, SINCE_0_2},
	{F_LOWRITE, nodedb_lowrite, SINCE_0_2},
	{F_PG_ADVISORY_LOCK_INT8, nodedb_advisory_lock, SINCE_0_4},
	{F_PG_ADVISORY_LOCK_INT4_INT4, nodedb_advisory_lock, SINCE_0_4},
	{F_PG_ADVISORY_LOCK_SHARED_INT8, nodedb_advisory_lock_shared, SINCE_0_4},
	{F_PG_ADVISORY_LOCK_SHARED_INT4_INT4, nodedb_advisory_lock_shared, SINCE_0_4},
	{F_PG_TRY_ADVISORY_LOCK_INT8, nodedb_try_advisory_lock, SINCE_0_4},
	{F_PG_TRY_ADVISORY_LOCK_INT4_INT4, nodedb_try_advisory_lock, SINCE_0_4},
	{F_PG_TRY_ADVISORY_LOCK_SHARED_INT8, nodedb_try_advisory_lock_shared, SINCE_0_4},
	{F_PG_TRY_ADVISORY_LOCK_SHARED_INT4_INT4, nodedb_try_advisory_lock_shared, SINCE_0_4},
	{F_PG_ADVISORY_XACT_LOCK_INT8, nodedb_advisory_xact_lock, SINCE_0_4},
	{F_PG_ADVISORY_XACT_LOCK_INT4_INT4, nodedb_advisory_xact_lock, SINCE_0_4},
	{F_PG_ADVISORY_XACT_LOCK_SHARED_INT8, nodedb_advisory_xact_lock_shared, SINCE_0_4},
	{F_PG_ADVISORY_XACT_LOCK_SHARED_INT4_INT4, nodedb_advisory_xact_lock_shared, SINCE_0_4},
	{F_PG_TRY_ADVISORY_XACT_LOCK_INT8, nodedb_try_advisory_xact_lock, SINCE_0_4},
	{F_PG_TRY_ADVISORY_XACT_LOCK_INT4_INT4, nodedb_try_advisory_xact_lock, SINCE_0_4},
	{F_PG_TRY_ADVISORY_XACT_LOCK_SHARED_INT8, nodedb_try_advisory_xact_lock_shared, SINCE_0_4},
	{F_PG_TRY_ADVISORY_XACT_LOCK_SHARED_INT4_INT4, nodedb_try_advisory_xact_lock_shared, SINCE_0_4},
	{F_PG_ADVISORY_UNLOCK_INT8, nodedb_advisory_unlock, SINCE_0_4},
	{F_PG_ADVISORY_UNLOCK_INT4_INT4, nodedb_advisory_unlock, SINCE_0_4},
	{F_PG_ADVISORY_UNLOCK_SHARED_INT8, nodedb_advisory_unlock_shared, SINCE_0_4},
	{F_PG_ADVISORY_UNLOCK_SHARED_INT4_INT4, nodedb_advisory_unlock_shared, SINCE_0_4},
	{F_PG_ADVISORY_UNLOCK_ALL, nodedb_advisory_unlock_all, SINCE_0_4},
	{F_PG_NOTIFY, nodedb_pg_notify, SINCE_0_4},
	{F_PG_GET_PUBLICATION_TABLES, nodedb_publication_tables, SINCE_0_4},
	{F_PG_EXPORT_SNAPSHOT, nodedb_export_snapshot, SINCE_0_4},
	{F_PG_CANCEL_BACKEND, nodedb_pg_cancel_backend, SINCE_0_6},
	{F_PG_TERMINATE_BACKEND, nodedb_pg_terminate_backend, SINCE_0_6},
	{F_PG_RELOAD_CONF, settings_reload_conf, SINCE_0_6},
	{F_PG_RELATION_SIZE_REGCLASS_TEXT, sizes_relation_size, SINCE_0_6},
	{F_PG_TABLE_SIZE, sizes_table_size, SINCE_0_6},
	{F_PG_INDEXES_SIZE, sizes_indexes_size, SINCE_0_6},
	{F_PG_TOTAL_RELATION_SIZE, sizes_total_relation_size, SINCE_0_6},
	{F_PG_RELATION_FILEPATH, sizes_relation_filepath, SINCE_0_6},
	{F_PG_BLOCKING_PIDS, blocking_pids_list, SINCE_0_7},
	{F_PG_ISOLATION_TEST_SESSION_IS_BLOCKED, blocking_pids_include, SINCE_0_7},
	{F_PG_GET_INDEXDEF_OID, listing_index_definition, SINCE_0_7},
	{F_PG_GET_INDEXDEF_OID_INT4_BOOL, listing_index_definition, SINCE_0_7},
	{F_PG_PARTITION_TREE, listing_partition_tree, SINCE_0_7},
	{F_EMIT_TEXT_MESSAGE, messages_emit, SINCE_0_7},
	{F_EMIT_BYTEA_MESSAGE, messages_emit, SINCE_0_7},
	{F_PG_REPLICATION_ORIGIN_CREATE, origins_create, SINCE_0_7},
	{F_PG_REPLICATION_ORIGIN_DROP, origins_drop, SINCE_0_7},
	{F_PG_REPLICATION_ORIGIN_OID, origins_oid, SINCE_0_7},
	{F_PG_REPLICATION_ORIGIN_SESSION_SETUP, origins_session_setup, SINCE_0_7},
	{F_PG_REPLICATION_ORIGIN_SESSION_RESET, origins_session_reset, SINCE_0_7},
	{F_PG_REPLICATION_ORIGIN_SESSION_PROGRESS, origins_session_progress, SINCE_0_7},
	{F_PG_REPLICATION_ORIGIN_ADVANCE, origins_advance, SINCE_0_7},
	{F_PG_REPLICATION_ORIGIN_PROGRESS, origins_progress, SINCE_0_7},
	{F_PG_SHOW_REPLICATION_ORIGIN_STATUS, origins_status, SINCE_0_7},
	{F_PG_CREATE_LOGICAL_REPLICATION_SLOT, slots_create_local, SINCE_0_7},
	{F_PG_REPLICATION_SLOT_ADVANCE, slots_advance, SINCE_0_7},
	{F_PG_LOGICAL_SLOT_GET_CHANGES, slots_get_changes, SINCE_0_7},
	{F_PG_LOGICAL_SLOT_GET_BINARY_CHANGES, slots_get_binary_changes, SINCE_0_7},
	{F_PG_LOGICAL_SLOT_PEEK_CHANGES, slots_peek_changes, SINCE_0_7},
	{F_PG_LOGICAL_SLOT_PEEK_BINARY_CHANGES, slots_peek_binary_changes, SINCE_0_7},
	{F_PG_CURRENT_WAL_LSN, current_lsn_written, SINCE_0_7},
	{F_PG_CURRENT_WAL_FLUSH_LSN, current_lsn_flushed, SINCE_0_7},
};

static PGFunction originals[lengthof(redirections)];

/* For a function in LANGUAGE internal, return the built-in function that it names. */
static Oid resolve_alias(Oid function)
{
	HeapTuple tuple = SearchSysCache1(PROCOID, ObjectIdGetDatum(function));
	Oid builtin = InvalidOid;
	bool isnull;

	if (!HeapTupleIsValid(tuple))
		return InvalidOid;
	if (((Form_pg_proc) GETSTRUCT(tuple))->prolang == INTERNALlanguageId)
	{
		char *symbol =
			TextDatumGetCString(SysCacheGetAttr(PROCOID, tuple, Anum_pg_proc_prosrc, &isnull));

		builtin = fmgr_internal_function(symbol);
		pfree(symbol);
	}
	ReleaseSysCache(tuple);
	return builtin;
}

/* Return the function's position in the table, or -1. */
static int find_redirection(Oid function)
{
	Oid builtin = function <= fmgr_last_builtin_oid ? function : resolve_alias(function);

	for (int i = 0; OidIsValid(builtin) && i < lengthof(redirections); i++)
		if (redirections[i].function == builtin)
			return i;
	return -1;
}

static bool extension_has_function(const char *name)
{
	Oid schema = nodedb_schema_oid();
	CatCList *functions = SearchSysCacheList1(PROCNAMEARGSNSP, CStringGetDatum(name));
	bool found = false;

	for (int i = 0; i < functions->n_members && !found; i++)
		found = ((Form_pg_proc) GETSTRUCT(&functions->members[i]->tuple))->pronamespace == schema;
	ReleaseSysCacheList(functions);
	return found;
}

/* A replayed command has had its cluster-wide effects at its origin. */
static bool is_replaced(const Redirection *redirection)
{
	if (unlikely(script_values != NULL) && apply_active)
		return redirection->function == F_NEXTVAL || redirection->function == F_CURRVAL ||
			   redirection->function == F_LASTVAL;
	if (sequence_was_replicated && strcmp(redirection->since, SINCE_0_1) == 0)
		return !apply_active;
	return !apply_active && databases_current_is_replicated() && !adoption_has_left() &&
		   extension_has_function(redirection->since);
}

static Datum dispatch_call(PG_FUNCTION_ARGS)
{
	int i = fcinfo->flinfo != NULL ? find_redirection(fcinfo->flinfo->fn_oid) : -1;

	if (i < 0)
		elog(ERROR, "a redirected built-in function was called without its OID");
	if (is_replaced(&redirections[i]))
		return redirections[i].replacement(fcinfo);
	/* A lock that the original takes can outlast an adoption or an update of the extension. */
	advisory_allow_local_locks();
	return originals[i](fcinfo);
}

/*
 * JIT-compiled code calls a built-in function by its symbol instead of through the table, unless
 * needs_fmgr_hook asks for the function.
 */
bool redirect_wants_call(Oid function)
{
	return find_redirection(function) >= 0;
}

void redirect_init(void)
{
	for (int i = 0; i < lengthof(redirections); i++)
		if (OidIsValid(redirections[i].function))
			originals[i] = addresses_replace_builtin(redirections[i].function, dispatch_call);
	(void) addresses_replace_builtin(F_RI_FKEY_CHECK_INS, moved_rows_check_insert);
	(void) addresses_replace_builtin(F_RI_FKEY_NOACTION_DEL, handover_no_action);
	(void) addresses_replace_builtin(F_RI_FKEY_NOACTION_UPD, handover_no_action);
	(void) addresses_replace_builtin(F_UNIQUE_KEY_RECHECK, row_locks_recheck_unique);
	(void) addresses_replace_builtin(F_BTHANDLER, global_index_btree_handler);
	addresses_replace_symbol((void *) Async_Notify, (void *) notify_send);
	addresses_replace_symbol((void *) pg_notify, (void *) notify_call);
}
