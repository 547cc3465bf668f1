/*
 * column_users.c: refuses to retype a distribution column that other objects use (column_users.h).
 *
 * PostgreSQL cannot retype a partition key, so commands.c skips a subcommand that keeps the type.
 * PostgreSQL's own checks are not exported.
 *
 * Invariant: the errors are those of RememberAllDependentForRebuilding().
 */
#include "column_users.h"

#include "util/catalog_scan.h"

#include "access/table.h"
#include "catalog/objectaddress.h"
#include "catalog/pg_attrdef.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_policy.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_publication_rel.h"
#include "catalog/pg_rewrite.h"
#include "catalog/pg_trigger.h"
#include "commands/tablecmds.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"

static List *list_dependencies(Oid relid, AttrNumber column)
{
	SysScanDesc scan = catalog_scan_dependents(RelationRelationId, relid);
	List *rows = NIL;
	HeapTuple row;

	while ((row = systable_getnext(scan)) != NULL)
		if (((Form_pg_depend) GETSTRUCT(row))->refobjsubid == column)
			rows = lappend(rows, GETSTRUCT(heap_copytuple(row)));
	catalog_scan_end(scan);
	return rows;
}

List *column_users_list(Oid relid, const List *names)
{
	List *users = NIL;
	const ListCell *name;
	ListCell *table;

	foreach (name, names)
		foreach (table, find_all_inheritors(relid, NoLock, NULL))
			users =
				list_concat(users, list_dependencies(lfirst_oid(table),
													 get_attnum(lfirst_oid(table), lfirst(name))));
	return users;
}

/* Returns NULL for the objects that PostgreSQL would rebuild. */
static const char *describe_use(Oid catalog)
{
	switch (catalog)
	{
		case ProcedureRelationId:
			return "by a function or procedure";
		case RewriteRelationId:
			return "by a view or rule";
		case TriggerRelationId:
			return "in a trigger definition";
		case PolicyRelationId:
			return "in a policy definition";
		case PublicationRelRelationId:
			return "by a publication WHERE clause";
		default:
			return NULL;
	}
}

static void refuse_user(const FormData_pg_depend *use)
{
	const char *column = get_attname(use->refobjid, (AttrNumber) use->refobjsubid, false);
	const char *object =
		getObjectDescription(&(ObjectAddress){use->classid, use->objid, use->objsubid}, true);

	if (object == NULL)
		return;
	if (describe_use(use->classid) != NULL)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("cannot alter type of a column used %s", describe_use(use->classid)),
						errdetail("%s depends on column \"%s\"", object, column)));
	if (use->classid == AttrDefaultRelationId)
	{
		int owner = GetAttrDefaultColumnAddress(use->objid).objectSubId;

		if (owner != use->refobjsubid)
			ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
							errmsg("cannot alter type of a column used by a generated column"),
							errdetail("Column \"%s\" is used by generated column \"%s\".", column,
									  get_attname(use->refobjid, (AttrNumber) owner, false))));
	}
}

void column_users_refuse_retyping(Oid relid, const List *users)
{
	Relation table = table_open(relid, NoLock);
	const ListCell *cell;

	find_composite_type_dependencies(table->rd_rel->reltype, table, NULL);
	table_close(table, NoLock);
	foreach (cell, users)
		refuse_user(lfirst(cell));
}
