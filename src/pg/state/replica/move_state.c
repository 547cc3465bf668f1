/*
 * move_state.c: stores and publishes the phase of each data group's rows (move_state.h).
 */
#include "move_state.h"

#include "replica_status.h"
#include "hooks.h"
#include "transaction_end.h"
#include "util/catalog_scan.h"
#include "util/latch_sleep.h"

#include "access/table.h"
#include "access/transam.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "catalog/pg_shseclabel.h"
#include "commands/seclabel.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "utils/builtins.h"
#include "utils/snapmgr.h"
#include "utils/timestamp.h"

#define LABEL_PROVIDER "nodedb"
#define RESTORING 1
#define RESTORED 2
#define REPORT_VALID_MS 3000

typedef struct StoredPhase
{
	MovePhase phase;
	uint64 attempt;
} StoredPhase;

/* A label is one of these names, a space and the attempt. */
static const char *const phase_names[] = {[MOVE_ALIGNING] = "aligning",
										  [MOVE_LOADING] = "loading",
										  [MOVE_DROPPING] = "dropping",
										  [MOVE_ABSENT] = "absent"};

MoveShared *move_shared = NULL;

static NdGroupId pending_group = 0; /* the group that this transaction changes */
static StoredPhase pending;

Size move_shmem_size(void)
{
	return sizeof(MoveShared);
}

void move_shmem_init(void *at, bool found)
{
	MoveShared *s = move_shared = at;

	if (found)
		return;
	memset(s, 0, sizeof(*s));
	SpinLockInit(&s->lock);
	pg_atomic_init_u32(&s->restored, 0);
	pg_atomic_init_u32(&s->changes, 0);
	pg_atomic_init_u32(&s->changes_seen, 0);
	pg_atomic_init_u32(&s->loading_groups, 0);
	pg_atomic_init_u32(&s->schema_changes, 0);
	pg_atomic_init_u32(&s->switcher, 0);
	pg_atomic_init_u32(&s->switch_is_urgent, 0);
	pg_atomic_init_u32(&s->evictor, 0);
	pg_atomic_init_u64(&s->evict_at_ms, 0);
	pg_atomic_init_u64(&s->too_little_bytes, 0);
	pg_atomic_init_u32(&s->journal.asked, 0);
	pg_atomic_init_u32(&s->journal.answered, 0);
	pg_atomic_init_u64(&s->journal.records, 0);
	pg_atomic_init_u64(&s->journal.tickets_end, 0);
	pg_atomic_init_u32(&s->journal.failure, 0);
	pg_atomic_init_u32(&s->lookup.asked, 0);
	pg_atomic_init_u32(&s->lookup.answered, 0);
	for (NdGroupId group = 0; group <= ENTRY_GROUPS_MAX; group++)
	{
		pg_atomic_init_u32(&s->groups[group].phase, MOVE_READY);
		pg_atomic_init_u64(&s->groups[group].attempt, 0);
		pg_atomic_init_u64(&s->groups[group].unserved_at, 0);
	}
}

/* ---- phases ---- */

ReplicaState move_replica_state(MovePhase phase)
{
	if (phase == MOVE_READY)
		return REPLICA_READY;
	return phase == MOVE_ALIGNING || phase == MOVE_LOADING ? REPLICA_COPYING : REPLICA_ABSENT;
}

static void publish_phase(NdGroupId group, StoredPhase stored)
{
	MoveGroup *entry = &move_shared->groups[group];
	MovePhase old = move_phase(group);

	if (old == stored.phase)
		return;
	pg_atomic_write_u64(&entry->attempt, stored.attempt);
	pg_atomic_fetch_add_u32(&move_shared->loading_groups,
							(stored.phase == MOVE_LOADING) - (old == MOVE_LOADING));
	/* An applier that finds the group remote looks for marks, which count only in MOVE_LOADING. */
	if (stored.phase != MOVE_READY)
		pg_atomic_write_u32(&entry->phase, stored.phase);
	if (move_replica_state(old) != move_replica_state(stored.phase))
		replicas_set_local_state(group, move_replica_state(stored.phase));
	pg_atomic_write_u32(&entry->phase, stored.phase);
	pg_atomic_fetch_add_u32(&move_shared->changes, 1);
	nodedb_wake(&nodedb_shared->raft_latch);
}

/* Rows in a phase that this version does not know cannot be trusted. */
static StoredPhase parse_label(const char *label)
{
	for (MovePhase phase = MOVE_ALIGNING; phase <= MOVE_ABSENT; phase++)
	{
		size_t len = strlen(phase_names[phase]);

		if (strncmp(label, phase_names[phase], len) == 0 && label[len] == ' ')
			return (StoredPhase){phase, strtoull(label + len + 1, NULL, 10)};
	}
	return (StoredPhase){.phase = MOVE_DROPPING};
}

/* This uses no index and no cache, because it also runs during authentication. */
static void read_phases(StoredPhase *phases)
{
	SysScanDesc scan = catalog_scan_all(SharedSecLabelRelationId);
	HeapTuple row;

	while ((row = systable_getnext(scan)) != NULL)
	{
		Form_pg_shseclabel form = (Form_pg_shseclabel) GETSTRUCT(row);
		bool isnull;

		if (form->classoid == SharedSecLabelRelationId && form->objoid > 1 &&
			form->objoid <= ENTRY_GROUPS_MAX)
			phases[form->objoid] = parse_label(TextDatumGetCString(heap_getattr(
				row, Anum_pg_shseclabel_label, RelationGetDescr(scan->heap_rel), &isnull)));
	}
	catalog_scan_end(scan);
}

void move_state_restore(void)
{
	StoredPhase phases[ENTRY_GROUPS_MAX + 1] = {0};
	MemoryContext caller = CurrentMemoryContext;
	bool own_transaction = !IsTransactionState();
	bool is_standby = RecoveryInProgress();
	uint32 state = 0;

	if (move_shared == NULL || pg_atomic_read_u32(&move_shared->restored) == RESTORED)
		return;
	if (own_transaction)
		StartTransactionCommand();
	read_phases(phases);
	if (own_transaction)
		CommitTransactionCommand();
	MemoryContextSwitchTo(caller);
	while (!pg_atomic_compare_exchange_u32(&move_shared->restored, &state, RESTORING))
	{
		if (state == RESTORED)
			return;
		state = 0;
		pg_usleep(1000);
	}
	for (NdGroupId group = 2; group <= ENTRY_GROUPS_MAX; group++)
		publish_phase(group, phases[group]);
	/* Recovery can change the labels, so each login to a standby reads them again. */
	(void) pg_atomic_exchange_u32(&move_shared->restored, is_standby ? 0 : RESTORED);
}

void move_state_refuse_missing(NdGroupId group)
{
	ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
					errmsg("this server does not have the rows of data group %u", group),
					errdetail("It is a backup or a standby of a node that lacked the group."),
					errhint("Use a backup or a standby of a node with nodedb.keep_all_data. If the "
							"node has just received the group, connect again.")));
}

/* Whether the label is committed, and was not deleted before the snapshot. */
static bool has_applied_since(HeapTupleHeader label, Snapshot snapshot)
{
	TransactionId xmax = HeapTupleHeaderGetUpdateXid(label);

	return TransactionIdDidCommit(HeapTupleHeaderGetXmin(label)) &&
		   (!TransactionIdIsValid(xmax) || XidInMVCCSnapshot(xmax, snapshot) ||
			!TransactionIdDidCommit(xmax));
}

/* Recovery keeps the labels that were deleted after the snapshot, or else cancels its transaction. */
static bool has_been_ready_since(NdGroupId group, Snapshot snapshot)
{
	SysScanDesc scan = systable_beginscan(table_open(SharedSecLabelRelationId, AccessShareLock),
										  InvalidOid, false, SnapshotAny, 0, NULL);
	bool is_ready = true;
	HeapTuple row;

	while (is_ready && (row = systable_getnext(scan)) != NULL)
	{
		Form_pg_shseclabel form = (Form_pg_shseclabel) GETSTRUCT(row);

		is_ready = form->classoid != SharedSecLabelRelationId || form->objoid != group ||
				   !has_applied_since(row->t_data, snapshot);
	}
	catalog_scan_end(scan);
	return is_ready;
}

void move_state_check_standby(Relation rel)
{
	NdGroupId group;

	if (move_shared == NULL || !ActiveSnapshotSet())
		return;
	/* After a promotion, the published phases are out of date until the next login. */
	if (!GetActiveSnapshot()->takenDuringRecovery &&
		(pg_atomic_read_u32(&move_shared->restored) == RESTORED || MyBackendType != B_BACKEND))
		return;
	group = replicas_table_group(rel);
	if (group > 1 && !has_been_ready_since(group, GetActiveSnapshot()))
		move_state_refuse_missing(group);
}

void move_state_store(NdGroupId group, MovePhase phase, uint64 attempt)
{
	ObjectAddress address = {.classId = SharedSecLabelRelationId, .objectId = group};

	/* The applier changes a phase too, when a group is split. */
	LockSharedObject(address.classId, address.objectId, 0, ExclusiveLock);
	SetSecurityLabel(
		&address, LABEL_PROVIDER,
		phase == MOVE_READY ? NULL : psprintf("%s " UINT64_FORMAT, phase_names[phase], attempt));
	ForceSyncCommit();
	pending_group = group;
	pending = (StoredPhase){phase, attempt};
}

void move_state_at_xact(XactEvent event)
{
	if (pending_group == 0 || (event != XACT_EVENT_COMMIT && event != XACT_EVENT_ABORT))
		return;
	if (event == XACT_EVENT_COMMIT)
		publish_phase(pending_group, pending);
	pending_group = 0;
}

/* pg_upgrade keeps the tables' files but not the phases, so a missing group would look empty. */
static void refuse_binary_upgrade(void)
{
	NdGroupId missing = IsBinaryUpgrade ? replica_status_missing_group() : 0;

	if (missing != 0)
		ereport(FATAL,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cannot use pg_upgrade on a server that lacks data groups"),
				 errdetail("This server does not have the rows of group %u.", missing),
				 errhint("Upgrade the cluster with logical replication (docs/upgrading.md).")));
}

void move_state_authentication(struct Port *port, int status)
{
	if (status == STATUS_OK)
	{
		move_state_restore();
		refuse_binary_upgrade();
	}
}

bool move_is_needed(NdGroupId group)
{
	MovePhase phase = move_phase(group);
	NodeGroupReplicas replicas;

	if (group <= 1 || !replicas_are_partial())
		return false;
	replicas_get(group, &replicas);
	if (replicas.count == 0)
		return false; /* the group is so new that nothing has been published */
	if (phase == MOVE_READY)
		return !replicas.rows_wanted || replicas.rows_stale || replicas.rows_blocking;
	if (phase == MOVE_ABSENT)
		return replicas.rows_wanted && replicas.has_log && !replicas.rows_stale;
	return true;
}

static bool is_urgent(NdGroupId group)
{
	NodeGroupReplicas replicas;

	if (move_phase(group) != MOVE_READY || !move_is_needed(group))
		return false;
	replicas_get(group, &replicas);
	return replicas.rows_stale || !replicas.has_log || replicas.rows_blocking;
}

bool move_any_is_urgent(void)
{
	for (NdGroupId group = 2; group < pg_atomic_read_u32(&nodedb_shared->n_groups); group++)
		if (is_urgent(group))
			return true;
	return false;
}

/* ---- progress ---- */

void move_progress_get(NdGroupId group, MoveProgress *out)
{
	SpinLockAcquire(&move_shared->lock);
	*out = move_shared->groups[group].progress;
	SpinLockRelease(&move_shared->lock);
}

bool move_progress_of(NdNodeId node, NdGroupId group, MoveProgress *out)
{
	TimestampTz oldest = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), -REPORT_VALID_MS);
	bool found = false;

	if (node == nodedb_shared->self)
	{
		move_progress_get(group, out);
		return move_is_needed(group);
	}
	SpinLockAcquire(&move_shared->lock);
	for (int i = 0; i < MOVE_REPORTS && !found; i++)
	{
		const MoveReport *report = &move_shared->reports[i];

		found = report->node == node && report->group == group && report->received_at >= oldest;
		if (found)
			*out = report->progress;
	}
	SpinLockRelease(&move_shared->lock);
	return found;
}

void move_progress_set(NdGroupId group, const MoveProgress *progress)
{
	SpinLockAcquire(&move_shared->lock);
	move_shared->groups[group].progress = *progress;
	SpinLockRelease(&move_shared->lock);
}

/* ---- requests to the raft worker ---- */

void move_await_raft_worker(pg_atomic_uint32 *answered, uint32 asked)
{
	move_shared->waiter = MyLatch;
	pg_memory_barrier();
	while ((int32) (pg_atomic_read_u32(answered) - asked) < 0)
	{
		nodedb_wake(&nodedb_shared->raft_latch);
		latch_sleep(100, PG_WAIT_EXTENSION);
	}
	pg_read_barrier();
}

NdStatus move_find_entry(NdGroupId group, uint64 index, StorePosition *position, uint64 *term)
{
	MoveLookup *lookup = &move_shared->lookup;

	/* A canceled caller may have left a request. */
	move_await_raft_worker(&lookup->answered, pg_atomic_read_u32(&lookup->asked));
	lookup->part = (NodedbPart){.group = group, .entry = index};
	move_await_raft_worker(&lookup->answered, pg_atomic_add_fetch_u32(&lookup->asked, 1));
	*position = lookup->part.position;
	*term = lookup->part.term;
	return lookup->status;
}

bool move_is_blocked_by_self(void)
{
	VirtualTransactionId own;

	GET_VXID_FROM_PGPROC(own, *MyProc);
	for (size_t group = 0; group < lengthof(move_shared->groups); group++)
		if (VirtualTransactionIdEquals(move_shared->groups[group].blocker, own))
			return true;
	return false;
}
