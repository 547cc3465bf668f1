/*
 * backends.h: lists and signals the sessions of all nodes.
 *
 * A backend in any database can call these functions inside a transaction. The database does not
 * need the extension, and the node does not need a quorum. Results are allocated in the current
 * memory context.
 */
#ifndef NODEDB_BACKENDS_H
#define NODEDB_BACKENDS_H

#include "nodedb.h"

#include "core/wire/wire_backends.h"
#include "miscadmin.h"
#include "nodes/pg_list.h"

/* Which sessions to list. A field that is 0 or NULL matches all sessions. */
typedef struct BackendFilter
{
	NdNodeId node;
	int pid;
	const char *database;
	bool others_only; /* leave out this node */
} BackendFilter;

/*
 * Return the matching sessions as a list of WireBackend, regardless of the caller's privileges. The
 * list includes background processes and the calling backend.
 *
 * A node that is not connected, or does not answer within nodedb.commit_timeout, is reported at
 * level `elevel`, such as DEBUG1, WARNING or ERROR. Below ERROR, its sessions are left out.
 */
extern List *backends_list(BackendFilter filter, int elevel);

static inline bool backends_is_of_type(const WireBackend *backend, BackendType type)
{
	return backend->backend_type != NULL &&
		   strcmp(backend->backend_type, GetBackendTypeDesc(type)) == 0;
}

/* Whether this node has a role of this name, which may be NULL, whose privileges the user has. */
extern bool backends_has_privs_of(const char *role);

/* Raise 42501 unless PostgreSQL's rules allow the current user to cancel or terminate a session. */
extern void backends_check_privilege(const WireBackend *backend, bool terminate);

/*
 * Cancel the statement of a listed session, or terminate the session, without checking privileges.
 * Returns false if the session has ended since it was listed. If its node does not answer, this is
 * reported at level `elevel`, the result is false, and the signal may or may not have been sent.
 */
extern bool backends_signal(const WireBackend *backend, bool terminate, int elevel);

#endif
