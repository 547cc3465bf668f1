/*
 * objects.c: the catalog queries that the report and the conversion share.
 *
 * All queries run with the search path of nodedb's own statements (util/rights.h).
 */
#include "operate/adoption/adoption_internal.h"

#include "core/base/adoption_checks.h"
#include "internal.h"

#include "executor/spi.h"

const char objects_local[] = ADOPTION_LOCAL_OBJECTS;

/* ddl/extension_tables.c explains when pg_cron keeps its tables. */
const char objects_of_local_extension[] =
	"EXISTS (SELECT FROM pg_catalog.pg_depend d JOIN pg_catalog.pg_extension e ON e.oid = "
	"d.refobjid"
	" WHERE d.classid = c.tableoid AND d.objid = c.oid AND d.deptype = 'e'"
	" AND (e.extname = 'nodedb' OR e.extname = 'pg_cron' AND (e.tableoid, e.oid) IN ("
	"SELECT classoid, objoid FROM pg_catalog.pg_seclabel WHERE provider = 'nodedb')))";

List *objects_query(const char *query)
{
	MemoryContext context = CurrentMemoryContext;
	List *oids = NIL;
	Rights caller;

	session_internal_begin(&caller);
	internal_run(query, NULL);
	MemoryContextSwitchTo(context);
	for (uint64 i = 0; i < SPI_processed; i++)
	{
		bool is_null;
		Datum oid = internal_value(i, 1, &is_null);

		oids = lappend_oid(oids, DatumGetObjectId(oid));
	}
	session_internal_end(&caller);
	return oids;
}

void objects_execute(const char *command)
{
	Rights caller;

	session_internal_begin(&caller);
	internal_run(command, NULL);
	session_internal_end(&caller);
}
