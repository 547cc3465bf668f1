/*
 * own_table.h: hides nodedb's internal tables from logical decoding.
 *
 * Logical decoding skips tables whose pg_class.relrewrite is set, which PostgreSQL does for the
 * transient tables of a rewrite. The extension script sets it for each internal table to the
 * table's own OID, a value that no transient table has. Output plugins therefore never see these
 * tables, whatever a publication lists, unless they set receive_rewrites.
 */
#ifndef NODEDB_OWN_TABLE_H
#define NODEDB_OWN_TABLE_H

#include "nodedb.h"

#include "utils/rel.h"

/* Whether this is the transient table of a rewrite, as opposed to an internal table of nodedb. */
static inline bool is_transient_table(Relation rel)
{
	return OidIsValid(rel->rd_rel->relrewrite) && rel->rd_rel->relrewrite != RelationGetRelid(rel);
}

#endif
