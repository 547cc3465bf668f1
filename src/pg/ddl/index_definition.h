/*
 * index_definition.h: prints an index for other nodes, which compare or build it.
 */
#ifndef NODEDB_INDEX_DEFINITION_H
#define NODEDB_INDEX_DEFINITION_H

#include "postgres.h"

#include "nodes/parsenodes.h"

/* The index's CREATE INDEX command, for other nodes. */
extern char *ddl_index_definition(Oid index);

/* Whether `definition`, from a node of any version, describes this index. */
extern bool ddl_index_has_definition(Oid index, const char *definition);

/*
 * A CREATE INDEX CONCURRENTLY command whose constants have the values that `text` has in this
 * session. `analyzed` is the result of transformIndexStmt(). Names depend on the search path.
 */
extern char *ddl_index_command(Oid table, const IndexStmt *analyzed, const char *name, char *text);

/* A CREATE INDEX command that gives the same definition, if it runs with the current settings. */
extern char *ddl_index_replay_command(Oid index);

/*
 * The part that these columns have in the name that PostgreSQL generates for an index. Each is a
 * String or an IndexElem, which is raw or analyzed.
 */
extern char *ddl_index_name_columns(const List *columns);

/* Change the settings that parsing this command depends on, until the GUC nest level ends. */
extern void ddl_index_prepare_parsing(const char *command);

#endif
