/*
 * privileges.c: derives the privileges of shards from those of their table.
 *
 * pg_dump reads each shard, and an error shows a key only to a role that may read the shard.
 *
 * Invariants, after sharding and after each command that changes the table's privileges:
 * 1. A role may read a shard if it may read the table. It gains no right to write there, which would
 *    bypass statement triggers and rules.
 * 2. A shard has no privilege that its table lacks, such as one from ALTER DEFAULT PRIVILEGES.
 * 3. If the table has row security, so have its shards, without any policy.
 */
#include "as_table.h"

#include "shard_tree.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/indexing.h"
#include "catalog/namespace.h"
#include "catalog/pg_inherits.h"
#include "rewrite/rowsecurity.h"
#include "storage/lmgr.h"
#include "utils/acl.h"
#include "utils/array.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/syscache.h"

static Acl *read_acl(Relation catalog, HeapTuple row, int column)
{
	bool is_null;
	Datum stored = heap_getattr(row, column, RelationGetDescr(catalog), &is_null);

	return is_null ? NULL : DatumGetAclPCopy(stored);
}

static Acl *derive_acl(Acl *of_table, Acl *of_shard, Oid owner)
{
	Acl *result = make_empty_acl();

	for (int i = 0; of_table != NULL && i < ACL_NUM(of_table); i++)
	{
		AclItem item = ACL_DAT(of_table)[i];
		AclMode kept = ACL_SELECT | ACL_GRANT_OPTION_FOR(ACL_SELECT);
		Acl *one = acldefault(OBJECT_TABLE, owner); /* has one item */

		for (int j = 0; of_shard != NULL && j < ACL_NUM(of_shard); j++)
			if (ACL_DAT(of_shard)[j].ai_grantee == item.ai_grantee &&
				ACL_DAT(of_shard)[j].ai_grantor == item.ai_grantor)
				kept |= ACL_DAT(of_shard)[j].ai_privs;
		if (item.ai_grantee != owner)
			item.ai_privs &= kept;
		ACL_DAT(one)[0] = item;
		if (item.ai_privs != ACL_NO_RIGHTS)
			result = aclconcat(result, one);
	}
	return ACL_NUM(result) > 0 ? result : NULL;
}

/* For a column, the rows are in pg_attribute. Otherwise this unlocks the shard's in pg_class. */
static void pass_acl(ObjectAddress shard, Oid owner, HeapTuple of_table, HeapTuple of_shard)
{
	bool is_column = shard.objectSubId != 0;
	Relation catalog =
		table_open(is_column ? AttributeRelationId : RelationRelationId, RowExclusiveLock);
	int column = is_column ? Anum_pg_attribute_attacl : Anum_pg_class_relacl;
	Acl *old = read_acl(catalog, of_shard, column);
	Acl *new = derive_acl(read_acl(catalog, of_table, column), old, owner);

	if (!aclequal(old, new))
	{
		Datum value = PointerGetDatum(new);
		bool is_null = new == NULL;
		Oid *old_roles;
		Oid *new_roles;
		int old_count = aclmembers(old, &old_roles);
		int new_count = aclmembers(new, &new_roles);

		CatalogTupleUpdate(catalog, &of_shard->t_self,
						   heap_modify_tuple_by_cols(of_shard, RelationGetDescr(catalog), 1,
													 &column, &value, &is_null));
		updateAclDependencies(shard.classId, shard.objectId, shard.objectSubId, owner, old_count,
							  old_roles, new_count, new_roles);
		CommandCounterIncrement();
	}
	if (!is_column)
		UnlockTuple(catalog, &of_shard->t_self, InplaceUpdateTupleLock);
	table_close(catalog, RowExclusiveLock);
}

static void enable_row_security(Oid shard)
{
	Relation catalog = table_open(RelationRelationId, RowExclusiveLock);
	HeapTuple row = SearchSysCacheLockedCopy1(RELOID, ObjectIdGetDatum(shard));
	ItemPointerData tid = row->t_self;

	if (!((Form_pg_class) GETSTRUCT(row))->relrowsecurity)
	{
		((Form_pg_class) GETSTRUCT(row))->relrowsecurity = true;
		CatalogTupleUpdate(catalog, &tid, row);
		CommandCounterIncrement();
	}
	UnlockTuple(catalog, &tid, InplaceUpdateTupleLock);
	table_close(catalog, RowExclusiveLock);
}

static void pass_to_shard(HeapTuple table_row, Oid shard)
{
	const FormData_pg_class *table = (Form_pg_class) GETSTRUCT(table_row);
	HeapTuple row = SearchSysCacheCopy1(RELOID, ObjectIdGetDatum(shard));
	ObjectAddress object = {RelationRelationId, shard, 0};

	if (row == NULL || ((Form_pg_class) GETSTRUCT(row))->relowner != table->relowner)
		return;
	pass_acl(object, table->relowner, table_row,
			 SearchSysCacheLockedCopy1(RELOID, ObjectIdGetDatum(shard)));
	if (table->relrowsecurity)
		enable_row_security(shard);
	for (AttrNumber number = 1; number <= table->relnatts; number++)
	{
		HeapTuple column = SearchSysCacheCopyAttNum(table->oid, number);

		if (column == NULL)
			continue;
		row = SearchSysCacheCopyAttName(shard,
										NameStr(((Form_pg_attribute) GETSTRUCT(column))->attname));
		object.objectSubId = ((Form_pg_attribute) GETSTRUCT(row))->attnum;
		pass_acl(object, table->relowner, column, row);
	}
}

void shard_privileges_pass_down(Oid relid)
{
	ListCell *cell;

	if (shard_tree_is_sharded(relid) && shard_tree_is_supported())
		foreach (cell, find_inheritance_children(relid, NoLock))
			pass_to_shard(SearchSysCacheCopy1(RELOID, ObjectIdGetDatum(relid)), lfirst_oid(cell));
}

/* ON ALL TABLES IN SCHEMA includes the shards by itself. */
void shard_privileges_follow_grant(const GrantStmt *stmt)
{
	ListCell *cell;

	if (stmt->objtype != OBJECT_TABLE || stmt->targtype != ACL_TARGET_OBJECT)
		return;
	CommandCounterIncrement();
	foreach (cell, stmt->objects)
		shard_privileges_pass_down(RangeVarGetRelid(lfirst(cell), NoLock, true));
}

/* Otherwise pg_dump --enable-row-security would succeed without any rows. */
void shard_privileges_check_policies(Oid relid)
{
	Relation rel;
	bool hides_all;

	if (!get_rel_relispartition(relid))
		return;
	rel = table_open(relid, NoLock);
	hides_all = rel->rd_rsdesc != NULL && rel->rd_rsdesc->policies == NIL;
	table_close(rel, NoLock);
	if (hides_all && shard_tree_is_shard(relid))
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("permission denied for table %s", get_rel_name(relid)),
						errdetail("It is a shard of a table with row-level security."),
						errhint("Use table \"%s\", or a role with BYPASSRLS.",
								shard_tree_application_name(relid))));
}
