/*
 * assembler.c: joins or creates a cluster on a server that has nodedb.peers, as a survey decides
 * (core/assembly/README.md).
 *
 * The assembler has no database connection. It starts one step in template1, which creates the home
 * database, and another in the home database, which calls the same SQL functions as an
 * administrator. An error ends the step, and the assembler begins again.
 *
 * Invariants:
 * 1. A decision is used at most once, by the process that obtained it. Nothing stores it.
 * 2. The secret is the cluster's join token before the first server's adoption has finished. A
 *    crash therefore cannot leave a cluster that its peers can never join.
 * 3. A member with a finished adoption is left alone.
 */
#include "admin/assembler.h"
#include "admin/command.h"

#include "internal.h"
#include "state/member/adoption_state.h"
#include "state/member/assembly.h"
#include "state/member/databases.h"
#include "state/member/listen_address.h"
#include "state/worker/background.h"

#include "core/assembly/survey.h"
#include "core/wire/join_token.h"

#include "catalog/pg_authid.h"
#include "catalog/pg_database.h"
#include "commands/dbcommands.h"
#include "commands/extension.h"
#include "executor/spi.h"
#include "miscadmin.h"
#include "parser/parser.h"
#include "tcop/utility.h"

#define POLL_MS 50
#define RETRY_MIN_MS 500
#define RETRY_MAX_MS 8000

static JoinToken own_token; /* set only in a step */

/* used_database names a database of this server that has data, or is empty. */
static NodedbCommand *run_survey(const char *peers, const char *secret, const char *used_database)
{
	NodedbCommand *c = command_begin();

	strlcpy(c->seeds, listen_address_complete_list(peers), sizeof(c->seeds));
	strlcpy(c->token, secret, sizeof(c->token));
	strlcpy(c->name, used_database, sizeof(c->name));
	c->timeout_ms = nodedb_init_wait;
	return command_wait(c, COMMAND_SURVEY);
}

/* ---- for the SQL functions ---- */

void assembler_refuse_manual_call(void)
{
	if (assembly_is_pending() && worker_own_kind() != WORKER_ASSEMBLY_STEP)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("this server joins or creates its cluster automatically"),
						errdetail("nodedb.peers is set."),
						errhint("The server log says what the server is waiting for. To proceed "
								"manually, remove the setting and restart the server.")));
}

void assembler_refuse_used_address(void)
{
	const NodedbCommand *result;

	/* A step's own survey has watched the port. */
	if (nodedb_init_wait == 0 || adoption_member_state() != MEMBER_NONE ||
		worker_own_kind() == WORKER_ASSEMBLY_STEP)
		return;
	result = run_survey("", "", "");
	if (result->verdict != SURVEY_CREATE)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_IN_USE),
				 errmsg("cannot create a cluster at the address of another cluster's node"),
				 errdetail("%s", result->text),
				 errhint("To replace that node, join its cluster with nodedb.join_cluster() and "
						 "\"replaces\". To create a separate cluster, use another address, or "
						 "first remove the node from its cluster.")));
}

const char *assembler_token_secret(void)
{
	return own_token.secret;
}

/* ---- the steps ---- */

typedef struct Statement
{
	const char *sql;
	const Argument *arguments;
} Statement;

static void execute_statement(void *arg)
{
	const Statement *statement = arg;

	SPI_connect();
	internal_run(statement->sql, statement->arguments);
	SPI_finish();
}

/* Run the statement as an administrator's session would, in a transaction of its own. */
static void run_statement(const char *sql, const Argument *arguments)
{
	background_begin();
	rights_in_session(BOOTSTRAP_SUPERUSERID, BOOTSTRAP_SUPERUSERID, 0, execute_statement,
					  &(Statement){sql, arguments});
	background_commit();
}

/* SPI cannot run CREATE DATABASE. */
static void create_home_database(void)
{
	background_begin();
	if (!OidIsValid(get_database_oid(nodedb_database, true)))
	{
		char *sql =
			psprintf("CREATE DATABASE %s TEMPLATE template0", quote_identifier(nodedb_database));
		PlannedStmt *plan = makeNode(PlannedStmt);

		plan->commandType = CMD_UTILITY;
		plan->utilityStmt = linitial_node(RawStmt, raw_parser(sql, RAW_PARSE_DEFAULT))->stmt;
		ProcessUtility(plan, sql, false, PROCESS_UTILITY_TOPLEVEL, NULL, NULL, None_Receiver, NULL);
	}
	background_commit();
}

static void create_extension(void)
{
	bool exists;

	background_begin();
	exists = OidIsValid(get_extension_oid("nodedb", true));
	background_commit();
	if (!exists)
		run_statement("CREATE EXTENSION nodedb", NULL);
}

/* Debian sets cluster_name to the same value, such as 15/main, on every machine. */
static const char *choose_node_name(void)
{
	return cluster_name[strspn(cluster_name, "0123456789")] == '/' || cluster_name[0] == '\0'
			   ? listen_address_advertised()
			   : cluster_name;
}

static void create_cluster(void)
{
	run_statement("SELECT nodedb.init_cluster(name => $1, scope => 'server')",
				  ARGUMENTS(ARGUMENT_TEXT(choose_node_name())));
}

static void join_cluster(const NodedbCommand *survey)
{
	ereport(LOG, (errmsg("nodedb: joining the cluster at %s", survey->seeds),
				  survey->node != 0 ? errdetail("This server replaces node %u, which had its "
												"address.",
												survey->node)
									: 0));
	run_statement("SELECT nodedb.join_cluster($1, $2, $3, replaces => nullif($4, 0))",
				  ARGUMENTS(ARGUMENT_TEXT(survey->seeds), ARGUMENT_TEXT(survey->text),
							ARGUMENT_TEXT(choose_node_name()), ARGUMENT_INT4(survey->node)));
}

/* Stores the name of another database of the user, or of this one if it has tables. */
static void look_for_data(void *name)
{
	Rights caller;

	session_internal_begin(&caller);
	if (internal_run("SELECT datname FROM pg_catalog.pg_database"
					 " WHERE datname NOT IN ('postgres', 'template0', 'template1', $1)"
					 " UNION ALL SELECT current_database() FROM pg_catalog.pg_class c"
					 " WHERE relkind = 'r' AND relpersistence <> 't' AND oid >= 16384"
					 " AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend"
					 " WHERE classid = c.tableoid AND objid = c.oid AND deptype = 'e') LIMIT 1",
					 ARGUMENTS(ARGUMENT_TEXT(nodedb_database))) > 0)
		strlcpy(name, internal_text(0, 1), NAMEDATALEN);
	session_internal_end(&caller);
}

static const char *find_used_database(void)
{
	char *name = palloc0(NAMEDATALEN);
	Oid standard = get_database_oid("postgres", true);

	look_for_data(name);
	if (name[0] == '\0' && OidIsValid(standard) && standard != MyDatabaseId)
		databases_run(standard, look_for_data, name, NAMEDATALEN);
	return name;
}

/* The secret is read again for each survey, so that correcting its file needs no restart. */
static void survey_until_decided(NodedbCommand *result)
{
	char reported[sizeof(result->text)] = "";

	for (;;)
	{
		char *secret;

		background_begin();
		secret = assembly_read_secret();
		strlcpy(own_token.secret, secret, sizeof(own_token.secret));
		*result = *run_survey(nodedb_peers, secret, find_used_database());
		background_commit();
		if (result->verdict == SURVEY_JOIN || result->verdict == SURVEY_CREATE)
			return;
		if (strcmp(reported, result->text) != 0)
			ereport(LOG, (errmsg("nodedb is waiting to join or create a cluster"),
						  errdetail("%s", result->text)));
		strlcpy(reported, result->text, sizeof(reported));
		CHECK_FOR_INTERRUPTS();
	}
}

static void finish_adoption(void)
{
	char *secret = assembly_read_secret();

	if (!join_token_parse(secret, &own_token))
		strlcpy(own_token.secret, secret, sizeof(own_token.secret));
	run_statement("SELECT nodedb.rotate_token()", NULL);
	create_cluster();
}

static void assemble(MemoryContext context)
{
	NodedbCommand *survey = MemoryContextAlloc(context, sizeof(*survey));

	create_extension();
	survey_until_decided(survey);
	if (survey->verdict == SURVEY_JOIN)
		join_cluster(survey);
	else
	{
		ereport(LOG, (errmsg("nodedb: creating a cluster, because no peer has one")));
		create_cluster();
	}
}

static bool is_adopting(void)
{
	return adoption_member_state() == MEMBER_RUNNING && adoption_phase() == ADOPTION_ADOPTING;
}

void nodedb_assembly_step_main(Oid database, MemoryContext context)
{
	if (database != DATABASE_ID_HOME)
		create_home_database();
	else if (is_adopting())
		finish_adoption();
	else if (assembly_is_pending())
		assemble(context);
}

/* ---- the assembler ---- */

static void run_step(Oid database)
{
	BackgroundWorkerHandle *step;

	while (!worker_start(WORKER_ASSEMBLY_STEP, database, &step))
		background_sleep(POLL_MS);
	while (worker_is_running(&step))
		background_sleep(POLL_MS);
}

void nodedb_assembler_main(Oid database, MemoryContext context)
{
	for (long retry_ms = RETRY_MIN_MS;; retry_ms = Min(2 * retry_ms, RETRY_MAX_MS))
	{
		/* A starting server may still find that its join or creation was never durable. */
		while (adoption_member_state() == MEMBER_STARTING)
			background_sleep(RETRY_MIN_MS);
		if (!assembly_is_pending() && !is_adopting())
			return;
		if (assembly_is_pending())
			run_step(Template1DbOid);
		run_step(DATABASE_ID_HOME);
		background_sleep(retry_ms);
	}
}
