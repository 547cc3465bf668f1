/*
 * column_users.h: PostgreSQL's refusals to change the type of a column that other objects use.
 */
#ifndef NODEDB_SHARDS_COLUMN_USERS_H
#define NODEDB_SHARDS_COLUMN_USERS_H

#include "nodedb.h"

#include "nodes/pg_list.h"

/* Lists what depends on the named columns of a table or of its partitions. */
extern List *column_users_list(Oid relid, const List *names);
/*
 * Raises the error of ALTER COLUMN TYPE for those users that still exist, or for a stored value of
 * the table's row type. Call it after the other subcommands, whose drops come first in PostgreSQL.
 */
extern void column_users_refuse_retyping(Oid relid, const List *users);

#endif
