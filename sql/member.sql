-- Create a cluster of one node, unless this server already is one.
SET client_min_messages = warning;
CREATE EXTENSION IF NOT EXISTS nodedb;
SELECT NOT EXISTS (SELECT FROM nodedb.nodes) AS new \gset
\if :new
SELECT nodedb.init_cluster(name => 'installcheck') AS token \gset
\endif
SELECT role FROM nodedb.nodes WHERE is_self;
SELECT count(*) > 1 AS has_groups, count(*) FILTER (WHERE leader IS NULL) AS without_leader
FROM nodedb.groups;
-- Remove what an earlier run left.
DROP SCHEMA IF EXISTS installcheck CASCADE;
CREATE SCHEMA installcheck;
