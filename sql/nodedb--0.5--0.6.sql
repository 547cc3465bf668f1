-- nodedb 0.5 to 0.6. Once 0.6 is released, this file never changes again.
-- complain if script is sourced in psql, rather than via ALTER EXTENSION
\echo Use "ALTER EXTENSION nodedb UPDATE TO '0.6'" to load this file. \quit

CREATE FUNCTION show_locks(OUT node int, OUT pid int, OUT locktype text, OUT relation regclass,
						   OUT key text, OUT mode text, OUT wait_start timestamptz,
						   OUT blocker_node int, OUT blocker_pid int) RETURNS SETOF record
	AS 'MODULE_PATHNAME', 'nodedb_show_locks' LANGUAGE C VOLATILE;
CREATE VIEW locks AS SELECT * FROM show_locks() ORDER BY wait_start, blocker_node, blocker_pid;
GRANT SELECT ON locks TO PUBLIC;

-- ---- repair of damaged tables (src/pg/repair) ----

CREATE TABLE votes (asked_by int PRIMARY KEY, number bigint NOT NULL, schema text COLLATE "C" NOT NULL,
					table_name text COLLATE "C" NOT NULL, after text[], up_to text[],
					source int NOT NULL, reading boolean NOT NULL) USING nodedb;
COMMENT ON TABLE votes IS 'The range that each node last asked the other nodes about (internal).';
REVOKE ALL ON votes FROM PUBLIC;

CREATE TABLE vote_answers (asked_by int, node_id int, number bigint NOT NULL, digest bigint,
						   stopped_at text[], error text, list bytea,
						   PRIMARY KEY (asked_by, node_id)) USING nodedb;
COMMENT ON TABLE vote_answers IS 'What each node has in the range of a vote (internal).';
REVOKE ALL ON vote_answers FROM PUBLIC;

CREATE TABLE repairs (node_id int, schema text COLLATE "C", table_name text COLLATE "C",
					  number bigint NOT NULL, repaired_at timestamptz, error text,
					  PRIMARY KEY (node_id, schema, table_name)) USING nodedb;
REVOKE ALL ON repairs FROM PUBLIC;
GRANT SELECT ON repairs TO pg_monitor;

-- If a majority reports the same digest, the node that they were compared with is the odd one.
CREATE VIEW differing_ranges AS
	SELECT CASE WHEN 2 * count(*) OVER (PARTITION BY number, digest) >
					 (SELECT greatest(count(*), 2) FROM nodes WHERE role = 'voter')
				THEN other_node ELSE node_id END AS node_id,
		   number, schema, table_name, after, up_to, found_at
	FROM differences;
COMMENT ON VIEW differing_ranges IS 'The rows of nodedb.differences, each with the node that it is '
	'attributed to (internal).';
REVOKE ALL ON differing_ranges FROM PUBLIC;

CREATE OR REPLACE VIEW differing_tables AS
	SELECT d.node_id, n.name AS node_name, d.schema, d.table_name,
		   count(DISTINCT d.number) AS ranges, min(d.found_at) AS found_at,
		   CASE WHEN max(d.number) <= r.number THEN r.repaired_at END AS repaired_at,
		   r.error AS repair_error
	FROM differing_ranges d LEFT JOIN repairs r USING (node_id, schema, table_name)
		 LEFT JOIN nodes n ON n.node_id = d.node_id
	GROUP BY 1, 2, 3, 4, r.number, r.repaired_at, r.error ORDER BY 1, 3, 4;

-- ---- comments, from which test/reference generates docs/sql.md ----

COMMENT ON FUNCTION init_cluster IS
	'Creates a cluster with this server as its first node, and returns the join token. Keep the '
	'token secret. The node name defaults to cluster_name, or else to the listen address. If '
	'default_table_access_method is true, a plain CREATE TABLE in this database creates a '
	'replicated table.';
COMMENT ON FUNCTION join_cluster IS
	'Joins the cluster of the node whose node port is at seed (host:port), and returns the ID of '
	'the new node. It returns when the node has joined, or has received a node copy and is about '
	'to restart on it. replaces is the ID of a dead node, which is removed once the new node can '
	'vote.';
COMMENT ON FUNCTION adopt_cluster IS
	'Makes this server, restored from a backup of a node, the first node of a new cluster with '
	'the same rows. Returns the join token.';
COMMENT ON FUNCTION rotate_token IS
	'Creates and returns a new join token. The previous token stops working.';
COMMENT ON FUNCTION decommission_node IS
	'Drains a running node, removes it from the cluster, and returns when it is gone. This is '
	'the normal way to remove a node. Call it on another node.';
COMMENT ON FUNCTION remove_node IS
	'Removes a node from every group without draining it. Use it for a dead node. You can call '
	'it on any node. Node IDs are never reused.';
COMMENT ON FUNCTION drain_node IS
	'Moves clients and leadership away from a node, by default this one, and returns when the '
	'node can be stopped. If until_start is true, the node resumes at its next start.';
COMMENT ON FUNCTION resume_node IS 'Returns a drained node, by default this one, to service.';
COMMENT ON FUNCTION may_stop IS
	'Reports whether the cluster would stay available without a node, by default this one, and '
	'why.';
COMMENT ON FUNCTION rename_node IS 'Changes the name of a node.';
COMMENT ON FUNCTION set_voters IS
	'Sets the number of voters, which must be odd and at least 3. The other nodes become '
	'learners. NULL makes all nodes voters.';
COMMENT ON FUNCTION transfer_leadership IS
	'Transfers the leadership of a group to a voter, and waits until that node leads. You can '
	'call it on any node.';
COMMENT ON FUNCTION balance_leadership IS
	'Spreads the leaders of all groups evenly over the nodes.';
COMMENT ON FUNCTION status IS
	'Describes the state of this node and its cluster, and what to do about any problem. Only '
	'members of pg_monitor see why a node has stopped.';
COMMENT ON FUNCTION rebuild IS
	'Replaces the data of this node with a copy of another node, and returns when the server is '
	'about to restart on the copy. It fails if the copy would discard databases or other objects '
	'that exist only on this node, unless discard_own is true.';
COMMENT ON FUNCTION compare_tables IS
	'Starts a comparison of the tables of all nodes, regardless of nodedb.compare_interval. '
	'nodedb.differing_tables shows the findings.';
COMMENT ON FUNCTION restore_point IS
	'Creates a restore point in all data groups. Point-in-time recovery to it '
	'(recovery_target_name) gives the same rows from a backup of any node.';
COMMENT ON FUNCTION add_data_groups IS
	'Adds n data groups and returns the new total. A rollback does not undo it. Existing tables '
	'stay where they are until you call place_table() or change_shard_count().';
COMMENT ON FUNCTION place_table IS
	'Assigns a replicated table, or all partitions of one, to a data group. No rows move. You '
	'must own the table.';
COMMENT ON FUNCTION table_group IS
	'Returns the data group of a table, or NULL if the table is not replicated.';
COMMENT ON FUNCTION create_distributed_table IS
	'Shards a table by the hash of a column and spreads the shards over the data groups. The '
	'default is four shards for each group. With colocate_with, the shards are placed like those '
	'of that table. You must own the table.';
COMMENT ON FUNCTION change_shard_count IS
	'Changes the number of shards of a sharded table, and spreads them over all data groups. You '
	'must own the table.';
COMMENT ON FUNCTION undistribute_table IS
	'Merges the shards of a table into one replicated table. You must own the table.';
COMMENT ON FUNCTION create_array IS
	'Shards a table as an array, so that the rows of each tile are stored together. dimensions '
	'names the columns, and tile gives the extent of a tile in each of them. You must own the '
	'table.';
COMMENT ON FUNCTION compact_array IS
	'Rewrites the rows of an array in tile order. You must own the table.';
COMMENT ON FUNCTION regrid(integer, integer) IS
	'Rounds value down to a multiple of step, for grouping by a coarser grid.';
COMMENT ON FUNCTION regrid(bigint, bigint) IS
	'Rounds value down to a multiple of step, for grouping by a coarser grid.';
COMMENT ON FUNCTION regrid(float8, float8) IS
	'Rounds value down to a multiple of step, for grouping by a coarser grid.';
COMMENT ON FUNCTION submit(text) IS
	'Calls a function with your privileges in its own transaction, and returns the result. After '
	'a conflict it retries up to five times, or nodedb.statement_retries times if that is more. '
	'The call must be alone in its transaction.';
COMMENT ON FUNCTION submit(text, VARIADIC "any") IS
	'Calls a function with your privileges in its own transaction, and returns the result. After '
	'a conflict it retries up to five times, or nodedb.statement_retries times if that is more. '
	'The call must be alone in its transaction.';
COMMENT ON FUNCTION transaction_id IS
	'Returns the cluster-wide ID of the current transaction, for transaction_status(). Keep it '
	'private, because any session that knows it can abort the transaction.';
COMMENT ON FUNCTION transaction_status IS
	'Returns the outcome of a transaction on any node: committed, aborted, in progress, or NULL '
	'if it is too old. A call on another node aborts a transaction that has not committed yet. A '
	'transaction that changed no replicated data is reported as aborted.';
COMMENT ON FUNCTION session_token IS
	'Returns a token for everything that this session has read and written. Call it after the '
	'commit that it must cover, and pass it to use_session_token() on any node.';
COMMENT ON FUNCTION use_session_token IS
	'Makes the later statements of this session see at least what the token covers, if '
	'nodedb.read_consistency is session.';
COMMENT ON FUNCTION applied_index IS
	'Returns the log index up to which all entries of a group are visible on this node.';
COMMENT ON FUNCTION wait_applied IS
	'Waits until this node has applied the log of a group up to an index. It fails after '
	'timeout_ms milliseconds.';
COMMENT ON FUNCTION lock_token(bigint) IS
	'Returns the fencing token of an exclusive advisory lock that this session holds. It is '
	'higher than the token of every earlier holder. The result is NULL if the session holds no '
	'such cluster-wide lock.';
COMMENT ON FUNCTION lock_token(integer, integer) IS
	'Returns the fencing token of an exclusive advisory lock that this session holds. It is '
	'higher than the token of every earlier holder. The result is NULL if the session holds no '
	'such cluster-wide lock.';
COMMENT ON PROCEDURE create_slot IS
	'Creates a logical replication slot on all nodes, and returns its start position. You must '
	'be a superuser or have the REPLICATION attribute.';
COMMENT ON FUNCTION drop_slot IS
	'Drops a cluster-wide replication slot on all nodes. You must be a superuser or have the '
	'REPLICATION attribute.';

COMMENT ON VIEW nodes IS 'The members of the cluster, as this node knows them.';
COMMENT ON COLUMN nodes.node_id IS 'The ID of the node';
COMMENT ON COLUMN nodes.name IS 'The name of the node';
COMMENT ON COLUMN nodes.address IS 'The address of its node port';
COMMENT ON COLUMN nodes.role IS 'voter, learner or leaving';
COMMENT ON COLUMN nodes.is_self IS 'True for this node';
COMMENT ON COLUMN nodes.connected IS 'True if this node can reach it';

COMMENT ON VIEW health IS 'The health of each member, as last reported to this node.';
COMMENT ON COLUMN health.node_id IS 'The ID of the node';
COMMENT ON COLUMN health.name IS 'The name of the node';
COMMENT ON COLUMN health.state IS
	'working, joining, starting, draining, drained, leaving, away or flapping';
COMMENT ON COLUMN health.may_stop IS 'True if the cluster would stay available without the node';
COMMENT ON COLUMN health.reason IS 'The explanation of may_stop';
COMMENT ON COLUMN health.leads IS 'The number of groups that the node leads';
COMMENT ON COLUMN health.clients IS 'The number of client sessions';
COMMENT ON COLUMN health.lag IS 'Committed log entries that the node has not applied';
COMMENT ON COLUMN health.latency_ms IS 'The round-trip time from this node';
COMMENT ON COLUMN health.clock_difference_ms IS 'Its clock minus the clock of this node';
COMMENT ON COLUMN health.disk_latency_ms IS 'The time that it takes to flush its log';
COMMENT ON COLUMN health.connections_lost IS
	'Connections to it that were lost since this node started';

COMMENT ON VIEW groups IS 'The Raft groups, as this node sees them.';
COMMENT ON COLUMN groups.group_id IS
	'0 for the metadata group, -1 for the sequencer, otherwise a data group';
COMMENT ON COLUMN groups.leader IS 'The ID of the leader, or NULL if none is known';
COMMENT ON COLUMN groups.term IS 'The current Raft term';
COMMENT ON COLUMN groups.role IS 'leader, follower, candidate or precandidate';
COMMENT ON COLUMN groups.first_index IS 'The first retained log entry';
COMMENT ON COLUMN groups.last_index IS 'The last log entry';
COMMENT ON COLUMN groups.commit_index IS 'The last entry that is known to be committed';
COMMENT ON COLUMN groups.applied_index IS
	'The entry up to which all changes are visible on this node';
COMMENT ON COLUMN groups.durable_index IS 'The entry up to which the applied changes are on disk';
COMMENT ON COLUMN groups.lag IS 'Committed entries that this node has not applied';
COMMENT ON COLUMN groups.keys IS 'The number of keys that the certifier tracks';
COMMENT ON COLUMN groups.reservations IS 'The number of reservations';
COMMENT ON COLUMN groups.certifier_checksum IS 'A checksum of the state of the certifier';
COMMENT ON COLUMN groups.state IS
	'ok, frozen, alarm, or the state of this node if it is not running';
COMMENT ON COLUMN groups.kind IS 'metadata, data or sequencer';
COMMENT ON COLUMN groups.replicas IS 'The nodes that have a replica or are receiving one';

COMMENT ON VIEW metrics IS 'The counters and gauges of this node.';
COMMENT ON COLUMN metrics.name IS 'The name of the metric';
COMMENT ON COLUMN metrics.value IS 'The current value';
COMMENT ON COLUMN metrics.help IS 'A description of the metric';

COMMENT ON VIEW slow_commits IS
	'The most recent commits on this node that took at least nodedb.log_min_commit_duration.';
COMMENT ON COLUMN slow_commits.ended IS 'When the commit finished';
COMMENT ON COLUMN slow_commits.pid IS 'The backend';
COMMENT ON COLUMN slow_commits.role IS 'The role of the session';
COMMENT ON COLUMN slow_commits.duration_ms IS 'The total duration';
COMMENT ON COLUMN slow_commits.log_ms IS 'Time spent on replication and certification';
COMMENT ON COLUMN slow_commits.turn_ms IS
	'Time spent waiting for earlier transactions to be applied';
COMMENT ON COLUMN slow_commits.local_ms IS 'Time spent on the local commit';

COMMENT ON VIEW waits IS 'What running commits and reads on this node are waiting for.';
COMMENT ON COLUMN waits.pid IS 'The waiting backend';
COMMENT ON COLUMN waits.step IS 'What it is waiting for';
COMMENT ON COLUMN waits.since IS 'When the wait began';

COMMENT ON VIEW copies IS
	'The node copies that this server has sent or received since it started.';
COMMENT ON COLUMN copies.direction IS 'in if this node receives the copy, out if it sends it';
COMMENT ON COLUMN copies.node_id IS 'The other node';
COMMENT ON COLUMN copies.step IS 'The current phase';
COMMENT ON COLUMN copies.bytes IS 'The amount transferred';
COMMENT ON COLUMN copies.total_bytes IS 'The expected total';
COMMENT ON COLUMN copies.bytes_per_second IS 'The transfer rate';
COMMENT ON COLUMN copies.time_left IS 'The estimated remaining time';
COMMENT ON COLUMN copies.began IS 'When the copy started';
COMMENT ON COLUMN copies.ended IS 'When the copy ended';
COMMENT ON COLUMN copies.error IS 'The last error';

COMMENT ON VIEW locks IS
	'The lock waits of the whole cluster, with one row for each waiting process and each process '
	'that blocks it.';
COMMENT ON COLUMN locks.node IS 'The node of the waiting process';
COMMENT ON COLUMN locks.pid IS 'The waiting process';
COMMENT ON COLUMN locks.locktype IS 'row, value, table, advisory, reservation or other';
COMMENT ON COLUMN locks.relation IS 'The table, if the lock belongs to one';
COMMENT ON COLUMN locks.key IS 'A hash of the key or value, visible only to pg_read_all_stats';
COMMENT ON COLUMN locks.mode IS 'The requested lock mode';
COMMENT ON COLUMN locks.wait_start IS 'When the wait began';
COMMENT ON COLUMN locks.blocker_node IS 'The node of the blocking process';
COMMENT ON COLUMN locks.blocker_pid IS 'The blocking process';

COMMENT ON VIEW advisory_locks IS
	'The holders of cluster-wide advisory locks, and the waiters in queue order.';
COMMENT ON COLUMN advisory_locks.lock IS 'The key, or the two keys separated by a comma';
COMMENT ON COLUMN advisory_locks.mode IS 'exclusive or shared';
COMMENT ON COLUMN advisory_locks.granted IS 'True for a holder, false for a waiter';
COMMENT ON COLUMN advisory_locks.node_id IS 'The node of the session';
COMMENT ON COLUMN advisory_locks.pid IS 'The backend, if the session is on this node';
COMMENT ON COLUMN advisory_locks.entry IS 'The log index of the request';

COMMENT ON VIEW reservations IS
	'The transactions that have reserved keys in the log of a data group, and those that wait '
	'for these keys.';
COMMENT ON COLUMN reservations.group_id IS 'The data group';
COMMENT ON COLUMN reservations.node_id IS 'The node of the transaction';
COMMENT ON COLUMN reservations.state IS
	'owns, waits, or prepared (part of a multi-group transaction)';
COMMENT ON COLUMN reservations.asked_at IS 'The log index of the request';
COMMENT ON COLUMN reservations.owned_since IS 'The log index at which it was granted';
COMMENT ON COLUMN reservations.entries IS 'The number of log entries since then';
COMMENT ON COLUMN reservations.keys IS 'The number of keys';
COMMENT ON COLUMN reservations.relations IS
	'The tables among the keys that you have privileges on (all for pg_monitor)';
COMMENT ON COLUMN reservations.schema_change IS 'True for a schema change';
COMMENT ON COLUMN reservations.pid IS 'The backend, if the session is on this node';

COMMENT ON VIEW shards IS
	'Each replicated table, or each of its shards, with its data group and size.';
COMMENT ON COLUMN shards.table_name IS 'The table';
COMMENT ON COLUMN shards.shard IS 'The shard number, or NULL if this is not a hash partition';
COMMENT ON COLUMN shards.shard_name IS 'The relation that holds the rows';
COMMENT ON COLUMN shards.group_id IS 'The data group';
COMMENT ON COLUMN shards.leader IS 'The leader of that group';
COMMENT ON COLUMN shards.rows IS 'The estimated number of rows';
COMMENT ON COLUMN shards.bytes IS 'The size on this node';

COMMENT ON TABLE shard_builds IS
	'The progress of each node in sharding a table or merging its shards. You see the tables '
	'that you have privileges on, and pg_monitor sees all.';
COMMENT ON COLUMN shard_builds.node_id IS 'The node';
COMMENT ON COLUMN shard_builds.schema IS 'The schema of the table';
COMMENT ON COLUMN shard_builds.table_name IS 'The table';
COMMENT ON COLUMN shard_builds.column_name IS
	'The distribution column, or NULL when shards are merged';
COMMENT ON COLUMN shard_builds.shards IS 'The new number of shards';
COMMENT ON COLUMN shard_builds.session IS 'The session that runs the command';
COMMENT ON COLUMN shard_builds.state IS
	'waiting, sorting, copying, indexing, following, ready or failed';
COMMENT ON COLUMN shard_builds.rows_copied IS 'The rows copied so far';
COMMENT ON COLUMN shard_builds.rows_estimated IS 'The estimated total';
COMMENT ON COLUMN shard_builds.passes IS 'The number of passes so far';
COMMENT ON COLUMN shard_builds.message IS 'The error, if the node failed';

COMMENT ON TABLE index_builds IS
	'The progress of CREATE INDEX CONCURRENTLY on each node. You see the tables that you have '
	'privileges on, and pg_monitor sees all.';
COMMENT ON COLUMN index_builds.schema IS 'The schema of the index';
COMMENT ON COLUMN index_builds.name IS 'The index';
COMMENT ON COLUMN index_builds.node_id IS 'The node';
COMMENT ON COLUMN index_builds.table_name IS 'The table';
COMMENT ON COLUMN index_builds.command IS 'The command that builds the index';
COMMENT ON COLUMN index_builds.search_path IS 'The search path of the command';
COMMENT ON COLUMN index_builds.session IS 'The session that runs the command';
COMMENT ON COLUMN index_builds.state IS 'waiting, building, valid, failed or unwanted';
COMMENT ON COLUMN index_builds.message IS 'The error, if the build failed';

COMMENT ON TABLE sequences IS
	'The cluster-wide state of each replicated sequence. You see the sequences that you may use '
	'or read.';
COMMENT ON COLUMN sequences.schema IS 'The schema of the sequence';
COMMENT ON COLUMN sequences.name IS 'The sequence';
COMMENT ON COLUMN sequences.last_value IS 'The last value that was allocated to any node';
COMMENT ON COLUMN sequences.is_called IS 'False if last_value itself is still available';
COMMENT ON COLUMN sequences.generation IS
	'A number that changes when allocated ranges become invalid';

COMMENT ON TABLE available_extensions IS 'The extensions that each node could create.';
COMMENT ON COLUMN available_extensions.node_id IS 'The node';
COMMENT ON COLUMN available_extensions.name IS 'The extension';
COMMENT ON COLUMN available_extensions.version IS 'An available version';
COMMENT ON COLUMN available_extensions.is_default IS 'True for the default version';

COMMENT ON VIEW role_differences IS
	'The roles that differ between nodes, as each node has them. The data can be a minute old.';
COMMENT ON COLUMN role_differences.role IS
	'The role, or an empty string for the replicated database itself';
COMMENT ON COLUMN role_differences.node_id IS 'The ID of the node';
COMMENT ON COLUMN role_differences.node_name IS 'The name of the node';
COMMENT ON COLUMN role_differences.exists IS 'True if the node has the role';
COMMENT ON COLUMN role_differences.attributes IS 'The attributes of the role';
COMMENT ON COLUMN role_differences.settings IS 'Its stored settings';
COMMENT ON COLUMN role_differences.member_of IS 'Its memberships';
COMMENT ON COLUMN role_differences.password_number IS 'Equal on nodes that have the same password';

COMMENT ON VIEW differing_tables IS
	'The tables that differed on a node in the last two comparisons.';
COMMENT ON COLUMN differing_tables.node_id IS 'The ID of the node that differs';
COMMENT ON COLUMN differing_tables.node_name IS 'The name of that node';
COMMENT ON COLUMN differing_tables.schema IS 'The schema of the table';
COMMENT ON COLUMN differing_tables.table_name IS 'The table';
COMMENT ON COLUMN differing_tables.ranges IS 'The number of key ranges that differ';
COMMENT ON COLUMN differing_tables.found_at IS 'When the first difference was found';
COMMENT ON COLUMN differing_tables.repaired_at IS
	'When the table was repaired, or NULL while it still differs';
COMMENT ON COLUMN differing_tables.repair_error IS 'Why the last repair failed';

COMMENT ON TABLE differences IS
	'The primary key ranges that differed between two nodes in the last two comparisons.';
COMMENT ON COLUMN differences.node_id IS 'The node that reported the difference';
COMMENT ON COLUMN differences.number IS 'The serial number of the range';
COMMENT ON COLUMN differences.round IS 'The number of the comparison';
COMMENT ON COLUMN differences.schema IS 'The schema of the table';
COMMENT ON COLUMN differences.table_name IS 'The table';
COMMENT ON COLUMN differences.after IS
	'The exclusive lower bound, or NULL for the start of the table';
COMMENT ON COLUMN differences.up_to IS
	'The inclusive upper bound, or NULL for the end of the table';
COMMENT ON COLUMN differences.other_node IS 'The node that it was compared with';
COMMENT ON COLUMN differences.rows IS 'The number of rows on node_id';
COMMENT ON COLUMN differences.other_rows IS 'The number of rows on other_node';
COMMENT ON COLUMN differences.digest IS 'A hash that is equal on nodes with the same rows';
COMMENT ON COLUMN differences.error IS 'The error, if the range could not be read';
COMMENT ON COLUMN differences.found_at IS 'When the difference was found';

COMMENT ON TABLE repairs IS 'The outcome of the last repair of each table on each node.';
COMMENT ON COLUMN repairs.node_id IS 'The node';
COMMENT ON COLUMN repairs.schema IS 'The schema of the table';
COMMENT ON COLUMN repairs.table_name IS 'The table';
COMMENT ON COLUMN repairs.number IS 'Differences up to this number are repaired';
COMMENT ON COLUMN repairs.repaired_at IS 'When the table was repaired';
COMMENT ON COLUMN repairs.error IS 'Why the repair failed';

COMMENT ON TABLE comparison IS
	'The progress of the table comparison, in one row. The columns without a description are '
	'internal.';
COMMENT ON COLUMN comparison.round IS 'The number of the comparison';
COMMENT ON COLUMN comparison.schema IS 'The schema of the table that is being read';
COMMENT ON COLUMN comparison.table_name IS 'The table that is being read';
COMMENT ON COLUMN comparison.due IS 'When the next comparison starts';

COMMENT ON TABLE restore_points IS 'The restore points that nodedb.restore_point() has created.';
COMMENT ON COLUMN restore_points.name IS 'The name of the restore point';
COMMENT ON COLUMN restore_points.set_at IS 'When it was created';

-- ---- the end: this stays after everything that creates tables ----

-- Logical decoding skips nodedb's own tables and their TOAST tables (src/pg/util/own_table.h).
UPDATE pg_catalog.pg_class c SET relrewrite = oid
	WHERE relkind IN ('r', 't') AND relrewrite = 0
		  AND '@extschema@'::regnamespace IN (relnamespace, (SELECT t.relnamespace FROM pg_catalog.pg_class t WHERE t.reltoastrelid = c.oid));
