#!/usr/bin/env python3
"""A node that cannot serve refuses new sessions in a way that sends libpq to its next host, and
every report agrees about it. A drain that fails changes nothing.

The time limits themselves are tested in ticks, in test/unit/test_node_health.c."""
import contextlib
import http.client
import os
import signal
import subprocess

from harness import equal, fails, fixture, long_test, main, poll, setup, test
from cluster import free_ports
from damage import a_round, behind_its_back, wait_repaired
import pq
from scenario import SECONDS, Session, local, make, release, stop_applier, stopped
from workers import stop_when_idle
from unprepared import unprepared
import untidy

NODEDB_NODE = os.path.join(os.path.dirname(os.path.realpath(__file__)),
                           "..", "..", "src", "tools", "nodedb_node")
LOCAL_READS = "options='-c nodedb.read_consistency=local'"

setup(nodes=3, conf=["nodedb.auto_rebuild = off",
                     "nodedb.compare_rate = 1GB", "max_prepared_transactions = 1"])


@fixture
def roles(c):
    make(c, "CREATE ROLE app LOGIN", "CREATE ROLE monitor LOGIN IN ROLE pg_monitor",
         "CREATE ROLE reporter LOGIN",
         "ALTER ROLE reporter SET nodedb.read_consistency = 'local'")


def connect(c, nodes, user, more=""):
    ports = ",".join(str(c.servers[i].port) for i in nodes)
    hosts = ",".join("127.0.0.1" for _ in nodes)
    return pq.Connection("%s host=%s port=%s user=%s %s" % (c.dsn(1), hosts, ports, user, more), 60)


def chosen_node(c, nodes, user, more=""):
    """The node on which libpq ends up."""
    with connect(c, nodes, user, more) as session:
        port = int(session.value("SHOW port"))
    return next(i for i in nodes if c.servers[i].port == port)


def tool(c, node, *words):
    done = subprocess.run([NODEDB_NODE, *words, "--", "-d", c.dsn(node)], stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, text=True, timeout=SECONDS)
    return done.returncode, done.stdout


def await_reason(c, node, reason):
    poll("node %d to report %s" % (node, reason),
         lambda: local(c, node, "SELECT reason FROM nodedb.ready()") == reason, SECONDS)


def await_report(c, observer, node, reason):
    query = "SELECT ready::text, reason FROM nodedb.nodes WHERE node_id = %d" % node
    wanted = [("false" if reason else "true", reason)]
    poll("node %d to see node %d as %s" % (observer, node, reason),
         lambda: c.execute(observer, query, consistency="local") == wanted, SECONDS)


def assert_refuses(c, node, reason, words):
    await_reason(c, node, reason)
    message = str(fails("08006", connect, c, [node], "app"))
    equal([part in message for part in (words, "DETAIL:", "HINT:")], [True] * 3, message)
    status, output = tool(c, node, "ready")
    equal((status, reason in output), (1, True), output)


def await_service(c):
    for i in c.running():
        await_reason(c, i, None)
        await_report(c, 1, i, None)


@contextlib.contextmanager
def paused(c, *nodes):
    """The connections stay open, as in a partition that drops packets."""
    try:
        for i in nodes:
            c.pause(i)
        yield
    finally:
        for i in nodes:
            c.resume(i)


@test
def node_that_applies_nothing_admits_only_those_who_can_use_it(c):
    make(c, "CREATE TYPE state AS ENUM ('open')")
    rename = "SET nodedb.replicate_ddl = off; ALTER TYPE %s RENAME TO %s"
    with c.connect(3) as repair:
        repair.execute(rename % ("state", "mislaid"))
        with unprepared(c, 1), Session(c, 1) as creator:
            creator.start("CREATE TABLE invoice (s state)")
            assert_refuses(c, 3, "not_applying", "applies nothing")
            equal(local(c, 3, "SELECT state FROM nodedb.groups WHERE group_id = 1"), "not applying")
            await_reason(c, 1, None)
            equal(poll("a session", lambda: chosen_node(c, [3, 1], "app")), 1)
            for user, more in (("app", LOCAL_READS), ("reporter", ""), ("monitor", ""),
                               ("postgres", ""), ("app", "dbname=" + untidy.DATABASE)):
                equal(chosen_node(c, [3, 1], user, more), 3, user + " " + more)
            equal(chosen_node(c, [3, 1], "app", "dbname=postgres"), 1, "a replicated database")
            # The startup option overrides the role's setting.
            fails("08006", connect, c, [3], "reporter",
                  "options='-c nodedb.read_consistency=strong'")
            # An error during the startup still reaches the client.
            error = fails("08006", connect, c, [3], "postgres", "options='-c work_mem=much'")
            equal("work_mem" in str(error), True, str(error))
            writable = "target_session_attrs=read-write"
            equal(chosen_node(c, [3, 1], "postgres", writable), 1)
            equal(c.value(3, "SHOW default_transaction_read_only"), "off")

            await_report(c, 1, 3, "not_applying")
            poll("the other reports of node 1", lambda: (
                local(c, 1, "SELECT state FROM nodedb.health WHERE node_id = 3") == "not_applying"
                and "but it applies nothing" in local(c, 1, "SELECT nodedb.status()")
                and "node 3 applies nothing" in local(
                    c, 1, "SELECT reason FROM nodedb.may_stop(2) WHERE NOT may_stop")))
            repair.execute("SET nodedb.read_consistency = local")
            repair.execute(rename % ("mislaid", "state"))
            equal(creator.end(), "ok")
    await_service(c)
    equal(poll("a session", lambda: chosen_node(c, [3], "postgres", writable)), 3)


@test
def node_that_hears_no_majority_refuses(c):
    with paused(c, 2, 3):
        assert_refuses(c, 1, "no_majority", "cannot reach a majority")
        equal(chosen_node(c, [1], "monitor"), 1)
    await_service(c)
    equal(poll("a session", lambda: chosen_node(c, [1], "app")), 1)


def start_blocked_drain(c, blocker, administrator):
    blocker.execute("BEGIN")
    administrator.start("SELECT nodedb.drain_node(%d)" % blocker.node)
    await_reason(c, blocker.node, "drained")


@test
def index_build_passes_the_caller_of_a_drain_whose_snapshot_then_ignores_the_index(c):
    """The drained node's clients may be queued behind that build."""
    make(c, """
        CREATE TABLE built AS SELECT generate_series(1, 10) n;
        CREATE FUNCTION count_built() RETURNS bigint STABLE SET enable_seqscan = off
            LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT count(*) FROM built WHERE n > 0); END'""")
    for left, begin in (10, "SELECT"), (9, "BEGIN"):
        with c.connect(2) as client, c.connect(1) as admin, c.connect(3) as builder:
            client.execute("BEGIN")
            admin.execute(begin)
            admin.send("SELECT nodedb.drain_node(2), count_built()")
            await_reason(c, 2, "drained")
            c.execute(1, "DELETE FROM built WHERE n = $1", left)
            builder.execute("SET statement_timeout = '20s'")
            builder.execute("CREATE INDEX CONCURRENTLY fresh ON built (n)")
            client.close()
            equal(admin.result(SECONDS)[0][1], str(left), begin)
        c.execute(1, "SELECT nodedb.resume_node(2)")
        c.wait_ready()
        make(c, "DROP INDEX fresh")


@test
def index_build_waits_for_the_caller_of_a_drain_whose_snapshot_has_other_users(c):
    make(c, "CREATE TABLE scanned (id int PRIMARY KEY)")
    for begin in ("BEGIN; DECLARE k CURSOR FOR SELECT FROM scanned WHERE id > 0",
                  "BEGIN; SELECT pg_export_snapshot()", "BEGIN ISOLATION LEVEL REPEATABLE READ"):
        with Session(c, 2) as client, Session(c, 1) as admin, c.connect(1) as builder:
            admin.execute(begin)
            start_blocked_drain(c, client, admin)
            builder.execute("SET lock_timeout = '1s'")
            fails("55P03", builder.execute, "CREATE INDEX CONCURRENTLY ON scanned (id)")
            client.execute("COMMIT")
            equal(admin.end(), "ok")
        c.execute(1, "SELECT nodedb.resume_node(2)")
        c.wait_ready()


@test
def cycle_of_a_drain_an_index_build_and_a_migration_ends_without_an_error(c):
    make(c, "CREATE TABLE altered (id int PRIMARY KEY, n int)")
    with Session(c, 2) as client, Session(c, 1) as admin, Session(c, 3) as builder, \
            Session(c, 3) as migration:
        admin.execute("BEGIN ISOLATION LEVEL REPEATABLE READ")
        start_blocked_drain(c, client, admin)
        builder.start("CREATE INDEX CONCURRENTLY ON altered (n)")
        poll("the build to wait", lambda: c.execute(
            1, "SELECT FROM nodedb.locks WHERE blocker_pid = $1", admin.pid))
        migration.start("ALTER TABLE altered ADD z int")
        poll("the migration to wait", lambda: c.execute(
            1, "SELECT FROM nodedb.locks WHERE pid = $1", migration.pid))
        client.execute("SET lock_timeout = '20s'; INSERT INTO altered VALUES (1); COMMIT")
        equal(admin.end(), "ok")
        admin.execute("COMMIT")
        c.execute(1, "SELECT nodedb.resume_node(2)")
        equal((migration.end(), builder.end()), ("ok", "ok"))
    c.wait_ready()


@test
def drain_fails_if_a_client_waits_for_its_caller(c):
    make(c, "CREATE TABLE contested AS SELECT 1 n; ALTER TABLE contested ADD PRIMARY KEY (n)")
    for node in 1, 2:
        with Session(c, 2) as client, Session(c, node) as admin:
            admin.execute("BEGIN; SELECT FROM contested FOR UPDATE")
            start_blocked_drain(c, client, admin)
            poll("nodedb.locks to name the client", lambda: c.execute(
                1, "SELECT FROM nodedb.locks WHERE pid = $1 AND blocker_pid = $2",
                admin.pid, client.pid))
            client.execute("SET lock_timeout = '20s'; UPDATE contested SET n = 1; COMMIT")
            equal(admin.end(), "40P01")
        await_service(c)


@test
def canceled_drain_is_undone(c):
    with Session(c, 2) as blocker, Session(c, 1) as administrator:
        start_blocked_drain(c, blocker, administrator)
        # A drain moves applications away whatever their roles' settings are.
        poll("a refusal", lambda: chosen_node(c, [2, 1], "reporter") == 1)
        administrator.connection.cancel()
        equal(administrator.end(), "57014")
        await_service(c)
        blocker.execute("COMMIT")


@long_test
def terminated_drain_is_undone_unless_the_node_was_drained_before(c):
    with Session(c, 2) as blocker, Session(c, 1) as first, Session(c, 3) as second:
        start_blocked_drain(c, blocker, first)
        await_report(c, 3, 2, "drained")
        second.execute("SET statement_timeout = 300")
        fails("57014", second.execute, "SELECT nodedb.drain_node(2)")
        equal(local(c, 2, "SELECT reason FROM nodedb.ready()"), "drained")
        os.kill(first.pid, signal.SIGTERM)
        first.end()
        await_service(c)
        status, output = tool(c, 2, "drain", "--wait", "4")
        equal(status, 1, output)
        await_service(c)
        blocker.execute("COMMIT")


@long_test
def drain_without_a_majority_does_not_take_effect_later(c):
    c.lead(0, 1)
    with Session(c, 1, "SET nodedb.commit_timeout = 500") as administrator:
        with paused(c, 2, 3):
            fails("57P03", administrator.execute, "SELECT nodedb.drain_node(1)")
    poll("a commit in group 0", lambda: c.value(1, "SELECT 1 FROM nodedb.rotate_token()"), SECONDS)
    await_service(c)


@long_test
def node_whose_raft_worker_hangs_refuses(c):
    worker = int(local(c, 3, "SELECT pid FROM pg_stat_activity "
                             "WHERE backend_type = 'nodedb raft worker'"))
    stop_when_idle(worker)
    try:
        assert_refuses(c, 3, "unresponsive", "is not responding")
        equal(local(c, 3, "SELECT count(*) FROM nodedb.health WHERE may_stop"), "0")
        equal(local(c, 3, "SELECT may_stop FROM nodedb.may_stop(2)"), "f")
    finally:
        os.kill(worker, signal.SIGCONT)
    await_service(c)


@long_test
def node_whose_applier_is_blocked_refuses(c):
    make(c, "CREATE SCHEMA room")
    with c.connect(3) as session:
        session.execute("BEGIN; CREATE TABLE room.own (a int) USING heap; PREPARE TRANSACTION 'p'")
        with unprepared(c, 1):
            c.execute(1, "DROP SCHEMA room")
        assert_refuses(c, 3, "not_applying", "applies nothing")
        await_report(c, 1, 3, "not_applying")
        session.execute("ROLLBACK PREPARED 'p'")
    await_service(c)


@long_test
def node_whose_bulk_applier_hangs_refuses(c):
    make(c, "CREATE TABLE stalled (a int); CREATE SCHEMA gate")
    waiting = "SELECT max(pid) FROM pg_stat_activity WHERE backend_type = 'nodedb bulk applier'" \
              " AND wait_event_type = 'Lock'"
    for commits in (True, False):
        with Session(c, 3) as holder, Session(c, 3) as reader, Session(
                c, 1, "SET nodedb.commit_timeout = 3000", "SET nodedb.schema_wait = 0") as origin:
            holder.execute("BEGIN; SET nodedb.replicate_ddl = off; COMMENT ON SCHEMA gate IS 'own'")
            origin.start(f"ALTER TABLE stalled ADD b{commits} int; COMMENT ON SCHEMA gate IS 'all'")
            worker = int(poll("a bulk applier to wait", lambda: local(c, 3, waiting), SECONDS))
            stop_when_idle(worker)
            try:
                if not commits:  # The node then has nothing to apply, but its reader hangs.
                    c.execute(1, "SELECT pg_cancel_backend($1)", origin.pid)
                    reader.start("TABLE stalled")
                equal(origin.end(), "ok" if commits else "57014")
                holder.execute("ROLLBACK")
                assert_refuses(c, 3, "not_applying", "applies nothing")
                equal(f"process {worker}," in local(c, 3, "SELECT nodedb.status()"), True)
            finally:
                os.kill(worker, signal.SIGCONT)
        await_service(c)


@long_test
def every_report_shows_a_smart_shutdown(c):
    await_service(c)
    with c.connect(3, consistency="local") as session:
        os.kill(c.servers[3].pid(), signal.SIGTERM)
        await_report(c, 1, 3, "stopping")
        poll("node 3 to report it", lambda: session.value(
            "SELECT reason FROM nodedb.ready()") == "stopping", SECONDS)
        equal(session.value("SELECT value FROM nodedb.metrics WHERE name = 'nodedb_ready'"), "0")
        equal("IS SHUTTING DOWN" in session.value("SELECT nodedb.status()"), True)
        poll("node 2 to be needed", lambda: "node 3 is shutting down" in local(
            c, 1, "SELECT reason FROM nodedb.may_stop(2) WHERE NOT may_stop"), SECONDS)
    c.restart(3)
    await_service(c)


@long_test
def restarted_node_without_a_majority_does_not_make_applications_wait(c):
    c.servers[1].configure("nodedb.commit_timeout = '10min'\nauthentication_timeout = '10min'")
    with paused(c, 2, 3):
        c.restart(1)
        assert_refuses(c, 1, "no_majority", "is starting")
        equal(chosen_node(c, [1], "reporter"), 1)
    await_service(c)


def probe(port):
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, SECONDS)) as client:
        try:
            client.request("GET", "/ready")
        except ConnectionRefusedError:
            return None
        return client.getresponse().status


@long_test
def drain_accepts_sessions_until_the_load_balancer_has_noticed(c):
    port, = free_ports(1)
    c.servers[2].configure("nodedb.http_listen = '127.0.0.1:%d'" % port)
    c.servers[2].configure("nodedb.drain_delay = '1h'")
    c.restart(2)
    await_service(c)
    poll("a health check to succeed", lambda: probe(port) == 200, SECONDS)
    with Session(c, 1) as administrator:
        administrator.start("SELECT nodedb.drain_node(2)")
        poll("a health check to fail", lambda: probe(port) == 503, SECONDS)
        poll("node 2 to lead no group", lambda: local(
            c, 1, "SELECT 1 FROM nodedb.health WHERE node_id = 2 AND leads = 0"), SECONDS)
        with connect(c, [2], "app") as late:
            equal(late.value("SELECT 1"), "1")
            equal(administrator.busy(), True)
            equal("still accepts new sessions" in late.value("SELECT nodedb.status()"), True)
            c.servers[2].configure("nodedb.drain_delay = 0")
            os.kill(c.servers[2].pid(), signal.SIGHUP)
            equal(administrator.end(), "ok")
            fails(("57P01", "08006"), late.execute, "SELECT 1")
    assert_refuses(c, 2, "drained", "is drained")
    c.execute(1, "SELECT nodedb.resume_node(2)")
    await_service(c)


@test
def drain_ends_a_session_that_is_never_idle(c):
    """With COMMIT AND CHAIN, the session is always inside a transaction block."""
    make(c, "CREATE TABLE busy (id serial PRIMARY KEY)")
    c.servers[2].configure("nodedb.drain_delay = 0")
    c.servers[2].configure("nodedb.drain_timeout = -1")
    os.kill(c.servers[2].pid(), signal.SIGHUP)
    commits = []

    def commit_until_disconnected():
        try:
            busy.execute("INSERT INTO busy DEFAULT VALUES")
        except pq.Error as error:
            return error
        commits.append(busy.execute("COMMIT AND CHAIN"))
        return None

    with Session(c, 1) as administrator, c.connect(2) as busy:
        busy.execute("BEGIN")
        administrator.start("SELECT nodedb.drain_node(2)")
        error = poll("the session to end", commit_until_disconnected, SECONDS)
        equal("The statement was not run" in str(error), True, error)
        equal(administrator.end(), "ok")
    equal(c.value(1, "SELECT count(*) FROM busy"), str(len(commits)))
    c.servers[2].configure("nodedb.drain_delay = '5s'")
    c.servers[2].configure("nodedb.drain_timeout = '1min'")
    os.kill(c.servers[2].pid(), signal.SIGHUP)
    c.execute(1, "SELECT nodedb.resume_node(2)")
    await_service(c)


@long_test
def damaged_node_refuses_only_while_another_node_is_ready(c):
    make(c, "CREATE TABLE account (id int PRIMARY KEY, n int)", "INSERT INTO account VALUES (1, 0)")
    behind_its_back(c, 3, "account", "UPDATE account SET n = 1")
    stop_applier(c, 3, "repair-begin")
    a_round(c)
    stopped(c, 3, "repair-begin")
    assert_refuses(c, 3, "damaged", "has damaged tables")
    c.execute(1, "SELECT nodedb.drain_node(1)")
    c.stop(2)
    equal(poll("node 3 to admit a session", lambda: chosen_node(c, [3], "app"), SECONDS), 3)
    await_reason(c, 3, "damaged")
    c.start(2)
    poll("node 1 to resume", lambda: c.value(3, "SELECT 1 FROM nodedb.resume_node(1)"), SECONDS)
    stop_applier(c, 3, "")
    poll("the repair to continue", lambda: release(c, 3, "repair-begin") == 0, SECONDS)
    wait_repaired(c, 3, "account")
    await_service(c)


@long_test
def stuck_node_is_reported_as_such(c):
    make(c, "CREATE TABLE damaged (id int PRIMARY KEY)")
    rename = "SET nodedb.replicate_ddl = off; UPDATE pg_class SET relname = '%s' " \
             "WHERE relname = '%s'"
    with c.connect(3, consistency="local") as session:
        session.execute(rename % ("mislaid", "damaged"))
        c.execute(1, "INSERT INTO damaged VALUES (1)")
        assert_refuses(c, 3, "not_applying", "applies nothing from the log")
        await_report(c, 1, 3, "not_applying")
        equal(local(c, 1, "SELECT state FROM nodedb.health WHERE node_id = 3"), "not_applying")
        session.execute(rename % ("damaged", "mislaid"))
    await_service(c)


@long_test
def decommission_says_what_it_waits_for_and_the_node_remembers_its_removal(c):
    c.stop(2)
    await_report(c, 1, 2, "unreachable")
    with Session(c, 1) as administrator:
        administrator.start("SELECT nodedb.decommission_node(3)")
        poll("a notice", lambda: any("node 2 is not connected" in notice
                                     for notice in administrator.connection.notices), SECONDS)
        with c.connect(1) as hasty:
            hasty.execute("SELECT nodedb.remove_node(3)")
            equal("Keep the node running" in "".join(hasty.notices), True, hasty.notices)
        c.start(2)
        equal(administrator.end(), "ok")
    poll("node 3 to learn of its removal",
         lambda: "REMOVED" in local(c, 3, "SELECT nodedb.status()"), SECONDS)
    own_state = "SELECT state FROM nodedb.health WHERE node_id = 3 AND state <> 'removed'"
    equal(local(c, 3, own_state), None)
    with paused(c, 1, 2):
        c.restart(3)
        await_reason(c, 3, "removed")
        equal(local(c, 3, own_state), None)
        equal("REMOVED" in local(c, 3, "SELECT nodedb.status()"), True)
        assert_refuses(c, 3, "removed", "was removed")
    c.stop(3)


main()
