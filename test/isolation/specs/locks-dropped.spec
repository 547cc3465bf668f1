# A BEFORE trigger and ON CONFLICT lock the row just before they change it: the change stands for the lock in the log, unless the lock was the stronger one. What is
# weaker than the lock must not replace it: SELECT FOR UPDATE, then a change of a column that is no key, still excludes a child of the row on another node.
# An UPDATE alone does not.
setup {
	CREATE TABLE p (id int PRIMARY KEY, n int NOT NULL DEFAULT 0); CREATE TABLE c (id int PRIMARY KEY, p int REFERENCES p);
	CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN IF TG_OP = ''DELETE'' THEN RETURN OLD; END IF; NEW.n := NEW.n + 1000; RETURN NEW; END';
	CREATE TRIGGER t BEFORE UPDATE OR DELETE ON p FOR EACH ROW EXECUTE FUNCTION touch();
	INSERT INTO p VALUES (1), (2);
}
teardown { DROP TABLE c, p; DROP FUNCTION touch; }

session s1 on 1
setup { BEGIN; }
step fu1 { SELECT * FROM p WHERE id = 1 FOR UPDATE; }
step u1 { UPDATE p SET n = n + 1 WHERE id = 1; }
step up1 { INSERT INTO p VALUES (1) ON CONFLICT (id) DO UPDATE SET n = p.n + 1; }
step d1 { DELETE FROM p WHERE id = 1; }
step sp1 { SAVEPOINT s; }
step back1 { ROLLBACK TO s; }
step w1 { INSERT INTO p VALUES (7); }
step c1 { COMMIT; }

session s2 on 2
setup { BEGIN; }
step child2 { INSERT INTO c VALUES (1, 1); }
step u2 { UPDATE p SET n = n + 10 WHERE id = 1; }
step c2 { COMMIT; }

session s3 on 3
step look { SELECT 'p' AS t, * FROM p UNION ALL SELECT 'c', * FROM c ORDER BY 1, 2; }

permutation u1 child2 c1 c2 look
permutation u1 child2 c2 c1 look
permutation up1 child2 c1 c2 look
permutation fu1 u1 child2 c1 c2 look
lockless fu1 u1 child2 c2 c1 look
lockless d1 child2 c2 c1 look
permutation d1 child2 c1 c2 look
permutation u1 u2 c1 c2 look
lockless u1 u2 c1 c2 look
lockless up1 u2 c2 c1 look
# the change is rolled back, the lock of before the savepoint is not
lockless fu1 sp1 d1 back1 w1 child2 c2 c1 look
permutation fu1 sp1 d1 back1 w1 child2 c1 c2 look
