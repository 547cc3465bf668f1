-- Read consistency, session tokens, log positions and idempotency keys.
SET search_path = installcheck;
\pset tuples_only on
\pset format unaligned
CREATE TABLE event (id int PRIMARY KEY) USING nodedb;
INSERT INTO event VALUES (1);
SELECT nodedb.session_token() AS token \gset
SELECT nodedb.use_session_token(:'token');
SELECT nodedb.use_session_token('nonsense');
SET nodedb.read_consistency = local;
SELECT count(*) FROM event;
SET nodedb.read_consistency = session;
SELECT count(*) FROM event;
SET nodedb.read_consistency = bounded;
SELECT count(*) FROM event;
SET nodedb.read_consistency = eventual;
RESET nodedb.read_consistency;
-- A commit advances the applied index of its data group.
SELECT nodedb.table_group('event') AS data_group \gset
SELECT nodedb.applied_index(:data_group) AS before \gset
INSERT INTO event VALUES (2);
SELECT nodedb.applied_index(:data_group) > :before;
SELECT nodedb.wait_applied(:data_group, :before);
SELECT nodedb.applied_index(999);
\set VERBOSITY sqlstate
SELECT nodedb.wait_applied(:data_group, :before + 1000000, timeout_ms => 10);
-- A key commits at most once. Keys outlive this script, so each run takes a new one.
SELECT gen_random_uuid() AS key \gset
BEGIN;
SET LOCAL nodedb.idempotency_key = :'key';
INSERT INTO event VALUES (3);
COMMIT;
BEGIN;
SET LOCAL nodedb.idempotency_key = :'key';
INSERT INTO event VALUES (4);
COMMIT;
\set VERBOSITY default
SELECT id FROM event ORDER BY id;
-- The outcome of a transaction that is open, and then rolled back.
BEGIN;
INSERT INTO event VALUES (5);
SELECT nodedb.transaction_id() AS id \gset
SELECT nodedb.transaction_status(:'id');
ROLLBACK;
SELECT nodedb.transaction_status(:'id');
SELECT nodedb.transaction_status('nonsense');
\set VERBOSITY sqlstate
SELECT nodedb.submit('installcheck.missing');
