/*
 * index_outdated.c: remembers the replicated indexes whose functions, operator classes or text search
 * objects have changed since their build (index_outdated.h). REINDEX rebuilds such an index on all
 * nodes (index_maintenance.c). A false mark only makes one REINDEX run on all nodes.
 *
 * The mark is a dependency of the index on the handler of nodedb's access method, one for each
 * change. It is therefore transactional, goes with the index, and does not appear in a dump.
 *
 * Invariants:
 * 1. All nodes set the mark when they run the command that makes the change.
 * 2. Only a replicated REINDEX removes it, because another rebuild helps only one node.
 * 3. As in PostgreSQL, the index keeps its old keys until it is rebuilt. A node that rebuilds it alone
 *    reports it (index_digest.c).
 */
#include "index_outdated.h"

#include "access_method.h"
#include "ddl.h"
#include "ddl_internal.h"
#include "index_maintenance.h"

#include "capture/index_values.h"
#include "hooks.h"
#include "util/catalog_scan.h"
#include "util/process_mode.h"

#include "access/genam.h"
#include "access/relation.h"
#include "access/table.h"
#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/namespace.h"
#include "catalog/pg_am.h"
#include "catalog/pg_amop.h"
#include "catalog/pg_amproc.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_index.h"
#include "catalog/pg_opclass.h"
#include "catalog/pg_opfamily.h"
#include "catalog/pg_operator.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_ts_config.h"
#include "catalog/pg_ts_dict.h"
#include "catalog/pg_type.h"
#include "nodes/nodeFuncs.h"
#include "utils/builtins.h"
#include "utils/datum.h"
#include "utils/fmgroids.h"
#include "utils/inval.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"

/* The objects in the catalog `catalog_id` that depend on an object, once for each dependency. */
static List *find_dependents(Oid class_id, Oid object, Oid catalog_id)
{
	SysScanDesc scan = catalog_scan_dependents(class_id, object);
	List *found = NIL;
	HeapTuple tuple;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
		if (((Form_pg_depend) GETSTRUCT(tuple))->classid == catalog_id)
			found = lappend_oid(found, ((Form_pg_depend) GETSTRUCT(tuple))->objid);
	catalog_scan_end(scan);
	return found;
}

/* ---- the mark ---- */

static Oid handler_oid(void)
{
	return GetSysCacheOid1(AMOID, Anum_pg_am_amhandler, ObjectIdGetDatum(nodedb_am_oid()));
}

static List *list_marks(void)
{
	return find_dependents(ProcedureRelationId, handler_oid(), RelationRelationId);
}

List *index_outdated_list(void)
{
	List *indexes = NIL;
	ListCell *cell;

	/* Sharding turns an index into a partitioned one, and gives its parts new keys on all nodes. */
	foreach (cell, list_marks())
		if (get_rel_relkind(lfirst_oid(cell)) == RELKIND_INDEX)
			indexes = list_append_unique_oid(indexes, lfirst_oid(cell));
	return indexes;
}

int index_outdated_count_changes(Oid index)
{
	int count = 0;
	ListCell *cell;

	foreach (cell, list_marks())
		count += lfirst_oid(cell) == index;
	return count;
}

void index_outdated_clear(const ReindexStmt *stmt)
{
	if (stmt->params != NIL)
		return;
	(void) deleteDependencyRecordsForSpecific(
		RelationRelationId, RangeVarGetRelid(stmt->relation, NoLock, false), DEPENDENCY_NORMAL,
		ProcedureRelationId, handler_oid());
	CommandCounterIncrement();
}

static void mark_index(Oid oid)
{
	ObjectAddress index = {RelationRelationId, oid, 0};
	ObjectAddress handler = {ProcedureRelationId, handler_oid(), 0};
	Relation rel;

	if (get_rel_relkind(oid) != RELKIND_INDEX || ddl_relation_scope(oid) != DDL_CLUSTER)
		return;
	/* REINDEX CONCURRENTLY may be dropping the index. */
	rel = try_relation_open(oid, AccessShareLock);
	if (rel == NULL)
		return;
	recordDependencyOn(&index, &handler, DEPENDENCY_NORMAL);
	/* The relation cache has the old body inlined, and appliers and branches never reconnect. */
	CacheInvalidateRelcacheAll();
	relation_close(rel, NoLock);
}

/* ---- the indexes that use a function ---- */

/*
 * PostgreSQL records no dependencies for a body that is a string, so this looks for the name in the
 * bodies.
 */
static List *find_callers(Oid function)
{
	const char *name = get_func_name(function);
	List *callers = find_dependents(ProcedureRelationId, function, ProcedureRelationId);
	SysScanDesc scan =
		catalog_scan_user_oids(ProcedureRelationId, ProcedureOidIndexId, Anum_pg_proc_oid);
	HeapTuple tuple;

	while (name != NULL && HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		bool is_null;
		char *body = TextDatumGetCString(
			heap_getattr(tuple, Anum_pg_proc_prosrc, RelationGetDescr(scan->heap_rel), &is_null));
		const char *match = strcasestr(body, name);

		while (match != NULL &&
			   match[strlen(name) + strspn(match + strlen(name), "\" \t\r\n")] != '(')
			match = strcasestr(match + 1, name);
		if (match != NULL)
			callers = lappend_oid(callers, ((Form_pg_proc) GETSTRUCT(tuple))->oid);
		pfree(body);
	}
	catalog_scan_end(scan);
	return callers;
}

/* The indexes whose operator families have the function or the operator as a member. */
static List *find_family_users(Oid class_id, Oid object)
{
	bool is_function = class_id == ProcedureRelationId;
	Oid catalog_id = is_function ? AccessMethodProcedureRelationId : AccessMethodOperatorRelationId;
	Relation catalog = table_open(catalog_id, AccessShareLock);
	List *indexes = NIL;
	ListCell *member;
	ListCell *class;

	foreach (member, find_dependents(class_id, object, catalog_id))
	{
		HeapTuple tuple = get_catalog_object_by_oid(
			catalog, is_function ? Anum_pg_amproc_oid : Anum_pg_amop_oid, lfirst_oid(member));
		Oid family;

		if (tuple == NULL)
			continue;
		family = is_function ? ((Form_pg_amproc) GETSTRUCT(tuple))->amprocfamily
							 : ((Form_pg_amop) GETSTRUCT(tuple))->amopfamily;
		foreach (class, find_dependents(OperatorFamilyRelationId, family, OperatorClassRelationId))
			indexes = list_concat(indexes, find_dependents(OperatorClassRelationId,
														   lfirst_oid(class), RelationRelationId));
	}
	table_close(catalog, AccessShareLock);
	return indexes;
}

static List *add_users(List *relations, Oid class_id, Oid object)
{
	return list_concat_unique_oid(relations,
								  list_concat(find_dependents(class_id, object, RelationRelationId),
											  find_family_users(class_id, object)));
}

static void mark_indexes_of(Oid changed)
{
	List *functions = list_make1_oid(changed);
	List *relations = NIL;
	ListCell *cell;

	for (int i = 0; i < list_length(functions); i++)
	{
		Oid function = list_nth_oid(functions, i);

		relations = add_users(relations, ProcedureRelationId, function);
		foreach (cell, find_dependents(ProcedureRelationId, function, OperatorRelationId))
			relations = add_users(relations, OperatorRelationId, lfirst_oid(cell));
		functions = list_concat_unique_oid(functions, find_callers(function));
	}
	foreach (cell, relations)
		mark_index(lfirst_oid(cell));
}

/* ---- the indexes that use text search ---- */

static bool names_text_search_object(Node *node, void *context)
{
	if (node == NULL)
		return false;
	if ((IsA(node, Const) || IsA(node, Var) || IsA(node, FuncExpr) || IsA(node, RelabelType)) &&
		(exprType(node) == REGCONFIGOID || exprType(node) == REGDICTIONARYOID))
		return true;
	return expression_tree_walker(node, names_text_search_object, context);
}

static bool may_use_text_search(HeapTuple index, TupleDesc columns, AttrNumber number)
{
	bool is_null;
	Datum stored = heap_getattr(index, number, columns, &is_null);
	Node *tree = is_null ? NULL : stringToNode(TextDatumGetCString(stored));

	return names_text_search_object(tree, NULL) || index_values_find_user_code(tree, NULL);
}

/* A column or a function's body can name any configuration, so dependencies would not be enough. */
static void mark_text_search_indexes(void)
{
	SysScanDesc scan = catalog_scan_all(IndexRelationId);
	List *indexes = NIL;
	HeapTuple tuple;
	ListCell *cell;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
		if (may_use_text_search(tuple, RelationGetDescr(scan->heap_rel), Anum_pg_index_indexprs) ||
			may_use_text_search(tuple, RelationGetDescr(scan->heap_rel), Anum_pg_index_indpred))
			indexes = lappend_oid(indexes, ((Form_pg_index) GETSTRUCT(tuple))->indexrelid);
	catalog_scan_end(scan);
	foreach (cell, indexes)
		mark_index(lfirst_oid(cell));
}

/* ---- changes of functions ---- */

static bool column_differs(HeapTuple before, HeapTuple after, TupleDesc columns, AttrNumber number)
{
	Form_pg_attribute column = TupleDescAttr(columns, number - 1);
	bool was_null;
	bool is_null;
	Datum old_value = heap_getattr(before, number, columns, &was_null);
	Datum new_value = heap_getattr(after, number, columns, &is_null);

	if (was_null || is_null)
		return was_null != is_null;
	/* A stored tree has positions in the text of the command, which equal() ignores. */
	if (column->atttypid == PG_NODE_TREEOID)
		return !equal(stringToNode(TextDatumGetCString(old_value)),
					  stringToNode(TextDatumGetCString(new_value)));
	return !datum_image_eq(old_value, new_value, column->attbyval, column->attlen);
}

/* The command has written the function's new row, which the caches do not show yet. */
static bool has_changed(Oid function)
{
	static const AttrNumber meaning[] = {Anum_pg_proc_prosrc,	  Anum_pg_proc_probin,
										 Anum_pg_proc_prosqlbody, Anum_pg_proc_proargdefaults,
										 Anum_pg_proc_proconfig,  Anum_pg_proc_proisstrict};
	HeapTuple before = SearchSysCacheCopy1(PROCOID, ObjectIdGetDatum(function));
	bool differs = false;
	SysScanDesc scan;
	HeapTuple after;

	if (before == NULL)
		return false;
	scan =
		catalog_scan_latest(ProcedureRelationId, ProcedureOidIndexId, Anum_pg_proc_oid, function);
	after = systable_getnext(scan);
	for (int i = 0; after != NULL && i < lengthof(meaning); i++)
		differs |= column_differs(before, after, RelationGetDescr(scan->heap_rel), meaning[i]);
	catalog_scan_end(scan);
	return differs;
}

/* PostgreSQL reports CREATE OR REPLACE FUNCTION as a creation. */
void index_outdated_object_access(ObjectAccessType access, Oid class_id, Oid object, int sub_id,
								  void *arg)
{
	if (class_id == ProcedureRelationId &&
		(access == OAT_POST_CREATE || access == OAT_POST_ALTER) &&
		(apply_active || nodedb_replicate_ddl) && has_changed(object) &&
		OidIsValid(nodedb_am_oid()))
		mark_indexes_of(object);
	if ((class_id == TSDictionaryRelationId || class_id == TSConfigRelationId) &&
		access == OAT_POST_ALTER && (apply_active || nodedb_replicate_ddl) &&
		OidIsValid(nodedb_am_oid()))
		mark_text_search_indexes();
}
