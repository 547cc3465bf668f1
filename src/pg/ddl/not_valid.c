/*
 * not_valid.c: foreign keys of sharded tables that are NOT VALID (sharded.h).
 *
 * Before version 18, PostgreSQL refuses such a key on a partitioned table, and its VALIDATE
 * CONSTRAINT would not look at the partitions. So every node adds the key as valid but without a
 * check, and then clears the flag in the catalog. VALIDATE CONSTRAINT checks the whole
 * table at the origin. The catalogs end up as in version 18, and pg_dump prints NOT VALID.
 *
 * Invariant: after every command, a key's parts are valid only if their rows have been checked.
 */
#include "sharded.h"

#include "hidden_keys.h"
#include "validate.h"

#include "state/member/databases.h"
#include "util/catalog_scan.h"

#include "access/table.h"
#include "access/xact.h"
#include "catalog/indexing.h"
#include "catalog/namespace.h"
#include "catalog/pg_constraint.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

bool not_valid_is_supported(void)
{
	/* Both came with the same release. */
	return databases_are_supported();
}

/* Returns InvalidOid unless the statement alters a sharded table. */
static Oid find_sharded_table(const Node *stmt)
{
	Oid relid;

	if (PG_PARTITIONED_TABLES_HAVE_INVALID_KEYS || !IsA(stmt, AlterTableStmt))
		return InvalidOid;
	relid = RangeVarGetRelid(((const AlterTableStmt *) stmt)->relation, NoLock, true);
	return sharded_shards(relid) != NIL ? relid : InvalidOid;
}

/* ---- the catalog ---- */

/* A copy of the fields before the first variable-length one. */
static Form_pg_constraint read_constraint(Oid constraint)
{
	HeapTuple tuple = SearchSysCacheCopy1(CONSTROID, ObjectIdGetDatum(constraint));

	if (!HeapTupleIsValid(tuple))
		elog(ERROR, "cache lookup failed for constraint %u", constraint);
	return (Form_pg_constraint) GETSTRUCT(tuple);
}

List *not_valid_find_parts(Oid constraint)
{
	SysScanDesc scan = catalog_scan_by_oid(ConstraintRelationId, ConstraintParentIndexId,
										   Anum_pg_constraint_conparentid, constraint);
	List *parts = NIL;
	HeapTuple tuple;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
		parts = lappend_oid(parts, ((Form_pg_constraint) GETSTRUCT(tuple))->oid);
	catalog_scan_end(scan);
	return parts;
}

void not_valid_mark(Oid constraint, bool valid)
{
	Relation catalog = table_open(ConstraintRelationId, RowExclusiveLock);
	HeapTuple tuple = SearchSysCacheCopy1(CONSTROID, ObjectIdGetDatum(constraint));
	Form_pg_constraint form = (Form_pg_constraint) GETSTRUCT(tuple);

	if (form->convalidated != valid)
	{
		form->convalidated = valid;
		CatalogTupleUpdate(catalog, &tuple->t_self, tuple);
		if (OidIsValid(form->conrelid))
			CacheInvalidateRelcacheByRelid(form->conrelid);
	}
	heap_freetuple(tuple);
	table_close(catalog, RowExclusiveLock);
}

static void mark_with_parts(Oid constraint, bool valid)
{
	ListCell *cell;

	not_valid_mark(constraint, valid);
	foreach (cell, not_valid_find_parts(constraint))
		mark_with_parts(lfirst_oid(cell), valid);
}

void not_valid_propagate(Oid constraint)
{
	Form_pg_constraint form;

	CommandCounterIncrement();
	form = read_constraint(constraint);
	if (form->contype == CONSTRAINT_FOREIGN &&
		get_rel_relkind(form->conrelid) == RELKIND_PARTITIONED_TABLE)
		mark_with_parts(constraint, form->convalidated);
	CommandCounterIncrement();
}

/* ---- ADD CONSTRAINT ---- */

static List *find_added_keys(const Node *stmt)
{
	List *keys = NIL;
	ListCell *cell;

	if (!IsA(stmt, AlterTableStmt))
		return NIL;
	foreach (cell, ((const AlterTableStmt *) stmt)->cmds)
	{
		const AlterTableCmd *cmd = lfirst_node(AlterTableCmd, cell);
		Constraint *key = (Constraint *) cmd->def;

		if (cmd->subtype == AT_AddConstraint && key->contype == CONSTR_FOREIGN &&
			!key->initially_valid)
			keys = lappend(keys, key);
	}
	return keys;
}

bool not_valid_is_added(const Node *stmt)
{
	return find_added_keys(stmt) != NIL && OidIsValid(find_sharded_table(stmt));
}

/* As PostgreSQL names a foreign key. */
static char *choose_name(Oid relid, const Constraint *key, List *taken)
{
	StringInfoData columns;
	ListCell *cell;

	initStringInfo(&columns);
	foreach (cell, key->fk_attrs)
		appendStringInfo(&columns, "%s%s", columns.len > 0 ? "_" : "", strVal(lfirst(cell)));
	return ChooseConstraintName(get_rel_name(relid), columns.data, "fkey", get_rel_namespace(relid),
								taken);
}

List *not_valid_begin(Node *stmt)
{
	Oid relid = find_sharded_table(stmt);
	List *names = NIL;
	ListCell *cell;

	if (!OidIsValid(relid))
		return NIL;
	hidden_keys_free_names(stmt);
	foreach (cell, find_added_keys(stmt))
	{
		Constraint *key = lfirst(cell);

		if (key->conname == NULL)
			key->conname = choose_name(relid, key, names);
		key->initially_valid = true; /* skip_validation stays set */
		names = lappend(names, key->conname);
	}
	return names;
}

void not_valid_finish(const Node *stmt, const List *names)
{
	const ListCell *cell;

	foreach (cell, names)
	{
		Oid constraint;

		CommandCounterIncrement();
		constraint = get_relation_constraint_oid(find_sharded_table(stmt), lfirst(cell), false);
		mark_with_parts(constraint, false);
	}
	CommandCounterIncrement();
}

/* ---- VALIDATE CONSTRAINT ---- */

static void validate_shards(Oid relid, Oid constraint)
{
	bool is_checked = true;
	ListCell *cell;

	if (!OidIsValid(constraint) || read_constraint(constraint)->contype != CONSTRAINT_FOREIGN)
		return;
	foreach (cell, not_valid_find_parts(constraint))
	{
		Form_pg_constraint part = read_constraint(lfirst_oid(cell));

		is_checked &= part->conrelid == relid || part->convalidated;
	}
	if (!is_checked)
		validate_foreign_key(constraint);
	mark_with_parts(constraint, true);
	CommandCounterIncrement();
}

void not_valid_validate(const Node *stmt)
{
	ListCell *cell;

	if (!IsA(stmt, AlterTableStmt))
		return;
	foreach (cell, ((const AlterTableStmt *) stmt)->cmds)
	{
		const AlterTableCmd *cmd = lfirst_node(AlterTableCmd, cell);
		Oid relid;

		if (PG_PARTITIONED_TABLES_HAVE_INVALID_KEYS || cmd->subtype != AT_ValidateConstraint)
			continue;
		CommandCounterIncrement();
		relid = RangeVarGetRelid(((const AlterTableStmt *) stmt)->relation, NoLock, true);
		if (get_rel_relkind(relid) == RELKIND_PARTITIONED_TABLE)
			validate_shards(relid, get_relation_constraint_oid(relid, cmd->name, true));
	}
}
