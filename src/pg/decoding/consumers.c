/*
 * consumers.c: the consumers of cluster-wide slots, and their confirmations (consumers.h).
 */
#include "consumers.h"

#include "state/member/cluster_version.h"
#include "state/replica/replica_status.h"
#include "util/latch_sleep.h"
#include "util/monotonic.h"

#include "miscadmin.h"
#include "replication/slot.h"

#define CALL_TIMEOUT_MS 2000
#define ACQUIRE_POLL_MS 2

/* A record outlives its consumer, and its slot. */
typedef struct Consumer
{
	NameData slot;
	uint64 made;
	int pid; /* it is still the consumer while it has acquired the slot */
	Confirmation confirmed;
} Consumer;

static struct
{
	slock_t lock;
	Consumer consumers[FLEXIBLE_ARRAY_MEMBER]; /* indexed like PostgreSQL's slots */
} *shared = NULL;

Size consumers_shmem_size(void)
{
	return add_size(MAXALIGN(sizeof(*shared)), mul_size(max_replication_slots, sizeof(Consumer)));
}

void consumers_shmem_init(void *at, bool found)
{
	shared = at;
	if (found)
		return;
	memset(shared, 0, consumers_shmem_size());
	SpinLockInit(&shared->lock);
}

static void raise_confirmation(Confirmation *confirmed, Confirmation other)
{
	confirmed->entry = Max(confirmed->entry, other.entry);
	confirmed->sent = Max(confirmed->sent, other.sent);
}

static Consumer read_record(int index)
{
	Consumer consumer;

	SpinLockAcquire(&shared->lock);
	consumer = shared->consumers[index];
	SpinLockRelease(&shared->lock);
	return consumer;
}

static int holder_of(ReplicationSlot *slot)
{
	int pid;

	SpinLockAcquire(&slot->mutex);
	pid = slot->active_pid;
	SpinLockRelease(&slot->mutex);
	return pid;
}

/* A local slot that was recreated can have left a record with another index. */
static Consumer find_consumer(const char *name, uint64 made)
{
	Consumer found = {0};

	for (int i = 0; i < max_replication_slots; i++)
	{
		int holder = holder_of(&ReplicationSlotCtl->replication_slots[i]); /* first: invariant 1 */
		Consumer record = read_record(i);

		if (record.made != made || strcmp(NameStr(record.slot), name) != 0)
			continue;
		raise_confirmation(&found.confirmed, record.confirmed);
		if (holder == record.pid)
			found.pid = holder;
	}
	return found;
}

Confirmation consumers_confirmed(const char *name, uint64 made)
{
	return find_consumer(name, made).confirmed;
}

void consumers_confirm(Confirmation confirmation)
{
	Consumer *mine = &shared->consumers[ReplicationSlotIndex(MyReplicationSlot)];

	/* Only the holder of the slot changes its record. */
	if (mine->pid != MyProcPid ||
		strcmp(NameStr(mine->slot), NameStr(MyReplicationSlot->data.name)) != 0)
		return;
	SpinLockAcquire(&shared->lock);
	raise_confirmation(&mine->confirmed, confirmation);
	SpinLockRelease(&shared->lock);
}

static bool is_held_without_consumer(const char *name)
{
	ReplicationSlot *slot = SearchNamedReplicationSlot(name, true);
	int holder = slot != NULL ? holder_of(slot) : 0;

	return holder != 0 && holder != read_record(ReplicationSlotIndex(slot)).pid;
}

void consumers_acquire_slot(const char *name)
{
	uint64 deadline_ms = monotonic_ms() + nodedb_commit_timeout;

	while (is_held_without_consumer(name) && monotonic_ms() < deadline_ms)
		latch_sleep(ACQUIRE_POLL_MS, PG_WAIT_EXTENSION);
	pg_acquire_slot(name);
}

/* ---- between nodes ---- */

CallStatus consumers_serve(CallRequest *request, NdBuf *reply)
{
	uint64 made = nd_read_u64(&request->body);
	size_t length = nd_reader_left(&request->body);
	char name[NAMEDATALEN] = {0};
	Consumer consumer;

	if (request->body.failed || length >= NAMEDATALEN)
		return CALL_UNSUPPORTED;
	memcpy(name, request->body.p, length);
	consumer = find_consumer(name, made);
	nd_buf_u64(reply, consumer.confirmed.entry);
	nd_buf_u64(reply, consumer.confirmed.sent);
	nd_buf_u32(reply, (uint32) consumer.pid);
	return CALL_OK;
}

static Confirmation ask_node(NdNodeId node, const char *name, uint64 made)
{
	NodeCall call = {.command = CALL_SLOT_CONSUMER,
					 .node = node,
					 .timeout_ms = CALL_TIMEOUT_MS,
					 .needs_connection = true};
	NdBuf *request = mailbox_begin();
	Confirmation confirmed;
	NdReader reply;
	uint32 pid;

	nd_buf_u64(request, made);
	nd_buf_bytes(request, name, strlen(name));
	if (mailbox_call(call, false, &reply) != NULL)
		return (Confirmation){0};
	confirmed.entry = nd_read_u64(&reply);
	confirmed.sent = nd_read_u64(&reply);
	pid = nd_read_u32(&reply);
	if (pid != 0)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_IN_USE),
						errmsg("replication slot \"%s\" is active for PID %u", name, pid),
						errdetail("That process runs on node %u.", node),
						errhint("A cluster-wide slot can have only one consumer at a time.")));
	return confirmed;
}

uint64 consumers_begin(const ClusterSlot *slot)
{
	const char *name = NameStr(MyReplicationSlot->data.name);
	Consumer mine = {.slot = MyReplicationSlot->data.name,
					 .made = slot->made,
					 .pid = MyProcPid,
					 .confirmed = consumers_confirmed(name, slot->made)};
	List *nodes = cluster_runs_0_7() ? replica_status_responding_nodes() : NIL;
	ListCell *cell;

	SpinLockAcquire(&shared->lock);
	shared->consumers[ReplicationSlotIndex(MyReplicationSlot)] = mine;
	SpinLockRelease(&shared->lock);
	foreach (cell, nodes)
		if ((NdNodeId) lfirst_int(cell) != nodedb_shared->self)
			consumers_confirm(ask_node((NdNodeId) lfirst_int(cell), name, slot->made));
	consumers_confirm((Confirmation){.entry = slot->confirmed});
	return consumers_confirmed(name, slot->made).entry;
}
