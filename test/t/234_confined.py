#!/usr/bin/env python3
"""Index builds and validations run without the schema lock, and all nodes end with one schema.

A command is made long by the function gate(), which waits while its node has a certain file.
"""
import contextlib
import subprocess
from pathlib import Path

from harness import Cluster, equal, fixture, long_test, main, poll, setup, test
import replicas
from cluster import BIN
from scenario import (SECONDS, Session, local, make, release, same_schema, stop_applier, stopped,
                      wait_until_blocked)

setup(nodes=3, scope="server")

GATE = ("CREATE OR REPLACE FUNCTION gate(n bigint) RETURNS bigint IMMUTABLE LANGUAGE plpgsql AS"
        " $$BEGIN WHILE (pg_stat_file('%s/gate' || current_setting('port'), true)).size = 0"
        " LOOP PERFORM pg_sleep(0.02); END LOOP; RETURN n; END$$")
BUILD = "CREATE INDEX built ON t1 (gate(n))"
# Each of these would wait for the whole build if the build had the schema lock.
UNRELATED = ("SET lock_timeout = '20s'; CREATE TABLE n (id serial PRIMARY KEY, v text);"
             " ALTER TABLE n ADD w int; CREATE INDEX ON n (w); GRANT SELECT ON n TO PUBLIC;"
             " CREATE VIEW over_n AS TABLE n; COMMENT ON TABLE n IS 'new';"
             " ALTER TABLE n RENAME TO m; DROP TABLE m CASCADE")


@fixture
def create_objects(c):
    make(c, GATE % c.dir + "; CREATE SCHEMA early; CREATE TABLE other (id int);" + "".join(
        "CREATE TABLE t%d (id int, n int); INSERT INTO t%d VALUES (1, 1), (2, 2);" % (i, i)
        for i in range(1, 5)))


@contextlib.contextmanager
def closed_gate(c, *nodes):
    files = [Path(c.dir, "gate%d" % c.servers[i].port) for i in nodes]
    for file in files:
        file.touch()
    try:
        yield
    finally:
        for file in files:
            file.unlink()


def await_gate(c, node, count=1):
    query = ("SELECT count(*) >= $1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
             " AND datname = current_database()")
    poll("%d processes at the gate of node %d" % (count, node),
         lambda: local(c, node, query, count) == "t", SECONDS, 0.02)


def runs_beside(c, command, slow_node, undo):
    with Session(c, 1) as build:
        with closed_gate(c, slow_node):
            build.start(command)
            await_gate(c, slow_node)
            c.execute(2, UNRELATED)
        equal(build.end(), "ok", command)
    c.execute(1, undo)


def waits_for_build(c, command, outcome="ok", settings=()):
    """The command is the second schema change of its transaction, which has the schema lock."""
    with Session(c, 1, *settings) as build, Session(c, 2) as change:
        with closed_gate(c, 1):
            build.start(BUILD)
            await_gate(c, 1)
            change.start("COMMENT ON TABLE other IS 'first'; " + command)
            wait_until_blocked(c, change, build)
        equal((build.end(), change.end()), ("ok", outcome), command)


@test
def unrelated_changes_commit_during_a_build(c):
    runs_beside(c, BUILD, 1, "DROP INDEX built")
    runs_beside(c, BUILD, 3, "DROP INDEX built")
    runs_beside(c, "ALTER TABLE t1 ADD CONSTRAINT k CHECK (gate(n) > 0)", 1,
                "ALTER TABLE t1 DROP CONSTRAINT k")


@test
def a_build_commits_while_another_transaction_has_the_schema_lock(c):
    with Session(c, 2) as migration:
        migration.execute("BEGIN; ALTER TABLE other ADD v int")
        with Session(c, 1, "SET lock_timeout = '20s'") as build:
            for command in ("ALTER TABLE t2 ALTER n SET NOT NULL",
                            "ALTER TABLE t2 ADD PRIMARY KEY (id)",
                            "ALTER TABLE t2 ADD UNIQUE (n)",
                            "ALTER TABLE t2 ADD EXCLUDE (n WITH =)",
                            "ALTER TABLE t3 ADD CONSTRAINT fk FOREIGN KEY (id) REFERENCES t2",
                            "ALTER TABLE t3 VALIDATE CONSTRAINT fk",
                            "CREATE UNIQUE INDEX CONCURRENTLY ON t3 (n)"):
                build.execute(command)
        migration.execute("ALTER TABLE t2 ADD v int; COMMIT")


@test
def changes_that_would_alter_the_replay_wait(c):
    waits_for_build(c, "DROP FUNCTION gate", "2BP01")
    c.execute(1, "DROP INDEX built")
    waits_for_build(c, "CREATE TABLE copied (LIKE t1 INCLUDING INDEXES)")
    equal(c.value(2, "SELECT count(*) FROM pg_indexes WHERE tablename = 'copied'"), "1")
    c.execute(1, "DROP INDEX built")
    waits_for_build(c, "CREATE TABLE early.t1 (n int)",
                    settings=["SET search_path = early, public"])
    c.execute(1, "DROP INDEX built; DROP TABLE early.t1, copied")
    same_schema(c)


@test
def a_build_that_starts_during_a_commit_waits_for_its_new_name(c):
    with Session(c, 2, "SET nodedb.stop_at = 'before-propose'") as change, \
            Session(c, 1, "SET search_path = early, public") as build:
        change.start("CREATE FUNCTION early.abs(int) RETURNS int IMMUTABLE RETURN 7")
        stopped(c, 2, "before-propose")
        build.start("CREATE INDEX late ON t1 (abs(n))")
        try:
            wait_until_blocked(c, build, change)
        finally:
            release(c, 2, "before-propose")
        equal((change.end(), build.end()), ("ok", "ok"))
    c.execute(1, "DROP INDEX late; DROP FUNCTION early.abs")


@test
def values_of_a_builds_event_trigger_are_checked_at_its_commit(c):
    make(c, "CREATE TABLE audit (v regclass); CREATE TABLE noted ();"
         " CREATE FUNCTION note() RETURNS event_trigger LANGUAGE plpgsql"
         " AS $$BEGIN INSERT INTO audit VALUES (to_regclass('noted')); END$$;"
         " CREATE EVENT TRIGGER note ON ddl_command_end WHEN TAG IN ('CREATE INDEX')"
         " EXECUTE FUNCTION note()")
    with Session(c, 1, "SET nodedb.stop_at = 'before-propose'") as build:
        build.start("CREATE INDEX audited ON t1 (n)")
        stopped(c, 1, "before-propose")
        c.execute(2, "ALTER TABLE noted RENAME TO renamed; CREATE TABLE noted ()")
        release(c, 1, "before-propose")
        equal(build.end(), "40001")
    c.execute(1, "DROP FUNCTION note CASCADE; DROP TABLE audit, noted, renamed")


@test
def builds_that_generate_the_same_name_take_turns(c):
    make(c, "CREATE TABLE g AS SELECT 1 h_i; CREATE TABLE g_h AS SELECT 1 i")
    with Session(c, 1) as first, Session(c, 2) as second:
        with closed_gate(c, 1):
            first.start("CREATE INDEX ON g (h_i) WHERE gate(h_i) > 0")
            await_gate(c, 1)
            wait_until_blocked(c, second.start("CREATE INDEX ON g_h (i)"), first)
        equal((first.end(), second.end()), ("ok", "ok"))
    equal(c.value(3, "SELECT tablename FROM pg_indexes WHERE indexname = 'g_h_i_idx1'"), "g_h")


@test
def a_migration_commits_beside_writers_that_conflict_on_its_table(c):
    """Rows under an exclusion constraint are certified by the key of their table."""
    make(c, "CREATE TABLE slots (n int, EXCLUDE (n WITH =))")
    with Session(c, 1, "SET nodedb.stop_at = 'before-propose'") as migration, \
            Session(c, 2) as writer:
        migration.start("COMMENT ON TABLE other IS 'migrated'; INSERT INTO slots VALUES (1)")
        stopped(c, 1, "before-propose")
        writer.start("INSERT INTO slots VALUES (2)")
        waits = "SELECT 1 FROM nodedb.locks WHERE pid = $1"
        poll("the writer", lambda: not writer.busy() or local(c, 2, waits, writer.pid))
        release(c, 1, "before-propose")
        equal((migration.end(), writer.end()), ("ok", "ok"))


@test
def a_short_build_waits_for_the_migration_of_a_reader(c):
    with Session(c, 1) as build, Session(c, 2) as reader, Session(c, 3) as third:
        build.execute("BEGIN; CREATE INDEX ON t1 (id)")
        reader.execute("SET lock_timeout = '20s'; BEGIN; TABLE t1; CREATE INDEX ON t4 (id)")
        wait_until_blocked(c, build.start("ALTER TABLE t1 ADD m int; ROLLBACK"), reader)
        reader.execute("ALTER TABLE t4 ADD m int; ROLLBACK")
        equal(build.end(), "ok")
        # Any other migration waits at its start, so it cannot deadlock with the build.
        build.execute("BEGIN; CREATE INDEX ON t1 (id)")
        third.start("BEGIN; CREATE TABLE third (); INSERT INTO t1 VALUES (3, 3); ROLLBACK")
        wait_until_blocked(c, third, build)
        build.execute("ALTER TABLE t1 ADD m int; ROLLBACK")
        equal(third.end(), "ok")


@test
def renaming_an_index_does_not_wait_for_a_concurrent_refresh(c):
    make(c, "CREATE MATERIALIZED VIEW m AS SELECT n FROM t4; CREATE UNIQUE INDEX m1 ON m (n)")
    with Session(c, 1) as refresh, Session(c, 2, "SET lock_timeout = '20s'") as rename:
        refresh.execute("BEGIN; INSERT INTO t4 VALUES (3, 3);"
                        " REFRESH MATERIALIZED VIEW CONCURRENTLY m")
        rename.execute("ALTER INDEX m1 RENAME TO m2")
        rename.execute("BEGIN; ALTER INDEX m2 RENAME TO m3")
        refresh.execute("COMMIT")
        rename.execute("COMMIT")
    equal(c.value(3, "SELECT count(*) FROM m"), "3")
    c.execute(1, "DROP MATERIALIZED VIEW m")


def migration_steps(n):
    return ["BEGIN; CREATE INDEX ON big%d (n)" % n,
            "ALTER TABLE big%d ADD m int" % n,
            "CREATE OR REPLACE FUNCTION f%d() RETURNS int RETURN 2;"
            " ALTER TYPE e%d ADD VALUE 'b'; DROP FUNCTION f%d; ROLLBACK" % (n, n, n)]


@long_test
def unrelated_migrations_continue_after_their_builds(c):
    for n in 1, 2:
        make(c, "CREATE TABLE big%d AS SELECT n, repeat('x', 500) FROM generate_series(1, 9000) n;"
             " CREATE FUNCTION f%d() RETURNS int RETURN 1; CREATE TYPE e%d AS ENUM ('a')"
             % (n, n, n))
    for node in 1, 2:
        with Session(c, 1) as first, Session(c, node) as second:
            mine, theirs = migration_steps(1), migration_steps(2)
            first.execute(mine[0])
            second.execute(theirs[0])
            first.execute(mine[1])
            wait_until_blocked(c, second.start("; ".join(theirs[1:])), first)
            first.execute(mine[2])
            equal(second.end(), "ok")
            # This command waits for every build, and must not be in the way of the next step.
            first.execute(mine[0])
            second.execute("BEGIN; CREATE INDEX ON big2 (n)")
            wait_until_blocked(c, second.start("CREATE EXTENSION citext; ROLLBACK"), first)
            first.execute("; ".join(mine[1:]))
            equal(second.end(), "ok")


@long_test
def names_that_are_swapped_back_after_a_build_keep_their_meaning(c):
    swap = "ALTER TABLE a RENAME TO x; ALTER TABLE b RENAME TO a; ALTER TABLE x RENAME TO b"
    make(c, "CREATE TABLE a (); CREATE TABLE b (); CREATE TABLE job (v regclass, pad text)",
         "CREATE TABLE wide AS SELECT n, repeat('x', 500) FROM generate_series(1, 9000) n")
    c.wait_caught_up()
    stop_applier(c, 2, "bulk-read")
    with Session(c, 1) as writer:
        writer.execute("BEGIN; CREATE INDEX ON wide (n); INSERT INTO job"
                       " SELECT 'a', repeat('x', 1000) FROM generate_series(1, 5000)")
        stopped(c, 2, "bulk-read")
        stop_applier(c, 2, "")
        c.execute(2, swap)
        release(c, 2, "bulk-read")
        poll("the replay", lambda: local(c, 2, "SELECT pg_relation_size('job') > 0") == "t")
        c.execute(2, swap)
        outcome = writer.start("COMMIT").end()
    wanted = {"ok": "5000 5000", "40001": "0 0"}[outcome]
    for node in c:
        equal(c.value(node, "SELECT count(*) || ' ' || count(*) FILTER (WHERE v = 'a'::regclass)"
                      " FROM job"), wanted, "node %d" % node)
    c.execute(1, "DROP TABLE a, b, job, wide")


@long_test
def a_node_that_was_down_replays_the_same_result(c):
    """A function that fits better than the one in the index must commit after the build."""
    c.stop(3)
    waits_for_build(c, "CREATE FUNCTION gate(int) RETURNS int VOLATILE RETURN 0")
    c.execute(1, "DROP FUNCTION gate(int)")
    runs_beside(c, "CREATE INDEX ON t4 (gate(n))", 1, "SELECT 1")
    c.start(3)
    c.wait_ready()
    same_schema(c)
    c.execute(1, "DROP INDEX built, t4_gate_idx")


@long_test
def a_wait_for_a_build_outlasts_the_commit_timeout(c):
    with Session(c, 1) as build, Session(c, 2, "SET nodedb.commit_timeout = '2s'") as change:
        with closed_gate(c, 1):
            build.start(BUILD)
            await_gate(c, 1)
            change.execute("BEGIN; COMMENT ON TABLE other IS 'first'; SET lock_timeout = '4s'")
            equal(change.start("COMMENT ON TABLE t1 IS 'busy'").end(), "55P03")
            change.execute("ROLLBACK")
        equal(build.end(), "ok")
    c.execute(1, "DROP INDEX built")


@long_test
def a_transaction_continues_after_its_build(c):
    make(c, "CREATE TABLE large AS SELECT n, repeat('x', 500) FROM generate_series(1, 9000) n")
    with Session(c, 1) as build, Session(c, 2) as change:
        build.execute("BEGIN; CREATE INDEX ON large (n)")
        c.execute(2, UNRELATED)
        build.execute("ALTER TABLE other ADD after_build int; COMMIT")
        # Each then needs what the other has, which must end as a deadlock and not as a hang.
        build.execute("BEGIN; CREATE INDEX ON large (abs(n))")
        change.execute("BEGIN; CREATE TABLE first ()")
        change.start(GATE % c.dir + "; COMMIT")
        wait_until_blocked(c, change, build)
        build.start("CREATE TABLE second (); COMMIT")
        equal(sorted((build.end(), change.end())), ["40P01", "ok"])
        victim = build if build.outcome == "40P01" else change
        equal("Schema changes of one database" in str(victim.error), True, str(victim.error))
    same_schema(c)


@long_test
def equal_commands_on_two_nodes_take_turns(c):
    for command, count in (("CREATE INDEX IF NOT EXISTS built ON t1 (gate(n))", "1"),
                           ("CREATE INDEX ON t1 (gate(n))", "3")):
        with Session(c, 1) as first, Session(c, 2) as second:
            with closed_gate(c, 1):
                first.start(command)
                await_gate(c, 1)
                wait_until_blocked(c, second.start(command), first)
            equal((first.end(), second.end()), ("ok", "ok"))
        equal(c.value(3, "SELECT count(*) FROM pg_indexes WHERE tablename = 't1'"), count)
    same_schema(c)
    c.execute(1, "DROP INDEX built, t1_gate_idx, t1_gate_idx1")


def restores_in_parallel(c, slow_node):
    """Two of the four indexes belong to one table."""
    c.execute(1, "".join("CREATE INDEX restored%d ON t%d (gate(n));" % (i, min(i, 3))
                         for i in range(1, 5)))
    dump = str(Path(c.dir, "dump"))
    subprocess.run([BIN + "/pg_dump", "-Fc", "-f", dump, "-t", "t[123]", c.dsn(1)], check=True)
    drop = "DROP INDEX restored1, restored2, restored3, restored4"
    c.execute(1, drop)
    with closed_gate(c, slow_node):
        restore = subprocess.Popen([BIN + "/pg_restore", "-j4", "-d", c.dsn(1), dump] +
                                   ["--index=restored%d" % i for i in range(1, 5)])
        await_gate(c, slow_node, 4)
    equal(restore.wait(SECONDS), 0)
    same_schema(c)
    c.execute(1, drop)


@long_test
def pg_restore_builds_four_indexes_at_once(c):
    restores_in_parallel(c, 1)
    restores_in_parallel(c, 3)


@long_test
def several_groups_and_a_replication_factor(_):
    for options in ("data_groups => 3", "data_groups => 3, replication_factor => 1"):
        with Cluster(nodes=3, scope="server", init_options=options) as c:
            create_objects(c)
            for table in ("t1", "t2", "t3"):
                c.execute(1, "SELECT nodedb.place_table($1, 2)", table)
            if "factor" in options:
                replicas.wait_settled(c)
                replicas.place(c, 2, [3])
            runs_beside(c, BUILD, 3, "DROP INDEX built")
            restores_in_parallel(c, 3)
            a_build_commits_while_another_transaction_has_the_schema_lock(c)
            same_schema(c)


main()
