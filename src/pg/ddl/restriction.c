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
 */
#include "restriction.h"

#include "miscadmin.h"

static bool sets_role(const DefElem *option)
{
	const VariableSetStmt *set = (const VariableSetStmt *) option->arg;

	return strcmp(option->defname, "set") == 0 && set->name != NULL &&
		   (strcmp(set->name, "role") == 0 || strcmp(set->name, "session_authorization") == 0);
}

/* Identify the function as ALTER FUNCTION does, by its input arguments. */
static ObjectWithArgs *name_of(const CreateFunctionStmt *stmt)
{
	ObjectWithArgs *name = makeNode(ObjectWithArgs);
	ListCell *lc;

	name->objname = stmt->funcname;
	name->objfuncargs = stmt->parameters;
	foreach (lc, stmt->parameters)
	{
		const FunctionParameter *p = lfirst_node(FunctionParameter, lc);

		if (p->mode != FUNC_PARAM_OUT && p->mode != FUNC_PARAM_TABLE)
			name->objargs = lappend(name->objargs, p->argType);
	}
	return name;
}

AlterFunctionStmt *ddl_take_settings(Node *stmt)
{
	CreateFunctionStmt *create = (CreateFunctionStmt *) stmt;
	AlterFunctionStmt *alter;
	List *options = NIL;
	bool found = false;
	ListCell *lc;

	if (!IsA(stmt, CreateFunctionStmt))
		return NULL;
	foreach (lc, create->options)
		found |= sets_role(lfirst_node(DefElem, lc));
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
