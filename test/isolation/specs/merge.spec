# The second of two MERGE statements waits for the first one's row or key and then looks at the row
# again, as on one server. Without cluster locks the second to commit gets 40001.
setup { CREATE TABLE stock (id int PRIMARY KEY, n int NOT NULL); INSERT INTO stock VALUES (1, 10); CREATE TABLE delta (id int PRIMARY KEY, d int NOT NULL); INSERT INTO delta VALUES (1, -10), (2, 5); }
teardown { DROP TABLE stock, delta; }

session s1 on 1
step b1 { BEGIN; }
step m1 { MERGE INTO stock s USING delta d ON s.id = d.id WHEN MATCHED AND n + d = 0 THEN DELETE WHEN MATCHED THEN UPDATE SET n = n + d WHEN NOT MATCHED THEN INSERT VALUES (d.id, d.d); }
step u1 { UPDATE stock SET n = n + 1 WHERE id = 1; }
step c1 { COMMIT; }

session s2 on 2
step b2 { BEGIN; }
step m2 { MERGE INTO stock s USING delta d ON s.id = d.id WHEN MATCHED AND n + d = 0 THEN DELETE WHEN MATCHED THEN UPDATE SET n = n + d WHEN NOT MATCHED THEN INSERT VALUES (d.id, d.d); }
step d2 { UPDATE delta SET d = 1 WHERE id = 1; }
step c2 { COMMIT; }

session s3 on 1
step m3 { MERGE INTO stock s USING delta d ON s.id = d.id WHEN MATCHED AND n + d = 0 THEN DELETE WHEN MATCHED THEN UPDATE SET n = n + d WHEN NOT MATCHED THEN INSERT VALUES (d.id, d.d); }

session s4 on 3
step look { SELECT * FROM stock ORDER BY id; }

permutation m1 m2 look
permutation b1 b2 m1 m2 c1 c2 look
lockless b1 b2 m1 m2 c2 c1 look
permutation b1 b2 u1 m2 c1 c2 look
lockless b1 b2 u1 m2 c1 c2 look
permutation u1 m2 look
# the source is only read: what becomes of it is nothing to the MERGE at READ COMMITTED
permutation b1 b2 m1 d2 c2 c1 look
# on one node
permutation b1 u1 m3 c1 look
