#!/usr/bin/env python3
"""Transactions go around a replica that is stalled, full or drained.

Nodes 1 to 3 hold groups 2 and 3, and node 1 leads both, so it is the first choice. The sessions run
on node 4, which holds neither.
"""
import contextlib

from harness import equal, fails, long_test, main, poll, setup, test
from lock_sessions import Sessions
import replicas
from scenario import make, release, stopped
from workers import paused

BRANCHES_MAX = 4
FIRST_BRANCHES = 3  # the last one is for a transaction that already has a branch
setup(nodes=4, factor=3, init_options="data_groups => 3",
      conf=[f"nodedb.max_branches = {BRANCHES_MAX}", "nodedb.auto_rebalance = off"])

HERE = 4
REPLICAS = (1, 2, 3)
TOTAL = "SELECT (SELECT sum(n) FROM a) + (SELECT sum(n) FROM b)"
HOLD = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM a"


def branch_nodes(c, session):
    return [node for node in REPLICAS if c.execute(
        node, "SELECT FROM pg_stat_activity WHERE application_name = $1",
        f"node {HERE}, pid {session.pid}", consistency="local")]


def first_choice(c):
    with Sessions(c) as s:
        return branch_nodes(c, s.on(HERE, HOLD))


def prepare(c):
    if c.value(1, "SELECT to_regclass('a')") is None:
        for table, group in ("a", 2), ("b", 3):
            replicas.place(c, group, REPLICAS)
            make(c, f"CREATE TABLE {table} (id int PRIMARY KEY, n int)",
                 f"INSERT INTO {table} SELECT generate_series(1, 100), 0",
                 f"SELECT nodedb.place_table('{table}', {group})")
    c.execute(2, "UPDATE a SET n = 0 WHERE n <> 0; UPDATE b SET n = 0 WHERE n <> 0")

    def prefers_node_1():
        for group, leader in (1, 2), (2, 1), (3, 1):
            c.lead(group, leader)
        return first_choice(c) == [1]

    poll("node 1 to be the first choice", prefers_node_1)


@test
def a_full_replica_is_passed_over(c):
    """Both groups of the statement must move to the same node, which has its snapshot."""
    for pushdown in "on", "off":
        prepare(c)
        with Sessions(c) as s:
            equal([branch_nodes(c, s.on(HERE, HOLD)) for _ in range(FIRST_BRANCHES)],
                  [[1]] * FIRST_BRANCHES)
            late = s.on(HERE, f"SET nodedb.statement_retries = 0; SET nodedb.pushdown = {pushdown}")
            equal(late.run("BEGIN; " + TOTAL), [("0",)])
            late.run("UPDATE a SET n = 1 WHERE id = 1; COMMIT")


@long_test
def requests_leave_a_replica_that_stalls(c):
    prepare(c)
    with Sessions(c) as s:
        writer = s.on(HERE, "BEGIN; UPDATE a SET n = 1 WHERE id = 1")
        reader = s.on(HERE, "SET nodedb.statement_retries = 0")
        equal(branch_nodes(c, writer), [1])
        with paused(c, 1, "applier"):
            c.execute(2, "UPDATE a SET n = 2 WHERE id = 2")
            writer.connection.send("SELECT sum(n) FROM a")
            equal(reader.run(TOTAL), [("2",)])
            equal(writer.result(), [("3",)])
            writer.run("COMMIT")
            equal(reader.run(TOTAL), [("3",)])


@contextlib.contextmanager
def draining(c, sessions, first="SELECT"):
    """Start to drain node 1, and yield the session that waits for it."""
    admin = sessions.on(2, first)
    admin.connection.send("SELECT nodedb.drain_node(1)")
    try:
        poll("the drain", lambda: c.execute(
            HERE, "SELECT FROM nodedb.health WHERE node_id = 1 AND state = 'draining'"))
        yield admin
    finally:
        c.execute(2, "SELECT nodedb.resume_node(1)")


@test
def a_drain_waits_for_the_transactions_of_other_nodes(c):
    prepare(c)
    with Sessions(c) as s:
        holder = s.on(HERE, HOLD + "; UPDATE a SET n = 1 WHERE id = 1")
        equal(branch_nodes(c, holder), [1])
        with draining(c, s) as admin:
            poll("the drain to count the branch", lambda: c.execute(
                HERE, "SELECT FROM nodedb.health WHERE node_id = 1 AND clients = 1 AND leads = 0"))
            for _ in range(3):
                equal(first_choice(c) != [1], True, "the drained node is avoided")
            equal(admin.connection.waiting(), True, "the drain waits")
            holder.run("UPDATE a SET n = 1 WHERE id = 2; COMMIT")
            admin.result()


@test
def a_drain_fails_if_such_a_transaction_waits_for_its_caller(c):
    prepare(c)
    with Sessions(c) as s:
        holder = s.on(HERE, HOLD + "; UPDATE a SET n = 1 WHERE id = 1")
        equal(branch_nodes(c, holder), [1])
        with draining(c, s, "SELECT pg_advisory_lock(7)") as admin:
            holder.run("SET lock_timeout = '20s'")
            holder.connection.send("SELECT pg_advisory_xact_lock(7)")
            fails("40P01", admin.result)
            admin.run("SELECT pg_advisory_unlock(7)")
            holder.result()


@test
def only_a_branch_that_holds_nothing_is_reclaimed(c):
    prepare(c)
    with Sessions(c) as s:
        kept = [s.on(HERE, "BEGIN; " + sql + "; SELECT FROM a WHERE id = 3") for sql in (
            "UPDATE a SET n = 1 WHERE id = 1", "DECLARE open CURSOR FOR SELECT sum(n) FROM a",
            "SELECT ctid FROM a WHERE id = 2", "SELECT pg_relation_size('a')",
            "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")]
        simple = s.on(HERE, "BEGIN; SAVEPOINT s; SET nodedb.pushdown = off;"
                      " SELECT FROM a WHERE id = 1")
        extended = s.on(HERE, "BEGIN")
        extended.connection.execute("SELECT count(*) FROM a WHERE id > $1", 0)
        for idle in simple, extended:
            poll("the branch to end", lambda: not branch_nodes(c, idle))
        equal([len(branch_nodes(c, session)) for session in kept], [1] * len(kept))
        c.execute(2, "UPDATE a SET n = 5 WHERE id = 5")
        equal(simple.run("UPDATE a SET n = n + 1 WHERE id = 5 RETURNING n"), [("6",)])
        simple.run("ROLLBACK TO s; COMMIT")
        equal(extended.run(TOTAL), [("5",)])
        extended.run("COMMIT")
        equal(kept[1].run("FETCH open"), [("0",)])


@test
def full_pools_still_serve_a_second_branch(c):
    """The drain makes a transaction of node 1 take its next group elsewhere."""
    prepare(c)
    with Sessions(c) as s:
        holders = [s.on(HERE, HOLD) for _ in range(len(REPLICAS) * FIRST_BRANCHES)]
        fails("53300", s.on(HERE, "SET nodedb.commit_timeout = 500").run, "SELECT FROM a")
        first = next(holder for holder in holders if branch_nodes(c, holder) == [1])
        with draining(c, s) as admin:
            first.run("SELECT FROM b")
            equal(len(branch_nodes(c, first)), 2)
            for holder in holders:
                holder.run("COMMIT")
            admin.result()


@test
def a_transaction_gets_a_branch_if_the_full_pools_wait_for_its_lock(c):
    prepare(c)
    make(c, "CREATE TABLE IF NOT EXISTS hot AS SELECT 0 AS n")
    for lock in "UPDATE hot SET n = n + 1", "SELECT pg_advisory_xact_lock(1)":
        with Sessions(c) as s:
            owner = s.on(HERE, "BEGIN; " + lock)
            waiters = [s.on(HERE, "BEGIN; SELECT ctid FROM a")
                       for _ in range(len(REPLICAS) * FIRST_BRANCHES)]
            for waiter in waiters:
                waiter.connection.send(lock + "; COMMIT")
            poll("the waits", lambda: all(waiter.waits_shown() for waiter in waiters))
            owner.run("SELECT FROM a; COMMIT")
            equal([waiter.outcome() for waiter in waiters], ["ok"] * len(waiters))


def lose_branch(c, session):
    (node,) = branch_nodes(c, session)
    c.execute(node, "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity"
              " WHERE application_name = $1", f"node {HERE}, pid {session.pid}")


@test
def a_transaction_can_change_busy_rows_after_a_failover(c):
    prepare(c)
    add = "UPDATE a SET n = n + 1 WHERE id = %d"
    with Sessions(c) as s:
        t = s.on(HERE, "BEGIN; INSERT INTO a SELECT generate_series(1001, 2000), 0;" + add % 1)
        for row in 2, 3:
            lose_branch(c, t)
            c.execute(2, add % row)
            t.run(add % row)
        c.execute(2, add % 4)
        t.run(add % 4 + "; DELETE FROM a WHERE id > 1000; COMMIT")
    equal(c.value(1, "SELECT array_agg(n ORDER BY id) FROM a WHERE n > 0"), "{1,2,2,2}")


@test
def a_lock_that_was_violated_between_two_branches_fails_the_commit(c):
    """The row has its old values, so only the certifier knows. No cluster lock protects it."""
    prepare(c)
    unlocked = "SET nodedb.row_locks = off; "
    many = "INSERT INTO a SELECT generate_series(1001, 2000), 0"
    lock = "SELECT FROM a WHERE id = 1 FOR UPDATE"
    for mine in f"{lock}; {many}", f"{many}; {lock}":
        for theirs in lock + "; UPDATE a SET n = 0 WHERE id = 3", "UPDATE a SET n = n WHERE id = 1":
            with Sessions(c) as s:
                t = s.on(HERE, unlocked + "BEGIN; " + mine)
                lose_branch(c, t)
                s.on(2, unlocked + theirs)
                c.wait_caught_up()
                t.run("UPDATE a SET n = 2 WHERE id = 2")
                lose_branch(c, t)
                fails("40001", t.run, "UPDATE a SET n = 2 WHERE id = 4; COMMIT")


@test
def a_failover_during_an_upsert_keeps_the_constraints(c):
    """The row has passed its checks, but has no keys in the write set yet."""
    prepare(c)
    unlocked = "SET nodedb.row_locks = off; "
    for constraint in "UNIQUE (n) DEFERRABLE", "EXCLUDE (n WITH =)":
        make(c, "SET nodedb.default_data_group = 2;"
             f"CREATE TABLE seat (id int PRIMARY KEY, n int, {constraint})")
        with Sessions(c) as s:
            t = s.on(HERE, unlocked + "SET nodedb.stop_at = 'remote-speculative'")
            t.connection.send("INSERT INTO seat VALUES (1, 7) ON CONFLICT (id) DO NOTHING")
            stopped(c, HERE, "remote-speculative")
            lose_branch(c, t)
            s.on(2, unlocked + "INSERT INTO seat VALUES (2, 7)")
            c.wait_caught_up()
            release(c, HERE, "remote-speculative")
            equal((t.outcome(), c.execute(1, "TABLE seat")), ("40001", [("2", "7")]), constraint)
        make(c, "DROP TABLE seat")


def read_while_branch_is_lost(c, settings):
    """The branch is lost when it has answered for all of group 3, and for a part of group 2."""
    prepare(c)
    event = "remote-replied"
    ends_bundle = "id::text <> '%s'" % ("x" * 65536)
    with Sessions(c) as s:
        t = s.on(HERE, f"SET nodedb.stop_at = '{event}'; SET work_mem = 64; {settings}")
        t.connection.send("SELECT sum(n) FROM a WHERE id <= 50"
                          f" UNION ALL SELECT sum(n) FROM b WHERE {ends_bundle}"
                          " UNION ALL SELECT sum(n) FROM a WHERE id > 50")
        stopped(c, HERE, event)
        lose_branch(c, t)
        c.execute(2, "UPDATE a SET n = 1 WHERE id = 1; UPDATE b SET n = -1 WHERE id = 1")
        release(c, HERE, event)
        stopped(c, HERE, event)
        release(c, HERE, event)
        return t.result()


@test
def a_canceled_query_leaves_no_scan_open(c):
    prepare(c)
    event = "remote-replied"
    with c.connect(HERE) as session:
        session.execute(f"BEGIN; SAVEPOINT s; SET nodedb.stop_at = '{event}'")
        session.send("SELECT a.id FROM a JOIN a b USING (n) JOIN a c USING (n)")
        stopped(c, HERE, event)
        session.cancel()
        fails("57014", session.result)
        session.execute("ROLLBACK TO s; CREATE INDEX ON a (n); ROLLBACK")


@test
def repeated_fragments_show_one_state(c):
    equal(read_while_branch_is_lost(c, ""), [("1",), ("-1",), ("0",)])
    fails("40001", read_while_branch_is_lost, c, "SET nodedb.debug_read_bug = partial_repeat")


@test
def a_foreign_key_check_survives_an_update_of_its_parent(c):
    prepare(c)
    make(c, "SET nodedb.default_data_group = 2;"
         "CREATE TABLE parent (id int PRIMARY KEY, code int UNIQUE, n int);"
         "CREATE TABLE child (code int REFERENCES parent (code))",
         "INSERT INTO parent VALUES (1, 1, 0), (2, 2, 0)")
    with Sessions(c) as s:
        t = s.on(HERE, "BEGIN; INSERT INTO child VALUES (1)")
        c.execute(2, "UPDATE parent SET n = 1")
        lose_branch(c, t)
        t.run("INSERT INTO child VALUES (1); COMMIT")
        t.run("SET nodedb.row_locks = off; BEGIN; INSERT INTO child VALUES (2)")
        lose_branch(c, t)
        s.on(2, "SET nodedb.row_locks = off; UPDATE parent SET code = 3 WHERE id = 2")
        c.wait_caught_up()
        fails("40001", t.run, "SELECT FROM parent")
    equal(c.execute(1, "TABLE child"), [("1",), ("1",)])
    make(c, "DROP TABLE child, parent")


@long_test
def overlapping_transactions_do_not_starve_healing(c):
    prepare(c)

    def configure(value):
        for node in c.running():
            c.execute(node, f"ALTER SYSTEM SET nodedb.replace_after = {value}")
            c.execute(node, "SELECT pg_reload_conf()")

    def is_busy():
        return c.execute(HERE, "SELECT FROM nodedb.replicas WHERE group_id = 2"
                         " AND progress LIKE '%waiting for transactions%'")

    def mover_waits(locktype, since, column="waitstart"):
        return poll("the mover to wait", lambda: c.value(
            HERE, f"SELECT {column} FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE"
            " backend_type = 'nodedb replica mover' AND locktype = $1 AND waitstart > $2",
            locktype, since, consistency="local"), 60)

    with Sessions(c) as s:
        first = s.on(HERE, "BEGIN; SELECT FROM a")
        configure("'2s'")
        c.kill(3)
        try:
            poll("the mover to wait", is_busy, 60)
            starved = c.value(
                HERE, "SELECT now() + current_setting('nodedb.commit_timeout')::interval")
            spared = s.on(HERE, "BEGIN; SELECT FROM a")
            # A mover that ends while it asks for an eviction must not leave the request behind.
            with paused(c, HERE, "guard"):
                first.run("SELECT FROM a; COMMIT")
                mover_waits("relation", starved, "pg_terminate_backend(pid, 60000)")
            since = c.value(HERE, "SELECT now()")
            for _ in range(5):
                since = mover_waits("virtualxid", since)
            second = s.on(HERE, "BEGIN; SELECT FROM a")
            spared.run("SELECT FROM a; COMMIT")
            short = s.on(HERE)

            def is_healed():
                short.run("BEGIN; UPDATE a SET n = n + 1 WHERE id = 1; COMMIT")
                return replicas.states(c).get((2, HERE)) == "ready"

            poll("the new replica", is_healed, 60)
            fails("40001", second.run, "SELECT FROM a")
        finally:
            configure("DEFAULT")
            c.start(3)
            c.wait_ready()
    replicas.wait_settled(c)
    for group in 2, 3:
        replicas.place(c, group, REPLICAS)


main()
