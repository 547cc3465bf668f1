/*
 * node_keys.h: this node's key and the protection of its links, for all processes of the server.
 *
 * The raft worker writes the shared state (raft_worker/keys.c), and status_lock protects it. It
 * contains fingerprints, which are public, but neither the private key nor the join key.
 */
#ifndef NODEDB_NODE_KEYS_H
#define NODEDB_NODE_KEYS_H

#include "shmem.h"

#include "lib/stringinfo.h"

#define NODE_KEY_FILE "member.key" /* in the log directory */

/* The remedy for a node whose key is not the registered one. Arguments: file, ID, fingerprint. */
#define NODE_KEY_MISMATCH_HINT                                                                     \
	"Restore the file \"%s\" and restart the server. If the key is lost, run SELECT "              \
	"nodedb.set_node_key(%u, '%s') on a node that has a quorum."
#define NODE_KEY_UNPROTECTED_HINT                                                                  \
	"Upgrade nodedb on all nodes, and start or remove the nodes that are down. The cluster then "  \
	"turns on TLS automatically. Until then, let only other nodes reach the node port."

typedef struct NodeKeysShared
{
	WireKey own; /* of the key file */
	bool tls_required;
	TransportLink links[RAFT_MEMBERS_MAX]; /* in the order of NodedbShared.members */
	TimestampTz refused_at;				   /* of the last refused connection, or 0 */
	char refusal[ND_ADDRESS_MAX + TRANSPORT_PROBLEM_BYTES];
} NodeKeysShared;

extern NodeKeysShared *node_keys;
extern bool nodedb_register_key;

extern Size node_keys_shmem_size(void);
extern void node_keys_shmem_init(void *at, bool found);

/* These return palloc'd strings. */
extern char *node_keys_path(void);
extern char *node_keys_fingerprint_text(const WireKey *key);

/* Does the cluster expect another key of this node? Hold status_lock. */
extern bool node_keys_mismatch(void);
/* Can other machines use the node port without authentication? Hold status_lock. */
extern bool node_keys_unprotected(void);

/* admin/diagnose_tls.c: append the lines about TLS to nodedb.status(). Hold status_lock. */
extern void node_keys_show_status(StringInfo out);

#endif
