/*
 * grant_locks.c: locks the relations whose privileges a command changes (grant_locks.h).
 *
 * GRANT, REVOKE and DROP OWNED update a relation's row in pg_class without locking the relation.
 * TRUNCATE and REFRESH update the same row without the schema lock. On one server, the second of
 * them fails with "tuple concurrently updated". On two nodes, both would succeed, and one would block
 * the other's replay. The weakest lock that conflicts with those two commands makes them wait instead.
 *
 * Invariants:
 * 1. The entries of both sides have a key for the row. If a lock is missing or lost, a conflict
 *    therefore ends in 40001, and never in two certified transactions that block each other. The
 *    lock's own key would not do, because the certifier forgets those of ACCESS SHARE.
 * 2. A command holds none of its new locks while it waits for another, so its order of relations
 *    causes no deadlock.
 * 3. A transaction keeps only so many of these locks that it cannot exhaust the lock table.
 */
#include "grant_locks.h"

#include "read_locks.h"

#include "capture/writeset.h"
#include "locks/tables.h"
#include "scope.h"
#include "shard_tree.h"
#include "state/member/cluster_version.h"
#include "util/catalog_scan.h"

#include "catalog/catalog.h"
#include "catalog/dependency.h"
#include "catalog/namespace.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_shdepend.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "storage/proc.h"
#include "utils/acl.h"
#include "utils/lsyscache.h"

/* A transaction may use a quarter of the lock table. */
#define KEPT_LOCKS_MAX ((int64) max_locks_per_xact * MaxBackends / 4)

typedef struct RelationLock
{
	Oid relid;
	LOCKMODE mode;
} RelationLock;

static struct
{
	LocalTransactionId lxid;
	int64 count;
} kept;

/* ---- the relations of a statement ---- */

/* REFRESH ... CONCURRENTLY takes only an EXCLUSIVE lock. */
static List *add_relation(List *locks, Oid relid)
{
	char relkind = get_rel_relkind(relid);
	RelationLock *lock;
	ListCell *cell;

	if (relkind == RELKIND_PARTITIONED_TABLE && shard_tree_is_sharded(relid))
		foreach (cell, find_inheritance_children(relid, NoLock))
			locks = add_relation(locks, lfirst_oid(cell));
	if (!RELKIND_HAS_STORAGE(relkind) || IsCatalogRelationOid(relid) ||
		ddl_relation_scope(relid) != DDL_CLUSTER)
		return locks;
	lock = palloc(sizeof(RelationLock));
	*lock = (RelationLock){relid, relkind == RELKIND_MATVIEW ? RowShareLock : AccessShareLock};
	return lappend(locks, lock);
}

static List *add_schema(List *locks, Oid schema, ObjectType type)
{
	SysScanDesc scan =
		catalog_scan_by_oid(RelationRelationId, InvalidOid, Anum_pg_class_relnamespace, schema);
	HeapTuple row;

	while (HeapTupleIsValid(row = systable_getnext(scan)))
	{
		Form_pg_class form = (Form_pg_class) GETSTRUCT(row);

		if (type == OBJECT_SEQUENCE
				? form->relkind == RELKIND_SEQUENCE
				: form->relkind == RELKIND_RELATION || form->relkind == RELKIND_MATVIEW)
			locks = add_relation(locks, form->oid);
	}
	catalog_scan_end(scan);
	return locks;
}

static List *add_granted_to(List *locks, Oid role)
{
	SysScanDesc scan =
		catalog_scan_by_oid(SharedDependRelationId, InvalidOid, Anum_pg_shdepend_refobjid, role);
	HeapTuple row;

	while (HeapTupleIsValid(row = systable_getnext(scan)))
	{
		Form_pg_shdepend form = (Form_pg_shdepend) GETSTRUCT(row);

		if (form->deptype == SHARED_DEPENDENCY_ACL && form->refclassid == AuthIdRelationId &&
			form->dbid == MyDatabaseId && form->classid == RelationRelationId)
			locks = add_relation(locks, form->objid);
	}
	catalog_scan_end(scan);
	return locks;
}

/* The privileges on columns are in pg_attribute. */
static bool changes_relations(const GrantStmt *stmt)
{
	ListCell *cell;

	if (stmt->objtype != OBJECT_TABLE && stmt->objtype != OBJECT_SEQUENCE)
		return false;
	foreach (cell, stmt->privileges)
		if (lfirst_node(AccessPriv, cell)->cols == NIL)
			return true;
	return stmt->privileges == NIL;
}

static List *add_statement(List *locks, Node *stmt)
{
	ListCell *cell;

	if (IsA(stmt, CreateSchemaStmt))
		foreach (cell, ((CreateSchemaStmt *) stmt)->schemaElts)
			locks = add_statement(locks, lfirst(cell));
	else if (IsA(stmt, DropOwnedStmt))
		foreach (cell, ((DropOwnedStmt *) stmt)->roles)
			locks = add_granted_to(locks, get_rolespec_oid(lfirst(cell), true));
	else if (IsA(stmt, GrantStmt) && changes_relations((GrantStmt *) stmt))
		foreach (cell, ((GrantStmt *) stmt)->objects)
		{
			if (!IsA(lfirst(cell), RangeVar))
				locks = add_schema(locks, get_namespace_oid(strVal(lfirst(cell)), true),
								   ((GrantStmt *) stmt)->objtype);
			else if (read_locks_may_look_up(lfirst(cell)))
				locks = add_relation(locks, RangeVarGetRelid(lfirst(cell), NoLock, true));
		}
	return locks;
}

/* While a member runs 0.6, TRUNCATE and REFRESH are schema changes. */
bool grant_locks_are_needed(Node *stmt)
{
	return cluster_runs_0_7() &&
		   (IsA(stmt, DropOwnedStmt) ||
			(IsA(stmt, GrantStmt) && changes_relations((GrantStmt *) stmt)) ||
			(IsA(stmt, CreateSchemaStmt) && ((CreateSchemaStmt *) stmt)->schemaElts != NIL));
}

/* ---- locks ---- */

static void release(const RelationLock *lock)
{
	UnlockRelationOid(lock->relid, lock->mode);
}

/* Takes all locks or none. Returns the one that is busy, or NULL. */
static const RelationLock *try_to_lock_all(const List *locks)
{
	for (int taken = 0; taken < list_length(locks); taken++)
	{
		const RelationLock *lock = list_nth(locks, taken);

		if (ConditionalLockRelationOid(lock->relid, lock->mode))
			continue;
		while (taken > 0)
			release(list_nth(locks, --taken));
		return lock;
	}
	return NULL;
}

static void lock_all(const List *locks)
{
	const RelationLock *busy = try_to_lock_all(locks);

	while (busy != NULL)
	{
		const RelationLock *awaited = busy;

		CHECK_FOR_INTERRUPTS();
		LockRelationOid(awaited->relid, awaited->mode);
		busy = try_to_lock_all(locks);
		release(awaited);
	}
}

/* Returns false if there are too many locks to keep. It has then only waited for each. */
static bool lock_or_await(const List *locks)
{
	const ListCell *cell;

	if (kept.lxid != pg_lxid(MyProc))
		kept.count = 0;
	kept.lxid = pg_lxid(MyProc);
	if (kept.count + list_length(locks) <= KEPT_LOCKS_MAX)
	{
		lock_all(locks);
		return true;
	}
	foreach (cell, locks)
	{
		const RelationLock *lock = lfirst(cell);

		LockRelationOid(lock->relid, lock->mode);
		release(lock);
	}
	return false;
}

void grant_locks_take(Node *stmt)
{
	(void) lock_or_await(add_statement(NIL, stmt));
}

/* ---- keys ---- */

static void add_row_key(Oid relid, uint8 mode)
{
	static const char name[] = "nodedb: row of pg_class";
	uint64 relation =
		writeset_relation_hash(get_namespace_name(get_rel_namespace(relid)), get_rel_name(relid));

	writeset_default_group_key(nd_checksum(name, sizeof(name) - 1, relation), mode);
}

void grant_locks_exclude(Oid relid)
{
	add_row_key(relid, KEY_ROW_UPDATE);
}

void grant_locks_record(Node *stmt)
{
	List *locks = grant_locks_are_needed(stmt) ? add_statement(NIL, stmt) : NIL;
	bool are_kept = lock_or_await(locks);
	ListCell *cell;

	kept.count += are_kept ? list_length(locks) : 0;
	foreach (cell, locks)
	{
		const RelationLock *lock = lfirst(cell);

		add_row_key(lock->relid, KEY_ROW_SHARE);
		if (are_kept)
			writeset_relation_lock(lock->relid, lock->mode);
	}
	list_free_deep(locks);
}

void grant_locks_freeze_large_objects(Node *stmt)
{
	Oid table;

	if (!IsA(stmt, DropOwnedStmt) && !IsA(stmt, ReassignOwnedStmt))
		return;
	table = get_relname_relid("large_objects", nodedb_schema_oid());
	if (!OidIsValid(table) || !cluster_runs_0_7())
		return;
	if (!table_locks_exclude_writers(table, ExclusiveLock, TABLE_LOCK_QUEUE))
		LockRelationOid(table, ExclusiveLock);
	writeset_relation_lock(table, ExclusiveLock);
}
