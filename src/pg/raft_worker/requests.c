/*
 * requests.c: what backends and the applier ask of the raft worker, and what it answers: proposals, tickets, look-ups. Reads: reads.c.
 *
 * Invariants:
 * 1. A request is answered at most once, and only its own slot's fields are written: the answer is a compare-and-swap of the slot's word from TAKEN, and
 *    without TAKEN no field is touched (a newer request may have its answer there); an abandoned request's entry gets a
 *    ticket that belongs to the applier.
 * 2. A ticket's fields and its owner are complete before tickets_end shows it; the owner's latch is set after that: the applier's at once, for it begins before its turn; a backend's
 *    when its turn comes, by whoever finds that it has come (shmem.h). So a commit wakes its backend once.
 * 3. Tickets follow each group's log: they are handed out inside deliver(), which comes in index order per group.
 * 4. A transaction over several groups has one request and one answer: a ticket with all its parts, or why one group refused it.
 * 5. A RESERVE that waits has its answer when its turn comes (`waiting`), or when its id ends: a TXN, a CANCEL by whomever. Its backend may have gone on without.
 * 6. A backend's ticket has exactly the parts whose groups are ready here, because it has written only those rows locally. Its other parts that this node applies follow in a
 *    ticket for the applier. Without a ready part its answer is GRANTED with ticket 0.
 */
#include "worker.h"
#include "lock_host.h"
#include "disputes.h"
#include "chunks.h"
#include "flow_control.h"
#include "launcher.h"
#include "locks.h"
#include "move_host.h"
#include "orphans.h"
#include "state/replica/replicas.h"
#include "state/commit/request_batch.h"
#include "state/commit/request_buffer.h"
#include "state/replica/routes.h"

#include "utils/hsearch.h"
#include "utils/memutils.h"

typedef struct PendingKey
{
	TxnId		txn;			/* of this life; of a CANCEL any that somebody asked for (session/outcome.c) */
	uint32		kind;
	uint32		flags;
	NdGroupId	group;			/* ND_GROUP_SEQUENCER: a MARKER. Other nodes can send the same CANCEL to every group. */
	uint32		zero;			/* a hash key must have no padding */
} PendingKey;

typedef struct Pending
{
	PendingKey	key;
	uint32		slot;
	uint64		request;
	/* MARKER */
	Verdict		verdict;		/* of the first MARKER that voted no; VERDICT_NONE: none was delivered here */
	NdGroupId	verdict_group;
	uint64		verdict_index;
	Verdict		refusal;		/* the same, as a leader has reported it (NOTICE_REFUSAL); it only explains an abort */
	NdGroupId	refusal_group;
	uint32		aborts;			/* OUTCOMEs that abort, delivered here */
	uint64		until_tick;		/* it is aborted, and answered at this tick though no reason is known; 0: not aborted */
} Pending;

#define BLOCKING_REASON_TICKS (200 / TICK_MS)	/* REASON_TICKS if the applier is waiting for the transaction's locks */
#define REASON_TICKS (1000 / TICK_MS)	/* how long an abort is not told because the MARKER that says why may be on its way */

#define CIRCLE_TICKS (100 / TICK_MS)	/* how often those who wait for reservations look whether they wait in a circle */
#define SWEEP_TICKS (1000 / TICK_MS)	/* how often reservations are checked for an owner that has ended */

typedef struct WaitingKey
{
	TxnId		txn;
	NdGroupId	group;
	uint32		zero;
} WaitingKey;

/* A RESERVE of this life that stands in the queue of a group's certifier. */
typedef struct Waiting
{
	WaitingKey	key;
	uint32		slot;
	uint64		request;
	uint64		index;			/* of the RESERVE */
} Waiting;

static HTAB *pending = NULL;
static uint64 tick = 0;
static uint32 n_unexplained = 0;	/* Pendings with until_tick */
static uint64 parts_end = 0;	/* first part not handed out */
static HTAB *waiting = NULL;

void
requests_init(void)
{
	HASHCTL		ctl;

	memset(&ctl, 0, sizeof(ctl));
	ctl.keysize = sizeof(PendingKey);
	ctl.entrysize = sizeof(Pending);
	/* Process life: the pending requests of all backends. */
	ctl.hcxt = TopMemoryContext;
	pending = hash_create("nodedb pending requests", 256, &ctl, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
	ctl.keysize = sizeof(WaitingKey);
	ctl.entrysize = sizeof(Waiting);
	waiting = hash_create("nodedb waiting reservations", 256, &ctl, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
}

static void
wake(uint32 slot)
{
	SetLatch(&ProcGlobal->allProcs[nodedb_slots[slot].pgprocno].procLatch);
}

/*
 * Does the slot still wait for the answer to this request? Asked before the answer's fields are written: an abandoned request's slot may carry a newer one that
 * has its answer already, and its backend reads the same fields (another ticket there would let the turnstile stand for ever). When the
 * request is abandoned in between, no harm: a newer one gets its answer from this process, later, and over these fields.
 */
static bool
awaits(uint32 slot, uint64 request)
{
	return pg_atomic_read_u64(&nodedb_slots[slot].word) == slot_word(request, SLOT_TAKEN);
}

/* Show an answer whose fields are written; false when the request was abandoned. */
static bool
answer(uint32 slot, uint64 request, SlotState state)
{
	uint64		expected = slot_word(request, SLOT_TAKEN);

	pg_write_barrier();
	return pg_atomic_compare_exchange_u64(&nodedb_slots[slot].word, &expected, slot_word(request, state));
}

static void
answer_failed(uint32 slot, uint64 request, NdStatus reason, bool unknown)
{
	if (!awaits(slot, request))
		return;
	nodedb_slots[slot].failure = reason;
	nodedb_slots[slot].outcome_unknown = unknown;
	if (answer(slot, request, SLOT_FAILED))
		wake(slot);
}

static PendingKey
pending_key(NdGroupId group, TxnId txn, EntryKind kind, uint16 flags)
{
	PendingKey	key;

	memset(&key, 0, sizeof(key));
	key.txn = txn;
	key.kind = kind;
	key.flags = kind == ENTRY_TXN ? 0 : flags;
	key.group = kind == ENTRY_MARKER ? ND_GROUP_SEQUENCER : group;
	return key;
}

static Pending *
find_pending(const NodeDelivery *d)
{
	PendingKey	key = pending_key(d->group, d->header.txn, d->header.kind, d->header.flags);

	return hash_search(pending, &key, HASH_FIND, NULL);
}

/* A MARKER or an OUTCOME of a transaction over several groups that a backend here waits for. */
static Pending *
find_several(TxnId txn)
{
	PendingKey	key = pending_key(ND_GROUP_SEQUENCER, txn, ENTRY_MARKER, 0);

	return hash_search(pending, &key, HASH_FIND, NULL);
}

static void
forget_pending(Pending *p)
{
	n_unexplained -= p->until_tick != 0;
	hash_search(pending, &p->key, HASH_REMOVE, NULL);
}

/* ---- taking requests ---- */

static void
copy_request(NodedbSlot *slot, NdBlob **copy)
{
	MemoryContext context = CurrentMemoryContext;
	const char *bytes = request_buffer_bytes(slot);

	if (bytes != NULL)
	{
		*copy = nd_blob_new(bytes, slot->len);
		return;
	}
	PG_TRY();
	{
		/* The backend may have gone and taken its segment with it: then nobody waits for this request. */
		dsm_segment *segment = dsm_attach(slot->segment);

		if (segment != NULL)
		{
			if (slot->len <= dsm_segment_map_length(segment))
				*copy = nd_blob_new(dsm_segment_address(segment), slot->len);
			dsm_detach(segment);
		}
	}
	PG_CATCH();
	{
		dsm_segment *segment;

		/* No memory or descriptors to map it: the backend is told so. It is attached all the same, and would never be freed. */
		MemoryContextSwitchTo(context);
		FlushErrorState();
		segment = dsm_find_mapping(slot->segment);
		if (segment != NULL)
			dsm_detach(segment);
	}
	PG_END_TRY();
}

/* What a request is about; node_propose() and node_propose_several() look at the rest. */
static NdStatus
peek_request(const NdBlob *blob, EntryKind kind, EntryHeader *header)
{
	SeqEntry	entry;
	NdStatus	status;

	if (kind != ENTRY_MARKER)
		return entry_peek(blob->data, blob->len, header);
	status = seq_decode(blob->data, blob->len, &entry);
	if (status == ND_OK && entry.kind != SEQ_REQUEST)
		status = ND_INVALID;
	if (status == ND_OK)
		*header = (EntryHeader) {.kind = ENTRY_MARKER, .txn = entry.txn};
	return status;
}

static void
take(uint32 number)
{
	NodedbSlot *slot = &nodedb_slots[number];
	uint64		word = pg_atomic_read_u64(&slot->word);
	uint64		request = word >> 8;
	uint64		expected = slot_word(request, SLOT_SUBMITTED);
	EntryKind	kind = slot->kind;
	NdGroupId	group = slot->group;
	uint32		ticks = Max(1, slot->timeout_ms / TICK_MS);
	uint64		only_term = kind == ENTRY_TXN ? slot->only_term : 0;
	NdBlob	   *blob = NULL;
	EntryHeader header;
	PendingKey	key;
	Pending    *p;
	bool		found;
	NdStatus	status;

	if (slot_state(word) == SLOT_SUBMITTED || kind == ENTRY_CANCEL)
		copy_request(slot, &blob);
	request_buffer_release(slot);
	pg_memory_barrier();
	pg_atomic_write_u32(&slot->queued, 0);	/* the buffer is the backend's again */

	if (kind == ENTRY_CANCEL && slot_state(word) != SLOT_SUBMITTED)
	{
		if (blob != NULL && rw.node != NULL)
			(void) node_propose(rw.node, group, blob, NODE_NO_DEADLINE);	/* nobody waits; others wait for what it ends */
		nd_blob_unref(blob);
		return;
	}
	if (!pg_atomic_compare_exchange_u64(&slot->word, &expected, slot_word(request, SLOT_TAKEN)))
	{
		nd_blob_unref(blob);
		return;
	}
	if (blob == NULL || peek_request(blob, kind, &header) != ND_OK)
	{
		nd_blob_unref(blob);
		answer_failed(number, request, ND_NOMEM, false);
		return;
	}
	if (kind == ENTRY_RESERVE && rw.node != NULL && entry_decode(blob->data, blob->len, &header) == ND_OK)
		node_end_circle(rw.node, group, header.txn, &header);
	key = pending_key(group, header.txn, kind, header.flags);
	p = hash_search(pending, &key, HASH_ENTER, &found);
	memset((char *) p + sizeof(key), 0, sizeof(*p) - sizeof(key));
	p->slot = number;
	p->request = request;
	slot->lost_early = false;
	if (rw.node == NULL)
		status = ND_NOLEADER;
	else
		status = kind == ENTRY_MARKER ? node_propose_several(rw.node, blob, ticks) : node_propose_in_term(rw.node, group, blob, ticks, only_term);
	nd_blob_unref(blob);
	if (status != ND_OK)
	{
		hash_search(pending, &key, HASH_REMOVE, NULL);
		answer_failed(number, request, status, false);
	}
}

void
requests_take(void)
{
	uint32		head = request_batch_due_ms() == 0 ? pg_atomic_exchange_u32(&nodedb_shared->queue_head, 0) : 0;
	uint32		reversed = 0;

	lock_host_take_events();	/* after the list was taken, so that every proposal follows its locks */
	orphans_work();
	/* The driver answers according to the state of the rows, so it must not lag behind these backends. */
	if (head != 0 && rw.node != NULL && replicas_are_partial())
		move_host_report_states();
	/* The list is newest first: turn it round, so that requests enter the log in the order of their submission. */
	while (head != 0)
	{
		uint32		next = nodedb_slots[head - 1].next_queued;

		nodedb_slots[head - 1].next_queued = reversed;
		reversed = head;
		head = next;
	}
	while (reversed != 0)
	{
		uint32		number = reversed - 1;

		reversed = nodedb_slots[number].next_queued;
		take(number);
		applier_is_awaited();
	}
}

/* ---- delivery ---- */

/* Is there room for so many more tickets, with so many parts in all? */
static bool
room_for(uint32 n_tickets, uint32 n_parts)
{
	uint64		ticket = pg_atomic_read_u64(&nodedb_shared->tickets_end);
	uint64		turn = pg_atomic_read_u64(&nodedb_shared->turn);
	uint64		parts_begin = turn == ticket ? parts_end : nodedb_tickets[turn % TICKETS].first_part;

	return ticket - turn + n_tickets < TICKETS && parts_end - parts_begin + n_parts <= PARTS;
}

/* Its parts, as they stand in the delivery: of a TXN itself. */
static NodedbPart
part_of(const NodeDelivery *d, uint32 i)
{
	if (d->n_parts == 0)
		return (NodedbPart) {.group = d->group, .index = d->index, .entry = d->index, .term = d->term, .position = d->position};
	return (NodedbPart) {.group = d->parts[i].group, .index = d->parts[i].index, .entry = d->parts[i].marker, .term = d->parts[i].term,
		.position = d->parts[i].position};
}

/*
 * An OUTCOME does not name its database, so the databases of recent MARKERs are remembered. If one is missing here, the home applier reads the MARKER and passes the ticket on.
 */
static struct
{
	TxnId		txn;
	Oid			database;
}			recent_markers[4096];

static void
remember_database(const EntryHeader *marker)
{
	uint64		i = marker->txn.counter % lengthof(recent_markers);

	recent_markers[i].txn = marker->txn;
	recent_markers[i].database = marker->database;
}

static Oid
database_of(const NodeDelivery *d)
{
	uint64		i = d->header.txn.counter % lengthof(recent_markers);

	if (d->header.kind == ENTRY_OUTCOME && txnid_compare(recent_markers[i].txn, d->header.txn) == 0)
		return recent_markers[i].database;
	return d->header.database;
}

/* The next ticket, for the backend that waits in p, or for the applier if p is NULL. The caller has checked that there is room. */
static void
issue_ticket(const NodeDelivery *d, const NodedbPart *parts, uint32 n_parts, Pending *p)
{
	NodedbShared *s = nodedb_shared;
	uint64		ticket = pg_atomic_read_u64(&s->tickets_end);
	NodedbTicket *t = &nodedb_tickets[ticket % TICKETS];
	uint32		owner_slot = 0;

	/* Before the ring's places are written: who moved the turnstile past them has let go of this lock. */
	SpinLockAcquire(&s->watermark_lock);
	for (uint32 i = 0; i < n_parts; i++)
		nodedb_groups[parts[i].group].last_ticket = ticket;
	SpinLockRelease(&s->watermark_lock);
	t->n_parts = n_parts;
	t->first_part = parts_end;
	for (uint32 i = 0; i < n_parts; i++)
		nodedb_parts[(parts_end + i) % PARTS] = parts[i];
	parts_end += n_parts;
	t->slot = p ? p->slot : 0;
	t->database = database_of(d);
	t->for_home = false;
	if (OidIsValid(t->database))
		launcher_note_ticket(t->database);
	t->bulk = bulk_of(d);
	pg_atomic_write_u32(&t->owner, p ? TICKET_LOCAL : TICKET_APPLIER);

	if (p != NULL)
	{
		NodedbSlot *slot = &nodedb_slots[p->slot];

		owner_slot = p->slot;
		if (awaits(p->slot, p->request))
		{
			slot->index = d->index;
			slot->term = d->term;
			slot->ticket = ticket;
		}
		if (!answer(p->slot, p->request, SLOT_GRANTED))
			pg_atomic_write_u32(&t->owner, TICKET_APPLIER);
		forget_pending(p);
	}
	pg_memory_barrier();
	pg_atomic_write_u64(&s->tickets_end, ticket + 1);
	pg_memory_barrier();
	for (uint32 i = 0; i < n_parts; i++)
		pg_atomic_write_u64(&nodedb_groups[parts[i].group].delivered, parts[i].index);
	/* By the owner as it is now: the backend may have handed the ticket over before tickets_end showed it. */
	if (pg_atomic_read_u32(&t->owner) != TICKET_LOCAL)
		applier_has_work();
	else if (pg_atomic_read_u64(&s->turn) == ticket)
		wake(owner_slot);
}

/* An entry that has a verdict and is no commit: whoever waits for it hears of it. */
static void
answer_verdict(Pending *p, SlotState state, uint64 index, uint64 term, const Verdict *verdict, NdGroupId group)
{
	NodedbSlot *slot = &nodedb_slots[p->slot];

	if (awaits(p->slot, p->request))
	{
		slot->index = index;
		slot->term = term;
		slot->ticket = 0;
		slot->verdict = *verdict;
		slot->verdict_group = group;
		if (answer(p->slot, p->request, state))
			wake(p->slot);
	}
	forget_pending(p);
}

/* Whether the driver delivers this OUTCOME without its part in a ready group, because that group has lost its majority. */
static bool
lacks_ready_part(const NodeDelivery *d)
{
	NdGroupId	groups[ENTRY_GROUPS_MAX];
	uint32		delivered = 0;

	if (d->header.kind != ENTRY_OUTCOME || d->n_parts == d->header.n_groups || !replicas_are_partial())
		return false;
	entry_groups(&d->header, groups);
	for (uint32 i = 0; i < d->header.n_groups; i++)
		if (delivered < d->n_parts && d->parts[delivered].group == groups[i])
			delivered++;
		else if (!replicas_group_is_remote(groups[i]))
			return true;
	return false;
}

/* A TXN that commits, or the OUTCOMEs of all parts of a transaction over several groups. */
static NdStatus
deliver_commit(const NodeDelivery *d)
{
	static NodedbPart parts[ENTRY_GROUPS_MAX];
	static NodedbPart remote_parts[ENTRY_GROUPS_MAX];
	uint32		n_parts = 0;
	uint32		n_remote = 0;
	Pending    *p = NULL;

	if (d->local)
		p = d->header.kind == ENTRY_OUTCOME ? find_several(d->header.txn) : find_pending(d);
	if (p != NULL && lacks_ready_part(d))
	{
		/* The backend would commit that part's rows without a ledger row. */
		answer_failed(p->slot, p->request, ND_NOQUORUM, true);
		forget_pending(p);
		p = NULL;
	}
	for (uint32 i = 0; i < Max(d->n_parts, 1); i++)
	{
		NodedbPart	part = part_of(d, i);

		if (p != NULL && replicas_group_is_remote(part.group))
			remote_parts[n_remote++] = part;
		else
			parts[n_parts++] = part;
	}
	if (!room_for((n_parts > 0) + (n_remote > 0), n_parts + n_remote))
	{
		rw.ring_full = true;
		return ND_BUSY;
	}
	if (n_parts > 0)
		issue_ticket(d, parts, n_parts, p);
	else if (p != NULL)
		answer_verdict(p, SLOT_GRANTED, d->index, d->term, &d->verdict, d->group);
	if (n_remote > 0)
		issue_ticket(d, remote_parts, n_remote, NULL);
	return ND_OK;
}

/* Who did not vote, or voted no for a reason that is not known here. 0: not known any more. */
static NdGroupId
who_refused(TxnId txn)
{
	const SeqTxn *t = sequencer_find(node_sequencer(rw.node), txn);

	if (t == NULL || t->by != 0)
		return t == NULL ? 0 : t->by;
	for (uint32 i = 0; i < t->n_parts; i++)
		if (t->parts[i].vote == SEQ_VOTE_NONE)
			return t->parts[i].group;
	return 0;
}

static void
answer_aborted(Pending *p)
{
	Verdict		elsewhere = {.kind = VERDICT_ABORT_ELSEWHERE};

	if (p->verdict.kind != VERDICT_NONE)
		answer_verdict(p, SLOT_REFUSED, p->verdict_index, 0, &p->verdict, p->verdict_group);
	else if (p->refusal.kind != VERDICT_NONE)
		answer_verdict(p, SLOT_REFUSED, 0, 0, &p->refusal, p->refusal_group);
	else
		answer_verdict(p, SLOT_REFUSED, 0, 0, &elsewhere, p->refusal_group != 0 ? p->refusal_group : who_refused(p->key.txn));
}

/*
 * The guard asks: the applier waits for locks of transactions that wait here. One that has lost already, for what the applier is about to apply or by the vote of one of its groups, needs no
 * majority to hear so: it would wait for a leader, and hold up what was committed. Its entry may still come, and aborts.
 */
void
requests_judge(void)
{
	NodedbShared *s = nodedb_shared;
	HASH_SEQ_STATUS scan;
	Pending    *p;

	if (pg_atomic_read_u32(&s->judge) == 0)
		return;
	pg_atomic_write_u32(&s->judge, 0);
	pg_memory_barrier();
	if (rw.node == NULL)
		return;
	hash_seq_init(&scan, pending);
	while ((p = hash_seq_search(&scan)) != NULL)
	{
		NodedbSlot *slot = &nodedb_slots[p->slot];
		Verdict		verdict = p->verdict;
		NdGroupId	by = p->verdict_group;

		if ((p->key.kind != ENTRY_TXN && p->key.kind != ENTRY_MARKER) || slot->judge_request != p->request || !awaits(p->slot, p->request))
			continue;
		if (p->until_tick != 0)
			p->until_tick = Min(p->until_tick, tick + BLOCKING_REASON_TICKS);
		else if ((verdict.kind != VERDICT_NONE && verdict.kind != VERDICT_DUPLICATE) || node_is_lost(rw.node, p->key.group, p->key.txn, p->key.kind, &verdict, &by))
		{
			node_forget(rw.node, p->key.group, p->key.txn, p->key.kind);
			slot->lost_early = true;
			pg_atomic_fetch_add_u64(&s->lost_early, 1);
			answer_verdict(p, SLOT_REFUSED, 0, 0, &verdict, by);
		}
	}
}

/*
 * The decision to abort may come here before the MARKER that says why: the groups' logs do not wait for each other. Then the answer waits for it a moment, unless
 * no group voted no, but one not at all.
 */
static void
deliver_several(const NodeDelivery *d)
{
	Pending    *p = find_several(d->header.txn);

	if (p == NULL || d->verdict.kind == VERDICT_REPEATED || d->verdict.kind == VERDICT_PREPARED)
		return;
	if (d->header.kind == ENTRY_OUTCOME)
	{
		const SeqTxn *t = sequencer_find(node_sequencer(rw.node), d->header.txn);

		n_unexplained += p->until_tick == 0;
		p->until_tick = tick + REASON_TICKS;
		p->aborts++;
		if (p->verdict.kind != VERDICT_NONE || p->refusal.kind != VERDICT_NONE || p->aborts == d->header.n_groups || (t != NULL && t->decided == SEQ_ABORT_SILENT))
			answer_aborted(p);
	}
	else if (p->verdict.kind == VERDICT_NONE)
	{
		p->verdict = d->verdict;
		p->verdict_group = d->group;
		p->verdict_index = d->index;
		if (p->until_tick != 0)
			answer_aborted(p);
	}
}

/* End the circles that were closed by those who came later, and ask the leaders of remote groups whose turn has come. */
static void
check_waiting(void)
{
	HASH_SEQ_STATUS scan;
	Waiting    *w;

	hash_seq_init(&scan, waiting);
	while ((w = hash_seq_search(&scan)) != NULL)
	{
		Waiting		copy = *w;	/* an immediate answer removes the entry */

		node_end_circle(rw.node, copy.key.group, copy.key.txn, NULL);
		if (replicas_group_is_remote(copy.key.group))
			node_ask_reservation(rw.node, copy.key.group, copy.key.txn, copy.index);
	}
}

static void
publish_routes(void)
{
	for (NdGroupId g = 1; g < raft_worker_groups(); g++)
	{
		NodeRoute	route;

		node_route(rw.node, g, &route);
		routes_publish(g, &route);
	}
}

void
requests_tick(void)
{
	HASH_SEQ_STATUS scan;
	Pending    *p;

	tick++;
	disputes_tick();
	if (tick % SWEEP_TICKS == 0)
		orphans_sweep();
	if (tick % CIRCLE_TICKS == 0 && hash_get_num_entries(waiting) > 0)
		check_waiting();
	if (replicas_are_partial())
		publish_routes();
	if (n_unexplained == 0)
		return;
	hash_seq_init(&scan, pending);
	while ((p = hash_seq_search(&scan)) != NULL)
		if (p->until_tick != 0 && p->until_tick <= tick)
			answer_aborted(p);
}

/* ---- reservations that wait ---- */

static Waiting *
find_waiting(NdGroupId group, TxnId txn, HASHACTION action)
{
	WaitingKey	key;

	memset(&key, 0, sizeof(key));
	key.txn = txn;
	key.group = group;
	return hash_search(waiting, &key, action, NULL);
}

static void
begin_waiting(Pending *p, uint64 index)
{
	Waiting    *w;

	if (p == NULL)
		return;
	w = find_waiting(p->key.group, p->key.txn, HASH_ENTER);
	w->index = index;
	w->slot = p->slot;
	w->request = p->request;
	pg_atomic_write_u64(&nodedb_slots[p->slot].queued_request, p->request);
	wake(p->slot);
	forget_pending(p);
}

/* Whatever its id comes with, at `index`, it waits no more. */
static void
end_waiting(NdGroupId group, TxnId txn, uint64 index)
{
	Waiting    *w = hash_get_num_entries(waiting) > 0 ? find_waiting(group, txn, HASH_FIND) : NULL;
	NodedbSlot *slot;

	/* A leader's notice can come before this node's own delivery of the RESERVE and of older entries. */
	if (w == NULL || index <= w->index)
		return;
	slot = &nodedb_slots[w->slot];
	if (awaits(w->slot, w->request))
	{
		/* its own backend does nothing while it waits: somebody has cancelled it */
		slot->verdict = (Verdict) {.kind = VERDICT_ABORT_CANCELLED, .by_index = index, .by_txn = txn};
		slot->verdict_group = group;
		if (answer(w->slot, w->request, SLOT_REFUSED))
			wake(w->slot);
	}
	(void) find_waiting(group, txn, HASH_REMOVE);
}

void
requests_granted(void *ctx, NdGroupId group, uint64_t index, TxnId txn)
{
	Waiting    *w = find_waiting(group, txn, HASH_FIND);

	/* A late notice can concern an earlier wait of the same transaction. */
	if (w != NULL && index < w->index)
		return;
	if (w == NULL || !awaits(w->slot, w->request))
		orphans_suspect(group, txn);	/* its backend has gone on, or is gone */
	else
	{
		nodedb_slots[w->slot].index = index;
		if (answer(w->slot, w->request, SLOT_GRANTED))
			wake(w->slot);
	}
	if (w != NULL)
		(void) find_waiting(group, txn, HASH_REMOVE);
}

NdStatus
requests_deliver(void *ctx, const NodeDelivery *d)
{
	if (d->group == ND_GROUP_SEQUENCER)
		return ND_OK;			/* nothing in tables, no watermark */
	if (d->group >= nodedb_shared->max_groups)
		return ND_BUSY;			/* raft_worker_start_node() refuses this before, and the node makes no more than groups_max */
	/* Before anybody can see a ticket with a part in it, or the watermark of the record that made it. */
	if (d->group == ND_GROUP_META || d->group >= pg_atomic_read_u32(&nodedb_shared->n_groups))
		raft_worker_count_groups();
	if (d->has_header && d->header.kind == ENTRY_MARKER && OidIsValid(d->header.database))
		remember_database(&d->header);
	if (d->has_header && !d->replayed)
	{
		EntryKind	kind = d->header.kind;
		bool		good = d->verdict.kind == VERDICT_COMMIT || d->verdict.kind == VERDICT_NONE;

		if (kind != ENTRY_CHUNK && !(kind == ENTRY_RESERVE && d->verdict.kind == VERDICT_DUPLICATE))
			end_waiting(d->group, d->header.txn, d->index);
		if (kind == ENTRY_CANCEL)
			locks_ended(d->header.txn);

		if ((kind == ENTRY_TXN || kind == ENTRY_OUTCOME) && d->verdict.kind == VERDICT_COMMIT)
		{
			if (deliver_commit(d) != ND_OK)
				return ND_BUSY;
			bulk_delivered(d);
			flow_control_delivered(d);
			return ND_OK;
		}
		if (d->verdict.kind == VERDICT_ABORT_RESERVED || d->verdict.kind == VERDICT_QUEUED)
			orphans_suspect(d->group, d->verdict.by_txn);
		if (d->verdict.kind == VERDICT_ABORT_RESERVED)
			lock_yield_note_refusal(&d->header, d->verdict.by_txn);
		if (kind == ENTRY_MARKER || kind == ENTRY_OUTCOME)
		{
			if (d->local)
				deliver_several(d);
		}
		else if (d->verdict.kind == VERDICT_QUEUED)
		{
			if (d->local)
				begin_waiting(find_pending(d), d->index);
		}
		else if ((d->local || kind == ENTRY_CANCEL) && d->verdict.kind != VERDICT_DUPLICATE)
		{
			Pending    *p = find_pending(d);

			if (p != NULL)
				answer_verdict(p, good ? SLOT_GRANTED : SLOT_REFUSED, d->index, d->term, &d->verdict, d->group);
		}
		bulk_delivered(d);
		flow_control_delivered(d);
	}
	nodedb_entry_passed(d->group, d->index);
	pg_atomic_write_u64(&nodedb_groups[d->group].delivered, d->index);
	return ND_OK;
}

void
requests_failed(void *ctx, NdGroupId group, TxnId txn, EntryKind kind, NodeOutcome outcome, NdStatus reason)
{
	HASH_SEQ_STATUS scan;
	Pending    *p;

	/* A transaction has one request in progress, but several sessions may be asking for its outcome. They all fail, so that none waits forever. */
	hash_seq_init(&scan, pending);
	while ((p = hash_seq_search(&scan)) != NULL)
	{
		if (txnid_compare(p->key.txn, txn) != 0 || p->key.kind != (uint32) kind || p->key.group != group)
			continue;
		answer_failed(p->slot, p->request, reason, outcome == NODE_UNKNOWN);
		forget_pending(p);
	}
}

/* ---- notices about remote groups ---- */

static void
take_verdict(const NodeNotice *notice)
{
	PendingKey	key = pending_key(notice->group, notice->txn, notice->entry_kind, notice->entry_flags);
	Pending    *p = hash_search(pending, &key, HASH_FIND, NULL);
	VerdictKind kind = notice->verdict.kind;

	if (notice->entry_kind != ENTRY_CHUNK)
		end_waiting(notice->group, notice->txn, notice->index);
	if (p == NULL)
		return;
	if (kind == VERDICT_QUEUED)
		begin_waiting(p, notice->index);
	else if (kind == VERDICT_COMMIT && notice->entry_kind == ENTRY_TXN && !replicas_group_is_remote(notice->group))
	{
		/* This node has lost the log but not yet the rows. They must not be committed without a ledger row. */
		answer_failed(p->slot, p->request, ND_COMPACTED, true);
		forget_pending(p);
	}
	else
		answer_verdict(p, kind == VERDICT_COMMIT || kind == VERDICT_NONE ? SLOT_GRANTED : SLOT_REFUSED, notice->index, 0, &notice->verdict, notice->group);
}

static void
take_decision(Pending *p, const NodeNotice *notice)
{
	if (notice->verdict.kind == VERDICT_COMMIT)
	{
		answer_verdict(p, SLOT_GRANTED, 0, 0, &notice->verdict, 0);
		return;
	}
	n_unexplained += p->until_tick == 0;
	p->until_tick = tick + REASON_TICKS;
	if (p->refusal.kind == VERDICT_NONE)
		p->refusal_group = notice->group;
	if (p->verdict.kind != VERDICT_NONE || p->refusal.kind != VERDICT_NONE || notice->timed_out)
		answer_aborted(p);
}

static void
take_refusal(Pending *p, const NodeNotice *notice)
{
	if (p->refusal.kind != VERDICT_NONE || notice->verdict.kind == VERDICT_DUPLICATE)
		return;
	p->refusal = notice->verdict;
	p->refusal_group = notice->group;
	if (p->until_tick != 0)
		answer_aborted(p);
}

void
requests_notice(void *ctx, const NodeNotice *notice)
{
	Pending    *several = find_several(notice->txn);

	switch (notice->kind)
	{
		case NOTICE_VERDICT:
			take_verdict(notice);
			break;
		case NOTICE_DECISION:
			if (several != NULL)
				take_decision(several, notice);
			break;
		case NOTICE_REFUSAL:
			if (several != NULL)
				take_refusal(several, notice);
			break;
		case NOTICE_WAIT_ENDED:
			end_waiting(notice->group, notice->txn, PG_UINT64_MAX);
			break;
		case NOTICE_BLOCKING:
			orphans_suspect(notice->group, notice->txn);
			break;
	}
}

/* ---- where is an entry? ---- */

void
requests_finds(void)
{
	NodedbShared *s = nodedb_shared;

	if (rw.node != NULL)
		disputes_serve();
	if (pg_atomic_read_u32(&s->find_state) != 1)
		return;
	pg_read_barrier();
	s->find_status = rw.node == NULL ? ND_NOTFOUND :
		node_entry_position(rw.node, s->find_group, s->find_index, &s->find_position, &s->find_term);
	pg_write_barrier();
	pg_atomic_write_u32(&s->find_state, 2);
	nodedb_wake_replaying_applier();
}
