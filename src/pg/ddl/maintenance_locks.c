/*
 * maintenance_locks.c: keeps the writers of all nodes out of a table while this node rebuilds its
 * files with REINDEX, CLUSTER, VACUUM FULL or SET TABLESPACE.
 *
 * These commands change nothing that other nodes see. But a write on another node would make this
 * node's applier wait for the command's lock, and with it every later commit. So the command takes
 * the cluster's table lock first, and the writer waits instead. Other nodes can still read the table.
 *
 * No such lock keeps the applier away from a system catalog or from one of nodedb's tables. The
 * command gives way instead (give_way.h), and tries that table again.
 *
 * PostgreSQL has no hook before it locks a table, and the cluster's lock cannot be taken after it
 * (locks/tables.c). A command that processes several tables in separate transactions therefore runs
 * as one command for each table. This is the innermost utility hook, so that nodedb's other modules
 * see the client's command only.
 *
 * Invariants:
 * 1. A user who may not process a table does not lock it. A command that PostgreSQL is going to
 *    refuse is passed on unchanged.
 * 2. A command waits for the lock of a table only when it holds none of an earlier table, unless
 *    PostgreSQL processes both in one transaction.
 * 3. A node that is not ready takes no cluster locks, so that it can be repaired or maintained
 *    alone. apply/maintenance.c then limits the applier's wait, as it does if the lock is lost.
 *    A node that is only behind takes them, because the command itself may have caused that.
 */
#include "index_maintenance.h"

#include "hooks.h"
#include "locks/owner.h"
#include "locks/tables.h"
#include "placement.h"
#include "scope.h"
#include "session/session.h"
#include "shard_tree.h"
#include "state/applier/give_way.h"
#include "state/member/databases.h"
#include "state/replica/replicas.h"
#include "transaction_end.h"
#include "util/latch_sleep.h"
#include "util/lock_attempts.h"
#include "util/process_mode.h"
#include "util/rights.h"
#include "util/subtransaction.h"

#include "access/heapam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xlog.h"
#include "catalog/catalog.h"
#include "catalog/index.h"
#include "catalog/namespace.h"
#include "catalog/pg_database.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_largeobject.h"
#include "catalog/pg_largeobject_metadata.h"
#include "catalog/pg_namespace.h"
#include "commands/dbcommands.h"
#include "commands/defrem.h"
#include "commands/tablespace.h"
#include "commands/user.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "storage/bufmgr.h"
#include "storage/lmgr.h"
#include "storage/proc.h"
#include "storage/standby.h"
#include "tcop/pquery.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"

#define GIVE_WAY_PAUSE_MS 500

/* VACUUM commits once before it opens its table, so that table's locks outlive one transaction. */
static struct
{
	LockRelId tables[2]; /* the second one is a catalog of large objects */
	int count;			 /* 0 if no VACUUM FULL holds a lock */
	bool has_begun;		 /* the first transaction has committed */
} vacuuming;

/* The locks for a catalog of large objects. */
typedef struct CatalogLock
{
	Oid catalog;
	Oid table;
	LOCKMODE mode;
	TableLockWait wait;
	LockAttempts attempts;
	bool has_table;
} CatalogLock;

/* The part of a command that processes one table. */
typedef struct Step
{
	const UtilityCall *call;
	Oid relid; /* the table or one of its indexes */
	void (*run)(const struct Step *step);
	VacuumRelation *vacuumed; /* only for VACUUM */
} Step;

/* ---- relations and privileges ---- */

/* The pg_class rows of this database, as Form_pg_class, without other sessions' temporary ones. */
static List *list_relations(void)
{
	Relation catalog = table_open(RelationRelationId, AccessShareLock);
	TableScanDesc scan = table_beginscan_catalog(catalog, 0, NULL);
	List *relations = NIL;
	HeapTuple tuple;

	while ((tuple = heap_getnext(scan, ForwardScanDirection)) != NULL)
	{
		Form_pg_class form = (Form_pg_class) GETSTRUCT(tuple);

		if (form->relpersistence != RELPERSISTENCE_TEMP ||
			isTempOrTempToastNamespace(form->relnamespace))
			relations =
				lappend(relations, memcpy(palloc(CLASS_TUPLE_SIZE), form, CLASS_TUPLE_SIZE));
	}
	table_endscan(scan);
	table_close(catalog, AccessShareLock);
	return relations;
}

static bool is_index(char relkind)
{
	return relkind == RELKIND_INDEX || relkind == RELKIND_PARTITIONED_INDEX;
}

static bool has_rows(char relkind)
{
	return relkind == RELKIND_RELATION || relkind == RELKIND_MATVIEW;
}

static Oid table_of(Oid relid)
{
	return is_index(get_rel_relkind(relid)) ? IndexGetRelation(relid, true) : relid;
}

static bool stores_large_objects(Oid table)
{
	return table == LargeObjectRelationId || table == LargeObjectMetadataRelationId;
}

/* Like table_of(), but a TOAST table counts as part of its table. */
static Oid main_table_of(Oid relid)
{
	Oid table = table_of(relid);
	ListCell *cell;

	foreach (cell, get_rel_relkind(table) == RELKIND_TOASTVALUE ? list_relations() : NIL)
		if (((Form_pg_class) lfirst(cell))->reltoastrelid == table)
			table = ((Form_pg_class) lfirst(cell))->oid;
	return table;
}

/*
 * The replicated table that this table, index or TOAST table stores rows of, or InvalidOid. For
 * large objects it is nodedb.large_objects, which all their writers lock.
 */
static Oid find_replicated_table(Oid relid)
{
	Oid table = main_table_of(relid);

	if (!databases_current_is_replicated())
		return InvalidOid;
	if (stores_large_objects(table))
		return get_relname_relid("large_objects", nodedb_schema_oid());
	return has_rows(get_rel_relkind(table)) && get_rel_namespace(table) != nodedb_schema_oid() &&
				   ddl_relation_scope(table) == DDL_CLUSTER
			   ? table
			   : InvalidOid;
}

/* Whether the commit order may need this relation, although no cluster lock protects it. */
static bool must_give_way(Oid relid)
{
	Oid table = main_table_of(relid);

	if (!OidIsValid(table) || nodedb_maintenance_wait < 0 || !give_way_node_serves())
		return false;
	if (!databases_current_is_replicated())
		return IsSharedRelation(table);
	return IsCatalogRelationOid(table) ? !stores_large_objects(table)
									   : get_rel_namespace(table) == nodedb_schema_oid();
}

static bool needs_own_command(Oid relid)
{
	return OidIsValid(find_replicated_table(relid)) || must_give_way(relid);
}

static bool any_needs_own_command(const List *relids)
{
	ListCell *cell;

	foreach (cell, relids)
		if (needs_own_command(lfirst_oid(cell)))
			return true;
	return false;
}

static bool owns_table(Oid relid)
{
	FormData_pg_class form;

	return nodedb_pg_class(table_of(relid), &form) && has_privs_of_role(GetUserId(), form.relowner);
}

static bool may_maintain(Oid relid)
{
	bool missing = false;

	return owns_table(relid) ||
		   (ACL_MAINTAIN != 0 && pg_class_aclcheck_ext(table_of(relid), GetUserId(), ACL_MAINTAIN,
													   &missing) == ACLCHECK_OK);
}

/* Whether the user may run a command that names this table or index. */
static bool may_name(Oid relid)
{
	Oid schema = get_rel_namespace(relid);

	return may_maintain(relid) && OidIsValid(schema) &&
		   object_aclcheck(NamespaceRelationId, schema, GetUserId(), ACL_USAGE) == ACLCHECK_OK;
}

static bool owns_database(void)
{
	return has_privs_of_role(GetUserId(), GetSysCacheOid1(DATABASEOID, Anum_pg_database_datdba,
														  ObjectIdGetDatum(MyDatabaseId)));
}

static bool maintains_all_tables(void)
{
	Oid role = get_role_oid("pg_maintain", true);

	return OidIsValid(role) && has_privs_of_role(GetUserId(), role);
}

static bool is_option_on(const List *options, const char *name)
{
	bool is_on = false;
	ListCell *cell;

	foreach (cell, options)
		if (strcmp(lfirst_node(DefElem, cell)->defname, name) == 0)
			is_on = defGetBoolean(lfirst(cell));
	return is_on;
}

static Oid find_named(const RangeVar *name)
{
	return name != NULL ? RangeVarGetRelid(name, NoLock, true) : InvalidOid;
}

/* ---- the lock ---- */

static void try_catalog_lock(void *arg)
{
	CatalogLock *lock = arg;

	lock->has_table = false;
	(void) table_locks_exclude_writers(lock->table, lock->mode, lock->wait);
	lock->has_table = true;
	lock_attempts_limit(&lock->attempts, lock->wait == TABLE_LOCK_NOWAIT ? 1 : lock_attempt_ms());
	LockRelationOid(lock->catalog, lock->mode);
	CHECK_FOR_INTERRUPTS(); /* the timeout may have expired as the lock was granted */
	lock_attempts_restore(&lock->attempts);
}

static bool ends_only_attempt(void *arg, const ErrorData *error)
{
	const CatalogLock *lock = arg;

	lock_attempts_restore(&lock->attempts);
	return lock->has_table && lock->wait != TABLE_LOCK_NOWAIT &&
		   lock_attempts_may_retry(&lock->attempts, error);
}

/*
 * A transaction that has read a large object holds the catalog, and may yet write one. The command
 * gives up the table's lock again and again, so that this is no deadlock.
 */
static void lock_large_objects(Oid catalog, Oid table, LOCKMODE mode, TableLockWait wait)
{
	CatalogLock lock = {catalog, table, mode, wait, lock_attempts_begin()};

	while (!subtransaction_try(try_catalog_lock, ends_only_attempt, &lock))
		CHECK_FOR_INTERRUPTS();
}

/* Returns the table that it has locked for this relation, or InvalidOid if none was needed. */
static Oid exclude_writers(Oid relid, LOCKMODE local_mode, TableLockWait wait)
{
	Oid table = find_replicated_table(relid);

	if (!OidIsValid(table) || !give_way_node_serves())
		return InvalidOid;
	/* The guard must be able to abort a block that keeps the lock while its client is idle. */
	if (IsTransactionBlock())
		session_before_utility();
	else if (replicas_group_is_remote(placement_group(table)))
		return InvalidOid; /* its files are empty, and the applier does not write them */
	else if (stores_large_objects(table_of(relid)))
	{
		lock_large_objects(table_of(relid), table, local_mode, wait);
		return table;
	}
	return table_locks_exclude_writers(table, local_mode, wait) ? table : InvalidOid;
}

/* Writers lock the table first, and then its shards in any order. */
static void lock_sharded(Oid relid, LOCKMODE local_mode)
{
	ListCell *cell;

	if (!databases_current_is_replicated() || !give_way_node_serves())
		return;
	if (IsTransactionBlock())
		session_before_utility();
	(void) table_locks_exclude_writers(relid, local_mode, TABLE_LOCK_QUEUE);
	if (get_rel_name(relid) == NULL)
		return; /* it was dropped during the wait */
	foreach (cell, find_inheritance_children(relid, NoLock))
		(void) exclude_writers(lfirst_oid(cell), local_mode, TABLE_LOCK_QUEUE);
}

/* The name can mean another relation after the wait. */
static void lock_named(const RangeVar *name, LOCKMODE local_mode, bool (*is_allowed)(Oid relid))
{
	Oid locked = InvalidOid;
	Oid relid;

	while ((relid = find_named(name)) != locked && OidIsValid(relid) && is_allowed(relid))
	{
		if (shard_tree_is_sharded(relid))
			lock_sharded(relid, local_mode);
		else if (shard_tree_is_sharded(table_of(relid))) /* readers lock its parts in any order */
			lock_sharded(table_of(relid), AccessExclusiveLock);
		else
			(void) exclude_writers(relid, local_mode, TABLE_LOCK_QUEUE);
		locked = relid;
	}
}

/* ---- one command for each table ---- */

/* The caller may change the statement of the result, which is in a context of its own. */
static UtilityCall begin_part(const UtilityCall *whole)
{
	UtilityCall part = *whole;

	MemoryContextSwitchTo(
		AllocSetContextCreate(CurrentMemoryContext, "nodedb maintenance", ALLOCSET_DEFAULT_SIZES));
	part.pstmt = copyObject(whole->pstmt);
	return part;
}

/* pgaudit considers a command to be running until its memory is freed. */
static void end_part(const UtilityCall *part)
{
	MemoryContext context = GetMemoryChunkContext(part->pstmt);

	MemoryContextSwitchTo(MemoryContextGetParent(context));
	MemoryContextDelete(context);
	index_maintenance_commit();
}

/* Returns NULL if the relation has been dropped since it was listed. */
static RangeVar *name_of(Oid relid)
{
	char *name = get_rel_name(relid);
	char *schema = get_namespace_name(get_rel_namespace(relid));

	return name != NULL && schema != NULL ? makeRangeVar(schema, name, -1) : NULL;
}

/* Locks the relation's table, so that the name stays valid. Returns NULL if it has been dropped. */
static RangeVar *lock_listed(Oid relid, LOCKMODE mode)
{
	Oid table = table_of(relid);

	if (!OidIsValid(table))
		return NULL;
	(void) exclude_writers(table, Max(mode, ExclusiveLock), TABLE_LOCK_QUEUE);
	LockRelationOid(table, mode);
	return name_of(relid);
}

/*
 * A command for a schema or a partitioned table includes tables that the user may not name.
 * PostgreSQL runs their functions as their owner. A subcommand fires no event trigger.
 */
static void run_listed(UtilityCall *part, Oid relid)
{
	Rights user;

	if (may_name(relid))
	{
		utility_next(part);
		return;
	}
	part->context = PROCESS_UTILITY_SUBCOMMAND;
	user = rights_of_nodedb(rights_search_path());
	utility_next(part);
	rights_back(&user);
}

/* ---- giving way ---- */

static void run_attempt(void *step)
{
	((Step *) step)->run(step);
}

/* The abort leaves the active portal and its memory alone, as in a procedure's ROLLBACK. */
static void restart_transaction(MemoryContext attempt)
{
	MemoryContext caller = MemoryContextGetParent(attempt);

	AbortCurrentTransaction();
	if (ActivePortal != NULL)
		ActivePortal->portalSnapshot = NULL;
	StartTransactionCommand();
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(attempt);
	latch_sleep(GIVE_WAY_PAUSE_MS, PG_WAIT_EXTENSION);
	EnsurePortalSnapshotExists();
}

/* VACUUM also skips a table with a warning if it may not process it, or cannot lock it. */
static void report_given_up(const Step *step, const char *table)
{
	ereport(step->vacuumed != NULL ? WARNING : ERROR,
			(errcode(ERRCODE_OBJECT_IN_USE),
			 errmsg("could not rebuild \"%s\" without delaying this node's commits", table),
			 errdetail("Replication needs this table. The command gave way to it, and has left the "
					   "table unchanged."),
			 errhint("Run the command outside a transaction block when there are fewer writes, or "
					 "drain the node and set nodedb.maintenance_wait to -1 in this session.")));
}

static void run_step(Step *step)
{
	MemoryContext caller = CurrentMemoryContext;
	TimestampTz began = GetCurrentTimestamp();
	const char *name = must_give_way(step->relid) ? get_rel_name(table_of(step->relid)) : NULL;

	if (name == NULL)
	{
		step->run(step);
		return;
	}
	do
	{
		MemoryContext attempt =
			AllocSetContextCreate(caller, "nodedb maintenance attempt", ALLOCSET_SMALL_SIZES);

		MemoryContextSwitchTo(attempt);
		if (give_way_try(run_attempt, step))
		{
			MemoryContextSwitchTo(caller);
			MemoryContextDelete(attempt);
			return;
		}
		restart_transaction(attempt);
	} while (!TimestampDifferenceExceeds(began, GetCurrentTimestamp(), nodedb_maintenance_wait));
	report_given_up(step, name);
}

static void run_unchanged(const Step *step)
{
	UtilityCall part = begin_part(step->call);

	utility_next(&part);
	end_part(&part);
}

/* Runs a command that names at most one table, or that needs no splitting. */
static void run_named(UtilityCall *call, const RangeVar *name, LOCKMODE local_mode, bool may_commit)
{
	Step step = {.call = call, .relid = find_named(name), .run = run_unchanged};

	if (!must_give_way(step.relid))
	{
		lock_named(name, local_mode, may_maintain);
		utility_next(call);
	}
	else if (may_commit)
		run_step(&step);
	else if (!give_way_try(utility_next_callback, call))
		report_given_up(&step, name->relname);
}

/* ---- REINDEX ---- */

static bool may_use_tablespace(const ReindexStmt *stmt)
{
	ListCell *cell;

	foreach (cell, stmt->params)
		if (strcmp(lfirst_node(DefElem, cell)->defname, "tablespace") == 0)
		{
			Oid space = get_tablespace_oid(defGetString(lfirst(cell)), false);

			if (space != MyDatabaseTableSpace &&
				!DatumGetBool(DirectFunctionCall2(has_tablespace_privilege_id,
												  ObjectIdGetDatum(space),
												  CStringGetTextDatum("CREATE"))))
				return false;
		}
	return true;
}

/* The partitions that have files, if the user may process this partitioned table or index. */
static List *list_partitions(Oid relid, char relkind)
{
	List *partitions = NIL;
	ListCell *cell;

	if (get_rel_relkind(relid) != relkind || !may_maintain(relid))
		return NIL;
	foreach (cell, find_all_inheritors(relid, NoLock, NULL))
	{
		char kind = get_rel_relkind(lfirst_oid(cell));

		if (RELKIND_HAS_STORAGE(kind))
			partitions = lappend_oid(partitions, lfirst_oid(cell));
	}
	return partitions;
}

/* The tables with indexes in one schema, or in all. The catalogs are left out. */
static List *list_indexed_tables(Oid schema)
{
	List *tables = NIL;
	ListCell *cell;

	foreach (cell, list_relations())
	{
		Form_pg_class form = lfirst(cell);

		if (has_rows(form->relkind) && (form->relhasindex || OidIsValid(form->reltoastrelid)) &&
			!IsCatalogRelationOid(form->oid) &&
			(!OidIsValid(schema) || form->relnamespace == schema))
			tables = lappend_oid(tables, form->oid);
	}
	return tables;
}

/* The catalogs, with pg_class first. With the option TABLESPACE, PostgreSQL skips them all. */
static List *list_catalogs(const ReindexStmt *stmt)
{
	List *catalogs = list_make1_oid(RelationRelationId);
	ListCell *cell;

	foreach (cell, stmt->params)
		if (strcmp(lfirst_node(DefElem, cell)->defname, "tablespace") == 0)
			return NIL;
	foreach (cell, list_relations())
	{
		Form_pg_class form = lfirst(cell);

		if (has_rows(form->relkind) && IsCatalogRelationOid(form->oid) &&
			(!form->relisshared || may_maintain(form->oid)))
			catalogs = list_append_unique_oid(catalogs, form->oid);
	}
	return catalogs;
}

static bool may_reindex_database(const ReindexStmt *stmt)
{
	return (stmt->name == NULL || strcmp(stmt->name, get_database_name(MyDatabaseId)) == 0) &&
		   (owns_database() || maintains_all_tables());
}

/* The relations that PostgreSQL would process in separate transactions, or NIL. */
static List *list_reindexed(const ReindexStmt *stmt)
{
	Oid schema;

	if (stmt->kind == REINDEX_OBJECT_INDEX)
		return list_partitions(find_named(stmt->relation), RELKIND_PARTITIONED_INDEX);
	if (stmt->kind == REINDEX_OBJECT_TABLE)
		return list_partitions(find_named(stmt->relation), RELKIND_PARTITIONED_TABLE);
	if (is_option_on(stmt->params, "concurrently"))
		return NIL;
	if (stmt->kind == REINDEX_OBJECT_SYSTEM)
		return may_reindex_database(stmt) ? list_catalogs(stmt) : NIL;
	if (stmt->kind == REINDEX_OBJECT_DATABASE && !may_reindex_database(stmt))
		return NIL;
	if (stmt->kind == REINDEX_OBJECT_DATABASE)
		return list_concat(PG_REINDEX_DATABASE_INCLUDES_CATALOGS ? list_catalogs(stmt) : NIL,
						   list_indexed_tables(InvalidOid));
	schema = get_namespace_oid(stmt->name, true);
	if (!OidIsValid(schema) ||
		!(object_ownercheck(NamespaceRelationId, schema, GetUserId()) || maintains_all_tables()))
		return NIL;
	return list_concat(schema == PG_CATALOG_NAMESPACE ? list_catalogs(stmt) : NIL,
					   list_indexed_tables(schema));
}

static void reindex_catalogs(const UtilityCall *call)
{
	UtilityCall part = begin_part(call);

	castNode(ReindexStmt, part.pstmt->utilityStmt)->kind = REINDEX_OBJECT_SYSTEM;
	utility_next(&part);
	end_part(&part);
}

static void reindex_listed(const Step *step)
{
	UtilityCall part = begin_part(step->call);
	ReindexStmt *stmt = castNode(ReindexStmt, part.pstmt->utilityStmt);
	bool concurrently = is_option_on(stmt->params, "concurrently");
	Oid relid = step->relid;

	if (stmt->kind != REINDEX_OBJECT_INDEX)
		stmt->kind = REINDEX_OBJECT_TABLE;
	stmt->name = NULL;
	stmt->relation = concurrently ? name_of(relid) : lock_listed(relid, ShareLock);
	if (stmt->relation != NULL && concurrently)
		utility_next(&part);
	else if (stmt->relation != NULL)
		run_listed(&part, relid);
	end_part(&part);
}

/*
 * Even with CONCURRENTLY, PostgreSQL first collects SHARE locks on all partitions. It would block
 * the applier on one while it waits for a writer of another, who waits for the applier. The role
 * cannot be switched across commits, so another role's partitions need the whole command. It then
 * takes those locks on all nodes. Returns true in that case.
 */
static bool lock_partitions_of_others(const ReindexStmt *stmt, const List *partitions)
{
	bool may_name_all = true;
	ListCell *cell;

	foreach (cell, partitions)
		may_name_all &= may_name(lfirst_oid(cell));
	if (may_name_all)
		return false;
	foreach (cell, find_all_inheritors(find_named(stmt->relation), NoLock, NULL))
		if (give_way_node_serves())
			(void) table_locks_acquire(table_of(lfirst_oid(cell)), ShareLock, TABLE_LOCK_QUEUE);
	return true;
}

/* The applier finds rows through indexes, so row locks must wait too. SHARE would admit them. */
static void run_reindex(UtilityCall *call, const ReindexStmt *stmt, bool may_commit)
{
	bool concurrently = is_option_on(stmt->params, "concurrently");
	List *relids = may_commit && may_use_tablespace(stmt) ? list_reindexed(stmt) : NIL;
	ListCell *cell;

	if (!any_needs_own_command(relids) || (concurrently && lock_partitions_of_others(stmt, relids)))
	{
		run_named(call, concurrently ? NULL : stmt->relation, ExclusiveLock, may_commit);
		return;
	}
	if (stmt->kind == REINDEX_OBJECT_DATABASE && PG_REINDEX_DATABASE_INCLUDES_CATALOGS &&
		linitial_oid(relids) != RelationRelationId)
		reindex_catalogs(call);
	foreach (cell, relids)
		run_step(&(Step){.call = call, .relid = lfirst_oid(cell), .run = reindex_listed});
}

/* ---- CLUSTER ---- */

/* A rewrite would give an outdated index its new keys on this node alone. */
static void rebuild_outdated_indexes(const List *relids, bool may_process_all, bool may_commit)
{
	List *tables = NIL;
	const ListCell *cell;

	foreach (cell, relids)
		if (may_process_all || may_maintain(lfirst_oid(cell)))
			tables = lappend_oid(tables, table_of(lfirst_oid(cell)));
	if (databases_current_is_replicated() && give_way_node_serves())
		index_maintenance_before_rewrite(tables, may_commit);
}

/* Unlike get_index_isclustered(), this accepts an index that has been dropped. */
static bool is_clustered_on(Oid index)
{
	HeapTuple tuple = SearchSysCache1(INDEXRELID, ObjectIdGetDatum(index));
	bool result = HeapTupleIsValid(tuple) && ((Form_pg_index) GETSTRUCT(tuple))->indisclustered;

	if (HeapTupleIsValid(tuple))
		ReleaseSysCache(tuple);
	return result;
}

/* PostgreSQL marks only the shards' indexes. Returns the table's index that all of those belong to. */
static Oid find_index_of_shard_marks(Oid table)
{
	ListCell *cell;

	foreach (cell, shard_tree_is_sharded(table) ? list_relations() : NIL)
	{
		Oid index = ((Form_pg_class) lfirst(cell))->oid;
		List *parts;
		int marked = 0;

		if (((Form_pg_class) lfirst(cell))->relkind != RELKIND_PARTITIONED_INDEX ||
			IndexGetRelation(index, true) != table)
			continue;
		parts = list_partitions(index, RELKIND_PARTITIONED_INDEX);
		while (marked < list_length(parts) && is_clustered_on(list_nth_oid(parts, marked)))
			marked++;
		if (marked > 0 && marked == list_length(parts))
			return index;
	}
	return InvalidOid;
}

/* The indexes by which PostgreSQL would cluster in separate transactions, or NIL. */
static List *list_clustering_indexes(const ClusterStmt *stmt)
{
	Oid table = find_named(stmt->relation);
	List *indexes = NIL;
	ListCell *cell;

	if (stmt->relation != NULL)
	{
		Oid index = OidIsValid(table) && stmt->indexname != NULL
						? get_relname_relid(stmt->indexname, get_rel_namespace(table))
						: find_index_of_shard_marks(table);

		return OidIsValid(index) && IndexGetRelation(index, true) == table &&
					   get_index_isvalid(index)
				   ? list_partitions(index, RELKIND_PARTITIONED_INDEX)
				   : NIL;
	}
	foreach (cell, list_relations())
		if (((Form_pg_class) lfirst(cell))->relkind == RELKIND_INDEX)
			indexes = lappend_oid(indexes, ((Form_pg_class) lfirst(cell))->oid);
	return indexes;
}

static bool is_cluster_target(const ClusterStmt *stmt, Oid index)
{
	return (stmt->relation != NULL || is_clustered_on(index)) && may_maintain(index);
}

static void cluster_listed(const Step *step)
{
	Oid index = step->relid;
	UtilityCall part = begin_part(step->call);
	ClusterStmt *stmt = castNode(ClusterStmt, part.pstmt->utilityStmt);
	RangeVar *name = lock_listed(index, AccessExclusiveLock);

	if (name != NULL && is_cluster_target(stmt, index))
	{
		stmt->relation = name_of(table_of(index));
		stmt->indexname = name->relname;
		run_listed(&part, index);
	}
	end_part(&part);
}

static void run_cluster(UtilityCall *call, const ClusterStmt *stmt, bool may_commit)
{
	List *indexes = may_commit ? list_clustering_indexes(stmt) : NIL;
	List *targets = NIL;
	ListCell *cell;

	foreach (cell, indexes)
		if (is_cluster_target(stmt, lfirst_oid(cell)))
			targets = lappend_oid(targets, lfirst_oid(cell));
	rebuild_outdated_indexes(targets != NIL ? targets : list_make1_oid(find_named(stmt->relation)),
							 false, may_commit);
	if (!any_needs_own_command(targets))
	{
		run_named(call, stmt->relation, AccessExclusiveLock, may_commit);
		return;
	}
	foreach (cell, targets)
		run_step(&(Step){.call = call, .relid = lfirst_oid(cell), .run = cluster_listed});
}

/* ---- VACUUM FULL ---- */

/* A VacuumRelation with an OID for each table. PostgreSQL checks the privileges as it opens them. */
static List *list_vacuumed(const VacuumStmt *stmt)
{
	List *tables = NIL;
	ListCell *cell;
	ListCell *child;

	foreach (cell, stmt->rels == NIL ? list_relations() : NIL)
	{
		Form_pg_class form = lfirst(cell);

		if (has_rows(form->relkind) || form->relkind == RELKIND_PARTITIONED_TABLE)
			tables = lappend(tables, makeVacuumRelation(NULL, form->oid, NIL));
	}
	foreach (cell, stmt->rels)
	{
		const VacuumRelation *named = lfirst_node(VacuumRelation, cell);
		Oid relid = OidIsValid(named->oid) ? named->oid : find_named(named->relation);

		if (!OidIsValid(relid))
			return NIL;
		tables = lappend(tables, makeVacuumRelation(named->relation, relid, named->va_cols));
		if (!OidIsValid(named->oid) && named->relation->inh &&
			(PG_VACUUM_INCLUDES_CHILDREN || get_rel_relkind(relid) == RELKIND_PARTITIONED_TABLE))
			for_each_from(child, find_all_inheritors(relid, NoLock, NULL), 1) tables =
				lappend(tables, makeVacuumRelation(NULL, lfirst_oid(child), named->va_cols));
	}
	return tables;
}

static void keep_lock(Oid relid)
{
	LockRelId table = {.relId = relid, .dbId = MyDatabaseId};

	LockRelationIdForSession(&table, AccessExclusiveLock);
	vacuuming.tables[vacuuming.count++] = table;
}

static void take_vacuum_locks(Oid relid, TableLockWait wait)
{
	Oid locked = exclude_writers(relid, AccessExclusiveLock, wait);

	if (!OidIsValid(locked))
		return;
	vacuuming.count = 0;
	vacuuming.has_begun = false;
	keep_lock(locked);
	if (stores_large_objects(relid))
		keep_lock(relid);
}

static void lock_for_vacuum_now(void *table)
{
	take_vacuum_locks(((VacuumRelation *) table)->oid, TABLE_LOCK_NOWAIT);
}

/* Returns false if the table is skipped. */
static bool lock_for_vacuum(const VacuumStmt *stmt, VacuumRelation *table)
{
	if (!is_option_on(stmt->options, "skip_locked"))
		take_vacuum_locks(table->oid, TABLE_LOCK_QUEUE);
	else if (!subtransaction_try(lock_for_vacuum_now, subtransaction_is_lock_failure, table))
	{
		if (table->relation != NULL)
			ereport(WARNING, (errcode(ERRCODE_LOCK_NOT_AVAILABLE),
							  errmsg("skipping vacuum of \"%s\" --- lock not available",
									 table->relation->relname)));
		return false;
	}
	return true;
}

/* If `locks` is true, the list has one table. */
static void vacuum_listed(const UtilityCall *call, List *tables, bool locks)
{
	UtilityCall part = begin_part(call);
	VacuumStmt *stmt = castNode(VacuumStmt, part.pstmt->utilityStmt);

	stmt->rels = tables;
	if (tables != NIL && (!locks || lock_for_vacuum(stmt, linitial(tables))))
		utility_next(&part);
	end_part(&part);
}

static void vacuum_one(const Step *step)
{
	vacuum_listed(step->call, list_make1(step->vacuumed), true);
}

static void run_vacuum_full(UtilityCall *call, const VacuumStmt *stmt)
{
	List *unlocked = NIL; /* the other tables share a command if they are consecutive */
	List *tables = list_vacuumed(stmt);
	List *relids = NIL;
	bool is_split = false;
	ListCell *cell;

	foreach (cell, tables)
		relids = lappend_oid(relids, lfirst_node(VacuumRelation, cell)->oid);
	rebuild_outdated_indexes(relids, owns_database(), true);
	foreach (cell, tables)
	{
		VacuumRelation *table = lfirst(cell);

		if (!needs_own_command(table->oid) || !(may_maintain(table->oid) || owns_database()))
		{
			unlocked = lappend(unlocked, table);
			continue;
		}
		vacuum_listed(call, unlocked, false);
		run_step(&(Step){call, table->oid, vacuum_one, table});
		unlocked = NIL;
		is_split = true;
	}
	if (is_split)
		vacuum_listed(call, unlocked, false);
	else
		utility_next(call);
}

void maintenance_locks_at_xact(XactEvent event)
{
	if (likely(vacuuming.count == 0))
		return;
	/* A standby has released the lock with the first transaction, and PostgreSQL logs it only once. */
	if (event == XACT_EVENT_PRE_COMMIT && vacuuming.has_begun && XLogStandbyInfoActive())
		for (int i = 0; i < vacuuming.count; i++)
			LogAccessExclusiveLock(MyDatabaseId, vacuuming.tables[i].relId);
	if (event == XACT_EVENT_COMMIT && !vacuuming.has_begun)
	{
		lock_owner_pass_to_next_transaction();
		vacuuming.has_begun = true;
	}
	else if (event == XACT_EVENT_COMMIT)
	{
		while (vacuuming.count > 0)
			UnlockRelationIdForSession(&vacuuming.tables[--vacuuming.count], AccessExclusiveLock);
	}
	else if (event == XACT_EVENT_ABORT) /* which releases session locks too */
		vacuuming.count = 0;
}

/* ---- SET TABLESPACE ---- */

static bool sets_tablespace(const AlterTableStmt *stmt)
{
	ListCell *cell;

	foreach (cell, stmt->cmds)
		if (lfirst_node(AlterTableCmd, cell)->subtype == AT_SetTableSpace)
			return true;
	return false;
}

static Oid stored_tablespace(const char *name)
{
	Oid space = get_tablespace_oid(name, false);

	return space == MyDatabaseTableSpace ? InvalidOid : space;
}

static void lock_all_in_tablespace(const AlterTableMoveAllStmt *stmt)
{
	List *owners = roleSpecsToIds(stmt->roles);
	Oid space = stored_tablespace(stmt->orig_tablespacename);
	char relkind = stmt->objtype == OBJECT_INDEX	 ? RELKIND_INDEX
				   : stmt->objtype == OBJECT_MATVIEW ? RELKIND_MATVIEW
													 : RELKIND_RELATION;
	ListCell *cell;

	if (space == stored_tablespace(stmt->new_tablespacename))
		return;
	foreach (cell, list_relations())
	{
		Form_pg_class form = lfirst(cell);

		if (form->relkind == relkind && form->reltablespace == space &&
			!IsToastNamespace(form->relnamespace) && owns_table(form->oid) &&
			(owners == NIL || list_member_oid(owners, form->relowner)))
			(void) exclude_writers(form->oid,
								   is_index(relkind) ? ExclusiveLock : AccessExclusiveLock,
								   stmt->nowait ? TABLE_LOCK_NOWAIT : TABLE_LOCK_QUEUE);
	}
}

/* ---- the hook ---- */

static bool rebuilds_files(const Node *stmt)
{
	if (IsA(stmt, VacuumStmt))
		return ((const VacuumStmt *) stmt)->is_vacuumcmd &&
			   is_option_on(((const VacuumStmt *) stmt)->options, "full");
	if (IsA(stmt, AlterTableStmt))
		return sets_tablespace((const AlterTableStmt *) stmt);
	return IsA(stmt, ReindexStmt) || IsA(stmt, ClusterStmt) || IsA(stmt, AlterTableMoveAllStmt);
}

void maintenance_locks_utility(UtilityCall *call)
{
	Node *stmt = call->pstmt->utilityStmt;
	bool may_commit;

	if (!rebuilds_files(stmt) || apply_active || call->context == PROCESS_UTILITY_SUBCOMMAND ||
		!(databases_current_is_replicated() || give_way_node_serves()))
	{
		utility_next(call);
		return;
	}
	may_commit = !IsInTransactionBlock(call->context == PROCESS_UTILITY_TOPLEVEL);
	if (IsA(stmt, ReindexStmt))
		run_reindex(call, (ReindexStmt *) stmt, may_commit);
	else if (IsA(stmt, ClusterStmt))
		run_cluster(call, (ClusterStmt *) stmt, may_commit);
	else if (IsA(stmt, VacuumStmt) && may_commit)
		run_vacuum_full(call, (VacuumStmt *) stmt);
	else
	{
		if (IsA(stmt, AlterTableStmt))
			lock_named(((AlterTableStmt *) stmt)->relation,
					   ((AlterTableStmt *) stmt)->objtype == OBJECT_INDEX ? ExclusiveLock
																		  : AccessExclusiveLock,
					   owns_table);
		else if (IsA(stmt, AlterTableMoveAllStmt))
			lock_all_in_tablespace((AlterTableMoveAllStmt *) stmt);
		utility_next(call);
	}
}
