/*
 * diagnose_environment.c: diagnoses problems with the node's disk, certificates, membership and
 * connections, and provides the related metrics (health.h). diagnose_all() ranks all problems.
 */
#include "operate/backup/backup.h"
#include "state/member/backup_interval.h"
#include "node/copy_checkpoint.h"
#include "operate/copy/copy.h"
#include "state/applier/aside_list.h"
#include "state/member/damage.h"
#include "damaged_tables.h"
#include "state/member/disk_space.h"
#include "state/member/health.h"
#include "state/member/listen_address.h"
#include "util/slot_wal.h"
#include "diagnose.h"
#include "metrics.h"
#include "views.h"

#include <time.h>

#include "access/xact.h"
#include "catalog/pg_authid.h"
#include "funcapi.h"
#include "miscadmin.h"
#include "utils/acl.h"
#include "utils/builtins.h"
#include "utils/timestamp.h"

#define DAY 86400
#define SLOW_JOIN_MS 10000

static uint32 read_u32(pg_atomic_uint32 *f)
{
	return pg_atomic_read_u32(f);
}

static uint64 read_u64(pg_atomic_uint64 *f)
{
	return pg_atomic_read_u64(f);
}

static bool is_running(void)
{
	uint32 state = read_u32(&nodedb_shared->member_state);

	return state == MEMBER_RUNNING || state == MEMBER_WITNESS;
}

bool diagnose_removed(Diagnosis *t)
{
	if (!read_u32(&nodedb_health->removed))
		return false;
	t->state = "REMOVED from its cluster";
	t->clients = "Writes and strong reads fail on this node. Local reads return stale data. The "
				 "other nodes are not "
				 "affected.";
	t->remedy =
		"Stop this server and direct clients to the other nodes. To rejoin the cluster, join as "
		"a new node from a new data directory.";
	return true;
}

static bool diagnose_refused_writes(Diagnosis *t)
{
	if (!is_running() || read_u32(&nodedb_health->full_group_count) == 0)
		return false;
	t->state = "running, but THE DISKS ARE ALMOST FULL";
	t->clients = "INSERT, UPDATE and COPY fail with SQLSTATE 53100 if at least half of a table's "
				 "nodes lack space. Reads, DELETE, TRUNCATE and DROP work.";
	t->remedy = DISK_SPACE_REMEDY;
	return true;
}

char *diagnose_add_room_obstacle(char *remedy)
{
	CopyRoom room = copy_room_get();

	/* The obstacle may name objects. */
	if (room.obstacle[0] == '\0' || !has_privs_of_role(GetUserId(), ROLE_PG_MONITOR))
		return remedy;
	return psprintf("%s The node cannot rebuild itself yet, because %s", remedy, room.obstacle);
}

static bool diagnose_exhausted_disk(Diagnosis *t)
{
	const char *disk = disk_space_exhausted();

	if (!is_running() || disk == NULL)
		return false;
	t->state = psprintf("OUT OF SPACE (the disk of %s is full)", disk);
	t->clients = "Writes fail on this node with SQLSTATE 53100. The other nodes continue.";
	t->remedy = DISK_SPACE_REMEDY;
	return true;
}

bool diagnose_disk_full(Diagnosis *t)
{
	NdNodeId holder = read_u32(&nodedb_health->log_held_by);

	if (!is_running() || !read_u32(&nodedb_health->log_full))
		return diagnose_refused_writes(t) || diagnose_exhausted_disk(t);
	t->state = psprintf(
		"THE DISK OF THE LOG IS FULL (" UINT64_FORMAT " MB free, the log has " UINT64_FORMAT " MB)",
		read_u64(&nodedb_health->disk_free) >> 20, read_u64(&nodedb_health->log_bytes) >> 20);
	t->clients = "The cluster stays available while a majority of its nodes has disk space. "
				 "Otherwise, writes fail with SQLSTATE 53100.";
	t->remedy = psprintf(
		"Free space on the disk that holds nodedb.directory, or enlarge the disk. DROP and "
		"TRUNCATE "
		"still work. No restart is needed.%s",
		holder == 0 ? ""
					: psprintf(" The log is retained for node %u, which is lagging. Start that "
							   "node, or run SELECT nodedb.remove_node(%u).",
							   holder, holder));
	t->remedy = diagnose_add_room_obstacle(t->remedy);
	return true;
}

bool diagnose_drained(Diagnosis *t)
{
	const NodedbShared *s = nodedb_shared;
	const char *until = "";
	uint32 leads = 0;
	uint32 clients = 0;

	if (!is_running() || !read_u32(&nodedb_health->drained))
		return false;
	for (uint32 i = 0; i < s->n_members; i++)
		if (s->members[i].node == s->self)
		{
			leads = s->member_health[i].seen.said.leads;
			clients = s->member_health[i].seen.said.clients;
			if (s->members[i].drained != WIRE_DRAINED)
				until = " The node also resumes at its next start.";
		}
	t->state = leads + clients > 0 || !read_u32(&nodedb_health->drain_refuses)
				   ? psprintf("IS BEING DRAINED (it leads %u groups, and %u sessions are still "
							  "open)",
							  leads, clients)
				   : "DRAINED (it leads nothing and has no clients)";
	if (read_u32(&nodedb_health->drain_refuses))
		t->clients = "This node refuses new sessions, except those with the option -c "
					 "nodedb.read_consistency=local. The other nodes accept them.";
	else
		t->clients = "This node fails its health checks, but still accepts new sessions until "
					 "nodedb.drain_delay has passed.";
	t->remedy =
		psprintf("To return the node to service, run SELECT nodedb.resume_node(%u) on any node.%s",
				 s->self, until);
	return true;
}

bool diagnose_no_worker(Diagnosis *t)
{
	if (!is_running() || !read_u32(&nodedb_health->no_worker))
		return false;
	t->state = "WAITS FOR A FREE BACKGROUND WORKER";
	t->clients = "Sessions on this node do not see new changes from other nodes, and their "
				 "writes may wait.";
	t->remedy = "This usually clears when a parallel query or an index build finishes. If it "
				"does not, increase max_worker_processes by 4 and restart this server.";
	return true;
}

bool diagnose_connections_full(Diagnosis *t)
{
	if (!is_running() || !read_u32(&nodedb_health->connections_full))
		return false;
	t->state = "running, but IT HAS REACHED max_connections";
	t->clients = psprintf(
		"Open sessions work, but new sessions of ordinary roles fail with SQLSTATE 53300. %s",
		read_u32(&nodedb_health->diverts_clients)
			? "The HTTP checks fail, so that load balancers send new clients to other nodes."
			: "This does not fail the HTTP checks while no other ready node has room.");
	t->remedy = "Close idle sessions or use a connection pool. Otherwise, increase "
				"max_connections and restart this server.";
	return true;
}

bool diagnose_group(Diagnosis *t)
{
	char text[HEALTH_TEXT_BYTES];
	int32 group;
	bool frozen;

	SpinLockAcquire(&nodedb_health->lock);
	memcpy(text, nodedb_health->group_problem, sizeof(text));
	group = nodedb_health->problem_group;
	frozen = nodedb_health->group_frozen;
	SpinLockRelease(&nodedb_health->lock);
	if (!is_running() || text[0] == '\0')
		return false;
	t->state = psprintf("GROUP %d %s (%s)", group, frozen ? "IS FROZEN" : "NEEDS A LOOK", text);
	if (frozen)
	{
		t->clients = "On this node, writes and strong reads of the group's tables fail. Local "
					 "reads return stale data. The other nodes continue.";
		t->remedy = psprintf(
			"Direct clients to the other nodes, run SELECT nodedb.remove_node(%u) on one of "
			"them, and join as a new node from a new data directory.",
			nodedb_shared->self);
	}
	else if (strcmp(text, NODE_COPY_WAITS_ALARM) == 0)
	{
		t->clients = "The node copy waits, and so do moves to this node.";
		t->remedy = copy_shared->log_needs_copy
						? "Keep this node's data, and start the group's other nodes. If they are "
						  "lost or need a copy too, save the group's rows here with "
						  "nodedb.read_consistency = local, and restore the cluster from a backup."
						: "Keep this node's data. Start the group's other nodes, move its replica, "
						  "or raise the replication factor.";
	}
	else
	{
		t->clients = "If the nodes have diverged, clients may read different rows on different "
					 "nodes. Otherwise, they are not affected yet.";
		t->remedy = "See the server log for details. If the nodes have diverged, compare their "
					"tables and replace the node that is wrong (docs/operations.md, \"Replace a "
					"node\").";
	}
	return true;
}

static uint64 earliest_expiry(void)
{
	uint64 own = read_u64(&nodedb_health->certificate_end);
	uint64 authority = read_u64(&nodedb_health->authority_end);

	return authority != 0 && authority < own ? authority : own;
}

static char *format_date(uint64 end)
{
	time_t seconds = (time_t) end;
	struct tm tm;
	char text[32];

	strftime(text, sizeof(text), "%Y-%m-%d", gmtime_r(&seconds, &tm));
	return pstrdup(text);
}

/* Existing connections keep working. An expired certificate fails only when a node reconnects. */
bool diagnose_certificate_expired(Diagnosis *t)
{
	uint64 end = earliest_expiry();

	if (end == 0 || end > (uint64) time(NULL))
		return false;
	t->state = psprintf("ITS CERTIFICATE HAS EXPIRED (on %s)", format_date(end));
	t->clients = "Clients are not affected while the existing connections between nodes last. "
				 "After that, this node is isolated, and writes and strong reads on it fail.";
	t->remedy =
		"Write new certificates to the files named by nodedb.tls_cert_file, nodedb.tls_key_file "
		"and, if the CA certificate has also expired, nodedb.tls_ca_file. They take effect "
		"immediately, without a restart.";
	return true;
}

bool diagnose_certificate_expiring(Diagnosis *t)
{
	uint64 end = earliest_expiry();
	uint64 now = (uint64) time(NULL);

	if (end <= now || end - now > (uint64) HEALTH_WARN_DAYS * DAY)
		return false;
	t->state = psprintf("running, but its certificate ends in " UINT64_FORMAT " days (on %s)",
						(end - now) / DAY, format_date(end));
	t->clients = "Clients are not affected until then.";
	t->remedy =
		"Write new certificates to the files named by nodedb.tls_cert_file, nodedb.tls_key_file "
		"and, if the CA certificate also expires, nodedb.tls_ca_file. They take effect "
		"immediately, without a restart.";
	return true;
}

bool diagnose_address(Diagnosis *t)
{
	const NodedbShared *s = nodedb_shared;
	char *problem;

	for (uint32 i = 0; i < s->n_members; i++)
	{
		const NodeMember *m = &s->members[i];

		if (m->node != s->self || strcmp(m->address, listen_address_advertised()) == 0)
			continue;
		problem = listen_address_problem_among();
		t->state = psprintf("ANOTHER ADDRESS THAN THE CLUSTER KNOWS (%s here, %s there)",
							listen_address_advertised(), m->address);
		t->clients = "If the other nodes cannot reach this node, writes and strong reads on it "
					 "fail. The other nodes continue.";
		t->remedy =
			problem != NULL
				? psprintf("%s. " LISTEN_ADDRESS_HINT, problem)
				: "The cluster adopts the new address as soon as this node reaches a majority. "
				  "If the other nodes have moved or were replaced, set nodedb.addresses to the "
				  "new addresses on each node, and reload the configuration.";
		return true;
	}
	return false;
}

static bool diagnose_not_reached(Diagnosis *t)
{
	if (!is_running() || nodedb_shared->n_members > 0 ||
		nodedb_groups[ND_GROUP_META].status.raft.last_index > 0)
		return false;
	t->state = psprintf("NOT REACHED (the cluster has admitted this node, but no other node has "
						"connected to its address %s)",
						listen_address_advertised());
	t->clients = "This node cannot serve clients yet. The other nodes are not affected.";
	t->remedy = "If the address is wrong, correct nodedb.advertise and reload the configuration. "
				"Otherwise, check that no firewall blocks it. The join then continues.";
	return true;
}

void diagnose_slow_join(void)
{
	static TimestampTz reported_statement = 0;
	static TimestampTz admitted_at = 0; /* the statement's first call */
	TimestampTz statement = GetCurrentStatementStartTimestamp();
	Diagnosis diagnosis;
	bool is_waiting;

	if (admitted_at < statement)
		admitted_at = GetCurrentTimestamp();
	if (statement == reported_statement ||
		!TimestampDifferenceExceeds(admitted_at, GetCurrentTimestamp(), SLOW_JOIN_MS))
		return;
	LWLockAcquire(nodedb_shared->status_lock, LW_SHARED);
	is_waiting = diagnose_not_reached(&diagnosis);
	LWLockRelease(nodedb_shared->status_lock);
	if (!is_waiting)
		return;
	reported_statement = statement;
	ereport(NOTICE,
			(errmsg("the cluster has admitted this server, but has not connected to its address %s",
					listen_address_advertised()),
			 errhint("%s", diagnosis.remedy)));
}

/* Check for problems of this node that can cause a missing majority. */
static int diagnose_isolation(Diagnosis *out)
{
	int n = diagnose_certificate_expired(out);

	n += diagnose_address(&out[n]);
	n += diagnose_key_mismatch(&out[n]);
	n += diagnose_not_reached(&out[n]);
	return n;
}

bool diagnose_no_majority(Diagnosis *t)
{
	Diagnosis causes[DIAGNOSES_MAX];
	bool is_healthy;
	uint32 connected = 0;
	uint32 voters = 0;

	for (uint32 i = 0; i < nodedb_shared->n_members; i++)
		if (nodedb_shared->members[i].role == RAFT_VOTER)
		{
			voters++;
			connected += nodedb_shared->member_connected[i];
		}
	if (!is_running() || voters == 0 || connected > voters / 2)
		return false;
	is_healthy = diagnose_isolation(causes) == 0;
	if (read_u32(&nodedb_health->had_majority))
	{
		t->state =
			psprintf("NO MAJORITY (this node %sreaches only %u of %u voters, including itself)",
					 is_healthy ? "is healthy, but " : "", connected, voters);
		t->clients = "Writes and strong reads on this node fail until more nodes are reachable.";
	}
	else
	{
		t->state = psprintf("NO MAJORITY YET since its start (%u of %u voters connected)",
							connected, voters);
		t->clients = "New sessions are refused, except those with the option -c "
					 "nodedb.read_consistency=local, which may read stale data.";
	}
	t->remedy = "Start the nodes that are NOT CONNECTED below, or repair the network to them. "
				"Nothing is wrong with this node. If they are permanently lost, see "
				"docs/recovery.md, \"A majority is lost for good\".";
	if (!is_healthy)
		t->remedy = "First fix this node's problem that is described above. Then start any node "
					"that is still NOT CONNECTED, or repair the network to it.";
	return true;
}

/* Warn once a slot retains half of nodedb.slot_keep. */
bool diagnose_slot(Diagnosis *t)
{
	NameData name;
	uint64 kept = slot_wal_most(&name) >> 20;

	if (nodedb_slot_keep == 0 || kept < (uint64) nodedb_slot_keep / 2)
		return false;
	t->state =
		psprintf("running, but it keeps " UINT64_FORMAT " MB of WAL for replication slot \"%s\"",
				 kept, NameStr(name));
	t->clients =
		psprintf("The slot's consumer is lagging or gone. A cluster-wide slot is dropped at %d "
				 "MB (nodedb.slot_keep), and its consumer must then be resynchronized. Other "
				 "slots retain WAL up to max_slot_wal_keep_size, or until the disk is full.",
				 nodedb_slot_keep);
	t->remedy = psprintf("Start the consumer, or speed it up. If the slot is no longer needed, run "
						 "SELECT nodedb.drop_slot('%s'), or pg_drop_replication_slot('%s') for a "
						 "node-local slot.",
						 NameStr(name), NameStr(name));
	return true;
}

int diagnose_all(Diagnosis *out)
{
	int n;

	/* A removed node has also failed, but no other problem matters then. */
	if (diagnose_removed(&out[0]))
		return 1;
	n = diagnose_stopped(out);
	n += diagnose_group(&out[n]);
	n += diagnose_copy_needed(&out[n]);
	n += diagnose_isolation(&out[n]);
	n += diagnose_no_majority(&out[n]) || diagnose_majority_needs_copy(&out[n]);
	n += diagnose_disk_full(&out[n]);
	n += diagnose_not_serving(&out[n]);
	n += diagnose_far_behind(&out[n]);
	n += diagnose_damaged_tables(&out[n]);
	n += diagnose_lost_sequencer(&out[n]);
	n += diagnose_unavailable_groups(&out[n]);
	n += diagnose_running_recovery(&out[n]);
	n += diagnose_stalled_commit(&out[n]);
	n += diagnose_lost_parts(&out[n]);
	n += diagnose_drained(&out[n]);
	n += diagnose_no_worker(&out[n]);
	n += diagnose_connections_full(&out[n]);
	n += diagnose_differs(&out[n]);
	n += diagnose_copy_stopped(&out[n]);
	n += diagnose_backup_needed(&out[n]);
	n += diagnose_backup_failing(&out[n]);
	n += diagnose_blocked_move(&out[n]);
	n += diagnose_throttled(&out[n]);
	n += diagnose_slot(&out[n]);
	n += diagnose_http(&out[n]);
	n += diagnose_certificate_expiring(&out[n]);
	n += diagnose_certificate_files(&out[n]);
	n += diagnose_unprotected(&out[n]);
	n += diagnose_exposed_key(&out[n]);
	return n;
}

/* ---- metrics ---- */

void health_metrics(MetricSink sink, void *arg)
{
	NameData slot;
	const struct
	{
		const char *name;
		uint64 value;
		const char *help;
	} metrics[] = {
		{"nodedb_slot_wal_bytes", slot_wal_most(&slot),
		 "WAL retained for the replication slot whose consumer lags the most"},
		{"nodedb_slot_keep_bytes", (uint64) nodedb_slot_keep << 20,
		 "maximum WAL retained for a cluster-wide slot; 0 means no limit"},
		{"nodedb_log_bytes", read_u64(&nodedb_health->log_bytes),
		 "size of the replicated log on this node's disk"},
		{"nodedb_log_disk_free_bytes", read_u64(&nodedb_health->disk_free),
		 "free space on the log disk"},
		{"nodedb_log_disk_bytes", read_u64(&nodedb_health->disk_bytes), "size of the log disk"},
		{"nodedb_log_disk_full", read_u32(&nodedb_health->log_full),
		 "1 if the log refuses new entries because its disk is full"},
		{"nodedb_log_held_by_node", read_u32(&nodedb_health->log_held_by),
		 "ID of the lagging node for which the log is retained; 0 if there is none"},
		{"nodedb_certificate_end_seconds", read_u64(&nodedb_health->certificate_end),
		 "expiry time of this node's certificate, in seconds since 1970; 0 without TLS"},
		{"nodedb_certificate_authority_end_seconds", read_u64(&nodedb_health->authority_end),
		 "expiry time of the CA certificate, in seconds since 1970; 0 without TLS"},
		{"nodedb_removed", read_u32(&nodedb_health->removed),
		 "1 if this node was removed from its cluster"},
		{"nodedb_copy_failures_total", copy_shared->failures,
		 "copies to this node that ended with an error"},
		{"nodedb_copy_stopped", diagnose_copy_has_stopped(),
		 "1 if this node has stopped trying to get a copy"},
		{"nodedb_backup_needed", copy_backup_is_needed(),
		 "1 if this node archives its WAL and has received a copy since its last base backup"},
		{"nodedb_backup_age_seconds", backup_status().age_seconds,
		 "age of the cluster's last scheduled backup; 0 if they are off"},
		{"nodedb_backup_interval_seconds", (uint64) nodedb_backup_interval,
		 "value of nodedb.backup_interval"},
		{"nodedb_backup_failing", backup_status().problem[0] != '\0',
		 "1 if scheduled backups or their WAL archiving fail"},
		{"nodedb_differing_tables",
		 Max(damage_differing_table_count(), (uint32) damage_table_count()),
		 "tables that differ on this node from the other nodes and are not repaired yet"},
		{"nodedb_tables_out_of_service", (uint64) damage_table_count(),
		 "damaged tables that this node refuses to read or write"},
		{"nodedb_repaired_rows_total", read_u64(&damage_shared->repaired_rows),
		 "rows that repairs have removed or inserted on this node"},
		{"nodedb_indexes_set_aside", aside_list_current_count(),
		 "indexes that this node does not use until it has rebuilt them"},
		{"nodedb_indexes_set_aside_total", aside_list_total_count(),
		 "indexes that this node has set aside because they failed during replay"},
		{"nodedb_workers_missing", read_u32(&nodedb_health->no_worker),
		 "1 if the applier or the guard is waiting for a free background worker"},
	};

	for (int i = 0; i < (int) lengthof(metrics); i++)
		sink(arg, metrics[i].name, metrics[i].value, metrics[i].help);
}
