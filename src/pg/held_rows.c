/*
 * held_rows.c: whether this node stores the rows of a table (held_rows.h).
 */
#include "held_rows.h"

#include "replicas.h"

bool held_rows_exist(Relation rel)
{
	return !replicas_table_is_remote(rel);
}
