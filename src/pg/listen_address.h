/*
 * listen_address.h: checks whether nodedb.listen is usable as a node address.
 *
 * The setting is both the address on which this server listens and the address to which the other
 * nodes connect. A wildcard address, for example, is valid for the first purpose only.
 */
#ifndef NODEDB_LISTEN_ADDRESS_H
#define NODEDB_LISTEN_ADDRESS_H

#include "compat.h"

#include "shmem.h"

/* Return why other nodes could not connect to the address, as a lowercase clause, or NULL. */
extern char *listen_address_problem(const char *address);
/*
 * The same check for a server that joins through `seed`. It may block on name resolution, so a
 * running node must not call it.
 */
extern char *listen_address_problem_with(const char *address, const char *seed);
/* The same check for a member, against the other members' addresses. Hold status_lock. */
extern char *listen_address_problem_among(const char *address);
/* Return why a value of nodedb.addresses is invalid, or NULL. */
extern char *listen_address_problem_list(const char *addresses);

#endif
