/*
 * restriction.c: what functions may do that a replayed command calls.
 *
 * A command evaluates what its user has written: defaults of new columns, bounds of partitions,
 * checks of domains in literals. In his own session such a function can become whom he can become.
 * In an applier it could become the superuser, who has logged in there; and what it leaves in the
 * session (temporary tables, prepared statements) would meet the functions of others. So replayed
 * commands run restricted, as PostgreSQL's own maintenance does (util/rights.h).
 *
 * PostgreSQL then refuses to store a setting of "role", too. Commands that do nothing but store
 * settings evaluate nothing, and run without restriction.
 */
#include "restriction.h"

#include "miscadmin.h"

static bool sets_role(const DefElem *option)
{
	const VariableSetStmt *set = (const VariableSetStmt *) option->arg;

	return strcmp(option->defname, "set") == 0 && set->name != NULL &&
		   (strcmp(set->name, "role") == 0 || strcmp(set->name, "session_authorization") == 0);
}

/* As the grammar names a function in ALTER FUNCTION: by the arguments that a call gives. */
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
	/* all of them, for they are stored in this order */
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
			/* Scripts are no user's, and may need temporary tables. */
			return SECURITY_LOCAL_USERID_CHANGE;
		default:
			return SECURITY_RESTRICTED_OPERATION;
	}
}
