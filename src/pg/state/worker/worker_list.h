/*
 * worker_list.h: the table of all kinds of background workers. To add a worker, add a row here,
 * define its main function as a WorkerMain, and call worker_start() (workers.h).
 *
 * A row has the name of its WorkerKind, the name in pg_stat_activity, the main function, and the
 * fields of WorkerRow. A comment gives the source file below src/pg and the worker's job. The file
 * that includes this one defines WORKER(), so there is no include guard.
 */
#ifndef WORKER
#define WORKER(...)
#endif
/* clang-format off */

/* For workers that retry later instead of waiting for a lock. */
#define NO_WAIT "lock_timeout=10"
/* PostGIS's script refuses to run while pgaudit logs, which a client can turn off only locally. */
#define REPLAY "session_replication_role=replica, check_function_bodies=off, DateStyle=ISO, " \
	"IntervalStyle=postgres, extra_float_digits=3, pgaudit.log=none"
/* PostgreSQL calls index functions itself, and their queries must be filtered instead of refused. */
#define LOCAL_BUILD "nodedb.replicate_ddl=off, row_security=on"

/* ---- Workers that run all the time ---- */

/* raft_worker/worker.c: runs all Raft groups, the lock service, the log store and the transport. */
WORKER(RAFT, "nodedb raft worker", nodedb_raft_worker_main,
	   .library = "nodedb_worker", .restart = RESTART_ALWAYS, .polls_shutdown = true)
/* apply/applier.c: replays log entries, and holds table locks for other nodes. */
WORKER(APPLIER, "nodedb applier", nodedb_applier_main,
	   .connection = CONNECT_GIVEN, .stored = STORED_FOR_USER_CODE, .fixed = REPLAY)
/* apply/guard.c: aborts local transactions that block the applier, and tracks WAL flushes. */
WORKER(GUARD, "nodedb guard", nodedb_guard_main,
	   .polls_shutdown = true)
/* housekeeping.c: allocates sequence ranges, runs periodic tasks and starts many other workers. */
WORKER(LEASES, "nodedb leases", nodedb_lease_worker_main,
	   .connection = CONNECT_GIVEN, .restart = RESTART_ALWAYS, .awaits_membership = true,
	   .fixed = NO_WAIT)
/* decoding/slot_sync.c: keeps local replication slots in step with the cluster's. */
WORKER(SLOTS, "nodedb slots", nodedb_slots_main,
	   .connection = CONNECT_GIVEN, .restart = RESTART_ALWAYS, .awaits_membership = true)
/* operate/http/worker.c: answers health checks, which must not fail during a long recovery. */
WORKER(HTTP, "nodedb http", nodedb_http_main,
	   .library = "nodedb_http", .restart = RESTART_BEFORE_RECOVERY, .polls_shutdown = true)

/* ---- The applier's helpers ---- */

/* apply/parallel_worker.c: replays a run of consecutive tickets when the applier has a backlog. */
WORKER(PARALLEL_APPLIER, "nodedb parallel applier", nodedb_parallel_applier_main,
	   .connection = CONNECT_GIVEN, .stored = STORED_FOR_USER_CODE,
	   .fixed = REPLAY ", lock_timeout=50")
/* apply/bulk.c: applies a large transaction or a schema change before it commits. */
WORKER(BULK_APPLIER, "nodedb bulk applier", nodedb_bulk_main,
	   .connection = CONNECT_GIVEN, .stored = STORED_FOR_USER_CODE, .fixed = REPLAY)
/* apply/prefetch_worker.c: requests the pages of entries that the applier has not reached. */
WORKER(PREFETCHER, "nodedb prefetcher", nodedb_prefetcher_main,
	   .connection = CONNECT_GIVEN, .stored = STORED_FOR_USER_CODE, .fixed = REPLAY)
/* apply/visits.c: waits in PostgreSQL's lock queue for another node's table lock. */
WORKER(LOCK_QUEUE, "nodedb queue worker", nodedb_queue_worker_main,
	   .connection = CONNECT_SHARED, .exits_quietly = true)
/* apply/vacuum_pacer.c: waits for VACUUM's truncation. Its deadlock check would cancel autovacuum. */
WORKER(VACUUM_PACER, "nodedb vacuum pacer", nodedb_vacuum_pacer_main,
	   .connection = CONNECT_SHARED, .exits_quietly = true, .fixed = "deadlock_timeout=1h")

/* ---- Workers that act for a session ---- */

/*
 * scale/branch/worker.c: stores and reads rows for a transaction on a node without a replica. A
 * parallel worker would wait forever for a table lock that the applier lends to the branch.
 */
WORKER(BRANCH, "nodedb branch", nodedb_branch_main,
	   .connection = CONNECT_GIVEN, .prepare = "nodedb_branch_prepare", .acts_for_session = true,
	   .stored = STORED_FOR_USER_CODE,
	   .fixed = "gin_fuzzy_search_limit=0, max_parallel_maintenance_workers=0")
/* ddl/index_concurrent.c: runs this node's share of CREATE INDEX CONCURRENTLY. */
WORKER(INDEX_BUILDER, "nodedb index builder", nodedb_index_builder_main,
	   .connection = CONNECT_GIVEN, .acts_for_session = true, .stored = STORED_FOR_USER_CODE,
	   .fixed = LOCAL_BUILD ", synchronous_commit=local")
/* shards/builder.c: copies a table into its future shards while writes continue. */
WORKER(SHARD_BUILDER, "nodedb shard builder", nodedb_shard_builder_main,
	   .connection = CONNECT_GIVEN, .acts_for_session = true, .stored = STORED_FOR_USER_CODE,
	   .fixed = LOCAL_BUILD ", default_tablespace=")
/*
 * ddl/role/role_relay_worker.c: replicates the role commands of a node-local database, and commits
 * CREATE DATABASE and DROP DATABASE. The session logs its errors.
 */
WORKER(ROLE_COMMANDS, "nodedb role commands", nodedb_role_worker_main,
	   .connection = CONNECT_HOME, .prepare = "nodedb_role_worker_prepare", .acts_for_session = true,
	   .fixed = "log_min_messages=fatal, nodedb.replicate_ddl=on, nodedb.read_consistency=strong, "
				"synchronous_commit=local")
/* state/worker/databases_run.c: calls a function. Its hook sees only errors that are logged. */
WORKER(DATABASE_TASK, "nodedb database task", nodedb_database_call_main,
	   .connection = CONNECT_GIVEN, .prepare = "nodedb_database_call_prepare",
	   .acts_for_session = true, .stored = STORED_FOR_USER_CODE,
	   .fixed = "log_min_messages=warning")

/* ---- Other services ---- */

/* ddl/database/database_build.c: copies a template before CREATE DATABASE commits. */
WORKER(DATABASE_BUILDER, "nodedb database builder", nodedb_database_builder_main,
	   .connection = CONNECT_HOME, .exits_quietly = true)
/* operate/backup/worker.c: archives the WAL and runs pgBackRest while it is this node's turn. */
WORKER(BACKUP, "nodedb backup", nodedb_backup_main,
	   .connection = CONNECT_HOME, .exits_quietly = true, .fixed = "lock_timeout=5s")
/* notify/notifier.c: delivers notifications from other nodes to local listeners. */
WORKER(NOTIFIER, "nodedb notifier", nodedb_notifier_main,
	   .connection = CONNECT_GIVEN)
/* call/worker.c: serves other nodes' calls that need catalogs, such as those about sessions. */
WORKER(SESSIONS, "nodedb sessions", nodedb_sessions_main,
	   .connection = CONNECT_SHARED)
/* decoding/barrier.c: commits the transactions that fix the order of a change stream. */
WORKER(BARRIERS, "nodedb stream barriers", nodedb_barriers_main,
	   .connection = CONNECT_GIVEN)
/* scale/moves/mover.c: loads and drops this node's rows of a data group. */
WORKER(MOVER, "nodedb replica mover", nodedb_mover_main,
	   .connection = CONNECT_HOME, .stored = STORED_FOR_USER_CODE, .fixed = REPLAY)
/* scale/remote/statistics_worker.c: repeats other nodes' ANALYZE, and covers remote tables. */
WORKER(STATISTICS, "nodedb statistics", nodedb_statistics_main,
	   .connection = CONNECT_GIVEN, .exits_quietly = true, .stored = STORED_FOR_USER_CODE,
	   .fixed = NO_WAIT)

/* ---- Joining or creating a cluster automatically ---- */

/* admin/assembler.c: starts the steps below until the server is a member, and then exits. */
WORKER(ASSEMBLER, "nodedb assembler", nodedb_assembler_main,
	   .connection = CONNECT_NONE, .restart = RESTART_ALWAYS)
/* admin/assembler.c: creates the home database, or asks the peers and acts on their answers. */
WORKER(ASSEMBLY_STEP, "nodedb assembly step", nodedb_assembly_step_main,
	   .connection = CONNECT_GIVEN, .fixed = "synchronous_commit=local")

/* ---- Cleanup ---- */

/* worker_tasks.c: finds unfinished work in idle databases after a restart. */
WORKER(SURVEY, "nodedb survey", nodedb_survey_main,
	   .connection = CONNECT_HOME, .prepare = "nodedb_survey_prepare", .fixed = NO_WAIT)
/* ddl/database/database_cleanup.c: removes the files of dropped and unfinished databases. */
WORKER(DATABASE_CLEANUP, "nodedb database cleanup", nodedb_database_cleanup_main,
	   .connection = CONNECT_HOME)
/* ddl/token_sweep.c: removes the records of dropped objects that no row refers to. */
WORKER(TOKEN_SWEEP, "nodedb token sweep", nodedb_token_sweep_main,
	   .connection = CONNECT_GIVEN, .fixed = NO_WAIT)

/* ---- Comparison and repair ---- */

/* operate/compare/coordinator.c: coordinates a comparison of the tables on all nodes. */
WORKER(COMPARER, "nodedb comparer", nodedb_compare_coordinator_main,
	   .connection = CONNECT_GIVEN, .stored = STORED_FOR_USER_CODE, .fixed = NO_WAIT)
/* operate/compare/queue.c: extends a comparison to the other replicated databases. */
WORKER(COMPARISON_QUEUE, "nodedb comparison queue", nodedb_compare_queue_main,
	   .connection = CONNECT_HOME, .fixed = NO_WAIT)
/* operate/compare/reader.c: reads this node's rows for a comparison. */
WORKER(READER, "nodedb reader", nodedb_compare_reader_main,
	   .connection = CONNECT_GIVEN, .stored = STORED_FOR_USER_CODE, .fixed = NO_WAIT)
/* operate/repair/worker.c: takes damaged tables out of service and repairs their rows. */
WORKER(REPAIR, "nodedb repair", nodedb_repair_main,
	   .connection = CONNECT_GIVEN, .stored = STORED_FOR_USER_CODE, .fixed = NO_WAIT)
/* operate/repair/index_rebuild.c: rebuilds the indexes that the applier has set aside. */
WORKER(INDEX_REBUILDER, "nodedb index rebuilder", nodedb_index_rebuilder_main,
	   .connection = CONNECT_GIVEN, .stored = STORED_FOR_USER_CODE)

/* ---- Node copies ---- */

/* raft_worker/sender.c: sends a node copy. */
WORKER(COPY_SENDER, "nodedb copy sender", nodedb_copy_sender_main,
	   .library = "nodedb_worker", .connection = CONNECT_SHARED)
/* operate/copy/receiver.c: receives a node copy and prepares it. */
WORKER(COPY_RECEIVER, "nodedb copy receiver", nodedb_copy_receiver_main,
	   .connection = CONNECT_HOME)
/* operate/copy/room.c: finds out whether a node copy would fit on this node's full disk. */
WORKER(COPY_PLANNER, "nodedb copy planner", nodedb_copy_planner_main,
	   .connection = CONNECT_HOME)
/* operate/copy/own.c, room.c: a database task that examines or discards what a copy replaces. */
WORKER(COPY_INSPECTOR, "nodedb copy inspector", nodedb_database_call_main,
	   .connection = CONNECT_GIVEN, .prepare = "nodedb_database_call_prepare",
	   .fixed = "log_min_messages=warning")
/* operate/copy/receiver.c: removes the files that a node copy has replaced. */
WORKER(COPY_CLEANER, "nodedb copy cleaner", nodedb_copy_cleaner_main,
	   .connection = CONNECT_NONE)

/* clang-format on */
#undef NO_WAIT
#undef REPLAY
#undef LOCAL_BUILD
#undef WORKER
