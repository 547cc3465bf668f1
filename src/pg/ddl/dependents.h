/*
 * dependents.h: the other relations that PostgreSQL locks when a command drops or alters an object.
 */
#ifndef NODEDB_DDL_DEPENDENTS_H
#define NODEDB_DDL_DEPENDENTS_H

#include "nodedb.h"

#include "catalog/objectaddress.h"
#include "nodes/parsenodes.h"

/*
 * The replicated relations that lose a part, or are dropped, together with the object. A partition's
 * parent comes first, as PostgreSQL locks it first. Nothing is locked.
 */
extern List *ddl_dependent_relations(const ObjectAddress *object, DropBehavior behavior);
/* The same for the column or constraint that a subcommand of ALTER TABLE drops or rebuilds. */
extern List *ddl_dependents_of_subcommand(Oid relid, const AlterTableCmd *command);

/* Removes duplicates, and puts each relation after its ancestors, which is how queries lock them. */
extern List *ddl_ancestors_first(const List *relids);

typedef struct TypeUsers
{
	List *types;  /* the type, followed by the domains, arrays, ranges and rows that contain it */
	List *tables; /* the relations whose columns or indexes use it */
} TypeUsers;

/* With is_transitive, the users of the types that contain it count too. */
extern TypeUsers ddl_type_users(Oid type, bool is_transitive);
/* The replicated tables among those users. */
extern List *ddl_tables_with_type(Oid type, bool is_transitive);

#define COLUMNS_ONLY_FIRST 1 /* stop at the first table */
#define COLUMNS_OF_INDEXES 2 /* the expressions of a table's indexes count as its columns */

/*
 * The replicated tables with a column whose type passes the test, in the order of their OIDs. Unlike
 * ddl_type_users(), this finds built-in types too, on which PostgreSQL records no dependencies.
 */
extern List *ddl_tables_with_column(bool (*matches)(Oid type), int flags);

#endif
