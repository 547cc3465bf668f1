/*
 * read_children.c: orders the deletion of a parent after that of its children in other groups.
 *
 * Nodes apply the entries of different groups in any order. A snapshot could otherwise show a child
 * without its parent, so that a dump could not be restored, or VALIDATE CONSTRAINT would fail.
 *
 * Invariant: a transaction has a part in every group in which it has searched for a key's children.
 * With a replication factor, read_partial.c ensures that.
 */
#include "read_internal.h"

#include "foreign_key_query.h"

#include "capture/parts.h"

#include "access/relation.h"
#include "miscadmin.h"
#include "parser/parsetree.h"
#include "utils/rel.h"

static bool has_foreign_key(Oid relid)
{
	Relation rel = relation_open(relid, NoLock);
	bool found = RelationGetFKeyList(rel) != NIL;

	relation_close(rel, NoLock);
	return found;
}

void read_children_before_query(QueryDesc *query)
{
	const RangeTblEntry *table;
	ReadGroups groups;

	if (!InNoForceRLSOperation() || query->dest->mydest != DestSPI ||
		query->plannedstmt->rtable == NIL || parts_groups() == 1 ||
		foreign_key_query(query->plannedstmt, NULL) == FOREIGN_KEY_PARENT)
		return;
	table = rt_fetch(1, query->plannedstmt->rtable);
	if (table->rtekind == RTE_RELATION && has_foreign_key(table->relid) &&
		read_plan_groups(query, &groups))
		parts_include_groups(groups.some);
}
