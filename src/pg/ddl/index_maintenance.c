/*
 * index_maintenance.c: replicates the effects of REINDEX and CLUSTER that concern all nodes
 * (index_maintenance.h).
 *
 * Both commands are node-local, but a REINDEX gives an outdated index (index_outdated.h) other keys,
 * and CLUSTER ... USING marks its index in the catalog. So an ordinary schema change precedes the
 * command: REINDEX INDEX or ALTER TABLE ... CLUSTER ON. VACUUM FULL and CLUSTER rebuild indexes too.
 *
 * The same schema change replaces a REINDEX INDEX that names an unverified index (index_notes.h),
 * because only a build on all nodes is compared. Commands for whole tables stay on their node.
 *
 * With CONCURRENTLY, the nodes' builders rebuild the index first (index_concurrent.c). The schema
 * change then has work only on a node that was left out, for example because it was down.
 *
 * Invariants:
 * 1. The schema change comes first, so no failure leaves its effect on this node alone.
 * 2. It commits at once if the command is a transaction of its own, so the local work that follows
 *    blocks no other schema change.
 * 3. Writers can miss a duplicate of a global key while any shard has old keys. So the last index
 *    that a command rebuilds stays outdated until the key has been validated after that rebuild.
 */
#include "index_maintenance.h"

#include "ddl.h"
#include "ddl_internal.h"
#include "global_index.h"
#include "index_concurrent.h"
#include "index_outdated.h"
#include "index_unshared.h"
#include "sharded.h"

#include "capture/global_keys.h"
#include "hooks.h"
#include "shard_tree.h"
#include "state/member/cluster_version.h"
#include "state/applier/index_aside.h"
#include "state/applier/index_notes.h"
#include "util/process_mode.h"
#include "util/relation_name.h"
#include "util/rights.h"
#include "util/subtransaction.h"

#include "access/htup_details.h"
#include "access/relation.h"
#include "access/xact.h"
#include "catalog/index.h"
#include "catalog/namespace.h"
#include "catalog/partition.h"
#include "catalog/pg_database.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_namespace.h"
#include "commands/cluster.h"
#include "commands/defrem.h"
#include "common/string.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "tcop/pquery.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

/* Ends a REINDEX that a node skips if its builder has rebuilt the index. */
#define CONCURRENT_COMMENT "\n-- after a concurrent rebuild"
/* An option without effect, which leaves the index outdated (index_outdated_clear()). */
#define PROVISIONAL "(CONCURRENTLY false) "

typedef struct Rebuild
{
	Oid role;
	Oid key; /* the global key to validate afterwards, or InvalidOid */
} Rebuild;

static Oid rebuilding = InvalidOid; /* the index of the running schema change */
static int changes_before_rebuild;	/* of that index, if the builders have rebuilt it */
static const char *running_text;	/* of that schema change */
static bool has_lost_name; /* that index was renamed or dropped while the schema change waited */

/* pgaudit considers a command to be running until its memory is freed. */
static void run_schema_change(const char *text)
{
	MemoryContext context =
		AllocSetContextCreate(CurrentMemoryContext, "nodedb maintenance", ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(context);

	ddl_run_unreported(text);
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(context);
}

static void restart_transaction(void)
{
	MemoryContext caller = CurrentMemoryContext;

	while (ActiveSnapshotSet())
		PopActiveSnapshot();
	CommitTransactionCommand();
	StartTransactionCommand();
	XactIsoLevel = XACT_READ_COMMITTED; /* other levels would need a snapshot of remote shards */
	MemoryContextSwitchTo(caller);
}

/* PostgreSQL expects the snapshot of the portal when it begins the command. */
void index_maintenance_commit(void)
{
	restart_transaction();
	EnsurePortalSnapshotExists();
}

/* ---- REINDEX ---- */

bool index_maintenance_is_replicated(const ReindexStmt *stmt)
{
	return OidIsValid(rebuilding) && stmt->kind == REINDEX_OBJECT_INDEX &&
		   RangeVarGetRelid(stmt->relation, NoLock, true) == rebuilding;
}

static bool names_relation(const ReindexStmt *stmt, Oid relid)
{
	Oid named = RangeVarGetRelid(stmt->relation, NoLock, true);

	return named == relid || (get_rel_relispartition(relid) &&
							  list_member_oid(get_partition_ancestors(relid), named));
}

static bool owns_database(void)
{
	return has_privs_of_role(GetUserId(), GetSysCacheOid1(DATABASEOID, Anum_pg_database_datdba,
														  ObjectIdGetDatum(MyDatabaseId)));
}

bool index_maintenance_includes(const ReindexStmt *stmt, Oid index)
{
	switch (stmt->kind)
	{
		case REINDEX_OBJECT_INDEX:
			return names_relation(stmt, index);
		case REINDEX_OBJECT_TABLE:
			return names_relation(stmt, IndexGetRelation(index, true));
		case REINDEX_OBJECT_SCHEMA:
			return get_namespace_oid(stmt->name, true) == get_rel_namespace(index);
		default:
			return stmt->kind == REINDEX_OBJECT_DATABASE;
	}
}

/*
 * The role that rebuilds the index, or InvalidOid if the command does not include it. Here and below,
 * `stmt` is NULL for the rewrite of a table, whose privileges the caller has checked.
 */
static Oid find_rebuilder(const ReindexStmt *stmt, Oid index)
{
	FormData_pg_class form;

	if (!nodedb_pg_class(IndexGetRelation(index, true), &form) || !get_index_isvalid(index) ||
		index_is_unshared(index) || (stmt != NULL && !index_maintenance_includes(stmt, index)))
		return InvalidOid;
	if (stmt == NULL)
		return superuser() ? GetUserId() : form.relowner;
	if (stmt->kind == REINDEX_OBJECT_SCHEMA)
		return object_ownercheck(NamespaceRelationId, form.relnamespace, GetUserId())
				   ? form.relowner
				   : InvalidOid;
	if (stmt->kind == REINDEX_OBJECT_DATABASE)
		return owns_database() ? form.relowner : InvalidOid;
	return GetUserId();
}

/* Returns false if the index has been dropped. */
static bool rebuild_everywhere(Oid index, Oid role, const char *options, const char *comment)
{
	Rights caller = rights_of_role(role, NULL);

	rebuilding = index;
	PG_TRY();
	{
		const char *name;

		has_lost_name = true;
		while (has_lost_name && (name = relation_qualified_name(index)) != NULL)
		{
			has_lost_name = false;
			running_text = psprintf("REINDEX %sINDEX %s%s", options, name, comment);
			run_schema_change(running_text);
		}
	}
	PG_FINALLY();
	{
		rebuilding = InvalidOid;
	}
	PG_END_TRY();
	rights_back(&caller);
	return !has_lost_name;
}

static void exclude_writers(Oid key)
{
	sharded_lock_politely(IndexGetRelation(key, false), ShareLock);
}

/* index_concurrent_rebuild() has set ddl_adopting to the rebuilt index, which has a new OID. */
static void conclude_rebuild(void *arg)
{
	const Rebuild *rebuild = arg;
	Oid index = ddl_adopting;

	if (OidIsValid(rebuild->key))
	{
		/* After this commit no writer relies on old keys, even on a node that was left out. */
		exclude_writers(rebuild->key);
		(void) rebuild_everywhere(index, rebuild->role, PROVISIONAL, CONCURRENT_COMMENT);
		PopActiveSnapshot();
		CommitTransactionCommand();
		StartTransactionCommand();
		global_index_validate_unlocked(rebuild->key);
		CommitTransactionCommand();
		StartTransactionCommand();
		XactIsoLevel = XACT_READ_COMMITTED;
		PushActiveSnapshot(GetTransactionSnapshot());
		ddl_adopting = index;
	}
	(void) rebuild_everywhere(index, rebuild->role, "", CONCURRENT_COMMENT);
	ddl_adopting = InvalidOid;
}

static bool rebuild_locked(Oid index, const Rebuild *rebuild)
{
	bool exists;

	/* Another role must not lock the table before REINDEX has checked its privilege. */
	if (OidIsValid(rebuild->key) && object_ownercheck(RelationRelationId, index, rebuild->role))
		exclude_writers(rebuild->key);
	exists = rebuild_everywhere(index, rebuild->role, "", "");
	if (exists && OidIsValid(rebuild->key))
		global_index_validate_locked(rebuild->key);
	return exists;
}

bool index_maintenance_is_concurrent(const ReindexStmt *stmt)
{
	bool result = false;
	ListCell *cell;

	foreach (cell, stmt->params)
		if (strcmp(lfirst_node(DefElem, cell)->defname, "concurrently") == 0)
			result = defGetBoolean(lfirst(cell));
	return result;
}

static bool is_exclusion(Oid index)
{
	HeapTuple tuple = SearchSysCache1(INDEXRELID, ObjectIdGetDatum(index));
	bool result = HeapTupleIsValid(tuple) && ((Form_pg_index) GETSTRUCT(tuple))->indisexclusion;

	if (HeapTupleIsValid(tuple))
		ReleaseSysCache(tuple);
	return result;
}

/* False if the command has an option that only this node can follow. */
static bool has_only_common_options(const ReindexStmt *stmt)
{
	ListCell *cell;

	foreach (cell, stmt->params)
		if (strcmp(lfirst_node(DefElem, cell)->defname, "concurrently") != 0 &&
			strcmp(lfirst_node(DefElem, cell)->defname, "verbose") != 0)
			return false;
	return true;
}

/* An index that is set aside needs a repair first, which must not depend on other nodes. */
static bool needs_comparison(Oid oid)
{
	Relation index;
	bool result;

	if (get_rel_relkind(oid) != RELKIND_INDEX || ddl_relation_scope(oid) != DDL_CLUSTER ||
		!object_ownercheck(RelationRelationId, oid, GetUserId()) ||
		(index = try_relation_open(oid, AccessShareLock)) == NULL)
		return false;
	result = index_notes_key_state(index) != KEYS_TRUSTED &&
			 index_aside_read_mark(index).state == INDEX_IN_USE;
	relation_close(index, AccessShareLock);
	return result;
}

/* The valid global key of which the command rebuilds this part, or InvalidOid. */
static Oid find_global_key(const ReindexStmt *stmt, Oid index)
{
	Oid parent = shard_tree_parent(index);

	return OidIsValid(parent) && OidIsValid(find_rebuilder(stmt, index)) &&
				   global_keys_find(parent) != NULL && get_index_isvalid(parent)
			   ? parent
			   : InvalidOid;
}

/* The same, unless another part follows. */
static Oid find_completed_key(const ReindexStmt *stmt, const List *indexes, int position)
{
	Oid key = find_global_key(stmt, list_nth_oid(indexes, position));

	for (int i = position + 1; OidIsValid(key) && i < list_length(indexes); i++)
		if (find_global_key(stmt, list_nth_oid(indexes, i)) == key)
			return InvalidOid;
	return key;
}

/* A duplicate that exists already must fail the command before any shard commits new keys. */
static void check_global_keys(const ReindexStmt *stmt, const List *indexes, bool may_commit)
{
	List *checked = NIL;
	const ListCell *cell;

	foreach (cell, indexes)
	{
		Oid parent = find_global_key(stmt, lfirst_oid(cell));
		Oid role = find_rebuilder(stmt, lfirst_oid(cell));

		if (!OidIsValid(parent) || list_member_oid(checked, parent) || !OidIsValid(role) ||
			!object_ownercheck(RelationRelationId, parent, role))
			continue;
		checked = lappend_oid(checked, parent);
		if (may_commit)
		{
			restart_transaction();
			global_index_validate_unlocked(parent);
			index_maintenance_commit();
		}
		else
			exclude_writers(parent);
	}
}

/* Returns true if it has rebuilt the index `only`. */
static bool rebuild_listed(const ReindexStmt *stmt, const List *indexes, Oid only, bool may_commit)
{
	bool concurrently = stmt != NULL && index_maintenance_is_concurrent(stmt);
	bool is_done = false;
	const ListCell *cell;

	check_global_keys(stmt, indexes, may_commit);
	foreach (cell, indexes)
	{
		Oid index = lfirst_oid(cell);
		Oid role = find_rebuilder(stmt, index);
		Rebuild rebuild = {role, find_completed_key(stmt, indexes, foreach_current_index(cell))};

		/* PostgreSQL refuses or skips these concurrent rebuilds. */
		if (!OidIsValid(role) || !cluster_runs_0_7() ||
			(concurrently && (!may_commit || is_exclusion(index))))
			continue;
		/* The builders check no privilege. For another role, REINDEX itself decides. */
		if (concurrently && object_ownercheck(RelationRelationId, index, role))
		{
			changes_before_rebuild = index_outdated_count_changes(index);
			index_concurrent_rebuild(index, conclude_rebuild, &rebuild);
			EnsurePortalSnapshotExists();
			is_done |= index == only;
			continue;
		}
		is_done |= rebuild_locked(index, &rebuild) && index == only;
		if (may_commit)
			index_maintenance_commit();
	}
	return is_done;
}

static bool replicate_reindex(const ReindexStmt *stmt, bool may_commit)
{
	Oid named = stmt->kind == REINDEX_OBJECT_INDEX ? RangeVarGetRelid(stmt->relation, NoLock, true)
												   : InvalidOid;
	Oid only = has_only_common_options(stmt) ? named : InvalidOid;
	List *indexes = index_outdated_list();

	if (index_unshared_is_unfinished(named) &&
		object_ownercheck(RelationRelationId, named, GetUserId()))
		index_unshared_refuse(named);
	if (needs_comparison(only))
		indexes = list_append_unique_oid(indexes, only);
	global_index_refuse_pending(named);
	return rebuild_listed(stmt, indexes, only, may_commit);
}

void index_maintenance_before_rewrite(const List *tables, bool may_commit)
{
	List *indexes = NIL;
	ListCell *cell;

	foreach (cell, nodedb_replicate_ddl ? index_outdated_list() : NIL)
		if (list_member_oid(tables, IndexGetRelation(lfirst_oid(cell), true)))
			indexes = lappend_oid(indexes, lfirst_oid(cell));
	(void) rebuild_listed(NULL, indexes, InvalidOid, may_commit);
}

static bool is_rebuilt_already(const Node *stmt, const char *text)
{
	Oid index;

	if (!IsA(stmt, ReindexStmt) || (!apply_active && !OidIsValid(rebuilding)) ||
		((const ReindexStmt *) stmt)->kind != REINDEX_OBJECT_INDEX ||
		!pg_str_endswith(text, CONCURRENT_COMMENT))
		return false;
	index = RangeVarGetRelid(((const ReindexStmt *) stmt)->relation, NoLock, false);
	if (!apply_active && index_outdated_count_changes(index) != changes_before_rebuild)
		ereport(ERROR,
				(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
				 errmsg("could not serialize access due to a concurrent schema change"),
				 errdetail("The definition of the keys of index \"%s\" changed during its rebuild.",
						   get_rel_name(index)),
				 errhint("Run the command again.")));
	return index_concurrent_is_rebuilt(index);
}

void index_maintenance_utility(UtilityCall *call)
{
	ListCell *cell;

	/* An index that was open when its function changed has kept the old body in the cache. */
	foreach (cell, IsA(call->pstmt->utilityStmt, ReindexStmt) ? index_outdated_list() : NIL)
		RelationCacheInvalidateEntry(lfirst_oid(cell));
	if (!is_rebuilt_already(call->pstmt->utilityStmt, call->source))
		utility_next(call);
}

void index_maintenance_reindex(UtilityCall *call, void (*run)(UtilityCall *call))
{
	/* The schema change is not classified as one if its name no longer means the index. */
	if (OidIsValid(rebuilding) && call->source == running_text)
		has_lost_name = true;
	else
		run(call);
}

/* ---- CLUSTER ---- */

/* Returns NULL if the index needs no mark, or has been dropped. */
static char *describe_mark(Oid index)
{
	if (get_rel_relkind(index) != RELKIND_INDEX || ddl_relation_scope(index) != DDL_CLUSTER ||
		get_index_isclustered(index) || index_is_unshared(index) ||
		!object_ownercheck(RelationRelationId, index, GetUserId()))
		return NULL;
	return psprintf("ALTER TABLE %s CLUSTER ON %s",
					relation_qualified_name(IndexGetRelation(index, false)),
					quote_identifier(get_rel_name(index)));
}

typedef struct Mark
{
	Oid index;
	const char *command;
} Mark;

static void run_mark(void *mark)
{
	run_schema_change(((Mark *) mark)->command);
}

/* Whether the command has waited for a change of the objects that it names. */
static bool has_lost_index(void *arg, const ErrorData *error)
{
	const Mark *mark = arg;
	const char *current;

	if (error->sqlerrcode != ERRCODE_UNDEFINED_TABLE &&
		error->sqlerrcode != ERRCODE_UNDEFINED_OBJECT)
		return false;
	current = describe_mark(mark->index);
	return current == NULL || strcmp(current, mark->command) != 0;
}

/* An error about a partition's index would name that one. Returns false to release the locks. */
static bool check_partitioned_index(void *arg)
{
	Oid index = *(Oid *) arg;
	Relation table = try_relation_open(IndexGetRelation(index, true), AccessShareLock);

	if (table == NULL)
		return false;
	if (get_rel_name(index) != NULL)
		check_index_is_clusterable(table, index, AccessShareLock);
	relation_close(table, NoLock);
	return false;
}

/* Of a partitioned index, PostgreSQL marks the partitions. */
static List *list_marks(const ClusterStmt *stmt)
{
	Oid table = RangeVarGetRelid(stmt->relation, NoLock, true);
	Oid named = get_relname_relid(stmt->indexname, get_rel_namespace(table));
	FormData_pg_class form;

	/* PostgreSQL skips a materialized view without data. */
	if (!OidIsValid(named) || IndexGetRelation(named, true) != table ||
		!object_ownercheck(RelationRelationId, table, GetUserId()) ||
		!nodedb_pg_class(table, &form) || !form.relispopulated)
		return NIL;
	if (form.relkind == RELKIND_PARTITIONED_TABLE)
		(void) subtransaction_keep_if(check_partitioned_index, &named);
	return get_rel_name(named) != NULL ? find_all_inheritors(named, NoLock, NULL) : NIL;
}

static void replicate_cluster(const ClusterStmt *stmt, bool may_commit)
{
	List *indexes = list_marks(stmt);
	bool has_changed = false;

	while (indexes != NIL)
	{
		Mark mark = {linitial_oid(indexes), describe_mark(linitial_oid(indexes))};

		indexes = list_delete_first(indexes);
		if (mark.command == NULL)
			continue;
		/* The first command waits for other schema changes, which can replace the indexes. */
		if (has_changed)
			run_mark(&mark);
		else
		{
			has_changed = subtransaction_try(run_mark, has_lost_index, &mark);
			indexes = list_marks(stmt);
		}
	}
	if (has_changed && may_commit)
		index_maintenance_commit();
}

/* The shards are listed without a lock, so a migration that replaces their table must end first. */
static void await_migration(const RangeVar *name)
{
	Oid awaited = InvalidOid;
	Oid relid;

	while (name != NULL && (relid = RangeVarGetRelid(name, NoLock, true)) != awaited &&
		   RELKIND_HAS_PARTITIONS(get_rel_relkind(relid)) &&
		   object_ownercheck(RelationRelationId, relid, GetUserId()))
	{
		Oid indexed = IndexGetRelation(relid, true);
		Oid table = OidIsValid(indexed) ? indexed : relid;

		LockRelationOid(table, AccessShareLock);
		UnlockRelationOid(table, AccessShareLock);
		awaited = relid;
	}
}

bool index_maintenance_replicate(const Node *stmt, bool is_top_level)
{
	if (!nodedb_replicate_ddl || OidIsValid(rebuilding))
		return false;
	if (IsA(stmt, ReindexStmt) || IsA(stmt, ClusterStmt))
		await_migration(IsA(stmt, ReindexStmt) ? ((const ReindexStmt *) stmt)->relation
											   : ((const ClusterStmt *) stmt)->relation);
	if (IsA(stmt, ReindexStmt))
		return replicate_reindex((const ReindexStmt *) stmt, !IsInTransactionBlock(is_top_level));
	if (IsA(stmt, ClusterStmt) && ((const ClusterStmt *) stmt)->indexname != NULL)
		replicate_cluster((const ClusterStmt *) stmt, !IsInTransactionBlock(is_top_level));
	return false;
}
