#!/usr/bin/env python3
"""Values arrive exactly as they were written, and keep their meaning despite schema changes.

Group 1 is on all three nodes, and group 2 on nodes 2 and 3 only. The generator (value_generator.py)
compares with a plain server. NODEDB_CASES and NODEDB_SEED set its number of cases and its seed:

    NODEDB_CASES=15000 NODEDB_SEED=7 test/t/250_values.py generated_values_match_a_plain_server
"""
import contextlib
import functools
import os
import subprocess

from harness import LONG, Cluster, equal, fails, long_test, main, poll, setup, skip, test
from cluster import as_postgres
from damage import a_round, behind_its_back, wait_repaired
from scenario import BIN, Session, local, release, stop_applier, stopped
import plain
import pq
import replicas
import skips
import value_generator
import value_samples

setup(nodes=3, factor=2, init_options="data_groups => 2",
      fresh="the tests bring the nodes' OID counters to the same numbers",
      conf=["fsync = off", "nodedb.compare_rate = 1GB", "pgaudit.log = none"])  # for PostGIS
# The default gives each base type a column.
CASES = int(os.environ.get("NODEDB_CASES", 15000 if LONG else 1000))
SEED = int(os.environ.get("NODEDB_SEED", 1))


@functools.cache
def prepare(c):
    replicas.wait_settled(c)
    replicas.place(c, 2, [2, 3])
    # A value that names nothing prints as a different number on each node.
    c.expect_difference(r"^(keyed|keyless|far|numbers|loose|apart|future|restored|kept|kept_far"
                        r"|audit|refs|members)$")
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


def advance_oids(c, node):
    """Put this node's OID counter ahead of the others."""
    newest = "CREATE TEMP TABLE shift (); SELECT 'shift'::regclass::oid"
    highest = max(int(c.value(i, newest)) for i in c)
    while int(c.value(node, newest)) < highest + 50:
        c.execute(node, "CREATE TEMP TABLE shift (a text); DROP TABLE shift;" * 9)


def number_used_on(c, node):
    """An OID that only this node has given to a replicated table."""
    advance_oids(c, node)
    c.execute(1, "CREATE TABLE taken%d ()" % node)
    return c.value(node, "SELECT 'taken%d'::regclass::oid" % node)


NAMED = "SELECT string_agg(n || ':' || (c.oid IS NOT NULL), ' ' ORDER BY n)" \
        " FROM %s LEFT JOIN pg_class c ON c.oid = t"


@test
def a_number_names_nothing_on_any_node(c):
    for table, key, group in (("numbers", "PRIMARY KEY", 1), ("loose", "", 1), ("apart", "", 2)):
        create(c, table, "t regclass %s, n int" % key, group)
    number = number_used_on(c, 2)
    for table in ("numbers", "loose", "apart"):
        c.execute(1, "INSERT INTO %s VALUES ($1::oid, 1), ('taken2', 2)" % table, number)
        for node in c:
            c.execute(node, "UPDATE %s SET n = n + 2" % table)
        everywhere(c, NAMED % table, "7:false 8:true")
    equal(c.value(1, "SELECT t FROM numbers WHERE n = 7"), number)
    fails("23505", c.execute, 2, "INSERT INTO numbers SELECT * FROM apart WHERE n = 7")
    # Node 1 has no replica of this row, so it chooses an OID while it reads.
    c.execute(3, "INSERT INTO apart VALUES ($1::oid, 9)", number_used_on(c, 1))
    c.execute(1, "INSERT INTO numbers SELECT * FROM apart WHERE n = 9")
    everywhere(c, "SELECT count(*) FROM numbers JOIN apart USING (t, n)", "3")
    everywhere(c, NAMED % "numbers", "7:false 8:true 9:false")


@test
def a_stored_number_is_not_given_to_a_later_object(c):
    create(c, "future", "t regclass PRIMARY KEY, n int")
    start = max(int(c.value(i, "SELECT max(oid) FROM pg_class")) for i in c)
    c.execute(1, "INSERT INTO future SELECT $1::int + n, 0 FROM generate_series(1, 99) n", start)
    c.execute(1, "CREATE TABLE later (); INSERT INTO future VALUES ('later', 1)")
    everywhere(c, "SELECT sum(n) || '/' || count(*) FROM future JOIN pg_class ON oid = t", "1/1")


@test
def a_commit_that_records_a_number_does_not_block_an_earlier_one(c):
    create(c, "recorded", "t regclass")
    insert = "INSERT INTO recorded VALUES ('3900000000'), ('%d')"
    c.wait_caught_up()
    with Session(c, 3, "SET nodedb.read_consistency = local") as session:
        stop_applier(c, 3, "apply-read")
        try:
            c.execute(1, insert % 3_900_000_001)
            stopped(c, 3, "apply-read")
            session.start(insert % 3_900_000_002)
            poll("the second commit", lambda: c.value(1, "SELECT count(*) FROM recorded") == "4")
        finally:
            stop_applier(c, 3, "")
            release(c, 3, "apply-read")
        equal(session.end(), "ok")
    everywhere(c, "SELECT count(*) || '/' || count(DISTINCT t) FROM recorded", "4/3")
    everywhere(c, "SELECT count(*) FROM pg_seclabel"
                  " WHERE provider LIKE 'nodedb dropped OID 390000000_'", "3")


@long_test
def a_high_number_is_not_given_to_a_later_object(_):
    """Each node's counter reaches the numbers, as if it had used that many OIDs meanwhile."""
    with Cluster(3) as c:
        c.execute(1, "CREATE TABLE high (t regclass PRIMARY KEY, n int)")
        insert = "INSERT INTO high SELECT $1::int8 + n, 0 FROM generate_series(1, 99) n"
        for start in (3_050_000_000, 3_100_000_000):
            c.execute(1, insert, start)
        for node, start in ((3, 3_100_000_000), (2, 3_050_000_000)):
            c.wait_caught_up()
            c.stop(node)
            subprocess.run([BIN + "/pg_resetwal", "-o", str(start), c.servers[node].data],
                           check=True, stdout=subprocess.DEVNULL, cwd="/", **as_postgres())
            if node == 3:  # It meets the number while it catches up.
                c.execute(1, "CREATE TABLE later3 (a text)")
            c.start(node)
            c.wait_ready()
        fails("40001", c.execute, 1, "CREATE TABLE later2 (a text)")
        c.execute(1, "CREATE TABLE later2 (a text)")
        c.execute(1, insert, c.value(3, "SELECT 'later2'::regclass::oid::int8 + 10"))
        c.execute(3, "; ".join("CREATE TABLE near%d (a text)" % i for i in range(5)))
        for node in c:
            c.execute(node, "UPDATE high SET n = n + 1")
        everywhere(c, "SELECT sum(n) || '/' || count(oid) FROM high LEFT JOIN pg_class ON oid = t",
                   "891/0")


@test
def a_dump_with_references_to_dropped_objects_restores(c):
    """The dump's numbers are here the OIDs of a TOAST table and its index."""
    create(c, "restored", "t regclass PRIMARY KEY, n int, note text")
    insert = "INSERT INTO restored " \
             "SELECT unnest(ARRAY[indrelid, indexrelid]), unnest('{1,2}'::int[])" \
             " FROM pg_index JOIN pg_class c ON reltoastrelid = indrelid WHERE relname = 'restored'"
    fails("0A000", c.execute, 1, insert)
    c.execute(1, "SET check_function_bodies = off; " + insert)
    for node in c:
        c.execute(node, "UPDATE restored SET n = n + 2")
    equal(c.value(2, NAMED % "restored"), "7:false 8:false")
    dump = subprocess.run([BIN + "/pg_dump", "-t", "restored", c.dsn(2)], check=True,
                          stdout=subprocess.PIPE).stdout
    c.execute(1, "DROP TABLE restored")
    subprocess.run([BIN + "/psql", "-Xq", "-v", "ON_ERROR_STOP=1", c.dsn(3)], input=dump,
                   check=True, stdout=subprocess.DEVNULL)
    c.execute(2, "DELETE FROM restored WHERE n = 7")
    everywhere(c, "SELECT sum(n) FROM restored", "8")


@test
def a_restore_stores_a_number_that_has_a_stand_in(c):
    """Node 1 replaces the OIDs of its two local tables. One of them is gone at the restore."""
    for table, group in (("displaced", 1), ("displaced_far", 2)):
        create(c, table, "t regclass PRIMARY KEY, n int", group)
        advance_oids(c, 1)
        c.execute(1, "CREATE TABLE gone () USING heap; CREATE TABLE stays () USING heap")
        numbers = c.execute(1, "SELECT 'gone'::regclass::oid, 'stays'::regclass::oid")[0]
        insert = "INSERT INTO %s VALUES ('%s', 0), ('%s', 0)" % (table, *numbers)
        c.execute(2, insert)
        c.execute(1, "SELECT txid_current(), t FROM " + table)  # records the stand-ins
        c.execute(1, "DROP TABLE gone")
        with c.connect(1) as session:
            session.execute("SET check_function_bodies = off; BEGIN; " + insert)
            equal(session.execute("SELECT t::oid FROM %s ORDER BY 1 LIMIT 2" % table),
                  [(number,) for number in numbers])
            session.execute("COMMIT")
        for node in c:
            c.execute(node, "UPDATE %s SET n = n + 1" % table)
        c.execute(1, "DROP TABLE stays")
        fails("23505", c.execute, 1, insert)
        everywhere(c, "SELECT sum(n) || '/' || count(DISTINCT t) FROM " + table, "12/4")
        c.execute(3, "DELETE FROM " + table)


@long_test
def unused_tokens_are_removed(c):
    create(c, "kept", "t regclass[] PRIMARY KEY, n int")
    create(c, "kept_far", "t regclass[], n int", 2)
    c.execute(1, """
        CREATE TABLE a (); CREATE TABLE b (); CREATE TABLE forgotten ();
        INSERT INTO kept VALUES ('{a}', 1); INSERT INTO kept_far VALUES ('{b}', 2)""")
    forgotten = {i: c.value(i, "SELECT 'forgotten'::regclass::oid") for i in c}
    c.execute(1, "DROP TABLE a, b, forgotten")
    before = [c.value(i, "SELECT t FROM kept") for i in c]

    churn = "DO $$ BEGIN FOR i IN 1..256 LOOP CREATE SCHEMA x; DROP SCHEMA x; END LOOP; END $$"
    is_recorded = "SELECT 1 FROM pg_seclabel WHERE provider = 'nodedb dropped OID ' || $1::text"
    assert c.value(2, is_recorded, forgotten[2])

    def is_swept():
        c.execute(1, churn)
        return not any(c.value(i, is_recorded, forgotten[i]) for i in c)

    poll("a sweep on every node", is_swept, 120)
    equal([c.value(i, "SELECT t FROM kept") for i in c], before)
    c.execute(2, "INSERT INTO kept VALUES (ARRAY[$1::oid], 4)", forgotten[2])
    c.execute(3, "INSERT INTO kept TABLE kept_far")
    for node in c:
        c.execute(node, "UPDATE kept SET n = n * 10; UPDATE kept_far SET n = n * 10")
    everywhere(c, "SELECT sum(n) || '/' || count(kept_far) FROM kept"
                  " LEFT JOIN kept_far USING (t, n)", "7000/1")
    a_round(c)
    equal(c.execute(1, "SELECT table_name FROM nodedb.differences"), [], "differing digests")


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


@long_test
def padding_bytes_make_no_difference(c):
    """PostGIS leaves a part of each box2d uninitialized."""
    if not c.value(1, "SELECT 1 FROM pg_available_extensions WHERE name = 'postgis'"):
        skip("PostGIS is not installed")
    c.execute(1, "CREATE EXTENSION IF NOT EXISTS postgis")
    create(c, "boxes", "n int, b box2d, g geometry, t text, s box2d GENERATED ALWAYS AS"
                       " (box2d(ST_Point(n, n))) STORED")
    c.execute(1, "INSERT INTO boxes SELECT n, 'BOX(0 0,1 1)', ST_Point(n, 2), 'BOX(0 0,3 3)'"
                 " FROM generate_series(1, 3) n")
    for change in ("ADD d box2d DEFAULT 'BOX(1 1,2 2)'",
                   "ADD e box2d[] DEFAULT '{\"BOX(1 1,2 2)\"}'",
                   "ALTER g TYPE box2d", "ALTER t TYPE box2d USING t::box2d",
                   "ADD f box2d GENERATED ALWAYS AS (box2d(ST_Point(n, 5))) STORED"):
        c.execute(1, "ALTER TABLE boxes " + change)
        a_round(c)
        equal(c.execute(1, "SELECT table_name FROM nodedb.differences"), [], change)
    for node in c:
        c.execute(node, "UPDATE boxes SET n = n + 10 WHERE n = $1", node)
    c.execute(2, "DELETE FROM boxes WHERE n = 11")
    everywhere(c, "SELECT sum(n) FROM boxes", "25")


@long_test
def whatever_nesting_the_origin_accepts_is_applied(c):
    prepare(c)
    c.execute(1, """CREATE SCHEMA deep; CREATE TYPE deep.t0 AS (a int); DO $$ BEGIN
        FOR i IN 1..520 LOOP EXECUTE format('CREATE TYPE deep.t%s AS (a deep.t%s)', i, i - 1);
        END LOOP; END $$""")
    create(c, "nested", "id int PRIMARY KEY, v deep.t511, w deep.t520, j jsonb")
    nest = "json_populate_record(NULL::deep.t{0}, (repeat('{{\"a\":', {0} + 1) || 1" \
           " || repeat('}}', {0} + 1))::json)"
    fails("54001", c.execute, 1, "INSERT INTO nested (id, w) VALUES (0, %s)" % nest.format(520))
    c.execute(1, "INSERT INTO nested (id, v) VALUES (0, %s)" % nest.format(511))
    c.execute(1, "CREATE INDEX ON nested USING gin (j); CREATE INDEX ON nested USING hash (j)")
    c.execute(1, """DO $$ BEGIN FOR i IN 1..1000 LOOP BEGIN
        INSERT INTO nested (id, j)
            VALUES (i, (repeat('[', i * 500) || repeat(']', i * 500))::jsonb);
        EXCEPTION WHEN statement_too_complex THEN RETURN; END; END LOOP; END $$""")
    query = "SELECT count(j) || md5(string_agg(concat(j, to_json(v)), '' ORDER BY id)) FROM nested"
    assert not c.value(1, query).startswith("0")
    everywhere(c, query, c.value(1, query))
    c.execute(1, "DROP TABLE nested; DROP SCHEMA deep CASCADE")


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
def a_stored_index_keeps_its_oid(c):
    create(c, "indexed", "id int PRIMARY KEY, code int UNIQUE")
    create(c, "todo", "indexes regclass[], done bool")
    c.execute(1, "INSERT INTO todo VALUES ('{indexed_pkey}', false)")
    everywhere(c, "SELECT count(*) FROM todo", "1")
    for node, target in enumerate(("INDEX indexed_pkey", "TABLE indexed", "SCHEMA public"), 1):
        fails("0A000", c.execute, node, "REINDEX (CONCURRENTLY) " + target)
    with c.connect(1) as session:
        session.execute("REINDEX INDEX CONCURRENTLY indexed_code_key")
        session.execute("REINDEX TABLE indexed")
        c.execute(1, "UPDATE todo SET done = true")
    insert = "INSERT INTO todo VALUES ('{indexed_code_key}', true)"
    with c.connect(1) as writer, Session(c, 1, "SET nodedb.maintenance_wait = '1h'") as rebuild:
        writer.execute("BEGIN; INSERT INTO indexed VALUES (1)")
        rebuild.start("REINDEX INDEX CONCURRENTLY indexed_code_key")
        poll("the rebuild", lambda: c.value(1, "SELECT to_regclass('indexed_code_key_ccnew')"))
        fails("55006", c.execute, 1, insert)
        for node in 1, 2:
            fails("55006", c.execute, node,
                  "ALTER TABLE todo ADD i regclass DEFAULT 'indexed_code_key'")
        c.execute(2, insert)
        equal(rebuild.end(), "57014")
    everywhere(c, "SELECT string_agg(indexes::text, '' ORDER BY indexes::text) FROM todo"
                  " WHERE done", "{indexed_code_key}{indexed_pkey}")
    c.execute(1, "DROP TABLE todo, indexed")


@test
def an_index_in_a_definition_keeps_its_oid(c):
    create(c, "named", "id int PRIMARY KEY, parent int REFERENCES named")
    index = "'named_pkey'::regclass"
    holders = (("VIEW", f"AS SELECT pg_relation_size({index})"),
               ("VIEW", "AS SELECT '{named_pkey}'::regclass[]"),
               ("TABLE", f"(i regclass DEFAULT {index})"),
               ("TABLE", f"(i regclass CHECK (i <> {index}))"),
               ("FUNCTION", f"() RETURNS regclass RETURN {index}"))
    for kind, definition in holders:
        c.execute(1, f"CREATE {kind} holder {definition}")
        fails("0A000", c.execute, 2, "REINDEX TABLE CONCURRENTLY named")
        c.execute(1, f"DROP {kind} holder")
    c.execute(2, "REINDEX TABLE CONCURRENTLY named")
    with c.connect(1) as writer, Session(c, 1) as rebuild:
        writer.execute("BEGIN; INSERT INTO named VALUES (1)")
        rebuild.start("REINDEX INDEX CONCURRENTLY named_pkey")
        poll("the rebuild", lambda: c.value(1, "SELECT to_regclass('named_pkey_ccnew')"))
        for node in 1, 2:
            c.execute(node, "CREATE OR REPLACE VIEW harmless AS SELECT 'pg_class'::regclass")
            for kind, definition in holders:
                fails("55006", c.execute, node, f"CREATE {kind} holder {definition}")
        c.execute(2, "CREATE TABLE holder AS SELECT " + index)
        equal(rebuild.end(), "57014")
    c.execute(1, "DROP TABLE holder, named")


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
    c.execute(1, "SET nodedb.replicate_ddl = off; DROP ROLE solo")


CHANGES = [
    ("regclass", "'s.t'", "ALTER TABLE s.t RENAME TO old; CREATE TABLE s.t ()"),
    ("regclass[]", "'{s.t}'", "ALTER TABLE s.t SET SCHEMA other"),
    ("regclass", "'s.t'", "ALTER SCHEMA s RENAME TO renamed"),
    ("regclass", "'s.t'", "DROP TABLE s.t CASCADE"),
    ("regprocedure", "'s.f(s.t)'", "ALTER TABLE s.t RENAME TO old"),
    ("aclitem", "'someone=r/postgres'", "ALTER ROLE someone RENAME TO another"),
    ("s.t", "ROW(1, 2)", "ALTER TABLE s.t ADD c int"),
    ("s.t[]", "ARRAY[ROW(1, 2)::s.t]", "ALTER TABLE s.t DROP b, ADD b int"),
    ("s.t", "ROW(1, 2)", "ALTER TABLE s.t RENAME TO old; ALTER TABLE s.old ADD c int"),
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
        for number in (0, 5, 6, 8):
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
def names_that_are_swapped_back_during_a_replay_keep_their_meaning(c):
    swap = "ALTER TABLE s.t RENAME TO x; ALTER TABLE s.u RENAME TO t; ALTER TABLE s.x RENAME TO u"
    reset_objects(c, "regclass, pad text", 1)
    c.execute(1, "CREATE TABLE s.u ()")
    c.wait_caught_up()
    stop_applier(c, 2, "bulk-read")
    with c.connect(1) as writer:
        writer.execute("BEGIN; INSERT INTO job SELECT 's.t', repeat('x', 1000)"
                       " FROM generate_series(1, 5000)")
        stopped(c, 2, "bulk-read")
        stop_applier(c, 2, "")
        c.execute(2, swap)
        release(c, 2, "bulk-read")
        # The origin may have sent only one chunk before its statement ended.
        poll("the replay", lambda: local(c, 2, "SELECT pg_relation_size('job') > 0") == "t")
        c.execute(2, swap)
        writer.execute("COMMIT")
    everywhere(c, "SELECT count(*) FROM job WHERE v = 's.t'::regclass", "5000")


@test
def other_changes_do_not_fail_the_writer(c):
    reset_objects(c, "regclass", 1)
    c.execute(1, "CREATE TYPE s.size AS ENUM ('small'); ALTER TABLE job ADD e s.size[];"
                 " CREATE TYPE s.pair AS (a int, b int); ALTER TABLE job ADD p s.pair;"
                 " CREATE TYPE other.fit AS ENUM ('small'); CREATE TABLE other.t ()")
    with c.connect(1) as writer:
        writer.execute("SET nodedb.stop_at = 'before-propose'")
        writer.execute("BEGIN; INSERT INTO job VALUES ('s.t', '{small}', (1, 2))")
        c.execute(3, "ALTER TYPE s.size RENAME TO fit")
        writer.send("COMMIT")
        poll("the commit to stop", lambda: c.value(1, "SELECT pid FROM nodedb.stop_events"))
        c.execute(2, "ALTER TABLE s.t ADD c int; ALTER TABLE s.t OWNER TO someone;"
                     " ALTER TYPE s.fit ADD VALUE 'large';"
                     " ALTER TYPE other.fit RENAME VALUE 'small' TO 'tiny';"
                     " DROP SCHEMA other CASCADE")
        c.execute(1, "SELECT nodedb.continue_from('before-propose')")
        writer.result()
    everywhere(c, "SELECT job::text FROM job", '(s.t,{small},"(1,2)")')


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
def a_command_renames_what_its_event_trigger_stored(c):
    reset_objects(c, "regclass", 1)
    with c.connect(1) as session:
        session.execute("""
            BEGIN;
            CREATE FUNCTION s.note() RETURNS event_trigger LANGUAGE plpgsql
                AS $$ BEGIN INSERT INTO job VALUES (to_regclass('s.t')); END $$;
            CREATE EVENT TRIGGER note ON ddl_command_start EXECUTE FUNCTION s.note()""")
        session.execute("ALTER TABLE s.t RENAME TO old; DROP EVENT TRIGGER note; COMMIT")
    everywhere(c, "SELECT string_agg(v::text, ' ') FROM job", "s.old")


main()
