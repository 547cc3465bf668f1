#!/usr/bin/env python3
"""The configurations in docs/connecting.md work with the real programs.

No client sees an error during a drain, and every client reaches another node after a crash or a
partition. test/bench/connecting.py measures how long that takes. Only `make test-long` runs this.
"""
import atexit
import collections
import concurrent.futures
import contextlib
import functools
import os
import subprocess
import sys
import threading

from harness import equal, fails, long_program, main, poll, setup, skip, test
import endpoints

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "clients"))
import documented  # noqa: E402
from prerequisites import Unavailable  # noqa: E402

PACE_SECONDS = 0.1
DEBIAN_PYTHON = "/usr/bin/python3"

long_program()
setup(nodes=3, netns=True)


@functools.cache
def started(c):
    programs = documented.Programs(c, patient=True, seconds=20)
    atexit.register(programs.stop)
    try:
        programs.start()
    except Unavailable as error:
        skip(str(error))
    return programs


def await_all_ready(c):
    c.wait_ready()
    endpoints.enable(c)


@test
def cancel_requests_reach_their_node(c):
    programs = started(c)
    for way in ("libpq", "haproxy", "pgbouncer") * 2:
        with programs.connect(way) as session:
            node = programs.visit(session)
            session.send("SELECT pg_sleep(600)")
            poll("the query runs", lambda: c.value(
                node, "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'") == "1")
            session.cancel()
            fails("57014", session.result, 60)


@test
def the_leader_port_follows_the_leader(c):
    programs = started(c)
    for leader in (3, 2):
        def arrives():
            c.lead(1, leader)
            return all(programs.through("leader") == leader for _ in range(4))
        poll("connections reach node %d" % leader, arrives)


def await_leader_port(c, node):
    poll("connections reach node %d" % node, lambda: all(
        documented.succeeds(lambda: started(c).through("leader")) == node for _ in range(4)))


@test
def the_leader_port_survives_a_failover(c):
    programs = started(c)
    for fault in documented.crash, documented.partition:
        c.lead(1, 2)
        await_leader_port(c, 2)
        with programs.connect("leader") as lasting:
            c.lead(1, 1)
            await_leader_port(c, 1)
            with programs.connect("leader") as session:
                row = session.value("INSERT INTO visit DEFAULT VALUES RETURNING id")
            with fault(c, 1):
                poll("another leader", lambda: c.leader(of=2) in (2, 3))
                await_leader_port(c, c.leader(of=2))
                with programs.connect("leader") as session:
                    equal(session.value("SELECT count(*) FROM visit WHERE id = $1", row), "1")
                equal(programs.visit(lasting), 2)
        await_all_ready(c)


@test
def the_leader_port_uses_a_backup_if_it_cannot_reach_the_leader(c):
    c.lead(1, 1)
    await_leader_port(c, 1)
    with documented.hidden(c, 1):
        await_leader_port(c, 2)
        equal(c.leader(of=2), 1)
    await_leader_port(c, 1)


def drain_under_load(c, clients, victim):
    """Return the number of commits. An error of any client fails the test."""
    done, other = threading.Event(), victim % 3 + 1
    exiting = threading.Lock()
    visits = {name: collections.Counter() for name in clients}

    def work(name):
        while not done.wait(PACE_SECONDS):
            # The kernel resets a connection that arrives as PostgreSQL exits, and libpq then tries
            # no other host.
            with exiting if name == "libpq" else contextlib.nullcontext():
                visits[name][clients[name]()] += 1

    def await_commits():
        goal = {name: sum(visits[name].values()) + 10 for name in clients}
        poll("all clients commit", lambda: any(worker.done() for worker in workers.values()) or all(
            sum(visits[name].values()) >= goal[name] for name in clients))

    with concurrent.futures.ThreadPoolExecutor(len(clients)) as threads:
        workers = {name: threads.submit(work, name) for name in clients}
        try:
            await_commits()
            c.execute(other, "SELECT nodedb.drain_node($1)", victim)
            poll("the node has no clients", seconds=180, interval=0.5, condition=lambda: c.value(
                other, "SELECT state FROM nodedb.health WHERE node_id = $1", victim) == "drained")
            with exiting:
                c.stop(victim)
            await_commits()
            c.start(victim)
            c.execute(other, "SELECT nodedb.resume_node($1)", victim)
            await_all_ready(c)
            await_commits()
        finally:
            done.set()
    equal({name: repr(worker.exception()) for name, worker in workers.items()
           if worker.exception()}, {})
    return sum(sum(counts.values()) for counts in visits.values())


@test
def no_client_sees_an_error_during_a_drain(c):
    programs = started(c)
    with programs.connect("pgbouncer") as lasting:
        clients = {**programs.clients(), "HikariCP": lambda: programs.through_java("pool"),
                   "an open connection to PgBouncer": lambda: programs.visit(lasting)}
        for victim in documented.victims(clients):
            before = int(c.value(1, "SELECT count(*) FROM visit"))
            commits = drain_under_load(c, clients, victim)
            equal(int(c.value(1, "SELECT count(*) FROM visit")), before + commits)


def clients_leave_the_node(c, fault):
    clients = started(c).clients()

    def await_other_nodes(name):
        poll(name + " uses other nodes", lambda: all(
            documented.succeeds(clients[name]) not in (None, victim) for _ in range(5)))

    for victim in documented.victims(clients):
        with fault(c, victim), concurrent.futures.ThreadPoolExecutor(len(clients)) as threads:
            list(threads.map(await_other_nodes, clients))
        await_all_ready(c)


@test
def clients_leave_a_crashed_node(c):
    clients_leave_the_node(c, documented.crash)


@test
def clients_leave_a_silent_node(c):
    clients_leave_the_node(c, documented.silence)


@test
def haproxy_ends_a_statement_that_a_silent_node_never_receives(c):
    """Keepalives do not help while data is unacknowledged, so this depends on tcp-ut."""
    programs = started(c)
    lines = "".join(documented.blocks("haproxy")).splitlines()
    equal([line for line in lines if line.split()[:1] == ["server"] and "tcp-ut" not in line], [])
    with programs.connect("haproxy") as session:
        with documented.silence(c, programs.visit(session)):
            session.send("SELECT 1")
            fails("08006", session.result, 60)
    await_all_ready(c)


@test
def clients_leave_a_node_that_is_cut_off_from_the_others(c):
    clients_leave_the_node(c, documented.partition)


@test
def the_retry_loop_applies_its_work_once(c):
    if subprocess.run([DEBIAN_PYTHON, "-c", "import psycopg"], check=False).returncode != 0:
        skip("psycopg is not installed: run `test/deps long`")
    program = started(c).adapt(documented.blocks("python")[0], {})
    c.execute(1, "CREATE TABLE account (id int PRIMARY KEY, balance int); "
                 "INSERT INTO account VALUES (1, 500); GRANT ALL ON account TO app; "
                 "ALTER ROLE app SET nodedb.stop_at = 'in-turn'")
    c.wait_caught_up()

    def paused_node():
        return next((i for i in c if c.execute(i, "SELECT FROM nodedb.stop_events",
                                               consistency="local")), None)

    # The transaction is committed in the log when its node dies, but the client has no answer.
    with subprocess.Popen([DEBIAN_PYTHON, "-c", program]) as client:
        try:
            victim = poll("the commit pauses", paused_node)
            other = victim % 3 + 1
            c.pause(victim)
            poll("the pause is off",
                 lambda: c.execute(other, "ALTER ROLE app RESET nodedb.stop_at") is not None)
            c.kill(victim)
            equal(client.wait(120), 0)
        finally:
            client.kill()
    equal(c.value(other, "SELECT balance FROM account"), "400")


main()
