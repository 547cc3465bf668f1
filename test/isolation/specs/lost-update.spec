# Two nodes add to one counter, and neither overwrites the other's change. The second waits for the
# first. READ COMMITTED then updates the newest version, and REPEATABLE READ refuses a row that has
# changed since its snapshot. Without cluster locks the second to commit gets 40001 at every level.
setup { CREATE TABLE counter (id int PRIMARY KEY, n int NOT NULL); INSERT INTO counter VALUES (1, 0); }
teardown { DROP TABLE counter; }

session s1 on 1
step rc1 { BEGIN; }
step rr1 { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step ser1 { BEGIN ISOLATION LEVEL SERIALIZABLE; }
step r1 { SELECT n FROM counter; }
step u1 { UPDATE counter SET n = n + 1; }
step c1 { COMMIT; }

session s2 on 2
step rc2 { BEGIN; }
step rr2 { BEGIN ISOLATION LEVEL REPEATABLE READ; }
step ser2 { BEGIN ISOLATION LEVEL SERIALIZABLE; }
step r2 { SELECT n FROM counter; }
step u2 { UPDATE counter SET n = n + 10; }
step c2 { COMMIT; }

session s3 on 3
step look { SELECT n FROM counter; }

permutation rc1 rc2 u1 u2 c1 c2 look
lockless rc1 rc2 u1 u2 c2 c1 look
permutation rc1 rc2 r1 r2 u1 c1 u2 c2 look
permutation rr1 rr2 r1 r2 u1 c1 u2 c2 look
permutation ser1 ser2 r1 r2 u1 c1 u2 c2 look
lockless rr1 rr2 r1 r2 u1 u2 c2 c1 look
permutation rr1 u1 c1 rr2 u2 c2 look
# without a block: the second waits for nobody, it simply comes later
permutation u1 u2 look
# the second runs it once more
permutation rc1 rc2 u1 u2 c1 c2 rc2 u2 c2 look
lockless rc1 rc2 u1 u2 c1 c2 rc2 u2 c2 look
