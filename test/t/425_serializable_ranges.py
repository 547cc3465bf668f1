#!/usr/bin/env python3
"""A SERIALIZABLE range read conflicts with a SERIALIZABLE change only if that is in the range.

PostgreSQL's executor is the oracle: the writer runs the reader's query before and after its change.
Group 2 is on nodes 2 and 3, so node 1 reads and writes its tables remotely.
"""
import os
import random
import sys

from harness import Error, equal, fails, fixture, long_test, main, poll, setup, test
from unprepared import unprepared
import replicas

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "../history"))
import append  # noqa: E402
from faults import Faults  # noqa: E402

setup(nodes=3, factor=2, init_options="data_groups => 2")

SEED = int(os.environ.get("HISTORY_SEED", random.randrange(1 << 30)))
SETTINGS = """SET default_transaction_isolation = serializable; SET enable_seqscan = off;
    SET enable_sort = off; SET enable_bitmapscan = off; SET jit = off; SET timezone = -11"""
BITMAP = "SET LOCAL enable_bitmapscan = on; SET LOCAL enable_indexscan = off;"
SIDES = ((2, 1), (1, 3))  # the reader's node and the writer's
COMMITS, FAILS = "ok", "40001"


@fixture
def tables(c):
    print("HISTORY_SEED=%d" % SEED, flush=True)
    replicas.wait_settled(c)
    replicas.place(c, 2, [2, 3])
    c.execute(1, """
        CREATE FUNCTION twice(int) RETURNS int IMMUTABLE LANGUAGE plpgsql
            AS 'BEGIN RETURN 2 * $1; END';
        CREATE TABLE t (id int PRIMARY KEY, room int, at int, name text, m int, n int DEFAULT 0);
        CREATE INDEX ON t (room, at DESC); CREATE INDEX ON t (lower(name));
        CREATE INDEX ON t (twice(m)); CREATE INDEX ON t (m) WHERE n = 7;
        CREATE TABLE decided (n int); CREATE TABLE elsewhere (n int);
        SELECT nodedb.place_table('t', 2), nodedb.place_table('decided', 2)""")


def connect(c, node):
    session = c.connect(node)
    session.execute(SETTINGS)
    return session


def decide(reader, table="decided"):
    try:
        reader.execute("INSERT INTO %s VALUES (1); COMMIT" % table)
        return COMMITS
    except Error as error:
        return error.sqlstate


def check(c, cases, table="decided"):
    """Each case is a read, a concurrent change, and the reader's outcome."""
    wrong = []
    for reading, writing in SIDES:
        with connect(c, reading) as reader, connect(c, writing) as writer:
            for read, change, wanted in cases:
                c.execute(2, """DELETE FROM t; INSERT INTO t SELECT i, i / 100, i, 'N' || i, i
                                FROM generate_series(100, 390, 10) i""")
                reader.execute("VACUUM (TRUNCATE off) t")
                reader.execute("BEGIN;" + read)
                writer.execute(change)
                if (got := decide(reader, table)) != wanted:
                    wrong.append("node %d: %s; then %s: %s" % (reading, read, change, got))
    equal(wrong, [])


def insert(number):
    return "INSERT INTO t VALUES ({0}, {0} / 100, {0}, 'N{0}', {0})".format(number)


def delete(number):
    return "DELETE FROM t WHERE id = %d" % number


def update(number, assignment="n = 1"):
    return "UPDATE t SET %s WHERE id = %d" % (assignment, number)


def weaker(change):
    return "BEGIN ISOLATION LEVEL READ COMMITTED; %s; COMMIT" % change


BETWEEN = "SELECT sum(n) FROM t WHERE id BETWEEN 200 AND 225"
IN_ROOM = "SELECT sum(n) FROM t WHERE room = 2 AND at >= 205 AND at < 225"
CURSOR = "DECLARE c SCROLL CURSOR FOR SELECT n FROM t WHERE id > 200 ORDER BY id;"

# A read, a change of what it has read, and a change next to that.
SHAPES = (
    (BETWEEN, insert(225), insert(226)),
    (BETWEEN, update(220), update(230)),
    (BETWEEN, update(300, "id = 201"), update(300, "id = 199")),
    (BETWEEN + " AND n > 0", update(220), update(230)),
    (BITMAP + BETWEEN, insert(225), insert(226)),
    ("SELECT count(*) FROM t WHERE id > 300", delete(310), delete(300)),
    ("SELECT max(id) FROM t", insert(391), insert(389)),
    ("SELECT n FROM t WHERE id > 200 ORDER BY id LIMIT 2", insert(219), insert(221)),
    ("SELECT n FROM t WHERE id > 380 ORDER BY id LIMIT 2", insert(999), insert(379)),
    ("SELECT n FROM t WHERE m + 0 > 200 ORDER BY id LIMIT 1", update(100), update(220)),
    (IN_ROOM, insert(205), insert(225)),
    (IN_ROOM, update(110, "room = 2, at = 210"), update(110, "at = 210")),
    ("SELECT n FROM t WHERE room = 2 ORDER BY at DESC LIMIT 1", insert(291), insert(289)),
    ("SELECT n FROM t WHERE room IN (1, 3) AND at < 305", insert(304), insert(305)),
    ("SELECT n FROM t WHERE (room, at) > (2, 250)", insert(251), insert(199)),
    ("SELECT n FROM t WHERE lower(name) = 'n201'", insert(201), insert(202)),
    ("SELECT n FROM t WHERE lower(name) = 'n200'", delete(200), delete(210)),
    (BITMAP + "SELECT count(*) FROM t WHERE lower(name) = 'n200'", delete(200), insert(201)),
    ("SELECT n FROM t ORDER BY lower(name) LIMIT 2", insert(109), insert(111)),
    ("SELECT n FROM t WHERE twice(m) < 300", update(300, "m = 149"), update(300, "m = 150")),
    ("SELECT m FROM t WHERE m < 200 AND n = 7", update(190, "n = 7"), update(200, "n = 7")),
    ("""SELECT (SELECT n FROM t WHERE id > low ORDER BY id LIMIT 1)
        FROM (VALUES (100), (300)) v (low)""", insert(109), insert(111)),
    (CURSOR + "FETCH 2 c", insert(219), insert(221)),
    (CURSOR + "FETCH 3 c; FETCH BACKWARD 2 c", insert(229), insert(199)),
    ("SAVEPOINT s; %s; ROLLBACK TO s" % BETWEEN, insert(225), insert(226)))


def both_outcomes(shapes):
    return [case for read, inside, outside in shapes
            for case in ((read, inside, FAILS), (read, outside, COMMITS))]


@test
def only_changes_in_the_range_conflict(c):
    check(c, both_outcomes(SHAPES))
    check(c, both_outcomes(SHAPES[:1]), "elsewhere")


@test
def fallbacks_miss_no_change(c):
    many_rows = "INSERT INTO t SELECT generate_series(1000, 3000);"
    many_ranges = """SELECT (SELECT sum(n) FROM t WHERE id BETWEEN i AND i + %d)
                     FROM generate_series(%d, 201, -1000) i"""
    failing = """DO $$ BEGIN PERFORM FROM t WHERE id > 200 AND 1 / (m - %d) < 9 ORDER BY id;
                 EXCEPTION WHEN division_by_zero THEN END $$"""
    check(c, [(BETWEEN, weaker(insert(201)), FAILS),
              (IN_ROOM, weaker(insert(206)), FAILS),
              (IN_ROOM, weaker(insert(306)), COMMITS),
              (BETWEEN, many_rows + insert(201), FAILS),
              (many_ranges % (0, 1001201), insert(201), FAILS),
              ("SET LOCAL nodedb.bulk_keys = 100;" + many_ranges % (200, 20201), insert(201),
               FAILS),
              (failing % 210, insert(209), FAILS),
              (failing % 230, insert(229), FAILS),
              ("SELECT sum(n) FROM t", insert(201), FAILS)])


@test
def indexes_that_a_writer_lacked(c):
    c.execute(2, "CREATE TABLE late (a int, b int, c int, d int)")
    with connect(c, 2) as reader, connect(c, 3) as writer:
        for key, command in (("a", "CREATE UNIQUE INDEX"), ("b", "CREATE INDEX"),
                             ("abs(c)", "CREATE INDEX"),
                             ("d", "SET nodedb.replicate_ddl = off; CREATE INDEX")):
            writer.execute("DELETE FROM late")
            reader.execute("BEGIN; SELECT FROM t WHERE id = 1")
            writer.execute("INSERT INTO late VALUES (1, 1, 1, 1)")
            c.execute(2, "%s ON late (%s)" % (command, key))
            read = "SELECT * FROM late WHERE %s > 0" % key
            equal("Index Cond" in str(reader.execute("EXPLAIN " + read)), True, key)
            equal(reader.execute(read), [])
            equal(decide(reader), FAILS, key)
    c.execute(2, "DROP TABLE late")


@test
def an_index_that_one_node_drops(c):
    c.execute(2, """CREATE ROLE author; ALTER FUNCTION twice OWNER TO author;
                    CREATE TYPE mood AS ENUM (); CREATE TABLE lost (a int);
                    CREATE INDEX lost_a ON lost (a)""")
    with c.connect(3, consistency="local") as repair:
        repair.execute("SET nodedb.replicate_ddl = off")
        fails("0A000", repair.execute, "DROP OWNED BY author CASCADE")
        fails("0A000", repair.execute, "DROP INDEX lost_a")
        repair.execute("ALTER TYPE mood RENAME TO mislaid")
        with unprepared(c, 2):
            c.execute(2, "SET nodedb.schema_wait = 0; CREATE DOMAIN feeling AS mood")
        poll("a stuck node", lambda: repair.execute(
            "SELECT 1 FROM nodedb.groups WHERE state = 'not applying'"))
        repair.execute("DROP INDEX lost_a; ALTER TYPE mislaid RENAME TO mood")
    c.wait_caught_up()
    c.wait_ready()
    c.execute(2, "ALTER TABLE lost SET (fillfactor = 90)")
    with connect(c, 2) as reader, connect(c, 3) as writer:
        change = "INSERT INTO lost VALUES (1)"
        for condition, write in ("a > 0", change), ("a = 1", weaker(change)):
            reader.execute("BEGIN; SELECT * FROM lost WHERE " + condition)
            writer.execute(write)
            equal(decide(reader), FAILS, condition)
    c.execute(3, "DROP TABLE lost")


@test
def a_skipped_bitmap_has_no_keys(c):
    """The first input of the BitmapAnd is empty, so the second one's text is never computed."""
    c.execute(2, """CREATE TABLE two AS SELECT (i % 40)::text a, (i / 40 % 40)::text b, i
                    FROM generate_series(1, 20000) i;
                    CREATE INDEX ON two (a); CREATE INDEX ON two (b); ANALYZE two""")
    read = "SELECT i FROM two WHERE a = (SELECT 'x') AND b = (SELECT 'y')"
    with connect(c, 2) as reader, connect(c, 3) as writer:
        reader.execute("BEGIN;" + BITMAP)
        equal("never executed" in str(reader.execute("EXPLAIN ANALYZE " + read)), True)
        writer.execute("INSERT INTO two VALUES ('x', 'y')")
        equal(decide(reader), FAILS)


@test
def planted_bugs_admit_phantoms(c):
    planted = "SET LOCAL nodedb.debug_read_bug = %s;" + BETWEEN
    check(c, [(planted % "no_fallback", weaker(insert(201)), COMMITS),
              (planted % "no_range_keys", insert(201), COMMITS)])


INTEGERS = "-32768,-257,-256,-17,-16,-2,-1,0,1,15,16,255,256,32767"
FLOATS = "-Infinity,-1e30,-1.5,-1e-30,-0,0,0.1,1,1.00,2,Infinity,NaN"
TIMES = ("-infinity,0100-01-01 BC,1999-12-31 23:59:59.999999,2000-01-01,2000-01-01 05:00,"
         "2000-01-02,2026-06-01 12:00,infinity")
STRINGS = ",A,a,a ,a\t,ab,b,z,é,€,123456789012345"
# The column's type, that of the bounds, the values, and whether every conflict must be real.
TYPES = (
    ("int2", "int8", INTEGERS, True),
    ("int8", "int8", INTEGERS + ",-9223372036854775808,9223372036854775807", True),
    ("float4", "float8", FLOATS, True),
    ("numeric", "numeric", FLOATS + ",1e400,1e-400,1.00000000000000000001", False),
    ("timestamptz", "timestamptz", TIMES, True),
    ("timestamptz", "timestamp", TIMES, False),
    ("timestamp", "date", TIMES, False),
    ("date", "timestamp", TIMES, False),
    ("time", "time", "00:00,00:00:00.000001,12:00,24:00", True),
    ("varchar", "text", STRINGS, True),
    ('char(15) COLLATE "C"', "bpchar", STRINGS, True),
    ("bytea", "bytea", r",\x00,\x0000,\xff," + ",".join("a" * n for n in range(15, 19)), False),
    ("uuid", "uuid", ",".join(a * 16 + b * 16 for a in "08f" for b in "08f"), False),
    ("interval", "interval", "-1 day,0,24 hours,1 day,1 month", False),
    ("money", "money", "-1,0,1,2", False))


def random_read(chance, values, bound_type):
    conditions = ["k %s '%s'::%s" % (chance.choice(operators), chance.choice(values), bound_type)
                  for operators in ((">", ">="), ("<", "<=")) if chance.random() < 0.6]
    return "SELECT %s FROM typed WHERE " + (" AND ".join(conditions) or "true")


def compare_type(c, chance, case, rounds):
    column_type, bound_type, values, is_exact = case
    values = values.split(",")
    orders = chance.choice((("ASC", "DESC"), ("ASC NULLS FIRST", "DESC NULLS LAST")))
    c.execute(2, """DROP TABLE IF EXISTS typed; CREATE TABLE typed (id int PRIMARY KEY, k %s);
                    CREATE INDEX ON typed (k %s); SELECT nodedb.place_table('typed', 2)"""
              % (column_type, chance.choice(orders)))
    reading, writing = chance.choice(SIDES)
    with connect(c, reading) as reader, connect(c, writing) as writer:
        for _ in range(rounds):
            has_limit = chance.random() < 0.4
            read = random_read(chance, values, bound_type) % chance.choice(("k", "k, id > -1"))
            read += " ORDER BY k %s LIMIT %s" % (chance.choice(orders), 2 if has_limit else "ALL")
            row = chance.randrange(8)
            reader.execute("BEGIN;" + read)
            before = writer.execute(read)
            change = writer.execute("DELETE FROM typed WHERE id = $1 RETURNING k", row) or \
                writer.execute("INSERT INTO typed VALUES ($1, $2) RETURNING k", row,
                               chance.choice(values + [None]))
            differs = writer.execute(read) != before
            outcome = decide(reader)
            # A row that ties with the last one under a LIMIT conflicts without showing.
            if differs or (is_exact and not has_limit):
                equal(outcome, FAILS if differs else COMMITS,
                      "%s on node %d: %s; then %s" % (column_type, reading, read, change))


@test
def conflicts_agree_with_the_executor(c):
    chance = random.Random(SEED)
    for case in TYPES:
        compare_type(c, chance, case, 15)


@long_test
def conflicts_agree_in_many_more_cases(c):
    chance = random.Random(SEED + 1)
    for case in TYPES * 2:
        compare_type(c, chance, case, 80)


class RangeLists(append.Lists):
    """An element is a row and a list is a range, so only phantoms make transactions conflict."""
    WIDTH = 10 ** 9
    ELEMENTS = "FROM element_%d WHERE place >= $1::int8 AND place < $1::int8 + %d"

    def elements(self, key):
        return self.ELEMENTS % (key % self.groups + 1, self.WIDTH)

    def read(self, connection, key):
        rows = connection.execute("SELECT number %s ORDER BY place" % self.elements(key),
                                  key * self.WIDTH)
        return [int(number) for number, in rows]

    def append(self, connection, key, number):
        connection.execute("INSERT INTO element_%d SELECT coalesce(max(place) + 1, $1), $2 %s"
                           % (key % self.groups + 1, self.elements(key)), key * self.WIDTH, number)

    def final(self, node):
        with self.cluster.connect(node) as connection:
            return {key: self.read(connection, key) for key in range(self.next_key)}


@long_test
def histories_are_serializable_under_faults(c):
    for group in 1, 2:
        c.execute(1, """CREATE TABLE element_{0} (place int8, number int);
                        CREATE INDEX ON element_{0} (place);
                        SELECT nodedb.place_table('element_{0}', {0})""".format(group))
    buggy = RangeLists(c, 2, SEED, settings=SETTINGS + ";SET nodedb.debug_read_bug = no_range_keys")
    buggy.run(4)
    equal(buggy.check(1) != [], True, "anomalies with the planted bug")
    c.execute(1, "DELETE FROM element_1; DELETE FROM element_2")
    lists = RangeLists(c, 2, SEED, settings=SETTINGS)
    faults = Faults(c, SEED, kinds=("kill", "pause", "terminate"), gap=(1, 3)).start()
    try:
        lists.run(25)
    finally:
        faults.stop()
    print(lists.summary(), faults.done, flush=True)
    equal(lists.check(1)[:10], [])
    equal(lists.committed() > 50, True, "enough commits")


main()
