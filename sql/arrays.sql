-- Arrays: creating, slicing, regridding, writing and compacting.
SET search_path = installcheck;
SET client_min_messages = warning;
CREATE TABLE scene (x int, "Y" int, red int, PRIMARY KEY (x, "Y")) USING nodedb;
CREATE INDEX ON scene USING brin (x, "Y") WITH (pages_per_range = 1);
INSERT INTO scene SELECT x, y, x * y FROM generate_series(-20, 19) x, generate_series(-20, 19) y;
SELECT nodedb.create_array('scene', dimensions => '{X,Y}', tile => '{8,16}', shards => 3);
SELECT pg_get_partkeydef('scene'::regclass);
SELECT count(*), sum(red) FROM scene WHERE x BETWEEN -10 AND 5 AND "Y" BETWEEN 0 AND 3;
SELECT nodedb.regrid(x, 20) AS x, nodedb.regrid("Y", 20) AS y, count(*), max(red)
FROM scene GROUP BY 1, 2 ORDER BY 1, 2;
INSERT INTO scene VALUES (1, 1, 0), (100, 1, 0)
ON CONFLICT (x, "Y") DO UPDATE SET red = excluded.red - 1 RETURNING *;
SELECT nodedb.compact_array('scene');
SELECT count(*), sum(red) FROM scene;
-- Errors.
SELECT nodedb.create_array('scene', '{x,z}', '{8,8}');
SELECT nodedb.create_array('scene', '{x,Y}', '{8}');
SELECT nodedb.create_array('scene', '{x,Y}', '{8,0}');
SELECT nodedb.create_array('scene', '{x,Y}', '{8,8}', 5000);
SELECT nodedb.regrid(5, 0);
SELECT nodedb.undistribute_table('scene');
SELECT nodedb.compact_array('scene');
CREATE TABLE times (t timestamptz, name text) USING nodedb;
SELECT nodedb.create_array('times', '{t,name}', '{1 month,1}');
SELECT nodedb.create_array('times', '{t,name}', '{1 hour,8}');
SELECT nodedb.create_array('times', '{name}', '{1}');
DROP TABLE scene, times;
