#!/usr/bin/env python3
"""A node recovers by itself from transient startup failures: no free worker, or a port in use.

The server does not restart. It logs what it is waiting for and then continues. A permanent failure,
such as an unusable address, is reported when the server creates or joins a cluster.
"""
import os
import shutil
import signal
import socket

from harness import equal, fails, fixture, long_test, main, poll, setup, test
from scenario import Session, local, metric
from workers import stop_when_idle

WORKERS = 8
setup(nodes=1, conf=["max_worker_processes = %d" % WORKERS, "max_parallel_workers = %d" % WORKERS,
                     "nodedb.reserved_workers = 0", "nodedb.directory = '{dir}/replicated'"])


def process(c, node, name):
    """Pid of one of the node's background workers; None: it does not run."""
    for pid in c.servers[node].processes():
        try:
            with open("/proc/%d/cmdline" % pid) as file:
                if "nodedb " + name in file.read():
                    return pid
        except OSError:
            pass
    return None


@fixture
def table(c):
    c.execute(1, "CREATE TABLE wide (id int) USING heap")
    c.execute(1, "INSERT INTO wide SELECT generate_series(1, 100000)")


@test
def no_free_worker_is_no_reason_to_restart(c):
    c.execute(1, "CREATE FUNCTION pause(int) RETURNS int LANGUAGE plpgsql PARALLEL SAFE"
              " AS 'BEGIN PERFORM pg_sleep(0.01); RETURN $1; END'")
    started = c.value(1, "SELECT pg_postmaster_start_time()")
    raft = process(c, 1, "raft worker")
    applier = process(c, 1, "applier")
    settings = ["SET parallel_setup_cost = 0", "SET parallel_tuple_cost = 0",
                "SET min_parallel_table_scan_size = 0", "SET nodedb.read_consistency = 'local'",
                "SET max_parallel_workers_per_gather = %d" % WORKERS]
    with Session(c, 1, *settings) as greedy:
        stop_when_idle(raft)       # it must not be the first to take the applier's place
        try:
            os.kill(applier, signal.SIGTERM)
            poll("the end of the applier", lambda: not os.path.exists("/proc/%d" % applier))
            greedy.start("SELECT count(pause(id)) FROM wide")
            busy = "SELECT count(*) > 1 FROM pg_stat_activity WHERE backend_type ~ 'parallel'"
            poll("a query that has all workers", lambda: local(c, 1, busy) == "t")
        finally:
            os.kill(raft, signal.SIGCONT)
        poll("the log to say so", lambda: "applier waits for a free background worker" in c.log(1))
        greedy.connection.cancel()
        equal(greedy.end(), "57014")
    poll("the applier", lambda: process(c, 1, "applier"))
    equal(process(c, 1, "raft worker"), raft)
    equal(c.value(1, "SELECT pg_postmaster_start_time()"), started)
    equal("because of crash of another server process" in c.log(1), False)


@test
def nodedb_adds_its_own_worker_slots(c):
    slots = "SELECT (setting, pending_restart) FROM pg_settings WHERE name = 'max_worker_processes'"
    loaded = "SELECT pg_conf_load_time()"

    def reload():
        before = local(c, 1, loaded)
        local(c, 1, "SELECT pg_reload_conf()")
        poll("the reload", lambda: local(c, 1, loaded) != before)

    c.execute(1, "ALTER SYSTEM SET max_worker_processes = 0")
    c.execute(1, "ALTER SYSTEM SET nodedb.reserved_workers = 20")
    c.restart(1)
    c.wait_ready()
    c.execute(1, "CREATE TABLE served (id int PRIMARY KEY); INSERT INTO served VALUES (1)")
    reload()
    equal(c.value(1, slots), "(%d,f)" % (20 + int(c.value(1, "SHOW max_connections"))))
    equal('"max_worker_processes" cannot be changed' in c.log(1), False)
    c.execute(1, "ALTER SYSTEM RESET max_worker_processes")
    c.execute(1, "ALTER SYSTEM RESET nodedb.reserved_workers")
    reload()
    equal('"max_worker_processes" cannot be changed' in c.log(1), True)
    c.restart(1)
    c.wait_ready()
    equal(c.value(1, slots), "(%d,f)" % WORKERS)


@test
def a_port_in_use_is_waited_for(c):
    c.stop(1)
    with socket.socket() as other:
        other.bind(("127.0.0.1", c.servers[1].listen))
        other.listen(1)
        c.start(1)
        waits = "nodedb waits to start: could not open the node port"
        poll("the log to say so", lambda: waits in c.log(1))
        equal("Address already in use" in local(c, 1, "SELECT nodedb.status()"), True)
        equal(metric(c, 1, "nodedb_member_state"), 1)
    poll("the node", lambda: c.value(1, "SELECT count(*) FROM wide") == "100000")


def nobody_takes_it_for_a_server_alone(c):
    """Not even before the raft worker has looked, which here cannot load its library."""
    server = c.servers[1]
    server.configure("dynamic_library_path = '/nowhere'\n"
                     "shared_preload_libraries = '$libdir/nodedb'")
    c.restart(1)
    with c.connect(1, consistency="local") as session:
        fails("57P03", session.execute, "CREATE VIEW alone AS SELECT 1")
    server.configure("dynamic_library_path = '$libdir'")
    c.restart(1)


@long_test
def a_log_that_is_not_mounted_is_waited_for(c):
    log = os.path.join(c.servers[1].dir, "replicated")
    c.stop(1)
    os.rename(log, log + ".away")
    os.mkdir(log)
    shutil.chown(log, *[os.stat(log + ".away").st_uid] * 2)
    c.start(1)
    missing = "the log of node 1 is not in"
    poll("the log to say so", lambda: missing in c.log(1))
    equal(missing in local(c, 1, "SELECT nodedb.status()"), True)
    fails("08006", c.connect, 1)
    nobody_takes_it_for_a_server_alone(c)
    os.rmdir(log)
    os.rename(log + ".away", log)
    poll("the node", lambda: c.value(1, "SELECT 1") == "1")


@test
def what_is_no_address_is_refused_with_the_cause(c):
    new = c.new_server()
    server = c.servers[new]
    commands = ("init_cluster()", "join_cluster('127.0.0.1:1', '%s')" % c.token)
    for listen, cause in (("0.0.0.0:1", "is a wildcard address"),
                          ("127.0.0.1:72804", "port 72804 is out of range"),
                          ("fd00::1", "expected host or host:port")):
        server.configure("nodedb.listen = '%s'" % listen)
        c.restart(new)
        poll("the message at the start", lambda: cause in c.log(new))
        for command in commands:
            error = fails("22023", c.execute, new, "SELECT nodedb." + command)
            equal(cause in str(error) and "nodedb.listen" in str(error), True, str(error))
    server.configure("nodedb.listen = '127.0.0.1:%d'" % server.listen)
    c.restart(new)
    c.join(new)
    c.wait_ready()  # the server restarts with its copy


main()
