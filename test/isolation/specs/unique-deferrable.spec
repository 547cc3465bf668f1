# Deferrable unique values: two rows may hold one value until the check at the end of the
# transaction. A statement waits for another transaction's new value at once, whereas PostgreSQL
# waits in the check; the outcome is the same. Without cluster locks the second to commit gets
# 40001. Two unrelated swaps both commit.
setup {
	CREATE TABLE place (id int PRIMARY KEY, pos int NOT NULL, CONSTRAINT pos UNIQUE (pos) DEFERRABLE INITIALLY DEFERRED);
	INSERT INTO place SELECT g, g FROM generate_series(1, 6) g;
}
teardown { DROP TABLE place; }

session s1 on 1
step b1 { BEGIN; }
step swap12 { UPDATE place SET pos = 3 - pos WHERE id IN (1, 2); }
step to9 { UPDATE place SET pos = 9 WHERE id = 1; }
step dup1 { INSERT INTO place VALUES (7, 1); }
step fix1 { UPDATE place SET pos = 7 WHERE id = 7; }
step c1 { COMMIT; }

session s2 on 2
step b2 { BEGIN; }
step swap23 { UPDATE place SET pos = 5 - pos WHERE id IN (2, 3); }
step swap45 { UPDATE place SET pos = 9 - pos WHERE id IN (4, 5); }
step twoto9 { UPDATE place SET pos = 9 WHERE id = 2; }
step onto1 { UPDATE place SET pos = 1 WHERE id = 2; }
step now2 { SET CONSTRAINTS pos IMMEDIATE; }
step c2 { COMMIT; }

session s3 on 3
step look { SELECT * FROM place ORDER BY id; }

permutation b1 b2 swap12 swap45 c1 c2 look
permutation b1 b2 swap12 swap45 c2 c1 look
permutation b1 b2 swap12 swap23 c1 c2 look
lockless b1 b2 swap12 swap23 c2 c1 look
permutation b1 b2 to9 twoto9 c1 c2 look
lockless b1 b2 to9 twoto9 c1 c2 look
lockless b1 b2 to9 twoto9 c2 c1 look
# a value that the other gives up: the check waits for it; without locks the check gives 23505
permutation b1 b2 to9 onto1 c1 c2 look
permutation b1 b2 to9 onto1 c2 c1 look
lockless b1 b2 to9 onto1 c2 c1 look
permutation b1 to9 onto1 c1 onto1 look
lockless b1 to9 onto1 c1 onto1 look
lockless b1 b2 to9 onto1 now2 c2 c1 look
permutation b1 dup1 c1 look
permutation b1 b2 dup1 swap45 fix1 c2 c1 look
