/*
 * matview.c: materialized views hold the same rows on every node: the origin runs the query, and what came out travels.
 *
 * A replica that ran the query would get other rows by random(), by LIMIT or DISTINCT ON without a full order, by sums of floats in another order, or
 * an error where the origin had none. So CREATE and REFRESH are WITH NO DATA there, and the rows follow as insertions, in the same transaction.
 *
 * REFRESH is normally a data change (truncate.c). The rest of this comment applies while a member runs 0.6, when it is a schema change.
 *
 * REFRESH disturbs no reader on a replica: the old rows are deleted there, not their file, so whoever reads the view goes on with what his snapshot
 * shows. Without CONCURRENTLY the origin waits for its readers, as in PostgreSQL; a replica would wait for its own with everything else that it has to apply.
 * So it takes a new file only where nobody reads at the moment.
 *
 * Rows take no keys: that of the view, ACCESS EXCLUSIVE, stands for them.
 */
#include "ddl.h"
#include "ddl_internal.h"
#include "truncate.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_class.h"
#include "commands/matview.h"
#include "nodes/makefuncs.h"
#include "storage/lmgr.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"

/* Where the command says whether it is to have rows; NULL: it is about no materialized view. */
static bool *
no_data(Node *stmt)
{
	if (IsA(stmt, RefreshMatViewStmt))
		return &((RefreshMatViewStmt *) stmt)->skipData;
	if (IsA(stmt, CreateTableAsStmt) && ((CreateTableAsStmt *) stmt)->objtype == OBJECT_MATVIEW)
		return &((CreateTableAsStmt *) stmt)->into->skipData;
	return NULL;
}

/* ---- at the origin, behind the command ---- */

void
ddl_matview_rows(DdlCommand *c)
{
	bool	   *skipped = no_data(c->stmt);
	ListCell   *lc;

	/* Since 17 PostgreSQL changes the statement of CREATE on the way. */
	if (skipped == NULL || (IsA(c->stmt, CreateTableAsStmt) ? !c->fills : *skipped))
		return;
	if (IsA(c->stmt, RefreshMatViewStmt))
		ddl_ship_rows(RangeVarGetRelid(((RefreshMatViewStmt *) c->stmt)->relation, NoLock, false));
	foreach(lc, c->created)
	{
		ObjectAddress *object = lfirst(lc);

		if (IsA(c->stmt, CreateTableAsStmt) && object->classId == RelationRelationId && object->objectSubId == 0 &&
			get_rel_relkind(object->objectId) == RELKIND_MATVIEW)
			truncate_ship_new_view(object->objectId);
	}
}

/* ---- on a replica ---- */

/* Whoever reads it keeps a lock to the end of his transaction. */
static bool
is_read(RangeVar *name)
{
	return !ConditionalLockRelationOid(RangeVarGetRelid(name, NoLock, false), AccessExclusiveLock);
}

static void
refill(RefreshMatViewStmt *refresh)
{
	Relation	rel;

	truncate_delete_rows(RangeVarGetRelid(refresh->relation, ExclusiveLock, false));
	rel = table_openrv(refresh->relation, NoLock);
	if (RelationIsPopulated(rel) == refresh->skipData)
		SetMatViewPopulatedState(rel, !refresh->skipData);
	table_close(rel, NoLock);
	CommandCounterIncrement();
}

bool
ddl_matview_begin(Node *stmt)
{
	bool	   *skipped;
	RefreshMatViewStmt *refresh = IsA(stmt, RefreshMatViewStmt) ? (RefreshMatViewStmt *) stmt : NULL;

	if (refresh != NULL && (refresh->concurrent || is_read(refresh->relation)))
	{
		refill(refresh);
		refresh->concurrent = true; /* nothing is left for PostgreSQL to do (trust.c) */
		return false;
	}
	skipped = no_data(stmt);
	if (skipped == NULL || *skipped)
		return false;
	*skipped = true;
	return true;
}

void
ddl_matview_finish(Node *stmt)
{
	RangeVar   *name = IsA(stmt, RefreshMatViewStmt) ? ((RefreshMatViewStmt *) stmt)->relation : castNode(CreateTableAsStmt, stmt)->into->rel;
	Relation	rel;

	/* The search path may find a system catalog of that name first. */
	if (IsA(stmt, CreateTableAsStmt))
		name = makeRangeVar(get_namespace_name(RangeVarGetCreationNamespace(name)), name->relname, -1);
	rel = table_openrv(name, AccessExclusiveLock);
	SetMatViewPopulatedState(rel, true);
	table_close(rel, NoLock);
}
