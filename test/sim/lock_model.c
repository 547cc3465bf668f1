/*
 * lock_model.c: the processes of the toy database and their transactions (lock_model.h).
 */
#include "lock_model_internal.h"

#include "../../src/core/locks/locks_internal.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#define CHECK_INTERVAL_US 30000 /* a request for a deadlock check can be lost */

void model_log(const LockModel *model, NdNodeId node, const char *format, ...)
{
	va_list args;

	if (!model->driver.print)
		return;
	printf("%10.3f ms          n%-3ulocks: ", (double) model_now(model) / 1000, node);
	va_start(args, format);
	vprintf(format, args);
	va_end(args);
	printf("\n");
}

void model_fail(const LockModel *model, const char *checker, const char *format, ...)
{
	char message[256];
	va_list args;

	va_start(args, format);
	(void) vsnprintf(message, sizeof(message), format, args);
	va_end(args);
	model->driver.fail(model->driver.ctx, checker, message);
}

static uint32_t below(LockModel *model, uint32_t n)
{
	return (uint32_t) nd_random_below(&model->random, n);
}

static Locks *service_of(const LockModel *model, const ModelProcess *process)
{
	return model->nodes[process->node]->locks;
}

static uint64_t applied(const LockModel *model, const ModelProcess *process, NdGroupId group)
{
	return model->driver.applied(model->driver.ctx, process->node, group);
}

/* ---- conflicts ---- */

bool model_specs_conflict(const LockSpec *a, const LockSpec *b)
{
	if (a->table != b->table || a->key != b->key || ((a->flags | b->flags) & LOCKS_ALL_ROWS) ||
		locks_is_table_mode(a->mode) != locks_is_table_mode(b->mode))
		return false;
	return locks_modes_conflict(a->mode, b->mode) &&
		   (a->mode != LOCKS_RANGE || (a->low <= b->high && b->low <= a->high));
}

bool model_blocks_in_heap(const ModelProcess *holder, const ModelProcess *waiter)
{
	const LockSpec *want = &waiter->locks[waiter->lock_count].spec;

	if (holder == waiter)
		return false;
	if (locks_is_table_mode(want->mode))
		return (holder->open_mask & 1u << want->table) != 0;
	for (uint32_t i = 0; i < holder->lock_count; i++)
		if (model_specs_conflict(&holder->locks[i].spec, want))
			return true;
	return false;
}

bool model_visit_blocks(const ModelVisit *visit, const ModelProcess *waiter)
{
	/* As in PostgreSQL's queue, a waiter is ahead of the visits that became active after it. */
	return visit->visit.active && (visit->locked || visit->wait_id < waiter->wait_id) &&
		   visit->visit.id.owner != model_owner_of(waiter) &&
		   visit->visit.spec.table == waiter->locks[waiter->lock_count].spec.table;
}

/* ---- transactions ---- */

static void enter(LockModel *model, ModelProcess *process, ProcessState state)
{
	uint64_t now = model_now(model);

	process->state = state;
	process->wake_us = now + below(model, model->think_us);
	process->wait_id = ++model->wait_count;
	process->wait_begin_us = now;
	process->check_us = now + process->deadlock_timeout_ms * UINT64_C(1000);
	process->refused = process->has_verdict = false;
	process->seen_in_cycle = process->cycles_overlap = process->spared = false;
}

static void begin_transaction(LockModel *model, ModelProcess *process, uint32_t group_count)
{
	uint32_t serial = ++model->transaction_count;

	if (serial >= model->transaction_capacity)
	{
		model->transaction_capacity = 2 * serial;
		model->transactions =
			/* NOLINTNEXTLINE(bugprone-suspicious-realloc-usage): a failure aborts */
			realloc(model->transactions, model->transaction_capacity * sizeof(ModelTransaction));
		if (model->transactions == NULL)
			abort();
	}
	model->transactions[serial] =
		(ModelTransaction){.process = process, .begin_us = model_now(model)};
	process->serial = serial;
	process->steps_left = 1 + below(model, model_chance(model, 200) ? MODEL_LOCKS_MAX : 3);
	process->group_mask = model->driver.several && model_chance(model, 400)
							  ? (2u << group_count) - 2
							  : 2u << below(model, group_count);
	process->lock_timeout_us = model_chance(model, 200) ? 1 + below(model, 100000) : 0;
	process->deadlock_timeout_ms = 10 + below(model, 30);
	enter(model, process, PROCESS_RUNNING);
}

static void end_transaction(LockModel *model, ModelProcess *process)
{
	model->transactions[process->serial].process = NULL;
	process->serial = process->lock_count = process->last_number = 0;
	process->touched_mask = process->open_mask = 0;
	process->aborted = process->unknown = false;
	process->locks[0] = (ModelLock){0};
	enter(model, process, PROCESS_IDLE);
}

/* Releases the lock that the process is taking, and those from position `first` on. */
static void release_from(LockModel *model, ModelProcess *process, uint32_t first, uint32_t number)
{
	model_log(model, process->node, "%u releases from #%u", process->serial, number);
	model->transactions[process->serial].table_lock_mask &= (1u << (number < 31 ? number : 31)) - 1;
	for (NdGroupId group = 1; group <= MODEL_GROUPS; group++)
		if (process->touched_mask & 1u << group)
			locks_release(service_of(model, process), group, model_owner_of(process), number,
						  number == 0 ? UINT32_MAX : process->last_number, below(model, 2));
	process->lock_count = first;
	process->locks[first].held = false;
}

static void abort_transaction(LockModel *model, ModelProcess *process)
{
	release_from(model, process, 0, 0);
	end_transaction(model, process);
}

static void propose_commit(LockModel *model, ModelProcess *process)
{
	ModelPart parts[MODEL_GROUPS];
	uint32_t count = 0;
	uint64_t counter = MODEL_COUNTER_BIT | process->serial;

	for (NdGroupId group = 1; group <= MODEL_GROUPS; group++)
	{
		ModelPart *part = &parts[count];

		if ((process->touched_mask & 1u << group) == 0)
			continue;
		*part = (ModelPart){.group = group, .base = process->base[group]};
		count++;
		for (uint32_t i = 0; i < process->lock_count; i++)
		{
			const LockSpec *spec = &process->locks[i].spec;

			if (model_group_of(spec) == group && spec->mode < LOCKS_VALUE && spec->key != 0)
				part->keys[part->key_count++] =
					(EntryKey){spec->table << 8 | spec->key, spec->mode};
		}
		locks_committing(service_of(model, process), group, model_owner_of(process), counter);
	}
	model_log(model, process->node, "%u proposes", process->serial);
	enter(model, process, PROCESS_COMMITTING);
	if (count == 0 ||
		!model->driver.propose(model->driver.ctx, process->node, counter, parts, count))
		process->aborted = true;
}

static void step_committing(LockModel *model, ModelProcess *process)
{
	ModelTransaction *transaction = &model->transactions[process->serial];
	bool done = true;

	for (NdGroupId group = 1; group <= MODEL_GROUPS; group++)
	{
		uint64_t index = transaction->commit_index[group];

		if ((process->touched_mask & 1u << group) == 0)
			continue;
		done &= index != 0 && applied(model, process, group) >= index;
		if (process->aborted)
			locks_committing(service_of(model, process), group, model_owner_of(process), 0);
		else if (process->unknown)
			locks_abandon(service_of(model, process), group, model_owner_of(process));
	}
	transaction->abandoned = process->unknown;
	transaction->clean &= !process->unknown;
	if (process->aborted)
		abort_transaction(model, process);
	else if (done || process->unknown)
		end_transaction(model, process);
}

/* ---- taking one lock ---- */

static const ModelLock *find_all_rows(const ModelProcess *process)
{
	for (uint32_t i = 0; i < process->lock_count; i++)
		if (process->locks[i].spec.flags & LOCKS_ALL_ROWS)
			return &process->locks[i];
	return NULL;
}

static LockSpec choose_spec(LockModel *model, const ModelProcess *process)
{
	static const uint8_t modes[] = {KEY_ROW_SHARE_KEY,	   KEY_ROW_SHARE_KEY,
									KEY_ROW_SHARE,		   KEY_ROW_NO_KEY_UPDATE,
									KEY_ROW_NO_KEY_UPDATE, KEY_ROW_NO_KEY_UPDATE,
									KEY_ROW_UPDATE,		   KEY_ROW_UPDATE,
									LOCKS_VALUE,		   LOCKS_RANGE};
	const ModelLock *all_rows = find_all_rows(process);
	LockSpec spec = {.key = 1 + below(model, model->key_count),
					 .mode = modes[below(model, sizeof(modes))]};

	do
		spec.table = below(model, MODEL_TABLES);
	while ((process->group_mask & 1u << model_group_of(&spec)) == 0);
	if (all_rows != NULL && model_chance(model, 700))
	{
		spec.table = all_rows->spec.table;
		spec.mode = model_chance(model, 700) ? all_rows->spec.mode : spec.mode;
	}
	if (spec.mode == LOCKS_RANGE)
	{
		spec.low = (int64_t) below(model, 5) - 3;
		spec.high = spec.low + below(model, 3);
	}
	if (model_group_of(&spec) == LOCKS_TABLE_GROUP && model_chance(model, model->table_lock_rate))
		spec =
			(LockSpec){.table = spec.table,
					   .mode = model_chance(model, 300) ? KEY_REL_SHARE : KEY_REL_ACCESS_EXCLUSIVE};
	else if (all_rows == NULL && model_chance(model, model->all_rows_rate))
		spec = (LockSpec){.table = spec.table, .mode = spec.mode, .flags = LOCKS_ALL_ROWS};
	else if (model_chance(model, model->all_rows_rate))
		spec.flags = LOCKS_COARSE;
	else if (model_chance(model, model->batch_rate))
		spec.flags = LOCKS_BATCH;
	if (model_chance(model, 100))
		spec.flags |= LOCKS_NOWAIT | (spec.key != 0 && model_chance(model, 500) ? LOCKS_SKIP : 0);
	return spec;
}

void model_acquired(LockModel *model, ModelProcess *process, uint64_t index)
{
	ModelLock *lock = &process->locks[process->lock_count];

	lock->held = true;
	lock->index = index;
	model_log(model, process->node, "%u has #%u, index %" PRIu64, process->serial, lock->number,
			  index);
	enter(model, process, PROCESS_APPLYING);
	model_check_acquired(model, process);
}

static void request_lock(LockModel *model, ModelProcess *process)
{
	ModelLock *lock = &process->locks[process->lock_count];
	const LockSpec *spec = &lock->spec;
	const ModelLock *all_rows = find_all_rows(process);
	LockRequest request = {.group = model_group_of(spec),
						   .owner = model_owner_of(process),
						   .cookie = process->pid,
						   .number = ++process->last_number,
						   .spec = *spec};
	const ModelGrant *grant =
		spec->key != 0 ? &model->nodes[process->node]->grants[spec->table][spec->mode] : NULL;

	lock->number = request.number;
	lock->covered = spec->key != 0 && all_rows != NULL && all_rows->spec.table == spec->table &&
					all_rows->spec.mode == spec->mode &&
					!locks_filter_has(&process->filter, spec->key);
	process->touched_mask |= 1u << request.group;
	process->base[request.group] = applied(model, process, request.group);
	model_log(model, process->node,
			  "%u (pid %u) wants #%u: table %" PRIu64 " key %" PRIu64 " mode %u flags %u",
			  process->serial, process->pid, lock->number, spec->table, spec->key, spec->mode,
			  spec->flags);
	if (lock->covered)
		model_acquired(model, process, all_rows->index);
	else if (grant != NULL && grant->active && !locks_filter_has(&grant->filter, spec->key))
	{
		model->totals.noted++;
		if (locks_note(service_of(model, process), &request) != ND_OK)
			model_fail(model, "workload", "a lock could not be noted");
		model_acquired(model, process, grant->index);
	}
	else if (locks_ask(service_of(model, process), &request) != ND_OK)
		model_fail(model, "workload", "a lock could not be requested");
	else
		enter(model, process, PROCESS_ASKING);
}

static void step_running(LockModel *model, ModelProcess *process)
{
	ModelLock *lock = &process->locks[process->lock_count];

	if (process->steps_left == 0)
	{
		(model_chance(model, 150) ? abort_transaction : propose_commit)(model, process);
		return;
	}
	process->steps_left--;
	if (process->lock_count > 0 && model_chance(model, 60))
	{
		uint32_t savepoint = below(model, process->lock_count);

		release_from(model, process, savepoint, process->locks[savepoint].number);
		return;
	}
	*lock = (ModelLock){.spec = choose_spec(model, process)};
	if (locks_is_table_mode(lock->spec.mode) || (process->open_mask & 1u << lock->spec.table))
		request_lock(model, process);
	else
		enter(model, process, PROCESS_OPENING);
}

static void step_opening(LockModel *model, ModelProcess *process)
{
	const ModelNode *node = model->nodes[process->node];

	for (uint32_t i = 0; i < node->visit_count; i++)
		if (model_visit_blocks(&node->visits[i], process))
			return;
	process->open_mask |= 1u << process->locks[process->lock_count].spec.table;
	request_lock(model, process);
}

static void step_in_heap(LockModel *model, ModelProcess *process)
{
	NdGroupId group = model_group_of(&process->locks[process->lock_count].spec);

	for (int i = 0; i < MODEL_PROCESSES; i++)
		if (model_blocks_in_heap(&model->nodes[process->node]->processes[i], process))
			return;
	process->base[group] = applied(model, process, group);
	process->locks[++process->lock_count] = (ModelLock){0};
	enter(model, process, PROCESS_RUNNING);
}

static void obey_verdict(LockModel *model, ModelProcess *process)
{
	const ModelLock *lock = &process->locks[process->lock_count];

	process->has_verdict = false;
	if (process->verdict == LOCKS_VICTIM)
	{
		model->totals.victims++;
		model_check_victim(model, process);
		abort_transaction(model, process);
		return;
	}
	model->totals.soft_cycles++;
	if (process->state != PROCESS_ASKING ||
		locks_is_table_mode(lock->spec.mode) != (process->verdict == LOCKS_RESTART))
		model_fail(model, "deadlock victim",
				   "transaction %u gets verdict %d, which does not fit its wait", process->serial,
				   process->verdict);
	else if (process->verdict == LOCKS_PASS)
	{
		model->transactions[process->serial].passes = true;
		locks_pass(service_of(model, process), model_group_of(&lock->spec),
				   model_owner_of(process));
	}
	else
	{
		release_from(model, process, process->lock_count, lock->number);
		enter(model, process, PROCESS_RESTARTING);
		process->wake_us += 10000;
	}
}

static void step_waiting(LockModel *model, ModelProcess *process)
{
	uint64_t now = model_now(model);

	if (process->refused)
		enter(model, process, PROCESS_RUNNING);
	else if (process->has_verdict)
		obey_verdict(model, process);
	else if (!model->draining && process->lock_timeout_us != 0 &&
			 now - process->wait_begin_us > process->lock_timeout_us)
		abort_transaction(model, process);
	else if (now >= process->check_us)
	{
		process->check_us = now + CHECK_INTERVAL_US;
		locks_check_deadlocks(service_of(model, process));
	}
}

static void step_process(LockModel *model, ModelProcess *process, uint32_t group_count)
{
	const ModelLock *lock = &process->locks[process->lock_count];
	bool awake = model_now(model) >= process->wake_us;

	if (process->state == PROCESS_IDLE && awake && group_count > 0 && !model->draining)
		begin_transaction(model, process, group_count);
	else if (process->state == PROCESS_RUNNING && awake)
		step_running(model, process);
	else if (process->state == PROCESS_RESTARTING && awake)
		request_lock(model, process);
	else if (process->state == PROCESS_COMMITTING)
		step_committing(model, process);
	if (process->state == PROCESS_OPENING)
		step_opening(model, process);
	if (process->state == PROCESS_APPLYING &&
		applied(model, process, model_group_of(&lock->spec)) >= lock->index)
		enter(model, process, PROCESS_IN_HEAP);
	if (process->state == PROCESS_IN_HEAP)
		step_in_heap(model, process);
	if (model_waits(process))
		step_waiting(model, process);
}

void lock_model_step(LockModel *model, NdNodeId id, uint32_t group_count)
{
	ModelNode *node = model->nodes[id];

	model_end_visits(node);
	for (int i = 0; i < MODEL_PROCESSES; i++)
		step_process(model, &node->processes[i],
					 group_count < MODEL_GROUPS ? group_count : MODEL_GROUPS);
	model_step_host(node);
}

void lock_model_unknown(LockModel *model, uint64_t counter)
{
	ModelProcess *process = model->transactions[(uint32_t) counter].process;

	if (process != NULL)
		process->unknown = true;
}

/* ---- the model ---- */

LockModel *lock_model_create(const ModelDriver *driver, uint64_t seed)
{
	static const uint32_t key_counts[] = {1, 2, 4, MODEL_KEYS - 1};
	static const uint32_t rates[] = {0, 20, 100, 300};
	static const uint32_t think_times_us[] = {2000, 10000, 40000};
	LockModel *model = calloc(1, sizeof(LockModel));

	if (model == NULL)
		abort();
	model->driver = *driver;
	nd_random_seed(&model->random, seed ^ UINT64_C(0x6c6f636b73));
	model->key_count = key_counts[below(model, 4)];
	model->table_lock_rate = rates[below(model, 3)];
	model->all_rows_rate = rates[below(model, 3)];
	model->batch_rate = rates[below(model, 4)];
	model->think_us = think_times_us[below(model, 3)];
	return model;
}

void lock_model_destroy(LockModel *model, ModelTotals *totals)
{
	if (model == NULL)
		return;
	totals->locks += model->totals.locks;
	totals->noted += model->totals.noted;
	totals->checked += model->totals.checked;
	totals->table_locks += model->totals.table_locks;
	totals->commits += model->totals.commits;
	totals->victims += model->totals.victims;
	totals->soft_cycles += model->totals.soft_cycles;
	for (NdNodeId id = 0; id < model->node_end; id++)
		free(model->nodes[id]);
	free(model->transactions);
	free(model);
}

void lock_model_drain(LockModel *model)
{
	model->draining = true;
}

bool lock_model_settled(const LockModel *model, char *why, size_t why_len)
{
	const ModelNode *busy = NULL;

	for (NdNodeId id = 1; id < model->node_end; id++)
	{
		const ModelNode *node = model->nodes[id];

		if (node == NULL || node->locks == NULL)
			continue;
		if (node->visit_count > 0 || !locks__is_empty(node->locks))
			busy = node;
		for (int i = 0; i < MODEL_PROCESSES; i++)
		{
			const ModelProcess *process = &node->processes[i];

			if (process->state == PROCESS_IDLE)
				continue;
			(void) snprintf(why, why_len,
							"locking transaction %u on node %u still waits (state %d)",
							process->serial, id, process->state);
			return false;
		}
	}
	if (busy != NULL)
		(void) snprintf(why, why_len, "node %u has locks left", busy->id);
	return busy == NULL;
}
