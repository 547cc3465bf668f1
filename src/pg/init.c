/*
 * init.c: what the preloaded library adds to the server: settings, shared memory, hooks and processes.
 *
 * Invariant: nothing here, and nothing this library links, starts a thread or loads gRPC: backends fork from a process that has neither.
 */
#include "nodedb.h"

#include "hooks.h"
#include "state/member/conversion.h"
#include "state/member/major_upgrade.h"
#include "state/member/adoption_state.h"
#include "advisory/advisory.h"
#include "redirect/redirect.h"
#include "apply/maintenance.h"
#include "state/applier/give_way.h"
#include "apply/prefetch.h"
#include "apply/parallel.h"
#include "state/applier/aside_list.h"
#include "state/replica/automatic_moves.h"
#include "state/member/mailbox.h"
#include "state/worker/database_builders.h"
#include "state/worker/libraries.h"
#include "state/worker/workers.h"
#include "bulk.h"
#include "state/commit/preparation.h"
#include "ddl/definitions.h"
#include "state/commit/early_chunks.h"
#include "state/commit/order_gaps.h"
#include "capture/parallel_reads.h"
#include "transaction_end.h"
#include "worker_tasks.h"
#include "operate/backup/backup.h"
#include "operate/compare/compare.h"
#include "state/member/damage.h"
#include "operate/copy/copy.h"
#include "operate/copy/takeover.h"
#include "operate/settings/settings.h"
#include "ddl/catalog_guard.h"
#include "ddl/ddl.h"
#include "ddl/named_objects.h"
#include "ddl/type_oids.h"
#include "state/member/health.h"
#include "state/commit/commit_latency.h"
#include "state/commit/throttle.h"
#include "state/member/http_listen.h"
#include "state/commit/lock_sessions.h"
#include "locks/owner.h"
#include "state/replica/move_state.h"
#include "state/member/node_keys.h"
#include "state/commit/notifications.h"
#include "retry/retry.h"
#include "state/commit/read_index.h"
#include "state/commit/schema_version.h"
#include "sequence/sequence.h"
#include "session/session.h"
#include "shards/online.h"
#include "state/replica/resharded.h"
#include "shmem.h"
#include "stop_event.h"
#include "state/commit/transaction_limits.h"
#include "scale/keys/keys.h"
#include "scale/pushdown/pushdown.h"
#include "scale/remote/lanes.h"
#include "scale/remote/link_port.h"
#include "scale/remote/read_spread.h"
#include "scale/remote/remote.h"
#include "scale/remote/storage.h"
#include "state/replica/replicas.h"
#include "state/replica/cluster_snapshot_internal.h"
#include "state/replica/routes.h"
#include "state/replica/size_notes.h"
#include "session/local_writers.h"
#include "state/replica/snapshot_history.h"
#include "state/commit/request_batch.h"
#include "state/commit/request_buffer.h"
#include "state/commit/turnstile.h"
#include "decoding/barrier.h"
#include "decoding/consumers.h"
#include "state/commit/voided.h"
#include "state/commit/wal_level.h"
#include "state/member/assembly.h"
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
	{read_spread_shmem_size, read_spread_shmem_init},
	{routes_shmem_size, routes_shmem_init},
	{size_notes_shmem_size, size_notes_shmem_init},
	{link_shmem_size, link_shmem_init, link_rings_size},
	{lanes_shmem_size, lanes_shmem_init},
	{move_shmem_size, move_shmem_init},
	{remote_counters_shmem_size, remote_counters_shmem_init},
	{bulk_shmem_size, bulk_shmem_init},
	{preparation_shmem_size, preparation_shmem_init},
	{early_chunks_shmem_size, early_chunks_shmem_init},
	{parallel_shmem_size, parallel_shmem_init},
	{voided_shmem_size, voided_shmem_init},
	{ddl_shards_shmem_size, ddl_shards_shmem_init},
	{resharded_shmem_size, resharded_shmem_init},
	{schema_version_shmem_size, schema_version_shmem_init},
	{maintenance_shmem_size, maintenance_shmem_init},
	{give_way_shmem_size, give_way_shmem_init},
	{prefetch_shmem_size, prefetch_shmem_init},
	{stop_event_shmem_size, stop_event_shmem_init},
	{adoption_shmem_size, adoption_shmem_init},
	{health_shmem_size, health_shmem_init},
	{throttle_shmem_size, throttle_shmem_init},
	{commit_latency_shmem_size, commit_latency_shmem_init},
	{http_listen_shmem_size, http_listen_shmem_init},
	{node_keys_shmem_size, node_keys_shmem_init},
	{major_upgrade_shmem_size, major_upgrade_shmem_init},
	{witness_shmem_size, witness_shmem_init},
	{lock_sessions_shmem_size, lock_sessions_shmem_init},
	{mailbox_shmem_size, mailbox_shmem_init, NULL, MAILBOX_LOCK},
	{database_builders_shmem_size, database_builders_shmem_init},
	{lock_shared_size, lock_shared_init},
	{notifications_shmem_size, notifications_shmem_init},
	{copy_shmem_size, copy_shmem_init},
	{parallel_reads_shmem_size, parallel_reads_shmem_init},
	{request_batch_shmem_size, request_batch_shmem_init},
	{read_index_shmem_size, read_index_shmem_init},
	{worker_tasks_shmem_size, worker_tasks_shmem_init},
	{settings_shmem_size, settings_shmem_init},
	{backup_shmem_size, backup_shmem_init},
	{compare_shmem_size, compare_shmem_init},
	{damage_shmem_size, damage_shmem_init},
	{aside_list_shmem_size, aside_list_shmem_init},
	{type_oids_shmem_size, type_oids_shmem_init},
	{consumers_shmem_size, consumers_shmem_init},
	{barrier_shmem_size, barrier_shmem_init},
	{sequence_shmem_size, sequence_shmem_init, sequence_shmem_entries, SEQUENCE_LOCK},
	{NULL}
};

void
_PG_init(void)
{
	if (!process_shared_preload_libraries_in_progress)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("nodedb must be loaded at server start"),
				 errhint("Add nodedb to shared_preload_libraries and restart the server.")));

	if (conversion_init())
	{
		hooks_install_for_conversion();
		return;
	}
	takeover_init();			/* nothing has read the tables yet */
	libraries_init();
	nodedb_guc_init();
	worker_slots_reserve();
	wal_level_raise();
	nodedb_shmem_init(modules);
	redirect_init();
	hooks_install();
	transaction_end_install();

	/* These register callbacks with PostgreSQL or with lower layers. Their order does not matter. */
	advisory_init();
	backup_relocate_tablespaces();
	catalog_guard_init();
	ddl_shards_init();
	definitions_init();
	key_lookup_init();
	named_objects_init();
	position_init();
	pushdown_init();
	remote_init();
	retry_init();
	session_init();
	type_oids_init();

	worker_register(WORKER_LEASES);
	if (wal_level >= WAL_LEVEL_LOGICAL)
		worker_register(WORKER_SLOTS);
	worker_register(WORKER_RAFT);
	http_listen_init();
	assembly_init();

	/* This must come last, because it discards the configured values of settings that are not defined yet. */
	MarkGUCPrefixReserved("nodedb");
}
