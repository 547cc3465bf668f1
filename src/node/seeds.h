/*
 * seeds.h: decides which addresses a joining server contacts, and when it gives up (seeds.c).
 *
 * The host sends the requests and reports what became of them. This module does no I/O and gets its
 * time from seeds_tick().
 */
#ifndef ND_SEEDS_H
#define ND_SEEDS_H

#include "host_port.h"

#define SEEDS_REQUEST_MS 5000 /* the timeout of one request */
#define SEEDS_RETRY_MS 200	  /* between two requests to one address */
#define SEEDS_GRACE_MS 3000	  /* for a seed that is restarting */
#define SEEDS_TOTAL_MS 30000  /* for a cluster that responds but cannot decide */
#define SEEDS_QUIET_MS 2000	  /* at its end, so that no request outlives the search */
#define SEEDS_CAUSE_BYTES 256

typedef struct Seed
{
	char address[ND_ADDRESS_MAX];
	uint64_t request_id; /* of the request in flight, or 0 */
	uint64_t due_ms;	 /* when to send the next request */
	uint32_t failures;
	bool refused;				   /* it would refuse again, so it gets no more requests */
	char cause[SEEDS_CAUSE_BYTES]; /* why the last request did not succeed */
} Seed;

typedef struct Seeds
{
	uint32_t listed_count;
	uint32_t count; /* listed_count, plus one if a seed has named an unlisted leader */
	Seed items[HOST_PORT_LIST_MAX + 1];
	const Seed *leader; /* of group 0, as last named by a seed, or NULL */
	bool found_cluster; /* some address belongs to a node of the cluster */
	uint64_t now_ms;
	uint64_t deferred_ms; /* when the leader last answered WIRE_JOIN_LATER, or 0 */
	uint64_t last_request_id;
} Seeds;

typedef enum SeedsState
{
	SEEDS_TRYING,
	SEEDS_UNREACHABLE, /* no address belongs to a running node */
	SEEDS_REFUSED,	   /* see seeds_refusal() */
	SEEDS_TIMED_OUT	   /* the cluster was found, but did not decide within SEEDS_TOTAL_MS */
} SeedsState;

/* Start with a list of addresses. Returns false and the cause if it is invalid or empty. */
bool seeds_init(Seeds *s, const char *list, char why[HOST_PORT_WHY_BYTES]);
void seeds_tick(Seeds *s, uint32_t elapsed_ms);
SeedsState seeds_state(const Seeds *s);

/* Return a seed to send a request to now, with its request_id set, or NULL. Call it until NULL. */
Seed *seeds_next(Seeds *s);
/* Return the seed that this request went to, or NULL if the request is not in flight. */
Seed *seeds_find_request(Seeds *s, uint64_t request_id);

/*
 * Handle the transport's answer to a seed's request. Returns true if the cluster has accepted or
 * refused the server, as *answer then shows.
 */
bool seeds_take_answer(Seeds *s, Seed *seed, bool ok, const uint8_t *data, size_t len,
					   WireJoinAnswer *answer);
/* The request could not be sent. */
void seeds_failed(Seeds *s, Seed *seed, const char *cause);
/* The handshake with this address showed another cluster, version or certificate. */
void seeds_refused(Seeds *s, const char *address, const char *cause);

/* Return a seed that has refused, preferably the leader, or NULL. */
const Seed *seeds_refusal(const Seeds *s);
/* Write one line for each address with its cause. SEEDS_DESCRIPTION_BYTES is always enough. */
void seeds_describe(const Seeds *s, char *out, size_t size);
#define SEEDS_DESCRIPTION_BYTES                                                                    \
	((HOST_PORT_LIST_MAX + 1) * (ND_ADDRESS_MAX + SEEDS_CAUSE_BYTES + 40))

#endif
