-- nodedb 0.5 to 0.6. Once 0.6 is released, this file never changes again.
-- complain if script is sourced in psql, rather than via ALTER EXTENSION
\echo Use "ALTER EXTENSION nodedb UPDATE TO '0.6'" to load this file. \quit

CREATE FUNCTION show_locks(OUT node int, OUT pid int, OUT locktype text, OUT relation regclass,
						   OUT key text, OUT mode text, OUT wait_start timestamptz,
						   OUT blocker_node int, OUT blocker_pid int) RETURNS SETOF record
	AS 'MODULE_PATHNAME', 'nodedb_show_locks' LANGUAGE C VOLATILE;
CREATE VIEW locks AS SELECT * FROM show_locks() ORDER BY wait_start, blocker_node, blocker_pid;
COMMENT ON VIEW locks IS 'Lock waits of the whole cluster: one row for each waiting process and '
	'each process that blocks it.';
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
COMMENT ON TABLE repairs IS 'The outcome of the last repair of each table on each node. '
	'Differences up to this number are repaired.';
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
COMMENT ON VIEW differing_tables IS 'Tables that differed on one node in the last two rounds of '
	'comparison. repaired_at is null while the table still differs.';

-- ---- the end: this stays after everything that creates tables ----

-- Logical decoding skips nodedb's own tables and their TOAST tables (src/pg/util/own_table.h).
UPDATE pg_catalog.pg_class c SET relrewrite = oid
	WHERE relkind IN ('r', 't') AND relrewrite = 0
		  AND '@extschema@'::regnamespace IN (relnamespace, (SELECT t.relnamespace FROM pg_catalog.pg_class t WHERE t.reltoastrelid = c.oid));
