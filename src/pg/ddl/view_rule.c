/*
 * view_rule.c: lets a replica turn a table into a view with CREATE RULE "_RETURN" (view_rule.h).
 *
 * Old dumps contain this command, and PostgreSQL 15 accepts it unless pg_class says that the table
 * may have indexes, triggers or children. Only VACUUM and ANALYZE clear those flags, and they are
 * node-local. The origin's flags were clear, so the replica corrects its own.
 */
#include "view_rule.h"

#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/indexing.h"
#include "catalog/namespace.h"
#include "catalog/pg_inherits.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/syscache.h"

static void correct_flags(Relation table)
{
	Oid relid = RelationGetRelid(table);
	Relation catalog = table_open(RelationRelationId, RowExclusiveLock);
	HeapTuple row = SearchSysCacheCopy1(RELOID, ObjectIdGetDatum(relid));
	Form_pg_class form = (Form_pg_class) GETSTRUCT(row);

	form->relhasindex = RelationGetIndexList(table) != NIL;
	form->relhastriggers = table->trigdesc != NULL;
	form->relhassubclass = find_inheritance_children(relid, NoLock) != NIL;
	CatalogTupleUpdate(catalog, &row->t_self, row);
	table_close(catalog, RowExclusiveLock);
}

void view_rule_before_replay(const RuleStmt *stmt)
{
	Oid relid = stmt->event == CMD_SELECT
					? RangeVarGetRelid(stmt->relation, AccessExclusiveLock, true)
					: InvalidOid;
	Relation table;

	if (get_rel_relkind(relid) != RELKIND_RELATION)
		return;
	table = table_open(relid, NoLock);
	correct_flags(table);
	table_close(table, NoLock);
	CommandCounterIncrement();
}
