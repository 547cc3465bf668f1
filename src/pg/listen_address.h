/*
 * listen_address.h: can nodedb.listen be the address of a node?
 *
 * The setting is two things at once: where this server listens, and what the others are told to
 * connect to. So what every server may listen on need not be an address.
 */
#ifndef NODEDB_LISTEN_ADDRESS_H
#define NODEDB_LISTEN_ADDRESS_H

#include "compat.h"

#include "shmem.h"

/* NULL, or why no other node could connect to it: the end of a sentence. */
extern char *listen_address_problem(const char *address);
/* The same for one that joins through `seed`. It may look names up: not for a node that runs. */
extern char *listen_address_problem_with(const char *address, const char *seed);
/* The same for a member, by the others' addresses in shared memory; under its status_lock. */
extern char *listen_address_problem_among(const char *address);
/* NULL, or why these cannot be the addresses of members (nodedb.addresses). */
extern char *listen_address_problem_list(const char *addresses);

#endif
