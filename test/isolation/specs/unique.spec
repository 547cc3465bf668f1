# One unique value on two nodes. The second statement waits for the transaction that adds or removes
# the value, and then gets 23505 or finds the value free. Without cluster locks the second to commit
# gets 40001, and a value that an open transaction removes is still taken.
setup {
	CREATE TABLE item (id int PRIMARY KEY, v text UNIQUE, w int, live boolean DEFAULT true, x int, y int);
	CREATE UNIQUE INDEX ON item (lower(v));
	CREATE UNIQUE INDEX ON item (w) WHERE live;
	CREATE UNIQUE INDEX ON item (x, y) NULLS NOT DISTINCT WHERE id > 100;
	INSERT INTO item VALUES (1, 'a', 1, true), (2, 'b', 2, true), (3, 'old', 3, false);
}
teardown { DROP TABLE item; }

session s1 on 1
step b1 { BEGIN; }
step ins1 { INSERT INTO item VALUES (5, 'n'); }
step key1 { INSERT INTO item VALUES (6, 'p'); }
step move1 { UPDATE item SET v = 'c' WHERE id = 1; }
step del1 { DELETE FROM item WHERE id = 1; }
step case1 { INSERT INTO item VALUES (7, 'New'); }
step part1 { INSERT INTO item VALUES (8, 'q', 3); }
step null1 { INSERT INTO item VALUES (101, 'r', NULL, true, 1, NULL); }
step c1 { COMMIT; }
step a1 { ROLLBACK; }

session s2 on 2
step b2 { BEGIN; }
step ins2 { INSERT INTO item VALUES (50, 'n'); }
step key2 { INSERT INTO item VALUES (6, 'pp'); }
step move2 { UPDATE item SET v = 'c' WHERE id = 2; }
step take2 { UPDATE item SET v = 'a' WHERE id = 2; }
step new2 { INSERT INTO item VALUES (51, 'a'); }
step case2 { INSERT INTO item VALUES (52, 'nEW'); }
step dead2 { UPDATE item SET w = 3, live = false WHERE id = 2; }
step live2 { UPDATE item SET live = true WHERE id = 3; }
step null2 { INSERT INTO item VALUES (102, 's', NULL, true, 1, NULL); }
step c2 { COMMIT; }

session s3 on 3
step look { SELECT id, v, w, live, x, y FROM item ORDER BY id; }

# the same value under different keys, the same key
permutation b1 b2 ins1 ins2 c1 c2 look
lockless b1 b2 ins1 ins2 c2 c1 look
permutation b1 b2 key1 key2 c1 c2 look
lockless b1 b2 key1 key2 c1 c2 look
permutation ins1 ins2 look
permutation b1 ins1 ins2 c1 look
lockless b1 ins1 ins2 c1 look
permutation b1 b2 ins1 ins2 a1 c2 look
lockless b1 b2 ins1 ins2 a1 c2 look
# two rows move to one value; one row moves to what another gives up
permutation b1 b2 move1 move2 c1 c2 look
lockless b1 b2 move1 move2 c2 c1 look
permutation b1 move1 take2 c1 take2 look
lockless b1 move1 take2 c1 take2 look
permutation b1 del1 new2 c1 new2 look
lockless b1 del1 new2 c1 new2 look
permutation move1 take2 look
# by expression, by predicate, with NULLS NOT DISTINCT
permutation b1 b2 case1 case2 c1 c2 look
lockless b1 b2 case1 case2 c1 c2 look
permutation b1 b2 part1 live2 c1 c2 look
lockless b1 b2 part1 live2 c2 c1 look
permutation b1 b2 part1 dead2 c1 c2 look
permutation b1 b2 null1 null2 c1 c2 look
lockless b1 b2 null1 null2 c1 c2 look
permutation null1 null2 look
