/*
 * lock_model_checks.c: the checkers of the lock service (lock_model.h). README.md lists them.
 */
#include "lock_model_internal.h"

#include <inttypes.h>

static_assert(MODEL_ALL_PROCESSES <= 64, "a set of processes fits into one word");

/* NULL: its node is down. */
static ModelProcess *process_at(const LockModel *model, uint32_t position)
{
	ModelNode *node = model->nodes[position / MODEL_PROCESSES];

	return node != NULL && node->locks != NULL ? &node->processes[position % MODEL_PROCESSES]
											   : NULL;
}

static uint32_t process_end(const LockModel *model)
{
	return model->node_end * MODEL_PROCESSES;
}

/* ---- excuses ---- */

void lock_model_suspect(LockModel *model, NdNodeId node, uint64_t until_us)
{
	if (model->nodes[node] != NULL && model->nodes[node]->suspect_until_us < until_us)
		model->nodes[node]->suspect_until_us = until_us;
	if (model->suspect_until_us < until_us)
		model->suspect_until_us = until_us;
}

static bool is_excused(const LockModel *model, const ModelProcess *process)
{
	const ModelTransaction *transaction = &model->transactions[process->serial];

	return transaction->passes ||
		   model->nodes[process->node]->suspect_until_us > transaction->begin_us;
}

/* ---- row locks ---- */

/* Its commit releases a lock on the leader before its own node hears of that. */
static bool holds(const LockModel *model, const ModelProcess *process, const ModelLock *lock)
{
	return lock->held &&
		   model->transactions[process->serial].commit_index[model_group_of(&lock->spec)] == 0;
}

/* Of ranges, only those that contain 0 are followed, because they all conflict. */
static bool is_followed(const LockSpec *spec)
{
	return spec->key != 0 && (spec->mode != LOCKS_RANGE || (spec->low <= 0 && spec->high >= 0));
}

static void check_exclusion(const LockModel *model, const ModelProcess *process,
							const ModelLock *lock)
{
	for (uint32_t p = 0; p < process_end(model); p++)
	{
		const ModelProcess *other = process_at(model, p);

		if (other == NULL || other->serial == 0 || other->node == process->node ||
			is_excused(model, other))
			continue;
		for (uint32_t i = 0; i <= other->lock_count; i++)
			if (holds(model, other, &other->locks[i]) &&
				model_specs_conflict(&other->locks[i].spec, &lock->spec))
				model_fail(model, "lock exclusion",
						   "transaction %u on node %u gets #%u, although transaction %u on node %u "
						   "holds #%u",
						   process->serial, process->node, lock->number, other->serial, other->node,
						   other->locks[i].number);
	}
}

static void check_index(const LockModel *model, const ModelProcess *process, const ModelLock *lock)
{
	for (uint8_t mode = 0; mode < LOCKS_ROW_MODES; mode++)
		for (NdNodeId node = 1; node < model->node_end; node++)
		{
			uint64_t index = model->last_commit[lock->spec.table][lock->spec.key][mode][node];

			if (node != process->node && index > lock->index &&
				locks_modes_conflict(mode, lock->spec.mode))
				model_fail(model, "lock index",
						   "transaction %u on node %u gets #%u with index %" PRIu64
						   ", but node %u committed under a conflicting lock at %" PRIu64,
						   process->serial, process->node, lock->number, lock->index, node, index);
		}
}

void lock_model_committed(LockModel *model, uint64_t counter, NdGroupId group, uint64_t index)
{
	ModelTransaction *transaction = &model->transactions[(uint32_t) counter];
	const ModelProcess *process = transaction->process;

	model_log(model, 0, "%u commits in group %u at %" PRIu64, (uint32_t) counter, group, index);
	model->totals.commits++;
	transaction->commit_index[group] = index;
	transaction->clean = process != NULL && !is_excused(model, process);
	for (uint32_t i = 0; transaction->clean && i < process->lock_count; i++)
	{
		const LockSpec *spec = &process->locks[i].spec;

		if (model_group_of(spec) == group && is_followed(spec))
			model->last_commit[spec->table][spec->key][spec->mode][process->node] = index;
	}
}

void lock_model_aborted(LockModel *model, uint64_t counter, uint64_t winner)
{
	ModelProcess *process = model->transactions[(uint32_t) counter].process;

	if (process == NULL)
		return;
	process->aborted = true;
	if (winner != 0 && model->transactions[(uint32_t) winner].clean && !is_excused(model, process))
		model_fail(model, "lock holder fails",
				   "transaction %u on node %u loses a conflict with transaction %u, although both "
				   "had their locks",
				   process->serial, process->node, (uint32_t) winner);
}

/* ---- table locks ---- */

static bool has_locked(const ModelNode *node, LockOwnerId owner, uint32_t number)
{
	for (uint32_t i = 0; i < node->visit_count; i++)
	{
		const ModelVisit *visit = &node->visits[i];

		if (visit->visit.id.owner == owner && visit->visit.id.number == number && visit->locked &&
			!visit->left)
			return true;
	}
	return false;
}

static void check_table_lock(LockModel *model, const ModelProcess *process, const ModelLock *lock)
{
	ModelTransaction *transaction = &model->transactions[process->serial];

	model->totals.table_locks++;
	transaction->table_lock_mask |= lock->number < 31 ? 1u << lock->number : 0;
	for (NdNodeId id = 1; id < model->node_end && model->suspect_until_us <= transaction->begin_us;
		 id++)
	{
		const ModelNode *node = model->nodes[id];

		if (node != NULL && node->locks != NULL && id != process->node &&
			!has_locked(node, model_owner_of(process), lock->number))
			model_fail(model, "table lock",
					   "transaction %u gets #%u, although node %u has not locked the table",
					   process->serial, lock->number, id);
	}
}

void model_check_leave(const ModelNode *node, LockVisitId id, uint64_t index)
{
	const LockModel *model = node->model;
	const ModelTransaction *transaction = model_transaction(model, id.owner);
	uint64_t commit_index = transaction->commit_index[LOCKS_TABLE_GROUP];

	if (id.number >= 31 || (transaction->table_lock_mask & 1u << id.number) == 0 ||
		transaction->abandoned || model->suspect_until_us > transaction->begin_us)
		return;
	if (commit_index == 0 || index < commit_index)
		model_fail(model, "table lock",
				   "node %u unlocks #%u of transaction %" PRIu64 " at index %" PRIu64
				   ", but its commit is at %" PRIu64 " (0: not yet)",
				   node->id, id.number, id.owner >> 32, index, commit_index);
}

void model_check_acquired(LockModel *model, const ModelProcess *process)
{
	const ModelLock *lock = &process->locks[process->lock_count];

	if (locks_is_table_mode(lock->spec.mode))
		check_table_lock(model, process, lock);
	if (is_excused(model, process))
		return;
	model->totals.checked++;
	check_exclusion(model, process, lock);
	if (is_followed(&lock->spec))
		check_index(model, process, lock);
}

/* ---- deadlocks ---- */

static bool holds_key(const ModelProcess *process, const LockSpec *spec)
{
	for (uint32_t i = 0; i < process->lock_count; i++)
		if (process->locks[i].spec.table == spec->table && process->locks[i].spec.key == spec->key)
			return true;
	return false;
}

/* Coarse locks and incomplete table locks do not count, because one server does not have them. */
static bool really_blocks(const ModelProcess *holder, const ModelProcess *waiter)
{
	const LockSpec *want = &waiter->locks[waiter->lock_count].spec;
	bool table_lock = locks_is_table_mode(want->mode);

	if (waiter->state == PROCESS_IN_HEAP)
		return holder->node == waiter->node && model_blocks_in_heap(holder, waiter);
	if (table_lock && (holder->open_mask & 1u << want->table))
		return true;
	for (uint32_t i = 0; i <= holder->lock_count; i++)
	{
		const ModelLock *lock = &holder->locks[i];

		if (!lock->held || lock->covered)
			continue;
		if (waiter->state == PROCESS_OPENING)
		{
			if (locks_is_table_mode(lock->spec.mode) && lock->spec.table == want->table)
				return true;
		}
		else if (model_specs_conflict(&lock->spec, want) &&
				 ((lock->spec.flags | want->flags) & LOCKS_COARSE) == 0 &&
				 (table_lock || holder->node != waiter->node || !holds_key(waiter, want)))
			return true;
	}
	return false;
}

/* Sets, for each process, the waiting processes that it waits for: directly, and at all. */
static void find_blockers(const LockModel *model, uint64_t *direct, uint64_t *reach)
{
	uint32_t end = process_end(model);

	for (uint32_t w = 0; w < end; w++)
	{
		const ModelProcess *waiter = process_at(model, w);

		direct[w] = 0;
		for (uint32_t h = 0; waiter != NULL && model_waits(waiter) && h < end; h++)
		{
			const ModelProcess *holder = process_at(model, h);

			if (h != w && holder != NULL && model_waits(holder) && really_blocks(holder, waiter))
				direct[w] |= UINT64_C(1) << h;
		}
		reach[w] = direct[w];
	}
	for (uint32_t via = 0; via < end; via++)
		for (uint32_t w = 0; reach[via] != 0 && w < end; w++)
			if (reach[w] >> via & 1)
				reach[w] |= reach[via];
}

/* The processes that are in a cycle with the given one, itself included. */
static uint64_t cycle_members(const LockModel *model, const uint64_t *reach, uint32_t position)
{
	uint64_t members = 0;

	for (uint32_t p = 0; p < process_end(model); p++)
		if ((reach[position] >> p & 1) && (reach[p] >> position & 1))
			members |= UINT64_C(1) << p;
	return members;
}

/* A victim's cycle existed when the first node looked at its waits in the second round. */
void model_mark_cycles(const LockModel *model)
{
	uint64_t direct[MODEL_ALL_PROCESSES] = {0};
	uint64_t reach[MODEL_ALL_PROCESSES] = {0};

	find_blockers(model, direct, reach);
	for (uint32_t p = 0; p < process_end(model); p++)
	{
		uint64_t members = reach[p] >> p & 1 ? cycle_members(model, reach, p) : 0;
		ModelProcess *process = process_at(model, p);

		if (members == 0)
			continue;
		process->seen_in_cycle = true;
		process->spared = false;
		for (uint32_t m = 0; m < process_end(model); m++)
			process->cycles_overlap |=
				(members >> m & 1) && __builtin_popcountll(direct[m] & members) > 1;
	}
}

void model_check_victim(const LockModel *model, const ModelProcess *victim)
{
	uint64_t direct[MODEL_ALL_PROCESSES] = {0};
	uint64_t reach[MODEL_ALL_PROCESSES] = {0};
	uint64_t members;

	if (!victim->seen_in_cycle)
		model_fail(model, "deadlock victim", "transaction %u on node %u was in no cycle",
				   victim->serial, victim->node);
	/* Two judges can choose differently, if one of them is cut off before its verdict arrives. */
	if (victim->spared && !victim->cycles_overlap &&
		model->suspect_until_us <= victim->wait_begin_us)
		model_fail(model, "deadlock victim",
				   "transaction %u on node %u is the second victim of its cycle", victim->serial,
				   victim->node);
	find_blockers(model, direct, reach);
	members = cycle_members(model, reach, victim->node * MODEL_PROCESSES + victim->pid - 1);
	for (uint32_t p = 0; p < process_end(model); p++)
		if (members >> p & 1)
			process_at(model, p)->spared = true;
}
