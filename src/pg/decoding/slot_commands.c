/*
 * slot_commands.c: extends a walsender's slot commands to all nodes (slot_commands.h).
 */
#include "slot_commands.h"

#include "barrier.h"
#include "common_start.h"
#include "placement.h"
#include "shmem.h"
#include "slots.h"
#include "state/member/databases.h"
#include "state/member/snapshot_names.h"
#include "state/replica/whole_node.h"
#include "util/position.h"

#include "access/xact.h"
#include "access/xlog.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "replication/logical.h"
#include "replication/slot.h"
#include "storage/standby.h"
#include "tcop/tcopprot.h"
#include "utils/snapmgr.h"

#define DROP_POLL_US 100000
#define DROP_POLLS 50 /* limits the wait for a slow node, or one with another wal_level */

typedef struct NewSlot
{
	NameData name;
	NameData plugin;
	uint64 done; /* the last entry in its snapshot, or 0 */
} NewSlot;

static NewSlot last_created;  /* by this process; a transient slot has no row for `done` */
static uint64 applied_before; /* watermark when this process started */

void slot_commands_init(void)
{
	applied_before = nodedb_watermark(PLACEMENT_DEFAULT);
}

uint64 slot_commands_snapshot_entry(const char *name)
{
	return strcmp(NameStr(last_created.name), name) == 0 ? last_created.done : 0;
}

/*
 * The snapshot of an initial table copy contains everything up to some entry, and the consumer must
 * continue exactly there. Without a snapshot the position is not compared with anything, and the
 * slot itself determines where the stream starts.
 *
 * With several data groups, only a snapshot at a barrier contains a prefix of the merged order.
 */
static XLogRecPtr position_of_new_slot(void)
{
	if (IsTransactionBlock() && FirstSnapshotSet && IsolationUsesXactSnapshot())
		return position_of_log(slots_need_barriers() ? barrier_move_snapshot()
													 : slots_entry_of_snapshot(),
							   POSITION_END);
	return position_of_log(applied_before + 1, POSITION_BEGINNING);
}

static void share_slot(void *arg)
{
	const NewSlot *slot = arg;

	slots_check_new_name(NameStr(slot->name));
	slots_adopt(NameStr(slot->name), NameStr(slot->plugin), slot->done);
}

/* Otherwise another node could create a later slot with this name, whose consumer has a gap. */
static void share_new_slot(XLogRecPtr start)
{
	NewSlot slot = {MyReplicationSlot->data.name, MyReplicationSlot->data.plugin,
					position_is_beginning(start) ? 0 : position_entry(start)};

	last_created = slot;
	if (slots_mine_is_transient() || RecoveryInProgress())
		return;
	/* An error after the commit would drop the only slot that has all changes. */
	HOLD_CANCEL_INTERRUPTS();
	/* The transaction of the slot's snapshot cannot commit yet. */
	if (IsTransactionState())
		databases_run(MyDatabaseId, share_slot, &slot, sizeof(slot));
	else
		share_slot(&slot);
	RESUME_CANCEL_INTERRUPTS();
}

void slot_commands_refuse_new(void)
{
	char *name = pstrdup(NameStr(MyReplicationSlot->data.name));

	ReplicationSlotRelease();
	ReplicationSlotDrop(name, true);
	whole_node_refuse();
}

/*
 * A node that lags has created the slot before it applied some acknowledged commits. Move the slot
 * past them, and return its new position. The slot must have no snapshot, which would lack them too.
 */
static XLogRecPtr skip_earlier_commits(void)
{
	MemoryContext caller = CurrentMemoryContext;
	XLogRecPtr start;

	StartTransactionCommand();
	slots_await_earlier_commits();
	CommitTransactionCommand();
	MemoryContextSwitchTo(caller);
	start = LogStandbySnapshot();
	XLogFlush(start);
	LogicalConfirmReceivedLocation(start);
	return start;
}

/* Behind a load balancer, the consumer's first stream can go to any node. */
static XLogRecPtr await_other_nodes(void)
{
	const char *name = NameStr(MyReplicationSlot->data.name);
	ClusterSlot slot;

	slots_find(name, &slot);
	return position_of_log(common_start_await(name, (int64) slot.made, NULL), POSITION_END);
}

/*
 * PostgreSQL has no hook before CREATE_REPLICATION_SLOT, so the slot already exists. Returns its
 * position if that has changed.
 */
static XLogRecPtr complete_new_slot(void)
{
	bool is_persistent = MyReplicationSlot->data.persistency == RS_PERSISTENT;
	XLogRecPtr start = InvalidXLogRecPtr;

	/* PostgreSQL drops such a slot after an error. */
	if (is_persistent)
		MyReplicationSlot->data.persistency = RS_EPHEMERAL;
	if (!IsTransactionState() && !RecoveryInProgress())
		start = skip_earlier_commits();
	if (nodedb_stream_positions == POSITIONS_LOG)
	{
		if (slots_lack_barriers())
			slots_refuse_old_version();
		start = position_of_new_slot();
		share_new_slot(start);
	}
	if (is_persistent)
		ReplicationSlotPersist();
	if (position_is_beginning(start) && !slots_mine_is_transient() && !IsTransactionState() &&
		!RecoveryInProgress())
		start = await_other_nodes();
	return start;
}

/* The columns are name, position, snapshot and plugin. */
int slot_commands_send_new(const char *data, size_t len, const PQcommMethods *methods)
{
	StringInfoData row;
	StringInfoData changed;
	char position[32];
	XLogRecPtr start = complete_new_slot();
	int n;
	int result;

	initStringInfo(&row);
	appendBinaryStringInfo(&row, data, len);
	pq_beginmessage(&changed, 'D');
	n = pq_getmsgint(&row, 2);
	pq_sendint16(&changed, n);
	for (int i = 0; i < n; i++)
	{
		int size = (int) pq_getmsgint(&row, 4);
		const char *value = size < 0 ? NULL : pq_getmsgbytes(&row, size);

		if (i == 1 && start != InvalidXLogRecPtr)
		{
			size = snprintf(position, sizeof(position), "%X/%X", LSN_FORMAT_ARGS(start));
			value = position;
		}
		else if (i == 2 && value != NULL)
		{
			value = snapshot_names_qualify(pnstrdup(value, size));
			size = (int) strlen(value);
		}
		pq_sendint32(&changed, size);
		if (value != NULL)
			pq_sendbytes(&changed, value, size);
	}
	result = methods->putmessage('D', changed.data, changed.len);
	pfree(changed.data);
	pfree(row.data);
	return result;
}

/*
 * The slot is already dropped on this node. On other nodes it would keep retaining WAL. Wait for
 * them, so that a client that recreates the slot on another node does not find the old one.
 */
void slot_commands_drop_elsewhere(void)
{
	char name[NAMEDATALEN];
	ClusterSlot slot;

	/* DROP_REPLICATION_SLOT name, maybe in quotes */
	if (sscanf(debug_query_string, "%*s%*[ \"]%63[a-z0-9_]", name) != 1)
		return;
	slots_find(name, &slot);
	if (!slot.known)
		return;
	slots_drop(name, true);
	for (int i = 0; i < DROP_POLLS && !IsTransactionState() && slots_remain(name); i++)
	{
		CHECK_FOR_INTERRUPTS();
		pg_usleep(DROP_POLL_US);
	}
}
