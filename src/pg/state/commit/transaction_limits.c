/*
 * transaction_limits.c: nodedb.max_transaction_size and nodedb.bulk_keys, which limit how much log
 * space and memory one transaction can use on all nodes.
 *
 * Any user can lower them in a session, in a connection string or with ALTER ROLE. Exceeding the
 * value that an administrator has set (in the configuration file, or with ALTER DATABASE, ALTER
 * ROLE or SET) requires superuser or the SET privilege on the parameter. PostgreSQL has no such
 * kind of setting. These settings are therefore PGC_USERSET with a check hook, but PGC_SUSET while
 * a stored setting is being reset, because a reset can raise the value.
 *
 * Invariant: `given` always belongs to the value in effect. It is restored with that value by RESET
 * and at the end of transactions and functions.
 */
#include "transaction_limits.h"

#include "hooks.h"
#include "nodedb.h"
#include "util/setting_lookup.h"

#include "access/parallel.h"
#include "miscadmin.h"
#include "nodes/parsenodes.h"
#include "utils/acl.h"
#include "utils/guc.h"

int nodedb_max_transaction_size = 4096;
int nodedb_bulk_keys = 100000;

typedef struct GuardedLimit
{
	const char *name;
	int *value;
	const char *unit;
	int given;		/* the limit that an administrator has set */
	bool by_client; /* the connection set the value, and stored settings are not yet checked */
} GuardedLimit;

static GuardedLimit transaction_size = {"nodedb.max_transaction_size", &nodedb_max_transaction_size,
										" MB"};
static GuardedLimit bulk_keys = {"nodedb.bulk_keys", &nodedb_bulk_keys, ""};

static bool may_raise(const GuardedLimit *l)
{
	return pg_parameter_aclcheck(l->name, GetUserId(), ACL_SET) == ACLCHECK_OK;
}

/*
 * PostgreSQL reads the stored settings of the role and database, the most specific first, only
 * after the client's options, which override them. So the client's value is checked here.
 */
static void check_client(GuardedLimit *l, int stored)
{
	if (l->by_client && *l->value > stored && !may_raise(l))
		ereport(FATAL, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("permission denied to set parameter \"%s\"", l->name),
						errdetail("The connection requested a value above the limit for this "
								  "role.")));
	l->by_client = false;
}

static bool check_limit(GuardedLimit *l, const int *value, void **extra, GucSource source)
{
	int *given = guc_malloc(LOG, sizeof(int));

	if (given == NULL)
		return false;
	*given = *value;
	*extra = given;
	if (InitializingParallelWorker)
		return true;
	if (source >= PGC_S_GLOBAL && source <= PGC_S_DATABASE_USER)
		check_client(l, *value);
	if ((source != PGC_S_CLIENT && source < PGC_S_INTERACTIVE) || may_raise(l))
		return true;
	*given = l->given;
	l->by_client |= source == PGC_S_CLIENT;
	if (*value <= l->given)
		return true;
	guc_free(given);
	*extra = NULL;
	GUC_check_errcode(ERRCODE_INSUFFICIENT_PRIVILEGE);
	GUC_check_errmsg("permission denied to set parameter \"%s\"", l->name);
	GUC_check_errdetail("This limit protects other users of the cluster. Any user can lower it, "
						"or raise it up to %d%s.",
						l->given, l->unit);
	GUC_check_errhint("An administrator can raise the limit for a role, or use GRANT SET ON "
					  "PARAMETER.");
	return false;
}

bool check_transaction_size(int *value, void **extra, GucSource source)
{
	return check_limit(&transaction_size, value, extra, source);
}

void assign_transaction_size(int value, void *extra)
{
	transaction_size.given = *(int *) extra;
}

bool check_bulk_keys(int *value, void **extra, GucSource source)
{
	return check_limit(&bulk_keys, value, extra, source);
}

void assign_bulk_keys(int value, void *extra)
{
	bulk_keys.given = *(int *) extra;
}

void transaction_limits_lift_default(void)
{
	const struct config_int *setting = (struct config_int *) setting_lookup(transaction_size.name);

	if (setting->gen.source == PGC_S_DEFAULT && may_raise(&transaction_size))
		(void) set_config_option(transaction_size.name, psprintf("%d", setting->max), PGC_USERSET,
								 PGC_S_SESSION, GUC_ACTION_LOCAL, true, 0, false);
}

/* ---- stored settings ---- */

static bool resets_stored_setting(Node *stmt)
{
	VariableSetStmt *set = NULL;

	if (IsA(stmt, AlterRoleSetStmt))
		set = ((AlterRoleSetStmt *) stmt)->setstmt;
	else if (IsA(stmt, AlterDatabaseSetStmt))
		set = ((AlterDatabaseSetStmt *) stmt)->setstmt;
	return set != NULL && set->kind != VAR_SET_VALUE && set->kind != VAR_SET_CURRENT;
}

static void set_context(GucContext context)
{
	setting_lookup(transaction_size.name)->context = context;
	setting_lookup(bulk_keys.name)->context = context;
}

void transaction_limits_utility(UtilityCall *call)
{

	if (!resets_stored_setting(call->pstmt->utilityStmt))
	{
		utility_next(call);
		return;
	}
	set_context(PGC_SUSET);
	PG_TRY();
	{
		utility_next(call);
	}
	PG_FINALLY();
	{
		set_context(PGC_USERSET);
	}
	PG_END_TRY();
}
