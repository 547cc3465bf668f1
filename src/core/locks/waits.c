/*
 * waits.c: collects the waits of all nodes into one graph, for deadlock detection and for display.
 *
 *   CHECK     nothing; to the leader of LOCKS_TABLE_GROUP
 *   COLLECT   u64 round, u8 LockRoundKind
 *   REPORT    u64 round, u32 wait count, u32 edge count, waits, edges
 *   VERDICT   u32 pid, u64 wait id, u8 LockVerdict
 *
 * Invariants:
 * 1. A node's report describes a moment after the request for it arrived. So the two rounds of a
 *    check are separated by a moment at which all waits that both show existed.
 * 2. Only one node judges at a time, so a cycle gets one victim.
 * 3. A node that does not answer is left out. That can hide a cycle but never makes one.
 * 4. A lock table can be out of date, if a release is late or lost, or its leader is deposed. So a
 *    node that answers a first round puts a mark into its sessions, and in the second round a lock
 *    table reports only edges between nodes whose marks have arrived.
 */
#include "locks_internal.h"

#define WAIT_BYTES 50
#define EDGE_BYTES 29

static void free_graph(LockGraph *graph)
{
	nd_free(graph->waits);
	nd_free(graph->edges);
	*graph = (LockGraph){0};
}

void locks__waits_free(Locks *locks)
{
	free_graph(&locks->waits.graph);
	free_graph(&locks->waits.previous);
}

static NdBuf *begin_message(Locks *locks, LockMessageKind kind)
{
	nd_buf_reset(&locks->scratch);
	nd_buf_u8(&locks->scratch, (uint8_t) kind);
	return &locks->scratch;
}

/* ---- reporting ---- */

static void put_wait(NdBuf *out, const LockWait *wait)
{
	nd_buf_u32(out, wait->pid);
	nd_buf_u64(out, wait->id);
	nd_buf_u64(out, wait->alias);
	nd_buf_u32(out, wait->age_ms);
	nd_buf_u32(out, wait->timeout_ms);
	nd_buf_u32(out, wait->number);
	nd_buf_u8(out, wait->kind);
	nd_buf_u8(out, wait->mode);
	nd_buf_u64(out, wait->table);
	nd_buf_u64(out, wait->key);
}

static void read_wait(NdReader *in, NdNodeId node, LockWait *wait)
{
	*wait = (LockWait){.node = node};
	wait->pid = nd_read_u32(in);
	wait->id = nd_read_u64(in);
	wait->alias = nd_read_u64(in);
	wait->age_ms = nd_read_u32(in);
	wait->timeout_ms = nd_read_u32(in);
	wait->number = nd_read_u32(in);
	wait->kind = nd_read_u8(in);
	wait->mode = nd_read_u8(in);
	wait->table = nd_read_u64(in);
	wait->key = nd_read_u64(in);
}

static void put_edge(void *ctx, const LockEdge *edge)
{
	NdBuf *out = ctx;

	if (out->len >= (size_t) LOCKS_REPORT_ITEMS_MAX * EDGE_BYTES)
		return;
	nd_buf_u32(out, edge->waiter_node);
	nd_buf_u32(out, edge->waiter_pid);
	nd_buf_u64(out, edge->waiter_alias);
	nd_buf_u32(out, edge->blocker_node);
	nd_buf_u32(out, edge->blocker_pid);
	nd_buf_u32(out, edge->blocker_number);
	nd_buf_u8(out, edge->flags);
}

static void read_edge(NdReader *in, LockEdge *edge)
{
	edge->waiter_node = nd_read_u32(in);
	edge->waiter_pid = nd_read_u32(in);
	edge->waiter_alias = nd_read_u64(in);
	edge->blocker_node = nd_read_u32(in);
	edge->blocker_pid = nd_read_u32(in);
	edge->blocker_number = nd_read_u32(in);
	edge->flags = nd_read_u8(in);
}

static void ask_host(Locks *locks)
{
	LockWaits *waits = &locks->waits;

	if (waits->host_looks || waits->collector_count == 0)
		return;
	waits->host_looks = true;
	for (uint32_t i = 0; i < waits->collector_count; i++)
		waits->collectors[i].due = true;
	locks->host.collect(locks->host.ctx);
}

static void take_collect(Locks *locks, NdNodeId from, NdReader *in)
{
	LockWaits *waits = &locks->waits;
	uint64_t round = nd_read_u64(in);
	uint8_t kind = nd_read_u8(in);
	uint32_t i = 0;

	while (i < waits->collector_count && waits->collectors[i].node != from)
		i++;
	if (in->failed || kind > ROUND_SECOND || i == LOCKS_NODES_MAX)
		return;
	waits->collector_count += i == waits->collector_count;
	waits->collectors[i] = (LockCollector){.node = from, .kind = kind, .round = round};
	ask_host(locks);
}

static void send_report(Locks *locks, const LockCollector *to, const LockGraph *local,
						const NdBuf *edges)
{
	NdBuf *out = begin_message(locks, MESSAGE_REPORT);
	uint32_t wait_count =
		local->wait_count < LOCKS_REPORT_ITEMS_MAX ? local->wait_count : LOCKS_REPORT_ITEMS_MAX;

	nd_buf_u64(out, to->round);
	nd_buf_u32(out, wait_count);
	nd_buf_u32(out, (uint32_t) (edges->len / EDGE_BYTES));
	for (uint32_t i = 0; i < wait_count; i++)
		put_wait(out, &local->waits[i]);
	if (edges->len > 0)
		nd_buf_bytes(out, edges->data, edges->len);
	out->failed |= edges->failed;
	locks__send(locks, to->node, out);
}

static void answer_collector(Locks *locks, const LockCollector *to, const LockGraph *local)
{
	bool needs_marks = to->kind == ROUND_SECOND && !MUTANT(LOCKS_DEADLOCK_STALE_EDGES);
	NdBuf edges;

	nd_buf_init(&edges);
	for (uint32_t i = 0; i < local->edge_count; i++)
		put_edge(&edges, &local->edges[i]);
	for (uint32_t i = 0; i < locks->group_end; i++)
	{
		LockGroup *g = locks->groups[i];

		if (g != NULL && to->kind == ROUND_FIRST)
			locks__client_mark(&g->client, to->round);
		if (g != NULL && g->server != NULL)
			locks__table_edges(g->server, needs_marks ? to->round - 1 : 0, put_edge, &edges);
	}
	send_report(locks, to, local, &edges);
	nd_buf_free(&edges);
}

void locks_collected(Locks *locks, const LockGraph *local)
{
	LockWaits *waits = &locks->waits;
	uint32_t kept = 0;

	for (uint32_t i = 0; i < waits->collector_count; i++)
	{
		if (waits->collectors[i].due)
			answer_collector(locks, &waits->collectors[i], local);
		else
			waits->collectors[kept++] = waits->collectors[i];
	}
	waits->collector_count = kept;
	waits->host_looks = false;
	ask_host(locks);
}

/* ---- collecting ---- */

static NdNodeId judge_of(const Locks *locks)
{
	const LockGroup *g = locks->groups[LOCKS_TABLE_GROUP];

	return g != NULL ? g->client.leader : 0;
}

static void begin_round(Locks *locks)
{
	LockWaits *waits = &locks->waits;
	bool second = waits->previous.wait_count > 0;

	if (waits->round_end_tick != 0 || (!second && !waits->check_wanted && !waits->show_wanted))
		return;
	waits->checks = second || waits->check_wanted;
	waits->shows = waits->show_wanted;
	/* A check that was asked for since the first round may be about a newer wait. */
	waits->check_wanted &= second;
	waits->show_wanted = false;
	waits->round++;
	waits->round_end_tick = locks->tick + locks->config.recovery_ticks;
	waits->missing_count = locks->network.peers(locks->network.ctx, waits->missing);
	waits->missing[waits->missing_count++] = locks->config.self;
	for (uint32_t i = 0; i < waits->missing_count; i++)
	{
		NdBuf *out = begin_message(locks, MESSAGE_COLLECT);

		nd_buf_u64(out, waits->round);
		nd_buf_u8(out, second ? ROUND_SECOND : waits->checks ? ROUND_FIRST : ROUND_SHOW);
		locks__send(locks, waits->missing[i], out);
	}
}

static void end_round(Locks *locks)
{
	LockWaits *waits = &locks->waits;
	bool checks = waits->checks && judge_of(locks) == locks->config.self;
	bool second = waits->previous.wait_count > 0;

	waits->round_end_tick = 0;
	locks__graph_normalize(&waits->graph);
	if (waits->shows)
		locks->host.show(locks->host.ctx, &waits->graph);
	if (checks && (second || MUTANT(LOCKS_DEADLOCK_ONE_ROUND)))
		locks__deadlocks_resolve(locks, second ? &waits->previous : &waits->graph, &waits->graph);
	free_graph(&waits->previous);
	if (checks && !second && locks__graph_has_cycle(&waits->graph))
		waits->previous = waits->graph;
	else
		free_graph(&waits->graph);
	waits->graph = (LockGraph){0};
	begin_round(locks);
}

static void add_report(LockGraph *graph, NdNodeId from, NdReader *in)
{
	uint32_t wait_count = nd_read_u32(in);
	uint32_t edge_count = nd_read_u32(in);
	LockWait *grown_waits;
	LockEdge *grown_edges;

	if (in->failed || wait_count > LOCKS_REPORT_ITEMS_MAX || edge_count > LOCKS_REPORT_ITEMS_MAX ||
		nd_reader_left(in) != (size_t) wait_count * WAIT_BYTES + (size_t) edge_count * EDGE_BYTES)
		return;
	grown_waits = nd_realloc(graph->waits, (graph->wait_count + wait_count + 1) * sizeof(LockWait));
	if (grown_waits == NULL)
		return;
	graph->waits = grown_waits;
	grown_edges = nd_realloc(graph->edges, (graph->edge_count + edge_count + 1) * sizeof(LockEdge));
	if (grown_edges == NULL)
		return;
	graph->edges = grown_edges;
	for (uint32_t i = 0; i < wait_count; i++)
		read_wait(in, from, &graph->waits[graph->wait_count++]);
	for (uint32_t i = 0; i < edge_count; i++)
		read_edge(in, &graph->edges[graph->edge_count++]);
}

static void take_report(Locks *locks, NdNodeId from, NdReader *in)
{
	LockWaits *waits = &locks->waits;
	uint32_t i = 0;

	if (nd_read_u64(in) != waits->round || waits->round_end_tick == 0)
		return;
	while (i < waits->missing_count && waits->missing[i] != from)
		i++;
	if (i == waits->missing_count)
		return;
	waits->missing[i] = waits->missing[--waits->missing_count];
	add_report(&waits->graph, from, in);
	if (waits->missing_count == 0)
		end_round(locks);
}

void locks_check_deadlocks(Locks *locks)
{
	if (judge_of(locks) != 0)
		locks__send(locks, judge_of(locks), begin_message(locks, MESSAGE_CHECK));
}

void locks_show_waits(Locks *locks)
{
	locks->waits.show_wanted = true;
	begin_round(locks);
}

void locks__waits_tick(Locks *locks)
{
	if (locks->waits.round_end_tick != 0 && locks->tick >= locks->waits.round_end_tick)
		end_round(locks);
}

/* ---- verdicts ---- */

void locks__send_verdict(Locks *locks, const LockWait *wait, LockVerdict verdict)
{
	NdBuf *out = begin_message(locks, MESSAGE_VERDICT);

	nd_buf_u32(out, wait->branch_node != 0 ? wait->branch_pid : wait->pid);
	nd_buf_u64(out, wait->id);
	nd_buf_u8(out, (uint8_t) verdict);
	locks__send(locks, wait->branch_node != 0 ? wait->branch_node : wait->node, out);
}

static void take_verdict(Locks *locks, NdReader *in)
{
	uint32_t pid = nd_read_u32(in);
	uint64_t id = nd_read_u64(in);
	uint8_t verdict = nd_read_u8(in);

	if (!in->failed && verdict <= LOCKS_RESERVATION_IN_CYCLE)
		locks->host.verdict(locks->host.ctx, pid, id, (LockVerdict) verdict);
}

void locks__waits_receive(Locks *locks, NdNodeId from, uint8_t kind, NdReader *in)
{
	if (kind == MESSAGE_CHECK && judge_of(locks) == locks->config.self)
	{
		locks->waits.check_wanted = true;
		begin_round(locks);
	}
	else if (kind == MESSAGE_COLLECT)
		take_collect(locks, from, in);
	else if (kind == MESSAGE_REPORT)
		take_report(locks, from, in);
	else if (kind == MESSAGE_VERDICT)
		take_verdict(locks, in);
}
