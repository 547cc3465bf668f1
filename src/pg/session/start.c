/*
 * start.c: refuses new sessions while this node cannot serve them (../state/member/serving.h).
 *
 * The refusal has SQLSTATE 57P03, as during crash recovery, so a client with several hosts tries the next one. It applies to replicated databases only.
 *
 * Invariants:
 * 1. No session whose read_consistency is bounded, transaction, strong, leased or fenced at its connection begins before everything up to a read index asked for after the start is shown here.
 *    Names are looked up before a statement could wait for a read index, so the session would miss a table that was created while the node was down.
 * 2. Only a starting node makes a client wait here, and never longer than nodedb.commit_timeout. The client's password must still be valid after the wait.
 * 3. "local" and "session" promise nothing about others' changes and are always admitted. On a drained node (raft_worker/drain.c), ALTER ROLE and ALTER DATABASE do not count,
 *    because an application's clients must leave that node.
 * 4. Administrators, monitoring and replication are admitted unless the node is starting or drained. They then learn why it refuses their statements.
 *    A starting node admits them too once it is stuck (../state/applier/stuck.h), as an exception to invariant 1.
 * 5. A server that is not a member of a cluster admits everybody, unless it has nodedb.peers. Such a server refuses sessions in all databases until it has caught up for the first time.
 */
#include "session.h"

#include "hooks.h"
#include "state/member/membership.h"
#include "state/member/assembly.h"
#include "state/member/databases.h"
#include "greeting.h"
#include "state/member/health.h"
#include "read_view.h"
#include "state/replica/replicas.h"
#include "state/replica/routes.h"
#include "state/member/serving.h"
#include "shmem.h"
#include "stale_login.h"
#include "stale_schema.h"
#include "state/applier/stuck.h"
#include "state/member/witness.h"
#include "wait.h"

/* Kerberos' headers are not wanted for this; Port has a pointer in their place, so that its layout is the same. */
#undef ENABLE_GSS
#include "catalog/pg_authid.h"
#include "libpq/libpq-be.h"
#include "miscadmin.h"
#include "postmaster/postmaster.h"
#include "replication/walsender.h"
#include "utils/acl.h"
#include "utils/guc.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

#define POLL_MS 10
#define REPAIR_AFTER_MS 2000	/* an applier also fails briefly while it renames local objects */
#define START_WAIT_MS 1000		/* for an application, which may have other hosts to try */

#define LOCAL_READS_HINT "Use another node, or connect with the option -c nodedb.read_consistency=local."

/* ---- what the client asks for ---- */

/* The value of nodedb.read_consistency, if this is it. */
static void
look_at(char *name, char *value, char **level)
{
	if (name != NULL && value != NULL && pg_strcasecmp(name, "nodedb.read_consistency") == 0)
		*level = value;
}

/* "-c name=value", "-cname=value", "--name=value", as PostgresMain reads them */
static void
look_at_options(const char *options, char **level)
{
	char	   *copy = pstrdup(options);
	char	  **words = palloc(sizeof(char *) * (strlen(options) / 2 + 2));
	int			n = 0;

	pg_split_opts(words, &n, copy);
	for (int i = 0; i < n; i++)
	{
		char	   *assignment;
		char	   *name;
		char	   *value;

		if (strcmp(words[i], "-c") == 0 && i + 1 < n)
			assignment = words[++i];
		else if (strncmp(words[i], "-c", 2) == 0 || strncmp(words[i], "--", 2) == 0)
			assignment = words[i] + 2;
		else
			continue;
		ParseLongOption(assignment, &name, &value);
		look_at(name, value, level);
	}
}

static bool
wants_newest(Port *port)
{
	char	   *level = NULL;

	if (port->cmdline_options != NULL)
		look_at_options(port->cmdline_options, &level);
	/* Names and values in turn; they come behind the command line there, too. */
	for (int i = 0; i + 1 < list_length(port->guc_options); i += 2)
		look_at(list_nth(port->guc_options, i), list_nth(port->guc_options, i + 1), &level);
	if (level == NULL)
		return nodedb_read_consistency >= READ_BOUNDED;
	return pg_strcasecmp(level, "bounded") == 0 || pg_strcasecmp(level, "strong") == 0 || pg_strcasecmp(level, "leased") == 0 ||
		pg_strcasecmp(level, "fenced") == 0 || pg_strcasecmp(level, "transaction") == 0;
}

/* Superusers have the privileges of every role. This reads only shared catalogs. */
static bool
is_privileged(Port *port)
{
	Oid			role = get_role_oid(port->user_name, true);

	return am_walsender || (OidIsValid(role) && has_privs_of_role(role, ROLE_PG_MONITOR));
}

/* ---- waiting ---- */

static bool
starting(void)
{
	MemberState state = (MemberState) pg_atomic_read_u32(&nodedb_shared->member_state);

	return (state == MEMBER_STARTING || state == MEMBER_RUNNING) && !pg_atomic_read_u32(&nodedb_shared->caught_up);
}

/* Such a node does not catch up until an administrator has connected and repaired it. */
static bool
admits_for_repair(Port *port)
{
	return stuck_for(REPAIR_AFTER_MS) && is_privileged(port);
}

/* How far this node is, as a sentence. */
static char *
progress(void)
{
	uint32		n = pg_atomic_read_u32(&nodedb_shared->n_groups);
	char	   *text = NULL;

	if (pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_STARTING)
	{
		LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
		text = psprintf("The node's state is: %s.", nodedb_shared->state_text[0] ? nodedb_shared->state_text : "waiting for its raft worker");
		LWLockRelease(nodedb_shared->status_lock);
		return text;
	}
	for (NdGroupId g = 2; g < n; g++)
	{
		NodeGroupReplicas replicas;

		replicas_get(g, &replicas);
		if (replicas.blocks_schema_change && routes_is_unavailable(g))
			return psprintf("Data group %u has no majority. This node has a replica of it, and cannot apply a schema change that it has missed until that group returns or is recovered.", g);
		if (!replicas_group_is_remote(g) && !replicas.rows_wanted)
			return psprintf("The node is dropping its outdated rows of data group %u.", g);
	}
	for (NdGroupId g = 0; g < n; g++)
	{
		uint64		applied = nodedb_watermark(g);
		uint64		wanted;

		SpinLockAcquire(&nodedb_shared->read_lock);
		wanted = nodedb_groups[g].start_index;
		SpinLockRelease(&nodedb_shared->read_lock);
		if (applied < wanted && !replicas_group_is_remote(g))
			return psprintf("Group %u is applied up to entry " UINT64_FORMAT ", but entry " UINT64_FORMAT " is required.", g, applied, wanted);
	}
	if (serving_check().reason == SERVING_NOT_APPLYING)
		return pstrdup(serving_check().detail);
	return "No majority of the cluster's nodes has answered.";
}

/* Wait for a while for a starting node to catch up, and return whether it is no longer starting. */
static bool
await_start(Port *port)
{
	static TimestampTz end = 0;	/* a login may wait twice */
	const char *password = stale_login_password(port->user_name);
	bool		privileged = is_privileged(port);
	/* Not as long as PostgreSQL itself waits for a client's authentication: its message would not say why. */
	int			timeout_ms = Min(nodedb_commit_timeout, AuthenticationTimeout * 500);

	/* Debian's pg_ctlcluster tests a start with ten logins to this database, and would block for the sum of their waits. */
	if (strcmp(port->database_name, "template1") == 0)
		timeout_ms = 0;
	if (end == 0)
		end = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), privileged ? timeout_ms : Min(timeout_ms, START_WAIT_MS));
	ConditionVariablePrepareToSleep(&nodedb_shared->applied_cv);
	while (starting())
	{
		long		left = TimestampDifferenceMilliseconds(GetCurrentTimestamp(), end);

		if (left <= 0 || (privileged ? stuck_for(REPAIR_AFTER_MS) : stuck_now() || serving_check().reason != SERVING_STARTING))
			break;
		(void) ConditionVariableTimedSleep(&nodedb_shared->applied_cv, Min(left, POLL_MS), PG_WAIT_EXTENSION);
	}
	ConditionVariableCancelSleep();
	if (starting())
		return false;
	/* What the last of these commits changed in the catalogues is told to us by now. */
	wait_watermark(1, 0, 0);
	stale_login_recheck_password(port->user_name, password);
	return true;
}

/* ---- refusing ---- */

static void
refuse_as_starting(void)
{
	ereport(FATAL,
			(errcode(ERRCODE_CANNOT_CONNECT_NOW),
			 errmsg("this node is starting and has not caught up with the cluster"),
			 errdetail("%s", progress()),
			 errhint("Wait, use another node, or connect with the option -c nodedb.read_consistency=local to see an older state.")));
}

static void
refuse_if_drained(void)
{
	/* A decommissioned node is still marked as drained, but cannot be resumed. */
	if (pg_atomic_read_u32(&nodedb_health->drain_refuses) && serving_check().reason != SERVING_REMOVED)
		ereport(FATAL,
				(errcode(ERRCODE_CANNOT_CONNECT_NOW),
				 errmsg("this node is drained and does not accept new clients"),
				 errdetail("An administrator has drained the node."),
				 errhint(LOCAL_READS_HINT " To return this node to service, run SELECT nodedb.resume_node(%u) on any node.", nodedb_shared->self)));
}

static void
refuse_as_not_serving(const Serving *serving)
{
	ereport(FATAL,
			(errcode(ERRCODE_CANNOT_CONNECT_NOW),
			 errmsg("this node %s and does not accept new clients", serving_reason_predicate(serving->reason)),
			 errdetail("%s", serving->detail),
			 errhint(LOCAL_READS_HINT " %s", serving->hint)));
}

/* Even a failed login gets this error, because the server does not have the cluster's roles yet. */
static void
refuse_if_assembling(Port *port)
{
	bool		is_new_node = nodedb_peers[0] != '\0' && nodedb_shared->incarnation == 1 && starting();

	if ((assembly_is_pending() || is_new_node) && wants_newest(port))
		ereport(FATAL,
				(errcode(ERRCODE_CANNOT_CONNECT_NOW),
				 errmsg("this server has not joined its cluster yet"),
				 errdetail("The server joins or creates a cluster automatically, because nodedb.peers is set."),
				 errhint(LOCAL_READS_HINT " The server log says what the server is waiting for.")));
}

/* What start_authentication() has found, for check_with_settings(). */
static struct
{
	Serving		serving;
	bool		starting;
	bool		privileged;
}			login;

static void
check_with_settings(void)
{
	if (nodedb_read_consistency < READ_BOUNDED)
		return;
	if (login.starting)
		refuse_as_starting();
	if (!login.privileged)
		refuse_as_not_serving(&login.serving);
	/* Such a consumer can use another node, but libpq tries the next host only after a failed login. */
	if (am_db_walsender && nodedb_stream_positions == POSITIONS_LOG && serving_misses_commits(login.serving.reason))
		refuse_as_not_serving(&login.serving);
}

/* The role or the database may have been created while this node was down or lagging. */
static void
check_names(Port *port)
{
	if ((starting() || witness_is_self()) && port->database_name[0] != '\0')
	{
		DatabaseAtLogin database = databases_look_up_at_login(port->database_name);
		Serving		serving = serving_check();

		/* A witness never gets the application's databases. */
		if (!database.exists && witness_is_self() && !am_walsender)
			refuse_as_not_serving(&serving);
		if (!database.exists && (database.others_marked || nodedb_scope == SCOPE_SERVER) && starting() && wants_newest(port) && !await_start(port))
			refuse_as_starting();
	}
	stale_login_await_names(port->user_name, port->database_name);
}

static bool
is_replicated(Port *port)
{
	if (strcmp(port->database_name, nodedb_database) == 0)
		return true;
	if (port->database_name[0] == '\0' || pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_NONE)
		return false;
	return databases_look_up_at_login(port->database_name).marked;
}

void
start_authentication(Port *port, int status)
{
	if (status != STATUS_EOF && nodedb_shared != NULL)
		refuse_if_assembling(port);
	if (status == STATUS_ERROR && nodedb_shared != NULL)
		stale_login_note_failure();
	if (status != STATUS_OK || nodedb_shared == NULL)
		return;
	membership_refuse_pg_upgrade();
	read_view_session_starts();
	check_names(port);
	if (!is_replicated(port))
		return;
	stale_schema_watch_session();
	login.starting = starting();
	if (wants_newest(port))
	{
		refuse_if_drained();
		login.starting = login.starting && !await_start(port);
		refuse_if_drained();
	}
	login.starting = login.starting && !admits_for_repair(port);
	login.serving = serving_check();
	if (!login.starting && !login.serving.refuses)
		return;
	login.privileged = is_privileged(port);
	greeting_intercept(check_with_settings);
}
