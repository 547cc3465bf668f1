/*
 * renamed_database.c: ends the sessions of a renamed database (renamed_database.h).
 */
#include "renamed_database.h"

#include "capture/value_names.h"
#include "state/commit/schema_version.h"
#include "state/member/databases.h"

/* libpq-be.h would include GSSAPI headers, which may not be installed. */
#undef ENABLE_GSS
#include "commands/dbcommands.h"
#include "libpq/libpq-be.h"
#include "miscadmin.h"
#include "utils/snapmgr.h"

/* Workers connect by OID, and the home database cannot be renamed. */
bool renamed_database_is_possible(void)
{
	return MyProcPort != NULL && !databases_current_is_home();
}

void renamed_database_take_key(void)
{
	if (renamed_database_is_possible())
		value_names_use_database(MyProcPort->database_name);
}

void renamed_database_check(void)
{
	static SchemaVersion checked;
	SchemaVersion version;

	if (!renamed_database_is_possible() || schema_version_is_behind(&checked) == 0)
		return;
	version = schema_version_get();
	/* This uses no cache, because a commit advances the watermark before it sends invalidations. */
	InvalidateCatalogSnapshot();
	if (get_database_oid(MyProcPort->database_name, true) != MyDatabaseId)
		ereport(FATAL,
				(errcode(ERRCODE_ADMIN_SHUTDOWN),
				 errmsg("terminating connection because database \"%s\" was renamed or dropped",
						MyProcPort->database_name),
				 errhint("Connect again.")));
	checked = version;
}
