#!/usr/bin/env python3
"""Cluster snapshots over two data groups that share no node: no read is torn or stale, a replica
that is asked late shows the past, and it stops keeping the past when it may."""
import os
import random
import sys

from harness import equal, fails, fixture, long_test, main, setup, test
import replicas
from cluster import poll
from lock_sessions import Load
from scenario import Session, make, release, stopped

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "../history"))
import transfers  # noqa: E402

SEED = int(os.environ.get("HISTORY_SEED", random.randrange(1 << 30)))
HISTORY = 1500
GROUPS = (2, 3)
setup(nodes=3, factor=1, init_options="data_groups => 3",
      conf=["nodedb.snapshot_history = %d" % HISTORY])
HORIZON = "SELECT backend_xmin FROM pg_stat_activity WHERE backend_type = 'nodedb raft worker'"


def begin_snapshot(c):
    """Return a session on node 1 that has a snapshot, but has not read group 2 or 3."""
    session = c.connect(1)
    session.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM unrelated")
    return session


def commit_updates(c, count):
    """Commit so many transactions in group 2, each with a subtransaction."""
    c.execute(2, "DO $$BEGIN FOR i IN 1..%d LOOP"
              " BEGIN UPDATE counter SET n = n + 1; EXCEPTION WHEN OTHERS THEN RAISE; END;"
              " COMMIT; END LOOP; END$$" % count)


@fixture
def each_group_on_its_own_node(c):
    for group in GROUPS:
        replicas.place(c, group, [group])
    transfers.make(c, GROUPS)
    c.execute(1, "CREATE TABLE unrelated (); CREATE TABLE counter (n int PRIMARY KEY)")
    c.execute(1, "SELECT nodedb.place_table('counter', 2)")
    c.execute(1, "INSERT INTO counter VALUES (0)")
    equal([replicas.holders(c, group) for group in GROUPS], [[2], [3]])


@test
def the_checker_finds_anomalies(c):
    whole = [(0, 200, 5), (0, 300, -5), (1, 200, 5), (1, 300, -5)]
    equal(transfers.anomalies(whole, 2, {1}), ({1}, []))
    equal(transfers.anomalies(whole, 2, {2})[1], ["stale: transfer 2 is missing"])
    equal(transfers.anomalies([(0, 200, 5), (0, 300, 0), (1, 200, 5)], 2, set())[1],
          ["torn: transfer 1 has 1 entries"])
    equal(transfers.anomalies([(0, 200, 5), (0, 300, 0)], 2, set())[1],
          ["torn: account 200 has 5, but its entries make 0"])
    equal(transfers.anomalies([(0, 200, 0)], 2, set())[1], ["torn: there are 1 accounts"])


@test
def a_late_read_sees_rows_that_vacuum_would_remove(c):
    before = c.value(2, "SELECT n FROM counter")
    with begin_snapshot(c) as session:
        commit_updates(c, 5)
        c.execute(2, "VACUUM counter")
        equal(session.execute("SELECT n FROM counter"), [(before,)])
        equal(session.execute("SELECT n FROM counter WHERE n = " + before), [(before,)])
    poll("node 2 to release its horizon", lambda: c.value(2, HORIZON, consistency="local") is None)


@test
def transfers_are_never_torn_or_stale(c):
    print("HISTORY_SEED=%d" % SEED, flush=True)
    workload = transfers.Transfers(c, GROUPS, SEED)
    workload.run(2)
    print(workload.summary(), flush=True)
    equal(workload.check()[:10], [])


@test
def a_node_local_row_has_one_version(c):
    """A transaction that the snapshot hides updates the row, and a node-local one follows it."""
    make(c, "CREATE TABLE everywhere (n int)", "CREATE TABLE mine (n int) USING heap",
         "INSERT INTO mine VALUES (0)")
    with Session(c, 1, "SET nodedb.stop_at = 'snapshot-taken'") as reader:
        reader.start("SELECT mine.n, (SELECT count(*) FROM everywhere) FROM mine, counter")
        stopped(c, 1, "snapshot-taken", reader.pid)
        c.execute(1, "UPDATE mine SET n = 1; INSERT INTO everywhere VALUES (1)")
        c.execute(1, "DO $$BEGIN UPDATE mine SET n = 2; EXCEPTION WHEN OTHERS THEN RAISE; END$$")
        release(c, 1, "snapshot-taken")
        equal((reader.end(), reader.rows), ("ok", [("0", "0")]))


@long_test
def a_node_local_row_has_one_version_under_load(c):
    """The writers commit in two groups, so a snapshot can disagree with their local order."""
    make(c, "CREATE TABLE first (n int); CREATE TABLE second (n int)",
         "SELECT nodedb.place_table('second', 2)")
    c.execute(2, "CREATE TABLE theirs (n int) USING heap; INSERT INTO theirs VALUES (0)")
    add = "UPDATE theirs SET n = n + 1; INSERT INTO %s VALUES (1)"
    read = ("SELECT n - (SELECT count(*) FROM first) - (SELECT count(*) FROM second),"
            " (SELECT count(*) FROM account_3) FROM theirs")
    with Load(c, (2, 2), add % "first"), Load(c, (2, 2), add % "second"), \
            Load(c, (2,), "UPDATE theirs SET n = n") as load, c.connect(2) as reader:
        for _ in range(1000):
            equal(reader.execute(read), [("0", "8")])
        load.advance()


def make_family(c):
    make(c, "DROP TABLE IF EXISTS child, parent; CREATE TABLE parent (id int PRIMARY KEY);"
         "CREATE TABLE child (id int CONSTRAINT key REFERENCES parent);"
         "SELECT nodedb.place_table('parent', 2), nodedb.place_table('child', 3)")


@test
def an_index_build_waits_for_a_snapshot_as_for_a_lock(c):
    make(c, "CREATE TABLE built (x int)", "SELECT nodedb.place_table('built', 2)",
         "CREATE DATABASE elsewhere")
    c.execute(1, "CREATE TABLE t ()", database="elsewhere")
    waits = "SELECT 1 FROM nodedb.locks WHERE blocker_pid = $1"
    create = "CREATE INDEX CONCURRENTLY ON built (x)"
    with c.connect(1, database="elsewhere") as bystander:
        bystander.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE t")
        for command in (create, "REINDEX TABLE CONCURRENTLY built"):
            with Session(c, 2) as builder, Session(c, 1, "SET deadlock_timeout = 10") as reader:
                reader.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE unrelated")
                builder.start(command)
                poll("the build to wait", lambda: c.execute(2, waits, reader.pid), 30)
                outcome = reader.start("TRUNCATE built").end()
                reader.execute("ROLLBACK")
                # A builder gives way and starts again, so its client sees no error.
                assert (outcome, builder.end()) in (
                    [("ok", "ok")] if command == create else [("40P01", "ok"), ("ok", "40P01")])
    with begin_snapshot(c), Session(c, 2, "SET lock_timeout = 500") as builder:
        equal(builder.start(create).end(), "55P03")
    with Session(c, 1) as failed, Session(c, 2, "SET lock_timeout = '20s'") as builder:
        fails("22012", failed.execute,
              "BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE unrelated; SELECT 1 / 0")
        equal(builder.start(create).end(), "ok")
    make(c, "DROP TABLE built", "DROP DATABASE elsewhere")


@test
def a_wait_ends_when_the_replica_leaves(c):
    waiting = "SELECT 1 FROM pg_stat_activity WHERE pid = $1 AND wait_event_type = 'Extension'"
    with Session(c, 2) as waiter:
        waiter.start("SELECT nodedb.wait_applied(2, 1000000000, 300000)")
        poll("the wait", lambda: c.execute(2, waiting, waiter.pid))
        replicas.place(c, 2, [3])
        equal(waiter.end(30), "40001")
    replicas.place(c, 2, [2])


@test
def a_parent_is_deleted_after_its_children_in_their_log(c):
    """Otherwise a snapshot could contain the parent's deletion without the child's."""
    make_family(c)
    c.execute(1, "INSERT INTO parent VALUES (1)")
    before = c.wait_caught_up()[3]
    c.execute(1, "DELETE FROM parent")
    equal(c.wait_caught_up()[3] > before, True, "the deletion has a part in group 3")


@long_test
def a_foreign_key_is_validated_concurrently_with_writes(c):
    make_family(c)
    life = """DO $$DECLARE k int := pg_backend_pid(); BEGIN
        INSERT INTO parent VALUES (k); COMMIT; INSERT INTO child VALUES (k); COMMIT;
        DELETE FROM child WHERE id = k; COMMIT; DELETE FROM parent WHERE id = k; END$$"""
    add = "ALTER TABLE child ADD CONSTRAINT %s FOREIGN KEY (id) REFERENCES parent"
    validate = "ALTER TABLE child VALIDATE CONSTRAINT %s"
    with Load(c, (2, 3), life) as load:
        for node in c:
            with c.connect(node, consistency="local") as session:
                for command in (add % "a%d", add % "b%d" + " NOT VALID", validate % "b%d"):
                    session.execute(command % node)
                    load.advance(1)
    for node in c:
        make_family(c)
        with c.connect(node, consistency="local") as session:
            session.execute("ALTER TABLE child DROP CONSTRAINT key")
            c.execute(3, "INSERT INTO child VALUES (0)")
            fails("23503", session.execute, add % "key")
            session.execute(add % "key" + " NOT VALID")
            fails("23503", session.execute, validate % "key")
            c.execute(3, "DELETE FROM child")
            session.execute(validate % "key")


def import_snapshot(c, name):
    session = c.connect(1)
    session.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT '%s'" % name)
    return session


@long_test
def a_dump_worker_can_start_late(c):
    """With --snapshot, pg_dump locks the tables in a transaction that has imported it."""
    before = c.value(2, "SELECT n FROM counter")
    with begin_snapshot(c) as leader, begin_snapshot(c) as exporter:
        names = [session.value("SELECT pg_export_snapshot()") for session in (leader, exporter)]
        with import_snapshot(c, names[1]) as importing_leader:
            for session in (leader, importing_leader):
                session.execute("LOCK counter IN ACCESS SHARE MODE")
            names.append(leader.value("SELECT pg_export_snapshot()"))
            commit_updates(c, HISTORY + 100)
            c.execute(2, "VACUUM counter")
            for name in names:
                with import_snapshot(c, name) as worker:
                    worker.execute("LOCK counter IN ACCESS SHARE MODE NOWAIT")
                    equal(worker.execute("SELECT n FROM counter"), [(before,)])
        with import_snapshot(c, names[0]) as worker, import_snapshot(c, names[0]) as too_late:
            equal(worker.execute("SELECT n FROM counter"), [(before,)])
            leader.execute("COMMIT")
            c.execute(2, "VACUUM counter")
            equal(worker.execute("SELECT n FROM counter"), [(before,)])
            fails("72000", too_late.execute, "SELECT n FROM counter")


@long_test
def an_importer_needs_only_the_groups_that_it_reads(c):
    with begin_snapshot(c) as exporter:
        name = exporter.value("SELECT pg_export_snapshot()")
        c.stop(3)
        try:
            with import_snapshot(c, name) as session:
                equal(session.value("SELECT count(*) FROM account_2"), "8")
        finally:
            c.start(3)
            c.wait_ready()


@long_test
def only_a_first_read_can_be_too_late(c):
    before = c.value(2, "SELECT n FROM counter")
    with begin_snapshot(c) as early, begin_snapshot(c) as late, begin_snapshot(c) as too_late:
        equal(early.value("SELECT n FROM counter"), before)
        commit_updates(c, HISTORY - 200)
        equal(late.execute("SELECT n FROM counter"), [(before,)])
        commit_updates(c, 300)
        c.execute(2, "VACUUM counter")
        for session in (early, late):
            equal(session.execute("SELECT n FROM counter"), [(before,)])
        fails("72000", too_late.execute, "SELECT n FROM counter")


@long_test
def a_large_transaction_of_another_node_stays_hidden(c):
    c.execute(1, "CREATE TABLE large (id int PRIMARY KEY, filler text)")
    c.execute(1, "SELECT nodedb.place_table('large', 2)")
    with begin_snapshot(c) as session:
        c.execute(3, "INSERT INTO large SELECT i, string_agg(md5(i || ' ' || j), '')"
                  " FROM generate_series(1, 200) i, generate_series(1, 1000) j GROUP BY i")
        equal(c.value(2, "SELECT count(*) FROM large"), "200")
        equal(c.value(2, "SELECT value > 0 FROM nodedb.metrics"
                      " WHERE name = 'nodedb_bulk_applied_total'"), "t", "a bulk applier committed")
        c.execute(2, "VACUUM large")
        equal(session.value("SELECT count(*) FROM large"), "0")


@long_test
def a_silent_node_fails_only_the_readers_of_its_group(c):
    c.pause(3)
    try:
        # Node 3 may have led group 1 or the sequencer, whose elections this waits for.
        begin_snapshot(c).close()
        with begin_snapshot(c) as session:
            equal(session.value("SELECT count(*) FROM account_2"), "8")
            fails("57P03", session.execute, "SELECT count(*) FROM account_3")
        late = begin_snapshot(c)
    finally:
        c.resume(3)
    c.wait_ready()
    with late:
        fails("40001", late.execute, "SELECT count(*) FROM account_3")


@test
def a_raft_worker_that_holds_snapshots_survives_pg_terminate_backend(c):
    begin_snapshot(c).close()
    with c.connect(2) as session:
        session.execute("SELECT pg_terminate_backend(pid) FROM pg_stat_activity"
                        " WHERE pid <> pg_backend_pid()")
        poll("the refusal", lambda: "to terminate the raft worker" in c.log(2))
        c.wait_ready()
        session.execute("UPDATE counter SET n = n + 1")


@test
def a_lone_read_of_a_sequence_can_use_repeatable_read(c):
    """Another commit comes between PostgreSQL's snapshot and the query of the sequence's row."""
    c.execute(1, "CREATE SEQUENCE lone CACHE 20; CREATE TABLE busy (n int)")
    c.execute(1, "SELECT nextval('lone')")
    with Load(c, [1], "INSERT INTO busy VALUES (1)") as load, c.connect(2) as s:
        s.execute("SET default_transaction_isolation = 'repeatable read'")
        for _ in range(20):
            load.advance(1)
            equal(s.value("SELECT is_called FROM lone"), "t")


main()
