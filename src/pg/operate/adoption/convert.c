/*
 * convert.c: converts the objects of one database, in a worker, while clients use them.
 *
 * A pass asks the catalogs what is left to do, so it can be repeated after any failure.
 *
 * Invariants:
 * 1. A transaction converts one relation, together with the sequences that it owns. Its locks
 *    exclude their writers, so a client's transaction uses each of them either as a local object or
 *    as a replicated one.
 * 2. Such a transaction flushes WAL, because a log entry that follows it may depend on it.
 * 3. A client waits behind the worker's lock request for at most TABLE_WAIT. A relation that stays
 *    locked for longer is skipped until the next pass.
 */
#include "operate/adoption/adoption_internal.h"

#include "jobs/jobs.h"
#include "state/member/databases.h"
#include "ddl/access_method.h"
#include "ddl/database/database_setup.h"
#include "ddl/ddl_internal.h"
#include "ddl/index_unshared.h"
#include "sequence/sequence.h"
#include "state/worker/background.h"
#include "state/worker/databases_run.h"
#include "stop_event.h"
#include "locks/waiting.h"
#include "util/subtransaction.h"
#include "util/unused_snapshot.h"

#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/pg_am.h"
#include "catalog/pg_foreign_data_wrapper.h"
#include "catalog/pg_foreign_server.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "commands/dbcommands.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "pgstat.h"
#include "storage/lmgr.h"
#include "tcop/utility.h"
#include "utils/guc.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"

#define TABLE_WAIT "800ms"
/* The table is locked by then. This ends a deadlock before a client's deadlock check does. */
#define SEQUENCE_WAIT "100ms"
/* After this time PostgreSQL cancels an autovacuum worker that has the lock. */
#define DEADLOCK_TIMEOUT "50ms"
#define PAUSE_MS 500 /* between two passes, so that blocked clients catch up */
#define LARGE_OBJECTS_PER_BATCH 1000

#define IS_HEAP "c.relam = (SELECT oid FROM pg_catalog.pg_am WHERE amname = 'heap')"
#define IS_LABELED                                                                                 \
	"EXISTS (SELECT FROM pg_catalog.pg_seclabel s WHERE s.classoid = c.tableoid AND s.objoid = "   \
	"c.oid"                                                                                        \
	" AND s.provider = 'nodedb' AND s.label = 'local')"

typedef void (*Conversion)(Oid relid);

typedef struct Step
{
	Conversion convert;
	Oid relid;
} Step;

/* ---- passes ---- */

/* The worker has the caller's settings with this source, which outranks PGC_S_OVERRIDE. */
static void set_for_worker(const char *name, const char *value)
{
	SetConfigOption(name, value, PGC_SUSET, PGC_S_SESSION);
}

static void begin_pass(void)
{
	set_for_worker("deadlock_timeout", DEADLOCK_TIMEOUT);
	set_for_worker("jit", "off");
	/* Event triggers belong to the application's schema changes, and these are none. */
	set_for_worker("session_replication_role", "replica");
}

static void commit_step(void)
{
	ForceSyncCommit();
	background_commit();
	background_begin();
}

/* A concurrent GRANT takes no lock, so it makes the catalog update fail. */
static bool is_busy(void *arg, const ErrorData *error)
{
	return error->sqlerrcode == ERRCODE_LOCK_NOT_AVAILABLE ||
		   error->sqlerrcode == ERRCODE_T_R_DEADLOCK_DETECTED ||
		   error->sqlerrcode == ERRCODE_T_R_SERIALIZATION_FAILURE ||
		   strcmp(error->message_id, "tuple concurrently updated") == 0;
}

static void run_step(void *arg)
{
	const Step *step = arg;

	set_for_worker("lock_timeout", TABLE_WAIT);
	step->convert(step->relid);
}

/* Convert the relations of pg_class c for which the condition holds. It can refer to `local`. */
static void convert_relations(Pass *pass, const char *activity, const char *condition,
							  Conversion convert)
{
	List *found =
		objects_query(psprintf("%s SELECT c.oid FROM pg_catalog.pg_class c WHERE c.oid >= 16384"
							   " AND c.relpersistence <> 't' AND (%s) ORDER BY c.oid",
							   objects_local, condition));
	MemoryContext context = MemoryContextSwitchTo(TopMemoryContext); /* the worker exits soon */
	List *relids = list_copy(found);
	ListCell *cell;

	MemoryContextSwitchTo(context);
	foreach (cell, relids)
	{
		Step step = {convert, lfirst_oid(cell)};

		pgstat_report_activity(STATE_RUNNING,
							   psprintf("%s: %d of %d", activity, foreach_current_index(cell) + 1,
										list_length(relids)));
		if (subtransaction_try(run_step, is_busy, &step))
			pass->converted++;
		else
		{
			pass->busy++;
			pass->busy_relation = step.relid;
		}
		commit_step();
		STOP_EVENT("adoption-relation");
	}
	set_for_worker("lock_timeout", "0");
}

/* Lock a relation and return its sequences, which are locked too. A sequence returns itself. */
static List *lock_with_sequences(Oid relid, LOCKMODE sequence_mode)
{
	List *sequences = list_make1_oid(relid);
	ListCell *cell;

	if (get_rel_relkind(relid) != RELKIND_SEQUENCE)
	{
		LockRelationOid(relid, ExclusiveLock);
		sequences = getOwnedSequences(relid);
		set_for_worker("lock_timeout", SEQUENCE_WAIT);
	}
	foreach (cell, sequences)
		LockRelationOid(lfirst_oid(cell), sequence_mode);
	return sequences;
}

static void set_local_label(Oid relid, bool is_local)
{
	ObjectAddress object;

	ObjectAddressSet(object, RelationRelationId, relid);
	if (is_local)
		ddl_mark_local(&object);
	else
		ddl_unmark_local(&object);
	CacheInvalidateRelcacheByRelid(relid);
	CommandCounterIncrement();
}

static bool is_dropped(Oid relid)
{
	return get_rel_relkind(relid) == '\0';
}

/* ---- unlogged tables ---- */

static void set_logged(Oid relid)
{
	AlterTableStmt *stmt = makeNode(AlterTableStmt);
	AlterTableCmd *command = makeNode(AlterTableCmd);
	PlannedStmt *planned = makeNode(PlannedStmt);

	LockRelationOid(relid, AccessExclusiveLock);
	if (is_dropped(relid))
		return;
	command->subtype = AT_SetLogged;
	stmt->relation =
		makeRangeVar(get_namespace_name(get_rel_namespace(relid)), get_rel_name(relid), -1);
	stmt->objtype = get_rel_relkind(relid) == RELKIND_SEQUENCE ? OBJECT_SEQUENCE : OBJECT_TABLE;
	stmt->cmds = list_make1(command);
	planned->commandType = CMD_UTILITY;
	planned->utilityStmt = (Node *) stmt;
	/* Without the hooks, because this command is not to be replicated. */
	standard_ProcessUtility(planned, "ALTER TABLE SET LOGGED", false, PROCESS_UTILITY_QUERY, NULL,
							NULL, None_Receiver, NULL);
}

/* SET LOGGED ignores a partitioned table and its indexes, which have no storage. */
static void mark_logged(Oid relid)
{
	LockRelationOid(relid, AccessExclusiveLock);
	objects_execute(
		psprintf("UPDATE pg_catalog.pg_class SET relpersistence = 'p' WHERE oid = '%u'", relid));
}

/* A logged table cannot reference an unlogged one, so referenced tables come first. */
static void set_all_logged(Pass *pass)
{
	int before;

	convert_relations(pass, "converting unlogged partitioned tables",
					  "c.relpersistence = 'u' AND c.relkind IN ('p', 'I')", mark_logged);
	do
	{
		before = pass->converted;
		convert_relations(
			pass, "rewriting unlogged tables",
			psprintf(
				"c.relpersistence = 'u' AND NOT %s AND (c.relkind = 'r' AND " IS_HEAP
				" AND NOT EXISTS (SELECT FROM pg_catalog.pg_constraint k JOIN pg_catalog.pg_class r"
				"  ON r.oid = k.confrelid WHERE k.conrelid = c.oid AND r.oid <> c.oid"
				"  AND r.relpersistence = 'u')"
				" OR c.relkind = 'S' AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend d JOIN "
				"pg_catalog.pg_class t"
				"  ON t.tableoid = d.refclassid AND t.oid = d.refobjid"
				"  WHERE d.classid = c.tableoid AND d.objid = c.oid"
				"  AND t.relpersistence = 'u'))",
				objects_of_local_extension),
			set_logged);
	} while (pass->converted > before);
}

/* ---- before the database is replicated ---- */

static void label_objects(Oid catalog, const char *query)
{
	List *oids = objects_query(query);
	ListCell *cell;

	foreach (cell, oids)
	{
		ObjectAddress object;

		ObjectAddressSet(object, catalog, lfirst_oid(cell));
		if (ddl_object_scope(&object) != DDL_CLUSTER)
			continue;
		if (catalog == RelationRelationId)
			set_local_label(object.objectId, true);
		else
			ddl_mark_local(&object);
		CommandCounterIncrement();
	}
}

static void label_dependents(Oid catalog)
{
	label_objects(
		catalog, psprintf("%s SELECT objid FROM local WHERE classid = %u", objects_local, catalog));
}

static void mark_all_replicated(Oid catalog)
{
	ListCell *cell;

	foreach (cell, objects_query(psprintf("SELECT oid FROM pg_catalog.%s", get_rel_name(catalog))))
		ddl_mark_replicated(&(ObjectAddress){catalog, lfirst_oid(cell), 0});
	CommandCounterIncrement();
}

static void adopt_foreign_data(void)
{
	mark_all_replicated(ForeignDataWrapperRelationId);
	mark_all_replicated(ForeignServerRelationId);
}

static void keep_tables_of_cron(void)
{
	CreateExtensionStmt *stmt = makeNode(CreateExtensionStmt);

	stmt->extname = "pg_cron";
	if (OidIsValid(get_relname_relid("cron_servers", nodedb_schema_oid())))
		return;
	set_for_worker("default_table_access_method", "heap");
	ddl_extension_made((Node *) stmt);
}

/*
 * A sequence without an owner or a label is replicated as soon as the cluster exists. Its label
 * defers that until its lock can be taken.
 */
void convert_prepare(void *arg)
{
	Pass *pass = arg;

	begin_pass();
	set_all_logged(pass);
	if (pass->busy > 0)
		return;
	database_install_extension(NULL);
	CommandCounterIncrement();
	label_objects(RelationRelationId,
				  "SELECT c.oid FROM pg_catalog.pg_class c WHERE c.relkind = 'S' AND NOT EXISTS ("
				  "SELECT FROM pg_catalog.pg_depend d WHERE d.classid = c.tableoid"
				  " AND d.objid = c.oid AND d.deptype IN ('a', 'i'))");
	adopt_foreign_data();
	label_dependents(RelationRelationId);
	label_dependents(ProcedureRelationId);
	label_dependents(TypeRelationId);
	keep_tables_of_cron();
	databases_mark(MyDatabaseId);
	sessions_discard_plans();
	ForceSyncCommit();
}

/* ---- to nodedb ---- */

static void adopt_relation(Oid relid)
{
	FormData_pg_class form;

	(void) lock_with_sequences(relid, ExclusiveLock);
	if (!nodedb_pg_class(relid, &form))
		return;
	set_local_label(relid, false);
	if (!OidIsValid(form.relam))
		return;
	ddl_switch_access_method(relid, true);
	ddl_name_indexes(relid);
	index_unshared_mark_invalid(relid);
}

/* Returns the highest OID of the batch, or InvalidOid if it was empty. */
static Oid register_large_objects(Oid after)
{
	List *last = objects_query(psprintf(
		"WITH batch AS (SELECT m.oid FROM pg_catalog.pg_largeobject_metadata m WHERE m.oid > '%u'"
		" AND NOT EXISTS (SELECT FROM nodedb.large_objects o WHERE o.object = m.oid)"
		" ORDER BY 1 LIMIT %d),"
		" added AS (INSERT INTO nodedb.large_objects TABLE batch ON CONFLICT DO NOTHING)"
		" SELECT oid FROM batch ORDER BY 1 DESC LIMIT 1",
		after, LARGE_OBJECTS_PER_BATCH));

	return last != NIL ? linitial_oid(last) : InvalidOid;
}

void convert_to_nodedb(void *arg)
{
	Pass *pass = arg;

	begin_pass();
	adopt_foreign_data(); /* clients may have created more */
	commit_step();
	pgstat_report_activity(STATE_RUNNING, "registering large objects");
	for (Oid last = InvalidOid; OidIsValid(last = register_large_objects(last));)
	{
		pass->converted++;
		commit_step();
	}
	/* A client may have removed an object just before its row was committed. */
	objects_execute("DELETE FROM nodedb.large_objects o WHERE NOT EXISTS ("
					"SELECT FROM pg_catalog.pg_largeobject_metadata m WHERE m.oid = o.object)");
	commit_step();
	set_all_logged(pass);
	convert_relations(
		pass, "adopting relations",
		psprintf("c.relpersistence = 'p' AND (c.relkind IN ('r', 'm', 'p') AND " IS_HEAP
				 " OR c.relkind IN ('S', 'p') AND " IS_LABELED ") AND NOT %s"
				 " AND (c.tableoid, c.oid) NOT IN (TABLE local)",
				 objects_of_local_extension),
		adopt_relation);
}

/* ---- to heap ---- */

static void release_relation(Oid relid)
{
	/* A transaction that takes a lease holds only AccessShareLock. */
	List *sequences = lock_with_sequences(relid, AccessExclusiveLock);
	FormData_pg_class form;
	ListCell *cell;

	if (!nodedb_pg_class(relid, &form))
		return;
	foreach (cell, sequences)
		sequence_make_local(lfirst_oid(cell));
	if (form.relam == nodedb_am_oid())
	{
		ddl_switch_access_method(relid, false);
		cron_table_has_left(relid, leave_cluster_continues());
	}
	if (form.relkind == RELKIND_SEQUENCE || form.relkind == RELKIND_PARTITIONED_TABLE)
		set_local_label(relid, true);
}

/* CREATE RULE "_RETURN" turns a table into a view, which still depends on the access method. */
static void release_former_tables(void)
{
	ListCell *cell;

	foreach (cell, objects_query(psprintf(
					   "SELECT c.oid FROM pg_catalog.pg_class c JOIN pg_catalog.pg_depend d"
					   " ON d.classid = c.tableoid AND d.objid = c.oid WHERE c.relkind = 'v'"
					   " AND d.refclassid = '%u' AND d.refobjid = '%u'",
					   AccessMethodRelationId, nodedb_am_oid())))
		(void) deleteDependencyRecordsForClass(RelationRelationId, lfirst_oid(cell),
											   AccessMethodRelationId, DEPENDENCY_NORMAL);
}

void convert_to_heap(void *arg)
{
	begin_pass();
	if (!OidIsValid(nodedb_am_oid()))
		return;
	release_former_tables();
	convert_relations(
		arg, "converting relations to heap",
		psprintf("NOT %s AND (c.relam = '%u' OR c.relkind IN ('S', 'p')"
				 " AND c.relpersistence = 'p' AND NOT " IS_LABELED
				 " AND (c.relkind = 'p' OR NOT EXISTS (SELECT FROM pg_catalog.pg_depend d"
				 "  WHERE d.classid = c.tableoid AND d.objid = c.oid"
				 "  AND d.deptype IN ('a', 'i'))))",
				 objects_of_local_extension, nodedb_am_oid()),
		release_relation);
}

/* ---- in the calling session ---- */

/* The worker may wait for a transaction that wants an advisory lock of this session. */
static void wait_through_worker(pid_t pid)
{
	lock_waiting_through(nodedb_shared->self, (uint32) pid);
}

/* Raise 40P01 if a transaction that has locked the relation waits for this session. */
static void check_holders(Oid database, Oid relid)
{
	LOCKTAG tag;

	SET_LOCKTAG_RELATION(tag, database, relid);
	for (const VirtualTransactionId *holder = GetLockConflicts(&tag, ExclusiveLock, NULL);
		 VirtualTransactionIdIsValid(*holder); holder++)
		sessions_check_deadlock(*holder);
}

int convert_database(Oid database, void (*function)(void *arg))
{
	Oid reported = InvalidOid;
	int converted = 0;

	for (;;)
	{
		Pass pass = {0};

		/* In the first pass, an index build may still be waiting for this session's snapshot. */
		databases_run_watched(database, function, &pass, sizeof(pass),
							  OidIsValid(reported) ? wait_through_worker : NULL);
		lock_waiting_through(0, 0);
		converted += pass.converted;
		if (pass.busy == 0)
			return converted;
		if (pass.busy_relation != reported)
			ereport(NOTICE, (errmsg_plural("waiting for %d locked relation in database \"%s\"",
										   "waiting for %d locked relations in database \"%s\"",
										   pass.busy, pass.busy, get_database_name(database)),
							 errhint("To find the sessions, run: SELECT pid FROM "
									 "pg_catalog.pg_locks WHERE database = "
									 "%u AND relation = %u",
									 database, pass.busy_relation)));
		reported = pass.busy_relation;
		unused_snapshot_release_waiters();
		check_holders(database, pass.busy_relation);
		background_sleep(PAUSE_MS);
		background_sleep(PAUSE_MS); /* the worker's exit may have ended the first sleep */
	}
}
