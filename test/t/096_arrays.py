#!/usr/bin/env python3
"""Multidimensional arrays: no tile spans two shards, and rows are stored in tile order on every
node, including one that joins. Also covers every dimension type, user input and dumps."""
import random
import subprocess
import threading

from harness import PACE, Error, equal, fails, long_test, main, needs, same_everywhere, setup, test
from cluster import BIN
from scenario import SECONDS, Session, make, same_schema, stop_applier, stopped

setup(nodes=3, conf=["nodedb.commit_timeout = 20000"], init_options="data_groups => 3")

# From which size on the rows are copied before the table is locked.
BESIDE_WRITERS, UNDER_LOCK = "0", "1GB"

# Tiles that have rows in more than one shard; steps back from one row to the next on disk.
TORN = "SELECT count(*) FROM (SELECT FROM {0} GROUP BY {1} HAVING count(DISTINCT tableoid) > 1) t"
BACK = """SELECT count(*) FROM (SELECT ROW({1}, {2}) AS here, lag(ROW({1}, {2}))
          OVER (PARTITION BY tableoid ORDER BY ctid) AS before FROM {0}) r WHERE before > here"""


def run(c, i, size, sql):
    with c.connect(i) as connection:
        connection.execute("SET nodedb.shard_online_size = '%s'" % size)
        connection.execute("SELECT nodedb." + sql)


def in_order(c, table, tile, cell):
    """On all nodes each tile is in one shard, and the rows of each shard are in tile order."""
    c.wait_caught_up()
    for i in c:
        equal(c.value(i, TORN.format(table, tile)), "0", "torn tiles on node %d" % i)
        equal(c.value(i, BACK.format(table, tile, cell)), "0", "order on node %d" % i)


@test
def tiles_are_whole_and_in_order(c):
    make(c, """CREATE TABLE scene ("X" int, y int, gone int, red real, note text,
               PRIMARY KEY ("X", y))""",
         "ALTER TABLE scene DROP COLUMN gone",
         """INSERT INTO scene
            SELECT x, y, x + y, repeat(md5(x::text), CASE y WHEN 0 THEN 300 ELSE 1 END)
            FROM generate_series(-60, 59) x, generate_series(-60, 59) y
            ORDER BY md5(x || ' ' || y)""",
         "ALTER TABLE scene ADD COLUMN late int DEFAULT 5")
    rows = c.digest(2, "scene")
    tile, cell = 'floor("X" / 20.0), floor(y / 50.0)', '"X", y'
    for size in (UNDER_LOCK, BESIDE_WRITERS):
        run(c, 1, size, "create_array('scene', dimensions => '{X,Y}', tile => '{20,50}',"
                        " shards => 5)")
        in_order(c, "scene", tile, cell)
        for i in c:
            equal(c.digest(i, "scene"), rows)
            equal(c.value(i, "SELECT pg_get_partkeydef('scene'::regclass)"),
                  'HASH ("X" nodedb.tile_int4_20, y nodedb.tile_int4_50)')
        c.execute(2, "UPDATE scene SET red = red + 1 WHERE y % 7 = 0")
        rows = c.digest(2, "scene")
        run(c, 3, size, "compact_array('scene')")
        in_order(c, "scene", tile, cell)
        equal(c.digest(1, "scene"), rows)
        run(c, 2, size, "change_shard_count('scene', 3)")
        in_order(c, "scene", tile, cell)
        run(c, 2, size, "undistribute_table('scene')")
        equal(c.digest(3, "scene"), rows)
    run(c, 2, BESIDE_WRITERS, "create_array('scene', '{X,y}', '{20,50}', 5)")
    same_everywhere(c, "scene", *["scene_%d" % i for i in range(5)])
    same_schema(c)


@needs(tiles_are_whole_and_in_order)
@test
def statements_find_their_cells(c):
    plan = [row[0] for row in c.execute(2, 'EXPLAIN SELECT * FROM scene WHERE "X" = -7 AND y = 3')]
    equal(sum(" on scene_" in line for line in plan), 1, "\n".join(plan))
    where = """WHERE "X" BETWEEN -25 AND 24 AND y BETWEEN 0 AND 9"""
    equal(c.value(3, "SELECT count(*) || ' ' || sum(late) FROM scene " + where), "500 2500")
    c.execute(3, """INSERT INTO scene SELECT x, 5, 0 FROM generate_series(50, 69) x
                    ON CONFLICT ("X", y) DO UPDATE SET red = -1000""")
    equal(c.value(1, "SELECT count(*) FILTER (WHERE red = -1000) || ' ' || count(*) FROM scene"
                     " WHERE y = 5"), "10 130")
    c.execute(1, 'UPDATE scene SET "X" = "X" + 1000 WHERE y = 5')
    equal(c.value(2, 'SELECT count(*) FROM scene WHERE "X" = 1069 AND y = 5'), "1")
    fails("23505", c.execute, 1, 'INSERT INTO scene ("X", y) VALUES (1069, 5)')
    make(c, "CREATE TABLE baseline (a int, b int, red real, PRIMARY KEY (a, b))",
         'INSERT INTO baseline SELECT "X", y, 1 FROM scene',
         "SELECT nodedb.create_array('baseline', '{a,b}', '{20,50}', 5)")
    with c.connect(1) as one:
        one.execute("SET enable_nestloop = off; SET enable_mergejoin = off")
        join = 'FROM scene s JOIN baseline t ON "X" = a AND y = b'
        plan = "\n".join(row[0] for row in one.execute("EXPLAIN SELECT s.red - t.red " + join))
        equal(plan.count("Hash Join"), 5, plan)
        equal(one.value("SELECT count(*) " + join), one.value("SELECT count(*) FROM scene"))
    same_everywhere(c, "scene", "baseline")


@test
def every_type_of_dimension(c):
    """With values at both ends of the type, nulls, and tiles that begin below zero."""
    values = {
        "smallint": ("100", "floor({0} / 100.0)", "-32768, 32767, -1, 0, 99, 100"),
        "bigint": ("1000", "floor({0} / 1000.0)",
                   "-9223372036854775808, 9223372036854775807, -1, 0, 999, 1000"),
        "real": ("0.5", "floor({0} / 0.5)",
                 "'-Infinity', 'Infinity', 'NaN', -0.1, '-0', 0.4, 1e30"),
        "double precision": ("1e-2", "floor({0} / 1e-2)",
                             "'-Infinity', 'Infinity', 'NaN', -0.001, '-0', 0.009, 1e300"),
        "date": ("7 days", "CASE {0} WHEN 'infinity' THEN 1e9 WHEN '-infinity' THEN -1e9"
                           " ELSE floor(({0} - date '2000-01-01') / 7.0) END",
                 "'-infinity', 'infinity', '1999-12-31', '2000-01-01', '2000-01-07',"
                 " '4713-01-01 BC'"),
        "timestamptz": ("1 hour", "date_trunc('hour', {0}, 'UTC')",
                        "'-infinity', 'infinity', '1999-12-31 23:59:59Z', '2000-01-01 00:00Z',"
                        " '2000-01-01 00:59:59.999999Z'"),
        "timestamp": ("00:15", "date_bin('15 minutes', {0}, '2000-01-01')",
                      "'1999-12-31 23:59:59', '2000-01-01 00:00', '2000-01-01 00:14:59.999999'"),
        "text": ("1", "{0}", "'', 'a', 'A'"),
    }
    for number, (name, (extent, tile, some)) in enumerate(values.items()):
        table = "of_%d" % number
        make(c, "CREATE TABLE %s (d %s, n int, v int)" % (table, name),
             "INSERT INTO %s SELECT d, n, 1 FROM unnest(ARRAY[%s, NULL]::%s[]) d,"
             " generate_series(-20, 19) n" % (table, some, name))
        c.execute(1, "SELECT nodedb.create_array($1::regclass, '{d,n}', ARRAY[$2, '10'], 7)",
                  table, extent)
        c.wait_caught_up()
        for i in c:
            equal(c.value(i, TORN.format(table, tile.format("d") + ", floor(n / 10.0)")), "0", name)
            equal(c.value(i, "SELECT count(*) FROM %s WHERE d = ANY (ARRAY[%s]::%s[]) AND n = -20"
                          % (table, some, name)), str(len(some.split(","))), name)
        c.execute(2, "DELETE FROM %s WHERE n = 0" % table)
        same_everywhere(c, table)
    same_schema(c)


@needs(tiles_are_whole_and_in_order)
@test
def wrong_input_is_told(c):
    make(c, "CREATE TABLE cells (x int, y int, t timestamptz, d date, name text, v bit UNIQUE)",
         "CREATE TABLE free (x int, y int, t timestamptz, name text, j json)",
         "CREATE VIEW seen AS SELECT * FROM free", "CREATE TABLE plain (x int, y int) USING heap")
    before = c.value(1, "SELECT count(*) FROM pg_class")
    for sqlstate, arguments, what in (
            ("0A000", "'cells', '{x,y}', '{8,8}'", "cells_v_key"),
            ("42703", "'free', '{x,z}', '{8,8}'", '"z"'),
            ("42703", "'free', '{x,ctid}', '{8,8}'", '"ctid"'),
            ("22023", "'free', '{x,y}', '{0,8}'", '"0"'),
            ("22023", "'free', '{x,y}', '{8,-8}'", '"-8"'),
            ("22023", "'free', '{x,y}', '{8,8.5}'", '"8.5"'),
            ("22023", "'free', '{x,y}', '{8,99999999999999999999}'", "99999999999999999999"),
            ("22023", "'free', '{x,t}', '{8,1 month}'", "without months"),
            ("22023", "'free', '{x,name}', '{8,8}'", "Specify 1"),
            ("22023", "'free', '{name}', '{1}'", "create_distributed_table"),
            ("22023", "'free', '{x,y}', '{8}'", "2 dimensions and 1 extents"),
            ("22023", "'free', '{x,X}', '{8,8}'", "more than once"),
            ("22023", "'free', '{}', '{}'", "between 1 and 8"),
            ("22023", "'free', '{x,y}', '{8,8}', 0", "between 1 and 1024"),
            ("22023", "'free', '{x,y}', '{8,8}', 5000", "between 1 and 1024"),
            ("22004", "'free', '{x,NULL}', '{8,8}'", "dimensions"),
            ("22004", "'free', '{x,y}', NULL", "null"),
            ("0A000", "'free', '{x,j}', '{8,1}'", "has no hash"),
            ("42809", "'seen', '{x,y}', '{8,8}'", "seen"),
            ("42809", "'plain', '{x,y}', '{8,8}'", "plain"),
            ("42P01", "'nowhere', '{x,y}', '{8,8}'", "nowhere")):
        error = str(fails(sqlstate, c.execute, 1, "SELECT nodedb.create_array(%s)" % arguments))
        if what not in error:
            raise AssertionError("%r says not %r" % (error, what))
    fails("42809", c.execute, 1, "SELECT nodedb.compact_array('free')")
    make(c, "SELECT nodedb.create_distributed_table('free', 'x', 2)")
    fails("42809", c.execute, 1, "SELECT nodedb.compact_array('free')")
    fails("42809", c.execute, 1,
          "SELECT nodedb.create_distributed_table('cells', 'x', colocate_with => 'scene')")
    fails("42703", c.execute, 1, "CALL nodedb.shard_array('free', '{{z,8}}', '{1}')")
    fails("2BP01", c.execute, 1, "DROP FUNCTION nodedb.tile_int4_20(int, bigint)")
    fails("2BP01", c.execute, 1, "DROP OPERATOR CLASS nodedb.tile_int4_20 USING hash")
    c.execute(3, "SELECT nodedb.undistribute_table('free')")
    equal(c.value(1, "SELECT count(*) FROM pg_class"), before)
    c.execute(1, "DROP TABLE plain")
    same_schema(c)


@test
def who_may(c):
    """The owner, who needs no right to make operator classes."""
    make(c, "CREATE ROLE keeper", "CREATE ROLE other", 'CREATE SCHEMA "odd one"',
         'GRANT USAGE ON SCHEMA "odd one" TO keeper, other',
         'CREATE TABLE "odd one"."Ta\'ble" (x bigint, y int)',
         'ALTER TABLE "odd one"."Ta\'ble" OWNER TO keeper')
    call = """SELECT nodedb.create_array('"odd one"."Ta''ble"', '{x,y}', '{33,3}', 2)"""
    with c.connect(2) as two:
        two.execute("SET ROLE other")
        fails("42501", two.execute, call)
        two.execute("SET ROLE keeper")
        two.execute(call)
        two.execute("""INSERT INTO "odd one"."Ta'ble" VALUES (-1, 1), (NULL, 2)""")
        two.execute("""SELECT nodedb.compact_array('"odd one"."Ta''ble"')""")
        fails("42501", two.execute, "CREATE OR REPLACE FUNCTION nodedb.tile_int8_33(\"33\" int8,"
                                    " seed int8) RETURNS int8 LANGUAGE sql AS 'SELECT 1::int8'")
    same_everywhere(c, '"odd one"."Ta\'ble"')
    same_schema(c)


@test
def grids(c):
    equal(c.execute(1, """SELECT nodedb.regrid(-1, 10), nodedb.regrid(19, 10),
                          nodedb.regrid(-10, 10), nodedb.regrid(5000000000, 1000),
                          nodedb.regrid(-0.3, 0.25)"""),
          [("-10", "10", "-10", "5000000000", "-0.5")])
    fails("22023", c.execute, 1, "SELECT nodedb.regrid(1, 0)")
    fails("22003", c.execute, 1, "SELECT nodedb.regrid((-2147483648)::int, 10)")
    fails("22003", c.execute, 1, "SELECT nodedb.regrid((-9223372036854775808)::bigint, 10)")


def write(c, i, ended, counts):
    """Adds to cells one by one until `ended`; counts what was acknowledged."""
    places = random.Random(i)
    with c.connect(i, timeout=60) as connection:
        while not ended.wait(PACE):
            try:
                connection.execute("UPDATE busy SET v = v + 1 WHERE x = $1 AND y = $2",
                                   places.randrange(100), places.randrange(100))
                counts[i] += 1
            except Error as error:
                if error.sqlstate != "40001":
                    counts[i] = error
                    raise


@long_test
def compaction_beside_writers(c):
    """All nodes write meanwhile, one is killed in the middle: no change is lost or doubled."""
    make(c, "CREATE TABLE busy (x int, y int, v int, PRIMARY KEY (x, y))",
         "SELECT nodedb.create_array('busy', '{x,y}', '{8,8}', 3)",
         "INSERT INTO busy SELECT n % 100, n / 100, 0 FROM generate_series(0, 9999) n")
    ended, counts = threading.Event(), {1: 0, 3: 0}
    writers = [threading.Thread(target=write, args=(c, i, ended, counts)) for i in counts]
    for writer in writers:
        writer.start()
    run(c, 1, BESIDE_WRITERS, "compact_array('busy')")
    stop_applier(c, 2, "shards-copied")
    with Session(c, 3, "SET nodedb.shard_online_size = 0") as session:
        session.start("SELECT nodedb.compact_array('busy')")
        stopped(c, 2, "shards-copied")
        c.kill(2)
        equal(session.end(SECONDS * 2), "ok")
    ended.set()
    for writer in writers:
        writer.join()
    c.start(2)
    c.wait_ready()
    stop_applier(c, 2, "")
    equal(c.value(2, "SELECT sum(v) FROM busy"), str(sum(counts.values())))
    same_everywhere(c, "busy", "busy_0", "busy_1", "busy_2")
    run(c, 2, BESIDE_WRITERS, "compact_array('busy')")
    in_order(c, "busy", "floor(x / 8.0), floor(y / 8.0)", "x, y")


@needs(tiles_are_whole_and_in_order)
@test
def a_dump_restores_it(c):
    """As docs/migrating.md has it; the operator classes go and come as well."""
    rows = c.digest(1, "scene")
    made = "SELECT oid::text FROM pg_opclass WHERE opcname = 'tile_int4_20'"
    before = c.value(1, made)
    dump = subprocess.run([BIN + "/pg_dump", "-Fc", c.dsn(2)], check=True,
                          stdout=subprocess.PIPE).stdout
    subprocess.run([BIN + "/pg_restore", "--clean", "--if-exists", "-d", c.dsn(3)], check=False,
                   input=dump, stderr=subprocess.DEVNULL)
    if c.value(1, made) in (before, None):
        raise AssertionError("the operator class is that of before, or missing")
    c.wait_caught_up()
    for i in c:
        equal(c.digest(i, "scene"), rows)
        equal(c.value(i, "SELECT pg_get_partkeydef('scene'::regclass)"),
              'HASH ("X" nodedb.tile_int4_20, y nodedb.tile_int4_50)')
    same_schema(c)


@needs(tiles_are_whole_and_in_order)
@long_test
def a_node_that_joins_has_it(c):
    new = c.add()
    c.execute(new, """INSERT INTO scene SELECT x, 5000, 1 FROM generate_series(-60, 59) x""")
    equal(c.value(new, 'SELECT count(*) FROM scene WHERE "X" = -7 AND y = 5000'), "1")
    c.execute(new, "SELECT nodedb.compact_array('scene')")
    in_order(c, "scene", 'floor("X" / 20.0), floor(y / 50.0)', '"X", y')
    same_everywhere(c, "scene")
    same_schema(c)


main()
