# These sessions take no cluster locks, as if the locks had been lost.
# What another node has committed does not wait for open transactions here: one that stands in its way is ended with 40001, whatever it is doing: idle, idle behind
# a savepoint, idle with a cursor, running, waiting for a lock, or catching every exception. Its next command says so, COMMIT too (never ROLLBACK as if all
# were well), and the session is as good as new after ROLLBACK. One that is not in the way is left alone.
setup { CREATE TABLE t (id int PRIMARY KEY, n int NOT NULL); INSERT INTO t VALUES (1, 0), (2, 0), (3, 0); }
teardown { DROP TABLE t; }

session s1 on 1
step u1 { UPDATE t SET n = n + 100 WHERE id = 1; }

session s2 on 2
step b2 { BEGIN; }
step u2 { UPDATE t SET n = n + 1 WHERE id = 1; }
step u2b { UPDATE t SET n = n + 1 WHERE id = 2; }
step sp2 { SAVEPOINT s; }
step back2 { ROLLBACK TO s; }
step cursor2 { DECLARE c CURSOR FOR SELECT n FROM t ORDER BY id FOR UPDATE; }
step fetch2 { FETCH c; }
step sleep2 { SELECT pg_sleep(100); }
step catch2 { DO $$ BEGIN PERFORM pg_sleep(100); EXCEPTION WHEN OTHERS THEN RAISE NOTICE 'swallowed %', SQLSTATE; END $$; }
step r2 { SELECT n FROM t WHERE id = 1; }
step c2 { COMMIT; }
step a2 { ROLLBACK; }

session s3 on 2
step b3 { BEGIN; }
step u3b { UPDATE t SET n = n + 10 WHERE id = 2; }
step u3c { UPDATE t SET n = n + 10 WHERE id = 3; }
step u3 { UPDATE t SET n = n + 10 WHERE id = 1; }
step c3 { COMMIT; }
step a3 { ROLLBACK; }

session s4 on 3
step look { SELECT * FROM t ORDER BY id; }

lockless b2 u2 u1 c2 look
lockless b2 u2 u1 r2 a2 look
lockless b2 u2 u1 r2 r2 c2 b2 u2 c2 look
lockless b2 u2b u1 c2 look
lockless b2 sp2 u2 u1 c2 look
lockless b2 sp2 u2 u1 back2 c2 look
lockless b2 u2b sp2 u2 back2 u1 c2 look
lockless b2 cursor2 fetch2 u1 fetch2 c2 look
# running
lockless b2 u2 sleep2(u1) u1 c2 look
lockless b2 u2 catch2(u1) u1 c2 look
# s2 stands in the way and waits for s3, which does not
lockless b2 b3 u2 u3b u2b u1 c2 c3 look
