/*
 * privileges.c: derives the privileges of shards from those of their table.
 *
 * pg_dump reads each shard, and an error shows a key only to a role that may read the shard.
 *
 * Invariants, after sharding and after each command that changes the table's privileges:
 * 1. A role may read a shard if it may read the table. It gains no right to write there, which would
 *    bypass statement triggers and rules. Only a dump that has the shards as partitions keeps what
 *    was revoked on them (own_access.h).
 * 2. A new shard has no privilege that its table lacks, such as one from ALTER DEFAULT PRIVILEGES.
 *    What its owner grants on it later stays, until a REVOKE on the table names that role.
 * 3. If the table has row security, so have its new shards, without any policy. A shard without it,
 *    such as one of release 0.6, gains no privileges.
 * 4. A shard with policies of its own gains no privileges either, but keeps those that it has.
 */
#include "as_table.h"

#include "shard_tree.h"
#include "util/catalog_scan.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/indexing.h"
#include "catalog/namespace.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_policy.h"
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

typedef struct Passing
{
	const GrantStmt *stmt; /* NULL for a new shard */
	Oid owner;
	bool may_gain;
} Passing;

static bool may_lose(const Passing *passing, const AclItem *item)
{
	ListCell *cell;

	if (passing->stmt == NULL || passing->stmt->is_grant)
		return passing->stmt == NULL;
	foreach (cell, passing->stmt->grantees)
	{
		const RoleSpec *role = lfirst(cell);

		if (item->ai_grantee ==
			(role->roletype == ROLESPEC_PUBLIC ? ACL_ID_PUBLIC : get_rolespec_oid(role, false)))
			return true;
	}
	return passing->stmt->behavior == DROP_CASCADE && item->ai_grantor != passing->owner;
}

static AclMode find_privileges(Acl *acl, const AclItem *item)
{
	for (int i = 0; i < ACL_NUM(acl); i++)
		if (ACL_DAT(acl)[i].ai_grantee == item->ai_grantee &&
			ACL_DAT(acl)[i].ai_grantor == item->ai_grantor)
			return ACL_DAT(acl)[i].ai_privs;
	return ACL_NO_RIGHTS;
}

static Acl *derive_acl(Acl *of_table, Acl *of_shard, const Passing *passing)
{
	Acl *both = aclconcat(of_table, of_shard);
	Acl *result = make_empty_acl();

	for (int i = 0; i < ACL_NUM(both); i++)
	{
		AclItem item = ACL_DAT(both)[i];
		AclMode on_table = find_privileges(of_table, &item);
		Acl *one = acldefault(OBJECT_TABLE, passing->owner); /* has one item */

		item.ai_privs = find_privileges(of_shard, &item);
		if (may_lose(passing, &item))
			item.ai_privs &= on_table;
		if (item.ai_grantee == passing->owner)
			item.ai_privs |= on_table;
		else if (passing->may_gain)
			item.ai_privs |= on_table & (ACL_SELECT | ACL_GRANT_OPTION_FOR(ACL_SELECT));
		ACL_DAT(one)[0] = item;
		if (item.ai_privs != ACL_NO_RIGHTS && find_privileges(result, &item) == ACL_NO_RIGHTS)
			result = aclconcat(result, one);
	}
	return result;
}

/* For a column, the rows are in pg_attribute. Otherwise this unlocks the shard's in pg_class. */
static void pass_acl(ObjectAddress shard, const Passing *passing, HeapTuple of_table,
					 HeapTuple of_shard)
{
	bool is_column = shard.objectSubId != 0;
	Relation catalog =
		table_open(is_column ? AttributeRelationId : RelationRelationId, RowExclusiveLock);
	int column = is_column ? Anum_pg_attribute_attacl : Anum_pg_class_relacl;
	Acl *old = read_acl(catalog, of_shard, column);
	Acl *table = read_acl(catalog, of_table, column);
	Acl *initial = acldefault(is_column ? OBJECT_COLUMN : OBJECT_TABLE, passing->owner);
	Acl *new = derive_acl(table != NULL ? table : initial, old != NULL ? old : initial, passing);

	if (!aclequal(old != NULL ? old : initial, new))
	{
		Datum value = PointerGetDatum(new);
		bool is_null = aclequal(new, initial);
		Oid *old_roles;
		Oid *new_roles;
		int old_count = aclmembers(old, &old_roles);
		int new_count = aclmembers(new, &new_roles);

		CatalogTupleUpdate(catalog, &of_shard->t_self,
						   heap_modify_tuple_by_cols(of_shard, RelationGetDescr(catalog), 1,
													 &column, &value, &is_null));
		updateAclDependencies(shard.classId, shard.objectId, shard.objectSubId, passing->owner,
							  old_count, old_roles, new_count, new_roles);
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

bool shard_privileges_have_policies(Oid shard)
{
	SysScanDesc scan = catalog_scan_by_oid(PolicyRelationId, PolicyPolrelidPolnameIndexId,
										   Anum_pg_policy_polrelid, shard);
	bool found = systable_getnext(scan) != NULL;

	catalog_scan_end(scan);
	return found;
}

static void pass_to_shard(HeapTuple table_row, Oid shard, const GrantStmt *stmt)
{
	const FormData_pg_class *table = (Form_pg_class) GETSTRUCT(table_row);
	HeapTuple row = SearchSysCacheCopy1(RELOID, ObjectIdGetDatum(shard));
	ObjectAddress object = {RelationRelationId, shard, 0};
	Passing passing = {stmt, table->relowner};

	if (row == NULL || ((Form_pg_class) GETSTRUCT(row))->relowner != table->relowner)
		return;
	passing.may_gain =
		stmt == NULL ||
		(!shard_privileges_have_policies(shard) &&
		 (!table->relrowsecurity || ((Form_pg_class) GETSTRUCT(row))->relrowsecurity));
	pass_acl(object, &passing, table_row,
			 SearchSysCacheLockedCopy1(RELOID, ObjectIdGetDatum(shard)));
	if (table->relrowsecurity && stmt == NULL)
		enable_row_security(shard);
	for (AttrNumber number = 1; number <= table->relnatts; number++)
	{
		HeapTuple column = SearchSysCacheCopyAttNum(table->oid, number);

		if (column == NULL)
			continue;
		row = SearchSysCacheCopyAttName(shard,
										NameStr(((Form_pg_attribute) GETSTRUCT(column))->attname));
		object.objectSubId = ((Form_pg_attribute) GETSTRUCT(row))->attnum;
		pass_acl(object, &passing, column, row);
	}
}

static void pass_to_shards(Oid relid, const GrantStmt *stmt)
{
	ListCell *cell;

	if (shard_tree_is_sharded(relid) && shard_tree_is_supported())
		foreach (cell, find_inheritance_children(relid, NoLock))
			pass_to_shard(SearchSysCacheCopy1(RELOID, ObjectIdGetDatum(relid)), lfirst_oid(cell),
						  stmt);
}

void shard_privileges_pass_down(Oid relid)
{
	pass_to_shards(relid, NULL);
}

static bool has_grantee(int cache, HeapTuple row, AttrNumber column, const List *owners)
{
	bool is_null = true;
	Datum stored = row != NULL ? SysCacheGetAttr(cache, row, column, &is_null) : 0;
	Acl *acl = is_null ? make_empty_acl() : DatumGetAclP(stored);

	for (int i = 0; i < ACL_NUM(acl); i++)
		if (!list_member_oid(owners, ACL_DAT(acl)[i].ai_grantee))
			return true;
	return false;
}

static bool is_granted_to_others(Oid shard, Oid table_owner)
{
	HeapTuple row = SearchSysCacheCopy1(RELOID, ObjectIdGetDatum(shard));
	const FormData_pg_class *form = (Form_pg_class) GETSTRUCT(row);
	List *owners = list_make2_oid(table_owner, form->relowner);

	for (AttrNumber number = 1; number <= form->relnatts; number++)
		if (has_grantee(ATTNUM, SearchSysCacheCopyAttNum(shard, number), Anum_pg_attribute_attacl,
						owners))
			return true;
	return has_grantee(RELOID, row, Anum_pg_class_relacl, owners);
}

/* Row security would lock out a role that uses a partition by its name. */
void shard_privileges_adopt(Oid relid)
{
	FormData_pg_class table;
	ListCell *cell;

	if (nodedb_pg_class(relid, &table) && table.relrowsecurity)
		foreach (cell, find_inheritance_children(relid, AccessShareLock))
			if (!is_granted_to_others(lfirst_oid(cell), table.relowner))
				enable_row_security(lfirst_oid(cell));
	pass_to_shards(relid, &(GrantStmt){.is_grant = true});
}

/* ON ALL TABLES IN SCHEMA includes the shards by itself. */
void shard_privileges_follow_grant(const GrantStmt *stmt)
{
	ListCell *cell;

	if (stmt->objtype != OBJECT_TABLE || stmt->targtype != ACL_TARGET_OBJECT)
		return;
	CommandCounterIncrement();
	foreach (cell, stmt->objects)
		pass_to_shards(RangeVarGetRelid(lfirst(cell), NoLock, true), stmt);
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
