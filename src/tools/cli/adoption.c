/*
 * adoption.c: runs the queries of nodedb.adoption_report() as a client, so that the report is
 * available before the server has loaded nodedb (adoption.h).
 *
 * Invariant: nothing is changed on the server, and every line of output is a comment.
 */
#include "adoption.h"

#include "core/base/adoption_checks.h"
#include "terminal.h"
#include "text.h"

#include <stdlib.h>
#include <string.h>

/*
 * A client sees neither the listening sessions nor the OIDs inside other types than enums. The
 * adoption itself reports those.
 */
#define GIVEN                                                                                      \
	", given (hashed_by_oid, listeners) AS (SELECT ARRAY(SELECT partrelid"                         \
	" FROM pg_partitioned_table JOIN pg_opclass o ON o.oid = ANY (partclass)"                      \
	" WHERE partstrat = 'h' AND opcintype = 'anyenum'::regtype), '{}'::int[]) "

/* Return the number of objects, or -1 after a failure. */
static int print_check(Server *server, const AdoptionCheck *check)
{
	char *sql = format("%s SELECT object, current_database() FROM (%s) found (object)"
					   " WHERE object IS NOT NULL ORDER BY 1",
					   ADOPTION_LOCAL_OBJECTS GIVEN, check->query);
	PGresult *rows = server_query(server, sql, NO_PARAMETERS);
	int count = rows != NULL ? PQntuples(rows) : -1;

	for (int row = 0; row < count; row++)
	{
		printf("# Adoption (%s): %s", check->outcome, text_one_line(PQgetvalue(rows, row, 0)));
		if (!check->of_server)
			printf(" in database \"%s\"", text_one_line(PQgetvalue(rows, row, 1)));
		putchar('\n');
	}
	if (count > 0)
		printf("#   %s\n", check->detail);
	PQclear(rows);
	free(sql);
	return count;
}

/* Run the checks of the server, or those of the current database. Returns as the caller does. */
static int print_checks(Server *server, bool of_server, int *row_count)
{
	int refusals = 0;

	if (!server_value(server, "SET jit = off", NO_PARAMETERS, NULL))
		return -1;
	for (int i = 0; i < adoption_check_count; i++)
	{
		const AdoptionCheck *check = &adoption_checks[i];
		int count = check->of_server == of_server ? print_check(server, check) : 0;

		if (count < 0)
			return -1;
		*row_count += count;
		if (strcmp(check->outcome, "refused") == 0)
			refusals += count;
	}
	return refusals;
}

int adoption_print_report(Server *server, const char *local_databases, int *row_count)
{
	PGresult *databases =
		server_query(server,
					 "SELECT " SERVER_LOGIN_NAME ", datname FROM pg_database"
					 " WHERE datname <> 'template0' AND datconnlimit <> -2"
					 " AND (datname = ANY (" SERVER_NAMES("$1") ")) IS NOT TRUE ORDER BY datname",
					 PARAMETERS(local_databases));
	int refusals = databases != NULL ? print_checks(server, true, row_count) : -1;
	Server visitor;

	server_copy(server, &visitor);
	for (int i = 0; refusals >= 0 && i < PQntuples(databases); i++)
	{
		int found = server_visit(&visitor, PQgetvalue(databases, i, 0))
						? print_checks(&visitor, false, row_count)
						: -1;

		/* The adoption needs no login, so it can succeed where this inspection fails. */
		if (found < 0)
			printf("# Could not inspect database \"%s\": %s\n",
				   text_one_line(PQgetvalue(databases, i, 1)), text_one_line(visitor.error));
		else
			refusals += found;
		*row_count += found < 0;
	}
	server_release_copy(&visitor);
	PQclear(databases);
	return refusals;
}
