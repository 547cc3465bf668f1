/*
 * shard_call.c: lists the tables that CALL nodedb.shard_table() and nodedb.shard_array() lock. The
 * functions in shards/ issue these calls.
 */
#include "ddl_internal.h"

#include "locks/tables.h"
#include "shard_lock.h"
#include "shard_tree.h"
#include "util/catalog_scan.h"

#include "catalog/namespace.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_inherits.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/varlena.h"

List *ddl_sharding_locks(Oid relid)
{
	List *tables = list_make1_oid(relid);
	SysScanDesc scan = catalog_scan_all(ConstraintRelationId);
	HeapTuple tuple;
	ListCell *cell;

	/* Writers reach a partition through the tables above it. */
	foreach (cell, ddl_shards_visible_ancestors(relid))
		tables = lcons_oid(lfirst_oid(cell), tables);
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_constraint form = (Form_pg_constraint) GETSTRUCT(tuple);

		if (form->contype == CONSTRAINT_FOREIGN && form->conrelid == relid)
			tables = list_append_unique_oid(tables, form->confrelid);
		else if (form->contype == CONSTRAINT_FOREIGN && form->confrelid == relid)
			tables = list_member_oid(tables, form->conrelid) ? tables
															 : lcons_oid(form->conrelid, tables);
	}
	catalog_scan_end(scan);
	return tables;
}

Oid ddl_sharded_table(CallStmt *stmt)
{
	Const *name = linitial(stmt->funcexpr->args);
	ListCell *lc;

	foreach (lc, stmt->funcexpr->args)
		if (!IsA(lfirst(lc), Const))
			ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
							errmsg("arguments of nodedb.shard_table() must be constants"),
							errhint("Use nodedb.create_distributed_table().")));
	return name->constisnull ? InvalidOid
							 : RangeVarGetRelid(makeRangeVarFromNameList(textToQualifiedNameList(
													DatumGetTextPP(name->constvalue))),
												NoLock, true);
}

List *ddl_sharding_tables(CallStmt *stmt)
{
	Oid relid = ddl_sharded_table(stmt);
	List *connected = OidIsValid(relid) ? ddl_sharding_locks(relid) : NIL;
	List *tables = list_copy(connected);
	ListCell *cell;

	/* Shards are locked as their table's children. Writers would deadlock with another order. */
	foreach (cell, connected)
		if (shard_tree_is_sharded(lfirst_oid(cell)))
			tables =
				list_difference_oid(tables, find_inheritance_children(lfirst_oid(cell), NoLock));
	return tables;
}

/*
 * A table's first shards only add foreign keys to the connected tables. The command that creates or
 * attaches a partition has locked them for that, and an upgrade would deadlock with their row locks.
 */
bool ddl_sharding_keeps_lock(Oid relid, Oid table)
{
	return table != relid && get_rel_relkind(relid) == RELKIND_RELATION &&
		   ddl_relation_scope(relid) == DDL_CLUSTER &&
		   table_locks_local_mode(table) == ShareRowExclusiveLock &&
		   !list_member_oid(ddl_shards_visible_ancestors(relid), table);
}
