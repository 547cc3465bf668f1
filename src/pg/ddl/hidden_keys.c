/*
 * hidden_keys.c: keeps the hidden parts of foreign keys from taking the application's names
 * (hidden_keys.h).
 *
 * A foreign key has a part for each shard that it references, with a name like item_fkey1. The parts
 * of a new key are renamed at once, because the same command may then create another key.
 * Sharding renames its parts at its end, and those of release 0.6 are renamed when a name is needed.
 *
 * Invariant: this runs inside the replicated command, so all nodes rename the same parts.
 */
#include "hidden_keys.h"

#include "placement.h"
#include "shard_tree.h"
#include "state/member/conversion.h"
#include "util/catalog_scan.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/namespace.h"
#include "catalog/pg_constraint.h"
#include "commands/seclabel.h"
#include "commands/tablecmds.h"
#include "nodes/makefuncs.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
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

void hidden_keys_after_sharding(Oid relid)
{
	SysScanDesc scan =
		catalog_scan_by_oid(ConstraintRelationId, InvalidOid, Anum_pg_constraint_confrelid, relid);
	List *tables = NIL;
	HeapTuple row;
	ListCell *cell;

	while ((row = systable_getnext(scan)) != NULL)
		tables = list_append_unique_oid(tables, ((Form_pg_constraint) GETSTRUCT(row))->conrelid);
	catalog_scan_end(scan);
	list_sort(tables, list_oid_cmp); /* the order of creation, which all nodes share */
	foreach (cell, tables)
		free_generated_names(makeRangeVar(get_namespace_name(get_rel_namespace(lfirst_oid(cell))),
										  get_rel_name(lfirst_oid(cell)), -1));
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
	if (IsA(stmt, RenameStmt) && rename->renameType == OBJECT_TABLE)
		free_generated_names(rename->relation);
	foreach (cell, IsA(stmt, AlterTableStmt) ? ((const AlterTableStmt *) stmt)->cmds : NIL)
		free_names_of_subcommand(((const AlterTableStmt *) stmt)->relation, lfirst(cell));
}

/* The caches do not show the row yet. */
static FormData_pg_constraint read_new_constraint(Oid constraint)
{
	FormData_pg_constraint form = {0};
	SysScanDesc scan;
	HeapTuple row;

	scan = catalog_scan_latest(ConstraintRelationId, ConstraintOidIndexId, Anum_pg_constraint_oid,
							   constraint);
	if ((row = systable_getnext(scan)) != NULL)
		memcpy(&form, GETSTRUCT(row), offsetof(FormData_pg_constraint, confupdtype));
	catalog_scan_end(scan);
	return form;
}

/* A table counts as sharded as soon as its last shard exists, which gets its label later. */
static bool is_being_created(Oid shard)
{
	Relation rel = table_open(shard, AccessShareLock);
	bool is_new = rel->rd_createSubid != InvalidSubTransactionId;

	table_close(rel, AccessShareLock);
	return is_new && GetSecurityLabel(&(ObjectAddress){RelationRelationId, shard},
									  PLACEMENT_PROVIDER) == NULL;
}

void hidden_keys_object_access(ObjectAccessType access, Oid class_id, Oid object, int sub_id,
							   void *arg)
{
	FormData_pg_constraint part;

	if (access != OAT_POST_CREATE || class_id != ConstraintRelationId)
		return;
	part = read_new_constraint(object);
	if (!OidIsValid(part.conparentid) || !OidIsValid(part.confrelid) ||
		!shard_tree_is_shard(part.confrelid) || !shard_tree_is_supported() ||
		is_being_created(part.confrelid))
		return;
	CommandCounterIncrement();
	RenameConstraintById(object, ChooseConstraintName(get_constraint_name(part.conparentid),
													  get_rel_name(part.confrelid), "shard",
													  part.connamespace, NIL));
	CommandCounterIncrement();
}
