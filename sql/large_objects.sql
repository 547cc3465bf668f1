-- PostgreSQL's large object and sequence functions, which nodedb replaces with its own.
SET search_path = installcheck;
\pset tuples_only on
\pset format unaligned
SELECT lo_from_bytea(0, 'hello') AS object \gset
SELECT lo_put(:object, 5, ', world');
SELECT encode(lo_get(:object), 'escape');
BEGIN;
SELECT lo_open(:object, x'60000'::int) AS descriptor \gset
SELECT lowrite(:descriptor, 'J'), lo_truncate(:descriptor, 5);
COMMIT;
SELECT encode(lo_get(:object), 'escape');
SELECT count(*) FROM nodedb.large_objects WHERE object = :object;
SELECT lo_unlink(:object);
SELECT count(*) FROM nodedb.large_objects WHERE object = :object;
SET default_table_access_method = nodedb;
CREATE SEQUENCE counter MAXVALUE 3;
SELECT currval('counter');
SELECT nextval('counter'), currval('counter'), lastval();
SELECT setval('counter', 3, false), nextval('counter');
SELECT nextval('counter');
SELECT last_value, is_called FROM nodedb.sequences
WHERE schema = 'installcheck' AND name = 'counter';
