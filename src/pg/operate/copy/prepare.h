/*
 * prepare.h: the steps that turn another server's files into this server's. ready.c calls them in
 * the receiver. All of them raise errors, and allocate in the current memory context.
 */
#ifndef NODEDB_PREPARE_H
#define NODEDB_PREPARE_H

#include "operate/copy/receiver.h"

#include "catalog/pg_control.h"
#include "lib/stringinfo.h"

/* ---- standalone.c ---- */

#define END_COMMAND ";\n\n"

/* The path of one of PostgreSQL's programs. */
extern char *standalone_program(const char *name);
/* Run a program with this file as its input. If it fails, the error message begins with `what`. */
extern void standalone_run(char *const *argv, const char *input, const char *what);
/* Start the copy, run commands that each end with END_COMMAND, and shut the copy down. */
extern void standalone_sql(const char *database, const char *script);
/* A string literal that is safe in a script, also inside dollar quotes. */
extern char *standalone_literal(const char *text);
/* A command that writes a query's rows to a file, and the lines of such a file. */
extern char *standalone_export(const char *query, const char *file);
extern List *standalone_import(const char *file);
extern ControlFileData *standalone_control(void);

/* A quoted identifier that is safe in a script, outside dollar quotes. */
extern char *standalone_identifier(const char *name);

/* ---- replicated.c ---- */

/* A replicated database of the copy. */
typedef struct CopiedDatabase
{
	Oid oid;
	Oid tablespace; /* its default tablespace on the sender */
	char name[NAMEDATALEN];
	Oid own_oid;		/* of this server's version of it; InvalidOid if there is none */
	Oid own_tablespace; /* the tablespace of this server that becomes its default */
} CopiedDatabase;

/* A command for the first start of the copy, which replicated_databases() depends on. */
extern char *replicated_survey(void);
/* A list of CopiedDatabase, with the home database first. */
extern List *replicated_databases(void);
/* A command that must run in each of these databases before replicated_write_vector(). */
extern char *replicated_export_ledger(const CopiedDatabase *database);
/* Write COPY_VECTOR_FILE. */
extern void replicated_write_vector(List *databases);

/* ---- own.c ---- */

/*
 * Run a query on this server, in the current transaction or else in one of its own. Each row is an
 * array of strings.
 */
extern List *own_query(const char *query);
/* A query for the hexadecimal names of a server's roles. */
#define OWN_ROLES_QUERY                                                                            \
	"SELECT pg_catalog.encode(pg_catalog.textsend(rolname::pg_catalog.text), 'hex') AS name, "     \
	"rolname FROM pg_catalog.pg_authid"
/* Refuse the copy if it lacks a role that only this server has. copied: names, as above. */
extern void own_refuse_roles(List *copied);
/* A command that must run in each database of the copy before receiver_compare_objects(). */
extern char *own_export_objects(const CopiedDatabase *database);

/* Conditions on a database's OID (databases.h). The second is for use in the home database. */
#define OWN_MARKED(oid)                                                                            \
	oid " IN (SELECT objoid FROM pg_catalog.pg_shseclabel WHERE provider = 'nodedb' "              \
		"AND classoid = 'pg_catalog.pg_db_role_setting'::pg_catalog.regclass)"
#define OWN_REPLICATED(oid) "(datname = pg_catalog.current_database() OR " OWN_MARKED(oid) ")"

/* Conditions on pg_class c and on any catalog's row, for objects that belong to one node. */
#define OWN_NOT_IN_EXTENSION(catalog, oid)                                                         \
	"NOT EXISTS (SELECT FROM pg_catalog.pg_depend d WHERE d.classid = 'pg_catalog." catalog        \
	"'::pg_catalog.regclass AND d.objid = " oid " AND d.deptype IN ('e', 'i'))"
#define OWN_HAS_LABEL(catalog, oid, label)                                                         \
	"EXISTS (SELECT FROM pg_catalog.pg_seclabel l WHERE l.classoid = 'pg_catalog." catalog         \
	"'::pg_catalog.regclass AND l.objoid = " oid                                                   \
	" AND l.provider = 'nodedb' AND l.label = '" label "')"
#define OWN_FOREIGN(catalog, oid)                                                                  \
	OWN_NOT_IN_EXTENSION(catalog, oid) " AND NOT " OWN_HAS_LABEL(catalog, oid, "replicated")
#define OWN_SERVER OWN_FOREIGN("pg_foreign_server", "s.oid")
#define OWN_WRAPPER OWN_FOREIGN("pg_foreign_data_wrapper", "w.oid")
#define OWN_FOREIGN_TABLE                                                                          \
	"c.oid IN (SELECT f.ftrelid FROM pg_catalog.pg_foreign_table f "                               \
	"WHERE NOT " OWN_HAS_LABEL("pg_foreign_server", "f.ftserver", "replicated") ")"
#define OWN_TABLE                                                                                  \
	"c.oid >= 16384::pg_catalog.oid AND (c.relkind = 'f' AND (c.relpersistence = 't' "             \
	"OR " OWN_FOREIGN_TABLE ") OR c.relkind = 'r' AND "                                            \
	"(c.relpersistence "                                                                           \
	"<> 'p' OR c.relam NOT IN (SELECT oid FROM pg_catalog.pg_am WHERE amname = 'nodedb'))) "       \
	"AND " OWN_NOT_IN_EXTENSION("pg_class", "c.oid")

/*
 * Other objects that are marked as this node's (scope.c), as a query of their type and name.
 * Earlier releases left labels of dropped objects, which have no identity.
 */
#define OWN_LABELLED_OBJECTS                                                                       \
	"SELECT o.type, o.identity FROM pg_catalog.pg_seclabel l, "                                    \
	"pg_catalog.pg_identify_object(l.classoid, l.objoid, 0) o "                                    \
	"WHERE l.provider = 'nodedb' AND l.label = 'local' AND o.type IN ('view', 'materialized "      \
	"view', "                                                                                      \
	"'foreign table', 'sequence', 'function', 'procedure', 'aggregate', 'type', 'schema', "        \
	"'publication', 'trigger', 'rule') "                                                           \
	"AND o.identity IS NOT NULL "                                                                  \
	"AND NOT pg_catalog.starts_with(coalesce(o.schema, ''), 'pg_temp') "                           \
	"AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend d WHERE d.classid = l.classoid "             \
	"AND d.objid = l.objoid AND d.deptype IN ('e', 'i', 'P'))"

/*
 * The rows that users have added to the heap tables of extensions: a table's name and a WHERE
 * clause, as pg_dump uses them. The clause comes from the extension's script. Tables of ordinary
 * roles are left out, because their code must not run. So are pg_cron's, which cron.c handles.
 */
#define OWN_EXTENSION_ROWS                                                                         \
	"SELECT c.oid::pg_catalog.regclass::pg_catalog.text AS name, "                                 \
	"e.extcondition[pg_catalog.array_position(e.extconfig, c.oid)] AS clause "                     \
	"FROM pg_catalog.pg_extension e JOIN pg_catalog.pg_class c ON c.oid = ANY (e.extconfig) "      \
	"JOIN pg_catalog.pg_am a ON a.oid = c.relam JOIN pg_catalog.pg_authid o ON o.oid = "           \
	"c.relowner "                                                                                  \
	"WHERE a.amname = 'heap' AND c.relkind = 'r' AND o.rolsuper "                                  \
	"AND e.extname NOT IN ('nodedb', 'pg_cron')"

/* ---- clean.c ---- */

/* Commands for the first start of the copy, which tell clean_copy() what the sender had. */
extern char *clean_survey(void);
/* Remove what belongs to the sender alone, and recreate what this server keeps. */
extern void clean_copy(void);

/* ---- cron.c ---- */

/*
 * Append commands that replace the sender's pg_cron jobs in one database. If `is_here`, this
 * process is connected to this server's version of that database, whose jobs are kept.
 */
extern void cron_script(StringInfo script, bool is_here);

/* ---- tablespaces.c ---- */

/* Append commands that create this server's tablespaces in the copy, under temporary names. */
extern void tablespaces_create(StringInfo script);
/* Move a database to its new default tablespace. May run its script so far, and reset it. */
extern void tablespaces_move_database(StringInfo script, const CopiedDatabase *database);
/* Append commands that move its relations. `is_here` is as for cron_script(). */
extern void tablespaces_move_relations(StringInfo script, const CopiedDatabase *database,
									   bool is_here);
/* Append commands that remove the sender's tablespaces, and give this server's their names. */
extern void tablespaces_finish(StringInfo script);
/* After that script: remove the sender's directories, and link to the final locations. */
extern void tablespaces_link(void);
/* Changes whenever a tablespace of this server is created, dropped or renamed. */
extern char *tablespaces_signature(void);

/* ---- pages.c ---- */

/* Set the checksum of every page in the copy, which must be shut down. */
extern void pages_set_checksums(void);

/* ---- archive.c ---- */

/* Write the files into a directory that go into pg_wal together with a new timeline's WAL. */
extern void archive_write_history(const char *directory, TimeLineID timeline);

#endif
