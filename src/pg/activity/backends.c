/*
 * backends.c: asks each node in turn for its sessions, or to signal one (backends.h).
 *
 * Invariants:
 * 1. Privileges are checked on the caller's node, against the name of the session's role. The other
 *    node trusts the request, as it trusts log entries.
 * 2. A signal names the session's start time, so it reaches only the session that was checked, even
 *    if the process ID has been reused.
 */
#include "backends.h"

#include "local.h"

#include "state/member/mailbox.h"

#include "catalog/pg_authid_d.h"
#include "miscadmin.h"
#include "utils/acl.h"

/* Returns NULL and decodes a copy of the reply into *reply, or returns the reason for a failure. */
static const char *call_node(NdNodeId node, const WireBackendsMessage *request,
							 WireBackendsMessage *reply)
{
	NodeCall call = {.command = CALL_SESSIONS,
					 .node = node,
					 .timeout_ms = nodedb_commit_timeout,
					 .needs_connection = true};
	const char *failure;
	NdReader body;
	Size len;

	wire_backends_put(mailbox_begin(), request);
	if ((failure = mailbox_call(call, true, &body)) != NULL)
		return failure;
	len = nd_reader_left(&body);
	if (wire_backends_decode(memcpy(palloc(len), body.p, len), len, reply) != ND_OK)
		return "The node sent an invalid reply.";
	return NULL;
}

/* Append all pages of a node's reply to *backends. Returns NULL, or the reason for a failure. */
static const char *execute_on_node(NdNodeId node, WireBackendsMessage request, List **backends)
{
	WireBackendsMessage reply = {.kind = WIRE_BACKENDS_PAGE};
	WireBackend backend;
	List *received = NIL;

	if (node == nodedb_shared->self)
	{
		*backends = list_concat(*backends, backends_execute_locally(&request));
		return NULL;
	}
	while (reply.kind == WIRE_BACKENDS_PAGE)
	{
		const char *failure = call_node(node, &request, &reply);

		if (failure != NULL)
			return failure;
		while (wire_backends_next(&reply, &backend))
		{
			backend.node = node;
			request.after_pid = backend.pid;
			received =
				lappend(received, memcpy(palloc(sizeof(backend)), &backend, sizeof(backend)));
		}
	}
	*backends = list_concat(*backends, received);
	return NULL;
}

/* The data nodes' IDs. This node is always among them, as 0 if it is in no cluster. */
static List *member_ids(void)
{
	List *ids = NIL;

	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
		if (!nodedb_shared->members[i].witness)
			ids = lappend_int(ids, (int) nodedb_shared->members[i].node);
	LWLockRelease(nodedb_shared->status_lock);
	return list_append_unique_int(ids, (int) nodedb_shared->self);
}

static bool members_are_unknown(void)
{
	return nodedb_shared->n_members == 0 &&
		   pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_NONE;
}

List *backends_list(BackendFilter filter, int elevel)
{
	WireBackendsMessage request = {
		.kind = WIRE_BACKENDS_LIST, .pid = filter.pid, .database = filter.database};
	List *nodes = member_ids();
	List *backends = NIL;
	ListCell *cell;

	if (members_are_unknown())
		ereport(elevel, (errcode(ERRCODE_CANNOT_CONNECT_NOW),
						 errmsg("could not get the sessions of other nodes"),
						 errdetail("This node is not running as a member of its cluster."),
						 errhint("See nodedb.status().")));
	else if (filter.node != 0 && !list_member_int(nodes, (int) filter.node))
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_OBJECT),
						errmsg("node %d is not a member of the cluster", (int) filter.node),
						errhint("The view nodedb.nodes lists the members.")));
	foreach (cell, nodes)
	{
		NdNodeId node = (NdNodeId) lfirst_int(cell);
		const char *failure = NULL;

		if ((filter.node == 0 || filter.node == node) &&
			!(filter.others_only && node == nodedb_shared->self))
			failure = execute_on_node(node, request, &backends);
		if (failure != NULL)
			ereport(elevel, (errcode(ERRCODE_CANNOT_CONNECT_NOW),
							 errmsg("could not get the sessions of node %u", node),
							 errdetail("%s", failure), errhint("See nodedb.status().")));
	}
	return backends;
}

bool backends_has_privs_of(const char *role)
{
	Oid oid = role != NULL ? get_role_oid(role, true) : InvalidOid;

	return OidIsValid(oid) && has_privs_of_role(GetUserId(), oid);
}

void backends_check_privilege(const WireBackend *backend, bool terminate)
{
	/* The role pg_signal_autovacuum_worker exists from PostgreSQL 18 on. */
	if (superuser() || (backends_is_of_type(backend, B_AUTOVAC_WORKER) &&
						backends_has_privs_of("pg_signal_autovacuum_worker")))
		return;
	if (!backend->superuser && (backends_has_privs_of(backend->role) ||
								has_privs_of_role(GetUserId(), ROLE_PG_SIGNAL_BACKEND)))
		return;
	ereport(ERROR,
			(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
			 errmsg("permission denied to %s process %d on node %u",
					terminate ? "terminate" : "cancel the query of", backend->pid, backend->node),
			 backend->superuser
				 ? errdetail("Only a superuser may signal a superuser's process.")
				 : errdetail("You need the privileges of the process's role or of the role "
							 "pg_signal_backend.")));
}

bool backends_signal(const WireBackend *backend, bool terminate, int elevel)
{
	WireBackendsMessage request = {.kind =
									   terminate ? WIRE_BACKENDS_TERMINATE : WIRE_BACKENDS_CANCEL,
								   .pid = backend->pid,
								   .backend_start = backend->backend_start};
	List *signaled = NIL;
	const char *failure = execute_on_node(backend->node, request, &signaled);

	if (failure != NULL)
		ereport(elevel,
				(errcode(ERRCODE_CANNOT_CONNECT_NOW),
				 errmsg("could not signal process %d on node %u", backend->pid, backend->node),
				 errdetail("%s", failure),
				 errhint("The signal may have been delivered. See nodedb.sessions.")));
	return signaled != NIL;
}
