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
	'The progress of each node in sharding a table or merging its shards, plus an internal row '
	'with node_id 0. You see only the tables that you have privileges on, unless you are a member '
	'of pg_monitor.';
COMMENT ON TABLE index_builds IS
	'The progress of CREATE INDEX CONCURRENTLY on each node, plus an internal row with node_id 0. '
	'You see only the tables that you have privileges on, unless you are a member of pg_monitor.';

-- ---- ctids (src/pg/session/tid_marks.h) ----

CREATE TABLE ctid_marks (row_type oid, table_name text COLLATE "C", node_id int, version bigint,
						 marked_at timestamptz NOT NULL,
						 PRIMARY KEY (row_type, table_name, node_id, version)) USING nodedb;
COMMENT ON TABLE ctid_marks IS
	'The nodes on which clients have used the ctids of each table (internal).';
REVOKE ALL ON ctid_marks FROM PUBLIC;

-- src/pg/session/page_marks.h
CREATE TABLE page_marks (role_key int, node_id int, run bigint, timeline int NOT NULL,
						 epoch bigint NOT NULL, PRIMARY KEY (role_key, node_id, run)) USING nodedb;
COMMENT ON TABLE page_marks IS 'The nodes on which each role has read page counts (internal).';
CREATE TABLE page_resets (table_key bigint PRIMARY KEY, epoch bigint NOT NULL,
						  row_type oid NOT NULL, reset_at timestamptz NOT NULL) USING nodedb;
COMMENT ON TABLE page_resets IS 'The latest call of reset_ctids() for each table (internal).';
REVOKE ALL ON page_marks, page_resets FROM PUBLIC;

CREATE FUNCTION reset_ctids(table_name regclass) RETURNS void
	AS 'MODULE_PATHNAME', 'nodedb_reset_ctids' LANGUAGE C VOLATILE STRICT;
COMMENT ON FUNCTION reset_ctids IS
	'Declares that no client will use a ctid or a page count that it got from the table before '
	'now, on any node. The next node on which a client uses the table''s ctids then accepts them '
	'across transactions. '
	'You must own the table. A rollback does not undo the call.';

-- ---- the end: this stays after everything that creates tables ----

-- Logical decoding skips nodedb's own tables and their TOAST tables (src/pg/util/own_table.h).
UPDATE pg_catalog.pg_class c SET relrewrite = oid
	WHERE relkind IN ('r', 't') AND relrewrite = 0
		  AND '@extschema@'::regnamespace IN (relnamespace, (SELECT t.relnamespace FROM pg_catalog.pg_class t WHERE t.reltoastrelid = c.oid));
