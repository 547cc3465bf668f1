/*
 * relation_name.h: names a relation in a generated command or in a message.
 */
#ifndef NODEDB_RELATION_NAME_H
#define NODEDB_RELATION_NAME_H

#include "compat.h"

#include "utils/builtins.h"
#include "utils/lsyscache.h"

/* The name with its schema, quoted where necessary, or NULL if the relation has been dropped. */
static inline char *relation_qualified_name(Oid relid)
{
	const char *schema = get_namespace_name(get_rel_namespace(relid));
	const char *name = get_rel_name(relid);

	return schema != NULL && name != NULL ? quote_qualified_identifier(schema, name) : NULL;
}

#endif
