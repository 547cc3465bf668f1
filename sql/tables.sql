-- Replicated tables behave like heap tables.
SET search_path = installcheck;
SET default_table_access_method = nodedb;
CREATE TABLE plain (id int PRIMARY KEY, note text UNIQUE, n int DEFAULT 7 CHECK (n < 100));
CREATE TABLE here (id int) USING heap;
CREATE TEMP TABLE mine (id int);
SELECT nodedb.table_group('plain') IS NOT NULL AS plain, nodedb.table_group('here') AS here;
INSERT INTO plain VALUES (1, 'one'), (2, 'two') RETURNING *;
INSERT INTO plain VALUES (2, 'again');
INSERT INTO plain VALUES (2, 'again') ON CONFLICT (id) DO UPDATE SET note = excluded.note
RETURNING *;
INSERT INTO plain VALUES (3, 'three', 100);
UPDATE plain SET n = n + 1 WHERE id = 1 RETURNING n;
WITH gone AS (DELETE FROM plain WHERE id = 2 RETURNING *) SELECT note FROM gone;
MERGE INTO plain p USING (VALUES (1, 'uno'), (4, 'four')) v (id, note) ON p.id = v.id
WHEN MATCHED THEN UPDATE SET note = v.note WHEN NOT MATCHED THEN INSERT VALUES (v.id, v.note);
COPY plain FROM stdin;
5	five	5
\.
COPY (SELECT * FROM plain ORDER BY id) TO stdout;
CREATE TABLE child (id int PRIMARY KEY, plain int REFERENCES plain ON DELETE CASCADE);
INSERT INTO child VALUES (1, 1), (2, 9);
INSERT INTO child VALUES (1, 1), (2, 4);
DELETE FROM plain WHERE id = 1;
SELECT * FROM child;
-- A replicated table cannot reference a node-local one.
ALTER TABLE here ADD PRIMARY KEY (id);
CREATE TABLE mixed (id int REFERENCES here) USING nodedb;
