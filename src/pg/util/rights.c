/*
 * rights.c: the only file in which nodedb switches to another role (rights.h).
 */
#include "rights.h"

#include "setting_save.h"

#include "catalog/namespace.h"
#include "catalog/pg_authid.h"
#include "jit/jit.h"
#include "lib/stringinfo.h"
#include "miscadmin.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/lsyscache.h"
#include "utils/rls.h"

/*
 * A bit of the security context that PostgreSQL does not use. It is kept there because PostgreSQL
 * restores the context when a transaction or subtransaction aborts.
 */
#define SECURITY_OWN_STATEMENTS 0x10000

static int session_depth = 0; /* of calls of rights_in_session() */

static Rights switch_role(Oid role, const char *search_path, int own_statements)
{
	Rights before;

	GetUserIdAndSecContext(&before.role, &before.security);
	before.guc_level = NewGUCNestLevel();
	if (search_path != NULL)
		setting_save("search_path", search_path);
	SetUserIdAndSecContext(role, (before.security & ~SECURITY_OWN_STATEMENTS) | own_statements |
									 SECURITY_RESTRICTED_OPERATION);
	return before;
}

static void ignore_query_settings(void)
{
	const char *restricted = GetConfigOption("restrict_nonsystem_relation_kind", true, false);

	if (restricted != NULL && restricted[0] != '\0')
		setting_save("restrict_nonsystem_relation_kind", "");
	/* A disabled plan type makes every plan look expensive enough to compile. */
	if (jit_enabled)
		setting_save("jit", "off");
}

Rights rights_of_nodedb(const char *search_path)
{
	Rights before = search_path == NULL ? switch_role(BOOTSTRAP_SUPERUSERID, RIGHTS_OWN_PATH,
													  SECURITY_OWN_STATEMENTS)
										: switch_role(BOOTSTRAP_SUPERUSERID, search_path, 0);

	setting_save("row_security", "off");
	if (search_path == NULL)
		ignore_query_settings();
	return before;
}

/* The applier has row_security off, which is an error for a role that policies restrict. */
static void enable_row_security(void)
{
	if (!row_security)
		setting_save("row_security", "on");
}

Rights rights_of_role(Oid role, const char *search_path)
{
	Rights before = switch_role(role, search_path, 0);

	enable_row_security();
	return before;
}

void rights_back(const Rights *before)
{
	AtEOXact_GUC(false, before->guc_level);
	SetUserIdAndSecContext(before->role, before->security);
}

/* PostgreSQL allows this only outside a restricted operation. */
static void set_session_role(Oid role, bool is_superuser)
{
	SetUserIdAndSecContext(role, 0);
	SetSessionAuthorization(role, is_superuser);
}

void rights_set_session_user(Oid role)
{
	set_session_role(role, role == BOOTSTRAP_SUPERUSERID || superuser_arg(role));
	SetUserIdAndSecContext(BOOTSTRAP_SUPERUSERID, 0);
}

void rights_in_session(Oid session_role, Oid role, int restriction, void (*run)(void *arg),
					   void *arg)
{
	Oid session_before = GetSessionUserId();
	bool superuser_before = superuser_arg(session_before);
	bool session_is_superuser = superuser_arg(session_role);
	bool role_is_superuser = superuser_arg(role);
	Rights before;

	GetUserIdAndSecContext(&before.role, &before.security);
	before.guc_level = NewGUCNestLevel();
	enable_row_security();
	session_depth++;
	PG_TRY();
	{
		/* PostgreSQL checks the session user, which in an applier is a superuser. */
		set_session_role(session_role, session_is_superuser);
		SetUserIdAndSecContext(role, before.security | (role_is_superuser ? 0 : restriction));
		run(arg);
	}
	PG_FINALLY();
	{
		session_depth--;
		/* No catalog lookups are allowed here, because an error may have occurred. */
		set_session_role(session_before, superuser_before);
		SetUserIdAndSecContext(before.role, before.security);
	}
	PG_END_TRY();
	AtEOXact_GUC(false, before.guc_level);
}

bool rights_are_switched(void)
{
	return session_depth > 0 || InSecurityRestrictedOperation();
}

bool rights_are_nodedbs(void)
{
	Oid role;
	int security;

	GetUserIdAndSecContext(&role, &security);
	return (security & SECURITY_OWN_STATEMENTS) != 0 && role == BOOTSTRAP_SUPERUSERID;
}

char *rights_search_path(void)
{
	StringInfoData path;
	ListCell *lc;

	initStringInfo(&path);
	foreach (lc, fetch_search_path(false))
	{
		char *name = isAnyTempNamespace(lfirst_oid(lc)) ? NULL : get_namespace_name(lfirst_oid(lc));

		if (name != NULL)
			appendStringInfo(&path, "%s, ", quote_identifier(name));
	}
	appendStringInfoString(&path, "pg_temp");
	return path.data;
}
