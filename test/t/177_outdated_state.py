#!/usr/bin/env python3
"""Old row versions, failed statements and full rows leave nothing that nodes cannot apply.

Most tests run on a replicated table and on a remote one.
"""
from harness import equal, fails, fixture, main, setup, test
import replicas

setup(nodes=3, factor=1, init_options="data_groups => 2")


@fixture
def placement(c):
    replicas.place(c, 2, [2])


def sessions(c, columns, rest):
    """For each data group, create the table t, and yield a session on node 1."""
    for group in 1, 2:
        c.execute(1, f"DROP TABLE IF EXISTS t, child; CREATE TABLE t ({columns})")
        c.execute(1, "SELECT nodedb.place_table('t', $1)", group)
        c.execute(1, rest)
        with c.connect(1) as session:
            yield session


@test
def an_index_function_works_after_its_error(c):
    c.execute(1, "CREATE FUNCTION day(text) RETURNS date IMMUTABLE LANGUAGE sql"
              " AS 'SELECT $1::date'")
    for unique in "", "UNIQUE":
        for session in sessions(c, "v text", f"CREATE {unique} INDEX ON t (day(v))"):
            session.execute("BEGIN; INSERT INTO t VALUES ('2020-01-01'); SAVEPOINT s")
            fails("22007", session.execute, "INSERT INTO t VALUES ('bad')")
            session.execute("ROLLBACK TO s; INSERT INTO t VALUES ('2020-01-02'); COMMIT")
            equal(c.value(2, "SELECT count(*) FROM t"), "2")
            session.execute("BEGIN; DO $$BEGIN FOR i IN 1..1000 LOOP BEGIN INSERT INTO t VALUES"
                            " ('bad'); EXCEPTION WHEN data_exception THEN END; END LOOP; END$$")
            memory = int(session.value("SELECT sum(total_bytes) FROM pg_backend_memory_contexts"))
            assert memory < 10e6, memory


@test
def a_version_from_before_a_new_key_is_not_locked(c):
    for session in sessions(c, "code int UNIQUE, id int", "INSERT INTO t VALUES (1);"
                            "CREATE TABLE child (code int REFERENCES t (code))"):
        session.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE nodedb.sequences")
        c.execute(2, "UPDATE t SET id = 7")
        c.execute(2, "ALTER TABLE t ADD PRIMARY KEY (id)")
        fails("40001", session.execute, "INSERT INTO child VALUES (1); COMMIT")


@test
def an_old_version_is_not_locked_after_its_key_is_gone(c):
    for change in "DELETE FROM t", "UPDATE t SET id = 2", "UPDATE t SET v = 3":
        for session in sessions(c, "id int PRIMARY KEY, v int", "INSERT INTO t VALUES (1, 1)"):
            session.execute("BEGIN; DECLARE k CURSOR FOR TABLE t FOR KEY SHARE")
            c.execute(2, "UPDATE t SET v = 2")
            session.execute(change)
            if "v = 3" in change:
                session.execute("FETCH k; COMMIT")
            else:
                fails("40001", session.execute, "FETCH k; COMMIT")


@test
def key_share_returns_the_old_version_of_a_row_without_a_key(c):
    for own_change, final in ("SELECT", "2"), ("UPDATE t SET v = 3", "3"):
        for session in sessions(c, "v int", "INSERT INTO t VALUES (1); CREATE TABLE child ()"):
            session.execute("BEGIN; DECLARE k CURSOR FOR SELECT v FROM t WHERE v = 1 FOR KEY SHARE")
            c.execute(2, "UPDATE t SET v = 2")
            session.execute(own_change)
            equal(session.execute("FETCH ALL k"), [("1",)], own_change)
            fails("55P03", c.execute, 3, "TABLE t FOR UPDATE NOWAIT")
            session.execute("INSERT INTO child DEFAULT VALUES; COMMIT")
            equal(c.value(2, "TABLE t"), final)


@test
def a_row_of_plain_columns_fits_on_all_nodes(c):
    c.execute(1, "CREATE TABLE source AS SELECT 'x' AS short, repeat('abc', 100000) AS long")
    outcomes = []
    for session in sessions(c, "id int, a text, b text, c text", "ALTER TABLE t " + ", ".join(
            f"ALTER {column} SET STORAGE PLAIN" for column in "abc")):
        session.execute("INSERT INTO t SELECT 1, short, short, repeat('z', 8120) FROM source")
        session.execute("DO 'BEGIN INSERT INTO t (c) SELECT long FROM source;"
                        " EXCEPTION WHEN program_limit_exceeded THEN END'")
        outcomes.append(c.value(2, "SELECT sum(length(c)) FROM t"))
    equal(outcomes, ["8120", "308120"])  # a branch stores the long value compressed


@test
def resharding_does_not_hide_a_deferred_duplicate(c):
    c.execute(1, "CREATE TABLE pending (k int, u int PRIMARY KEY DEFERRABLE INITIALLY DEFERRED)")
    c.execute(1, "SELECT nodedb.create_distributed_table('pending', 'k', 4)")
    for change in "change_shard_count('pending', 2)", "undistribute_table('pending')":
        fails("23505", c.execute, 1,
              f"BEGIN; INSERT INTO pending VALUES (1, 7), (2, 7); SELECT nodedb.{change}; COMMIT")


main()
