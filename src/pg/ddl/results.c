/*
 * results.c: runs a command with the origin's results in place of its expressions (results.h).
 *
 * PostgreSQL has no hook where a command evaluates an expression, so the expression is taken out of
 * the statement. A constant takes its place: the origin's value, or NULL if the table is empty
 * because its rows are shipped. A default or a generation expression also belongs to the column's
 * definition. It is *deferred*, and stored after the command, which evaluates nothing.
 *
 * Invariants:
 * 1. After the command, the catalogs are those that the statement as written would have produced.
 * 2. No event trigger sees a column whose expression is deferred.
 * 3. The results are complete before the command runs, so its record can be sent at any time.
 */
#include "results.h"

#include "constraint_order.h"
#include "bounds.h"
#include "folding.h"

#include "hooks.h"
#include "util/function_calls.h"
#include "util/rights.h"
#include "util/setting_save.h"

#include "access/relation.h"
#include "access/xact.h"
#include "catalog/dependency.h"
#include "catalog/heap.h"
#include "catalog/pg_attrdef.h"
#include "catalog/pg_class.h"
#include "catalog/pg_type.h"
#include "commands/event_trigger.h"
#include "commands/tablecmds.h"
#include "miscadmin.h"
#include "nodes/makefuncs.h"
#include "nodes/nodeFuncs.h"
#include "optimizer/optimizer.h"
#include "parser/parse_coerce.h"
#include "parser/parse_collate.h"
#include "parser/parse_expr.h"
#include "parser/parse_relation.h"
#include "parser/parser.h"
#include "utils/lsyscache.h"
#include "utils/rel.h"

typedef struct Deferred
{
	const char *column;
	Node *raw; /* NULL if the column has no default of its own */
} Deferred;

typedef struct Substitution
{
	DdlCommand *command; /* its `created` lists the columns and defaults that it has made so far */
	List *deferred;		 /* Deferred *: those that have not been stored yet */
	Oid role;			 /* that runs the command */
	List *settings;		 /* of the command, from ddl_record_settings() */
} Substitution;

static Substitution *current;
static const DdlCommand *unreported; /* it adopts an index that event triggers have not seen */

void results_add(DdlCommand *c, DdlResultKind kind, const char *key, const char *value)
{
	DdlResult *result = palloc(sizeof(DdlResult));

	*result = (DdlResult){kind, key, value};
	c->results = lappend(c->results, result);
}

void results_add_constant(DdlCommand *c, DdlResultKind kind, const char *key, const char *literal)
{
	results_add(c, kind, key, literal);
	c->constants = lappend(c->constants, llast(c->results));
}

bool results_contain(const List *results, DdlResultKind kind)
{
	const ListCell *cell;

	foreach (cell, results)
		if (((const DdlResult *) lfirst(cell))->kind == kind)
			return true;
	return false;
}

/* ---- expressions ---- */

Constraint *results_value_clause(const ColumnDef *column)
{
	const ListCell *cell;

	foreach (cell, column->constraints)
	{
		Constraint *clause = lfirst_node(Constraint, cell);

		if ((clause->contype == CONSTR_DEFAULT || clause->contype == CONSTR_GENERATED) &&
			clause->raw_expr != NULL)
			return clause;
	}
	return NULL;
}

Node *results_parse(const char *expression)
{
	RawStmt *raw = linitial_node(RawStmt, raw_parser(expression, RAW_PARSE_PLPGSQL_EXPR));
	List *targets = castNode(SelectStmt, raw->stmt)->targetList;

	if (list_length(targets) != 1)
		ereport(ERROR,
				(errcode(ERRCODE_DATA_CORRUPTED), errmsg("replicated command is malformed")));
	return linitial_node(ResTarget, targets)->val;
}

Const *results_evaluate(Node *expression)
{
	return castNode(Const,
					evaluate_expr(expression_planner((Expr *) expression), exprType(expression),
								  exprTypmod(expression), exprCollation(expression)));
}

ParseState *results_begin_analysis(Relation rel, const char *source)
{
	ParseState *pstate = make_parsestate(NULL);

	pstate->p_sourcetext = source;
	addNSItemToQuery(pstate,
					 addRangeTableEntryForRelation(pstate, rel, AccessShareLock, NULL, false, true),
					 true, true, true);
	return pstate;
}

Node *results_analyze_generation(Relation rel, Node *raw, Oid type, int32 typmod,
								 const char *source)
{
	ParseState *pstate = results_begin_analysis(rel, source);
	Node *value = transformExpr(pstate, copyObject(raw), EXPR_KIND_GENERATED_COLUMN);

	value = coerce_to_target_type(pstate, value, exprType(value), type, typmod, COERCION_ASSIGNMENT,
								  COERCE_IMPLICIT_CAST, -1);
	assign_expr_collations(pstate, value);
	return value;
}

/* ---- before the command ---- */

static void defer(Substitution *s, const char *column, Node *raw)
{
	Deferred *deferred = palloc(sizeof(Deferred));

	*deferred = (Deferred){column, raw};
	s->deferred = lappend(s->deferred, deferred);
}

static void replace_value_clause(ColumnDef *column, const char *expression)
{
	Constraint *clause = results_value_clause(column);

	/* This overrides the default of a domain. */
	if (clause == NULL)
	{
		clause = makeNode(Constraint);
		clause->contype = CONSTR_DEFAULT;
		clause->location = -1;
		column->constraints = lcons(clause, column->constraints);
	}
	clause->raw_expr = results_parse(expression);
}

/* Whether SET DEFAULT replaces the default of a new column. It runs after ADD COLUMN. */
static bool default_is_replaced(const AlterTableStmt *stmt, const char *column)
{
	const ListCell *cell;

	foreach (cell, stmt->cmds)
	{
		const AlterTableCmd *cmd = lfirst_node(AlterTableCmd, cell);

		if (cmd->subtype == AT_ColumnDefault && cmd->def != NULL && strcmp(cmd->name, column) == 0)
			return true;
	}
	return false;
}

static void substitute_in_subcommands(Substitution *s, AlterTableStmt *stmt,
									  const DdlResult *result)
{
	ListCell *cell;

	foreach (cell, stmt->cmds)
	{
		AlterTableCmd *cmd = lfirst_node(AlterTableCmd, cell);
		ColumnDef *column = (ColumnDef *) cmd->def;

		if (result->kind == RESULT_NEW_COLUMN && cmd->subtype == AT_AddColumn &&
			strcmp(column->colname, result->key) == 0)
		{
			const Constraint *clause = results_value_clause(column);

			if (!default_is_replaced(stmt, result->key))
				defer(s, result->key, clause != NULL ? clause->raw_expr : NULL);
			replace_value_clause(column, result->value);
			return; /* a second ADD COLUMN IF NOT EXISTS does nothing */
		}
		if (result->kind == RESULT_CONVERSION && cmd->subtype == AT_AlterColumnType &&
			strcmp(cmd->name, result->key) == 0)
			column->raw_default = results_parse(result->value);
		if (result->kind == RESULT_GENERATION && pg_sets_expression(cmd) &&
			strcmp(cmd->name, result->key) == 0)
		{
			defer(s, result->key, cmd->def);
			cmd->def = results_parse(result->value);
		}
	}
}

static List *generated_columns(const Node *stmt)
{
	List *columns = NIL;
	const ListCell *cell;

	if (!IsA(stmt, CreateStmt) && !IsA(stmt, CreateForeignTableStmt))
		return NIL;
	foreach (cell, ((const CreateStmt *) stmt)->tableElts)
	{
		const Constraint *clause =
			IsA(lfirst(cell), ColumnDef) ? results_value_clause(lfirst(cell)) : NULL;

		if (clause != NULL && clause->contype == CONSTR_GENERATED)
			columns = lappend(columns, lfirst(cell));
	}
	return columns;
}

bool results_create_table_folds(const Node *stmt)
{
	return generated_columns(stmt) != NIL || folding_affects_key(stmt);
}

/* A new table has no rows, but PostgreSQL folds the constants of a generation expression. */
static void defer_generated_columns(Substitution *s, Node *stmt)
{
	ListCell *cell;

	foreach (cell, generated_columns(stmt))
	{
		ColumnDef *column = lfirst(cell);

		defer(s, column->colname, results_value_clause(column)->raw_expr);
		replace_value_clause(column, "NULL");
	}
}

/* ---- after the command ---- */

static void store_expression(Oid relid, AttrNumber attnum, Node *raw)
{
	Relation rel = relation_open(relid, NoLock);
	FormData_pg_attribute column = *TupleDescAttr(RelationGetDescr(rel), attnum - 1);
	AlterTableCmd *cmd = makeNode(AlterTableCmd);

	cmd->subtype = AT_CookedColumnDefault;
	cmd->num = attnum;
	if (raw != NULL && column.attgenerated)
		cmd->def = results_analyze_generation(rel, raw, column.atttypid, column.atttypmod, NULL);
	else if (raw != NULL)
		cmd->def = cookDefault(results_begin_analysis(rel, NULL), copyObject(raw), column.atttypid,
							   column.atttypmod, NameStr(column.attname), '\0');
	relation_close(rel, NoLock);
	/* A generated column would not let its expression go. */
	if (column.attgenerated)
	{
		(void) deleteDependencyRecordsFor(AttrDefaultRelationId, GetAttrDefaultOid(relid, attnum),
										  false);
		CommandCounterIncrement();
	}
	RemoveAttrDefault(relid, attnum, DROP_RESTRICT, false, true);
	CommandCounterIncrement();
	/* PostgreSQL does not store DEFAULT NULL. */
	if (cmd->def != NULL &&
		(column.attgenerated || !IsA(cmd->def, Const) || !((Const *) cmd->def)->constisnull))
		AlterTableInternal(relid, list_make1(cmd), false);
	CommandCounterIncrement();
}

/* Returns false if the command has not reached the column yet. */
static bool store_in_all_tables(const List *created, const Deferred *deferred)
{
	List *tables = NIL;
	const ListCell *cell;

	/* PostgreSQL reports a new default by its table and column. */
	foreach (cell, created)
	{
		const ObjectAddress *object = lfirst(cell);
		const char *name;

		if ((object->classId != RelationRelationId && object->classId != AttrDefaultRelationId) ||
			object->objectSubId <= 0 || list_member_oid(tables, object->objectId))
			continue;
		name = get_attname(object->objectId, (AttrNumber) object->objectSubId, true);
		if (name == NULL || strcmp(name, deferred->column) != 0)
			continue;
		store_expression(object->objectId, (AttrNumber) object->objectSubId, deferred->raw);
		tables = lappend_oid(tables, object->objectId);
	}
	return tables != NIL;
}

static void store_deferred(Substitution *s)
{
	List *created = list_copy(s->command->created); /* storing a default adds to it */
	List *deferred = s->deferred;
	bool stored = false;
	ListCell *cell;

	s->deferred = NIL;
	CommandCounterIncrement();
	EventTriggerInhibitCommandCollection();
	foreach (cell, deferred)
		stored |= store_in_all_tables(created, lfirst(cell));
	EventTriggerUndoInhibitCommandCollection();
	if (!stored)
		s->deferred = deferred;
}

/*
 * CREATE INDEX CONCURRENTLY ends with a command that finds the index built, so PostgreSQL has nothing
 * to report. It analyzes the statement between the triggers of its start and those of its end.
 */
static void report_adopted_index(void)
{
	ObjectAddress index = {RelationRelationId, unreported->adopted, 0};

	if (!castNode(IndexStmt, unreported->stmt)->transformed)
		return;
	EventTriggerCollectSimpleCommand(index, InvalidObjectAddress, unreported->stmt);
	unreported = NULL;
}

/* The trigger's SECURITY DEFINER and SET clauses are in force, but must not affect the expressions. */
static void store_deferred_as_command(Substitution *s)
{
	Rights trigger = rights_of_role(s->role, NULL);

	for (int i = 0; i < list_length(s->settings); i += 2)
		setting_save(list_nth(s->settings, i), list_nth(s->settings, i + 1));
	store_deferred(s);
	rights_back(&trigger);
}

static bool has_deferred(void)
{
	return current != NULL && current->deferred != NIL;
}

bool results_wants_call(Oid function)
{
	return unlikely(unreported != NULL || has_deferred()) &&
		   get_func_rettype(function) == EVENT_TRIGGEROID;
}

/* PostgreSQL fires no trigger between adding the first column of a command and the last. */
Datum results_wrap_call(WatchedCall *call)
{
	if (results_wants_call(call->function))
	{
		if (unreported != NULL)
			report_adopted_index();
		if (has_deferred())
			store_deferred_as_command(current);
	}
	return function_calls_continue(call);
}

static void run_and_store(Substitution *s, DdlCommand *c, void (*run)(void *arg), void *arg)
{
	Substitution *outer = current;
	DdlCommand *outer_command;

	if (s->deferred == NIL)
	{
		run(arg);
		return;
	}
	s->command = c != NULL ? c : palloc0(sizeof(DdlCommand));
	if (c == NULL)
		s->command->scope = DDL_NODE; /* touched.c only takes notes */
	s->role = GetUserId();
	s->settings = ddl_record_settings();
	outer_command = ddl_touched_begin(s->command);
	current = s;
	PG_TRY();
	{
		run(arg);
		store_deferred(s);
	}
	PG_FINALLY();
	{
		current = outer;
		ddl_touched_end(outer_command);
	}
	PG_END_TRY();
}

void results_run_adoption(const DdlCommand *c, void (*run)(void *arg), void *arg)
{
	unreported = c;
	PG_TRY();
	{
		run(arg);
	}
	PG_FINALLY();
	{
		unreported = NULL;
	}
	PG_END_TRY();
}

void results_run(DdlCommand *c, Node *stmt, const List *results, void (*run)(void *arg), void *arg)
{
	Substitution s = {0};
	const ListCell *cell;

	bounds_substitute(stmt, results);
	constraint_order_prepare(stmt);
	if (IsA(stmt, AlterTableStmt))
		foreach (cell, results)
			substitute_in_subcommands(&s, (AlterTableStmt *) stmt, lfirst(cell));
	run_and_store(&s, c, run, arg);
}

void results_run_create_table(Node *stmt, void (*run)(void *arg), void *arg)
{
	Substitution s = {0};
	List *protected = folding_protect_key(stmt);

	defer_generated_columns(&s, stmt);
	run_and_store(&s, NULL, run, arg);
	folding_restore_key(stmt, protected);
}
