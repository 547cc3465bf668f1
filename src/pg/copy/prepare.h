/*
 * prepare.h: the steps that turn another server's files into this server's. ready.c calls them in
 * the receiver. All of them raise errors, and allocate in the current memory context.
 */
#ifndef NODEDB_PREPARE_H
#define NODEDB_PREPARE_H

#include "copy/receiver.h"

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

/* ---- own.c ---- */

/* Run a query on this server, in a transaction of its own. Each row is an array of strings. */
extern List *own_query(const char *query);
/* A query for the hexadecimal names of a server's roles. */
#define OWN_ROLES_QUERY                                                                            \
	"SELECT pg_catalog.encode(pg_catalog.textsend(rolname::pg_catalog.text), 'hex') AS name, "     \
	"rolname FROM pg_catalog.pg_authid"
/* Refuse the copy if it lacks a role that only this server has. copied: names, as above. */
extern void own_refuse_roles(List *copied);

/* Conditions on pg_class c and on any catalog's row, for objects that belong to one node. */
#define OWN_NOT_IN_EXTENSION(catalog, oid)                                                         \
	"NOT EXISTS (SELECT FROM pg_catalog.pg_depend d WHERE d.classid = 'pg_catalog." catalog        \
	"'::pg_catalog.regclass AND d.objid = " oid " AND d.deptype IN ('e', 'i'))"
#define OWN_TABLE                                                                                  \
	"c.oid >= 16384::pg_catalog.oid AND (c.relkind = 'f' OR c.relkind = 'r' AND "                  \
	"(c.relpersistence "                                                                           \
	"<> 'p' OR c.relam NOT IN (SELECT oid FROM pg_catalog.pg_am WHERE amname = 'nodedb'))) "       \
	"AND " OWN_NOT_IN_EXTENSION("pg_class", "c.oid")

/* Other objects that are marked as this node's (scope.c), as a query of their type and name. */
#define OWN_LABELLED_OBJECTS                                                                       \
	"SELECT o.type, o.identity FROM pg_catalog.pg_seclabel l, "                                    \
	"pg_catalog.pg_identify_object(l.classoid, l.objoid, 0) o "                                    \
	"WHERE l.provider = 'nodedb' AND l.label = 'local' AND o.type IN ('view', 'materialized "      \
	"view', "                                                                                      \
	"'sequence', 'function', 'procedure', 'aggregate', 'type', 'schema', 'publication') "          \
	"AND NOT pg_catalog.starts_with(coalesce(o.schema, ''), 'pg_temp') "                           \
	"AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend d WHERE d.classid = l.classoid "             \
	"AND d.objid = l.objoid AND d.deptype IN ('e', 'i'))"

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

/* Append commands that replace the sender's pg_cron jobs with this server's. */
extern void cron_script(StringInfo script);

/* ---- tablespaces.c ---- */

/*
 * Append commands that create this server's tablespaces in the copy, move the relations and remove
 * the sender's tablespaces. May run the script so far, and reset it.
 */
extern void tablespaces_script(StringInfo script, Oid database_tablespace);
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
