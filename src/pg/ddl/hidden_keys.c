/*
 * hidden_keys.c: keeps the hidden parts of foreign keys from taking the application's names
 * (hidden_keys.h).
 *
 * A foreign key has a part for each shard that it references, with a name like item_fkey1. A part is
 * renamed only when its name is needed, which also covers the tables of release 0.6.
 *
 * Invariant: this runs inside the replicated command, so all nodes rename the same parts.
 */
#include "hidden_keys.h"

#include "shard_tree.h"
#include "state/member/conversion.h"
#include "util/catalog_scan.h"

#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_constraint.h"
#include "commands/tablecmds.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

static void free_name(const RangeVar *table, const char *name)
{
	Oid relid = name != NULL ? RangeVarGetRelid(table, NoLock, true) : InvalidOid;
	Oid holder = OidIsValid(relid) ? get_relation_constraint_oid(relid, name, true) : InvalidOid;
	HeapTuple row = SearchSysCacheCopy1(CONSTROID, ObjectIdGetDatum(holder));
	const FormData_pg_constraint *part = row != NULL ? (Form_pg_constraint) GETSTRUCT(row) : NULL;

	if (part == NULL || !get_rel_relispartition(part->confrelid) ||
		!OidIsValid(part->conparentid) || XactReadOnly ||
		!(conversion_is_running() ||
		  (shard_tree_is_sharded(shard_tree_parent(part->confrelid)) && shard_tree_is_supported())))
		return;
	(void) RangeVarGetRelidExtended(table, ShareRowExclusiveLock, 0, RangeVarCallbackOwnsRelation,
									NULL);
	RenameConstraintById(holder,
						 ChooseConstraintName(name, NULL, "shard", part->connamespace, NIL));
	CommandCounterIncrement();
}

static void free_generated_names(const RangeVar *table)
{
	SysScanDesc scan =
		catalog_scan_by_oid(ConstraintRelationId, ConstraintRelidTypidNameIndexId,
							Anum_pg_constraint_conrelid, RangeVarGetRelid(table, NoLock, true));
	List *names = NIL;
	HeapTuple row;
	ListCell *cell;

	while ((row = systable_getnext(scan)) != NULL)
	{
		const char *name = NameStr(((Form_pg_constraint) GETSTRUCT(row))->conname);
		const char *label = strrchr(name, '_');

		if (label != NULL && strncmp(label, "_fkey", strlen("_fkey")) == 0)
			names = lappend(names, pstrdup(name));
	}
	catalog_scan_end(scan);
	foreach (cell, names)
		free_name(table, lfirst(cell));
}

static void make_room_for(const RangeVar *table, const Constraint *constraint)
{
	if (constraint->conname == NULL && constraint->contype == CONSTR_FOREIGN)
		free_generated_names(table);
	free_name(table, constraint->conname);
}

static void free_names_of_subcommand(const RangeVar *table, const AlterTableCmd *cmd)
{
	ListCell *cell;

	if (cmd->subtype == AT_AddConstraint)
		make_room_for(table, (Constraint *) cmd->def);
	if (cmd->subtype == AT_DropConstraint || cmd->subtype == AT_ValidateConstraint)
		free_name(table, cmd->name);
	foreach (cell, cmd->subtype == AT_AddColumn ? ((ColumnDef *) cmd->def)->constraints : NIL)
		make_room_for(table, lfirst(cell));
}

void hidden_keys_free_names(const Node *stmt)
{
	const RenameStmt *rename = (const RenameStmt *) stmt;
	ListCell *cell;

	if (IsA(stmt, RenameStmt) && rename->renameType == OBJECT_TABCONSTRAINT)
	{
		free_name(rename->relation, rename->subname);
		free_name(rename->relation, rename->newname);
	}
	foreach (cell, IsA(stmt, AlterTableStmt) ? ((const AlterTableStmt *) stmt)->cmds : NIL)
		free_names_of_subcommand(((const AlterTableStmt *) stmt)->relation, lfirst(cell));
}
