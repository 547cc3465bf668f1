/*
 * owner.c: the list of this transaction's cluster locks, and their release (owner.h).
 *
 * Invariants:
 * 1. A lock is listed before the raft worker hears of it, so an abort releases it whatever failed.
 * 2. The list is ordered by number and therefore by subtransaction: a rollback releases its end.
 * 3. After a rollback, or a commit without an entry, the backend waits until the leader knows of
 *    the release. Otherwise its client's next NOWAIT on another node could meet its own old lock.
 */
#include "owner.h"

#include "util/planted_bugs.h"
#include "events.h"
#include "state/replica/replicas.h"
#include "waiting.h"

#include "common/hashfn.h"
#include "common/pg_prng.h"
#include "miscadmin.h"
#include "storage/ipc.h"
#include "utils/memutils.h"

#define GROUP_WORDS (ENTRY_GROUPS_MAX / 64 + 1)
#define SEARCHED_MAX 16 /* a longer list gets a hash table */

typedef struct ListedLock
{
	LockSpec spec;
	uint32 number;
	NdGroupId group;
	SubTransactionId subtransaction;
	Oid deferred_relid; /* InvalidOid: the raft worker knows of the lock */
} ListedLock;

typedef struct ModeSet
{
	uint64 key;
	uint16 modes;
	char status;
} ModeSet;

#define SH_PREFIX mode_sets
#define SH_ELEMENT_TYPE ModeSet
#define SH_KEY_TYPE uint64
#define SH_KEY key
#define SH_HASH_KEY(table, key) murmurhash32((uint32) ((key) ^ (key) >> 32))
#define SH_EQUAL(table, a, b) ((a) == (b))
#define SH_SCOPE static pg_attribute_unused()
#define SH_DECLARE
#define SH_DEFINE
#include "lib/simplehash.h"

/* Zeroed at the end of each transaction. What it points to is in TopTransactionContext. */
static struct
{
	LockOwnerId id; /* 0: no lock yet */
	bool skip_decided;
	bool skips;
	bool insists;
	bool passes_on;		/* the next transaction inherits the locks */
	bool has_inherited; /* it has locks that are not listed */
	bool asked;			/* the leader has been asked for one of the locks */
	uint32 revocations; /* LockShared.revocations before the first lock */
	uint32 last_number;
	uint32 count;
	uint32 capacity;
	ListedLock *locks;
	mode_sets_hash *modes; /* NULL: the list is short */
	uint64 groups[GROUP_WORDS];
	uint64 remote_groups[GROUP_WORDS]; /* a subset */
} owner;

LockPolicy lock_owner_policy(void)
{
	if (unlikely(skipped_locks_percent > 0) && !owner.skip_decided)
	{
		owner.skip_decided = true;
		owner.skips = pg_prng_uint64_range(&pg_global_prng_state, 0, 99) < skipped_locks_percent;
	}
	if (owner.skips || !lock_shared_enabled())
		return LOCK_POLICY_NONE;
	return owner.insists || (nodedb_row_locks && nodedb_forward != FORWARD_OFF)
			   ? LOCK_POLICY_WAIT
			   : LOCK_POLICY_AT_COMMIT;
}

void lock_owner_insist(void)
{
	owner.insists = true;
}

/* ---- the list ---- */

/* Intervals are hashed in, so one transaction can have many of them under one key. */
static uint64 set_key(const LockSpec *spec)
{
	uint64 key = hash_combine64(spec->table, spec->key);

	return hash_combine64(hash_combine64(key, (uint64) spec->low), (uint64) spec->high);
}

static uint16 mode_bit(uint8 mode)
{
	return (uint16) (1 << (locks_is_table_mode(mode)
							   ? LOCKS_ROW_MODES + lock_shared_table_mode(mode)
							   : mode));
}

static uint16 listed_modes(const LockSpec *spec)
{
	uint16 modes = 0;
	const ModeSet *set;

	if (owner.modes != NULL)
	{
		set = mode_sets_lookup(owner.modes, set_key(spec));
		return set != NULL ? set->modes : 0;
	}
	for (uint32 i = 0; i < owner.count; i++)
	{
		const LockSpec *listed = &owner.locks[i].spec;

		if (listed->key == spec->key && listed->table == spec->table && listed->low == spec->low &&
			listed->high == spec->high)
			modes |= mode_bit(listed->mode);
	}
	return modes;
}

bool lock_owner_has(const LockSpec *spec)
{
	uint16 enough = mode_bit(spec->mode);

	for (int mode = spec->mode; mode <= KEY_ROW_UPDATE; mode++)
		enough |= mode_bit(mode);
	if (locks_is_table_mode(spec->mode))
		enough |= mode_bit(KEY_REL_ACCESS_EXCLUSIVE);
	return (listed_modes(spec) & enough) != 0;
}

static void add_to_set(const LockSpec *spec)
{
	bool found;
	ModeSet *set = mode_sets_insert(owner.modes, set_key(spec), &found);

	set->modes = (found ? set->modes : 0) | mode_bit(spec->mode);
}

static void remove_from_set(const LockSpec *spec)
{
	ModeSet *set = mode_sets_lookup(owner.modes, set_key(spec));

	if (set != NULL && (set->modes &= ~mode_bit(spec->mode)) == 0)
		mode_sets_delete_item(owner.modes, set);
}

static void make_room(void)
{
	uint32 capacity = Max(SEARCHED_MAX, 2 * owner.capacity);
	Size size = capacity * sizeof(ListedLock);

	if (owner.count < owner.capacity)
		return;
	owner.locks = owner.locks == NULL ? MemoryContextAlloc(TopTransactionContext, size)
									  : repalloc_huge(owner.locks, size);
	owner.capacity = capacity;
	if (capacity == SEARCHED_MAX || owner.modes != NULL)
		return;
	owner.modes = mode_sets_create(TopTransactionContext, 4 * SEARCHED_MAX, NULL);
	for (uint32 i = 0; i < owner.count; i++)
		add_to_set(&owner.locks[i].spec);
}

LockOwnerId lock_owner_id(void)
{
	if (owner.id == 0)
	{
		owner.id = (uint64) pg_atomic_add_fetch_u32(&lock_shared->owner_serial, 1) << 32 |
				   (uint32) MyProcPid;
		owner.revocations = pg_atomic_read_u32(&lock_shared->revocations);
	}
	return owner.id;
}

static LockEvent list_lock(LockEventKind kind, NdGroupId group, const LockSpec *wanted)
{
	LockSpec spec = *wanted;

	if (!locks_is_table_mode(spec.mode) && replicas_group_is_remote(group))
	{
		spec.flags |= LOCKS_REMOTE;
		owner.remote_groups[group / 64] |= UINT64CONST(1) << (group % 64);
	}
	make_room();
	if (owner.modes != NULL)
		add_to_set(&spec);
	owner.locks[owner.count++] = (ListedLock){.spec = spec,
											  .number = ++owner.last_number,
											  .group = group,
											  .subtransaction = GetCurrentSubTransactionId()};
	owner.groups[group / 64] |= UINT64CONST(1) << (group % 64);
	return (LockEvent){.kind = kind,
					   .group = group,
					   .number = owner.last_number,
					   .owner = lock_owner_id(),
					   .spec = spec};
}

static void unlist_locks(uint32 from, uint32 end)
{
	for (uint32 i = from; owner.modes != NULL && i < end; i++)
		remove_from_set(&owner.locks[i].spec);
	memmove(owner.locks + from, owner.locks + end, (owner.count - end) * sizeof(ListedLock));
	owner.count -= end - from;
}

uint32 lock_owner_count(void)
{
	return owner.count;
}

uint32 lock_owner_next_number(void)
{
	return owner.last_number + 1;
}

uint32 lock_owner_take_granted(NdGroupId group, const LockSpec *spec, uint64 *index)
{
	LockEvent event = list_lock(LOCK_EVENT_NOTE, group, spec);

	if (lock_events_push_granted(&event, index))
		return event.number;
	unlist_locks(owner.count - 1, owner.count);
	owner.last_number--;
	return 0;
}

uint32 lock_owner_ask(NdGroupId group, const LockSpec *spec, bool keeps_grant)
{
	LockEvent event = list_lock(LOCK_EVENT_ASK, group, spec);

	event.value = keeps_grant;
	owner.asked = true;
	pg_atomic_fetch_add_u64(&lock_shared->requests, 1);
	lock_events_push(&event);
	return event.number;
}

void lock_owner_take_attached(NdGroupId group, const LockSpec *spec)
{
	LockEvent event = list_lock(LOCK_EVENT_ATTACHED, group, spec);

	lock_events_push(&event);
}

uint32 lock_owner_defer(NdGroupId group, const LockSpec *spec, Oid relid)
{
	uint32 number = list_lock(LOCK_EVENT_NOTE, group, spec).number;

	owner.locks[owner.count - 1].deferred_relid = relid;
	return number;
}

void lock_owner_each_deferred(void (*visit)(NdGroupId, const LockSpec *, Oid))
{
	uint32 count = owner.count;

	for (uint32 i = 0; i < count; i++)
	{
		ListedLock lock = owner.locks[i];

		owner.locks[i].deferred_relid = InvalidOid;
		if (OidIsValid(lock.deferred_relid))
			visit(lock.group, &lock.spec, lock.deferred_relid);
	}
}

/* The position of the first lock whose number is at least `number`. */
static uint32 position_of(uint32 number)
{
	uint32 position = owner.count;

	while (position > 0 && owner.locks[position - 1].number >= number)
		position--;
	return position;
}

bool lock_owner_lists(uint32 number)
{
	uint32 position = position_of(number);

	return position < owner.count && owner.locks[position].number == number;
}

/* ---- telling the raft worker ---- */

/* Pushes the event for each of the groups, and returns their number. */
static uint32 push_to_groups(const uint64 *groups, LockEvent event)
{
	uint32 count = 0;

	event.owner = owner.id;
	for (int word = 0; word < GROUP_WORDS; word++)
		for (uint64 bits = groups[word]; bits != 0; bits &= bits - 1, count++)
		{
			event.group = word * 64 + pg_rightmost_one_pos64(bits);
			lock_events_push(&event);
		}
	return count;
}

/* Look after pushing a release: either this sees a revocation, or the revocation sees the event. */
static bool leader_may_know(void)
{
	return owner.asked || owner.revocations != pg_atomic_read_u32(&lock_shared->revocations);
}

static void push_release(const uint64 *groups, uint32 first, uint32 last, bool confirmed)
{
	uint64 token = confirmed && !proc_exit_inprogress ? lock_events_new_token() : 0;
	uint32 count = push_to_groups(
		groups,
		(LockEvent){.kind = LOCK_EVENT_RELEASE, .number = first, .last = last, .value = token});

	if (count == 0 || !leader_may_know())
		return;
	lock_events_wake_worker();
	if (token != 0)
		lock_events_await_released(token, count);
}

static void release_positions(uint32 from, uint32 end, bool confirmed)
{
	uint64 groups[GROUP_WORDS] = {0};
	uint32 first;
	uint32 last;

	if (from == end)
		return;
	first = owner.locks[from].number;
	last = owner.locks[end - 1].number;
	for (uint32 i = from; i < end; i++)
		if (!OidIsValid(owner.locks[i].deferred_relid))
			groups[owner.locks[i].group / 64] |= UINT64CONST(1) << (owner.locks[i].group % 64);
	unlist_locks(from, end);
	push_release(groups, first, last, confirmed);
}

void lock_owner_release(uint32 first, uint32 last)
{
	release_positions(position_of(first), last == UINT32_MAX ? owner.count : position_of(last + 1),
					  false);
}

void lock_owner_abort_subtransaction(SubTransactionId id)
{
	uint32 from = owner.count;

	lock_waiting_abort_subtransaction(id);
	while (from > 0 && owner.locks[from - 1].subtransaction >= id)
		from--;
	release_positions(from, owner.count, true);
}

void lock_owner_pass(NdGroupId group)
{
	lock_events_push(&(LockEvent){.kind = LOCK_EVENT_PASS, .group = group, .owner = owner.id});
	lock_events_wake_worker();
}

void lock_owner_committing(uint64 counter)
{
	(void) push_to_groups(owner.groups,
						  (LockEvent){.kind = LOCK_EVENT_COMMITTING, .value = counter});
}

static bool uses_several_groups(void)
{
	int count = 0;

	for (int word = 0; word < GROUP_WORDS; word++)
		count += pg_popcount64(owner.groups[word]);
	return count > 1;
}

void lock_owner_pass_to_next_transaction(void)
{
	owner.passes_on = true;
}

void lock_owner_end(LockEnd how)
{
	lock_waiting_end();
	if (owner.passes_on && how == LOCK_END_NOTHING_PROPOSED)
	{
		owner.passes_on = false;
		owner.has_inherited = true;
		owner.count = owner.capacity = 0;
		owner.locks = NULL;
		owner.modes = NULL;
		return;
	}
	if (owner.id != 0 && how == LOCK_END_UNKNOWN)
		(void) push_to_groups(owner.groups, (LockEvent){.kind = LOCK_EVENT_ABANDON});
	else if (owner.id != 0 && how == LOCK_END_NOTHING_PROPOSED)
		push_release(owner.groups, 1, UINT32_MAX, owner.count > 0 || owner.has_inherited);
	else if (owner.id != 0)
	{
		(void) push_to_groups(owner.remote_groups, (LockEvent){.kind = LOCK_EVENT_COMMITTED,
															   .value = uses_several_groups()});
		/* The entry has released the locks, except in groups where it has no part. */
		(void) push_to_groups(
			owner.groups, (LockEvent){.kind = LOCK_EVENT_RELEASE, .number = 1, .last = UINT32_MAX});
		if (uses_several_groups())
			lock_events_wake_worker();
	}
	memset(&owner, 0, sizeof(owner));
}
