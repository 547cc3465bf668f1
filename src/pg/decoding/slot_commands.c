/*
 * slot_commands.c: extends a walsender's slot commands to all nodes (slot_commands.h).
 */
#include "slot_commands.h"

#include "barrier.h"
#include "common_start.h"
#include "placement.h"
#include "session/read_internal.h"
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
#include "utils/memutils.h"
#include "utils/snapmgr.h"

/* The result of CREATE_REPLICATION_SLOT. */
enum
{
	COLUMN_NAME,
	COLUMN_POSITION,
	COLUMN_SNAPSHOT,
	COLUMN_PLUGIN,
	SLOT_COLUMNS
};

typedef struct NewSlot
{
	NameData name;
	NameData plugin;
	int64 made;
	uint64 done; /* the entry after which it starts, or 0 */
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

/* PostgreSQL protects the rows of a new slot's snapshot in this way, whether exported or used. */
static bool has_snapshot(void)
{
	return TransactionIdIsValid(MyReplicationSlot->effective_xmin);
}

/*
 * Replace the new slot's snapshot, under which nothing was read, with a current one. Returns the
 * entry up to which that contains everything, and after which the consumer must continue. With
 * several data groups, only a snapshot at a barrier contains a prefix of the merged order.
 */
static uint64 renew_snapshot(const char **exported)
{
	uint64 entry;

	/* PostgreSQL has exported the old one without making it the transaction's. */
	if (!FirstSnapshotSet)
	{
		InvalidateCatalogSnapshot();
		AtEOXact_Snapshot(false, true);
	}
	(void) GetTransactionSnapshot();
	if (slots_need_barriers())
		entry = barrier_move_snapshot();
	else
	{
		read_snapshot_install(NULL, read_snapshot_copy(GetLatestSnapshot(), TopTransactionContext),
							  0);
		entry = slots_entry_of_snapshot();
	}
	if (*exported != NULL)
		*exported = ExportSnapshot(GetTransactionSnapshot());
	return entry;
}

/* The transaction of the slot's snapshot cannot commit yet. */
static void run_separately(void (*function)(void *arg))
{
	if (IsTransactionState())
		databases_run(MyDatabaseId, function, &last_created, sizeof(last_created));
	else
		function(&last_created);
}

static void share_slot(void *arg)
{
	NewSlot *slot = arg;

	slots_check_new_name(NameStr(slot->name));
	slot->made = slots_adopt(NameStr(slot->name), NameStr(slot->plugin), 0);
}

static void await_other_nodes(void *arg)
{
	NewSlot *slot = arg;

	slot->done = common_start_await(NameStr(slot->name), slot->made, NULL);
}

static void start_after_snapshot(void *arg)
{
	NewSlot *slot = arg;

	(void) common_start_set(NameStr(slot->name), slot->made, slot->done);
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

/*
 * Behind a load balancer, the consumer's first stream can go to any node. So a cluster-wide slot
 * starts, and takes its snapshot, when all nodes have it.
 */
static XLogRecPtr choose_log_position(bool is_shared, const char **exported)
{
	bool renews = has_snapshot() && (*exported == NULL || !RecoveryInProgress());

	if (is_shared)
		run_separately(await_other_nodes);
	if (renews)
		last_created.done = renew_snapshot(exported);
	if (renews && is_shared)
		run_separately(start_after_snapshot);
	/* Otherwise the position is not compared with anything, and the slot determines the start. */
	if (renews || is_shared)
		return position_of_log(last_created.done, POSITION_END);
	return position_of_log(applied_before + 1, POSITION_BEGINNING);
}

/*
 * PostgreSQL has no hook before CREATE_REPLICATION_SLOT, so the slot already exists. Returns its
 * position if that has changed, and can replace the name of its exported snapshot.
 */
static XLogRecPtr complete_new_slot(const char **exported)
{
	bool is_persistent = MyReplicationSlot->data.persistency == RS_PERSISTENT;
	bool is_in_log = nodedb_stream_positions == POSITIONS_LOG;
	bool is_shared = is_in_log && !slots_mine_is_transient() && !RecoveryInProgress();
	XLogRecPtr start = InvalidXLogRecPtr;

	last_created = (NewSlot){MyReplicationSlot->data.name, MyReplicationSlot->data.plugin};
	/* PostgreSQL drops such a slot after an error. */
	if (is_persistent)
		MyReplicationSlot->data.persistency = RS_EPHEMERAL;
	if (!IsTransactionState() && !RecoveryInProgress())
		start = skip_earlier_commits();
	if (is_in_log && slots_lack_barriers())
		slots_refuse_old_version();
	/* Otherwise another node could create a later slot with this name, whose consumer has a gap. */
	if (is_shared)
	{
		/* An error after the commit would drop the only slot that has all changes. */
		HOLD_CANCEL_INTERRUPTS();
		run_separately(share_slot);
		RESUME_CANCEL_INTERRUPTS();
	}
	if (is_persistent)
		ReplicationSlotPersist();
	return is_in_log ? choose_log_position(is_shared, exported) : start;
}

int slot_commands_send_new(const char *data, size_t len, const PQcommMethods *methods)
{
	StringInfoData row;
	StringInfoData changed;
	const char *columns[SLOT_COLUMNS];
	XLogRecPtr start;
	int result;

	initStringInfo(&row);
	appendBinaryStringInfo(&row, data, len);
	if (pq_getmsgint(&row, 2) != SLOT_COLUMNS)
		elog(ERROR, "nodedb: CREATE_REPLICATION_SLOT has an unexpected result");
	for (int i = 0; i < SLOT_COLUMNS; i++)
	{
		int size = (int) pq_getmsgint(&row, 4);

		columns[i] = size < 0 ? NULL : pnstrdup(pq_getmsgbytes(&row, size), size);
	}
	start = complete_new_slot(&columns[COLUMN_SNAPSHOT]);
	if (start != InvalidXLogRecPtr)
		columns[COLUMN_POSITION] = psprintf("%X/%X", LSN_FORMAT_ARGS(start));
	if (columns[COLUMN_SNAPSHOT] != NULL)
		columns[COLUMN_SNAPSHOT] = snapshot_names_qualify(columns[COLUMN_SNAPSHOT]);
	pq_beginmessage(&changed, 'D');
	pq_sendint16(&changed, SLOT_COLUMNS);
	for (int i = 0; i < SLOT_COLUMNS; i++)
	{
		pq_sendint32(&changed, columns[i] != NULL ? strlen(columns[i]) : -1);
		if (columns[i] != NULL)
			pq_sendbytes(&changed, columns[i], (int) strlen(columns[i]));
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
	if (!IsTransactionState())
		slots_await_drop(name);
}
