/*
 * witness.h: this server as a witness, which votes and stores the log but has no replicated data
 * (node/witness.h).
 *
 * A running witness is in MEMBER_WITNESS and never in MEMBER_RUNNING. Everything that needs the
 * tables requires MEMBER_RUNNING, so it does not run on a witness. The file nodedb.witness in the
 * data directory identifies a witness before its log is open, and also in a backup.
 *
 * Invariants:
 * 1. The file is durable before the server gets an identity, and it never changes afterward. After
 *    a crash between the two writes, the server is in no cluster, and the file has no effect until
 *    the next join_cluster() or init_cluster() replaces it.
 * 2. A client never takes a witness's empty database for the cluster's. Statements that use a
 *    replicated table or list the tables fail, and so do those that name a missing object.
 */
#ifndef NODEDB_WITNESS_H
#define NODEDB_WITNESS_H

#include "compat.h"

/* True on a witness in any state, and on a restored backup of one. */
extern bool witness_is_self(void);

/* Raise the error that explains a witness, if this server is one. */
extern void witness_refuse(void);

/* Count the voters that have tables and are not leaving. Takes status_lock. */
extern uint32 witness_count_data_voters(void);

/* For the raft worker, before it writes a new identity. Raises an error on failure. */
extern void witness_remember(bool is_witness);

extern Size witness_shmem_size(void);
extern void witness_shmem_init(void *at, bool found);

#endif
