/*
 * setting_lookup.c: see setting_lookup.h. PostgreSQL 15 does not export find_option().
 */
#include "util/setting_lookup.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "catalog/pg_db_role_setting.h"
#include "catalog/pg_type_d.h"
#include "utils/array.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/rel.h"

struct config_generic *setting_search(const char *name)
{
	int n;
	struct config_generic **all = pg_all_settings(&n);

	for (int i = 0; i < n; i++)
		if (pg_strcasecmp(all[i]->name, name) == 0)
			return all[i];
	return NULL;
}

struct config_generic *setting_lookup(const char *name)
{
	struct config_generic *setting = setting_search(name);

	if (setting == NULL)
		elog(ERROR, "configuration parameter \"%s\" does not exist", name);
	return setting;
}

const char *setting_exact_value(const struct config_generic *setting)
{
	const char *value = setting->vartype == PGC_REAL
							? psprintf("%.17g", *((const struct config_real *) setting)->variable)
							: GetConfigOption(setting->name, false, false);

	return value != NULL ? value : "";
}

ArrayType *setting_stored_array(Oid database, Oid role)
{
	Relation catalog = table_open(DbRoleSettingRelationId, AccessShareLock);
	ScanKeyData keys[2];
	SysScanDesc scan;
	HeapTuple row;
	Datum array = 0;
	bool is_null = true;
	ArrayType *copy;

	ScanKeyInit(&keys[0], Anum_pg_db_role_setting_setdatabase, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(database));
	ScanKeyInit(&keys[1], Anum_pg_db_role_setting_setrole, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(role));
	scan = systable_beginscan(catalog, DbRoleSettingDatidRolidIndexId, true, NULL, 2, keys);
	row = systable_getnext(scan);
	if (HeapTupleIsValid(row))
		array = heap_getattr(row, Anum_pg_db_role_setting_setconfig, RelationGetDescr(catalog),
							 &is_null);
	copy = is_null ? construct_empty_array(TEXTOID) : DatumGetArrayTypePCopy(array);
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
	return copy;
}

char *setting_stored_value(Oid database, const char *name)
{
	ArrayIterator items =
		array_create_iterator(setting_stored_array(database, InvalidOid), 0, NULL);
	char *prefix = psprintf("%s=", name);
	char *value = NULL;
	Datum item;
	bool is_null;

	while (array_iterate(items, &item, &is_null))
		if (!is_null && strncmp(TextDatumGetCString(item), prefix, strlen(prefix)) == 0)
			value = TextDatumGetCString(item) + strlen(prefix);
	return value;
}
