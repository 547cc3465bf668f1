/*
 * hash_support.c: locks the tables whose keys change with a type's hash functions.
 *
 * A value's keys for locks and certification come from the best hash function of its type
 * (../capture/writeset_relation.c). Two transactions that used different functions would not conflict.
 *
 * Invariant: a command that adds or removes a member of a hash operator family, or replaces its
 * function, locks every replicated table that may hash that member's type, exclusively on all nodes.
 */
#include "hash_support.h"

#include "dependents.h"
#include "table_locks.h"

#include "capture/writeset_internal.h"
#include "util/catalog_scan.h"

#include "access/transam.h"
#include "catalog/pg_am.h"
#include "catalog/pg_amop.h"
#include "catalog/pg_amproc.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_opfamily.h"
#include "catalog/pg_proc.h"
#include "parser/parse_coerce.h"
#include "utils/typcache.h"

static Oid changed_type;

/* Returns a copy. The running command may have just written the row. */
static void *read_form(Oid catalog, Oid index, Oid object)
{
	SysScanDesc scan = catalog_scan_latest(catalog, index, 1, object);
	HeapTuple row = heap_copytuple(systable_getnext(scan));

	catalog_scan_end(scan);
	if (row == NULL)
		elog(ERROR, "object %u of catalog %u is missing", object, catalog);
	return GETSTRUCT(row);
}

typedef struct Member
{
	Oid family;
	Oid type; /* InvalidOid unless the object is a member of a hash operator family */
} Member;

static Member find_member(Oid catalog, Oid object)
{
	if (catalog == AccessMethodOperatorRelationId)
	{
		Form_pg_amop member = read_form(catalog, AccessMethodOperatorOidIndexId, object);

		if (member->amopmethod == HASH_AM_OID)
			return (Member){member->amopfamily, member->amoplefttype};
	}
	else if (catalog == AccessMethodProcedureRelationId)
	{
		Form_pg_amproc member = read_form(catalog, AccessMethodProcedureOidIndexId, object);
		Form_pg_opfamily family =
			read_form(OperatorFamilyRelationId, OpfamilyOidIndexId, member->amprocfamily);

		if (family->opfmethod == HASH_AM_OID)
			return (Member){member->amprocfamily, member->amproclefttype};
	}
	return (Member){InvalidOid, InvalidOid};
}

/* The hash function is chosen by an index's equality operator, which need not be the type's own. */
static bool has_user_operator(Member member)
{
	SysScanDesc scan =
		catalog_scan_latest(AccessMethodOperatorRelationId, AccessMethodStrategyIndexId,
							Anum_pg_amop_amopfamily, member.family);
	bool found = false;
	HeapTuple row;

	while (!found && HeapTupleIsValid(row = systable_getnext(scan)))
	{
		const FormData_pg_amop *form = (Form_pg_amop) GETSTRUCT(row);

		found = form->amoplefttype == member.type && form->amoprighttype == member.type &&
				form->amopopr >= FirstNormalObjectId;
	}
	catalog_scan_end(scan);
	return found;
}

/* A built-in family is found first, and cannot be changed. */
static bool has_built_in_hash(Oid type)
{
	const TypeCacheEntry *entry;

	if (type >= FirstNormalObjectId)
		return false;
	entry = lookup_type_cache(type, TYPECACHE_HASH_EXTENDED_PROC);
	return OidIsValid(entry->hash_extended_proc) && entry->hash_opf < FirstNormalObjectId;
}

static bool is_changed_type(Oid type)
{
	return IsBinaryCoercible(type, changed_type);
}

static bool holds_changed_type(Oid type)
{
	return value_holds_type(type, is_changed_type);
}

static void lock_tables_of(const DdlCommand *command, Member member)
{
	ListCell *cell;

	if (!OidIsValid(member.type) || (has_built_in_hash(member.type) && !has_user_operator(member)))
		return;
	changed_type = member.type;
	foreach (cell, ddl_tables_with_column(holds_changed_type, COLUMNS_OF_INDEXES))
		ddl_lock_touched(command, RelationRelationId, lfirst_oid(cell));
}

List *hash_support_members_of(Oid function)
{
	SysScanDesc scan = catalog_scan_dependents(ProcedureRelationId, function);
	List *members = NIL;
	HeapTuple row;

	while (HeapTupleIsValid(row = systable_getnext(scan)))
	{
		const FormData_pg_depend *user = (Form_pg_depend) GETSTRUCT(row);

		if (user->classid == AccessMethodProcedureRelationId &&
			OidIsValid(find_member(user->classid, user->objid).type))
			members = lappend_oid(members, user->objid);
	}
	catalog_scan_end(scan);
	return members;
}

void hash_support_lock_tables(const DdlCommand *command, Oid catalog, Oid object)
{
	ListCell *cell;

	if (catalog != ProcedureRelationId)
		lock_tables_of(command, find_member(catalog, object));
	else
		foreach (cell, hash_support_members_of(object))
			lock_tables_of(command, find_member(AccessMethodProcedureRelationId, lfirst_oid(cell)));
}
