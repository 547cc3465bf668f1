# A schema change on node 1 and an open transaction on node 2 wait for each other, as on one server.
# Transactions on other tables continue. Afterwards every node has the new table.
#
# Without cluster locks the schema change always wins, because it reserves its tables. Writers that
# commit meanwhile get 40001. So do writers that are open when it is applied, even idle ones, and
# readers after a grace period.
setup { CREATE TABLE t (id int PRIMARY KEY, n int DEFAULT 0); CREATE TABLE other (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2); }
teardown { DROP TABLE IF EXISTS t; DROP TABLE other; }

session s1 on 1
step b1 { BEGIN; }
step add { ALTER TABLE t ADD COLUMN extra text DEFAULT 'x'; }
step check { ALTER TABLE t ADD CHECK (n >= 0); }
step type { ALTER TABLE t ALTER COLUMN n TYPE bigint; }
step truncate { TRUNCATE t; }
step index { CREATE INDEX ON t (n); }
step unique { CREATE UNIQUE INDEX ON t (n); }
step drop { DROP TABLE t; }
step c1 { COMMIT; }
step a1 { ROLLBACK; }

session s2 on 2
step b2 { BEGIN; }
step ins { INSERT INTO t VALUES (3, 3); }
step upd { UPDATE t SET n = id WHERE id = 2; }
step bad { INSERT INTO t VALUES (4, -1); }
step elsewhere { INSERT INTO other VALUES (1); }
step read { SELECT * FROM t ORDER BY id; }
step c2 { COMMIT; }

session s3 on 3
step look { SELECT * FROM t ORDER BY id; }
step lookother { SELECT * FROM other; }

# a writer that is idle in its transaction
permutation b2 ins add c2 look
lockless b2 ins add c2 look
permutation b2 ins type c2 look
lockless b2 ins type c2 look
permutation b2 ins truncate c2 look
lockless b2 ins truncate c2 look
permutation b2 ins index c2 look
lockless b2 ins index c2 look
permutation b2 ins unique c2 look
lockless b2 ins unique c2 look
permutation b2 ins drop c2 look
lockless b2 ins drop c2 look
# a writer that comes while the change is open
permutation b1 add ins a1 ins look
lockless b1 add ins a1 ins look
permutation b1 b2 add ins c1 c2 look
lockless b1 b2 add ins c1 c2 look
permutation b1 b2 ins truncate c2 c1 look
lockless b1 b2 ins truncate c2 c1 look
permutation b1 b2 add elsewhere c2 c1 lookother look
# readers
permutation b2 read truncate read c2 look
lockless b2 read truncate read c2 look
permutation b2 read drop c2 look
lockless b2 read drop c2 look
permutation b2 read index c2 look
permutation b1 truncate read c1 read
lockless b1 truncate read c1 read
# afterwards
permutation check bad look
permutation unique upd ins look
permutation truncate ins look
permutation add ins read
permutation drop ins
