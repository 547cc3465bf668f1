# Two concurrent schema changes. The second waits for the first, and then finds what the first has
# created.
setup { CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1); }
teardown { DROP TABLE IF EXISTS t, u, v; }

session s1 on 1
step b1 { BEGIN; }
step add1 { ALTER TABLE t ADD COLUMN a int; }
step make1 { CREATE TABLE u (id int PRIMARY KEY); }
step drop1 { DROP TABLE t; }
step c1 { COMMIT; }

session s2 on 2
step add2 { ALTER TABLE t ADD COLUMN a text; }
step addb2 { ALTER TABLE t ADD COLUMN b int; }
step make2 { CREATE TABLE u (id bigint PRIMARY KEY); }
step ifnot2 { CREATE TABLE IF NOT EXISTS u (id bigint PRIMARY KEY); }
step makev2 { CREATE TABLE v (id int PRIMARY KEY REFERENCES t); }

session s3 on 3
step look { SELECT attname, atttypid::regtype FROM pg_attribute WHERE attrelid IN (to_regclass('t'), to_regclass('u')) AND attnum > 0 AND NOT attisdropped ORDER BY 1, 2; }

permutation add1 add2 addb2 look
permutation make1 make2 ifnot2 look
permutation b1 add1 addb2 c1 addb2 look
permutation drop1 makev2 look
