-- Advisory locks, fencing tokens and the views of locks.
SET search_path = installcheck;
\pset tuples_only on
\pset format unaligned
SELECT nodedb.lock_token(1) IS NULL;
SELECT pg_advisory_lock(1), pg_try_advisory_lock_shared(2, 3);
-- The Raft worker refreshes the view periodically.
DO $$ BEGIN
	FOR i IN 1..1000 LOOP
		EXIT WHEN (SELECT count(*) FROM nodedb.advisory_locks) >= 2;
		PERFORM pg_sleep(0.01);
	END LOOP;
END $$;
SELECT lock, mode, granted, pid = pg_backend_pid() FROM nodedb.advisory_locks ORDER BY lock;
SELECT nodedb.lock_token(1) AS first \gset
SELECT pg_advisory_unlock(1), pg_advisory_unlock_shared(2, 3);
SELECT pg_advisory_unlock(1);
-- The next holder gets a higher token.
SELECT pg_try_advisory_lock(1);
SELECT nodedb.lock_token(1) > :first;
SELECT pg_advisory_lock_shared(2);
SELECT pg_advisory_unlock_all();
BEGIN;
SELECT pg_advisory_xact_lock(4, 5), pg_advisory_xact_lock_shared(6);
SELECT pg_try_advisory_xact_lock(7), pg_try_advisory_xact_lock_shared(8);
SELECT nodedb.lock_token(4, 5) IS NOT NULL;
COMMIT;
SELECT nodedb.lock_token(4, 5) IS NULL;
-- A node-local lock has no token.
SET nodedb.advisory_locks = local;
SELECT pg_advisory_lock(9);
SELECT nodedb.lock_token(9) IS NULL;
SELECT pg_advisory_unlock(9);
RESET nodedb.advisory_locks;
-- The view shows waits, not granted locks.
BEGIN;
SELECT id FROM event WHERE id = 1 FOR UPDATE NOWAIT;
LOCK TABLE event;
SELECT count(*) FROM nodedb.locks;
COMMIT;
SELECT pg_notify('installcheck', 'payload');
SELECT pg_notify('', 'payload');
