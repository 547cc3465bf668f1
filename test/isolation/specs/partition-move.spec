# A row moves to another partition while another node changes it. The second statement waits and
# then gets 40001, as on one server. Without cluster locks the second to commit gets 40001. The row
# is always in exactly one partition.
setup {
	CREATE TABLE m (id int, region int, n int NOT NULL DEFAULT 0, PRIMARY KEY (id, region)) PARTITION BY LIST (region);
	CREATE TABLE m1 PARTITION OF m FOR VALUES IN (1); CREATE TABLE m2 PARTITION OF m FOR VALUES IN (2); CREATE TABLE m3 PARTITION OF m DEFAULT;
	INSERT INTO m VALUES (1, 1), (2, 1), (3, 2);
}
teardown { DROP TABLE m; DROP TABLE IF EXISTS m1; }

session s1 on 1
step b1 { BEGIN; }
step move1 { UPDATE m SET region = 2 WHERE id = 1; }
step detach { ALTER TABLE m DETACH PARTITION m1; }
step c1 { COMMIT; }

session s2 on 2
step b2 { BEGIN; }
step u2 { UPDATE m SET n = n + 1 WHERE id = 1; }
step move2 { UPDATE m SET region = 3 WHERE id = 1; }
step same2 { INSERT INTO m VALUES (1, 2, 5); }
step other2 { UPDATE m SET n = n + 1 WHERE id = 2; }
step c2 { COMMIT; }

session s3 on 3
step look { SELECT tableoid::regclass AS part, * FROM m ORDER BY id, region; }

session s4 on 1
step u4 { UPDATE m SET n = n + 1 WHERE id = 1; }

permutation b1 b2 move1 u2 c1 c2 look
lockless b1 b2 move1 u2 c2 c1 look
permutation b1 b2 move1 move2 c1 c2 look
lockless b1 b2 move1 move2 c2 c1 look
permutation b1 b2 move1 same2 c1 c2 look
lockless b1 b2 move1 same2 c1 c2 look
permutation b1 b2 move1 other2 c1 c2 look
permutation move1 u2 look
permutation b2 u2 detach c2 look
lockless b2 u2 detach c2 look
permutation b1 move1 u4 c1 look
