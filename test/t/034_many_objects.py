#!/usr/bin/env python3
"""Commands on a thousand tables behave as in PostgreSQL and do not disturb other sessions.

A role also cannot block other sessions with commands on tables that it has no privileges on, even
if its transaction stays open. NODEDB_LONG=1 uses ten thousand tables.
"""
import contextlib
import os
import signal

from harness import LONG, equal, fails, long_test, main, poll, setup, test
from scenario import SECONDS, Session, local, make, overtake, release, stop_applier, stopped

MANY = 10000 if LONG else 1000      # more keys than a slot of shared memory has room for
setup(nodes=3, conf=["max_locks_per_transaction = %d" % (1000 if LONG else 64)])

WORKERS = ("SELECT string_agg(backend_start::text, ' ' ORDER BY pid) FROM pg_stat_activity"
           " WHERE backend_type IN ('checkpointer', 'background writer')")


def make_many(c, schema, owner="postgres"):
    table = "format('CREATE TABLE %s.t%%s (id int)', i)" % schema
    with c.connect(2) as connection:
        connection.execute("CREATE SCHEMA %s AUTHORIZATION %s" % (schema, owner))
        connection.execute("SET ROLE " + owner)
        connection.execute("DO $$ BEGIN FOR i IN 1..%d LOOP EXECUTE %s; END LOOP; END $$"
                           % (MANY, table))


def relations(c, schema):
    c.wait_caught_up()
    count = "SELECT count(*) FROM pg_class WHERE relnamespace = to_regnamespace($1)"
    return [int(local(c, i, count, schema)) for i in c]


def servers(c):
    """The crash of one process would be a new beginning for all."""
    return [local(c, i, WORKERS) for i in c]


def others_go_on(c, *tables):
    """On the node of the open transaction and on another one, within a fraction of the time that a
    reservation would be waited for."""
    for node in (1, 2):
        with c.connect(node) as connection:
            connection.execute("SET nodedb.commit_timeout = %d; SET lock_timeout = %d"
                               % (SECONDS * 1000, SECONDS * 1000))
            for table in tables:
                connection.execute("INSERT INTO %s VALUES (1)" % table)


@test
def schema_with_many_tables_is_dropped(c):
    before = servers(c)
    make_many(c, "many")
    equal(relations(c, "many"), [MANY] * 3)
    c.execute(2, "DROP SCHEMA many CASCADE")
    equal(relations(c, "many"), [0] * 3)
    equal(servers(c), before)


@long_test
def what_a_role_owns_is_dropped_or_given_away(c):
    make(c, "CREATE ROLE one", "CREATE ROLE other", "CREATE TABLE apart (id int)")
    before = servers(c)
    make_many(c, "owned", "one")
    with Session(c, 2) as session:
        session.execute("BEGIN; REASSIGN OWNED BY one TO other")
        others_go_on(c, "apart")
        session.execute("COMMIT; BEGIN; DROP OWNED BY other")
        others_go_on(c, "apart")
        session.execute("COMMIT")
    equal(relations(c, "owned"), [0] * 3)
    equal(servers(c), before)


@test
def who_has_no_right_keeps_nobody_from_anything(c):
    make(c, "CREATE ROLE poor", "CREATE SCHEMA rich", "GRANT USAGE ON SCHEMA rich TO poor",
         "CREATE DOMAIN rich.d AS int", "CREATE TABLE rich.t (id rich.d)",
         "CREATE TABLE rich.u (id int)", "GRANT SELECT, INSERT ON rich.t TO poor")
    refused = ("TRUNCATE rich.u, rich.t", "DROP TABLE rich.t", "DROP SCHEMA rich CASCADE",
               "ALTER SCHEMA rich RENAME TO r", "ALTER TABLE rich.t ADD b int",
               "DROP DOMAIN rich.d CASCADE", "ALTER DOMAIN rich.d ADD CHECK (value > 0)",
               "COMMENT ON TABLE rich.t IS 'x'", "CREATE INDEX ON rich.t (id)",
               "REASSIGN OWNED BY postgres TO poor", "LOCK TABLE rich.u",
               "CREATE TRIGGER x BEFORE UPDATE ON rich.t EXECUTE FUNCTION"
               " suppress_redundant_updates_trigger()")
    with Session(c, 1) as session:
        # It has reserved something before: so what a later command reserves stays reserved.
        session.execute("SET ROLE poor; BEGIN; DROP OWNED BY poor; SAVEPOINT s")
        for command in refused:
            fails("42501", session.execute, command)
            session.execute("ROLLBACK TO s")
            others_go_on(c, "rich.t", "rich.u")
        session.execute("ROLLBACK")


@test
def commands_that_lock_no_writer_out_reserve_nothing_of_theirs(c):
    make(c, "CREATE TYPE e AS ENUM ('a')", "CREATE TABLE written (id int, e e)")
    with Session(c, 1) as session:
        session.execute("BEGIN; GRANT SELECT ON ALL TABLES IN SCHEMA public TO PUBLIC;"
                        " ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO PUBLIC;"
                        " ALTER TYPE e ADD VALUE 'b'")
        others_go_on(c, "written")
        session.execute("COMMIT")
    c.execute(3, "INSERT INTO written VALUES (2, 'b')")
    equal(c.value(1, "SELECT count(*) FROM written"), "3")


@test
def what_was_reserved_behind_a_savepoint_ends_with_it(c):
    make(c, "CREATE TABLE kept (id int)", "CREATE TABLE left_alone (id int)")
    with Session(c, 1) as session:
        session.execute("BEGIN; SAVEPOINT s; TRUNCATE left_alone; SAVEPOINT t; SELECT 1; RELEASE t;"
                        " ROLLBACK TO s; INSERT INTO kept VALUES (1)")
        others_go_on(c, "left_alone")
        c.execute(1, "ALTER TABLE left_alone ADD b int")
        c.execute(2, "ALTER TABLE left_alone ADD c int")
        session.execute("ALTER TABLE kept ADD b int; COMMIT")
    equal(c.value(3, "SELECT count(b) FROM kept"), "0")
    equal(c.value(3, "SELECT count(c) FROM left_alone"), "0")


@test
def full_lock_table_does_not_stop_the_applier(c):
    """Its locks are a session's own: they survive the error, and PostgreSQL frees them never."""
    make(c, "CREATE TABLE t (id int)")
    with Session(c, 3) as session:
        session.execute("SET nodedb.advisory_locks = local")
        many = "SELECT pg_advisory_lock(i) FROM generate_series(1, 10000000) i"
        fails("53200", session.execute, many)
        overtake(c, 1, "TRUNCATE t; INSERT INTO t VALUES (1)")
        c.wait_caught_up()
    equal(c.value(3, "SELECT count(*) FROM t"), "1")


def fill_lock_table(session, first=1, last=10000000, function="pg_advisory_lock"):
    """Take the locks of this range until there is no room, and leave the transaction usable."""
    session.execute("SET nodedb.advisory_locks = local")
    session.execute("DO $$ BEGIN FOR i IN %d..%d LOOP BEGIN PERFORM %s(i); EXCEPTION"
                    " WHEN out_of_memory THEN EXIT; END; END LOOP; END $$"
                    % (first, last, function))


def wait_for_row(observer, table):
    """On one server too, a full lock table refuses logins, so the observer is connected already."""
    observer.execute("SET nodedb.read_consistency = local")

    def has_row():
        return observer.execute("SELECT FROM %s" % table)
    poll("the row of %s" % table, has_row, SECONDS)


@long_test
def session_that_must_make_room_gets_a_serialization_failure(c):
    make(c, "CREATE TABLE wanted (id int)")
    with Session(c, 3) as observer, Session(c, 3) as session:
        fill_lock_table(session)
        session.start("SELECT pg_sleep(600)")
        overtake(c, 1, "INSERT INTO wanted VALUES (1)")
        equal(session.end(), "40001")
        wait_for_row(observer, "wanted")


@long_test
def applier_that_cannot_connect_gets_room(c):
    c.execute(1, "CREATE DATABASE other")
    with c.connect(1, database="other") as writer:
        writer.execute("CREATE TABLE t (id int)")
        c.wait_caught_up()
        with c.connect(3, database="other") as observer, Session(c, 3) as session:
            appliers = ("FROM pg_stat_activity"
                        " WHERE datname = 'other' AND backend_type = 'nodedb applier'")
            poll("the applier to exit", lambda: not observer.execute(
                "SELECT pg_terminate_backend(pid) " + appliers))
            fill_lock_table(session)
            writer.execute("INSERT INTO t VALUES (1)")
            wait_for_row(observer, "t")
    c.execute(1, "DROP DATABASE other")


@long_test
def several_sessions_fill_the_lock_table(c):
    make(c, "CREATE TABLE crowded (id int)")
    with contextlib.ExitStack() as stack:
        observer, *sessions = [stack.enter_context(Session(c, 3)) for _ in range(5)]
        # Any commit would abort this session while the table is full, so it releases them at once.
        quarter = 1 + int(sessions[0].value("""
            SET nodedb.advisory_locks = local;
            DO $$ DECLARE n int = 0; BEGIN
                LOOP PERFORM pg_advisory_xact_lock(n); n = n + 1; END LOOP;
            EXCEPTION WHEN out_of_memory THEN PERFORM set_config('test.locks', n::text, false);
            END $$; SHOW test.locks""")) // 4
        for i, session in enumerate(sessions):
            fill_lock_table(session, i * quarter + 1, (i + 1) * quarter)
        overtake(c, 1, "INSERT INTO crowded VALUES (1)")
        wait_for_row(observer, "crowded")


@long_test
def later_commit_that_fills_the_lock_table_gives_way(c):
    make(c, "CREATE TABLE earlier (id int)", "CREATE TABLE later (id int)")
    with Session(c, 3) as observer, Session(c, 3) as session:
        session.execute("SET nodedb.commit_timeout = '10min'; BEGIN; INSERT INTO later VALUES (1)")
        stop_applier(c, 3, "apply-read")
        overtake(c, 1, "INSERT INTO earlier VALUES (1)")
        applier = stopped(c, 3, "apply-read")
        c.execute(3, "ALTER SYSTEM RESET nodedb.stop_at", consistency="local")
        c.execute(3, "SELECT pg_reload_conf()", consistency="local")
        guard = local(c, 3, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'nodedb guard'")
        os.kill(applier, signal.SIGSTOP)
        os.kill(int(guard), signal.SIGSTOP)     # it would cancel the session before its COMMIT
        try:
            release(c, 3, "apply-read")
            fill_lock_table(session, function="pg_advisory_xact_lock")
            session.start("COMMIT")
            poll("the commit", lambda: c.execute(1, "SELECT FROM later"))
        finally:
            os.kill(applier, signal.SIGCONT)
            os.kill(int(guard), signal.SIGCONT)
        wait_for_row(observer, "later")
        equal(session.end(), "40003")


main()
