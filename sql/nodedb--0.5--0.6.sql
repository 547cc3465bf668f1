-- nodedb 0.5 to 0.6. Once 0.6 is released, this file never changes again.
-- complain if script is sourced in psql, rather than via ALTER EXTENSION
\echo Use "ALTER EXTENSION nodedb UPDATE TO '0.6'" to load this file. \quit

CREATE FUNCTION show_locks(OUT node int, OUT pid int, OUT locktype text, OUT relation regclass,
						   OUT key text, OUT mode text, OUT wait_start timestamptz,
						   OUT blocker_node int, OUT blocker_pid int) RETURNS SETOF record
	AS 'MODULE_PATHNAME', 'nodedb_show_locks' LANGUAGE C VOLATILE;
CREATE VIEW locks AS SELECT * FROM show_locks() ORDER BY wait_start, blocker_node, blocker_pid;
GRANT SELECT ON locks TO PUBLIC;

-- ---- replicated and node-local databases (src/pg/admin/database_list.c) ----

CREATE FUNCTION show_databases(OUT name name, OUT replicated boolean, OUT active boolean)
	RETURNS SETOF record AS 'MODULE_PATHNAME', 'nodedb_show_databases' LANGUAGE C VOLATILE;
CREATE VIEW databases AS SELECT * FROM show_databases() ORDER BY name;
GRANT SELECT ON databases TO PUBLIC;
COMMENT ON VIEW databases IS 'The databases of this node, and whether they are replicated.';
COMMENT ON COLUMN databases.name IS 'The name of the database';
COMMENT ON COLUMN databases.replicated IS 'True if every node has the database, false if it is node-local';
COMMENT ON COLUMN databases.active IS
	'Whether nodedb has a background worker in the database on this node. An idle database has none.';

-- ---- sessions of all nodes (src/pg/backends) ----

CREATE FUNCTION show_sessions(OUT node_id int, OUT datname name, OUT pid int, OUT leader_pid int,
							  OUT usename name, OUT application_name text, OUT client_addr inet,
							  OUT client_port int, OUT backend_start timestamptz,
							  OUT xact_start timestamptz, OUT query_start timestamptz,
							  OUT state_change timestamptz, OUT wait_event_type text,
							  OUT wait_event text, OUT state text, OUT query text,
							  OUT backend_type text) RETURNS SETOF record
	AS 'MODULE_PATHNAME', 'nodedb_show_sessions' LANGUAGE C VOLATILE PARALLEL RESTRICTED;
COMMENT ON FUNCTION show_sessions() IS 'The rows of nodedb.sessions (internal).';
CREATE VIEW sessions AS SELECT * FROM show_sessions();
GRANT SELECT ON sessions TO PUBLIC;
COMMENT ON VIEW sessions IS
	'The server processes of all nodes, with the columns and privilege rules of pg_stat_activity. '
	'A node that does not answer is left out with a warning.';
COMMENT ON COLUMN sessions.node_id IS 'The node on which the process runs';
COMMENT ON COLUMN sessions.datname IS 'The database that the process is connected to';
COMMENT ON COLUMN sessions.pid IS 'The process ID, which is unique only within its node';
COMMENT ON COLUMN sessions.leader_pid IS 'For a parallel worker, the process ID of its leader';
COMMENT ON COLUMN sessions.usename IS 'The role that logged in';
COMMENT ON COLUMN sessions.application_name IS 'The name that the application has set';
COMMENT ON COLUMN sessions.client_addr IS 'The IP address of the client or its load balancer';
COMMENT ON COLUMN sessions.client_port IS 'The TCP port of the client, or -1 for a Unix socket';
COMMENT ON COLUMN sessions.backend_start IS 'When the process started, by its node''s clock';
COMMENT ON COLUMN sessions.xact_start IS 'When the current transaction started';
COMMENT ON COLUMN sessions.query_start IS 'When the current or most recent query started';
COMMENT ON COLUMN sessions.state_change IS 'When the state last changed';
COMMENT ON COLUMN sessions.wait_event_type IS 'The type of event that the process waits for';
COMMENT ON COLUMN sessions.wait_event IS 'The event that the process waits for';
COMMENT ON COLUMN sessions.state IS 'The state, such as active, idle or idle in transaction';
COMMENT ON COLUMN sessions.query IS 'The current or most recent query';
COMMENT ON COLUMN sessions.backend_type IS 'The type of process, such as client backend';

CREATE FUNCTION cancel_backend(node_id int, pid int) RETURNS boolean
	AS 'MODULE_PATHNAME', 'nodedb_cancel_backend' LANGUAGE C STRICT VOLATILE PARALLEL RESTRICTED;
COMMENT ON FUNCTION cancel_backend(int, int) IS
	'Cancels the current query of a session on the given node, like pg_cancel_backend() and with '
	'the same privilege rules. Returns false with a warning if there is no such session.';
CREATE FUNCTION terminate_backend(node_id int, pid int, timeout bigint DEFAULT 0) RETURNS boolean
	AS 'MODULE_PATHNAME', 'nodedb_terminate_backend' LANGUAGE C STRICT VOLATILE PARALLEL RESTRICTED;
COMMENT ON FUNCTION terminate_backend(int, int, bigint) IS
	'Terminates a session on the given node, like pg_terminate_backend() and with the same '
	'privilege rules. If timeout is not 0, waits up to that many milliseconds for the session to '
	'end. Returns false with a warning if there is no such session or it does not end in time.';

-- The planner substitutes these for PostgreSQL's functions (src/pg/sequence/rewrite.c).
CREATE FUNCTION pg_cancel_backend(int) RETURNS boolean
	AS 'MODULE_PATHNAME', 'nodedb_pg_cancel_backend' LANGUAGE C STRICT VOLATILE PARALLEL RESTRICTED;
CREATE FUNCTION pg_terminate_backend(pid int, timeout bigint DEFAULT 0) RETURNS boolean
	AS 'MODULE_PATHNAME', 'nodedb_pg_terminate_backend'
	LANGUAGE C STRICT VOLATILE PARALLEL RESTRICTED;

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

CREATE TABLE comparison_queue (datid oid PRIMARY KEY, queued_at timestamptz NOT NULL) USING nodedb;
COMMENT ON TABLE comparison_queue IS 'The other replicated databases that the current comparison '
	'has yet to check. Only the home database has rows.';
COMMENT ON COLUMN comparison_queue.datid IS 'The OID of the database.';
COMMENT ON COLUMN comparison_queue.queued_at IS 'When the comparison began.';
REVOKE ALL ON comparison_queue FROM PUBLIC;
GRANT SELECT ON comparison_queue TO pg_monitor;

CREATE FUNCTION show_witness(node_id int) RETURNS boolean
	AS 'MODULE_PATHNAME', 'nodedb_show_witness' LANGUAGE C STRICT VOLATILE;

CREATE FUNCTION replication_factor() RETURNS int
	AS 'MODULE_PATHNAME', 'nodedb_replication_factor' LANGUAGE C VOLATILE;
CREATE FUNCTION show_replicas(OUT group_id int, OUT node_id int, OUT state text, OUT progress text)
	RETURNS SETOF record AS 'MODULE_PATHNAME', 'nodedb_show_replicas' LANGUAGE C VOLATILE;

-- If a majority reports the same digest, the node that they were compared with is the odd one.
CREATE VIEW differing_ranges AS
	SELECT CASE WHEN 2 * count(*) OVER (PARTITION BY number, digest) >
					 greatest(2, coalesce(
						(SELECT nullif(count(*), 0) FROM show_replicas() r
						 WHERE replication_factor() IS NOT NULL AND r.group_id > 1
							   AND r.state IN ('ready', 'leaving')
							   AND r.group_id = (SELECT table_group(c.oid) FROM pg_class c
												 JOIN pg_namespace s ON s.oid = c.relnamespace
												 WHERE s.nspname = schema::name
													   AND c.relname = table_name::name)),
						(SELECT count(*) FROM nodes n
						 WHERE n.role = 'voter' AND NOT show_witness(n.node_id))))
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

-- ---- types whose OIDs differ between nodes (src/pg/ddl/type_oids_report.c) ----

CREATE TABLE node_type_oids (node_id int, schema name, type_name name, type_oid oid NOT NULL,
							 array_oid oid NOT NULL,
							 PRIMARY KEY (node_id, schema, type_name)) USING nodedb;
COMMENT ON TABLE node_type_oids IS
	'The OIDs that each node has for the types whose OIDs the cluster did not assign (internal).';
REVOKE ALL ON node_type_oids FROM PUBLIC;

CREATE VIEW type_oid_differences AS
	SELECT t.schema, t.type_name, t.node_id, n.name AS node_name, t.type_oid, t.array_oid
	FROM node_type_oids t JOIN nodes n ON n.node_id = t.node_id
	WHERE (t.schema, t.type_name) IN
		  (SELECT o.schema, o.type_name FROM node_type_oids o JOIN nodes m ON m.node_id = o.node_id
		   GROUP BY 1, 2
		   HAVING min(o.type_oid) <> max(o.type_oid) OR min(o.array_oid) <> max(o.array_oid))
	ORDER BY 1, 2, 3;
COMMENT ON VIEW type_oid_differences IS
	'The replicated types of this database whose OIDs differ between nodes, with one row for each '
	'node. A change can take two minutes to appear.';
COMMENT ON COLUMN type_oid_differences.schema IS 'The schema of the type';
COMMENT ON COLUMN type_oid_differences.type_name IS 'The type. A row type has the name of its table.';
COMMENT ON COLUMN type_oid_differences.node_id IS 'The node';
COMMENT ON COLUMN type_oid_differences.node_name IS 'The name of the node';
COMMENT ON COLUMN type_oid_differences.type_oid IS 'The OID of the type on that node';
COMMENT ON COLUMN type_oid_differences.array_oid IS 'The OID of its array type on that node';
REVOKE ALL ON type_oid_differences FROM PUBLIC;
GRANT SELECT ON type_oid_differences TO pg_monitor;

-- ---- adopting a server and leaving a cluster (src/pg/adoption) ----

DROP FUNCTION init_cluster(text, int, boolean);
CREATE FUNCTION init_cluster(name text DEFAULT NULL, data_groups int DEFAULT 1,
							 default_table_access_method boolean DEFAULT true,
							 scope text DEFAULT 'database', local_databases text[] DEFAULT NULL,
							 replication_factor int DEFAULT NULL)
	RETURNS text AS 'MODULE_PATHNAME', 'nodedb_init_cluster' LANGUAGE C VOLATILE;
COMMENT ON FUNCTION init_cluster IS
	'Creates a cluster with this server as its first node, and returns the join token, which '
	'other servers need to join. Keep the token secret. The name argument is the name of this '
	'node. It defaults to the cluster_name setting, or to nodedb.listen if cluster_name is empty. '
	'If default_table_access_method is true, a plain CREATE TABLE in this database creates a '
	'replicated table. In data_groups, pass the initial number of data groups. '
	'With scope ''server'', the function adopts the server as it is, while clients keep working. '
	'All its databases are then replicated, except those named in local_databases. If the call is '
	'interrupted, call it again. With scope ''database'', only what is created later in the '
	'database that nodedb.database names is replicated. For replication_factor, see '
	'set_replication_factor(). It may exceed the number of nodes until the others have joined.';

CREATE FUNCTION adoption_report(local_databases text[] DEFAULT NULL, OUT database text,
								OUT object text, OUT outcome text, OUT detail text)
	RETURNS SETOF record AS 'MODULE_PATHNAME', 'nodedb_adoption_report' LANGUAGE C VOLATILE;
COMMENT ON FUNCTION adoption_report IS
	'Lists the objects in all databases that init_cluster() with scope ''server'' would not simply '
	'replicate. The outcome is refused, rewritten, local, limited or reconnect, and the detail '
	'says what to do. The function changes nothing.';

CREATE FUNCTION leave_cluster(force boolean DEFAULT false) RETURNS void
	AS 'MODULE_PATHNAME', 'nodedb_leave_cluster' LANGUAGE C VOLATILE STRICT;
COMMENT ON FUNCTION leave_cluster IS
	'Turns this server into a plain PostgreSQL server with all its data, and deletes its '
	'replicated log. The server must be the last member of its cluster, a removed node or a '
	'restored backup. Afterwards you can drop the extension and remove the library. If the call '
	'is interrupted, call it again. With force, a node that cannot reach any other member leaves '
	'too, with the data that it has.';
REVOKE ALL ON FUNCTION init_cluster, adoption_report, leave_cluster FROM PUBLIC;

-- ---- witnesses ----

DROP FUNCTION join_cluster(text, text, text, boolean, int);
CREATE FUNCTION join_cluster(seed text, token text, name text DEFAULT NULL,
							 default_table_access_method boolean DEFAULT true,
							 replaces int DEFAULT NULL, witness boolean DEFAULT false,
							 adopt boolean DEFAULT false) RETURNS int
	AS 'MODULE_PATHNAME', 'nodedb_join_cluster' LANGUAGE C VOLATILE;
REVOKE ALL ON FUNCTION join_cluster FROM PUBLIC;

-- ---- comments, from which test/reference generates docs/sql.md ----

COMMENT ON FUNCTION join_cluster IS
	'Adds this server to a cluster, and returns its node ID. In seed, pass the nodedb.listen '
	'address (host:port) of any existing node. In token, pass the join token. The name and '
	'default_table_access_method arguments work as in init_cluster(). To replace a dead node, '
	'pass its ID in the replaces argument. The cluster removes the dead node once the new node '
	'can vote. The function normally returns when this server has joined. If the cluster has '
	'already truncated its log, this server cannot catch up from the log and receives a copy of '
	'another node instead. The function then returns when the copy has arrived. The server '
	'restarts, and the copy replaces all of its data. With witness, the server joins as a '
	'witness, which votes and stores the log but has no tables and never needs a copy. With '
	'adopt, a restored backup keeps its rows and adds its data groups to a cluster that '
	'adopt_cluster() has created from another backup of the same restore point.';
COMMENT ON FUNCTION adopt_cluster IS
	'Creates a new cluster from a restored backup of a node, and returns the new join token. Call '
	'it on the restored server, which keeps its rows and becomes the first node. The name '
	'argument is the name of this node.';
COMMENT ON FUNCTION rotate_token IS
	'Creates and returns a new join token. The previous token stops working.';
COMMENT ON FUNCTION decommission_node IS
	'Drains a running node, removes it from the cluster, and returns when the removal is '
	'complete. This is the normal way to remove a node. Call the function on a node other than '
	'the one that you are removing.';
COMMENT ON FUNCTION remove_node IS
	'Removes a node from the cluster without draining it. Use this function for a dead node. You '
	'can call it on any node. Node IDs are never reused. With a replication factor, the function '
	'returns when other nodes have replaced the node''s replicas.';
COMMENT ON FUNCTION drain_node IS
	'Moves clients and leadership away from a node. The default is this node. The function '
	'returns when the node has no clients and leads no Raft group. Check may_stop() before you '
	'stop the node. The node stays drained until you call resume_node(). If until_start is true, '
	'restarting the node also ends the drain. If the call fails or is canceled, the node returns '
	'to service.';
COMMENT ON FUNCTION resume_node IS
	'Puts a drained node back into service. The default is this node.';
COMMENT ON FUNCTION may_stop IS
	'Reports whether the cluster would stay available if the given node stopped, and gives the '
	'reason. The default is this node.';
COMMENT ON FUNCTION rename_node IS 'Changes the name of a node.';
COMMENT ON FUNCTION set_voters IS
	'Sets the number of voting nodes, which must be odd and at least 3. The remaining nodes '
	'become learners, which serve clients but do not count toward the quorum. NULL makes all '
	'nodes voters.';
COMMENT ON FUNCTION transfer_leadership IS
	'Transfers the leadership of a Raft group to the given node, which must be a voter, and waits '
	'until that node is the leader. You can call the function on any node.';
COMMENT ON FUNCTION balance_leadership IS
	'Spreads the leaders of all Raft groups evenly over the nodes.';
COMMENT ON FUNCTION status IS
	'Describes the state of this node and its cluster, and what to do about any problem. Only '
	'members of pg_monitor see certain details, such as the error that stopped replication on '
	'this node.';
COMMENT ON FUNCTION rebuild IS
	'Replaces the data of this node with a copy of another node. The function returns when the '
	'copy has arrived, and the server then restarts with the copied data. The function fails if '
	'the rebuild would destroy data that exists only on this node, such as another database or a '
	'subscription. Set discard_own to true to rebuild the node anyway and lose that data.';
COMMENT ON FUNCTION compare_tables IS
	'Starts a check that all nodes have the same rows, without waiting for '
	'nodedb.compare_interval. The view nodedb.differing_tables shows the findings.';
COMMENT ON FUNCTION restore_point IS
	'Creates a named restore point in the WAL of every node. Pass the name as '
	'recovery_target_name for point-in-time recovery. You can restore the backup of any node to '
	'this point and get the same replicated rows. With a replication factor, you need the backups '
	'of nodes that together hold all groups, and the function warns of nodes that have not written '
	'the point.';
COMMENT ON FUNCTION add_data_groups IS
	'Adds n data groups and returns the new total. The groups remain even if the calling '
	'transaction rolls back. Existing tables stay in their data groups until you call '
	'place_table() or change_shard_count().';
COMMENT ON FUNCTION place_table IS
	'Assigns a replicated table to a data group. For a partitioned table, it assigns all '
	'partitions. You must own the table.';
COMMENT ON FUNCTION table_group IS
	'Returns the data group of a table, or NULL if the table is not replicated.';
COMMENT ON FUNCTION create_distributed_table IS
	'Shards a table by the hash of a column and spreads the shards over the data groups. If '
	'shards is NULL, the table gets four shards for each data group. To keep related tables '
	'together, pass another sharded table in colocate_with. Each shard then goes to the same '
	'data group as the corresponding shard of that table. You must own the table that you are '
	'sharding.';
COMMENT ON FUNCTION change_shard_count IS
	'Changes the number of shards of a sharded table, and spreads the new shards over all data '
	'groups. You must own the table.';
COMMENT ON FUNCTION undistribute_table IS
	'Merges the shards of a table into one replicated table. You must own the table.';
COMMENT ON FUNCTION create_array IS
	'Shards a table in which each row is one cell of a multidimensional grid, such as a pixel of '
	'an image. The grid is divided into rectangular blocks called tiles, and the rows of each '
	'tile are stored together in one shard. In dimensions, list the coordinate columns. In tile, '
	'give the size of a tile along each dimension. You must own the table.';
COMMENT ON FUNCTION compact_array IS
	'Rewrites a table that create_array() has sharded, so that its rows are sorted by tile. You '
	'must own the table.';
COMMENT ON FUNCTION regrid(integer, integer) IS
	'Rounds value down to a multiple of step. Use it in GROUP BY to combine neighboring cells of '
	'an array table. For example, GROUP BY nodedb.regrid(x, 10) puts x = 0 to 9 into one group.';
COMMENT ON FUNCTION regrid(bigint, bigint) IS
	'Rounds value down to a multiple of step. Use it in GROUP BY to combine neighboring cells of '
	'an array table. For example, GROUP BY nodedb.regrid(x, 10) puts x = 0 to 9 into one group.';
COMMENT ON FUNCTION regrid(float8, float8) IS
	'Rounds value down to a multiple of step. Use it in GROUP BY to combine neighboring cells of '
	'an array table. For example, GROUP BY nodedb.regrid(x, 10) puts x = 0 to 9 into one group.';
COMMENT ON FUNCTION submit(text) IS
	'Calls the named function with the given arguments and your privileges, and returns its '
	'result. After a serialization failure or a deadlock, submit() retries the function up to '
	'five times. To allow more retries, set nodedb.statement_retries higher than 5. The call to '
	'submit() must be the only statement in its transaction.';
COMMENT ON FUNCTION submit(text, VARIADIC "any") IS
	'Calls the named function with the given arguments and your privileges, and returns its '
	'result. After a serialization failure or a deadlock, submit() retries the function up to '
	'five times. To allow more retries, set nodedb.statement_retries higher than 5. The call to '
	'submit() must be the only statement in its transaction.';
COMMENT ON FUNCTION transaction_id IS
	'Returns the cluster-wide ID of the current transaction, which you can later pass to '
	'transaction_status(). Keep the ID private, because any session that knows it can abort the '
	'transaction by calling transaction_status() on another node.';
COMMENT ON FUNCTION transaction_status IS
	'Returns the outcome of the transaction with the given ID, whichever node ran it. The result '
	'is "committed", "aborted" or "in progress", or NULL if the cluster no longer remembers the '
	'outcome. If the transaction is still running, the result depends on where you call the '
	'function. On the node that runs the transaction, the result is "in progress". On any other '
	'node, the call aborts the transaction, so that the answer is final. A transaction that '
	'changed no replicated data is reported as aborted even if its COMMIT succeeded.';
COMMENT ON FUNCTION session_token IS
	'Returns a token that represents everything that this session has read and written so far. '
	'Call it after COMMIT, so that the token includes the committed changes. Another session, on '
	'any node, can pass the token to use_session_token() to see data that is at least as recent.';
COMMENT ON FUNCTION use_session_token IS
	'Takes a token that another session got from session_token(). Later statements in this '
	'session then see at least what the other session had read and written. Use the function when '
	'nodedb.read_consistency is "session" or "bounded".';
COMMENT ON FUNCTION applied_index IS
	'Returns the log index up to which this node has applied the log of a Raft group, or NULL if '
	'this node has no replica of the group.';
COMMENT ON FUNCTION wait_applied IS
	'Waits until this node has applied the log of a group up to the given index. The function '
	'fails if that takes longer than timeout_ms milliseconds.';
COMMENT ON FUNCTION lock_token(bigint) IS
	'Returns the fencing token of an exclusive advisory lock that this session holds. Pass the '
	'same key that you passed to the lock function. Each new holder of the lock gets a higher '
	'token, so an external service can reject requests from a former holder. The result is NULL '
	'if the session does not hold the lock. It is also NULL for a shared lock, and for a lock '
	'that is local to this node.';
COMMENT ON FUNCTION lock_token(integer, integer) IS
	'Returns the fencing token of an exclusive advisory lock that this session holds. Pass the '
	'same key that you passed to the lock function. Each new holder of the lock gets a higher '
	'token, so an external service can reject requests from a former holder. The result is NULL '
	'if the session does not hold the lock. It is also NULL for a shared lock, and for a lock '
	'that is local to this node.';
COMMENT ON PROCEDURE create_slot IS
	'Creates a logical replication slot on all nodes. The procedure returns the starting LSN of '
	'the slot in its "position" parameter. You must be a superuser or have the REPLICATION '
	'attribute.';
COMMENT ON FUNCTION drop_slot IS
	'Drops a cluster-wide replication slot on all nodes. You must be a superuser or have the '
	'REPLICATION attribute.';

COMMENT ON VIEW nodes IS 'The members of the cluster, as this node knows them.';
COMMENT ON COLUMN nodes.node_id IS 'The ID of the node';
COMMENT ON COLUMN nodes.name IS 'The name of the node';
COMMENT ON COLUMN nodes.address IS
	'The address on which the node accepts connections from other nodes';
COMMENT ON COLUMN nodes.role IS 'voter, learner (does not vote) or leaving (is being removed)';
COMMENT ON COLUMN nodes.is_self IS 'True for the node that you are connected to';
COMMENT ON COLUMN nodes.connected IS 'True if this node can reach the listed node';

COMMENT ON VIEW health IS 'The health of each member, as last reported to this node.';
COMMENT ON COLUMN health.node_id IS 'The ID of the node';
COMMENT ON COLUMN health.name IS 'The name of the node';
COMMENT ON COLUMN health.state IS
	'working, joining, starting, draining, drained, leaving, away (unreachable), flapping '
	'(disconnects repeatedly), or another reason code of ready(), such as quarantined';
COMMENT ON COLUMN health.may_stop IS
	'True if the cluster would stay available if the listed node stopped';
COMMENT ON COLUMN health.reason IS 'Why may_stop is true or false';
COMMENT ON COLUMN health.leads IS 'The number of Raft groups that the listed node leads';
COMMENT ON COLUMN health.clients IS 'The number of client sessions on the listed node';
COMMENT ON COLUMN health.lag IS
	'The number of committed log entries that the listed node has not applied';
COMMENT ON COLUMN health.latency_ms IS 'The round-trip time from this node to the listed node';
COMMENT ON COLUMN health.clock_difference_ms IS
	'How far the clock of the listed node is ahead of the clock of this node';
COMMENT ON COLUMN health.disk_latency_ms IS
	'The time that the listed node takes to flush its log to disk';
COMMENT ON COLUMN health.connections_lost IS
	'How often this node has lost its connection to the listed node since this node started';

COMMENT ON VIEW groups IS 'The Raft groups, as this node sees them.';
COMMENT ON COLUMN groups.group_id IS
	'The ID of the group. Data groups are numbered from 1. Group 0 (the metadata group) records '
	'the members of the cluster. Group -1 (the sequencer) orders transactions that span data '
	'groups.';
COMMENT ON COLUMN groups.leader IS
	'The node ID of the leader, or NULL if this node knows of no leader';
COMMENT ON COLUMN groups.term IS 'The current Raft term';
COMMENT ON COLUMN groups.role IS
	'The Raft role of this node: leader, follower, candidate or precandidate. It is remote if '
	'this node does not hold the group, and the columns that describe its log are then NULL.';
COMMENT ON COLUMN groups.first_index IS 'The index of the oldest log entry that this node retains';
COMMENT ON COLUMN groups.last_index IS 'The index of the newest log entry on this node';
COMMENT ON COLUMN groups.commit_index IS
	'The index of the last entry that this node knows to be committed';
COMMENT ON COLUMN groups.applied_index IS
	'The log index up to which all changes are visible on this node';
COMMENT ON COLUMN groups.durable_index IS
	'The log index up to which the tables on this node are durable. Changes up to this index '
	'survive a crash.';
COMMENT ON COLUMN groups.lag IS 'The number of committed entries that this node has not applied';
COMMENT ON COLUMN groups.keys IS
	'The number of keys (hashes that identify rows, unique values or tables) that this node '
	'tracks to detect conflicts between transactions';
COMMENT ON COLUMN groups.reservations IS
	'The number of reservations in the group (see nodedb.reservations)';
COMMENT ON COLUMN groups.certifier_checksum IS
	'A checksum of the conflict detection state on this node. The value includes the log index '
	'at which it was computed. Nodes should have the same checksum at the same index.';
COMMENT ON COLUMN groups.state IS
	'The state of the group on this node: "ok", "frozen" (this node has stopped processing the '
	'group), "not applying" (see ready()), "no majority" (most of its replicas are unreachable) '
	'or "alarm" (the group has a problem; see the server log). If the node itself is '
	'starting, is quarantined or has failed, the column shows "starting", "QUARANTINED" or "FAILED" '
	'instead of "ok". If the value is not "ok", call nodedb.status() for an explanation.';
COMMENT ON COLUMN groups.kind IS 'metadata, data or sequencer';
COMMENT ON COLUMN groups.replicas IS
	'The IDs of the nodes that have a replica of the group or are receiving one';

COMMENT ON VIEW metrics IS 'The counters and gauges of this node.';
COMMENT ON COLUMN metrics.name IS 'The name of the metric';
COMMENT ON COLUMN metrics.value IS 'The current value';
COMMENT ON COLUMN metrics.help IS 'A description of the metric';

COMMENT ON VIEW slow_commits IS
	'The most recent commits on this node that took at least nodedb.log_min_commit_duration.';
COMMENT ON COLUMN slow_commits.ended IS 'When the commit finished';
COMMENT ON COLUMN slow_commits.pid IS 'The process ID of the backend that committed';
COMMENT ON COLUMN slow_commits.role IS 'The role of the session';
COMMENT ON COLUMN slow_commits.duration_ms IS 'The total duration of the commit';
COMMENT ON COLUMN slow_commits.log_ms IS
	'Time spent replicating the transaction and checking it for conflicts';
COMMENT ON COLUMN slow_commits.turn_ms IS
	'Time spent waiting for earlier transactions to be applied';
COMMENT ON COLUMN slow_commits.local_ms IS
	'Time spent committing the transaction in PostgreSQL on this node';

COMMENT ON VIEW waits IS
	'The commits and reads that are currently waiting on this node, and what each one is waiting '
	'for.';
COMMENT ON COLUMN waits.pid IS 'The waiting backend';
COMMENT ON COLUMN waits.step IS 'What the backend is waiting for';
COMMENT ON COLUMN waits.since IS 'When the wait began';

COMMENT ON VIEW copies IS
	'The node copies that this server has sent or received since it started.';
COMMENT ON COLUMN copies.direction IS
	'"in" if this node receives the copy, or "out" if this node sends it';
COMMENT ON COLUMN copies.node_id IS 'The other node';
COMMENT ON COLUMN copies.step IS 'The current phase of the copy';
COMMENT ON COLUMN copies.bytes IS 'The number of bytes transferred so far';
COMMENT ON COLUMN copies.total_bytes IS 'The expected size of the whole copy';
COMMENT ON COLUMN copies.bytes_per_second IS 'The transfer rate';
COMMENT ON COLUMN copies.time_left IS 'The estimated remaining time';
COMMENT ON COLUMN copies.began IS 'When the copy started';
COMMENT ON COLUMN copies.ended IS 'When the copy ended';
COMMENT ON COLUMN copies.error IS 'The last error';

COMMENT ON VIEW locks IS
	'The lock waits of the whole cluster. Each row pairs a waiting process with one process that '
	'blocks it.';
COMMENT ON COLUMN locks.node IS 'The node of the waiting process';
COMMENT ON COLUMN locks.pid IS 'The waiting process';
COMMENT ON COLUMN locks.locktype IS
	'What the process waits for: row, value (a value in a unique index), table, advisory, '
	'reservation (see nodedb.reservations) or other';
COMMENT ON COLUMN locks.relation IS 'The table, if the lock belongs to one';
COMMENT ON COLUMN locks.key IS
	'A hash that identifies the locked row or unique value. Only members of pg_read_all_stats can '
	'see it.';
COMMENT ON COLUMN locks.mode IS 'The requested lock mode';
COMMENT ON COLUMN locks.wait_start IS 'When the wait began';
COMMENT ON COLUMN locks.blocker_node IS 'The node of the blocking process';
COMMENT ON COLUMN locks.blocker_pid IS 'The blocking process';

COMMENT ON VIEW advisory_locks IS
	'The holders of cluster-wide advisory locks, and the waiters in queue order.';
COMMENT ON COLUMN advisory_locks.lock IS
	'The key that was passed to the lock function. A key that consists of two integers is shown '
	'with a comma between them.';
COMMENT ON COLUMN advisory_locks.mode IS 'exclusive or shared';
COMMENT ON COLUMN advisory_locks.granted IS 'True for a holder, false for a waiter';
COMMENT ON COLUMN advisory_locks.node_id IS
	'The node of the session that holds or waits for the lock';
COMMENT ON COLUMN advisory_locks.pid IS
	'The process ID of that session, or NULL if the session is on another node';
COMMENT ON COLUMN advisory_locks.entry IS
	'The index of the log entry that records the request for the lock';

COMMENT ON VIEW reservations IS
	'The transactions that hold or wait for a reservation. A reservation is a lock on tables or '
	'rows that keeps conflicting transactions from committing. It is recorded in the log of a '
	'data group.';
COMMENT ON COLUMN reservations.group_id IS 'The data group';
COMMENT ON COLUMN reservations.node_id IS 'The node of the transaction';
COMMENT ON COLUMN reservations.state IS
	'owns (the transaction holds the reservation), waits (it is waiting for the reservation) or '
	'prepared (it holds the reservation while it commits in several data groups)';
COMMENT ON COLUMN reservations.asked_at IS 'The log index at which the reservation was requested';
COMMENT ON COLUMN reservations.owned_since IS
	'The log index at which the reservation was granted, or NULL while the transaction waits';
COMMENT ON COLUMN reservations.entries IS
	'The age of the reservation in log entries. It counts from owned_since, or from asked_at if '
	'the transaction is still waiting.';
COMMENT ON COLUMN reservations.keys IS
	'The number of items, such as tables and rows, that the reservation covers';
COMMENT ON COLUMN reservations.relations IS
	'The reserved tables. You see only those that you have privileges on, unless you are a member '
	'of pg_monitor.';
COMMENT ON COLUMN reservations.schema_change IS 'True if the reservation is for a schema change';
COMMENT ON COLUMN reservations.pid IS
	'The process ID of the backend that runs the transaction, or NULL if the transaction runs on '
	'another node';

COMMENT ON VIEW shards IS
	'The data group and size of replicated tables. A sharded table has one row for each shard.';
COMMENT ON COLUMN shards.table_name IS 'The table';
COMMENT ON COLUMN shards.shard IS 'The shard number, or NULL if the table is not sharded';
COMMENT ON COLUMN shards.shard_name IS
	'The shard or partition that this row describes, or the table itself if it has no partitions';
COMMENT ON COLUMN shards.group_id IS 'The data group of shard_name';
COMMENT ON COLUMN shards.leader IS 'The node ID of the leader of that group';
COMMENT ON COLUMN shards.rows IS 'The estimated number of rows in shard_name';
COMMENT ON COLUMN shards.bytes IS
	'The size of shard_name on this node, including indexes, or NULL if is_local is false';

COMMENT ON TABLE shard_builds IS
	'The progress of each node in sharding a table or merging its shards. You see only the tables '
	'that you have privileges on, unless you are a member of pg_monitor.';
COMMENT ON COLUMN shard_builds.node_id IS 'The node';
COMMENT ON COLUMN shard_builds.schema IS 'The schema of the table';
COMMENT ON COLUMN shard_builds.table_name IS 'The table';
COMMENT ON COLUMN shard_builds.column_name IS
	'The column by which the table is being sharded, or NULL if its shards are being merged';
COMMENT ON COLUMN shard_builds.shards IS 'The new number of shards';
COMMENT ON COLUMN shard_builds.session IS
	'An internal ID of the session that started the operation';
COMMENT ON COLUMN shard_builds.state IS
	'waiting, sorting, copying, indexing, following (catching up with concurrent writes), ready '
	'or failed';
COMMENT ON COLUMN shard_builds.rows_copied IS 'The rows copied so far';
COMMENT ON COLUMN shard_builds.rows_estimated IS 'The estimated number of rows to copy';
COMMENT ON COLUMN shard_builds.passes IS
	'The number of passes that the node has made to copy the rows and catch up with concurrent '
	'writes';
COMMENT ON COLUMN shard_builds.message IS 'The error message, if state is failed';

COMMENT ON TABLE index_builds IS
	'The progress of CREATE INDEX CONCURRENTLY on each node. You see only the tables that you '
	'have privileges on, unless you are a member of pg_monitor.';
COMMENT ON COLUMN index_builds.schema IS 'The schema of the index';
COMMENT ON COLUMN index_builds.name IS 'The index';
COMMENT ON COLUMN index_builds.node_id IS 'The node whose progress this row shows';
COMMENT ON COLUMN index_builds.table_name IS 'The table';
COMMENT ON COLUMN index_builds.command IS 'The command that builds the index';
COMMENT ON COLUMN index_builds.search_path IS 'The search path of the command';
COMMENT ON COLUMN index_builds.session IS
	'The session that ran CREATE INDEX CONCURRENTLY. The three numbers are the node ID, the '
	'incarnation of that node (which increases at each restart) and the process ID.';
COMMENT ON COLUMN index_builds.state IS
	'waiting, building, valid, failed or unwanted (the command was abandoned, so the node will '
	'drop the index)';
COMMENT ON COLUMN index_builds.message IS 'The error, if the build failed';

CREATE FUNCTION pg_sequence_last_value(sequence regclass) RETURNS bigint
	AS 'MODULE_PATHNAME', 'nodedb_sequence_last_value' LANGUAGE C STRICT VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION pg_sequence_last_value(regclass) IS
	'Returns the last value of a sequence on any node. nodedb calls it in place of the '
	'PostgreSQL function of the same name.';
CREATE FUNCTION pg_get_sequence_data(sequence regclass, OUT last_value bigint,
									 OUT is_called boolean)
	AS 'MODULE_PATHNAME', 'nodedb_get_sequence_data' LANGUAGE C STRICT VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION pg_get_sequence_data(regclass) IS
	'Returns the position of a sequence in the cluster. nodedb calls it in place of the '
	'PostgreSQL 18 function of the same name.';

COMMENT ON TABLE sequences IS
	'The cluster-wide state of each replicated sequence. You see only the sequences that you have '
	'privileges to use or read.';
COMMENT ON COLUMN sequences.schema IS 'The schema of the sequence';
COMMENT ON COLUMN sequences.name IS 'The sequence';
COMMENT ON COLUMN sequences.last_value IS
	'The last value allocated to any node. Nodes allocate ranges of values in advance, so '
	'nextval() may not have returned this value yet.';
COMMENT ON COLUMN sequences.is_called IS
	'True if last_value has been allocated, or false if it is the next value to be allocated';
COMMENT ON COLUMN sequences.generation IS
	'A number that increases when a command such as setval() invalidates the ranges of values '
	'that nodes have allocated';

COMMENT ON TABLE available_extensions IS
	'The extension versions whose files are installed on each node.';
COMMENT ON COLUMN available_extensions.node_id IS 'The node';
COMMENT ON COLUMN available_extensions.name IS 'The extension';
COMMENT ON COLUMN available_extensions.version IS 'An available version';
COMMENT ON COLUMN available_extensions.is_default IS 'True for the default version';

COMMENT ON VIEW role_differences IS
	'The roles whose definitions differ between nodes, with one row for each role and node. The '
	'data can be up to a minute old.';
COMMENT ON COLUMN role_differences.role IS
	'The name of the role, or an empty string if the row describes the home database. The '
	'database is listed if its owner, privileges or settings differ between nodes.';
COMMENT ON COLUMN role_differences.node_id IS 'The ID of the node';
COMMENT ON COLUMN role_differences.node_name IS 'The name of the node';
COMMENT ON COLUMN role_differences.exists IS 'True if the node has the role';
COMMENT ON COLUMN role_differences.attributes IS
	'The attributes of the role on that node, such as LOGIN';
COMMENT ON COLUMN role_differences.settings IS
	'The settings that ALTER ROLE ... SET has stored for the role on that node';
COMMENT ON COLUMN role_differences.member_of IS 'The roles that this role is a member of';
COMMENT ON COLUMN role_differences.password_number IS
	'A number that lets you compare passwords without seeing them. For one role, nodes that store '
	'the same password hash show the same number.';

COMMENT ON VIEW differing_tables IS
	'The tables whose rows on one node differ from those on other nodes. nodedb periodically '
	'compares all replicated tables between the nodes, and this view shows the findings of the '
	'last two comparisons.';
COMMENT ON COLUMN differing_tables.node_id IS
	'The ID of the node whose rows differ from those of the other nodes';
COMMENT ON COLUMN differing_tables.node_name IS 'The name of that node';
COMMENT ON COLUMN differing_tables.schema IS 'The schema of the table';
COMMENT ON COLUMN differing_tables.table_name IS 'The table';
COMMENT ON COLUMN differing_tables.ranges IS
	'The number of primary key ranges in which the rows differ (see nodedb.differences)';
COMMENT ON COLUMN differing_tables.found_at IS 'When the first difference was found';
COMMENT ON COLUMN differing_tables.repaired_at IS
	'When the table was repaired, or NULL while it still differs';
COMMENT ON COLUMN differing_tables.repair_error IS 'Why the last repair failed';

COMMENT ON TABLE differences IS
	'The details behind nodedb.differing_tables. A comparison reads each table in primary key '
	'ranges. Each row describes one range that differed between node_id and other_node. The '
	'rows cover the last two comparisons.';
COMMENT ON COLUMN differences.node_id IS
	'The node that reported the difference. The damaged rows can be on either node_id or '
	'other_node.';
COMMENT ON COLUMN differences.number IS
	'A serial number that increases with each range that is compared';
COMMENT ON COLUMN differences.round IS
	'The serial number of the comparison that found the difference';
COMMENT ON COLUMN differences.schema IS 'The schema of the table';
COMMENT ON COLUMN differences.table_name IS 'The table';
COMMENT ON COLUMN differences.after IS
	'The primary key after which the range starts, or NULL for the start of the table';
COMMENT ON COLUMN differences.up_to IS
	'The primary key at which the range ends (inclusive), or NULL for the end of the table';
COMMENT ON COLUMN differences.other_node IS 'The node that node_id was compared with';
COMMENT ON COLUMN differences.rows IS 'The number of rows that node_id has in the range';
COMMENT ON COLUMN differences.other_rows IS 'The number of rows that other_node has in the range';
COMMENT ON COLUMN differences.digest IS
	'A hash of the rows that node_id has in the range. Nodes that report the same hash for a '
	'range have the same rows in that range.';
COMMENT ON COLUMN differences.error IS 'The error, if node_id could not read the range';
COMMENT ON COLUMN differences.found_at IS 'When the difference was found';

COMMENT ON TABLE repairs IS 'The outcome of the last repair of each table on each node.';
COMMENT ON COLUMN repairs.node_id IS 'The node on which the table was damaged';
COMMENT ON COLUMN repairs.schema IS 'The schema of the table';
COMMENT ON COLUMN repairs.table_name IS 'The table';
COMMENT ON COLUMN repairs.number IS
	'The highest value of nodedb.differences.number that the repair covers. Differences with a '
	'higher number still need a repair.';
COMMENT ON COLUMN repairs.repaired_at IS 'When the table was repaired';
COMMENT ON COLUMN repairs.error IS 'Why the repair failed, or NULL if it did not fail';

COMMENT ON TABLE comparison IS
	'The progress of the background comparison of tables between nodes, in one row. The columns '
	'without a description are internal.';
COMMENT ON COLUMN comparison.round IS 'The serial number of the current or most recent comparison';
COMMENT ON COLUMN comparison.schema IS 'The schema of the table that is being read';
COMMENT ON COLUMN comparison.table_name IS 'The table that is being read';
COMMENT ON COLUMN comparison.due IS 'When the next comparison starts';

COMMENT ON TABLE restore_points IS 'The restore points that nodedb.restore_point() has created.';
COMMENT ON COLUMN restore_points.name IS 'The name of the restore point';
COMMENT ON COLUMN restore_points.set_at IS 'When it was created';

-- ---- whether a node can serve clients (src/pg/serving.h) ----

CREATE FUNCTION ready(OUT ready boolean, OUT reason text, OUT detail text)
	AS 'MODULE_PATHNAME', 'nodedb_ready' LANGUAGE C VOLATILE;
COMMENT ON FUNCTION ready IS
	'Reports whether this node can serve clients. If it cannot, reason is a stable code such as '
	'no_majority, and detail explains it. Otherwise both are NULL. The function never waits.';

CREATE FUNCTION show_readiness(OUT node_id int, OUT ready boolean, OUT reason text)
	RETURNS SETOF record AS 'MODULE_PATHNAME', 'nodedb_show_readiness' LANGUAGE C VOLATILE;
CREATE FUNCTION show_node_keys(OUT node_id int, OUT tls boolean, OUT key_fingerprint text)
	RETURNS SETOF record
	AS 'MODULE_PATHNAME', 'nodedb_show_node_keys' LANGUAGE C VOLATILE;
CREATE FUNCTION show_zones(OUT node_id int, OUT zone text)
	RETURNS SETOF record AS 'MODULE_PATHNAME', 'nodedb_show_zones' LANGUAGE C VOLATILE;
CREATE OR REPLACE VIEW nodes AS
	SELECT n.*, r.ready, r.reason, z.zone, show_witness(node_id) AS witness, k.tls,
		k.key_fingerprint
	FROM show_nodes() n LEFT JOIN show_readiness() r USING (node_id)
		LEFT JOIN show_zones() z USING (node_id)
		LEFT JOIN show_node_keys() k USING (node_id)
	ORDER BY node_id;
COMMENT ON COLUMN nodes.witness IS
	'True if the listed node is a witness, which votes and stores the log but has no tables';
COMMENT ON COLUMN nodes.ready IS
	'True if the listed node can serve clients, as it last reported to this node';
COMMENT ON COLUMN nodes.reason IS
	'Why the listed node cannot serve clients: a reason code of ready(), or unreachable. NULL if '
	'it is ready.';
COMMENT ON COLUMN nodes.tls IS
	'True if the connection to the listed node is encrypted and authenticated, and NULL if there '
	'is no connection. For this node, true if it refuses connections without TLS.';
COMMENT ON COLUMN nodes.key_fingerprint IS
	'The SHA-256 fingerprint of the node''s public key, or NULL if it has not registered a key';

CREATE FUNCTION set_node_key(node_id int, fingerprint text) RETURNS void
	AS 'MODULE_PATHNAME', 'nodedb_set_node_key' LANGUAGE C VOLATILE STRICT;
REVOKE ALL ON FUNCTION set_node_key(int, text) FROM PUBLIC;
COMMENT ON FUNCTION set_node_key IS
	'Registers a new key for a node whose key file was lost or replaced. status() on that node '
	'shows the fingerprint. The old key stops working. The function fails while the node is '
	'connected with its old key.';

-- ---- zones and node names (docs/topologies.md) ----

COMMENT ON COLUMN nodes.zone IS 'The zone of the node (nodedb.zone), or NULL if it has none';

CREATE FUNCTION set_preferred_zone(zone text) RETURNS void
	AS 'MODULE_PATHNAME', 'nodedb_set_preferred_zone' LANGUAGE C VOLATILE;
REVOKE ALL ON FUNCTION set_preferred_zone(text) FROM PUBLIC;
COMMENT ON FUNCTION set_preferred_zone(text) IS
	'Keeps the leaders of all groups in the given zone whenever a healthy voter there can lead. '
	'NULL removes the preference. The leaders move one at a time after the function returns.';
CREATE FUNCTION preferred_zone() RETURNS text
	AS 'MODULE_PATHNAME', 'nodedb_preferred_zone' LANGUAGE C VOLATILE;
COMMENT ON FUNCTION preferred_zone() IS
	'Returns the zone that set_preferred_zone() has chosen, or NULL if there is none.';

CREATE FUNCTION node_id(name text) RETURNS int
	AS 'MODULE_PATHNAME', 'nodedb_node_id' LANGUAGE C STABLE;
COMMENT ON FUNCTION node_id(text) IS
	'Returns the ID of the node with the given name, for any function that takes a node ID. '
	'Raises an error if there is no such node.';

-- ---- objects that are older than the cluster (src/pg/ddl/preexisting.h) ----

CREATE TABLE preexisting_objects (
	type text COLLATE "C" NOT NULL,
	identity text COLLATE "C" NOT NULL,
	node_id int NOT NULL,
	classid oid NOT NULL,
	objid oid NOT NULL,
	PRIMARY KEY (type, identity, node_id)
) USING nodedb;
GRANT SELECT ON preexisting_objects TO pg_monitor;
COMMENT ON TABLE preexisting_objects IS
	'The objects other than tables that a server had before it became a node, with one row for '
	'each node that has an object of that name. A replicated command can use such an object only '
	'if every node has it. Each node updates its rows once a minute.';
COMMENT ON COLUMN preexisting_objects.type IS 'The kind of object, as in pg_identify_object()';
COMMENT ON COLUMN preexisting_objects.identity IS 'The qualified name of the object';
COMMENT ON COLUMN preexisting_objects.node_id IS
	'The node that has the object, or 0 if a replicated command has created or used it on all nodes';
COMMENT ON COLUMN preexisting_objects.classid IS 'The OID of the catalog that contains the object';
COMMENT ON COLUMN preexisting_objects.objid IS 'The OID of the object on that node';

-- ---- change data capture with several data groups (src/pg/decoding/barrier.h) ----

CREATE TABLE stream_barrier (id boolean PRIMARY KEY, count bigint NOT NULL) USING nodedb;
COMMENT ON TABLE stream_barrier IS 'Counts the transactions at which all nodes agree on the order '
	'of the change stream (internal).';
REVOKE ALL ON stream_barrier FROM PUBLIC;

CREATE TABLE barrier_slots (name text COLLATE "C", made bigint, PRIMARY KEY (name, made))
	USING nodedb;
COMMENT ON TABLE barrier_slots IS 'The cluster-wide slots that were created with several data '
	'groups (internal).';
REVOKE ALL ON barrier_slots FROM PUBLIC;

-- ---- the replication factor ----

COMMENT ON FUNCTION replication_factor() IS
	'Returns the number of nodes that hold each data group, or NULL if every node holds all of them.';
CREATE FUNCTION set_replication_factor(n int) RETURNS void
	AS 'MODULE_PATHNAME', 'nodedb_set_replication_factor' LANGUAGE C VOLATILE;
COMMENT ON FUNCTION set_replication_factor(int) IS
	'Keeps each data group except group 1 on n nodes. NULL, the default of a cluster, keeps all '
	'groups on every node. The function returns when all replicas have been copied or dropped. If '
	'you cancel it, that work continues.';
CREATE FUNCTION move_replica(group_id int, from_node int, to_node int) RETURNS void
	AS 'MODULE_PATHNAME', 'nodedb_move_replica' LANGUAGE C VOLATILE;
COMMENT ON FUNCTION move_replica(int, int, int) IS
	'Moves the replica of a data group from one node to another, concurrently with writes. The '
	'function returns when no move is left. If you cancel it, the move continues.';
CREATE FUNCTION rebalance() RETURNS void
	AS 'MODULE_PATHNAME', 'nodedb_rebalance' LANGUAGE C VOLATILE;
COMMENT ON FUNCTION rebalance() IS
	'Moves replicas until those of each group are in different zones and all nodes hold about the '
	'same number. Call it after you have added nodes or zones. The function returns when no move is '
	'left. If you cancel it, the moves continue.';
REVOKE ALL ON FUNCTION set_replication_factor, move_replica, rebalance FROM PUBLIC;

CREATE FUNCTION split_group(group_id int) RETURNS int
	AS 'MODULE_PATHNAME', 'nodedb_split_group' LANGUAGE C VOLATILE STRICT;
COMMENT ON FUNCTION split_group IS
	'Adds a data group on the nodes of this one, gives it about half of the group''s tables and '
	'shards in the current database by size, and returns its number. Colocated shards stay '
	'together. No rows are copied, and the tables are locked only briefly.';
REVOKE ALL ON FUNCTION split_group FROM PUBLIC;
CREATE FUNCTION recover_group(group_id int, OUT survivor int, OUT kept_index bigint,
							  OUT lost_entries bigint, OUT finished int, OUT half_applied text[],
							  OUT more_half_applied boolean)
	AS 'MODULE_PATHNAME', 'nodedb_recover_group' LANGUAGE C VOLATILE STRICT;
COMMENT ON FUNCTION recover_group IS
	'Brings back a data group that has permanently lost the majority of its replicas, from the most '
	'advanced replica that is connected. Commits that only the lost replicas had are lost, and the '
	'result says what is known of them. For a group that works, the function changes nothing, and '
	'returns the result of its last recovery or fails.';
REVOKE ALL ON FUNCTION recover_group FROM PUBLIC;
CREATE FUNCTION discard_row(relation regclass, row_id tid) RETURNS boolean
	AS 'MODULE_PATHNAME', 'nodedb_discard_row' LANGUAGE C VOLATILE STRICT;
COMMENT ON FUNCTION discard_row IS
	'Deletes a row on this node only and without firing triggers, and returns whether the row '
	'existed. It works only on the survivor of a recovered data group, while that node cannot '
	'apply a schema change.';
REVOKE ALL ON FUNCTION discard_row FROM PUBLIC;
CREATE FUNCTION backup_nodes() RETURNS TABLE (node_id int, name text, groups int[])
	AS 'MODULE_PATHNAME', 'nodedb_backup_nodes' LANGUAGE C VOLATILE;
COMMENT ON FUNCTION backup_nodes IS
	'Returns a small set of connected nodes that together hold all data groups, with the groups of '
	'each. Physical backups of these nodes restore the cluster to a restore point.';
REVOKE ALL ON FUNCTION backup_nodes FROM PUBLIC;
GRANT EXECUTE ON FUNCTION backup_nodes TO pg_monitor;

CREATE FUNCTION create_reference_table(relation regclass) RETURNS void
	AS 'MODULE_PATHNAME', 'nodedb_create_reference_table' LANGUAGE C STRICT VOLATILE;
COMMENT ON FUNCTION create_reference_table(regclass) IS
	'Moves a small, rarely changed table to group 1, and makes foreign keys to it cheap for all '
	'data groups. Adding or removing its rows then involves every group. To undo this, call '
	'place_table(). You must own the table.';

CREATE OR REPLACE VIEW shards AS
	WITH holders AS MATERIALIZED (
		SELECT group_id, array_agg(node_id ORDER BY node_id) AS nodes,
			   bool_or(n.is_self) AS is_local
		FROM show_replicas() r JOIN show_nodes() n USING (node_id)
		WHERE r.state IN ('ready', 'leaving') GROUP BY group_id)
	SELECT coalesce(pg_partition_root(c.oid), c.oid)::regclass AS table_name,
		   substring(pg_get_expr(c.relpartbound, c.oid) FROM 'remainder ([0-9]+)')::int AS shard,
		   c.oid::regclass AS shard_name, table_group(c.oid) AS group_id, g.leader,
		   greatest(c.reltuples, 0)::bigint AS rows,
		   CASE WHEN h.is_local IS NOT FALSE THEN pg_total_relation_size(c.oid) END AS bytes,
		   h.nodes, h.is_local,
		   EXISTS (SELECT FROM pg_seclabel l
				   WHERE (l.objoid, l.classoid, l.provider, l.label)
						 = (c.oid, c.tableoid, 'nodedb', 'reference')) AS is_reference
	FROM pg_class c JOIN pg_am a ON a.oid = c.relam AND a.amname = 'nodedb'
		 LEFT JOIN groups g ON g.group_id = table_group(c.oid)
		 LEFT JOIN holders h ON h.group_id = table_group(c.oid)
	WHERE c.relkind = 'r' AND c.relnamespace <> 'nodedb'::regnamespace ORDER BY 1, 2, 3;
COMMENT ON COLUMN shards.nodes IS 'The IDs of the nodes that have all rows of shard_name';
COMMENT ON COLUMN shards.is_local IS 'True if this node is one of them';
COMMENT ON COLUMN shards.is_reference IS 'True for a reference table';

CREATE VIEW replicas AS
	SELECT r.group_id, r.node_id, n.zone, r.state,
		   CASE WHEN n.is_self THEN coalesce(s.bytes, 0) END AS bytes, r.progress
	FROM show_replicas() r LEFT JOIN nodes n USING (node_id)
		 LEFT JOIN (SELECT table_group(c.oid) AS group_id,
						   sum(pg_total_relation_size(c.oid))::bigint AS bytes
					FROM pg_class c JOIN pg_am a ON a.oid = c.relam AND a.amname = 'nodedb'
					WHERE c.relkind = 'r' GROUP BY 1) s USING (group_id)
	ORDER BY r.group_id, r.node_id;
GRANT SELECT ON replicas TO PUBLIC;
COMMENT ON VIEW replicas IS 'The nodes that hold each data group, as this node knows them.';
COMMENT ON COLUMN replicas.group_id IS 'The data group';
COMMENT ON COLUMN replicas.node_id IS 'The node that has the replica or is getting it';
COMMENT ON COLUMN replicas.zone IS 'The zone of that node';
COMMENT ON COLUMN replicas.state IS
	'waiting (for its turn to be copied), copying, ready, leaving (complete, but it will be dropped) '
	'or dropping';
COMMENT ON COLUMN replicas.bytes IS
	'The size of the group''s tables and indexes in this database. It is NULL in the rows of other '
	'nodes.';
COMMENT ON COLUMN replicas.progress IS
	'How far the copy has come, and the last error of copying or dropping the replica';

-- ---- the end: this stays after everything that creates tables ----

-- Logical decoding skips nodedb's own tables and their TOAST tables (src/pg/util/own_table.h).
UPDATE pg_catalog.pg_class c SET relrewrite = oid
	WHERE relkind IN ('r', 't') AND relrewrite = 0
		  AND '@extschema@'::regnamespace IN (relnamespace, (SELECT t.relnamespace FROM pg_catalog.pg_class t WHERE t.reltoastrelid = c.oid));
