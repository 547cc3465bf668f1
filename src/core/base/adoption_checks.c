/*
 * adoption_checks.c: the rows of the adoption report, and their queries (adoption_checks.h).
 */
#include "adoption_checks.h"

#define DESCRIBE "SELECT pg_describe_object(c.tableoid, c.oid, 0) FROM "
#define IS_LOCAL "(c.tableoid, c.oid) IN (TABLE local)"
#define IS_ORDINARY                                                                                \
	"c.relpersistence <> 't' AND (c.relkind = 'p' OR c.relkind = 'r' AND c.relam IN ("             \
	"SELECT oid FROM pg_catalog.pg_am WHERE amname IN ('heap', 'nodedb')))"

#define INVALID_INDEXES                                                                            \
	DESCRIBE "pg_catalog.pg_class c JOIN pg_catalog.pg_index i ON i.indexrelid = c.oid"            \
			 " WHERE NOT i.indisvalid AND c.relkind = 'i'"
#define IS_CONSTRAINT_OR_PARTITION "(i.indisunique OR i.indisexclusion OR c.relispartition)"

#define IN_USER_SCHEMA "c.oid >= 16384 AND n.nspname !~ '^(nodedb$|pg_)'"
#define XID_FUNCTIONS "'(txid_current|pg_current_xact_id|pg_current_snapshot)'"
/* Matches their calls in a stored expression. Deparsing it would wait for the locks of its tables. */
#define XID_CALLS                                                                                  \
	"(SELECT ':funcid (' || string_agg(oid::text, '|') || ') ' FROM pg_catalog.pg_proc"            \
	" WHERE oid < 16384 AND proname ~ " XID_FUNCTIONS ")"

const AdoptionCheck adoption_checks[] = {
	{"refused", true,
	 "SELECT format('prepared transaction %L', gid) FROM pg_catalog.pg_prepared_xacts",
	 "Commit it or roll it back first."},
	{"refused", true,
	 "SELECT 'setting synchronous_standby_names'"
	 " WHERE current_setting('synchronous_standby_names') <> ''",
	 "Commits would no longer wait for a standby, and would depend on this server's disk alone "
	 "until other nodes have joined. To accept that, clear the setting and reload the "
	 "configuration."},
	{"refused", false, DESCRIBE "pg_catalog.pg_class c WHERE " IS_ORDINARY " AND " IS_LOCAL,
	 "It has a partition, a child or a dependency that cannot be replicated, such as a table with "
	 "its own access method. Remove that link."},
	{"refused", false, DESCRIBE "pg_catalog.pg_class c, given WHERE c.oid = ANY (hashed_by_oid)",
	 "It is partitioned by the hash of a type, such as an enum, whose hash values can differ "
	 "between nodes. Partition it by LIST, or by the hash of another type."},
	{"refused", false,
	 DESCRIBE
	 "pg_catalog.pg_class c WHERE c.relpersistence = 'u' AND EXISTS (WITH RECURSIVE r (oid) AS ("
	 "SELECT confrelid FROM pg_catalog.pg_constraint WHERE conrelid = c.oid AND confrelid <> c.oid"
	 " UNION SELECT confrelid FROM pg_catalog.pg_constraint JOIN r ON r.oid = conrelid)"
	 " SELECT FROM r WHERE r.oid = c.oid)",
	 "It is part of a cycle of foreign keys between unlogged tables, so it cannot be made logged. "
	 "Drop one of the foreign keys, and add it again after the adoption."},
	{"refused", false,
	 DESCRIBE "pg_namespace c WHERE nspname = 'nodedb'"
			  " AND EXISTS (SELECT FROM pg_catalog.pg_depend WHERE refclassid = c.tableoid AND "
			  "refobjid = c.oid)"
			  " AND NOT EXISTS (SELECT FROM pg_catalog.pg_extension WHERE extname = 'nodedb')",
	 "The extension needs a schema with this name. Rename the schema."},
	{"refused", false,
	 DESCRIBE
	 "pg_catalog.pg_extension c JOIN pg_catalog.pg_available_extensions() a ON a.name = c.extname"
	 " WHERE c.extname = 'nodedb' AND c.extversion <> a.default_version",
	 "It is not at its newest version. Run ALTER EXTENSION nodedb UPDATE."},
	{"refused", false, INVALID_INDEXES " AND " IS_CONSTRAINT_OR_PARTITION,
	 "It is invalid, and could come to reject rows on some nodes only. Drop it or rebuild it."},
	{"rewritten", false,
	 "SELECT format('%s (%s)', pg_describe_object(c.tableoid, c.oid, 0), pg_size_pretty("
	 "pg_relation_size(c.oid))) FROM pg_catalog.pg_class c"
	 " WHERE c.relpersistence = 'u' AND c.relkind = 'r' AND " IS_ORDINARY,
	 "It is unlogged, and is rewritten as a logged table. Clients cannot use it meanwhile."},
	{"local", false,
	 "SELECT pg_describe_object(classid, objid, 0) FROM local, pg_identify_object(classid, objid, "
	 "0)"
	 " WHERE type IN ('table', 'foreign table', 'view', 'materialized view', 'function',"
	 " 'procedure') AND NOT EXISTS (SELECT FROM pg_catalog.pg_class c"
	 " WHERE c.tableoid = classid AND c.oid = objid AND (c.relpersistence = 't' OR " IS_ORDINARY
	 "))",
	 "It has its own access method, or depends on a table that has. Other nodes do not get it."},
	{"limited", false, DESCRIBE "pg_catalog.pg_foreign_server c",
	 "Every node will use it with the same options, so its address or its files must be valid on "
	 "all nodes."},
	{"local", false,
	 DESCRIBE "pg_catalog.pg_subscription c WHERE c.oid IN (SELECT srsubid"
			  " FROM pg_catalog.pg_subscription_rel WHERE srsubstate IN ('d', 'f'))",
	 "It is still copying tables, so it stays on this node until you call "
	 "nodedb.share_subscription()."},
	{"local", true,
	 "SELECT format('replication slot %I', slot_name) FROM pg_catalog.pg_replication_slots WHERE "
	 "NOT "
	 "temporary",
	 "Other nodes do not get it."},
	{"local", true, DESCRIBE "pg_catalog.pg_tablespace c WHERE c.oid >= 16384",
	 "Each node has its own tablespaces. Create it on a server before that server joins."},
	{"limited", false, INVALID_INDEXES " AND NOT " IS_CONSTRAINT_OR_PARTITION,
	 "It is invalid, and cannot be rebuilt in a cluster. Drop it or rebuild it first."},
	{"limited", true,
	 "SELECT format('subscription %I', subname) FROM pg_catalog.pg_subscription"
	 " WHERE subtwophasestate <> 'd'",
	 "It would stop at the first prepared transaction. Recreate it without two_phase."},
	{"limited", true,
	 "SELECT 'setting max_prepared_transactions'"
	 " WHERE current_setting('max_prepared_transactions') <> '0'",
	 "PREPARE TRANSACTION fails for a transaction that has used a replicated table."},
	{"limited", true,
	 "SELECT format('setting default_table_access_method of role %s', setrole::pg_catalog.regrole)"
	 " FROM pg_catalog.pg_db_role_setting, unnest(setconfig) item WHERE setrole <> 0"
	 " AND starts_with(item, 'default_table_access_method=')"
	 " AND item <> 'default_table_access_method=nodedb'",
	 "The tables that this role creates after the adoption are not replicated. Reset the setting."},
	{"limited", true,
	 "SELECT format('standby %s', application_name) FROM pg_catalog.pg_stat_replication r"
	 " JOIN pg_catalog.pg_stat_activity a USING (pid, application_name)"
	 " WHERE a.datid IS NULL AND r.state <> 'backup'",
	 "It cannot read the adopted tables until it loads nodedb too. After a promotion, it refuses "
	 "writes until you call nodedb.adopt_cluster(), so turn off automatic failover."},
	{"limited", false,
	 "SELECT pg_describe_object(c.tableoid, c.oid, a.attnum) FROM pg_catalog.pg_class c"
	 " JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace"
	 " JOIN pg_catalog.pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND a.attinhcount = 0"
	 " JOIN pg_catalog.pg_type t ON t.oid = a.atttypid"
	 " LEFT JOIN pg_catalog.pg_attrdef d ON d.adrelid = c.oid AND d.adnum = a.attnum"
	 " WHERE " IN_USER_SCHEMA " AND " IS_ORDINARY " AND (d.adbin::text ~ " XID_CALLS
	 " OR ARRAY[t.oid, t.typbasetype, t.typelem]::pg_catalog.regtype[]"
	 " && '{xid, xid8, pg_snapshot, txid_snapshot}')",
	 "It stores transaction IDs, which each node assigns independently. Once a second node has "
	 "joined, statements that compare them fail, as they do in PgQ."},
	{"limited", false,
	 DESCRIBE "pg_catalog.pg_proc c JOIN pg_catalog.pg_namespace n ON n.oid = c.pronamespace"
			  " WHERE " IN_USER_SCHEMA " AND (c.prosrc ~* " XID_FUNCTIONS
			  " OR c.prosqlbody::text ~ " XID_CALLS ")",
	 "It uses transaction IDs, which each node assigns independently. The IDs from different "
	 "nodes can be equal or out of order."},
	{"limited", false,
	 "SELECT 'setting default_table_access_method' FROM pg_catalog.pg_db_role_setting"
	 " JOIN pg_catalog.pg_database d ON d.oid = setdatabase, unnest(setconfig) item"
	 " WHERE setrole = 0 AND d.datname = current_database()"
	 " AND starts_with(item, 'default_table_access_method=')"
	 " AND item <> 'default_table_access_method=nodedb'",
	 "The adoption replaces the database's value with nodedb, and leave_cluster() does not restore "
	 "it."},
	{"reconnect", false, "SELECT format('session %s', unnest(listeners)) FROM given",
	 "It ran LISTEN before the adoption, and does not receive the notifications of other nodes "
	 "until it runs LISTEN again."},
	{"reconnect", false,
	 "SELECT DISTINCT format('session %s', l.pid) FROM pg_catalog.pg_locks l"
	 " JOIN pg_catalog.pg_database d ON d.oid = l.database AND d.datname = current_database()"
	 " JOIN pg_catalog.pg_stat_activity a ON a.pid = l.pid"
	 " WHERE l.locktype = 'advisory' AND l.granted AND a.xact_start IS NULL",
	 "It holds an advisory lock. A lock that was acquired before the adoption does not exclude "
	 "sessions on other nodes."},
};

const int adoption_check_count = sizeof(adoption_checks) / sizeof(adoption_checks[0]);
