/*
 * database_catalog.c: changes rows of pg_database (database_catalog.h). Every change is
 * transactional.
 */
#include "database_catalog.h"
#include "database_cleanup.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/indexing.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_db_role_setting.h"
#include "commands/dbcommands.h"
#include "commands/defrem.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/rel.h"
#include "utils/syscache.h"

bool database_read_row(Oid database, FormData_pg_database *form)
{
	HeapTuple row = SearchSysCache1(DATABASEOID, ObjectIdGetDatum(database));

	if (!HeapTupleIsValid(row))
		return false;
	memcpy(form, GETSTRUCT(row), sizeof(*form));
	ReleaseSysCache(row);
	return true;
}

static void update_row(const FormData_pg_database *form, bool sets_owner)
{
	Relation catalog = table_open(DatabaseRelationId, RowExclusiveLock);
	Datum values[Natts_pg_database] = {
		[Anum_pg_database_datname - 1] = NameGetDatum(&form->datname),
		[Anum_pg_database_datallowconn - 1] = BoolGetDatum(form->datallowconn),
		[Anum_pg_database_datistemplate - 1] = BoolGetDatum(form->datistemplate),
		[Anum_pg_database_datdba - 1] = ObjectIdGetDatum(form->datdba)};
	bool nulls[Natts_pg_database] = {[Anum_pg_database_datacl - 1] = true};
	bool replaced[Natts_pg_database] = {[Anum_pg_database_datname - 1] = true,
										[Anum_pg_database_datallowconn - 1] = true,
										[Anum_pg_database_datistemplate - 1] = true,
										[Anum_pg_database_datdba - 1] = sets_owner,
										[Anum_pg_database_datacl - 1] = sets_owner};
	HeapTuple row;

	/* This excludes DROP DATABASE, but not logins. */
	LockSharedObject(DatabaseRelationId, form->oid, 0, ShareUpdateExclusiveLock);
	row = SearchSysCacheLockedCopy1(DATABASEOID, ObjectIdGetDatum(form->oid));
	if (!HeapTupleIsValid(row))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_IN_USE),
				 errmsg("database \"%s\" was concurrently dropped", NameStr(form->datname))));
	CatalogTupleUpdate(catalog, &row->t_self,
					   heap_modify_tuple(row, RelationGetDescr(catalog), values, nulls, replaced));
	UnlockTuple(catalog, &row->t_self, InplaceUpdateTupleLock);
	table_close(catalog, NoLock);
	CommandCounterIncrement();
}

void database_write_row(const FormData_pg_database *form)
{
	update_row(form, false);
}

void database_publish(const FormData_pg_database *form)
{
	update_row(form, true);
	recordDependencyOnOwner(DatabaseRelationId, form->oid, form->datdba);
}

void database_rename(Oid database, const char *name)
{
	FormData_pg_database form = {.oid = database};

	(void) database_read_row(database, &form);
	namestrcpy(&form.datname, name);
	update_row(&form, false);
}

void database_make_room(const char *name)
{
	Oid database = get_database_oid(name, true);
	char *other = makeObjectName(name, NULL, "local");

	if (!OidIsValid(database))
		return;
	for (int i = 2; OidIsValid(get_database_oid(other, true)); i++)
		other = makeObjectName(name, NULL, psprintf("local%d", i));
	database_rename(database, other);
	ereport(LOG,
			(errmsg("nodedb: renamed node-local database \"%s\" to \"%s\" because a replicated "
					"database now has that name",
					name, other)));
}

void database_hide(Oid database)
{
	FormData_pg_database form = {.oid = database,
								 .datdba = BOOTSTRAP_SUPERUSERID,
								 .datallowconn = false,
								 .datistemplate = false};

	namestrcpy(&form.datname, database_hidden_name(DATABASE_PREFIX_DROPPED, database));
	update_row(&form, true);
	DropSetting(database, InvalidOid);
	deleteSharedDependencyRecordsFor(DatabaseRelationId, database, 0);
	CommandCounterIncrement();
}
