#!/usr/bin/env python3
"""Commands on a thousand tables behave as in PostgreSQL and do not disturb other sessions.

A role also cannot block other sessions with commands on tables that it has no privileges on, even
if its transaction stays open. NODEDB_LONG=1 uses ten thousand tables.
"""
from harness import LONG, equal, fails, long_test, main, setup, test
from scenario import SECONDS, Session, local, make, overtake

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


main()
