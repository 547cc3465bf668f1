/*
 * session_settings.c: gives a replayed command the settings of the origin's session that only this
 * command needs (session_settings.h).
 *
 * Each node builds its own index, and a function that is declared IMMUTABLE can still read a setting
 * such as app.tenant. Custom settings often hold secrets, so they enter the log only for such builds.
 * A function's SET ... FROM CURRENT needs just the setting that it names.
 *
 * Invariants:
 * 1. No value from a configuration file is shipped for an index build.
 * 2. A replica sets each value with the privileges of the command's role. The name may belong to a
 *    library that only the replica has loaded.
 */
#include "session_settings.h"

#include "index_order.h"
#include "replayable.h"
#include "results.h"

#include "util/catalog_scan.h"
#include "util/user_code.h"

#include "catalog/namespace.h"
#include "catalog/pg_depend.h"
#include "catalog/pg_operator.h"
#include "catalog/pg_proc.h"
#include "catalog/pg_type.h"
#include "miscadmin.h"
#include "nodes/nodeFuncs.h"
#include "parser/parse_type.h"
#include "utils/guc_tables.h"
#include "utils/lsyscache.h"
#include "utils/typcache.h"

/* ---- new indexes ---- */

static bool has_user_code(FuncCandidateList candidate, bool is_operator)
{
	for (; candidate != NULL; candidate = candidate->next)
		if (function_may_read_session(is_operator ? get_opcode(candidate->oid) : candidate->oid))
			return true;
	return false;
}

/* The expression cannot be analyzed yet, because the same command may add its columns. */
static bool may_call_user_code(Node *raw, void *context)
{
	const A_Expr *operation = (const A_Expr *) raw;

	if (raw == NULL)
		return false;
	if (IsA(raw, IndexElem))
		return may_call_user_code(((IndexElem *) raw)->expr, context);
	if (IsA(raw, FuncCall) && has_user_code(FuncnameGetCandidates(((FuncCall *) raw)->funcname, -1,
																  NIL, false, false, false, true),
											false))
		return true;
	if (IsA(raw, A_Expr) &&
		has_user_code(
			OpernameGetCandidates(operation->name, operation->lexpr != NULL ? 'b' : 'l', true),
			true))
		return true;
	if (IsA(raw, TypeCast) &&
		!replayable_checks(LookupTypeNameOid(NULL, ((TypeCast *) raw)->typeName, true)))
		return true;
	return raw_expression_tree_walker(raw, may_call_user_code, context);
}

bool session_settings_may_call_user_code(Node *raw)
{
	return may_call_user_code(raw, NULL);
}

/* `element` is a statement, or a part of one. */
static bool creates_user_index(Node *element)
{
	List *parts = NIL;
	ListCell *cell;

	if (element == NULL)
		return false;
	if (IsA(element, IndexStmt))
		return may_call_user_code((Node *) ((IndexStmt *) element)->indexParams, NULL) ||
			   may_call_user_code(((IndexStmt *) element)->whereClause, NULL);
	if (IsA(element, Constraint))
	{
		foreach (cell, ((Constraint *) element)->exclusions)
			if (may_call_user_code(linitial(lfirst(cell)), NULL))
				return true;
		return may_call_user_code(((Constraint *) element)->where_clause, NULL);
	}
	if (IsA(element, AlterTableCmd))
		return creates_user_index(((AlterTableCmd *) element)->def);
	if (IsA(element, AlterTableStmt))
		parts = ((AlterTableStmt *) element)->cmds;
	else if (IsA(element, CreateStmt))
		parts = ((CreateStmt *) element)->tableElts;
	else if (IsA(element, CreateSchemaStmt))
		parts = ((CreateSchemaStmt *) element)->schemaElts;
	foreach (cell, parts)
		if (creates_user_index(lfirst(cell)))
			return true;
	return false;
}

/* ---- existing indexes ---- */

static bool depends_on_user_code(Oid index)
{
	SysScanDesc scan = catalog_scan_dependencies(RelationRelationId, index);
	bool found = false;
	HeapTuple tuple;

	while (!found && HeapTupleIsValid(tuple = systable_getnext(scan)))
	{
		Form_pg_depend on = (Form_pg_depend) GETSTRUCT(tuple);

		if (on->refclassid == ProcedureRelationId)
			found = function_may_read_session(on->refobjid);
		else if (on->refclassid == OperatorRelationId)
			found = function_may_read_session(get_opcode(on->refobjid));
		else if (on->refclassid == TypeRelationId)
			found = !replayable_checks(on->refobjid);
	}
	catalog_scan_end(scan);
	return found;
}

static bool rewrites_for_column(const ColumnDef *column)
{
	const Constraint *clause = results_value_clause(column);
	Oid type = LookupTypeNameOid(NULL, column->typeName, true);

	return (clause != NULL && clause->contype == CONSTR_GENERATED) ||
		   (OidIsValid(type) && DomainHasConstraints(type));
}

/* Whether the command copies existing indexes, or builds them again. */
static bool builds_existing_indexes(const DdlCommand *c)
{
	const ListCell *cell;

	if (!IsA(c->stmt, AlterTableStmt))
		return !IsA(c->stmt, IndexStmt);
	foreach (cell, ((const AlterTableStmt *) c->stmt)->cmds)
	{
		const AlterTableCmd *cmd = lfirst_node(AlterTableCmd, cell);

		if (cmd->subtype == AT_AlterColumnType || cmd->subtype == AT_AttachPartition ||
			pg_sets_expression(cmd) ||
			(cmd->subtype == AT_AddColumn && rewrites_for_column((const ColumnDef *) cmd->def)))
			return true;
	}
	return false;
}

static bool builds_user_index(const DdlCommand *c)
{
	ListCell *table;
	ListCell *index;

	if (creates_user_index(c->stmt))
		return true;
	if (builds_existing_indexes(c))
		foreach (table, index_order_tables(c))
			foreach (index, index_order_list(lfirst_oid(table)))
				if (depends_on_user_code(lfirst_oid(index)))
					return true;
	return false;
}

/* ---- the settings ---- */

static bool is_custom_session_setting(const struct config_generic *setting)
{
	if (strchr(setting->name, '.') == NULL || setting->context != PGC_USERSET ||
		pg_strncasecmp(setting->name, "nodedb.", strlen("nodedb.")) == 0)
		return false;
	/* This is a standard setting of each record, but a placeholder until PL/pgSQL is loaded. */
	if (pg_strcasecmp(setting->name, "plpgsql.variable_conflict") == 0)
		return false;
	/* A placeholder that has been reset is an empty string, while an unknown one is an error. */
	return setting->source >= PGC_S_GLOBAL ||
		   (setting->source == PGC_S_DEFAULT && (setting->flags & GUC_CUSTOM_PLACEHOLDER) != 0);
}

static void describe_current_values(DdlCommand *c, const List *options)
{
	const ListCell *cell;

	foreach (cell, options)
	{
		const DefElem *option = lfirst_node(DefElem, cell);
		const VariableSetStmt *set = (const VariableSetStmt *) option->arg;

		if (strcmp(option->defname, "set") == 0 && set->kind == VAR_SET_CURRENT)
			results_add(c, RESULT_SETTING, set->name,
						GetConfigOptionByName(set->name, NULL, false));
	}
}

List *session_settings_custom(void)
{
	int count;
	struct config_generic **settings = pg_all_settings(&count);
	List *pairs = NIL;

	for (int i = 0; i < count; i++)
		if (is_custom_session_setting(settings[i]))
		{
			const char *value = GetConfigOption(settings[i]->name, false, false);

			pairs = lappend(pairs, pstrdup(settings[i]->name));
			pairs = lappend(pairs, pstrdup(value != NULL ? value : ""));
		}
	return pairs;
}

bool session_settings_creates_user_index(IndexStmt *stmt)
{
	return creates_user_index((Node *) stmt);
}

void session_settings_describe(DdlCommand *c)
{
	List *pairs;

	if (IsA(c->stmt, CreateFunctionStmt))
		describe_current_values(c, ((CreateFunctionStmt *) c->stmt)->options);
	if (IsA(c->stmt, AlterFunctionStmt))
		describe_current_values(c, ((AlterFunctionStmt *) c->stmt)->actions);
	if (!builds_user_index(c))
		return;
	results_add(c, RESULT_USER_CODE, "", "");
	pairs = session_settings_custom();
	for (int i = 0; i < list_length(pairs); i += 2)
		results_add(c, RESULT_SETTING, list_nth(pairs, i), list_nth(pairs, i + 1));
}

void session_settings_apply(const List *results)
{
	const ListCell *cell;

	foreach (cell, results)
	{
		const DdlResult *result = lfirst(cell);

		if (result->kind == RESULT_SETTING)
			(void) set_config_option(result->key, result->value,
									 superuser() ? PGC_SUSET : PGC_USERSET, PGC_S_SESSION,
									 GUC_ACTION_SAVE, true, LOG, false);
	}
}
