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
