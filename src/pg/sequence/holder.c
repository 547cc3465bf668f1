/*
 * holder.c: the leases from which the holder serves ordered sequences, in shared memory.
 *
 * The entries are found by name, because the raft worker has no catalogs and OIDs may differ
 * between nodes. There are at most nodedb.max_leased_sequences of them for all databases together.
 * The least recently used entry makes room for a new one, which leaves a gap in its sequence.
 *
 * Invariants:
 * 1. A lease is used only in the term in which it was requested. It is therefore newer than the
 *    leases of earlier holders.
 * 2. A lease is discarded when anything else changes its row or its sequence's name, before the
 *    watermark passes that change.
 * 3. Values are taken back only with the receipt of the entry's latest reply, and only once.
 * 4. One exclusive lock protects everything.
 */
#include "sequence_internal.h"

#include "state/member/databases.h"
#include "state/commit/read_index.h"
#include "shmem.h"

#include "storage/lwlock.h"
#include "storage/shmem.h"
#include "utils/hsearch.h"

#define WAKE_AGAIN_MS 1000
#define BATCHES_PER_LEASE 4

typedef struct HolderEntry
{
	SequenceName sequence; /* hash key */
	uint64 used;		   /* Holder.clock at the last request */

	Lease lease;
	uint64 term; /* in which the lease was requested; 0: there is no lease and no position */
	SequencePosition position;
	uint64 index;		 /* the name has meant this sequence since this entry, or longer */
	uint64 receipt;		 /* number of the latest reply with values; 0: none can be taken back */
	uint64 receipt_left; /* how many of them can be taken back */
	uint64 block;		 /* size of the newest lease */
	TimestampTz leased_at;

	uint64 asked; /* number of the open request to the lease worker, or 0 */
	uint64 wanted;
	TimestampTz asked_at;
	TimestampTz woken_at; /* when the lease worker was last told of it */
	uint64 failed;		  /* number of the request that ended with the following error */
	int sqlstate;
	char message[HOLDER_TEXT_BYTES];
	char hint[HOLDER_TEXT_BYTES];
} HolderEntry;

typedef struct Holder
{
	LWLock lock;
	uint64 clock; /* source of all numbers above */
} Holder;

static Holder *holder = NULL;
static HTAB *entries = NULL;

Size holder_shmem_size(void)
{
	return sizeof(Holder);
}

Size holder_shmem_entries(void)
{
	return hash_estimate_size(nodedb_max_leased_sequences, sizeof(HolderEntry));
}

void holder_shmem_init(void *at, bool found)
{
	HASHCTL ctl = {.keysize = sizeof(SequenceName), .entrysize = sizeof(HolderEntry)};

	holder = at;
	entries = ShmemInitHash("nodedb ordered sequences", nodedb_max_leased_sequences,
							nodedb_max_leased_sequences, &ctl, HASH_ELEM | HASH_BLOBS);
	if (found)
		return;
	holder->clock = 0;
	LWLockInitialize(&holder->lock, GetNamedLWLockTranche(SEQUENCE_LOCK)[0].lock.tranche);
}

SequenceName holder_name(const char *schema, const char *name)
{
	SequenceName sequence = {.database = databases_current_id()};

	strlcpy(sequence.schema, schema, NAMEDATALEN);
	strlcpy(sequence.name, name, NAMEDATALEN);
	return sequence;
}

/* The term in which this node is the holder, or 0. */
static uint64 current_term(void)
{
	uint64 commit;

	if (pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_RUNNING)
		return 0;
	return read_index_leads(HOLDER_GROUP, &commit);
}

/* ---- entries ---- */

static bool evict_entry(void)
{
	HASH_SEQ_STATUS scan;
	HolderEntry *entry;
	HolderEntry *oldest = NULL;

	hash_seq_init(&scan, entries);
	while ((entry = hash_seq_search(&scan)) != NULL)
		if ((entry->asked == 0 || table_ask_is_stale(entry->asked_at)) &&
			(oldest == NULL || entry->used < oldest->used))
			oldest = entry;
	if (oldest != NULL)
		hash_search(entries, &oldest->sequence, HASH_REMOVE, NULL);
	return oldest != NULL;
}

/* Returns NULL if all entries wait for the lease worker. */
static HolderEntry *add_entry(const SequenceName *sequence)
{
	HolderEntry *entry;

	if (hash_get_num_entries(entries) >= nodedb_max_leased_sequences && !evict_entry())
		return NULL;
	entry = hash_search(entries, sequence, HASH_ENTER_NULL, NULL);
	if (entry != NULL)
		*entry = (HolderEntry){.sequence = *sequence};
	return entry;
}

static void discard_lease(HolderEntry *entry)
{
	entry->lease.left = 0;
	entry->term = 0;
	entry->index = 0;
	entry->receipt = 0;
}

/* ---- requests ---- */

static void take_back(HolderEntry *entry, const HolderRequest *request)
{
	Lease *lease = &entry->lease;

	if (request->unused == 0 || entry->receipt == 0 || request->receipt.term != entry->term ||
		request->receipt.number != entry->receipt || request->unused > entry->receipt_left)
		return;
	entry->position.last =
		(int64) (entry->position.last - (int128) request->unused * lease->increment);
	lease->next = entry->position.last + lease->increment;
	lease->left += request->unused;
	entry->receipt = 0;
}

static void hand_out(HolderEntry *entry, uint64 wanted, HolderReply *reply)
{
	Lease *lease = &entry->lease;

	reply->values = *lease;
	reply->values.left = Min(lease->left, Max(wanted, 1));
	reply->index = entry->index;
	entry->position = (SequencePosition){lease_last(&reply->values), true};
	lease->left -= reply->values.left;
	if (lease->left > 0)
		lease->next = entry->position.last + lease->increment;
	entry->receipt = ++holder->clock;
	entry->receipt_left = reply->values.left - 1;
	reply->receipt = (HolderReceipt){entry->term, entry->receipt};
}

static CallStatus draw_values(HolderEntry *entry, const HolderRequest *request, uint64 *awaited,
							  HolderReply *reply)
{
	if (entry == NULL && (entry = add_entry(&request->sequence)) == NULL)
		return CALL_LATER;
	entry->used = ++holder->clock;
	if (entry->lease.left > 0)
	{
		hand_out(entry, request->wanted, reply);
		return CALL_OK;
	}
	if (*awaited != 0 && *awaited == entry->failed)
	{
		reply->sqlstate = entry->sqlstate;
		strlcpy(reply->message, entry->message, HOLDER_TEXT_BYTES);
		strlcpy(reply->hint, entry->hint, HOLDER_TEXT_BYTES);
		return CALL_OK;
	}
	if (entry->asked == 0)
	{
		entry->asked = ++holder->clock;
		entry->asked_at = GetCurrentTimestamp();
		entry->woken_at = 0;
		entry->wanted = request->wanted;
	}
	*awaited = entry->asked;
	return CALL_LATER;
}

/* Repeat the wakeup now and then, because the worker may have been terminated. */
static bool wakeup_is_due(const SequenceName *sequence)
{
	HolderEntry *entry = hash_search(entries, sequence, HASH_FIND, NULL);
	TimestampTz now = GetCurrentTimestamp();

	if (entry == NULL || !TimestampDifferenceExceeds(entry->woken_at, now, WAKE_AGAIN_MS))
		return false;
	entry->woken_at = now;
	return true;
}

static void report_position(HolderEntry *entry, bool reclaims, HolderReply *reply)
{
	if (entry == NULL || entry->term == 0)
		return;
	reply->has_position = true;
	reply->position = entry->position;
	if (!reclaims)
		return;
	reply->values = entry->lease;
	discard_lease(entry);
}

CallStatus holder_serve(const HolderRequest *request, uint64 *awaited, HolderReply *reply)
{
	uint64 term = current_term();
	CallStatus result = CALL_OK;
	HolderEntry *entry;
	bool wakes;

	if (term == 0)
		return CALL_ELSEWHERE;
	if (nodedb_watermark(HOLDER_GROUP) < request->index)
		return CALL_BEHIND;
	memset(reply, 0, sizeof(*reply));
	LWLockAcquire(&holder->lock, LW_EXCLUSIVE);
	reply->index = nodedb_watermark(HOLDER_GROUP);
	entry = hash_search(entries, &request->sequence, HASH_FIND, NULL);
	if (entry != NULL && entry->term != term)
		discard_lease(entry);
	if (entry != NULL)
		take_back(entry, request);
	if (request->operation == HOLDER_DRAW)
		result = draw_values(entry, request, awaited, reply);
	else
		report_position(entry, request->operation == HOLDER_RECLAIM, reply);
	wakes = result == CALL_LATER && wakeup_is_due(&request->sequence);
	LWLockRelease(&holder->lock);
	if (wakes)
		table_wake_worker(request->sequence.database);
	return result;
}

void holder_reclaim_here(const SequenceName *sequence, HolderReply *reply)
{
	memset(reply, 0, sizeof(*reply));
	LWLockAcquire(&holder->lock, LW_EXCLUSIVE);
	report_position(hash_search(entries, sequence, HASH_FIND, NULL), true, reply);
	LWLockRelease(&holder->lock);
}

/* ---- changes in log order ---- */

void holder_publish(const SequenceName *sequence, uint64 term, const Lease *lease)
{
	HolderEntry *entry;

	LWLockAcquire(&holder->lock, LW_EXCLUSIVE);
	entry = hash_search(entries, sequence, HASH_FIND, NULL);
	if (entry != NULL)
	{
		/* Values may have come back while the lease was being taken. */
		if (entry->term == term && lease_continues(&entry->lease, lease))
			entry->lease.left += lease->left;
		else
		{
			entry->lease = *lease;
			entry->position = (SequencePosition){lease->next, false};
			entry->receipt = 0;
		}
		if (entry->index == 0)
			entry->index = nodedb_watermark(HOLDER_GROUP);
		entry->term = term;
		entry->block = lease->left;
		entry->leased_at = GetCurrentTimestamp();
		entry->asked = 0;
	}
	LWLockRelease(&holder->lock);
	nodedb_wake(&nodedb_shared->raft_latch);
}

void holder_forget(const SequenceName *sequence)
{
	HolderEntry *entry;

	LWLockAcquire(&holder->lock, LW_EXCLUSIVE);
	entry = hash_search(entries, sequence, HASH_FIND, NULL);
	if (entry != NULL)
		discard_lease(entry);
	LWLockRelease(&holder->lock);
}

void holder_forget_all(Oid database, const char *schema)
{
	HASH_SEQ_STATUS scan;
	HolderEntry *entry;

	LWLockAcquire(&holder->lock, LW_EXCLUSIVE);
	hash_seq_init(&scan, entries);
	while ((entry = hash_seq_search(&scan)) != NULL)
		if (entry->sequence.database == database &&
			(schema == NULL || strcmp(entry->sequence.schema, schema) == 0))
			hash_search(entries, &entry->sequence, HASH_REMOVE, NULL);
	LWLockRelease(&holder->lock);
}

/* ---- the lease worker ---- */

/* A lease should last for several batches, because its requester waits for the commit. */
static uint64 next_lease_size(const HolderEntry *entry)
{
	uint64 batches =
		Min(Min(entry->wanted, table_block_max()) * BATCHES_PER_LEASE, table_block_max());

	return Max(batches, table_next_block(entry->block, entry->leased_at));
}

int holder_asks(Ask *asks, int max)
{
	Oid database = databases_current_id();
	uint64 term = current_term();
	HASH_SEQ_STATUS scan;
	HolderEntry *entry;
	int n = 0;

	LWLockAcquire(&holder->lock, LW_EXCLUSIVE);
	hash_seq_init(&scan, entries);
	while ((entry = hash_seq_search(&scan)) != NULL)
	{
		if (term == 0)
			entry->asked = 0; /* the requesters will find the new holder */
		if (entry->asked == 0 || entry->sequence.database != database || n == max)
			continue;
		asks[n++] = (Ask){.kind = ASK_HOLD,
						  .name = entry->sequence,
						  .term = term,
						  .number = entry->asked,
						  .block = next_lease_size(entry),
						  .asked_at = entry->asked_at};
	}
	LWLockRelease(&holder->lock);
	return n;
}

void holder_fail(const Ask *ask, const ErrorData *error)
{
	HolderEntry *entry;

	LWLockAcquire(&holder->lock, LW_EXCLUSIVE);
	entry = hash_search(entries, &ask->name, HASH_FIND, NULL);
	if (entry != NULL && entry->asked == ask->number)
	{
		entry->asked = 0;
		/* After a timeout, requests that still wait are newer, and get another attempt. */
		entry->failed = error != NULL ? ask->number : 0;
		if (error != NULL)
		{
			entry->sqlstate = error->sqlerrcode;
			strlcpy(entry->message, error->message ? error->message : "", HOLDER_TEXT_BYTES);
			strlcpy(entry->hint, error->hint ? error->hint : "", HOLDER_TEXT_BYTES);
		}
	}
	LWLockRelease(&holder->lock);
	nodedb_wake(&nodedb_shared->raft_latch);
}
