/*
 * touched.c: what a running command touches, seen through PostgreSQL's object access hook, and what follows from it when the command is done.
 *
 * Invariants:
 * 1. Every distributed table that a replicated command locks has its relation key in the write set, by its old name and by its new one.
 * 2. A replicated object never depends on a local one: the command would fail, or mean something else, on other nodes.
 * 3. The names of new relations travel, so that a replica notices when a local object has taken one. Other names are corrected (names.c).
 * 4. A command that is not replicated because it had nothing to do changes nothing.
 */
#include "ddl.h"
#include "ddl_internal.h"
#include "event_triggers.h"
#include "cache_limit.h"
#include "catalog_rows.h"
#include "definitions.h"
#include "hash_support.h"
#include "index_unshared.h"
#include "names.h"
#include "preexisting.h"
#include "row_type_keys.h"
#include "table_locks.h"

#include "hooks.h"
#include "state/applier/stuck.h"
#include "state/member/cluster_version.h"
#include "session/session.h"
#include "util/process_mode.h"
#include "capture/lost_index.h"
#include "capture/oid_hashes.h"
#include "capture/writeset_internal.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/catalog.h"
#include "catalog/dependency.h"
#include "catalog/index.h"
#include "catalog/indexing.h"
#include "catalog/namespace.h"
#include "catalog/partition.h"
#include "catalog/pg_am.h"
#include "catalog/pg_attrdef.h"
#include "catalog/pg_class.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_largeobject.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_rewrite.h"
#include "catalog/pg_trigger.h"
#include "catalog/pg_type.h"
#include "commands/extension.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/acl.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/partcache.h"
#include "utils/syscache.h"

static DdlCommand *current = NULL;

static void
lock_key(Oid relid)
{
	if (nodedb_relid_is_distributed(relid))
		writeset_relation_lock(relid, ddl_relation_key_mode(current, relid));
}

/* The new rows of the catalogs are not visible yet: looked at when the command is done. */
static void
note_object(List **list, Oid classid, Oid objid, int subid)
{
	MemoryContext old;
	ObjectAddress *object = *list == NIL ? NULL : llast(*list);

	if (object != NULL && object->classId == classid && object->objectId == objid && object->objectSubId == subid)
		return;
	old = MemoryContextSwitchTo(GetMemoryChunkContext(current));
	object = palloc(sizeof(ObjectAddress));
	ObjectAddressSubSet(*object, classid, objid, subid);
	*list = lappend(*list, object);
	MemoryContextSwitchTo(old);
}

/* With nodedb.replicate_ddl off. ddl_refuse_alone() lets a repair pass, and does not see what DROP OWNED cascades to. */
static void
check_local_index_drop(Oid index, int flags)
{
	Oid			table = IndexGetRelation(index, true);

	if (!OidIsValid(table) || (flags & PERFORM_DELETION_INTERNAL) || !nodedb_relid_is_distributed(table) ||
		index_is_unshared(index))
		return;
	if (stuck_now())
	{
		/* A concurrent drop must be the first write of its transaction. */
		if (flags & PERFORM_DELETION_CONCURRENTLY)
			ereport(ERROR,
					(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					 errmsg("cannot drop replicated index \"%s\" concurrently on one node", get_rel_name(index)),
					 errdetail("nodedb.replicate_ddl is off."),
					 errhint("Omit CONCURRENTLY.")));
		lost_index_mark(table);
	}
	else if (IsA(current->stmt, DropOwnedStmt) && pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_RUNNING)
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot drop replicated index \"%s\" on one node", get_rel_name(index)),
				 errdetail("nodedb.replicate_ddl is off."),
				 errhint("Set nodedb.replicate_ddl = on.")));
}

void
ddl_touched_object_access(ObjectAccessType access, Oid classid, Oid objid, int subid, void *arg)
{
	if (access == OAT_DROP && (apply_active || ddl_is_running()))
		cache_limit_before_drop(&(ObjectAddress) {classid, objid, 0});
	if (access == OAT_DROP && apply_active && classid == RelationRelationId)
		ddl_keep_rows(objid, subid, ((ObjectAccessDrop *) arg)->dropflags);
	if (access == OAT_POST_CREATE && apply_active && subid == 0 && !creating_extension)
		names_note_created(classid, objid);
	if (access == OAT_POST_CREATE && (apply_active || ddl_is_running()) && !creating_extension)
	{
		ddl_mark_replicated(&(ObjectAddress) {classid, objid, 0});
		if (classid == TriggerRelationId || classid == RewriteRelationId || classid == ProcedureRelationId)	/* it may replace a local one */
			ddl_unmark_local(&(ObjectAddress) {classid, objid, 0});
	}
	if (classid == RelationRelationId && subid == 0)
		index_unshared_object_access(access, objid);
	if (access == OAT_FUNCTION_EXECUTE)
		event_triggers_check_function(objid);
	if (current == NULL || access == OAT_NAMESPACE_SEARCH || access == OAT_FUNCTION_EXECUTE)
		return;
	if (access == OAT_DROP && current->scope == DDL_NODE && nodedb_replicate_ddl && !apply_active && classid == RelationRelationId &&
		!(((ObjectAccessDrop *) arg)->dropflags & PERFORM_DELETION_INTERNAL) && nodedb_relid_is_distributed(objid))
		ddl_refuse_mixed(get_rel_name(objid));
	if (access == OAT_DROP && classid == RelationRelationId && !nodedb_replicate_ddl && !apply_active)
		check_local_index_drop(objid, ((ObjectAccessDrop *) arg)->dropflags);
	cache_limit_check(current);
	if (access == OAT_POST_CREATE)
		note_object(&current->created, classid, objid, subid);
	else if (access == OAT_POST_ALTER)
		note_object(&current->altered, classid, objid, 0);
	else if (access == OAT_DROP)
		note_object(&current->dropped, classid, objid, subid);
	if ((access == OAT_POST_CREATE || access == OAT_DROP) && current->scope == DDL_CLUSTER)
		hash_support_lock_tables(current, classid, objid);
	if (access != OAT_POST_CREATE && current->scope == DDL_CLUSTER)
	{
		ObjectAddress object;
		Oid			relid;

		ObjectAddressSet(object, classid, objid);
		relid = ddl_owning_table(&object);
		/* TRUNCATE calls this hook before it checks the privilege. */
		if (OidIsValid(relid) && (access == OAT_DROP || (access == OAT_TRUNCATE && pg_class_aclcheck(relid, GetUserId(), ACL_TRUNCATE) == ACLCHECK_OK)))
			ddl_lock_touched(current, classid, relid);
		if (OidIsValid(relid))
			lock_key(relid);
	}
}

DdlCommand *
ddl_touched_begin(DdlCommand *c)
{
	DdlCommand *outer = current;

	if (c != NULL && c->scope == DDL_CLUSTER)
		index_unshared_begin(c);
	cache_limit_begin();
	current = c;
	return outer;
}

void
ddl_touched_end(DdlCommand *outer)
{
	current = outer;
}

bool
ddl_is_running(void)
{
	return current != NULL && current->scope == DDL_CLUSTER;
}

DdlCommand *
ddl_running_command(void)
{
	return ddl_is_running() ? current : NULL;
}

/* ---- when the command is done ---- */

/* An event trigger's queries can change large objects, and create the temporary schema. */
static bool
has_touched_objects(const DdlCommand *c)
{
	ListCell   *lc;

	foreach(lc, list_concat(list_concat_copy(c->created, c->altered), c->dropped))
	{
		ObjectAddress *object = lfirst(lc);

		if (object->classId != LargeObjectRelationId && !(object->classId == NamespaceRelationId && isTempOrTempToastNamespace(object->objectId)))
			return true;
	}
	return false;
}

/* Such a command holds no lock, so another node's change can arrive between its classification and its run. Some changes call no hook. */
void
ddl_touched_expect_nothing(DdlCommand *c)
{
	if (TransactionIdIsValid(GetTopTransactionIdIfAny()))
		ddl_classify(c);
	if (c->scope == DDL_CLUSTER || has_touched_objects(c))
		ereport(ERROR,
				(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
				 errmsg("could not serialize access due to a concurrent schema change"),
				 errdetail("An object that %s names has just been created or dropped.", CreateCommandName(c->stmt)),
				 errhint("The transaction might succeed if retried.")));
}

pg_noreturn static void
refuse_dependency(const ObjectAddress *object, const ObjectAddress *on)
{
	ereport(ERROR,
			(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			 errmsg("replicated object cannot depend on a node-local object"),
			 errdetail("%s depends on %s.", getObjectDescription(object, false), getObjectDescription(on, false)),
			 errhint("Use replicated tables (USING nodedb), or make the dependent object node-local too with SET nodedb.replicate_ddl = off.")));
}

/* Local tables of the extension whose script ran: every node has them. */
static bool
is_of_command(const ObjectAddress *on)
{
	Oid			relid = on->classId == TypeRelationId ? get_typ_typrelid(on->objectId) : ddl_owning_table(on);

	return ddl_is_extension(current->stmt) &&
		(OidIsValid(relid) ? getExtensionOfObject(RelationRelationId, relid) : getExtensionOfObject(on->classId, on->objectId)) ==
		get_extension_oid(ddl_extension_name(current->stmt), true);
}

static void
check_dependencies(const ObjectAddress *object)
{
	Relation	catalog = table_open(DependRelationId, AccessShareLock);
	ScanKeyData keys[2];
	SysScanDesc scan;
	HeapTuple	tuple;

	ScanKeyInit(&keys[0], Anum_pg_depend_classid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(object->classId));
	ScanKeyInit(&keys[1], Anum_pg_depend_objid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(object->objectId));
	scan = systable_beginscan(catalog, DependDependerIndexId, true, NULL, 2, keys);
	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_depend form = (Form_pg_depend) GETSTRUCT(tuple);
		ObjectAddress on;

		ObjectAddressSubSet(on, form->refclassid, form->refobjid, form->refobjsubid);
		if (form->deptype != DEPENDENCY_EXTENSION && !IsPinnedObject(on.classId, on.objectId) && ddl_object_scope(&on) == DDL_NODE && !is_of_command(&on))
			refuse_dependency(object, &on);
		if (on.classId == RelationRelationId && !(object->classId == RelationRelationId && index_is_unshared(object->objectId)))
			index_unshared_refuse(on.objectId);
	}
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
}

/* Rows would be in other partitions on other nodes, and nobody would find them there. */
static void
check_partition_key(Oid relid)
{
	Relation	rel;
	PartitionKey key;

	if (get_rel_relkind(relid) != RELKIND_PARTITIONED_TABLE)
		return;
	rel = table_open(relid, AccessShareLock);
	key = RelationGetPartitionKey(rel);
	if (oid_hashes_in_expression((Node *) key->partexprs))
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("the partition key of a replicated table cannot hash a value that is stored as an OID"),
				 errdetail("The hash values of such a type, for example an enum, differ from node to node."),
				 errhint("Partition by LIST on the value itself.")));
	for (int i = 0; key->strategy == PARTITION_STRATEGY_HASH && i < key->partnatts; i++)
		if (value_holds_oids(getBaseType(key->parttypid[i])) &&
			(key->partattrs[i] == 0 || !type_is_enum(key->parttypid[i]) || get_func_namespace(key->partsupfunc[i].fn_oid) != nodedb_schema_oid()))
			ereport(ERROR,
					(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					 errmsg("a replicated table cannot be partitioned by the hash of a value of type %s", format_type_be(key->parttypid[i])),
					 errdetail("The hash values of this type differ from node to node."),
					 errhint("Partition by LIST, or by the hash of another type, such as text.")));
	table_close(rel, NoLock);
}

/* A foreign key of a local table on a distributed one: changes of the one are not seen by the other's node. */
static void
check_local_constraint(Oid constraint)
{
	HeapTuple	tuple = SearchSysCache1(CONSTROID, ObjectIdGetDatum(constraint));
	Form_pg_constraint form;
	Oid			referenced = InvalidOid;

	if (!HeapTupleIsValid(tuple))
		return;
	form = (Form_pg_constraint) GETSTRUCT(tuple);
	if (form->contype == CONSTRAINT_FOREIGN && ddl_relation_scope(form->confrelid) == DDL_CLUSTER)
		referenced = form->confrelid;
	ReleaseSysCache(tuple);
	if (OidIsValid(referenced))
		ddl_refuse_mixed(get_rel_name(referenced));
}

/* What was there before may depend on something else now: a sequence on the table that owns it, a policy on those that it reads. */
static void
check_altered(DdlCommand *c)
{
	ListCell   *lc;

	foreach(lc, c->altered)
	{
		ObjectAddress *object = lfirst(lc);

		/* A sequence that a local table owns now is the table's, but the command has begun with a replicated one. */
		/* A command may drop what it has created: a rewrite drops its transient table and that table's types. */
		if (catalog_rows_object_exists(object) &&
			((object->classId == RelationRelationId && list_member_oid(c->relations, object->objectId)) || ddl_object_scope(object) == DDL_CLUSTER))
			check_dependencies(object);
	}
}

/* The row type of a plain table, or its array. It has the table's scope, also if a repair has created a replicated table on one node. */
static bool
is_row_type_of_table(const ObjectAddress *object)
{
	Oid			element;

	if (object->classId != TypeRelationId)
		return false;
	element = get_element_type(object->objectId);
	return get_rel_relkind(get_typ_typrelid(OidIsValid(element) ? element : object->objectId)) == RELKIND_RELATION;
}

/* Whether a command with nodedb.replicate_ddl = off has supplied or replaced an object of the cluster. */
static bool
is_repaired(const ObjectAddress *object)
{
	bool		is_replaced = false;

	if (nodedb_replicate_ddl)
		return false;
	if (object->classId == ProcedureRelationId || object->classId == TriggerRelationId || object->classId == RewriteRelationId)
	{
		Relation	catalog = table_open(object->classId, AccessShareLock);

		is_replaced = (get_catalog_object_by_oid(catalog, get_object_attnum_oid(object->classId), object->objectId)->t_data->t_infomask & HEAP_UPDATED) != 0;
		table_close(catalog, AccessShareLock);
	}
	return is_replaced || stuck_now();
}

/* Such a part of a table has the table's scope. Only a node copy uses its label (operate/copy/clean.c). */
static bool
adds_local_part(const Node *stmt)
{
	return IsA(stmt, CreateTrigStmt) || IsA(stmt, CreatePolicyStmt) || IsA(stmt, RuleStmt);
}

static void
finish_node(DdlCommand *c)
{
	ListCell   *lc;

	if (IsA(c->stmt, AlterSeqStmt) && c->found_node)
		foreach(lc, c->altered)
			if (ddl_object_scope(lfirst(lc)) == DDL_CLUSTER)
				ddl_refuse_mixed(get_rel_name(((ObjectAddress *) lfirst(lc))->objectId));
	foreach(lc, c->created)
	{
		ObjectAddress *object = lfirst(lc);
		char		relkind;

		if (!catalog_rows_object_exists(object))
			continue;
		if (object->classId == ConstraintRelationId)
			check_local_constraint(object->objectId);
		if (object->classId == RelationRelationId)
		{
			relkind = get_rel_relkind(object->objectId);
			if (object->objectSubId != 0 || get_rel_persistence(object->objectId) != RELPERSISTENCE_PERMANENT ||
				(relkind != RELKIND_VIEW && relkind != RELKIND_MATVIEW && relkind != RELKIND_SEQUENCE &&
				 relkind != RELKIND_PARTITIONED_TABLE && relkind != RELKIND_COMPOSITE_TYPE && relkind != RELKIND_FOREIGN_TABLE))
				continue;		/* tables say it by their access method */
		}
		else if ((OidIsValid(ddl_owning_table(object)) && !adds_local_part(c->stmt)) || IsSharedRelation(object->classId) || is_row_type_of_table(object))
			continue;
		/* sequences of a local table, its row type: they go with it */
		if (ddl_object_scope(object) == DDL_CLUSTER && !is_repaired(object))
		{
			ddl_mark_local(object);
			CommandCounterIncrement();	/* one object may have been reported twice */
		}
	}
	index_unshared_finish_local(c);
}

static bool
has_created(const DdlCommand *c, Oid relid)
{
	ListCell   *lc;

	foreach(lc, c->created)
		if (((ObjectAddress *) lfirst(lc))->classId == RelationRelationId && ((ObjectAddress *) lfirst(lc))->objectId == relid)
			return true;
	return false;
}

/* Without the parent's lock, another node could put rows of the new partition into the default one. */
static void
check_parent_is_locked(const DdlCommand *c, Oid relid)
{
	Oid			parent = get_rel_relispartition(relid) ? get_partition_parent(relid, true) : InvalidOid;

	if (get_rel_relkind(parent) == RELKIND_PARTITIONED_TABLE && !list_member_oid(c->relations, parent) && !has_created(c, parent))
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot find table \"%s\" through the search path of the new schema's owner", get_rel_name(parent)),
				 errhint("Qualify the table's name with its schema.")));
}

static void
finish_cluster(DdlCommand *c)
{
	List	   *schemas = NIL;
	List	   *names = NIL;
	ListCell   *lc;

	index_unshared_finish(c);
	foreach(lc, c->created)
	{
		ObjectAddress *object = lfirst(lc);
		Oid			schema;

		if (!catalog_rows_object_exists(object))
			continue;
		schema = object->classId == RelationRelationId ? get_rel_namespace(object->objectId) : InvalidOid;
		if (OidIsValid(schema) && IsToastNamespace(schema))
			continue;
		check_dependencies(object);
		if (object->classId == RelationRelationId && object->objectSubId == 0)
			check_partition_key(object->objectId);
		if (!OidIsValid(schema) || object->objectSubId != 0)
			continue;
		if (IsA(c->stmt, CreateSchemaStmt))
			check_parent_is_locked(c, object->objectId);
		lock_key(object->objectId);
		schemas = lappend(schemas, get_namespace_name(schema));
		names = lappend(names, get_rel_name(object->objectId));
	}
	check_altered(c);
	row_type_keys_check(c);
	preexisting_check_command(c);
	definitions_note_command(c);
	/* New names of what was there before. */
	foreach(lc, c->relations)
	{
		char	   *name = get_rel_name(lfirst_oid(lc));

		if (name != NULL)
			writeset_relation_lock_name(get_namespace_name(get_rel_namespace(lfirst_oid(lc))), name, ddl_relation_key_mode(c, lfirst_oid(lc)));
	}
	/* An extension's script names what it makes. And where a node has made the extension by hand before, nothing is made. */
	if (ddl_is_extension(c->stmt))
	{
		ddl_extension_made(c->stmt);
		ddl_name_values(c);
		return;
	}
	if (cluster_runs_0_7())
		names_record(c);
	if (names != NIL && !c->adopts_remote)
		ddl_record_names(DDL_RECORD_NAMES, schemas, names);
	ddl_name_values(c);
}

/* PostgreSQL reports the creation of a default by its column. */
static void
name_defaults(DdlCommand *c)
{
	ListCell   *lc;

	foreach(lc, c->created)
	{
		ObjectAddress *object = lfirst(lc);

		if (object->classId != AttrDefaultRelationId)
			continue;
		ObjectAddressSet(*object, AttrDefaultRelationId, GetAttrDefaultOid(object->objectId, object->objectSubId));
		if (!OidIsValid(object->objectId))
			c->created = foreach_delete_current(c->created, lc);
	}
}

void
ddl_touched_finish(DdlCommand *c)
{
	CommandCounterIncrement();
	name_defaults(c);
	if (c->scope == DDL_NODE)
		finish_node(c);
	else
		finish_cluster(c);
}
