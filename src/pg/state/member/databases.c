/*
 * databases.c: the marks of replicated databases (databases.h).
 *
 * A mark is a shared security label, so every session can read it. It is attached to the database's
 * OID in a catalog other than pg_database. pg_dump --create would otherwise write it, and a plain
 * server could not restore the dump.
 */
#include "databases.h"

#include "shmem.h"
#include "util/catalog_scan.h"

#include "access/xact.h"
#include "catalog/pg_database.h"
#include "catalog/pg_db_role_setting.h"
#include "commands/dbcommands.h"
#include "commands/seclabel.h"
#include "miscadmin.h"
#include "utils/inval.h"
#include "utils/syscache.h"

#define MARK_PROVIDER "nodedb"
#define MARK_LABEL "replicated"

/* A database cannot be renamed while it is in use, so only `replicated` can change. */
static struct
{
	bool home_known;
	bool home;
	bool replicated_known;
	bool replicated;
} current;

static ObjectAddress mark_address(Oid database)
{
	return (ObjectAddress){.classId = DbRoleSettingRelationId, .objectId = database};
}

bool databases_is_marked(Oid database)
{
	ObjectAddress address = mark_address(database);

	return GetSecurityLabel(&address, MARK_PROVIDER) != NULL;
}

Oid databases_home_oid(void)
{
	return get_database_oid(nodedb_database, true);
}

bool databases_is_replicated(Oid database)
{
	return SearchSysCacheExists1(DATABASEOID, ObjectIdGetDatum(database)) &&
		   (database == databases_home_oid() || databases_is_marked(database));
}

List *databases_list(void)
{
	Oid home = databases_home_oid();
	SysScanDesc scan = catalog_scan_all(DatabaseRelationId);
	List *databases = NIL;
	HeapTuple row;

	while ((row = systable_getnext(scan)) != NULL)
	{
		Oid database = ((Form_pg_database) GETSTRUCT(row))->oid;

		if (database != home && databases_is_marked(database))
			databases = lappend_oid(databases, database);
	}
	catalog_scan_end(scan);
	list_sort(databases, list_oid_cmp);
	return OidIsValid(home) ? lcons_oid(home, databases) : databases;
}

Oid databases_id(Oid database)
{
	return database == databases_home_oid() ? DATABASE_ID_HOME : database;
}

DatabaseAtLogin databases_look_up_at_login(const char *name)
{
	DatabaseAtLogin result = {0};
	SysScanDesc scan = catalog_scan_all(DatabaseRelationId);
	List *all = NIL;
	HeapTuple row;

	while ((row = systable_getnext(scan)) != NULL)
	{
		Form_pg_database form = (Form_pg_database) GETSTRUCT(row);

		all = lappend_oid(all, form->oid);
		if (strncmp(NameStr(form->datname), name, NAMEDATALEN - 1) != 0)
			continue;
		result.exists = true;
		result.marked = databases_is_marked(form->oid);
	}
	catalog_scan_end(scan);
	for (int i = 0; !result.exists && !result.others_marked && i < list_length(all); i++)
		result.others_marked = databases_is_marked(list_nth_oid(all, i));
	list_free(all);
	return result;
}

static void set_mark(Oid database, const char *label)
{
	ObjectAddress address = mark_address(database);

	SetSecurityLabel(&address, MARK_PROVIDER, label);
	CacheInvalidateCatalog(DatabaseRelationId);
	CommandCounterIncrement();
}

void databases_mark(Oid database)
{
	if (database != databases_home_oid())
		set_mark(database, MARK_LABEL);
}

void databases_unmark(Oid database)
{
	set_mark(database, NULL);
}

/* ---- the current database ---- */

static void forget_mark(Datum arg, int cache, uint32 hash)
{
	current.replicated_known = false;
}

static bool can_read_catalogs(void)
{
	return IsTransactionState() && OidIsValid(MyDatabaseId);
}

bool databases_current_is_home(void)
{
	if (!current.home_known && can_read_catalogs())
	{
		char *name = get_database_name(MyDatabaseId);

		current.home = name != NULL && strcmp(name, nodedb_database) == 0;
		if (!current.home)
			CacheRegisterSyscacheCallback(DATABASEOID, forget_mark, (Datum) 0);
		current.home_known = true;
	}
	return current.home;
}

bool databases_current_is_replicated(void)
{
	if (databases_current_is_home())
		return true;
	/* An invalidation that arrives during the lookup makes the loop repeat it. */
	while (!current.replicated_known && can_read_catalogs())
	{
		current.replicated_known = true;
		PG_TRY();
		{
			current.replicated = databases_is_marked(MyDatabaseId);
		}
		PG_CATCH();
		{
			current.replicated_known = false;
			PG_RE_THROW();
		}
		PG_END_TRY();
	}
	return current.replicated;
}

Oid databases_current_id(void)
{
	bool home = databases_current_is_home();

	if (!current.home_known && nodedb_shared != NULL)
		home = MyDatabaseId == nodedb_shared->home_database;
	return home ? DATABASE_ID_HOME : MyDatabaseId;
}

bool databases_are_supported(void)
{
	return pg_atomic_read_u32(&nodedb_shared->formats[WIRE_FORMAT_ENTRY]) >= ENTRY_FORMAT_DATABASE;
}
