/*
 * type_oids_report.c: finds the types whose OIDs differ between nodes.
 *
 * A type that has an OID from the cluster's range on all nodes got it from its command's record
 * (type_oids.c). Any other type may differ: it is older than that mechanism, or some node could not
 * use the OID. Each node lists such types in nodedb.node_type_oids once a minute, and the view
 * nodedb.type_oid_differences compares the lists.
 *
 * Invariants:
 * 1. A node lists a replicated type if its OID is outside the range, or if another node lists a
 *    different OID. A cluster without such types therefore writes nothing.
 * 2. While a node's own OID counter is inside the range, the node lists all replicated types,
 *    because it cannot tell ordinary OIDs from assigned ones.
 * 3. nodedb's own types are not listed. Each node creates them before it joins.
 */
#include "type_oids_report.h"

#include "scope.h"
#include "session/session.h"
#include "shmem.h"
#include "type_oids.h"
#include "internal.h"

#include "access/transam.h"
#include "catalog/pg_type.h"
#include "executor/spi.h"
#include "utils/array.h"
#include "utils/lsyscache.h"

#define TYPES_SHOWN 5

/* $1 is this node, $2 and $3 limit the cluster's range, and $4 is the first OID after initdb's. */
#define CANDIDATES                                                                                 \
	"SELECT t.oid FROM pg_catalog.pg_type t"                                                       \
	" JOIN pg_catalog.pg_namespace n ON n.oid = t.typnamespace"                                    \
	" WHERE t.typarray <> 0 AND n.nspname <> 'nodedb' AND n.nspname !~ '^pg_' AND t.oid >= $4"     \
	" AND (t.oid NOT BETWEEN $2 AND $3 OR t.typarray NOT BETWEEN $2 AND $3"                        \
	"  OR (SELECT next_oid BETWEEN $2 AND $3 FROM pg_catalog.pg_control_checkpoint())"             \
	"  OR t.oid IN (SELECT m.oid FROM nodedb.node_type_oids o"                                     \
	"   JOIN pg_catalog.pg_namespace s ON s.nspname = o.schema"                                    \
	"   JOIN pg_catalog.pg_type m ON m.typnamespace = s.oid AND m.typname = o.type_name"           \
	"   WHERE o.node_id <> $1 AND (o.type_oid, o.array_oid) <> (m.oid, m.typarray)))"

/* Here $2 holds the OIDs of the types to list. */
#define OWN_ROWS                                                                                   \
	"SELECT $1, n.nspname, t.typname, t.oid, t.typarray FROM pg_catalog.unnest($2) l (oid)"        \
	" JOIN pg_catalog.pg_type t ON t.oid = l.oid"                                                  \
	" JOIN pg_catalog.pg_namespace n ON n.oid = t.typnamespace"
#define LISTED_ROWS "SELECT * FROM nodedb.node_type_oids WHERE node_id = $1"

/* The table is missing until the extension has been updated to version 0.6. */
static bool table_exists(void)
{
	return OidIsValid(get_relname_relid("node_type_oids", nodedb_schema_oid()));
}

/* Returns an array of OIDs. */
static Datum find_types_to_list(void)
{
	ArrayBuildState *found = initArrayResult(OIDOID, CurrentMemoryContext, false);

	internal_run(CANDIDATES,
				 ARGUMENTS(ARGUMENT_INT4(nodedb_shared->self), ARGUMENT_OID(TYPE_OIDS_FIRST),
						   ARGUMENT_OID(TYPE_OIDS_LAST), ARGUMENT_OID(FirstNormalObjectId)));
	for (uint64 i = 0; i < SPI_processed; i++)
	{
		bool is_null;
		Datum oid = internal_value(i, 1, &is_null);
		ObjectAddress type;

		ObjectAddressSet(type, TypeRelationId, DatumGetObjectId(oid));
		if (ddl_object_scope(&type) == DDL_CLUSTER)
			(void) accumArrayResult(found, oid, false, OIDOID, CurrentMemoryContext);
	}
	return makeArrayResult(found, CurrentMemoryContext);
}

static void update_own_rows(void *arg)
{
	const Argument *arguments =
		ARGUMENTS(ARGUMENT_INT4(nodedb_shared->self), {OIDARRAYOID, find_types_to_list()});
	char *delete_stale = psprintf("DELETE FROM nodedb.node_type_oids o WHERE %s OR"
								  " (node_id, schema, type_name) IN (SELECT node_id, schema,"
								  " type_name FROM (" LISTED_ROWS " EXCEPT " OWN_ROWS ") stale)",
								  nodedb_sql_has_left("o.node_id"));

	internal_run(delete_stale, arguments);
	internal_run("INSERT INTO nodedb.node_type_oids " OWN_ROWS " EXCEPT " LISTED_ROWS
				 " ON CONFLICT DO NOTHING",
				 arguments);
}

bool type_oids_publish(void)
{
	if (table_exists())
		session_internal(update_own_rows, NULL);
	return true;
}

static void show_differences(void *out)
{
	internal_run("SELECT pg_catalog.format('%I.%I', schema, type_name)"
				 " FROM nodedb.type_oid_differences GROUP BY schema, type_name ORDER BY 1 LIMIT $1",
				 ARGUMENTS(ARGUMENT_INT8(TYPES_SHOWN + 1)));
	if (SPI_processed == 0)
		return;
	appendStringInfoString(out, "\ntypes whose OIDs differ between nodes: ");
	for (uint64 i = 0; i < Min(SPI_processed, TYPES_SHOWN); i++)
		appendStringInfo(out, "%s%s", i > 0 ? ", " : "", internal_text(i, 1));
	if (SPI_processed > TYPES_SHOWN)
		appendStringInfoString(out, ", ...");
	appendStringInfoString(
		out, "\n  for clients: A driver that uses one node's type OIDs on another node may fail, "
			 "or return values of these types as strings."
			 "\n  what to do: See nodedb.type_oid_differences. On a node whose OIDs are in the "
			 "minority, or on any "
			 "node if there is no majority, run: SELECT nodedb.rebuild(). When the node is back, "
			 "repeat this until "
			 "no type differs. Then restart the applications.");
}

void type_oids_show_differences(StringInfo out)
{
	if (table_exists())
		session_internal(show_differences, out);
}
