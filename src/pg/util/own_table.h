/*
 * own_table.h: tables that nodedb keeps for itself are no part of what a node publishes.
 *
 * Logical decoding passes by tables whose pg_class.relrewrite is set: PostgreSQL sets it for the
 * transient tables of a rewrite. The extension's script sets it for nodedb's own tables, to their
 * own oid, which no transient table has. So no output plugin ever sees them, whatever a publication
 * names. One that wants them can ask for it (receive_rewrites).
 */
#ifndef NODEDB_OWN_TABLE_H
#define NODEDB_OWN_TABLE_H

#include "nodedb.h"

#include "utils/rel.h"

/* The new files of a table that is being rewritten, not one of nodedb's own. */
static inline bool is_transient_table(Relation rel)
{
	return OidIsValid(rel->rd_rel->relrewrite) && rel->rd_rel->relrewrite != RelationGetRelid(rel);
}

#endif
