/*
 * init.c: what the preloaded library adds to the server, in one place: settings, shared memory, hooks, processes.
 *
 * Invariants:
 * 1. Nothing here, and nothing this library links, starts a thread or loads gRPC: backends fork from a process that has neither.
 * 2. Every hook calls the one that it found. So the last one installed runs first, and the order of the calls below is the order of the hooks.
 *
 * Who runs when, outermost first. What stands above "others" is installed when all libraries of shared_preload_libraries are loaded, so that their hooks are inside.
 *
 *   ProcessUtility
 *     adoption/sessions.c      applies the stored settings that have changed since the session began (also post_parse_analyze)
 *     retry/retry.c            sees everything that an attempt does, to know whether it may run again
 *     witness.c                refuses COPY and LISTEN on a witness
 *     largeobject/owner.c      writes down what became of a large object's owner, rights and comment
 *     session/foreign.c        notes COPY and TRUNCATE of foreign tables
 *     apply/maintenance.c      says that a command holds locks which the applier needs; words its end
 *     others
 *     session/drain_exit.c     ends the session of a drained node before a new transaction (also ExecutorStart)
 *     ddl/restore.c            refuses what a node cannot do without, before the log hears of the command
 *     ddl/hook.c               reserves and records the command; what is inside sees the catalogs of its place in the log
 *     sequence/utility.c       has the command draw the cluster's values
 *     notify/capture.c         NOTIFY goes into the log, LISTEN has a process that hears other nodes
 *     advisory/held.c          DISCARD ALL gives back the cluster's advisory locks, too
 *     session/read.c           waits for what the command has to see
 *     remote/analyze.c         fetches the statistics of remote tables after ANALYZE
 *     transaction_limits.c     who sets a limit has an administrator's right to lower it
 *     ddl/type_oids.c          gives new types the OIDs that the command's record names
 *   ExecutorStart, ExecutorRun, ExecutorFinish, ExecutorEnd
 *     retry/retry.c            runs the whole statement again, so all others see each attempt (Start, Run, Finish, End)
 *     witness.c                refuses reads of replicated data on a witness (Start)
 *     session/foreign.c        notes writes to foreign tables (Run)
 *     others
 *     sequence/ordered.c       gives back unused sequence values when the outermost statement ends (Run, Finish)
 *     session/session.c        locks, isolation level, who was told to give way (Start); releases unused row locks (Run)
 *     session/read.c           waits for what the statement has to see, and renews its snapshot (Start, Run)
 *   object_access: each looks at what has happened, after the one inside it
 *     retry/retry.c, largeobject/capture.c, others, ddl/protect.c, ddl/touched.c, sequence/utility.c, session/read.c, util/rights_check.c, ddl/type_oids.c
 *   planner
 *     activity/xids.c          reports statements that rely on transaction IDs across nodes (planner)
 *     sequence/rewrite.c       calls of nextval() and its like become the cluster's
 *   needs_fmgr, fmgr
 *     util/function_calls.c    calls its watchers in the order that its header lists
 *   ClientAuthentication
 *     session/start.c          nobody is let in to tables that are behind
 *     decoding/walsender.c       who sends changes says of his positions whose they are
 *   emit_log
 *     witness.c                says that a missing object may exist on the data nodes
 *     session/session.c        an error that the guard has caused says so, a deadlock across nodes too
 *
 * Callbacks of transactions run newest first, too: leases are published (sequence/) before the turnstile moves (session/).
 */
#include "nodedb.h"

#include "operate/adoption/adoption.h"
#include "state/member/adoption_state.h"
#include "advisory/advisory.h"
#include "apply/maintenance.h"
#include "apply/prefetch.h"
#include "apply/parallel.h"
#include "state/applier/aside_list.h"
#include "state/replica/automatic_moves.h"
#include "activity/mailbox.h"
#include "activity/xids.h"
#include "state/worker/workers.h"
#include "bulk.h"
#include "state/commit/preparation.h"
#include "ddl/definitions.h"
#include "state/commit/early_chunks.h"
#include "state/commit/order_gaps.h"
#include "capture/parallel_reads.h"
#include "worker_tasks.h"
#include "operate/compare/compare.h"
#include "state/member/damage.h"
#include "operate/copy/copy.h"
#include "operate/copy/takeover.h"
#include "ddl/catalog_guard.h"
#include "ddl/ddl.h"
#include "ddl/named_objects.h"
#include "ddl/type_oids.h"
#include "state/member/health.h"
#include "state/commit/commit_latency.h"
#include "state/commit/throttle.h"
#include "state/member/http_listen.h"
#include "largeobject/largeobject.h"
#include "state/commit/lock_sessions.h"
#include "locks/owner.h"
#include "state/replica/move_state.h"
#include "scale/moves/moves.h"
#include "state/member/node_keys.h"
#include "state/commit/notifications.h"
#include "notify/notify.h"
#include "retry/retry.h"
#include "tableam/replayed_code.h"
#include "util/rights.h"
#include "state/commit/read_index.h"
#include "state/commit/schema_version.h"
#include "sequence/sequence.h"
#include "session/drain_exit.h"
#include "session/foreign.h"
#include "session/session.h"
#include "shards/online.h"
#include "shmem.h"
#include "stop_event.h"
#include "state/commit/slow_commits.h"
#include "state/commit/transaction_limits.h"
#include "scale/pushdown/pushdown.h"
#include "scale/remote/link_port.h"
#include "scale/remote/remote.h"
#include "scale/remote/storage.h"
#include "state/replica/replicas.h"
#include "state/replica/cluster_snapshot_internal.h"
#include "state/replica/routes.h"
#include "session/local_writers.h"
#include "state/replica/snapshot_history.h"
#include "state/commit/request_buffer.h"
#include "state/commit/turnstile.h"
#include "decoding/decoding.h"
#include "state/commit/voided.h"
#include "state/member/witness.h"
#include "state/worker/worker_slots.h"

#include "fmgr.h"
#include "access/xlog.h"
#include "miscadmin.h"
#include "utils/guc.h"

PG_MODULE_MAGIC;

void		_PG_init(void);

static const ShmemModule modules[] = {
	{retry_limits_size, retry_limits_init},
	{turnstile_shmem_size, turnstile_shmem_init},
	{request_buffer_shmem_size, request_buffer_shmem_init, request_buffer_pool_size},
	{replicas_shmem_size, replicas_shmem_init},
	{cluster_snapshot_shmem_size, cluster_snapshot_shmem_init},
	{order_gaps_shmem_size, order_gaps_shmem_init},
	{snapshot_history_shmem_size, snapshot_history_shmem_init},
	{local_writers_shmem_size, local_writers_shmem_init},
	{routes_shmem_size, routes_shmem_init},
	{link_shmem_size, link_shmem_init, link_rings_size},
	{move_shmem_size, move_shmem_init},
	{remote_counters_shmem_size, remote_counters_shmem_init},
	{bulk_shmem_size, bulk_shmem_init},
	{preparation_shmem_size, preparation_shmem_init},
	{early_chunks_shmem_size, early_chunks_shmem_init},
	{parallel_shmem_size, parallel_shmem_init},
	{voided_shmem_size, voided_shmem_init},
	{ddl_shards_shmem_size, ddl_shards_shmem_init},
	{schema_version_shmem_size, schema_version_shmem_init},
	{maintenance_shmem_size, maintenance_shmem_init},
	{prefetch_shmem_size, prefetch_shmem_init},
	{stop_event_shmem_size, stop_event_shmem_init},
	{adoption_shmem_size, adoption_shmem_init},
	{health_shmem_size, health_shmem_init},
	{throttle_shmem_size, throttle_shmem_init},
	{commit_latency_shmem_size, commit_latency_shmem_init},
	{http_listen_shmem_size, http_listen_shmem_init},
	{node_keys_shmem_size, node_keys_shmem_init},
	{witness_shmem_size, witness_shmem_init},
	{lock_sessions_shmem_size, lock_sessions_shmem_init},
	{mailbox_shmem_size, mailbox_shmem_init, NULL, MAILBOX_LOCK},
	{lock_shared_size, lock_shared_init},
	{notifications_shmem_size, notifications_shmem_init},
	{copy_shmem_size, copy_shmem_init},
	{parallel_reads_shmem_size, parallel_reads_shmem_init},
	{read_index_shmem_size, read_index_shmem_init},
	{worker_tasks_shmem_size, worker_tasks_shmem_init},
	{compare_shmem_size, compare_shmem_init},
	{damage_shmem_size, damage_shmem_init},
	{aside_list_shmem_size, aside_list_shmem_init},
	{type_oids_shmem_size, type_oids_shmem_init},
	{slots_shmem_size, slots_shmem_init},
	{sequence_shmem_size, sequence_shmem_init, sequence_shmem_entries, SEQUENCE_LOCK},
	{NULL}
};

/* ---- hooks, innermost first ---- */

static void
install_inner_hooks(void)
{
	type_oids_init();
	rights_check_init();
	replayed_code_init();
	index_aside_init();
	walsender_init();
	remote_init();
	pushdown_init();
	local_writers_init();
	session_init();
	start_init();
	throttle_init();
	sequence_init();
	xids_init();
	advisory_init();
	notify_init();
	ddl_shards_init();
	ddl_init();
	named_objects_init();
	definitions_init();
	ddl_restore_init();
	drain_exit_init();
}

static void
install_outer_hooks(void)
{
	moves_init();				/* its pre-commit callback must run before that of session/ */
	maintenance_init();
	foreign_init();
	largeobject_init();
	witness_init();
	adoption_init();
	catalog_guard_init();		/* it must enclose the utility hooks that write catalogs */
	retry_init();				/* its executor hooks must be the outermost, or nothing is retried */
}

void
_PG_init(void)
{
	if (!process_shared_preload_libraries_in_progress)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("nodedb must be loaded at server start"),
				 errhint("Add nodedb to shared_preload_libraries and restart the server.")));

	takeover_init();			/* nothing has read the tables yet */
	nodedb_guc_init();
	worker_slots_reserve();
	transaction_limits_init();
	slow_commits_init();		/* before the session's callback, so that it runs after that */
	nodedb_shmem_init(modules, install_outer_hooks);
	install_inner_hooks();
	worker_register(WORKER_LEASES);
	if (wal_level >= WAL_LEVEL_LOGICAL)
		worker_register(WORKER_SLOTS);
	worker_register(WORKER_RAFT);
	http_listen_init();

	/* This must come last, because it discards the configured values of settings that are not defined yet. */
	MarkGUCPrefixReserved("nodedb");
}
