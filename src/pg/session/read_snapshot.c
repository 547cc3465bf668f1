/*
 * read_snapshot.c: exchanging a snapshot that was taken before the wait for one taken after it.
 *
 * PostgreSQL takes the snapshot before any hook can wait, in every path of its protocol. So the snapshot is exchanged afterwards, in the one
 * moment at which that is harmless: between CreateQueryDesc() and standard_ExecutorStart(), when nothing has been read under it.
 *
 * Invariants:
 * 1. The active snapshot's place on the stack, its level and its reference counts are afterwards as the callers expect to find them.
 * 2. SERIALIZABLE: PostgreSQL's SSI forgets the old snapshot with all that was noted for it.
 * 3. A snapshot that somebody else may have read under is left alone: the caller turns that into an error, or the nested query gets a stand-in.
 * 4. All that is nested under one snapshot in one client message reads under one stand-in.
 */
#include "read_internal.h"

#include "transaction_end.h"

#include "access/transam.h"
#include "access/xact.h"
#include "storage/predicate.h"
#include "storage/proc.h"
#include "tcop/pquery.h"
#include "utils/hsearch.h"
#include "utils/memutils.h"
#include "utils/resowner.h"
#include "utils/snapmgr.h"

/*
 * A function's EXCEPTION block can read under a snapshot that its caller has pushed. If the replacement belonged to the block's subtransaction,
 * a rollback would pop it, and the caller would pop once too often. snapmgr.c hides the levels of its stack, so the level is noted in a field
 * that PostgreSQL sets to 0 in every copy and reads only in its static snapshots.
 */
#define NOTED_LEVEL(snapshot) ((snapshot)->snapXactCompletionCount)

void
read_snapshot_at_subxact(SubXactEvent event)
{
	if (event == SUBXACT_EVENT_START_SUB && ActiveSnapshotSet() && NOTED_LEVEL(GetActiveSnapshot()) == 0)
		NOTED_LEVEL(GetActiveSnapshot()) = GetCurrentTransactionNestLevel() - 1;
}

int
read_snapshot_pop(void)
{
	Snapshot	s = GetActiveSnapshot();
	int			level = GetCurrentTransactionNestLevel();

	/* If it is on the stack twice, the note is about the lower place. */
	if (NOTED_LEVEL(s) != 0 && s->active_count == 1)
		level = Min(level, (int) NOTED_LEVEL(s));
	PopActiveSnapshot();
	return level;
}

void
read_snapshot_push(Snapshot source, int level)
{
	PushActiveSnapshotWithLevel(source, level);
	if (level < GetCurrentTransactionNestLevel())
		NOTED_LEVEL(GetActiveSnapshot()) = level;
}

/* xmin stays, because snapmgr.c orders snapshots by it. Nothing below it is running in `source`. */
static void
overwrite_snapshot(Snapshot s, Snapshot source, uint32 view_id)
{
	s->speculativeToken = view_id;
	if (source == NULL)
		return;
	s->xmax = TransactionIdPrecedes(source->xmax, s->xmin) ? s->xmin : source->xmax;
	s->xip = source->xip;
	s->xcnt = source->xcnt;
	s->subxip = source->subxip;
	s->subxcnt = source->subxcnt;
	s->suboverflowed = source->suboverflowed;
	s->takenDuringRecovery = source->takenDuringRecovery;
}

typedef struct Overwritten
{
	Snapshot	address;
	Snapshot	contents;		/* owns the arrays of transaction IDs */
} Overwritten;

/* Nothing reports the end of a snapshot, so its new contents are freed when its address is used again. */
static void
overwrite_with_copy(Snapshot s, Snapshot source)
{
	static HTAB *overwritten;	/* in TopTransactionContext */
	static LocalTransactionId overwritten_lxid = InvalidLocalTransactionId;
	Snapshot	contents = read_snapshot_copy(source, TopTransactionContext);
	Overwritten *entry;
	bool		found;

	if (overwritten_lxid != pg_lxid(MyProc))
	{
		HASHCTL		options = {.keysize = sizeof(Snapshot), .entrysize = sizeof(Overwritten), .hcxt = TopTransactionContext};

		overwritten = hash_create("nodedb overwritten snapshots", 8, &options, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
		overwritten_lxid = pg_lxid(MyProc);
	}
	entry = hash_search(overwritten, &s, HASH_ENTER, &found);
	if (found)
		pfree(entry->contents);
	entry->contents = contents;
	overwrite_snapshot(s, contents, contents->speculativeToken);
}

static void
exchange_statement(QueryDesc *query, Snapshot source)
{
	Snapshot	s = query->snapshot;
	Portal		p = ActivePortal;
	bool		of_portal = p != NULL && p->portalSnapshot == s;
	CommandId	command = s->curcid;	/* a STABLE function of a utility command must not see that command's changes */
	int			level;

	/* A cursor has pushed its caller's snapshot again. The caller's later queries must see the same rows. */
	if (s->active_count > 1)
	{
		overwrite_with_copy(s, source != NULL ? source : GetTransactionSnapshot());
		return;
	}
	UnregisterSnapshot(s);
	level = read_snapshot_pop();
	read_snapshot_push(source != NULL ? source : GetTransactionSnapshot(), of_portal ? p->createLevel : level);
	if (of_portal)
		p->portalSnapshot = GetActiveSnapshot();
	GetActiveSnapshot()->curcid = command;
	query->snapshot = RegisterSnapshot(GetActiveSnapshot());
}

void
read_renew_statement(QueryDesc *query)
{
	exchange_statement(query, NULL);
}

void
read_replace_snapshot(QueryDesc *query, Snapshot source)
{
	Snapshot	old = query->snapshot;
	SnapshotData wanted = source != NULL ? *source : *GetLatestSnapshot();
	Snapshot	copy;

	wanted.copied = false;
	wanted.curcid = old->curcid;
	copy = RegisterSnapshot(&wanted);	/* keeps this backend's xmin from passing it */
	if (!IsolationUsesXactSnapshot() && read_is_renewable(query))
	{
		exchange_statement(query, &wanted);
		UnregisterSnapshot(copy);
		return;
	}
	query->snapshot = copy;
	UnregisterSnapshot(old);
}

/* ---- a newer snapshot for what is nested under one that cannot be exchanged ---- */

void
read_snapshot_mark(Snapshot s, const ReadGroups *groups)
{
	if (groups->all)
		s->speculativeToken = READ_HAS_WAITED;
}

bool
read_snapshot_is_marked(Snapshot s)
{
	return s->speculativeToken == READ_HAS_WAITED;
}

/* The snapshot that the last wait was followed by. Unregistered: whatever is compared with it is older or shows more, and keeps back what both need. */
static struct
{
	LocalTransactionId lxid;
	TimestampTz message;
	Snapshot	snapshot;		/* in TopTransactionContext */
} kept;

static bool
is_kept(void)
{
	return kept.lxid == pg_lxid(MyProc) && kept.message == GetCurrentStatementStartTimestamp();
}

Snapshot
read_snapshot_copy(Snapshot s, MemoryContext memory)
{
	uint32		subxcnt = s->suboverflowed && !s->takenDuringRecovery ? 0 : s->subxcnt;
	Snapshot	copy = MemoryContextAlloc(memory, sizeof(SnapshotData) + (s->xcnt + subxcnt) * sizeof(TransactionId));

	*copy = *s;
	copy->xip = (TransactionId *) (copy + 1);
	if (s->xcnt > 0)			/* a snapshot may have NULL for an empty array */
		memcpy(copy->xip, s->xip, s->xcnt * sizeof(TransactionId));
	copy->subxip = copy->xip + s->xcnt;
	if (subxcnt > 0)
		memcpy(copy->subxip, s->subxip, subxcnt * sizeof(TransactionId));
	copy->subxcnt = (int32) subxcnt;
	copy->regd_count = 0;
	copy->active_count = 0;
	copy->copied = false;		/* whoever registers it gets a copy */
	return copy;
}

void
read_snapshot_keep(Snapshot s)
{
	Snapshot	copy = read_snapshot_copy(s, TopTransactionContext);

	if (kept.snapshot != NULL && kept.lxid == pg_lxid(MyProc))
		pfree(kept.snapshot);
	kept.snapshot = copy;
	kept.message = GetCurrentStatementStartTimestamp();
	kept.lxid = pg_lxid(MyProc);
}

bool
read_snapshot_shows_more(Snapshot s, Snapshot other)
{
	if (TransactionIdPrecedes(other->xmax, s->xmax))
		return true;
	for (uint32 i = 0; i < other->xcnt; i++)
		if (!XidInMVCCSnapshot(other->xip[i], s))
			return true;
	return false;
}

bool
read_snapshot_is_old(Snapshot s)
{
	return !read_snapshot_is_marked(s) && is_kept() && read_snapshot_shows_more(kept.snapshot, s);
}

void
read_stand_in(QueryDesc *query, bool anew)
{
	CommandId	now = query->snapshot->curcid;

	UnregisterSnapshot(query->snapshot);
	query->snapshot = RegisterSnapshot(anew || !is_kept() ? GetTransactionSnapshot() : kept.snapshot);
	query->snapshot->curcid = now;
}

void
read_renew_portal(Portal portal)
{
	if (portal == NULL || portal->portalSnapshot == NULL || !ActiveSnapshotSet() || portal->portalSnapshot != GetActiveSnapshot())
		return;
	PopActiveSnapshot();
	portal->portalSnapshot = NULL;
	EnsurePortalSnapshotExists();
}

void
read_renew_active_snapshot(void)
{
	if (ActivePortal != NULL && ActivePortal->portalSnapshot == GetActiveSnapshot())
		read_renew_portal(ActivePortal);
	else
	{
		int			level = read_snapshot_pop();

		read_snapshot_push(GetTransactionSnapshot(), level);
	}
}

void
read_snapshot_install(QueryDesc *query, Snapshot source, uint32 view_id)
{
	overwrite_snapshot(GetTransactionSnapshot(), source, view_id);
	if (query != NULL)
		overwrite_snapshot(query->snapshot, source, view_id);
	if (ActiveSnapshotSet())
		overwrite_snapshot(GetActiveSnapshot(), source, view_id);
	if (ActivePortal != NULL && ActivePortal->portalSnapshot != NULL)
		overwrite_snapshot(ActivePortal->portalSnapshot, source, view_id);
}

/* A transaction ID that was assigned before the first snapshot. SSI does not register such an ID, so replacing the snapshot loses nothing. */
static TransactionId early_xid = InvalidTransactionId;

void
read_snapshot_note_early_xid(void)
{
	if (!FirstSnapshotSet)
		early_xid = GetTopTransactionIdIfAny();
}

static bool
may_have_written(void)
{
	TransactionId xid = GetTopTransactionIdIfAny();

	return TransactionIdIsValid(xid) && (xid != early_xid || GetCurrentCommandId(false) != FirstCommandId);
}

/*
 * The transaction's snapshot is registered by snapmgr.c itself; whoever else holds one besides this query and the active portal may have read
 * under it. So everything of ours is taken down, and only when nothing else is left the snapshot is forgotten; then all is put back.
 */
bool
read_renew_transaction(QueryDesc *query)
{
	Portal		p = ActivePortal;
	bool		had_portal = false;
	bool		had_hold = false;
	bool		alone;
	int			level = 0;

	/* What a SERIALIZABLE transaction wrote is tied to the snapshot that PostgreSQL's SSI keeps for it. */
	if (IsInParallelMode() || (IsolationIsSerializable() && may_have_written()))
		return false;
	if (query != NULL)
	{
		if (!ActiveSnapshotSet() || GetActiveSnapshot() != query->snapshot || query->crosscheck_snapshot != InvalidSnapshot ||
			query->snapshot->regd_count != 1)
			return false;
		UnregisterSnapshot(query->snapshot);
		level = read_snapshot_pop();
	}
	if (p != NULL && p->portalSnapshot != NULL && ActiveSnapshotSet() && GetActiveSnapshot() == p->portalSnapshot)
	{
		PopActiveSnapshot();
		p->portalSnapshot = NULL;
		had_portal = true;
	}
	if (p != NULL && p->holdSnapshot != NULL && p->resowner != NULL)
	{
		UnregisterSnapshotFromOwner(p->holdSnapshot, p->resowner);
		p->holdSnapshot = NULL;
		had_hold = true;
	}
	InvalidateCatalogSnapshot();
	alone = !ActiveSnapshotSet() && ThereAreNoPriorRegisteredSnapshots();
	if (alone)
	{
		if (IsolationIsSerializable())
			ReleasePredicateLocks(false, false);
		AtEOXact_Snapshot(false, true);
	}

	if (had_hold)
		p->holdSnapshot = RegisterSnapshotOnOwner(GetTransactionSnapshot(), p->resowner);
	if (had_portal)
	{
		PushActiveSnapshotWithLevel(GetTransactionSnapshot(), p->createLevel);
		p->portalSnapshot = GetActiveSnapshot();
	}
	if (query != NULL)
	{
		read_snapshot_push(GetTransactionSnapshot(), level);
		UpdateActiveSnapshotCommandId();
		query->snapshot = RegisterSnapshot(GetActiveSnapshot());
	}
	return alone;
}
