#!/usr/bin/env python3
"""A node that a schema change has not waited for runs no strong statement under the old schema."""
from contextlib import ExitStack, contextmanager

from harness import Cluster, Error, equal, fails, main, poll, setup, test
from scenario import local, make, overtake, release, stop_applier, stopped
from workers import paused

setup(nodes=3)

RESET = "DROP SCHEMA public CASCADE; CREATE SCHEMA public; GRANT USAGE ON SCHEMA public TO PUBLIC"
SCHEMA = """
    CREATE TABLE tick (); CREATE TABLE t (id int); INSERT INTO t VALUES (1);
    CREATE TABLE p (id int) PARTITION BY LIST (id); CREATE TABLE p1 (id int);
    CREATE TABLE copied (id int); CREATE INDEX i ON tick ((1)); CREATE SEQUENCE s CACHE 20;
    CREATE FUNCTION f() RETURNS int IMMUTABLE RETURN 1;
    CREATE ROLE reader; GRANT SELECT ON t TO reader"""
CHANGE = """
    ALTER TABLE p ATTACH PARTITION p1 FOR VALUES IN (1); INSERT INTO p VALUES (1);
    CREATE OR REPLACE FUNCTION f() RETURNS int IMMUTABLE RETURN 2;
    REVOKE SELECT ON t FROM reader; DROP INDEX i"""
# What the session has done before, its statement, and the value or SQLSTATE that it must get.
CASES = [("SELECT", "SELECT count(*) FROM p WHERE id = 1", "1"),
         ("SELECT", "UPDATE p SET id = 1 RETURNING id", "1"),
         ("SELECT", "SELECT f() FROM t", "2"),
         ("SET default_transaction_isolation = serializable", "SELECT f() FROM t", "2"),
         ("SELECT", "INSERT INTO copied VALUES (f()) RETURNING id", "2"),
         ("BEGIN", "TABLE p", "40001"),
         ("SET ROLE reader", "TABLE t", "42501"),
         ("SELECT nextval('s')", "SELECT nextval('s') > 90000", "t")]


TABLE = "CREATE TABLE t (id int); INSERT INTO t VALUES (1);"
BODY = ("CREATE OR REPLACE FUNCTION f() RETURNS int LANGUAGE plpgsql"
        " AS $$DECLARE n int = nextval('s'); BEGIN INSERT INTO t VALUES (%d); RETURN 0; END$$;")
ROUTINE = "CREATE OR REPLACE FUNCTION f() RETURNS int LANGUAGE plpgsql AS 'BEGIN %s RETURN 0; END';"
# The planner calls this function, so f() begins without a wait.
EARLY = "CREATE FUNCTION early() RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN f(); END'"
UNCHECKED = "SELECT early()"
# These changes are missed one at a time: the schema, the change, and then the columns of CASES.
SINGLE_CASES = [
    ("CREATE TYPE e AS ENUM ('a', 'b'); CREATE TABLE t (id int, label e);"
     "INSERT INTO t VALUES (1, 'a'), (2, 'b')",
     "ALTER TYPE e RENAME VALUE 'a' TO 'x'; ALTER TYPE e RENAME VALUE 'b' TO 'a'",
     "SELECT", "DELETE FROM t WHERE label = 'a' RETURNING id", "2"),
    ("CREATE DOMAIN d int DEFAULT 1; CREATE TABLE t (id d)", "ALTER DOMAIN d SET DEFAULT 2",
     "SELECT", "INSERT INTO t DEFAULT VALUES RETURNING id", "2"),
    (TABLE + "CREATE SCHEMA tenant", "CREATE TABLE tenant.t AS SELECT 2 AS id",
     "SET search_path = tenant, public", "DELETE FROM t RETURNING id", "2"),
    (TABLE + "CREATE SEQUENCE s CACHE 20;" + BODY % 1, BODY % 2, "SELECT", UNCHECKED, "40001"),
    ("CREATE SEQUENCE s; CREATE ROLE setter; GRANT ALL ON s TO setter",
     "REVOKE ALL ON s FROM setter",
     "SET ROLE setter", "SELECT setval('s', 7)", "42501"),
    ("CREATE TABLE pair (a int, b int); CREATE TABLE t (v pair)",
     "ALTER TABLE pair DROP a, ADD a int",
     "SELECT", "INSERT INTO t VALUES ('(1,2)') RETURNING (v).a", "2"),
    (TABLE + "CREATE TABLE pair (a int, b int)", "ALTER TABLE pair DROP a, ADD a int",
     "SELECT", "UPDATE t SET id = ('(1,2)'::pair).a RETURNING id", "2"),
    (TABLE + "CREATE ROLE staff; CREATE ROLE newcomer; GRANT SELECT ON t TO PUBLIC;"
     "ALTER TABLE t ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON t TO staff USING (true)",
     "CREATE ROLE team IN ROLE staff ROLE newcomer",
     "SET ROLE newcomer", "SELECT count(*) FROM t", "1"),
    (TABLE + "CREATE ROLE copier; GRANT SELECT ON t TO copier", "REVOKE ALL ON t FROM copier",
     "SET ROLE copier", "COPY t TO STDOUT", "42501"),
    (TABLE, "CREATE SCHEMA unrelated CREATE TABLE t (id serial PRIMARY KEY); CREATE ROLE unrelated",
     "BEGIN", "UPDATE t SET id = 2 RETURNING id", "2"),
] + [(TABLE, "DROP TABLE t", "SELECT",
      "CREATE TABLE IF NOT EXISTS t (id int); SELECT count(*) FROM t", "0")] * 3 + [
    (TABLE + "SELECT lo_unlink(oid) FROM pg_largeobject_metadata; SELECT lo_create(7);"
     + ROUTINE % change, ROUTINE % "", "BEGIN", UNCHECKED, "40001")
    for change in ("TRUNCATE t;", "DROP TABLE t;", "PERFORM lo_unlink(7);", "NOTIFY job;")]
INLINED = "CREATE OR REPLACE FUNCTION f() RETURNS int RETURN %s;"
PROCEDURE = "CREATE OR REPLACE PROCEDURE p() LANGUAGE plpgsql AS 'BEGIN %s END';"
SINGLE_CASES += [
    ("SELECT lo_create(8);" + INLINED % "lo_unlink(8)", INLINED % "0", "BEGIN", "SELECT f()",
     "40001"),
    ("CREATE SEQUENCE s;" + ROUTINE % "PERFORM setval($$s$$, 7);", ROUTINE % "",
     "BEGIN", UNCHECKED, "40001"),
    (TABLE + ROUTINE % "BEGIN DELETE FROM t; EXCEPTION WHEN OTHERS THEN END; TRUNCATE t;",
     ROUTINE % "", "SET nodedb.statement_retries = 0", UNCHECKED, "40001"),
    (TABLE + PROCEDURE % "BEGIN DELETE FROM t; EXCEPTION WHEN OTHERS THEN ROLLBACK; END;"
     " TRUNCATE t;", PROCEDURE % "", "SET nodedb.statement_retries = 0", "CALL p()", "40001"),
    ("SELECT lo_create(9);" + INLINED % "lo_unlink(9)", INLINED % "0",
     "BEGIN; CREATE TEMP TABLE results (n int)", "INSERT INTO results VALUES (f())", "40001"),
    (TABLE + "CREATE TABLE pair (a int, b int)",
     "DROP TABLE pair; CREATE TABLE pair (b int, a int)",
     "SELECT ROW(1, 2)::pair", "UPDATE t SET id = (ROW(1, 2)::pair).a RETURNING id", "2")]
SINGLE_CASES += [
    (TABLE + ROUTINE % body, "CREATE TABLE k ()", "BEGIN", UNCHECKED, "40001")
    for body in ("BEGIN PERFORM FROM k; EXCEPTION WHEN OTHERS THEN DELETE FROM t; END;",
                 "IF to_regclass($$k$$) IS NULL THEN TRUNCATE t; END IF;")]
# These use no replicated table: what the session has done before, its statement, and the result.
CATALOG_SCHEMA = ROUTINE % "IF to_regclass($$k$$) IS NULL THEN RETURN 1; END IF;"
CATALOG_CHANGE = "CREATE TABLE k (a int, b int)"
CATALOG_CASES = [
    (before, statement, expected) for before in ("SELECT", "BEGIN") for statement, expected in (
        ("SELECT f()", "0"),
        ("SELECT to_regclass('k')", "k"),
        ("SELECT count(*) FROM information_schema.columns WHERE table_name = 'k'", "2"),
        ("SELECT count(*) FROM pg_tables WHERE tablename = 'k'", "1"),
        ("DO $$ BEGIN ASSERT to_regclass('k') IS NOT NULL; END $$; SELECT 1", "1"))] + [
    ("PREPARE q AS SELECT count(*) FROM pg_class WHERE relname = 'k'", "EXECUTE q", "1"),
    ("PREPARE q(int) AS SELECT $1", "EXECUTE q(f())", "0")]
FOLDED = "CREATE OR REPLACE FUNCTION f() RETURNS int IMMUTABLE RETURN %d"
SINGLE_CASES += [
    (FOLDED % 1, FOLDED % 2, "SELECT", "SELECT f()", "2"),
    (FOLDED % 1, FOLDED % 2, "PREPARE q AS SELECT f(); EXECUTE q", "EXECUTE q", "40001"),
    ("CREATE TYPE e AS ENUM ('a')", "ALTER TYPE e RENAME VALUE 'a' TO 'b'", "SELECT",
     "SELECT 'a'::e", "57P03"),
    (TABLE, "DROP TABLE t", "SELECT", "SELECT 't'::regclass::oid > 0", "57P03"),
    ("CREATE VIEW v AS SELECT 1 AS n", "CREATE OR REPLACE VIEW v AS SELECT 2 AS n", "SELECT",
     "SELECT pg_get_viewdef('v')", " SELECT 2 AS n;"),
    (TABLE, "CREATE SCHEMA preferred", "SET search_path = preferred, public",
     "SELECT current_schema()", "preferred"),
    (INLINED % "1", INLINED % "2", "SELECT", "SELECT f()", "2"),
    (ROUTINE % "RETURN 1;", ROUTINE % "RETURN 2;", "SELECT", "SELECT f()", "2"),
    (TABLE, "DROP TABLE t", "SELECT", "SELECT cardinality('{t,NULL}'::regclass[])", "57P03"),
    ("CREATE DOMAIN d int CONSTRAINT small CHECK (VALUE < 5)",
     "ALTER DOMAIN d DROP CONSTRAINT small", "SELECT", "SELECT 7::d", "7"),
    (TABLE, "CREATE DOMAIN d int", "SELECT", "SELECT 'd'::text::regtype", "d"),
    ('CREATE COLLATION c FROM "C"', "DROP COLLATION c", "SELECT", "SELECT 'a' COLLATE c < 'B'",
     "57P03"),
    (TABLE, "ALTER TABLE t RENAME TO u", "SELECT", "COPY pg_class (relname) TO '/dev/null'",
     "40001"),
    (TABLE, "CREATE ROLE latecomer IN ROLE pg_monitor", "SELECT",
     "SELECT count(*) FROM pg_roles WHERE rolname = 'latecomer'", "1")]
SHIFT = "ALTER TYPE e RENAME VALUE 'a' TO 'x'; ALTER TYPE e RENAME VALUE 'b' TO 'a'"
LABELS = "CREATE TYPE e AS ENUM ('a', 'b'); CREATE TABLE t AS SELECT 1 AS id, 'a'::e AS label"
COUNT = (LABELS + "; CREATE FUNCTION f(e) RETURNS bigint STABLE LANGUAGE sql"
         " AS 'SELECT count(*) FROM t WHERE label = $1'")
SNAPSHOT = "BEGIN ISOLATION LEVEL REPEATABLE READ"
INSERT = "INSERT INTO t VALUES ($1) RETURNING 1"
# The schema, the change, the statement, its parameter, and the result.
PARAMETER_CASES = [
    ("CREATE DOMAIN d int; CREATE TABLE t (id d)", "ALTER DOMAIN d ADD CHECK (VALUE > 0)",
     INSERT, "-5", "40001"),
    (LABELS, SHIFT, "DELETE FROM t WHERE label = $1 RETURNING id", "a", "40001"),
    (LABELS, SHIFT, "SELECT count(*) FROM t WHERE label = ANY ($1)", "{a}", "40001"),
    ("CREATE TABLE t (named regclass); CREATE TABLE a ()", "DROP TABLE a; CREATE TABLE a ()",
     INSERT, "a", "40001"),
    ("CREATE TABLE t (at timestamp)", "ALTER TABLE t ALTER at TYPE timestamptz",
     INSERT, "2020-01-01 00:00+05", "40001"),
    (LABELS, SHIFT, "UPDATE t SET id = 2 WHERE id = $1 RETURNING label", "1", "x"),
    (LABELS, "ALTER TABLE t ADD n int", "SELECT count(*) FROM t WHERE id = $1", "1", "1"),
    (LABELS, "CREATE TABLE other ()", "DELETE FROM t WHERE label = $1 RETURNING id", "a", "1")]
# These statements cannot be analyzed again. The columns are those of SINGLE_CASES.
KEPT_CASES = [
    (COUNT, SHIFT, SNAPSHOT, "SELECT f('a')", "40001"),
    (LABELS, SHIFT, SNAPSHOT, "DECLARE c CURSOR FOR SELECT FROM t WHERE label = 'a'", "40001"),
    (LABELS, SHIFT, "SELECT", "CREATE TABLE copied AS SELECT 'a'::e", "40001"),
    ("CREATE TABLE t (at date)", "ALTER TABLE t ALTER at TYPE timestamp", "SELECT",
     "PREPARE kept AS " + INSERT, "40001")]


LIMIT = "CREATE OR REPLACE FUNCTION ok(n int) RETURNS bool IMMUTABLE RETURN n < %d;"
# The session's caches must not outlast the retry. The schema, the change, a statement, its result.
CACHED_CASES = [
    (LABELS + ";" + ROUTINE % "RETURN (SELECT count(*) FROM t WHERE label = $$a$$);", SHIFT,
     "SELECT f()", "0"),
    (LIMIT % 50 + "CREATE DOMAIN d int CHECK (ok(VALUE)); CREATE TABLE t (id d)", LIMIT % 5,
     "INSERT INTO t VALUES (7) RETURNING id", "23514")]


def expect(session, statement, expected):
    if len(expected) == 5:
        fails(expected, session.result)
    else:
        equal((statement, session.result()), (statement, [(expected,)]))


def send_and_await_wait(c, session, statement, *parameters):
    pid = session.value("SELECT pg_backend_pid()")
    session.send(statement, *parameters)
    poll("its wait or its end", lambda: local(
        c, 3, f"SELECT (SELECT 1 FROM pg_stat_activity WHERE pid = {pid}"
        " AND wait_event IS NOT NULL AND query !~ 'pg_backend_pid')"))


def check(c, lag):
    make(c, RESET, SCHEMA)
    with ExitStack() as stack:
        builder, *sessions = [stack.enter_context(c.connect(3)) for _ in range(len(CASES) + 1)]
        for session, (before, _, _) in zip(sessions, CASES):
            session.execute(before)
        with lag:
            poll("a commit", lambda: c.execute(1, "INSERT INTO tick SELECT RETURNING 1"))
            c.execute(1, CHANGE)
            c.execute(1, "SELECT setval('s', 90000)")
            for session, (_, statement, _) in zip(sessions, CASES):
                send_and_await_wait(c, session, statement)
            send_and_await_wait(c, builder,
                                "CREATE INDEX CONCURRENTLY IF NOT EXISTS i ON tick ((2))")
        for session, (_, statement, expected) in zip(sessions, CASES):
            expect(session, statement, expected)
        builder.result()
    equal(c.value(2, "SELECT to_regclass('i')"), "i")


@contextmanager
def cut_off(c):
    c.isolate(3)
    yield
    c.heal()


@test
def a_node_with_a_backlog(c):
    check(c, paused(c, 3, "applier"))


@test
def each_kind_of_change_is_noticed_by_itself(c):
    for schema, change, before, statement, expected in SINGLE_CASES:
        make(c, RESET, EARLY, schema)
        with c.connect(3) as session:
            session.execute(before)
            with paused(c, 3, "applier"):
                c.execute(1, change)
                send_and_await_wait(c, session, statement)
            expect(session, statement, expected)
            session.execute("ROLLBACK")
            equal(session.value("SELECT 1"), "1", "a later commit")


@test
def catalog_queries_and_functions_wait_but_monitoring_does_not(c):
    make(c, RESET, CATALOG_SCHEMA)
    with ExitStack() as stack:
        monitor, *sessions = [stack.enter_context(c.connect(3))
                              for _ in range(len(CATALOG_CASES) + 1)]
        for session, (before, _, _) in zip(sessions, CATALOG_CASES):
            session.execute(before)
        with paused(c, 3, "applier"):
            c.execute(1, CATALOG_CHANGE)
            for session, (_, statement, _) in zip(sessions, CATALOG_CASES):
                send_and_await_wait(c, session, statement)
            for statement in ("SELECT 1, now(), pg_is_in_recovery()", "SELECT nodedb.status()",
                              "SELECT FROM pg_stat_activity", "TABLE nodedb.nodes",
                              "SELECT current_setting('port'), extract(epoch FROM now())",
                              "TABLE pg_replication_slots", "SELECT datname FROM pg_stat_database",
                              "SELECT FROM pg_locks JOIN pg_class ON oid = relation"):
                monitor.execute(statement)
            # Autovacuum does this too, which invalidates the catalogs that the queries use.
            monitor.execute("SET nodedb.replicate_ddl = off; ANALYZE pg_attribute, pg_class")
        for session, (_, statement, expected) in zip(sessions, CATALOG_CASES):
            expect(session, statement, expected)


@test
def parameters_are_not_used_with_their_old_meaning(c):
    for schema, change, statement, parameter, expected in PARAMETER_CASES:
        make(c, RESET, schema)
        with c.connect(3) as session:
            with paused(c, 3, "applier"):
                overtake(c, 1, change)  # a lock on this node would make Parse wait
                send_and_await_wait(c, session, statement, parameter)
            expect(session, statement, expected)


@test
def an_analysis_under_the_old_schema_is_not_kept(c):
    for schema, change, before, statement, expected in KEPT_CASES:
        make(c, RESET, schema)
        with c.connect(3) as session:
            session.execute(before)
            with paused(c, 3, "applier"):
                overtake(c, 1, change)
                send_and_await_wait(c, session, statement)
            expect(session, statement, expected)


@test
def a_retry_uses_nothing_that_was_cached_under_the_old_schema(c):
    for schema, change, statement, expected in CACHED_CASES:
        make(c, RESET, schema)
        with c.connect(3) as session:
            with paused(c, 3, "applier"):
                overtake(c, 1, change)
                send_and_await_wait(c, session, statement)
            try:
                equal(session.result(), [(expected,)])
            except Error as error:
                assert error.sqlstate in ("40001", expected), error
            session.send(statement)
            expect(session, statement, expected)


@test
def a_parameter_is_outdated_after_bind_has_waited_for_the_change(c):
    schema, change, statement, parameter, expected = PARAMETER_CASES[0]
    make(c, RESET, schema)
    with c.connect(3) as session:
        session.prepare("kept", statement)
        pid = session.value("SELECT pg_backend_pid()")
        with paused(c, 3, "applier"):
            c.execute(1, change)
            session.send_prepared("kept", parameter)
            poll("its wait", lambda: local(
                c, 3, "SELECT 1 FROM pg_locks WHERE pid = $1 AND NOT granted", pid))
        expect(session, statement, expected)


@test
def a_plan_is_outdated_as_soon_as_the_change_releases_its_locks(c):
    """The planner lists the children before it waits for their locks. The parser waits first."""
    make(c, RESET, "CREATE TABLE p (id int); CREATE TABLE k () INHERITS (p);"
                   "INSERT INTO k VALUES (1)")
    waits = "SELECT count(*) FROM pg_stat_activity WHERE pid IN ($1, $2) AND wait_event_type = $3"
    with c.connect(3) as session, c.connect(3) as parser:
        pids = [one.value("SELECT pg_backend_pid()") for one in (session, parser)]
        stop_applier(c, 3, "apply-commit,locks-released")
        try:
            overtake(c, 1, "ALTER TABLE k NO INHERIT p")
            stopped(c, 3, "apply-commit")
            session.send("DELETE FROM p RETURNING id")
            parser.send("PREPARE kept AS TABLE k")
            poll("their waits for the child", lambda: local(c, 3, waits, *pids, "Lock") == "2")
            release(c, 3, "apply-commit")
            stopped(c, 3, "locks-released")
            poll("their next waits", lambda: local(c, 3, waits, *pids, "Extension") == "2")
        finally:
            local(c, 3, "ALTER SYSTEM RESET nodedb.stop_at")
            local(c, 3, "SELECT pg_reload_conf()")
            release(c, 3, "locks-released")
        equal((session.result(), parser.result()), ([], []))
    equal(c.execute(1, "TABLE k"), [("1",)])


@test
def a_slow_node_does_not_deny_a_new_function(c):
    make(c, RESET, TABLE)
    with c.connect(3) as session:
        with paused(c, 3, "applier"):
            c.execute(1, "SET nodedb.schema_wait = '1700ms'; CREATE FUNCTION f() RETURNS int"
                      " RETURN 1")
            assert "42883" in fails("57P03", session.execute, "SELECT f()").detail
        c.wait_ready()
        equal(session.value("SELECT f() FROM t"), "1")
        fails("42883", session.execute, "SELECT g()")


@test
def a_resumed_node_does_not_deny_a_new_table(c):
    make(c, RESET)
    with c.connect(3) as session:
        c.pause(3)
        try:
            poll("a leader", lambda: c.leader(1, 1) in (1, 2))
            c.execute(1, "CREATE TABLE k AS SELECT 1")
            session.send("TABLE k")
        finally:
            c.resume(3)
        try:
            equal(session.result(), [("1",)])
        except Error as error:
            equal(error.sqlstate, "57P03")
        c.wait_ready()
        fails("42P01", session.execute, "TABLE missing")


@test
def a_resumed_node_does_not_show_its_old_catalogs(c):
    """Until its raft worker has run again, the node counts as unresponsive."""
    make(c, RESET)
    with c.connect(3) as session, paused(c, 3, "raft worker") as resume:
        poll("its absence", lambda: local(c, 3, "SELECT reason FROM nodedb.ready()"))
        poll("a leader", lambda: c.leader(1, 1) in (1, 2))
        c.execute(1, "CREATE TABLE k ()")
        send_and_await_wait(c, session, "SELECT to_regclass('k')")
        resume()
        equal(session.result(), [("k",)])


@test
def a_node_that_was_cut_off(_):
    with Cluster(nodes=3, netns=True) as c:
        check(c, cut_off(c))


@test
def a_new_domain_check_aborts_the_writers_that_it_has_missed(_):
    with Cluster(nodes=3, netns=True) as c, c.connect(3) as writer:
        make(c, "CREATE DOMAIN d int; CREATE DOMAIN derived d; CREATE TABLE t (v derived)")
        writer.execute("BEGIN; INSERT INTO t VALUES (-1)")
        with cut_off(c):
            poll("the change",
                 lambda: c.execute(1, "ALTER DOMAIN d ADD CHECK (VALUE > 0); SELECT 1"))
        poll("its replay", lambda: local(
            c, 3, "SELECT min(oid) FROM pg_constraint WHERE conname = 'd_check'"))
        fails("40001", writer.execute, "COMMIT")


main()
