# SELECT ... FOR blocks the sessions of other nodes in the same modes as on one server.
#
# Without cluster locks both sessions get the row, and of two that change something only the first
# commits. A transaction that only locks commits, unless another node's change has ended it. NOWAIT
# and SKIP LOCKED then see only the locks of their own node.
setup { CREATE TABLE acc (id int PRIMARY KEY, n int NOT NULL DEFAULT 0); CREATE TABLE log (who int PRIMARY KEY); INSERT INTO acc VALUES (1), (2); }
teardown { DROP TABLE acc, log; }

session s1 on 1
step b1 { BEGIN; }
step fu1 { SELECT * FROM acc WHERE id = 1 FOR UPDATE; }
step fnku1 { SELECT * FROM acc WHERE id = 1 FOR NO KEY UPDATE; }
step fs1 { SELECT * FROM acc WHERE id = 1 FOR SHARE; }
step fks1 { SELECT * FROM acc WHERE id = 1 FOR KEY SHARE; }
step w1 { INSERT INTO log VALUES (1); }
step u1 { UPDATE acc SET n = n + 1 WHERE id = 1; }
step d1 { DELETE FROM acc WHERE id = 1; }
step c1 { COMMIT; }

session s2 on 2
step b2 { BEGIN; }
step fu2 { SELECT * FROM acc WHERE id = 1 FOR UPDATE; }
step fnku2 { SELECT * FROM acc WHERE id = 1 FOR NO KEY UPDATE; }
step fs2 { SELECT * FROM acc WHERE id = 1 FOR SHARE; }
step fks2 { SELECT * FROM acc WHERE id = 1 FOR KEY SHARE; }
step nowait2 { SELECT * FROM acc WHERE id = 1 FOR UPDATE NOWAIT; }
step skip2 { SELECT * FROM acc ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED; }
step w2 { INSERT INTO log VALUES (2); }
step u2 { UPDATE acc SET n = n + 10 WHERE id = 1; }
step c2 { COMMIT; }

session s3 on 2
step b3 { BEGIN; }
step fu3 { SELECT * FROM acc WHERE id = 1 FOR UPDATE; }
step nowait3 { SELECT * FROM acc WHERE id = 1 FOR UPDATE NOWAIT; }
step skip3 { SELECT * FROM acc ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED; }
step u3 { UPDATE acc SET n = n + 10 WHERE id = 1; }
step c3 { COMMIT; }
step look { SELECT * FROM acc ORDER BY id; }
step looklog { SELECT * FROM log ORDER BY who; }

# both lock, both change the row
lockless b1 b2 fu1 fu2 u1 u2 c1 c2 look
# both lock and change something else: the locks conflict, or not
lockless b1 b2 fu1 fu2 w1 w2 c1 c2 looklog
permutation b1 b2 fs1 fs2 w1 w2 c1 c2 looklog
lockless b1 b2 fu1 fks2 w1 w2 c1 c2 looklog
permutation b1 b2 fnku1 fks2 w1 w2 c1 c2 looklog
lockless b1 b2 fnku1 fs2 w1 w2 c1 c2 looklog
permutation b1 b2 fs1 fks2 w1 w2 c1 c2 looklog
# a lock alone, and a change on the other node
permutation b2 fu2 u1 c2 look
lockless b2 fu2 u1 c2 look
permutation b2 fs2 u1 c2 look
lockless b2 fs2 u1 c2 look
permutation b2 fks2 u1 w2 c2 look looklog
permutation b2 fks2 d1 w2 c2 look looklog
lockless b2 fks2 d1 w2 c2 look looklog
permutation b2 fnku2 u1 c2 look
lockless b2 fnku2 u1 c2 look
permutation b1 b2 fu1 fu2 c1 c2
lockless b1 b2 fu1 fu2 c1 c2
# NOWAIT and SKIP LOCKED
permutation b1 b2 fu1 nowait2 u1 u2 c1 c2 look
lockless b1 b2 fu1 nowait2 u1 u2 c1 c2 look
permutation b1 b2 fu1 skip2 u1 u2 c1 c2 look
lockless b1 b2 fu1 skip2 u1 u2 c1 c2 look
permutation b2 b3 fu2 nowait3 c2 c3
permutation b2 b3 skip2 skip3 c2 c3
# on one node they wait as ever, and the one that waited goes by the newest row
permutation b2 b3 fu2 fu3 u2 c2 u3 c3 look
# s3 waits for s2; a change from the other node ends s2, and what s3 gets is that change
lockless b2 b3 fu2 u1 fu3 c3 c2 look
