-- Schema changes, sequences, indexes, and tables that become shards.
SET search_path = installcheck;
SET default_table_access_method = nodedb;
CREATE TABLE item (id bigserial PRIMARY KEY, tenant int, name text);
INSERT INTO item (tenant, name) SELECT g % 5, 'item ' || g FROM generate_series(1, 100) g;
SELECT count(DISTINCT id) FROM item;
SELECT setval('item_id_seq', 1000);
INSERT INTO item (tenant, name) VALUES (1, 'later') RETURNING id;
ALTER TABLE item ADD COLUMN price numeric DEFAULT 1.5, ALTER COLUMN name SET NOT NULL;
CREATE INDEX CONCURRENTLY ON item (name);
SELECT price, count(*) FROM item WHERE name LIKE 'item 9%' GROUP BY price;
CREATE SEQUENCE round CYCLE MAXVALUE 3;
SELECT nextval('round') FROM generate_series(1, 4);
CREATE TABLE bill (tenant int, id int, PRIMARY KEY (tenant, id));
INSERT INTO bill SELECT g % 5, g FROM generate_series(1, 100) g;
-- The notice depends on the number of data groups.
SET client_min_messages = warning;
SELECT nodedb.create_distributed_table('bill', 'tenant', 4);
SELECT count(*) AS shards FROM nodedb.shards WHERE table_name = 'bill'::regclass;
SELECT tenant, count(*) FROM bill GROUP BY tenant ORDER BY tenant;
SELECT nodedb.undistribute_table('bill');
SELECT count(*) FROM bill;
DROP SCHEMA installcheck CASCADE;
SELECT count(*) FROM nodedb.sequences WHERE schema = 'installcheck';
