/*
 * locks.c: terminates processes whose advisory locks the cluster has released, and publishes all
 * advisory locks for the view.
 *
 * The other nodes release a node's locks when it has been unreachable (src/node/orphan.c). Nothing
 * that such a session proposes can commit (core/certifier/advisory.c). Without termination,
 * however, it would keep its locks on this node and continue its work outside the database.
 */
#include "locks.h"

#include <signal.h>

#include "state/commit/lock_sessions.h"
#include "node/locks.h"
#include "placement.h"
#include "worker.h"

static void terminate_holder(uint32 slot)
{
	if (pg_atomic_read_u32(&lock_sessions->sessions[slot].holds) == 0 ||
		pg_atomic_exchange_u32(&lock_sessions->sessions[slot].lost, 1) != 0)
		return;
	ereport(LOG, (errmsg("nodedb: terminating process %d because it has lost its advisory locks",
						 nodedb_slots[slot].pid),
				  errdetail("This node was disconnected from the other nodes, which continued "
							"without it.")));
	kill(nodedb_slots[slot].pid, SIGTERM);
}

void locks_ended(TxnId id)
{
	if (id.node != rw.identity.node || id.incarnation != rw.identity.incarnation)
		return;
	for (uint32 i = 0; i < nodedb_shared->n_slots; i++)
		if (lock_sessions_of(i) == id.counter)
			terminate_holder(i);
}

void locks_log_has_gap(NdGroupId group)
{
	if (group != PLACEMENT_DEFAULT)
		return;
	for (uint32 i = 0; i < nodedb_shared->n_slots; i++)
		terminate_holder(i);
}

void locks_publish(void)
{
	CertifierAdvisory l;
	uint32 n = 0;

	for (; node_lock(rw.node, n, &l); n++)
		if (n < SHOWN_LOCKS)
			lock_sessions->shown[n] = l;
	lock_sessions->n_all = n;
	lock_sessions->n_shown = Min(n, SHOWN_LOCKS);
}
