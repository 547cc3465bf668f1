/*
 * assembly.c: shows that no order of starts, wipes and partitions creates two clusters.
 *
 * The servers run the production survey (src/core/assembly). Joining and creating are modeled, and
 * can be delayed or fail at any step. One member is enough to accept a join, which allows more than
 * Raft does. Any question or answer can be lost, which covers partitions and servers that are down.
 * A restart of an empty server is the same event as a wipe.
 *
 * The exhaustive search visits every reachable state of three servers. A new life or cluster gets
 * the lowest number that nothing refers to, so the states are finite for any number of wipes. Only
 * the first server runs its survey there, and the others may begin to join at any time. In the random
 * runs, up to five servers run their surveys, and some restart with the list in another order.
 *
 * Checkers:
 * 1. A cluster is created only while no server is a member, or has been accepted as one.
 * 2. All members belong to one cluster.
 * 3. When the faults of a random run stop, all servers become members.
 */
#include "assembly.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "core/assembly/survey.h"

#define SERVERS_MAX 5
#define SEARCH_SERVERS 3
#define RANDOM_RUNS 2000
#define RANDOM_EVENTS 1000
#define HEALING_PASSES 20
#define LIVES_EACH 16
#define SEEN_SLOTS (UINT64_C(1) << 23)
#define PATH_MAX_EVENTS 64

typedef enum Phase
{
	SURVEYING,
	CREATING,
	JOINING,
	ACCEPTED, /* the cluster's answer is on its way */
	MEMBER
} Phase;

typedef enum EventKind
{
	ASK,
	ARRIVE, /* this and the next two concern the question to one peer */
	RETURN,
	LOSE,
	PROCEED,	/* the next step of a join or a creation */
	BEGIN_JOIN, /* only in the search: join the cluster of a peer */
	GIVE_UP,
	WIPE,
	EVENT_KINDS
} EventKind;

static const char *const event_names[] = {"asks",	  "reaches", "hears",	 "loses",
										  "proceeds", "joins",	 "gives up", "is wiped"};

typedef struct Event
{
	uint8_t kind;
	uint8_t server;
	uint8_t peer; /* a position in the server's list */
} Event;

typedef struct Server
{
	uint8_t phase;
	uint8_t cluster;
	uint8_t life;
	uint8_t first; /* its list begins with this server */
} Server;

typedef struct Asker
{
	Survey survey;
	bool has_arrived[SERVERS_MAX];
	SurveyAnswer returning[SERVERS_MAX];
} Asker;

/* States are compared as bytes, up to the last asker. */
typedef struct World
{
	uint32_t server_count;
	uint32_t asker_count;
	Server servers[SERVERS_MAX];
	Asker askers[SERVERS_MAX];
} World;

static const char *violation;

/* ---- the model ---- */

static bool is_in_use(const World *w, uint64_t number, bool is_life)
{
	for (uint32_t i = 0; i < w->server_count; i++)
		if ((is_life ? w->servers[i].life : w->servers[i].cluster) == number)
			return true;
	for (const Asker *a = w->askers; a < w->askers + w->asker_count; a++)
		for (uint32_t i = 0; i < w->server_count; i++)
			if (is_life ? a->survey.lives[i] == number || a->survey.answers[i].life == number ||
							  a->returning[i].life == number
						: a->survey.answers[i].cluster_id == number ||
							  a->returning[i].cluster_id == number)
				return true;
	return false;
}

static uint8_t unused_number(const World *w, uint8_t from, bool is_life)
{
	while (is_in_use(w, from, is_life))
		from++;
	return from;
}

static SurveyConfig config_of(const World *w, uint32_t server)
{
	return (SurveyConfig){.peer_count = w->server_count,
						  .life = w->servers[server].life,
						  .list_digest = w->servers[server].first};
}

static void set_phase(World *w, uint32_t server, Phase phase, uint64_t cluster)
{
	SurveyConfig config = config_of(w, server);

	w->servers[server].phase = (uint8_t) phase;
	w->servers[server].cluster = (uint8_t) cluster;
	if (server >= w->asker_count)
		return;
	memset(&w->askers[server], 0, sizeof(Asker));
	if (phase == SURVEYING)
		survey_init(&w->askers[server].survey, &config);
}

static void wipe(World *w, uint32_t server, uint32_t first)
{
	w->servers[server] = (Server){.first = (uint8_t) first};
	set_phase(w, server, SURVEYING, 0);
	w->servers[server].life = unused_number(w, (uint8_t) (1 + server * LIVES_EACH), true);
	set_phase(w, server, SURVEYING, 0);
}

static void start_world(World *w, uint32_t server_count, uint32_t asker_count)
{
	memset(w, 0, sizeof(*w));
	w->server_count = server_count;
	w->asker_count = asker_count;
	for (uint32_t i = 0; i < server_count; i++)
		wipe(w, i, 0);
}

static SurveyAnswer answer_of(const World *w, uint32_t server)
{
	const Server *s = &w->servers[server];
	Survey unmodeled;

	if (s->phase == MEMBER)
		return (SurveyAnswer){.kind = SURVEY_MEMBER, .cluster_id = s->cluster};
	if (s->phase != SURVEYING)
		return (SurveyAnswer){.kind = SURVEY_NO_ANSWER};
	if (server < w->asker_count)
		return survey_own_answer(&w->askers[server].survey);
	unmodeled.config = config_of(w, server);
	unmodeled.verdict = SURVEY_UNDECIDED;
	return survey_own_answer(&unmodeled);
}

static bool has_member(const World *w, uint8_t cluster)
{
	for (uint32_t i = 0; i < w->server_count; i++)
		if (w->servers[i].phase == MEMBER && w->servers[i].cluster == cluster)
			return true;
	return false;
}

static void become_member(World *w, uint32_t server, uint8_t cluster)
{
	for (const Server *s = w->servers; s < w->servers + w->server_count; s++)
		if (s->phase == MEMBER && s->cluster != cluster)
			violation = "two clusters";
		else if (s->phase == ACCEPTED && s->cluster != cluster)
			violation = "a second cluster during a join";
	set_phase(w, server, MEMBER, cluster);
}

static bool proceed(World *w, uint32_t server)
{
	const Server *s = &w->servers[server];

	if (s->phase == CREATING)
		become_member(w, server, unused_number(w, 1, false));
	else if (s->phase == ACCEPTED)
		become_member(w, server, s->cluster);
	else if (s->phase == JOINING && has_member(w, s->cluster))
		set_phase(w, server, ACCEPTED, s->cluster);
	else
		return false;
	return true;
}

static bool move_question(World *w, Event e)
{
	Asker *a = &w->askers[e.server];
	SurveyAnswer answer = {.kind = SURVEY_NO_ANSWER};

	if ((a->survey.unanswered & (1u << e.peer)) == 0 ||
		(e.kind != LOSE && a->has_arrived[e.peer] != (e.kind == RETURN)))
		return false;
	a->has_arrived[e.peer] = e.kind == ARRIVE;
	if (e.kind == ARRIVE)
	{
		a->returning[e.peer] =
			answer_of(w, (e.peer + w->servers[e.server].first) % w->server_count);
		return true;
	}
	if (e.kind == RETURN)
		answer = a->returning[e.peer];
	a->returning[e.peer] = (SurveyAnswer){.kind = SURVEY_NO_ANSWER};
	survey_take_answer(&a->survey, e.peer, &answer);
	if (survey_has_ended(&a->survey))
		set_phase(w, e.server, a->survey.verdict == SURVEY_JOIN ? JOINING : CREATING,
				  a->survey.cluster_id);
	return true;
}

/* Returns false, and changes nothing, if the event is impossible now. */
static bool apply(World *w, Event e)
{
	const Server *s = &w->servers[e.server];
	bool asks = e.server < w->asker_count && s->phase == SURVEYING;

	if (e.kind == ARRIVE || e.kind == RETURN || e.kind == LOSE)
		return asks && move_question(w, e);
	if (e.kind == PROCEED)
		return proceed(w, e.server);
	if (e.kind == ASK && asks && w->askers[e.server].survey.unanswered == 0)
	{
		survey_tick(&w->askers[e.server].survey, SURVEY_PAUSE_MS);
		/* The last verdict only explains the wait, and would multiply the states. */
		w->askers[e.server].survey.verdict = SURVEY_UNDECIDED;
		w->askers[e.server].survey.peer = 0;
		return survey_begin_round(&w->askers[e.server].survey);
	}
	if (e.kind == BEGIN_JOIN && e.server >= w->asker_count && s->phase == SURVEYING &&
		w->servers[e.peer].phase == MEMBER)
		set_phase(w, e.server, ACCEPTED, w->servers[e.peer].cluster);
	else if (e.kind == GIVE_UP && s->phase != MEMBER)
		set_phase(w, e.server, SURVEYING, 0);
	else if (e.kind == WIPE)
		wipe(w, e.server, e.peer);
	else
		return false;
	return true;
}

/* ---- the exhaustive search ---- */

#define SEARCH_BYTES (offsetof(World, askers) + sizeof(Asker))

typedef struct Visit
{
	struct Visit *next;
	uint32_t depth;
	Event path[PATH_MAX_EVENTS];
	uint8_t world[SEARCH_BYTES];
} Visit;

typedef struct Search
{
	uint64_t *seen; /* an open-addressed set of the states' hashes */
	uint64_t count;
	Visit *last;
} Search;

static bool is_new_state(Search *search, const World *w)
{
	uint64_t hash = nd_checksum(w, SEARCH_BYTES, 0) | 1;
	uint64_t slot = (hash >> 1) % SEEN_SLOTS;

	while (search->seen[slot] != 0 && search->seen[slot] != hash)
		slot = (slot + 1) % SEEN_SLOTS;
	if (search->seen[slot] == hash)
		return false;
	search->seen[slot] = hash;
	if (++search->count > SEEN_SLOTS / 2)
		violation = "too many states";
	return true;
}

static void enqueue(Search *search, const World *w, const Visit *parent, Event e)
{
	Visit *visit = calloc(1, sizeof(*visit));

	if (visit == NULL)
		exit(2);
	memcpy(visit->world, w, SEARCH_BYTES);
	if (parent != NULL)
	{
		memcpy(visit->path, parent->path, sizeof(visit->path));
		visit->depth = parent->depth;
		if (visit->depth < PATH_MAX_EVENTS)
			visit->path[visit->depth++] = e;
		search->last->next = visit;
	}
	search->last = visit;
}

static void expand(Search *search, const Visit *visit)
{
	World w;

	memcpy(&w, visit->world, SEARCH_BYTES);
	for (uint32_t kind = 0; kind < EVENT_KINDS; kind++)
	{
		bool has_peer = kind == ARRIVE || kind == RETURN || kind == LOSE || kind == BEGIN_JOIN;

		for (uint32_t i = 0; i < SEARCH_SERVERS * (has_peer ? SEARCH_SERVERS : 1); i++)
		{
			Event e = {kind, i % SEARCH_SERVERS, i / SEARCH_SERVERS};

			if (violation != NULL || !apply(&w, e))
				continue;
			if (is_new_state(search, &w) || violation != NULL)
				enqueue(search, &w, visit, e);
			memcpy(&w, visit->world, SEARCH_BYTES);
		}
	}
}

static void print_path(const Visit *visit)
{
	for (const Event *e = visit->path; e < visit->path + visit->depth; e++)
		printf("server %d %s (peer %d)\n", e->server, event_names[e->kind], e->peer);
}

static void search_all_orders(void)
{
	Search search = {.seen = calloc(SEEN_SLOTS, sizeof(uint64_t))};
	World w;

	if (search.seen == NULL)
		exit(2);
	start_world(&w, SEARCH_SERVERS, 1);
	enqueue(&search, &w, NULL, (Event){0});
	for (Visit *visit = search.last, *next; visit != NULL; visit = next)
	{
		expand(&search, visit);
		next = visit->next;
		if (next == NULL && violation != NULL)
			print_path(visit);
		free(visit);
	}
	free(search.seen);
	printf("assembly: %llu states of %d servers\n", (unsigned long long) search.count,
		   SEARCH_SERVERS);
}

/* ---- random runs ---- */

static Event random_event(NdRandom *random, const World *w, uint64_t fault_odds)
{
	static const EventKind progress[] = {ASK, ARRIVE, ARRIVE, RETURN, RETURN, PROCEED};
	static const EventKind faults[] = {LOSE, LOSE, GIVE_UP, WIPE, WIPE};
	Event e = {.server = (uint8_t) nd_random_below(random, w->server_count),
			   .peer = (uint8_t) nd_random_below(random, w->server_count)};

	e.kind = nd_random_below(random, fault_odds) == 0
				 ? faults[nd_random_below(random, sizeof(faults) / sizeof(faults[0]))]
				 : progress[nd_random_below(random, sizeof(progress) / sizeof(progress[0]))];
	if (e.kind == WIPE && nd_random_below(random, 4) != 0)
		e.peer = 0;
	return e;
}

static void heal(World *w)
{
	for (uint32_t i = 0; i < w->server_count; i++)
		if (w->servers[i].phase != MEMBER && w->servers[i].first != 0)
			wipe(w, i, 0);
	for (uint32_t turn = 0; turn < HEALING_PASSES * w->server_count; turn++)
	{
		uint8_t i = (uint8_t) (turn % w->server_count);

		(void) apply(w, (Event){ASK, i, 0});
		for (uint32_t peer = 0; peer < w->server_count; peer++)
		{
			(void) apply(w, (Event){ARRIVE, i, peer});
			(void) apply(w, (Event){RETURN, i, peer});
		}
		if (!proceed(w, i) && w->servers[i].phase == JOINING)
			(void) apply(w, (Event){GIVE_UP, i, 0});
	}
	for (uint32_t i = 0; i < w->server_count && violation == NULL; i++)
		if (w->servers[i].phase != MEMBER)
			violation = "a server that never joins";
}

static void run_random(uint64_t seed)
{
	uint32_t server_count = 1 + (uint32_t) (seed % SERVERS_MAX);
	NdRandom random;
	uint64_t fault_odds;
	World w;

	nd_random_seed(&random, seed);
	fault_odds = 5 + nd_random_below(&random, 100);
	start_world(&w, server_count, server_count);
	for (int i = 0; i < RANDOM_EVENTS && violation == NULL; i++)
		(void) apply(&w, random_event(&random, &w, fault_odds));
	heal(&w);
}

int sim_assembly(void)
{
	uint64_t seed = 0;

	while (violation == NULL && seed < RANDOM_RUNS)
		run_random(++seed);
	if (violation == NULL)
		search_all_orders();
	if (violation != NULL)
		printf("caught by %s after %llu seeds\n", violation, (unsigned long long) seed);
	printf("%d passed, %d failed\n", violation == NULL, violation != NULL);
	return violation != NULL;
}
