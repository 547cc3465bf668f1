/*
 * commit_remote.c: the steps of a commit that concern parts in remote groups (commit_remote.h).
 *
 * Invariants:
 * 1. If the transaction has used a group through a branch, the part's base is the branch's. Only
 *    the branch's row locks tie a base to what the transaction has seen.
 * 2. Any other remote part has only the keys of whole tables, as in a schema change, and depends on
 *    no row of its group. Its base is a strong read that follows the reservations, so no branch is
 *    opened for it.
 * 3. Branches end before the first CHUNK or the proposal, because appliers would wait for their
 *    locks. Whatever needs a branch is done before that, including the reservation of tables.
 * 4. COMMIT returns, and cluster locks are released, only when each remote group has certified its
 *    part at a known index. The session's next read and the next lock holder both depend on that.
 *    A multi-group commit learns those indexes from a strong read (node/read_outcomes.c). If a
 *    group does not answer, the transaction is committed all the same, and the client is warned.
 */
#include "commit_remote.h"
#include "commit_internal.h"

#include "capture/value_names.h"
#include "placement.h"
#include "read_internal.h"
#include "reference.h"
#include "renamed_database.h"
#include "scale/remote/remote.h"
#include "state/replica/replicas.h"
#include "state/replica/routes.h"
#include "state/commit/read_index.h"
#include "stop_event.h"
#include "state/commit/voided.h"
#include "wait.h"

#include "miscadmin.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

#define POLL_MS 100
#define RETRY_US 10000

typedef struct RemotePart
{
	uint64 base;
	uint64 reserved_index;
	bool has_base;
	bool from_branch;
} RemotePart;

/* A ReadIndex request for several groups. */
typedef struct IndexQuery
{
	Bitmapset *groups;
	uint32 count; /* of `indexes` */
	uint64 *indexes;
	ReadIndexRequest request;
} IndexQuery;

/* The pointers are into TopTransactionContext. */
static struct
{
	RemotePart *parts; /* by group; NULL until one is needed */
	bool released;
	IndexQuery outcomes; /* without groups unless a multi-group commit has remote parts */
} state;

static RemotePart *get_part(NdGroupId group)
{
	if (state.parts == NULL)
		state.parts = MemoryContextAllocZero(TopTransactionContext,
											 nodedb_shared->max_groups * sizeof(RemotePart));
	return &state.parts[group];
}

/* ---- strong reads ---- */

static void start_query(IndexQuery *query, Bitmapset *groups)
{
	query->count = read_groups();
	query->indexes = palloc0(query->count * sizeof(uint64));
	read_index_ask(&query->request, query->count, false, groups);
	query->groups = groups;
}

static NdGroupId find_group(const Bitmapset *groups, bool (*matches)(NdGroupId group))
{
	for (int g = -1; (g = bms_next_member(groups, g)) >= 0;)
		if (matches((NdGroupId) g))
			return (NdGroupId) g;
	return 0;
}

/* Returns false if some group has not answered. Raises an error only if it is `interruptible`. */
static bool await_query(IndexQuery *query, bool interruptible)
{
	TimestampTz began = GetCurrentTimestamp();

	for (;;)
	{
		uint32 ends;
		ReadIndexState progress =
			read_index_poll(&query->request, query->count, query->indexes, &ends);

		if (progress == READ_INDEX_DONE)
			return true;
		if (interruptible)
			CHECK_FOR_INTERRUPTS();
		if (ProcDiePending || nodedb_shared->raft_latch == NULL ||
			find_group(query->groups, routes_is_unavailable) != 0 ||
			TimestampDifferenceExceeds(began, GetCurrentTimestamp(), nodedb_commit_timeout))
			return false;
		if (progress == READ_INDEX_RUNNING)
			(void) read_index_sleep(&query->request, ends, POLL_MS);
		else
		{
			pg_usleep(RETRY_US);
			if (nodedb_shared->raft_latch != NULL)
				read_index_ask(&query->request, query->count, false, query->groups);
		}
	}
}

/* The group that most likely kept a query from succeeding. */
static NdGroupId find_failed_group(const IndexQuery *query)
{
	NdGroupId group = find_group(query->groups, routes_is_unavailable);

	if (group == 0)
		group = find_group(query->groups, routes_lacks_leader);
	return group != 0 ? group : (NdGroupId) bms_next_member(query->groups, -1);
}

static uint64 *read_indexes(Bitmapset *groups)
{
	IndexQuery query;

	start_query(&query, groups);
	if (!await_query(&query, true))
		routes_raise_unavailable(find_failed_group(&query));
	return query.indexes;
}

/* ---- bases ---- */

bool commit_remote_has_branches(void)
{
	for (NdGroupId g = 1; replicas_are_partial() && g < read_groups(); g++)
		if (remote_has_place(g))
			return true;
	return false;
}

uint64 commit_remote_base(NdGroupId group)
{
	uint64 known = routes_known_index(group);

	if (get_part(group)->has_base)
		return get_part(group)->base;
	if (remote_has_place(group))
		return remote_base(group);
	/* This is for a RESERVE, whose base only has to be in the certifier's window. */
	return known > 0 ? known : read_indexes(bms_make_singleton((int) group))[group];
}

/*
 * Only the node that supplied a base knows whether its rows had a voided entry. This node may not
 * have learned of the decision yet, or may know of it before a diverged replica does.
 */
uint32 commit_honoured_strikes(NdGroupId group)
{
	if (state.parts == NULL || !state.parts[group].has_base)
		return voided_honoured();
	/* Without a branch, the part depends on no row (invariant 2). */
	return state.parts[group].from_branch ? remote_honoured_strikes(group) : PG_UINT32_MAX;
}

void commit_remote_reserved(NdGroupId group, uint64 index)
{
	get_part(group)->reserved_index = index;
	if (!state.released)
		remote_require(group, index);
}

static void take_branch_base(const TxnPart *part)
{
	RemotePart *remote = get_part(part->group);
	StringInfoData nothing;

	/* The entries before a reservation may have changed the table, and the base must cover them. */
	if (remote_base(part->group) < remote->reserved_index)
	{
		initStringInfo(&nothing);
		(void) remote_call(part->group, REMOTE_SERVICE_NONE, &nothing, false);
	}
	remote->base = reference_take_base(part->group);
	remote->has_base = remote->from_branch = true;
	/* This node's catalogs must show the schema changes that the base covers. */
	if (value_names_are_used() ||
		(renamed_database_is_possible() && remote_base_has_newer_schema(part->group)))
		wait_watermark(PLACEMENT_DEFAULT, remote_default_group_index(part->group),
					   nodedb_commit_timeout);
}

static void release_branches(const TxnPart *parts, uint32 n)
{
	bool any_branch = false;

	for (uint32 i = 0; i < n; i++)
	{
		any_branch |= remote_has_place(parts[i].group);
		if (parts[i].n_reads > 0)
			(void) commit_read_base(parts[i].group); /* this can need the branch */
	}
	/* A second proposal could not get a newer base, so do not wait for a refusal. */
	if (any_branch)
		commit_reserve_tables(parts, n, true);
	for (uint32 i = 0; i < n; i++)
		if (remote_has_place(parts[i].group))
			take_branch_base(&parts[i]);
	remote_release();
	state.released = true;
	STOP_EVENT("branches-released");
}

void commit_remote_prepare(const TxnPart *parts, uint32 n)
{
	Bitmapset *branchless = NULL;
	const uint64 *indexes;

	if (!replicas_are_partial())
		return;
	for (uint32 i = 0; i < n; i++)
		if (routes_is_unavailable(parts[i].group))
			routes_raise_unavailable(parts[i].group);
	if (!state.released)
		release_branches(parts, n);
	for (uint32 i = 0; i < n; i++)
		if (replicas_group_is_remote(parts[i].group) && !get_part(parts[i].group)->from_branch)
			branchless = bms_add_member(branchless, (int) parts[i].group);
	if (branchless == NULL)
		return;
	indexes = read_indexes(branchless);
	for (int g = -1; (g = bms_next_member(branchless, g)) >= 0;)
	{
		get_part(g)->base = indexes[g];
		get_part(g)->has_base = true;
	}
}

bool commit_remote_base_is_final(NdGroupId group)
{
	return state.parts != NULL && group < nodedb_shared->max_groups &&
		   state.parts[group].from_branch;
}

/* ---- after the verdict ---- */

static void note_commit(NdGroupId group, uint64 index)
{
	remote_note_commit(group, index);
	routes_note_own_commit(group, index);
	read_token[group] = Max(read_token[group], index);
}

void commit_remote_granted(const TxnPart *parts, uint32 n, uint64 index)
{
	Bitmapset *groups = NULL;

	for (uint32 i = 0; state.parts != NULL && i < n; i++)
		if (state.parts[parts[i].group].has_base)
			groups = bms_add_member(groups, (int) parts[i].group);
	if (groups == NULL)
		return;
	read_prepare();
	if (n == 1)
		note_commit(parts[0].group, index);
	else
		start_query(&state.outcomes, groups);
}

void commit_remote_done(TxnId id)
{
	IndexQuery *query = &state.outcomes;

	if (query->groups == NULL)
		return;
	if (await_query(query, false))
	{
		for (int g = -1; (g = bms_next_member(query->groups, g)) >= 0;)
			note_commit(g, query->indexes[g]);
		return;
	}
	ereport(WARNING,
			(errmsg("transaction %u.%u." UINT64_FORMAT
					" is committed, but data group %u has not confirmed that it has applied it",
					id.node, id.incarnation, id.counter, find_failed_group(query)),
			 errdetail("The data group applies its part when it has a majority again."),
			 errhint("See nodedb.status() and nodedb.replicas.")));
}

void commit_remote_forget(void)
{
	memset(&state, 0, sizeof(state));
}
