/*
 * worker_session.c: describes a session, and applies the description (worker_session.h).
 *
 * A description has the session user, the current role, and then the name, the value and the setter
 * of each setting. Each item is a decimal length, a colon and that many bytes. A role's name is
 * preceded by "+" for a superuser and by "-" otherwise.
 */
#include "worker_session.h"

#include "util/rights.h"
#include "util/setting_lookup.h"
#include "worker_settings.h"

#include "catalog/pg_authid.h"
#include "commands/tablespace.h"
#include "lib/stringinfo.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/memutils.h"
#include "utils/varlena.h"

#define ANY_SUPERUSER "+"
#define ANY_USER "-"
#define UNKNOWN_SESSION "1:" ANY_USER "1:" ANY_USER

/* ---- the session ---- */

static void put_item(StringInfo out, const char *text)
{
	appendStringInfo(out, "%zu:%s", strlen(text), text);
}

static const char *describe_role(Oid role)
{
	const char *name = GetUserNameFromId(role, true);

	return name == NULL ? ANY_USER : psprintf("%c%s", superuser_arg(role) ? '+' : '-', name);
}

/* A placeholder's privilege is checked only when its library loads, which may be in the worker. */
static const char *describe_setter(const struct config_generic *setting)
{
	if (setting->context == PGC_SUSET || setting->scontext == PGC_SUSET)
		return ANY_SUPERUSER;
	return setting->flags & GUC_CUSTOM_PLACEHOLDER ? describe_role(setting->srole) : ANY_USER;
}

static bool is_described(const struct config_generic *setting, bool with_custom_settings)
{
	const char *name = setting->name;

	/* A placeholder that has been reset is an empty string, while an unknown one is an error. */
	if (setting->source == PGC_S_DEFAULT && (setting->flags & GUC_CUSTOM_PLACEHOLDER) != 0)
		return with_custom_settings;
	/* The flag marks the roles, the transaction's properties and the random seed. */
	if (setting->source < PGC_S_GLOBAL || setting->context < PGC_SUSET ||
		(setting->flags & GUC_NO_RESET_ALL) != 0)
		return false;
	/* nodedb's other settings choose what the session's own process does. */
	if (strncmp(name, "nodedb.", strlen("nodedb.")) == 0)
		return strcmp(name, "nodedb.commit_timeout") == 0 ||
			   strcmp(name, "nodedb.schema_wait") == 0;
	return strchr(name, '.') != NULL ? with_custom_settings : strcmp(name, "search_path") != 0;
}

static void put_setting(StringInfo out, const char *name, const char *value, const char *setter)
{
	put_item(out, name);
	put_item(out, value);
	put_item(out, setter);
}

const char *worker_session_describe(bool with_custom_settings)
{
	static MemoryContext context = NULL; /* lives as long as the process */
	MemoryContext caller;
	struct config_generic **settings;
	int count;
	StringInfoData out;

	if (context == NULL)
		context = AllocSetContextCreate(TopMemoryContext, "nodedb session", ALLOCSET_DEFAULT_SIZES);
	MemoryContextReset(context);
	caller = MemoryContextSwitchTo(context);
	settings = pg_all_settings(&count);
	initStringInfo(&out);
	put_item(&out, describe_role(GetSessionUserId()));
	put_item(&out, describe_role(GetUserId()));
	put_setting(&out, "lock_timeout", GetConfigOption("lock_timeout", false, false), ANY_USER);
	for (int i = 0; i < count; i++)
		if (is_described(settings[i], with_custom_settings))
			put_setting(&out, settings[i]->name, setting_exact_value(settings[i]),
						describe_setter(settings[i]));
	MemoryContextSwitchTo(caller);
	return out.data;
}

int worker_session_take_sqlstate(char *failure)
{
	char *at = strstr(failure, ": SQLSTATE ");
	char code[6] = {0};
	int end;

	if (at == NULL || sscanf(at, ": SQLSTATE %5s%n", code, &end) != 1)
		return ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE;
	memmove(at, at + end, strlen(at + end) + 1);
	return MAKE_SQLSTATE(code[0], code[1], code[2], code[3], code[4]);
}

/* ---- the worker ---- */

char *worker_session_failure(const ErrorData *error)
{
	if (error->sqlerrcode == ERRCODE_QUERY_CANCELED)
		return error->message; /* the client's own statement was not canceled */
	return psprintf("SQLSTATE %s: %s", unpack_sql_state(error->sqlerrcode), error->message);
}

static char *get_item(const char **at)
{
	char *colon;
	size_t length = strtoul(*at, &colon, 10);

	if (*colon != ':' || strnlen(colon + 1, length) < length)
		elog(ERROR, "nodedb: invalid description of a session");
	*at = colon + 1 + length;
	return pnstrdup(colon + 1, length);
}

static Oid get_role(const char **at)
{
	const char *item = get_item(at);
	Oid role = strlen(item) > 1 ? get_role_oid(item + 1, true) : InvalidOid;

	if (item[0] == '+')
		return OidIsValid(role) && superuser_arg(role) ? role : BOOTSTRAP_SUPERUSERID;
	return OidIsValid(role) && !superuser_arg(role) ? role : ROLE_PG_STAT_SCAN_TABLES;
}

/* The check of temp_tablespaces raises an error, whatever level the caller asks for. */
static bool may_use_tablespaces(const char *list)
{
	List *names;
	ListCell *cell;

	if (!SplitIdentifierString(pstrdup(list), ',', &names))
		return false;
	foreach (cell, names)
	{
		const char *name = lfirst(cell);
		Oid space = name[0] != '\0' ? get_tablespace_oid(name, true) : MyDatabaseTableSpace;

		if (!OidIsValid(space) ||
			(space != MyDatabaseTableSpace &&
			 !DatumGetBool(DirectFunctionCall2(has_tablespace_privilege_id, ObjectIdGetDatum(space),
											   CStringGetTextDatum("CREATE")))))
			return false;
	}
	return true;
}

/* A value that is invalid on this node, such as a missing tablespace, leaves the node's own. */
static void apply_settings(const char *at, GucAction action)
{
	while (*at != '\0')
	{
		char *name = get_item(&at);
		const char *value = get_item(&at);
		Oid setter = get_role(&at);
		const char *own = GetConfigOption(name, true, false);

		/* A branch applies the settings for each request, and most of them change nothing. */
		if (worker_settings_is_fixed(name) ||
			(action == GUC_ACTION_SAVE && own != NULL && strcmp(own, value) == 0) ||
			(strcmp(name, "temp_tablespaces") == 0 && !may_use_tablespaces(value)))
			continue;
		(void) set_config_option_ext(name, value, PGC_USERSET, PGC_S_SESSION, setter, action, true,
									 DEBUG1, false);
	}
}

void worker_session_call(const char *session, void (*run)(void *arg), void *arg)
{
	Oid user = get_role(&session);
	Oid role = get_role(&session);
	int level = NewGUCNestLevel();

	apply_settings(session, GUC_ACTION_SAVE);
	rights_in_session(user, role, 0, run, arg);
	AtEOXact_GUC(true, level);
}

void worker_session_adopt(const char *session)
{
	Oid user;

	if (session == NULL)
		session = UNKNOWN_SESSION;
	user = get_role(&session);
	(void) get_role(&session);
	worker_session_forget();
	apply_settings(session, GUC_ACTION_SET);
	rights_set_session_user(user);
}

void worker_session_forget(void)
{
	rights_set_session_user(BOOTSTRAP_SUPERUSERID);
	ResetAllOptions();
	SetConfigOption("search_path", RIGHTS_OWN_PATH, PGC_SUSET, PGC_S_SESSION);
}
