/*
 * server.h: the connection to one server (connection.c), and the statements sent over it
 * (statement.c).
 *
 * A function that fails prints nothing. It leaves the cause in the Server, so that the caller can
 * retry, or call server_report().
 */
#ifndef NODEDB_CLI_SERVER_H
#define NODEDB_CLI_SERVER_H

#include "cli.h"

#include <libpq-fe.h>
#include <stddef.h>

#define SERVER_PARAMETERS_MAX 128

typedef struct Server
{
	PGconn *conn; /* NULL while disconnected */

	/* What the user asked for. A later entry overrides an earlier one. */
	const char *keywords[SERVER_PARAMETERS_MAX];
	const char *values[SERVER_PARAMETERS_MAX];
	int parameter_count;
	bool names_database;
	bool may_prompt;
	char *password;	   /* from a prompt */
	bool follows_name; /* any member will do, so a host name may lead to a new address */
	bool uses_utf8;	   /* set by server_open() */

	/* Where the last connection went. */
	char *host;
	char *hostaddr;
	char *port;
	char *database;

	/* What server_open() found. */
	char *named_database; /* the one that the user has asked for, or NULL */
	bool has_library;
	char *home;		 /* the name of the home database */
	bool is_at_home; /* false if the home database does not exist */
	char *extension; /* the extension's version in the home database, or NULL */

	/* The last failure. */
	char *error;
	char *detail;
	char *hint;
	char sqlstate[6];
} Server;

/* The parameters of a statement. NULL is SQL's null. */
typedef struct Parameters
{
	int count;
	const char *const *values;
} Parameters;

#define PARAMETERS(...)                                                                            \
	((Parameters){sizeof((const char *[]){__VA_ARGS__}) / sizeof(char *),                          \
				  (const char *[]){__VA_ARGS__}})
#define NO_PARAMETERS ((Parameters){0, NULL})

/* ---- connection.c ---- */

/* Take the connection parameters from the command line. Exits if they are malformed. */
extern void server_init(Server *server, const Options *options);

/* Connect to the first host that accepts, and switch to its home database if that exists. */
extern bool server_open(Server *server);
/* server_open(), but fail unless the server has the library and the SQL objects of 0.6. */
extern bool server_open_node(Server *server);
/* server_open_node(), but also fail unless the node has started and knows the other members. */
extern bool server_open_member(Server *server);
/* server_init() and server_open_member() for the host or connection string of --against. */
extern bool server_open_against(Server *member, const Options *options);
/* Fail unless server_open() found the library, and either no extension or a recent one. */
extern bool server_is_supported(Server *server);
/* Connect to the same host as before, even if the user has listed several. */
extern bool server_reconnect(Server *server, const char *database);
/* The same for a database whose name a query has returned as SERVER_LOGIN_NAME. */
extern bool server_visit(Server *server, const char *login_name);
/* A login needs the stored bytes of pg_database.datname, without a conversion of the encoding. */
#define SERVER_LOGIN_NAME "replace(datname, E'\\\\', E'\\\\\\\\')::bytea"
/*
 * Database names have no encoding of their own, so they are passed as typed, as in a login. The
 * function turns the text of an SQL array into a parameter, and the macro is that array in SQL.
 */
extern char *server_encode_names(const char *array);
#define SERVER_NAMES(parameter)                                                                    \
	"convert_from(decode(" parameter ", 'hex'), getdatabaseencoding())::text[]"
/* Whether that host is up but rejects the user's credentials. */
extern bool server_rejects_login(Server *server);
/* Prepare a second, unconnected Server for the same host and database. */
extern void server_copy(const Server *server, Server *copy);
/* Get the search path that this user has in other programs. The caller owns it. */
extern bool server_usual_search_path(Server *server, char **path);
extern void server_close(Server *server);
/* Close the connection and release the memory of a copy. */
extern void server_release_copy(Server *copy);

/* Record a failure, and return false. The detail and the hint can be NULL. */
extern bool server_fail(Server *server, const char *error, const char *detail, const char *hint);
/* Print the last failure, and return the exit status for it. */
extern ExitStatus server_report(const Server *server);

/* ---- statement.c ---- */

/*
 * Run a statement that should be quick, and return its result, or NULL after a failure. The
 * connection is closed if the failure has made it unusable.
 */
extern PGresult *server_query(Server *server, const char *sql, Parameters parameters);
/* Set *value to the first value of the result, which the caller owns, or to NULL. */
extern bool server_value(Server *server, const char *sql, Parameters parameters, char **value);
/* Run a query that returns one boolean. */
extern bool server_test(Server *server, const char *sql, Parameters parameters, bool *answer);

/* A statement that can take long. */
typedef struct Operation
{
	const char *sql;
	Parameters parameters;
	double deadline;
	/* An optional query that says what the statement waits for. It runs in a second session. */
	const char *progress_sql;
	Parameters progress_parameters;
} Operation;

/*
 * Run the statement, and cancel it at the deadline or after an interrupt. If value is not NULL, it
 * is set as by server_value().
 */
extern bool server_run(Server *server, Operation operation, char **value);
/* The same, but return the result as server_query() does. */
extern PGresult *server_execute(Server *server, const Operation *operation);

/*
 * Repeat a query until its first column is null. Until then, that column says what is missing. If
 * the query has a second column and that is true, waiting is pointless and the function fails. It
 * reconnects as often as necessary, because the server may restart.
 */
extern bool server_wait(Server *server, const char *sql, Parameters parameters, double deadline);

/* The SQLSTATE that server_wait() leaves if it cannot log in again. */
#define SQLSTATE_LOGIN_REJECTED "28000"

#endif
