# What was rolled back to a savepoint is not part of the transaction: it does not conflict with other nodes any more, and other nodes do not see it. What
# is kept does. An error that a savepoint caught (a unique value that exists) leaves the rest whole.
setup { CREATE TABLE t (id int PRIMARY KEY, n int NOT NULL); INSERT INTO t VALUES (1, 0), (2, 0); }
teardown { DROP TABLE t; }

session s1 on 1
step u1 { UPDATE t SET n = n + 1 WHERE id = 1; }
step ins1 { INSERT INTO t VALUES (5, 1); }

session s2 on 2
step b2 { BEGIN; }
step sp { SAVEPOINT a; }
step u2 { UPDATE t SET n = n + 10 WHERE id = 1; }
step v2 { UPDATE t SET n = n + 10 WHERE id = 2; }
step ins2 { INSERT INTO t VALUES (5, 2); }
step lock2 { SELECT id FROM t WHERE id = 1 FOR UPDATE; }
step back { ROLLBACK TO a; }
step keep { RELEASE a; }
step c2 { COMMIT; }

session s3 on 3
step lock3 { BEGIN; SELECT id FROM t WHERE id = 1 FOR UPDATE; }
step w3 { INSERT INTO t VALUES (9, 9); }
step c3 { COMMIT; }
step look { SELECT * FROM t ORDER BY id; }

permutation b2 v2 sp u2 back u1 c2 look
permutation b2 v2 sp u2 keep u1 c2 look
lockless b2 v2 sp u2 keep u1 c2 look
permutation b2 sp ins2 back ins1 v2 c2 look
permutation b2 sp ins2 keep ins1 c2 look
lockless b2 sp ins2 keep ins1 c2 look
# a lock that was rolled back excludes nobody either; one that was taken before the savepoint stays
permutation b2 sp lock2 back v2 lock3 w3 c2 c3 look
lockless b2 lock2 sp lock2 back v2 lock3 w3 c2 c3 look
permutation ins1 b2 v2 sp ins2 back c2 look
