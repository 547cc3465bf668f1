# Two transactions take two rows in opposite order, without cluster locks (with them, this is a
# deadlock). Neither waits: the first to commit wins and the other gets 40001. In a cycle of three,
# those that conflict with no committed transaction continue.
setup { CREATE TABLE t (id int PRIMARY KEY, n int NOT NULL); INSERT INTO t VALUES (1, 0), (2, 0), (3, 0); }
teardown { DROP TABLE t; }

session s1 on 1
setup { BEGIN; }
step a1 { UPDATE t SET n = n + 1 WHERE id = 1; }
step b1 { UPDATE t SET n = n + 1 WHERE id = 2; }
step c1 { COMMIT; }
step look { SELECT * FROM t ORDER BY id; }

session s2 on 2
setup { BEGIN; }
step a2 { UPDATE t SET n = n + 10 WHERE id = 2; }
step b2 { UPDATE t SET n = n + 10 WHERE id = 1; }
step b2c { UPDATE t SET n = n + 10 WHERE id = 3; }
step c2 { COMMIT; }

session s3 on 3
setup { BEGIN; }
step a3 { UPDATE t SET n = n + 100 WHERE id = 3; }
step b3 { UPDATE t SET n = n + 100 WHERE id = 1; }
step c3 { COMMIT; }

lockless a1 a2 b1 b2 c1 c2 look
lockless a1 a2 b1 b2 c2 c1 look
lockless a1 a2 a3 b1 b2c b3 c1 c2 c3 look
lockless a1 a2 a3 b1 b2c b3 c2 c1 c3 look
