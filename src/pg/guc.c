/*
 * guc.c: every setting of nodedb, with its unit, its range and when to change it.
 *
 * Invariant: a setting that sizes shared memory or that the raft worker reads once is PGC_POSTMASTER; nothing here changes what replicas decide.
 */
#include "nodedb.h"
#include "util/lease_clock.h"
#include "state/member/listen_address.h"
#include "state/member/zone.h"

#include "stop_event.h"
#include "state/commit/transaction_limits.h"

#include <limits.h>

#include "fmgr.h"
#include "utils/guc.h"

char	   *nodedb_listen = NULL;
char	   *nodedb_addresses = NULL;
char	   *nodedb_database = NULL;
char	   *nodedb_directory = NULL;
char	   *nodedb_tls_cert_file = NULL;
char	   *nodedb_tls_key_file = NULL;
char	   *nodedb_tls_ca_file = NULL;
int			nodedb_commit_timeout = 10000;
int			nodedb_schema_wait = 2000;
int			nodedb_read_consistency = READ_STRONG;
int			nodedb_max_staleness = 5000;
int			nodedb_staleness_wait = 10000;
int			nodedb_election_timeout = 600;
int			nodedb_segment_size = 64;
int			nodedb_log_keep = 65536;
int			nodedb_log_cache = 64;
int			nodedb_scrub_rate = 4096;
int			nodedb_writeset_memory = 16384;
int			nodedb_statement_retries = 5;
int			nodedb_reserve_after = 2;
int			nodedb_retry_budget = 1000;
int			nodedb_max_groups = 64;
int			nodedb_bulk_appliers = 4;
int			nodedb_bulk_wait = 5000;
int			nodedb_maintenance_wait = 8000;
int			nodedb_apply_batch = 64;
bool		nodedb_replicate_ddl = true;
int			nodedb_scope = SCOPE_DATABASE;
int			nodedb_default_data_group = 1;
int			nodedb_shard_online_size = 8192;
int			nodedb_sequence_block = 100;
int			nodedb_max_leased_sequences = 1000;
char	   *nodedb_idempotency_key = NULL;
int			nodedb_idempotency_keep = 1440;

/* An index entry must hold it, beside a role's name. */
#define IDEMPOTENCY_KEY_BYTES 1000

static bool
check_idempotency_key(char **value, void **extra, GucSource source)
{
	if (strlen(*value) <= IDEMPOTENCY_KEY_BYTES)
		return true;
	GUC_check_errdetail("An idempotency key can be at most %d bytes long.", IDEMPOTENCY_KEY_BYTES);
	return false;
}

static bool
check_addresses(char **value, void **extra, GucSource source)
{
	char	   *trouble = *value != NULL ? listen_address_problem_list(*value) : NULL;

	if (trouble != NULL)
		GUC_check_errdetail("%s.", trouble);
	return trouble == NULL;
}

static bool
check_read_consistency(int *value, void **extra, GucSource source)
{
	const char *trouble = *value == READ_LEASED ? lease_clock_trouble() : NULL;

	if (trouble == NULL)
		return true;
	GUC_check_errmsg("leased reads are not possible on this server");
	GUC_check_errdetail("%s Leased reads could then miss committed changes without any error.", trouble);
	GUC_check_errhint("Use \"strong\". If this server's machine is never paused, migrated or restored from a snapshot while it runs, "
					  "set nodedb.lease_clock to \"trusted\".");
	return false;
}

static const struct config_enum_entry scope_options[] = {
	{"database", SCOPE_DATABASE, false},
	{"server", SCOPE_SERVER, false},
	{NULL, 0, false}
};

static const struct config_enum_entry read_consistency_options[] = {
	{"local", READ_LOCAL, false},
	{"session", READ_SESSION, false},
	{"bounded", READ_BOUNDED, false},
	{"transaction", READ_TRANSACTION, false},
	{"strong", READ_STRONG, false},
	{"leased", READ_LEASED, false},
	{"fenced", READ_FENCED, false},
	{NULL, 0, false}
};

void
nodedb_guc_init(void)
{
	listen_address_guc_init();
	zone_guc_init();
	DefineCustomStringVariable("nodedb.listen",
							"Sets the address (host or host:port) on which this node accepts "
							"connections from other nodes.",
							"The other nodes connect to this address unless nodedb.advertise is "
							"set. A wildcard (*, 0.0.0.0 or [::]) binds all addresses of the "
							"machine and requires nodedb.advertise. The port is called the node "
							"port and defaults to 6543. Until the server is a node of a cluster, a "
							"reload applies a change. After that, a change requires a restart.",
							&nodedb_listen, "127.0.0.1:6543", PGC_SIGHUP, 0, NULL, NULL, NULL);
	DefineCustomStringVariable("nodedb.addresses",
							"Lists additional addresses (host[:port], separated by commas) at which "
							"to look for other nodes.",
							"Use it when the addresses of all nodes have changed, so that the "
							"nodes can no longer find each other. Set it on every node. The list "
							"does not have to be complete, because a node that reaches one other "
							"node learns the remaining addresses.",
							&nodedb_addresses, "", PGC_SIGHUP, 0, check_addresses, NULL, NULL);
	DefineCustomStringVariable("nodedb.database",
							"Sets the name of the home database.",
							"The home database is always replicated, and holds the cluster's own "
							"state. Use the same name on every node.",
							&nodedb_database, "nodedb", PGC_POSTMASTER, 0, NULL, NULL, NULL);
	DefineCustomStringVariable("nodedb.directory",
							"Sets the directory of the replicated log.",
							"If this setting is empty, the log is in the subdirectory \"nodedb\" "
							"of the data directory. Set a path to put the log on its own disk.",
							&nodedb_directory, "", PGC_POSTMASTER, 0, NULL, NULL, NULL);
	DefineCustomStringVariable("nodedb.tls_cert_file",
							"Sets the file with this node's TLS certificate (PEM) for the node "
							"port.",
							"Nodes encrypt their traffic without it. To use your own certificates, "
							"set this file, nodedb.tls_key_file and "
							"nodedb.tls_ca_file on every node. Nodes then accept only peers whose "
							"certificate is signed by the authority in nodedb.tls_ca_file.",
							&nodedb_tls_cert_file, "", PGC_POSTMASTER, GUC_SUPERUSER_ONLY, NULL, NULL, NULL);
	DefineCustomStringVariable("nodedb.tls_key_file",
							"Sets the file with this node's private key (PEM) for the node port.",
							NULL,
							&nodedb_tls_key_file, "", PGC_POSTMASTER, GUC_SUPERUSER_ONLY, NULL, NULL, NULL);
	DefineCustomStringVariable("nodedb.tls_ca_file",
							"Sets the file with the certificate (PEM) of the authority that signs "
							"the nodes' certificates.",
							NULL,
							&nodedb_tls_ca_file, "", PGC_POSTMASTER, GUC_SUPERUSER_ONLY, NULL, NULL, NULL);
	DefineCustomIntVariable("nodedb.commit_timeout",
							"Sets how long a commit, a strong read or a lock request waits for a "
							"majority of the nodes.",
							"After this time, the client gets an error, although a commit that "
							"timed out can still take effect. Raise the value to wait through "
							"longer elections or partitions, or lower it to detect a lost "
							"majority sooner. To limit the wait for a lock that another "
							"transaction holds, use lock_timeout instead.",
							&nodedb_commit_timeout, 10000, 100, 3600000, PGC_USERSET, GUC_UNIT_MS, NULL, NULL, NULL);
	DefineCustomIntVariable("nodedb.schema_wait",
							"Sets how long the commit of a schema change waits for all connected "
							"nodes to apply it.",
							"Raise the value if clients must be able to use a new object "
							"immediately, even on a slow node. Set it to 0 to speed up scripts "
							"with many small schema changes. The setting also applies to table "
							"locks. A request for a cluster-wide table lock waits this long for "
							"an unresponsive node, but always at least one second.",
							&nodedb_schema_wait, 2000, 0, 600000, PGC_USERSET, GUC_UNIT_MS, NULL, NULL, NULL);
	lease_clock_guc_init();		/* asked by the next */
	DefineCustomEnumVariable("nodedb.read_consistency",
							"Sets what a read of replicated tables is guaranteed to see.",
							"With \"strong\", a read sees every commit that was acknowledged "
							"before the read began. With \"leased\", the guarantee is the same, "
							"and reads on the leader save a network round trip. This level is "
							"safe only if the leader's clock never stops. With \"fenced\", reads "
							"are strong, and all readers also see the commits of different data "
							"groups in the same order. With \"transaction\", a read sees every "
							"commit that was acknowledged before its transaction's first read, "
							"so a transaction waits for a quorum only once. "
							"With \"bounded\", the data may be as old "
							"as nodedb.max_staleness. With \"session\", a read sees at least "
							"what the session has already read or written. With \"local\", a "
							"read does not wait for other commits and may return stale data.",
							&nodedb_read_consistency, READ_STRONG, read_consistency_options, PGC_USERSET, 0, check_read_consistency, NULL, NULL);
	DefineCustomIntVariable("nodedb.max_staleness",
							"Sets how stale a read may be when nodedb.read_consistency is "
							"\"bounded\".",
							"Raise it so that a node that is cut off from the majority can serve "
							"reads for longer, or lower it for fresher data.",
							&nodedb_max_staleness, 5000, 1, 86400000, PGC_USERSET, GUC_UNIT_MS, NULL, NULL, NULL);
	DefineCustomIntVariable("nodedb.staleness_wait",
							"Sets how long a read waits for this node to catch up when "
							"nodedb.read_consistency is \"bounded\".",
							"If the data is still older than nodedb.max_staleness after this "
							"time, the read fails. Lower the value so that clients get the error "
							"sooner and can try another node.",
							&nodedb_staleness_wait, 10000, 10, 3600000, PGC_USERSET, GUC_UNIT_MS, NULL, NULL, NULL);
	DefineCustomIntVariable("nodedb.election_timeout",
							"Sets how long followers wait for a silent leader before they start "
							"an election.",
							"The actual wait is a random time between this value and twice this "
							"value. Raise it if brief stalls of a node or the network cause "
							"needless elections, or lower it for faster failover. Use the same "
							"value on every node.",
							&nodedb_election_timeout, 600, 100, 60000, PGC_POSTMASTER, GUC_UNIT_MS, NULL, NULL, NULL);
	DefineCustomIntVariable("nodedb.segment_size",
							"Sets the size of each file of the replicated log.",
							"Raise it to have fewer files.",
							&nodedb_segment_size, 64, 1, 1024, PGC_POSTMASTER, GUC_UNIT_MB, NULL, NULL, NULL);
	DefineCustomIntVariable("nodedb.log_keep",
							"Sets how much of the replicated log this node retains so that other "
							"nodes can catch up after downtime or after joining.",
							"A node that falls further behind needs a full copy of another node. "
							"Raise the value if nodes stay down for a long time under load. The "
							"value is the total for all data groups, and is not a hard limit. If "
							"a connected or recently connected node lags, this node retains "
							"extra log for it. The extra amount is at most this value or 1 GB, "
							"whichever is larger. If the log disk runs low on space, this node "
							"retains less.",
							&nodedb_log_keep, 65536, 16, 1024 * 1024 * 1024, PGC_SIGHUP, GUC_UNIT_MB, NULL, NULL, NULL);
	DefineCustomIntVariable("nodedb.log_cache",
							"Sets the size of the in-memory cache of recent log entries.",
							"This node can send cached entries to other nodes without reading the "
							"log files. Raise it if followers often lag by more than this amount.",
							&nodedb_log_cache, 64, 1, 65536, PGC_POSTMASTER, GUC_UNIT_MB, NULL, NULL, NULL);
	DefineCustomIntVariable("nodedb.scrub_rate",
							"Sets how much of the replicated log is verified per second to detect "
							"disk corruption.",
							"0 disables verification. Lower the rate if the log disk is busy, or "
							"raise it if verifying the whole log takes too long.",
							&nodedb_scrub_rate, 4096, 0, 1024 * 1024, PGC_SIGHUP, GUC_UNIT_KB, NULL, NULL, NULL);
	DefineCustomIntVariable("nodedb.writeset_memory",
							"Sets how much memory a transaction uses to collect its changes for "
							"replication.",
							"Changes beyond this amount go to a temporary file. Raise it for bulk "
							"loads on servers with plenty of memory.",
							&nodedb_writeset_memory, 16384, 64, MAX_KILOBYTES, PGC_USERSET, GUC_UNIT_KB, NULL, NULL, NULL);
	transaction_limits_init();
	DefineCustomIntVariable("nodedb.statement_retries",
							"Sets how many times the server retries a statement after a "
							"serialization failure or a deadlock.",
							"The server retries a statement only if it is alone in its "
							"transaction. A statement is not retried if it did something that a "
							"rollback cannot undo, such as calling setval(). Raise the value if "
							"statements still fail under contention, or set it to 0 if clients "
							"must see every conflict.",
							&nodedb_statement_retries, 5, 0, 100, PGC_USERSET, 0, NULL, NULL, NULL);
	DefineCustomIntVariable("nodedb.reserve_after",
							"Sets how many times a statement must fail before its automatic "
							"retries lock rows in advance.",
							"Locking in advance helps a retry succeed, because other writers "
							"cannot change the locked rows. Before the retry takes its snapshot, "
							"it locks up to 32 of the rows that the previous attempt tried to "
							"change. 0 disables locking in advance. Lower the value if "
							"statements on contended rows keep failing, or raise it to block "
							"other writers less.",
							&nodedb_reserve_after, 2, 0, 100, PGC_USERSET, 0, NULL, NULL, NULL);
	DefineCustomIntVariable("nodedb.retry_budget",
							"Sets the maximum number of automatic statement retries per second "
							"for each role on this node.",
							"0 means no limit. Beyond the limit, the client gets the error "
							"without a retry. Lower the value if clients that contend for the "
							"same rows overload the cluster.",
							&nodedb_retry_budget, 1000, 0, 1000000, PGC_SIGHUP, 0, NULL, NULL, NULL);
	DefineCustomIntVariable("nodedb.bulk_appliers",
							"Sets how many large transactions from other nodes this node can "
							"apply in the background at the same time.",
							"A transaction is large if its changes exceed about 2 MB. Each large "
							"transaction gets a background worker, which starts to apply the "
							"changes before the transaction commits. If no worker is free, this "
							"node applies the changes only after the commit. All later commits "
							"on this node must then wait until those changes are applied. Set "
							"the value to at least the number of bulk loads that you run "
							"concurrently.",
							&nodedb_bulk_appliers, 4, 0, BULK_APPLIERS_MAX, PGC_POSTMASTER, 0, NULL, NULL, NULL);
	DefineCustomIntVariable("nodedb.bulk_wait",
							"Sets how long the commit of a large transaction waits for a stalled "
							"node.",
							"The other nodes start to apply a large transaction (more than about "
							"2 MB of changes) before it commits, and COMMIT waits until they "
							"finish. If a node makes no progress for this long, COMMIT continues "
							"without it. The clients of that node then cannot commit until it has"
							" applied the transaction. With 0, COMMIT never waits for other nodes"
							" to apply the changes.",
							&nodedb_bulk_wait, 5000, 0, 3600000, PGC_USERSET, GUC_UNIT_MS, NULL, NULL, NULL);
	DefineCustomIntVariable("nodedb.maintenance_wait",
							"Sets how long VACUUM, ANALYZE, CLUSTER and REINDEX may block changes "
							"that arrive from other nodes.",
							"After this time, nodedb cancels the command. -1 means no limit. "
							"Raise the value in a session that runs such a command on a large "
							"table. First move clients to other nodes, because commits "
							"and strong reads on this node wait while the command blocks a "
							"change.",
							&nodedb_maintenance_wait, 8000, -1, INT_MAX - 1, PGC_SUSET, GUC_UNIT_MS, NULL, NULL, NULL);
	DefineCustomIntVariable("nodedb.max_groups",
							"Limits the number of data groups.",
							"The value must be greater than the number of data groups, so the "
							"default allows 63. Before you add more, raise the value on every "
							"node and restart the nodes. A higher value uses more shared memory. "
							"A cluster can have at most 256 data groups, however high you set the"
							" value.",
							&nodedb_max_groups, 64, 2, 4096, PGC_POSTMASTER, 0, NULL, NULL, NULL);
	DefineCustomIntVariable("nodedb.apply_batch",
							"Sets how many transactions from other nodes this node may combine "
							"into one local transaction when it applies them.",
							"Raise it so that this node catches up faster, or lower it so that "
							"the changed rows stay locked for less time. With wal_level = "
							"logical, transactions are combined only while this node has no "
							"replication slot and no replication connection.",
							&nodedb_apply_batch, 64, 1, 1024, PGC_SIGHUP, 0, NULL, NULL, NULL);
	DefineCustomBoolVariable("nodedb.replicate_ddl",
							"Replicates utility commands, such as CREATE, ALTER, DROP and GRANT, "
							"to every node.",
							"Turn it off in a session to create or change an object that exists "
							"only on this node.",
							&nodedb_replicate_ddl, true, PGC_SUSET, 0, NULL, NULL, NULL);
	DefineCustomEnumVariable("nodedb.scope",
							 "Sets whether the cluster replicates one database or the whole server.",
							 "With \"server\", new databases and unlogged tables are replicated, "
							 "sequences ascend across nodes, and pg_cancel_backend() and "
							 "pg_terminate_backend() reach sessions on other nodes. "
							 "init_cluster() stores this setting for all roles.",
							 &nodedb_scope, SCOPE_DATABASE, scope_options, PGC_SUSET, 0, NULL, NULL, NULL);
	DefineCustomIntVariable("nodedb.default_data_group",
							"Sets the data group of new tables.",
							"With 0, nodedb chooses a data group for each new table from the hash "
							"of the table's name.",
							&nodedb_default_data_group, 1, 0, 4095, PGC_USERSET, 0, NULL, NULL, NULL);
	DefineCustomIntVariable("nodedb.shard_online_size",
							"Sets the minimum size at which a table stays writable while it is "
							"being sharded.",
							"A smaller table is locked while its rows are copied to the shards, "
							"because that method is faster. Lower the value if even a short lock "
							"is a problem.",
							&nodedb_shard_online_size, 8192, 0, MAX_KILOBYTES, PGC_USERSET, GUC_UNIT_KB, NULL, NULL, NULL);
	stop_event_guc_init();
	DefineCustomIntVariable("nodedb.sequence_block",
							"Sets the initial size of the range of values that a node allocates "
							"from a sequence for its own use.",
							"For a sequence that ascends across nodes, only the leader allocates "
							"ranges. If a node uses up a range within a second, its next range "
							"is twice as large. A restart discards the unused values of a range, "
							"which leaves a gap in the sequence. Raise the value for bulk loads, "
							"or lower it for smaller gaps.",
							&nodedb_sequence_block, 100, 1, 1000000000, PGC_SIGHUP, 0, NULL, NULL, NULL);
	DefineCustomIntVariable("nodedb.max_leased_sequences",
							"Sets the maximum number of sequences for which a node keeps a range "
							"of allocated values.",
							"A higher value uses more shared memory. At the limit, the node "
							"discards its oldest range, which leaves a gap in that sequence. "
							"Raise it if a node uses more sequences than this.",
							&nodedb_max_leased_sequences, 1000, 16, 1000000, PGC_POSTMASTER, 0, NULL, NULL, NULL);
	DefineCustomStringVariable("nodedb.idempotency_key",
							"Sets a key that identifies a transaction across retries, so that the "
							"transaction commits at most once.",
							"Use it if a client may retry a transaction whose outcome is "
							"unknown. In every attempt, set the same key with SET LOCAL before "
							"the first write. After one attempt commits, any other attempt fails "
							"with SQLSTATE ND001 and changes nothing. Keys are separate for each "
							"login role, so all attempts must use the same role. A key is "
							"recorded only if the transaction changes replicated data, and it "
							"expires after nodedb.idempotency_keep. A key can be at most 1000 "
							"bytes long.",
							&nodedb_idempotency_key, "", PGC_USERSET, GUC_NOT_IN_SAMPLE, check_idempotency_key, NULL, NULL);
	DefineCustomIntVariable("nodedb.idempotency_keep",
							"Sets how long the idempotency keys of committed transactions are "
							"retained.",
							"A retry that arrives after its key has expired can commit a second "
							"time. Raise the value if clients may retry that late, or lower it if "
							"the table nodedb.idempotency_keys grows too large. Each data group "
							"uses the value that is set on its leader.",
							&nodedb_idempotency_keep, 1440, 1, 5256000, PGC_SIGHUP, GUC_UNIT_MIN, NULL, NULL, NULL);
}
