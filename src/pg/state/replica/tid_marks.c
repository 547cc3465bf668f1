/*
 * tid_marks.c: the marks in shared memory, and the call that spreads them (tid_marks.h).
 *
 * A request has, for each mark, the u32 subject, the u64 copy and a u8 for `replaces`. The reply is
 * empty.
 */
#include "tid_marks.h"

#include "state/member/cluster_version.h"
#include "util/monotonic.h"

#define SLOTS 4096
#define KEEP_MS ((uint64) 24 * 60 * 60 * 1000)
#define REPEAT_MS 1000 /* a node sends the same mark at most this often */
#define RECENT_MS (3 * REPEAT_MS)
#define CALL_TIMEOUT_MS 1000
#define MARK_BYTES 13

/* The times are those of monotonic_ms(), or 0 for never. */
typedef struct MarkSlot
{
	slock_t lock;
	uint64 copy; /* of the latest mark */
	uint64 marked_ms;
	uint64 other_marked_ms; /* the latest mark of any other copy */
	uint64 sent_ms;			/* when this node had last sent `copy` to all nodes */
} MarkSlot;

static MarkSlot *slots;

Size tid_marks_shmem_size(void)
{
	return SLOTS * sizeof(MarkSlot);
}

void tid_marks_shmem_init(void *at, bool found)
{
	slots = at;
	for (int i = 0; !found && i < SLOTS; i++)
	{
		slots[i] = (MarkSlot){0};
		SpinLockInit(&slots[i].lock);
	}
}

static MarkSlot read_slot(const TidMark *mark)
{
	MarkSlot *slot = &slots[mark->subject % SLOTS];
	MarkSlot copy;

	SpinLockAcquire(&slot->lock);
	copy = *slot;
	SpinLockRelease(&slot->lock);
	return copy;
}

static bool is_within(uint64 time_ms, uint64 age_ms)
{
	return time_ms != 0 && monotonic_ms() < time_ms + age_ms;
}

bool tid_marks_conflict(const TidMark *mark)
{
	MarkSlot slot = read_slot(mark);

	return is_within(slot.copy == mark->copy ? slot.other_marked_ms : slot.marked_ms,
					 mark->replaces ? RECENT_MS : KEEP_MS);
}

static void store_mark(const TidMark *mark, bool is_sent)
{
	MarkSlot *slot = &slots[mark->subject % SLOTS];
	uint64 now_ms = monotonic_ms();

	SpinLockAcquire(&slot->lock);
	if (slot->copy != mark->copy)
	{
		slot->copy = mark->copy;
		slot->other_marked_ms = slot->marked_ms;
		slot->sent_ms = 0;
	}
	if (mark->replaces && now_ms >= slot->other_marked_ms + (uint64) RECENT_MS)
		slot->other_marked_ms = 0;
	slot->marked_ms = now_ms;
	if (is_sent)
		slot->sent_ms = now_ms;
	SpinLockRelease(&slot->lock);
}

CallStatus tid_marks_serve(CallRequest *request, NdBuf *reply)
{
	NdReader *body = &request->body;

	if (nd_reader_left(body) % MARK_BYTES != 0)
		return CALL_UNSUPPORTED;
	while (nd_reader_left(body) > 0)
	{
		TidMark mark = {.subject = nd_read_u32(body)};

		mark.copy = nd_read_u64(body);
		mark.replaces = nd_read_u8(body) != 0;
		store_mark(&mark, false);
	}
	return CALL_OK;
}

static void send_marks(NdNodeId node, const List *marks)
{
	NodeCall call = {CALL_TID_MARKS, node, .timeout_ms = CALL_TIMEOUT_MS, .needs_connection = true};
	NdBuf *body = mailbox_begin();
	NdReader reply;
	const ListCell *cell;

	foreach (cell, marks)
	{
		const TidMark *mark = lfirst(cell);

		nd_buf_u32(body, mark->subject);
		nd_buf_u64(body, mark->copy);
		nd_buf_u8(body, mark->replaces);
	}
	(void) mailbox_call(call, body->len > MAILBOX_SMALL_BYTES, &reply);
}

void tid_marks_set(const List *marks)
{
	NdNodeId nodes[RAFT_MEMBERS_MAX];
	uint32 count = 0;
	bool is_due = false;
	const ListCell *cell;

	foreach (cell, marks)
	{
		store_mark(lfirst(cell), false);
		is_due |= !is_within(read_slot(lfirst(cell)).sent_ms, REPEAT_MS);
	}
	if (!is_due || !cluster_runs_0_7())
		return;
	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
		if (nodedb_shared->members[i].node != nodedb_shared->self)
			nodes[count++] = nodedb_shared->members[i].node;
	LWLockRelease(nodedb_shared->status_lock);
	for (uint32 i = 0; i < count; i++)
		send_marks(nodes[i], marks);
	foreach (cell, marks)
		store_mark(lfirst(cell), true);
}
