-- nodedb 0.6 to 0.7. Once 0.7 is released, this file never changes again.
-- complain if script is sourced in psql, rather than via ALTER EXTENSION
\echo Use "ALTER EXTENSION nodedb UPDATE TO '0.7'" to load this file. \quit

-- ---- indexes that are set aside ----

CREATE FUNCTION show_set_aside_indexes(OUT index_name regclass, OUT table_name regclass,
	OUT refuses_writes boolean, OUT state text, OUT failed_rebuilds int, OUT reason text)
	RETURNS SETOF record AS 'MODULE_PATHNAME', 'nodedb_set_aside_indexes' LANGUAGE C VOLATILE;
COMMENT ON FUNCTION show_set_aside_indexes IS 'The rows of nodedb.set_aside_indexes (internal).';
CREATE VIEW set_aside_indexes AS SELECT * FROM show_set_aside_indexes();
COMMENT ON VIEW set_aside_indexes IS
	'The indexes of this database that this node does not use until it has rebuilt them, because '
	'they failed while it applied the changes of another node.';
COMMENT ON COLUMN set_aside_indexes.index_name IS
	'The index';
COMMENT ON COLUMN set_aside_indexes.table_name IS
	'Its table';
COMMENT ON COLUMN set_aside_indexes.refuses_writes IS
	'True if INSERT and UPDATE on the table fail on this node meanwhile';
COMMENT ON COLUMN set_aside_indexes.state IS
	'waiting, rebuilding, or failed if the last rebuild has failed';
COMMENT ON COLUMN set_aside_indexes.failed_rebuilds IS
	'The number of rebuilds that have failed';
COMMENT ON COLUMN set_aside_indexes.reason IS
	'The last error of the index';
REVOKE ALL ON FUNCTION show_set_aside_indexes FROM PUBLIC;
GRANT EXECUTE ON FUNCTION show_set_aside_indexes TO pg_monitor;
GRANT SELECT ON set_aside_indexes TO pg_monitor;

CREATE FUNCTION preview_discard()
	RETURNS TABLE (transaction text, group_id int, log_index bigint, dependent boolean,
				   certified boolean, changes text)
	AS 'MODULE_PATHNAME', 'nodedb_preview_discard' LANGUAGE C VOLATILE;
COMMENT ON FUNCTION preview_discard IS
	'Lists the committed transaction that this node cannot apply, and the transactions that depend '
	'on it. These are what discard_transaction() would lose. It changes nothing.';
REVOKE ALL ON FUNCTION preview_discard FROM PUBLIC;
CREATE FUNCTION discard_transaction(id text)
	RETURNS TABLE (transaction text, group_id int, log_index bigint, dependent boolean,
				   certified boolean, changes text, file text)
	AS 'MODULE_PATHNAME', 'nodedb_discard_transaction' LANGUAGE C VOLATILE STRICT;
COMMENT ON FUNCTION discard_transaction IS
	'Permanently discards the committed transaction that most nodes cannot apply, and the '
	'transactions that depend on it. It first saves their changes in a file, and returns the same '
	'list as preview_discard(). Nodes that have applied the transaction must be rebuilt.';
REVOKE ALL ON FUNCTION discard_transaction FROM PUBLIC;

COMMENT ON TABLE shard_builds IS
	'The progress of each node in sharding a table or merging its shards. Rows with a node_id '
	'below 1 are queued tables or internal. You see only the tables that you have privileges on, '
	'unless you are a member of pg_monitor.';
COMMENT ON TABLE index_builds IS
	'The progress of CREATE INDEX CONCURRENTLY on each node, plus an internal row with node_id 0. '
	'You see only the tables that you have privileges on, unless you are a member of pg_monitor.';

-- ---- resharding (src/pg/shards) ----

CREATE FUNCTION change_shard_count(relation regclass, shards int, colocated boolean) RETURNS void
	AS 'MODULE_PATHNAME', 'nodedb_change_shard_count' LANGUAGE C STRICT VOLATILE PARALLEL UNSAFE;
COMMENT ON FUNCTION change_shard_count(regclass, int) IS
	'Changes the number of shards of a table that you own and, unless colocated is false, of '
	'your colocated tables.';
COMMENT ON FUNCTION change_shard_count(regclass, int, boolean) IS
	'Changes the number of shards of a table that you own and, unless colocated is false, of '
	'your colocated tables.';
CREATE PROCEDURE shard_table(name text, key text, groups int[], modulus int)
	AS 'MODULE_PATHNAME', 'nodedb_shard_array' LANGUAGE C;
COMMENT ON PROCEDURE shard_table(text, text, int[], int) IS 'see change_shard_count (internal)';

-- ---- work that runs on one node at a time (src/pg/state/member/runner.h) ----

CREATE FUNCTION show_cluster_id() RETURNS bigint
	AS 'MODULE_PATHNAME', 'nodedb_show_cluster_id' LANGUAGE C STABLE;
COMMENT ON FUNCTION show_cluster_id IS 'The ID of this server''s cluster, or 0 (internal).';
CREATE TABLE runner_terms (work text COLLATE "C" PRIMARY KEY, node bigint NOT NULL,
						   term bigint NOT NULL, since timestamptz NOT NULL,
						   cluster_id bigint NOT NULL) USING nodedb;
COMMENT ON TABLE runner_terms IS 'The rows of nodedb.runners, with their terms (internal).';
REVOKE ALL ON runner_terms FROM PUBLIC;
CREATE VIEW runners AS
	SELECT work, node_id, n.name AS node_name, since
	FROM runner_terms LEFT JOIN nodes n ON node_id = node AND cluster_id = show_cluster_id();
COMMENT ON VIEW runners IS 'The node that runs each piece of this database''s once-only work.';
COMMENT ON COLUMN runners.work IS 'The work, such as pg_cron';
COMMENT ON COLUMN runners.node_id IS 'The node, or NULL';
COMMENT ON COLUMN runners.node_name IS 'Its name';
COMMENT ON COLUMN runners.since IS 'When it took over';
GRANT SELECT ON runners TO pg_monitor;

-- ---- scheduled backups (src/pg/operate/backup) ----

CREATE TABLE backups (stanza text COLLATE "C" PRIMARY KEY, node_id bigint NOT NULL,
					  finished_at timestamptz NOT NULL, backup_count bigint NOT NULL,
					  term bigint NOT NULL) USING nodedb;
COMMENT ON TABLE backups IS 'The last scheduled backup in each pgBackRest stanza (internal).';
-- Without a key, a publication FOR ALL TABLES would prevent its updates.
CREATE TABLE archive_mark (complete_until timestamptz PRIMARY KEY) USING heap;
COMMENT ON TABLE archive_mark IS 'This server has all commits from before this time (internal).';
REVOKE ALL ON backups, archive_mark FROM PUBLIC;
GRANT SELECT ON backups TO pg_monitor;
CREATE FUNCTION holds_all_groups() RETURNS boolean
	AS 'MODULE_PATHNAME', 'nodedb_holds_all_groups' LANGUAGE C VOLATILE;
COMMENT ON FUNCTION holds_all_groups IS 'Whether this server stores all data groups (internal).';
REVOKE ALL ON FUNCTION holds_all_groups FROM PUBLIC;

-- ---- subscriptions and pg_cron (src/pg/jobs/README.md) ----

CREATE TABLE subscriptions (id bigint PRIMARY KEY, name name NOT NULL UNIQUE,
							cluster bigint NOT NULL, last_stream bigint NOT NULL,
							change jsonb) USING nodedb;
COMMENT ON TABLE subscriptions IS 'The subscriptions that belong to the cluster (internal).';
CREATE TABLE subscription_streams (subscription bigint, stream bigint, relation regclass,
								   lsn pg_lsn NOT NULL DEFAULT '0/0',
								   attempt bigint NOT NULL DEFAULT 0,
								   slot_attempt bigint NOT NULL DEFAULT 0,
								   PRIMARY KEY (subscription, stream)) USING nodedb;
COMMENT ON TABLE subscription_streams IS 'The progress of the cluster''s subscriptions (internal).';
CREATE TABLE cron_servers (host text COLLATE "C", port int, last_run timestamptz,
						   PRIMARY KEY (host, port)) USING nodedb;
COMMENT ON TABLE cron_servers IS 'The addresses at which pg_cron reaches the nodes (internal).';
CREATE TABLE replication_origins (name text COLLATE "C" PRIMARY KEY, lsn pg_lsn NOT NULL) USING nodedb;
COMMENT ON TABLE replication_origins IS 'The progress of the cluster''s replication origins (internal).';
REVOKE ALL ON subscriptions, subscription_streams, cron_servers, replication_origins FROM PUBLIC;
CREATE FUNCTION share_subscription(name name) RETURNS void
	AS 'MODULE_PATHNAME', 'nodedb_share_subscription' LANGUAGE C VOLATILE STRICT;
COMMENT ON FUNCTION share_subscription IS
	'Gives a node-local subscription to the cluster, so that it fails over.';
REVOKE ALL ON FUNCTION share_subscription FROM PUBLIC;

-- ---- ctids (src/pg/session/tid_marks.h) ----

CREATE TABLE ctid_marks (row_type oid, table_name text COLLATE "C", node_id int, version bigint,
						 marked_at timestamptz NOT NULL,
						 PRIMARY KEY (row_type, table_name, node_id, version)) USING nodedb;
COMMENT ON TABLE ctid_marks IS
	'The nodes on which clients have used the ctids of each table (internal).';
REVOKE ALL ON ctid_marks FROM PUBLIC;

-- src/pg/session/page_marks.h
CREATE TABLE page_marks (node_id int, run bigint, timeline int NOT NULL,
						 epoch bigint NOT NULL, PRIMARY KEY (node_id, run)) USING nodedb;
COMMENT ON TABLE page_marks IS 'The nodes on which clients have read page counts (internal).';
REVOKE ALL ON page_marks FROM PUBLIC;

CREATE FUNCTION reset_ctids(table_name regclass) RETURNS void
	AS 'MODULE_PATHNAME', 'nodedb_reset_ctids' LANGUAGE C VOLATILE STRICT;
COMMENT ON FUNCTION reset_ctids IS
	'Declares that no client will use a ctid that it got from the table before '
	'now, on any node. The next node on which a client uses the table''s ctids then accepts them '
	'across transactions. '
	'You must own the table. A rollback does not undo the call.';

-- ---- settings that belong to the cluster (src/pg/operate/settings/README.md) ----

CREATE TABLE shared_settings (name text COLLATE "C" PRIMARY KEY, value text, base text,
							  version int NOT NULL) USING nodedb;
COMMENT ON TABLE shared_settings IS
	'The cluster''s settings and access rules, in the home database (internal).';
CREATE TABLE settings_versions (name text COLLATE "C" PRIMARY KEY, version int NOT NULL)
	USING nodedb;
COMMENT ON TABLE settings_versions IS
	'The newest stored and the newest loaded version of nodedb.shared_settings (internal).';
REVOKE ALL ON shared_settings, settings_versions FROM PUBLIC;

CREATE FUNCTION share_settings() RETURNS void
	AS 'MODULE_PATHNAME', 'nodedb_share_settings' LANGUAGE C VOLATILE;
COMMENT ON FUNCTION share_settings IS
	'Gives all nodes the settings of this node, and reloads them. From then on, ALTER SYSTEM '
	'reaches all nodes. A rollback does not undo the call.';
CREATE FUNCTION share_hba(rules text DEFAULT NULL) RETURNS void
	AS 'MODULE_PATHNAME', 'nodedb_share_hba' LANGUAGE C VOLATILE;
COMMENT ON FUNCTION share_hba IS
	'Gives all nodes these rules or this node''s pg_hba.conf, and its pg_ident.conf. The nodes '
	'then reload. A rollback does not undo the call.';

CREATE FUNCTION show_node_settings(OUT name text, OUT node_id int, OUT node_name text,
	OUT setting text, OUT pending text, OUT is_local boolean, OUT changes_results boolean,
	OUT is_always_local boolean)
	RETURNS SETOF record AS 'MODULE_PATHNAME', 'nodedb_node_settings' LANGUAGE C VOLATILE;
COMMENT ON FUNCTION show_node_settings IS 'The settings of all connected data nodes (internal).';
CREATE VIEW setting_differences AS
	SELECT name, node_id, node_name, setting, differs, pending, is_local, changes_results
	FROM (SELECT *, NOT is_always_local AND coalesce(min(setting) OVER w <> max(setting) OVER w,
													 false) AS differs
		  FROM show_node_settings() WINDOW w AS (PARTITION BY name)) s
	WHERE differs OR pending IS NOT NULL;
COMMENT ON VIEW setting_differences IS
	'The settings that differ between the connected data nodes, or wait for a reload or a restart.';
COMMENT ON COLUMN setting_differences.name IS
	'The setting, or a configuration file';
COMMENT ON COLUMN setting_differences.node_id IS
	'The node';
COMMENT ON COLUMN setting_differences.node_name IS
	'Its name';
COMMENT ON COLUMN setting_differences.setting IS
	'The value in effect on that node, or the checksum of the file';
COMMENT ON COLUMN setting_differences.differs IS
	'True if another node has another value';
COMMENT ON COLUMN setting_differences.pending IS
	'reload or restart, if a new value waits for one';
COMMENT ON COLUMN setting_differences.is_local IS
	'True if the node keeps this setting for itself';
COMMENT ON COLUMN setting_differences.changes_results IS
	'True if a difference can change the result of a statement';
REVOKE ALL ON FUNCTION share_settings, share_hba, show_node_settings FROM PUBLIC;
GRANT EXECUTE ON FUNCTION show_node_settings TO pg_read_all_settings;
GRANT SELECT ON setting_differences TO pg_read_all_settings;

-- ---- sharded tables as the application sees them (src/pg/shards/as_table.h) ----

CREATE FUNCTION shard_view(value anyelement, relation oid, question int, view int) RETURNS anyelement
	AS 'MODULE_PATHNAME', 'nodedb_shard_view' LANGUAGE C STABLE PARALLEL RESTRICTED;
COMMENT ON FUNCTION shard_view IS 'Hides shards in a catalog query (internal).';
CREATE FUNCTION shard_parent_name(relation oid) RETURNS name
	AS 'MODULE_PATHNAME', 'nodedb_shard_parent_name' LANGUAGE C STABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION shard_parent_name IS 'Names the table of a shard for pg_dump (internal).';
CREATE FUNCTION shard_table_oid(relation oid) RETURNS oid
	AS 'MODULE_PATHNAME', 'nodedb_shard_table_oid' LANGUAGE C STABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION shard_table_oid IS 'Replaces a shard by its table in tableoid (internal).';
CREATE FUNCTION numbered_ctid(relation oid, stored tid) RETURNS tid
	AS 'MODULE_PATHNAME', 'nodedb_numbered_ctid' LANGUAGE C STABLE STRICT LEAKPROOF PARALLEL SAFE;
COMMENT ON FUNCTION numbered_ctid IS 'Makes a ctid unique across shards (internal).';
CREATE FUNCTION stored_ctid(remainder int, numbered tid) RETURNS tid
	AS 'MODULE_PATHNAME', 'nodedb_stored_ctid' LANGUAGE C IMMUTABLE STRICT LEAKPROOF PARALLEL SAFE;
COMMENT ON FUNCTION stored_ctid IS 'Reverses numbered_ctid() for one shard (internal).';
CREATE FUNCTION enum_label_hash(value anyenum, seed bigint) RETURNS bigint
	AS 'MODULE_PATHNAME', 'nodedb_enum_label_hash' LANGUAGE C IMMUTABLE STRICT PARALLEL SAFE;
COMMENT ON FUNCTION enum_label_hash IS 'Hashes an enum distribution column (internal).';
GRANT EXECUTE ON FUNCTION shard_view, shard_parent_name, shard_table_oid, numbered_ctid, stored_ctid,
	enum_label_hash TO PUBLIC;
CREATE OPERATOR CLASS enum_label_ops FOR TYPE anyenum USING hash AS
	OPERATOR 1 pg_catalog.= (anyenum, anyenum), FUNCTION 2 enum_label_hash(anyenum, bigint);

-- A table is whole if its shards are alike, and have nothing in addition to it. This ignores the names
-- and CLUSTER marks of the shards' indexes, and a schema, owner or tablespace that all shards share,
-- because release 0.6 did not pass these on.
CREATE FUNCTION whole_tables(patterns text[], only_table oid DEFAULT 0)
	RETURNS TABLE (relation oid, labeled_shard oid, key_column smallint)
	LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
SELECT t.oid, min(l.objoid), min(partattrs[0])
FROM pg_partitioned_table JOIN pg_class t ON t.oid = partrelid AND partstrat = 'h'
	 JOIN pg_inherits ON inhparent = t.oid JOIN pg_class s ON s.oid = inhrelid
	 LEFT JOIN pg_class toast ON toast.oid = s.reltoastrelid
	 LEFT JOIN pg_seclabel l ON (l.objoid, l.classoid) = (s.oid, s.tableoid)
WHERE only_table IN (0, t.oid)
GROUP BY t.oid
HAVING bool_and((l.objsubid, l.provider) = (0, 'nodedb'))
   AND count(DISTINCT (
	s.relnamespace, s.relowner, s.reltablespace, s.reloptions, toast.reloptions, s.relreplident,
	ARRAY(SELECT unnest(coalesce(s.relacl, acldefault('r', s.relowner)))::text ORDER BY 1),
	ARRAY(SELECT (attcompression, ARRAY(SELECT unnest(attacl)::text ORDER BY 1))::text
		  FROM pg_attribute WHERE attrelid = s.oid AND attnum > 0 AND NOT attisdropped ORDER BY attname),
	ARRAY(SELECT (h.inhparent, i.reltablespace, indisreplident, attnum, attstattarget)::text
		  FROM pg_index JOIN pg_class i ON i.oid = indexrelid JOIN pg_inherits h ON h.inhrelid = i.oid
			   JOIN pg_attribute ON attrelid = i.oid
		  WHERE indrelid = s.oid AND (i.reltablespace <> 0 OR indisreplident OR attstattarget >= 0)
		  ORDER BY 1))::text) = 1
   AND NOT bool_or(
	s.relname ~ ANY (patterns)
	OR s.relrowsecurity <> t.relrowsecurity OR s.relforcerowsecurity
	OR s.relreplident NOT IN ('d', t.relreplident)
	OR EXISTS (SELECT grantee, privilege_type, is_grantable FROM aclexplode(s.relacl)
			   WHERE grantee NOT IN (s.relowner, t.relowner)
			   EXCEPT SELECT grantee, privilege_type, unnest(ARRAY[false, is_grantable]) FROM aclexplode(t.relacl))
	OR EXISTS (SELECT FROM pg_description WHERE objoid = ANY (s.oid || ARRAY(
				SELECT objid FROM pg_depend WHERE (refclassid, refobjid) = (s.tableoid, s.oid)
				UNION ALL SELECT indexrelid FROM pg_index WHERE indrelid = s.oid)))
	OR EXISTS (SELECT FROM pg_opclass WHERE oid = ANY (partclass) AND NOT opcdefault
			   AND opcnamespace <> 'nodedb'::regnamespace)
	OR EXISTS (SELECT FROM pg_depend WHERE classid = s.tableoid AND objid IN (s.oid, t.oid) AND deptype = 'e')
	OR EXISTS (SELECT FROM pg_attribute a WHERE attrelid IN (s.oid, t.oid) AND attnum > 0 AND NOT attisdropped
			   GROUP BY attname
			   HAVING count(DISTINCT (attnotnull, attstattarget, attstorage, (
						SELECT regexp_replace(adbin, ':(location|list_start|list_end) -?[0-9]+', '', 'g') FROM pg_attrdef
						WHERE (adrelid, adnum, attgenerated) = (attrelid, attnum, '')))::text) > 1)
	OR EXISTS (SELECT FROM pg_attribute a JOIN pg_attribute p USING (attname)
			   WHERE (a.attrelid, p.attrelid) = (s.oid, t.oid) AND NOT a.attisdropped
				AND (EXISTS (SELECT FROM unnest(a.attoptions) option
							 WHERE option ^@ 'n_distinct' AND option <> ALL (coalesce(p.attoptions, '{}')))
					 OR a.attcompression NOT IN ('', p.attcompression)
					 OR EXISTS (SELECT grantee, privilege_type, is_grantable FROM aclexplode(a.attacl)
								WHERE grantee NOT IN (s.relowner, t.relowner)
								EXCEPT SELECT grantee, privilege_type, unnest(ARRAY[false, is_grantable])
								FROM aclexplode(p.attacl))))
	-- Everything that depends on the shard must have come from its table.
	OR EXISTS (SELECT FROM pg_depend d
			   WHERE refclassid IN ('pg_class'::regclass, 'pg_type'::regclass)
					 AND refobjid IN (s.oid, s.reltype) AND deptype <> 'i' AND objid <> s.oid
					 AND CASE classid
		WHEN 'pg_attrdef'::regclass THEN (SELECT adrelid = s.oid FROM pg_attrdef WHERE oid = objid)
		WHEN 'pg_class'::regclass THEN (SELECT relkind = 'i' FROM pg_class WHERE oid = objid)
		WHEN 'pg_constraint'::regclass THEN (
			SELECT conparentid <> 0 OR NOT conislocal OR contype IN ('n', 't') FROM pg_constraint WHERE oid = objid)
		WHEN 'pg_trigger'::regclass THEN true END IS NOT TRUE)
	OR EXISTS (SELECT FROM pg_trigger g WHERE tgrelid = s.oid AND NOT tgisinternal
			   AND tgenabled IS DISTINCT FROM (SELECT tgenabled FROM pg_trigger WHERE oid = g.tgparentid))
	OR EXISTS (SELECT FROM pg_index x JOIN pg_class i ON i.oid = indexrelid
			   WHERE indrelid = s.oid AND indisvalid AND NOT EXISTS (
					SELECT FROM pg_inherits h JOIN pg_class p ON p.oid = h.inhparent
					WHERE h.inhrelid = i.oid AND p.reloptions IS NOT DISTINCT FROM i.reloptions)
					 -- As for a plain table, a dump leaves out an unfinished CREATE INDEX CONCURRENTLY.
					 AND NOT EXISTS (SELECT FROM nodedb.index_builds b JOIN pg_namespace n ON nspname = b.schema
									 WHERE (n.oid, b.name) = (i.relnamespace, i.relname)))
	OR EXISTS (SELECT FROM pg_index WHERE indrelid = t.oid AND indisready AND NOT indisvalid)) $$;
COMMENT ON FUNCTION whole_tables IS 'The sharded tables that pg_dump writes as plain ones (internal).';

-- Returns all shards of each table whose privileges or row security would change one of them.
CREATE FUNCTION shards_with_own_access() RETURNS TABLE (shard oid, lacks_row_security boolean)
	LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
SELECT unnest(array_agg(s.oid)), bool_or(t.relrowsecurity > s.relrowsecurity)
FROM pg_partitioned_table JOIN pg_class t ON t.oid = partrelid AND partstrat = 'h'
	 JOIN pg_inherits ON inhparent = t.oid JOIN pg_class s ON s.oid = inhrelid
GROUP BY t.oid
HAVING nodedb.shard_parent_name(min(s.oid)) IS NOT NULL AND bool_or(t.relrowsecurity > s.relrowsecurity OR EXISTS (
	SELECT FROM (SELECT t.relacl, coalesce(s.relacl, acldefault('r', s.relowner)) WHERE t.relacl IS NOT NULL
				 UNION ALL
				 SELECT p.attacl, a.attacl FROM pg_attribute p JOIN pg_attribute a USING (attname)
				 WHERE (p.attrelid, a.attrelid) = (t.oid, s.oid) AND p.attacl IS NOT NULL AND NOT p.attisdropped
				) acl (of_table, of_shard)
	WHERE EXISTS (SELECT FROM (SELECT * FROM aclexplode(of_table) UNION ALL SELECT * FROM aclexplode(of_shard)) item
				  WHERE privilege_type = 'SELECT' OR grantee = t.relowner GROUP BY item HAVING count(*) = 1))) $$;
COMMENT ON FUNCTION shards_with_own_access IS 'Compares privileges for pg_dump (internal).';
GRANT EXECUTE ON FUNCTION whole_tables, shards_with_own_access TO PUBLIC;

-- ---- commands that missed the shards under release 0.6 ----

-- Under release 0.6, a rebuilt index left copies of its comment on the shards.
DELETE FROM pg_catalog.pg_description
	USING pg_catalog.pg_index JOIN pg_catalog.pg_inherits ON inhrelid = indexrelid
	WHERE (classoid, objoid) = ('pg_catalog.pg_class'::regclass, indexrelid)
		  AND description = pg_catalog.obj_description(inhparent, 'pg_class')
		  AND shard_parent_name(indrelid) IS NOT NULL;

-- This view exists only during the update.
CREATE VIEW older_shards AS
	SELECT inhparent::regclass AS relation, inhrelid::regclass AS shard,
		   count(*) OVER (PARTITION BY inhparent) AS shard_count
	FROM pg_catalog.pg_inherits WHERE shard_parent_name(inhrelid) IS NOT NULL;

-- Compression and statistics targets change no result. The table's value applies, or else the shards'.
WITH shared AS (
	SELECT relation, attname, array_agg(shard) AS shards,
		   min(attcompression::text)::"char" AS compression, min(attstattarget) AS target
	FROM older_shards JOIN pg_catalog.pg_attribute ON attrelid = shard AND attnum > 0 AND NOT attisdropped
	GROUP BY 1, 2 HAVING count(DISTINCT (attcompression, attstattarget)) = 1)
UPDATE pg_catalog.pg_attribute a
	SET attcompression = coalesce(nullif(p.attcompression, ''), compression),
		attstattarget = coalesce(nullif(p.attstattarget, -1), target)
	FROM shared JOIN pg_catalog.pg_attribute p ON (p.attrelid, p.attname) = (relation, shared.attname)
	WHERE a.attrelid = ANY (relation || shards) AND a.attname = p.attname
		  AND (p.attcompression, p.attstattarget) IS DISTINCT FROM (compression, target);

-- Change data capture needed REPLICA IDENTITY FULL on each shard. The table now shows what is in effect.
UPDATE pg_catalog.pg_class SET relreplident = 'f' WHERE relreplident = 'd' AND oid IN (
	SELECT relation FROM older_shards JOIN pg_catalog.pg_class s ON s.oid = shard
	GROUP BY relation HAVING bool_and(s.relreplident = 'f'));

-- The other differences change results, and the catalogs do not show whether they are intended. Hiding
-- such shards would hide, for example, a revoked privilege that still works. So the administrator must
-- decide. A command on the table affects all shards alike, and a comment marks a difference as intended.
DO $$
DECLARE
	tables text;
	commands text;
BEGIN
	IF current_setting('session_replication_role') = 'replica'
	   AND (SELECT backend_type FROM pg_stat_get_activity(pg_backend_pid())) IS DISTINCT FROM 'client backend' THEN
		RETURN; -- the origin has accepted the update
	END IF;
	WITH difference (relation, shard_count, shard, before_name, after_name) AS (
		SELECT relation, shard_count, shard, remedy.*
		FROM nodedb.older_shards JOIN pg_class s ON s.oid = shard JOIN pg_class t ON t.oid = relation, LATERAL (
			SELECT format('%sREVOKE %s%s ON', 'SET ROLE ' || revoker || '; ',
						  CASE WHEN is_granted THEN 'GRANT OPTION FOR ' END, string_agg(DISTINCT privilege, ', ')),
				   format('FROM %s CASCADE%s', coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC'),
						  CASE WHEN revoker IS NOT NULL THEN '; RESET ROLE' END)
			FROM (SELECT grantee, privilege_type || column_list AS privilege,
						 nullif(grantor, s.relowner)::regrole AS revoker, kept.with_option IS NOT NULL AS is_granted
				  FROM (SELECT '', s.relacl, t.relacl
						UNION ALL
						SELECT format(' (%I)', attname), a.attacl, p.attacl
						FROM pg_attribute a JOIN pg_attribute p USING (attname)
						WHERE (a.attrelid, p.attrelid) = (s.oid, t.oid) AND NOT a.attisdropped
					   ) acl (column_list, of_shard, of_table), aclexplode(of_shard) a, LATERAL (
						SELECT bool_or(is_grantable) AS with_option FROM aclexplode(of_table)
						WHERE (grantee, privilege_type) = (a.grantee, a.privilege_type)) kept
				  WHERE grantee NOT IN (s.relowner, t.relowner) AND (kept.with_option >= is_grantable) IS NOT TRUE
						-- Only its grantor can revoke a privilege, unless it goes with the grantor's own.
						-- A column's does not go with the shard's, so these commands are printed first.
						AND (grantor IN (s.relowner, t.relowner) OR (grantor, privilege_type, true) IN (
							SELECT grantee, privilege_type, is_grantable
							FROM aclexplode(of_table || CASE WHEN column_list <> '' THEN s.relacl END)))) surplus
			GROUP BY grantee, revoker, is_granted
			UNION ALL
			SELECT 'ALTER TABLE', 'ENABLE ROW LEVEL SECURITY' WHERE t.relrowsecurity > s.relrowsecurity AND EXISTS (
				SELECT FROM pg_attribute, aclexplode(s.relacl || attacl)
				WHERE attrelid = s.oid AND NOT attisdropped AND grantee NOT IN (s.relowner, t.relowner))
			UNION ALL
			SELECT 'ALTER TABLE', 'REPLICA IDENTITY DEFAULT' WHERE s.relreplident <> 'd' AND t.relreplident = 'd'
			UNION ALL
			SELECT 'ALTER TABLE', 'REPLICA IDENTITY ' || CASE t.relreplident WHEN 'f' THEN 'FULL' ELSE 'NOTHING' END
			WHERE s.relreplident NOT IN ('d', t.relreplident) AND t.relreplident IN ('f', 'n')
			UNION ALL
			SELECT 'ALTER TABLE', format('REPLICA IDENTITY USING INDEX %I', i.relname)
			FROM pg_index p JOIN pg_inherits ON inhparent = p.indexrelid
				 JOIN pg_index x ON x.indexrelid = inhrelid JOIN pg_class i ON i.oid = inhrelid
			WHERE (p.indrelid, x.indrelid) = (t.oid, s.oid) AND p.indisreplident AND s.relreplident IN ('f', 'n')
			UNION ALL
			SELECT 'ALTER TABLE', format('ALTER %I %s', attname, action)
			FROM pg_attribute a JOIN pg_attribute p USING (attname)
				 LEFT JOIN pg_attrdef own ON (own.adrelid, own.adnum) = (s.oid, a.attnum)
				 LEFT JOIN pg_attrdef whole ON (whole.adrelid, whole.adnum) = (t.oid, p.attnum), LATERAL (
					SELECT coalesce('SET DEFAULT ' || pg_get_expr(whole.adbin, t.oid), 'DROP DEFAULT')
					WHERE pg_get_expr(own.adbin, s.oid) IS DISTINCT FROM pg_get_expr(whole.adbin, t.oid)
					UNION ALL
					SELECT 'SET STORAGE ' || storage FROM (
						VALUES ('p', 'PLAIN'), ('e', 'EXTERNAL'), ('m', 'MAIN'), ('x', 'EXTENDED')) kind (code, storage)
					WHERE code = p.attstorage AND code <> a.attstorage) change (action)
			WHERE (a.attrelid, p.attrelid) = (s.oid, t.oid) AND NOT a.attisdropped
			UNION ALL
			SELECT 'ALTER TABLE', format('%s TRIGGER %I', CASE p.tgenabled WHEN 'D' THEN 'DISABLE'
				WHEN 'A' THEN 'ENABLE ALWAYS' WHEN 'R' THEN 'ENABLE REPLICA' ELSE 'ENABLE' END, g.tgname)
			FROM pg_trigger g JOIN pg_trigger p ON p.oid = g.tgparentid
			WHERE g.tgrelid = s.oid AND NOT g.tgisinternal AND g.tgenabled <> p.tgenabled) remedy
	), missed (relation, command) AS (
		SELECT relation, string_agg(format('%s %s %s;', before_name, shard, after_name), E'\n' ORDER BY shard)
		FROM difference
		GROUP BY relation, shard_count, before_name, regexp_replace(after_name, '^(REPLICA IDENTITY).*', E'\\1')
		HAVING count(*) = shard_count
		UNION ALL
		-- The table's index got another comment after a rebuild had copied the former one.
		SELECT relation, string_agg(format('COMMENT ON INDEX %s IS NULL;', inhrelid::regclass), E'\n' ORDER BY shard)
		FROM nodedb.older_shards JOIN pg_index ON indrelid = shard JOIN pg_inherits ON inhrelid = indexrelid
			 JOIN pg_description ON (classoid, objoid) = ('pg_class'::regclass, indexrelid)
		GROUP BY relation, shard_count, inhparent, description HAVING count(*) = shard_count
		UNION ALL
		-- An index or key that was added with ONLY has no effect.
		SELECT indrelid, concat_ws(' ', CASE WHEN k.oid IS NULL
			THEN format('DROP INDEX %s; %s;', i.oid::regclass,
						replace(pg_get_indexdef(i.oid), ' ON ONLY ' || indrelid::regclass, ' ON ' || indrelid::regclass))
			ELSE 'ALTER TABLE ' || indrelid::regclass || format(' DROP CONSTRAINT %I, ADD CONSTRAINT %1$I %s;', conname,
						regexp_replace(pg_get_constraintdef(k.oid), '[^)]*$',
									   concat(' WITH (' || array_to_string(i.reloptions, ', ') || ')', E'\\&'))) END,
			'COMMENT ON INDEX ' || i.oid::regclass || ' IS ' || quote_literal(obj_description(i.oid, 'pg_class')) || ';',
			'COMMENT ON CONSTRAINT ' || quote_ident(conname) || ' ON ' || indrelid::regclass || ' IS '
				|| quote_literal(obj_description(k.oid, 'pg_constraint')) || ';')
		FROM pg_index JOIN pg_class i ON i.oid = indexrelid
			 LEFT JOIN pg_constraint k ON conindid = i.oid AND contype IN ('p', 'u')
		WHERE indisready AND NOT indisvalid AND indrelid IN (SELECT relation FROM nodedb.older_shards)
			  AND NOT EXISTS (SELECT FROM pg_inherits WHERE inhparent = i.oid))
	SELECT string_agg(DISTINCT relation::text, ', '), string_agg(command, E'\n' ORDER BY relation, command !~ '^SET', command)
		INTO tables, commands FROM missed
		WHERE relation NOT IN (
			SELECT relation FROM nodedb.older_shards WHERE obj_description(shard, 'pg_class') IS NOT NULL);
	IF tables IS NOT NULL THEN
		RAISE object_not_in_prerequisite_state USING
			MESSAGE = format('in database "%s", commands seem to have missed the shards of these tables: %s',
							 current_database(), tables),
			DETAIL = E'The following commands make the shards match their tables:\n' || commands,
			HINT = 'Run them in that database, and repeat the update. If a difference is intended, use COMMENT ON '
				   'TABLE on one of the shards instead. pg_dump then keeps writing a partitioned table.';
	END IF;
END $$;

-- Without this, pg_read_all_data would bypass the table's policies on shards that nobody was granted.
UPDATE pg_catalog.pg_class SET relrowsecurity = true WHERE oid IN (
	SELECT unnest(array_agg(shard))
	FROM older_shards JOIN pg_catalog.pg_class s ON s.oid = shard JOIN pg_catalog.pg_class t ON t.oid = relation
	GROUP BY relation
	HAVING bool_and(t.relrowsecurity > s.relrowsecurity AND pg_catalog.obj_description(shard, 'pg_class') IS NULL
		AND NOT EXISTS (SELECT FROM pg_catalog.pg_attribute, pg_catalog.aclexplode(s.relacl || attacl)
						WHERE attrelid = s.oid AND NOT attisdropped AND grantee NOT IN (s.relowner, t.relowner))));
DROP VIEW older_shards;

-- Shards in group 1 had no label, and may have any name. Those that their table has left behind get the
-- note of named_shards_note_attached(), so that DROP SCHEMA and DROP OWNED spare them.
INSERT INTO pg_catalog.pg_depend
	SELECT s.tableoid, s.oid, 0, t.tableoid, t.oid, 0, 'a'
	FROM pg_catalog.pg_partitioned_table JOIN pg_catalog.pg_inherits ON inhparent = partrelid AND partstrat = 'h'
		 JOIN pg_catalog.pg_class s ON s.oid = inhrelid JOIN pg_catalog.pg_class t ON t.oid = inhparent
		 JOIN pg_catalog.pg_am a ON a.oid = s.relam AND amname = 'nodedb'
	WHERE (s.relnamespace, s.relowner) <> (t.relnamespace, t.relowner) AND shard_parent_name(s.oid) IS NULL;

-- From other databases, only the last warning reaches the client, so one warning says what remains.
DO $$
DECLARE
	-- Another schema or owner, or the result of a command that named a shard.
	altered text := string_agg(DISTINCT inhparent::regclass::text, ', ')
		FROM pg_partitioned_table JOIN pg_inherits ON inhparent = partrelid AND partstrat = 'h'
			 JOIN pg_class s ON s.oid = inhrelid JOIN pg_class t ON t.oid = inhparent
			 JOIN pg_am a ON a.oid = s.relam AND amname = 'nodedb'
		WHERE (s.relnamespace, s.relowner) <> (t.relnamespace, t.relowner)
				 AND (s.relname ~ '_[0-9]+$' OR s.oid IN (SELECT objoid FROM pg_seclabel))
			  OR inhparent NOT IN (SELECT relation FROM nodedb.whole_tables('{}'))
				 AND nodedb.shard_parent_name(s.oid) IS NOT NULL;
	-- The catalogs do not tell unlabeled shards from an application's partitions, which must stay visible.
	calls text := string_agg(format('SELECT nodedb.place_table(%L, 1);', relation), E'\n' ORDER BY relation) FROM (
		SELECT inhparent::regclass AS relation
		FROM pg_partitioned_table JOIN pg_inherits ON inhparent = partrelid AND partstrat = 'h'
			 JOIN pg_class s ON s.oid = inhrelid LEFT JOIN pg_am a ON a.oid = s.relam
		WHERE partnatts = 1 AND partexprs IS NULL
		GROUP BY inhparent
		HAVING bool_and(amname IS NOT DISTINCT FROM 'nodedb' AND s.relname ~ '_[0-9]+$'
						AND s.oid NOT IN (SELECT objoid FROM pg_seclabel WHERE provider = 'nodedb'))) unlabeled;
BEGIN
	IF coalesce(altered, calls) IS NOT NULL THEN
		RAISE WARNING 'in database "%", pg_dump may still write some sharded tables as partitioned tables',
					  current_database()
			USING DETAIL = concat_ws(E'\n',
					'These tables differ from their shards: ' || altered
						|| '. If SET SCHEMA or OWNER TO has missed the shards under release 0.6, repeat it.',
					'Tables whose shards are all in group 1 remain partitioned tables. Run these calls in that '
						|| E'database, except for tables that you have partitioned yourself:\n' || calls),
				  HINT = 'For a partitioned table, pg_restore -t must also name the shards, as under release 0.6.';
	END IF;
END $$;

-- Release 0.6 marked a table's NOT VALID checks as valid on its shards. Updating pg_class resets caches.
WITH repaired AS (
	UPDATE pg_catalog.pg_constraint part SET convalidated = false
	FROM pg_catalog.pg_partitioned_table JOIN pg_catalog.pg_inherits ON inhparent = partrelid
		 JOIN pg_catalog.pg_constraint whole ON whole.conrelid = partrelid
		 JOIN pg_catalog.pg_class s ON s.oid = inhrelid JOIN pg_catalog.pg_am a ON a.oid = s.relam
	WHERE partstrat = 'h' AND amname = 'nodedb' AND whole.contype <> 'f' AND NOT whole.convalidated
		  AND part.conrelid = s.oid AND part.conname = whole.conname AND part.convalidated
	RETURNING part.conrelid)
UPDATE pg_catalog.pg_class SET relchecks = relchecks WHERE oid IN (SELECT conrelid FROM repaired);

-- ---- planning the shards, and finding the data ----

-- Because of cstring, only a call with "shard_count =>" chooses this form.
CREATE FUNCTION create_distributed_table(relation regclass, column_name cstring, shard_count int)
	RETURNS void AS 'MODULE_PATHNAME', 'nodedb_distribute_table' LANGUAGE C VOLATILE;
COMMENT ON FUNCTION create_distributed_table(regclass, cstring, int) IS
	'Shards a table that you own by the hash of a column. The default is four shards for each data '
	'group. With colocate_with, corresponding shards go to the same group.';
COMMENT ON FUNCTION create_distributed_table(regclass, name, int, regclass) IS
	'Shards a table that you own by the hash of a column. The default is four shards for each data '
	'group. With colocate_with, corresponding shards go to the same group.';
COMMENT ON FUNCTION rebalance IS
	'Spreads each group over the zones, and evens out the nodes'' bytes. The function returns when '
	'all moves have finished.';

CREATE FUNCTION place_schema(schema regnamespace, group_id int) RETURNS void
	AS 'MODULE_PATHNAME', 'nodedb_place_schema' LANGUAGE C VOLATILE;
COMMENT ON FUNCTION place_schema IS
	'Assigns a schema''s tables to a group. Later tables follow, until you pass NULL. Shards and '
	'reference tables stay where they are. You must own the schema and the tables.';

CREATE FUNCTION shard_of(relation regclass, value anycompatible) RETURNS int
	AS 'MODULE_PATHNAME', 'nodedb_shard_of' LANGUAGE C STABLE;
COMMENT ON FUNCTION shard_of IS 'Returns a value''s shard number. See nodedb.shards.';

-- Given a table's OID, pg_get_expr() would wait for a schema change of that table.
CREATE OR REPLACE VIEW shards AS
	WITH holders AS MATERIALIZED (
		SELECT group_id, array_agg(node_id ORDER BY node_id) AS nodes,
			   bool_or(n.is_self) AS is_local
		FROM show_replicas() r JOIN show_nodes() n USING (node_id)
		WHERE r.state IN ('ready', 'leaving') GROUP BY group_id)
	SELECT coalesce(pg_partition_root(c.oid), c.oid)::regclass AS table_name,
		   substring(pg_get_expr(c.relpartbound, 0) FROM 'remainder ([0-9]+)')::int AS shard,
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

-- Unlike pg_partition_tree(), this keeps no locks, of which a whole schema would need too many.
CREATE FUNCTION table_tree(relation regclass) RETURNS SETOF oid
	LANGUAGE sql STABLE STRICT ROWS 10 SET search_path = pg_catalog, pg_temp AS $$
	WITH RECURSIVE tree (relid) AS (
		SELECT relation::oid UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = relid)
	TABLE tree $$;
COMMENT ON FUNCTION table_tree IS 'A table with all its partitions and shards (internal).';

CREATE FUNCTION table_size(relation regclass, all_replicas boolean DEFAULT false) RETURNS bigint
	LANGUAGE sql VOLATILE STRICT SET search_path = pg_catalog, pg_temp SET jit = off AS $$
	SELECT coalesce(sum(pg_total_relation_size(c.oid) * coalesce(r.count, 1)), 0)::bigint
	FROM nodedb.table_tree(relation) relid JOIN pg_class c ON c.oid = relid AND c.relkind <> 'p'
		 LEFT JOIN (SELECT group_id, count(*) FROM nodedb.show_replicas()
					WHERE all_replicas AND state IN ('ready', 'leaving') GROUP BY 1) r
				ON r.group_id = nodedb.table_group(c.oid) $$;
COMMENT ON FUNCTION table_size IS
	'Returns a table''s bytes over all nodes. It includes indexes, partitions and shards. It '
	'measures one replica of each, and with all_replicas multiplies that by their number.';

-- PostgreSQL chooses the shard before a BEFORE INSERT row trigger (tgtype 7) runs. A trigger counts
-- unless each NEW and each RETURN in its code has a form that cannot change the column.
CREATE FUNCTION key_triggers(relation regclass, column_name text) RETURNS SETOF name
	LANGUAGE sql STABLE STRICT SET search_path = pg_catalog, pg_temp SET jit = off
	SET standard_conforming_strings = on AS $body$
SELECT tgname
FROM nodedb.table_tree(relation) relid JOIN pg_trigger ON tgrelid = relid AND tgtype & 7 = 7
	 JOIN pg_proc p ON p.oid = tgfoid JOIN pg_language l ON l.oid = prolang
WHERE CASE WHEN lanname <> 'plpgsql' THEN NOT prosrc ^@ 'tsvector_update_trigger' ELSE EXISTS (
	SELECT FROM regexp_matches(regexp_replace(prosrc, '^\s*--[^''"$*]*$', '', 'gn'),
		'\mreturn\s+(?:new|old|null)\s*;'
		'|(?:[=<>|]|\m(?:if|elsif|and|or|not|when|where))[ (]*\mnew\.'
		'|\mnew\.(?:([\w$]+)|"([^"]+)")|\m(new|return|call)\M', 'gi') use
	WHERE use[3] IS NOT NULL OR lower(coalesce(use[1], use[2])) = lower(column_name)) END
ORDER BY 1 $body$;
COMMENT ON FUNCTION key_triggers IS 'The triggers that may assign a new row''s column (internal).';

CREATE FUNCTION shard_obstacle(relation regclass, column_name name) RETURNS text
	AS 'MODULE_PATHNAME', 'nodedb_shard_obstacle' LANGUAGE C VOLATILE STRICT;
COMMENT ON FUNCTION shard_obstacle IS 'Why a table cannot be sharded, or NULL (internal).';

-- The plan is derived from the catalogs and never stored. A finished step has no command.
CREATE FUNCTION shard_plan(by_column name, tables regclass[] DEFAULT NULL, shards int DEFAULT NULL)
	RETURNS TABLE (table_name regclass, action text, bytes bigint, reason text, command text)
	LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
WITH foreign_keys AS MATERIALIZED (
	SELECT conrelid AS child, confrelid AS parent,
		   CASE WHEN conkey = ARRAY[a.attnum] THEN confkey[1] END AS tenant_key
	FROM pg_constraint LEFT JOIN pg_attribute a ON (attrelid, attname) = (conrelid, by_column)
	WHERE contype = 'f' AND conparentid = 0
), facts AS MATERIALIZED (
	SELECT c.oid, c.oid::regclass::text COLLATE "C" AS name, c.relkind, a.attname AS key,
		   a.atttypid, a.attcollation, nodedb.table_size(c.oid) AS bytes, label,
		   (SELECT min(coalesce(h.attname, '')) FROM nodedb.table_tree(c.oid) relid
			JOIN pg_partitioned_table ON partrelid = relid AND partstrat = 'h'
			LEFT JOIN pg_attribute h ON (h.attrelid, h.attnum, 1) = (relid, partattrs[0], partnatts)
		   ) AS hashed_by,
		   EXISTS (SELECT FROM nodedb.table_tree(c.oid) relid JOIN pg_class p ON p.oid = relid
				   WHERE p.relkind = 'r' AND NOT EXISTS (
						SELECT FROM pg_inherits JOIN pg_partitioned_table ON partrelid = inhparent
						WHERE inhrelid = relid AND partstrat = 'h'))
		   -- The column's label, which makes later partitions follow, is set last.
		   OR EXISTS (SELECT FROM pg_partitioned_table WHERE partrelid = c.oid AND partstrat <> 'h')
			  AND NOT EXISTS (SELECT FROM pg_seclabel l WHERE l.provider = 'nodedb'
							  AND (l.objoid, l.classoid, l.objsubid) = (c.oid, c.tableoid, a.attnum))
		   AS is_unfinished,
		   (SELECT string_agg(quote_ident(i.relname), ', ' ORDER BY i.relname)
			FROM pg_index JOIN pg_class i ON i.oid = indexrelid
			WHERE indrelid = c.oid AND indisunique AND a.attnum <> ALL (indkey[0:indnkeyatts - 1])
		   ) AS global_keys,
		   (SELECT string_agg(quote_ident(conname), ', ' ORDER BY conname) FROM pg_constraint
			WHERE (conrelid, contype, conparentid) = (c.oid, 'f', 0) AND a.attnum <> ALL (conkey)
		   ) AS other_foreign_keys,
		   (SELECT max(null_frac) FROM pg_stats s
			WHERE (schemaname, tablename, s.attname) = (nspname, c.relname, a.attname)) AS nulls
	FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		 LEFT JOIN pg_seclabel ON (objoid, classoid, objsubid, provider) = (c.oid, c.tableoid, 0, 'nodedb')
		 LEFT JOIN LATERAL (
			SELECT attname, attnum, atttypid, attcollation FROM pg_attribute
			WHERE attrelid = c.oid AND attnum > 0 AND (attname = by_column OR attnum IN (
					SELECT tenant_key FROM foreign_keys WHERE parent = c.oid))
			ORDER BY attname <> by_column, attnum LIMIT 1) a ON true
	WHERE c.relkind IN ('r', 'p') AND NOT c.relispartition
		  AND nspname !~ '^(pg_|information_schema$|nodedb$)'
), judged AS MATERIALIZED (
	SELECT *, hashed_by IS NOT NULL AND NOT is_unfinished AS is_sharded, CASE
		WHEN hashed_by = key AND NOT is_unfinished THEN NULL
		WHEN hashed_by IS NOT NULL AND hashed_by IS DISTINCT FROM key
			THEN 'It is sharded by another key.'
		WHEN label = 'reference' THEN 'It is a reference table.'
		WHEN key IS NULL THEN format('It has no column %I.', by_column)
		WHEN oid <> ALL (tables::oid[]) THEN 'It was not selected.'
		WHEN label <> 'group 1' AND label ^@ 'group' THEN format('It has been placed in %s.', label)
		WHEN EXISTS (SELECT FROM pg_extension WHERE extname = 'pg_partman'
					 AND name ^@ (extnamespace::regnamespace || '.template_'))
			THEN 'It is a template of pg_partman.'
		WHEN nulls > 0.5 AND tables IS NULL THEN format('Most rows have no %I.', key)
		ELSE nodedb.shard_obstacle(oid, key) END AS obstacle
	FROM facts
), sharded AS MATERIALIZED (
	SELECT *, first_value(name) OVER (PARTITION BY atttypid, attcollation
			ORDER BY NOT is_sharded, hashed_by IS NULL, key = by_column, name) AS anchor
	FROM judged WHERE obstacle IS NULL
), others AS (
	SELECT j.*, used_by, CASE
		WHEN used_by IS NULL OR key IS NOT NULL OR label = 'reference' THEN ''
		WHEN relkind = 'p' THEN ' A reference table cannot be partitioned.'
		WHEN j.bytes > 10 * 1024 * 1024 THEN ' It is too large for a reference table.'
		WHEN EXISTS (SELECT FROM foreign_keys JOIN sharded s ON s.oid = parent WHERE child = j.oid)
			THEN ' It references a sharded table, so it would grow too fast for a reference table.'
		END AS no_reference
	FROM judged j, LATERAL (SELECT min(s.name) FROM foreign_keys JOIN sharded s ON s.oid = child
							WHERE parent = j.oid) u (used_by)
	WHERE obstacle IS NOT NULL
), steps (phase, name, oid, action, bytes, reason, command) AS (
	SELECT 1, name, oid, 'reference', o.bytes, format('It is small, and %s references it.', used_by),
		   format('SELECT nodedb.create_reference_table(%L)', name)
	FROM others o WHERE no_reference IS NULL
	UNION ALL
	SELECT CASE name WHEN anchor THEN 2 ELSE 3 END, name, oid, 'shard', s.bytes,
		   format(CASE WHEN is_sharded THEN 'It is sharded by %I.'
					   WHEN key = by_column THEN 'It has %I.'
					   ELSE 'Its column %I is what %I references.' END, key, by_column)
		   || CASE WHEN EXISTS (SELECT FROM sharded o WHERE o.anchor <> s.anchor)
				   THEN format(' Only tables with the same type (%s) and collation are colocated.',
							   atttypid::regtype) ELSE '' END
		   || coalesce(' Checked across shards: ' || global_keys || '.', '')
		   || coalesce(' Deleting a referenced row searches all shards: ' || other_foreign_keys || '.', ''),
		   CASE WHEN NOT is_sharded THEN
				format('SELECT nodedb.create_distributed_table(%L, %L%s%s)', name, key,
					   ', shards => ' || shards,
					   ', colocate_with => ' || quote_literal(nullif(anchor, name))) END
	FROM sharded s
	UNION ALL
	SELECT CASE label WHEN 'reference' THEN 1 ELSE 4 END, name, oid,
		   CASE label WHEN 'reference' THEN label ELSE 'keep' END, o.bytes, obstacle || no_reference, NULL
	FROM others o WHERE no_reference IS NOT NULL
)
SELECT oid::regclass, action, bytes, reason, command FROM steps ORDER BY phase, name $$;
COMMENT ON FUNCTION shard_plan IS
	'Returns the plan of nodedb shard. Run its commands in order, each in its own transaction.';
GRANT EXECUTE ON FUNCTION create_distributed_table(regclass, cstring, int), place_schema, shard_of,
	table_tree, table_size, key_triggers, shard_obstacle, shard_plan TO PUBLIC;

-- ---- PostgreSQL major upgrades (src/pg/state/member/major_upgrade.h) ----

CREATE FUNCTION set_upgrade_target(major int) RETURNS void
	AS 'MODULE_PATHNAME', 'nodedb_set_upgrade_target' LANGUAGE C VOLATILE STRICT;
COMMENT ON FUNCTION set_upgrade_target IS
	'Refuses schema changes until all data nodes run this version; 0 cancels that (internal).';
REVOKE ALL ON FUNCTION set_upgrade_target FROM PUBLIC;
CREATE FUNCTION show_upgrade(OUT target int, OUT is_uniform boolean)
	AS 'MODULE_PATHNAME', 'nodedb_show_upgrade' LANGUAGE C VOLATILE;
COMMENT ON FUNCTION show_upgrade IS
	'The target of the upgrade or 0, and whether all data nodes run the same version (internal).';

-- ---- the last node of a lost cluster (src/pg/operate/adoption/abandon.c) ----

CREATE FUNCTION abandon_cluster(force boolean DEFAULT false) RETURNS void
	AS 'MODULE_PATHNAME', 'nodedb_abandon_cluster' LANGUAGE C VOLATILE STRICT;
COMMENT ON FUNCTION abandon_cluster IS
	'Applies and deletes the log of a lost cluster''s last node, before adopt_cluster(). With '
	'force, it accepts damaged tables and unapplied entries.';
REVOKE ALL ON FUNCTION abandon_cluster FROM PUBLIC;

-- ---- table comparison (src/pg/operate/compare/README.md) ----

-- A digest is right if a majority reports it, or if a node that reported it has won a vote and then
-- added a row for the other node.
CREATE OR REPLACE VIEW differing_ranges AS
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
					 OR EXISTS (SELECT FROM differences added JOIN differences winner USING (number)
								WHERE number = d.number AND added.node_id = d.other_node
									  AND winner.node_id = added.other_node
									  AND winner.found_at < added.found_at
									  AND winner.digest = d.digest AND d.error IS NULL)
				THEN other_node ELSE node_id END AS node_id,
		   number, schema, table_name, after, up_to, found_at
	FROM differences d;

-- ---- row estimates ----

-- With the default of 1,000 rows, the views that join these functions would be compiled with JIT.
ALTER FUNCTION show_nodes ROWS 5;
ALTER FUNCTION show_node_keys ROWS 5;
ALTER FUNCTION show_readiness ROWS 5;
ALTER FUNCTION show_zones ROWS 5;
ALTER FUNCTION show_groups ROWS 10;
ALTER FUNCTION show_replicas ROWS 30;

-- ---- the end: this stays after everything that creates tables ----

-- Logical decoding skips nodedb's own tables and their TOAST tables (src/pg/util/own_table.h).
UPDATE pg_catalog.pg_class SET relrewrite = oid
	WHERE relrewrite = 0 AND oid IN (
		SELECT pg_catalog.unnest(ARRAY[t.oid, t.reltoastrelid]) FROM pg_catalog.pg_class t
			WHERE t.relnamespace = '@extschema@'::regnamespace AND t.relkind = 'r');
