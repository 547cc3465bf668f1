/*
 * worker.c: the background worker that runs the node: its life and its loop.
 *
 * It owns the log store, the transport and the node driver; it has no database connection and takes no PostgreSQL lock but the two of shmem.h.
 * Everything it learns it tells through shared memory. Threads: the transport's and the log's, which touch nothing of PostgreSQL.
 *
 * Life: no identity file -> wait for init_cluster() or join_cluster(); identity file -> check it, take a higher incarnation, open the log, start
 * applier and guard, wait until the applier has read the ledger, run.
 *
 * An error before the node runs harms nobody. What may pass (an address that is not configured yet, a port in use, a name that does not resolve, a full disk) is tried
 * again until it has; what only people can change (identity, damage, settings) ends the attempt, and status() says why.
 *
 * A later error that reaches the main function is treated like a server crash (exit code 2): tickets in shared memory would have no issuer, so
 * PostgreSQL reinitialises everything, and the log is replayed (docs/internals/rules.md, "A worker that dies").
 */
#include "worker.h"
#include "adopt_server.h"
#include "util/monotonic.h"
#include "state/member/witness.h"
#include "lock_host.h"
#include "state/commit/request_batch.h"
#include "state/commit/sequence_holder.h"
#include "shutdown_signal.h"
#include "snapshot_host.h"
#include "changes.h"
#include "chunks.h"
#include "prepare.h"
#include "launcher.h"
#include "link_relay.h"
#include "copies.h"
#include "operate/copy/copy.h"
#include "util/malloc_policy.h"
#include "disputes.h"
#include "flow_control.h"
#include "join_answer.h"
#include "keys.h"
#include "move_host.h"
#include "survey_host.h"
#include "witness_host.h"

#include "node/address.h"
#include "node/attributes.h"
#include "node/copy_checkpoint.h"
#include "transport/detour.h"

#include "util/activity.h"
#include "state/member/health.h"
#include "state/member/listen_address.h"
#include "state/member/zone.h"
#include "state/member/membership.h"
#include "state/worker/workers.h"
#include "state/worker/libraries.h"
#include "wait.h"

#include <fcntl.h>
#include <sys/file.h>
#include <time.h>
#include <unistd.h>

#include "access/xlog.h"
#include "access/xlogrecovery.h"
#include "common/pg_prng.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "postmaster/interrupt.h"
#include "postmaster/postmaster.h"
#include "storage/fd.h"
#include "storage/ipc.h"
#include "storage/procsignal.h"
#include "tcop/tcopprot.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/wait_event.h"

PG_MODULE_MAGIC;

#define RETRY_MS 2000			/* between two attempts to start */
#define SAY_AGAIN_MS 60000		/* ... of which the log tells again after so long */

RaftWorker	rw;

void
raft_worker_log(void *ctx, int level, const char *text)
{
	elog(level >= 2 ? WARNING : level == 1 ? LOG : DEBUG1, "nodedb: %s", text);
}

/* ---- callbacks of transport and node ---- */

static void
on_frame(void *ctx, NdNodeId from, const uint8_t *data, size_t len)
{
	if (rw.node)
		node_frame(rw.node, from, data, len);
}

static void
on_peer_up(void *ctx, NdNodeId peer, uint32_t incarnation)
{
	elog(LOG, "nodedb: connected to node %u (incarnation %u)", peer, incarnation);
	rw.changed = true;
	if (rw.node)
		node_peer_up(rw.node, peer, incarnation);
}

static void
on_peer_down(void *ctx, NdNodeId peer)
{
	elog(LOG, "nodedb: lost the connection to node %u", peer);
	rw.changed = true;
	if (rw.node)
		node_peer_down(rw.node, peer);
}

static void
on_refused(void *ctx, const char *peer_address, const char *text)
{
	elog(WARNING, "nodedb: connection with %s refused: %s", peer_address, text);
	keys_note_refusal(peer_address, text);
	command_peer_refused(peer_address, text);
}

static void
on_removed(void *ctx)
{
	removal_check_note_removed();
}

static void
on_changed(void *ctx)
{
	rw.changed = true;
}

static uint64_t
applied(void *ctx, NdGroupId group)
{
	return group < nodedb_shared->max_groups ? nodedb_watermark(group) : 0;
}

static const char *
none_if_empty(const char *s)
{
	return s != NULL && s[0] != '\0' ? s : NULL;
}

/* An existing member only warns about its key and certificate, because a rolling upgrade must not stop it for files that an earlier release accepted. */
static Transport *
open_port(NdNodeId self, uint64 cluster_id, uint32 incarnation, const char *listen, bool is_new_member)
{
	TransportConfig config;
	DetourConfig detour = {.create_links = transport_tcp_create};
	TransportCallbacks callbacks;
	Transport  *t = NULL;
	char		error[512] = "";
	NdStatus	status;

	memset(&config, 0, sizeof(config));
	config.cluster_id = cluster_id;
	config.self = self;
	config.incarnation = incarnation;
	config.listen = listen;
	config.address = listen_address_advertised();
	config.tls_cert_file = none_if_empty(nodedb_tls_cert_file);
	config.tls_key_file = none_if_empty(nodedb_tls_key_file);
	config.tls_ca_file = none_if_empty(nodedb_tls_ca_file);
	config.tls_strict = is_new_member;
	config.send_queue_bytes_max = 64 << 20;
	config.grpc = nodedb_transport == TRANSPORT_GRPC;
	config.grpc_library = libraries_lasting_path("nodedb_grpc");
	config.keepalive_ms = 1000;
	keys_configure(&config);
	memset(&callbacks, 0, sizeof(callbacks));
	callbacks.frame = on_frame;
	callbacks.peer_up = on_peer_up;
	callbacks.peer_down = on_peer_down;
	callbacks.refused = on_refused;
	callbacks.request = command_request;
	callbacks.join_request = command_join_request;
	callbacks.removed = on_removed;
	callbacks.member_called = survey_host_member_called;
	callbacks.answer = command_answer;
	callbacks.log = raft_worker_log;
	/* A detour should be in place before an election starts, and before the silent link is closed. */
	detour.stall_ticks = Max(120, Min(nodedb_election_timeout / 2, (int) config.keepalive_ms)) / TICK_MS;
	detour.silence_ticks = 2 * config.keepalive_ms / TICK_MS;
	detour.instance = pg_prng_uint32(&pg_global_prng_state) | 1;
	status = detour_create(&detour, &config, &callbacks, &t, error, sizeof(error));
	if (status != ND_OK)
		ereport(ERROR,
				(errcode(nodedb_sqlstate(status)),
				 errmsg("could not open the node port: %s", error[0] ? error : nd_status_text(status)),
				 errhint("Check nodedb.listen, nodedb.transport and the nodedb.tls_* settings.")));
	rw.transport_number++;
	return t;
}

Transport *
raft_worker_connect(NdNodeId self, uint64 cluster_id, uint32 incarnation, const char *listen)
{
	const NodedbCommand *c = &nodedb_shared->command;
	char	   *trouble = listen == NULL ? NULL : c->kind == COMMAND_JOIN ? listen_address_problem_with(c->seeds) : listen_address_problem();

	if (trouble != NULL)
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_PARAMETER_VALUE),
				 errmsg("%s", trouble),
				 errhint(LISTEN_ADDRESS_HINT)));
	return open_port(self, cluster_id, incarnation, listen, true);
}

void
raft_worker_disconnect(void)
{
	if (rw.transport)
		rw.transport->ops->destroy(rw.transport);
	rw.transport = NULL;
	rw.transport_number++;
}

uint32
raft_worker_groups(void)
{
	return rw.node == NULL ? 0 : node_data_groups(rw.node) + 1;
}

void
raft_worker_count_groups(void)
{
	pg_atomic_write_u32(&nodedb_shared->n_groups, raft_worker_groups());
}

/* ---- start ---- */

/* The same before the node runs. */
static uint32
groups_in_store(void)
{
	uint32		n = store_groups(rw.store, NULL, 0);
	NdGroupId  *ids = palloc(sizeof(NdGroupId) * (n + 1));

	store_groups(rw.store, ids, n);
	n -= n > 0 && ids[n - 1] == ND_GROUP_SEQUENCER;
	pfree(ids);
	return n;
}

static BackgroundWorkerHandle *applier_handle = NULL;
static BackgroundWorkerHandle *guard_handle = NULL;

/* Applier and guard run as long as the node does: start those that do not. Parallel queries may have all slots for a while: called each second, this tries again. */
static void
mind_helpers(void)
{
	bool		applier = (worker_is_running(&applier_handle) || worker_start(WORKER_APPLIER, InvalidOid, &applier_handle)) && !launcher_is_starved();
	bool		guard = worker_is_running(&guard_handle) || worker_start(WORKER_GUARD, InvalidOid, &guard_handle);
	bool		missing = !applier || !guard;

	if (missing && !pg_atomic_read_u32(&nodedb_health->no_worker))
		ereport(LOG,
				(errmsg("nodedb's %s waits for a free background worker", applier ? "guard" : "applier"),
				 errdetail("All max_worker_processes slots are in use. nodedb retries every second."),
				 errhint("If this happens again, increase max_worker_processes by 4 and restart the server.")));
	else if (!missing && pg_atomic_read_u32(&nodedb_health->no_worker))
		ereport(LOG, (errmsg("nodedb has its background workers again")));
	pg_atomic_write_u32(&nodedb_health->no_worker, missing);
}

static void
wait_for_ledger(void)
{
	while (!nodedb_shared->ledger_ready)
	{
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, 1000, PG_WAIT_EXTENSION);
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
		mind_helpers();			/* e.g. the database does not exist yet */
		if (ShutdownRequestPending)
			proc_exit(1);
	}
}

/* Where this node is, if others can reach it there, and where they may be. */
static void
tell_addresses(void)
{
	char	   *trouble;

	listen_address_pin(true);
	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	trouble = listen_address_problem_among();
	LWLockRelease(nodedb_shared->status_lock);
	if (trouble == NULL)
		node_set_address(rw.node, listen_address_advertised());
	(void) node_set_zone(rw.node, nodedb_zone);
	node_set_keep_all_data(rw.node, nodedb_keep_all_data);
	(void) node_set_places(rw.node, listen_address_complete_list(nodedb_addresses));
}

void
raft_worker_add_formats(WireFormats *formats)
{
	formats->newest[WIRE_FORMAT_COPY] = NODE_COPY_CHECKPOINT_FORMAT;
	formats->newest[WIRE_FORMAT_LEASE] = 1;
	formats->newest[WIRE_FORMAT_ROWS] = WIRE_ROWS_FORMAT;
	formats->newest[WIRE_FORMAT_LOCKS] = LOCKS_FORMAT;
	formats->newest[WIRE_FORMAT_SEQUENCES] = HOLDER_FORMAT;
}

void
raft_worker_start_node(const WireMember *seeds, uint32 n_seeds)
{
	NodeConfig	config;
	NodeCallbacks callbacks;
	char		error[256] = "";
	NdStatus	status;

	if (groups_in_store() > nodedb_shared->max_groups)
		ereport(ERROR,
				(errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED),
				 errmsg("the log holds %u groups, but nodedb.max_groups is %u", groups_in_store(), nodedb_shared->max_groups),
				 errhint("Increase nodedb.max_groups and restart the server.")));
	status_state(MEMBER_STARTING, "reading the ledger");
	nodedb_shared->self = rw.identity.node;
	nodedb_shared->incarnation = rw.identity.incarnation;
	nodedb_shared->cluster_id = rw.identity.cluster_id;
	nodedb_shared->raft_started = true;
	mind_helpers();
	wait_for_ledger();
	copies_plant(rw.store);
	replaces_read();

	status_state(MEMBER_STARTING, "opening the log");
	memset(&config, 0, sizeof(config));
	config.self = rw.identity.node;
	config.incarnation = rw.identity.incarnation;
	config.cluster_id = rw.identity.cluster_id;
	config.tick_ms = TICK_MS;
	config.election_ticks = Max(5, nodedb_election_timeout / TICK_MS);
	config.heartbeat_ticks = Max(1, config.election_ticks / 8);
	config.append_bytes_max = 1 << 20;
	config.inflight_max = 256;
	config.spares = true;
	/* Linux's default limit of a socket's send buffer. For a slow follower, more would only wait in this process, in two copies. */
	config.inflight_bytes_max = 4 << 20;
	config.uncommitted_bytes_max = 64 << 20;
	config.certifier = rw.limits;
	config.checkpoint_every = CHECKPOINT_EVERY;
	config.sleep_after_ticks = 2 * config.election_ticks;
	config.orphan_ticks = ORPHAN_MS / TICK_MS;
	config.contested_ticks = config.election_ticks;
	config.scrub_bytes_per_s = (uint64) nodedb_scrub_rate << 10;
	config.sequencer = SEQ_LIMITS_DEFAULT;
	config.sequencer.groups_max = ENTRY_GROUPS_MAX; /* a schema change is a transaction over all groups */
	config.sequencer.request_bytes_max = REQUEST_BYTES_MAX;
	config.groups_max = Min(nodedb_shared->max_groups - 1, ENTRY_GROUPS_MAX);
	raft_worker_add_formats(&config.formats);
	config.witness = witness_is_self();
	config.seed = rw.identity.host_id ^ rw.identity.incarnation;
	memset(&callbacks, 0, sizeof(callbacks));
	callbacks.deliver = snapshot_host_deliver;
	callbacks.granted = requests_granted;
	callbacks.proposal_failed = requests_failed;
	callbacks.read_done = requests_read_done;
	callbacks.disputed = disputes_outcome;
	callbacks.holds = disputes_holds;
	callbacks.copy_wanted = copies_wanted;
	callbacks.steady_us = reads_clock;
	callbacks.lease = reads_lease;
	callbacks.changed = on_changed;
	callbacks.log = raft_worker_log;
	status = node_create(&config, rw.store, &callbacks, applied, &rw.node, error, sizeof(error));
	if (status != ND_OK)
		ereport(ERROR, (errcode(nodedb_sqlstate(status)), errmsg("could not start the node: %s", error[0] ? error : nd_status_text(status))));
	adopt_resume_abandonment();
	move_host_start();
	node_set_notice_handler(rw.node, requests_notice);
	lock_host_start();
	calls_start();
	bulk_start();
	link_relay_start();
	snapshot_host_start();
	/* The ledger ends with the last transaction. What the checkpoint holds behind it changed no table, and is not delivered again. */
	for (uint32 i = 1; i < raft_worker_groups(); i++)
	{
		NodeGroupStatus gs;

		if (node_group_status(rw.node, i, &gs) == ND_OK)
			nodedb_entry_passed(gs.group, gs.applied_start);
	}
	if (n_seeds > 0)
		(void) node_set_seed_peers(rw.node, seeds, n_seeds);
	node_set_transport(rw.node, rw.transport);
	raft_worker_count_groups();
	nodedb_shared->has_sequencer = node_sequencer(rw.node) != NULL;
	status_state(config.witness ? MEMBER_WITNESS : MEMBER_RUNNING, "running");
	status_publish();
	tell_addresses();
	elog(LOG, "nodedb: node %u of cluster %016llx started, incarnation %u", rw.identity.node,
		 (unsigned long long) rw.identity.cluster_id, rw.identity.incarnation);
}

/* What to do about files that cannot be used as they are. */
static const char *
repair_hint(NdStatus status)
{
	switch (status)
	{
		case ND_VERSION:
			return "A newer version of nodedb wrote this data. Nothing was changed. Install that version again.";
		case ND_WRONG_CLUSTER:
			return "Nothing was changed. Each server needs a log directory of its own (nodedb.directory).";
		case ND_DAMAGED:
			return "Nothing was changed, and the other nodes continue. Restore the file if you "
				   "can. Otherwise, remove this node by calling nodedb.remove_node() on another "
				   "node, and join as a new node from a new data directory.";
		case ND_FULL:
			return "Free space on the log disk. The other nodes continue.";
		default:
			return "The other nodes continue without this node. If the log cannot be repaired, "
				   "remove this node by calling nodedb.remove_node() on another node, and join "
				   "as a new node from a new data directory.";
	}
}

static uint32 own_incarnation = 0;	/* of this process; 0: not taken yet */

/* The data directory records that this server is a member, because the log may be missing at a later start (membership.h). */
static char *
member_dir(void)
{
	return psprintf("%s/" NODEDB_MEMBER_DIR, DataDir);
}

void
raft_worker_remember(void)
{
	StoreIdentity known;
	uint64_t	inode;
	NdStatus	status;

	membership_forget_restore();
	if (store_identity_read(rw.vfs, member_dir(), &known, &inode) == ND_OK && known.node == rw.identity.node && known.cluster_id == rw.identity.cluster_id &&
		known.host_id == rw.identity.host_id)
		return;
	status = store_identity_write(rw.vfs, member_dir(), &rw.identity);
	if (status != ND_OK)
		elog(WARNING, "nodedb: could not write \"%s\": %s; will retry at the next start", member_dir(), nd_status_text(status));
}

/* A copy of the data directory with a system identifier of its own is another server. */
static void
look_for_log(void)
{
	StoreIdentity known;
	StoreIdentity found;
	uint64_t	inode;

	if (!membership_is_restored() && store_identity_read(rw.vfs, rw.dir, &found, &inode) == ND_NOTFOUND &&
		store_identity_read(rw.vfs, member_dir(), &known, &inode) == ND_OK && known.host_id == GetSystemIdentifier())
		ereport(ERROR,
				(errcode(ERRCODE_UNDEFINED_FILE),
				 errmsg("the log of node %u is not in \"%s\": its disk may not be mounted", known.node, rw.dir),
				 errhint(MEMBERSHIP_LOST_LOG_HINT)));
}

NdStatus
raft_worker_open_store(char *error, Size size)
{
	StoreConfig config;

	memset(&config, 0, sizeof(config));
	config.dir = rw.dir;
	config.cluster_id = rw.identity.cluster_id;
	config.node = rw.identity.node;
	config.segment_bytes = (uint64) nodedb_segment_size << 20;
	config.cache_bytes = (uint64) nodedb_log_cache << 20;
	config.record_bytes_max = 12 << 20;
	return store_open(rw.vfs, &config, &rw.store, error, size);
}

/* Such a copy may be outdated, and the peers learn only periodically how far a group without other replicas is. */
static void
refuse_copy_of_running_server(void)
{
	if (XLogRecPtrIsInvalid(GetXLogReplayRecPtr(NULL)))
		return;
	(void) durable_unlink(NODEDB_MOVED_FILE, ERROR);	/* after a clean restart, this check would pass */
	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("the moved files may lack commits, because their server was not shut down"),
			 errhint("Stop the original, and copy it again. Only if it had crashed before the copy, create \"" NODEDB_MOVED_FILE "\" again and restart.")));
}

/*
 * This server was a member when it stopped: prove that it still is the same one, and start. Nothing is written before the log has proved to be whole,
 * and nothing else is begun before the node port is open: until then this server can refuse to take part without harm.
 */
static void
resume_member(uint64 inode)
{
	char		error[1024] = "";
	bool		has_moved = access(NODEDB_MOVED_FILE, F_OK) == 0;
	NdStatus	status;

	if (rw.identity.host_id != GetSystemIdentifier())
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("the log in \"%s\" belongs to another PostgreSQL server", rw.dir),
				 errhint("Each server needs a log directory of its own (nodedb.directory).")));
	if (store_identity_is_copy(&rw.identity, inode) && has_moved)
		refuse_copy_of_running_server();
	else if (store_identity_is_copy(&rw.identity, inode))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("this data directory is a copy of node %u's data directory", rw.identity.node),
				 errdetail("The identity file in \"%s\" is not the original file.", rw.dir),
				 errhint("If you are moving the node, and stopped it before the copy, create the file \"" NODEDB_MOVED_FILE "\" in the data directory and restart. "
						 "To read a backup, create \"" NODEDB_RESTORED_FILE "\" instead, or call nodedb.adopt_cluster(). "
						 "Otherwise, remove node %u with nodedb.remove_node() on another node, and join from a new data directory.",
						 rw.identity.node)));
	status = raft_worker_open_store(error, sizeof(error));
	if (status != ND_OK)
		ereport(ERROR,
				(errcode(nodedb_sqlstate(status)),
				 errmsg("could not open the replicated log: %s", error[0] ? error : nd_status_text(status)),
				 errhint("%s", repair_hint(status))));
	if (store_groups(rw.store, NULL, 0) == 0)
	{
		store_close(rw.store);
		rw.store = NULL;
		/* What a member has acknowledged must not be forgotten: it would vote for nodes that lack it. */
		if (rw.identity.incarnation > 0)
			ereport(ERROR,
					(errcode(ERRCODE_DATA_CORRUPTED),
					 errmsg("the replicated log of node %u in \"%s\" is missing", rw.identity.node, rw.dir),
					 errhint("%s", repair_hint(ND_DAMAGED))));
		/* Founding or joining was cut off before the groups were durable: nothing was promised to anybody. */
		(void) command_unlink_identity();
		status_state(MEMBER_NONE, "not in a cluster");
		return;
	}
	/* One for each process, however often it tries. 1 was this node's first life, even if it ended before the identity file said so. */
	if (own_incarnation == 0 || rw.identity.incarnation != own_incarnation)
	{
		rw.identity.incarnation = Max(rw.identity.incarnation, 1) + 1;
		status = store_identity_write(rw.vfs, rw.dir, &rw.identity);
		if (status != ND_OK)
			ereport(ERROR,
					(errcode(nodedb_sqlstate(status)),
					 errmsg("could not write the identity of this node in \"%s\": %s", rw.dir, nd_status_text(status)),
					 errhint("%s", repair_hint(status))));
		own_incarnation = rw.identity.incarnation;
	}
	/* The new identity file is an original. */
	if (has_moved)
		(void) durable_unlink(NODEDB_MOVED_FILE, ERROR);
	rw.transport = open_port(rw.identity.node, rw.identity.cluster_id, rw.identity.incarnation, listen_address_bound(), false);
	raft_worker_remember();
	raft_worker_start_node(NULL, 0);
	join_answer_resume();
}

/* Identity, damage, versions, settings: what only people can change. Anything else may pass. */
static bool
is_final(int sqlerrcode)
{
	switch (sqlerrcode)
	{
		case ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE:
		case ERRCODE_DATA_CORRUPTED:
		case ERRCODE_FEATURE_NOT_SUPPORTED:
		case ERRCODE_INVALID_AUTHORIZATION_SPECIFICATION:
		case ERRCODE_CONFIGURATION_LIMIT_EXCEEDED:
			return true;
	}
	return false;
}

static void
reload_if_told(void)
{
	if (!ConfigReloadPending)
		return;
	ConfigReloadPending = false;
	ProcessConfigFile(PGC_SIGHUP);
	if (rw.node != NULL)
		tell_addresses();
}

/* This worker cannot run: say why until the server is restarted or adopted, and refuse what backends ask for. */
static void
wait_as_failed(const char *message, const char *hint)
{
	if (pg_atomic_read_u32(&nodedb_shared->member_state) != MEMBER_QUARANTINED)
		status_state(MEMBER_FAILED, "%s%s%s", message, hint ? ". Hint: " : "", hint ? hint : "");
	raft_worker_disconnect();
	while (!ShutdownRequestPending && !adopt_wanted())
	{
		command_refuse(message);
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_EXIT_ON_PM_DEATH, -1, PG_WAIT_EXTENSION);
		ResetLatch(MyLatch);
	}
}

/* Take back what an attempt to start has begun, and wait until the next one. Meanwhile backends hear why. */
static void
wait_for_another_try(const ErrorData *edata)
{
	static char said[256] = "";
	static TimestampTz said_at = 0;
	TimestampTz now = GetCurrentTimestamp();

	if (strncmp(said, edata->message, sizeof(said) - 1) != 0 || TimestampDifferenceExceeds(said_at, now, SAY_AGAIN_MS))
	{
		ereport(LOG,
				(errmsg("nodedb waits to start: %s", edata->message),
				 edata->detail ? errdetail("%s", edata->detail) : 0,
				 errhint("nodedb retries every %d s, and starts automatically once the cause is fixed.%s%s", RETRY_MS / 1000,
						 edata->hint ? " " : "", edata->hint ? edata->hint : "")));
		strlcpy(said, edata->message, sizeof(said));
		said_at = now;
	}
	/* A restored server stays readable, for example if it cannot create nodedb.directory. */
	if (!membership_is_restored())
		status_state(MEMBER_STARTING, "waiting to try again: %s%s%s", edata->message, edata->hint ? ". Hint: " : "", edata->hint ? edata->hint : "");
	pg_atomic_write_u32(&nodedb_health->waits_to_start, 1);
	raft_worker_disconnect();
	if (rw.store)
		store_close(rw.store);
	rw.store = NULL;
	for (TimestampTz until = TimestampTzPlusMilliseconds(now, RETRY_MS); !ShutdownRequestPending && now < until && !adopt_wanted(); now = GetCurrentTimestamp())
	{
		command_refuse(edata->message);
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, TimestampDifferenceMilliseconds(now, until), PG_WAIT_EXTENSION);
		ResetLatch(MyLatch);
		reload_if_told();
	}
}

static void
at_exit(int code, Datum arg)
{
	nodedb_shared->raft_latch = NULL;
	nodedb_shared->raft_pid = 0;
	raft_worker_disconnect();
}

/* ---- loop ---- */

static WaitEventSet *
wait_set(void)
{
	/* Process life. */
	WaitEventSet *set = pg_wait_event_set(4);

	AddWaitEventToSet(set, WL_LATCH_SET, PGINVALID_SOCKET, MyLatch, NULL);
	AddWaitEventToSet(set, WL_EXIT_ON_PM_DEATH, PGINVALID_SOCKET, NULL, NULL);
	AddWaitEventToSet(set, WL_SOCKET_READABLE, vfs_posix_fd(rw.vfs), NULL, NULL);
	if (rw.transport)
		AddWaitEventToSet(set, WL_SOCKET_READABLE, rw.transport->ops->fd(rw.transport), NULL, NULL);
	return set;
}

/* Large transactions that wait until all nodes have replayed their pieces, here and elsewhere. */
static void
follow_prepared(NdGroupId g)
{
	NodedbGroup *group = &nodedb_groups[g];
	uint64		wanted = pg_atomic_read_u64(&group->prepared_wanted);
	uint64		all;

	node_prepared(rw.node, g, bulk_prepared(g));
	if (wanted == 0)
		return;
	if (wanted != rw.prepared_asked[g])
	{
		rw.prepared_asked[g] = wanted;
		node_ask_prepared(rw.node, g, wanted);
	}
	all = node_prepared_by_all(rw.node, g);
	if (all == pg_atomic_read_u64(&group->prepared_by_all))
		return;
	pg_atomic_write_u64(&group->prepared_by_all, all);
	ConditionVariableBroadcast(&nodedb_shared->applied_cv);
}

/*
 * Schema changes that wait until all nodes show them, here and elsewhere. True: look again in a moment. *is_urgent: one of them is waiting for
 * followers, which must therefore hear of commits without COMMIT_LAG_MS.
 */
static bool
follow_shown(uint64 now, bool *is_urgent)
{
	static uint64 asked_at;
	static uint64 settled[ENTRY_GROUPS_MAX + 1];	/* sessions find the tables of entries up to here */
	bool		awaited = false;

	*is_urgent = false;
	for (NdGroupId g = 1; g < raft_worker_groups(); g++)
	{
		NodedbGroup *group = &nodedb_groups[g];
		uint64		wanted = pg_atomic_read_u64(&group->shown_wanted);
		uint64		watermark = nodedb_watermark(g);
		uint64		all;

		pg_read_barrier();
		if (wait_unsettled_ticket() == 0)
			settled[g] = watermark;
		awaited |= node_shown(rw.node, g, settled[g]);
		follow_prepared(g);
		if (wanted == 0)
			continue;
		if (wanted != rw.shown_asked[g])
		{
			rw.shown_asked[g] = wanted;
			asked_at = now;
			node_ask_shown(rw.node, g, wanted);
		}
		all = node_shown_by_all(rw.node, g);
		*is_urgent |= all < wanted && now < asked_at + TICK_MS;
		if (all == pg_atomic_read_u64(&group->shown_by_all))
			continue;
		pg_atomic_write_u64(&group->shown_by_all, all);
		ConditionVariableBroadcast(&nodedb_shared->applied_cv);
	}
	*is_urgent |= awaited;
	return awaited;
}

/*
 * Has the transport something to do? What else was waited for says so, for all descriptors are looked at together; a latch alone does not: one that was set already ends
 * the wait without a look at them.
 */
static bool
transport_ready(const WaitEvent *events, int n)
{
	bool		latch = false;

	for (int i = 0; i < n; i++)
	{
		if (rw.transport && events[i].fd == rw.transport->ops->fd(rw.transport))
			return true;
		latch |= events[i].events == WL_LATCH_SET;
	}
	return latch && n == 1;
}

/* The timeout, or less if this moment comes before. 0: there is none. */
static long
until(uint64 moment, uint64 now, long timeout)
{
	return moment == 0 ? timeout : Min(timeout, moment > now ? (long) (moment - now) : 0);
}

static void
loop(MemoryContext message_context)
{
	WaitEventSet *set = wait_set();
	uint32		set_transport = rw.transport_number;
	uint64		next_tick = monotonic_ms() + TICK_MS;
	uint64		next_status = 0;
	uint64		next_durable = 0;
	uint64		tell_commit = 0;
	uint64		feed_spares = 0;
	uint64		wake_applier = 0;
	uint64		launch = 0;
	uint64		linger_end = 0;
	bool		awaited = false;
	bool		chores_due = true;	/* a tick has passed, or the status is new */
	bool		more = false;	/* the node was not through with what there was */

	MemoryContextSwitchTo(message_context);
	while (!ShutdownRequestPending)
	{
		WaitEvent	events[4];
		uint64		now = monotonic_ms();
		long		timeout = next_tick > now ? (long) (next_tick - now) : 0;
		bool		is_urgent;
		int			n;

		shutdown_signal_check();
		if (rw.ring_full || awaited || more)
			timeout = Min(timeout, 1);
		timeout = until(tell_commit, now, until(feed_spares, now, timeout));
		timeout = until(linger_end, now, until(wake_applier, now, timeout));
		timeout = until(lock_host_due_ms(), now, until(launch, now, timeout));
		timeout = until(request_batch_due_ms(), now, timeout);
		if (set_transport != rw.transport_number)
		{
			FreeWaitEventSet(set);
			set = wait_set();
			set_transport = rw.transport_number;
		}
		n = WaitEventSetWait(set, timeout, events, lengthof(events), wait_events[WAIT_RAFT_WORKER]);
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
		reload_if_told();
		MemoryContextReset(message_context);

		if (rw.transport && transport_ready(events, n))
			rw.transport->ops->poll(rw.transport);
		request_batch_check(monotonic_ms());
		requests_take();
		requests_judge();
		requests_catch_up();
		requests_reads();
		requests_finds();
		now = monotonic_ms();
		request_batch_open(now);
		if (now >= next_tick)
		{
			/* After a stall the missed ticks are not made up for: peers' words that came meanwhile stand in the queue just polled. */
			next_tick = now + TICK_MS;
			chores_due = true;
			if (rw.transport)
				detour_tick(rw.transport);
			if (rw.node)
			{
				node_tick(rw.node);
				requests_tick();
				request_batch_tick();
				flow_control_tick();
			}
			command_tick();
		}
		reload_if_told();		/* a command may depend on a setting that was just reloaded */
		command_run();
		if (rw.node == NULL)
			continue;
		copies_turn(chores_due);
		if (chores_due)
			replaces_turn();
		chores_due = false;
		link_relay_turn(now);
		bulk_turn();
		prepare_origin_turn(now);
		rw.ring_full = false;
		if (tell_commit != 0 && now >= tell_commit)
			node_tell_commit(rw.node);
		if (feed_spares != 0 && now >= feed_spares)
		{
			node_feed_spares(rw.node);
			feed_spares = 0;
		}
		node_set_linger(rw.node, vfs_posix_job_us(rw.vfs) >= LINGER_FROM_US && (linger_end == 0 || now < linger_end));
		awaited = follow_shown(now, &is_urgent);
		awaited |= calls_turn(now);
		awaited |= prepare_replica_turn(now);
		if (awaited)
			applier_is_awaited();
		more = true;
		/* A backlog must not delay ticks and messages, or the peers would take this node for dead. */
		for (int i = 0; more && i < 16 && (i == 0 || monotonic_ms() < next_tick); i++)
		{
			more = node_work(rw.node);
			more |= lock_host_turn(now);
			more |= snapshot_host_turn();
			if (is_urgent && node_commit_untold(rw.node))
			{
				node_tell_commit(rw.node);
				is_urgent = false;
				more = true;
			}
		}
		more |= move_host_turn(now);
		if (!node_lingers(rw.node))
			linger_end = 0;
		else if (linger_end == 0)
			linger_end = now + LINGER_MS;
		if (!node_commit_untold(rw.node))
			tell_commit = 0;
		else if (tell_commit == 0 || now >= tell_commit)
			tell_commit = now + COMMIT_LAG_MS;
		if (!node_spares_wait(rw.node))
			feed_spares = 0;
		else if (feed_spares == 0)
			feed_spares = now + SPARE_LAG_MS;
		wake_applier = applier_turn(now);
		launch = launcher_turn(now);
		if (now >= next_durable)
		{
			next_durable = now + 1000;
			node_set_scrub_rate(rw.node, (uint64) nodedb_scrub_rate << 10);
			mind_helpers();
			bulk_mind();
			for (NdGroupId g = 1; g < raft_worker_groups(); g++)
				node_applied_durable(rw.node, g, move_host_durable_index(g), (uint64) nodedb_log_keep << 20);
		}
		if (rw.changed || now >= next_status)
		{
			next_status = now + 200;
			witness_host_turn();
			status_publish();
			chores_due = true;
			if (rw.unborn)
				command_founded();
		}
	}
}

/*
 * One server writes this log. A backup that is restored beside its node, with the same nodedb.directory, would be taken for that node. The lock ends with the process, and file systems
 * that know no locks do without.
 */
static void
lock_log(void)
{
	static int	locked = -1;

	if (locked >= 0)
		return;
	locked = open(rw.dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	if (locked < 0 || flock(locked, LOCK_EX | LOCK_NB) == 0 || errno != EWOULDBLOCK)
		return;
	close(locked);
	locked = -1;
	ereport(ERROR,
			(errcode(ERRCODE_OBJECT_IN_USE),
			 errmsg("the log in \"%s\" is in use by another server", rw.dir),
			 errhint("Each server needs a log directory of its own (nodedb.directory).")));
}

/* A restored server takes no part in the cluster whose log came with the backup. It keeps that copy until it is adopted. */
static void
wait_as_restored(void)
{
	ereport(LOG,
			(errmsg("this server is a restored backup of node %u, and does not participate in that node's cluster", rw.identity.node),
			 errhint("Use nodedb.adopt_cluster() to create a new cluster with its data.")));
	while (!ShutdownRequestPending && !adopt_wanted())
	{
		command_refuse("it is a restored backup that still has the log of its old cluster");
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_EXIT_ON_PM_DEATH, -1, PG_WAIT_EXTENSION);
		ResetLatch(MyLatch);
	}
}

/* The directory of the log; a member resumes, another server waits for a command. */
static void
start(void)
{
	uint64		inode = 0;
	NdStatus	status = rw.vfs != NULL ? ND_OK : vfs_posix_create(&rw.vfs);

	if (status == ND_OK)
	{
		look_for_log();
		status = rw.vfs->ops->mkdir(rw.vfs, rw.dir);
	}
	if (status == ND_OK)
	{
		lock_log();
		status = store_identity_read(rw.vfs, rw.dir, &rw.identity, &inode);
		if (status == ND_OK && membership_is_restored() && store_identity_is_copy(&rw.identity, inode))
			wait_as_restored();
		else if (status == ND_OK)
			resume_member(inode);
		else if (status == ND_NOTFOUND)
		{
			status = ND_OK;
			status_state(MEMBER_NONE, "not in a cluster");
		}
	}
	if (status != ND_OK)
		ereport(ERROR,
				(errcode(nodedb_sqlstate(status)),
				 errmsg("could not read the identity of this node in \"%s\": %s", rw.dir, nd_status_text(status)),
				 errhint("%s", repair_hint(status))));
	pg_atomic_write_u32(&nodedb_health->waits_to_start, 0);
}

/* start(), and again while it fails for reasons that may pass, or when the server is adopted. */
static void
start_patiently(void)
{
	while (!ShutdownRequestPending)
	{
		ErrorData  *volatile edata = NULL;

		PG_TRY();
		{
			start();
		}
		PG_CATCH();
		{
			MemoryContextSwitchTo(TopMemoryContext);
			edata = CopyErrorData();
			if (rw.node != NULL)
				PG_RE_THROW();
			if (is_final(edata->sqlerrcode))
				EmitErrorReport();
			FlushErrorState();
		}
		PG_END_TRY();
		if (edata == NULL)
			return;
		if (is_final(edata->sqlerrcode))
			wait_as_failed(edata->message, edata->hint);
		else
			wait_for_another_try(edata);
		FreeErrorData(edata);
	}
}

/* Settings that will be regretted one day: said at each start. */
static void
warn_of_settings(void)
{
	char	   *trouble = listen_address_problem();

	if (trouble != NULL)
		ereport(WARNING,
				(errmsg("%s", trouble),
				 errhint(LISTEN_ADDRESS_HINT)));
	if (!restart_after_crash)
		ereport(WARNING,
				(errmsg("restart_after_crash is off: if a process crashes, this node stays down until it is started manually"),
				 errdetail("nodedb also relies on such restarts to recover automatically."),
				 errhint("Turn restart_after_crash on, unless a cluster manager restarts the server.")));
}

void
nodedb_raft_worker_main(Oid database, MemoryContext context)
{
	/* A successor of one that gave out tickets: let PostgreSQL begin anew, with fresh shared memory. */
	if (nodedb_shared->raft_started)
		proc_exit(2);
	memset(&rw, 0, sizeof(rw));
	rw.limits.keys_max = CERTIFIER_KEYS_MAX;
	rw.limits.ids_max = CERTIFIER_IDS_MAX;
	/* Process life. */
	rw.shown_asked = MemoryContextAllocZero(TopMemoryContext, sizeof(uint64) * nodedb_shared->max_groups);
	rw.prepared_asked = MemoryContextAllocZero(TopMemoryContext, sizeof(uint64) * nodedb_shared->max_groups);
	nodedb_shared->raft_pid = MyProcPid;
	nodedb_shared->raft_latch = MyLatch;
	before_shmem_exit(at_exit, (Datum) 0);
	shutdown_signal_install();
	activity_begin();
	malloc_keep_memory(false);

	PG_TRY();
	{
		requests_init();
		if (nodedb_directory[0] != '\0')
			strlcpy(rw.dir, nodedb_directory, sizeof(rw.dir));
		else
			snprintf(rw.dir, sizeof(rw.dir), "%s/nodedb", DataDir);
		warn_of_settings();
		start_patiently();
		if (!ShutdownRequestPending)	/* otherwise nothing may have been started */
			loop(context);
	}
	PG_CATCH();
	{
		ErrorData  *edata;

		MemoryContextSwitchTo(TopMemoryContext);
		edata = CopyErrorData();
		EmitErrorReport();
		FlushErrorState();
		if (rw.node == NULL)
		{
			/* Never started: nothing depends on this worker. A restart of the server tries again. */
			wait_as_failed(edata->message, edata->hint);
			proc_exit(0);
		}
		proc_exit(2);
	}
	PG_END_TRY();
	/* Not 0, which would mean "never again": if only this process was told to end, its successor has to come. */
	proc_exit(1);
}
