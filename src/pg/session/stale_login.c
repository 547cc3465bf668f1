/*
 * stale_login.c: reports 57P03 instead of a login failure that outdated roles or databases may have
 * caused (stale_login.h).
 *
 * PostgreSQL checks a login against this node's catalogs. A node that is joining or lagging may lack
 * a role, a password or a database, and libpq tries its next host only after 57P03. So a node that
 * is not ready reports every failed login in that way. A ready node first confirms that it has all
 * acknowledged schema changes, because their commits wait for it only for nodedb.schema_wait.
 *
 * Invariants:
 * 1. A login that PostgreSQL refuses stays refused. Only the report changes, and both the client
 *    and the server log still get the original message.
 * 2. After a failed authentication, neither the answer nor the wait depends on the role's name, so
 *    they do not reveal whether the role exists.
 * 3. A login with an existing role and database that succeeds does not wait here.
 */
#include "stale_login.h"

#include "hooks.h"
#include "placement.h"
#include "state/applier/stuck.h"
#include "state/commit/read_index.h"
#include "state/member/databases.h"
#include "state/member/serving.h"
#include "wait.h"

#include "libpq/crypt.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/inval.h"
#include "utils/snapmgr.h"
#include "utils/syscache.h"
#include "utils/timestamp.h"

#define CONFIRM_MS 1000
#define POLL_MS 10

#define STALE_MESSAGE "this node %s, so its roles and databases may be out of date"
#define STALE_HINT "Wait, or use another node."
#define LAGS "has not caught up with the cluster"

/* Why this login's failure is in doubt, as a predicate that can follow "this node", or NULL. */
static const char *doubt = NULL;
/* Whether any role has changed since this backend began to read catalogs. */
static bool roles_changed = false;

static void note_role_change(Datum arg, int cache, uint32 hash)
{
	roles_changed = true;
}

void stale_login_init(void)
{
	CacheRegisterSyscacheCallback(AUTHNAME, note_role_change, (Datum) 0);
}

static void refresh_catalogs(void)
{
	AcceptInvalidationMessages();
	InvalidateCatalogSnapshot();
}

static const char *doubt_from_readiness(void)
{
	Serving serving = serving_check();

	if (serving.refuses)
		return serving_reason_predicate(serving.reason);
	return stuck_now() ? serving_reason_predicate(SERVING_NOT_APPLYING) : NULL;
}

/* Every schema change has a part in the default group. */
static bool await_schema_changes(void)
{
	TimestampTz end = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), CONFIRM_MS);
	uint64 indexes[PLACEMENT_DEFAULT + 1];
	ReadIndexRequest request;
	ReadIndexState state;
	uint32 ends;

	read_index_ask(&request, lengthof(indexes), false, bms_make_singleton(PLACEMENT_DEFAULT));
	while ((state = read_index_poll(&request, lengthof(indexes), indexes, &ends)) !=
		   READ_INDEX_DONE)
	{
		CHECK_FOR_INTERRUPTS();
		if (state == READ_INDEX_FAILED || GetCurrentTimestamp() >= end)
			return false;
		(void) read_index_sleep(&request, ends, POLL_MS);
	}
	return wait_watermark_briefly(
		PLACEMENT_DEFAULT, indexes[PLACEMENT_DEFAULT],
		(int) TimestampDifferenceMilliseconds(GetCurrentTimestamp(), end));
}

/* Bring the catalogs up to date, or set `doubt`. */
static void catch_up_catalogs(void)
{
	doubt = doubt_from_readiness();
	if (doubt != NULL || pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_RUNNING)
		return;
	if (!await_schema_changes())
		doubt = LAGS;
	refresh_catalogs();
}

void stale_login_note_failure(void)
{
	catch_up_catalogs();
	if (doubt == NULL && roles_changed && serving_check().reason != SERVING_NOT_A_MEMBER)
		doubt = "has applied a change of roles during the login";
}

static const char *find_missing_name(const char *role, const char *database)
{
	if (!OidIsValid(get_role_oid(role, true)))
		return psprintf("role \"%s\"", role);
	/* Physical replication names no database. */
	if (database[0] != '\0' && !databases_look_up_at_login(database).exists)
		return psprintf("database \"%s\"", database);
	return NULL;
}

/* PostgreSQL's own error would follow AuthenticationOk, after which libpq tries no other host. */
void stale_login_await_names(const char *role, const char *database)
{
	const char *missing;

	if (serving_check().reason == SERVING_NOT_A_MEMBER || find_missing_name(role, database) == NULL)
		return;
	catch_up_catalogs();
	missing = find_missing_name(role, database);
	if (doubt != NULL && missing != NULL)
		ereport(FATAL,
				(errcode(ERRCODE_CANNOT_CONNECT_NOW), errmsg(STALE_MESSAGE, doubt),
				 errdetail("The %s does not exist on this node.", missing), errhint(STALE_HINT)));
	doubt = NULL;
}

const char *stale_login_password(const char *role)
{
	const char *detail;
	const char *password = get_role_password(role, &detail);

	return password != NULL ? password : "";
}

void stale_login_recheck_password(const char *role, const char *checked)
{
	refresh_catalogs();
	if (strcmp(stale_login_password(role), checked) != 0)
		ereport(FATAL, (errcode(ERRCODE_CANNOT_CONNECT_NOW),
						errmsg("the password of role \"%s\" changed during the login", role),
						errdetail("This node was catching up with the cluster."),
						errhint("Connect again.")));
}

static bool depends_on_catalogs(int code)
{
	return ERRCODE_TO_CATEGORY(code) == ERRCODE_INVALID_AUTHORIZATION_SPECIFICATION ||
		   code == ERRCODE_UNDEFINED_DATABASE || code == ERRCODE_INSUFFICIENT_PRIVILEGE;
}

void stale_login_emit_log(ErrorData *error)
{
	if (error->elevel != FATAL || MyProcPort == NULL || !IsInitProcessingMode() ||
		nodedb_shared == NULL || !depends_on_catalogs(error->sqlerrcode))
		return;
	if (doubt == NULL)
		doubt = doubt_from_readiness();
	if (doubt == NULL)
		return;
	error->detail = psprintf("The login failed with SQLSTATE %s: %s.",
							 unpack_sql_state(error->sqlerrcode), error->message);
	/* The log's detail says whether the role exists, so the client must not get it. */
	if (error->detail_log != NULL)
		error->detail_log = psprintf("%s\n%s", error->detail, error->detail_log);
	error->sqlerrcode = ERRCODE_CANNOT_CONNECT_NOW;
	error->message = psprintf(STALE_MESSAGE, doubt);
	error->hint = pstrdup(STALE_HINT);
}
