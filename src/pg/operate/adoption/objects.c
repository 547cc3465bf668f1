/*
 * objects.c: the catalog queries that the report and the conversion share.
 *
 * All queries run with the search path of nodedb's own statements (util/rights.h).
 */
#include "operate/adoption/adoption_internal.h"

#include "internal.h"

#include "executor/spi.h"

/*
 * A part of an object, such as a view's rule or a table's constraint, makes its owner local, and a
 * child table its parent. The search ends at an ordinary table, which the report then refuses.
 */
const char objects_local[] =
	"WITH RECURSIVE local (classid, objid) AS ("
	" SELECT c.tableoid, c.oid FROM pg_catalog.pg_class c LEFT JOIN pg_catalog.pg_am a ON a.oid = "
	"c.relam"
	" WHERE c.relpersistence <> 't' AND (c.relkind = 'f'"
	"  OR c.relkind = 'r' AND a.amname NOT IN ('heap', 'nodedb'))"
	" AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend d"
	"  WHERE d.classid = c.tableoid AND d.objid = c.oid AND d.deptype = 'e')"
	" UNION SELECT next.* FROM local l, LATERAL ("
	"  SELECT d.classid, d.objid FROM pg_catalog.pg_depend d"
	"  WHERE d.refclassid = l.classid AND d.refobjid = l.objid"
	"  UNION ALL SELECT d.refclassid, d.refobjid FROM pg_catalog.pg_depend d"
	"  WHERE d.classid = l.classid AND d.objid = l.objid AND (d.deptype = 'i' OR d.deptype = 'a'"
	"   AND d.classid IN ('pg_attrdef'::pg_catalog.regclass, 'pg_constraint'::pg_catalog.regclass,"
	"    'pg_policy'::pg_catalog.regclass, 'pg_rewrite'::pg_catalog.regclass, "
	"'pg_trigger'::pg_catalog.regclass))"
	"  UNION ALL SELECT l.classid, i.inhparent FROM pg_catalog.pg_inherits i"
	"  WHERE l.classid = 'pg_class'::pg_catalog.regclass AND i.inhrelid = l.objid) next"
	" WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_class c LEFT JOIN pg_catalog.pg_am a ON a.oid = "
	"c.relam"
	"  WHERE c.tableoid = l.classid AND c.oid = l.objid"
	"  AND (c.relkind = 'p' OR c.relkind = 'r' AND a.amname IN ('heap', 'nodedb')))) ";

/* ddl/extension_tables.c explains why pg_cron keeps its tables. */
const char objects_of_local_extension[] =
	"EXISTS (SELECT FROM pg_catalog.pg_depend d JOIN pg_catalog.pg_extension e ON e.oid = "
	"d.refobjid"
	" WHERE d.classid = c.tableoid AND d.objid = c.oid AND d.deptype = 'e'"
	" AND e.extname IN ('nodedb', 'pg_cron'))";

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
