/*
 * witness_host.h: what the raft worker does differently on a witness (../state/member/witness.h).
 */
#ifndef NODEDB_WITNESS_HOST_H
#define NODEDB_WITNESS_HOST_H

#include "worker.h"

/*
 * Record whether this server joins as a witness. Raises an error if the cluster has accepted it as
 * the other kind of member.
 */
extern void witness_host_join(const WireJoinAnswer *answer, bool as_witness);

/* Is any member a witness? */
extern bool witness_host_cluster_has_one(void);

/* On a witness, publish what the applier and the lease worker publish on a data node. */
extern void witness_host_turn(void);

#endif
