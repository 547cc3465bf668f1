/*
 * cron.c: keeps this server's pg_cron jobs when it receives a copy.
 *
 * If each node has its own jobs (ddl/extension_tables.c), the copy contains the sender's. Without
 * this step the sender's jobs would run twice from then on, and this server's not at all.
 *
 * The run history is emptied, because it describes the sender's jobs.
 */
#include "operate/copy/prepare.h"

/* A query for pg_cron's tables, if they belong to one node. */
#define CRON_TABLES                                                                                \
	"SELECT c.oid::pg_catalog.regclass AS name FROM pg_catalog.pg_extension e "                    \
	"JOIN pg_catalog.pg_class c ON c.oid = ANY (e.extconfig) "                                     \
	"JOIN pg_catalog.pg_am a ON a.oid = c.relam WHERE extname = 'pg_cron' AND amname = 'heap'"

static const char jobs_as_json[] = "SELECT pg_catalog.json_agg(j) FROM cron.job j";

void cron_script(StringInfo script, bool is_here)
{
	char *jobs = NULL;

	if (is_here && own_query(CRON_TABLES) != NIL)
		jobs = ((char **) linitial(own_query(jobs_as_json)))[0];
	if (jobs != NULL && !copy_shared->discard_own)
		appendStringInfoString(
			script,
			"DO $$BEGIN IF pg_catalog.to_regclass('cron.job') IS NOT NULL\n"
			"AND NOT EXISTS (" CRON_TABLES ") THEN\n"
			"RAISE 'this server has pg_cron jobs of its own, which the copy would discard'\n"
			"USING HINT = 'Unschedule them here, and schedule them in the cluster.';\n"
			"END IF; END$$" END_COMMAND);
	/* The replica role skips pg_cron's trigger, whose library cannot load in single-user mode. */
	appendStringInfo(
		script,
		"DO $$DECLARE t record; BEGIN\n"
		"SET LOCAL session_replication_role = replica;\n"
		"FOR t IN " CRON_TABLES "\n"
		"LOOP EXECUTE pg_catalog.format('TRUNCATE %%s', t.name); END LOOP;\n"
		"IF NOT FOUND THEN RETURN; END IF;\n"
		"INSERT INTO cron.job SELECT * FROM\n"
		"pg_catalog.json_populate_recordset(NULL::cron.job, (%s)::pg_catalog.json);\n"
		"PERFORM pg_catalog.setval('cron.jobid_seq', pg_catalog.max(jobid)) FROM cron.job;\n"
		"END$$" END_COMMAND,
		standalone_literal(jobs != NULL ? jobs : "[]"));
}
