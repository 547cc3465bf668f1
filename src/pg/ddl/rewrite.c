/*
 * rewrite.c: ALTER TABLE that gives rows values which differ from node to node: the origin evaluates, and the rows travel.
 *
 * A replica evaluates only replayable expressions (replayable.h). If PostgreSQL evaluates any other default just once, its value is a result of the command
 * (results.h). Otherwise the command travels between two things, in one transaction, under the reservation of all these tables:
 *   1. a record that empties the tables on a replica: new files, no trigger, no look at foreign keys
 *   2. the command, with NULL in place of those expressions: it evaluates nothing and checks nothing, so all that is left of it is the schema
 *   3. every row of these tables as the command left it at the origin, as ordinary insertions
 * It costs the log what a COPY of the tables would, whatever part of a row is new.
 *
 * Invariants:
 * 1. All rows of a table that 1 empties travel, whether the command wrote them anew or not: a child may have had the column before, and a default
 *    that is only stable PostgreSQL keeps in the catalog.
 * 2. Nobody else changes rows of these tables between 1 and 3: no other session, by the reservation and ACCESS EXCLUSIVE; no function or event trigger of the
 *    command itself: refused, for its rows would be there twice.
 * 3. What the origin checked holds everywhere, for the rows are the same; unique indexes see to it by themselves. A replica does not check foreign keys
 *    of other tables against its empty table (trust_keys.c). A member that runs 0.6 would, so such a command is refused while there is one.
 * 4. Values of a sequence are the cluster's: those of a sequence that is there already are drawn from its leases; one that the command itself makes is
 *    PostgreSQL's own until it ends, and its row for the cluster travels with the command.
 * 5. Rows take no keys: the tables' own, ACCESS EXCLUSIVE, stand for them.
 */
#include "ddl.h"
#include "ddl_internal.h"
#include "event_triggers.h"
#include "folding.h"
#include "gather.h"
#include "shard_lock.h"
#include "locked_rows.h"
#include "replayable.h"
#include "preexisting.h"
#include "results.h"
#include "validate.h"

#include "state/member/cluster_version.h"
#include "state/replica/replicas.h"
#include "util/rights.h"
#include "sequence/sequence.h"
#include "capture/writeset_internal.h"

#include "access/genam.h"
#include "access/htup_details.h"
#include "access/relation.h"
#include "access/table.h"
#include "access/tableam.h"
#include "catalog/catalog.h"
#include "catalog/heap.h"
#include "catalog/index.h"
#include "catalog/namespace.h"
#include "catalog/pg_authid.h"
#include "catalog/pg_class.h"
#include "catalog/pg_collation.h"
#include "catalog/pg_constraint.h"
#include "catalog/pg_inherits.h"
#include "catalog/pg_namespace.h"
#include "catalog/pg_operator.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_ts_config.h"
#include "catalog/pg_type.h"
#include "commands/tablecmds.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "parser/parse_coerce.h"
#include "parser/parse_expr.h"
#include "parser/parse_type.h"
#include "pgstat.h"
#include "storage/lmgr.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/datum.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"
#include "utils/typcache.h"

List	   *ddl_rewriting = NIL;

/* ---- for members that run 0.6, which evaluate more than they should ---- */

/* A stable function may read a table that some nodes lack. */
static bool
may_read_remote_rows(Node *expr)
{
	return expr != NULL && replicas_are_partial() && contain_mutable_functions(expr) && validate_runs_user_code(expr);
}

/* A check of these tables that stands on a column whose type changes: PostgreSQL looks again. */
static bool
checks_differ(List *relids, const char *column)
{
	ListCell   *lc;

	foreach(lc, relids)
	{
		Relation	rel = table_open(lfirst_oid(lc), NoLock);
		TupleConstr *constr = RelationGetDescr(rel)->constr;
		int			attribute = get_attnum(lfirst_oid(lc), column) - FirstLowInvalidHeapAttributeNumber;
		bool		found = false;

		for (int i = 0; constr != NULL && i < constr->num_check && !found; i++)
		{
			Node	   *check = stringToNode(constr->check[i].ccbin);
			Bitmapset  *columns = NULL;

			pull_varattnos(check, 1, &columns);
			found = constr->check[i].ccvalid && contain_mutable_functions(check) &&
				(bms_is_member(attribute, columns) || bms_is_member(-FirstLowInvalidHeapAttributeNumber, columns));
		}
		table_close(rel, NoLock);
		if (found)
			return true;
	}
	return false;
}

/* ---- does it need an object of this node? ---- */

/* With `refuse`, raise an error instead of returning true. */
static bool
is_local(Oid classid, Oid objid, bool refuse)
{
	ObjectAddress object;

	ObjectAddressSet(object, classid, objid);
	if (refuse)
		preexisting_check_use(&object);
	if (!OidIsValid(objid) || IsPinnedObject(classid, objid) || ddl_object_scope(&object) != DDL_NODE)
		return false;
	if (refuse)
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("a replicated command cannot use a node-local object"),
				 errdetail("An expression uses %s.", getObjectDescription(&object, false)),
				 errhint("Create the object on every node with nodedb.replicate_ddl = on, or change the values with UPDATE.")));
	return true;
}

static bool
is_local_function(Oid function, void *refuse)
{
	return is_local(ProcedureRelationId, function, *(bool *) refuse);
}

/* The catalog of the object that a value of this type names, or InvalidOid. */
static Oid
catalog_of_alias(Oid type)
{
	switch (getBaseType(type))
	{
		case REGCLASSOID:
			return RelationRelationId;
		case REGPROCOID:
		case REGPROCEDUREOID:
			return ProcedureRelationId;
		case REGTYPEOID:
			return TypeRelationId;
		case REGCONFIGOID:
			return TSConfigRelationId;
		case REGNAMESPACEOID:
			return NamespaceRelationId;
		case REGROLEOID:
			return AuthIdRelationId;
		default:
			return InvalidOid;
	}
}

/* A default's dependencies are looked at when it is there (touched.c); those of a conversion or a bound are written down nowhere. */
static bool
local_walker(Node *node, void *context)
{
	bool		refuse = *(bool *) context;
	Const	   *value = (Const *) node;

	if (node == NULL)
		return false;
	if (IsA(node, List))
		return expression_tree_walker(node, local_walker, context);
	if ((IsA(node, OpExpr) || IsA(node, DistinctExpr) || IsA(node, NullIfExpr)) && is_local(OperatorRelationId, ((OpExpr *) node)->opno, refuse))
		return true;
	if (IsA(node, ScalarArrayOpExpr) && is_local(OperatorRelationId, ((ScalarArrayOpExpr *) node)->opno, refuse))
		return true;
	if (IsA(node, Const) && !value->constisnull && OidIsValid(catalog_of_alias(value->consttype)) &&
		is_local(catalog_of_alias(value->consttype), DatumGetObjectId(value->constvalue), refuse))
		return true;
	return check_functions_in_node(node, is_local_function, context) || is_local(TypeRelationId, exprType(node), refuse) ||
		is_local(CollationRelationId, exprCollation(node), refuse) || expression_tree_walker(node, local_walker, context);
}

static bool
uses_local_objects(Node *expression)
{
	return local_walker(expression, &(bool) {false});
}

void
ddl_refuse_local_objects(Node *expression)
{
	(void) local_walker(expression, &(bool) {true});
}

/* ---- what a subcommand evaluates ---- */

static bool
is_serial(ColumnDef *column)
{
	static const char *const serials[] = {"serial", "serial2", "serial4", "serial8", "smallserial", "bigserial"};
	ListCell   *lc;

	if (column->typeName != NULL && list_length(column->typeName->names) == 1)
		for (int i = 0; i < lengthof(serials); i++)
			if (strcmp(strVal(linitial(column->typeName->names)), serials[i]) == 0)
				return true;
	foreach(lc, column->constraints)
		if (lfirst_node(Constraint, lc)->contype == CONSTR_IDENTITY)
			return true;
	return column->identity != '\0';
}

/* The constraint that holds the column's own default; NULL: none. */
static Constraint *
default_of(ColumnDef *column)
{
	ListCell   *lc;

	foreach(lc, column->constraints)
		if (lfirst_node(Constraint, lc)->contype == CONSTR_DEFAULT && lfirst_node(Constraint, lc)->raw_expr != NULL)
			return lfirst_node(Constraint, lc);
	return NULL;
}

static bool
is_generated(ColumnDef *column)
{
	ListCell   *lc;

	foreach(lc, column->constraints)
		if (lfirst_node(Constraint, lc)->contype == CONSTR_GENERATED)
			return true;		/* PostgreSQL insists that it is immutable */
	return false;
}

static Node *
new_column_value(Relation rel, ColumnDef *column, const char *source)
{
	Constraint *own = default_of(column);
	Oid			type;
	int32		typmod;

	if (is_serial(column) || is_generated(column))
		return NULL;
	typenameTypeIdAndMod(NULL, column->typeName, &type, &typmod);
	if (own == NULL)
		return get_typdefault(type);
	return cookDefault(results_begin_analysis(rel, source), copyObject(own->raw_expr), type, typmod, column->colname, '\0');
}

static Node *
converted_value(Relation rel, const char *name, ColumnDef *column, const char *source)
{
	ParseState *pstate = results_begin_analysis(rel, source);
	AttrNumber	attnum = get_attnum(RelationGetRelid(rel), name);
	Oid			type;
	int32		typmod;
	Node	   *value;

	if (attnum <= 0)
		return NULL;			/* PostgreSQL says it */
	if (column->raw_default != NULL)
		value = transformExpr(pstate, copyObject(column->raw_default), EXPR_KIND_ALTER_COL_TRANSFORM);
	else
	{
		Form_pg_attribute att = TupleDescAttr(RelationGetDescr(rel), attnum - 1);

		value = (Node *) makeVar(1, attnum, att->atttypid, att->atttypmod, att->attcollation, 0);
	}
	typenameTypeIdAndMod(pstate, column->typeName, &type, &typmod);
	return coerce_to_target_type(pstate, value, exprType(value), type, typmod, COERCION_ASSIGNMENT, COERCE_IMPLICIT_CAST, -1);
}

/* Is it one that may give the rows a new value? */
static bool
gives_values(AlterTableCmd *cmd)
{
	return cmd->def != NULL && (cmd->subtype == AT_AddColumn || cmd->subtype == AT_AlterColumnType);
}

/* Whether it adds a column that is there when it runs, so that it fails or does nothing. PostgreSQL drops columns first. */
static bool
does_nothing(AlterTableStmt *stmt, Relation rel, AlterTableCmd *cmd)
{
	const char *name = cmd->subtype == AT_AddColumn ? ((ColumnDef *) cmd->def)->colname : NULL;
	bool		exists = name != NULL && get_attnum(RelationGetRelid(rel), name) != InvalidAttrNumber;
	bool		added = false;
	bool		earlier = true;
	ListCell   *lc;

	if (name == NULL)
		return false;
	foreach(lc, stmt->cmds)
	{
		AlterTableCmd *other = lfirst_node(AlterTableCmd, lc);

		earlier &= other != cmd;
		if (other->subtype == AT_DropColumn && strcmp(other->name, name) == 0)
			exists = false;
		if (earlier && other->subtype == AT_AddColumn && strcmp(((ColumnDef *) other->def)->colname, name) == 0)
			added = true;
	}
	return exists || added;
}

/* ---- which tables' rows travel ---- */

static bool
has_rows(Oid relid)
{
	Relation	rel = table_open(relid, NoLock);
	Snapshot	snapshot = RegisterSnapshot(GetLatestSnapshot());
	TupleTableSlot *slot = table_slot_create(rel, NULL);
	TableScanDesc scan = table_beginscan(rel, snapshot, 0, NULL);
	bool		found = table_scan_getnextslot(scan, ForwardScanDirection, slot);

	table_endscan(scan);
	ExecDropSingleTupleTableSlot(slot);
	UnregisterSnapshot(snapshot);
	table_close(rel, NoLock);
	return found;
}

/* Tables of a type, which ALTER TYPE with CASCADE changes; classify.c has found them. */
static List *
tables_of_type(DdlCommand *c, Oid relid)
{
	Oid			type = get_rel_type_id(relid);
	List	   *tables = NIL;
	FormData_pg_class form;
	ListCell   *lc;

	foreach(lc, c->relations)
		if (nodedb_pg_class(lfirst_oid(lc), &form) && form.reloftype == type)
			tables = list_concat_unique_oid(tables, find_all_inheritors(lfirst_oid(lc), AccessExclusiveLock, NULL));
	return tables;
}

/* Those of them, if any of them holds a row or `any` is set. */
static List *
tables_with_rows(List *all, bool any)
{
	List	   *tables = NIL;
	ListCell   *lc;

	foreach(lc, all)
		if (nodedb_relid_is_distributed(lfirst_oid(lc)))
		{
			tables = lappend_oid(tables, lfirst_oid(lc));
			any = any || has_rows(lfirst_oid(lc));
		}
	return any ? tables : NIL;
}

/* A foreign key of another table on a column whose type changes would be checked again, against a table that is empty on replicas. */
static void
refuse_referenced(List *tables, const char *column)
{
	Relation	catalog = table_open(ConstraintRelationId, AccessShareLock);
	SysScanDesc scan = systable_beginscan(catalog, InvalidOid, false, NULL, 0, NULL);
	HeapTuple	tuple;

	while (HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_constraint form = (Form_pg_constraint) GETSTRUCT(tuple);
		AttrNumber	referenced[INDEX_MAX_KEYS];
		AttrNumber	referencing[INDEX_MAX_KEYS];
		Oid			operators[INDEX_MAX_KEYS];
		int			n;

		if (form->contype != CONSTRAINT_FOREIGN || !list_member_oid(tables, form->confrelid) || list_member_oid(tables, form->conrelid))
			continue;
		DeconstructFkConstraintRow(tuple, &n, referencing, referenced, operators, NULL, NULL, NULL, NULL);
		for (int i = 0; i < n; i++)
			if (strcmp(get_attname(form->confrelid, referenced[i], false), column) == 0)
				ereport(ERROR,
						(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						 errmsg("cannot change the type of a column referenced by a foreign key in a command whose values differ from node to node"),
						 errdetail("Column \"%s\" is referenced by foreign key \"%s\" of table \"%s\".", column, NameStr(form->conname), get_rel_name(form->conrelid)),
						 errhint("Change the type in a separate command with an expression that is not volatile, or drop the foreign key first and add it again afterward.")));
	}
	systable_endscan(scan);
	table_close(catalog, AccessShareLock);
}

/* All whose rows the command may give values. */
static List *
tables_of(DdlCommand *c, Oid relid)
{
	AlterTableStmt *stmt = castNode(AlterTableStmt, c->stmt);

	if (stmt->objtype == OBJECT_TYPE)
		return tables_of_type(c, relid);
	return stmt->relation->inh ? find_all_inheritors(relid, AccessExclusiveLock, NULL) : list_make1_oid(relid);
}

/* What the subcommands of one ALTER TABLE need. */
typedef struct Survey
{
	DdlCommand *command;
	Relation	rel;
	List	   *tables;			/* tables_of() */
	bool		has_results;	/* all members understand results */
	bool		ships_rows;
	bool		even_if_empty;	/* the origin may store a missing value that the replicas do not get */
} Survey;

/* Ship the rows, and keep the replicas from evaluating the column's expression. */
static void
ship_values(Survey *s, DdlResultKind kind, const char *column)
{
	s->ships_rows = true;
	if (s->has_results)
		results_add(s->command, kind, column, "NULL");
}

/* Whether only the origin's bytes are exact, even if every node could evaluate the expression. */
static bool
needs_origin_bytes(const Survey *s, Oid type)
{
	return s->has_results && value_may_hold_padding(type);
}

static bool
has_storage(const List *tables)
{
	const ListCell *lc;

	foreach(lc, tables)
		if (get_rel_relkind(lfirst_oid(lc)) == RELKIND_RELATION)
			return true;
	return false;
}

/* Evaluate a new column's default. Returns a literal for exactly that value, or NULL if there is none. */
static char *
evaluate_default(Survey *s, const char *column, Node *expression, Oid type, int32 typmod)
{
	Const	   *value;
	Const	   *again;
	char	   *literal;

	/* Reading such a literal would run a check, or look up names that may be node-local. */
	if (!replayable_checks(type) || (value_holds_oid_aliases(type) && !OidIsValid(catalog_of_alias(type))))
		return NULL;
	value = results_evaluate(expression);
	literal = uses_local_objects((Node *) value) ? NULL : replayable_literal(type, value->constvalue, value->constisnull);
	if (literal == NULL || value->constisnull)
		return literal;
	/* PostgreSQL accepts no constant of this type in a default. */
	if (getBaseType(type) == REGROLEOID)
		literal = psprintf("%s::pg_catalog.text::pg_catalog.regrole",
						   quote_literal_cstr(DatumGetCString(DirectFunctionCall1(regroleout, value->constvalue))));
	again = results_evaluate(cookDefault(results_begin_analysis(s->rel, NULL), results_parse(literal), type, typmod, column, '\0'));
	return !again->constisnull && datum_image_eq(value->constvalue, again->constvalue, value->constbyval, value->constlen) ? literal : NULL;
}

static bool
names_missing_column(Node *raw, void *rel)
{
	Node	   *field = raw != NULL && IsA(raw, ColumnRef) ? llast(((ColumnRef *) raw)->fields) : NULL;

	if (field != NULL)
		return !IsA(field, String) || get_attnum(RelationGetRelid((Relation) rel), strVal(field)) == InvalidAttrNumber;
	return raw_expression_tree_walker(raw, names_missing_column, rel);
}

/* The expression can be analyzed before the command only if the command leaves its columns as they are. */
static bool
is_replayable_generation(Survey *s, Node *raw, Oid type, int32 typmod)
{
	ListCell   *lc;

	foreach(lc, castNode(AlterTableStmt, s->command->stmt)->cmds)
		if (lfirst_node(AlterTableCmd, lc)->subtype == AT_AlterColumnType || lfirst_node(AlterTableCmd, lc)->subtype == AT_DropColumn)
			return false;
	return !needs_origin_bytes(s, type) && !names_missing_column(raw, s->rel) && replayable_expression(results_analyze_generation(s->rel, raw, type, typmod, s->command->source));
}

static void
survey_new_column(Survey *s, ColumnDef *column)
{
	Node	   *value = new_column_value(s->rel, column, s->command->source);
	char	   *literal = NULL;
	Oid			type;
	int32		typmod;

	if (is_serial(column))
	{
		s->ships_rows = true;
		return;
	}
	typenameTypeIdAndMod(NULL, column->typeName, &type, &typmod);
	if (is_generated(column))
	{
		if (!is_replayable_generation(s, results_value_clause(column)->raw_expr, type, typmod))
			ship_values(s, RESULT_NEW_COLUMN, column->colname);
		return;
	}
	ddl_refuse_local_objects(value);
	if (value != NULL && needs_origin_bytes(s, type))
	{
		ship_values(s, RESULT_NEW_COLUMN, column->colname);
		return;
	}
	if (replayable_expression(value) && replayable_checks(type))
		return;
	s->even_if_empty |= !s->has_results && may_read_remote_rows(value);
	/* This is when PostgreSQL evaluates the default once, and does not rewrite the table. */
	if (s->has_results && value != NULL && has_storage(s->tables) && !DomainHasConstraints(type) &&
		!contain_volatile_functions((Node *) expression_planner((Expr *) value)))
	{
		literal = evaluate_default(s, column->colname, value, type, typmod);
		s->even_if_empty |= literal == NULL;
	}
	if (literal != NULL)
		results_add_constant(s->command, RESULT_NEW_COLUMN, column->colname, literal);
	else if (value != NULL || DomainHasConstraints(type) || !s->has_results)
		ship_values(s, RESULT_NEW_COLUMN, column->colname);
}

static void
survey_conversion(Survey *s, const char *name, ColumnDef *column)
{
	Node	   *value = converted_value(s->rel, name, column, s->command->source);

	if (value != NULL && s->has_results && (!replayable_expression(value) || uses_local_objects(value) || needs_origin_bytes(s, exprType(value))))
	{
		/* Only a cast is evaluated without USING, and only for rows. A generated column cannot have that clause. */
		if (column->raw_default != NULL)
			ship_values(s, RESULT_CONVERSION, name);
		s->ships_rows = true;
		return;
	}
	ddl_refuse_local_objects(value);
	if (s->has_results)
		return;
	s->even_if_empty |= may_read_remote_rows(value);
	s->ships_rows |= !replayable_expression(value) || !replayable_checks(typenameTypeId(NULL, column->typeName)) || checks_differ(s->tables, name);
}

static void
survey_generation(Survey *s, AlterTableCmd *cmd)
{
	AttrNumber	attnum = get_attnum(RelationGetRelid(s->rel), cmd->name);
	Form_pg_attribute column = attnum > 0 ? TupleDescAttr(RelationGetDescr(s->rel), attnum - 1) : NULL;

	if (column == NULL || !is_replayable_generation(s, cmd->def, column->atttypid, column->atttypmod))
		ship_values(s, RESULT_GENERATION, cmd->name);
}

void
ddl_rewrite_look(DdlCommand *c)
{
	AlterTableStmt *stmt = (AlterTableStmt *) c->stmt;
	Survey		s = {.command = c, .has_results = cluster_runs_0_7()};
	bool		converts = false;
	ListCell   *lc;

	if (!IsA(c->stmt, AlterTableStmt) || (stmt->objtype != OBJECT_TABLE && stmt->objtype != OBJECT_FOREIGN_TABLE && stmt->objtype != OBJECT_TYPE))
		return;
	foreach(lc, stmt->cmds)
	{
		AlterTableCmd *cmd = lfirst_node(AlterTableCmd, lc);

		if (!gives_values(cmd) && !pg_sets_expression(cmd))
			continue;
		if (s.rel == NULL)
		{
			Oid			relid = RangeVarGetRelid(stmt->relation, NoLock, true);

			/* others' commands fail by themselves, without a lock */
			if (!OidIsValid(relid) || !object_ownercheck(RelationRelationId, relid, GetUserId()))
				return;
			s.rel = relation_open(relid, AccessExclusiveLock);
			c->changed_tables = s.tables = tables_of(c, relid);
		}
		if (cmd->subtype != AT_AddColumn)
			c->changed_columns = lappend(c->changed_columns, cmd->name);
		converts |= cmd->subtype == AT_AlterColumnType;
		if (cmd->subtype == AT_AlterColumnType)
			survey_conversion(&s, cmd->name, (ColumnDef *) cmd->def);
		else if (cmd->subtype != AT_AddColumn)
			survey_generation(&s, cmd);
		else if (!does_nothing(stmt, s.rel, cmd))
		{
			c->added_columns = lappend(c->added_columns, ((ColumnDef *) cmd->def)->colname);
			survey_new_column(&s, (ColumnDef *) cmd->def);
		}
	}
	if (s.ships_rows)
		c->rewritten = tables_with_rows(s.tables, s.even_if_empty);
	foreach(lc, c->rewritten)
		ddl_rewrite_check(lfirst_oid(lc));
	/* Nothing is shipped for empty tables, so an event trigger must not give them rows either. */
	if (s.ships_rows && c->rewritten == NIL)
		ddl_rewriting = list_concat_copy(ddl_rewriting, s.tables);
	if (!s.ships_rows)
		event_triggers_protect_until_end(s.tables, converts);
	if (c->rewritten != NIL && !s.has_results)
		foreach(lc, stmt->cmds)
			if (lfirst_node(AlterTableCmd, lc)->subtype == AT_AlterColumnType)
				refuse_referenced(c->rewritten, lfirst_node(AlterTableCmd, lc)->name);
	if (s.rel != NULL)
		relation_close(s.rel, NoLock);
}

/* ---- before it runs ---- */

static void
add_name(Oid relid, List **schemas, List **names)
{
	*schemas = lappend(*schemas, get_namespace_name(get_rel_namespace(relid)));
	*names = lappend(*names, get_rel_name(relid));
}

void
ddl_rewrite_announce(List *relids)
{
	List	   *schemas = NIL;
	List	   *names = NIL;
	ListCell   *lc;

	gather_rows(relids);
	foreach(lc, relids)
	{
		Relation	rel = table_open(lfirst_oid(lc), NoLock);

		writeset_emptied(rel);
		add_name(lfirst_oid(lc), &schemas, &names);
		table_close(rel, NoLock);
	}
	ddl_record_names(DDL_RECORD_EMPTIED, schemas, names);
	ddl_rewriting = list_concat_copy(ddl_rewriting, relids);
}

void
ddl_rewrite_check(Oid relid)
{
	if (list_member_oid(ddl_rewriting, relid))
		ereport(ERROR,
				(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
				 errmsg("cannot change table \"%s\" from within the command that rewrites it", get_rel_name(relid)),
				 errdetail("The other nodes could not apply the change at the same point of the rewrite."),
				 errhint("Change the rows after the command.")));
}

/* ---- behind it ---- */

void
ddl_adopt_new_sequences(DdlCommand *c)
{
	ListCell   *lc;

	foreach(lc, c->created)
	{
		ObjectAddress *object = lfirst(lc);

		if (object->classId == RelationRelationId && object->objectSubId == 0 && get_rel_relkind(object->objectId) == RELKIND_SEQUENCE)
			sequence_was_used_alone(object->objectId);
	}
}

static void
ship_row(TupleTableSlot *row, void *rel)
{
	writeset_rewritten(rel, row);
}

void
ddl_ship_rows(Oid relid)
{
	Relation	rel = try_table_open(relid, NoLock);	/* an event trigger may have dropped it */
	Rights		caller;

	if (rel == NULL)
		return;
	/* Whoever runs the command may have more rights than the owner, whose functions in indexes are looked into, and evaluated where their arguments are constants. */
	caller = rights_of_role(rel->rd_rel->relowner, NULL);
	locked_rows_read(rel, ship_row, rel);
	table_close(rel, NoLock);
	rights_back(&caller);
}

void
ddl_rewrite_ship(List *relids)
{
	ListCell   *lc;

	CommandCounterIncrement();
	/* Two of these enclose the rows (ddl_refills). To nodes of earlier versions they say nothing. */
	ddl_record_names(DDL_RECORD_NAMES, NIL, NIL);
	foreach(lc, relids)
		ddl_ship_rows(lfirst_oid(lc));
	ddl_record_names(DDL_RECORD_NAMES, NIL, NIL);
}

void
ddl_rewrite_finish(DdlCommand *c)
{
	ddl_adopt_new_sequences(c);
	ddl_rewrite_ship(c->rewritten);
}

/* ---- on a replica ---- */

static void
empty_indexes(void *relid)
{
	ReindexParams params = {0};

	(void) pg_reindex_relation(*(Oid *) relid, REINDEX_REL_PROCESS_TOAST, &params);
	CommandCounterIncrement();
}

void
ddl_empty_table(Oid relid)
{
	Relation	rel = table_open(relid, AccessExclusiveLock);

	RelationSetNewRelfilenumber(rel, rel->rd_rel->relpersistence);
	if (OidIsValid(rel->rd_rel->reltoastrelid))
	{
		Relation	toast = table_open(rel->rd_rel->reltoastrelid, AccessExclusiveLock);

		RelationSetNewRelfilenumber(toast, toast->rd_rel->relpersistence);
		table_close(toast, NoLock);
	}
	pgstat_count_truncate(rel);
	table_close(rel, NoLock);
	CommandCounterIncrement();
	folding_run(empty_indexes, &relid);
}

void
ddl_rewrite_empty(const DdlRecord *r)
{
	PushActiveSnapshot(GetTransactionSnapshot());
	for (int i = 0; i < r->n_pairs; i++)
	{
		Oid			relid = get_relname_relid(r->values[i], get_namespace_oid(r->keys[i], false));

		if (!nodedb_relid_is_distributed(relid))
			ereport(ERROR,
					(errcode(ERRCODE_UNDEFINED_TABLE),
					 errmsg("replicated table \"%s.%s\" does not exist", r->keys[i], r->values[i])));
		if (i == 0)
			ddl_shards_lock_before_emptying(relid);
		ddl_empty_table(relid);
	}
	if (replicas_are_partial())
		ddl_trust_rows_are_shipped();
	PopActiveSnapshot();
}
