/*
 * remote.h: a transaction's branches, as its coordinator sees them.
 *
 * Each remote group has one *place* in a transaction: the node whose branch stores and reads the
 * group's rows for it. A branch holds the transaction's changes so that later statements see them,
 * and always rolls back. The changes take effect through the log, like those of any other node.
 *
 * Invariants:
 * 1. Once the branch holds changes or row locks, a group's place changes only by a failover, which
 *    repeats them (redo.h).
 * 2. Every reply carries the watermarks that the branch saw while it held its row locks. The last
 *    one is a valid base, even if the branch has ended since.
 * 3. Once a query may have returned the system columns of a replica, the place does not change at
 *    all. On another replica, the same values would name other rows or none.
 */
#ifndef NODEDB_REMOTE_H
#define NODEDB_REMOTE_H

#include "nodedb.h"

#include "lib/stringinfo.h"

extern void remote_init(void);

/* ---- places ---- */

/* The place of a remote group, chosen now if it has none. Raises 57P03 if no node can serve it. */
extern NdNodeId remote_place(NdGroupId group);
/*
 * The same, but a place whose branch is known to be lost is replaced first, if it can be. A statement
 * that chooses its view by the places calls this, so that they do not change at its first request.
 */
extern NdNodeId remote_live_place(NdGroupId group);
/* A query names ctid or xmin, or a similar column. Invariant 3 applies to all later replies. */
extern void remote_show_tids(void);
/*
 * A query names the ctids of a table in the group. After a failover their offsets hold a generation
 * (redo.h), which would pass for a page bound and leave no room for a shard's number (shard_tid.h).
 * So this raises 40001 if there has been a failover, and prevents a later one.
 */
extern void remote_require_stored_tids(NdGroupId group);
/*
 * No query of the transaction will read under its views again. The branches that hold nothing else
 * for it end unless they are used again soon, and their groups then get new ones.
 */
extern void remote_park_branches(void);
/* Whether this transaction has read or changed the group through a branch. */
extern bool remote_has_place(NdGroupId group);
/* Whether a request of this transaction may have gone to another node than was planned. */
extern bool remote_has_left_place(void);
/*
 * Called when a node has had no free branch. It releases the locks that the statement does not need
 * yet, because the transactions that have the branches may be waiting for them.
 */
extern void (*remote_on_full_node)(void);
/* Whether any process of the cluster waits for a lock of this backend. It may take a round trip. */
extern bool (*remote_blocks_others)(void);

/*
 * Make the branch apply the group's log up to `index` before it serves this transaction's next
 * request. This replaces wait_watermark() for a remote group, and does not wait.
 */
extern void remote_require(NdGroupId group, uint64 index);
/* The same for all later transactions of this session, after a commit at `index`. */
extern void remote_note_commit(NdGroupId group, uint64 index);

/* ---- commit ---- */

/* The base of a remote group. Asks a branch if there is none yet, or if the last one is old. */
extern uint64 remote_base(NdGroupId group);
/* How far the node that supplied that base had applied group 1 at that moment. */
extern uint64 remote_default_group_index(NdGroupId group);
/* Whether that base may cover a schema change that this node lacked when it sent the request. */
extern bool remote_base_has_newer_schema(NdGroupId group);
/* How many decisions to void an entry the node that supplied that base had honored (voided.h). */
extern uint32 remote_honoured_strikes(NdGroupId group);
/*
 * End all branches, so that appliers do not wait for them. Call this just before the transaction's
 * first CHUNK or its proposal. remote_base() keeps returning the same values. Raises no error.
 */
extern void remote_release(void);

/* ---- other modules' requests ---- */

/* branch/serve.c has a handler for each. The numbers are on the wire. */
typedef enum RemoteService
{
	REMOTE_SERVICE_NONE = 0, /* the reply has only new watermarks */
	REMOTE_SERVICE_STORAGE = 1,
	REMOTE_SERVICE_SCHEMA = 2,
	REMOTE_SERVICE_SNAPSHOT = 3,
	REMOTE_SERVICE_MAINTENANCE = 4,
	REMOTE_SERVICE_COPY = 5,
	REMOTE_SERVICE_FRAGMENT = 6,
	REMOTE_SERVICE_SIZES = 7,
	REMOTE_SERVICE_FAILOVER = 8,
	REMOTE_SERVICE_TABLE_LOCK = 9,	   /* only if cluster_runs_0_7() */
	REMOTE_SERVICE_RELATION_SIZE = 10, /* likewise */
	REMOTE_SERVICE_KEY_SEARCH = 11,	   /* likewise */
	REMOTE_SERVICES
} RemoteService;

/* Runs in the branch's transaction, at the coordinator's savepoint level and with its role. */
typedef void (*RemoteHandler)(StringInfo request, StringInfo reply);

/*
 * Run a handler in the branch at the group's place, and return its reply. The branch's error is
 * raised here unchanged. If `changes` is false and the branch is lost, another replica may be asked.
 */
extern StringInfo remote_call(NdGroupId group, RemoteService service, const StringInfoData *request,
							  bool changes);

typedef struct RemoteCall
{
	NdGroupId group;
	const StringInfoData *request;
	const StringInfoData *tail; /* its last bytes, which calls may share; or NULL */
	StringInfo reply;
} RemoteCall;

/*
 * The same for several requests that change nothing. Different branches work at the same time, and
 * each serves its requests in this order.
 */
extern void remote_call_many(RemoteService service, RemoteCall *calls, int count);
/*
 * While this is set, a request is the only one of its statement, and probably of its transaction. A
 * new branch may then end with its reply, like one that is parked, which saves a message.
 */
extern void remote_set_only_request(bool is_only);
/* Choose the group's place for changes that are sent later. */
extern void remote_expect_changes(NdGroupId group);
/* From now on, the transaction uses as many nodes as it can, so that they work in parallel. */
extern void remote_spread_places(void);
/*
 * Run a handler in every branch of this transaction: now in the open ones, and in a later one
 * before its first request. A rollback to a savepoint undoes it in all of them.
 */
extern void remote_call_all(RemoteService service, const StringInfoData *request);

/*
 * While this is above zero, remote tables are empty and discard what is written to them, as they do
 * in an applier. A schema change sets it while every node handles its own rows.
 */
extern int remote_tables_empty;

#endif
