#!/usr/bin/env python3
"""The hooks of a preloaded library run in every database. In one that is not replicated they change
nothing and write nothing to the log. `test/pg-suite/run --other-database` is the long form."""
from harness import equal, fails, main, setup, test
from pq import Connection
from stuck import alone

setup(nodes=2, conf=["max_prepared_transactions = 1"])

# A statement for each hook, and the first value that it returns. Many of these are refused or
# replicated in the replicated database.
SCRIPT = [
    ("CREATE FUNCTION answer() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN 42; END'", None),
    ("SELECT answer()", "42"),
    ("CREATE PROCEDURE two() LANGUAGE plpgsql AS 'BEGIN COMMIT; END'", None),
    ("CALL two()", None),
    ("CREATE TABLE t (id serial PRIMARY KEY, v int) PARTITION BY RANGE (id)", None),
    ("CREATE TABLE t1 PARTITION OF t FOR VALUES FROM (0) TO (100)", None),
    ("SELECT amname FROM pg_class JOIN pg_am a ON a.oid = relam WHERE relname = 't1'", "heap"),
    ("INSERT INTO t (v) VALUES (1) RETURNING id", "1"),
    ("COPY t (v) FROM PROGRAM 'echo 2'", None),
    ("SELECT last_value FROM t_id_seq", "2"),
    ("SELECT setval('t_id_seq', 10) + nextval('t_id_seq')", "21"),
    ("UPDATE t SET v = answer() WHERE id = 1 RETURNING v", "42"),
    ("BEGIN ISOLATION LEVEL SERIALIZABLE", None),
    ("LOCK t IN SHARE MODE", None),
    ("SAVEPOINT s", None),
    ("SELECT v FROM t WHERE id = 2 FOR UPDATE", "2"),
    ("DELETE FROM t WHERE id = 2", None),
    ("PREPARE TRANSACTION 'p'", None),
    ("COMMIT PREPARED 'p'", None),
    ("CREATE UNIQUE INDEX CONCURRENTLY by_v ON t1 (v)", None),
    ("REINDEX INDEX CONCURRENTLY by_v", None),
    ("DROP INDEX CONCURRENTLY by_v", None),
    ("ALTER TABLE t DETACH PARTITION t1 CONCURRENTLY", None),
    ("VACUUM FULL t1", None),
    ("EXPLAIN (ANALYZE, TIMING OFF) CREATE MATERIALIZED VIEW m AS TABLE t1", ...),
    ("REFRESH MATERIALIZED VIEW m", None),
    ("TRUNCATE t1 RESTART IDENTITY", None),
    ("CREATE PUBLICATION everything FOR ALL TABLES", None),
    ("CREATE EXTENSION lo", None),
    ("SELECT lo_from_bytea(4711, 'abc')", "4711"),
    ("COMMENT ON LARGE OBJECT 4711 IS 'letters'", None),
    ("SELECT lo_unlink(4711)", "1"),
    ("SELECT pg_try_advisory_lock(1)", "t"),
    ("LISTEN news", None),
    ("NOTIFY news, 'one'", None),
    ("SELECT pg_notify('news', 'two')", ""),
    ("DISCARD ALL", None),
    ("SET default_table_access_method = heap", None),
    # The names of nodedb's own objects are free here.
    ("CREATE SCHEMA nodedb", None),
    ("CREATE TABLE nodedb.sequences (id serial)", None),
    ("CREATE FUNCTION nodedb.submit() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN 7; END'", None),
    ("CREATE FUNCTION nodedb.nextval(regclass) RETURNS bigint LANGUAGE sql RETURN -1", None),
    ("BEGIN", None),
    ("SELECT nodedb.submit()", "7"),
    ("INSERT INTO nodedb.sequences DEFAULT VALUES RETURNING id", "1"),
    ("COMMIT", None),
    ("DROP SCHEMA nodedb CASCADE", None),
]


@test
def every_hook_leaves_another_database_alone(c):
    alone(c, 1, "CREATE DATABASE shop TEMPLATE template0")
    # Without a majority, a statement that used the cluster would wait or fail.
    c.stop(2)
    with Connection(c.servers[1].dsn("shop")) as session:
        for statement, wanted in SCRIPT:
            got = session.value(statement)
            if wanted is not ...:
                equal(got, wanted, statement)
        equal([payload for _, payload in session.notifications()], ["one", "two"])
    equal(c.value(1, "SELECT count(*) FROM pg_stat_activity WHERE backend_type = 'nodedb notifier'",
                  consistency="local"), "0")


@test
def errors_are_those_of_postgresql(c):
    c.wait_ready()
    alone(c, 1, "CREATE DATABASE office TEMPLATE template0")
    with Connection(c.servers[1].dsn("office")) as session:
        session.execute("CREATE ROLE clerk")
        session.execute("CREATE TABLE desk (id int); ALTER TABLE desk OWNER TO clerk")
        equal(fails("2BP01", session.execute, "DROP ROLE clerk").detail, "owner of table desk")
        error = fails("22023", session.execute, "SECURITY LABEL ON TABLE desk IS 'local'")
        equal("no security label providers" in str(error), True, str(error))


main()
