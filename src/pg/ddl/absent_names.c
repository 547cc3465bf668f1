/*
 * absent_names.c: the names that DROP IF EXISTS does not find at its origin.
 *
 * On another node, such a name can mean a node-local object. The command would drop it, or fail on
 * its kind or its privileges.
 *
 * Invariant: the origin looks the names up under its reservation, so no replicated object is missed.
 */
#include "absent_names.h"

#include "results.h"

#include "access/relation.h"
#include "catalog/namespace.h"
#include "utils/builtins.h"

/* For a relation of another kind, get_object_address() would not raise the command's own error. */
static bool is_absent(ObjectType type, Node *name)
{
	Relation owner = NULL;
	ObjectAddress object;

	if (ddl_is_relation_kind(type))
		return !OidIsValid(RangeVarGetRelid(makeRangeVarFromNameList((List *) name), NoLock, true));
	object = get_object_address(type, name, &owner, AccessShareLock, true);
	if (owner != NULL)
		relation_close(owner, NoLock);
	return !OidIsValid(object.objectId);
}

void absent_names_describe(DdlCommand *c)
{
	const DropStmt *drop = (const DropStmt *) c->stmt;
	const ListCell *cell;

	if (!IsA(c->stmt, DropStmt) || !drop->missing_ok || list_length(drop->objects) < 2)
		return;
	foreach (cell, drop->objects)
		if (is_absent(drop->removeType, lfirst(cell)))
			results_add(c, RESULT_ABSENT, psprintf("%d", foreach_current_index(cell)), "");
}

void absent_names_remove(Node *stmt, const List *results)
{
	DropStmt *drop = (DropStmt *) stmt;
	Bitmapset *absent = NULL;
	List *kept = NIL;
	const ListCell *cell;

	if (!IsA(stmt, DropStmt))
		return;
	foreach (cell, results)
		if (((const DdlResult *) lfirst(cell))->kind == RESULT_ABSENT)
			absent = bms_add_member(absent, pg_strtoint32(((const DdlResult *) lfirst(cell))->key));
	foreach (cell, drop->objects)
		if (!bms_is_member(foreach_current_index(cell), absent))
			kept = lappend(kept, lfirst(cell));
	drop->objects = kept;
}
