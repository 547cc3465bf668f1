#!/usr/bin/env python3
"""Requests reach a branch without the raft workers, and no transaction fails if a channel does.

Only node 2 holds the table. Sessions on node 1 dial their channels, and those on node 3 are dialed.
Needs root.
"""
import concurrent.futures
import contextlib
import hashlib
import re
import resource
import threading
import types

from harness import Error, equal, fails, fixture, long_test, main, poll, setup, test
from cluster import BIN, run
from lock_sessions import Load, Sessions
import pq
import replicas
from scenario import make
from workers import paused

BRANCHES_MAX = 6
setup(nodes=3, factor=1, netns=True, init_options="data_groups => 2",
      conf=[f"nodedb.max_branches = {BRANCHES_MAX}", "nodedb.auto_rebalance = off"])

THERE = 2
THRESHOLD = 30
LANES_MIN = 64  # what a node has with a limit of 1024 open files
EAGER = "SET nodedb.debug_channel_threshold = 0"
READ = "SELECT n FROM t WHERE id = 1"
# A transaction that has seen a tuple ID cannot fail over, so it shows any loss of its branch.
ADD = "UPDATE t SET n = n + 1 WHERE id = 1 RETURNING n, ctid"


@fixture
def table(c):
    replicas.place(c, 2, [THERE])
    make(c, "CREATE TABLE t (id int PRIMARY KEY, n int, body text)",
         "INSERT INTO t SELECT generate_series(1, 10), 0", "SELECT nodedb.place_table('t', 2)")


def requests(c, node, kind):
    return int(c.value(node, "SELECT value FROM nodedb.metrics"
                       f" WHERE name = 'nodedb_{kind}_requests_total'", consistency="local"))


def relayed(c, node):
    return requests(c, node, "relayed")


def is_direct(c, session, sql=READ):
    before = relayed(c, session.node)
    session.run(sql)
    return relayed(c, session.node) == before


def connected(c, sessions, node):
    session = sessions.on(node, EAGER)
    poll("a channel", lambda: is_direct(c, session))
    return session


def in_namespace(c, node, *command):
    return run("ip", "netns", "exec", c.network.namespace(node), *command)


def channels(c, session):
    """The local and remote port of each of the session's connections to the table's node."""
    lines = in_namespace(c, session.node, "ss", "-Htnp", "state", "established",
                         "dst", c.network.address(THERE)).splitlines()
    return [re.findall(r":(\d+) ", line) for line in lines if f"pid={session.pid}," in line]


def branches(c, session):
    return c.execute(THERE, "SELECT pid FROM pg_stat_activity WHERE application_name = $1",
                     f"node {session.node}, pid {session.pid}", consistency="local")


@contextlib.contextmanager
def dropped(c, source, target, *selectors):
    rule = ("to", c.network.address(target), *selectors, "blackhole")
    in_namespace(c, source, "ip", "rule", "add", *rule)
    try:
        yield
    finally:
        in_namespace(c, source, "ip", "rule", "del", *rule)


@contextlib.contextmanager
def silenced(c, session, direction):
    """Drop the "requests" or the "replies" of the session's channels."""
    all_ports = channels(c, session)
    assert all_ports
    with contextlib.ExitStack() as stack:
        for here, there in all_ports:
            stack.enter_context(
                dropped(c, session.node, THERE, "sport", here, "dport", there)
                if direction == "requests" else
                dropped(c, THERE, session.node, "sport", there, "dport", here))
        yield


def add(session):
    return int(session.run(ADD)[0][0])


@test
def a_busy_session_leaves_the_relay(c):
    for node in 1, 3:
        with Sessions(c) as s:
            session = s.on(node, READ)
            equal(channels(c, session), [], "a short session's channels")
            poll("a channel", lambda: [session.run(READ) for _ in range(THRESHOLD)]
                 and channels(c, session))
            before = relayed(c, node)
            for _ in range(50):
                equal(add(session), int(session.run(READ)[0][0]))
            assert relayed(c, node) - before < 10  # the statistics worker uses the relay


@test
def transactions_begin_and_end_while_both_raft_workers_are_stopped(c):
    with Sessions(c) as s:
        session = connected(c, s, 1)
        expected = session.run(READ)
        session.run("SET nodedb.read_consistency = local")
        with paused(c, 1, "raft worker"), paused(c, THERE, "raft worker"):
            equal([session.run(READ) for _ in range(3)], [expected] * 3)


@test
def a_query_outside_a_block_sends_one_message(c):
    make(c, "CREATE TABLE sharded (id int PRIMARY KEY, n int)",
         "SELECT nodedb.create_distributed_table('sharded', 'id', 2)",
         "INSERT INTO sharded VALUES (1, 5)")
    with Sessions(c) as s:
        session = connected(c, s, 1)

        def writes():
            with open(f"/proc/{session.pid}/io") as file:  # the client's send() is not counted
                return int(re.search(r"syscw: (\d+)", file.read())[1])

        for sql, *values in (("SELECT n FROM sharded WHERE id = $1", 1),
                             ("SELECT n FROM sharded WHERE id = 1 AND n > 0 LIMIT 1",),
                             ("SELECT id FROM t WHERE id + 1 = 6",)):
            before = writes()
            equal([session.connection.value(sql, *values) for _ in range(10)], ["5"] * 10)
            assert 10 <= writes() - before < 15, session.connection.execute(
                "EXPLAIN VERBOSE " + sql, *values)
        with silenced(c, session, "replies"):
            equal(session.run("SELECT n FROM sharded WHERE id = 1"), [("5",)])


@test
def a_pipeline_continues_after_its_first_branch_has_ended(c):
    script = c.dir + "/pipeline.sql"
    with open(script, "w") as file:
        file.write(f"{EAGER};\n\\startpipeline\n{READ};\nSELECT sum(n) FROM t;\n"
                   f"UPDATE t SET n = n + 1 WHERE id = 1;\n{READ};\n\\endpipeline\n")
    before = int(c.value(THERE, READ))
    run(BIN + "/pgbench", "-n", "-M", "prepared", "-t", "20", "-f", script,
        c.dsn(3) + " options='-c nodedb.statement_retries=0'")
    equal(int(c.value(THERE, READ)), before + 20)


@test
def sessions_take_turns_on_one_connection(c):
    with Sessions(c) as s:
        used = []
        for session in [connected(c, s, 3) for _ in range(3)]:
            session.run("BEGIN; " + ADD)
            used.append((branches(c, session), channels(c, session)))
            session.run("ROLLBACK")
        equal(used, [used[0]] * 3)
        equal(list(map(len, used[0])), [1, 1])


@test
def a_request_on_a_silent_channel_is_served_once(c):
    for direction in "requests", "replies":
        for is_first in True, False:
            with Sessions(c) as s:
                session = connected(c, s, 1 if is_first else 3)
                session.run("BEGIN" if is_first else "BEGIN; " + ADD)
                with silenced(c, session, direction):
                    session.run("INSERT INTO t VALUES (11, 7) RETURNING ctid")
                    equal(session.run("DELETE FROM t WHERE id = 11 RETURNING n"), [("7",)])
                    equal(len(branches(c, session)), 1)
                    session.run("COMMIT")


@test
def large_messages_continue_in_the_relay(c):
    """The channel falls silent at some point of a stream of messages larger than the window."""
    body = "SELECT string_agg(md5(i::text), '') FROM generate_series(1, 20000) i"
    expected = "".join(hashlib.md5(b"%d" % i).hexdigest() for i in range(1, 20001))
    for direction in "requests", "replies":
        with Sessions(c) as s:
            session = connected(c, s, 1)
            session.run("BEGIN; " + ADD)
            results, done = [], threading.Event()

            def transfer():
                while not done.is_set():
                    key = 100 + len(results)
                    session.run(f"INSERT INTO t VALUES ({key}, 0, ({body}))")
                    results.append(
                        session.run(f"SELECT body FROM t WHERE id = {key}") == [(expected,)])

            silence = silenced(c, session, direction)
            thread = threading.Thread(target=transfer)
            thread.start()
            try:
                poll("a transfer", lambda: results)
                with silence:
                    goal = len(results) + 2
                    poll("more transfers", lambda: len(results) >= goal)
            finally:
                done.set()
                thread.join()
            equal((set(results), channels(c, session)), ({True}, []))


@test
def a_branch_ends_although_its_channel_is_silent(c):
    with Sessions(c) as s:
        session = connected(c, s, 1)
        session.run("BEGIN; " + ADD)
        with silenced(c, session, "requests"):
            session.run("ROLLBACK")
            poll("the branch to end", lambda: not branches(c, session), 10)


@test
def a_cancel_reaches_a_busy_branch(c):
    with Sessions(c) as s:
        session = connected(c, s, 3)
        session.run("BEGIN")
        n = add(session)
        with paused(c, THERE, "applier"):
            c.execute(3, "UPDATE t SET n = n + 1 WHERE id = 2")
            session.run("SAVEPOINT s; SET LOCAL statement_timeout = 200")
            fails("57014", session.run, "SELECT n FROM t WHERE id = 2")
            poll("the branch to stop waiting", lambda: c.execute(
                THERE, "SELECT FROM pg_stat_activity WHERE pid = $1 AND state <> 'active'",
                branches(c, session)[0][0], consistency="local"), 5)
        session.run("ROLLBACK TO s")
        equal(add(session), n + 1)


@test
def more_sessions_than_branches_all_commit(c):
    total = "SELECT sum(n) FROM t"
    before = int(c.value(THERE, total))
    sql = EAGER + "; UPDATE t SET n = n + 1 WHERE id = 1 + pg_backend_pid() % 10"
    with Load(c, [1, 3] * BRANCHES_MAX, sql) as load:
        load.advance(30)
    equal(int(c.value(THERE, total)) - before, sum(load.commits))


def relayed_share(c, loads):
    """Measure it once all sessions are past the threshold, while each of them makes progress."""
    def count_after(commits):
        for load in loads:
            load.advance(commits)
        return [requests(c, 1, kind) + requests(c, 3, kind) for kind in ("relayed", "remote")]
    before, after = count_after(2 * THRESHOLD), count_after(100)
    return (after[0] - before[0]) / (after[1] - before[1])


@test
def sessions_queue_for_a_full_pool_without_the_relay(c):
    with Load(c, [1, 1, 3] * BRANCHES_MAX, READ) as load:
        share = relayed_share(c, [load])
        assert share < 0.05, share


@long_test
def nodes_and_databases_share_a_full_pool_without_the_relay(c):
    c.execute(1, "CREATE DATABASE other")
    other = types.SimpleNamespace(connect=lambda node: pq.Connection(c.dsn(node) + " dbname=other"))
    with poll("the database", lambda: other.connect(1)) as connection:
        connection.execute("CREATE TABLE t (id int PRIMARY KEY, n int)")
        connection.execute("SELECT nodedb.place_table('t', 2)")
    poll("the database on node 3", lambda: other.connect(3)).close()
    with Load(c, [1] * 3 * BRANCHES_MAX, READ) as first:
        first.advance(2 * THRESHOLD)
        with Load(c, [3] * 4, READ) as second, Load(other, [1, 3] * 4, READ) as third:
            share = relayed_share(c, [first, second, third])
            assert share < 0.05, share
    c.execute(1, "DROP DATABASE other")


@test
def interrupted_sessions_leave_no_replies_to_others(c):
    """Each session checks its own large row, while timeouts end its links at any point."""
    c.execute(1, "INSERT INTO t SELECT k, k, (SELECT string_agg(md5(k || ' ' || i), '')"
              " FROM generate_series(1, 2000) i) FROM generate_series(20, 29) k")
    bodies = dict(c.execute(THERE, "SELECT id, body FROM t WHERE id BETWEEN 20 AND 29"))

    def count_timeouts(key):
        sql, count = f"SELECT body FROM t WHERE id = {key}", 0
        with c.connect(1) as connection:
            connection.execute(EAGER)
            for ms in [1, 0, 2, 0, 4, 0, 8, 0] * 5:
                try:
                    connection.send(f"SET LOCAL statement_timeout = {ms}; {sql}")
                    assert connection.result(30)[0][0] == bodies[key]
                except Error as error:
                    equal(error.sqlstate, "57014")
                    count += 1
        return count

    with concurrent.futures.ThreadPoolExecutor(len(bodies)) as threads:
        assert sum(threads.map(count_timeouts, bodies)) > 0
    c.execute(1, "DELETE FROM t WHERE id BETWEEN 20 AND 29")


@test
def busy_lanes_yield_to_relayed_transactions(c):
    with Load(c, [1] * 2 * BRANCHES_MAX, READ) as load, Sessions(c) as s:
        load.advance(2 * THRESHOLD)
        for _ in range(BRANCHES_MAX - 2):  # all but the reserve, and one for the load
            s.on(3, "BEGIN; SELECT ctid FROM t")
        load.advance()


@test
def a_transaction_continues_on_a_detour(c):
    with Sessions(c) as s:
        session = connected(c, s, 1)
        session.run("BEGIN")
        n = add(session)
        with dropped(c, 1, THERE), dropped(c, THERE, 1):
            equal(add(session), n + 1)
            session.run("COMMIT")
            equal(is_direct(c, session), False)
        poll("a new channel", lambda: is_direct(c, session))


@long_test
def a_vanished_node_is_noticed_at_both_ends(c):
    with Sessions(c) as s:
        session = connected(c, s, 3)
        session.run("SET nodedb.read_consistency = local")
        session.run("BEGIN; SELECT ctid FROM t")
        c.pause(3)
        try:
            poll("the branch to end", lambda: not branches(c, session), 5)
        finally:
            c.resume(3)
        fails("40001", session.run, READ)
        session.run("ROLLBACK")
        c.wait_ready()
        poll("a new channel", lambda: is_direct(c, session))
        session.run("BEGIN; SELECT ctid FROM t")
        c.pause(THERE)
        try:
            session.connection.send(READ)
            fails("40001", session.connection.result, 5)
        finally:
            c.resume(THERE)


@long_test
def a_node_without_room_for_lanes_uses_free_branches_through_the_relay(c):
    resource.setrlimit(resource.RLIMIT_NOFILE, (1024, 1024))
    c.servers[THERE].configure(f"nodedb.max_branches = {2 * LANES_MIN}")
    for node in 1, THERE:
        c.restart(node)
        c.wait_ready()
    with Sessions(c) as s:
        for _ in range(LANES_MIN - 1):
            connected(c, s, 1).run("BEGIN; SELECT ctid FROM t")
        with Load(c, [1] * 6, f"BEGIN; {READ}; SELECT pg_sleep(0.01); COMMIT") as load:
            share = relayed_share(c, [load])
            assert share > 0.5, share


@long_test
def a_removed_node_loses_its_channels(c):
    with Sessions(c) as s:
        session = connected(c, s, 3)
        session.run("SET nodedb.read_consistency = local")
        session.run("BEGIN; SELECT ctid FROM t")
        c.execute(1, "SELECT nodedb.remove_node(3)")
        poll("the channel to close", lambda: not channels(c, session), 5)
        assert not branches(c, session)
    c.stop(3)
    c.leave_broken("node 3 was removed")


main()
