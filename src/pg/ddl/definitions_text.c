/*
 * definitions_text.c: prints what a node has made of a command's names and expressions
 * (definitions.h).
 *
 * All nodes run the same text, so options that it spells out cannot differ and are not printed. What
 * can differ is the object that a name or a choice leads to. pg_depend records that for every catalog,
 * so each text ends with the object's dependencies. Objects that contain expressions are printed too.
 *
 * Invariants:
 * 1. A text contains no OID, column number or tablespace, and nothing that VACUUM, REINDEX or a
 *    failed index build changes.
 * 2. No query is executed, because the origin calls this while it commits.
 */
#include "definitions.h"

#include "ddl_internal.h"
#include "index_order.h"

#include "capture/index_values.h"
#include "capture/value_objects.h"
#include "capture/writeset_internal.h"
#include "capture/lost_index.h"
#include "util/catalog_scan.h"

#include "access/relation.h"
#include "access/table.h"
#include "catalog/catalog.h"
#include "catalog/dependency.h"
#include "catalog/partition.h"
#include "catalog/pg_attrdef.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_extension.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_largeobject.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_policy.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_rewrite.h"
#include "catalog/pg_statistic_ext.h"
#include "catalog/pg_trigger.h"
#include "catalog/pg_type.h"
#include "commands/defrem.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/ruleutils.h"
#include "utils/syscache.h"

static char *print_with(PGFunction print, Oid object)
{
	return TextDatumGetCString(DirectFunctionCall1(print, ObjectIdGetDatum(object)));
}

/* Returns a copy of a variable-length column of the object's catalog row, or 0 if it is null. */
static Datum read_field(Oid classid, Oid object, AttrNumber column)
{
	Relation catalog = table_open(classid, AccessShareLock);
	HeapTuple row = get_catalog_object_by_oid(catalog, get_object_attnum_oid(classid), object);
	bool isnull = true;
	Datum value = row != NULL ? heap_getattr(row, column, RelationGetDescr(catalog), &isnull) : 0;

	value = isnull ? (Datum) 0 : PointerGetDatum(PG_DETOAST_DATUM_COPY(value));
	table_close(catalog, AccessShareLock);
	return value;
}

static char *print_expression(Datum tree, Oid relid)
{
	if (tree == (Datum) 0)
		return "";
	return TextDatumGetCString(DirectFunctionCall2(pg_get_expr, tree, ObjectIdGetDatum(relid)));
}

static int compare_strings(const ListCell *a, const ListCell *b)
{
	return strcmp(lfirst(a), lfirst(b));
}

static char *print_sorted(const char *heading, List *names)
{
	StringInfoData text;
	ListCell *cell;

	list_sort(names, compare_strings);
	initStringInfo(&text);
	foreach (cell, names)
		if (cell == list_head(names) || compare_strings(cell - 1, cell) != 0)
			appendStringInfo(&text, "%s %s", text.len == 0 ? heading : ",", (char *) lfirst(cell));
	return text.data;
}

/* ---- relations ---- */

static char *print_column_type(Form_pg_attribute column)
{
	char *type = format_type_with_typemod(column->atttypid, column->atttypmod);

	if (column->attcollation == get_typcollation(column->atttypid))
		return type;
	return psprintf("%s COLLATE %s", type, generate_collation_name(column->attcollation));
}

static char *print_column(Form_pg_attribute column)
{
	return psprintf("%s %s%s%s%s", quote_identifier(NameStr(column->attname)),
					print_column_type(column), column->attnotnull ? " NOT NULL" : "",
					column->attidentity != '\0' ? " IDENTITY" : "",
					column->attgenerated != '\0' ? " GENERATED" : "");
}

static char *print_default(Relation rel, AttrNumber column)
{
	const TupleConstr *constraints = RelationGetDescr(rel)->constr;
	/* Only a generated column can name others. Preparing their names takes quadratic time. */
	bool names_columns = TupleDescAttr(RelationGetDescr(rel), column - 1)->attgenerated != '\0';

	for (int i = 0; constraints != NULL && i < constraints->num_defval; i++)
		if (constraints->defval[i].adnum == column)
			return print_expression(CStringGetTextDatum(constraints->defval[i].adbin),
									names_columns ? RelationGetRelid(rel) : InvalidOid);
	return "no default";
}

/* After a rewrite, or if the origin has sent the rows, no row depends on the value. */
static char *print_missing_value(Relation rel, AttrNumber column)
{
	Oid type = TupleDescAttr(RelationGetDescr(rel), column - 1)->atttypid;
	const ListCell *index;
	bool isnull;
	Datum value;
	Oid output;
	bool is_varlena;

	if (rel->rd_createSubid != InvalidSubTransactionId ||
		rel->rd_firstRelfilelocatorSubid != InvalidSubTransactionId)
		return NULL;
	value = getmissingattr(RelationGetDescr(rel), column, &isnull);
	if (isnull)
		return "NULL";
	/* The existing rows get this value without passing through the log (index_references.h). */
	if (value_holds_oid_aliases(type))
		foreach (index, value_codec_encode(type, value, VALUE_FOR_PEER).index_oids)
			value_objects_exclude_reindex(lfirst_oid(index), false);
	getTypeOutputInfo(type, &output, &is_varlena);
	return quote_literal_cstr(OidOutputFunctionCall(output, value));
}

static char *print_bound(Relation rel)
{
	Oid relid = RelationGetRelid(rel);

	return print_expression(read_field(RelationRelationId, relid, Anum_pg_class_relpartbound),
							relid);
}

/* If a partition has several matching indexes, PostgreSQL attaches the one with the lowest OID. */
static char *print_index(Oid index)
{
	List *attached = find_inheritance_children(index, NoLock);
	List *names = NIL;
	ListCell *cell;

	foreach (cell, attached)
		names = lappend(names, get_rel_name(lfirst_oid(cell)));
	return psprintf("%s%s", print_with(pg_get_indexdef, index), print_sorted(", attaching", names));
}

/* Replicas match these without running user code (index_match.c), so they may choose others. */
static char *print_attached_expression_indexes(Relation partition)
{
	List *tables = find_all_inheritors(RelationGetRelid(partition), NoLock, NULL);
	List *pairs = NIL;
	ListCell *table;
	ListCell *cell;

	foreach (table, tables)
		foreach (cell, index_order_list(lfirst_oid(table)))
		{
			Oid index = lfirst_oid(cell);
			HeapTuple row = SearchSysCacheCopy1(INDEXRELID, ObjectIdGetDatum(index));
			Oid parent;

			if (!get_rel_relispartition(index) || !index_values_row_has_expressions(row))
				continue;
			parent = get_partition_parent(index, true);
			if (ddl_relation_scope(parent) == DDL_CLUSTER)
				pairs =
					lappend(pairs, psprintf("%s to %s", get_rel_name(index), get_rel_name(parent)));
		}
	return print_sorted(", attaching", pairs);
}

static char *print_relation(Relation rel)
{
	char kind = rel->rd_rel->relkind;
	const char *separator = "";
	StringInfoData text;

	if (kind == RELKIND_INDEX || kind == RELKIND_PARTITIONED_INDEX)
		return print_index(RelationGetRelid(rel));
	initStringInfo(&text);
	appendStringInfoChar(&text, '(');
	for (int i = 0; i < RelationGetNumberOfAttributes(rel); i++)
	{
		Form_pg_attribute column = TupleDescAttr(RelationGetDescr(rel), i);

		if (column->attisdropped)
			continue;
		appendStringInfo(&text, "%s%s", separator, print_column(column));
		separator = ", ";
	}
	appendStringInfoChar(&text, ')');
	if (rel->rd_rel->relispartition)
		appendStringInfo(&text, " %s", print_bound(rel));
	if (kind == RELKIND_PARTITIONED_TABLE)
		appendStringInfo(&text, " PARTITION BY %s",
						 print_with(pg_get_partkeydef, RelationGetRelid(rel)));
	if (kind == RELKIND_RELATION)
		appendStringInfo(&text, " USING %s", get_am_name(rel->rd_rel->relam));
	return text.data;
}

static char *print_part_of_relation(DefinitionKind kind, Relation rel, AttrNumber column)
{
	switch (kind)
	{
		case DEFINITION_COLUMN:
			return print_column(TupleDescAttr(RelationGetDescr(rel), column - 1));
		case DEFINITION_COLUMN_TYPE:
			return print_column_type(TupleDescAttr(RelationGetDescr(rel), column - 1));
		case DEFINITION_DEFAULT:
			return print_default(rel, column);
		case DEFINITION_MISSING_VALUE:
			return print_missing_value(rel, column);
		case DEFINITION_BOUND:
			return psprintf("%s%s", print_bound(rel), print_attached_expression_indexes(rel));
		default:
			return print_relation(rel);
	}
}

/* ---- other objects ---- */

/* The rows of pg_depend that lead from the object, or to it. */
static List *read_dependencies(const ObjectAddress *object, bool to_object)
{
	SysScanDesc scan = to_object ? catalog_scan_dependents(object->classId, object->objectId)
								 : catalog_scan_dependencies(object->classId, object->objectId);
	HeapTuple tuple;
	List *found = NIL;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
		if (!lost_index_is_mark((Form_pg_depend) GETSTRUCT(tuple)))
			found = lappend(found, GETSTRUCT(heap_copytuple(tuple)));
	catalog_scan_end(scan);
	return found;
}

List *definitions_dependencies(const ObjectAddress *object)
{
	return read_dependencies(object, false);
}

static char *print_dependencies(const ObjectAddress *object)
{
	List *dependencies = definitions_dependencies(object);
	List *names = NIL;
	ListCell *cell;

	foreach (cell, dependencies)
	{
		Form_pg_depend on = lfirst(cell);
		ObjectAddress used = {on->refclassid, on->refobjid, on->refobjsubid};

		if (on->deptype == DEPENDENCY_NORMAL || on->deptype == DEPENDENCY_AUTO)
			names = lappend(names, getObjectIdentity(&used, false));
	}
	return print_sorted(" -- uses", names);
}

static Oid find_owning_table(const ObjectAddress *object)
{
	List *dependencies = definitions_dependencies(object);
	ListCell *cell;

	foreach (cell, dependencies)
	{
		Form_pg_depend on = lfirst(cell);

		if (on->refclassid == RelationRelationId && on->deptype == DEPENDENCY_AUTO)
			return on->refobjid;
	}
	return InvalidOid;
}

static char *print_policy(const ObjectAddress *policy)
{
	Oid table = find_owning_table(policy);
	Datum condition = read_field(PolicyRelationId, policy->objectId, Anum_pg_policy_polqual);
	Datum check = read_field(PolicyRelationId, policy->objectId, Anum_pg_policy_polwithcheck);

	return psprintf("USING (%s) WITH CHECK (%s)", print_expression(condition, table),
					print_expression(check, table));
}

/* pg_get_ruledef() would execute a query. */
static char *print_rule(const ObjectAddress *rule)
{
	Datum tree = read_field(RewriteRelationId, rule->objectId, Anum_pg_rewrite_ev_action);
	List *actions = stringToNode(TextDatumGetCString(tree));
	StringInfoData text;
	ListCell *cell;

	initStringInfo(&text);
	foreach (cell, actions)
		appendStringInfo(&text, "%s; ", pg_get_querydef(lfirst_node(Query, cell), false));
	return text.data;
}

static char *print_type(const ObjectAddress *type)
{
	Datum tree = read_field(TypeRelationId, type->objectId, Anum_pg_type_typdefaultbin);

	return tree != (Datum) 0 ? psprintf("DEFAULT %s", print_expression(tree, InvalidOid)) : "";
}

static char *print_function(const ObjectAddress *function)
{
	if (get_func_prokind(function->objectId) == PROKIND_AGGREGATE)
		return "";
	return print_with(pg_get_functiondef, function->objectId);
}

static char *print_constraint(const ObjectAddress *constraint)
{
	return print_with(pg_get_constraintdef, constraint->objectId);
}

static char *print_trigger(const ObjectAddress *trigger)
{
	return print_with(pg_get_triggerdef, trigger->objectId);
}

static char *print_statistics(const ObjectAddress *statistics)
{
	return print_with(pg_get_statisticsobjdef, statistics->objectId);
}

/* The members' definitions may depend on the package, as the build date of PostGIS does. */
static char *print_extension(const ObjectAddress *extension)
{
	Datum version =
		read_field(ExtensionRelationId, extension->objectId, Anum_pg_extension_extversion);
	List *dependents = read_dependencies(extension, true);
	List *members = NIL;
	ListCell *cell;

	foreach (cell, dependents)
	{
		Form_pg_depend from = lfirst(cell);
		ObjectAddress member = {from->classid, from->objid, 0};
		char *name =
			from->deptype == DEPENDENCY_EXTENSION ? getObjectIdentity(&member, true) : NULL;

		/* A script's temporary objects last as long as its process. */
		if (name != NULL && strstr(name, "pg_temp") == NULL)
			members = lappend(members, name);
	}
	return psprintf("version %s with %d members%s", TextDatumGetCString(version),
					list_length(members), print_sorted(":", members));
}

typedef char *(*PrintObject)(const ObjectAddress *object);

static PrintObject find_printer(Oid classid)
{
	static const struct
	{
		Oid classid;
		PrintObject print;
	} printers[] = {
		{ConstraintRelationId, print_constraint}, {ExtensionRelationId, print_extension},
		{PolicyRelationId, print_policy},		  {ProcedureRelationId, print_function},
		{RewriteRelationId, print_rule},		  {StatisticExtRelationId, print_statistics},
		{TriggerRelationId, print_trigger},		  {TypeRelationId, print_type},
	};

	for (int i = 0; i < lengthof(printers); i++)
		if (printers[i].classid == classid)
			return printers[i].print;
	return NULL;
}

bool definitions_cover_class(Oid classid)
{
	/* Roles, schemas and large objects have no rows in pg_depend, and may be a node's own. */
	return classid != RelationRelationId && classid != NamespaceRelationId &&
		   classid != LargeObjectRelationId && !IsSharedRelation(classid);
}

char *definitions_text(DefinitionKind kind, const ObjectAddress *object)
{
	PrintObject print = find_printer(object->classId);
	Relation rel;
	char *text;

	if (kind == DEFINITION_OBJECT)
		return psprintf("%s%s", print != NULL ? print(object) : "", print_dependencies(object));
	rel = relation_open(object->objectId, AccessShareLock);
	text = print_part_of_relation(kind, rel, (AttrNumber) object->objectSubId);
	/* A bulk applier waits for each new lock on a table that the applier holds (apply/lending.c). */
	relation_close(rel, NoLock);
	return kind == DEFINITION_RELATION ? psprintf("%s%s", text, print_dependencies(object)) : text;
}
