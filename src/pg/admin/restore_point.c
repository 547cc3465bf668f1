/*
 * restore_point.c: nodedb.restore_point(name). shared/restore_point.h explains why it is
 * consistent.
 *
 * LOCK TABLE gives the transaction a part in every data group (capture/parts.h). Nothing else uses
 * the table, so the lock blocks no other work.
 */
#include "shared/restore_point.h"

#include "databases.h"
#include "internal.h"
#include "session/session.h"
#include "shared/node_properties.h"

#include "access/xact.h"
#include "access/xlog.h"
#include "access/xlog_internal.h"
#include "catalog/pg_type.h"
#include "executor/spi.h"
#include "fmgr.h"
#include "utils/builtins.h"

PG_FUNCTION_INFO_V1(nodedb_restore_point);

static void insert_row(void *arg)
{
	const char *name = arg;
	Oid types[] = {TEXTOID};
	Datum values[] = {CStringGetTextDatum(name)};

	if (SPI_execute("LOCK TABLE nodedb.restore_points IN SHARE ROW EXCLUSIVE MODE", false, 0) !=
			SPI_OK_UTILITY ||
		SPI_execute_with_args("SELECT FROM nodedb.restore_points WHERE name = $1", 1, types, values,
							  NULL, false, 1) != SPI_OK_SELECT)
		elog(ERROR, "nodedb: could not read nodedb.restore_points");
	if (SPI_processed > 0)
		ereport(ERROR, (errcode(ERRCODE_DUPLICATE_OBJECT),
						errmsg("restore point \"%s\" already exists", name),
						errdetail("Recovery would stop at the older restore point."),
						errhint("Choose another name.")));
	if (SPI_execute_with_args("INSERT INTO nodedb.restore_points VALUES ($1, pg_catalog.now())", 1,
							  types, values, NULL, false, 0) != SPI_OK_INSERT)
		elog(ERROR, "nodedb: could not change nodedb.restore_points");
}

static void create_point(void *name)
{
	session_internal(insert_row, name);
	restore_point_set(name);
}

/* restore_point(name text) returns void */
Datum nodedb_restore_point(PG_FUNCTION_ARGS)
{
	char *name = text_to_cstring(PG_GETARG_TEXT_PP(0));

	session_check_node();
	/* The changes of a transaction block would commit after the restore point that it sets. */
	PreventInTransactionBlock(true, "nodedb.restore_point()");
	if (name[0] == '\0' || strlen(name) >= MAXFNAMELEN)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("a restore point name must be 1 to %d bytes long", MAXFNAMELEN - 1)));
	if (!XLogIsNeeded())
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("WAL level not sufficient for creating a restore point"),
						errhint("wal_level must be set to \"replica\" or \"logical\" at server "
								"start.")));
	if (!node_properties_extension_everywhere())
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("not all nodes have the same version of extension nodedb"),
				 errhint("Finish the upgrade, then try again. See nodedb.status() on each node.")));
	/* A restore point covers the server, so the home database keeps all names. */
	if (databases_current_is_home())
		create_point(name);
	else
		databases_run(databases_home_oid(), create_point, name, strlen(name) + 1);
	PG_RETURN_VOID();
}
