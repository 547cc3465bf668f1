-- Data groups, table placement, colocation and resharding.
-- Skip this script unless member.sql created the cluster and no node has joined it.
SELECT array_agg(name) <> '{installcheck}' AS skip FROM nodedb.nodes \gset
\if :skip
\quit
\endif
SET search_path = installcheck;
SET default_table_access_method = nodedb;
SET client_min_messages = warning;
\pset tuples_only on
\pset format unaligned
-- Groups cannot be removed, so only the first run adds one.
SELECT count(*) = 1 AS one_group FROM nodedb.groups WHERE kind = 'data' \gset
\if :one_group
SELECT nodedb.add_data_groups(1) AS data_groups \gset
\endif
SELECT count(*) > 1 FROM nodedb.groups WHERE kind = 'data';
SELECT nodedb.add_data_groups(0);
CREATE TABLE tenant (id int PRIMARY KEY, name text);
CREATE TABLE invoice (tenant int, id int, PRIMARY KEY (tenant, id));
INSERT INTO tenant SELECT g, 'tenant ' || g FROM generate_series(1, 10) g;
INSERT INTO invoice SELECT 1 + g % 10, g FROM generate_series(1, 100) g;
SELECT nodedb.table_group('tenant');
SELECT nodedb.place_table('tenant', 2);
SELECT nodedb.table_group('tenant');
SELECT nodedb.place_table('tenant', 999);
SELECT nodedb.place_table('here', 1);
SELECT nodedb.change_shard_count('tenant', 2);
SELECT nodedb.undistribute_table('tenant');
SELECT nodedb.create_distributed_table('tenant', 'missing');
SELECT nodedb.create_distributed_table('tenant', 'id', 0);
SELECT nodedb.create_distributed_table('tenant', 'id', 2);
SELECT nodedb.create_distributed_table('invoice', 'tenant', colocate_with => 'tenant');
SELECT shard, count(*) AS tables, count(DISTINCT group_id) AS groups FROM nodedb.shards
WHERE table_name IN ('tenant'::regclass, 'invoice'::regclass) GROUP BY shard ORDER BY shard;
SELECT nodedb.change_shard_count('invoice', 3);
SELECT count(*) FROM nodedb.shards WHERE table_name = 'invoice'::regclass;
-- One transaction writes to all data groups.
UPDATE invoice SET id = id + 1000;
SELECT count(*), min(i.id) FROM invoice i JOIN tenant t ON t.id = i.tenant;
SELECT count(*) FROM nodedb.shard_builds;
DROP TABLE tenant, invoice;
