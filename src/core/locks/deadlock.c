/*
 * deadlock.c: finds cycles in the graph of waits, and decides how each is broken.
 *
 * An edge is soft if it would not exist on one server: a coarse lock or the order of a queue causes
 * it, or a table lock that its owner has not got on all nodes yet.
 * A cycle with a soft edge is broken without an error.
 *
 * For other cycles the victim is the one that PostgreSQL would choose. There every waiter checks
 * once, when its deadlock_timeout expires, and the first one that finds a cycle fails. A wait with
 * LOCKS_PREFERRED or LOCKS_YIELDING is an exception (locks.h).
 *
 * Invariants:
 * 1. Only waits and edges that two rounds in a row have shown are used.
 * 2. A victim is remembered and left out of later searches, so its cycle gets no second victim.
 * 3. A waiter that PostgreSQL's own detector will fail gets no verdict.
 * 4. A coordinator and its branches are one vertex. Its verdict goes to the process that waits.
 */
#include <stdlib.h>

#include "locks_internal.h"

#define NONE UINT32_MAX

typedef enum ArcKind
{
	ARC_LOCAL = 1,
	ARC_HARD = 2,
	ARC_COARSE = 4,
	ARC_PENDING = 8, /* to the owner of an incomplete table lock */
	ARC_QUEUED = 16, /* to an earlier waiter for a table */
	ARCS_HARD = ARC_LOCAL | ARC_HARD,
	ARCS_ALL = 31
} ArcKind;

typedef struct Arc
{
	uint32_t to; /* NONE: this edge is not used */
	ArcKind kind;
} Arc;

typedef struct Vertex
{
	uint32_t first_arc; /* its arcs end where those of the next vertex begin */
	uint32_t seen;		/* number of the last search that reached it */
	bool removed;
	bool tried;
} Vertex;

typedef struct Search
{
	const LockGraph *graph;
	Vertex *vertices; /* one for each wait, and one more */
	Arc *arcs;		  /* one for each edge */
	uint32_t *stack;
	uint32_t search_count;
} Search;

/* ---- normalizing ---- */

static int compare_numbers(uint64_t a, uint64_t b)
{
	return (a > b) - (a < b);
}

static uint64_t process_key(NdNodeId node, uint32_t pid)
{
	return (uint64_t) node << 32 | pid;
}

static int compare_waits(const void *left, const void *right)
{
	const LockWait *a = left;
	const LockWait *b = right;

	return compare_numbers(process_key(a->node, a->pid), process_key(b->node, b->pid));
}

static int compare_edges(const void *left, const void *right)
{
	const LockEdge *a = left;
	const LockEdge *b = right;
	int order = compare_numbers(process_key(a->waiter_node, a->waiter_pid),
								process_key(b->waiter_node, b->waiter_pid));

	if (order == 0)
		order = compare_numbers(process_key(a->blocker_node, a->blocker_pid),
								process_key(b->blocker_node, b->blocker_pid));
	return order != 0 ? order
					  : compare_numbers((uint64_t) a->blocker_number << 8 | a->flags,
										(uint64_t) b->blocker_number << 8 | b->flags);
}

static uint32_t find_wait(const LockGraph *graph, NdNodeId node, uint32_t pid)
{
	LockWait key = {.node = node, .pid = pid};
	const LockWait *found = graph->wait_count > 0 ? bsearch(&key, graph->waits, graph->wait_count,
															sizeof(LockWait), compare_waits)
												  : NULL;

	return found != NULL ? (uint32_t) (found - graph->waits) : NONE;
}

static void name_waiter(const LockGraph *graph, LockEdge *edge)
{
	for (uint32_t i = 0; edge->waiter_alias != 0 && i < graph->wait_count; i++)
	{
		const LockWait *wait = &graph->waits[i];

		if (wait->alias != edge->waiter_alias ||
			(edge->waiter_node != 0 && wait->node != edge->waiter_node))
			continue;
		edge->waiter_node = wait->node;
		edge->waiter_pid = wait->pid;
		return;
	}
}

static NdNodeId node_of_process(const LockWait *wait)
{
	return wait->branch_node != 0 ? wait->branch_node : wait->node;
}

/* Gives each branch's wait to its coordinator. */
static void rename_branches(LockGraph *graph)
{
	for (const LockEdge *edge = graph->edges; edge < graph->edges + graph->edge_count; edge++)
		for (uint32_t i = 0; (edge->flags & LOCKS_EDGE_BRANCH) && i < graph->wait_count; i++)
		{
			LockWait *wait = &graph->waits[i];

			if (wait->node != edge->blocker_node || wait->pid != edge->blocker_pid)
				continue;
			wait->branch_node = wait->node;
			wait->branch_pid = wait->pid;
			wait->node = edge->waiter_node;
			wait->pid = edge->waiter_pid;
		}
}

/* An edge whose blocker has no name keeps the process ID 0. */
static void name_blockers(LockGraph *graph)
{
	LockEdge *end = graph->edges + graph->edge_count;

	for (LockEdge *edge = graph->edges; edge < end; edge++)
		for (const LockEdge *name = graph->edges; edge->blocker_pid == 0 && name < end; name++)
			if ((name->flags & LOCKS_EDGE_NAME) && name->blocker_node == edge->blocker_node &&
				name->blocker_number == edge->blocker_number)
			{
				edge->blocker_pid = name->blocker_pid;
				edge->blocker_number = 0;
			}
}

/* A transaction may wait on several nodes at once. The same wait must stand for it in each round. */
static void merge_waits(LockGraph *graph)
{
	uint32_t kept = 0;

	for (uint32_t i = 0; i < graph->wait_count; i++)
	{
		const LockWait *wait = &graph->waits[i];

		if (kept == 0 || compare_waits(wait, &graph->waits[kept - 1]) != 0)
			graph->waits[kept++] = *wait;
		else if (process_key(wait->branch_node, wait->branch_pid) <
				 process_key(graph->waits[kept - 1].branch_node, graph->waits[kept - 1].branch_pid))
			graph->waits[kept - 1] = *wait;
	}
	graph->wait_count = kept;
}

void locks__graph_normalize(LockGraph *graph)
{
	uint32_t kept = 0;

	if (graph->edge_count > 0)
	{
		name_blockers(graph);
		rename_branches(graph);
	}
	if (graph->wait_count > 0)
		qsort(graph->waits, graph->wait_count, sizeof(LockWait), compare_waits);
	merge_waits(graph);
	for (uint32_t i = 0; i < graph->edge_count; i++)
	{
		LockEdge edge = graph->edges[i];

		if (edge.waiter_pid == 0)
			name_waiter(graph, &edge);
		if ((edge.flags & (LOCKS_EDGE_BRANCH | LOCKS_EDGE_NAME)) == 0 &&
			(edge.blocker_pid != 0 || edge.blocker_number == 0) &&
			find_wait(graph, edge.waiter_node, edge.waiter_pid) != NONE &&
			(edge.waiter_node != edge.blocker_node || edge.waiter_pid != edge.blocker_pid))
			graph->edges[kept++] = edge;
	}
	graph->edge_count = kept;
	if (kept > 0)
		qsort(graph->edges, kept, sizeof(LockEdge), compare_edges);
}

/* ---- searching ---- */

static void end_search(Search *s)
{
	nd_free(s->vertices);
	nd_free(s->arcs);
	nd_free(s->stack);
}

/* A process that has restarted a table lock request publishes its new number a moment later. */
static bool is_to_request(const LockEdge *edge, const LockWait *blocker)
{
	return blocker->number != 0 &&
		   (edge->blocker_number == blocker->number ||
			(edge->blocker_number > blocker->number && locks_is_table_mode(blocker->mode)));
}

static Arc arc_of(const LockGraph *before, const LockGraph *now, const LockWait *wait,
				  const LockEdge *edge)
{
	Arc arc = {find_wait(now, edge->blocker_node, edge->blocker_pid), ARC_HARD};

	if ((edge->flags & LOCKS_EDGE_ENDING) || before->edge_count == 0 ||
		bsearch(edge, before->edges, before->edge_count, sizeof(LockEdge), compare_edges) == NULL)
		arc.to = NONE;
	else if ((edge->flags & LOCKS_EDGE_COARSE) && locks_is_table_mode(wait->mode))
		arc.kind = ARC_QUEUED;
	else if (edge->flags & LOCKS_EDGE_COARSE)
		arc.kind = MUTANT(LOCKS_COARSE_CYCLE_FAILS) ? ARC_HARD : ARC_COARSE;
	else if (arc.to != NONE && is_to_request(edge, &now->waits[arc.to]))
		arc.kind = ARC_PENDING;
	else if ((edge->flags & LOCKS_EDGE_LOCAL) && arc.to != NONE &&
			 node_of_process(wait) == node_of_process(&now->waits[arc.to]))
		arc.kind = ARC_LOCAL;
	return arc;
}

static bool begin_search(Search *s, const LockGraph *before, const LockGraph *now)
{
	uint32_t edge = 0;

	*s = (Search){.graph = now,
				  .vertices = nd_zalloc((now->wait_count + 1) * sizeof(Vertex)),
				  .arcs = nd_alloc((now->edge_count + 1) * sizeof(Arc)),
				  .stack = nd_alloc((now->wait_count + 1) * sizeof(uint32_t))};
	if (s->vertices == NULL || s->arcs == NULL || s->stack == NULL)
	{
		end_search(s);
		return false;
	}
	for (uint32_t i = 0; i < now->wait_count; i++)
	{
		const LockWait *wait = &now->waits[i];
		uint32_t earlier = find_wait(before, wait->node, wait->pid);

		/* After a restart, an edge to the former request would look like one to a held lock. */
		s->vertices[i].removed = earlier == NONE || before->waits[earlier].id != wait->id ||
								 before->waits[earlier].number != wait->number;
		s->vertices[i].first_arc = edge;
		for (; edge < now->edge_count && now->edges[edge].waiter_node == wait->node &&
			   now->edges[edge].waiter_pid == wait->pid;
			 edge++)
			s->arcs[edge] = arc_of(before, now, wait, &now->edges[edge]);
	}
	s->vertices[now->wait_count].first_arc = edge;
	return true;
}

static bool is_usable(const Search *s, const Arc *arc, ArcKind kinds)
{
	return arc->to != NONE && (arc->kind & kinds) != 0 && !s->vertices[arc->to].removed;
}

/* Removes the vertices that lead to no cycle. Returns true if any are left. */
static bool trim_graph(Search *s)
{
	bool changed = true;
	bool left = false;

	while (changed)
	{
		changed = left = false;
		for (uint32_t i = 0; i < s->graph->wait_count; i++)
		{
			Vertex *vertex = &s->vertices[i];
			bool leads_on = false;

			for (uint32_t a = vertex->first_arc; !vertex->removed && a < vertex[1].first_arc; a++)
				leads_on |= is_usable(s, &s->arcs[a], ARCS_ALL);
			changed |= !vertex->removed && !leads_on;
			vertex->removed = !leads_on;
			left |= leads_on;
		}
	}
	return left;
}

static bool is_younger(const LockWait *wait, int64_t age_ms)
{
	return wait->timeout_ms != LOCKS_PREFERRED && wait->age_ms < age_ms;
}

/* Is there a path of at least one arc, through waits that are at least age_min_ms old? */
static bool has_path(Search *s, uint32_t from, uint32_t to, ArcKind kinds, int64_t age_min_ms)
{
	uint32_t depth = 0;

	s->search_count++;
	s->stack[depth++] = from;
	s->vertices[from].seen = s->search_count;
	while (depth > 0)
	{
		const Vertex *vertex = &s->vertices[s->stack[--depth]];

		for (uint32_t a = vertex->first_arc; a < vertex[1].first_arc; a++)
		{
			uint32_t next = s->arcs[a].to;

			if (!is_usable(s, &s->arcs[a], kinds) || is_younger(&s->graph->waits[next], age_min_ms))
				continue;
			if (next == to)
				return true;
			if (s->vertices[next].seen != s->search_count)
				s->stack[depth++] = next;
			s->vertices[next].seen = s->search_count;
		}
	}
	return false;
}

bool locks__graph_has_cycle(const LockGraph *graph)
{
	Search s;
	bool found;

	if (graph->edge_count == 0)
		return false;
	if (!begin_search(&s, graph, graph))
		return true;
	found = trim_graph(&s);
	end_search(&s);
	return found;
}

/* ---- verdicts ---- */

/* Their verdict is sent again, because it may have been lost. */
static void remove_earlier_victims(Locks *locks, Search *s)
{
	const LockWaits *waits = &locks->waits;

	for (uint32_t v = 0; v < waits->victim_count && v < LOCKS_VICTIMS_REMEMBERED; v++)
	{
		const LockVictim *victim = &waits->victims[v];
		uint32_t i = find_wait(s->graph, victim->node, victim->pid);

		if (i == NONE || s->graph->waits[i].id != victim->id || s->vertices[i].removed ||
			!has_path(s, i, i, ARCS_HARD, 0))
			continue;
		s->vertices[i].removed = true;
		locks__send_verdict(locks, &s->graph->waits[i], LOCKS_VICTIM);
	}
}

static int64_t overdue_ms(const LockWait *wait)
{
	return (int64_t) wait->age_ms -
		   (wait->timeout_ms == LOCKS_PREFERRED ? LOCKS_PREFERRED_TIMEOUT_MS : wait->timeout_ms);
}

/* The untried waiter whose deadlock_timeout expired first, or NONE. */
static uint32_t next_overdue(const Search *s)
{
	const LockWait *waits = s->graph->waits;
	uint32_t best = NONE;

	for (uint32_t i = 0; i < s->graph->wait_count; i++)
		if (!s->vertices[i].removed && !s->vertices[i].tried && overdue_ms(&waits[i]) >= 0 &&
			(best == NONE || overdue_ms(&waits[i]) > overdue_ms(&waits[best])))
			best = i;
	return best;
}

static bool cycle_has_reservation(Search *s, uint32_t victim)
{
	for (uint32_t i = 0; i < s->graph->wait_count; i++)
		if (s->graph->waits[i].kind == LOCKS_KIND_RESERVATION &&
			has_path(s, victim, i, ARCS_HARD, 0) && has_path(s, i, victim, ARCS_HARD, 0))
			return true;
	return false;
}

static void fail_yielding_waits(Locks *locks, Search *s, bool of_kind_other)
{
	for (uint32_t i = 0; i < s->graph->wait_count; i++)
	{
		const LockWait *wait = &s->graph->waits[i];

		if (wait->timeout_ms != LOCKS_YIELDING ||
			(wait->kind == LOCKS_KIND_OTHER) != of_kind_other || !has_path(s, i, i, ARCS_HARD, 0))
			continue;
		s->vertices[i].removed = true;
		locks__send_verdict(locks, wait, LOCKS_VICTIM);
	}
}

static void choose_victims(Locks *locks, Search *s)
{
	LockWaits *waits = &locks->waits;

	fail_yielding_waits(locks, s, false);
	fail_yielding_waits(locks, s, true);
	for (uint32_t i = next_overdue(s); i != NONE; i = next_overdue(s))
	{
		const LockWait *wait = &s->graph->waits[i];
		bool local = has_path(s, i, i, ARC_LOCAL, overdue_ms(wait));

		s->vertices[i].tried = true;
		if (!has_path(s, i, i, ARCS_HARD, overdue_ms(wait)))
			continue;
		if (cycle_has_reservation(s, i))
			locks__send_verdict(locks, wait, LOCKS_RESERVATION_IN_CYCLE);
		s->vertices[i].removed = !MUTANT(LOCKS_DEADLOCK_ALL_FAIL);
		/* PostgreSQL checks only once. If the wait is still there much later, it saw no cycle. */
		if (local && overdue_ms(wait) < LOCKS_LOCAL_DETECTOR_MS)
			continue;
		waits->victims[waits->victim_count++ % LOCKS_VICTIMS_REMEMBERED] =
			(LockVictim){wait->node, wait->pid, wait->id};
		locks__send_verdict(locks, wait, LOCKS_VICTIM);
	}
}

/*
 * As on one server, a holder of a table passes the request that waits for it. That request keeps its
 * place in the other nodes' queues, but can lose it on the holder's node. It cannot finish while
 * the holder has its first lock.
 */
static void pass_upgrades(LockServer *server, Search *s)
{
	for (uint32_t i = 0; i < s->graph->wait_count; i++)
	{
		Vertex *vertex = &s->vertices[i];

		for (uint32_t a = vertex->first_arc; !vertex->removed && a < vertex[1].first_arc; a++)
			if (is_usable(s, &s->arcs[a], ARCS_HARD) &&
				locks__table_pass(server, &s->graph->waits[s->arcs[a].to], &s->graph->waits[i]))
				s->vertices[s->arcs[a].to].removed = true;
	}
}

/* The untried waiter that has waited longest, or NONE. */
static uint32_t next_oldest(const Search *s)
{
	const LockWait *waits = s->graph->waits;
	uint32_t best = NONE;

	for (uint32_t i = 0; i < s->graph->wait_count; i++)
		if (!s->vertices[i].removed && !s->vertices[i].tried &&
			(best == NONE || waits[i].age_ms > waits[best].age_ms))
			best = i;
	return best;
}

/* Whether the waiter would still be in a cycle after it has passed its coarse locks or its queue. */
static bool has_cycle_after_pass(Search *s, uint32_t waiter)
{
	for (uint32_t a = s->vertices[waiter].first_arc; a < s->vertices[waiter + 1].first_arc; a++)
		if (is_usable(s, &s->arcs[a], ARCS_HARD) && has_path(s, s->arcs[a].to, waiter, ARCS_ALL, 0))
			return true;
	return false;
}

/* The oldest waiter goes first, so that the outcome does not depend on the sessions' nodes. */
static void break_cycles_at(Locks *locks, Search *s, ArcKind kind)
{
	bool passes = kind != ARC_PENDING;

	for (uint32_t i = 0; i < s->graph->wait_count; i++)
		s->vertices[i].tried = false;
	for (uint32_t i = next_oldest(s); i != NONE; i = next_oldest(s))
	{
		Vertex *vertex = &s->vertices[i];

		vertex->tried = true;
		if (passes && has_cycle_after_pass(s, i))
			continue;
		for (uint32_t a = vertex->first_arc; !vertex->removed && a < vertex[1].first_arc; a++)
		{
			const Arc *arc = &s->arcs[a];
			uint32_t yields = passes ? i : arc->to;

			if (!is_usable(s, arc, kind) || !has_path(s, arc->to, i, ARCS_ALL, 0))
				continue;
			s->vertices[yields].removed = true;
			locks__send_verdict(locks, &s->graph->waits[yields],
								passes ? LOCKS_PASS : LOCKS_RESTART);
		}
	}
}

static void break_soft_cycles(Locks *locks, Search *s)
{
	LockServer *server = locks->groups[LOCKS_TABLE_GROUP]->server;

	/* A hard cycle whose victim is not due yet would survive a pass or a restart. */
	for (uint32_t i = 0; i < s->graph->wait_count; i++)
		s->vertices[i].tried = !s->vertices[i].removed && has_path(s, i, i, ARCS_HARD, 0);
	for (uint32_t i = 0; i < s->graph->wait_count; i++)
		s->vertices[i].removed |= s->vertices[i].tried;
	/* A request that restarts would queue behind the same waiter again, so passing comes first. */
	break_cycles_at(locks, s, ARC_QUEUED);
	if (server != NULL)
		pass_upgrades(server, s);
	break_cycles_at(locks, s, ARC_PENDING);
	/* This comes last, because the two transactions may really conflict, and one would then fail. */
	break_cycles_at(locks, s, ARC_COARSE);
}

void locks__deadlocks_resolve(Locks *locks, const LockGraph *before, const LockGraph *now)
{
	Search s;

	if (!begin_search(&s, before, now))
		return;
	if (trim_graph(&s))
	{
		remove_earlier_victims(locks, &s);
		choose_victims(locks, &s);
		break_soft_cycles(locks, &s);
	}
	end_search(&s);
}
