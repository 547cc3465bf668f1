# A tree in one table, which references itself ON DELETE CASCADE. A branch is deleted on one node
# while a leaf is added to it on another. The leaf needs its parent's row, so the second statement
# waits, however deep the leaf is. Without cluster locks the second to commit gets 40001. Two nested
# deletions conflict on the rows that both delete. A row that is its own parent needs no other row.
setup {
	CREATE TABLE tree (id int PRIMARY KEY, parent int REFERENCES tree ON DELETE CASCADE);
	INSERT INTO tree VALUES (1, NULL), (2, 1), (3, 2), (4, 3), (9, 9);
}
teardown { DROP TABLE tree; }

session s1 on 1
step b1 { BEGIN; }
step cut { DELETE FROM tree WHERE id = 1; }
step cutown { DELETE FROM tree WHERE id = 9; }
step c1 { COMMIT; }

session s2 on 2
step b2 { BEGIN; }
step leaf { INSERT INTO tree VALUES (5, 4); }
step cut3 { DELETE FROM tree WHERE id = 3; }
step own { INSERT INTO tree VALUES (8, 8); }
step hang { UPDATE tree SET parent = 9 WHERE id = 3; }
step c2 { COMMIT; }

session s3 on 3
step look { SELECT * FROM tree ORDER BY id; }

permutation b1 b2 cut leaf c1 c2 look
lockless b1 b2 cut leaf c2 c1 look
permutation b1 b2 cut cut3 c1 c2 look
lockless b1 b2 cut cut3 c2 c1 look
permutation b1 b2 cut own c1 c2 look
permutation b1 b2 cut hang c1 c2 look
lockless b1 b2 cut hang c2 c1 look
lockless b1 b2 cutown hang c2 c1 look
permutation hang cut look
permutation cut leaf look
