#!/usr/bin/env python3
"""Values arrive exactly as they were written, and keep their meaning despite schema changes.

Group 1 is on all three nodes, and group 2 on nodes 2 and 3 only. The generator (value_generator.py)
compares with a plain server. NODEDB_CASES and NODEDB_SEED set its number of cases and its seed:

    NODEDB_CASES=15000 NODEDB_SEED=7 test/t/250_values.py generated_values_match_a_plain_server
"""
import contextlib
import functools
import os

from harness import LONG, equal, fails, long_test, main, poll, setup, skip, test
from damage import a_round, behind_its_back, wait_repaired
import plain
import pq
import replicas
import skips
import value_generator
import value_samples

setup(nodes=3, factor=2, scope="server", init_options="data_groups => 2",
      conf=["fsync = off", "nodedb.compare_rate = 1GB", "pgaudit.log = none"])  # for PostGIS
# The default gives each base type a column.
CASES = int(os.environ.get("NODEDB_CASES", 15000 if LONG else 1000))
SEED = int(os.environ.get("NODEDB_SEED", 1))


@functools.cache
def prepare(c):
    replicas.wait_settled(c)
    replicas.place(c, 2, [2, 3])
    for node in c:  # The nodes must give different OIDs to the same objects.
        c.execute(node, "CREATE TEMP TABLE shift (a text); DROP TABLE shift;" * node)


def create(c, table, columns, group=1):
    prepare(c)
    c.execute(1, "CREATE TABLE %s (%s)" % (table, columns))
    if group != 1:
        c.execute(1, "SELECT nodedb.place_table($1, $2)", table, group)


def everywhere(c, query, wanted):
    for node in c:
        equal(c.value(node, query), wanted, "node %d" % node)


def available_extensions(oracle):
    names = [name for name in value_samples.SAMPLES if name] + value_samples.OTHER_EXTENSIONS
    if CASES <= 1000:
        names.remove("postgis_raster")  # Its script takes seconds.
    there = {name for name, in oracle.execute("SELECT name FROM pg_available_extensions")}
    for name in names:
        if name not in there:
            skips.report("values of " + name, "the extension is not installed")
    return [name for name in names if name in there]


@test
def generated_values_match_a_plain_server(c):
    prepare(c)
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(plain.server(c, ["fsync = off"]))
        oracle = stack.enter_context(pq.Connection(server.dsn()))
        nodes = {i: stack.enter_context(c.connect(i)) for i in c}
        for session in (oracle, *nodes.values()):
            session.execute(value_generator.SETTINGS)
        samples = value_generator.install([oracle, nodes[1]], available_extensions(oracle))
        equal(value_generator.types_without_samples(oracle, samples), [], "types without samples")

        comparison = value_generator.Comparison(oracle, nodes, samples, [1, 2], SEED)
        comparison.run(CASES)
        replicas.place(c, 2, [1, 2])
        for table in comparison.tables:
            if table.group == 2:
                comparison.check(table, [1])
        print("seed %d: %s" % (SEED, comparison.summary()))
    a_round(c)
    replicas.place(c, 2, [2, 3])
    counts = comparison.counts
    equal(len(comparison.faults), 0, "faults")
    equal(c.execute(1, "SELECT table_name FROM nodedb.differences"), [], "differing digests")
    assert counts["rejected"] < counts["tables"] * 0.2, "PostgreSQL rejects too many statements"
    assert counts["exact"] > counts["compared"] * 0.8, "too few values are compared as bytes"


@test
def an_anonymous_row_keeps_its_own_field_types(c):
    c.execute(1, "CREATE TYPE amount AS (v numeric(10, 2), currency text)")
    create(c, "price", "a amount PRIMARY KEY", 2)
    c.execute(1, "INSERT INTO price SELECT ROW(g / 100.0, 'USD')::amount"
                 " FROM generate_series(1, 5) g")
    with c.connect(1) as session:
        session.execute("SET enable_seqscan = off")
        equal(session.execute("DELETE FROM price WHERE a <= ROW(0.026, 'USD'::text)"
                              " RETURNING (a).v"), [("0.01",), ("0.02",)])


@test
def an_index_key_keeps_its_bounding_box(c):
    """PostGIS searches for nearby geographies with a key whose box is enlarged."""
    if not c.value(1, "SELECT 1 FROM pg_available_extensions WHERE name = 'postgis'"):
        skip("PostGIS is not installed")
    c.execute(1, "CREATE EXTENSION IF NOT EXISTS postgis")
    create(c, "place", "g geography", 2)
    c.execute(1, "CREATE INDEX ON place USING gist (g)")
    c.execute(1, "INSERT INTO place SELECT ST_Point(i, 0) FROM generate_series(0, 9) i")
    everywhere(c, "SET enable_seqscan = off; SET nodedb.pushdown = off;"
                  " SELECT count(*) FROM place WHERE ST_DWithin(g, 'POINT(5 0)', 120000)", "3")


@test
def replicas_run_no_function_of_a_type(c):
    c.execute(1, """
        CREATE FUNCTION on_origin() RETURNS bool RETURN current_setting('app.origin')::bool;
        CREATE DOMAIN checked AS int CHECK (on_origin());
        CREATE FUNCTION picky_order(int, int) RETURNS int IMMUTABLE
            RETURN CASE WHEN on_origin() THEN btint4cmp($1, $2) END;
        CREATE OPERATOR CLASS picky_ops FOR TYPE int USING btree
            AS OPERATOR 1 <, OPERATOR 3 =, FUNCTION 1 picky_order(int, int);
        CREATE TYPE pickyrange AS RANGE (SUBTYPE = int, SUBTYPE_OPCLASS = picky_ops)""")
    create(c, "picky", "d checked[], m pickymultirange")
    c.execute(1, "SET app.origin = on; INSERT INTO picky VALUES ('{1}', '{(,1),[2,3],(4,)}')")
    everywhere(c, "SELECT picky::text FROM picky", '({1},"{(,1),[2,3],(4,)}")')


@test
def references_to_dropped_objects_stay_distinct(c):
    for table, key, group in (("keyed", "PRIMARY KEY", 1), ("keyless", "", 1), ("far", "", 2)):
        create(c, table, "t regclass %s, r regrole[], n int" % key, group)
    for table in ("keyed", "keyless"):
        # The same name is dropped three times in one statement.
        c.execute(1, """DO $$ BEGIN FOR i IN 1..3 LOOP
            CREATE TABLE gone (); CREATE ROLE gone;
            INSERT INTO %s VALUES ('gone', '{gone}', 0);
            DROP TABLE gone; DROP ROLE gone;
            END LOOP; END $$""" % table)
    c.execute(1, "INSERT INTO far TABLE keyed")
    for table in ("keyed", "keyless", "far"):
        nth = "t = (SELECT t FROM %s ORDER BY t::oid OFFSET %%d LIMIT 1)" % table
        c.execute(2, "UPDATE %s SET n = 7 WHERE %s" % (table, nth % 1))
        c.execute(3, "DELETE FROM %s WHERE %s" % (table, nth % 0))
        c.execute(1, "UPDATE %s SET n = n + 1" % table)
        everywhere(c, "SELECT array_agg(n ORDER BY t::oid) FROM " + table, "{8,1}")
    everywhere(c, "SELECT count(*) FROM keyed JOIN far USING (t, r, n)", "2")


@test
def a_number_that_names_an_object_on_one_node_is_found(c):
    create(c, "numbers", "t regclass, n int")
    query = "SELECT oid FROM pg_class WHERE relnamespace = 'public'::regnamespace"
    used = set(c.execute(1, "SELECT oid FROM pg_class"))
    number, = max(set(c.execute(2, query)) - used, key=lambda row: int(row[0]))
    c.execute(1, "INSERT INTO numbers SELECT $1::oid, generate_series(1, 3)", number)
    for node in (1, 2):
        c.execute(node, "DELETE FROM numbers WHERE n = $1", node)
    everywhere(c, "SELECT array_agg(n) FROM numbers", "{3}")


@test
def writers_of_a_dropped_reference_conflict(c):
    create(c, "audit", "t regclass")
    c.execute(1, "CREATE TABLE one (); CREATE TABLE two ();"
                 " INSERT INTO audit VALUES ('one'), ('two'); DROP TABLE one, two")
    delete = "DELETE FROM audit WHERE t = (SELECT %s(t::oid) FROM audit)"
    with c.connect(1) as first, c.connect(2) as second:
        first.execute("BEGIN; " + delete % "min")
        second.execute("SET lock_timeout = '200ms'")
        fails("55P03", second.execute, delete % "min")
        second.execute("RESET lock_timeout; " + delete % "max")
        first.execute("COMMIT")
    everywhere(c, "SELECT count(*) FROM audit", "0")


@test
def rows_that_release_0_6_rounded_are_found(c):
    c.execute(1, "CREATE EXTENSION IF NOT EXISTS seg")
    for table, key in (("rounded_keyed", "PRIMARY KEY"), ("rounded", "")):
        create(c, table, "s seg %s, n int" % key)
        c.execute(1, "INSERT INTO %s VALUES ('1.2345678', 0)" % table)
        c.wait_caught_up()
        for node in (2, 3):
            behind_its_back(c, node, table, "UPDATE %s SET s = s::text::seg" % table)
        c.execute(1, "UPDATE %s SET n = 1" % table)
        everywhere(c, "SELECT seg_lower(s) || ' ' || n FROM " + table, "1.2345678 1")


@test
def a_repair_restores_exact_values(c):
    c.execute(1, "CREATE EXTENSION IF NOT EXISTS seg; CREATE TYPE reading AS (s seg, t regclass)")
    create(c, "readings", "id int PRIMARY KEY, r reading")
    c.execute(1, "INSERT INTO readings VALUES (1, ROW('1.2345678', 'readings'))")
    c.wait_caught_up()
    c.expect_log("XX001|is damaged")
    behind_its_back(c, 3, "readings", "UPDATE readings SET r = r::text::reading")
    poll("the difference", lambda: a_round(c) and c.value(
        1, "SELECT 1 FROM nodedb.differing_tables WHERE table_name = 'readings'"), 120)
    wait_repaired(c, 3, "readings")
    everywhere(c, "SELECT seg_lower((r).s) || ' ' || (r).t FROM readings", "1.2345678 readings")


@test
def values_that_cannot_travel_are_refused(c):
    c.execute(1, "CREATE TYPE tablerange AS RANGE (SUBTYPE = regclass)")
    create(c, "refs", "t regclass[], n regnamespace, span tablerange")
    with c.connect(1) as session:
        session.execute("CREATE TEMP TABLE mine (a text)")
        session.execute("CREATE TABLE here () USING heap")
        for column, value in (("t", "'{mine}'"), ("t", "'{refs,here}'"),
                              ("n", "pg_my_temp_schema()"), ("span", "'[refs,refs]'")):
            fails("0A000", session.execute, "INSERT INTO refs (%s) VALUES (%s)" % (column, value))
    everywhere(c, "SELECT count(*) FROM refs", "0")


@long_test
def a_role_that_other_nodes_lack_is_refused(c):
    create(c, "members", "r regrole")
    c.execute(1, "SET nodedb.replicate_ddl = off; CREATE ROLE solo")
    poll("the nodes' roles", lambda: c.value(
        1, "SELECT count(DISTINCT node_id) FROM nodedb.node_roles") == "3", 120)
    fails("42704", c.execute, 1, "INSERT INTO members VALUES ('solo')")


CHANGES = [
    ("regclass", "'s.t'", "ALTER TABLE s.t RENAME TO old; CREATE TABLE s.t ()"),
    ("regclass[]", "'{s.t}'", "ALTER TABLE s.t SET SCHEMA other"),
    ("regclass", "'s.t'", "ALTER SCHEMA s RENAME TO renamed"),
    ("regclass", "'s.t'", "DROP TABLE s.t CASCADE"),
    ("regprocedure", "'s.f(s.t)'", "ALTER TABLE s.t RENAME TO old"),
    ("aclitem", "'someone=r/postgres'", "ALTER ROLE someone RENAME TO another"),
    ("s.t", "ROW(1, 2)", "ALTER TABLE s.t ADD c int"),
    ("s.t[]", "ARRAY[ROW(1, 2)::s.t]", "ALTER TABLE s.t DROP b, ADD b int"),
]


def reset_objects(c, column, group):
    c.execute(1, """
        DROP TABLE IF EXISTS job; DROP SCHEMA IF EXISTS s, other, renamed CASCADE;
        DROP ROLE IF EXISTS someone, another;
        CREATE SCHEMA s; CREATE SCHEMA other; CREATE TABLE s.t (a int, b int); CREATE ROLE someone;
        CREATE FUNCTION s.f(s.t) RETURNS int RETURN 1""")
    create(c, "job", "v " + column, group)


@test
def a_change_before_the_commit_fails_the_writer(c):
    with c.connect(1) as writer:
        for number, (column, value, change) in enumerate(CHANGES):
            reset_objects(c, column, 1 + number % 2)
            writer.execute("BEGIN; INSERT INTO job VALUES (%s)" % value)
            # A rollback must not end the check of earlier values.
            if number == 0:
                writer.execute("SAVEPOINT p; INSERT INTO job VALUES ('job'); ROLLBACK TO p")
            c.execute(1 + number % 3, change)
            fails("40001", writer.execute, "COMMIT")
            everywhere(c, "SELECT count(*) FROM job", "0")


@test
def a_change_during_the_commit_is_a_conflict(c):
    def resume():
        c.execute(1, "SELECT nodedb.continue_from('before-propose')")

    with c.connect(1) as writer:
        for number in (0, 5, 6):
            column, value, change = CHANGES[number]
            reset_objects(c, column, 1 + number % 2)
            writer.execute("SET nodedb.stop_at = 'before-propose'")
            writer.execute("BEGIN; INSERT INTO job VALUES (%s)" % value)
            writer.send("COMMIT")
            poll("the commit to stop", lambda: c.value(1, "SELECT pid FROM nodedb.stop_events"))
            c.execute(2, change)
            resume()
            fails("40001", writer.result)
            everywhere(c, "SELECT count(*) FROM job", "0")


@test
def other_changes_do_not_fail_the_writer(c):
    reset_objects(c, "regclass", 1)
    c.execute(1, "CREATE TYPE s.size AS ENUM ('small'); ALTER TABLE job ADD e s.size")
    with c.connect(1) as writer:
        writer.execute("SET nodedb.stop_at = 'before-propose'")
        writer.execute("BEGIN; INSERT INTO job VALUES ('s.t', 'small')")
        writer.send("COMMIT")
        poll("the commit to stop", lambda: c.value(1, "SELECT pid FROM nodedb.stop_events"))
        c.execute(2, "ALTER TABLE s.t ADD c int; ALTER TABLE s.t OWNER TO someone;"
                     " ALTER TYPE s.size ADD VALUE 'large'; DROP SCHEMA other")
        c.execute(1, "SELECT nodedb.continue_from('before-propose')")
        writer.result()
    everywhere(c, "SELECT job::text FROM job", "(s.t,small)")


@test
def a_transaction_can_change_what_its_values_use(c):
    for group in (1, 2):
        reset_objects(c, "regclass, r s.t", group)
        c.execute(1, """
            BEGIN; INSERT INTO job VALUES ('s.t', ROW(1, 2));
            SAVEPOINT p; ALTER TABLE s.t RENAME TO never; INSERT INTO job VALUES ('s.never');
            ROLLBACK TO p;
            ALTER TABLE s.t RENAME TO old; CREATE TABLE s.t (); ALTER TABLE s.old DROP a, ADD c int;
            INSERT INTO job VALUES ('s.t', ROW(3, 4)); COMMIT""")
        everywhere(c, "SELECT string_agg(v || ' ' || r::text, ' ' ORDER BY r) FROM job",
                   "s.old (2,) s.t (3,4)")


@test
def a_command_cannot_rename_what_its_event_trigger_stored(c):
    reset_objects(c, "regclass", 1)
    with c.connect(1) as session:
        session.execute("""
            BEGIN;
            CREATE FUNCTION s.note() RETURNS event_trigger LANGUAGE plpgsql
                AS $$ BEGIN INSERT INTO job VALUES (to_regclass('s.t')); END $$;
            CREATE EVENT TRIGGER note ON ddl_command_start EXECUTE FUNCTION s.note()""")
        fails("0A000", session.execute, "ALTER TABLE s.t RENAME TO old")


main()
