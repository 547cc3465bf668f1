# A parent is deleted on one node while its child is inserted on another. The child's check locks
# the parent's row, so the second statement waits and then gets 23503. Without cluster locks the
# second to commit gets 40001. There is never an orphan. An uncommitted parent is no parent.
setup {
	CREATE TABLE parent (id int PRIMARY KEY, code text UNIQUE, n int DEFAULT 0);
	CREATE TABLE child (id int PRIMARY KEY, parent int REFERENCES parent, code text REFERENCES parent (code));
	INSERT INTO parent VALUES (1, 'a'), (2, 'b');
}
teardown { DROP TABLE child, parent; }

session s1 on 1
step b1 { BEGIN; }
step delete { DELETE FROM parent WHERE id = 1; }
step move { UPDATE parent SET id = 3 WHERE id = 1; }
step rename { UPDATE parent SET code = 'z' WHERE id = 1; }
step touch { UPDATE parent SET n = n + 1 WHERE id = 1; }
step create { INSERT INTO parent VALUES (4, 'd'); }
step c1 { COMMIT; }
step a1 { ROLLBACK; }

session s2 on 2
step b2 { BEGIN; }
step rr2 { BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM parent; }
step child { INSERT INTO child VALUES (10, 1, NULL); }
step bycode { INSERT INTO child VALUES (11, NULL, 'a'); }
step adopt { INSERT INTO child VALUES (12, 4, NULL); }
step turn { UPDATE child SET parent = 1 WHERE id = 13; }
step give { INSERT INTO child VALUES (13, 2, NULL); }
step c2 { COMMIT; }

session s3 on 3
step look { SELECT c.*, p.id IS NULL AND c.parent IS NOT NULL AS orphan FROM child c LEFT JOIN parent p ON p.id = c.parent ORDER BY c.id; }

permutation b1 b2 delete child c1 c2 look
lockless b1 b2 child delete c1 c2 look
lockless b1 b2 delete child c2 c1 look
permutation b1 b2 child delete c2 c1 look
permutation b1 delete child c1 look
lockless b1 delete child c1 look
permutation b2 child delete c2 look
lockless b2 child delete c2 look
permutation delete child look
permutation child delete look
# the key moves away
permutation b1 b2 move child c1 c2 look
lockless b1 b2 move child c2 c1 look
permutation b1 b2 rename bycode c1 c2 look
lockless b1 b2 rename bycode c2 c1 look
# the key that another constraint refers to stays, so there is nothing in the way: one changes n, the other one needs the row
permutation b1 b2 touch child c1 c2 look
permutation b1 b2 touch child c2 c1 look
# PostgreSQL takes FOR NO KEY UPDATE only if no unique key changes: renaming locks out children by id as well
permutation b1 b2 rename child c1 c2 look
lockless b1 b2 rename child c1 c2 look
# a child that is turned to the parent by UPDATE
lockless give b1 b2 delete turn c2 c1 look
permutation give b1 b2 delete turn c1 c2 look
# a parent that is not committed yet; one that is; one that was not in the snapshot (checks look at the newest state, as PostgreSQL's do)
permutation b1 create adopt c1 adopt look
permutation b1 create a1 adopt look
permutation rr2 create adopt c2 look
permutation rr2 delete child c2 look
