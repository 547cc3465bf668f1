/*
 * classify.c: whom a utility command concerns, and which replicated relations it locks.
 *
 * One function per shape of command, one table that says which shape a command has. A command that names objects concerns whom they concern; one that
 * names none, or makes a new one, concerns every node unless it is a matter of the node: tablespaces, databases, subscriptions,
 * maintenance.
 *
 * Invariants:
 * 1. Nothing here raises for a missing object: PostgreSQL does that better, and the catalogs may only lag behind (retry_fresh).
 * 2. A command never concerns both: objects of one node and of all nodes are not mixed.
 * 3. A command that is not in the table is refused (test/lint/lint compares it with PostgreSQL's list).
 * 4. Every replicated relation on which the command takes a lock that excludes writers is in `relations`, where it can be known beforehand; the others
 *    get their key when they are touched (touched.c).
 */
#include "privileges.h"
#include "access_method.h"
#include "ddl_internal.h"
#include "placement.h"
#include "shard_tree.h"
#include "place_schema.h"
#include "foreign_data.h"
#include "index_maintenance.h"
#include "dependents.h"
#include "ddl/role/roles.h"
#include "preexisting.h"
#include "renames.h"
#include "unlogged.h"

#include "hooks.h"
#include "state/member/cluster_version.h"
#include "util/catalog_scan.h"
#include "util/hash_partitions.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/relation.h"
#include "access/table.h"
#include "access/tableam.h"
#include "catalog/catalog.h"
#include "catalog/dependency.h"
#include "catalog/heap.h"
#include "catalog/namespace.h"
#include "catalog/partition.h"
#include "catalog/pg_class.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_extension.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_type.h"
#include "commands/defrem.h"
#include "commands/extension.h"
#include "nodes/makefuncs.h"
#include "parser/analyze.h"
#include "parser/parse_relation.h"
#include "parser/parse_type.h"
#include "storage/lmgr.h"
#include "tcop/utility.h"
#include "utils/lsyscache.h"
#include "utils/syscache.h"

/* ---- what is found ---- */

static void
found(DdlCommand *c, DdlScope scope)
{
	c->found_node |= scope == DDL_NODE;
	c->found_cluster |= scope == DDL_CLUSTER;
	if (c->found_node && c->found_cluster)
		ddl_refuse_mixed(NULL);
}

static void
add_named(DdlCommand *c, Oid classid, Oid objid)
{
	ObjectAddress *object = palloc(sizeof(ObjectAddress));

	ObjectAddressSet(*object, classid, objid);
	c->named = lappend(c->named, object);
}

static void
add_inheritors(DdlCommand *c, Oid relid)
{
	ListCell   *lc;

	foreach(lc, find_all_inheritors(relid, NoLock, NULL))
		if (ddl_relation_scope(lfirst_oid(lc)) == DDL_CLUSTER)
			c->relations = lappend_oid(c->relations, lfirst_oid(lc));
}

/* The table and all below it: partitions and children. */
static void
add_relation(DdlCommand *c, Oid relid)
{
	DdlScope	scope = ddl_relation_scope(relid);
	char		relkind = get_rel_relkind(relid);

	found(c, scope);
	if (scope != DDL_CLUSTER)
		return;
	if (relkind == RELKIND_INDEX || relkind == RELKIND_PARTITIONED_INDEX)
	{
		ObjectAddress index;

		c->named_indexes = lappend_oid(c->named_indexes, relid);
		ObjectAddressSet(index, RelationRelationId, relid);
		relid = ddl_owning_table(&index);
		relkind = get_rel_relkind(relid);
	}
	add_named(c, RelationRelationId, relid);
	if (relkind != RELKIND_RELATION && relkind != RELKIND_PARTITIONED_TABLE && relkind != RELKIND_FOREIGN_TABLE)
	{
		c->relations = lappend_oid(c->relations, relid);
		return;
	}
	add_inheritors(c, relid);
}

/* false: there is no such relation here (yet). */
static bool
add_range(DdlCommand *c, RangeVar *rel)
{
	Oid			relid = rel == NULL ? InvalidOid : RangeVarGetRelid(rel, NoLock, true);

	if (!OidIsValid(relid))
	{
		c->retry_fresh = true;
		return false;
	}
	add_relation(c, relid);
	return true;
}

/*
 * add_range() for a table that gains or loses a child. That changes no other child, except the default partition, and a transaction that reaches the children through
 * the table holds its lock and its certification key. Shards are the exception, because their global keys are checked together.
 *
 * Set `admits_writers` if PostgreSQL lets the table's writers continue. That is safe here too, because a replicated change names the table that stores its row.
 */
static bool
add_parent(DdlCommand *c, RangeVar *rel, bool admits_writers)
{
	Oid			relid = RangeVarGetRelid(rel, NoLock, true);
	char		relkind = get_rel_relkind(relid);
	Oid			default_partition = get_default_partition_oid(relid);

	if ((relkind != RELKIND_RELATION && relkind != RELKIND_PARTITIONED_TABLE) || ddl_relation_scope(relid) != DDL_CLUSTER ||
		hash_partition_column(relid) >= 0 || !cluster_runs_0_7())
		return add_range(c, rel);
	found(c, DDL_CLUSTER);
	add_named(c, RelationRelationId, relid);
	if (admits_writers)
		c->only_parents = lappend_oid(c->only_parents, relid);
	else
		c->relations = lappend_oid(c->relations, relid);
	if (OidIsValid(default_partition))
		add_inheritors(c, default_partition);
	return true;
}

static ObjectAddress
add_object(DdlCommand *c, ObjectType type, Node *object)
{
	ObjectAddress address;
	Relation	rel = NULL;
	Oid			relid;

	/* The locks go at once: a command that waits for its reservation must not block the one that holds it. */
	address = get_object_address(type, object, &rel, AccessShareLock, true);
	if (OidIsValid(address.objectId) && address.classId != RelationRelationId)
	{
		if (IsSharedRelation(address.classId))
			UnlockSharedObject(address.classId, address.objectId, 0, AccessShareLock);
		else
			UnlockDatabaseObject(address.classId, address.objectId, 0, AccessShareLock);
	}
	if (rel != NULL)
		relation_close(rel, AccessShareLock);
	if (!OidIsValid(address.objectId))
	{
		c->retry_fresh = true;
		return address;
	}
	add_named(c, address.classId, address.objectId);
	relid = ddl_owning_table(&address);
	if (OidIsValid(relid))
		add_relation(c, relid);
	else
		found(c, ddl_object_scope(&address));
	return address;
}

/*
 * For a table that the command does not name. Writers lock partitions in any order, so the tables
 * above a partition are locked first, from the top.
 */
static void
add_after_ancestors(DdlCommand *c, Oid relid)
{
	List	   *ancestors = get_rel_relispartition(relid) ? get_partition_ancestors(relid) : NIL;

	for (int i = list_length(ancestors) - 1; i >= 0; i--)
		c->relations = lappend_oid(c->relations, list_nth_oid(ancestors, i));
	c->relations = lappend_oid(c->relations, relid);
}

/* Distributed tables of a schema. */
static void
add_tables_of(DdlCommand *c, Oid schema)
{
	ListCell   *lc;

	foreach(lc, renames_tables_of_schema(schema))
		add_after_ancestors(c, lfirst_oid(lc));
}

/* The objects that depend on this one in that way (0: in any), as ObjectAddress *. */
static List *
dependents(Oid classid, Oid objid, char deptype)
{
	List	   *found = NIL;
	SysScanDesc scan = catalog_scan_dependents(classid, objid);
	HeapTuple	tuple;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_depend form = (Form_pg_depend) GETSTRUCT(tuple);
		ObjectAddress *object;

		if (deptype != 0 && form->deptype != deptype)
			continue;
		object = palloc(sizeof(ObjectAddress));
		ObjectAddressSet(*object, form->classid, form->objid);
		found = lappend(found, object);
	}
	catalog_scan_end(scan);
	return found;
}

/* Distributed tables with a column of this type: changing it checks or rewrites them. */
static void
add_tables_with(DdlCommand *c, Oid type)
{
	/* A new name, schema or owner changes no check and no lock key of the types that contain this one. */
	bool		is_transitive = !IsA(c->stmt, RenameStmt) && !IsA(c->stmt, AlterObjectSchemaStmt) && !IsA(c->stmt, AlterOwnerStmt);
	ListCell   *lc;

	foreach(lc, ddl_tables_with_type(type, is_transitive))
		add_after_ancestors(c, lfirst_oid(lc));
}

/* CASCADE changes the tables that were created OF this type, which may be partitioned, and all below them. */
static void
add_typed_tables(DdlCommand *c, Oid type)
{
	FormData_pg_class form;
	ListCell   *lc;

	foreach(lc, OidIsValid(type) ? ddl_type_users(type, false).tables : NIL)
		if (nodedb_pg_class(lfirst_oid(lc), &form) && form.reloftype == type)
			add_inheritors(c, form.oid);
}

/* False if the command cannot invalidate a value that another transaction writes, or the key of a row that it has locked. */
static bool
affects_values(const Node *stmt, Oid type)
{
	if (IsA(stmt, AlterEnumStmt))
		return ((const AlterEnumStmt *) stmt)->oldVal != NULL;
	if (IsA(stmt, AlterDomainStmt))
		return strchr("COV", ((const AlterDomainStmt *) stmt)->subtype) != NULL;	/* ADD, SET NOT NULL or VALIDATE */
	if (IsA(stmt, RenameStmt))
		return ((const RenameStmt *) stmt)->renameType != OBJECT_DOMCONSTRAINT;
	/* PostgreSQL locks a composite type's relation, which the applier needs for the rows of the tables' writers. */
	return !IsA(stmt, AlterOwnerStmt) || get_typtype(type) == TYPTYPE_COMPOSITE;
}

static void
add_type(DdlCommand *c, List *names)
{
	Oid			type = LookupTypeNameOid(NULL, makeTypeNameFromNameList(names), true);
	ObjectAddress address;

	if (!OidIsValid(type))
	{
		c->retry_fresh = true;
		return;
	}
	ObjectAddressSet(address, TypeRelationId, type);
	add_named(c, TypeRelationId, type);
	found(c, ddl_object_scope(&address));
	c->polite = true;
	if (affects_values(c->stmt, type))
		add_tables_with(c, type);
}

/* A command on existing objects: whom do they concern? */
static void
by_found(DdlCommand *c)
{
	c->scope = c->found_cluster ? DDL_CLUSTER : c->found_node ? DDL_NODE : DDL_PASS;
}

/* ---- making tables ---- */

static bool
is_temporary(RangeVar *rel)
{
	Oid			schema;
	List	   *path;

	if (rel->relpersistence != RELPERSISTENCE_PERMANENT)
		return true;
	if (rel->schemaname != NULL)
	{
		schema = get_namespace_oid(rel->schemaname, true);
		return strcmp(rel->schemaname, "pg_temp") == 0 || (OidIsValid(schema) && isAnyTempNamespace(schema));
	}
	/* without the implicit ones: where a new object would go */
	path = fetch_search_path(false);
	return path != NIL && isAnyTempNamespace(linitial_oid(path));
}

DdlScope
ddl_create_scope(RangeVar *rel, const char *access_method)
{
	if (access_method == NULL)
		access_method = default_table_access_method;
	if (rel->relpersistence == RELPERSISTENCE_UNLOGGED && unlogged_is_replicated())
		rel = makeRangeVar(rel->schemaname, rel->relname, -1);
	return is_temporary(rel) || strcmp(access_method, "nodedb") != 0 ? DDL_NODE : DDL_CLUSTER;
}

/* The relation that has the name where a new one would go. One elsewhere in the search path does not count. */
static Oid
find_namesake(const RangeVar *rel)
{
	List	   *path;

	if (rel->schemaname != NULL)
		return RangeVarGetRelid(rel, NoLock, true);
	path = fetch_search_path(false);
	return path != NIL ? get_relname_relid(rel->relname, linitial_oid(path)) : InvalidOid;
}

/* IF NOT EXISTS of something that is there: nothing happens here, so nothing may happen elsewhere. */
static bool
exists_already(DdlCommand *c, RangeVar *rel, bool if_not_exists)
{
	if (!if_not_exists || !OidIsValid(find_namesake(rel)))
		return false;
	c->scope = DDL_PASS;
	c->retry_fresh = true;
	return true;
}

static void
check_parent(RangeVar *parent, DdlScope child)
{
	Oid			relid = RangeVarGetRelid(parent, NoLock, true);

	if (OidIsValid(relid) && ddl_relation_scope(relid) != child)
		ddl_refuse_mixed(parent->relname);
}

/* LIKE leaves no dependency behind that would tell (touched.c). */
static void
check_template(DdlCommand *c, RangeVar *template)
{
	Oid			relid = RangeVarGetRelid(template, NoLock, true);

	if (OidIsValid(relid) && !IsCatalogRelationOid(relid) && ddl_relation_scope(relid) == DDL_NODE)
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot create a replicated table LIKE node-local table \"%s\"", template->relname),
				 errhint("List the columns, or use CREATE TABLE ... AS TABLE ... WITH NO DATA.")));
	add_named(c, RelationRelationId, relid);
}

/* They stay apart from c->relations until the command is classified. */
static void
add_only_referenced(DdlCommand *c, Oid relid)
{
	List	   *others = c->relations;

	c->relations = c->only_referenced;
	add_relation(c, relid);
	c->only_referenced = c->relations;
	c->relations = others;
}

static bool
references_any(Oid relid, const List *tables)
{
	SysScanDesc scan = catalog_scan_by_oid(ConstraintRelationId, ConstraintRelidTypidNameIndexId, Anum_pg_constraint_conrelid, relid);
	HeapTuple	tuple;
	bool		references = false;

	while (!references && HeapTupleIsValid(tuple = systable_getnext(scan)))
		references = list_member_oid(tables, ((Form_pg_constraint) GETSTRUCT(tuple))->confrelid);
	catalog_scan_end(scan);
	return references;
}

/* A partition that comes or goes gets or loses its parent's foreign keys, which locks their other tables. */
static void
add_foreign_key_partners(DdlCommand *c, Oid parent)
{
	List	   *lineage;
	List	   *tables;
	ListCell   *lc;

	if (!OidIsValid(parent))
		return;
	lineage = lappend_oid(get_partition_ancestors(parent), parent);
	tables = ddl_sharding_locks(parent);
	if (ddl_attaches_partition(c->stmt) && cluster_runs_0_7() && !references_any(parent, lineage))
		tables = list_difference_oid(tables, lineage);
	foreach(lc, tables)
		if (ddl_relation_scope(lfirst_oid(lc)) == DDL_CLUSTER)
			c->partners = list_member_oid(lineage, lfirst_oid(lc)) ? lappend_oid(c->partners, lfirst_oid(lc)) :
				list_concat(c->partners, find_all_inheritors(lfirst_oid(lc), NoLock, NULL));
}

static void
add_referenced(DdlCommand *c, Node *element)
{
	List	   *constraints = IsA(element, ColumnDef) ? ((ColumnDef *) element)->constraints : list_make1(element);
	ListCell   *lc;

	foreach(lc, constraints)
		if (IsA(lfirst(lc), Constraint) && lfirst_node(Constraint, lc)->contype == CONSTR_FOREIGN)
		{
			Oid			relid = RangeVarGetRelid(lfirst_node(Constraint, lc)->pktable, NoLock, true);

			/* No key of a row says what a period touches: a row could lose what it refers to on another node. */
			if (c->scope == DDL_CLUSTER && pg_has_period(lfirst_node(Constraint, lc)))
				ereport(ERROR,
						(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						 errmsg("foreign keys with PERIOD are not supported for replicated tables"),
						 errhint("Use a foreign key without PERIOD, or create node-local tables with CREATE TABLE ... USING heap.")));
			/* a table may refer to itself before it is there; mixing is found afterwards (touched.c) */
			if (OidIsValid(relid) && ddl_relation_scope(relid) == DDL_CLUSTER)
				add_only_referenced(c, relid);
		}
}

/* For a new table whose scope is known. */
static void
add_linked_tables(DdlCommand *c, CreateStmt *stmt)
{
	ListCell   *lc;

	if (c->scope != DDL_CLUSTER)
	{
		foreach(lc, stmt->inhRelations)
			check_parent(lfirst_node(RangeVar, lc), DDL_NODE);
		return;
	}
	if (exists_already(c, stmt->relation, stmt->if_not_exists))
		return;
	foreach(lc, stmt->inhRelations)
	{
		check_parent(lfirst_node(RangeVar, lc), DDL_CLUSTER);
		(void) add_parent(c, lfirst_node(RangeVar, lc), stmt->partbound == NULL);
		if (stmt->partbound != NULL)
			add_foreign_key_partners(c, RangeVarGetRelid(lfirst_node(RangeVar, lc), NoLock, true));
	}
	foreach(lc, stmt->tableElts)
	{
		if (IsA(lfirst(lc), TableLikeClause))
			check_template(c, ((TableLikeClause *) lfirst(lc))->relation);
		add_referenced(c, lfirst(lc));
	}
	foreach(lc, stmt->constraints)
		add_referenced(c, lfirst(lc));
}

static bool
is_created_by(const CreateSchemaStmt *stmt, const RangeVar *name)
{
	ListCell   *lc;

	foreach(lc, stmt->schemaElts)
		if (name->schemaname == NULL && IsA(lfirst(lc), CreateStmt) && strcmp(((CreateStmt *) lfirst(lc))->relation->relname, name->relname) == 0)
			return true;
	return false;
}

/* In scope database, other nodes can lack a schema that is older than the cluster, and IF NOT EXISTS creates it there. */
static bool
all_nodes_have_schema(const char *name)
{
	ObjectAddress schema = {NamespaceRelationId, name != NULL ? get_namespace_oid(name, true) : InvalidOid};

	return OidIsValid(schema.objectId) && ddl_object_scope(&schema) == DDL_CLUSTER && nodedb_scope == SCOPE_SERVER && !preexisting_any();
}

/* The command may find other parents under the path of its AUTHORIZATION role, which touched.c refuses. */
static void
classify_create_schema(DdlCommand *c)
{
	CreateSchemaStmt *stmt = castNode(CreateSchemaStmt, c->stmt);
	ListCell   *element;
	ListCell   *lc;

	if (stmt->if_not_exists && all_nodes_have_schema(stmt->schemaname))
	{
		c->retry_fresh = true;
		return;
	}
	c->scope = DDL_CLUSTER;
	foreach(element, nodedb_replicate_ddl ? stmt->schemaElts : NIL)
		foreach(lc, IsA(lfirst(element), CreateStmt) ? ((CreateStmt *) lfirst(element))->inhRelations : NIL)
		{
			bool		is_partition = lfirst_node(CreateStmt, element)->partbound != NULL;

			if (!is_created_by(stmt, lfirst(lc)) && add_parent(c, lfirst(lc), !is_partition) && is_partition)
				add_foreign_key_partners(c, RangeVarGetRelid(lfirst_node(RangeVar, lc), NoLock, true));
		}
}

static void
classify_create_table(DdlCommand *c)
{
	CreateStmt *stmt = castNode(CreateStmt, c->stmt);

	c->scope = ddl_create_scope(stmt->relation, ddl_new_table_method(stmt));
	add_linked_tables(c, stmt);
}

static void
classify_foreign_table(DdlCommand *c)
{
	CreateStmt *stmt = &castNode(CreateForeignTableStmt, c->stmt)->base;

	foreign_data_classify(c);
	if (c->scope == DDL_PASS)
		return;
	if (!nodedb_replicate_ddl && stmt->inhRelations == NIL)
		c->scope = DDL_NODE;
	if (is_temporary(stmt->relation) ||
		(stmt->inhRelations != NIL && ddl_relation_scope(RangeVarGetRelid(linitial(stmt->inhRelations), NoLock, true)) == DDL_NODE))
		c->scope = DDL_NODE;
	add_linked_tables(c, stmt);
	if (c->scope == DDL_CLUSTER && c->call->context == PROCESS_UTILITY_SUBCOMMAND)
		c->text = foreign_data_imported_text(c);
}

static void
classify_ctas(DdlCommand *c)
{
	CreateTableAsStmt *stmt = castNode(CreateTableAsStmt, c->stmt);

	c->fills = !stmt->into->skipData;
	if (stmt->objtype == OBJECT_MATVIEW)
		c->scope = DDL_CLUSTER;	/* a temporary or unlogged one does not exist */
	else
		c->scope = ddl_create_scope(stmt->into->rel, stmt->into->accessMethod);
	if (c->scope != DDL_CLUSTER || exists_already(c, stmt->into->rel, stmt->if_not_exists))
		return;
	if (!c->fresh)
		return;
	c->columns = ddl_ctas_columns(stmt);
	if (stmt->objtype == OBJECT_TABLE)
		c->text = ddl_ctas_text(stmt, c->columns);
}

static void
classify_view(DdlCommand *c)
{
	ViewStmt   *stmt = castNode(ViewStmt, c->stmt);
	Oid			existing;
	RawStmt    *raw;

	c->scope = is_temporary(stmt->view) ? DDL_NODE : DDL_CLUSTER;
	if (c->scope != DDL_CLUSTER)
		return;
	existing = find_namesake(stmt->view);
	if (stmt->replace && OidIsValid(existing))
	{
		add_relation(c, existing);
		by_found(c);
		return;
	}
	if (!c->fresh)
		return;
	/* A view of a temporary table becomes temporary by itself. */
	raw = makeNode(RawStmt);
	raw->stmt = copyObject(stmt->query);
	raw->stmt_location = 0;
	if (isQueryUsingTempRelation(parse_analyze_fixedparams(raw, c->source, NULL, 0, NULL)))
		c->scope = DDL_NODE;
}

static void
classify_sequence(DdlCommand *c)
{
	CreateSeqStmt *stmt = castNode(CreateSeqStmt, c->stmt);

	c->scope = is_temporary(stmt->sequence) ? DDL_NODE : DDL_CLUSTER;
	if (c->scope == DDL_CLUSTER)
		(void) exists_already(c, stmt->sequence, stmt->if_not_exists);
}

/* The row type of a temporary table, for instance. */
static bool
is_temporary_type(TypeName *name)
{
	/* %TYPE is told to the client by a NOTICE, once is enough */
	Oid			type = name == NULL || name->pct_type ? InvalidOid : LookupTypeNameOid(NULL, name, true);
	HeapTuple	tuple = SearchSysCache1(TYPEOID, ObjectIdGetDatum(type));
	bool		temporary;

	if (!HeapTupleIsValid(tuple))
		return false;
	temporary = isAnyTempNamespace(((Form_pg_type) GETSTRUCT(tuple))->typnamespace);
	ReleaseSysCache(tuple);
	return temporary;
}

/* New objects that are no relations: the session's own when they are made in its schema, or of its types. */
static void
classify_new_object(DdlCommand *c)
{
	List	   *names = NIL;
	bool		temporary = false;
	ListCell   *lc;

	switch (nodeTag(c->stmt))
	{
		case T_CreateFunctionStmt:
			names = ((CreateFunctionStmt *) c->stmt)->funcname;
			temporary = is_temporary_type(((CreateFunctionStmt *) c->stmt)->returnType);
			foreach(lc, ((CreateFunctionStmt *) c->stmt)->parameters)
				temporary |= is_temporary_type(lfirst_node(FunctionParameter, lc)->argType);
			break;
		case T_CreateDomainStmt:
			names = ((CreateDomainStmt *) c->stmt)->domainname;
			temporary = is_temporary_type(((CreateDomainStmt *) c->stmt)->typeName);
			break;
		case T_DefineStmt:
			names = ((DefineStmt *) c->stmt)->defnames;
			break;
		case T_CompositeTypeStmt:
			temporary = is_temporary(((CompositeTypeStmt *) c->stmt)->typevar);
			foreach(lc, ((CompositeTypeStmt *) c->stmt)->coldeflist)
				temporary |= is_temporary_type(lfirst_node(ColumnDef, lc)->typeName);
			break;
		case T_CreateEnumStmt:
			names = ((CreateEnumStmt *) c->stmt)->typeName;
			break;
		case T_CreateRangeStmt:
			names = ((CreateRangeStmt *) c->stmt)->typeName;
			break;
		case T_CreateOpClassStmt:
			names = ((CreateOpClassStmt *) c->stmt)->opclassname;
			break;
		case T_CreateOpFamilyStmt:
			names = ((CreateOpFamilyStmt *) c->stmt)->opfamilyname;
			break;
		case T_CreateConversionStmt:
			names = ((CreateConversionStmt *) c->stmt)->conversion_name;
			break;
		default:
			elog(ERROR, "nodedb: command %d makes no object", (int) nodeTag(c->stmt));
	}
	if (names != NIL)
		temporary |= is_temporary(makeRangeVarFromNameList(names));
	c->scope = temporary ? DDL_NODE : DDL_CLUSTER;
}

/* ---- commands on one relation ---- */

/*
 * A dump does not say that a server was node-local, so the foreign partition of a node-local table is restored on every node. It has no rows that could
 * differ, so the restore, which turns check_function_bodies off, may attach it on this node.
 */
static bool
links_restored_foreign_table(const DdlCommand *c, const AlterTableCmd *cmd)
{
	return c->scope == DDL_NODE && (cmd->subtype == AT_DetachPartition || !check_function_bodies) &&
		get_rel_relkind(RangeVarGetRelid(((PartitionCmd *) cmd->def)->name, NoLock, true)) == RELKIND_FOREIGN_TABLE;
}

static void
classify_alter_table(DdlCommand *c)
{
	AlterTableStmt *stmt = castNode(AlterTableStmt, c->stmt);
	Oid			relid;
	bool		only_place = true;
	AlterTableCmd *first = stmt->cmds != NIL ? linitial_node(AlterTableCmd, stmt->cmds) : NULL;
	bool		is_parent = first != NULL && (first->subtype == AT_AttachPartition || first->subtype == AT_DetachPartition);
	ListCell   *lc;

	if (!(is_parent ? add_parent(c, stmt->relation, first->subtype == AT_AttachPartition) : add_range(c, stmt->relation)))
		return;
	by_found(c);
	relid = RangeVarGetRelid(stmt->relation, NoLock, true);
	foreach(lc, stmt->cmds)
	{
		AlterTableCmd *cmd = lfirst_node(AlterTableCmd, lc);

		only_place &= cmd->subtype == AT_SetTableSpace;
		if (c->scope == DDL_CLUSTER)
			c->dependents = list_concat(c->dependents, ddl_dependents_of_subcommand(relid, cmd));
		if (cmd->def == NULL)
			continue;
		if (cmd->subtype == AT_AddConstraint || cmd->subtype == AT_AddColumn)
			add_referenced(c, cmd->def);
		else if (cmd->subtype == AT_AttachPartition || cmd->subtype == AT_DetachPartition)
		{
			if (links_restored_foreign_table(c, cmd))
				continue;
			check_parent(((PartitionCmd *) cmd->def)->name, c->scope);
			(void) add_range(c, ((PartitionCmd *) cmd->def)->name);
			add_foreign_key_partners(c, relid);
		}
		else if (cmd->subtype == AT_AddInherit || cmd->subtype == AT_DropInherit)
		{
			check_parent((RangeVar *) cmd->def, c->scope);
			(void) add_parent(c, (RangeVar *) cmd->def, true);
		}
	}
	if (stmt->objtype == OBJECT_TYPE && OidIsValid(get_rel_type_id(relid)))
	{
		add_typed_tables(c, get_rel_type_id(relid));
		add_tables_with(c, get_rel_type_id(relid));
		/* The type is locked last, because the applier needs it for the rows of the writers that the command waits for. */
		if (c->scope == DDL_CLUSTER)
			c->relations = lappend_oid(list_delete_oid(c->relations, relid), relid);
	}
	ddl_refuse_alter_table(c, stmt, relid);
	/* Where the file lies is a matter of the node. */
	if (only_place && c->scope == DDL_CLUSTER)
		c->scope = DDL_NODE;
}

static void
classify_index(DdlCommand *c)
{
	IndexStmt  *stmt = castNode(IndexStmt, c->stmt);
	Oid			namesake = InvalidOid;

	if (stmt->if_not_exists && stmt->idxname != NULL)
		namesake = get_relname_relid(stmt->idxname, get_rel_namespace(RangeVarGetRelid(stmt->relation, NoLock, true)));
	/* A node-local relation has the name, so this node skips the command. The others must not run it either. */
	if (ddl_relation_scope(namesake) == DDL_NODE)
		c->retry_fresh = true;
	else if (add_range(c, stmt->relation))
		by_found(c);
}

static void
classify_reindex(DdlCommand *c)
{
	ReindexStmt *stmt = castNode(ReindexStmt, c->stmt);

	if (index_maintenance_is_replicated(stmt) && add_range(c, stmt->relation))
		by_found(c);
}

static void
classify_trigger(DdlCommand *c)
{
	CreateTrigStmt *stmt = castNode(CreateTrigStmt, c->stmt);

	(void) add_range(c, stmt->relation);
	if (stmt->constrrel != NULL)
		(void) add_range(c, stmt->constrrel);
	by_found(c);
}

static void
classify_relation(DdlCommand *c)
{
	RangeVar   *rel = NULL;

	switch (nodeTag(c->stmt))
	{
		case T_RuleStmt:
			rel = ((RuleStmt *) c->stmt)->relation;
			break;
		case T_CreatePolicyStmt:
			rel = ((CreatePolicyStmt *) c->stmt)->table;
			break;
		case T_AlterPolicyStmt:
			rel = ((AlterPolicyStmt *) c->stmt)->table;
			break;
		case T_AlterSeqStmt:
			rel = ((AlterSeqStmt *) c->stmt)->sequence;
			break;
		case T_RefreshMatViewStmt:
			rel = ((RefreshMatViewStmt *) c->stmt)->relation;
			break;
		default:
			elog(ERROR, "nodedb: command %d names no relation", (int) nodeTag(c->stmt));
	}
	(void) add_range(c, rel);
	by_found(c);
}

static void
classify_statistics(DdlCommand *c)
{
	ListCell   *lc;

	foreach(lc, castNode(CreateStatsStmt, c->stmt)->relations)
		if (IsA(lfirst(lc), RangeVar))
			(void) add_range(c, lfirst(lc));
	by_found(c);
	if (castNode(CreateStatsStmt, c->stmt)->defnames != NIL && is_temporary(makeRangeVarFromNameList(castNode(CreateStatsStmt, c->stmt)->defnames)))
		c->scope = DDL_NODE;
}

static void
add_referencing(DdlCommand *c)
{
	List	   *found_before = list_copy(c->relations);
	List	   *more;
	ListCell   *lc;

	while ((more = heap_truncate_find_FKs(found_before)) != NIL)
	{
		foreach(lc, more)
			if (ddl_relation_scope(lfirst_oid(lc)) == DDL_CLUSTER)
				c->relations = lappend_oid(c->relations, lfirst_oid(lc));
		found_before = list_concat(found_before, more);
	}
}

static void
classify_truncate(DdlCommand *c)
{
	ListCell   *lc;

	foreach(lc, castNode(TruncateStmt, c->stmt)->relations)
		(void) add_range(c, lfirst_node(RangeVar, lc));
	by_found(c);
	if (c->scope == DDL_CLUSTER && castNode(TruncateStmt, c->stmt)->behavior == DROP_CASCADE)
		add_referencing(c);
	/* A replay of the text would empty the foreign table again. */
	foreach(lc, c->relations)
		if (get_rel_relkind(lfirst_oid(lc)) == RELKIND_FOREIGN_TABLE)
			ereport(ERROR,
					(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
					 errmsg("cannot truncate foreign table \"%s\" in this session", get_rel_name(lfirst_oid(lc))),
					 errdetail("Cluster locks or the replication of schema changes are not in use."),
					 errhint("Set nodedb.replicate_ddl = on, or use DELETE.")));
}

/* ---- commands on objects of any kind ---- */

/* Objects that are a matter of the node. */
static bool
is_node_kind(ObjectType type)
{
	switch (type)
	{
		case OBJECT_DATABASE:
		case OBJECT_LARGEOBJECT:
		case OBJECT_SUBSCRIPTION:
		case OBJECT_TABLESPACE:
			return true;
		default:
			return false;
	}
}

bool
ddl_is_relation_kind(ObjectType type)
{
	switch (type)
	{
		case OBJECT_TABLE:
		case OBJECT_INDEX:
		case OBJECT_SEQUENCE:
		case OBJECT_VIEW:
		case OBJECT_MATVIEW:
		case OBJECT_FOREIGN_TABLE:
			return true;
		default:
			return false;
	}
}

/* What hangs on an extension: its own tables, and those with columns of its types. */
static void
add_tables_of_extension(DdlCommand *c, Oid extension)
{
	bool		keeps_types = IsA(c->stmt, AlterExtensionStmt) && ddl_extension_is_current((AlterExtensionStmt *) c->stmt, extension);
	ListCell   *lc;

	foreach(lc, dependents(ExtensionRelationId, extension, DEPENDENCY_EXTENSION))
	{
		ObjectAddress *member = lfirst(lc);

		if (member->classId == RelationRelationId && ddl_relation_scope(member->objectId) == DDL_CLUSTER)
			c->relations = lappend_oid(c->relations, member->objectId);
		else if (member->classId == TypeRelationId && !keeps_types)
			add_tables_with(c, member->objectId);
	}
}

static void
classify_drop(DdlCommand *c)
{
	DropStmt   *stmt = castNode(DropStmt, c->stmt);
	ListCell   *lc;

	c->scope = DDL_NODE;
	if (is_node_kind(stmt->removeType))
		return;
	foreach(lc, stmt->objects)
	{
		Node	   *object = lfirst(lc);
		ObjectAddress address = InvalidObjectAddress;

		if (!ddl_is_relation_kind(stmt->removeType))
			address = add_object(c, stmt->removeType, object);
		else if (add_range(c, makeRangeVarFromNameList((List *) object)))
			ObjectAddressSet(address, RelationRelationId, RangeVarGetRelid(makeRangeVarFromNameList((List *) object), NoLock, true));
		if (OidIsValid(address.objectId) && c->found_cluster && ddl_owns_object(&address))
			c->dependents = list_concat(c->dependents, ddl_dependent_relations(&address, stmt->behavior));
		if (stmt->removeType == OBJECT_EXTENSION && OidIsValid(get_extension_oid(strVal(object), true)))
			add_tables_of_extension(c, get_extension_oid(strVal(object), true));
		if (stmt->removeType == OBJECT_SCHEMA && OidIsValid(get_namespace_oid(strVal(object), true)))
			add_tables_of(c, get_namespace_oid(strVal(object), true));
		if (stmt->removeType == OBJECT_TYPE || stmt->removeType == OBJECT_DOMAIN)
		{
			Oid			type = LookupTypeNameOid(NULL, castNode(TypeName, object), true);

			if (OidIsValid(type))
				add_tables_with(c, type);
		}
	}
	by_found(c);
}

static void
classify_target(DdlCommand *c, ObjectType type, RangeVar *rel, Node *object)
{
	if (is_node_kind(type))
	{
		c->scope = ddl_is_of_server(c->stmt) ? DDL_CLUSTER : DDL_NODE;
		return;
	}
	/* no catalogue of objects that could be marked: */
	if (type == OBJECT_ROLE || type == OBJECT_DEFACL)
	{
		c->scope = DDL_CLUSTER;
		return;
	}
	if (rel != NULL)
		(void) add_range(c, rel);
	else if (object != NULL && IsA(object, List) && IsA(linitial((List *) object), String) &&
			 (type == OBJECT_TYPE || type == OBJECT_DOMAIN || type == OBJECT_DOMCONSTRAINT))
		add_type(c, (List *) object);	/* the grammar gives their bare name, no TypeName, and for RENAME CONSTRAINT the domain's */
	else if (object != NULL)
		add_object(c, type, object);
	by_found(c);
}

static void
classify_rename(DdlCommand *c)
{
	RenameStmt *stmt = castNode(RenameStmt, c->stmt);
	Oid			schema;

	c->polite = stmt->renameType == OBJECT_INDEX || stmt->renameType == OBJECT_SCHEMA;
	if (stmt->renameType == OBJECT_SCHEMA)
	{
		/* here, unlike elsewhere, the name stands in subname */
		schema = get_namespace_oid(stmt->subname, true);
		if (!OidIsValid(schema))
		{
			c->retry_fresh = true;
			return;
		}
		add_object(c, OBJECT_SCHEMA, (Node *) makeString(stmt->subname));
		add_tables_of(c, schema);
		c->relations = list_concat(c->relations, renames_sequences_of_schema(schema));
		by_found(c);
		return;
	}
	if (stmt->renameType == OBJECT_ATTRIBUTE)
		add_typed_tables(c, get_rel_type_id(RangeVarGetRelid(stmt->relation, NoLock, true)));
	classify_target(c, stmt->renameType, stmt->relation, stmt->object);
}

static void
classify_alter_object(DdlCommand *c)
{
	switch (nodeTag(c->stmt))
	{
		case T_AlterObjectSchemaStmt:
			{
				AlterObjectSchemaStmt *stmt = (AlterObjectSchemaStmt *) c->stmt;

				classify_target(c, stmt->objectType, stmt->relation, stmt->object);
				if (stmt->relation != NULL && c->scope == DDL_CLUSTER && c->relations != NIL)	/* a table's sequences move with it */
					c->relations = list_concat(c->relations, getOwnedSequences(linitial_oid(c->relations)));
				break;
			}
		case T_AlterOwnerStmt:
			{
				AlterOwnerStmt *stmt = (AlterOwnerStmt *) c->stmt;

				classify_target(c, stmt->objectType, stmt->relation, stmt->object);
				break;
			}
		case T_AlterObjectDependsStmt:
			{
				AlterObjectDependsStmt *stmt = (AlterObjectDependsStmt *) c->stmt;

				/* Only preparation finds a node that lacks the extension. */
				if (cluster_runs_0_7())
					classify_target(c, stmt->objectType, stmt->relation, stmt->object);
				else
					c->scope = DDL_NODE;
				break;
			}
		case T_CommentStmt:
			{
				CommentStmt *stmt = (CommentStmt *) c->stmt;

				classify_target(c, stmt->objtype, NULL, stmt->object);
				break;
			}
		case T_AlterFunctionStmt:
			{
				AlterFunctionStmt *stmt = (AlterFunctionStmt *) c->stmt;

				classify_target(c, stmt->objtype, NULL, (Node *) stmt->func);
				break;
			}
		case T_AlterOperatorStmt:
			classify_target(c, OBJECT_OPERATOR, NULL, (Node *) ((AlterOperatorStmt *) c->stmt)->opername);
			break;
		case T_AlterStatsStmt:
			classify_target(c, OBJECT_STATISTIC_EXT, NULL, (Node *) ((AlterStatsStmt *) c->stmt)->defnames);
			break;
		case T_AlterTSDictionaryStmt:
			classify_target(c, OBJECT_TSDICTIONARY, NULL, (Node *) ((AlterTSDictionaryStmt *) c->stmt)->dictname);
			break;
		case T_AlterTSConfigurationStmt:
			classify_target(c, OBJECT_TSCONFIGURATION, NULL, (Node *) ((AlterTSConfigurationStmt *) c->stmt)->cfgname);
			break;
		case T_AlterCollationStmt:
			classify_target(c, OBJECT_COLLATION, NULL, (Node *) ((AlterCollationStmt *) c->stmt)->collname);
			break;
		default:
			elog(ERROR, "nodedb: command %d names no object", (int) nodeTag(c->stmt));
	}
}

static void
classify_alter_type(DdlCommand *c)
{
	switch (nodeTag(c->stmt))
	{
		case T_AlterDomainStmt:
			add_type(c, ((AlterDomainStmt *) c->stmt)->typeName);
			break;
		case T_AlterEnumStmt:
			add_type(c, ((AlterEnumStmt *) c->stmt)->typeName);
			break;
		case T_AlterTypeStmt:
			add_type(c, ((AlterTypeStmt *) c->stmt)->typeName);
			break;
		default:
			elog(ERROR, "nodedb: command %d names no type", (int) nodeTag(c->stmt));
	}
	by_found(c);
}

static void
classify_grant(DdlCommand *c)
{
	GrantStmt  *stmt = castNode(GrantStmt, c->stmt);
	ListCell   *lc;

	c->scope = is_node_kind(stmt->objtype) && !ddl_is_of_server(c->stmt) ? DDL_NODE : DDL_CLUSTER;
	if (c->scope == DDL_NODE || stmt->targtype != ACL_TARGET_OBJECT || stmt->objtype == OBJECT_DATABASE || stmt->objtype == OBJECT_PARAMETER_ACL)
		return;
	foreach(lc, stmt->objects)
	{
		Node	   *object = lfirst(lc);
		Oid			relid;

		if (!IsA(object, RangeVar))
			add_object(c, stmt->objtype, stmt->objtype == OBJECT_TYPE || stmt->objtype == OBJECT_DOMAIN ?
					   (Node *) makeTypeNameFromNameList((List *) object) : object);
		else if (OidIsValid(relid = RangeVarGetRelid((RangeVar *) object, NoLock, true)))
		{
			/* This locks no table. Each node has its own rows in a system catalog, but the same privileges on it. */
			found(c, relid < FirstNormalObjectId ? DDL_CLUSTER : ddl_relation_scope(relid));
			add_named(c, RelationRelationId, relid);
		}
		else
			c->retry_fresh = true;
	}
	by_found(c);
}

static void
classify_owned(DdlCommand *c)
{
	const DropOwnedStmt *drop = IsA(c->stmt, DropOwnedStmt) ? (DropOwnedStmt *) c->stmt : NULL;

	c->scope = DDL_CLUSTER;
	c->relations = ddl_relations_of_roles(drop != NULL ? drop->roles : ((ReassignOwnedStmt *) c->stmt)->roles, drop);
}

static void
classify_extension(DdlCommand *c)
{
	const char *name = ddl_extension_name(c->stmt);
	Oid			extension = get_extension_oid(name, true);

	/* Made before there is a cluster. */
	if (strcmp(name, "nodedb") == 0 && !IsA(c->stmt, AlterExtensionStmt))
	{
		c->scope = DDL_NODE;
		return;
	}
	c->scope = DDL_CLUSTER;
	/* CREATE EXTENSION changes nothing on a node that has the extension. */
	if (OidIsValid(extension) && !IsA(c->stmt, CreateExtensionStmt))
		add_tables_of_extension(c, extension);
	/* A reserved sequence could get no new lease, not even for the script. */
	if (OidIsValid(extension) && IsA(c->stmt, AlterExtensionStmt))
		c->relations = list_difference_oid(c->relations, ddl_extension_relations(extension, RELKIND_SEQUENCE));
	c->text = ddl_extension_text(c->stmt);
}

static void
classify_cluster(DdlCommand *c)
{
	c->scope = DDL_CLUSTER;
}

static void
classify_node(DdlCommand *c)
{
	c->scope = DDL_NODE;
}

/* What changes no schema, and what is of the server: databases, tablespaces, its files. */
static void
classify_pass(DdlCommand *c)
{
	c->scope = DDL_PASS;
}

/* Settings for another database are of the node, like that database. */
static void
classify_settings(DdlCommand *c)
{
	c->scope = ddl_is_of_server(c->stmt) ? DDL_CLUSTER : DDL_NODE;
	c->text = ddl_server_text(c->stmt);
}

static void
classify_alter_database(DdlCommand *c)
{
	c->scope = ddl_is_of_server(c->stmt) ? DDL_CLUSTER : DDL_PASS;
}

static void
classify_publication(DdlCommand *c)
{
	if (IsA(c->stmt, AlterPublicationStmt))
		add_object(c, OBJECT_PUBLICATION, (Node *) makeString(((AlterPublicationStmt *) c->stmt)->pubname));
	by_found(c);
	ddl_classify_publication(c, c->scope);
}

/* Labels are a matter of the node, but for those that give a table or a schema its data group. */
static void
classify_label(DdlCommand *c)
{
	SecLabelStmt *stmt = castNode(SecLabelStmt, c->stmt);

	c->scope = DDL_NODE;
	if (stmt->objtype == OBJECT_COLUMN && list_length((List *) stmt->object) > 1 && shard_tree_is_supported() &&
		(stmt->provider == NULL || strcmp(stmt->provider, PLACEMENT_PROVIDER) == 0) && (stmt->label == NULL || shard_tree_parse_label(stmt->label) != NIL) &&
		add_range(c, makeRangeVarFromNameList(list_delete_last(list_copy((List *) stmt->object)))))
		by_found(c);
	if (stmt->objtype == OBJECT_TYPE && stmt->provider != NULL && strcmp(stmt->provider, PLACEMENT_PROVIDER) == 0 &&
		shard_tree_is_access_note(stmt->label) && add_range(c, makeRangeVarFromNameList(castNode(TypeName, stmt->object)->names)))
		by_found(c);
	if (place_schema_is_label(stmt) && OidIsValid(add_object(c, OBJECT_SCHEMA, stmt->object).objectId))
		by_found(c);
	if (ddl_is_placement(stmt) && add_range(c, makeRangeVarFromNameList((List *) stmt->object)))
		by_found(c);
}

/* The grammar allows no other subcommand next to ATTACH PARTITION. */
bool
ddl_attaches_partition(const Node *stmt)
{
	const List *commands = IsA(stmt, AlterTableStmt) ? ((const AlterTableStmt *) stmt)->cmds : NIL;

	return commands != NIL && linitial_node(AlterTableCmd, commands)->subtype == AT_AttachPartition;
}

/* No schema change, but for the one that distributes a table. */
static void
classify_call(DdlCommand *c)
{
	CallStmt   *stmt = castNode(CallStmt, c->stmt);
	List	   *tables;
	ListCell   *lc;

	if (!shard_tree_is_sharding_call(stmt))
		return;
	tables = ddl_sharding_tables(stmt);
	foreach(lc, tables)
		if (ddl_sharding_keeps_lock(ddl_sharded_table(stmt), lfirst_oid(lc)))
			add_only_referenced(c, lfirst_oid(lc));
		else
			add_relation(c, lfirst_oid(lc));
	c->retry_fresh = tables == NIL;
	by_found(c);
}

/* ---- the table ---- */

static const struct
{
	NodeTag		tag;
	void		(*classify) (DdlCommand *c);
}			shapes[] = {
	{T_CreateStmt, classify_create_table},
	{T_CreateTableAsStmt, classify_ctas},
	{T_ViewStmt, classify_view},
	{T_CreateSeqStmt, classify_sequence},
	{T_CreateSchemaStmt, classify_create_schema},
	{T_CreateFunctionStmt, classify_new_object},
	{T_AlterTableStmt, classify_alter_table},
	{T_IndexStmt, classify_index},
	{T_CreateTrigStmt, classify_trigger},
	{T_RuleStmt, classify_relation},
	{T_CreatePolicyStmt, classify_relation},
	{T_AlterPolicyStmt, classify_relation},
	{T_AlterSeqStmt, classify_relation},
	{T_RefreshMatViewStmt, classify_relation},
	{T_CreateStatsStmt, classify_statistics},
	{T_TruncateStmt, classify_truncate},
	{T_DropStmt, classify_drop},
	{T_RenameStmt, classify_rename},
	{T_AlterObjectSchemaStmt, classify_alter_object},
	{T_AlterOwnerStmt, classify_alter_object},
	{T_CommentStmt, classify_alter_object},
	{T_AlterFunctionStmt, classify_alter_object},
	{T_AlterOperatorStmt, classify_alter_object},
	{T_AlterStatsStmt, classify_alter_object},
	{T_AlterTSDictionaryStmt, classify_alter_object},
	{T_AlterTSConfigurationStmt, classify_alter_object},
	{T_AlterCollationStmt, classify_alter_object},
	{T_AlterDomainStmt, classify_alter_type},
	{T_AlterEnumStmt, classify_alter_type},
	{T_AlterTypeStmt, classify_alter_type},
	{T_GrantStmt, classify_grant},
	{T_DropOwnedStmt, classify_owned},
	{T_ReassignOwnedStmt, classify_owned},
	{T_DefineStmt, classify_new_object},
	{T_CompositeTypeStmt, classify_new_object},
	{T_CreateEnumStmt, classify_new_object},
	{T_CreateRangeStmt, classify_new_object},
	{T_CreateDomainStmt, classify_new_object},
	{T_CreateOpClassStmt, classify_new_object},
	{T_CreateOpFamilyStmt, classify_new_object},
	{T_AlterOpFamilyStmt, classify_cluster},
	{T_CreateCastStmt, classify_cluster},
	{T_CreateConversionStmt, classify_new_object},
	{T_CreateRoleStmt, classify_cluster},
	{T_AlterRoleStmt, classify_cluster},
	{T_AlterRoleSetStmt, classify_settings},
	{T_AlterDatabaseSetStmt, classify_settings},
	{T_DropRoleStmt, classify_cluster},
	{T_GrantRoleStmt, classify_cluster},
	{T_AlterDefaultPrivilegesStmt, classify_cluster},
	{T_CreateEventTrigStmt, classify_cluster},
	{T_AlterEventTrigStmt, classify_cluster},
	{T_CreatePLangStmt, classify_cluster},
	{T_CreateAmStmt, classify_cluster},
	{T_CreateTransformStmt, classify_cluster},
	{T_CreateExtensionStmt, classify_extension},
	{T_AlterExtensionStmt, classify_extension},
	{T_AlterExtensionContentsStmt, classify_extension},
	{T_AlterObjectDependsStmt, classify_alter_object},
	{T_SecLabelStmt, classify_label},
	{T_CallStmt, classify_call},
	{T_CreateFdwStmt, foreign_data_classify},
	{T_AlterFdwStmt, foreign_data_classify},
	{T_CreateForeignServerStmt, foreign_data_classify},
	{T_AlterForeignServerStmt, foreign_data_classify},
	{T_CreateForeignTableStmt, classify_foreign_table},
	{T_ImportForeignSchemaStmt, foreign_data_classify},
	{T_CreateUserMappingStmt, foreign_data_classify},
	{T_AlterUserMappingStmt, foreign_data_classify},
	{T_DropUserMappingStmt, foreign_data_classify},
	{T_CreatePublicationStmt, classify_publication},
	{T_AlterPublicationStmt, classify_publication},
	{T_CreateSubscriptionStmt, classify_node},
	{T_AlterSubscriptionStmt, classify_node},
	{T_DropSubscriptionStmt, classify_node},
	{T_AlterTableMoveAllStmt, classify_node},
	{T_AlterTableSpaceOptionsStmt, classify_node},
	{T_TransactionStmt, classify_pass},
	{T_DeclareCursorStmt, classify_pass},
	{T_FetchStmt, classify_pass},
	{T_ClosePortalStmt, classify_pass},
	{T_PrepareStmt, classify_pass},
	{T_ExecuteStmt, classify_pass},
	{T_DeallocateStmt, classify_pass},
	{T_ExplainStmt, classify_pass},
	{T_CopyStmt, classify_pass},
	{T_DoStmt, classify_pass},
	{T_LockStmt, classify_pass},
	{T_ConstraintsSetStmt, classify_pass},
	{T_VariableSetStmt, classify_pass},
	{T_VariableShowStmt, classify_pass},
	{T_DiscardStmt, classify_pass},
	{T_ListenStmt, classify_pass},
	{T_UnlistenStmt, classify_pass},
	{T_NotifyStmt, classify_pass},
	{T_LoadStmt, classify_pass},
	{T_VacuumStmt, classify_pass},
	{T_ClusterStmt, classify_pass},
	{T_ReindexStmt, classify_reindex},
	{T_CheckPointStmt, classify_pass},
	{T_AlterSystemStmt, classify_pass},
	{T_CreatedbStmt, classify_pass},
	{T_AlterDatabaseStmt, classify_alter_database},
	{T_AlterDatabaseRefreshCollStmt, classify_pass},
	{T_DropdbStmt, classify_pass},
	{T_CreateTableSpaceStmt, classify_pass},
	{T_DropTableSpaceStmt, classify_pass},
};

/* Found in several ways; looking for each at once would take its time with thousands. */
static List *
as_set(List *relids)
{
	list_sort(relids, list_oid_cmp);
	list_deduplicate_oid(relids);
	return relids;
}

/* An INSERT locks its table before it draws a value. */
static List *
sequences_last(const List *relids)
{
	List	   *tables = NIL;
	List	   *sequences = NIL;
	ListCell   *lc;

	foreach(lc, relids)
		if (get_rel_relkind(lfirst_oid(lc)) == RELKIND_SEQUENCE)
			sequences = lappend_oid(sequences, lfirst_oid(lc));
		else
			tables = lappend_oid(tables, lfirst_oid(lc));
	return list_concat(tables, sequences);
}

static void
merge_relations(DdlCommand *c)
{
	List	   *reached = ddl_ancestors_first(c->dependents);	/* the catalogs list them in any order */
	List	   *strong = c->scope != DDL_CLUSTER ? list_copy(c->relations)
		: IsA(c->stmt, DropStmt) ? list_concat_copy(reached, c->relations) : list_concat_copy(c->relations, reached);

	c->checked = as_set(list_concat(list_concat(c->relations, c->only_parents), c->only_referenced));
	c->only_referenced = list_difference_oid(list_concat(c->only_referenced, ddl_ancestors_first(c->partners)), strong);
	strong = list_concat(strong, c->only_referenced);
	c->only_parents = list_difference_oid(c->only_parents, strong);
	c->as_named = sequences_last(list_concat_copy(c->only_parents, strong));
	c->relations = as_set(list_copy(c->as_named));
}

void
ddl_classify(DdlCommand *c)
{
	c->scope = DDL_PASS;
	c->retry_fresh = false;
	c->relations = c->named = c->named_indexes = c->checked = c->as_named = c->dependents = c->only_referenced = c->only_parents = c->partners = NIL;
	c->concurrently = IsA(c->stmt, DropStmt) && ((DropStmt *) c->stmt)->concurrent;
	c->found_node = c->found_cluster = c->polite = false;
	for (int i = 0; i < lengthof(shapes); i++)
		if (shapes[i].tag == nodeTag(c->stmt))
		{
			shapes[i].classify(c);
			merge_relations(c);
			return;
		}
	/* Of a newer PostgreSQL. Run here alone, it would make this node another one than the others. */
	ereport(ERROR,
			(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			 errmsg("cannot determine whether %s must be replicated", GetCommandTagName(CreateCommandTag(c->stmt))),
			 errhint("Install a release of nodedb that supports this version of PostgreSQL.")));
}
