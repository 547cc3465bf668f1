/*
 * names.c: makes the names that PostgreSQL generates mean the same objects on all nodes (names.h).
 *
 * A generated name depends on the names that node-local objects have taken, and on the physical
 * order of catalog rows. So the origin describes each new object without its name, and a replica
 * renames the object that it has created with the same description.
 *
 * Among equal unique indexes, a foreign key takes the one with the lowest OID. If a command rebuilds
 * them, their new OIDs follow the physical order of pg_depend. So the origin also names the index of
 * each new foreign key, and a replica moves its key to that index.
 *
 * The name of an internal trigger contains its OID. It stays different on each node, because the
 * origin's name could collide with a later trigger's. A command that uses it is translated instead.
 *
 * Invariants:
 * 1. Only objects that the current transaction has created are renamed.
 * 2. If a node-local object has a name that is needed, nothing is renamed. The record of
 *    relation names that follows then fails, which makes that object give way
 *    (local_conflicts.c). A branch never commits, so it simply renames that object.
 */
#include "names.h"

#include "branches.h"
#include "index_definition.h"
#include "results.h"

#include "capture/writeset_internal.h"
#include "util/catalog_scan.h"
#include "util/relation_name.h"
#include "util/setting_save.h"

#include "access/genam.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/catalog.h"
#include "catalog/dependency.h"
#include "catalog/index.h"
#include "catalog/indexing.h"
#include "catalog/namespace.h"
#include "catalog/partition.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_trigger.h"
#include "commands/tablecmds.h"
#include "miscadmin.h"
#include "storage/proc.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

typedef struct Named
{
	ObjectAddress object;
	char *name;
	char *description;
	const char *wanted; /* the origin's name */
} Named;

/* ObjectAddress *, in TopTransactionContext: replayed objects that no record has named yet. */
static List *unnamed;
static LocalTransactionId unnamed_lxid = InvalidLocalTransactionId;

/* ---- descriptions ---- */

/* A partition can have equal indexes that belong to different indexes of its parent. */
static char *describe_index(Oid index, const char *name)
{
	char *definition = ddl_index_definition(index);
	char *at = strstr(definition, " INDEX ") + strlen(" INDEX ");
	HeapTuple row = SearchSysCacheCopy1(CONSTROID, ObjectIdGetDatum(get_index_constraint(index)));
	List *ancestors = get_partition_ancestors(index);
	const char *root =
		ancestors != NIL ? psprintf(" of %s", relation_qualified_name(llast_oid(ancestors))) : "";

	return psprintf("%c %.*s%s%s",
					row != NULL ? ((Form_pg_constraint) GETSTRUCT(row))->contype : 'i',
					(int) (at - definition), definition, at + strlen(quote_identifier(name)), root);
}

static char *describe_relation(Oid relid, const char *name)
{
	char kind = get_rel_relkind(relid);
	Oid table;
	int32 column;

	if (IsToastNamespace(get_rel_namespace(relid)))
		return NULL;
	if (kind == RELKIND_INDEX || kind == RELKIND_PARTITIONED_INDEX)
		return describe_index(relid, name);
	if (kind == RELKIND_SEQUENCE && (sequenceIsOwned(relid, DEPENDENCY_AUTO, &table, &column) ||
									 sequenceIsOwned(relid, DEPENDENCY_INTERNAL, &table, &column)))
		return psprintf("sequence %s %s", relation_qualified_name(table),
						get_attname(table, (AttrNumber) column, false));
	return NULL;
}

/* A constraint with an index has the index's name. A trigger's constraint has the trigger's. */
static char *describe_constraint(Oid constraint)
{
	Form_pg_constraint form = (Form_pg_constraint) GETSTRUCT(
		SearchSysCacheCopy1(CONSTROID, ObjectIdGetDatum(constraint)));

	if (form->contype != CONSTRAINT_CHECK && form->contype != CONSTRAINT_FOREIGN &&
		form->contype != CONSTRAINT_NOTNULL)
		return NULL;
	return psprintf("constraint %s %s",
					OidIsValid(form->conrelid) ? relation_qualified_name(form->conrelid)
											   : format_type_be_qualified(form->contypid),
					TextDatumGetCString(
						DirectFunctionCall1(pg_get_constraintdef, ObjectIdGetDatum(constraint))));
}

/* Returns NULL if the object is gone, or cannot have a generated name. */
static Named *describe_object(const ObjectAddress *object)
{
	Named named = {.object = *object};
	bool is_relation = object->classId == RelationRelationId;

	if (object->objectSubId != 0 || (!is_relation && object->classId != ConstraintRelationId))
		return NULL;
	named.name =
		is_relation ? get_rel_name(object->objectId) : get_constraint_name(object->objectId);
	if (named.name == NULL)
		return NULL;
	named.description = is_relation ? describe_relation(object->objectId, named.name)
									: describe_constraint(object->objectId);
	return named.description == NULL ? NULL : memcpy(palloc(sizeof(Named)), &named, sizeof(Named));
}

static List *describe_objects(const List *objects)
{
	int level = NewGUCNestLevel();
	List *described = NIL;
	const ListCell *cell;

	(void) value_settings_begin(TEXT_ALL);
	setting_save("search_path", "pg_catalog, pg_temp");
	setting_save("standard_conforming_strings", "on");
	PushActiveSnapshot(GetTransactionSnapshot());
	foreach (cell, objects)
	{
		Named *named = describe_object(lfirst(cell));

		if (named != NULL)
			described = lappend(described, named);
	}
	PopActiveSnapshot();
	AtEOXact_GUC(true, level);
	return described;
}

/* Returns a copy of the catalog row, or NULL unless the object is a foreign key. */
static HeapTuple read_foreign_key(const ObjectAddress *object)
{
	HeapTuple row = object->classId == ConstraintRelationId
						? SearchSysCacheCopy1(CONSTROID, ObjectIdGetDatum(object->objectId))
						: NULL;

	return row != NULL && ((Form_pg_constraint) GETSTRUCT(row))->contype == CONSTRAINT_FOREIGN
			   ? row
			   : NULL;
}

static char *describe_key_index(const FormData_pg_constraint *key)
{
	return psprintf("index of %s.%s %s", get_namespace_name(key->connamespace),
					get_rel_name(key->conrelid), NameStr(key->conname));
}

void names_describe(const DdlCommand *c, List **descriptions, List **names)
{
	ListCell *cell;

	*descriptions = *names = NIL;
	foreach (cell, describe_objects(c->created))
	{
		const Named *named = lfirst(cell);
		HeapTuple key = read_foreign_key(&named->object);

		*descriptions = lappend(*descriptions, named->description);
		*names = lappend(*names, named->name);
		if (key == NULL)
			continue;
		*descriptions =
			lappend(*descriptions, describe_key_index((Form_pg_constraint) GETSTRUCT(key)));
		*names = lappend(*names, get_rel_name(((Form_pg_constraint) GETSTRUCT(key))->conindid));
	}
}

void names_record(const DdlCommand *c)
{
	List *descriptions;
	List *names;

	names_describe(c, &descriptions, &names);
	if (names != NIL)
		ddl_record_names(DDL_RECORD_CHOSEN, descriptions, names);
}

/* ---- the index of a foreign key, on a replica ---- */

static void move_triggers(Oid constraint, Oid index)
{
	Relation catalog = table_open(TriggerRelationId, RowExclusiveLock);
	ScanKeyData key;
	SysScanDesc scan;
	HeapTuple row;

	ScanKeyInit(&key, Anum_pg_trigger_tgconstraint, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(constraint));
	scan = systable_beginscan(catalog, TriggerConstraintIndexId, true, NULL, 1, &key);
	while (HeapTupleIsValid(row = systable_getnext(scan)))
	{
		HeapTuple copy = heap_copytuple(row);

		((Form_pg_trigger) GETSTRUCT(copy))->tgconstrindid = index;
		CatalogTupleUpdate(catalog, &copy->t_self, copy);
		CacheInvalidateRelcacheByRelid(((Form_pg_trigger) GETSTRUCT(copy))->tgrelid);
	}
	systable_endscan(scan);
	table_close(catalog, RowExclusiveLock);
}

/* If this node lacks the index, the comparison of definitions reports that. */
static void move_foreign_key(HeapTuple row, const char *index_name)
{
	Form_pg_constraint key = (Form_pg_constraint) GETSTRUCT(row);
	Oid index = get_relname_relid(index_name, get_rel_namespace(key->confrelid));
	Relation catalog;

	if (index == key->conindid || IndexGetRelation(index, true) != key->confrelid)
		return;
	PushActiveSnapshot(GetTransactionSnapshot());
	(void) changeDependencyFor(ConstraintRelationId, key->oid, RelationRelationId, key->conindid,
							   index);
	key->conindid = index;
	catalog = table_open(ConstraintRelationId, RowExclusiveLock);
	CatalogTupleUpdate(catalog, &row->t_self, row);
	table_close(catalog, RowExclusiveLock);
	move_triggers(key->oid, index);
	PopActiveSnapshot();
	CommandCounterIncrement();
}

static void choose_key_indexes(const List *created, const DdlRecord *r)
{
	const ListCell *cell;

	foreach (cell, created)
	{
		HeapTuple key = read_foreign_key(lfirst(cell));
		char *description =
			key != NULL ? describe_key_index((Form_pg_constraint) GETSTRUCT(key)) : NULL;

		for (int i = 0; description != NULL && i < r->n_pairs; i++)
			if (strcmp(r->keys[i], description) == 0)
			{
				move_foreign_key(key, r->values[i]);
				break;
			}
	}
}

/* ---- renaming on a replica ---- */

static List *unnamed_objects(void)
{
	return unnamed_lxid == pg_lxid(MyProc) ? unnamed : NIL;
}

static void keep_unnamed(const ObjectAddress *object)
{
	MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);

	unnamed = lappend(unnamed_objects(), memcpy(palloc(sizeof(*object)), object, sizeof(*object)));
	unnamed_lxid = pg_lxid(MyProc);
	MemoryContextSwitchTo(caller);
}

void names_note_created(Oid classid, Oid object)
{
	if (classid == RelationRelationId || classid == ConstraintRelationId)
		keep_unnamed(&(ObjectAddress){classid, object, 0});
}

/* Remove an object with this description from the list. `name` may be NULL for any name. */
static Named *claim(List **candidates, const char *description, const char *name)
{
	ListCell *cell;

	foreach (cell, *candidates)
	{
		Named *named = lfirst(cell);

		if ((name == NULL || strcmp(named->name, name) == 0) &&
			strcmp(named->description, description) == 0)
		{
			*candidates = foreach_delete_current(*candidates, cell);
			return named;
		}
	}
	return NULL;
}

/* Returns the relation that has the wanted name and will keep it, or InvalidOid. */
static Oid find_holder(const Named *named, const List *misnamed)
{
	const ListCell *cell;
	Oid holder;

	if (named->object.classId != RelationRelationId)
		return InvalidOid;
	holder = get_relname_relid(named->wanted, get_rel_namespace(named->object.objectId));
	foreach (cell, misnamed)
		if (((const Named *) lfirst(cell))->object.objectId == holder)
			return InvalidOid;
	return holder;
}

static void rename_object(const ObjectAddress *object, const char *name)
{
	char kind = object->classId == RelationRelationId ? get_rel_relkind(object->objectId) : '\0';

	if (object->classId == RelationRelationId)
		RenameRelationInternal(object->objectId, name, true,
							   kind == RELKIND_INDEX || kind == RELKIND_PARTITIONED_INDEX);
	else
		RenameConstraintById(object->objectId, name);
	CommandCounterIncrement();
}

static void rename_objects(const List *misnamed)
{
	const ListCell *cell;

	foreach (cell, misnamed)
		if (!ddl_in_branch && OidIsValid(find_holder(lfirst(cell), misnamed)))
			return;
	PushActiveSnapshot(GetTransactionSnapshot());
	foreach (cell, misnamed)
	{
		ObjectAddress holder = {RelationRelationId, find_holder(lfirst(cell), misnamed), 0};

		if (OidIsValid(holder.objectId))
			rename_object(&holder, psprintf("nodedb_renaming_%u", holder.objectId));
	}
	/* Two objects may have to exchange their names. */
	foreach (cell, misnamed)
	{
		const Named *named = lfirst(cell);

		rename_object(&named->object, psprintf("nodedb_renaming_%u", named->object.objectId));
	}
	foreach (cell, misnamed)
		rename_object(&((const Named *) lfirst(cell))->object,
					  ((const Named *) lfirst(cell))->wanted);
	PopActiveSnapshot();
}

/* Use the pairs with these numbers. Returns those that may match because of the new names. */
static List *apply_pairs(const DdlRecord *r, const List *numbers)
{
	List *candidates = describe_objects(unnamed_objects());
	List *missing = NIL;
	List *unmatched = NIL;
	List *misnamed = NIL;
	const ListCell *cell;

	foreach (cell, numbers)
		if (claim(&candidates, r->keys[lfirst_int(cell)], r->values[lfirst_int(cell)]) == NULL)
			missing = lappend_int(missing, lfirst_int(cell));
	foreach (cell, missing)
	{
		Named *named = claim(&candidates, r->keys[lfirst_int(cell)], NULL);

		/* This node may have had the index already. */
		if (named == NULL)
		{
			unmatched = lappend_int(unmatched, lfirst_int(cell));
			continue;
		}
		named->wanted = r->values[lfirst_int(cell)];
		misnamed = lappend(misnamed, named);
	}
	/* The rest belongs to the command whose event trigger has run this one. */
	unnamed = NIL;
	foreach (cell, candidates)
		keep_unnamed(&((Named *) lfirst(cell))->object);
	rename_objects(misnamed);
	return misnamed != NIL ? unmatched : NIL;
}

void names_apply(const DdlRecord *r)
{
	List *created = unnamed_objects();
	List *numbers = NIL;

	for (int i = 0; i < r->n_pairs; i++)
		numbers = lappend_int(numbers, i);
	/* The indexes of partitions match only when their root has its name. */
	while (numbers != NIL)
		numbers = apply_pairs(r, numbers);
	choose_key_indexes(created, r);
}

/* ---- internal triggers ---- */

static bool names_trigger(AlterTableType type)
{
	return type == AT_EnableTrig || type == AT_EnableAlwaysTrig || type == AT_EnableReplicaTrig ||
		   type == AT_DisableTrig;
}

/* Returns the places (char **) where the statement names triggers, and sets their table. */
static List *find_trigger_names(Node *stmt, RangeVar **table)
{
	List *places = NIL;
	ListCell *cell;

	if (IsA(stmt, AlterTableStmt))
	{
		*table = ((AlterTableStmt *) stmt)->relation;
		foreach (cell, ((AlterTableStmt *) stmt)->cmds)
			if (names_trigger(lfirst_node(AlterTableCmd, cell)->subtype))
				places = lappend(places, &lfirst_node(AlterTableCmd, cell)->name);
	}
	else if (IsA(stmt, RenameStmt) && ((RenameStmt *) stmt)->renameType == OBJECT_TRIGGER)
	{
		*table = ((RenameStmt *) stmt)->relation;
		places = list_make1(&((RenameStmt *) stmt)->subname);
	}
	else if (IsA(stmt, CommentStmt) && ((CommentStmt *) stmt)->objtype == OBJECT_TRIGGER)
	{
		List *name = castNode(List, ((CommentStmt *) stmt)->object);

		*table = makeRangeVarFromNameList(list_truncate(list_copy(name), list_length(name) - 1));
		places = list_make1(&llast_node(String, name)->sval);
	}
	else if (IsA(stmt, AlterObjectDependsStmt) &&
			 ((AlterObjectDependsStmt *) stmt)->objectType == OBJECT_TRIGGER)
	{
		*table = ((AlterObjectDependsStmt *) stmt)->relation;
		places = list_make1(
			&llast_node(String, (List *) ((AlterObjectDependsStmt *) stmt)->object)->sval);
	}
	return places;
}

/* Returns a Named for each internal trigger. A constraint calls no function twice for a table. */
static List *describe_internal_triggers(const RangeVar *table)
{
	Oid relid = RangeVarGetRelid(table, NoLock, true);
	SysScanDesc scan = catalog_scan_by_oid(TriggerRelationId, TriggerRelidNameIndexId,
										   Anum_pg_trigger_tgrelid, relid);
	List *triggers = NIL;
	HeapTuple tuple;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_trigger trigger = (Form_pg_trigger) GETSTRUCT(tuple);
		HeapTuple row = SearchSysCacheCopy1(CONSTROID, ObjectIdGetDatum(trigger->tgconstraint));
		Form_pg_constraint constraint = row != NULL ? (Form_pg_constraint) GETSTRUCT(row) : NULL;
		Named *named;

		if (!trigger->tgisinternal || constraint == NULL)
			continue;
		named = palloc0(sizeof(Named));
		named->name = pstrdup(NameStr(trigger->tgname));
		named->description =
			psprintf("%s %s %s", get_func_name(trigger->tgfoid),
					 relation_qualified_name(constraint->conrelid), NameStr(constraint->conname));
		triggers = lappend(triggers, named);
	}
	catalog_scan_end(scan);
	return triggers;
}

void names_describe_triggers(DdlCommand *c)
{
	RangeVar *table = NULL;
	List *places = find_trigger_names(c->stmt, &table);
	ListCell *place;
	ListCell *cell;

	if (places == NIL)
		return;
	foreach (cell, describe_internal_triggers(table))
	{
		const Named *trigger = lfirst(cell);

		foreach (place, places)
			if (strcmp(*(char **) lfirst(place), trigger->name) == 0)
				results_add(c, RESULT_TRIGGER, trigger->name, trigger->description);
	}
}

static char *translate_trigger(char *name, const List *results, const List *triggers)
{
	const ListCell *result_cell;
	const ListCell *cell;

	foreach (result_cell, results)
	{
		const DdlResult *result = lfirst(result_cell);

		if (result->kind == RESULT_TRIGGER && strcmp(result->key, name) == 0)
			foreach (cell, triggers)
				if (strcmp(((const Named *) lfirst(cell))->description, result->value) == 0)
					return ((const Named *) lfirst(cell))->name;
	}
	return name;
}

void names_translate_triggers(Node *stmt, const List *results)
{
	RangeVar *table = NULL;
	List *places = results != NIL ? find_trigger_names(stmt, &table) : NIL;
	List *triggers = places != NIL ? describe_internal_triggers(table) : NIL;
	ListCell *cell;

	foreach (cell, places)
		*(char **) lfirst(cell) = translate_trigger(*(char **) lfirst(cell), results, triggers);
}
