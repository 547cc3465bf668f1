-- The functions that manage a cluster, as far as they work on one node.
-- Skip this script unless member.sql created the cluster and no node has joined it.
SELECT array_agg(name) <> '{installcheck}' AS skip FROM nodedb.nodes \gset
\if :skip
\quit
\endif
SET search_path = installcheck;
\pset tuples_only on
\pset format unaligned
SELECT node_id AS self, name FROM nodedb.nodes WHERE is_self \gset
-- A member cannot create or join another cluster.
SELECT nodedb.init_cluster();
SELECT nodedb.adopt_cluster();
SELECT nodedb.rename_node(:self, 'renamed');
SELECT name FROM nodedb.nodes WHERE is_self;
SELECT nodedb.rename_node(:self, :'name');
SELECT nodedb.rename_node(:self, '');
SELECT nodedb.rename_node(999, 'other');
SELECT nodedb.rotate_token() AS token \gset
SELECT nodedb.rotate_token() <> :'token';
SELECT address FROM nodedb.nodes WHERE is_self \gset
SELECT nodedb.join_cluster(:'address', :'token');
SELECT nodedb.set_voters(0);
SELECT nodedb.set_voters(NULL);
SELECT nodedb.balance_leadership();
SELECT nodedb.transfer_leadership(0, :self);
SELECT nodedb.transfer_leadership(0, 999);
SELECT nodedb.transfer_leadership(999, :self);
-- The only node can be neither stopped, removed nor rebuilt.
SELECT * FROM nodedb.may_stop();
SELECT nodedb.drain_node();
SELECT nodedb.drain_node(999);
SELECT nodedb.resume_node();
SELECT nodedb.decommission_node(999);
SELECT nodedb.remove_node(:self);
SELECT nodedb.remove_node(999);
SELECT nodedb.rebuild();
SELECT nodedb.compare_tables();
-- Restore points outlive this script, so each run takes a new name.
SELECT gen_random_uuid() AS point \gset
SELECT nodedb.restore_point(:'point');
SELECT count(*) FROM nodedb.restore_points WHERE name = :'point';
BEGIN;
SELECT nodedb.restore_point('in a transaction');
ROLLBACK;
-- Only the errors of slots are tested, because a slot needs wal_level = logical.
CALL nodedb.create_slot('Not a name');
SELECT nodedb.drop_slot('missing');
