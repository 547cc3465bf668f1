/*
 * invalidations.c: sends the cache invalidations that PostgreSQL omits and nodedb depends on.
 *
 * Invariants:
 * 1. A change of an index invalidates its table. The keys of unique values contain the index's name,
 *    and are cached with the table (../capture/writeset_relation.c). Sessions that used different
 *    names would neither wait for nor conflict with each other.
 * 2. A change of a table's partitions invalidates all descendants of its default partition, such as
 *    its shards. With an outdated partition constraint, an UPDATE would leave a row in the wrong one.
 * 3. A change of an operator family or a hash function invalidates all tables, because it can change
 *    how their keys are computed. An update of citext does that.
 * 4. A change of an aggregate's support function invalidates the cached plans that call functions,
 *    because it decides whether a replica may compute the aggregate (../scale/pushdown/portable.c).
 */
#include "invalidations.h"

#include "hash_support.h"

#include "util/catalog_scan.h"

#include "catalog/index.h"
#include "catalog/partition.h"
#include "catalog/pg_amop.h"
#include "catalog/pg_amproc.h"
#include "catalog/pg_class.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_proc.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

/* The relation is not locked, so it may be gone. */
static void invalidate(Oid relid)
{
	HeapTuple row = SearchSysCache1(RELOID, ObjectIdGetDatum(relid));

	if (!HeapTupleIsValid(row))
		return;
	CacheInvalidateRelcacheByTuple(row);
	ReleaseSysCache(row);
}

static void invalidate_default_partition(Oid parent)
{
	Oid partition = get_default_partition_oid(parent);
	ListCell *cell;

	if (!OidIsValid(partition) || get_rel_relkind(partition) != RELKIND_PARTITIONED_TABLE)
		return;
	foreach (cell, find_all_inheritors(partition, NoLock, NULL))
		invalidate(lfirst_oid(cell));
}

static bool supports_aggregate(Oid function)
{
	SysScanDesc scan = catalog_scan_dependents(ProcedureRelationId, function);
	bool found = false;
	HeapTuple row;

	while (!found && HeapTupleIsValid(row = systable_getnext(scan)))
	{
		const FormData_pg_depend *user = (Form_pg_depend) GETSTRUCT(row);

		found = user->classid == ProcedureRelationId &&
				SearchSysCacheExists1(AGGFNOID, ObjectIdGetDatum(user->objid));
	}
	catalog_scan_end(scan);
	return found;
}

void invalidations_object_access(ObjectAccessType access, Oid catalog, Oid object, int subid,
								 void *arg)
{
	if (access == OAT_POST_ALTER && catalog == InheritsRelationId)
		invalidate_default_partition(((ObjectAccessPostAlter *) arg)->auxiliary_id);
	if (catalog == AccessMethodOperatorRelationId || catalog == AccessMethodProcedureRelationId ||
		(access == OAT_POST_CREATE && catalog == ProcedureRelationId &&
		 hash_support_members_of(object) != NIL))
		CacheInvalidateRelcacheAll();
	if ((access == OAT_POST_CREATE || access == OAT_POST_ALTER) && catalog == ProcedureRelationId &&
		supports_aggregate(object))
		CacheInvalidateCatalog(ProcedureRelationId);
	if (catalog != RelationRelationId || subid != 0)
		return;
	if (access == OAT_POST_ALTER)
		invalidate(IndexGetRelation(object, true));
	else if (access == OAT_DROP && get_rel_relispartition(object) &&
			 !OidIsValid(IndexGetRelation(object, true)))
		invalidate_default_partition(get_partition_parent(object, true));
}
