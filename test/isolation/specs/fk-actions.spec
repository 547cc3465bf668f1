# Cascades that start on two nodes at once. A referential action locks the children that it changes,
# so the second transaction waits, as on one server. Without cluster locks the second to commit gets
# 40001. The work is never half done, and there is no orphan.
setup {
	CREATE TABLE a (id int PRIMARY KEY);
	CREATE TABLE b (id int PRIMARY KEY);
	CREATE TABLE ab (id int PRIMARY KEY, a int REFERENCES a ON DELETE CASCADE ON UPDATE CASCADE, b int DEFAULT 9 REFERENCES b ON DELETE CASCADE, n int DEFAULT 0);
	CREATE TABLE nulls (id int PRIMARY KEY, a int REFERENCES a ON DELETE SET NULL ON UPDATE CASCADE, b int DEFAULT 9 REFERENCES b ON DELETE SET DEFAULT);
	INSERT INTO a VALUES (1), (2); INSERT INTO b VALUES (1), (2), (9);
	INSERT INTO ab VALUES (11, 1, 1), (12, 1, 2), (21, 2, 1), (22, 2, 2);
	INSERT INTO nulls VALUES (11, 1, 1), (22, 2, 2);
}
teardown { DROP TABLE ab, nulls, a, b; }

session s1 on 1
step b1 { BEGIN; }
step dela { DELETE FROM a WHERE id = 1; }
step upda { UPDATE a SET id = 7 WHERE id = 1; }
step c1 { COMMIT; }

session s2 on 2
step b2 { BEGIN; }
step delb { DELETE FROM b WHERE id = 1; }
step delb2 { DELETE FROM b WHERE id = 2; DELETE FROM ab WHERE id = 100; }
step del9 { DELETE FROM b WHERE id = 9; }
step new { INSERT INTO ab VALUES (13, 1, 9); }
step other { INSERT INTO ab VALUES (23, 2, 9); }
step upd { UPDATE ab SET n = 5 WHERE id = 11; }
step away { UPDATE ab SET a = 2 WHERE id = 11; }
step c2 { COMMIT; }

session s3 on 3
step look { SELECT 'ab' AS t, * FROM ab UNION ALL SELECT 'nulls', *, NULL FROM nulls ORDER BY 1, 2; }

# both reach row 11 of ab and of nulls
permutation b1 b2 dela delb c1 c2 look
lockless b1 b2 dela delb c2 c1 look
# one after the other
permutation dela delb look
permutation delb dela look
# a child comes meanwhile, of this parent or of another one
permutation b1 b2 dela new c1 c2 look
lockless b1 b2 dela new c2 c1 look
permutation b1 b2 dela other c1 c2 look
permutation b1 b2 dela other c2 c1 look
# a child changes, or leaves its parent
permutation b1 b2 dela upd c1 c2 look
lockless b1 b2 dela upd c2 c1 look
permutation b1 b2 dela away c1 c2 look
lockless b1 b2 dela away c2 c1 look
permutation away dela look
# ON UPDATE CASCADE
permutation b1 b2 upda new c1 c2 look
lockless b1 b2 upda new c2 c1 look
lockless b1 b2 upda delb c2 c1 look
permutation upda new look
# SET DEFAULT needs the default's row: it vanishes before, and SET DEFAULT fails with 23503
permutation del9 delb2 look
