/*
 * preexisting.c: keeps the table nodedb.preexisting_objects (preexisting.h).
 *
 * A node lists its objects when it creates or joins the cluster. From then on, every node reports
 * about once a minute which of the listed names it has. Objects are compared by name only. Parts of
 * other objects, such as the members of an extension, are not listed. Neither are tables, because
 * their access method says that they are node-local.
 *
 * Invariants:
 * 1. A name stays listed as long as some member has an object with that name.
 * 2. A node's row follows its object by OID, so renaming the object does not hide it.
 */
#include "preexisting.h"

#include "ddl_internal.h"

#include "capture/writeset.h"
#include "state/member/databases.h"
#include "internal.h"
#include "state/worker/background.h"
#include "shmem.h"
#include "state/commit/voided.h"
#include "util/latch_sleep.h"

#include "access/table.h"
#include "catalog/pg_type_d.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "storage/bufmgr.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/snapmgr.h"

#define POLL_MS 50
#define NO_OBJECTS "{}"

/* clang-format off */
/* `created` has the independent objects that users have created. */
static const char common_tables[] =
	"WITH candidates (classid, objid) AS ("
	"  SELECT tableoid, oid FROM pg_catalog.pg_class"
	"   WHERE relkind IN ('r', 'f', 'p', 'v', 'm', 'S')"
	"  UNION ALL SELECT tableoid, oid FROM pg_catalog.pg_namespace"
	"   WHERE nspname NOT IN ('public', 'nodedb') AND NOT starts_with(nspname, 'pg_')"
	"  UNION ALL SELECT tableoid, oid FROM pg_catalog.pg_extension WHERE extname <> 'nodedb'"
	"  UNION ALL SELECT tableoid, oid FROM pg_catalog.pg_type"
	"  UNION ALL SELECT tableoid, oid FROM pg_catalog.pg_proc"
	"  UNION ALL SELECT tableoid, oid FROM pg_catalog.pg_operator"
	"  UNION ALL SELECT tableoid, oid FROM pg_catalog.pg_opclass"
	"  UNION ALL SELECT tableoid, oid FROM pg_catalog.pg_opfamily"
	"  UNION ALL SELECT tableoid, oid FROM pg_catalog.pg_cast"
	"  UNION ALL SELECT tableoid, oid FROM pg_catalog.pg_collation"
	"  UNION ALL SELECT tableoid, oid FROM pg_catalog.pg_conversion"
	"  UNION ALL SELECT tableoid, oid FROM pg_catalog.pg_language"
	"  UNION ALL SELECT tableoid, oid FROM pg_catalog.pg_transform"
	"  UNION ALL SELECT tableoid, oid FROM pg_catalog.pg_am"
	"  UNION ALL SELECT tableoid, oid FROM pg_catalog.pg_ts_config"
	"  UNION ALL SELECT tableoid, oid FROM pg_catalog.pg_ts_dict"
	"  UNION ALL SELECT tableoid, oid FROM pg_catalog.pg_ts_parser"
	"  UNION ALL SELECT tableoid, oid FROM pg_catalog.pg_ts_template"
	"  UNION ALL SELECT tableoid, oid FROM pg_catalog.pg_event_trigger"
	"  UNION ALL SELECT tableoid, oid FROM pg_catalog.pg_publication),"
	" independent AS MATERIALIZED (SELECT * FROM candidates c WHERE objid >= 16384::pg_catalog.oid"
	"  AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend d"
	"   WHERE (d.classid, d.objid, d.objsubid) = (c.classid, c.objid, 0)"
	"   AND (deptype IN ('e', 'i') OR deptype = 'a' AND refobjsubid > 0))),"
	" created AS (SELECT classid, objid, i.type COLLATE \"C\","
	"   " PREEXISTING_IDENTITY("i.identity") " AS identity"
	"  FROM independent, pg_identify_object(classid, objid, 0) i WHERE i.identity IS NOT NULL"
	"  AND NOT starts_with(coalesce(i.schema, ''), 'pg_temp')"
	"  AND i.schema IS DISTINCT FROM 'nodedb'),"
	" listable AS (SELECT * FROM created WHERE type <> 'foreign table' AND (type <> 'table'"
	"  OR objid IN (SELECT partrelid FROM pg_catalog.pg_partitioned_table)))";
/* clang-format on */

/*
 * Run a query with this node's ID as $1, and return its first value or NULL. Only a query that has
 * a text as $2 may write.
 */
static char *run_query(const char *query, const char *parameter)
{
	MemoryContext context = CurrentMemoryContext;
	Oid types[] = {INT4OID, TEXTOID};
	Datum values[] = {Int32GetDatum(nodedb_shared->self),
					  CStringGetTextDatum(parameter != NULL ? parameter : "")};
	char *result = NULL;
	Rights caller;

	PushActiveSnapshot(GetLatestSnapshot());
	session_internal_begin(&caller);
	if (SPI_execute_with_args(query, 2, types, values, NULL, parameter == NULL, 0) < 0)
		elog(ERROR, "nodedb: could not run query: %s", query);
	MemoryContextSwitchTo(context);
	if (SPI_tuptable != NULL && SPI_processed > 0)
		result = internal_text(0, 1);
	session_internal_end(&caller);
	PopActiveSnapshot();
	return result;
}

/* Scripts before 0.6 lack the table. */
static Oid find_table(void)
{
	return get_relname_relid("preexisting_objects", nodedb_schema_oid());
}

/* Every schema change asks, and in most clusters the table has never had a row. */
static bool has_pages(Oid relid)
{
	Relation rel = table_open(relid, AccessShareLock);
	bool found = RelationGetNumberOfBlocks(rel) > 0;

	table_close(rel, NoLock);
	return found;
}

bool preexisting_any(void)
{
	Oid relid = find_table();

	return OidIsValid(relid) && has_pages(relid) &&
		   run_query("SELECT 1 FROM nodedb.preexisting_objects LIMIT 1", NULL) != NULL;
}

/* ---- this node's rows ---- */

/* `found` are objects that must be listed even if no row mentions them yet. */
static void update_own_rows(const char *found)
{
	char *query =
		psprintf("%s, t AS (TABLE nodedb.preexisting_objects),"
				 " own AS (SELECT DISTINCT ON (type, identity) * FROM listable"
				 "  WHERE (type, identity) IN (SELECT type, identity FROM t)"
				 "  OR (classid, objid) IN (SELECT classid, objid FROM t WHERE node_id = $1)"
				 "  OR concat(classid, '/', objid) IN (SELECT unnest($2::pg_catalog.text[]))"
				 "  ORDER BY type, identity, objid),"
				 " gone AS (DELETE FROM nodedb.preexisting_objects p"
				 "  WHERE node_id <> " PREEXISTING_EVERY_NODE " AND %s OR node_id = $1"
				 "  AND (type, identity) NOT IN (SELECT type, identity FROM own) RETURNING 1),"
				 " added AS (INSERT INTO nodedb.preexisting_objects"
				 "  SELECT type, identity, $1, classid, objid FROM (SELECT * FROM own EXCEPT"
				 "   SELECT classid, objid, type, identity FROM t WHERE node_id = $1) n"
				 "  ON CONFLICT (type, identity, node_id) DO UPDATE SET objid = excluded.objid"
				 "  RETURNING 1)"
				 " TABLE gone UNION TABLE added",
				 common_tables, nodedb_sql_has_left("p.node_id"));
	const char *changed = run_query(query, found);

	/* Conflict with any concurrent schema change, because it may have changed the objects. */
	if (changed != NULL && strcmp(found, NO_OBJECTS) == 0)
		writeset_default_group_key(ddl_global_key(), KEY_REL_ROW_EXCLUSIVE);
}

bool preexisting_publish(void)
{
	if (preexisting_any())
		update_own_rows(NO_OBJECTS);
	return true;
}

/* ---- becoming a member ---- */

char *preexisting_find(void)
{
	return run_query(psprintf("%s SELECT ARRAY(SELECT concat(classid, '/', objid) FROM listable)",
							  common_tables),
					 NULL);
}

/* A new node can commit only after it has applied the log. Returns false if it cannot apply it. */
static bool wait_until_caught_up(void)
{
	while (!pg_atomic_read_u32(&nodedb_shared->caught_up))
	{
		uint32 state = pg_atomic_read_u32(&nodedb_shared->member_state);

		if ((state != MEMBER_STARTING && state != MEMBER_RUNNING) ||
			voided_shared->stands_at[0] != '\0')
			return false;
		CHECK_FOR_INTERRUPTS();
		latch_wait(POLL_MS, PG_WAIT_EXTENSION);
	}
	return true;
}

void preexisting_list(const char *objects)
{
	if (strcmp(objects, NO_OBJECTS) != 0 && OidIsValid(find_table()) && wait_until_caught_up())
		update_own_rows(objects);
}

void preexisting_warn(void)
{
	char *names =
		run_query(psprintf("%s SELECT concat(array_to_string((array_agg(concat(type, ' ', identity)"
						   "  ORDER BY type <> 'table', type, identity))[1:10], ', '),"
						   "  ' and ' || nullif(greatest(count(*) - 10, 0), 0) || ' more')"
						   " FROM (SELECT type, identity FROM created UNION ALL"
						   "  SELECT 'large object', concat(oid) "
						   " FROM pg_catalog.pg_largeobject_metadata) o"
						   " HAVING count(*) > 0",
						   common_tables),
				  NULL);

	if (names != NULL)
		ereport(WARNING,
				(errmsg("the existing objects of this database are not replicated"),
				 errdetail("These objects stay on this node only: %s.", names),
				 errhint("To replicate them, call nodedb.leave_cluster() before other nodes join, "
						 "restart the server, and call nodedb.init_cluster(scope => 'server').")));
}
