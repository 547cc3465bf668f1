/*
 * listen_address.h: this node's two addresses, and whether they are usable.
 *
 * The server binds nodedb.listen. The other nodes connect to nodedb.advertise, or to nodedb.listen
 * if nodedb.advertise is empty. A wildcard address is valid for binding only.
 */
#ifndef NODEDB_LISTEN_ADDRESS_H
#define NODEDB_LISTEN_ADDRESS_H

#include "compat.h"

#include "shmem.h"

#include "utils/guc.h"

#define LISTEN_ADDRESS_HINT                                                                        \
	"Set nodedb.listen to an address of this server that the other nodes can reach, such as "      \
	"10.0.0.1:6543, or set nodedb.advertise to the reachable address if nodedb.listen is a "       \
	"wildcard or the server is behind NAT. Then reload the configuration. If the server is "       \
	"already a node, a change of nodedb.listen requires a restart."

/*
 * A running node keeps its socket, so a reloaded nodedb.listen must not change its addresses. The
 * raft worker passes true when the node starts, and false if it discards the node. In between, all
 * functions below use the value from the start, in every process.
 */
extern void listen_address_pin(bool is_running);
/* Has nodedb.listen changed since the node started? */
extern bool listen_address_needs_restart(void);

/*
 * The address to bind and the address to announce, as host:port. An invalid setting is returned as
 * it is. Each result is valid until the next call of the same function.
 */
extern const char *listen_address_bound(void);
extern const char *listen_address_advertised(void);

/* Are both addresses reachable only from this machine? */
extern bool listen_address_is_loopback(void);

/*
 * Return why other nodes could not connect to this server, or NULL. The text is an error message
 * that names the setting.
 */
extern char *listen_address_problem(void);
/*
 * The same check for a server that joins through `seeds`. It may block on name resolution, so a
 * running node must not call it.
 */
extern char *listen_address_problem_with(const char *seeds);
/* The same check for a member, against the other members' addresses. Hold status_lock. */
extern char *listen_address_problem_among(void);
/* Return why a value of nodedb.addresses is invalid, or NULL. */
extern char *listen_address_problem_list(const char *addresses);

/*
 * Checks for a server that is about to create a cluster, which may block on name resolution. The
 * first raises an error if nodedb.listen is a host name for a loopback address. The second objects
 * to a nodedb.advertise that seems to have come with a backup.
 */
extern void listen_address_check_first_node(void);
extern void listen_address_check_restored(void);

/* Raise an error unless `seeds` is a valid seed list. Returns the list with all ports filled in. */
extern char *listen_address_check_seeds(const char *seeds);
/* Return a valid list with all ports filled in. */
extern char *listen_address_complete_list(const char *addresses);

/* The check hook of nodedb.advertise. */
extern bool listen_address_check_advertise(char **value, void **extra, GucSource source);

#endif
