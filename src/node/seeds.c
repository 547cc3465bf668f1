/*
 * seeds.c: the search of a joining server for its cluster (seeds.h).
 *
 * All seeds are contacted at once, so a dead or silent seed does not delay a live one. The leader of
 * group 0 may then receive the same request twice, which is harmless (join.c, invariant 3).
 *
 * Invariants:
 * 1. Each address has at most one request in flight.
 * 2. The search ends early only if every seed has refused or has failed repeatedly, or if the leader
 *    has refused. One wrong address in the list therefore does not prevent the join.
 * 3. The search ends SEEDS_TOTAL_MS after it began, or after the leader last asked it to wait.
 */
#include "seeds.h"

#include <stdio.h>
#include <string.h>

#include "../transport/transport.h"

#define NEVER UINT64_MAX
/* A single timeout may be caused by an overloaded machine. */
#define FAILURES_MIN 2

static void set_cause(Seed *seed, const void *cause, size_t length)
{
	const uint8_t *bytes = cause;

	if (length >= sizeof(seed->cause))
		length = sizeof(seed->cause) - 1;
	for (size_t i = 0; i < length; i++)
		seed->cause[i] = (char) (bytes[i] >= ' ' && bytes[i] <= '~' ? bytes[i] : '?');
	seed->cause[length] = '\0';
}

static void init_seed(Seed *seed, const char *address)
{
	*seed = (Seed){.cause = "no response"};
	snprintf(seed->address, sizeof(seed->address), "%s", address);
}

static Seed *find_address(Seeds *s, const char *address)
{
	for (uint32_t i = 0; i < s->count; i++)
		if (strcmp(s->items[i].address, address) == 0)
			return &s->items[i];
	return NULL;
}

static bool is_listed(const Seeds *s, const Seed *seed)
{
	return seed < s->items + s->listed_count;
}

/* An unlisted leader is contacted again only if a seed names it again. */
static void end_request(Seeds *s, Seed *seed)
{
	seed->request_id = 0;
	seed->due_ms = is_listed(s, seed) ? s->now_ms + SEEDS_RETRY_MS : NEVER;
}

bool seeds_init(Seeds *s, const char *list, char why[HOST_PORT_WHY_BYTES])
{
	HostPortList addresses;

	memset(s, 0, sizeof(*s));
	if (!host_port_parse_list(list, &addresses, why))
		return false;
	if (addresses.count == 0)
	{
		snprintf(why, HOST_PORT_WHY_BYTES, "the list of addresses is empty");
		return false;
	}
	s->count = s->listed_count = addresses.count;
	for (uint32_t i = 0; i < s->count; i++)
		init_seed(&s->items[i], addresses.items[i].text);
	return true;
}

void seeds_tick(Seeds *s, uint32_t elapsed_ms)
{
	s->now_ms += elapsed_ms;
}

SeedsState seeds_state(const Seeds *s)
{
	uint32_t refused = 0;
	uint32_t dead = 0;

	for (uint32_t i = 0; i < s->listed_count; i++)
		if (s->items[i].refused)
			refused++;
		else if (s->items[i].failures >= FAILURES_MIN && s->now_ms >= SEEDS_GRACE_MS)
			dead++;
	if (refused == s->listed_count || (s->leader != NULL && s->leader->refused))
		return SEEDS_REFUSED;
	if (!s->found_cluster && refused + dead == s->listed_count)
		return refused > 0 ? SEEDS_REFUSED : SEEDS_UNREACHABLE;
	return s->now_ms - s->deferred_ms >= SEEDS_TOTAL_MS ? SEEDS_TIMED_OUT : SEEDS_TRYING;
}

Seed *seeds_next(Seeds *s)
{
	if (s->now_ms - s->deferred_ms > SEEDS_TOTAL_MS - SEEDS_QUIET_MS)
		return NULL;
	for (uint32_t i = 0; i < s->count; i++)
	{
		Seed *seed = &s->items[i];

		if (seed->request_id != 0 || seed->refused || s->now_ms < seed->due_ms)
			continue;
		seed->request_id = ++s->last_request_id;
		return seed;
	}
	return NULL;
}

Seed *seeds_find_request(Seeds *s, uint64_t request_id)
{
	for (uint32_t i = 0; request_id != 0 && i < s->count; i++)
		if (s->items[i].request_id == request_id)
			return &s->items[i];
	return NULL;
}

static void count_failure(Seeds *s, Seed *seed, const void *cause, size_t length)
{
	end_request(s, seed);
	seed->failures++;
	if (length > 0)
		set_cause(seed, cause, length);
}

void seeds_failed(Seeds *s, Seed *seed, const char *cause)
{
	count_failure(s, seed, cause, strlen(cause));
}

/* The request reached a node that has not decided. It may have named the leader's address. */
static void note_undecided(Seeds *s, Seed *seed, const char *leader)
{
	Seed *named;

	end_request(s, seed);
	s->found_cluster = true;
	snprintf(seed->cause, sizeof(seed->cause), "%s",
			 leader[0] != '\0' ? "this node is running and has named another node as the leader"
							   : "this node is running, but its cluster has not decided");
	if (leader[0] == '\0')
		return;
	named = find_address(s, leader);
	if (named == NULL)
	{
		s->count = s->listed_count + 1;
		named = &s->items[s->listed_count];
		init_seed(named, leader);
	}
	if (named->due_ms == NEVER)
		named->due_ms = s->now_ms;
	s->leader = named;
}

bool seeds_take_answer(Seeds *s, Seed *seed, bool ok, const uint8_t *data, size_t len,
					   WireJoinAnswer *answer)
{
	/* A node without a leader holds the request, and a busy node returns an empty answer. */
	if (ok ? len == 0
		   : len == strlen(TRANSPORT_UNANSWERED) && memcmp(data, TRANSPORT_UNANSWERED, len) == 0)
		note_undecided(s, seed, "");
	else if (!ok)
		count_failure(s, seed, data, len);
	else if (wire_decode_join_answer(data, len, answer) != ND_OK)
		seeds_failed(s, seed, "the response is malformed");
	else if (answer->kind == WIRE_JOIN_ELSEWHERE)
		note_undecided(s, seed, answer->leader_address);
	else if (answer->kind == WIRE_JOIN_LATER)
	{
		note_undecided(s, seed, "");
		s->deferred_ms = s->now_ms;
	}
	else
		return true;
	return false;
}

void seeds_refused(Seeds *s, const char *address, const char *cause)
{
	Seed *seed = find_address(s, address);

	if (seed == NULL)
		return;
	end_request(s, seed);
	seed->refused = true;
	set_cause(seed, cause, strlen(cause));
}

const Seed *seeds_refusal(const Seeds *s)
{
	if (s->leader != NULL && s->leader->refused)
		return s->leader;
	for (uint32_t i = 0; i < s->count; i++)
		if (s->items[i].refused)
			return &s->items[i];
	return NULL;
}

void seeds_describe(const Seeds *s, char *out, size_t size)
{
	size_t used = 0;

	out[0] = '\0';
	for (uint32_t i = 0; i < s->count && used < size; i++)
		used += (size_t) snprintf(
			out + used, size - used, "%s%s%s: %s.", i > 0 ? "\n" : "", s->items[i].address,
			&s->items[i] == s->leader ? " (the leader)" : "", s->items[i].cause);
}
