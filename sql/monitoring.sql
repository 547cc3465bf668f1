-- status() and the views, on a healthy cluster of one node.
-- Skip this script unless member.sql created the cluster and no node has joined it.
SELECT array_agg(name) <> '{installcheck}' AS skip FROM nodedb.nodes \gset
\if :skip
\quit
\endif
SELECT nodedb.status() LIKE '%' || name || '%' AS names_this_node FROM nodedb.nodes WHERE is_self;
SELECT role, is_self, connected FROM nodedb.nodes;
SELECT state, may_stop, leads > 0 AS leads, connections_lost FROM nodedb.health;
SELECT DISTINCT kind, role, state, cardinality(replicas) AS replicas
FROM nodedb.groups ORDER BY kind;
SELECT count(*) > 0 AS has_metrics, count(*) FILTER (WHERE help = '') AS without_help
FROM nodedb.metrics;
SELECT count(*) FROM nodedb.shards WHERE table_name = 'installcheck.account'::regclass;
-- Nothing is in progress, and nothing differs.
SELECT * FROM nodedb.copies;
SELECT * FROM nodedb.index_builds;
SELECT * FROM nodedb.differences;
SELECT * FROM nodedb.differing_tables;
SELECT * FROM nodedb.repairs;
SELECT * FROM nodedb.role_differences;
-- The rows of these views depend on timing.
SELECT * FROM nodedb.reservations WHERE node_id IS NULL;
SELECT * FROM nodedb.slow_commits WHERE duration_ms < 0;
SELECT * FROM nodedb.waits WHERE step IS NULL;
SELECT * FROM nodedb.available_extensions WHERE name = 'missing';
