/*
 * connection.c: connects to a server by libpq's conventions, and finds its home database.
 *
 * Invariants:
 * 1. Every session asks for local reads, so a node that is drained or has no majority admits it.
 * 2. Every session has the search path pg_catalog, so a superuser never runs a user's function.
 * 3. Only server_open() chooses among several hosts. Later connections go to the same host, because
 *    init, join and rebuild act on the server that they are connected to. They also go to the same
 *    IP address, unless that fails and the command has set follows_name.
 */
#include "server.h"

#include "terminal.h"
#include "text.h"

#include <pg_config.h>
#include <stdlib.h>
#include <string.h>

#define CONNECT_TIMEOUT_SECONDS "10"

/* These override the user's options and the stored settings of the role and the database. */
#define SESSION_OPTIONS                                                                            \
	"-c nodedb.read_consistency=local -c search_path=pg_catalog -c statement_timeout=0 "           \
	"-c lock_timeout=0 -c default_transaction_read_only=off "                                      \
	"-c default_transaction_isolation=read\\ committed"

static void replace(char **field, const char *value)
{
	char *copy = value != NULL ? format("%s", value) : NULL;

	free(*field);
	*field = copy;
}

/* ---- failures ---- */

bool server_fail(Server *server, const char *error, const char *detail, const char *hint)
{
	size_t length = strlen(error);

	replace(&server->error, error);
	replace(&server->detail, detail);
	replace(&server->hint, hint);
	server->sqlstate[0] = '\0';
	/* libpq's messages end with a newline. */
	if (length > 0 && server->error[length - 1] == '\n')
		server->error[length - 1] = '\0';
	return false;
}

ExitStatus server_report(const Server *server)
{
	char *texts = format("%s %s %s", server->error, server->detail ? server->detail : "",
						 server->hint ? server->hint : "");

	report_error("%s", server->error);
	if (server->detail != NULL)
		report_detail("%s", server->detail);
	if (server->hint != NULL)
		report_hint("%s", server->hint);
	report_equivalents(texts);
	free(texts);
	return server->host == NULL ? EXIT_NO_CONNECTION : EXIT_FAILED;
}

/* ---- parameters ---- */

static void add_parameter(Server *server, const char *keyword, const char *value)
{
	if (value == NULL || value[0] == '\0')
		return;
	if (server->parameter_count == SERVER_PARAMETERS_MAX - 1)
	{
		report_error("too many connection parameters");
		exit(EXIT_USAGE);
	}
	server->keywords[server->parameter_count] = keyword;
	server->values[server->parameter_count++] = value;
}

static const char *given_parameter(const Server *server, const char *keyword)
{
	for (int i = server->parameter_count - 1; i >= 0; i--)
		if (strcmp(server->keywords[i], keyword) == 0)
			return server->values[i];
	return NULL;
}

/* Return the value that libpq would use, which can come from a service file or the environment. */
static char *effective_parameter(const Server *server, const char *keyword)
{
	const char *service = given_parameter(server, "service");
	char *value = NULL;
	char *saved_service = NULL;
	PQconninfoOption *defaults;

	replace(&value, given_parameter(server, keyword));
	if (value != NULL)
		return value;
	/* PQconndefaults() takes the service only from the environment. */
	replace(&saved_service, getenv("PGSERVICE"));
	if (service != NULL)
		setenv("PGSERVICE", service, true);
	defaults = PQconndefaults();
	for (const PQconninfoOption *o = defaults; o != NULL && o->keyword != NULL; o++)
		if (strcmp(o->keyword, keyword) == 0 && o->val != NULL && o->val[0] != '\0')
			replace(&value, o->val);
	PQconninfoFree(defaults);
	if (saved_service != NULL)
		setenv("PGSERVICE", saved_service, true);
	else
		unsetenv("PGSERVICE");
	free(saved_service);
	return value;
}

static bool has_parameter(const Server *server, const char *keyword)
{
	char *value = effective_parameter(server, keyword);
	bool found = value != NULL;

	free(value);
	return found;
}

static bool is_connection_string(const char *text)
{
	return strchr(text, '=') != NULL ||
		   strncmp(text, "postgresql://", strlen("postgresql://")) == 0 ||
		   strncmp(text, "postgres://", strlen("postgres://")) == 0;
}

/* libpq does not expand it, because it would then also expand a home database named "a=b". */
static void add_connection_string(Server *server, const char *text)
{
	char *error = NULL;
	const PQconninfoOption *parsed = PQconninfoParse(text, &error);

	if (parsed == NULL)
	{
		server_fail(server, error != NULL ? error : "out of memory", NULL, NULL);
		server_report(server);
		exit(EXIT_USAGE);
	}
	for (const PQconninfoOption *o = parsed; o->keyword != NULL; o++)
		add_parameter(server, o->keyword, o->val);
}

void server_init(Server *server, const Options *options)
{
	char *user_options;

	memset(server, 0, sizeof(*server));
	add_parameter(server, "fallback_application_name", "nodedb");
	add_parameter(server, "host", options->host);
	add_parameter(server, "port", options->port);
	add_parameter(server, "user", options->username);
	if (options->dbname != NULL && is_connection_string(options->dbname))
		add_connection_string(server, options->dbname);
	else
		add_parameter(server, "dbname", options->dbname);
	server->names_database = has_parameter(server, "dbname");
	if (!has_parameter(server, "connect_timeout"))
		add_parameter(server, "connect_timeout", CONNECT_TIMEOUT_SECONDS);
	user_options = effective_parameter(server, "options");
	add_parameter(server, "options",
				  format("%s " SESSION_OPTIONS, user_options != NULL ? user_options : ""));
	free(user_options);
	server->may_prompt = options->no_password == NULL;
	if (options->password != NULL)
		server->password = prompt_secret("Password: ");
}

/* Return the user's parameters, with the database and optionally the host replaced. */
static Server parameters_for(const Server *server, const char *database, bool same_host)
{
	Server target = *server;

	add_parameter(&target, "password", server->password);
	add_parameter(&target, "dbname", database);
	if (same_host)
	{
		add_parameter(&target, "host", server->host);
		add_parameter(&target, "hostaddr", server->hostaddr);
		add_parameter(&target, "port", server->port);
		/* The host was chosen already, and may have been drained since. */
		add_parameter(&target, "target_session_attrs", "any");
	}
	return target;
}

static bool is_up(const Server *server)
{
	Server target = parameters_for(server, server->database, false);

	return PQpingParams(target.keywords, target.values, false) == PQPING_OK;
}

/* ---- connecting ---- */

/* A FATAL message that arrives between statements is left out, because the next one fails. */
static void receive_notice(void *unused, const PGresult *notice)
{
	const char *severity = PQresultErrorField(notice, PG_DIAG_SEVERITY_NONLOCALIZED);
	const char *message = PQresultErrorField(notice, PG_DIAG_MESSAGE_PRIMARY);
	const char *detail = PQresultErrorField(notice, PG_DIAG_MESSAGE_DETAIL);
	const char *hint = PQresultErrorField(notice, PG_DIAG_MESSAGE_HINT);
	const char *sqlstate = PQresultErrorField(notice, PG_DIAG_SQLSTATE);

	(void) unused;
	if (severity == NULL || message == NULL ||
		(sqlstate != NULL && strncmp(sqlstate, "57P", 3) == 0))
		return;
	if (strcmp(severity, "NOTICE") == 0)
		report_step("%s", message);
	else if (strcmp(severity, "WARNING") == 0)
	{
		report_warning("%s", message);
		if (detail != NULL)
			report_detail("%s", detail);
		if (hint != NULL)
			report_hint("%s", hint);
	}
}

void server_close(Server *server)
{
	PQfinish(server->conn);
	server->conn = NULL;
}

/* Arguments and output are in UTF-8. These two server encodings have no conversion to it. */
static void choose_encoding(Server *server)
{
	const char *stored = PQparameterStatus(server->conn, "server_encoding");

	if (server->uses_utf8 && stored != NULL && strcmp(stored, "SQL_ASCII") != 0 &&
		strcmp(stored, "MULE_INTERNAL") != 0 &&
		PQclientEncoding(server->conn) != pg_char_to_encoding("UTF8"))
		(void) PQsetClientEncoding(server->conn, "UTF8");
}

static bool connect_to(Server *server, const char *database, bool same_host)
{
	server_close(server);
	for (;;)
	{
		Server target = parameters_for(server, database, same_host);
		bool needs_password;

		server->conn = PQconnectdbParams(target.keywords, target.values, false);
		if (PQstatus(server->conn) == CONNECTION_OK)
			break;
		server_fail(server, PQerrorMessage(server->conn), NULL, NULL);
		needs_password = PQconnectionNeedsPassword(server->conn);
		server_close(server);
		if (!needs_password || !server->may_prompt || server->password != NULL)
			return false;
		server->password = prompt_secret("Password: ");
		if (server->password == NULL)
			return false;
	}
	PQsetNoticeReceiver(server->conn, receive_notice, NULL);
	replace(&server->host, PQhost(server->conn));
	replace(&server->hostaddr, PQhostaddr(server->conn));
	/* An empty item in a list of ports stands for the default. */
	replace(&server->port, PQport(server->conn)[0] != '\0' ? PQport(server->conn) : DEF_PGPORT_STR);
	choose_encoding(server);
	replace(&server->database, PQdb(server->conn));
	return true;
}

bool server_reconnect(Server *server, const char *database)
{
	if (connect_to(server, database, true))
		return true;
	if (!server->follows_name || server->hostaddr == NULL || server->hostaddr[0] == '\0' ||
		strcmp(server->host, server->hostaddr) == 0 || has_parameter(server, "hostaddr"))
		return false;
	/* A container can return with another IP address. */
	replace(&server->hostaddr, "");
	return connect_to(server, database, true);
}

char *server_encode_names(const char *array)
{
	char *hex = format("%s%s", array, array); /* for its size */

	for (size_t i = 0; array[i] != '\0'; i++)
		snprintf(hex + 2 * i, 3, "%02x", (unsigned char) array[i]);
	return hex;
}

bool server_visit(Server *server, const char *login_name)
{
	size_t length;
	unsigned char *bytes = PQunescapeBytea((const unsigned char *) login_name, &length);
	char *database;
	bool connected;

	if (bytes == NULL)
		return server_fail(server, "out of memory", NULL, NULL);
	database = format("%.*s", (int) length, (char *) bytes);
	connected = server_reconnect(server, database);
	free(database);
	PQfreemem(bytes);
	return connected;
}

/*
 * A ping cannot tell wrong credentials from "too many clients". libpq shows the SQLSTATE of a failed
 * login only in the message of a repeated attempt. These classes are about the role, the database
 * and privileges.
 */
bool server_rejects_login(Server *server)
{
	Server target = parameters_for(server, server->database, true);
	PGconn *conn = PQconnectStartParams(target.keywords, target.values, false);
	const char *error;
	bool rejected;

	PQsetErrorVerbosity(conn, PQERRORS_SQLSTATE);
	PQreset(conn);
	error = PQerrorMessage(conn);
	rejected = PQstatus(conn) != CONNECTION_OK &&
			   (PQconnectionNeedsPassword(conn) || strstr(error, ":  28") != NULL ||
				strstr(error, ":  3D") != NULL || strstr(error, ":  42") != NULL);
	PQfinish(conn);
	/* The reconnection leaves the readable message. */
	return rejected && !server_reconnect(server, server->database);
}

/* If the user names no database, try those that a server is likely to have. */
static bool connect_to_any_database(Server *server)
{
	if (server->names_database)
		return connect_to(server, NULL, false);
	if (connect_to(server, "postgres", false))
		return true;
	if (!is_up(server))
		return false;
	/* The last attempt repeats the first, whose error is the most helpful one. */
	return connect_to(server, "nodedb", false) || connect_to(server, "template1", false) ||
		   connect_to(server, "postgres", false);
}

static bool is_ascii(const char *text)
{
	while (*text != '\0' && (unsigned char) *text < 0x80)
		text++;
	return *text == '\0';
}

bool server_open(Server *server)
{
	PGresult *found;

	server->uses_utf8 = false;
	if (!connect_to_any_database(server))
		return false;
	replace(&server->named_database, server->names_database ? server->database : NULL);
	/* Without the library, the setting is a placeholder, which pg_settings does not show. */
	found = server_query(server,
						 "SELECT EXISTS (SELECT FROM pg_settings WHERE name = 'nodedb.database'),"
						 " home, EXISTS (SELECT FROM pg_database WHERE datname = home)"
						 " FROM coalesce(nullif(current_setting('nodedb.database', true), ''),"
						 " 'nodedb') home",
						 NO_PARAMETERS);
	if (found == NULL)
		return false;
	server->has_library = PQgetvalue(found, 0, 0)[0] == 't';
	free(server->home);
	server->home = format("%s", PQgetvalue(found, 0, 1));
	server->is_at_home = PQgetvalue(found, 0, 2)[0] == 't';
	PQclear(found);
	/* The name of the home database must have the same bytes in statements and in logins. */
	server->uses_utf8 = is_ascii(server->home) && !has_parameter(server, "client_encoding");
	choose_encoding(server);
	replace(&server->extension, NULL);
	if (!server->is_at_home)
		return true;
	if (strcmp(PQdb(server->conn), server->home) != 0 && !server_reconnect(server, server->home))
		return false;
	return server_value(server, "SELECT extversion FROM pg_extension WHERE extname = 'nodedb'",
						NO_PARAMETERS, &server->extension);
}

bool server_is_supported(Server *server)
{
	const char *version = server->extension;
	char *error;

	if (!server->has_library)
		return server_fail(server, "this server has not loaded nodedb", NULL,
						   "Add nodedb to shared_preload_libraries and restart the server. "
						   "\"nodedb check\" prints the line to add.");
	if (version == NULL || strncmp(version, "0.", 2) != 0 || text_number(version + 2) < 0 ||
		text_number(version + 2) >= 6)
		return true;
	error =
		format("extension \"nodedb\" has version %s, but this program needs 0.6 or later", version);
	server_fail(server, error, NULL,
				"Install the new release on all nodes, and then run ALTER EXTENSION nodedb UPDATE. "
				"Until then, use nodedb_node to drain and restart nodes.");
	free(error);
	return false;
}

bool server_open_node(Server *server)
{
	if (!server_open(server) || !server_is_supported(server))
		return false;
	if (server->extension == NULL)
		return server_fail(server, "this server is not a node of a cluster", NULL,
						   "Run \"nodedb init\" or \"nodedb join\", or connect to another server.");
	return true;
}

bool server_open_member(Server *server)
{
	char *status = NULL;

	if (!server_open_node(server) ||
		!server_value(server, "SELECT nodedb.status() WHERE NOT EXISTS (SELECT FROM nodedb.nodes)",
					  NO_PARAMETERS, &status))
		return false;
	if (status == NULL)
		return true;
	server_fail(server, "this server is not an active node of a cluster", status, NULL);
	free(status);
	return false;
}

/* The other connection options also apply to the member. */
bool server_open_against(Server *member, const Options *options)
{
	Options member_options = *options;

	if (is_connection_string(options->against))
		member_options.dbname = options->against;
	else
	{
		member_options.host = options->against;
		member_options.dbname = NULL;
	}
	server_init(member, &member_options);
	return server_open_member(member);
}

void server_copy(const Server *server, Server *copy)
{
	*copy = *server;
	copy->conn = NULL;
	copy->named_database = NULL;
	copy->may_prompt = false;
	copy->error = copy->detail = copy->hint = NULL;
	copy->host = format("%s", server->host);
	copy->hostaddr = format("%s", server->hostaddr);
	copy->port = format("%s", server->port);
	copy->database = format("%s", server->database);
}

bool server_usual_search_path(Server *server, char **path)
{
	const char *all = given_parameter(server, "options");
	char *user_options = format("%.*s", (int) (strlen(all) - strlen(SESSION_OPTIONS)), all);
	Server copy;
	bool found;

	server_copy(server, &copy);
	add_parameter(&copy, "options", user_options);
	found = (server_reconnect(&copy, server->database) &&
			 server_value(&copy, "SHOW search_path", NO_PARAMETERS, path)) ||
			server_fail(server, copy.error, copy.detail, copy.hint);
	server_release_copy(&copy);
	free(user_options);
	return found;
}

void server_release_copy(Server *copy)
{
	char *owned[] = {copy->error,	 copy->detail, copy->hint,	  copy->host,
					 copy->hostaddr, copy->port,   copy->database};

	server_close(copy);
	for (size_t i = 0; i < sizeof(owned) / sizeof(owned[0]); i++)
		free(owned[i]);
}
