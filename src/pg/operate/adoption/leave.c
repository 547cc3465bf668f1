/*
 * leave.c: nodedb.leave_cluster(), which turns a node into a plain PostgreSQL server.
 *
 * README.md lists the steps, and what a crash leaves after each of them.
 *
 * Invariants:
 * 1. Only the last member, a removed node or a server in no cluster leaves. So no cluster loses a
 *    vote, and no other node misses a commit. With `force`, so does a node without contact to its
 *    cluster, which then treats it like any lost node.
 * 2. The log is removed only when no user table is replicated and every sequence is past its
 *    leases.
 * 3. Each step can be repeated, so a new call resumes the work.
 * 4. No table keeps a global key, because PostgreSQL would enforce it only within each shard.
 *    Nor does a sharded table keep a constraint that would make its dump fail to restore, or a
 *    row trigger that would behave differently, or a key that only the library can hash.
 * 5. No index that is set aside returns to use, and a damaged table does only with `force`.
 * 6. The last member first applies all commits, and a node without contact its whole log. If it is
 *    stuck, `force` gives up the rest.
 */
#include "operate/adoption/adoption_internal.h"
#include "state/member/witness.h"

#include "state/applier/aside_list.h"
#include "state/member/damage.h"
#include "state/member/databases.h"
#include "capture/global_keys.h"
#include "ddl/ddl_internal.h"
#include "ddl/dump_mark.h"
#include "jobs/jobs.h"
#include "operate/settings/settings.h"
#include "session/read.h"
#include "shard_tree.h"
#include "state/applier/stuck.h"
#include "state/member/health.h"
#include "state/member/membership.h"
#include "state/replica/replica_status.h"
#include "state/worker/background.h"
#include "stop_event.h"
#include "util/catalog_scan.h"
#include "util/process_mode.h"
#include "util/relation_name.h"
#include "util/rights.h"
#include "util/subtransaction.h"

#include <unistd.h>

#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/index.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_database.h"
#include "catalog/pg_opclass.h"
#include "catalog/pg_partitioned_table.h"
#include "catalog/pg_trigger.h"
#include "commands/dbcommands.h"
#include "commands/extension.h"
#include "miscadmin.h"
#include "replication/syncrep.h"
#include "utils/guc.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"

PG_FUNCTION_INFO_V1(nodedb_leave_cluster);

#define POLL_MS 50

typedef struct Others
{
	int members;
	int connected;
	bool keep_this_node; /* this node is a member, and is not being removed */
} Others;

static Others count_others(void)
{
	Others others = {0};

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
	{
		if (nodedb_shared->members[i].node == nodedb_shared->self)
		{
			others.keep_this_node = !nodedb_shared->members[i].leaving;
			continue;
		}
		others.members++;
		others.connected += nodedb_shared->member_connected[i];
	}
	LWLockRelease(nodedb_shared->status_lock);
	return others;
}

int leave_count_connected(void)
{
	return count_others().connected;
}

static bool is_last_member(void)
{
	return adoption_member_state() == MEMBER_RUNNING && count_others().members == 0 &&
		   pg_atomic_read_u32(&nodedb_shared->caught_up);
}

bool leave_cluster_continues(void)
{
	return adoption_member_state() != MEMBER_NONE && !is_last_member();
}

static bool may_leave(void)
{
	return adoption_member_state() == MEMBER_NONE || pg_atomic_read_u32(&nodedb_health->removed) ||
		   is_last_member();
}

static bool stays_member(void)
{
	Others others = count_others();

	return others.keep_this_node && others.connected > 0;
}

/* While a node that is being removed has connections, the others may need its vote or its rows. */
static bool is_cut_off(void)
{
	Others others = count_others();

	return nodedb_shared->raft_started && others.members > 0 &&
		   (others.connected == 0 || adoption_is_abandoned());
}

/* A node needs a few seconds to find out that it was removed (raft_worker/removal_check.c). */
static void check_membership(bool force)
{
	TimestampTz end = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), nodedb_commit_timeout);

	while (!may_leave() && !(force && is_cut_off()) && !stays_member() &&
		   GetCurrentTimestamp() < end)
		background_sleep(POLL_MS);
	if (may_leave() || (force && is_cut_off()) ||
		(adoption_phase() == ADOPTION_LEAVING && !stays_member()))
		return;
	if (count_others().members > 0 && !stays_member())
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("could not confirm that this node was removed from its cluster"),
				 errdetail("No other member has reported the removal."),
				 errhint("If the node was removed, or its cluster no longer exists, call "
						 "nodedb.leave_cluster(force => true). The server then keeps the data that "
						 "it has now, which may lack the cluster's last commits.")));
	if (count_others().members == 0)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("this node is not currently participating in its cluster"),
						errhint("See nodedb.status().")));
	ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
					errmsg("cannot leave a cluster that has other members"),
					errhint("First call nodedb.decommission_node(%u) on another node. To keep this "
							"server and give up the "
							"cluster, decommission the other nodes instead.",
							nodedb_shared->self)));
}

/* As heap tables, its remote shards would look empty. */
static void refuse_partial_node(void)
{
	NdGroupId missing = replica_status_missing_group();

	if (missing != 0)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("a node that lacks data groups cannot leave its cluster"),
						errdetail("This node does not have the rows of group %u.", missing),
						errhint("Choose a member to keep, and remove the other nodes. That member "
								"then receives all groups, and can leave.")));
}

static void await_all_commits(bool force)
{
	if (!stuck_now())
		read_know_local_groups();
	else
		abandon_report_stuck(force);
}

/* ---- functions for databases_run() ---- */

static List *incomplete_indexes(void)
{
	List *indexes = aside_list_indexes();
	ListCell *cell;

	foreach (cell, indexes)
		if (!get_index_isvalid(lfirst_oid(cell)))
			indexes = foreach_delete_current(indexes, cell);
	return indexes;
}

/* The argument counts them. */
static void invalidate_incomplete_indexes(void *arg)
{
	List *indexes = incomplete_indexes();
	ListCell *cell;

	foreach (cell, indexes)
		index_set_state_flags(lfirst_oid(cell), INDEX_DROP_CLEAR_VALID);
	*(int *) arg += list_length(indexes);
	ForceSyncCommit();
}

static void refuse_incomplete_indexes(void *arg)
{
	List *indexes = incomplete_indexes();

	if (indexes != NIL)
		ereport(
			ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("cannot leave the cluster while index %s of database \"%s\" is set aside",
					relation_qualified_name(linitial_oid(indexes)),
					get_database_name(MyDatabaseId)),
			 errdetail("PostgreSQL alone would use the incomplete index."),
			 errhint(
				 "Rebuild it with REINDEX, drop it, or use force => true to make it invalid.")));
}

static const GlobalKey *find_global_key(void)
{
	SysScanDesc scan = catalog_scan_all(PartitionedRelationId);
	List *keys = NIL;
	HeapTuple row;

	while (keys == NIL && HeapTupleIsValid(row = systable_getnext(scan)))
		keys = global_keys_of_table(((Form_pg_partitioned_table) GETSTRUCT(row))->partrelid);
	catalog_scan_end(scan);
	for (int i = 0; i < list_length(keys); i++)
		if (((GlobalKey *) list_nth(keys, i))->is_pending)
			return list_nth(keys, i);
	return keys != NIL ? linitial(keys) : NULL;
}

/* A reason why a sharded table cannot simply remain a partitioned one. */
typedef struct Obstacle
{
	Oid table;
	const char *detail;
} Obstacle;

/* PostgreSQL could not restore such a constraint on a partitioned table. */
static void check_constraint(HeapTuple row, Obstacle *found)
{
	Form_pg_constraint form = (Form_pg_constraint) GETSTRUCT(row);

	if (((!PG_HAS_PARTITIONED_EXCLUSION && form->contype == CONSTRAINT_EXCLUSION) ||
		 (!PG_HAS_PARTITIONED_NOT_VALID_KEYS && form->contype == CONSTRAINT_FOREIGN &&
		  !form->convalidated)) &&
		shard_tree_is_sharded(form->conrelid))
		*found = (Obstacle){
			form->conrelid,
			psprintf("PostgreSQL alone does not support constraint \"%s\" on a partitioned table.",
					 NameStr(form->conname))};
}

/* It would see a partition's name, and DELETE and INSERT for an UPDATE that moves a row. */
static void check_trigger(HeapTuple row, Obstacle *found)
{
	Form_pg_trigger form = (Form_pg_trigger) GETSTRUCT(row);

	if (!nodedb_shard_triggers && !form->tgisinternal && TRIGGER_FOR_ROW(form->tgtype) &&
		shard_tree_is_sharded(form->tgrelid))
		*found = (Obstacle){
			form->tgrelid,
			psprintf(
				"PostgreSQL alone would fire trigger \"%s\" for the shards instead of the table.",
				NameStr(form->tgname))};
}

static void check_partition_key(HeapTuple row, Obstacle *found)
{
	Oid table = ((Form_pg_partitioned_table) GETSTRUCT(row))->partrelid;
	HeapTuple cached = SearchSysCacheCopy1(PARTRELID, ObjectIdGetDatum(table));
	const oidvector *classes;
	bool is_null;

	if (cached == NULL || !shard_tree_is_sharded(table))
		return;
	classes = (oidvector *) DatumGetPointer(
		SysCacheGetAttr(PARTRELID, cached, Anum_pg_partitioned_table_partclass, &is_null));
	for (int i = 0; i < classes->dim1; i++)
		if (getExtensionOfObject(OperatorClassRelationId, classes->values[i]) ==
			get_extension_oid("nodedb", false))
			*found = (Obstacle){table, "PostgreSQL alone could not hash its distribution column."};
}

static void search_catalog(Oid catalog, void (*check)(HeapTuple, Obstacle *), Obstacle *found)
{
	SysScanDesc scan = catalog_scan_all(catalog);
	HeapTuple row;

	while (found->detail == NULL && HeapTupleIsValid(row = systable_getnext(scan)))
		check(row, found);
	catalog_scan_end(scan);
}

static bool find_obstacle(const GlobalKey *key, Obstacle *found)
{
	*found = (Obstacle){0};
	if (key != NULL)
		*found =
			(Obstacle){key->table, psprintf("Unique index \"%s\" lacks the distribution column, so "
											"PostgreSQL alone could not enforce it.",
											get_rel_name(key->index))};
	search_catalog(ConstraintRelationId, check_constraint, found);
	search_catalog(TriggerRelationId, check_trigger, found);
	if (OidIsValid(nodedb_am_oid()))
		search_catalog(PartitionedRelationId, check_partition_key, found);
	return found->detail != NULL;
}

/* A member can merge the shards while its clients continue. */
static void refuse_unsupported_shards(void *arg)
{
	Obstacle obstacle;

	if (find_obstacle(find_global_key(), &obstacle))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cannot leave the cluster while table %s of database \"%s\" is sharded",
						relation_qualified_name(obstacle.table), get_database_name(MyDatabaseId)),
				 errdetail("%s", obstacle.detail),
				 errhint("Call nodedb.undistribute_table() first.")));
}

static void count_sharded_tables(void *count)
{
	SysScanDesc scan = catalog_scan_all(PartitionedRelationId);
	HeapTuple row;

	while (HeapTupleIsValid(row = systable_getnext(scan)))
		*(int *) count +=
			shard_tree_is_sharded(((Form_pg_partitioned_table) GETSTRUCT(row))->partrelid);
	catalog_scan_end(scan);
}

static void warn_of_sharded_tables(void)
{
	int count = 0;

	databases_run_in_each(count_sharded_tables, &count, sizeof(count));
	if (count > 0)
		ereport(WARNING,
				(errmsg_plural("%d sharded table becomes a partitioned table",
							   "%d sharded tables become partitioned tables", count, count),
				 errdetail("In a partitioned table, ctids repeat and ONLY finds no rows.")));
}

/* Any other server cannot commit a schema change, so it runs the command as a replica would. */
static void merge_unsupported_shards(void *arg)
{
	const GlobalKey *key;
	Obstacle obstacle;

	SetConfigOption("session_replication_role", "replica", PGC_SUSET, PGC_S_OVERRIDE);
	apply_active = !is_last_member();
	for (key = find_global_key(); find_obstacle(key, &obstacle); key = find_global_key())
	{
		Rights worker = rights_of_nodedb(rights_search_path());

		/* An unfinished index would prevent the merge. */
		if (key != NULL && key->is_pending)
			ddl_run(psprintf("DROP INDEX %s", relation_qualified_name(key->index)));
		else
			ddl_run(psprintf("CALL nodedb.shard_table(%s, NULL, NULL)",
							 quote_literal_cstr(relation_qualified_name(obstacle.table))));
		rights_back(&worker);
		ForceSyncCommit();
		background_commit();
		background_begin();
	}
}

static void remove_settings(void *arg)
{
	List *databases = databases_list();
	ListCell *cell;

	foreach (cell, databases)
		sessions_store_setting(lfirst_oid(cell), false);
	sessions_store_setting(InvalidOid, false);
	ForceSyncCommit();
}

static void discard_plans(void *arg)
{
	sessions_discard_plans();
}

static bool has_dependents(void *arg, const ErrorData *error)
{
	return error->sqlerrcode == ERRCODE_DEPENDENT_OBJECTS_STILL_EXIST;
}

static void drop_extension(void *arg)
{
	objects_execute("DROP EXTENSION nodedb; DROP SCHEMA nodedb");
}

/* A later cluster must not find this one's ledger, leases or keys. */
static void empty_own_tables(void)
{
	objects_execute(
		"DO $$DECLARE t regclass; BEGIN FOR t IN SELECT c.oid FROM pg_catalog.pg_class c"
		" JOIN pg_catalog.pg_depend d ON d.classid = c.tableoid AND d.objid = c.oid"
		" JOIN pg_catalog.pg_extension e ON e.oid = d.refobjid"
		" WHERE d.deptype = 'e' AND e.extname = 'nodedb' AND c.relkind = 'r'"
		" LOOP EXECUTE format('TRUNCATE %s', t); END LOOP; END$$");
}

/* The argument is set to true if the extension remains in a database other than the home one. */
static void clean_database(void *arg)
{
	bool is_home = databases_current_is_home();

	SetConfigOption("session_replication_role", "replica", PGC_SUSET, PGC_S_OVERRIDE);
	objects_execute("DELETE FROM pg_catalog.pg_seclabel WHERE provider = 'nodedb'");
	if (OidIsValid(nodedb_am_oid()))
	{
		/* The marks of partitioned indexes (ddl/index_named.c). */
		objects_execute(
			psprintf("DELETE FROM pg_catalog.pg_depend d USING pg_catalog.pg_class c"
					 " WHERE d.refclassid = 'pg_am'::pg_catalog.regclass AND d.refobjid = '%u'"
					 " AND d.classid = c.tableoid AND d.objid = c.oid"
					 " AND c.relkind = 'I'",
					 nodedb_am_oid()));
		if (is_home || !subtransaction_try(drop_extension, has_dependents, NULL))
		{
			empty_own_tables();
			*(bool *) arg = !is_home;
		}
	}
	if (is_home)
		objects_execute("DELETE FROM pg_catalog.pg_shseclabel WHERE provider = 'nodedb'");
	else
		databases_unmark(MyDatabaseId);
	ForceSyncCommit();
}

/* Shards cannot be merged in the node-local copy of a replicated database. */
static void refuse_unsupported_local_shards(void *arg)
{
	Obstacle obstacle;

	if (OidIsValid(nodedb_am_oid()) && find_obstacle(find_global_key(), &obstacle))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cannot leave the cluster while node-local database \"%s\" has the sharded "
						"table %s",
						get_database_name(MyDatabaseId), relation_qualified_name(obstacle.table)),
				 errdetail("%s", obstacle.detail),
				 errhint("Dump and drop that database, or use force => true to leave it unusable "
						 "without the library.")));
}

/* After `force`, such a database keeps its tables as they are, and so the extension. */
static void convert_local_database(void *arg)
{
	Obstacle obstacle;

	if (OidIsValid(nodedb_am_oid()) && !find_obstacle(find_global_key(), &obstacle))
		convert_to_heap(arg);
}

/* ---- steps ---- */

/* A removed node must not apply its remaining entries to heap tables. */
static void stop_applying(void)
{
	List *databases = databases_list();
	ListCell *cell;

	state_ask_raft_worker(ADOPTION_REQUEST_STOP);
	/* Bulk appliers and builders would keep their transactions open for commits that never come. */
	databases_stop_home_workers();
	foreach (cell, databases)
		databases_stop_workers(lfirst_oid(cell));
}

static void convert_databases(void)
{
	bool changed;

	do
	{
		List *databases = databases_list();
		ListCell *cell;

		databases_run(MyDatabaseId, remove_settings, NULL, 0);
		sessions_reload_settings();
		/* They may be creating replicated tables. */
		sessions_wait_for_writers(databases);
		databases_run_in_each(merge_unsupported_shards, NULL, 0);
		changed = false;
		foreach (cell, databases)
		{
			if (convert_database(lfirst_oid(cell), convert_to_heap) == 0)
				continue;
			changed = true;
			ereport(NOTICE, (errmsg("converted database \"%s\" (%d of %d)",
									get_database_name(lfirst_oid(cell)),
									foreach_current_index(cell) + 1, list_length(databases))));
		}
	} while (changed);
}

/* Transactions that have begun before this step may still need the raft worker and the extension. */
static void release_sessions(void)
{
	pg_atomic_write_u32(&adoption_shared->has_left, nodedb_shared->raft_started);
	pg_memory_barrier();
	if (adoption_member_state() == MEMBER_RUNNING)
		pg_atomic_write_u32(&nodedb_shared->member_state, MEMBER_NONE);
	databases_run_in_each(discard_plans, NULL, 0);
	sessions_wait_for_all(databases_list());
}

static void clean_and_report(Oid database)
{
	bool remains = false;

	databases_stop_workers(database);
	databases_run(database, clean_database, &remains, sizeof(remains));
	if (remains)
		ereport(WARNING,
				(errmsg("extension nodedb remains in database \"%s\" because other objects "
						"depend on it",
						get_database_name(database)),
				 errhint("Run DROP EXTENSION nodedb in that database to list them. Remove "
						 "them and the extension before you remove the library.")));
}

static List *list_local_databases(void)
{
	SysScanDesc scan = catalog_scan_all(DatabaseRelationId);
	List *databases = NIL;
	HeapTuple row;

	while (HeapTupleIsValid(row = systable_getnext(scan)))
	{
		Form_pg_database form = (Form_pg_database) GETSTRUCT(row);

		/* A lower limit marks a database whose drop was interrupted. */
		if (form->oid != Template0DbOid && form->datconnlimit >= -1 &&
			!databases_is_replicated(form->oid))
			databases = lappend_oid(databases, form->oid);
	}
	catalog_scan_end(scan);
	return databases;
}

/*
 * A node-local database can be the copy of a replicated template, made even while leaving. The
 * home database comes last, because its step removes the marks of all databases.
 */
static void clean_databases(void)
{
	List *replicated = list_delete_first(databases_list());
	ListCell *cell;

	foreach (cell, replicated)
		clean_and_report(lfirst_oid(cell));
	foreach (cell, list_difference_oid(list_local_databases(), replicated))
	{
		(void) convert_database(lfirst_oid(cell), convert_local_database);
		clean_and_report(lfirst_oid(cell));
	}
	clean_and_report(MyDatabaseId);
}

Datum nodedb_leave_cluster(PG_FUNCTION_ARGS)
{
	int invalidated = 0;
	ListCell *cell;

	witness_refuse();
	damage_refuse_if_discarded();
	state_lock("nodedb.leave_cluster()");
	refuse_partial_node();
	check_membership(PG_GETARG_BOOL(0));
	if (is_last_member() && adoption_phase() != ADOPTION_LEAVING)
		await_all_commits(PG_GETARG_BOOL(0));
	abandon_report_damage(PG_GETARG_BOOL(0));
	if (!PG_GETARG_BOOL(0))
		databases_run_in_each(refuse_incomplete_indexes, NULL, 0);
	if (is_last_member() && adoption_phase() != ADOPTION_LEAVING)
		databases_run_in_each(refuse_unsupported_shards, NULL, 0);
	foreach (cell, PG_GETARG_BOOL(0) ? NIL : list_local_databases())
		databases_run(lfirst_oid(cell), refuse_unsupported_local_shards, NULL, 0);
	warn_of_sharded_tables();
	if (SyncRepStandbyNames != NULL && SyncRepStandbyNames[0] != '\0')
		ereport(WARNING, (errmsg("commits will now wait for this server's synchronous standbys"),
						  errhint("If it has none, reset synchronous_standby_names.")));
	if (!may_leave() && adoption_member_state() == MEMBER_RUNNING &&
		adoption_phase() != ADOPTION_LEAVING)
	{
		abandon_apply_log(true);
		adoption_advance_sequences();
	}
	else if (membership_is_restored() && adoption_phase() != ADOPTION_LEAVING)
		adoption_advance_sequences();
	state_begin(ADOPTION_LEAVING, NIL);
	if (leave_cluster_continues())
		stop_applying();
	databases_run_in_each(invalidate_incomplete_indexes, &invalidated, sizeof(invalidated));
	if (invalidated > 0)
		ereport(WARNING,
				(errmsg("the indexes that were set aside are now invalid"),
				 errhint("Find them by pg_index.indisvalid, and rebuild them with REINDEX.")));
	databases_run_in_each(subscriptions_leave, &(bool){is_last_member()}, sizeof(bool));
	databases_run_in_each(dump_mark_remove, NULL, 0);
	convert_databases();
	databases_run_in_each(origins_leave, NULL, 0);
	STOP_EVENT("leaving-converted");

	release_sessions();
	state_ask_raft_worker(ADOPTION_REQUEST_FORGET);
	STOP_EVENT("leaving-forgotten");
	clean_databases();
	settings_forget_cluster();
	membership_forget_restore();
	(void) rmdir(NODEDB_MEMBER_DIR);
	state_finish();

	/* init_cluster() and join_cluster() may have set it for this session. */
	if (strcmp(GetConfigOption("default_table_access_method", false, false), "nodedb") == 0)
		SetConfigOption("default_table_access_method", "heap", PGC_USERSET, PGC_S_SESSION);
	PG_RETURN_VOID();
}
