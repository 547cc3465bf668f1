/*
 * restriction.c: restricts the functions that a replayed command calls.
 *
 * A command can evaluate user code: defaults of new columns, partition bounds, and domain checks in
 * literals. In the user's own session, that code can switch only to the user's roles. In an applier
 * it could switch to the superuser that the applier connected as, and it could leave temporary
 * tables or prepared statements for other users' functions to run into. So replayed commands run as
 * security-restricted operations, like PostgreSQL's maintenance commands (util/rights.h).
 *
 * In that mode, PostgreSQL also refuses to store a value for the setting "role". Commands that only
 * store settings evaluate no user code, so they run unrestricted.
 *
 * Only a superuser may store a setting of a library that the process has not loaded. The origin has
 * checked such a setting, so it counts as an ordinary one during the replay.
 */
#include "restriction.h"

#include "util/setting_lookup.h"

#include "miscadmin.h"
#include "utils/guc_tables.h"

/* Returns an empty string unless the option sets or resets one parameter. */
static const char *name_of_setting(const DefElem *option)
{
	const VariableSetStmt *set = (const VariableSetStmt *) option->arg;

	return strcmp(option->defname, "set") == 0 && set->name != NULL ? set->name : "";
}

/* CREATE FUNCTION can load a library, which must find its placeholders marked as such. */
static bool needs_own_command(const char *name, Oid role)
{
	const struct config_generic *setting = setting_search(name);

	return strcmp(name, "role") == 0 || strcmp(name, "session_authorization") == 0 ||
		   (strchr(name, '.') != NULL && !superuser_arg(role) &&
			(setting == NULL || (setting->flags & GUC_CUSTOM_PLACEHOLDER) != 0));
}

/* Identify the function as ALTER FUNCTION does, by its input arguments. */
static ObjectWithArgs *name_of(const CreateFunctionStmt *stmt)
{
	ObjectWithArgs *name = makeNode(ObjectWithArgs);
	ListCell *lc;

	name->objname = stmt->funcname;
	foreach (lc, stmt->parameters)
	{
		const FunctionParameter *p = lfirst_node(FunctionParameter, lc);

		if (p->mode != FUNC_PARAM_OUT && p->mode != FUNC_PARAM_TABLE)
			name->objargs = lappend(name->objargs, p->argType);
	}
	return name;
}

AlterFunctionStmt *ddl_take_settings(Node *stmt, Oid role)
{
	CreateFunctionStmt *create = (CreateFunctionStmt *) stmt;
	AlterFunctionStmt *alter;
	List *options = NIL;
	bool found = false;
	ListCell *lc;

	if (!IsA(stmt, CreateFunctionStmt))
		return NULL;
	foreach (lc, create->options)
		found |= needs_own_command(name_of_setting(lfirst(lc)), role);
	if (!found)
		return NULL;
	alter = makeNode(AlterFunctionStmt);
	alter->objtype = create->is_procedure ? OBJECT_PROCEDURE : OBJECT_FUNCTION;
	alter->func = name_of(create);
	/* Move all SET clauses, because their order is stored. */
	foreach (lc, create->options)
		if (strcmp(lfirst_node(DefElem, lc)->defname, "set") == 0)
			alter->actions = lappend(alter->actions, lfirst(lc));
		else
			options = lappend(options, lfirst(lc));
	create->options = options;
	return alter;
}

int ddl_restriction(const Node *stmt)
{
	switch (nodeTag(stmt))
	{
		case T_AlterRoleSetStmt:
		case T_AlterDatabaseSetStmt:
		case T_AlterFunctionStmt:
			return 0;
		case T_CreateExtensionStmt:
		case T_AlterExtensionStmt:
			/* Extension scripts are not user code, and may need temporary tables. */
			return SECURITY_LOCAL_USERID_CHANGE;
		default:
			return SECURITY_RESTRICTED_OPERATION;
	}
}

static List *add_placeholder(List *placeholders, const char *name)
{
	struct config_generic *setting;

	if (name == NULL || strchr(name, '.') == NULL)
		return placeholders;
	/* This creates the placeholder. */
	if (setting_search(name) == NULL)
		(void) set_config_option(name, NULL, PGC_SUSET, PGC_S_TEST, GUC_ACTION_SET, false, DEBUG1,
								 false);
	setting = setting_search(name);
	if (setting == NULL || (setting->flags & GUC_CUSTOM_PLACEHOLDER) == 0)
		return placeholders;
	setting->flags &= ~GUC_CUSTOM_PLACEHOLDER;
	return lappend(placeholders, setting);
}

List *ddl_allow_custom_settings(const Node *stmt)
{
	List *placeholders = NIL;
	ListCell *lc;

	if (IsA(stmt, AlterRoleSetStmt))
		return add_placeholder(NIL, ((const AlterRoleSetStmt *) stmt)->setstmt->name);
	if (IsA(stmt, AlterDatabaseSetStmt))
		return add_placeholder(NIL, ((const AlterDatabaseSetStmt *) stmt)->setstmt->name);
	foreach (lc, IsA(stmt, AlterFunctionStmt) ? ((const AlterFunctionStmt *) stmt)->actions : NIL)
		placeholders = add_placeholder(placeholders, name_of_setting(lfirst(lc)));
	return placeholders;
}

void ddl_restore_custom_settings(List *placeholders)
{
	ListCell *lc;

	foreach (lc, placeholders)
		((struct config_generic *) lfirst(lc))->flags |= GUC_CUSTOM_PLACEHOLDER;
}
