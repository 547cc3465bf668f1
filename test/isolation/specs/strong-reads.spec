# Node 2 has what node 1 committed in its log, but has not applied it (hold). A strong read waits until it has; a local one does not wait and sees the old state;
# a session read waits only for what its token stands for. A plain INSERT reads nothing, so it need not wait; it is judged by the log all the same.
setup { CREATE TABLE t (id int PRIMARY KEY, n int NOT NULL); INSERT INTO t VALUES (1, 1); CREATE TABLE u (id int PRIMARY KEY); }
teardown { DROP TABLE t, u; }

session s1 on 1
step u1 { UPDATE t SET n = 2; }
step ins1 { INSERT INTO u VALUES (1); }

session s2 on 2
step r2 { SELECT n FROM t; }
step u2 { UPDATE t SET n = n + 10; }
step copy2 { COPY t TO '/dev/null'; }

session s3 on 2
setup { SET nodedb.read_consistency = local; }
step r3 { SELECT n FROM t; }
step u3 { UPDATE t SET n = n + 10; }
step ins3 { INSERT INTO u VALUES (1); }
step session3 { SET nodedb.read_consistency = session; SELECT n FROM t; }
teardown { RESET nodedb.read_consistency; }

session s4 on 3
step r4 { SELECT n FROM t; }
step look { SELECT * FROM u; }

permutation hold(2) u1 r4 r3 session3 r2(*) release(2) r3
permutation hold(2) u1 u2(*) release(2) r4
# the local writer did not see the change that comes before its own in the log: 40001, though nothing was in its way here
lockless hold(2) u1 u3 release(2) r4
lockless hold(2) ins1 ins3 release(2) look
