/*
 * transaction_limits.c: nodedb.max_transaction_size and nodedb.bulk_keys: what one transaction may cost the log
 * and the memory of all nodes.
 *
 * Everybody may lower them, in a session, a connection string or ALTER ROLE. Above what an
 * administrator has given (configuration file, ALTER DATABASE, ALTER ROLE, SET) only superusers get,
 * and who has GRANT SET ON PARAMETER. PostgreSQL has no such kind of setting: it is PGC_USERSET with
 * a check of the value, but PGC_SUSET while a stored setting is taken back, for that lifts it.
 *
 * Invariant: `given` belongs to the value that is in force, and comes and goes with it, also by
 * RESET and at the end of transactions and functions.
 */
#include "transaction_limits.h"

#include "nodedb.h"

#include "access/parallel.h"
#include "miscadmin.h"
#include "nodes/parsenodes.h"
#include "tcop/utility.h"
#include "utils/acl.h"
#include "utils/guc.h"
#include "utils/guc_tables.h"

int nodedb_max_transaction_size = 4096;
int nodedb_bulk_keys = 100000;

typedef struct Guarded
{
	const char *name;
	int *value;
	const char *unit;
	int given;		/* by an administrator */
	bool by_client; /* the value comes with the connection, and stored ones have not been seen */
	struct config_generic *setting;
} Guarded;

static Guarded transaction_size = {"nodedb.max_transaction_size", &nodedb_max_transaction_size,
								   " MB"};
static Guarded bulk_keys = {"nodedb.bulk_keys", &nodedb_bulk_keys, ""};

static ProcessUtility_hook_type prev_utility = NULL;

static bool may_lift(const Guarded *l)
{
	return pg_parameter_aclcheck(l->name, GetUserId(), ACL_SET) == ACLCHECK_OK;
}

/*
 * PostgreSQL reads what is stored for role and database, the most special first, behind what the
 * client asks for, which is stronger.
 */
static void check_client(Guarded *l, int stored)
{
	if (l->by_client && *l->value > stored && !may_lift(l))
		ereport(FATAL, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("permission denied to set parameter \"%s\"", l->name),
						errdetail("The connection requested a value above the limit for this "
								  "role.")));
	l->by_client = false;
}

static bool check(Guarded *l, const int *value, void **extra, GucSource source)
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
	if ((source != PGC_S_CLIENT && source < PGC_S_INTERACTIVE) || may_lift(l))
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

static bool check_transaction_size(int *value, void **extra, GucSource source)
{
	return check(&transaction_size, value, extra, source);
}

static void assign_transaction_size(int value, void *extra)
{
	transaction_size.given = *(int *) extra;
}

static bool check_bulk_keys(int *value, void **extra, GucSource source)
{
	return check(&bulk_keys, value, extra, source);
}

static void assign_bulk_keys(int value, void *extra)
{
	bulk_keys.given = *(int *) extra;
}

/* ---- stored settings ---- */

static bool takes_back(Node *stmt)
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
	transaction_size.setting->context = context;
	bulk_keys.setting->context = context;
}

static void process_utility(PlannedStmt *plan, const char *text, bool read_only,
							ProcessUtilityContext context, ParamListInfo params,
							QueryEnvironment *environment, DestReceiver *dest,
							QueryCompletion *completion)
{
	ProcessUtility_hook_type next = prev_utility ? prev_utility : standard_ProcessUtility;

	if (!takes_back(plan->utilityStmt))
	{
		next(plan, text, read_only, context, params, environment, dest, completion);
		return;
	}
	set_context(PGC_SUSET);
	PG_TRY();
	{
		next(plan, text, read_only, context, params, environment, dest, completion);
	}
	PG_FINALLY();
	{
		set_context(PGC_USERSET);
	}
	PG_END_TRY();
}

static void find_setting(Guarded *l)
{
	int n;
	struct config_generic **all = pg_all_settings(&n);

	for (int i = 0; i < n; i++)
		if (strcmp(all[i]->name, l->name) == 0)
			l->setting = all[i];
}

void transaction_limits_init(void)
{
	DefineCustomIntVariable(
		transaction_size.name,
		"Largest amount of changes of one transaction; more is refused before commit.",
		"Lower it to protect the log and the other nodes from bulk loads, raise it for bulk loads. "
		"Only an administrator can raise it above what he has set.",
		transaction_size.value, 4096, 1, 1024 * 1024, PGC_USERSET, GUC_UNIT_MB,
		check_transaction_size, assign_transaction_size, NULL);
	DefineCustomIntVariable(
		bulk_keys.name,
		"Number of certification keys of one transaction above which whole tables are certified "
		"instead of rows.",
		"Lower it to save memory on all nodes, raise it so that larger transactions do not "
		"conflict with other writers of the same table. Only an administrator can raise it above "
		"what he has set.",
		bulk_keys.value, 100000, 100, 10000000, PGC_USERSET, 0, check_bulk_keys, assign_bulk_keys,
		NULL);
	find_setting(&transaction_size);
	find_setting(&bulk_keys);
	prev_utility = ProcessUtility_hook;
	ProcessUtility_hook = process_utility;
}
