/*
 * local.c: describes and signals this node's sessions (local.h).
 *
 * The SQL function behind pg_stat_activity needs a database, so this file reads the same shared
 * memory itself. Databases and roles are described by name, because OIDs can differ between nodes.
 */
#include "local.h"

#include "shmem.h"

#include <netdb.h>
#include <signal.h>

#include "commands/dbcommands.h"
#include "common/ip.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "postmaster/bgworker.h"
#include "storage/procarray.h"
#include "utils/builtins.h"
#include "utils/lsyscache.h"

static const char *copy_string(const char *string)
{
	return string != NULL ? pstrdup(string) : NULL;
}

static const char *state_name(BackendState state)
{
	static const char *const names[] = {
		[STATE_IDLE] = "idle",
		[STATE_RUNNING] = "active",
		[STATE_IDLEINTRANSACTION] = "idle in transaction",
		[STATE_IDLEINTRANSACTION_ABORTED] = "idle in transaction (aborted)",
		[STATE_FASTPATH] = "fastpath function call",
		[STATE_DISABLED] = "disabled",
	};

	return state < lengthof(names) ? names[state] : NULL;
}

static void describe_client(const SockAddr *client, WireBackend *backend)
{
	int family = client->addr.ss_family;
	char host[NI_MAXHOST];
	char port[NI_MAXSERV];

	if (family == AF_UNIX)
		backend->client_port = -1;
	else if ((family == AF_INET || family == AF_INET6) &&
			 pg_getnameinfo_all(&client->addr, (int) client->salen, host, sizeof(host), port,
								sizeof(port), NI_NUMERICHOST | NI_NUMERICSERV) == 0)
	{
		clean_ipv6_addr(family, host);
		backend->client_addr = pstrdup(host);
		backend->client_port = pg_strtoint32(port);
	}
}

static void describe_wait(WireBackend *backend)
{
	volatile PGPROC *proc = BackendPidGetProc(backend->pid);
	const PGPROC *leader;
	uint32 event;

	if (proc == NULL)
		proc = AuxiliaryPidGetProc(backend->pid);
	if (proc == NULL)
		return;
	event = proc->wait_event_info;
	backend->wait_event_type = copy_string(pgstat_get_wait_event_type(event));
	backend->wait_event = copy_string(pgstat_get_wait_event(event));
	leader = proc->lockGroupLeader;
	if (leader != NULL && leader != proc)
		backend->leader_pid = leader->pid;
}

static WireBackend *describe_backend(const PgBackendStatus *status, const char *database)
{
	WireBackend *backend = palloc(sizeof(WireBackend));
	bool has_role = OidIsValid(status->st_userid);

	*backend = (WireBackend){
		.node = nodedb_shared->self,
		.pid = status->st_procpid,
		.superuser = !has_role || superuser_arg(status->st_userid),
		.backend_start = status->st_proc_start_timestamp,
		.xact_start = status->st_backendType != B_WAL_SENDER ? status->st_xact_start_timestamp : 0,
		.query_start = status->st_activity_start_timestamp,
		.state_change = status->st_state_start_timestamp,
		.database = database,
		.role = has_role ? GetUserNameFromId(status->st_userid, true) : NULL,
		.application_name = copy_string(status->st_appname),
		.state = state_name(status->st_state),
		.query = copy_string(status->st_activity_raw),
		.backend_type = copy_string(status->st_backendType == B_BG_WORKER
										? GetBackgroundWorkerTypeByPid(status->st_procpid)
										: GetBackendTypeDesc(status->st_backendType))};
	describe_client(&status->st_clientaddr, backend);
	describe_wait(backend);
	return backend;
}

static bool process_matches(const PgBackendStatus *status, const WireBackendsMessage *request)
{
	return status->st_procpid > request->after_pid &&
		   (request->pid == 0 || status->st_procpid == request->pid) &&
		   (request->backend_start == 0 ||
			status->st_proc_start_timestamp == request->backend_start);
}

/* Like PostgreSQL, signal the whole process group, and never an auxiliary process. */
static bool send_signal(int pid, WireBackendsKind kind)
{
	return BackendPidGetProc(pid) != NULL &&
		   kill(-pid, kind == WIRE_BACKENDS_TERMINATE ? SIGTERM : SIGINT) == 0;
}

static int compare_pids(const ListCell *a, const ListCell *b)
{
	return ((WireBackend *) lfirst(a))->pid - ((WireBackend *) lfirst(b))->pid;
}

List *backends_execute_locally(const WireBackendsMessage *request)
{
	List *backends = NIL;

	pgstat_clear_backend_activity_snapshot();
	for (int i = 1; i <= pgstat_fetch_stat_numbackends(); i++)
	{
		const PgBackendStatus *status = pg_backend_status(i);
		const char *database;

		if (!process_matches(status, request))
			continue;
		database =
			OidIsValid(status->st_databaseid) ? get_database_name(status->st_databaseid) : NULL;
		if (request->database != NULL &&
			(database == NULL || strcmp(database, request->database) != 0))
			continue;
		if (request->kind == WIRE_BACKENDS_LIST || send_signal(status->st_procpid, request->kind))
			backends = lappend(backends, describe_backend(status, database));
	}
	list_sort(backends, compare_pids);
	return backends;
}

CallStatus backends_serve(CallRequest *call, NdBuf *reply)
{
	WireBackendsMessage header = {.kind = WIRE_BACKENDS_LAST_PAGE};
	WireBackendsMessage request;
	List *backends;
	ListCell *cell;

	if (wire_backends_decode(call->body.p, nd_reader_left(&call->body), &request) != ND_OK ||
		!wire_backends_is_request(request.kind))
		return CALL_UNSUPPORTED;
	backends = backends_execute_locally(&request);
	wire_backends_put(reply, &header);
	foreach (cell, backends)
	{
		size_t len = reply->len;

		if (((WireBackend *) lfirst(cell))->pid != MyProcPid)
			wire_backends_put_backend(reply, lfirst(cell));
		if (reply->len > WIRE_BACKENDS_REPLY_BYTES_MAX)
		{
			header.kind = WIRE_BACKENDS_PAGE;
			reply->len = 0;
			wire_backends_put(reply, &header);
			reply->len = len;
			break;
		}
	}
	return CALL_OK;
}
