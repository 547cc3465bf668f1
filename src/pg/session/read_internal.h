/*
 * read_internal.h: what the read*.c files share.
 */
#ifndef NODEDB_READ_INTERNAL_H
#define NODEDB_READ_INTERNAL_H

#include "read.h"
#include "read_order.h"
#include "state/commit/read_index.h"
#include "util/planted_bugs.h"
#include "lib/stringinfo.h"
#include "utils/portal.h"

/* ---- read_wait.c ---- */

/* Data groups that a statement reads from. */
typedef struct ReadGroups
{
	bool		all;
	Bitmapset  *some;			/* unless all; NULL: none */
} ReadGroups;

#define READ_ALL_GROUPS ((ReadGroups) {.all = true})

extern bool read_groups_within(const ReadGroups *part, const ReadGroups *whole);
extern bool read_groups_have(const ReadGroups *groups, NdGroupId group);

/*
 * Per group: an index of its log, from 1 to read_groups() - 1; more of read_token. NULL before read_prepare(); they live as long as the process.
 *
 * read_seen    watermarks at the end of the last transaction: every snapshot of this one shows at least that
 * read_token   what this session asked to see by nodedb.use_session_token()
 * read_sampled  watermarks just before a SERIALIZABLE transaction took its snapshot anew
 */
extern uint64 *read_seen;
extern uint64 *read_token;
extern uint64 *read_sampled;

/* Make them; may fail for want of memory. */
extern void read_prepare(void);
extern uint32 read_groups(void);
/* Does nodedb.read_consistency ask for anything that the snapshots of this transaction might not show, of whatever group? Cheap. */
extern bool read_wanted(void);
typedef enum ReadWait
{
	READ_SEEN,					/* every snapshot of this transaction shows enough */
	READ_RENEW,					/* snapshots taken before the call may be older */
	READ_IN_THE_WAY				/* a lock of this transaction keeps the applier from getting there; only if asked for */
} ReadWait;

/*
 * Wait until this node shows what the setting asks for of these groups.
 *
 * lets_go  the caller can let go of its locks and come back; else READ_IN_THE_WAY is an error, 40001
 *
 * ereports 57P03: no majority, or not caught up, within nodedb.commit_timeout.
 */
extern ReadWait read_wait(const ReadGroups *groups, bool lets_go);
/* Wait for a round that has been requested, and until this node has applied its index. */
extern void read_wait_asked(NdGroupId group, const ReadIndexRequest *asked);
/* True until the raft worker has opened the log. Only sessions that connect with "local" or "session" exist then. */
extern bool read_groups_are_unknown(void);
/* Wait until that is over. Raises 57P03 after the level's timeout, and 55000 if the start has failed. */
extern void read_await_groups(void);
/* Wait for local groups as read_order.c has decided, whatever this process's settings are. */
extern void read_wait_in_mode(const Bitmapset *groups, ReadMode mode, int staleness_ms, int wait_ms);
/* Wait until this node has applied the index. Returns false for READ_IN_THE_WAY. */
extern bool read_wait_index(NdGroupId group, uint64 index, bool lets_go);
/* Would a read of this group need no round now, for this node has a lease? */
extern bool read_leased(NdGroupId group);
/* One read round, and nothing else: that which was asked for; NULL: a new one. */
extern void read_confirm(NdGroupId group, const ReadIndexRequest *asked);
/* The same for several groups. */
extern void read_confirm_groups(const ReadGroups *groups);
/* Sample the watermarks into read_sampled. True: beyond read_seen, so that a snapshot taken now shows more. */
extern bool read_sample(void);
/* Is the applier stopped at a lock while somebody waits for one of ours? */
extern bool read_in_the_way(void);
pg_noreturn extern void read_raise_in_the_way(void);

#define READ_POLL_MS 10

/* ---- read_rounds.c ---- */

/* A round has returned this read index. `is_new`: it was requested just now, not in advance. */
extern void read_rounds_note(NdGroupId group, uint64 index, bool is_new);
/* Call read_rounds_expire() if the transaction has waited for a lock since the previous call. */
extern void read_rounds_notice_lock_waits(void);
/* A number that differs between two calls if the session has waited for a lock in between. */
extern uint64 read_rounds_lock_wait_epoch(void);
/* Whether the transaction has taken a round for the group, even one that has expired. */
extern bool read_rounds_has_round(NdGroupId group);
extern void read_rounds_forget(NdGroupId group);
/* Whether the transaction has taken a round for each of these groups that still counts. */
extern bool read_rounds_cover(const ReadGroups *groups);
/* Stop counting the rounds of earlier client messages, as read_rounds_expire() does for all. */
extern void read_rounds_expire_earlier(void);
/*
 * Fill the first n places of `indexes` for a read that needs no round because its transaction has
 * taken one, with 0 for other groups. Returns false if the read needs a round.
 */
extern bool read_rounds_reuse(const ReadGroups *groups, uint32 n, uint64 *indexes);

/* ---- read_deferred.c ---- */

/* Like read_rounds_reuse(), if this node leads all of these groups. */
extern bool read_deferred_begin(const ReadGroups *groups, uint32 n, uint64 *indexes);
/* Confirm the transaction's deferred reads, and defer no more of them. */
extern void read_deferred_stop(void);
/* In PG_CATCH(): whether stale rows could have caused the error. */
extern bool read_error_may_depend_on_rows(void);

/* ---- read_fence.c ---- */

/* Must a snapshot that reads from these groups stand at one place of the order of all groups? */
extern bool read_fences(const ReadGroups *groups);
/*
 * Like read_wait(), for a place in the order of all groups. READ_RENEW: this node stands there, and stays there until commit_fence_leave(): take the snapshot anew,
 * at once. Never READ_SEEN.
 */
extern ReadWait read_fence(bool lets_go);
/* While this node stands there: the index of the fence in group 1. */
extern uint64 read_fence_index(void);

/* ---- read_gaps.c ---- */

/* Call this while the session has no snapshot that it will read tables under. */
extern void read_gaps_between_transactions(void);
/* Whether a gap can concern the running transaction. This is all that a healthy node executes. */
extern bool read_gaps_are_possible(void);
/* Wait until these groups have no gap, or raise 57P03. Returns the gap clock for the next function. */
extern uint64 read_gaps_await(const ReadGroups *groups);
/* Whether one of these groups may have a gap in a snapshot that was taken since that clock. */
extern bool read_gaps_since(const ReadGroups *groups, uint64 clock);
/* READ COMMITTED: wait for the gaps in the query's groups, and renew its snapshot if that helps. */
extern void read_gaps_before_statement(QueryDesc *query);
/* REPEATABLE READ: wait likewise, unless `query` is NULL. Returns true if a new snapshot would help. */
extern bool read_gaps_before_transaction(QueryDesc *query);
/* The transaction's snapshot is final. `is_renewed`: it was taken after the previous function. */
extern void read_gaps_settle_transaction(bool is_renewed);
/* Raise 40001 or 57P03 if the snapshot may have a gap in one of these groups, or of the query's. */
extern void read_gaps_check(Snapshot snapshot, const ReadGroups *groups);
extern void read_gaps_check_query(QueryDesc *query);
/* All of that for COPY TO, which reads under the active snapshot. */
extern void read_gaps_before_copy(const ReadGroups *groups);

/* ---- read_tids.c ---- */

/* Call this when a plan has been started. Raises an error if it may use a ctid of another replica. */
extern void read_tids_started(QueryDesc *query);
/* Correct and note the pg_class.relpages that a started plan reads, also in a parallel worker. */
extern void read_tids_watch_relpages(QueryDesc *query);
/* Turns COPY pg_class TO into the COPY of a query, which is then watched. Returns others as they are. */
extern PlannedStmt *read_tids_rewrite_copy(PlannedStmt *plan);
/* Before a query is planned. A trigger can pass on the ctid of its row without reading a table. */
extern void read_tids_planning(Query *query);

/* ---- read_children.c ---- */

/* If the query searches for the children of a foreign key, give the transaction a part in their groups. */
extern void read_children_before_query(QueryDesc *query);

/* ---- read.c ---- */

/* This transaction has waited for these groups: nothing in the same client message waits for them again. */
extern void read_mark_waited(const ReadGroups *groups);

/* Whether this client message has waited for these groups. */
extern bool read_has_waited(const ReadGroups *groups);
/* Make its next query wait again. */
extern void read_forget_waits(void);
/* READ COMMITTED: wait for the query's local groups, or for all if must_read, and renew its snapshot. */
extern void read_before_statement(QueryDesc *query, bool must_read);
/* READ COMMITTED: whether no outer query runs under this query's snapshot. */
extern bool read_is_renewable(QueryDesc *query);
/* Whether a started query reads under this snapshot. */
extern bool read_is_used_by_query(Snapshot s);
/* Whether read_again_later() is possible for this query. */
extern bool read_may_let_go(QueryDesc *query);
pg_noreturn extern void read_raise_old_snapshot(void);
/* Whether the plan reads replicated tables, and of which groups. Pruned partitions do not count. */
extern bool read_plan_groups(QueryDesc *query, ReadGroups *groups);

/* ---- read_upsert.c ---- */

/* Whether any part of the plan is an INSERT with ON CONFLICT. */
extern bool read_upsert_in_plan(const PlannedStmt *plan);
/* Call this when a plan has been started. */
extern void read_upsert_started(QueryDesc *query);

/* ---- read_change.c ---- */

/* READ COMMITTED: may this statement, which reads, run without waiting? must_read: it calls functions that do. */
extern bool read_change_is_early(QueryDesc *query, bool must_read);
/* Asked once, when it runs: has it not waited? */
extern bool read_change_runs_early(const QueryDesc *query);
/* Before such a statement runs: make its scan skip a row that has a newer version. */
extern void read_change_hide_changed_rows(QueryDesc *query);
/* In PG_CATCH(), of such a statement. ereports 40001 when the error may come of an old row, or that nobody can say so; else it is to be thrown again. */
extern void read_change_failed(void);

/* ---- read_parent.c ---- */

/* READ COMMITTED: whether this query is a foreign key check that may run without waiting. */
extern bool read_parent_is_early(const QueryDesc *query);
/* Call this once, when a query runs. Returns true if it is such a check. */
extern bool read_parent_runs_early(const QueryDesc *query);
/* After such a check has run. If it has found a row, wait until that row is known to be current. */
extern void read_parent_confirm(const QueryDesc *query);
/* An INSERT is about to run. Start the round that its checks will need. */
extern void read_parent_ask_ahead(const QueryDesc *query);

/* ---- read_own.c ---- */

/* This statement of a block is about to change the row with this key. term: as whose leader it does not wait; 0: it waits. */
extern void read_own_begin(const QueryDesc *query, Oid relid, const StringInfoData *key, NdGroupId group, uint64 term);
/* Before every statement, which may have the address of one that never ran. */
extern void read_own_starting(const QueryDesc *query);
/* Behind the run of every statement. */
extern void read_own_ran(const QueryDesc *query);
/* READ COMMITTED: does this statement read nothing but that row? Then it has waited for all that it has to. */
extern bool read_own_suffices(const QueryDesc *query);

/* ---- read_duplicate.c ---- */

/* Before a statement that inserts, and may not have waited. */
extern void read_duplicate_forget(void);
/* In PG_CATCH(), of such a statement: does the error say that a row of a distributed table has its key? Of which group? */
extern bool read_duplicate_failed(NdGroupId *group);
/* Then: raises 40001 if that row is gone by now, and otherwise the same error again. */
pg_noreturn extern void read_duplicate_confirm(NdGroupId group);

/* ---- read_again.c ---- */

/* May this query, about to be started, be ended and planned again when it is to run? */
extern bool read_again_possible(QueryDesc *query);
extern void read_again_later(QueryDesc *query);
/* Calls read_again_later() and returns true if the query can wait for a change of its table's shards. */
extern bool read_again_after_resharding(QueryDesc *query);
extern bool read_again_due(QueryDesc *query);
/* In ExecutorRun: let go, wait, plan and start again. */
extern void read_again(QueryDesc *query);

/* ---- read_schema.c ---- */

/* Returns false if the query is to be planned again (read_again.c). */
extern bool read_schema_before_query(QueryDesc *query, bool must_read);
/* Call these before, during and after the start of a plan. If the last returns true, wait and start again. */
extern void read_schema_before_start(void);
extern void read_schema_note_function(Oid function);
extern bool read_schema_is_used_by(const QueryDesc *query);
/* For a client's utility statement. */
extern void read_schema_before_command(const Node *command);
/* These fail with 40001 if the client's parameters were converted under an old schema. */
extern void read_schema_check_parameters(void);
extern void read_schema_before_run(const QueryDesc *query);
/* The current message is about to fix the snapshot of its transaction. */
extern void read_schema_before_snapshot(void);
/* For a statement that holds no lock, and is about to be planned again. */
extern void read_schema_before_planning(void);
extern void read_schema_before_copy(const CopyStmt *copy);
/* After a wait for group 1: make the catalog caches show what this node has applied. */
extern void read_schema_accept(void);
extern void read_schema_after_abort(void);

/* The portal of the client's utility statement, or NULL. */
extern Portal read_command_portal(void);

/* ---- read_snapshot.c ---- */

/* READ COMMITTED: exchange the query's snapshot for a new one; only if read_is_renewable(). */
extern void read_renew_statement(QueryDesc *query);
/* Give the query a copy of `source`, or a new snapshot if that is NULL, at any isolation level. */
extern void read_replace_snapshot(QueryDesc *query, Snapshot source);
/* A copy that is not registered. Registering or pushing it makes another copy. */
extern Snapshot read_snapshot_copy(Snapshot s, MemoryContext memory);
/* Whether `s` shows a transaction that `other` does not. */
extern bool read_snapshot_shows_more(Snapshot s, Snapshot other);
/*
 * REPEATABLE READ: make the transaction's snapshot and the running statement's copies of it name a
 * view, and show what `source` shows, unless that is NULL. `source` must outlive them.
 */
extern void read_snapshot_install(QueryDesc *query, Snapshot source, uint32 view_id);
/* The same for all active snapshots. Call it only after read_renew_transaction() has succeeded. */
extern void read_snapshot_install_active(Snapshot source, uint32 view_id);

/* In speculativeToken, which MVCC snapshots do not use and copies keep. Any other value is a view. */
#define READ_HAS_WAITED 0x6e647265
#define READ_NEEDS_ALL_GROUPS 0x6e647266	/* read_stable.c */

/*
 * READ COMMITTED: this snapshot shows what a strong read of these groups has to see. If they are all
 * groups, nothing nested under it waits, whatever message it runs in.
 */
extern void read_snapshot_mark(Snapshot s, const ReadGroups *groups);
extern bool read_snapshot_is_marked(Snapshot s);
/* The statement under this one has waited: of the rest of the client message, what is older does not show enough. */
extern void read_snapshot_keep(Snapshot s);
extern bool read_snapshot_is_old(Snapshot s);
/*
 * READ COMMITTED: a query nested under the snapshot of an outer one that has read nothing distributed
 * gets a new snapshot, the stand-in. Call this after a wait for all groups.
 */
extern void read_create_stand_in(QueryDesc *query);
/* If the query's snapshot has a stand-in, give the query that one and return true. */
extern bool read_use_stand_in(QueryDesc *query);
/* Call this after LOCK TABLE, which can assign a transaction ID before the first snapshot. */
extern void read_snapshot_note_early_xid(void);
/* Whether a SERIALIZABLE transaction may have written. PostgreSQL's SSI ties its writes to its snapshot. */
extern bool read_snapshot_is_tied_to_writes(void);
/* REPEATABLE READ: take the transaction's snapshot anew. query is NULL before a utility statement. False when somebody else holds it. */
extern bool read_renew_transaction(QueryDesc *query);
/* READ COMMITTED: the snapshot that a utility statement of this portal scans under. */
extern void read_renew_portal(Portal portal);
/* The same for a utility statement that a function may have issued. */
extern void read_renew_active_snapshot(void);

#endif
