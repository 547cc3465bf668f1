/*
 * lock_model_host.c: the toy database as the host of a lock service: its table grants, the table
 * locks that it holds for other nodes, and the waits that it reports (lock_model.h).
 */
#include "lock_model_internal.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define EDGES_MAX (2 * MODEL_PROCESSES * MODEL_VISITS_MAX)

static uint64_t alias_of(LockOwnerId owner, uint32_t number)
{
	return owner << 16 ^ number;
}

/* ---- callbacks ---- */

static void on_answer(void *ctx, const LockAnswer *answer)
{
	ModelNode *node = ctx;
	LockModel *model = node->model;
	ModelProcess *process = &node->processes[answer->cookie - 1];
	const ModelLock *lock = &process->locks[process->lock_count];

	if (process->state != PROCESS_ASKING || process->refused ||
		model_owner_of(process) != answer->owner || lock->number != answer->number ||
		(answer->result == LOCKS_REFUSED && (lock->spec.flags & LOCKS_NOWAIT) == 0))
	{
		model_fail(model, "lock answer",
				   "node %u: answer %d to #%u of transaction %" PRIu64 " fits no request", node->id,
				   answer->result, answer->number, answer->owner >> 32);
		return;
	}
	process->refused = answer->result == LOCKS_REFUSED;
	if (answer->filter != NULL)
		process->filter = *answer->filter;
	if (answer->result != LOCKS_GRANTED)
	{
		model_log(model, node->id, "%u gets answer %d", process->serial, answer->result);
		return;
	}
	model->totals.locks++;
	model_acquired(model, process, answer->index);
}

static void on_released(void *ctx, uint64_t token)
{
	(void) ctx, (void) token;
}

static bool on_grant(void *ctx, NdGroupId group, uint64_t table, uint8_t mode, uint64_t index,
					 const LockFilter *filter)
{
	ModelNode *node = ctx;
	ModelGrant *grant = &node->grants[table][mode];

	(void) group;
	if (!grant->active && model_chance(node->model, 100))
		return false;
	for (int i = 0; grant->active && i < LOCKS_FILTER_WORDS; i++)
		if (filter->words[i] & ~grant->filter.words[i])
			model_fail(node->model, "lock filter",
					   "node %u: the new filter of a grant is not a subset", node->id);
	model_log(node->model, node->id, "grant of table %" PRIu64 " mode %u, index %" PRIu64, table,
			  mode, index);
	grant->active = true;
	grant->index = index;
	grant->filter = *filter;
	return true;
}

static void on_revoke(void *ctx, NdGroupId group, uint64_t table, uint8_t mode)
{
	ModelNode *node = ctx;

	(void) group;
	model_log(node->model, node->id, "revoke table %" PRIu64 " mode %u", table, mode);
	node->grants[table][mode].revoking = true;
}

static ModelVisit *find_visit(ModelNode *node, LockVisitId id)
{
	for (uint32_t i = 0; i < node->visit_count; i++)
	{
		ModelVisit *visit = &node->visits[i];

		if (!visit->left && visit->visit.id.owner == id.owner &&
			visit->visit.id.number == id.number)
			return visit;
	}
	return NULL;
}

static void on_visit(void *ctx, const LockVisit *shown)
{
	ModelNode *node = ctx;
	ModelVisit *visit = find_visit(node, shown->id);

	model_log(node->model, node->id, "visit of %" PRIu64 " #%u, active %d", shown->id.owner >> 32,
			  shown->id.number, shown->active);
	if (visit != NULL && (visit->visit.active || !shown->active))
		model_fail(node->model, "table lock", "node %u is shown a visit twice", node->id);
	else if (visit == NULL && node->visit_count == MODEL_VISITS_MAX)
		model_fail(node->model, "workload", "node %u has too many visits", node->id);
	else
		*(visit != NULL ? visit : &node->visits[node->visit_count++]) =
			(ModelVisit){.visit = *shown, .wait_id = ++node->model->wait_count};
}

static void on_leave(void *ctx, LockVisitId id, uint64_t index)
{
	ModelNode *node = ctx;
	ModelVisit *visit = find_visit(node, id);

	model_log(node->model, node->id, "leave of %" PRIu64 " #%u, index %" PRIu64, id.owner >> 32,
			  id.number, index);
	if (visit == NULL)
	{
		model_fail(node->model, "table lock", "node %u must end a visit that it does not have",
				   node->id);
		return;
	}
	if (visit->locked)
		model_check_leave(node, id, index);
	visit->left = true;
	visit->left_index = visit->locked ? index : 0;
}

static void on_collect(void *ctx)
{
	ModelNode *node = ctx;

	node->must_collect = true;
}

static void on_verdict(void *ctx, uint32_t pid, uint64_t wait_id, LockVerdict verdict)
{
	ModelNode *node = ctx;
	ModelProcess *process = &node->processes[pid - 1];

	if (process->wait_id != wait_id)
		return;
	model_log(node->model, node->id, "%u gets verdict %d", process->serial, verdict);
	process->has_verdict = true;
	process->verdict = verdict;
}

static void on_show(void *ctx, const LockGraph *graph)
{
	(void) ctx, (void) graph;
}

LockHost lock_model_host(LockModel *model, NdNodeId id)
{
	if (model->nodes[id] == NULL)
		model->nodes[id] = calloc(1, sizeof(ModelNode));
	if (model->nodes[id] == NULL)
		abort();
	if (id >= model->node_end)
		model->node_end = id + 1;
	return (LockHost){.answer = on_answer,
					  .released = on_released,
					  .grant = on_grant,
					  .revoke = on_revoke,
					  .visit = on_visit,
					  .leave = on_leave,
					  .collect = on_collect,
					  .verdict = on_verdict,
					  .show = on_show,
					  .ctx = model->nodes[id]};
}

void lock_model_attach(LockModel *model, NdNodeId id, Locks *locks)
{
	ModelNode *node = model->nodes[id];

	model_log(model, id, locks != NULL ? "starts" : "crashes");
	node->model = model;
	node->id = id;
	node->locks = locks;
	node->must_collect = false;
	node->visit_count = 0;
	for (int table = 0; table < MODEL_TABLES; table++)
		for (int mode = 0; mode < LOCKS_ROW_MODES; mode++)
			node->grants[table][mode].active = node->grants[table][mode].revoking = false;
	for (uint32_t i = 0; i < MODEL_PROCESSES; i++)
	{
		uint32_t serial = node->processes[i].serial;

		if (serial != 0)
		{
			model->transactions[serial].process = NULL;
			model->transactions[serial].abandoned = true;
		}
		node->processes[i] = (ModelProcess){.node = id, .pid = i + 1};
	}
}

/* ---- waits ---- */

static void add_edge(LockGraph *graph, const ModelProcess *waiter, const ModelProcess *blocker,
					 uint32_t number)
{
	graph->edges[graph->edge_count++] = (LockEdge){.waiter_node = waiter->node,
												   .waiter_pid = waiter->pid,
												   .blocker_node = blocker->node,
												   .blocker_pid = blocker->pid,
												   .blocker_number = number};
}

/* The owner of a visit, unless it has given up that table lock. */
static const ModelProcess *origin_of(const LockModel *model, const ModelVisit *visit)
{
	const ModelProcess *origin = model_transaction(model, visit->visit.id.owner)->process;

	for (uint32_t i = 0; origin != NULL && i <= origin->lock_count; i++)
		if (origin->locks[i].number == visit->visit.id.number &&
			(origin->locks[i].held || origin->state == PROCESS_ASKING))
			return origin;
	return NULL;
}

static void report_process(const ModelNode *node, const ModelProcess *process, LockGraph *graph)
{
	uint32_t number = process->state == PROCESS_ASKING ? process->last_number : 0;

	graph->waits[graph->wait_count++] =
		(LockWait){.pid = process->pid,
				   .id = process->wait_id,
				   .alias = number != 0 ? alias_of(model_owner_of(process), number) : 0,
				   .age_ms = (uint32_t) ((model_now(node->model) - process->wait_begin_us) / 1000),
				   .timeout_ms = process->deadlock_timeout_ms,
				   .number = number};
	for (int i = 0; process->state == PROCESS_IN_HEAP && i < MODEL_PROCESSES; i++)
		if (model_blocks_in_heap(&node->processes[i], process))
			add_edge(graph, process, &node->processes[i], 0);
	for (uint32_t i = 0; process->state == PROCESS_OPENING && i < node->visit_count; i++)
	{
		const ModelVisit *visit = &node->visits[i];
		const ModelProcess *origin = origin_of(node->model, visit);

		if (origin != NULL && model_visit_blocks(visit, process))
			add_edge(graph, process, origin, visit->visit.id.number);
	}
}

static bool must_lock(const ModelNode *node, const ModelVisit *visit)
{
	return visit->visit.active && !visit->reported && !visit->left &&
		   visit->visit.id.node != node->id;
}

static void report_waits(ModelNode *node)
{
	static LockEdge edges[EDGES_MAX];
	LockWait waits[MODEL_PROCESSES];
	LockGraph graph = {.waits = waits, .edges = edges};

	model_mark_cycles(node->model);
	for (int i = 0; i < MODEL_PROCESSES; i++)
	{
		const ModelProcess *process = &node->processes[i];

		if (model_waits(process))
			report_process(node, process, &graph);
		for (uint32_t v = 0; v < node->visit_count; v++)
		{
			const LockVisit *visit = &node->visits[v].visit;

			/* Also if it is inactive, or two owners that upgrade would restart each other forever. */
			if (!node->visits[v].reported && !node->visits[v].left &&
				(process->open_mask & 1u << visit->spec.table))
				edges[graph.edge_count++] =
					(LockEdge){.waiter_node = visit->id.node,
							   .waiter_alias = alias_of(visit->id.owner, visit->id.number),
							   .blocker_node = node->id,
							   .blocker_pid = process->pid};
		}
	}
	node->must_collect = false;
	locks_collected(node->locks, &graph);
}

/* ---- one step ---- */

void model_end_visits(ModelNode *node)
{
	const ModelDriver *driver = &node->model->driver;
	uint64_t applied = driver->applied(driver->ctx, node->id, LOCKS_TABLE_GROUP);
	uint32_t kept = 0;

	for (uint32_t i = 0; i < node->visit_count; i++)
		if (!node->visits[i].left || applied < node->visits[i].left_index)
			node->visits[kept++] = node->visits[i];
	node->visit_count = kept;
}

static void lock_visits(ModelNode *node)
{
	for (uint32_t i = 0; i < node->visit_count; i++)
	{
		ModelVisit *visit = &node->visits[i];
		bool busy = false;

		for (int p = 0; p < MODEL_PROCESSES; p++)
			busy |= (node->processes[p].open_mask & 1u << visit->visit.spec.table) != 0;
		if (must_lock(node, visit) && (!busy || (visit->visit.spec.flags & LOCKS_NOWAIT)))
		{
			visit->reported = true;
			visit->locked = !busy;
			locks_visited(node->locks, visit->visit.id, !busy, 0);
		}
	}
}

void model_step_host(ModelNode *node)
{
	for (uint64_t table = 0; table < MODEL_TABLES; table++)
		for (uint8_t mode = 0; mode < LOCKS_ROW_MODES; mode++)
		{
			ModelGrant *grant = &node->grants[table][mode];

			if (!grant->revoking || model_chance(node->model, 200))
				continue;
			grant->active = grant->revoking = false;
			locks_revoked(node->locks, model_group_of(&(LockSpec){.table = table}), table, mode);
		}
	lock_visits(node);
	if (node->must_collect)
		report_waits(node);
	if (!node->model->draining && model_chance(node->model, 2))
		locks_show_waits(node->locks);
}
