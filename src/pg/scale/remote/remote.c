/*
 * remote.c: a transaction's branches and the places of its groups (remote.h).
 *
 * | Event | Result |
 * |---|---|
 * | A branch is lost, or its node has dropped the replica | If the transaction has no changes, no open scan and no tuple IDs from the group, the request goes to another replica. Otherwise the group's next use attempts a failover (redo.h), or fails with 40001. COMMIT continues with the last base. |
 * | A request waits on a node that is not ready, or a branch's first request on one that lags | The branch is closed and counts as lost, if all its groups can continue on better nodes. |
 * | A node has no free branch | The replicas are tried in turn, with growing waits. After deadlock_timeout, a transaction that blocks others may take a reserved branch. 53300 after nodedb.commit_timeout. |
 * | A branch that holds nothing stays unused for a second | It ends, and its groups get a new one at their next use. |
 * | No replica can be reached | 57P03 after nodedb.commit_timeout |
 * | An error interrupts a request | The abort cancels it, and its reply is skipped by its number. |
 * | The coordinator ends | Its links close, and the branches roll back. |
 *
 * Savepoints reach a branch with its next request. Only a rollback is sent at once, because it
 * releases locks.
 */
#include "bundle.h"
#include "link.h"
#include "places.h"
#include "protocol.h"
#include "read_spread.h"
#include "redo.h"
#include "row_cache.h"
#include "statistics.h"
#include "storage.h"
#include "view.h"
#include "write_queue.h"

#include "capture/peer_names.h"
#include "capture/value_names.h"
#include "capture/writeset.h"
#include "state/member/health.h"
#include "state/member/membership.h"
#include "state/replica/move_state.h"
#include "state/replica/replicas.h"
#include "state/replica/restored_part.h"
#include "state/replica/routes.h"
#include "stop_event.h"
#include "transaction_end.h"
#include "state/worker/worker_session.h"
#include "state/member/cluster_version.h"
#include "wait.h"
#include "util/copy_line.h"
#include "util/latch_sleep.h"
#include "util/planted_bugs.h"

#include "access/parallel.h"
#include "access/xact.h"
#include "libpq/pqformat.h"
#include "miscadmin.h"
#include "storage/proc.h"
#include "utils/memutils.h"
#include "utils/timestamp.h"

/* A base must stay inside the certifier's window, so COMMIT renews one that is older than this. */
#define BASE_AGE_MS 100
#define PLACE_RETRY_MS 20
#define BRANCH_WAIT_MS_MIN 100 /* for a free branch, before the next replica is tried */
/* A request looks at its node's health at these intervals. Leaving a branch in use costs more. */
#define FIRST_REPLY_CHECK_MS 250
#define REPLY_CHECK_MS 1000
/* A branch with changes in this many groups gets another only if no replica has fewer. */
#define CHANGED_GROUPS_PER_BRANCH 2

typedef struct Branch
{
	NdNodeId node;
	Link *link;	   /* NULL: lost or released */
	uint32 level;  /* the innermost transaction level that the branch shares with this backend */
	uint32 number; /* of the last request */
	bool busy;	   /* that request has had no reply */
	bool has_replied;
	bool was_reclaimed;
	bool may_have_orphans; /* cursors whose numbers were in a reply that an error has discarded */
	bool must_stay;		   /* later requests may rely on what it has reported, such as a size */
	bool was_refused;	   /* its node had no free process */
	int replayed;		   /* how many of the shared requests it has run */
	List *closed;		   /* cursors to close with the next request */
	uint32 honoured;	   /* from its last reply */
	uint64 default_index;  /* likewise: the node's watermark of group 1 */
} Branch;

typedef struct Place
{
	Branch *branch; /* NULL: none yet */
	bool changed;
	int pins;
	int loose_pins; /* of those */
	int generation; /* how many failovers it has had */
	bool expects_changes;
	bool shows_tids;		/* a query may have returned system columns of this replica */
	bool needs_stored_tids; /* see remote_require_stored_tids() */
	bool base_is_final;		/* redo.h, invariant 2 */
	bool has_moved_changes; /* `honoured` stays that of the node on which they were made */
	uint64 base;
	uint32 honoured;	   /* from the same reply as the base */
	uint64 default_index;  /* likewise */
	TimestampTz base_time; /* 0: there is no base */
} Place;

/* A request of remote_call_all(), or of a failover. */
typedef struct SharedRequest
{
	RemoteService service;
	NdGroupId group; /* 0: none */
	uint32 level;
	CommandId command;
	const char *role;
	StringInfoData bytes;
} SharedRequest;

/* The state of one request's search for a replica that serves it. */
typedef struct PlaceSearch
{
	TimestampTz began;	/* at the first refusal; 0 before it */
	List *refused;		/* the nodes that have been tried in this pass */
	NdNodeId full_node; /* one of them that had no free branch, or 0 */
	bool is_urgent;		/* other transactions wait for this one */
} PlaceSearch;

/* All of it is in TopTransactionContext. */
static struct
{
	Place *places; /* by group; NULL until the first is needed */
	List *branches;
	List *shared;
	List *abandoned;	/* the nodes that it has stopped waiting for */
	NdNodeId last_node; /* that has served a request for a group */
	bool has_left_place;
	bool spreads_places;
	bool shows_tids;
	bool is_only_request;
	bool released;
} current;

static uint64 transaction_count;
static uint64 tid_epoch;
/* For each group, an index that everything this session reads from now on must include. */
static uint64 required[ENTRY_GROUPS_MAX + 1];
/* For each group, the last node whose system columns this session may have seen, or 0. */
static NdNodeId tid_nodes[ENTRY_GROUPS_MAX + 1];

int remote_tables_empty = 0;
void (*remote_on_full_node)(void) = NULL;
bool (*remote_blocks_others)(void) = NULL;

static bool should_abandon(const Branch *branch);

/* ---- branches ---- */

static Branch *find_branch(NdNodeId node)
{
	ListCell *cell;

	foreach (cell, current.branches)
	{
		Branch *branch = lfirst(cell);

		if (branch->node == node && branch->link != NULL && !link_is_lost(branch->link))
			return branch;
	}
	return NULL;
}

static Branch *open_branch(NdNodeId node, int wait_ms, bool is_urgent)
{
	MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
	Branch *branch = palloc0(sizeof(Branch));

	current.branches = lappend(current.branches, branch);
	branch->node = node;
	branch->level = 1;
	read_spread_count_branch(node);
	branch->link = link_open(node, wait_ms, is_urgent);
	MemoryContextSwitchTo(caller);
	return branch;
}

static void close_branch(Branch *branch)
{
	if (branch->link != NULL)
		link_close(branch->link);
	branch->link = NULL;
}

static void close_reclaimed_branches(void)
{
	ListCell *cell;

	foreach (cell, current.branches)
	{
		Branch *branch = lfirst(cell);

		if (branch->link == NULL || !link_was_reclaimed(branch->link) || current.is_only_request)
			continue;
		branch->was_reclaimed = true;
		close_branch(branch);
	}
}

static bool only_reads_rows(RemoteService service)
{
	return service == REMOTE_SERVICE_NONE || service == REMOTE_SERVICE_STORAGE ||
		   service == REMOTE_SERVICE_SNAPSHOT || service == REMOTE_SERVICE_FRAGMENT ||
		   service == REMOTE_SERVICE_MAINTENANCE || service == REMOTE_SERVICE_KEY_SEARCH;
}

/* A session outlives its role. No role can be named "public", so a branch gives it no privilege. */
static const char *role_name(Oid role)
{
	const char *name = superuser_arg(role) ? "" : GetUserNameFromId(role, true);

	return name != NULL ? name : "public";
}

static const char *current_role(void)
{
	return role_name(GetUserId());
}

const char *remote_current_role(void)
{
	return current_role();
}

/* Each known cursor has a pin. Pins do not change between a reply and the reading of its number. */
static void close_orphans(Branch *branch)
{
	for (NdGroupId group = 1; current.places != NULL && group < nodedb_shared->max_groups; group++)
		if (current.places[group].branch == branch && current.places[group].pins > 0)
			return;
	list_free(branch->closed);
	branch->closed = list_make1_int(ALL_CURSORS);
	branch->may_have_orphans = false;
}

static void send_request(Branch *branch, RemoteHeader *header, const StringInfoData *request)
{
	StringInfo message;

	if (branch->link == NULL)
		return;
	header->schema = schema_version_get();
	if (request != NULL)
		peer_names_check(&header->schema);
	message = makeStringInfo();
	header->number = ++branch->number;
	header->kept = branch->level;
	header->required_default = required[1];
	header->lock_timeout_ms = LockTimeout;
	header->deadlock_timeout_ms = DeadlockTimeout;
	header->has_queue =
		header->service != REMOTE_SERVICE_FAILOVER && write_queue_has(header->group);
	if ((header->service != REMOTE_SERVICE_NONE || header->has_queue) && cluster_runs_0_7())
		header->session = worker_session_describe(true);
	if (branch->may_have_orphans)
		close_orphans(branch);
	header->closed = branch->closed;
	protocol_put_header(message, header);
	if (header->has_queue)
		write_queue_put(message, header->group);
	if (request != NULL)
		appendBinaryStringInfo(message, request->data, request->len);
	if (current.is_only_request)
		link_expect_one_request(branch->link);
	link_send(branch->link, message->data, message->len);
	list_free(branch->closed);
	branch->closed = NIL;
	branch->level = header->level;
	branch->busy = true;
	branch->must_stay |= !only_reads_rows(header->service);
	pfree(message->data);
}

/* Returns false, and closes the branch, if it is lost or no longer worth waiting for. */
static bool receive_message(Branch *branch, StringInfo message)
{
	int check_ms = branch->has_replied ? REPLY_CHECK_MS : FIRST_REPLY_CHECK_MS;
	LinkResult result;

	do
		result = link_receive(branch->link, message, check_ms);
	while (result == LINK_TIMED_OUT && !should_abandon(branch));
	if (result == LINK_RECEIVED)
		return true;
	close_branch(branch);
	branch->was_refused = result == LINK_WAS_REFUSED;
	if (branch->was_refused)
		replicas_note_busy(branch->node);
	if (result == LINK_TIMED_OUT)
	{
		MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);

		current.abandoned = lappend_int(current.abandoned, (int) branch->node);
		MemoryContextSwitchTo(caller);
	}
	return false;
}

/* Returns the reply behind its number, or NULL if the branch is lost. */
static StringInfo receive_reply(Branch *branch)
{
	StringInfo message;

	if (branch->link == NULL)
		return NULL;
	message = makeStringInfo();
	do
	{
		resetStringInfo(message);
		if (!receive_message(branch, message))
			return NULL;
	} while (pq_getmsgint(message, 4) != branch->number);
	branch->busy = false;
	branch->has_replied = true;
	return message;
}

/* Returns the base. */
static uint64 read_watermarks(Branch *branch, StringInfo reply)
{
	uint64 base = pq_getmsgint64(reply);

	branch->honoured = pq_getmsgint(reply, 4);
	branch->default_index = pq_getmsgint64(reply);
	return base;
}

/* Since 0.7, the position of the new row that has caused the error can follow it. */
static void raise_received_error(StringInfo reply)
{
	ErrorData *error = protocol_get_error(reply);

	/* A queued change can name an object that has been renamed since. */
	if (error->sqlerrcode == ERRCODE_UNDEFINED_OBJECT)
		value_names_check();
	if (reply->cursor < reply->len)
		copy_lines_select((int) pq_getmsgint(reply, 4));
	ThrowErrorData(error);
}

/* Returns the handler's reply, or NULL if this branch cannot serve the request. */
static StringInfo await_answer(Branch *branch, RemoteHeader *header, const StringInfoData *request,
							   uint64 *base)
{
	for (;;)
	{
		StringInfo reply = receive_reply(branch);
		RemoteStatus status;

		if (reply == NULL)
			return NULL;
		STOP_EVENT("remote-received");
		status = (RemoteStatus) pq_getmsgbyte(reply);
		*base = read_watermarks(branch, reply);
		if (status == REMOTE_ERROR)
			raise_received_error(reply);
		if (header->has_queue)
			write_queue_confirm(reply, header->group);
		if (status != REMOTE_OLD_SCHEMA)
			return status == REMOTE_OK ? reply : NULL;
		wait_watermark(1, *base, nodedb_commit_timeout);
		send_request(branch, header, request);
	}
}

/* Returns false if the branch is lost. */
static bool replay_shared_request(Branch *branch, const SharedRequest *shared)
{
	RemoteHeader header = {.service = shared->service,
						   .group = shared->group,
						   .required = required[shared->group],
						   .level = Max(shared->level, branch->level),
						   .command = shared->command,
						   .role = shared->role};
	uint64 base;

	PG_TRY();
	{
		send_request(branch, &header, &shared->bytes);
		if (await_answer(branch, &header, &shared->bytes, &base) == NULL)
			close_branch(branch);
	}
	PG_CATCH();
	{
		/* The branch may have rolled back a level that continues here. */
		if ((int) header.level < GetCurrentTransactionNestLevel())
			close_branch(branch);
		PG_RE_THROW();
	}
	PG_END_TRY();
	return branch->link != NULL;
}

static bool replay_shared_requests(Branch *branch)
{
	for (; branch->replayed < list_length(current.shared); branch->replayed++)
		if (!replay_shared_request(branch, list_nth(current.shared, branch->replayed)))
			return false;
	return true;
}

/* ---- places ---- */

static Place *place_of(NdGroupId group)
{
	if (current.places == NULL)
		current.places = MemoryContextAllocZero(TopTransactionContext,
												nodedb_shared->max_groups * sizeof(Place));
	return &current.places[group];
}

void remote_expect_changes(NdGroupId group)
{
	(void) remote_place(group);
	place_of(group)->expects_changes = true;
}

void remote_keep_place(NdGroupId group)
{
	(void) remote_place(group);
	place_of(group)->changed = true;
}

bool remote_shows_tids(void)
{
	return current.shows_tids;
}

void remote_spread_places(void)
{
	current.spreads_places = true;
}

void remote_show_tids(void)
{
	current.shows_tids = true;
}

/* The groups that the branch changes, or all that it serves if places are spread. */
static int load_of(const Branch *branch)
{
	int count = 0;

	for (NdGroupId group = 0; branch != NULL && group < nodedb_shared->max_groups; group++)
	{
		const Place *place = &current.places[group];

		count += place->branch == branch &&
				 (place->changed || place->expects_changes || current.spreads_places);
	}
	return count;
}

/* The reasons against a replica, in the order of their weight. */
typedef struct Drawbacks
{
	bool lacks_snapshot; /* a statement that is running would fail there */
	bool splits_groups;	 /* another group of the lost branch has gone elsewhere */
	ReplicaRank rank;
	bool has_other_tids; /* than those that the session knows */
	int load;
	uint32 recent_use; /* by all sessions of this node */
} Drawbacks;

static Drawbacks weigh_replica(NdGroupId group, NdNodeId node, const PlaceSearch *search)
{
	const Branch *branch = find_branch(node);
	Drawbacks result = {.lacks_snapshot = !remote_view_can_use(group, node),
						.splits_groups =
							search->began != 0 && (branch == NULL || node != current.last_node),
						.rank = replicas_rank(node),
						.has_other_tids = node != tid_nodes[group],
						.load = load_of(branch)};

	if ((branch != NULL && result.rank == REPLICA_RANK_BUSY) ||
		(!result.has_other_tids && result.rank <= REPLICA_RANK_LAGGING))
		result.rank = REPLICA_RANK_READY;
	/* A branch's changes stay on its node as dead rows, so a load of many groups is spread. */
	if (branch != NULL && result.load < CHANGED_GROUPS_PER_BRANCH && !current.spreads_places)
		result.load = -1;
	return result;
}

static bool is_better(const Drawbacks *a, const Drawbacks *b)
{
	if (a->lacks_snapshot != b->lacks_snapshot)
		return b->lacks_snapshot;
	if (a->splits_groups != b->splits_groups)
		return b->splits_groups;
	if (a->rank != b->rank)
		return a->rank < b->rank;
	if (a->has_other_tids != b->has_other_tids)
		return b->has_other_tids;
	if (a->load != b->load)
		return a->load < b->load;
	return a->recent_use < b->recent_use;
}

static long search_duration_ms(const PlaceSearch *search)
{
	return search->began == 0
			   ? 0
			   : TimestampDifferenceMilliseconds(search->began, GetCurrentTimestamp());
}

/* The waits double, so that a transaction reaches the front of a long queue in the end. */
static int branch_wait_ms(const PlaceSearch *search)
{
	long spent_ms = search_duration_ms(search);

	return (int) Max(BRANCH_WAIT_MS_MIN, Min(spent_ms, nodedb_commit_timeout - spent_ms));
}

/* The one rule for choosing a replica. Among equals, it takes the first, which is the leader. */
static Branch *choose_branch(NdGroupId group, const PlaceSearch *search)
{
	NdNodeId nodes[RAFT_MEMBERS_MAX];
	uint32 count = replicas_ready_nodes(group, nodes);
	NdNodeId best = 0;
	Drawbacks least = {0};

	for (uint32 i = 0; i < count; i++)
	{
		Drawbacks drawbacks = weigh_replica(group, nodes[i], search);

		if (!current.shows_tids)
			drawbacks.recent_use = read_spread_weigh(nodes[i], i == 0);
		if (list_member_int(search->refused, (int) nodes[i]) ||
			(best != 0 && !is_better(&drawbacks, &least)))
			continue;
		best = nodes[i];
		least = drawbacks;
	}
	/* Waiting for a free branch is better than starting where the transaction is likely to fail. */
	if (best == 0 || (search->full_node != 0 &&
					  (least.lacks_snapshot ||
					   least.rank > Max(REPLICA_RANK_LAGGING, replicas_rank(search->full_node)))))
		return NULL;
	return find_branch(best) != NULL ? find_branch(best)
									 : open_branch(best, branch_wait_ms(search), search->is_urgent);
}

static void note_refusal(PlaceSearch *search, const Branch *branch)
{
	if (search->began == 0)
		search->began = GetCurrentTimestamp();
	search->refused = lappend_int(search->refused, (int) branch->node);
	if (!branch->was_refused)
		return;
	search->full_node = branch->node;
	if (remote_on_full_node != NULL)
		remote_on_full_node();
	/* The transactions that fill the pools may be waiting for this one. */
	if (!search->is_urgent && search_duration_ms(search) >= DeadlockTimeout)
		search->is_urgent = remote_blocks_others();
}

pg_noreturn static void raise_no_replica(NdGroupId group, const PlaceSearch *search)
{
	if (search->full_node != 0)
		ereport(ERROR,
				(errcode(ERRCODE_TOO_MANY_CONNECTIONS),
				 errmsg("node %u has no free process for this transaction", search->full_node),
				 errdetail("No other replica of data group %u could serve the transaction within "
						   "nodedb.commit_timeout.",
						   group),
				 errhint("Retry the transaction, or increase nodedb.max_branches on the group's "
						 "nodes.")));
	ereport(ERROR,
			(errcode(ERRCODE_CANNOT_CONNECT_NOW),
			 errmsg("could not reach a replica of data group %u within %d ms", group,
					nodedb_commit_timeout),
			 errdetail("This node does not store the group's rows, and no connected node can "
					   "serve them."),
			 errhint("See nodedb.replicas and nodedb.health. A node serves no rows while it is "
					 "starting, or if its nodedb.max_branches is 0.")));
}

static void wait_for_replica(NdGroupId group, PlaceSearch *search)
{
	if (nodedb_shared->self == 0 && membership_is_restored())
		move_state_refuse_missing(group);
	if (restored_part_is_awaited(group))
		routes_raise_unavailable(group);
	if (pg_atomic_read_u32(&nodedb_health->removed) != 0)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cannot use data group %u because this node was removed from its cluster",
						group),
				 errhint("Connect to another node.")));
	if (search->began == 0)
		search->began = GetCurrentTimestamp();
	if (search_duration_ms(search) >= nodedb_commit_timeout)
		raise_no_replica(group, search);
	if (search->full_node == 0)
	{
		/* This node's own replica may be waiting for the locks of this transaction. */
		pg_atomic_write_u64(&move_shared->groups[group].unserved_at, GetCurrentTimestamp());
		latch_sleep(PLACE_RETRY_MS, PG_WAIT_EXTENSION);
	}
	search->refused = NIL;
	search->full_node = 0;
}

static Place *settle_place(NdGroupId group, PlaceSearch *search)
{
	Place *place = place_of(group);

	if (IsParallelWorker())
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("a parallel worker cannot read data group %u, which is stored on "
							   "other nodes",
							   group),
						errhint("Mark the function that reads the table PARALLEL RESTRICTED.")));
	if (current.released)
		ereport(ERROR, (errcode(ERRCODE_INVALID_TRANSACTION_STATE),
						errmsg("cannot use data group %u while the transaction commits", group)));
	close_reclaimed_branches();
	if (place->branch != NULL && place->branch->was_reclaimed)
	{
		place->branch = NULL;
		tid_epoch++;
	}
	while (place->branch == NULL && (place->branch = choose_branch(group, search)) == NULL)
		wait_for_replica(group, search);
	return place;
}

pg_noreturn static void raise_lost_place(NdGroupId group)
{
	ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
					errmsg("could not serialize access because a replica of data group %u was lost",
						   group),
					errdetail("The transaction was using the replica on node %u.",
							  place_of(group)->branch->node),
					errhint("Retry the transaction.")));
}

/*
 * Returns whether the base may advance (redo.h, invariant 2). A branch that has repeated only some of
 * the requests is closed, also by an error.
 */
static bool repeat_requests(Branch *branch, NdGroupId group, const List *requests)
{
	volatile bool may_advance = redo_first_level(group) == 0;

	PG_TRY();
	{
		for (int i = 0; branch->link != NULL && i < list_length(requests); i++)
		{
			const RedoRequest *request = list_nth(requests, i);

			(void) replay_shared_request(branch,
										 &(SharedRequest){.service = REMOTE_SERVICE_FAILOVER,
														  .group = group,
														  .level = request->level,
														  .command = request->command,
														  .role = role_name(request->role),
														  .bytes = request->bytes});
		}
		if (!may_advance && branch->link != NULL)
			may_advance = redo_excludes_conflicts(group, place_of(group)->base, branch->link);
	}
	PG_CATCH();
	{
		close_branch(branch);
		PG_RE_THROW();
	}
	PG_END_TRY();
	return may_advance;
}

static bool holds_nothing(const Place *place)
{
	return !place->changed && place->pins == 0 && !place->shows_tids;
}

static bool can_fail_over(NdGroupId group)
{
	const Place *place = place_of(group);

	return place->pins == place->loose_pins && place->generation < (int) REDO_GENERATION_MAX &&
		   !place->shows_tids && !place->needs_stored_tids && current.shared == NIL &&
		   redo_is_possible(group);
}

void remote_require_stored_tids(NdGroupId group)
{
	Place *place = place_of(group);

	if (place->generation > 0)
		ereport(ERROR,
				(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
				 errmsg("could not serialize access because a replica of data group %u was lost",
						group),
				 errdetail("The transaction has continued on another replica, where it cannot use "
						   "ctids."),
				 errhint("Retry the transaction.")));
	place->needs_stored_tids = true;
}

bool remote_can_fail_over(NdGroupId group)
{
	return can_fail_over(group);
}

/* A node is abandoned once at most, so that a long query is not restarted again and again. */
static bool has_better_replica(NdGroupId group)
{
	NdNodeId nodes[RAFT_MEMBERS_MAX];

	for (uint32 i = 0, count = replicas_ready_nodes(group, nodes); i < count; i++)
		if (replicas_rank(nodes[i]) <= REPLICA_RANK_BUSY && remote_view_can_use(group, nodes[i]) &&
			!list_member_int(current.abandoned, (int) nodes[i]))
			return true;
	return false;
}

static bool should_abandon(const Branch *branch)
{
	ReplicaRank rank = replicas_rank(branch->node);
	bool has_place = false;

	if (rank != REPLICA_RANK_NOT_READY && (rank != REPLICA_RANK_LAGGING || branch->has_replied))
		return false;
	for (NdGroupId group = 0; group < nodedb_shared->max_groups; group++)
	{
		if (place_of(group)->branch != branch)
			continue;
		if (!(holds_nothing(place_of(group)) || can_fail_over(group)) || !has_better_replica(group))
			return false;
		has_place = true;
	}
	return has_place;
}

/* After an error, the group still has its old place and base. */
static void fail_over(NdGroupId group, PlaceSearch *search)
{
	Place *place = place_of(group);
	uint32 first_level = redo_first_level(group);
	List *requests = redo_requests(group, place->generation + 1);
	Branch *branch;
	bool may_advance;

	/* If its node is chosen again, the changes must not be there twice. */
	if (first_level > 0)
		close_branch(place->branch);
	for (;;)
	{
		while ((branch = choose_branch(group, search)) == NULL)
			wait_for_replica(group, search);
		/* A rollback to a later savepoint would undo the changes there. */
		if (first_level > 0 && branch->level > first_level)
			raise_lost_place(group);
		may_advance = repeat_requests(branch, group, requests);
		if (branch->link != NULL && !link_is_lost(branch->link))
			break;
		note_refusal(search, branch);
	}
	place->branch = branch;
	place->generation++;
	row_cache_forget();
	place->base_is_final |= !may_advance;
	place->has_moved_changes |= first_level > 0;
}

static void leave_place(NdGroupId group, PlaceSearch *search)
{
	Place *place = place_of(group);

	note_refusal(search, place->branch);
	current.has_left_place = true;
	if (holds_nothing(place))
	{
		place->branch = NULL;
		tid_epoch++;
	}
	else if (can_fail_over(group))
		fail_over(group, search);
	else
		raise_lost_place(group);
}

NdNodeId remote_place(NdGroupId group)
{
	PlaceSearch search = {0};

	return settle_place(group, &search)->branch->node;
}

NdNodeId remote_live_place(NdGroupId group)
{
	PlaceSearch search = {0};
	const Place *place = settle_place(group, &search);

	if ((place->branch->link == NULL || link_is_lost(place->branch->link)) && can_fail_over(group))
		leave_place(group, &search);
	return settle_place(group, &search)->branch->node;
}

/* A loose pin can only belong to the query that has just finished. */
static bool is_spare(const Branch *branch)
{
	if (branch->link == NULL || branch->busy || branch->must_stay)
		return false;
	for (NdGroupId group = 0; group < nodedb_shared->max_groups; group++)
	{
		const Place *place = place_of(group);

		if (place->branch == branch &&
			(place->changed || place->expects_changes || place->pins > place->loose_pins))
			return false;
	}
	return true;
}

void remote_park_branches(void)
{
	List *spare_links = NIL;
	ListCell *cell;

	if (current.shared != NIL || current.shows_tids || link_any_is_parked())
		return;
	foreach (cell, current.branches)
		if (is_spare(lfirst(cell)))
			spare_links = lappend(spare_links, ((Branch *) lfirst(cell))->link);
	if (spare_links != NIL)
	{
		row_cache_forget();
		link_park(spare_links);
	}
	list_free(spare_links);
}

void remote_set_only_request(bool is_only)
{
	current.is_only_request = is_only && current.shared == NIL && !current.shows_tids &&
							  list_length(current.branches) == 1 &&
							  is_spare(linitial(current.branches)) &&
							  ((Branch *) linitial(current.branches))->number == 0;
}

bool remote_has_place(NdGroupId group)
{
	return current.places != NULL && current.places[group].branch != NULL;
}

bool remote_has_left_place(void)
{
	return current.has_left_place;
}

void remote_require(NdGroupId group, uint64 index)
{
	required[group] = Max(required[group], index);
}

void remote_note_commit(NdGroupId group, uint64 index)
{
	remote_require(group, index);
}

void remote_pin(PlacePin *pin, NdGroupId group)
{
	*pin = (PlacePin){group, transaction_count};
	place_of(group)->pins++;
}

void remote_set_pin_loose(PlacePin *pin, bool is_loose)
{
	if (pin->group != 0 && pin->transaction == transaction_count)
		current.places[pin->group].loose_pins += is_loose - pin->is_loose;
	pin->is_loose = is_loose;
}

void remote_unpin(PlacePin *pin, int cursor)
{
	if (pin->group != 0 && pin->transaction == transaction_count)
	{
		Place *place = &current.places[pin->group];
		MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);

		place->pins--;
		place->loose_pins -= pin->is_loose;
		if (cursor != 0 && place->branch->link != NULL)
			place->branch->closed = lappend_int(place->branch->closed, cursor);
		MemoryContextSwitchTo(caller);
	}
	pin->group = 0;
}

uint64 remote_tid_epoch(void)
{
	return tid_epoch;
}

/* ---- requests ---- */

static RemoteHeader send_to_place(Place *place, NdGroupId group, RemoteService service,
								  const StringInfoData *request, bool is_bundle)
{
	RemoteHeader header = {.service = service,
						   .is_bundle = is_bundle,
						   .group = group,
						   .required = required[group],
						   .level = GetCurrentTransactionNestLevel(),
						   .command = GetCurrentCommandId(false),
						   .role = current_role()};

	/* Without the shared requests, the branch must not get ahead of their savepoints. */
	if (service == REMOTE_SERVICE_NONE)
		header.level = write_queue_has(group) ? (uint32) write_queue_level() : place->branch->level;
	if ((service == REMOTE_SERVICE_NONE && !write_queue_has(group)) ||
		replay_shared_requests(place->branch))
		send_request(place->branch, &header, request);
	return header;
}

static void note_reply(NdGroupId group, uint64 base)
{
	Place *place = place_of(group);

	if (!place->base_is_final)
	{
		place->base = base;
		place->default_index = place->branch->default_index;
	}
	if (!place->has_moved_changes)
		place->honoured = place->branch->honoured;
	if (current.shows_tids)
	{
		place->shows_tids = true;
		tid_nodes[group] = place->branch->node;
	}
	place->base_time = GetCurrentTimestamp();
	current.last_node = place->branch->node;
	remote_require(group, base);
}

/* Returns NULL if the place cannot serve the request. */
static StringInfo call_place(Place *place, NdGroupId group, RemoteService service,
							 const StringInfoData *request)
{
	RemoteHeader header = send_to_place(place, group, service, request, false);
	uint64 base;
	StringInfo reply = await_answer(place->branch, &header, request, &base);

	if (reply != NULL)
		note_reply(group, base);
	return reply;
}

static StringInfo call_group(NdGroupId group, RemoteService service, const StringInfoData *request,
							 bool changes)
{
	PlaceSearch search = {0};

	for (;;)
	{
		Place *place = settle_place(group, &search);
		StringInfo reply = call_place(place, group, service, request);

		if (reply != NULL)
		{
			place->changed |= changes;
			if (changes && service != REMOTE_SERVICE_STORAGE)
				redo_give_up(group);
			return reply;
		}
		leave_place(group, &search);
	}
}

StringInfo remote_call(NdGroupId group, RemoteService service, const StringInfoData *request,
					   bool changes)
{
	write_queue_before_request();
	return call_group(group, service, request, changes);
}

void remote_send_queue(NdGroupId group)
{
	bool is_of_outer_level = write_queue_level() < GetCurrentTransactionNestLevel();

	if (!write_queue_has(group))
		return;
	PG_TRY();
	{
		pfree(call_group(group, REMOTE_SERVICE_NONE, NULL, false)->data);
	}
	PG_CATCH();
	{
		/* The changes outlast this error, and it is unknown whether the branch has them. */
		if (is_of_outer_level)
			close_branch(place_of(group)->branch);
		PG_RE_THROW();
	}
	PG_END_TRY();
}

/* The calls of remote_call_many() that one branch has yet to answer. */
typedef struct CallQueue
{
	Branch *branch;
	List *calls;
	RemoteHeader header; /* of the message that is in flight */
	StringInfoData request;
} CallQueue;

static void put_call(StringInfo out, const RemoteCall *call)
{
	appendBinaryStringInfo(out, call->request->data, call->request->len);
	if (call->tail != NULL)
		appendBinaryStringInfo(out, call->tail->data, call->tail->len);
}

static void fill_bundle(StringInfo bundle, const List *calls)
{
	int bytes_max = Min(work_mem, BUNDLE_KILOBYTES_MAX) * 1024;

	pq_sendint32(bundle, bytes_max);
	for (int i = 0; i < list_length(calls) && bundle->len < bytes_max; i++)
	{
		const RemoteCall *call = list_nth(calls, i);

		pq_sendint32(bundle, call->group);
		pq_sendint64(bundle, required[call->group]);
		pq_sendint32(bundle, call->request->len + (call->tail != NULL ? call->tail->len : 0));
		put_call(bundle, call);
	}
}

static void send_calls(CallQueue *queue, RemoteService service)
{
	const RemoteCall *first = linitial(queue->calls);
	bool is_bundle = list_length(queue->calls) > 1 && cluster_runs_0_7();

	resetStringInfo(&queue->request);
	if (is_bundle)
		fill_bundle(&queue->request, queue->calls);
	else
		put_call(&queue->request, first);
	queue->header =
		send_to_place(place_of(first->group), first->group, service, &queue->request, is_bundle);
}

static void answer_first_call(CallQueue *queue, uint64 base, StringInfo reply)
{
	RemoteCall *call = linitial(queue->calls);

	call->reply = reply;
	note_reply(call->group, base);
	queue->calls = list_delete_first(queue->calls);
}

static void receive_calls(CallQueue *queue)
{
	uint64 base;
	StringInfo reply = await_answer(queue->branch, &queue->header, &queue->request, &base);

	if (reply == NULL)
		queue->calls = NIL;
	else if (!queue->header.is_bundle)
		answer_first_call(queue, base, reply);
	else
		while (queue->calls != NIL && reply->cursor < reply->len)
		{
			base = read_watermarks(queue->branch, reply);
			answer_first_call(queue, base, bundle_get_bytes(reply));
		}
}

/* A request that its place cannot serve is left without a reply, like the branch's later ones. */
static void call_places(RemoteService service, RemoteCall *calls, int count)
{
	List *waiting = NIL;
	ListCell *cell;

	foreach (cell, current.branches)
	{
		CallQueue *queue = palloc0(sizeof(CallQueue));

		queue->branch = lfirst(cell);
		initStringInfo(&queue->request);
		for (int i = 0; i < count; i++)
			if (place_of(calls[i].group)->branch == queue->branch)
				queue->calls = lappend(queue->calls, &calls[i]);
		if (queue->calls == NIL)
			continue;
		send_calls(queue, service);
		waiting = lappend(waiting, queue);
	}
	while (waiting != NIL)
	{
		CallQueue *queue = linitial(waiting);

		waiting = list_delete_first(waiting);
		receive_calls(queue);
		STOP_EVENT("remote-replied");
		if (queue->calls == NIL)
			continue;
		send_calls(queue, service);
		waiting = lappend(waiting, queue);
	}
}

void remote_call_many(RemoteService service, RemoteCall *calls, int count)
{
	Bitmapset *repeated = NULL; /* groups */

	write_queue_before_request();
	for (int i = 0; count > 1 && i < count; i++)
		remote_send_queue(calls[i].group);
	for (int i = 0; i < count; i++)
		(void) remote_place(calls[i].group);
	call_places(service, calls, count);
	/*
	 * All requests of a branch are repeated together. A reply may name a cursor in its branch, and
	 * the first request may take a snapshot for all, which would now be a newer one.
	 */
	for (int i = 0; i < count && read_bug != READ_BUG_PARTIAL_REPEAT; i++)
		for (int j = 0; calls[i].reply == NULL && j < count; j++)
			if (place_of(calls[i].group)->branch == place_of(calls[j].group)->branch)
				calls[j].reply = NULL;
	for (int i = 0; i < count; i++)
	{
		NdGroupId group = calls[i].group;
		StringInfoData request;

		if (calls[i].reply != NULL)
			continue;
		initStringInfo(&request);
		put_call(&request, &calls[i]);
		if (bms_is_member((int) group, repeated))
			calls[i].reply = call_place(place_of(group), group, service, &request);
		else
			calls[i].reply = remote_call(group, service, &request, false);
		pfree(request.data);
		if (calls[i].reply == NULL)
			raise_lost_place(group);
		repeated = bms_add_member(repeated, (int) group);
	}
}

void remote_call_all(RemoteService service, const StringInfoData *request)
{
	MemoryContext caller;
	SharedRequest *shared;
	ListCell *cell;

	write_queue_send_all();
	caller = MemoryContextSwitchTo(TopTransactionContext);
	shared = palloc(sizeof(SharedRequest));
	*shared = (SharedRequest){.service = service,
							  .level = GetCurrentTransactionNestLevel(),
							  .command = GetCurrentCommandId(false),
							  .role = current_role()};
	initStringInfo(&shared->bytes);
	appendBinaryStringInfo(&shared->bytes, request->data, request->len);
	current.shared = lappend(current.shared, shared);
	MemoryContextSwitchTo(caller);
	tid_epoch++;
	/* The loss of a branch shows when one of its groups is used again. */
	foreach (cell, current.branches)
		(void) replay_shared_requests(lfirst(cell));
}

/* ---- commit ---- */

uint64 remote_base(NdGroupId group)
{
	Place *place = place_of(group);

	write_queue_send_all();
	close_reclaimed_branches();
	if (place->base_time == 0 ||
		(place->branch != NULL && place->branch->was_reclaimed && !current.released))
		(void) remote_call(group, REMOTE_SERVICE_NONE, NULL, false);
	else if (place->branch != NULL &&
			 TimestampDifferenceExceeds(place->base_time, GetCurrentTimestamp(), BASE_AGE_MS))
		(void) call_place(place, group, REMOTE_SERVICE_NONE, NULL);
	return place->base;
}

uint64 remote_default_group_index(NdGroupId group)
{
	return place_of(group)->default_index & ~WATERMARK_NEWER_SCHEMA;
}

bool remote_base_has_newer_schema(NdGroupId group)
{
	return (place_of(group)->default_index & WATERMARK_NEWER_SCHEMA) != 0;
}

uint32 remote_honoured_strikes(NdGroupId group)
{
	return place_of(group)->honoured;
}

void remote_release(void)
{
	ListCell *cell;

	foreach (cell, current.branches)
		close_branch(lfirst(cell));
	current.released = current.branches != NIL;
}

/* ---- transaction callbacks ---- */

void remote_at_xact(XactEvent event)
{
	if (event == XACT_EVENT_PRE_COMMIT || event == XACT_EVENT_PARALLEL_PRE_COMMIT ||
		event == XACT_EVENT_PRE_PREPARE)
		return;
	remote_release();
	memset(&current, 0, sizeof(current));
	write_queue_forget();
	transaction_count++;
	tid_epoch++;
}

static void roll_back_branch(Branch *branch, uint32 level)
{
	RemoteHeader header = {.kept = branch->level, .level = level - 1};
	char bytes[32];
	StringInfoData message = {.data = bytes, .maxlen = sizeof(bytes)};

	if (branch->busy)
		link_cancel(branch->link);
	branch->busy = false;
	branch->may_have_orphans = true;
	protocol_put_header(&message, &header);
	link_send_quietly(branch->link, message.data, message.len);
}

static void end_shared_requests(uint32 level, bool aborted)
{
	for (int i = list_length(current.shared) - 1; i >= 0; i--)
	{
		SharedRequest *shared = list_nth(current.shared, i);

		if (shared->level < level)
			break;
		shared->level = level - 1;
		if (aborted)
			current.shared = list_truncate(current.shared, i);
	}
}

void remote_at_subxact(SubXactEvent event)
{
	uint32 level = GetCurrentTransactionNestLevel();
	bool aborted = event == SUBXACT_EVENT_ABORT_SUB;
	ListCell *cell;

	if (!aborted && event != SUBXACT_EVENT_COMMIT_SUB)
		return;
	tid_epoch += aborted;
	write_queue_end_level((int) level, aborted);
	end_shared_requests(level, aborted);
	foreach (cell, current.branches)
	{
		Branch *branch = lfirst(cell);

		branch->replayed = Min(branch->replayed, list_length(current.shared));
		if (branch->level < level || branch->link == NULL)
			continue;
		if (aborted)
			roll_back_branch(branch, level);
		branch->level = level - 1;
	}
}

void remote_init(void)
{
	writeset_remote_place = remote_place;
	remote_storage_init();
}
