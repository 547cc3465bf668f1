/*
 * dependencies.c: a hash table of the keys of uncommitted transactions (dependencies.h).
 *
 * The certifier's own table does not serve. It remembers only the last user of a key, but a writer
 * must follow all earlier holders of a shared key, and those can be reordered within their run.
 *
 * Invariants:
 * 1. At most half of the slots are used, so every probe ends at an empty slot.
 * 2. All modes of one hash share a probe sequence.
 * 3. A slot is dropped only after its last transaction has committed.
 */
#include "dependencies.h"

#include "../base/mutant.h"
#include "certifier_int.h"

#define CAPACITY_MIN 1024

struct DependencySlot
{
	uint64_t hash;
	uint64_t last; /* the last transaction with this key; 0 if the slot is empty */
	/* What a conflicting transaction in the run of `last` inherits from all users of this key. */
	uint64_t inherited;
	uint8_t mode;
};

static uint64_t later_of(uint64_t a, uint64_t b)
{
	return a > b ? a : b;
}

static uint64_t first_position(const Dependencies *d, uint64_t hash)
{
	return certifier__mix(hash) & (d->capacity - 1);
}

static uint64_t next_position(const Dependencies *d, uint64_t at)
{
	return (at + 1) & (d->capacity - 1);
}

/* Return the key's slot, or the empty slot in which it belongs. */
static DependencySlot *find_slot(const Dependencies *d, uint64_t hash, uint8_t mode)
{
	uint64_t at = first_position(d, hash);

	while (d->slots[at].last != 0 && (d->slots[at].hash != hash || d->slots[at].mode != mode))
		at = next_position(d, at);
	return &d->slots[at];
}

static bool is_open(const Dependencies *d, const DependencySlot *slot)
{
	return slot->last != 0 && slot->last >= d->open_first + MUTANT(DEPENDENCIES_DROP_OPEN);
}

/* Make room for more keys. A full table is rebuilt without the keys of committed transactions. */
static NdStatus reserve_slots(Dependencies *d, uint64_t more)
{
	Dependencies rebuilt = *d;

	if ((d->used + more) * 2 <= d->capacity)
		return ND_OK;
	rebuilt.used = 0;
	for (uint64_t i = 0; i < d->capacity; i++)
		rebuilt.used += is_open(d, &d->slots[i]);
	rebuilt.capacity = CAPACITY_MIN;
	while (rebuilt.capacity < (rebuilt.used + more) * 6)
		rebuilt.capacity *= 2;
	rebuilt.slots = nd_zalloc(rebuilt.capacity * sizeof(DependencySlot));
	if (rebuilt.slots == NULL)
		return ND_NOMEM;
	for (uint64_t i = 0; i < d->capacity; i++)
		if (is_open(d, &d->slots[i]))
			*find_slot(&rebuilt, d->slots[i].hash, d->slots[i].mode) = d->slots[i];
	nd_free(d->slots);
	*d = rebuilt;
	return ND_OK;
}

/* The dependency that the users of this slot impose on a transaction of the current run. */
static uint64_t imposed_by(const Dependencies *d, const DependencySlot *slot)
{
	if (slot->last < d->run_first)
		return slot->last;
	return MUTANT(DEPENDENCIES_NOT_INHERITED) ? 0 : slot->inherited;
}

static uint64_t key_dependency(const Dependencies *d, EntryKey key)
{
	uint64_t dependency = 0;

	for (uint64_t at = first_position(d, key.hash); d->slots[at].last != 0;
		 at = next_position(d, at))
		if (d->slots[at].hash == key.hash && key_modes_conflict(d->slots[at].mode, key.mode))
			dependency = later_of(dependency, imposed_by(d, &d->slots[at]));
	return dependency;
}

static void record_key(Dependencies *d, EntryKey key, uint64_t number, uint64_t dependency)
{
	DependencySlot *slot = find_slot(d, key.hash, key.mode);

	if (!MUTANT(DEPENDENCIES_LAST_SHARER_ONLY))
		dependency = later_of(dependency, imposed_by(d, slot));
	d->used += slot->last == 0;
	*slot = (DependencySlot){key.hash, number, dependency, key.mode};
}

void dependencies_begin_run(Dependencies *d, uint64_t first, uint64_t open_first)
{
	d->run_first = first;
	d->open_first = open_first;
	d->ordered_dependency = 0;
}

NdStatus dependencies_add(Dependencies *d, uint64_t number, const EntryKey *keys, uint32_t n_keys,
						  bool ordered, uint64_t *dependency)
{
	uint64_t found = ordered ? d->ordered_dependency : 0;

	if (reserve_slots(d, n_keys) != ND_OK)
		return ND_NOMEM;
	for (uint32_t i = 0; i < n_keys; i++)
		found = later_of(found, key_dependency(d, keys[i]));
	if (found < d->open_first)
		found = 0;
	for (uint32_t i = 0; i < n_keys; i++)
		record_key(d, keys[i], number, found);
	if (ordered)
		d->ordered_dependency = found;
	*dependency = found;
	return ND_OK;
}

void dependencies_reset(Dependencies *d)
{
	nd_free(d->slots);
	*d = (Dependencies){0};
}
