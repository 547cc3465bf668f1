/*
 * keys.h: the raft worker's part in authenticating nodes (keys.c).
 */
#ifndef NODEDB_RAFT_WORKER_KEYS_H
#define NODEDB_RAFT_WORKER_KEYS_H

#include "core/wire/join_token.h"
#include "shmem.h"

/* Load or create the key file, and add it to a new transport's configuration. May raise an error. */
extern void keys_configure(TransportConfig *config);

/* Remove the key file, because this server is no longer the node that the key belonged to. */
extern NdStatus keys_remove_file(void);

/*
 * Return the key to announce to a cluster, which is all zeros if nodedb.register_key is off and the
 * cluster does not require TLS. A transport must have been opened.
 */
extern WireKey keys_to_register(bool tls_required);

/* Let the transport of a joining server authenticate itself and its seeds with the token. */
extern void keys_use_token(const JoinToken *token);
/* The same for a server that also listens, and accepts no member. The token can be NULL. */
extern void keys_use_for_survey(const JoinToken *token);

/* Record a refused connection for nodedb.status(). */
extern void keys_note_refusal(const char *address, const char *text);

/* Update the shared state. The caller holds status_lock exclusively, and has updated the members. */
extern void keys_publish(void);

/* Register the key, and log changes of the published state. Call this after keys_publish(). */
extern void keys_turn(void);

#endif
