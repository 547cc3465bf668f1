#!/usr/bin/env python3
"""No index stops an applier: the node sets the index aside, stores the row and rebuilds the index.

Node 1 writes, and node 3 gets the errors. Expression indexes get their values from the origin.
"""
import functools
import os
import re
import threading

from harness import Error, equal, fails, long_test, main, needs, poll, same_everywhere, setup, test
from damage import behind_its_back, wait_repaired
from postgres import MAJOR
from scenario import (SECONDS, SKIP_LOCKS, Session, local, make, metric, rebuild_from_copy,
                      release, same_schema, stop_applier, stopped, wait_until_blocked)

setup(nodes=3, conf=["nodedb.compare_rate = 1GB", "autovacuum = off"])

FAILING = 3
SET_ASIDE = "55000"
# Each index, and a condition that it can answer for every row.
INDEXES = {
    "t_pkey": (None, "id > 0"),
    "t_code": ("UNIQUE INDEX t_code ON t (code)", "code > 0"),
    "t_place": (None, "place > 0"),
    "t_span": (None, "span && '(,)'"),
    "t_hash": ("INDEX t_hash ON t USING hash (kind)", "kind = 'a'"),
    "t_gin": ("INDEX t_gin ON t USING gin (tags)", "tags @> '{0}'"),
    "t_spgist": ("INDEX t_spgist ON t USING spgist (name)", "name ^@ 'N'"),
    "t_brin": ("INDEX t_brin ON t USING brin (amount)", "amount > 0"),
    "t_lower": ("INDEX t_lower ON t (lower(name)) WHERE kind = 'a'",
                "lower(name) > '' AND kind = 'a'"),
}
TABLE = """CREATE TABLE t (id int PRIMARY KEY, code int, place int, span int4range, kind text,
               tags int[], name text, amount int, CONSTRAINT t_place UNIQUE (place) DEFERRABLE,
               CONSTRAINT t_span EXCLUDE USING gist (span WITH &&))"""
ROWS = """INSERT INTO t SELECT g, g, g, int4range(g, g + 1), 'a', ARRAY[0, g], 'N' || g, g
          FROM generate_series(%d, %d) g"""
# The comparison function of an operator class fails where trap.state is set to an SQLSTATE.
TRAP = """
    CREATE FUNCTION spring() RETURNS int LANGUAGE plpgsql AS $$
    BEGIN
        IF current_setting('trap.state', true) <> '' THEN
            RAISE 'the trap has sprung' USING ERRCODE = current_setting('trap.state');
        END IF;
        RETURN 0;
    END $$;
    CREATE FUNCTION trapped(int) RETURNS int IMMUTABLE LANGUAGE sql
        AS 'SELECT $1 + public.spring()';
    CREATE FUNCTION compare(int, int) RETURNS int IMMUTABLE LANGUAGE sql
        AS 'SELECT btint4cmp($1, $2) + public.spring()';
    CREATE OPERATOR CLASS trapped_ops FOR TYPE int USING btree AS
        OPERATOR 1 <, OPERATOR 2 <=, OPERATOR 3 =, OPERATOR 4 >=, OPERATOR 5 >,
        FUNCTION 1 compare(int, int)"""


def configure(c, name, value, node=FAILING):
    """Change a setting of a node, and wait until its processes have been told."""
    c.servers[node].configure("%s = '%s'" % (name, value))
    local(c, node, "SELECT pg_reload_conf()")
    poll("the reload", lambda: local(c, node, "SELECT current_setting($1, true)", name)
         == str(value), SECONDS, 0.01)


def set_aside(c, columns="index_name"):
    return [",".join(row) for row in c.execute(
        FAILING, "SELECT %s FROM nodedb.set_aside_indexes ORDER BY index_name::text" % columns)]


def total(c, node=FAILING):
    return metric(c, node, "nodedb_indexes_set_aside_total")


def wait_rebuilt(c):
    poll("the rebuild", lambda: not set_aside(c), 60)


def cleans_up(function):
    """If the test fails, leave no cause of errors and no index that is set aside to later tests."""
    @functools.wraps(function)
    def run(c):
        try:
            function(c)
        except Exception:
            if FAILING not in c.running():
                c.start(FAILING)
            c.wait_ready()
            configure(c, "trap.state", "")
            configure(c, "nodedb.debug_fail_index_insertion", 0)
            c.wait_caught_up()
            for table in set(set_aside(c, "table_name")):
                make(c, "DROP TABLE " + table)
            raise
    return run


def by_index(c, node, table, index, condition):
    """Count the rows that the index finds."""
    query = "SELECT count(*) FROM %s WHERE %s" % (table, condition)
    with c.connect(node) as session:
        session.execute("SET enable_seqscan = off; SET jit = off")
        plan = str(session.execute("EXPLAIN " + query))
        assert index in plan, plan
        return session.value(query)


def fail_each_insertion(c, change, rows):
    """Call change(number) once for each insertion that it causes, and let that insertion fail."""
    make(c, "DROP TABLE IF EXISTS t", TABLE,
         *("CREATE " + command for command, _ in INDEXES.values() if command), ROWS % (1, 50))
    start = len(c.log(FAILING))
    for number in range(1, rows * len(INDEXES) + 1):
        before = total(c)
        configure(c, "nodedb.debug_fail_index_insertion", number)
        c.execute(1, change(number))
        c.wait_caught_up()
        equal(total(c), before + 1, "indexes set aside by insertion %d" % number)
        configure(c, "nodedb.debug_fail_index_insertion", 0)
        same_everywhere(c, "t")
        wait_rebuilt(c)
    count = c.value(1, "SELECT count(*) FROM t")
    for index, (_, condition) in INDEXES.items():
        for message in ("is set aside", "has been rebuilt"):
            equal(c.log(FAILING)[start:].count("index public.%s %s" % (index, message)), rows,
                  index + " " + message)
        equal(by_index(c, FAILING, "t", index, condition), count, index)
    equal(total(c, 2), 0, "indexes set aside on the other replica")


@test
@cleans_up
def each_index_fails_in_an_insert(c):
    fail_each_insertion(c, lambda number: ROWS % (100 + number, 100 + number), 1)


@long_test
@cleans_up
def each_index_fails_in_a_batch_and_an_update(c):
    fail_each_insertion(c, lambda number: ROWS % (100 + 2 * number, 101 + 2 * number), 2)
    fail_each_insertion(c, lambda number: "UPDATE t SET id = id + 1000 WHERE id = %d" % number, 1)


@test
def origin_sends_the_values_of_expressions(c):
    make(c, """CREATE FUNCTION scoped(text) RETURNS text IMMUTABLE LANGUAGE plpgsql AS
               $$BEGIN RETURN current_setting('app.tenant') || $1; END$$""",
         "CREATE TYPE mood AS ENUM ('7a', '7b', '7c')",
         "CREATE FUNCTION mood(text) RETURNS mood IMMUTABLE LANGUAGE sql"
         " AS 'SELECT $1::public.mood'",
         """CREATE TABLE e (id int PRIMARY KEY, v text, n int, note int,
                            CONSTRAINT e_apart EXCLUDE USING hash (scoped(v || id) WITH =))""",
         "CREATE INDEX e_value ON e (scoped(v), n, mood(scoped(v)), nullif(v, 'a'))",
         "CREATE INDEX e_part ON e (n) WHERE scoped(v) = '7b'")
    before = total(c)
    with c.connect(1) as session:
        session.execute("SET app.tenant = 7")
        session.execute("INSERT INTO e VALUES (1, 'a', 0), (2, 'b', 0), (3, 'a', 0)")
        session.execute("BEGIN; SAVEPOINT s; INSERT INTO e VALUES (4, 'b', 0); ROLLBACK TO s;"
                        " UPDATE e SET v = 'b' WHERE id = 3; DELETE FROM e WHERE id = 2; COMMIT")
        session.execute("INSERT INTO e VALUES (1, 'c', 0) ON CONFLICT (id) DO UPDATE SET v = 'c'")
    make(c, "ALTER TABLE e DROP CONSTRAINT e_apart")
    c.execute(2, "UPDATE e SET note = 1")  # a HOT update needs no setting
    fails("42704", c.execute, 2, "UPDATE e SET n = 1")
    for i in c:
        equal(by_index(c, i, "e", "e_value", "scoped(v) = '7c' AND mood(scoped(v)) = '7c'"), "1")
        equal(by_index(c, i, "e", "e_part", "n = 0 AND scoped(v) = '7b'"), "1")
    equal(total(c), before)


@test
def expressions_are_evaluated_once(c):
    make(c, """CREATE FUNCTION loud(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS
               $$BEGIN RAISE LOG 'loud % evaluated', $1; RETURN $1; END$$""",
         "CREATE TABLE o (id int PRIMARY KEY, n int) PARTITION BY HASH (id)",
         "CREATE TABLE o1 PARTITION OF o FOR VALUES WITH (MODULUS 1, REMAINDER 0)",
         "CREATE INDEX o_n ON o1 (loud(n)) WHERE loud(id) > 1")
    c.execute(1, "INSERT INTO o VALUES (1, 11), (2, 12), (3, 13); UPDATE o SET n = 14 WHERE id = 3")
    c.wait_caught_up()
    equal([c.log(1).count("loud %d evaluated" % n) for n in (1, 2, 3, 11, 12, 13, 14)],
          [1, 1, 2, 0, 1, 1, 1])
    assert "loud 2 evaluated" not in c.log(FAILING)
    c.execute(1, "INSERT INTO o VALUES (2, 0), (4, 15), (3, 0), (5, 16) ON CONFLICT (id)"
                 " DO UPDATE SET n = o.n + 10")
    for i in c:
        equal(by_index(c, i, "o1", "o_n", "loud(n) IN (15, 16, 22, 24) AND loud(id) > 1"), "4")
    make(c, "DROP TABLE o")


@test
def local_index_of_the_same_name_gets_its_own_values(c):
    make(c, "CREATE TABLE l (id int PRIMARY KEY, v text)")
    for node, function in ((1, "lower"), (FAILING, "upper")):
        c.execute(node, "SET nodedb.replicate_ddl = off; CREATE INDEX l_v ON l (%s(v))" % function)
    c.execute(1, "INSERT INTO l VALUES (1, 'aB')")
    equal(by_index(c, FAILING, "l", "l_v", "upper(v) = 'AB'"), "1")
    make(c, "DROP TABLE l")


def trap(c, sqlstate):
    if c.value(1, "SELECT to_regproc('spring')") is None:
        make(c, TRAP)
    configure(c, "trap.state", sqlstate)


@test
@cleans_up
def lasting_failure_is_a_warning(c):
    trap(c, "")
    make(c, "CREATE TABLE w (id int PRIMARY KEY, code int, note varchar(10))",
         "CREATE UNIQUE INDEX w_code ON w (code trapped_ops, note)",
         "INSERT INTO w VALUES (1, 1), (2, 2)")
    with c.connect(FAILING) as cached, c.connect(FAILING) as writer:
        cached.execute("SET enable_seqscan = off; PREPARE p AS SELECT count(code) FROM w")
        assert "w_code" in str(cached.execute("EXPLAIN EXECUTE p"))
        writer.execute("BEGIN; INSERT INTO w VALUES (10, 10)")
        trap(c, "22012")
        c.execute(1, "INSERT INTO w VALUES (3, 3)")
        c.wait_caught_up()
        equal(cached.value("EXECUTE p"), "3", "the rows of a cached plan")
        fails(("40001", "57P01", None), writer.execute, "COMMIT")
    poll("a failed rebuild", lambda: set_aside(c, "index_name, refuses_writes, state, reason")
         == ["w_code,t,failed,the trap has sprung"], SECONDS)
    assert "index public.w_code is set aside" in c.value(FAILING, "SELECT nodedb.status()")
    equal(metric(c, FAILING, "nodedb_indexes_set_aside"), 1)
    fails(SET_ASIDE, c.execute, FAILING, "INSERT INTO w VALUES (4, 3)")
    fails(SET_ASIDE, c.execute, FAILING, "UPDATE w SET code = 3")
    c.execute(FAILING, "DELETE FROM w WHERE id = 1")

    # The new index of this ALTER TABLE keeps the incomplete file.
    make(c, "ALTER TABLE w ALTER note TYPE varchar(20)", "ALTER INDEX w_code RENAME TO w_key")
    same_schema(c)
    c.kill(FAILING)
    c.start(FAILING)
    c.wait_ready()
    equal(set_aside(c), ["w_key"])
    same_everywhere(c, "w")
    make(c, "DROP INDEX w_key")
    c.execute(FAILING, "INSERT INTO w VALUES (4, 3)")
    poll("the gauge", lambda: metric(c, FAILING, "nodedb_indexes_set_aside") == 0, SECONDS)
    trap(c, "")


@test
@cleans_up
def replayed_builds_fail(c):
    trap(c, "")
    make(c, "CREATE TABLE b (id int, n int)", "INSERT INTO b VALUES (1, 1), (2, 2)")
    trap(c, "22012")
    c.stop(FAILING)
    c.execute(1, """CREATE INDEX b_scan ON b (trapped(n)); CREATE INDEX b_sound ON b (n);
                    CREATE INDEX b_sort ON b (n trapped_ops);
                    ALTER TABLE b ADD CONSTRAINT b_apart EXCLUDE (trapped(id) WITH =);
                    INSERT INTO b VALUES (3, 3)""")
    c.start(FAILING)
    c.wait_ready()
    same_everywhere(c, "b")
    equal(set_aside(c), ["b_apart", "b_scan", "b_sort"])
    trap(c, "")
    c.execute(FAILING, "REINDEX INDEX b_scan")
    assert "b_scan" not in set_aside(c)
    wait_rebuilt(c)
    equal(by_index(c, FAILING, "b", "b_scan", "trapped(n) > 0"), "3")
    fails("23P01", c.execute, FAILING, "INSERT INTO b VALUES (1, 1)")


@long_test
@cleans_up
def index_stays_listed_while_a_rebuild_replaces_its_file(c):
    trap(c, "")
    make(c, "CREATE TABLE f (n int)", "CREATE INDEX f_n ON f (n trapped_ops)",
         "INSERT INTO f VALUES (1)")
    trap(c, "22012")
    make(c, "INSERT INTO f VALUES (2)")
    with Session(c, FAILING, "SET nodedb.stop_at = 'indexes-listing'") as session:
        session.start("SELECT index_name FROM nodedb.set_aside_indexes")
        poll("the snapshot", lambda: local(c, FAILING, "SELECT pid FROM nodedb.stop_events"))
        mark = os.path.join(c.servers[FAILING].data,
                            local(c, FAILING, "SELECT pg_relation_filepath('f_n') || '_vm'"))
        poll("the next rebuild", lambda: not os.path.exists(mark), SECONDS)
        local(c, FAILING, "SELECT nodedb.continue_from('indexes-listing')")
        equal(session.end(), "ok")
        equal(session.rows, [("f_n",)])
    trap(c, "")
    make(c, "DROP TABLE f")


@test
@cleans_up
def failing_search_falls_back_to_a_scan(c):
    trap(c, "")
    make(c, "CREATE TABLE s (id int NOT NULL, n int)",
         "CREATE UNIQUE INDEX s_id ON s (id trapped_ops)",
         "ALTER TABLE s REPLICA IDENTITY USING INDEX s_id",
         "INSERT INTO s SELECT g, 0 FROM generate_series(1, 9) g")
    trap(c, "22012")
    c.execute(1, "DELETE FROM s WHERE id = 1")
    c.execute(1, "SELECT FROM s WHERE id = 5 FOR SHARE; UPDATE s SET n = 1 WHERE id = 2;"
                 " UPDATE s SET id = 30 WHERE id = 3")
    same_everywhere(c, "s")
    equal(set_aside(c), ["s_id"])
    trap(c, "")
    wait_rebuilt(c)
    c.execute(FAILING, "UPDATE s SET n = 2")
    same_everywhere(c, "s")


@test
def keys_that_come_from_oids_are_computed_on_each_node(c):
    insert = "INSERT INTO refs VALUES ('refs', 'red')"
    make(c, "CREATE TYPE color AS ENUM ('red')", "CREATE TABLE refs (target regclass, hue color)",
         "CREATE UNIQUE INDEX refs_target ON refs ((target::oid))",
         "CREATE INDEX refs_hue ON refs (hashenum(hue))", insert)
    c.execute(2, "CREATE INDEX refs_number ON refs ((target::bigint)) WHERE hue IS NOT NULL")
    for node in c:
        equal(by_index(c, node, "refs", "refs_target", "target = 'refs'::regclass"), "1")
        equal(by_index(c, node, "refs", "refs_hue", "hashenum(hue) = hashenum('red'::color)"), "1")
        fails("23505", c.execute, node, insert)


@test
def a_row_can_be_deleted_although_a_function_fails(c):
    guarded = ("CREATE OR REPLACE FUNCTION guarded(int) RETURNS int IMMUTABLE LANGUAGE plpgsql"
               " AS 'BEGIN RETURN $1 / %d; END'")
    make(c, guarded % 1, "CREATE ROLE cleaner",
         "CREATE FUNCTION built_in(int) RETURNS int IMMUTABLE STRICT LANGUAGE internal"
         " AS 'int4abs'",
         "CREATE TABLE d (id int PRIMARY KEY, note int, EXCLUDE (guarded(-id) WITH =))",
         "CREATE UNIQUE INDEX ON d (guarded(id))", "CREATE UNIQUE INDEX ON d (built_in(id))",
         "INSERT INTO d SELECT generate_series(1, 6)", "GRANT ALL ON d TO cleaner",
         "REVOKE EXECUTE ON FUNCTION guarded, built_in FROM PUBLIC")
    change = "UPDATE d SET note = 1; DELETE FROM d WHERE id IN (%d, %d)"
    c.execute(2, "SET ROLE cleaner; " + change % (1, 2))
    fails("42501", c.execute, 2, "SET ROLE cleaner; UPDATE d SET id = -id")
    make(c, guarded % 0)
    c.execute(2, change % (3, 4))
    fails("22012", c.execute, 2, "UPDATE d SET id = -id")
    for node in c:
        equal(c.value(node, "SELECT string_agg(id || ':' || note, ' ' ORDER BY id) FROM d"),
              "5:1 6:1")
    make(c, "DROP TABLE d")


@needs(origin_sends_the_values_of_expressions)
@test
@cleans_up
def a_rebuild_uses_the_settings_of_the_build(c):
    make(c, "CREATE FUNCTION day(timestamptz) RETURNS date IMMUTABLE LANGUAGE plpgsql"
         " AS 'BEGIN RETURN $1; END'",
         "CREATE FUNCTION twice(int) RETURNS int IMMUTABLE LANGUAGE plpgsql"
         " AS 'BEGIN RETURN 2 * $1; END'", "CREATE TABLE z (n int, at timestamptz)")
    zone = "SET TimeZone = 'Asia/Tokyo'; SET app.tenant = 7;"
    c.execute(1, zone + "CREATE INDEX z_day ON z (day(at)); CREATE INDEX z_twice ON z (twice(n));"
                        " CREATE INDEX z_scoped ON z (scoped(n::text))")
    c.execute(2, "TRUNCATE z")
    for number in (1, 2, 3):
        configure(c, "nodedb.debug_fail_index_insertion", number)
        before = total(c)
        c.execute(1, zone + "INSERT INTO z VALUES (1, '2020-01-01 23:00+00')")
        poll("the failure", lambda before=before: total(c) > before, SECONDS)
        configure(c, "nodedb.debug_fail_index_insertion", 0)
        wait_rebuilt(c)
    equal(by_index(c, FAILING, "z", "z_day", "day(at) = '2020-01-02'"), "3")
    equal(by_index(c, FAILING, "z", "z_scoped", "scoped(n::text) = '71'"), "3")
    status = c.value(FAILING, "SELECT nodedb.status()")
    equal([name for name in ("z_day", "z_twice", "z_scoped")
           if "public.%s may have other keys" % name in status], ["z_day", "z_scoped"])
    c.execute(FAILING, zone + "REINDEX INDEX z_day")
    equal(unverified(c, "z_"), [[], [], ["z_scoped"]])
    make(c, "DROP TABLE z")


def unverified(c, prefix):
    """Return each node's reported indexes whose names have the prefix."""
    c.wait_caught_up()
    return [sorted(re.findall(r"index public\.(%s\w*) may have other keys" % prefix,
                              c.value(node, "SELECT nodedb.status()"))) for node in c]


# The language "foreign" stands for one whose functions PostgreSQL cannot observe.
KEYED = """
    CREATE EXTENSION unaccent; CREATE LANGUAGE "foreign" HANDLER plpgsql_call_handler;
    CREATE FUNCTION mode() RETURNS text IMMUTABLE LANGUAGE sql
        AS $$SELECT coalesce(current_setting('app.mode', true), '')$$;
    CREATE FUNCTION moded(text) RETURNS text IMMUTABLE LANGUAGE plpgsql
        AS 'BEGIN RETURN $1 || public.mode(); END';
    CREATE FUNCTION pure(text) RETURNS text IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1; END';
    CREATE FUNCTION opaque(text) RETURNS text IMMUTABLE LANGUAGE "foreign"
        AS 'BEGIN RETURN $1; END';
    CREATE FUNCTION plain(text) RETURNS text IMMUTABLE LANGUAGE sql
        AS $$SELECT public.unaccent('public.unaccent', $1)$$;
    CREATE TABLE k (id int PRIMARY KEY, v text); INSERT INTO k VALUES (1, 'a'), (2, 'b');
    CREATE INDEX k_folded ON k ((v || mode())); CREATE INDEX k_moded ON k (moded(v));
    CREATE INDEX k_opaque ON k (opaque(v)); CREATE INDEX k_pure ON k (pure(v));
    CREATE INDEX k_plain ON k (plain(v))"""


@test
def maintenance_does_not_wait_for_the_applier(c):
    """Without a cluster lock its locks can block the applier, and its function reads no table."""
    make(c, "CREATE TABLE busy (v text); INSERT INTO busy VALUES ('a')",
         "CREATE FUNCTION steady(text) RETURNS text STABLE LANGUAGE plpgsql"
         " AS 'BEGIN RETURN $1; END'",
         "CREATE FUNCTION wrapper(text) RETURNS text IMMUTABLE LANGUAGE sql"
         " AS 'SELECT public.steady($1)'", "CREATE INDEX ON busy (wrapper(v))")
    c.wait_caught_up()
    with Session(c, 2, "SET statement_timeout = '%d s'" % SECONDS, SKIP_LOCKS) as session:
        stop_applier(c, 2, "apply-read")
        try:
            c.execute(1, "INSERT INTO busy VALUES ('b')")
            stopped(c, 2, "apply-read")
            session.execute("ANALYZE busy")
            session.execute("REINDEX TABLE busy")
        finally:
            with c.connect(2, consistency="local") as admin:
                admin.execute("ALTER SYSTEM RESET nodedb.stop_at")
                admin.execute("SELECT pg_reload_conf()")
            poll("the applier", lambda: release(c, 2, "apply-read") == 0
                 and local(c, 2, "SELECT count(*) FROM busy") == "2", SECONDS)
    make(c, "DROP TABLE busy", "DROP FUNCTION wrapper, steady")


@test
def a_rebuild_on_one_node_is_reported_until_all_nodes_compare(c):
    make(c, KEYED)
    equal(unverified(c, "k_"), [[], [], []])
    doubtful = ["k_folded", "k_moded", "k_opaque"]
    for command in ("REINDEX TABLE k", "VACUUM FULL k", "REINDEX TABLE CONCURRENTLY k"):
        with Session(c, 2, "SET app.mode = other") as session:
            session.execute(command)
            equal(unverified(c, "k_"), [[], doubtful, []], command)
            assert not session.connection.notices and "ccnew may" not in c.log(2)
            for index in doubtful:
                session.execute("REINDEX INDEX " + "CONCURRENTLY " * ("CONC" in command) + index)
        equal(unverified(c, "k_"), [[], [], []], command)
    equal(by_index(c, 3, "k", "k_moded", "moded(v) = 'aother'"), "1")
    make(c, "CREATE OR REPLACE FUNCTION pure(text) RETURNS text IMMUTABLE LANGUAGE sql RETURN 'x'",
         "DROP INDEX " + ", ".join(doubtful))
    with Session(c, 1, "SET nodedb.replicate_ddl = off") as alone:
        alone.execute("VACUUM FULL k")
    equal(unverified(c, "k_"), [["k_pure"], [], []])
    make(c, "REINDEX TABLE k")
    equal(unverified(c, "k_"), [[], [], []])


@needs(a_rebuild_on_one_node_is_reported_until_all_nodes_compare)
@test
def a_write_during_a_concurrent_build_is_reported(c):
    with Session(c, 1, "SET nodedb.stop_at = 'index-built'") as builder:
        builder.start("CREATE INDEX CONCURRENTLY k_busy ON k (moded(v))")
        stopped(c, 1, "index-built")
        c.execute(2, "SET app.mode = other; INSERT INTO k VALUES (3, 'c')")
        release(c, 1, "index-built")
        equal(builder.end(), "ok")
    equal(unverified(c, "k_"), [["k_busy"]] * 3)
    make(c, "DROP INDEX k_busy", "CREATE INDEX CONCURRENTLY k_idle ON k (moded(v))",
         "INSERT INTO k VALUES (4, 'd')")
    equal(unverified(c, "k_"), [[], [], []])


def wrapper(name, body, language="sql"):
    """Return a function and an index on it for the table that the name begins with."""
    text = "SELECT %s" if language == "sql" else "BEGIN RETURN %s; END"
    return ("CREATE FUNCTION {0}(text) RETURNS text IMMUTABLE LANGUAGE {1} AS $f${2}$f$;"
            " CREATE INDEX {0} ON {3} ({0}(v))").format(name, language, text % body, name[0])


HONEST = ["lower($1) || (length($1) * 2)::text", """('{"a": 1}'::jsonb ->> $1)""",
          "to_tsvector('english'::regconfig, $1)::text", "$1 || ('{a, b}'::text[])[1]",
          "$1 || (date '2020-01-01' + length($1) - date 'epoch')::text",
          "$1 || (timestamptz '2020-01-01 00:00Z' IS NULL OR interval '1 hour' > '-1 day')::text",
          "array_to_string(ARRAY[$1], ',') || format('%s', $1) || concat($1, 1) || length($1)",
          r"regexp_replace($1, E'\\s', '')",
          "format('%L ID', $1) || jsonb_build_object('t', $1, 'n', 1) || to_jsonb(ARRAY[$1])",
          "ARRAY[$1]::text || encode(convert_to($1, 'UTF8'), 'hex') || to_char(length($1), 'FM00')",
          "to_char(date '2020-01-01' + length($1), 'YYYY-MM-DD')", "(NOT $1 = 'b')::text",
          "extract(epoch FROM to_timestamp(length($1)))::text",
          "unaccent('unaccent', $1) || replace($1::varchar || 'x', 'x', 'y') || ($1 IN ('a', 'b'))",
          "other.twin($1) || ($1 OPERATOR(public.#) 2) || tenant($1) || 'a'::other.code",
          "($1::citext OPERATOR(public.=) 'A')::text || (hstore('a', $1) -> 'a')"]
PARSED = ["$1 || (timestamptz 'now' > 'epoch')::text",
          "$1 || (timestamptz '2020-01-01 00:00' > 'epoch')::text",
          "$1 || (date '01/02/2020' - date 'epoch')::text",
          "$1 || (interval '-1 2:03' > '-1 day')::text", "$1 || ('{NULL}'::text[])[1]",
          "$1 || ($1 = NULL)::text", r"$1 || 'a\tb'", "format('%I', $1)",
          "to_timestamp(length($1))::date::text", "ARRAY[length($1) / 7::float8]::text",
          "to_char(length($1), '9D9')", "to_char(date '2020-01-01' + length($1), 'TMDay')",
          "$1 || age(date '2020-01-01' + length($1))", "twin($1)",
          "(to_timestamp(length($1)) + interval '1 day' > 'epoch')::text",
          "($1::citext = 'A')::text", "($1::citext IN ('A', 'B'))::text", "$1 # 2", "$1::code",
          "overload($1::varchar)", "standard($1)", "upper($1 COLLATE sorting)",
          "to_tsvector('stems', $1)::text", "quoted($1)"]
# The signatures and bodies of PL/pgSQL functions that have no RETURN of a plain expression.
HONEST_BLOCKS = [
    "RETURNS text AS $$DECLARE d date := date '2020-01-01' + length($1); s text; n int := '1';"
    " BEGIN IF d IS NULL THEN RAISE 'none'; END IF; SELECT to_char(d, 'YYYY') INTO s;"
    " FOR i IN 1..n LOOP s := s || i; END LOOP; RETURN s; END$$",
    "RETURNS date AS $$BEGIN RETURN date '2020-01-01' + length($1); END$$",
    "RETURNS bool SET search_path = public AS $$DECLARE c code := $1;"
    " BEGIN RETURN c::citext = 'A'; END$$",
    "RETURNS bool LANGUAGE sql SET search_path = public AS $$SELECT $1::citext = 'A'$$",
    "RETURNS bool LANGUAGE sql RETURN $1::citext = 'A'"]
DOUBTFUL_BLOCKS = [
    "RETURNS timestamptz AS $$BEGIN RETURN 'now'; END$$",
    "RETURNS bool AS $$DECLARE t timestamptz := 'now'; BEGIN RETURN t > 'epoch'; END$$",
    "RETURNS bool AS $$DECLARE t timestamptz; BEGIN SELECT 'now' INTO t; RETURN t > 'epoch'; END$$",
    "RETURNS bool AS $$DECLARE t timestamptz; BEGIN FOREACH t IN ARRAY ARRAY['now'] LOOP END LOOP;"
    " RETURN t > 'epoch'; END$$",
    "RETURNS text AS $$BEGIN RETURN dated($1); END$$",
    "RETURNS money AS $$DECLARE s text := '1'; BEGIN RETURN s; END$$",
    "RETURNS text AS $$DECLARE c code := $1; BEGIN RETURN c; END$$",
    "RETURNS text AS $$BEGIN RETURN tenant($1); EXCEPTION WHEN others THEN RETURN ''; END$$",
    "RETURNS text AS $$BEGIN EXECUTE 'SELECT 1'; RETURN $1; END$$"]
if MAJOR >= 17:  # PostgreSQL itself builds no index whose functions need the search path
    NEEDS_PATH = (r"unaccent|tenant|citext|twin|#|\bcode|overload|standard|sorting|stems"
                  r"|quoted|dated")
    for bodies in HONEST, PARSED, DOUBTFUL_BLOCKS:
        bodies[:] = [body for body in bodies if not re.search(NEEDS_PATH, body)]
# PL/pgSQL converts these values by itself.
HIDDEN = """
    CREATE FUNCTION {0}_return(text) RETURNS date IMMUTABLE LANGUAGE plpgsql
        AS $$BEGIN RETURN '01/{1}/202' || length($1); END$$;
    CREATE FUNCTION {0}_declare(text) RETURNS date IMMUTABLE LANGUAGE plpgsql
        AS $$DECLARE d date := '01/02/2020'; BEGIN RETURN d; END$$;
    CREATE INDEX {0}_return ON {0} ({0}_return(v));
    CREATE INDEX {0}_declare ON {0} (v) WHERE {0}_declare(v) < '2020-01-15'"""
TWINS = """
    CREATE SCHEMA other; CREATE EXTENSION citext; CREATE EXTENSION hstore;
    CREATE EXTENSION IF NOT EXISTS unaccent;
    CREATE FUNCTION twin(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT lower($1)';
    CREATE FUNCTION other.twin(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT upper($1)';
    CREATE FUNCTION tenant(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT lower($1)';
    CREATE FUNCTION other.tenant(text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT lower($1)';
    CREATE FUNCTION standard(text) RETURNS text IMMUTABLE RETURN lower($1);
    CREATE FUNCTION other.standard(text) RETURNS text IMMUTABLE RETURN upper($1);
    CREATE FUNCTION overload(text) RETURNS text IMMUTABLE RETURN lower($1);
    CREATE FUNCTION other.overload(varchar) RETURNS text IMMUTABLE RETURN upper($1);
    CREATE FUNCTION quoted(text) RETURNS text IMMUTABLE RETURN $1 || quote_ident('a');
    CREATE FUNCTION dated(text, date = current_date) RETURNS text IMMUTABLE LANGUAGE plpgsql
        AS $$BEGIN RETURN $1 || ($2 > 'epoch'); END$$;
    CREATE OPERATOR # (LEFTARG = text, RIGHTARG = int, FUNCTION = lpad);
    CREATE OPERATOR other.# (LEFTARG = text, RIGHTARG = int, FUNCTION = repeat);
    CREATE DOMAIN code AS varchar(1); CREATE DOMAIN other.code AS varchar(2);
    CREATE COLLATION sorting FROM "C"; CREATE COLLATION other.sorting FROM "POSIX";
    CREATE TEXT SEARCH CONFIGURATION stems (COPY = english);
    CREATE TEXT SEARCH CONFIGURATION other.stems (COPY = simple)"""


def wrappers(prefix, bodies):
    """Return {name: statements}. SQL functions are inlined, and the others are planned."""
    return {name: wrapper(name, body, language) for number, body in enumerate(bodies)
            for language in ("sql", "plpgsql") for name in ["%s%d_%s" % (prefix, number, language)]}


def blocks(prefix, definitions):
    """Return {name: statements}. The default language is PL/pgSQL."""
    result = {}
    for number, text in enumerate(definitions):
        name = "%s%d" % (prefix, number)
        language = "" if "LANGUAGE" in text else " LANGUAGE plpgsql"
        text = re.sub(r"^RETURNS \w+", r"\g<0> IMMUTABLE" + language, text)
        result[name] = "CREATE FUNCTION {0}(text) {1}; CREATE INDEX {0} ON {2} ({0}(v))".format(
            name, text, name[0])
    return result


@test
def a_rebuild_reports_a_body_whose_parsing_depends_on_the_session(c):
    doubtful = {**wrappers("p_parsed", PARSED), **blocks("p_block", DOUBTFUL_BLOCKS)}
    make(c, TWINS, "CREATE TABLE p (v text)", HIDDEN.format("p", 13),
         "; ".join(wrappers("p_honest", HONEST).values()),
         "; ".join(blocks("p_safe", HONEST_BLOCKS).values()),
         "; ".join(doubtful.values()), "INSERT INTO p VALUES ('a')")
    c.execute(2, "REINDEX TABLE p")
    # nodedb.status() would list only the first ones.
    equal(sorted(re.findall(r"index public\.(p_\w+) may have other", c.log(2))),
          sorted([*doubtful, "p_declare", "p_return"]))

    # The workers of a parallel build watch too.
    names = {"q_honest": (HONEST[6], "sql"), "q_zone": (PARSED[8], "sql"),
             "q_pl": ("$1", "plpgsql"),
             "q_path": ("$1 # 2" if MAJOR < 17 else PARSED[2], "plpgsql")}
    make(c, "CREATE TABLE q (v text) WITH (parallel_workers = 1); INSERT INTO q VALUES ('a')",
         *(wrapper(name, *how).replace("IMMUTABLE", "IMMUTABLE PARALLEL SAFE")
           for name, how in names.items()))
    c.execute(2, "REINDEX TABLE q")
    equal(set(re.findall(r"index public\.(q_\w+) may have other", c.log(2))), {"q_path", "q_zone"})
    make(c, "DROP TABLE p, q")


@long_test
def a_function_that_never_returns_in_another_session_stops_nothing(c):
    make(c, "CREATE TABLE loop (id int PRIMARY KEY, v text, filler text)",
         "ALTER TABLE loop ALTER filler SET STORAGE PLAIN",
         """CREATE FUNCTION days(t text) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$
            DECLARE n int := 0;
            BEGIN WHILE concat(make_date(2020, 1, 1) + n) <> t LOOP n := n + 1; END LOOP;
            RETURN n; END$$""", "SET DateStyle = German; CREATE INDEX loop_days ON loop (days(v))",
         "INSERT INTO loop VALUES (1, '2020-01-13', repeat('x', 2000))")
    with Session(c, 2) as session:  # only this node's page is full, so its update is not HOT
        session.execute("BEGIN; INSERT INTO loop VALUES (2, '2020-01-02', repeat('x', 5000))")
        c.execute(1, "UPDATE loop SET filler = repeat('y', 2000)")
        c.wait_caught_up()
    c.execute(3, "REINDEX TABLE loop")
    equal(unverified(c, "loop_"), [[], ["loop_days"], ["loop_days"]])
    make(c, "DROP TABLE loop", "DROP FUNCTION days")


@needs(a_rebuild_reports_a_body_whose_parsing_depends_on_the_session)
@test
def an_update_that_is_hot_on_some_nodes_only_is_reported(c):
    make(c, "CREATE TABLE h (id int PRIMARY KEY, v text, filler text)",
         "ALTER TABLE h ALTER filler SET STORAGE PLAIN",
         "; ".join(wrappers("h_ok", HONEST).values()),
         wrapper("h_mode", "$1 || current_setting('application_name')", "plpgsql"),
         wrapper("h_date", PARSED[2]), wrapper("h_escape", PARSED[6]),
         wrapper("h_failing", "$1 || current_setting('app.writer')"))

    def write(node, sql):
        c.execute(node, "SET app.writer = 1; " + sql)

    def update_with_full_page(node, origin, inserter="", updater=""):
        """Only the node's page is full. Return whether each node has moved the row."""
        write(1, inserter + "TRUNCATE h; INSERT INTO h VALUES (1, 'a', repeat('x', 2000))")
        with Session(c, node, "SET app.writer = 1") as session:
            session.execute("BEGIN; INSERT INTO h VALUES (2, 'b', repeat('x', 5000))")
            write(origin, updater + "UPDATE h SET filler = repeat('y', 2000)")
            c.wait_caught_up()
        return [c.value(i, "SELECT ctid::text !~ '^.0,' FROM h") for i in c]

    write(1, "INSERT INTO h VALUES (1, 'a'); UPDATE h SET filler = ''; UPDATE h SET id = 2")
    equal(unverified(c, "h_"), [[], [], []])
    doubtful = ["h_date", "h_failing", "h_mode"]
    equal(update_with_full_page(3, origin=1), ["f", "f", "t"])
    equal(unverified(c, "h_"), [[], [], doubtful])
    equal(update_with_full_page(1, origin=1), ["t", "f", "f"])
    equal(unverified(c, "h_"), [[], doubtful, doubtful])
    write(1, "SET standard_conforming_strings = off; INSERT INTO h VALUES (3, 'c')")
    equal(unverified(c, "h_")[1], sorted(doubtful + ["h_escape"]))

    # The old keys come from another DateStyle, and the new ones agree with the build's.
    make(c, "DROP INDEX h_escape, " + ", ".join(doubtful), HIDDEN.format("h", 12))
    update_with_full_page(3, origin=1, inserter="SET DateStyle = 'ISO, DMY';")
    equal(unverified(c, "h_"), [[], [], ["h_declare", "h_return"]])

    # Again only the old keys differ, because of a search path or the clock.
    make(c, "DROP INDEX h_declare, h_return; TRUNCATE h", wrapper("h_path", "$1 # 2", "plpgsql"),
         *blocks("h_clock", DOUBTFUL_BLOCKS[:1]).values())
    update_with_full_page(3, origin=1, inserter="SET search_path = other, public;")
    equal(unverified(c, "h_"), [[], [], ["h_clock0", "h_path"]])
    make(c, "DROP TABLE h")


@long_test
def online_sharding_and_a_repair_watch_the_keys(c):
    for table in "mo":
        make(c, "CREATE TABLE %s (id int PRIMARY KEY, v text)" % table, HIDDEN.format(table, 12),
             wrapper(table + "_honest", HONEST[8], "plpgsql"),
             "INSERT INTO %s SELECT g, 'a' FROM generate_series(1, 20) g" % table)
    c.wait_caught_up()
    behind_its_back(c, FAILING, "m", "DELETE FROM m WHERE id = 1")
    c.execute(1, "SELECT nodedb.compare_tables()")
    wait_repaired(c, FAILING, "m")
    equal(set(re.findall(r"index public\.m_(\w+) may have other", c.log(FAILING))),
          {"declare", "return"})
    with Session(c, 1, "SET nodedb.shard_online_size = 0") as session:
        session.execute("SELECT nodedb.create_distributed_table('o', 'id', shards => 2)")
    status = c.value(1, "SELECT nodedb.status()")
    assert "_o_return_idx may have other keys" in status and "honest" not in status, status
    make(c, "DROP TABLE m, o")


@long_test
def a_repair_and_online_sharding_use_the_search_path_of_the_build(c):
    """app.abs() must not take the place of the built-in function."""
    path = "SET search_path = public, app; SET enable_seqscan = off; SET jit = off;"
    schema = "app." if MAJOR >= 17 else ""  # Since 17, a build ignores the search_path.
    function = "CREATE FUNCTION %s(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT %s';"
    c.execute(1, "CREATE SCHEMA app;" + path + function % ("app.abs", "0")
              + function % ("app.inner_key", "abs($1) + 1")
              + function % ("outer_key", schema + "inner_key($1)")
              + "CREATE TABLE pathed (id int PRIMARY KEY); CREATE INDEX ON pathed (outer_key(id));"
              "INSERT INTO pathed SELECT generate_series(1, 20)")
    c.wait_caught_up()
    before = total(c)
    behind_its_back(c, FAILING, "pathed", path + "DELETE FROM pathed WHERE id = 1")
    c.execute(1, "SELECT nodedb.compare_tables()")
    wait_repaired(c, FAILING, "pathed")
    lookup = path + "SELECT id FROM pathed WHERE outer_key(id) = 2"
    equal(c.value(FAILING, lookup), "1")
    with Session(c, 1, path, "SET nodedb.shard_online_size = 0") as session:
        session.execute("SELECT nodedb.create_distributed_table('pathed', 'id', shards => 2)")
    c.wait_caught_up()
    equal([c.value(node, lookup) for node in c], ["1"] * 3)
    equal(total(c), before + 1, "the repair's own rebuild")
    equal(re.findall("pathed.* is set aside on this node: (.*)", c.log(FAILING)),
          ["its table was damaged"])
    make(c, "DROP TABLE pathed")


@needs(a_rebuild_on_one_node_is_reported_until_all_nodes_compare)
@test
def offline_sharding_compares_the_keys(c):
    shard = "SELECT nodedb.create_distributed_table('k', 'id', shards => 2)"
    make(c, "CREATE FUNCTION ported(text) RETURNS text IMMUTABLE LANGUAGE sql AS $$SELECT $1 ||"
         " coalesce(current_setting(nullif(public.mode(), ''), true), '')$$",
         "CREATE INDEX k_ported ON k (ported(v))")
    fails("42P17", c.execute, 1, "SET app.mode = port; " + shard)
    c.execute(1, shard)
    equal(unverified(c, "k_"), [[], [], []])
    make(c, "DROP TABLE k")


@test
def a_reindex_on_all_nodes_follows_a_concurrent_rename_or_drop(c):
    step = "CREATE OR REPLACE FUNCTION step(int) RETURNS int IMMUTABLE LANGUAGE sql RETURN $1 + %d"
    make(c, step % 0, "CREATE TABLE r AS SELECT 1 AS n", "CREATE INDEX r_old ON r (step(n))")
    for number, change in enumerate(("ALTER INDEX r_old RENAME TO r_new", "DROP INDEX r_new"), 1):
        make(c, step % number)
        with Session(c, 2, "BEGIN", change) as changer, Session(c, 1) as rebuilder:
            rebuilder.start("REINDEX TABLE r")
            wait_until_blocked(c, rebuilder, changer)
            changer.execute("COMMIT")
            equal(rebuilder.end(), "ok")
        if number == 1:
            equal(by_index(c, 3, "r", "r_new", "step(n) = 2"), "1")
    make(c, "DROP TABLE r")


def picky(c, name, there):
    """Define a function that returns 1, but runs a statement on the failing node."""
    return ("CREATE FUNCTION %s() RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$BEGIN"
            " IF current_setting('port') = '%d' THEN %s; END IF; RETURN 1; END$$"
            % (name, c.servers[FAILING].port, there))


def replay_late(c, *commands):
    c.wait_caught_up()
    c.stop(FAILING)
    for command in commands:
        c.execute(1, command)
    c.start(FAILING)
    c.wait_ready()
    c.wait_caught_up()


@test
def no_folded_call_stops_a_node_that_catches_up(c):
    make(c, picky(c, "failing", "RAISE 'not here'"), picky(c, "zero", "RETURN 0"),
         "CREATE FUNCTION inlining(int) RETURNS int IMMUTABLE LANGUAGE sql RETURN $1 + failing()",
         "CREATE DOMAIN passing AS int CHECK (VALUE > -1 / zero())",
         "CREATE TABLE f (a int, b int) PARTITION BY LIST (a)")
    replay_late(
        c, "CREATE INDEX f_a ON f ((a + failing())); CREATE INDEX f_b ON f ((b + failing()))",
        "CREATE TABLE f1 AS SELECT 1 AS a, 1 AS b; CREATE INDEX f1_b ON f1 ((b + failing()))",
        "CREATE INDEX f1_spare ON f1 (a) WHERE a > failing()",
        "CREATE INDEX ON f1 (b) WHERE b > failing()",
        "ALTER TABLE f ATTACH PARTITION f1 FOR VALUES IN (1)",
        "CREATE INDEX f_partial ON f (b) WHERE b > failing()", "ALTER TABLE f ALTER b TYPE bigint",
        "CREATE TABLE f_key (a int) PARTITION BY LIST (inlining(a))",
        "CREATE TABLE f_ratio (a int) PARTITION BY LIST ((a + 1 / zero()))",
        "CREATE TABLE f_key1 PARTITION OF f_key DEFAULT; INSERT INTO f_key VALUES (1);"
        " CREATE TABLE f_ratio1 PARTITION OF f_ratio DEFAULT",
        "CREATE INDEX ON f_key1 (inlining(a)) WHERE ARRAY[a::passing] <> '{2}'")
    same_schema(c)
    equal(set(set_aside(c, "table_name")), {"f1", "f_key1"})
    make(c, "DROP TABLE f, f_key, f_ratio")


@long_test
def neither_a_lasting_system_error_nor_inlining_stops_a_node(c):
    make(c, picky(c, "unreadable", "RAISE 'no such file' USING ERRCODE = '58P01'"))
    for node in (1, 2):
        c.execute(node, "CREATE TABLE own_rate USING heap AS SELECT 1 AS rate")
    make(c, "SET check_function_bodies = off; CREATE FUNCTION rated(int) RETURNS int IMMUTABLE"
         " LANGUAGE sql AS 'SELECT $1 * rate FROM public.own_rate'")
    replay_late(c, "CREATE TABLE g (a int); CREATE INDEX ON g ((a + unreadable()))",
                "CREATE TABLE h (a int); CREATE INDEX ON h (rated(a)) WHERE rated(a) > 0")
    for node in (1, 2):
        c.execute(node, "DROP TABLE own_rate")
    same_schema(c)
    make(c, "DROP TABLE g, h")


@test
def a_rebuild_compiles_a_function_as_the_build_did(c):
    conflict = "SET plpgsql.variable_conflict = use_variable; "
    make(c, "CREATE ROLE keeper", "CREATE TABLE kept (n int)", "ALTER TABLE kept OWNER TO keeper",
         "CREATE FUNCTION ambiguous(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql"
         " AS 'BEGIN RETURN (SELECT n FROM (SELECT 0 AS n) zero); END'")
    c.execute(1, "LOAD 'plpgsql'; " + conflict + "CREATE INDEX kept_n ON kept (ambiguous(n))")
    configure(c, "nodedb.debug_fail_index_insertion", 1)
    before = total(c)
    c.execute(1, conflict + "INSERT INTO kept VALUES (5)")
    poll("the failure", lambda: total(c) > before, SECONDS)
    configure(c, "nodedb.debug_fail_index_insertion", 0)
    wait_rebuilt(c)
    assert "permission denied to set parameter" not in c.log(FAILING)


@test
def a_function_of_an_index_writes_at_the_origin_only(c):
    make(c, "CREATE TABLE noted (n int)", "CREATE TABLE calls (n int)", """
        CREATE FUNCTION note_call() RETURNS int LANGUAGE sql
            AS 'WITH added AS (INSERT INTO public.calls VALUES (1)) SELECT 0';
        CREATE FUNCTION noting(int, int) RETURNS int IMMUTABLE LANGUAGE sql
            AS 'SELECT btint4cmp($1, $2) + public.note_call()';
        CREATE OPERATOR CLASS noting_ops FOR TYPE int USING btree AS
            OPERATOR 1 <, OPERATOR 2 <=, OPERATOR 3 =, OPERATOR 4 >=, OPERATOR 5 >,
            FUNCTION 1 noting(int, int)""", "CREATE INDEX noted_n ON noted (n noting_ops)")
    try:
        c.execute(1, "INSERT INTO noted VALUES (1), (2), (3)")
        poll("the rebuild", lambda: "noted_n has been rebuilt" in c.log(FAILING), 60)
        for node in c:
            poll("the rebuild", lambda: not c.execute(node, "TABLE nodedb.set_aside_indexes"), 60)
        same_everywhere(c, "noted", "calls")
        fails("0A000", c.execute, 1, "CREATE INDEX ON noted (n noting_ops)")
        same_everywhere(c, "calls")
    finally:
        make(c, "DROP TABLE noted, calls")


@test
def replicas_inline_a_volatile_function_as_the_origin_does(c):
    for number, body in enumerate(("AS 'SELECT $1 + 1'", "RETURN $1 + 1",
                                   "BEGIN ATOMIC SELECT $1 + 1; END")):
        make(c, "CREATE FUNCTION next%d(int) RETURNS int LANGUAGE sql %s" % (number, body),
             "CREATE TABLE inlined (n int) PARTITION BY RANGE (next%d(n))" % number,
             "DROP TABLE inlined")
        equal(c.value(FAILING, "SELECT next%d(1)" % number), "2")


@test
def an_unusable_placeholder_is_no_setting_of_a_build(c):
    make(c, "CREATE TABLE unset (n int)",
         "CREATE FUNCTION same(n int) RETURNS int IMMUTABLE LANGUAGE plpgsql"
         " AS 'BEGIN RETURN n; END'")
    c.execute(2, "SET plpgsql.variable_conflict = use_column; RESET plpgsql.variable_conflict;"
              " CREATE INDEX ON unset (same(n))")
    c.execute(2, "SET plpgsql.variable_conflict = mistyped; CREATE TABLE mistyped (n int)")
    for node in c:
        equal(c.value(node, "SELECT count(*) FROM mistyped"), "0")
        equal(re.findall(r'applier .*parameter "plpgsql.*', c.log(node)), [])


@test
def all_kinds_of_builds_compare_their_keys(c):
    make(c, "CREATE FUNCTION port(int) RETURNS int IMMUTABLE PARALLEL SAFE LANGUAGE sql"
         " AS $$SELECT CASE $1 WHEN 77 THEN current_setting('port')::int ELSE $1 END$$",
         "CREATE TYPE pair AS (a int, b int)",
         "CREATE TABLE k WITH (parallel_workers = 1) AS SELECT generate_series(1, 200) AS n")
    for command in ("CREATE INDEX ON k (port(n))", "CREATE INDEX ON k ((ROW(port(n), 1)::pair))",
                    "CREATE INDEX CONCURRENTLY ON k USING hash (port(n))"):
        fails("42P17", c.execute, 1, command)
    c.execute(1, "CREATE INDEX CONCURRENTLY k_same ON k (port(n)) WHERE n <> 77")
    c.wait_caught_up()
    for node in c:
        equal(c.value(node, "SELECT string_agg(indexname, ' ') FROM pg_indexes"
                            " WHERE tablename = 'k'"), "k_same")
    make(c, "DROP TABLE k")


@test
def reindex_follows_a_dictionary_and_an_operator_class(c):
    order = ("CREATE OR REPLACE FUNCTION last_digits(int, int) RETURNS int IMMUTABLE LANGUAGE sql"
             " AS 'SELECT btint4cmp($1 %% %d, $2 %% %d)'")
    make(c, order % (100, 100), "CREATE OPERATOR CLASS digit_ops FOR TYPE int USING btree AS"
         " OPERATOR 1 <, OPERATOR 3 =, FUNCTION 1 last_digits(int, int)",
         "CREATE TEXT SEARCH DICTIONARY words (TEMPLATE = snowball, LANGUAGE = danish)",
         "CREATE TEXT SEARCH CONFIGURATION words (COPY = simple)",
         "ALTER TEXT SEARCH CONFIGURATION words ALTER MAPPING FOR asciiword WITH words",
         "CREATE TABLE r AS SELECT 'running' AS word, n FROM unnest('{19, 21}'::int[]) n",
         "CREATE INDEX r_word ON r USING gin (to_tsvector('words', word))",
         "CREATE INDEX r_n ON r (n digit_ops)",
         "ALTER TEXT SEARCH DICTIONARY words (LANGUAGE = english)", order % (10, 10))
    file = "SELECT pg_relation_filenode('r_n')"
    old_files = {node: c.value(node, file) for node in c}
    c.execute(2, "REINDEX TABLE r")
    c.wait_caught_up()
    for node in c:
        equal(by_index(c, node, "r", "r_word", "to_tsvector('words', word) @@ 'run'"), "2")
        assert c.value(node, file) != old_files[node], node


SCALED = ("CREATE OR REPLACE FUNCTION scaled(int) RETURNS int IMMUTABLE LANGUAGE plpgsql"
          " AS 'BEGIN RETURN %s; END'")


@test
def reindex_concurrently_admits_writes_on_all_nodes(c):
    make(c, SCALED % "$1", "CREATE TABLE q AS SELECT generate_series(1, 3) AS n",
         "CREATE UNIQUE INDEX q_key ON q (scaled(n))", SCALED % "-$1")
    with c.connect(2) as old, Session(c, 1) as session:
        old.execute("BEGIN; INSERT INTO q VALUES (4)")
        session.start("REINDEX INDEX CONCURRENTLY q_key")
        poll("the builder", lambda: local(c, 2, "SELECT to_regclass('q_key_ccnew')"), SECONDS)
        for node in c:
            c.execute(node, "SET lock_timeout = '5s'; INSERT INTO q VALUES (%d)" % (10 + node))
        built = local(c, 2, "SELECT pg_relation_filenode('q_key_ccnew')")
        old.execute("COMMIT")
        equal(session.end(), "ok")
    c.wait_caught_up()
    equal(c.value(2, "SELECT pg_relation_filenode('q_key')"), built)
    for node in c:
        equal(by_index(c, node, "q", "q_key", "scaled(n) < 0"), "7")


@long_test
def reindex_concurrently_fails_and_meets_a_late_node(c):
    make(c, SCALED % "$1", "CREATE TABLE late AS SELECT generate_series(1, 3) AS n",
         "CREATE UNIQUE INDEX late_key ON late (scaled(n))", SCALED % "0")
    fails("23505", c.execute, 1, "REINDEX TABLE CONCURRENTLY late")
    c.wait_caught_up()
    for node in c:
        equal(c.value(node, "SELECT string_agg(indexname, ' ') FROM pg_indexes"
                            " WHERE tablename = 'late'"), "late_key")
    make(c, SCALED % "-$1", "CREATE FUNCTION parsing(text) RETURNS text IMMUTABLE LANGUAGE sql AS"
         " $$SELECT current_setting('standard_conforming_strings') || $1$$")
    c.stop(FAILING)
    c.execute(1, "REINDEX TABLE CONCURRENTLY late")
    with c.connect(1) as session:
        session.execute("SET standard_conforming_strings = off")
        session.execute(r"CREATE INDEX CONCURRENTLY late_text ON late (parsing(n::text || E'\\'))")
    c.start(FAILING)
    c.wait_ready()
    for node in c:
        equal(by_index(c, node, "late", "late_key", "scaled(n) < 0"), "3")
        equal(by_index(c, node, "late", "late_text", r"parsing(n::text || '\') = 'off1\'"), "1")


@test
def unchecked_deferrable_duplicate_keeps_its_index(c):
    make(c, "CREATE TABLE seat (id int PRIMARY KEY, place int UNIQUE DEFERRABLE)")
    before = total(c)
    c.execute(1, "SET session_replication_role = replica; INSERT INTO seat VALUES (1, 7), (2, 7)")
    equal(by_index(c, FAILING, "seat", "seat_place_key", "place = 7"), "2")
    equal(total(c), before)
    fails("23505", c.execute, FAILING, "INSERT INTO seat VALUES (3, 7)")


@long_test
@cleans_up
def duplicate_leads_to_a_repair(c):
    make(c, "CREATE TABLE d (a int, b int, v text, PRIMARY KEY (a, b))",
         "INSERT INTO d SELECT g / 7, g, repeat('x', 900) FROM generate_series(1, 5000) g")
    behind_its_back(c, FAILING, "d", "INSERT INTO d VALUES (300, 0, 'only here')")
    c.execute(1, "INSERT INTO d VALUES (300, 0, 'everywhere')")
    wait_repaired(c, FAILING, "d")
    wait_rebuilt(c)
    same_everywhere(c, "d")
    equal(by_index(c, FAILING, "d", "d_pkey", "a = 300 AND b = 0"), "1")


@long_test
@cleans_up
def error_that_looks_transient_also_lasts(c):
    trap(c, "")
    make(c, "CREATE TABLE p (id int PRIMARY KEY, n int)", "CREATE INDEX p_n ON p (n trapped_ops)",
         "INSERT INTO p VALUES (1, 1)")
    trap(c, "40001")
    c.execute(1, "INSERT INTO p VALUES (2, 2)")
    same_everywhere(c, "p")
    equal(set_aside(c), ["p_n"])
    trap(c, "")
    wait_rebuilt(c)


@long_test
@cleans_up
def statement_that_is_still_being_planned_can_be_retried(c):
    """The applier needs the table's lock to set an index aside, and cancels the statement."""
    make(c, "CREATE TABLE planned (id int PRIMARY KEY)",
         "CREATE FUNCTION slow() RETURNS int IMMUTABLE LANGUAGE plpgsql"
         " AS 'BEGIN PERFORM pg_sleep(600); RETURN 1; END'")
    configure(c, "nodedb.debug_fail_index_insertion", 1)
    with c.connect(FAILING) as session:
        session.send("DELETE FROM planned WHERE id = slow()")
        poll("the planner", lambda: local(
            c, FAILING, "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"))
        c.execute(1, "INSERT INTO planned VALUES (1)")
        try:
            fails("40001", session.result, SECONDS)
        finally:
            configure(c, "nodedb.debug_fail_index_insertion", 0)
    wait_rebuilt(c)


@long_test
@cleans_up
def rebuilds_under_load_give_complete_indexes(c):
    """All nodes write, and compete for the values of a unique index."""
    make(c, "CREATE EXTENSION amcheck",
         "CREATE TABLE busy (id serial PRIMARY KEY, code int UNIQUE, n int)",
         "CREATE INDEX ON busy (n)", "CREATE INDEX ON busy ((n % 7)) WHERE n > 3")
    done, acknowledged, errors = threading.Event(), [], []

    def write(node):
        while not done.wait(0.01):
            try:
                acknowledged.extend(row[0] for row in c.execute(node, """
                    UPDATE busy SET n = n + 1 WHERE code = (SELECT (random() * 300)::int);
                    INSERT INTO busy (code, n) VALUES (random() * 3000, 0) RETURNING id"""))
            except Error as error:
                errors.append(error)

    writers = [threading.Thread(target=write, args=(i,)) for i in c]
    for writer in writers:
        writer.start()
    try:
        for number in (1, 2, 3, 2, 1, 3):
            before = total(c)
            configure(c, "nodedb.debug_fail_index_insertion", number)
            poll("an index to fail", lambda before=before: total(c) > before, SECONDS)
            configure(c, "nodedb.debug_fail_index_insertion", 0)
            wait_rebuilt(c)
    finally:
        done.set()
        for writer in writers:
            writer.join()
    equal({e.sqlstate for e in errors} - {SET_ASIDE, "23505", "40001", "40P01", "40003"}, set())
    same_everywhere(c, "busy")
    wait_rebuilt(c)
    # The applier interrupts a COMMIT that holds the table's lock. The hint has the outcome's query.
    outcomes = [c.value(FAILING, re.search(r"SELECT nodedb.transaction_status\(.*?\)", e.hint)[0])
                for e in errors if e.sqlstate == "40003"]
    stored = [row[0] for row in c.execute(FAILING, "SELECT id FROM busy")]
    equal(set(acknowledged) - set(stored), set(), "lost rows")
    equal(len(stored), len(acknowledged) + outcomes.count("committed"))
    c.execute(FAILING, "SELECT bt_index_check(indexrelid, true) FROM pg_index"
                       " WHERE indrelid = 'busy'::regclass")


@long_test
def record_that_arrives_in_many_pieces(c):
    make(c, "CREATE TABLE huge (id int PRIMARY KEY, v text)",
         "ALTER TABLE huge ALTER v SET STORAGE EXTERNAL")
    c.execute(1, "INSERT INTO huge VALUES (1, repeat('abc', 7000000)), (2, 'small')")
    same_everywhere(c, "huge")
    make(c, "DROP TABLE huge")


@long_test
def node_copy_and_cluster_respect_the_mark(c):
    """No rebuild succeeds, because only the writer has the setting that the index needs."""
    make(c, """CREATE FUNCTION shifted(int) RETURNS int4range IMMUTABLE LANGUAGE plpgsql AS
               $$BEGIN RETURN int4range($1, $1 + current_setting('app.width')::int); END$$""",
         "CREATE TABLE k (id int PRIMARY KEY)", "CREATE INDEX k_span ON k USING gist (shifted(id))")
    for node in (2, 3):
        configure(c, "nodedb.debug_fail_index_insertion", 2, node)
    c.execute(1, "SET app.width = 1; INSERT INTO k VALUES (1), (2)")
    c.wait_caught_up()
    fails(SET_ASIDE, c.execute, FAILING, "CLUSTER k USING k_span")
    rebuild_from_copy(c, 1)
    equal(c.value(1, "SELECT index_name FROM nodedb.set_aside_indexes"), "k_span")
    equal(c.value(1, "SET app.width = 1; SET enable_seqscan = off; SET jit = off;"
                     " SELECT count(*) FROM k WHERE shifted(id) && '(,)'"), "2")


main()
