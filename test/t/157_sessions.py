#!/usr/bin/env python3
"""A session is visible, and can be canceled and terminated, from every node under PostgreSQL's
privilege rules. A statement that relies on xmin or on transaction IDs across nodes is reported."""
import contextlib
import os
import re
import signal
import socket
import struct
import subprocess
import sys

from harness import equal, fails, fixture, long_test, main, poll, setup, skip, test
from cluster import free_ports
from postgres import BIN
import endpoints
import pq

ROOT = os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "..")
sys.path.insert(0, os.path.join(ROOT, "test", "apps"))
import prerequisites  # noqa: E402

# An overloaded machine must not make a node look silent.
setup(nodes=3, conf=["nodedb.commit_timeout = 60000", "track_activity_query_size = 50000",
                     "nodedb.max_branches = 0"])

COLUMNS = """datname, pid, leader_pid, usename, application_name, client_addr, client_port,
    backend_start, xact_start, query_start, state_change, wait_event_type, wait_event, state, query,
    backend_type"""
NODES = "SELECT array_agg(DISTINCT node_id) FROM nodedb.sessions"
SCHEMA = """
    CREATE ROLE alice LOGIN; CREATE ROLE bob LOGIN; CREATE ROLE team LOGIN IN ROLE alice;
    CREATE ROLE watcher LOGIN IN ROLE pg_read_all_stats;
    CREATE ROLE operator LOGIN IN ROLE pg_signal_backend;
    CREATE TABLE car (id int PRIMARY KEY, km int);
    INSERT INTO car VALUES (1, 0);
    CREATE VIEW versioned AS SELECT id, xmin AS version FROM car;
    CREATE TABLE parted (id int PRIMARY KEY) PARTITION BY RANGE (id);
    CREATE TABLE outbox (id int PRIMARY KEY, xact xid8, txid bigint);
    CREATE FUNCTION stop(int) RETURNS boolean LANGUAGE sql AS 'SELECT pg_cancel_backend($1)'"""


def connect(c, node, role=None, scope="server"):
    """A session of the role, or of the superuser."""
    session = pq.Connection(c.dsn(node) + (" user=" + role if role else ""), 60)
    if scope != "server":
        session.execute("SET nodedb.scope = " + scope)
    return session


def start_sleeping(c, node, session):
    session.send("SELECT pg_sleep(600)")
    poll("the statement sleeps", lambda: is_sleeping(c, node, session))


def is_sleeping(c, node, session):
    return c.value(node, "SELECT wait_event FROM pg_stat_activity WHERE pid = $1",
                   session.pid) == "PgSleep"


def said(session, text):
    """Whether the session has received this text since the last call."""
    found = any(text in notice for notice in session.notices)
    session.notices.clear()
    return found


@fixture
def schema(c):
    c.execute(1, SCHEMA)
    c.wait_caught_up()


@test
def the_view_shows_what_pg_stat_activity_shows_each_role(c):
    with connect(c, 2, "alice") as target:
        target.execute("SET application_name = 'shop'; BEGIN")
        start_sleeping(c, 2, target)
        for role in (None, "alice", "team", "watcher", "bob"):
            with connect(c, 1, role) as there, connect(c, 2, role) as here:
                for session in (there, here):
                    session.execute("SET TIME ZONE UTC; SET DateStyle = ISO")
                wanted = here.execute("SELECT 2, %s FROM pg_stat_activity WHERE pid = $1" % COLUMNS,
                                      target.pid)
                equal(wanted[0][-2] == "<insufficient privilege>", role == "bob")
                for session in (there, here):
                    equal(session.execute("SELECT * FROM nodedb.sessions WHERE pid = $1",
                                          target.pid), wanted, str(role))
                equal(there.notices, [])
        target.cancel()
    equal(c.value(3, """SELECT array_agg(node_id ORDER BY node_id) FROM nodedb.sessions
                        WHERE backend_type = 'nodedb raft worker'"""), "{1,2,3}")


@test
def sessions_that_need_several_messages_are_all_shown(c):
    with contextlib.ExitStack() as stack:
        sessions = [stack.enter_context(connect(c, 2)) for _ in range(5)]
        for session in sessions:
            session.execute("SELECT 'long' /*  %s */" % ("é" * 20000))
        rows = c.execute(1, """SELECT pid, octet_length(query), right(query, 1) FROM nodedb.sessions
                               WHERE query LIKE 'SELECT ''long''%' ORDER BY pid""")
        equal([tuple(row) for row in rows],
              [(str(pid), "32766", "é") for pid in sorted(s.pid for s in sessions)])


@test
def signals_reach_another_node(c):
    with connect(c, 1, "alice") as caller, connect(c, 3, "alice") as target:
        for call in ("pg_cancel_backend($1)", "stop($1)", "nodedb.cancel_backend(3, $1)"):
            start_sleeping(c, 3, target)
            equal(caller.value("SELECT " + call, target.pid), "t", call)
            fails("57014", target.result)
        for call in ("pg_terminate_backend($1)", "nodedb.terminate_backend(3, $1)",
                     "pg_terminate_backend(timeout => 60000, pid => $1)"):
            with connect(c, 3, "alice") as victim:
                start_sleeping(c, 3, victim)
                equal(caller.value("SELECT " + call, victim.pid), "t", call)
                if "timeout" in call:
                    equal(is_sleeping(c, 3, victim), False)
                fails("57P01", victim.result)
        equal(caller.notices, [])


@test
def signals_that_have_no_target_do_nothing(c):
    with connect(c, 1) as caller, connect(c, 1, scope="database") as old, connect(c, 3) as target:
        worker = c.value(3, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'nodedb guard'")
        start_sleeping(c, 3, target)
        for session, call in ((old, "pg_terminate_backend(%d)" % target.pid),
                              (caller, "pg_terminate_backend(%s)" % worker),
                              (caller, "pg_terminate_backend(0)"),
                              (caller, "nodedb.terminate_backend(3, 0)"),
                              (caller, "nodedb.terminate_backend(3, -1)"),
                              (caller, "nodedb.terminate_backend(1, %d)" % target.pid),
                              (caller, "nodedb.terminate_backend(2, %d)" % target.pid)):
            equal(session.value("SELECT " + call), "f", call)
            assert said(session, "is not a PostgreSQL backend process"), call
        for node in (0, -1, 9):
            fails("42704", caller.execute, "SELECT nodedb.cancel_backend($1, $2)", node, target.pid)
        fails("22003", caller.execute, "SELECT pg_terminate_backend($1, -1)", target.pid)
        assert is_sleeping(c, 3, target)
        equal(old.value("SELECT nodedb.cancel_backend(3, $1)", target.pid), "t")
        fails("57014", target.result)


@test
def signals_need_the_same_privileges_as_on_one_server(c):
    def outcome(node, role, call, pid):
        with connect(c, node, role) as caller:
            try:
                return caller.value("SELECT " + call, pid)
            except pq.Error as error:
                return error.sqlstate

    for owner, allowed in (("alice", (None, "alice", "team", "operator")), (None, (None,))):
        with connect(c, 2, owner) as target:
            for role in (None, "alice", "team", "operator", "watcher"):
                wanted = "t" if role in allowed else "42501"
                for node in (2, 1):
                    equal(outcome(node, role, "pg_cancel_backend($1)", target.pid), wanted,
                          "%s cancels %s from node %d" % (role, owner, node))
            for call in ("pg_terminate_backend($1)", "nodedb.terminate_backend(2, $1)"):
                equal(outcome(1, "bob", call, target.pid), "42501", call)


@test
def revoked_privileges_also_apply_across_nodes(c):
    with connect(c, 1) as admin, connect(c, 2, "alice") as target:
        for revoke, statement in (
                ("SELECT ON pg_stat_activity", "SELECT FROM nodedb.sessions WHERE pid = $1"),
                ("EXECUTE ON FUNCTION pg_cancel_backend", "SELECT pg_cancel_backend($1)"),
                ("EXECUTE ON FUNCTION pg_terminate_backend",
                 "SELECT nodedb.terminate_backend(2, $1)")):
            admin.execute("BEGIN; REVOKE %s FROM PUBLIC; SET LOCAL ROLE alice" % revoke)
            fails("42501", admin.execute, statement, target.pid)
            admin.execute("ROLLBACK")


COMPARISONS = (
    "UPDATE car SET km = 1 WHERE id = 1 AND xmin = '7'",
    "DELETE FROM car WHERE xmin::text = '7' AND id = 2",
    "SELECT id FROM car WHERE xmin::text::bigint > 7",
    "SELECT id FROM car WHERE xmin = ANY ('{7,8}')",
    "SELECT count(*) FROM car GROUP BY xmin HAVING xmin = '7'",
    "SELECT id FROM car WHERE age(xmin) <= age('7'::xid)",
    "SELECT id FROM versioned WHERE version IS DISTINCT FROM '7'",
    "WITH v AS MATERIALIZED (SELECT xmin x FROM car) SELECT FROM v "
    "WHERE EXISTS (SELECT WHERE x = 7)",
    "UPDATE car SET km = 1 FROM (VALUES (1, '7'::xid), (2, '8')) v (id, x) WHERE car.xmin = x",
    "SELECT id FROM outbox WHERE xact < pg_snapshot_xmin(pg_current_snapshot())",
    "SELECT id FROM outbox WHERE txid < (SELECT txid_snapshot_xmin(txid_current_snapshot()))",
    "SELECT id FROM outbox, txid_current() t WHERE txid = t",
    "SELECT id FROM outbox WHERE (xact, id) > ('7', 0)",
    "SELECT id FROM outbox WHERE txid_visible_in_snapshot(txid, '7:9:')",
    "SELECT pg_xact_status(xact) FROM outbox",
    "SELECT id FROM parted WHERE id < txid_current()",
)
HARMLESS = (
    "SELECT max(age(xmin)), count(DISTINCT xmin::text) FROM car WHERE age(xmin) > 1000",
    "INSERT INTO car VALUES (1, 0) ON CONFLICT (id) DO UPDATE SET km = 0 RETURNING xmax = 0",
    "SELECT id FROM car WHERE xmin = pg_current_xact_id()::xid",
    "SELECT id FROM car WHERE xmin IN (SELECT version FROM versioned)",
    "SELECT a.id FROM car a JOIN car b ON a.xmin = b.xmin",
    "SELECT id FROM car, pg_stat_activity WHERE car.xmin = backend_xid",
    "SELECT xmin FROM pg_class WHERE xmin = '7'",
    "SELECT xmin FROM mine WHERE xmin = '7' AND xact < pg_snapshot_xmin(pg_current_snapshot())",
    "SELECT txid_snapshot_xmin(txid_current_snapshot()), age(datfrozenxid) FROM pg_database, car",
    "SELECT xact FROM outbox WHERE xact = '7' AND txid > 7",
    "WITH RECURSIVE r (x) AS (SELECT xmin FROM car UNION SELECT x FROM r) SELECT count(x) FROM r",
)


@test
def comparisons_across_nodes_are_refused_or_get_a_warning(c):
    with connect(c, 2) as session:
        for statement in COMPARISONS:
            assert fails("0A000", session.execute, statement).hint, statement
        fails("0A000", session.execute, "UPDATE car SET km = 1 WHERE xmin = $1", 7)
    with connect(c, 2, scope="database") as session:
        version = session.value("SELECT xmin FROM car")
        equal(session.value("UPDATE car SET km = 5 WHERE xmin = $1 RETURNING km", version), "5")
        for statement in COMPARISONS:
            session.execute(statement)
        equal([notice.splitlines()[0] for notice in session.notices],
              ["WARNING:  comparing %s does not work across nodes" % what
               for what in ("xmin of a replicated table", "a stored transaction ID")])


@test
def other_uses_of_transaction_ids_work(c):
    with connect(c, 2) as session:
        session.execute("CREATE TEMP TABLE mine (xact xid8)")
        for statement in HARMLESS:
            session.execute(statement)
            equal(session.notices, [], statement)
        for statement in ("SELECT xmin FROM car",
                          "INSERT INTO outbox SELECT count(*), NULL, txid_current() FROM outbox"):
            for first in (True, False):
                session.execute(statement)
                equal(said(session, "is valid only on this node"), first, statement)
    for command in (["pg_dump"], ["psql", "-X", "-c", r"\d+ car", "-c", "VACUUM ANALYZE outbox"]):
        done = subprocess.run([os.path.join(BIN, command[0]), "-d", c.dsn(2)] + command[1:],
                              capture_output=True, text=True, check=True)
        assert "node" not in done.stderr.replace("nodedb", ""), done.stderr


@test
def a_node_that_does_not_answer_is_reported(c):
    with connect(c, 1) as caller, connect(c, 2) as target:
        c.kill(3)
        equal(caller.value(NODES), "{1,2}")
        assert said(caller, "could not get the sessions of node 3")
        fails("57P03", caller.execute, "SELECT nodedb.cancel_backend(3, 1)")
        equal(caller.value("SELECT pg_terminate_backend($1, 60000)", target.pid), "t")
        assert said(caller, "could not get the sessions of node 3")
        c.start(3)
        poll("node 3 answers again", lambda: caller.value(NODES) == "{1,2,3}")


@long_test
def requests_end_when_the_other_nodes_freeze(c):
    with connect(c, 1) as caller, connect(c, 1) as target:
        c.wait_ready()
        c.pause(2)
        c.pause(3)
        try:
            equal(caller.value(NODES), "{1}")
            assert said(caller, "could not get the sessions of node 3")
            equal(caller.value("SELECT nodedb.terminate_backend(1, $1)", target.pid), "t")
        finally:
            c.resume(2)
            c.resume(3)
        poll("all nodes answer again", lambda: caller.value(NODES) == "{1,2,3}")


@long_test
def a_node_without_a_free_worker_slot_says_so(c):
    with connect(c, 1) as caller, contextlib.ExitStack() as stack:
        c.wait_ready()

        def slots_are_full():
            session = stack.enter_context(connect(c, 2))
            session.execute("""SELECT set_config(name, 'on', false) FROM pg_settings
                               WHERE name IN ('force_parallel_mode', 'debug_parallel_query');
                               SET max_parallel_workers = 1024""")
            session.send("SELECT pg_sleep(600)")
            stack.callback(session.cancel)
            return caller.value(NODES) == "{1,3}" and said(caller, "max_worker_processes")

        # Each round must outlast the idle sessions worker, or it would keep its slot.
        poll("node 2 has no free slot", slots_are_full, seconds=300, interval=1.5)
        stack.close()
        poll("node 2 answers again", lambda: caller.value(NODES) == "{1,2,3}")


@contextlib.contextmanager
def in_pid_namespace(c, node):
    """Run the node with process IDs that start at 1, as in a container."""
    server = c.servers[node]
    c.stop(node)
    with open(server.log, "ab") as log:
        process = subprocess.Popen(
            ["unshare", "--pid", "--fork", "setpriv", "--reuid=postgres", "--regid=postgres",
             "--clear-groups", os.path.join(BIN, "postgres"), "-D", server.data],
            cwd="/", stdout=log, stderr=log)
    try:
        poll("the node admits clients", lambda: connect(c, node)).close()
        yield
    finally:
        with open("/proc/%d/task/%d/children" % (process.pid, process.pid)) as file:
            os.kill(int(file.read()), signal.SIGINT)
        process.wait()
        c.start(node)


@long_test
def equal_process_ids_need_the_node_id(c):
    if os.geteuid() != 0 or subprocess.call(["unshare", "--pid", "--fork", "true"]) != 0:
        skip("PID namespaces need root")
    with connect(c, 1) as caller, in_pid_namespace(c, 2), in_pid_namespace(c, 3):
        sessions = {node: connect(c, node) for node in (2, 3)}
        while sessions[2].pid != sessions[3].pid:
            behind = min(sessions, key=lambda node: sessions[node].pid)
            sessions[behind].close()
            sessions[behind] = connect(c, behind)
        pid = sessions[2].pid
        poll("all nodes answer", lambda: caller.value(NODES) == "{1,2,3}")
        if caller.value("SELECT count(*) FROM pg_stat_activity WHERE pid = $1", pid) != "0":
            skip("node 1 has a process with the same ID")
        fails("55000", caller.execute, "SELECT pg_terminate_backend($1)", pid)
        equal(caller.value("SELECT nodedb.terminate_backend(3, $1, 60000)", pid), "t")
        equal(sessions[2].value("SELECT 1"), "1")
        fails(("57P01", "08006"), sessions[3].execute, "SELECT 1")
    c.wait_ready()


@contextlib.contextmanager
def haproxy(c, sticky):
    """Run the configuration of docs/connecting.md and yield the port that spreads clients."""
    try:
        program = prerequisites.haproxy()
    except prerequisites.Unavailable as error:
        skip(str(error))
    with open(os.path.join(ROOT, "docs", "connecting.md")) as file:
        page = file.read()
    port, leader_port = free_ports(2)
    path = os.path.join(c.dir, "haproxy.cfg")
    conf = re.search(r"```haproxy\n(.*?)```", page, re.S)[1]
    for i in c:
        conf = conf.replace("10.0.0.%d:5432" % i, "127.0.0.1:%d port %d"
                            % (c.servers[i].port, c.servers[i].http_port))
    conf = conf.replace("bind :5432", "bind 127.0.0.1:%d" % leader_port)
    conf = conf.replace("bind :5433", "bind 127.0.0.1:%d" % port)
    conf = re.sub(r"timeout (check|connect) \w+", r"timeout \1 30s", conf)    # for a busy machine
    with open(path, "w") as file:
        file.write(conf if sticky else re.sub(r"(?m)^ *(stick|balance).*\n", "", conf))

    def listens():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with subprocess.Popen([program, "-db", "-q", "-f", path]) as process:
        try:
            poll("HAProxy listens", listens)
            yield port
        finally:
            process.terminate()


def node_of(c, pid):
    return int(c.value(1, "SELECT node_id FROM nodedb.sessions WHERE pid = $1", pid))


def node_for_address(c, port, address):
    """The node to which HAProxy connects a client with this address."""
    startup = b"\0\3\0\0user\0bob\0database\0%s\0application_name\0%s\0\0" % (
        c.database.encode(), address.encode())
    with socket.create_connection(("127.0.0.1", port), source_address=(address, 0)) as client:
        client.sendall(struct.pack("!i", len(startup) + 4) + startup)
        return poll("the client is connected", lambda: c.value(
            1, "SELECT node_id FROM nodedb.sessions WHERE application_name = $1", address))


@long_test
def cancel_requests_work_through_the_documented_haproxy(c):
    def through(port):
        return pq.Connection("%s port=%d" % (c.dsn(1), port), 60)

    def cancel_works(session):
        start_sleeping(c, node_of(c, session.pid), session)
        session.cancel()
        fails("57014", session.result)

    endpoints.enable(c)
    c.wait_ready()
    with haproxy(c, sticky=False) as port, through(port) as session:
        node = node_of(c, session.pid)
        start_sleeping(c, node, session)
        session.cancel()
        missed = "PID %d in cancel request did not match any process" % session.pid
        poll("another node gets the request", lambda: any(missed in c.log(i) for i in c))
        assert is_sleeping(c, node, session)
        c.execute(node, "SELECT pg_terminate_backend($1)", session.pid)

    with haproxy(c, sticky=True) as port:
        with through(port) as session:
            first = node_of(c, session.pid)
            for _ in range(3):
                cancel_works(session)
        equal({node_for_address(c, port, "127.0.0.%d" % n) for n in range(2, 9)}, {"1", "2", "3"})

        # The client moves when its node fails, and stays there when the old node is back.
        c.stop(first)
        with poll("the client reaches another node", lambda: through(port)) as session:
            c.start(first)
            addresses = ("127.0.1.%d" % n for n in range(1, 255))
            poll("HAProxy uses the node again", interval=0.5,
                 condition=lambda: node_for_address(c, port, next(addresses)) == str(first))
            for _ in range(3):
                cancel_works(session)


main()
