/*
 * database_list.c: the view nodedb.databases, which shows which of this node's databases are
 * replicated.
 */
#include "views.h"

#include "state/member/databases.h"
#include "ddl/database/database_cleanup.h"
#include "ddl/database/database_sessions.h"
#include "util/catalog_scan.h"

#include "funcapi.h"

PG_FUNCTION_INFO_V1(nodedb_show_databases);

Datum nodedb_show_databases(PG_FUNCTION_ARGS)
{
	ReturnSetInfo *result = (ReturnSetInfo *) fcinfo->resultinfo;
	SysScanDesc scan;
	HeapTuple row;
	bool member;

	require_loaded();
	InitMaterializedSRF(fcinfo, 0);
	member = pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_NONE;
	scan = catalog_scan_all(DatabaseRelationId);
	while ((row = systable_getnext(scan)) != NULL)
	{
		Form_pg_database form = (Form_pg_database) GETSTRUCT(row);
		bool replicated = member && databases_is_replicated(form->oid);
		Datum values[] = {NameGetDatum(&form->datname), BoolGetDatum(replicated),
						  BoolGetDatum(replicated && database_has_workers(form->oid))};
		bool nulls[lengthof(values)] = {false};

		if (!database_is_leftover(form))
			tuplestore_putvalues(result->setResult, result->setDesc, values, nulls);
	}
	catalog_scan_end(scan);
	return (Datum) 0;
}
