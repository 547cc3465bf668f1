#!/usr/bin/env python3
"""/ready, /leader, /live and /metrics tell the truth in every state of a node, and bad callers or a
bad address harm nothing. 131_prometheus.py checks /metrics with Prometheus itself."""
import contextlib
import ctypes
import os
import re
import select
import signal
import socket
import subprocess
import time

from harness import Error, equal, fails, long_test, main, poll, setup, skip, test
from cluster import as_postgres
from endpoints import address, ask, await_code, metrics
from postgres import BIN
import endpoints
import pq

CONTRIB = os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "..", "contrib")
PTRACE_DETACH, PTRACE_SEIZE, PTRACE_INTERRUPT = 17, 0x4206, 0x4207

setup(nodes=3, init_options="data_groups => 2", conf=["nodedb.log_min_commit_duration = -1"])


def read(*path):
    with open(os.path.join(*path), encoding="utf-8", errors="replace") as file:
        return file.read()


def processes_with_library(c, i):
    found = []
    for pid in c.servers[i].processes():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if "libmicrohttpd" in read("/proc/%d/maps" % pid):
                found.append(pid)
    return found


def worker_pid(c, i):
    pid, = processes_with_library(c, i)
    return pid


def exchange(c, request):
    """Send bytes to node 1, and return all that it answers."""
    received = b""
    with socket.create_connection(address(c, 1), 60) as caller:
        with contextlib.suppress(ConnectionError):
            caller.sendall(request)
            while part := caller.recv(65536):
                received += part
    return received


def is_closed(caller):
    try:
        return bool(select.select([caller], [], [], 0)[0]) and caller.recv(65536) == b""
    except ConnectionError:
        return True


@test
def only_the_worker_loads_the_library(c):
    equal(processes_with_library(c, 1), [], "off by default")
    endpoints.enable(c)
    with c.connect(1) as session:
        session.execute("SELECT * FROM nodedb.metrics; SELECT nodedb.status()")
        assert "nodedb http" in read("/proc/%d/cmdline" % worker_pid(c, 1))


@test
def load_balancers_get_an_answer_to_each_method(c):
    endpoints.enable(c)
    probes = re.findall(r"httpGet: \{path: (/\w+)",
                        read(CONTRIB, "helm/templates/statefulset.yaml"))
    equal(set(probes), {"/live", "/ready"})
    for path in (*probes, "/metrics", "/ready?verbose=1"):
        for method in ("GET", "HEAD", "OPTIONS"):
            poll(method + " " + path, lambda: ask(c, 1, path, method).status == 200)
    assert exchange(c, b"OPTIONS /live HTTP/1.0\r\n\r\n").startswith(b"HTTP/1.1 200")
    assert exchange(c, b"HEAD /live HTTP/1.0\r\n\r\n").endswith(b"\r\n\r\n")
    equal(ask(c, 1, "/").status, 404)
    refusal = ask(c, 1, "/ready", "DELETE")
    equal((refusal.status, refusal.headers["Allow"]), (405, "GET, HEAD, OPTIONS"))


@test
def leader_follows_the_leadership(c):
    endpoints.enable(c)
    for leader in (2, 1):
        def agrees():
            c.lead(1, leader)
            return all(ask(c, i, "/leader").status == (200 if i == leader else 503) for i in c)
        poll("only node %d answers as the leader" % leader, agrees)


def exporter_samples(c):
    """Return what postgres_exporter would make of queries.yaml on node 1."""
    samples = {}
    entries = re.findall(r"^(\w+):\n  query: \|\n((?: {4}.*\n)+)  metrics:\n((?: {4}.*\n)+)",
                         read(CONTRIB, "prometheus/queries.yaml"), re.M)
    for prefix, sql, declarations in entries:
        columns = re.findall(r'- (\w+):\n +usage: "(\w+)"', declarations)
        names = ", ".join(name for name, _ in columns)
        for row in c.execute(1, "SELECT %s FROM (%s) q" % (names, sql)):
            cells = [(name, usage == "LABEL", value) for (name, usage), value in zip(columns, row)]
            labels = ",".join('%s="%s"' % (name, value) for name, label, value in cells if label)
            samples.update({"%s_%s%s" % (prefix, name, "{%s}" % labels if labels else ""):
                            float(value) for name, label, value in cells
                            if not label and value is not None})
    return samples


def assert_same_as_exporter(c):
    """Values change, so each series has to agree at some time. Measured ones only have to exist."""
    def served():
        return {k: v for k, v in metrics(c, 1).items() if "_duration_seconds_" not in k}
    poll("the same series", lambda: served().keys() == exporter_samples(c).keys())
    differing = {series for series in served() if not re.search(
        "latency|clock_difference|disk_free|scrub|clients|read_rounds", series)}

    def all_have_agreed():
        ours, theirs = served(), exporter_samples(c)
        differing.difference_update([k for k in differing if ours.get(k) == theirs.get(k)])
        return not differing
    try:
        poll("the same values", all_have_agreed)
    except TimeoutError:
        equal(differing, set())


@test
def metrics_match_the_exporter_queries(c):
    endpoints.enable(c)
    assert_same_as_exporter(c)
    names = {series.split("{")[0] for series in metrics(c, 1)}
    for file in ("alerts.yaml", "grafana.json"):
        equal(set(re.findall(r"\bnodedb_\w+", read(CONTRIB, "prometheus", file))) - names, set())
    answer = ask(c, 1, "/metrics")
    assert answer.headers["Content-Type"].startswith("text/plain; version=0.0.4")
    for secret in (c.token, c.dir, c.servers[2].host):
        assert secret not in answer.body, secret


@test
def histograms_count_each_commit(c):
    name = "nodedb_commit_duration_seconds"
    phases = "nodedb_commit_phase_duration_seconds"

    def settled():
        def complete():
            committed = float(c.value(
                1, "SELECT value FROM nodedb.metrics WHERE name = 'nodedb_commits_local_total'"))
            now = metrics(c, 1)
            return now["nodedb_commits_local_total"] == now[name + "_count"] == committed and now
        return poll("all commits are counted", complete)

    endpoints.enable(c)
    c.execute(1, "CREATE TABLE counted (id int PRIMARY KEY)")
    before = settled()
    with c.connect(1) as session:
        for n in range(20):
            session.execute("INSERT INTO counted VALUES ($1)", n)
        # This commit spends at least 0.3 s in the phase "local".
        session.execute("SET nodedb.stop_at = 'in-turn'")
        session.send("INSERT INTO counted VALUES (-1)")
        poll("the commit pauses", lambda: c.value(
            1, "SELECT count(*) FROM nodedb.waits WHERE step = 'PostgreSQL commits' "
            "AND since < clock_timestamp() - interval '0.3 s'", consistency="local") == "1")
        c.execute(1, "SELECT nodedb.continue_from('in-turn')", consistency="local")
        session.result()
    added = {k: v - before.get(k, 0) for k, v in settled().items()}
    assert added[name + "_count"] >= 21, added
    assert added[phases + '_bucket{phase="local",le="0.25"}'] < added[name + "_count"]
    assert added[phases + '_sum{phase="local"}'] >= 0.3
    buckets = [v for k, v in added.items() if k.startswith(name + "_bucket")]
    equal((sorted(buckets), buckets[-1]), (buckets, added[name + "_count"]))
    equal(c.value(1, "SELECT count(*) FROM nodedb.slow_commits"), "0")


@test
def bad_requests_harm_nothing(c):
    endpoints.enable(c)
    pid = worker_pid(c, 1)
    for request in (bytes(range(256)) * 100, b"\r\nGET\r\n\r\n", b"GET /live HTTP/9.9\r\n\r\n",
                    b"GET /" + b"x" * 100000 + b" HTTP/1.0\r\n\r\n",
                    b"GET /live HTTP/1.0\r\n" + b"A: b\r\n" * 20000 + b"\r\n",
                    b"GET /%s%n/../live HTTP/1.0\r\n\r\n",
                    b"POST /live HTTP/1.0\r\nContent-Length: 99999999999\r\n\r\n"):
        answer = exchange(c, request)
        assert answer == b"" or re.match(rb"HTTP/1\.[01] [45]", answer), (request[:40], answer)
    equal((ask(c, 1, "/live").status, worker_pid(c, 1)), (200, pid))


@test
def idle_callers_do_not_lock_out_probes(c):
    endpoints.enable(c)
    with contextlib.ExitStack() as stack:
        for _ in range(400):
            caller = stack.enter_context(socket.create_connection(address(c, 1), 60))
            caller.sendall(b"GET /li")
        equal(ask(c, 1, "/live").status, 200)
        assert len(os.listdir("/proc/%d/fd" % worker_pid(c, 1))) < 128 + 30


@long_test
def a_trickling_caller_is_disconnected(c):
    endpoints.enable(c)
    with socket.create_connection(address(c, 1), 60) as caller:
        caller.sendall(b"GET /live HTTP/1.0\r\nA: ")
        poll("the node disconnects", lambda: is_closed(caller) or not caller.send(b"x"))


@long_test
def probes_are_answered_while_the_metrics_hang(c):
    endpoints.enable(c)
    pid = worker_pid(c, 1)
    ptrace = ctypes.CDLL(None).ptrace
    if ptrace(PTRACE_SEIZE, pid, None, None) != 0:
        skip("pausing a single thread needs the permission to trace it")
    ptrace(PTRACE_INTERRUPT, pid, None, None)
    os.waitpid(pid, 0)
    try:
        equal(await_code(c, 1, "unavailable", "/metrics").status, 503)
        equal(await_code(c, 1, "ready").status, 200)
        equal(ask(c, 1, "/live").status, 200)
    finally:
        ptrace(PTRACE_DETACH, pid, None, None)
    equal(metrics(c, 1)["nodedb_member_state"], 2)


@test
def a_node_that_cannot_serve_is_live_but_not_ready(c):
    def check(code, number):
        equal(await_code(c, 1, code).status, 503)
        equal((ask(c, 1, "/leader").status, ask(c, 1, "/live").status), (503, 200))
        poll("the metric", lambda: metrics(c, 1)["nodedb_not_ready_reason"] == number)

    endpoints.enable(c)
    poll("the drain starts", lambda: c.execute(2, "SELECT nodedb.drain_node(1)"))
    check("drained", 3)
    equal([await_code(c, i, code, "/ready/haproxy").status
           for i, code in ((1, "drained"), (2, "ready"))], [404, 200])
    c.execute(2, "SELECT nodedb.resume_node(1)")
    await_code(c, 1, "ready")
    c.kill(3)
    assert_same_as_exporter(c)
    c.kill(2)
    check("no_majority", 4)
    equal(ask(c, 1, "/ready/haproxy").status, 503)


def take_all_connections(c, i, stack):
    sessions = []
    try:
        while True:
            sessions.append(stack.enter_context(pq.Connection(c.dsn(i) + " user=crowd")))
    except Error as error:
        assert "connection slots" in str(error), error
    return sessions


@long_test
def a_full_node_diverts_clients_while_another_has_room(c):
    def status(i):
        return c.value(i, "SELECT nodedb.status()")

    endpoints.enable(c)
    c.execute(1, "CREATE ROLE crowd LOGIN")
    c.lead(1, 1)
    with contextlib.ExitStack() as stack:
        admin = {i: stack.enter_context(c.connect(i)) for i in c}
        sessions = take_all_connections(c, 1, stack)
        equal(await_code(c, 1, "too_many_connections").status, 503)
        equal([ask(c, 1, path).status for path in ("/ready/haproxy", "/leader", "/live")],
              [404, 503, 200])
        assert "REACHED max_connections" in status(1), status(1)
        sessions[0].execute("SELECT pg_advisory_xact_lock(1)")
        equal(admin[1].value("SELECT reason FROM nodedb.ready()"), None)
        poll("may_stop()", lambda: admin[2].value("SELECT may_stop FROM nodedb.may_stop(3)") == "t")
        equal(c.leader(1), 1)

        sessions.pop().close()
        until = time.monotonic() + 2
        while time.monotonic() < until:
            equal(ask(c, 1, "/ready").status, 503, "one free slot does not end it")
        take_all_connections(c, 1, stack)

        take_all_connections(c, 2, stack)
        await_code(c, 2, "too_many_connections")
        sessions = take_all_connections(c, 3, stack)
        for i in c:
            equal(await_code(c, i, "ready").status, 200)
        assert "no other ready node has room" in status(3), status(3)

        for session in sessions:
            session.close()
        await_code(c, 1, "too_many_connections")
        equal(ask(c, 3, "/ready").status, 200)
        admin[2].execute("SELECT nodedb.drain_node(3)")
        await_code(c, 1, "ready")
        admin[2].execute("SELECT nodedb.resume_node(3)")
    poll("free slots", lambda: all("max_connections" not in status(i) for i in c))
    endpoints.enable(c)


@long_test
def a_smart_shutdown_ends_readiness(c):
    endpoints.enable(c)
    with c.connect(3):
        os.kill(c.servers[3].pid(), signal.SIGTERM)
        equal(await_code(c, 3, "stopping").status, 503)
    c.stop(3)


@long_test
def a_terminated_worker_is_restarted(c):
    endpoints.enable(c)
    pid = worker_pid(c, 1)
    os.kill(pid, signal.SIGTERM)
    poll("a new worker", lambda: processes_with_library(c, 1) not in ([], [pid]))
    await_code(c, 1, "ready")


@test
def a_port_in_use_is_reported_and_retried(c):
    def status():
        return c.value(3, "SELECT nodedb.status()")

    error = fails("22023", c.execute, 3, "ALTER SYSTEM SET nodedb.http_listen = 'localhost:99999'")
    assert "port 99999 is out of range" in error.detail, error.detail
    error = fails("22023", c.execute, 3, "ALTER SYSTEM SET nodedb.http_listen = on")
    assert "Use an address such as" in error.hint, error.hint
    endpoints.enable(c)
    c.stop(3)
    message = "could not listen for HTTP requests on %s:%d: Address already in use" % address(c, 3)
    with socket.create_server(address(c, 3)):
        c.start(3)
        poll("status() reports it, and the node serves", lambda: message in status())
    await_code(c, 3, "ready")
    equal(c.log(3).count(message), 1)
    poll("status() forgets it", lambda: message not in status())


@long_test
def metrics_show_a_copy_in_progress(c):
    endpoints.enable(c)
    c.wait_ready()
    c.drop_other_database(3)
    equal([metrics(c, i)["nodedb_copy_" + way] for i, way in ((1, "sending"), (3, "receiving"))],
          [0, 0])
    for i in (1, 2):
        c.execute(i, "ALTER SYSTEM SET nodedb.copy_rate = '1MB'")
        c.execute(i, "SELECT pg_reload_conf()")
    with c.connect(3) as session:
        session.send("SELECT nodedb.rebuild()")
        poll("node 3 receives", lambda: (now := metrics(c, 3))["nodedb_copy_receiving"] == 1
             and 0 < now["nodedb_copy_received_bytes"] < now["nodedb_copy_expected_bytes"])
        sender = poll("another node sends", lambda: next(
            (i for i in (1, 2) if metrics(c, i)["nodedb_copy_sending"] == 1), None))
        for i in (1, 2):
            c.execute(i, "ALTER SYSTEM RESET nodedb.copy_rate")
            c.execute(i, "SELECT pg_reload_conf()")
        session.result()
    poll("the copy ends", lambda: metrics(c, sender)["nodedb_copy_sending"] == 0)
    assert metrics(c, sender)["nodedb_copy_sent_bytes"] > 0
    poll("node 3 has restarted", lambda: metrics(c, 3)["nodedb_copy_received_bytes"] == 0)
    await_code(c, 3, "ready")


@long_test
def a_server_outside_a_cluster_reports_a_port_in_use_and_off_means_off(c):
    i = c.new_server()
    endpoints.configure(c, i)
    with socket.create_server(address(c, i)):
        c.restart(i)
        poll("status() reports it",
             lambda: "Address already in use" in c.value(i, "SELECT nodedb.status()"))
    c.servers[i].configure("nodedb.http_listen = off")
    c.restart(i)
    equal(c.value(i, "SHOW nodedb.http_listen"), "off")
    equal(processes_with_library(c, i), [])
    assert "HTTP" not in c.value(i, "SELECT nodedb.status()")
    c.stop(i)


@long_test
def the_endpoints_need_no_cluster_and_no_database(c):
    i = c.new_server()
    server = c.servers[i]
    endpoints.configure(c, i)
    server.configure("nodedb.database = 'missing'")
    c.restart(i)
    equal(await_code(c, i, "not_a_member").status, 503)
    equal((ask(c, i, "/live").status, metrics(c, i)["nodedb_member_state"]), (200, 0))

    # A standby without a primary stays in recovery.
    c.stop(i)
    server.configure("hot_standby = off")
    with open(os.path.join(server.data, "standby.signal"), "w", encoding="utf-8"):
        pass
    with open(server.log, "ab") as log:
        server.process = subprocess.Popen([os.path.join(BIN, "postgres"), "-D", server.data],
                                          cwd="/", stderr=log, **as_postgres())
    equal(await_code(c, i, "starting").status, 503)
    equal((ask(c, i, "/live").status, metrics(c, i)["nodedb_ready"]), (200, 0))
    c.leave_broken("the new server stays in recovery")


main()
