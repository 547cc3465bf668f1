/*
 * table_definition.h: describes a table or a sequence as the commands that create it again.
 *
 * A table's parts are its row type, defaults, constraints, indexes, triggers, rules, policies,
 * extended statistics and owned sequences. The caller must have locked the relation. All functions
 * read the newest catalogs, whatever the transaction's snapshot is.
 */
#ifndef NODEDB_TABLE_DEFINITION_H
#define NODEDB_TABLE_DEFINITION_H

#include "nodedb.h"

#include "nodes/pg_list.h"

typedef struct DefinitionStep
{
	char *command;	  /* all names in it are schema-qualified, except those in pg_catalog */
	Oid role;		  /* the role that must run it */
	char *tablespace; /* the default_tablespace for it */
} DefinitionStep;

/* Lists of DefinitionStep. They create a logged, replicated relation, whatever the original is. */
typedef struct TableDefinition
{
	List *before_rows;
	List *after_rows;
	List *grants;
} TableDefinition;

extern TableDefinition table_definition_read(Oid relid);
/* Return the first command that the two lists do not share, or NULL if they are equal. */
extern const char *table_definition_difference(const List *steps, const List *others);

/* Return the steps that revoke all privileges on the relation and on its sequences. */
extern List *table_definition_revokes(Oid relid);

/* Return the objects that depend on the relation or on one of its parts, as ObjectAddress *. */
extern List *table_definition_dependents(Oid relid);

/* Return a sentence that names a property that the definition cannot express, or NULL. */
extern const char *table_definition_obstacle(Oid relid);

#endif
