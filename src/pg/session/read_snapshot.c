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
 * 4. All that is nested under one snapshot reads under one stand-in.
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

/* Returns the transaction nesting level at which to push a copy of the replacement. */
static int
pop_snapshot(void)
{
	Snapshot	s = GetActiveSnapshot();
	int			level = GetCurrentTransactionNestLevel();

	/* If it is on the stack twice, the note is about the lower place. */
	if (NOTED_LEVEL(s) != 0 && s->active_count == 1)
		level = Min(level, (int) NOTED_LEVEL(s));
	PopActiveSnapshot();
	return level;
}

static void
push_snapshot(Snapshot source, int level)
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

/* Nothing reports the end of a snapshot, so each of these is freed when a snapshot at the same address needs another. */
typedef struct Attachments
{
	Snapshot	address;
	Snapshot	contents;		/* owns the arrays of transaction IDs of an overwritten snapshot */
	Snapshot	stand_in;		/* not registered, because the older snapshot holds back xmin */
} Attachments;

static Attachments *
attachments_of(Snapshot s)
{
	static HTAB *attachments;	/* in TopTransactionContext */
	static LocalTransactionId attachments_lxid = InvalidLocalTransactionId;
	Attachments *entry;
	bool		found;

	if (attachments_lxid != pg_lxid(MyProc))
	{
		HASHCTL		options = {.keysize = sizeof(Snapshot), .entrysize = sizeof(Attachments), .hcxt = TopTransactionContext};

		attachments = hash_create("nodedb snapshot attachments", 8, &options, HASH_ELEM | HASH_BLOBS | HASH_CONTEXT);
		attachments_lxid = pg_lxid(MyProc);
	}
	entry = hash_search(attachments, &s, HASH_ENTER, &found);
	if (!found)
		*entry = (Attachments) {.address = s};
	return entry;
}

static Snapshot
attach_copy(Snapshot *attachment, Snapshot source)
{
	Snapshot	copy = read_snapshot_copy(source, TopTransactionContext);

	if (*attachment != NULL)
		pfree(*attachment);
	*attachment = copy;
	return copy;
}

static void
overwrite_with_copy(Snapshot s, Snapshot source)
{
	Snapshot	contents = attach_copy(&attachments_of(s)->contents, source);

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
	level = pop_snapshot();
	push_snapshot(source != NULL ? source : GetTransactionSnapshot(), of_portal ? p->createLevel : level);
	if (of_portal)
		p->portalSnapshot = GetActiveSnapshot();
	GetActiveSnapshot()->curcid = command;
	query->snapshot = RegisterSnapshot(GetActiveSnapshot());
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
read_renew_statement(QueryDesc *query)
{
	exchange_statement(query, NULL);
}

/* A snapshot with a stand-in has its own address in this field, which MVCC snapshots do not use. So a copy has none. */
#define STAND_IN_OWNER(snapshot) ((snapshot)->vistest)

void
read_create_stand_in(QueryDesc *query)
{
	Snapshot	outer = query->snapshot;

	attach_copy(&attachments_of(outer)->stand_in, GetTransactionSnapshot())->speculativeToken = READ_HAS_WAITED;
	STAND_IN_OWNER(outer) = (void *) outer;
	(void) read_use_stand_in(query);
}

bool
read_use_stand_in(QueryDesc *query)
{
	if (STAND_IN_OWNER(query->snapshot) != (void *) query->snapshot)
		return false;
	read_replace_snapshot(query, attachments_of(query->snapshot)->stand_in);
	return true;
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
		int			level = pop_snapshot();

		push_snapshot(GetTransactionSnapshot(), level);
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

/* ---- the whole stack of active snapshots ---- */

typedef struct StackEntry
{
	Snapshot	snapshot;
	int			level;
} StackEntry;

static bool
is_of_portal(Snapshot s, Portal portal)
{
	return portal != NULL && portal->portalSnapshot == s;
}

/* Pop all snapshots without freeing them. Returns them from the lowest to the highest. No cursor may be running. */
static List *
take_down_stack(void)
{
	List	   *stack = NIL;
	int			level = GetCurrentTransactionNestLevel();

	while (ActiveSnapshotSet())
	{
		StackEntry *entry = palloc(sizeof(StackEntry));
		Snapshot	s = GetActiveSnapshot();

		stack = lcons(entry, stack);
		s->active_count++;
		PopActiveSnapshot();
		/* A cursor that is being opened has pushed its caller's snapshot again. Only the lower place has a known level. */
		if (!ActiveSnapshotSet() || GetActiveSnapshot() != s)
		{
			if (NOTED_LEVEL(s) != 0)
				level = Min(level, (int) NOTED_LEVEL(s));
			if (is_of_portal(s, ActivePortal))
				level = Min(level, ActivePortal->createLevel);
			if (is_of_portal(s, read_command_portal()))
				level = Min(level, read_command_portal()->createLevel);
		}
		*entry = (StackEntry) {s, level};
	}
	return stack;
}

static void
restore_stack(List *stack)
{
	ListCell   *cell;

	foreach(cell, stack)
	{
		const StackEntry *entry = lfirst(cell);

		PushActiveSnapshotWithLevel(entry->snapshot, entry->level);
		entry->snapshot->active_count--;
	}
	list_free_deep(stack);
}

void
read_snapshot_install_active(Snapshot source, uint32 view_id)
{
	List	   *stack = take_down_stack();
	ListCell   *cell;

	foreach(cell, stack)
		overwrite_snapshot(((StackEntry *) lfirst(cell))->snapshot, source, view_id);
	restore_stack(stack);
}

/* Only the transaction's own snapshot may be registered. The active ones change in place, because portals and functions point to them. */
static void
retake_transaction_snapshot(void)
{
	List	   *stack = take_down_stack();

	PG_TRY();
	{
		Snapshot	contents;
		ListCell   *cell;

		if (IsolationIsSerializable())
			ReleasePredicateLocks(false, false);
		AtEOXact_Snapshot(false, true);
		contents = read_snapshot_copy(GetTransactionSnapshot(), TopTransactionContext);
		foreach(cell, stack)
		{
			Snapshot	s = ((StackEntry *) lfirst(cell))->snapshot;
			SnapshotData old = *s;

			*s = *contents;
			s->copied = true;
			s->curcid = old.curcid;
			s->active_count = old.active_count;
			NOTED_LEVEL(s) = NOTED_LEVEL(&old);
		}
	}
	PG_FINALLY();
	{
		/* A function may catch the error, and its callers then pop their snapshots. */
		restore_stack(stack);
	}
	PG_END_TRY();
}

/* A transaction ID that was assigned before the first snapshot. SSI does not register such an ID, so replacing the snapshot loses nothing. */
static TransactionId early_xid = InvalidTransactionId;

void
read_snapshot_note_early_xid(void)
{
	if (!FirstSnapshotSet)
		early_xid = GetTopTransactionIdIfAny();
}

bool
read_snapshot_is_tied_to_writes(void)
{
	TransactionId xid = GetTopTransactionIdIfAny();

	return IsolationIsSerializable() && TransactionIdIsValid(xid) && (xid != early_xid || GetCurrentCommandId(false) != FirstCommandId);
}

/*
 * snapmgr.c itself registers the transaction's snapshot. Any other registration, apart from this query's and the active portal's, belongs to a
 * plan or a scan that may have read under it.
 */
bool
read_renew_transaction(QueryDesc *query)
{
	Portal		p = ActivePortal;
	bool		had_hold = p != NULL && p->holdSnapshot != NULL && p->resowner != NULL;
	bool		alone;

	if (IsInParallelMode() || read_snapshot_is_tied_to_writes())
		return false;
	if (query != NULL)
	{
		if (!ActiveSnapshotSet() || GetActiveSnapshot() != query->snapshot || query->crosscheck_snapshot != InvalidSnapshot ||
			query->snapshot->regd_count != 1)
			return false;
		UnregisterSnapshot(query->snapshot);
	}
	if (had_hold)
	{
		UnregisterSnapshotFromOwner(p->holdSnapshot, p->resowner);
		p->holdSnapshot = NULL;
	}
	InvalidateCatalogSnapshot();
	alone = ThereAreNoPriorRegisteredSnapshots();
	if (alone)
		retake_transaction_snapshot();
	if (had_hold)
		p->holdSnapshot = RegisterSnapshotOnOwner(GetTransactionSnapshot(), p->resowner);
	if (query != NULL)
		query->snapshot = RegisterSnapshot(query->snapshot);
	return alone;
}
