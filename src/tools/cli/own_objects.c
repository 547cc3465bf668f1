/*
 * own_objects.c: predicts whether a server would refuse the copy that it receives when it joins
 * (own_objects.h).
 *
 * The server decides in src/pg/operate/copy/own.c, but only after it has become a member. These queries
 * need neither the library nor the extension.
 *
 * Invariants:
 * 1. Nothing is changed on either server.
 * 2. With a member, the list has only objects that the server would really refuse to lose.
 */
#include "own_objects.h"

#include "core/base/created_objects.h"
#include "terminal.h"
#include "text.h"

#include <stdlib.h>

/* Joins the first rows of a query to one line, and counts the rest. */
#define SUMMARY(query, suffix)                                                                     \
	"SELECT string_agg(object || " suffix ", ', ' ORDER BY n) FILTER (WHERE n <= 10)"              \
	" || CASE WHEN count(*) > 10 THEN format(' and %s more', count(*) - 10) ELSE '' END"           \
	" FROM (SELECT object, row_number() OVER (ORDER BY object) n FROM (" query ") q (object)"      \
	" WHERE object IS NOT NULL) numbered"
#define IN_DATABASE "format(' in database \"%s\"', current_database())"

/* $1 is the home database. $2 has the cluster's roles, or is null if they are unknown. */
static const char server_objects[] = SUMMARY(
	"SELECT format('database \"%s\"', datname) FROM pg_database"
	" WHERE datname NOT IN ('postgres', 'template0', 'template1', $1)"
	" UNION ALL SELECT format('role \"%s\"', rolname) FROM pg_roles WHERE rolname !~ '^pg_'"
	" AND coalesce(NOT $2::jsonb ? rolname::text, oid >= 16384)"
	" UNION ALL SELECT format('replication slot \"%s\"', slot_name) FROM pg_replication_slots"
	" WHERE NOT temporary"
	" UNION ALL SELECT format('subscription \"%s\"', subname) FROM pg_subscription"
	" UNION ALL SELECT format('prepared transaction %L', gid) FROM pg_prepared_xacts",
	"''");

static const char home_objects[] = SUMMARY(
	"SELECT pg_describe_object(tableoid, oid, 0) FROM (SELECT tableoid, oid FROM pg_class"
	" WHERE relkind IN ('r', 'f') AND relpersistence <> 't' AND oid >= 16384"
	" UNION ALL SELECT tableoid, oid FROM pg_foreign_server) o WHERE NOT EXISTS (SELECT FROM"
	" pg_depend WHERE classid = o.tableoid AND objid = o.oid AND deptype IN ('e', 'i'))"
	" UNION ALL SELECT 'large object ' || oid FROM pg_largeobject_metadata",
	IN_DATABASE);

static const char standard_objects[] = SUMMARY(CREATED_OBJECTS_QUERY, IN_DATABASE);

static bool append_objects(Server *server, const char *sql, Parameters parameters, char **list)
{
	char *before = *list;
	char *found = NULL;

	if (!server_value(server, sql, parameters, &found))
		return false;
	if (found == NULL)
		return true;
	*list = text_one_line(format("%s%s%s", before ? before : "", before ? ", " : "", found));
	free(before);
	free(found);
	return true;
}

static bool append_database_objects(Server *server, char **list)
{
	PGresult *databases = server_query(server,
									   "SELECT datname, datname = $1 FROM pg_database WHERE"
									   " datname IN ('postgres', 'template1', $1) AND datallowconn"
									   " ORDER BY datname",
									   PARAMETERS(server->home));
	bool complete = databases != NULL;
	Server visitor;

	server_copy(server, &visitor);
	for (int i = 0; complete && i < PQntuples(databases); i++)
	{
		const char *sql = PQgetvalue(databases, i, 1)[0] == 't' ? home_objects : standard_objects;

		complete = server_reconnect(&visitor, PQgetvalue(databases, i, 0)) &&
				   append_objects(&visitor, sql, NO_PARAMETERS, list);
		if (!complete)
			server_fail(server, visitor.error, visitor.detail, visitor.hint);
	}
	server_release_copy(&visitor);
	PQclear(databases);
	return complete;
}

bool own_objects_find(Server *server, Server *member, char **list)
{
	char *roles = NULL;
	bool complete;

	*list = NULL;
	/* Only a cluster with scope "server" always sends a copy. */
	if (member != NULL && !server_value(member,
										"SELECT (SELECT jsonb_agg(rolname) FROM pg_roles)"
										" WHERE current_setting('nodedb.scope') = 'server'",
										NO_PARAMETERS, &roles))
		return server_fail(server, member->error, member->detail, member->hint);
	if (member != NULL && roles == NULL)
		return true;
	complete = append_objects(server, server_objects, PARAMETERS(server->home, roles), list) &&
			   append_database_objects(server, list);
	free(roles);
	return complete;
}
