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
 * checked such a setting, so it counts as an ordinary one during the replay. For the same reason,
 * the origin decides which of these settings RESET ALL removes.
 */
#include "restriction.h"

#include "results.h"

#include "state/member/cluster_version.h"
#include "util/setting_lookup.h"

#include "catalog/pg_type_d.h"
#include "commands/dbcommands.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/guc_tables.h"

/* CREATE FUNCTION can load a library, which must find its placeholders marked as such. */
static bool needs_own_command(const DefElem *option, Oid role)
{
	const VariableSetStmt *set = (const VariableSetStmt *) option->arg;
	const struct config_generic *setting;

	if (strcmp(option->defname, "set") != 0 || set->name == NULL)
		return false;
	setting = setting_search(set->name);
	return strcmp(set->name, "role") == 0 || strcmp(set->name, "session_authorization") == 0 ||
		   (strchr(set->name, '.') != NULL &&
			(!superuser_arg(role) || list_length(set->args) > 1) &&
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
		found |= needs_own_command(lfirst(lc), role);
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

/* ---- settings of libraries ---- */

static List *settings_of(const Node *stmt)
{
	List *settings = NIL;
	ListCell *lc;

	if (IsA(stmt, AlterRoleSetStmt))
		return list_make1(((const AlterRoleSetStmt *) stmt)->setstmt);
	if (IsA(stmt, AlterDatabaseSetStmt))
		return list_make1(((const AlterDatabaseSetStmt *) stmt)->setstmt);
	foreach (lc, IsA(stmt, AlterFunctionStmt) ? ((const AlterFunctionStmt *) stmt)->actions : NIL)
		if (strcmp(lfirst_node(DefElem, lc)->defname, "set") == 0)
			settings = lappend(settings, lfirst_node(DefElem, lc)->arg);
	return settings;
}

/* The command itself reports a missing object. */
static ArrayType *stored_settings(const Node *stmt)
{
	const AlterRoleSetStmt *alter = (const AlterRoleSetStmt *) stmt;

	if (IsA(stmt, AlterDatabaseSetStmt))
		return setting_stored_array(
			get_database_oid(((const AlterDatabaseSetStmt *) stmt)->dbname, true), InvalidOid);
	return setting_stored_array(
		alter->database != NULL ? get_database_oid(alter->database, true) : InvalidOid,
		alter->role != NULL ? get_rolespec_oid(alter->role, true) : InvalidOid);
}

List *ddl_describe_resets(const Node *stmt)
{
	/* ALTER FUNCTION removes all settings, whatever the privileges. */
	List *settings = IsA(stmt, AlterFunctionStmt) ? NIL : settings_of(stmt);
	List *results = NIL;
	ArrayIterator items;
	Datum item;
	bool is_null;

	if (settings == NIL || linitial_node(VariableSetStmt, settings)->kind != VAR_RESET_ALL ||
		superuser() || !cluster_runs_0_7())
		return NIL;
	items = array_create_iterator(stored_settings(stmt), 0, NULL);
	while (array_iterate(items, &item, &is_null))
	{
		char *name = is_null ? pstrdup("") : TextDatumGetCString(item);
		DdlResult *result;
		ArrayType *kept;

		name[strcspn(name, "=")] = '\0';
		if (strchr(name, '.') == NULL)
			continue;
		kept = GUCArrayReset(construct_array(&item, 1, TEXTOID, -1, false, TYPALIGN_INT));
		result = palloc(sizeof(DdlResult));
		*result = (DdlResult){RESULT_RESET, name, kept == NULL ? "t" : "f"};
		results = lappend(results, result);
	}
	return results;
}

typedef struct SavedFlags
{
	struct config_generic *setting;
	int flags;
} SavedFlags;

/* PostgreSQL lets an ordinary role change a stored setting unless it is marked as a placeholder. */
static List *change_flags(List *saved, const char *name, bool allows)
{
	struct config_generic *setting;
	SavedFlags *before;

	if (name == NULL || strchr(name, '.') == NULL)
		return saved;
	/* This creates the placeholder. */
	if (setting_search(name) == NULL)
		(void) set_config_option(name, NULL, PGC_SUSET, PGC_S_TEST, GUC_ACTION_SET, false, DEBUG1,
								 false);
	setting = setting_search(name);
	if (setting == NULL)
		return saved;
	before = palloc(sizeof(SavedFlags));
	*before = (SavedFlags){setting, setting->flags};
	saved = lcons(before, saved);
	if (!allows)
		setting->flags |= GUC_CUSTOM_PLACEHOLDER;
	else if ((setting->flags & GUC_CUSTOM_PLACEHOLDER) != 0)
		setting->flags = (setting->flags & ~GUC_CUSTOM_PLACEHOLDER) | GUC_LIST_INPUT;
	return saved;
}

List *ddl_allow_custom_settings(const Node *stmt, const List *results)
{
	List *saved = NIL;
	const ListCell *lc;

	foreach (lc, settings_of(stmt))
		saved = change_flags(saved, lfirst_node(VariableSetStmt, lc)->name, true);
	foreach (lc, results)
	{
		const DdlResult *result = lfirst(lc);

		if (result->kind == RESULT_RESET)
			saved = change_flags(saved, result->key, strcmp(result->value, "t") == 0);
	}
	return saved;
}

void ddl_restore_custom_settings(List *saved)
{
	ListCell *lc;

	foreach (lc, saved)
		((SavedFlags *) lfirst(lc))->setting->flags = ((SavedFlags *) lfirst(lc))->flags;
}
