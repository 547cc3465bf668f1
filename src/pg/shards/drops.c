/*
 * drops.c: refuses a DROP that would discard rows only because their table is sharded.
 *
 * PostgreSQL decides what a command cascades to, so this looks at the result of the command.
 */
#include "as_table.h"

#include "shard_tree.h"
#include "util/catalog_scan.h"

#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/namespace.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_partitioned_table.h"
#include "commands/extension.h"
#include "commands/user.h"
#include "storage/lmgr.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

/* The state of a sharded table before the command. */
typedef struct Table
{
	FormData_pg_class form;
	Oid parent;
	Oid extension;
	bool is_sharded; /* false if its partitions may be the user's own */
	int shard_count; /* how many must remain */
} Table;

/* Whether the table is one of those that a DROP TABLE names. */
static bool is_named(Oid relid, const Node *stmt)
{
	ListCell *cell;

	if (IsA(stmt, DropStmt))
		foreach (cell, ((const DropStmt *) stmt)->objects)
			if (RangeVarGetRelid(makeRangeVarFromNameList(lfirst(cell)), NoLock, true) == relid)
				return true;
	return false;
}

/* A command that drops tables or columns reaches another table's key only through a row type. */
static List *list_tables(const Node *stmt, bool is_about_tables)
{
	SysScanDesc scan = catalog_scan_all(PartitionedRelationId);
	List *tables = NIL;
	HeapTuple row;

	while ((row = systable_getnext(scan)) != NULL)
	{
		const FormData_pg_partitioned_table *key = (Form_pg_partitioned_table) GETSTRUCT(row);
		Oid relid = key->partrelid;
		List *shards;
		Table *table;

		if (is_about_tables &&
			(get_atttype(relid, key->partattrs.values[0]) < FirstNormalObjectId ||
			 is_named(relid, stmt)))
			continue;
		shards = shard_tree_possible_shards(relid, named_shards_were_attached(relid));
		table = palloc(sizeof(Table));
		if (shards == NIL || !nodedb_pg_class(relid, &table->form))
			continue;
		table->parent = shard_tree_parent(relid);
		table->extension = getExtensionOfObject(RelationRelationId, relid);
		table->is_sharded = shard_tree_is_sharded(relid);
		table->shard_count = is_about_tables ? 0 : list_length(shards);
		tables = lappend(tables, table);
	}
	catalog_scan_end(scan);
	return tables;
}

static bool is_gone(int cache, Oid object)
{
	return OidIsValid(object) && !SearchSysCacheExists1(cache, ObjectIdGetDatum(object));
}

/* Whether the command would also have dropped the table if it were a plain one. */
static bool had_to_go(const Table *table, const Node *stmt)
{
	return is_gone(NAMESPACEOID, table->form.relnamespace) || is_gone(RELOID, table->parent) ||
		   is_gone(TYPEOID, table->form.reloftype) ||
		   (OidIsValid(table->extension) && get_extension_name(table->extension) == NULL) ||
		   (IsA(stmt, DropOwnedStmt) &&
			list_member_oid(roleSpecsToIds(((const DropOwnedStmt *) stmt)->roles),
							table->form.relowner));
}

static void check_table(const Table *table, const Node *stmt)
{
	const char *name = NameStr(table->form.relname);

	if (is_gone(RELOID, table->form.oid))
	{
		if (table->is_sharded && !had_to_go(table, stmt))
			ereport(
				ERROR,
				(errcode(ERRCODE_DEPENDENT_OBJECTS_STILL_EXIST),
				 errmsg("cannot drop the distribution column of table \"%s\"", name),
				 errdetail("The command cascades to that column, and would drop the whole table."),
				 errhint("Call nodedb.undistribute_table() first, or drop the table.")));
	}
	/* Release 0.6 left the shards behind when their table got another schema or owner. */
	else if (list_length(find_inheritance_children(table->form.oid, NoLock)) < table->shard_count)
		ereport(ERROR,
				(errcode(ERRCODE_DEPENDENT_OBJECTS_STILL_EXIST),
				 errmsg("cannot drop the shards of table \"%s\" without the table", name),
				 errdetail("They hold its rows, but have another schema or owner."),
				 errhint("Use ALTER TABLE to give each shard the schema and owner of its table, or "
						 "DROP TABLE to discard its rows. pg_partition_tree() lists the shards.")));
}

List *shard_drops_begin(const Node *stmt)
{
	const DropStmt *drop = (const DropStmt *) stmt;
	ListCell *cell;

	if (IsA(stmt, DropOwnedStmt))
		return list_tables(stmt, false);
	if (IsA(stmt, DropStmt) && drop->behavior == DROP_CASCADE && drop->removeType != OBJECT_INDEX)
		return list_tables(stmt, drop->removeType == OBJECT_TABLE);
	if (IsA(stmt, AlterTableStmt))
		foreach (cell, ((const AlterTableStmt *) stmt)->cmds)
		{
			const AlterTableCmd *cmd = lfirst(cell);

			if (cmd->subtype == AT_DropColumn && cmd->behavior == DROP_CASCADE)
				return list_tables(stmt, true);
		}
	return NIL;
}

void shard_drops_check(const List *tables, const Node *stmt)
{
	ListCell *cell;

	if (tables != NIL)
		CommandCounterIncrement();
	/* Dropping a shard locks its table. Other sessions may be changing the remaining tables. */
	foreach (cell, tables)
		if (CheckRelationOidLockedByMe(((Table *) lfirst(cell))->form.oid, AccessExclusiveLock,
									   false))
			check_table(lfirst(cell), stmt);
}
