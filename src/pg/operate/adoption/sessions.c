/*
 * sessions.c: brings the sessions that are open during a conversion up to date.
 *
 * PostgreSQL reads stored settings only when a session starts. An older session would keep creating
 * heap tables on an adopted server. So each session reads nodedb's two settings again at its first
 * statement after they have changed. RESET ALL keeps both, because it is not meant to stop the
 * replication of new tables and databases.
 *
 * Invariant: a setting is applied with the priority that it has at the start of a session. So SET,
 * connection options and the settings of roles still override it.
 */
#include "operate/adoption/adoption_internal.h"

#include "hooks.h"
#include "locks/waiting.h"
#include "state/member/databases.h"
#include "state/worker/background.h"
#include "util/process_mode.h"
#include "util/setting_lookup.h"
#include "util/setting_save.h"
#include "util/subtransaction.h"
#include "util/unused_snapshot.h"

#include "access/parallel.h"
#include "access/xact.h"
#include "catalog/pg_db_role_setting.h"
#include "catalog/pg_namespace.h"
#include "commands/dbcommands.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "storage/ipc.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/inval.h"
#include "utils/timestamp.h"

#define POLL_MS 10
#define CHECK_EVERY_MS 2000
#define PROBE_MS "50"

typedef struct Setting
{
	const char *name;
	const char *value;		 /* in a cluster */
	const char *plain_value; /* otherwise */
	GucSource source;
} Setting;

static const Setting of_database = {"default_table_access_method", "nodedb", "heap",
									PGC_S_DATABASE};
static const Setting of_server = {"nodedb.scope", "server", "database", PGC_S_GLOBAL};

static uint32 seen_changes = 0;

/* ---- stored settings ---- */

void sessions_store_setting(Oid database, bool is_set)
{
	const Setting *setting = OidIsValid(database) ? &of_database : &of_server;
	VariableSetStmt *stmt = makeNode(VariableSetStmt);
	A_Const *value = makeNode(A_Const);

	value->val.sval = *makeString(pstrdup(setting->value));
	stmt->kind = is_set ? VAR_SET_VALUE : VAR_RESET;
	stmt->name = pstrdup(setting->name);
	stmt->args = is_set ? list_make1(value) : NIL;
	AlterSetting(database, InvalidOid, stmt);
	CommandCounterIncrement();
}

void sessions_reload_settings(void)
{
	pg_atomic_fetch_add_u32(&adoption_shared->settings_changes, 1);
}

void sessions_discard_plans(void)
{
	/* Only a transaction with an ID sends its invalidations on all PostgreSQL versions. */
	(void) GetTopTransactionId();
	/* PostgreSQL resets the whole plan cache when a schema changes. */
	CacheInvalidateCatalog(NamespaceRelationId);
}

static void reload_setting(Oid database, const Setting *setting)
{
	const char *value = setting_stored_value(database, setting->name);

	if (value == NULL && strcmp(GetConfigOption(setting->name, false, false), setting->value) == 0)
		value = setting->plain_value;
	/* With this source the change is not transactional, and RESET returns to the new value. */
	if (value != NULL)
		(void) set_config_option(setting->name, value, PGC_SUSET, setting->source, GUC_ACTION_SET,
								 true, WARNING, false);
}

static void reload_if_changed(void)
{
	uint32 changes = pg_atomic_read_u32(&adoption_shared->settings_changes);

	if (likely(changes == seen_changes) || apply_active || !IsTransactionState() ||
		IsInParallelMode() || !OidIsValid(MyDatabaseId))
		return;
	reload_setting(MyDatabaseId, &of_database);
	reload_setting(InvalidOid, &of_server);
	seen_changes = changes;
}

static bool is_stored(Oid database, const Setting *setting)
{
	const char *value = setting_stored_value(database, setting->name);

	return value != NULL && strcmp(value, setting->value) == 0;
}

/*
 * Would this command remove a setting of an adopted server by RESET ALL? Then `database` is set as
 * for sessions_store_setting(). The answer depends only on the catalogs, so all nodes agree on it.
 */
static bool resets_setting(Node *stmt, Oid *database)
{
	const VariableSetStmt *set = NULL;
	const char *name = NULL;

	if (IsA(stmt, AlterDatabaseSetStmt))
	{
		set = ((AlterDatabaseSetStmt *) stmt)->setstmt;
		name = ((AlterDatabaseSetStmt *) stmt)->dbname;
	}
	else if (IsA(stmt, AlterRoleSetStmt) && ((AlterRoleSetStmt *) stmt)->role == NULL)
	{
		set = ((AlterRoleSetStmt *) stmt)->setstmt;
		name = ((AlterRoleSetStmt *) stmt)->database;
	}
	if (set == NULL || set->kind != VAR_RESET_ALL || !is_stored(InvalidOid, &of_server))
		return false;
	*database = name != NULL ? get_database_oid(name, true) : InvalidOid;
	return name == NULL || (OidIsValid(*database) && is_stored(*database, &of_database));
}

/* ---- listeners ---- */

static void forget_listener(int code, Datum arg)
{
	adoption_shared->local_listeners[pg_procno(MyProc)] = 0;
}

static void note_listener(void)
{
	static bool registered = false;
	bool is_local = adoption_member_state() == MEMBER_NONE || !databases_current_is_replicated();

	if (is_local && !registered)
	{
		before_shmem_exit(forget_listener, (Datum) 0);
		registered = true;
	}
	adoption_shared->local_listeners[pg_procno(MyProc)] = is_local ? MyProcPid : 0;
}

List *sessions_local_listeners(void)
{
	List *pids = NIL;

	for (int i = 0; i < MaxBackends; i++)
	{
		int pid = adoption_shared->local_listeners[i];

		if (pid != 0 && ProcGlobal->allProcs[i].databaseId == MyDatabaseId)
			pids = lappend_int(pids, pid);
	}
	return pids;
}

/* ---- open transactions ---- */

static void wait_briefly(void *transaction)
{
	int level = NewGUCNestLevel();

	setting_save("deadlock_timeout", "1");
	setting_save("lock_timeout", PROBE_MS);
	setting_save("log_lock_waits", "off");
	(void) VirtualXactLock(*(VirtualTransactionId *) transaction, true);
	CHECK_FOR_INTERRUPTS(); /* the timeout may have expired as the lock was granted */
	AtEOXact_GUC(true, level);
}

static bool is_timeout(void *transaction, const ErrorData *error)
{
	return error->sqlerrcode == ERRCODE_LOCK_NOT_AVAILABLE;
}

void sessions_check_deadlock(VirtualTransactionId transaction)
{
	unused_snapshot_release_waiters();
	(void) subtransaction_try(wait_briefly, is_timeout, &transaction);
}

static void wait_for_transaction(const volatile PGPROC *proc, LocalTransactionId lxid)
{
	TimestampTz checked = GetCurrentTimestamp();
	bool reported = false;

	while (pg_lxid(proc) == lxid)
	{
		VirtualTransactionId transaction;

		GET_VXID_FROM_PGPROC(transaction, *proc);
		if (transaction.localTransactionId == lxid &&
			TimestampDifferenceExceeds(checked, GetCurrentTimestamp(), CHECK_EVERY_MS))
		{
			if (!reported)
				ereport(NOTICE,
						(errmsg("waiting for the transaction of process %d to end", proc->pid)));
			reported = true;
			sessions_check_deadlock(transaction);
			checked = GetCurrentTimestamp();
		}
		if (reported)
			lock_waiting_through(nodedb_shared->self, (uint32) proc->pid);
		background_sleep(POLL_MS);
	}
	lock_waiting_end();
}

static void wait_for_transactions(List *databases, bool only_writers)
{
	LocalTransactionId *lxids = palloc0(sizeof(LocalTransactionId) * MaxBackends);

	pg_memory_barrier();
	for (int i = 0; i < MaxBackends; i++)
	{
		const volatile PGPROC *proc = &ProcGlobal->allProcs[i];

		if (proc != MyProc && list_member_oid(databases, proc->databaseId) &&
			(proc->statusFlags & PROC_IS_AUTOVACUUM) == 0 &&
			(!only_writers || TransactionIdIsValid(proc->xid)))
			lxids[i] = pg_lxid(proc);
	}
	for (int i = 0; i < MaxBackends; i++)
		if (LocalTransactionIdIsValid(lxids[i]))
			wait_for_transaction(&ProcGlobal->allProcs[i], lxids[i]);
	pfree(lxids);
}

void sessions_wait_for_writers(List *databases)
{
	wait_for_transactions(databases, true);
}

void sessions_wait_for_all(List *databases)
{
	wait_for_transactions(databases, false);
}

/* ---- hooks ---- */

void adoption_after_parse(void)
{
	reload_if_changed();
}

/* A prepared utility statement is not parsed again. */
void adoption_utility(UtilityCall *call)
{
	Oid database = InvalidOid;
	bool resets = resets_setting(call->pstmt->utilityStmt, &database);

	if (call->context != PROCESS_UTILITY_SUBCOMMAND)
		reload_if_changed();
	if (IsA(call->pstmt->utilityStmt, ListenStmt))
		note_listener();
	utility_next(call);
	if (resets)
	{
		CommandCounterIncrement();
		sessions_store_setting(database, true);
	}
}
