/*
 * consumers.c: the consumers of cluster-wide slots, and their confirmations (consumers.h).
 */
#include "consumers.h"

#include "state/member/cluster_version.h"
#include "state/replica/replica_status.h"
#include "state/worker/workers.h"
#include "transaction_end.h"
#include "util/latch_sleep.h"
#include "util/monotonic.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "replication/slot.h"
#include "storage/proc.h"
#include "utils/memutils.h"

#define CALL_TIMEOUT_MS 2000
#define ACQUIRE_POLL_MS 2

/* A record outlives its consumer, and its slot. */
typedef struct Consumer
{
	NameData slot;
	uint64 made;
	int pid; /* it is still the consumer while it has acquired the slot */
	Confirmation confirmed;
	uint64 tentative; /* an entry, or 0 */
	PGPROC *owner;	  /* of the tentative confirmation, or NULL */
	Latch *publisher; /* of the slot sync worker */
} Consumer;

/* A tentative confirmation of the current transaction. */
typedef struct Pending
{
	int index;
	uint64 made;
	Confirmation confirmation;
} Pending;

static List *pending = NIL; /* in TopTransactionContext */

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

/* An ending transaction counts, because it loses its XID before it settles its confirmations. */
static bool can_undo_confirmation(const PGPROC *owner)
{
	VirtualTransactionId vxid;
	bool has_written;

	LWLockAcquire(ProcArrayLock, LW_SHARED);
	GET_VXID_FROM_PGPROC(vxid, *owner);
	has_written = TransactionIdIsValid(owner->xid);
	LWLockRelease(ProcArrayLock);
	return has_written || !VirtualTransactionIdIsValid(vxid);
}

/*
 * A local slot that was recreated can have left a record with another index. A caller that
 * `consumes` also finds the consumer of invariant 4.
 */
static Consumer find_consumer(const char *name, uint64 made, bool consumes)
{
	Consumer found = {0};

	for (int i = 0; i < max_replication_slots; i++)
	{
		/* The holder and the owner confirm before they leave, so the record is read last. */
		int holder = holder_of(&ReplicationSlotCtl->replication_slots[i]);
		const PGPROC *owner = consumes ? read_record(i).owner : NULL;
		bool is_storing = owner != NULL && owner != MyProc && can_undo_confirmation(owner);
		Consumer record = read_record(i);

		if (record.made != made || strcmp(NameStr(record.slot), name) != 0)
			continue;
		raise_confirmation(&found.confirmed, record.confirmed);
		found.tentative = Max(found.tentative, record.tentative);
		if (holder == record.pid && holder != MyProcPid)
			found.pid = holder;
		if (is_storing && record.owner == owner)
			found.pid = owner->pid;
	}
	return found;
}

Confirmation consumers_confirmed(const char *name, uint64 made)
{
	for (int i = 0; worker_own_kind() == WORKER_SLOTS && i < max_replication_slots; i++)
	{
		SpinLockAcquire(&shared->lock);
		if (ReplicationSlotCtl->replication_slots[i].data.database == MyDatabaseId)
			shared->consumers[i].publisher = MyLatch;
		SpinLockRelease(&shared->lock);
	}
	return find_consumer(name, made, false).confirmed;
}

void consumers_confirm(Confirmation confirmation)
{
	Consumer *mine = &shared->consumers[ReplicationSlotIndex(MyReplicationSlot)];

	/* Only the holder of the slot changes these two fields. */
	if (mine->pid != MyProcPid ||
		strcmp(NameStr(mine->slot), NameStr(MyReplicationSlot->data.name)) != 0)
		return;
	SpinLockAcquire(&shared->lock);
	raise_confirmation(&mine->confirmed, confirmation);
	SpinLockRelease(&shared->lock);
}

/* ---- tentative confirmations ---- */

static void settle(const Pending *own, bool counts)
{
	Consumer *record = &shared->consumers[own->index];
	Latch *publisher = NULL;

	SpinLockAcquire(&shared->lock);
	if (record->made == own->made && counts)
	{
		publisher = own->confirmation.sent > record->confirmed.entry ? record->publisher : NULL;
		raise_confirmation(&record->confirmed, own->confirmation);
	}
	if (record->owner == MyProc && record->tentative <= own->confirmation.entry)
	{
		record->tentative = 0;
		record->owner = NULL;
	}
	SpinLockRelease(&shared->lock);
	if (publisher != NULL)
		SetLatch(publisher);
}

static void settle_all(bool counts)
{
	ListCell *cell;

	foreach (cell, pending)
		settle(lfirst(cell), counts);
	pending = NIL;
}

void consumers_confirm_in_sql(Confirmation confirmation, bool is_tentative)
{
	int index = ReplicationSlotIndex(MyReplicationSlot);
	Consumer *mine = &shared->consumers[index];
	Pending own = {index, mine->made, confirmation};
	MemoryContext caller;

	/* A client may never end its transaction. */
	if (!TransactionIdIsValid(GetTopTransactionIdIfAny()))
		settle_all(true);
	if (!is_tentative)
	{
		settle(&own, true);
		return;
	}
	caller = MemoryContextSwitchTo(TopTransactionContext);
	pending = lappend(pending, memcpy(palloc(sizeof(own)), &own, sizeof(own)));
	MemoryContextSwitchTo(caller);
	SpinLockAcquire(&shared->lock);
	/* This call has passed another session's tentative confirmation, which now becomes final. */
	if (mine->owner != MyProc)
		raise_confirmation(&mine->confirmed, (Confirmation){mine->tentative, mine->tentative});
	mine->tentative = confirmation.entry;
	mine->owner = MyProc;
	SpinLockRelease(&shared->lock);
}

void consumers_at_xact(XactEvent event)
{
	if (event == XACT_EVENT_COMMIT || event == XACT_EVENT_PREPARE)
		settle_all(true);
	else if (event == XACT_EVENT_ABORT)
		settle_all(!TransactionIdIsValid(GetTopTransactionIdIfAny()));
}

/* ---- acquiring ---- */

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
	bool consumes = nd_read_u8(&request->body) != 0;
	size_t length = nd_reader_left(&request->body);
	char name[NAMEDATALEN] = {0};
	Consumer consumer;

	if (request->body.failed || length >= NAMEDATALEN)
		return CALL_UNSUPPORTED;
	memcpy(name, request->body.p, length);
	consumer = find_consumer(name, made, consumes);
	nd_buf_u64(reply, Max(consumer.confirmed.entry, consumer.tentative));
	nd_buf_u32(reply, (uint32) consumer.pid);
	return CALL_OK;
}

pg_noreturn static void refuse_second_consumer(const char *name, NdNodeId node, int pid)
{
	ereport(ERROR, (errcode(ERRCODE_OBJECT_IN_USE),
					errmsg("replication slot \"%s\" is active for PID %d", name, pid),
					errdetail("That process runs on node %u.", node),
					errhint("A cluster-wide slot can have only one consumer at a time. A "
							"transaction that consumes and writes keeps it until it ends.")));
}

static uint64 ask_node(NdNodeId node, const char *name, uint64 made, bool consumes)
{
	NodeCall call = {.command = CALL_SLOT_CONSUMER,
					 .node = node,
					 .timeout_ms = CALL_TIMEOUT_MS,
					 .needs_connection = true};
	NdBuf *request = mailbox_begin();
	uint64 confirmed;
	NdReader reply;
	uint32 pid;

	nd_buf_u64(request, made);
	nd_buf_u8(request, consumes);
	nd_buf_bytes(request, name, strlen(name));
	if (mailbox_call(call, false, &reply) != NULL)
		return 0;
	confirmed = nd_read_u64(&reply);
	pid = nd_read_u32(&reply);
	if (pid != 0)
		refuse_second_consumer(name, node, (int) pid);
	return confirmed;
}

uint64 consumers_begin(const ClusterSlot *slot, bool consumes)
{
	const char *name = NameStr(MyReplicationSlot->data.name);
	Consumer *mine = &shared->consumers[ReplicationSlotIndex(MyReplicationSlot)];
	bool is_new = mine->made != slot->made || strcmp(NameStr(mine->slot), name) != 0;
	List *nodes = cluster_runs_0_7() ? replica_status_responding_nodes() : NIL;
	Consumer here;
	uint64 done;
	ListCell *cell;

	SpinLockAcquire(&shared->lock);
	if (is_new)
		*mine = (Consumer){
			.slot = MyReplicationSlot->data.name, .made = slot->made, .publisher = mine->publisher};
	mine->pid = MyProcPid;
	raise_confirmation(&mine->confirmed, (Confirmation){.entry = slot->confirmed});
	SpinLockRelease(&shared->lock);
	here = find_consumer(name, slot->made, consumes);
	if (here.pid != 0)
		refuse_second_consumer(name, nodedb_shared->self, here.pid);
	done = Max(here.confirmed.entry, here.tentative);
	foreach (cell, nodes)
	{
		NdNodeId node = (NdNodeId) lfirst_int(cell);
		uint64 there = node != nodedb_shared->self ? ask_node(node, name, slot->made, consumes) : 0;

		done = Max(done, there);
	}
	return done;
}
