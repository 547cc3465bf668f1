/*
 * guc.c: the table of all settings, with their units, their ranges and when to change them.
 * A new setting is a row here, a variable in nodedb.h and an entry in docs/settings.md.
 *
 * Invariant: a setting that sizes shared memory or that the raft worker reads once is PGC_POSTMASTER; nothing here changes what replicas decide.
 */
#include "nodedb.h"
#include "deprecated.h"
#include "util/lease_clock.h"
#include "util/planted_bugs.h"
#include "util/slot_wal.h"
#include "state/replica/size_notes.h"
#include "state/applier/parallel_appliers.h"
#include "state/commit/slow_commits.h"
#include "state/member/assembly.h"
#include "state/member/backup_interval.h"
#include "state/member/channel_threshold.h"
#include "state/member/http_listen.h"
#include "state/member/node_keys.h"
#include "state/member/listen_address.h"
#include "state/member/zone.h"

#include "shard_tree.h"
#include "shmem.h"
#include "stop_event.h"
#include "state/commit/transaction_limits.h"

#include <limits.h>

#include "fmgr.h"
#include "miscadmin.h"
#include "utils/guc_tables.h"
#include "utils/plancache.h"

char	   *nodedb_listen;
char	   *nodedb_addresses;
char	   *nodedb_database;
char	   *nodedb_directory;
char	   *nodedb_tls_cert_file;
char	   *nodedb_tls_key_file;
char	   *nodedb_tls_ca_file;
int			nodedb_transport;
int			nodedb_commit_timeout;
int			nodedb_schema_wait;
int			nodedb_read_consistency;
int			nodedb_max_staleness;
int			nodedb_staleness_wait;
int			nodedb_election_timeout;
int			nodedb_segment_size;
int			nodedb_log_keep;
int			nodedb_log_cache;
int			nodedb_scrub_rate;
int			nodedb_writeset_memory;
int			nodedb_statement_retries;
int			nodedb_reserve_after;
int			nodedb_retry_budget;
int			nodedb_max_groups;
int			nodedb_bulk_appliers;
int			nodedb_bulk_wait;
int			nodedb_maintenance_wait;
int			nodedb_apply_batch;
bool		nodedb_replicate_ddl;
int			nodedb_scope;
int			nodedb_default_data_group;
int			nodedb_shard_online_size;
int			nodedb_sequence_block;
int			nodedb_max_leased_sequences;
char	   *nodedb_idempotency_key;
int			nodedb_idempotency_keep;
int			nodedb_advisory_locks;
int			nodedb_appliers;
int			nodedb_debug_cores;
int			nodedb_stream_positions;
int			nodedb_forward;
bool		nodedb_row_locks;
int			nodedb_notify;
int			nodedb_compare_rate;
int			nodedb_compare_interval;
int			nodedb_backup_interval;
int			nodedb_copy_rate;
bool		nodedb_auto_rebuild;
bool		nodedb_pushdown;
bool		nodedb_check_page_ranges;
char	   *nodedb_http_listen;
char	   *nodedb_advertise;
int			nodedb_replace_after;
bool		nodedb_auto_rebalance;
int			nodedb_rebalance_delay;
int			nodedb_snapshot_history;
int			nodedb_reserved_workers;
int			nodedb_max_branches;
int			nodedb_channel_threshold;
int			remote_batch_rows_max;
int			nodedb_drain_delay;
int			nodedb_drain_timeout;

static char *local_settings;
static int	settings_version;
static char *forward_tables;
static int	mend_wait_ms;
static bool has_planted_bugs;

/* A release build accepts the settings of planted bugs, but stores their values where no code reads them. */
#ifdef PLANTED_BUGS
#define HAS_PLANTED_BUGS true
#define PLANTED(variable) &variable
#else
#define HAS_PLANTED_BUGS false
#define PLANTED(variable) (int[]) {0}
#endif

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

static void
assign_settings_version(int value, void *extra)
{
	if (!IsUnderPostmaster && nodedb_shared != NULL)
		nodedb_shared->postmaster_settings = value;
}

static void
assign_show_shards(bool value, void *extra)
{
	if (value != nodedb_show_shards)
		ResetPlanCache();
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

static void
assign_pushdown(bool value, void *extra)
{
	if (value != nodedb_pushdown)
		ResetPlanCache();
}

static const struct config_enum_entry scope_options[] = {
	{"database", SCOPE_DATABASE, false},
	{"server", SCOPE_SERVER, false},
	{NULL, 0, false}
};

static const struct config_enum_entry transport_options[] = {
	{"tcp", TRANSPORT_TCP, false},
	{"grpc", TRANSPORT_GRPC, false},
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

static const struct config_enum_entry reach_options[] = {
	{"cluster", REACH_CLUSTER, false},
	{"local", REACH_LOCAL, false},
	{NULL, 0, false}
};

static const struct config_enum_entry positions_options[] = {
	{"node", POSITIONS_NODE, false},
	{"log", POSITIONS_LOG, false},
	{NULL, 0, false}
};

static const struct config_enum_entry lease_clock_options[] = {
	{"checked", LEASE_CLOCK_CHECKED, false},
	{"trusted", LEASE_CLOCK_TRUSTED, false},
	{NULL, 0, false}
};

static const struct config_enum_entry forward_options[] = {
	{"off", FORWARD_OFF, false},
	{"auto", FORWARD_AUTO, false},
	{"on", FORWARD_ON, false},
	{"true", FORWARD_ON, true},
	{"false", FORWARD_OFF, true},
	{NULL, 0, false}
};

static const struct config_enum_entry read_bug_options[] = {
	{"none", READ_BUG_NONE, false},
	{"no_first_round", READ_BUG_NO_FIRST_ROUND, false},
	{"no_fallback", READ_BUG_NO_FALLBACK, false},
	{"no_range_keys", READ_BUG_NO_RANGE_KEYS, false},
	{"changed_reference", READ_BUG_CHANGED_REFERENCE, false},
	{"any_slices", READ_BUG_ANY_SLICES, false},
	{"unfiltered_hash", READ_BUG_UNFILTERED_HASH, false},
	{"any_shard_plan", READ_BUG_ANY_SHARD_PLAN, false},
	{"outdated_shard_plan", READ_BUG_OUTDATED_SHARD_PLAN, false},
	{"partial_repeat", READ_BUG_PARTIAL_REPEAT, false},
	{"no_wait", READ_BUG_NO_WAIT, false},
	{"no_schema_wait", READ_BUG_NO_SCHEMA_WAIT, false},
	{"no_confirmation", READ_BUG_NO_CONFIRMATION, false},
	{"no_recheck", READ_BUG_NO_RECHECK, false},
	{"unattached_locks", READ_BUG_UNATTACHED_LOCKS, false},
	{"any_term", READ_BUG_ANY_TERM, false},
	{"no_expiry", READ_BUG_NO_EXPIRY, false},
	{"always_renew", READ_BUG_ALWAYS_RENEW, false},
	{NULL, 0, false}
};

static const struct config_enum_entry remote_bug_options[] = {
	{"none", REMOTE_BUG_NONE, false},
	{"lock_index_ignored", REMOTE_BUG_LOCK_INDEX_IGNORED, false},
	{"replaced_row_live", REMOTE_BUG_REPLACED_ROW_LIVE, false},
	{"queue_in_savepoint", REMOTE_BUG_QUEUE_IN_SAVEPOINT, false},
	{"changed_value_kept", REMOTE_BUG_CHANGED_VALUE_KEPT, false},
	{"parent_unlocked", REMOTE_BUG_PARENT_UNLOCKED, false},
	{"stale_probe", REMOTE_BUG_STALE_PROBE, false},
	{NULL, 0, false}
};

static const struct config_enum_entry apply_bug_options[] = {
	{"none", APPLY_BUG_NONE, false},
	{"stale_chunks", APPLY_BUG_STALE_CHUNKS, false},
	{"weak_lock", APPLY_BUG_WEAK_LOCK, false},
	{"unprepared_schema_change", APPLY_BUG_UNPREPARED_SCHEMA_CHANGE, false},
	{NULL, 0, false}
};

typedef struct Setting
{
	const char *name;
	GucContext	context;
	int			flags;
	const char *purpose;
	const char *advice;

	/* Set by one of the macros below. */
	enum config_type type;
	void	   *variable;
	int			initial;
	int			min;
	int			max;
	const struct config_enum_entry *options;
	const char *initial_text;

	/* Optional. Those for integers also serve enums. */
	GucIntCheckHook check_int;
	GucStringCheckHook check_string;
	GucIntAssignHook assign_int;
	GucBoolAssignHook assign_bool;
} Setting;

/* The compiler checks the type of each variable. */
#define VARIABLE(type, address) .variable = _Generic(address, type *: address)
#define BOOL_VALUE(address, value) PGC_BOOL, VARIABLE(bool, address), value
#define INT_VALUE(address, value, min, max) PGC_INT, VARIABLE(int, address), value, min, max
#define ENUM_VALUE(address, value, list) PGC_ENUM, VARIABLE(int, address), value, .options = list
#define STRING_VALUE(address, value) PGC_STRING, VARIABLE(char *, address), .initial_text = value

/* SET and SHOW accept such a setting, but pg_settings and SHOW ALL omit it. */
#define HIDDEN (GUC_NO_SHOW_ALL | GUC_NOT_IN_SAMPLE)

static const Setting settings[] = {
	/* Addresses, files and security */
	{"nodedb.listen", PGC_SIGHUP, 0,
	 "Sets the address (host or host:port) on which this node accepts connections from other "
	 "nodes.",
	 "The other nodes connect to this address unless nodedb.advertise is set. A wildcard (*, "
	 "0.0.0.0 or [::]) binds all addresses of the machine and requires nodedb.advertise. The "
	 "port is called the node port and defaults to 6543. Until the server is a node of a "
	 "cluster, a reload applies a change. After that, a change requires a restart.",
	 STRING_VALUE(&nodedb_listen, "127.0.0.1:6543")},
	{"nodedb.advertise", PGC_SIGHUP, 0,
	 "Sets the address (host or host:port) at which the other nodes reach this node.",
	 "If this setting is empty, the other nodes connect to nodedb.listen. Set it if "
	 "nodedb.listen is a wildcard address, or if the node is behind NAT or in a container with a "
	 "published port. The port defaults to the port of nodedb.listen.",
	 STRING_VALUE(&nodedb_advertise, ""),
	 .check_string = listen_address_check_advertise},
	{"nodedb.addresses", PGC_SIGHUP, 0,
	 "Lists additional addresses (host[:port], separated by commas) at which to look for other "
	 "nodes.",
	 "Use it when the addresses of all nodes have changed, so that the nodes can no longer find "
	 "each other. Set it on every node. The list does not have to be complete, because a node "
	 "that reaches one other node learns the remaining addresses.",
	 STRING_VALUE(&nodedb_addresses, ""),
	 .check_string = check_addresses},
	{"nodedb.peers", PGC_POSTMASTER, 0,
	 "Lists the servers (host[:port], separated by commas) with which an empty server joins or "
	 "creates a cluster by itself.",
	 "Use the same list on every server. The environment variable NODEDB_PEERS sets the default.",
	 STRING_VALUE(&nodedb_peers, ""),
	 .check_string = check_addresses},
	{"nodedb.secret_file", PGC_SIGHUP, GUC_SUPERUSER_ONLY,
	 "Sets the file with the secret that the servers in nodedb.peers share.",
	 "If this setting is empty, the secret is in the environment variable NODEDB_SECRET.",
	 STRING_VALUE(&nodedb_secret_file, "")},
	{"nodedb.init_wait", PGC_SUSET, GUC_UNIT_MS,
	 "Sets how long a server watches its node port before it creates a cluster.",
	 "If a node of an existing cluster connects meanwhile, no cluster is created. 0 turns the "
	 "check off.",
	 INT_VALUE(&nodedb_init_wait, 3000, 0, 60000)},
	{"nodedb.http_listen", PGC_POSTMASTER, 0,
	 "Sets the address on which the node answers health checks and serves metrics over HTTP.",
	 "The form is host:port. The host * means all addresses, and the port defaults to 6580. "
	 "Empty or off turns the endpoints off. They need no authentication, so choose an address "
	 "that only load balancers and monitoring systems can reach.",
	 STRING_VALUE(&nodedb_http_listen, ""),
	 .check_string = http_listen_check},
	{"nodedb.database", PGC_POSTMASTER, 0,
	 "Sets the name of the home database.",
	 "The home database is always replicated, and holds the cluster's own state. Use the same "
	 "name on every node.",
	 STRING_VALUE(&nodedb_database, "nodedb")},
	{"nodedb.directory", PGC_POSTMASTER, 0,
	 "Sets the directory of the replicated log.",
	 "If this setting is empty, the log is in the subdirectory \"nodedb\" of the data directory. "
	 "Set a path to put the log on its own disk.",
	 STRING_VALUE(&nodedb_directory, "")},
	{"nodedb.zone", PGC_SIGHUP, 0,
	 "Sets the name of this node's zone, such as a rack or a data center.",
	 "Give the same name to nodes that can fail together. If not all nodes vote, the cluster "
	 "spreads the voters over the zones. nodedb.set_preferred_zone() keeps the leaders in one "
	 "zone.",
	 STRING_VALUE(&nodedb_zone, ""),
	 .check_string = zone_check},
	{"nodedb.local_settings", PGC_SIGHUP, GUC_LIST_INPUT,
	 "Lists settings that this node keeps for itself instead of sharing them with the cluster.",
	 "Separate the names with commas. A name can contain the wildcard *, and can be pg_hba.conf or "
	 "pg_ident.conf. ALTER SYSTEM changes a listed setting on this node only.",
	 STRING_VALUE(&local_settings, "")},
	{"nodedb.settings_version", PGC_SIGHUP, HIDDEN,
	 "Shows the version of the cluster's settings that this node has loaded.",
	 "nodedb writes it into postgresql.auto.conf. It is 0 unless the cluster shares its settings.",
	 INT_VALUE(&settings_version, 0, 0, INT_MAX),
	 .assign_int = assign_settings_version},
	{"nodedb.tls_cert_file", PGC_POSTMASTER, GUC_SUPERUSER_ONLY,
	 "Sets the file with this node's TLS certificate (PEM) for the node port.",
	 "Nodes encrypt their traffic without it. To use your own certificates, set this file, "
	 "nodedb.tls_key_file and nodedb.tls_ca_file on every node. Nodes then accept only peers "
	 "whose certificate is signed by the authority in nodedb.tls_ca_file.",
	 STRING_VALUE(&nodedb_tls_cert_file, "")},
	{"nodedb.tls_key_file", PGC_POSTMASTER, GUC_SUPERUSER_ONLY,
	 "Sets the file with this node's private key (PEM) for the node port.",
	 NULL,
	 STRING_VALUE(&nodedb_tls_key_file, "")},
	{"nodedb.tls_ca_file", PGC_POSTMASTER, GUC_SUPERUSER_ONLY,
	 "Sets the file with the certificate (PEM) of the authority that signs the nodes' "
	 "certificates.",
	 NULL,
	 STRING_VALUE(&nodedb_tls_ca_file, "")},
	{"nodedb.transport", PGC_POSTMASTER, 0,
	 "Sets the protocol that carries the messages between nodes.",
	 "Two nodes use gRPC if both set this to grpc, and plain TCP otherwise. The port, the "
	 "authentication and the encryption are the same. TCP needs less CPU time.",
	 ENUM_VALUE(&nodedb_transport, TRANSPORT_TCP, transport_options)},

	/* Transactions */
	{"nodedb.commit_timeout", PGC_USERSET, GUC_UNIT_MS,
	 "Sets how long a commit, a strong read or a lock request waits for a majority of the nodes.",
	 "After this time, the client gets an error, although a commit that timed out can still take "
	 "effect. Raise the value to wait through longer elections or partitions, or lower it to "
	 "detect a lost majority sooner. To limit the wait for a lock that another transaction "
	 "holds, use lock_timeout instead.",
	 INT_VALUE(&nodedb_commit_timeout, 10000, 100, 3600000)},
	{"nodedb.row_locks", PGC_USERSET, 0,
	 "Makes statements wait for rows that are locked on other nodes.",
	 "If this setting is off, a conflict with a transaction on another node causes a "
	 "serialization failure instead of a wait. The failure can occur during a statement or at "
	 "COMMIT. Turn the setting off if the application prefers retrying to waiting.",
	 BOOL_VALUE(&nodedb_row_locks, true)},
	{"nodedb.advisory_locks", PGC_USERSET, 0,
	 "Sets whether advisory locks apply to the whole cluster or only to this node.",
	 "Acquiring a cluster-wide lock takes as long as a commit. Use \"local\" if a program "
	 "acquires very many locks and runs on only one node.",
	 ENUM_VALUE(&nodedb_advisory_locks, REACH_CLUSTER, reach_options)},
	{"nodedb.notify", PGC_USERSET, 0,
	 "Sets whether notifications and logical decoding messages reach all nodes or only this one.",
	 "Sending a cluster-wide notification takes as long as a commit. Use \"local\" if a program "
	 "notifies very often and its listeners are on the same node.",
	 ENUM_VALUE(&nodedb_notify, REACH_CLUSTER, reach_options)},
	{"nodedb.statement_retries", PGC_USERSET, 0,
	 "Sets how many times the server retries a statement after a serialization failure or a "
	 "deadlock.",
	 "The server retries a statement only if it is alone in its transaction. A statement is not "
	 "retried if it did something that a rollback cannot undo, such as calling setval(). Raise "
	 "the value if statements still fail under contention, or set it to 0 if clients must see "
	 "every conflict.",
	 INT_VALUE(&nodedb_statement_retries, 5, 0, 100)},
	{"nodedb.reserve_after", PGC_USERSET, 0,
	 "Sets how many times a statement must fail before its automatic retries lock rows in "
	 "advance.",
	 "Locking in advance helps a retry succeed, because other writers cannot change the locked "
	 "rows. Before the retry takes its snapshot, it locks up to 32 of the rows that the previous "
	 "attempt tried to change. 0 disables locking in advance. Lower the value if statements on "
	 "contended rows keep failing, or raise it to block other writers less.",
	 INT_VALUE(&nodedb_reserve_after, 2, 0, 100)},
	{"nodedb.retry_budget", PGC_SIGHUP, 0,
	 "Sets the maximum number of automatic statement retries per second for each role on this "
	 "node.",
	 "0 means no limit. Beyond the limit, the client gets the error without a retry. Lower the "
	 "value if clients that contend for the same rows overload the cluster.",
	 INT_VALUE(&nodedb_retry_budget, 1000, 0, 1000000)},
	{"nodedb.idempotency_key", PGC_USERSET, GUC_NOT_IN_SAMPLE,
	 "Sets a key that identifies a transaction across retries, so that the transaction commits "
	 "at most once.",
	 "Use it if a client may retry a transaction whose outcome is unknown. In every attempt, set "
	 "the same key with SET LOCAL before the first write. After one attempt commits, any other "
	 "attempt fails with SQLSTATE ND001 and changes nothing. Keys are separate for each login "
	 "role, so all attempts must use the same role. A key is recorded only if the transaction "
	 "changes replicated data, and it expires after nodedb.idempotency_keep. A key can be at "
	 "most 1000 bytes long.",
	 STRING_VALUE(&nodedb_idempotency_key, ""),
	 .check_string = check_idempotency_key},
	{"nodedb.idempotency_keep", PGC_SIGHUP, GUC_UNIT_MIN,
	 "Sets how long the idempotency keys of committed transactions are retained.",
	 "A retry that arrives after its key has expired can commit a second time. Raise the value "
	 "if clients may retry that late, or lower it if the table nodedb.idempotency_keys grows too "
	 "large. Each data group uses the value that is set on its leader.",
	 INT_VALUE(&nodedb_idempotency_keep, 1440, 1, 5256000)},
	{"nodedb.log_min_commit_duration", PGC_SUSET, GUC_UNIT_MS,
	 "Sets how long a commit must take to be reported in the server log and in "
	 "nodedb.slow_commits.",
	 "-1 disables the reports. Each report shows where the commit spent its time, so lower the "
	 "value to investigate commit latency.",
	 INT_VALUE(&nodedb_log_min_commit_duration, 1000, -1, INT_MAX)},
	{"nodedb.max_transaction_size", PGC_USERSET, GUC_UNIT_MB,
	 "Sets the maximum size of one transaction's changes.",
	 "A larger transaction fails. Lower the limit to protect the log and the other nodes from "
	 "bulk loads. Only an administrator can raise it above the value that is configured for the "
	 "server, database or role.",
	 INT_VALUE(&nodedb_max_transaction_size, 4096, 1, 1024 * 1024),
	 .check_int = check_transaction_size, .assign_int = assign_transaction_size},
	{"nodedb.bulk_keys", PGC_USERSET, 0,
	 "Sets how many rows and unique values nodedb tracks individually for one transaction.",
	 "A transaction that exceeds this number locks every row of the tables that it writes. Its "
	 "conflicts are also detected per table instead of per row. Writers on other nodes then wait "
	 "even for rows that the transaction has not touched. Raise the value so that large "
	 "transactions block fewer writers, or lower it to save memory on all nodes. Only an "
	 "administrator can raise it above the value that is configured for the server, database or "
	 "role.",
	 INT_VALUE(&nodedb_bulk_keys, 100000, 100, 10000000),
	 .check_int = check_bulk_keys, .assign_int = assign_bulk_keys},
	{"nodedb.writeset_memory", PGC_USERSET, GUC_UNIT_KB,
	 "Sets how much memory a transaction uses to collect its changes for replication.",
	 "Changes beyond this amount go to a temporary file. Raise it for bulk loads on servers with "
	 "plenty of memory.",
	 INT_VALUE(&nodedb_writeset_memory, 16384, 64, MAX_KILOBYTES)},
	{"nodedb.bulk_wait", PGC_USERSET, GUC_UNIT_MS,
	 "Sets how long the commit of a large transaction waits for a stalled node.",
	 "The other nodes start to apply a large transaction (more than about 2 MB of changes) "
	 "before it commits, and COMMIT waits until they finish. If a node makes no progress for "
	 "this long, COMMIT continues without it. The clients of that node then cannot commit until "
	 "it has applied the transaction. With 0, COMMIT never waits for other nodes to apply the "
	 "changes.",
	 INT_VALUE(&nodedb_bulk_wait, 5000, 0, 3600000)},
	{"nodedb.sequence_block", PGC_SIGHUP, 0,
	 "Sets the initial size of the range of values that a node allocates from a sequence for its "
	 "own use.",
	 "For a sequence that ascends across nodes, only the leader allocates ranges. If a node uses "
	 "up a range within a second, its next range is twice as large. A restart discards the "
	 "unused values of a range, which leaves a gap in the sequence. Raise the value for bulk "
	 "loads, or lower it for smaller gaps.",
	 INT_VALUE(&nodedb_sequence_block, 100, 1, 1000000000)},
	{"nodedb.max_leased_sequences", PGC_POSTMASTER, 0,
	 "Sets the maximum number of sequences for which a node keeps a range of allocated values.",
	 "A higher value uses more shared memory. At the limit, the node discards its oldest range, "
	 "which leaves a gap in that sequence. Raise it if a node uses more sequences than this.",
	 INT_VALUE(&nodedb_max_leased_sequences, 1000, 16, 1000000)},

	/* Reads. The check of read_consistency needs lease_clock, which must therefore come first. */
	{"nodedb.lease_clock", PGC_SIGHUP, 0,
	 "Sets whether nodedb.read_consistency = \"leased\" is allowed on a server that nodedb "
	 "cannot identify as a physical machine.",
	 "A leased read can miss committed changes after a virtual machine is paused, live-migrated "
	 "or resumed from a snapshot. With \"checked\", nodedb therefore refuses leased reads on any "
	 "server that might be a virtual machine. With \"trusted\", nodedb allows them. Use "
	 "\"trusted\" only if none of these events can happen to the server.",
	 ENUM_VALUE(&nodedb_lease_clock, LEASE_CLOCK_CHECKED, lease_clock_options)},
	{"nodedb.read_consistency", PGC_USERSET, 0,
	 "Sets what a read of replicated tables is guaranteed to see.",
	 "With \"strong\", a read sees every commit that was acknowledged before the read began. "
	 "With \"leased\", the guarantee is the same, and reads on the leader save a network round "
	 "trip. This level is safe only if the leader's clock never stops. With \"fenced\", reads "
	 "are strong, and all readers also see the commits of different data groups in the same "
	 "order. With \"transaction\", a read sees every commit that was acknowledged before its "
	 "transaction's first read, so a transaction waits for a quorum only once. With \"bounded\", "
	 "the data may be as old as nodedb.max_staleness. With \"session\", a read sees at least "
	 "what the session has already read or written. With \"local\", a read does not wait for "
	 "other commits and may return stale data.",
	 ENUM_VALUE(&nodedb_read_consistency, READ_STRONG, read_consistency_options),
	 .check_int = check_read_consistency},
	{"nodedb.max_staleness", PGC_USERSET, GUC_UNIT_MS,
	 "Sets how stale a read may be when nodedb.read_consistency is \"bounded\".",
	 "Raise it so that a node that is cut off from the majority can serve reads for longer, or "
	 "lower it for fresher data.",
	 INT_VALUE(&nodedb_max_staleness, 5000, 1, 86400000)},
	{"nodedb.staleness_wait", PGC_USERSET, GUC_UNIT_MS,
	 "Sets how long a read waits for this node to catch up when nodedb.read_consistency is "
	 "\"bounded\".",
	 "If the data is still older than nodedb.max_staleness after this time, the read fails. "
	 "Lower the value so that clients get the error sooner and can try another node.",
	 INT_VALUE(&nodedb_staleness_wait, 10000, 10, 3600000)},
	{"nodedb.check_page_ranges", PGC_USERSET, 0,
	 "Refuses a batch by page range whose bound may be a table size from another node.",
	 "Turn it off for a role that only monitors sizes, or that reads a loop's bound and runs its "
	 "batches on the same node.",
	 BOOL_VALUE(&nodedb_check_page_ranges, true)},

	/* Schema changes and maintenance */
	{"nodedb.scope", PGC_SUSET, 0,
	 "Sets whether the cluster replicates one database or the whole server.",
	 "With \"server\", new databases and unlogged tables are replicated, sequences ascend across "
	 "nodes, and pg_cancel_backend() and pg_terminate_backend() reach sessions on other nodes. "
	 "init_cluster() stores this setting for all roles.",
	 ENUM_VALUE(&nodedb_scope, SCOPE_DATABASE, scope_options)},
	{"nodedb.replicate_ddl", PGC_SUSET, 0,
	 "Replicates utility commands, such as CREATE, ALTER, DROP and GRANT, to every node.",
	 "Turn it off in a session to create or change an object that exists only on this node.",
	 BOOL_VALUE(&nodedb_replicate_ddl, true)},
	{"nodedb.schema_wait", PGC_USERSET, GUC_UNIT_MS,
	 "Sets how long the commit of a schema change waits for all connected nodes to apply it.",
	 "Raise the value if clients must be able to use a new object immediately, even on a slow "
	 "node. Set it to 0 to speed up scripts with many small schema changes. The setting also "
	 "applies to table locks. A request for a cluster-wide table lock waits this long for an "
	 "unresponsive node, but always at least one second.",
	 INT_VALUE(&nodedb_schema_wait, 2000, 0, 600000)},
	{"nodedb.maintenance_wait", PGC_SUSET, GUC_UNIT_MS,
	 "Sets how long VACUUM, ANALYZE, CLUSTER and REINDEX may block changes that arrive from "
	 "other nodes.",
	 "After this time, nodedb cancels the command. -1 means no limit. Raise the value in a "
	 "session that runs such a command on a large table. First move clients to other nodes, "
	 "because commits and strong reads on this node wait while the command blocks a change.",
	 INT_VALUE(&nodedb_maintenance_wait, 8000, -1, INT_MAX - 1)},

	/* The log and its workers */
	{"nodedb.election_timeout", PGC_POSTMASTER, GUC_UNIT_MS,
	 "Sets how long followers wait for a silent leader before they start an election.",
	 "The actual wait is a random time between this value and twice this value. Raise it if "
	 "brief stalls of a node or the network cause needless elections, or lower it for faster "
	 "failover. Use the same value on every node.",
	 INT_VALUE(&nodedb_election_timeout, 600, 100, 60000)},
	{"nodedb.segment_size", PGC_POSTMASTER, GUC_UNIT_MB,
	 "Sets the size of each file of the replicated log.",
	 "Raise it to have fewer files.",
	 INT_VALUE(&nodedb_segment_size, 64, 1, 1024)},
	{"nodedb.log_keep", PGC_SIGHUP, GUC_UNIT_MB,
	 "Sets how much of the replicated log this node retains so that other nodes can catch up "
	 "after downtime or after joining.",
	 "A node that falls further behind needs a full copy of another node. Raise the value if "
	 "nodes stay down for a long time under load. The value is the total for all data groups, "
	 "and is not a hard limit. If a connected or recently connected node lags, this node retains "
	 "extra log for it. The extra amount is at most this value or 1 GB, whichever is larger. If "
	 "the log disk runs low on space, this node retains less.",
	 INT_VALUE(&nodedb_log_keep, 65536, 16, 1024 * 1024 * 1024)},
	{"nodedb.log_cache", PGC_POSTMASTER, GUC_UNIT_MB,
	 "Sets the size of the in-memory cache of recent log entries.",
	 "This node can send cached entries to other nodes without reading the log files. Raise it "
	 "if followers often lag by more than this amount.",
	 INT_VALUE(&nodedb_log_cache, 64, 1, 65536)},
	{"nodedb.scrub_rate", PGC_SIGHUP, GUC_UNIT_KB,
	 "Sets how much of the replicated log is verified per second to detect disk corruption.",
	 "0 disables verification. Lower the rate if the log disk is busy, or raise it if verifying "
	 "the whole log takes too long.",
	 INT_VALUE(&nodedb_scrub_rate, 4096, 0, 1024 * 1024)},
	{"nodedb.reserved_workers", PGC_POSTMASTER, 0,
	 "Sets how many background worker slots nodedb adds to max_worker_processes.",
	 "nodedb runs a few workers permanently, and starts others for large transactions, index "
	 "builds and node copies. Each additional replicated database uses up to three while it is "
	 "active. With too few slots, the databases take turns, which is slower. SHOW "
	 "max_worker_processes reports the sum, which includes nodedb.max_branches. A physical "
	 "standby or a point-in-time recovery needs at least that sum, so set max_worker_processes "
	 "to it if such a server does not load nodedb 0.6.",
	 INT_VALUE(&nodedb_reserved_workers, 40, 0, 10000)},
	{"nodedb.bulk_appliers", PGC_POSTMASTER, 0,
	 "Sets how many large transactions from other nodes this node can apply in the background at "
	 "the same time.",
	 "A transaction is large if its changes exceed about 2 MB. Each large transaction gets a "
	 "background worker, which starts to apply the changes before the transaction commits. If no "
	 "worker is free, COMMIT waits for one. Set the value to at least the number of bulk loads "
	 "and index builds that you run concurrently. With 0, this node applies large transactions "
	 "only after their commit, and all later commits on this node must wait for that.",
	 INT_VALUE(&nodedb_bulk_appliers, 8, 0, BULK_APPLIERS_MAX)},
	{"nodedb.apply_batch", PGC_SIGHUP, 0,
	 "Sets how many transactions from other nodes this node may combine into one local "
	 "transaction when it applies them.",
	 "Raise it so that this node catches up faster, or lower it so that the changed rows stay "
	 "locked for less time. With wal_level = logical, transactions are combined only while this "
	 "node has no replication slot and no replication connection.",
	 INT_VALUE(&nodedb_apply_batch, 64, 1, 1024)},
	{"nodedb.slot_keep", PGC_SIGHUP, GUC_UNIT_MB,
	 "Sets the maximum amount of WAL that a node retains for a logical replication slot that "
	 "exists on all nodes.",
	 "0 means no limit. If the slot's consumer, such as a subscriber, lags by more than this "
	 "amount, the node drops its own copy of the slot. The consumer must then continue on a node "
	 "that still has the slot, or resynchronize. Raise the limit if consumers stay offline for a "
	 "long time, or lower it for small disks.",
	 INT_VALUE(&nodedb_slot_keep, 65536, 0, MAX_KILOBYTES)},
	{"nodedb.stream_positions", PGC_USERSET, 0,
	 "Selects the kind of position (LSN) that logical replication consumers use to track their "
	 "progress.",
	 "With \"node\", a position refers to one node's WAL and is valid only on that node. With "
	 "\"log\", a position refers to the replicated log and is valid on all nodes, so a consumer "
	 "can fail over. An existing consumer cannot switch to the other kind of position without "
	 "resynchronizing.",
	 ENUM_VALUE(&nodedb_stream_positions, POSITIONS_NODE, positions_options)},

	/* Operations */
	{"nodedb.drain_delay", PGC_SIGHUP, GUC_UNIT_MS,
	 "Sets how long a draining node gives load balancers and connection pools to move away.",
	 "If a load balancer checks the node over HTTP, the node accepts new sessions for this long "
	 "after it has begun to report that it is not ready. Sessions that are in constant use then "
	 "get the same time to disconnect by themselves. Raise the value above the time that the "
	 "load balancer needs to mark a node as down, and above the pool's connection lifetime.",
	 INT_VALUE(&nodedb_drain_delay, 5000, 0, INT_MAX)},
	{"nodedb.drain_timeout", PGC_SIGHUP, GUC_UNIT_MS,
	 "Sets how long a draining node waits for open transactions to finish.",
	 "After this time, the node disconnects the remaining sessions. -1 means no limit. Raise the "
	 "value if transactions need more time, or lower it if the node must stop sooner.",
	 INT_VALUE(&nodedb_drain_timeout, 60000, -1, INT_MAX)},
	{"nodedb.copy_rate", PGC_SIGHUP, GUC_UNIT_KB,
	 "Sets the maximum amount of data per second that this node sends when another node copies "
	 "it, or loads when it gets a replica.",
	 "0 means no limit. Set a limit if node copies or moves of replicas slow down the clients.",
	 INT_VALUE(&nodedb_copy_rate, 0, 0, INT_MAX)},
	{"nodedb.auto_rebuild", PGC_SIGHUP, 0,
	 "Replaces this node's data automatically with a copy of another node if this node has "
	 "diverged.",
	 "A node has diverged if it cannot apply a change that at least half of the nodes have "
	 "applied, or if it is quarantined. Leave the setting off if you want to examine such a node "
	 "before its tables are replaced.",
	 BOOL_VALUE(&nodedb_auto_rebuild, false)},
	{"nodedb.compare_rate", PGC_SIGHUP, GUC_UNIT_KB,
	 "Sets how much table data each node reads per second to check that all nodes have the same "
	 "rows.",
	 "0 disables this check. Lower the rate if the disks are busy. The whole cluster uses the "
	 "value that is set on the leader of data group 1.",
	 INT_VALUE(&nodedb_compare_rate, 1024, 0, INT_MAX)},
	{"nodedb.backup_interval", PGC_SIGHUP, GUC_UNIT_S,
	 "Sets the pause between scheduled pgBackRest backups.",
	 "0 turns them off. A shorter pause leaves less WAL to replay in a restore.",
	 INT_VALUE(&nodedb_backup_interval, 0, 0, INT_MAX)},
	{"nodedb.compare_interval", PGC_SIGHUP, GUC_UNIT_MIN,
	 "Sets the pause between background comparisons, which check that all nodes have the same "
	 "rows.",
	 "The pause runs from the end of one comparison to the start of the next. With 0, only "
	 "nodedb.compare_tables() starts a comparison. Shorten the pause to detect damaged tables "
	 "sooner.",
	 INT_VALUE(&nodedb_compare_interval, 1440, 0, INT_MAX / 60000)},

	/* Scaling out */
	{"nodedb.max_groups", PGC_POSTMASTER, 0,
	 "Limits the number of data groups.",
	 "The value must be greater than the number of data groups, so the default allows 63. Before "
	 "you add more, raise the value on every node and restart the nodes. A higher value uses "
	 "more shared memory. A cluster can have at most 256 data groups, however high you set the "
	 "value.",
	 INT_VALUE(&nodedb_max_groups, 64, 2, 4096)},
	{"nodedb.default_data_group", PGC_USERSET, 0,
	 "Sets the data group of new tables.",
	 "With 0, nodedb chooses a data group for each new table from the hash of the table's name.",
	 INT_VALUE(&nodedb_default_data_group, 1, 0, 4095)},
	{"nodedb.shard_online_size", PGC_USERSET, GUC_UNIT_KB,
	 "Sets the minimum size at which a table stays writable while it is being sharded.",
	 "A smaller table is locked while its rows are copied to the shards, because that method is "
	 "faster. Lower the value if even a short lock is a problem.",
	 INT_VALUE(&nodedb_shard_online_size, 8192, 0, MAX_KILOBYTES)},
	{"nodedb.show_shards", PGC_USERSET, 0,
	 "Shows shards in listings, dumps and errors.",
	 "Turn it on to see shards as the partitions that they are, for example in psql's \\dt.",
	 BOOL_VALUE(&nodedb_show_shards, false),
	 .assign_bool = assign_show_shards},
	{"nodedb.shard_triggers", PGC_USERSET, 0,
	 "Makes triggers treat shards as partitions.",
	 "TG_TABLE_NAME then names the shard, and moving a row fires DELETE and INSERT triggers.",
	 BOOL_VALUE(&nodedb_shard_triggers, false)},
	{"nodedb.keep_all_data", PGC_SIGHUP, 0,
	 "Makes this node hold every data group, whatever the replication factor is.",
	 "Turn it on for a node that takes physical backups or serves logical replication. The node "
	 "holds its replicas in addition to those of the replication factor.",
	 BOOL_VALUE(&nodedb_keep_all_data, false)},
	{"nodedb.replace_after", PGC_SIGHUP, GUC_UNIT_MS,
	 "Sets how long a node can be down before its replicas are recreated on other nodes.",
	 "0 turns replacement off. It applies only with a replication factor. Set the same value on "
	 "all nodes, and raise it before maintenance that takes longer.",
	 INT_VALUE(&nodedb_replace_after, 300000, 0, INT_MAX)},
	{"nodedb.auto_rebalance", PGC_SIGHUP, 0,
	 "Spreads the replicas over the nodes and zones automatically.",
	 "It applies only with a replication factor. Set the same value on all nodes. If it is off, "
	 "call nodedb.rebalance() after a node has joined or returned.",
	 BOOL_VALUE(&nodedb_auto_rebalance, true)},
	{"nodedb.rebalance_delay", PGC_SIGHUP, GUC_UNIT_MS,
	 "Sets how long automatic rebalancing waits after a node has joined or returned.",
	 "Raise it if you add several nodes with longer pauses between them, so that no replica "
	 "moves twice.",
	 INT_VALUE(&nodedb_rebalance_delay, 30000, 0, INT_MAX)},
	{"nodedb.max_branches", PGC_POSTMASTER, 0,
	 "Sets how many transactions of other nodes can use this node's rows at once.",
	 "With a replication factor, a transaction that needs rows of another node occupies one "
	 "background worker there until it ends. If none is free, it waits for nodedb.commit_timeout "
	 "and then fails. -1 means max_connections. With 0, other nodes use other replicas, also as "
	 "the source of a move. nodedb adds this many slots to max_worker_processes, unless "
	 "nodedb.reserved_workers is 0.",
	 INT_VALUE(&nodedb_max_branches, -1, -1, 100000)},
	{"nodedb.snapshot_history", PGC_POSTMASTER, 0,
	 "Sets how many commits a node remembers for snapshots that span several nodes.",
	 "It matters only with a replication factor. A transaction that first reads a data group "
	 "after its replicas have committed more than this fails with SQLSTATE 72000. A commit "
	 "counts once for each data group that it changes. Each takes 64 bytes of shared memory.",
	 INT_VALUE(&nodedb_snapshot_history, 100000, 100, 10000000)},
	{"nodedb.pushdown", PGC_USERSET, GUC_EXPLAIN,
	 "Runs parts of a query on the nodes that store its tables.",
	 "With a replication factor, filters, joins of colocated shards, aggregates, sorts and "
	 "limits run on a replica of each shard. If this is off, the rows are fetched and processed "
	 "on the client's node.",
	 BOOL_VALUE(&nodedb_pushdown, true),
	 .assign_bool = assign_pushdown},

	/* For developers */
	{"nodedb.stop_at", PGC_SUSET, HIDDEN | GUC_LIST_INPUT | GUC_SUPERUSER_ONLY,
	 "Lists the stop events (named points in the code), separated by commas, at which this "
	 "process pauses (for developers).",
	 "Never set it in production, because a paused process can block all commits on its node. "
	 "See nodedb.stop_events and nodedb.continue_from().",
	 STRING_VALUE(&nodedb_stop_at, "")},
	{"nodedb.appliers", PGC_SIGHUP, HIDDEN,
	 "Sets how many processes apply transactions from other nodes (for developers).",
	 "With 0, a node that falls behind uses one process for every two processor cores, up to 16. "
	 "With 1, it always uses one process. With a higher value, it uses that many whenever two "
	 "transactions are waiting, even if one process would be faster.",
	 INT_VALUE(&nodedb_appliers, 0, 0, PARALLEL_WORKERS_MAX)},
	{"nodedb.debug_cores", PGC_SIGHUP, HIDDEN,
	 "Sets the number of processor cores that nodedb.appliers = 0 assumes (for developers).",
	 "With 0, nodedb detects the number. Tests use this setting to get the default behavior of a "
	 "large machine on a small one.",
	 INT_VALUE(&nodedb_debug_cores, 0, 0, 1024)},
	{"nodedb.register_key", PGC_SIGHUP, HIDDEN,
	 "Registers this node's key, so that the cluster can use TLS.",
	 "Turn this off only to measure the cost of TLS or to test an upgrade. A cluster does not "
	 "require TLS while any node has no registered key. The setting has no effect once the key "
	 "is registered, or if the join token requires TLS.",
	 BOOL_VALUE(&nodedb_register_key, true)},
	{"nodedb.debug_skip_locks", PGC_SUSET, HIDDEN,
	 "Sets the percentage of transactions that take no cluster-wide locks (for developers).",
	 "These transactions behave as if their row and table locks were lost, and the other nodes "
	 "run their schema changes only after the commit. Never set it in production.",
	 INT_VALUE(PLANTED(skipped_locks_percent), 0, 0, 100)},
	{"nodedb.debug_read_bug", PGC_SUSET, HIDDEN,
	 "Disables one safeguard of consistent reads (for developers).",
	 "Tests use this setting to show that they detect stale reads. Never set it in production.",
	 ENUM_VALUE(PLANTED(read_bug), READ_BUG_NONE, read_bug_options)},
	{"nodedb.debug_remote_bug", PGC_SUSET, HIDDEN,
	 "Disables one safeguard of writes to remote shards (for developers).",
	 "Tests use this setting to show that they detect wrong results. Never set it in production.",
	 ENUM_VALUE(PLANTED(remote_bug), REMOTE_BUG_NONE, remote_bug_options)},
	{"nodedb.debug_channel_threshold", PGC_SUSET, HIDDEN,
	 "Sets after how many relayed requests a session uses channels (for developers).",
	 "With -1, all requests pass through the raft workers.",
	 INT_VALUE(&nodedb_channel_threshold, 30, -1, PG_INT32_MAX)},
	{"nodedb.debug_batch_rows", PGC_SUSET, HIDDEN,
	 "Limits the number of rows in a batch of remote writes (for developers).",
	 "Tests use this setting to reach the ends of batches with few rows. 0 means no limit.",
	 INT_VALUE(&remote_batch_rows_max, 0, 0, PG_INT32_MAX)},
	{"nodedb.debug_apply_bug", PGC_SIGHUP, HIDDEN,
	 "Disables one safeguard of replication (for developers).",
	 "Tests use this setting to show that they detect wrong results. It corrupts data, so never "
	 "set it in production.",
	 ENUM_VALUE(PLANTED(apply_bug), APPLY_BUG_NONE, apply_bug_options)},
	{"nodedb.debug_fail_index_insertion", PGC_SIGHUP, HIDDEN,
	 "Makes one index insertion fail (for developers).",
	 "The insertion with this number in each replayed transaction raises an error. 0 means none.",
	 INT_VALUE(PLANTED(apply_failing_insertion), 0, 0, PG_INT32_MAX)},
	{"nodedb.planted_bugs", PGC_INTERNAL, HIDDEN,
	 "Shows whether this build has planted bugs (for developers).",
	 NULL,
	 BOOL_VALUE(&has_planted_bugs, HAS_PLANTED_BUGS)},

	/* Deprecated. Each accepts exactly the values that it always has (deprecated.c). */
	{"nodedb.forward", PGC_USERSET, HIDDEN,
	 "Deprecated. The value \"off\" has the same effect as nodedb.row_locks = off, and other "
	 "values have no effect.",
	 NULL,
	 ENUM_VALUE(&nodedb_forward, FORWARD_AUTO, forward_options)},
	{"nodedb.forward_tables", PGC_USERSET, HIDDEN | GUC_LIST_INPUT,
	 "Deprecated. Has no effect.",
	 NULL,
	 STRING_VALUE(&forward_tables, ""),
	 .check_string = deprecated_check_table_names},
	{"nodedb.mend_wait", PGC_SIGHUP, HIDDEN | GUC_UNIT_MS,
	 "Deprecated. Has no effect.",
	 NULL,
	 INT_VALUE(&mend_wait_ms, 60000, 0, INT_MAX)},
};

void
nodedb_guc_init(void)
{
	for (const Setting *s = settings; s < settings + lengthof(settings); s++)
		if (s->type == PGC_BOOL)
			DefineCustomBoolVariable(s->name, s->purpose, s->advice, s->variable, s->initial,
									 s->context, s->flags, NULL, s->assign_bool, NULL);
		else if (s->type == PGC_INT)
			DefineCustomIntVariable(s->name, s->purpose, s->advice, s->variable, s->initial, s->min, s->max,
									s->context, s->flags, s->check_int, s->assign_int, NULL);
		else if (s->type == PGC_ENUM)
			DefineCustomEnumVariable(s->name, s->purpose, s->advice, s->variable, s->initial, s->options,
									 s->context, s->flags, s->check_int, s->assign_int, NULL);
		else
			DefineCustomStringVariable(s->name, s->purpose, s->advice, s->variable, s->initial_text,
									   s->context, s->flags, s->check_string, NULL, NULL);
}
