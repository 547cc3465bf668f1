/*
 * extension_tables.c: finds changed tables of the extensions that a fragment calls
 * (extension_tables.h).
 *
 * An extension can declare a function immutable although it reads the extension's own tables, as
 * PostGIS does with spatial_ref_sys. A branch has only the transaction's changes to remote groups.
 */
#include "extension_tables.h"

#include "plan_walk.h"

#include "capture/writeset.h"

#include "access/relation.h"
#include "catalog/dependency.h"
#include "catalog/pg_operator.h"
#include "catalog/pg_proc.h"
#include "storage/lmgr.h"

static List *called_extensions(const Fragment *fragment)
{
	List *extensions = NIL;
	ListCell *kind;
	ListCell *oid;

	forboth(kind, fragment->object_kinds, oid, fragment->object_oids)
	{
		bool is_function = lfirst_int(kind) == OBJECT_KIND_FUNCTION;
		Oid extension = InvalidOid;

		if (is_function || lfirst_int(kind) == OBJECT_KIND_OPERATOR)
			extension = getExtensionOfObject(is_function ? ProcedureRelationId : OperatorRelationId,
											 lfirst_oid(oid));
		if (OidIsValid(extension))
			extensions = list_append_unique_oid(extensions, extension);
	}
	return extensions;
}

static bool is_locked_for_writing(Oid relid)
{
	Relation rel = relation_open(relid, AccessShareLock);
	bool result = CheckRelationLockedByMe(rel, RowExclusiveLock, true);

	relation_close(rel, AccessShareLock);
	return result;
}

Oid extension_table_changed(const Fragment *fragment)
{
	int64 count;
	const Oid *tables = writeset_relation_oids(&count);
	List *extensions = count > 0 ? called_extensions(fragment) : NIL;

	for (int64 i = 0; extensions != NIL && i < count; i++)
		if (list_member_oid(extensions, getExtensionOfObject(RelationRelationId, tables[i])) &&
			is_locked_for_writing(tables[i]))
			return tables[i];
	return InvalidOid;
}
