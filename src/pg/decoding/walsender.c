/*
 * walsender.c: translates the positions that a walsender exchanges with its consumer
 * (util/position.h).
 *
 * PostgreSQL has no hook for replication commands, but every message is sent through PqCommMethods,
 * which a library can replace. This file rewrites the positions in outgoing messages. It checks the
 * requested start position at a stream's first message, before any change is sent.
 *
 * Positions return in the consumer's replies, and PostgreSQL applies them to the slot unchanged.
 * That is safe because a position is never above the LSN that it represents, so the slot can only
 * retain too much. Synchronous replication and server shutdown wait for the exact LSN, however. So
 * the LSN replaces the position in shared memory, and with log positions it is also confirmed to
 * the slot.
 *
 * Invariants:
 * 1. If the requested position belongs to another node, or this node lacks its changes, the consumer
 *    gets an error and never a gap.
 * 2. With log positions, a plain LSN in a reply never moves the slot past an unsent transaction.
 * 3. A consumer that can fail over is disconnected if this node has stopped getting commits.
 *    Keepalives would otherwise make it wait for ever. ../session/start.c refuses its next login.
 */
#include "decoding.h"

#include "barrier.h"
#include "consumers.h"
#include "hooks.h"
#include "state/member/databases.h"
#include "state/member/serving.h"
#include "entries.h"
#include "transaction_end.h"
#include "util/position.h"
#include "shmem.h"
#include "util/slot_wal.h"
#include "slot_commands.h"
#include "slots.h"
#include "state/replica/whole_node.h"

#include "access/xact.h"
#include "miscadmin.h"
#include "port/pg_bswap.h"
#include "replication/logical.h"
#include "replication/slot.h"
#include "replication/syncrep.h"
#include "replication/walsender.h"
#include "replication/walsender_private.h"
#include "storage/ipc.h"
#include "tcop/tcopprot.h"
#include "utils/timeout.h"

#define STALL_CHECK_MS 1000
#define HEADER 25 /* of a data message: 'w', two positions and a timestamp */

static const PQcommMethods *theirs;
static PQcommMethods ours;
static bool is_replicated = false; /* the walsender's database */
static bool streams = false;
static Positions positions; /* of the stream */

/* One of the three positions in the consumer's replies. */
typedef struct Reported
{
	uint64 entry;
	XLogRecPtr lsn; /* its translation, which stays in shared memory until the next reply */
} Reported;

static struct
{
	Reported written;
	Reported flushed;
	Reported applied;
} reported;

static bool stream_merges;					  /* the slot uses barriers */
static ReplicationSlotPersistentData trusted; /* the slot before the latest replies */

/* ---- confirmations with a plain LSN ---- */

static void restore_trusted_slot(void)
{
	static bool has_logged = false;
	ReplicationSlot *slot = MyReplicationSlot;

	if (!has_logged && !position_says_log(slot->data.confirmed_flush))
	{
		has_logged = true;
		ereport(
			LOG_SERVER_ONLY,
			(errmsg("nodedb: ignoring the confirmation of %X/%X for replication slot \"%s\"",
					LSN_FORMAT_ARGS(slot->data.confirmed_flush), NameStr(slot->data.name)),
			 errhint(
				 "The consumer must confirm the positions of the messages that it has received.")));
	}
	SpinLockAcquire(&slot->mutex);
	slot->data.confirmed_flush = trusted.confirmed_flush;
	slot->data.restart_lsn = trusted.restart_lsn;
	slot->data.catalog_xmin = slot->effective_catalog_xmin = trusted.catalog_xmin;
	SpinLockRelease(&slot->mutex);
	ReplicationSlotMarkDirty();
	ReplicationSlotSave();
	ReplicationSlotsComputeRequiredXmin(false);
	ReplicationSlotsComputeRequiredLSN();
}

/*
 * PostgreSQL has applied the replies already. A plain LSN that this stream has not reached may be
 * another node's. With several data groups, no LSN says which transactions the consumer has.
 */
static void undo_untrusted_confirmation(void)
{
	XLogRecPtr confirmed = MyReplicationSlot->data.confirmed_flush;

	if (confirmed > trusted.confirmed_flush && (stream_merges || confirmed > MyWalSnd->sentPtr))
		restore_trusted_slot();
}

static void check_last_reply(int code, Datum arg);

static void watch_confirmations(bool merges)
{
	static bool is_registered = false;

	stream_merges = merges;
	trusted = MyReplicationSlot->data;
	if (!is_registered)
		before_shmem_exit(check_last_reply, (Datum) 0);
	is_registered = true;
}

/* ---- outgoing positions ---- */

/* The byte offsets of the positions in pgoutput's messages. 0 means none. */
static const struct
{
	char type;
	int commit; /* position of the start of the commit record */
	int ends[2];
} messages[] = {
	{'B', 1, {0}},	   /* begin */
	{'C', 2, {10}},	   /* commit */
	{'c', 6, {14}},	   /* commit of a streamed transaction */
	{'b', 0, {9}},	   /* prepared transactions */
	{'P', 0, {10}},	   /**/
	{'p', 0, {10}},	   /**/
	{'K', 0, {10}},	   /**/
	{'r', 0, {2, 10}}, /**/
	{'A', 0, {9}},	   /* abort, for parallel apply workers */
};

static XLogRecPtr get_position(const char *at)
{
	uint64 bytes;

	memcpy(&bytes, at, sizeof(bytes));
	return pg_ntoh64(bytes);
}

static void put_position(char *at, const char *end, XLogRecPtr position)
{
	uint64 bytes = pg_hton64(position);

	if (at + sizeof(bytes) <= end)
		memcpy(at, &bytes, sizeof(bytes));
}

static void rewrite_position(char *at, const char *end)
{
	XLogRecPtr lsn;

	if (at + sizeof(lsn) > end)
		return;
	lsn = get_position(at);
	put_position(at, end,
				 positions == POSITIONS_LOG ? entries_position(lsn)
											: position_of_node(lsn, nodedb_shared->self));
}

static void rewrite_pgoutput_message(char *message, const char *end, XLogRecPtr lsn)
{
	if (positions == POSITIONS_LOG)
		entries_note_change(); /* pgoutput sends nothing for an empty transaction */
	/* A user's message repeats its LSN, after a transaction ID if it is sent before the commit. */
	if (positions == POSITIONS_LOG && message + 2 + sizeof(lsn) <= end && message[0] == 'M')
		rewrite_position(
			message + 2 + (get_position(message + 2) == lsn ? 0 : sizeof(TransactionId)), end);
	for (int i = 0; i < lengthof(messages); i++)
	{
		if (message >= end || message[0] != messages[i].type)
			continue;
		for (int j = 0; j < 2; j++)
			if (messages[i].ends[j] != 0)
				rewrite_position(message + messages[i].ends[j], end);
		if (messages[i].commit != 0 && positions == POSITIONS_LOG)
			put_position(message + messages[i].commit, end, entries_commit());
	}
}

static void rewrite_positions(char *data, size_t len)
{
	const char *end = data + len;
	XLogRecPtr lsn;

	if (data[0] == 'k' && positions == POSITIONS_LOG)
		put_position(data + 1, end, entries_progress());
	else if (data[0] == 'k')
		rewrite_position(data + 1, end);
	if (data[0] != 'w')
		return;
	lsn = get_position(data + 1);
	rewrite_position(data + 1, end);
	memcpy(data + 9, data + 1, sizeof(XLogRecPtr));
	if (strcmp(NameStr(MyReplicationSlot->data.plugin), "pgoutput") == 0)
		rewrite_pgoutput_message(data + HEADER, end, lsn);
}

/* ---- starting a stream ---- */

static XLogRecPtr requested_position(void)
{
	uint32 high;
	uint32 low;

	/* START_REPLICATION SLOT name LOGICAL high/low */
	if (debug_query_string == NULL ||
		sscanf(debug_query_string, " %*s %*s %*s %*s %X/%X", &high, &low) != 2)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("nodedb could not read the position in START_REPLICATION"),
						errhint("Write START_REPLICATION SLOT name LOGICAL 0/0, with one space "
								"between the words.")));
	return (uint64) high << 32 | low;
}

static const char *my_slot(void)
{
	return NameStr(MyReplicationSlot->data.name);
}

static void refuse_positions(const char *what, const char *wanted)
{
	ereport(
		ERROR,
		(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
		 errmsg("replication slot \"%s\" %s", my_slot(), what),
		 errhint("Set nodedb.stream_positions to \"%s\" for the consumer's role, as it was when "
				 "the consumer started, or resynchronize the consumer with a new slot.",
				 wanted)));
}

/*
 * The last entry of a consumer that starts at this position. It may have added one to the position
 * of a commit, as is the custom. That looks like a plain LSN, which would be far above the entries
 * that a cluster-wide slot has left to send.
 */
static uint64 start_entry(XLogRecPtr position, const ClusterSlot *slot)
{
	uint64 entry = (position - 1) / POSITION_ENTRY;

	if (position == InvalidXLogRecPtr || position_says_log(position))
		return position_entry(position);
	if (!slot->known || !position_follows_commit(position) || entry > barrier_watermark_sum())
		refuse_positions("has a consumer that uses the WAL positions of one node", "node");
	return entry;
}

/*
 * Check that this node can serve a cluster-wide slot, and return the consumer's last entry.
 * *merges says whether the cluster has several data groups, and then whether the slot uses barriers.
 */
static uint64 begin_cluster_slot(XLogRecPtr position, bool *merges)
{
	ClusterSlot slot;
	uint64 confirmed;
	uint64 done;

	slots_find_for_consumer(my_slot(), &slot);
	done = start_entry(position, &slot);
	if (!slot.known)
	{
		if (position != InvalidXLogRecPtr && !position_is_beginning(position))
			refuse_positions("is node-local and cannot use log positions", "node");
		(void) slots_adopt(my_slot(), NameStr(MyReplicationSlot->data.plugin), done);
		slots_find(my_slot(), &slot);
	}
	if (!slot.uses_barriers && *merges)
		slots_refuse_added_groups(my_slot());
	*merges = slot.uses_barriers;
	if (!slot.is_here)
		ereport(ERROR, (errcode(ERRCODE_CANNOT_CONNECT_NOW),
						errmsg("slot \"%s\" is not ready on this node", my_slot()),
						errhint("Try again in a moment, or connect to another node.")));
	confirmed = consumers_begin(&slot, true);
	done = Max(done, confirmed);
	if (done < slot.begins)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cannot stream changes after %X/%X from replication slot \"%s\" on this "
						"node",
						LSN_FORMAT_ARGS(position_of_log(done, POSITION_END)), my_slot()),
				 errdetail("This node has only the changes after %X/%X.",
						   LSN_FORMAT_ARGS(position_of_log(slot.begins, POSITION_END))),
				 errhint("Connect to another node. If no node has the changes, resynchronize the "
						 "consumer.")));
	return done;
}

static void begin_in_log(XLogRecPtr position)
{
	bool merges = slots_need_barriers();
	uint64 done;

	if (slots_lack_barriers())
		slots_refuse_old_version();
	if (slots_mine_is_transient())
	{
		done = start_entry(position, &(ClusterSlot){0});
		done = Max(done, slot_commands_snapshot_entry(my_slot()));
	}
	else
		done = begin_cluster_slot(position, &merges);
	entries_begin(done, merges, NULL);
	watch_confirmations(merges);
	consumers_confirm((Confirmation){.entry = done});
	memset(&reported, 0, sizeof(reported));
}

/*
 * Once node IDs share a remainder, a position must also be given to a slot that has streamed here.
 * Release 0.6 has left no mark, but its slots have been confirmed with such positions.
 */
static bool is_own_position(XLogRecPtr position)
{
	NdNodeId self = nodedb_shared->self;

	if (!position_is_of_node(position, self))
		return false;
	if (self <= POSITION_NODES && nodedb_shared->newest_member < self + POSITION_NODES)
		return true;
	return slots_mine_is_transient() || slots_has_streamed(my_slot()) ||
		   position_is_of_node(MyReplicationSlot->data.confirmed_flush, self);
}

static void begin_on_node(XLogRecPtr position)
{
	ClusterSlot slot = {0};

	if (position_says_node(position) && !is_own_position(position))
		ereport(
			ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("position %X/%X belongs to another node", LSN_FORMAT_ARGS(position)),
			 errdetail("WAL positions are specific to one node. Starting from this position on "
					   "this node would skip changes."),
			 errhint("Connect to the node that the consumer of slot \"%s\" used before. If that "
					 "node is gone, resynchronize the consumer.",
					 my_slot())));
	if (!slots_mine_is_transient())
		slots_find_for_consumer(my_slot(), &slot);
	if (position_says_log(position) || (!slots_mine_is_transient() && slot.known))
		refuse_positions("uses log positions", "log");
	entries_end();
}

static void begin_stream(void)
{
	XLogRecPtr position = requested_position();

	if (!whole_node_may_stream())
		whole_node_refuse();
	/* PostgreSQL would skip everything up to such an LSN. */
	if (position_says_row(position))
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("cannot start streaming at %X/%X", LSN_FORMAT_ARGS(position)),
						errdetail("Only the SQL functions that read a slot use such positions."),
						errhint("Pass it to pg_replication_slot_advance(), and start at 0/0.")));
	positions = nodedb_stream_positions;
	if (positions == POSITIONS_LOG)
		begin_in_log(position);
	else
		begin_on_node(position);
	if (!slots_mine_is_transient())
		slots_mark_as_streamed(my_slot());
	streams = true;
}

/* ---- outgoing messages ---- */

static bool is_command(const char *command)
{
	return debug_query_string != NULL &&
		   pg_strncasecmp(debug_query_string, command, strlen(command)) == 0;
}

static int put_message(char type, const char *data, size_t len)
{
	if (!is_replicated)
		return theirs->putmessage(type, data, len);
	if (MyReplicationSlot == NULL || !SlotIsLogical(MyReplicationSlot))
		streams = false;
	else if (type == 'W')
		begin_stream();
	else if (type == 'd' && streams && len > 0)
		rewrite_positions(unconstify(char *, data), len); /* the walsender's own buffer */
	else if (type == 'D' && !whole_node_may_create_slot() && is_command("CREATE_REPLICATION_SLOT"))
		slot_commands_refuse_new();
	else if (type == 'D' && !streams && is_command("CREATE_REPLICATION_SLOT"))
		return slot_commands_send_new(data, len, theirs);
	if (type == 'C' && is_command("DROP_REPLICATION_SLOT"))
		slot_commands_drop_elsewhere();
	return theirs->putmessage(type, data, len);
}

/* ---- replies ---- */

static XLogRecPtr lsn_of(XLogRecPtr position)
{
	if (!position_says_node(position))
		return position;
	if (position_of_node(MyWalSnd->sentPtr, nodedb_shared->self) == position)
		return MyWalSnd->sentPtr;
	return position_lsn(position);
}

static void translate_node_reply(void)
{
	bool replied;

	SpinLockAcquire(&MyWalSnd->mutex);
	replied = position_says_node(MyWalSnd->write) || position_says_node(MyWalSnd->flush) ||
			  position_says_node(MyWalSnd->apply);
	MyWalSnd->write = lsn_of(MyWalSnd->write);
	MyWalSnd->flush = lsn_of(MyWalSnd->flush);
	MyWalSnd->apply = lsn_of(MyWalSnd->apply);
	SpinLockRelease(&MyWalSnd->mutex);
	if (replied)
		SyncRepReleaseWaiters();
}

/*
 * Translate a reported position into an LSN. The result can advance without a new reply, when later
 * entries contain nothing to send. A reported plain LSN counts only up to `plain_max`. So does a
 * number that looks like the position of an entry that was not sent.
 */
static XLogRecPtr translate_log_position(XLogRecPtr replied, Reported *last, XLogRecPtr plain_max)
{
	XLogRecPtr lsn;
	bool names_entry;

	if (replied == InvalidXLogRecPtr)
		return replied;
	if (replied != last->lsn && position_follows_end(replied) && replied - 1 <= entries_progress())
		replied--;
	names_entry = position_says_log(replied) && position_entry(replied) <= entries_last();
	if (names_entry)
		last->entry = position_entry(replied);
	last->entry = entries_had(last->entry);
	lsn = entries_lsn(last->entry, MyWalSnd->sentPtr);
	/* The entry is older than the map, so the slot stays where it is. */
	if (lsn == InvalidXLogRecPtr)
		lsn = MyReplicationSlot->data.confirmed_flush;
	last->lsn = names_entry ? lsn : Max(lsn, Min(replied, plain_max));
	return last->lsn;
}

/* Only this process changes these fields. A plain LSN confirms only what the slot has accepted. */
static void translate_log_reply(void)
{
	XLogRecPtr write = translate_log_position(MyWalSnd->write, &reported.written, PG_UINT64_MAX);
	XLogRecPtr flush = translate_log_position(MyWalSnd->flush, &reported.flushed,
											  MyReplicationSlot->data.confirmed_flush);
	XLogRecPtr apply = translate_log_position(MyWalSnd->apply, &reported.applied, PG_UINT64_MAX);

	if (write == MyWalSnd->write && flush == MyWalSnd->flush && apply == MyWalSnd->apply)
		return;
	SpinLockAcquire(&MyWalSnd->mutex);
	MyWalSnd->write = write;
	MyWalSnd->flush = flush;
	MyWalSnd->apply = apply;
	SpinLockRelease(&MyWalSnd->mutex);
	SyncRepReleaseWaiters();
	if (flush > MyReplicationSlot->data.confirmed_flush)
		LogicalConfirmReceivedLocation(flush);
	consumers_confirm((Confirmation){reported.flushed.entry, entries_sent()});
}

/* The walsender calls the next two methods whenever it has checked for replies. */
static void translate_replies(void)
{
	if (!streams || MyWalSnd == NULL || MyReplicationSlot == NULL)
		return;
	if (positions == POSITIONS_LOG)
	{
		undo_untrusted_confirmation();
		translate_log_reply();
		trusted = MyReplicationSlot->data;
		entries_request_barrier();
	}
	else
		translate_node_reply();
}

/* The consumer's last reply can arrive together with the end of its connection. */
static void check_last_reply(int code, Datum arg)
{
	if (code == 0)
		translate_replies();
	else if (streams && positions == POSITIONS_LOG && MyReplicationSlot != NULL)
	{
		LWLockReleaseAll();
		undo_untrusted_confirmation();
	}
}

/* ---- failover ---- */

static bool can_fail_over(void)
{
	return streams && positions == POSITIONS_LOG && MyReplicationSlot != NULL &&
		   nodedb_read_consistency >= READ_BOUNDED && !slots_mine_is_transient();
}

/* PostgreSQL's signal handler sets the latch, which is all that is needed. */
static void on_check_timeout(void)
{
}

/* An idle walsender would sleep until its next keepalive, which may never be due. */
static void schedule_check(void)
{
	static TimeoutId timeout = MAX_TIMEOUTS;

	if (timeout == MAX_TIMEOUTS)
		timeout = RegisterTimeout(USER_TIMEOUT, on_check_timeout);
	if (!get_timeout_active(timeout))
		enable_timeout_after(timeout, STALL_CHECK_MS);
}

/* Invariant 3. This follows a flush, because each wakeup may have queued a keepalive. */
static void end_stream_if_stalled(void)
{
	static uint64 stalled_since_ms = 0;
	Serving serving = serving_check();
	uint64 grace_ms = serving.reason == SERVING_REMOVED ? 0 : nodedb_commit_timeout;

	if (can_fail_over())
		schedule_check();
	if (serving_has_lasted(&stalled_since_ms, serving_misses_commits(serving.reason), grace_ms) &&
		can_fail_over() && !theirs->is_send_pending())
		ereport(FATAL, (errcode(ERRCODE_CANNOT_CONNECT_NOW),
						errmsg("terminating the change stream because this node %s",
							   serving_reason_predicate(serving.reason)),
						errdetail("%s", serving.detail), errhint("Connect to another node.")));
}

/* ---- the hook ---- */

static int flush_if_writable(void)
{
	int result;

	translate_replies();
	result = theirs->flush_if_writable();
	end_stream_if_stalled();
	return result;
}

static bool is_send_pending(void)
{
	translate_replies();
	return theirs->is_send_pending();
}

/* The database is not known at authentication, but it is when the startup transaction commits. */
void walsender_at_xact(XactEvent event)
{
	if (event == XACT_EVENT_PRE_COMMIT && theirs != NULL && !is_replicated)
		is_replicated = databases_current_is_replicated();
}

void walsender_authentication(Port *port, int status)
{
	if (status != STATUS_OK || !am_db_walsender || nodedb_shared == NULL ||
		pg_atomic_read_u32(&nodedb_shared->member_state) == MEMBER_NONE)
		return;
	slot_commands_init();
	theirs = PqCommMethods;
	ours = *theirs;
	ours.putmessage = put_message;
	ours.flush_if_writable = flush_if_writable;
	ours.is_send_pending = is_send_pending;
	PqCommMethods = &ours;
}
