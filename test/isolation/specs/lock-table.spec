# LOCK TABLE blocks the sessions of other nodes in the same modes as on one server.
#
# Without cluster locks it excludes them at commit: of two transactions that hold conflicting modes
# and change something, the second to commit gets 40001. Readers are not excluded then.
setup { CREATE TABLE t (id int PRIMARY KEY); CREATE TABLE log (who int PRIMARY KEY); }
teardown { DROP TABLE t, log; }

session s1 on 1
setup { BEGIN; }
step ex1 { LOCK TABLE t IN EXCLUSIVE MODE; }
step sh1 { LOCK TABLE t IN SHARE MODE; }
step sre1 { LOCK TABLE t IN SHARE ROW EXCLUSIVE MODE; }
step ae1 { LOCK TABLE t; }
step w1 { INSERT INTO log VALUES (1); }
step ins1 { INSERT INTO t VALUES (1); }
step c1 { COMMIT; }

session s2 on 2
setup { BEGIN; }
step ex2 { LOCK TABLE t IN EXCLUSIVE MODE; }
step sh2 { LOCK TABLE t IN SHARE MODE; }
step ae2 { LOCK TABLE t IN ACCESS EXCLUSIVE MODE NOWAIT; }
step r2 { SELECT count(*) FROM t; }
step w2 { INSERT INTO log VALUES (2); }
step ins2 { INSERT INTO t VALUES (2); }
step c2 { COMMIT; }

session s3 on 3
step look { SELECT 't' AS tab, id FROM t UNION ALL SELECT 'log', who FROM log ORDER BY 1, 2; }

lockless ex1 ex2 w1 w2 c1 c2 look
lockless ex1 sh2 w1 w2 c1 c2 look
permutation sh1 sh2 w1 w2 c1 c2 look
lockless ae1 r2 w1 w2 c1 c2 look
permutation ae1 ae2 w1 w2 c1 c2 look
lockless ae1 ae2 w1 w2 c1 c2 look
# a lock, and changes of the table
permutation ex1 ins2 w1 c1 c2 look
lockless ex1 ins2 w1 c1 c2 look
lockless sh1 ins2 w1 c2 c1 look
permutation sre1 ins2 w1 c1 c2 look
lockless sre1 ins2 w1 c1 c2 look
permutation ex1 ins2 c1 c2 look
lockless ex1 ins2 c1 c2 look
permutation ex1 ins1 ins2 c1 c2 look
lockless ex1 ins1 ins2 c1 c2 look
