/*
 * sizes.c: warns if a size function is asked for a table whose rows are in other files.
 *
 * The sizes describe this node's files, and monitoring relies on that. But a program that derives
 * batches of pages from the size of a sharded or remote table would take it for empty.
 *
 * Invariant: a statement warns once, and the warning is not logged, because monitoring asks for the
 * sizes of all tables at short intervals.
 */
#include "nodedb.h"

#include "ddl/sharded.h"
#include "placement.h"
#include "state/replica/replicas.h"
#include "util/rights.h"

#include "access/xact.h"
#include "utils/fmgrprotos.h"
#include "utils/lsyscache.h"

extern Datum sizes_relation_size(PG_FUNCTION_ARGS);
extern Datum sizes_table_size(PG_FUNCTION_ARGS);

static void warn_about_missing_rows(Oid relid)
{
	static TimestampTz warned_statement = 0;
	bool is_remote;

	if (warned_statement == GetCurrentStatementStartTimestamp() || rights_are_nodedbs())
		return;
	is_remote =
		nodedb_relid_is_distributed(relid) && replicas_group_is_remote(placement_group(relid));
	if (!is_remote && sharded_shards(relid) == NIL)
		return;
	warned_statement = GetCurrentStatementStartTimestamp();
	ereport(WARNING_CLIENT_ONLY,
			(errmsg("the size of table \"%s\" does not include its rows", get_rel_name(relid)),
			 is_remote ? errdetail("Other nodes store the table.")
					   : errdetail("The rows are in the table's shards."),
			 errhint("See nodedb.shards on a node that holds the rows. Select batches of rows by a "
					 "key, and not by page.")));
}

Datum sizes_relation_size(PG_FUNCTION_ARGS)
{
	warn_about_missing_rows(PG_GETARG_OID(0));
	return pg_relation_size(fcinfo);
}

Datum sizes_table_size(PG_FUNCTION_ARGS)
{
	warn_about_missing_rows(PG_GETARG_OID(0));
	return pg_table_size(fcinfo);
}
