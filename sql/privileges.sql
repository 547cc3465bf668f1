-- What a role without privileges may do.
SET search_path = installcheck;
\pset tuples_only on
\pset format unaligned
CREATE ROLE regress_nodedb_user;
GRANT USAGE ON SCHEMA installcheck TO regress_nodedb_user;
SET ROLE regress_nodedb_user;
SELECT nodedb.status() IS NOT NULL, count(*) > 0 FROM nodedb.nodes;
SELECT count(*) FROM nodedb.sequences WHERE schema = 'installcheck';
SELECT count(*) FROM nodedb.slow_commits;
SELECT count(*) FROM nodedb.idempotency_keys;
SELECT nodedb.rotate_token();
SELECT nodedb.remove_node(1);
SELECT nodedb.place_table('account', 1);
SELECT nodedb.create_distributed_table('account', 'id');
SELECT nextval('counter');
SET nodedb.replicate_ddl = off;
-- Any role may lower this limit, but not raise it.
SET nodedb.max_transaction_size = '1MB';
SET nodedb.max_transaction_size = '1TB';
-- The text of these errors depends on the PostgreSQL version.
\set VERBOSITY sqlstate
SELECT nodedb.drop_slot('missing');
SELECT nodedb.submit('installcheck.transfer', 1, 2, 5);
\set VERBOSITY default
RESET ROLE;
GRANT pg_monitor TO regress_nodedb_user;
SET ROLE regress_nodedb_user;
SELECT count(*) FROM nodedb.copies;
RESET ROLE;
REVOKE USAGE ON SCHEMA installcheck FROM regress_nodedb_user;
DROP ROLE regress_nodedb_user;
