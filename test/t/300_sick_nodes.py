#!/usr/bin/env python3
"""A node that makes no progress while its peers do is not ready, names the cause, gives up its
leaderships and the locks that healthy nodes wait for, and returns by itself. A trouble that all
nodes share makes none of them unready.

The times and the hysteresis are tested in test/unit/test_progress.c."""
import contextlib
import os
import threading
import time

from harness import Error, equal, fails, fixture, long_test, main, poll, setup, test
from cluster import run
from scenario import SECONDS, Session, local, make
from workers import paused

SICK = 3
HANGS = -1
IS_FULL = -2
NOT_READY = "this node is not ready"

setup(nodes=3)


@fixture
def disks_and_tables(c):
    library = os.path.join(c.dir, "sick_disk.so")
    run("gcc", "-shared", "-fPIC", "-D_GNU_SOURCE", "-o", library,
        os.path.join(os.path.dirname(os.path.realpath(__file__)), "sick_disk.c"), "-ldl")
    preload = os.environ.get("LD_PRELOAD", "")
    os.environ["LD_PRELOAD"] = preload + " " + library
    try:
        for node in c:
            c.restart(node)
    finally:
        os.environ["LD_PRELOAD"] = preload
    c.wait_ready()
    make(c, "CREATE TABLE account (id int PRIMARY KEY, n int)",
         "INSERT INTO account SELECT g, 0 FROM generate_series(1, 3) g",
         "CREATE TABLE journal (t text) WITH (fillfactor = 10)", "CREATE TABLE spare (id int)")


def set_fault(c, node, text):
    path = os.path.join(c.servers[node].dir, "sick_disk")
    with open(path + ".new", "w") as file:
        file.write(text)
    os.chmod(path + ".new", 0o644)
    os.replace(path + ".new", path)


@contextlib.contextmanager
def disk_fault(c, disk, fault, nodes=(SICK,)):
    try:
        for node in nodes:
            set_fault(c, node, "%s %d" % (disk, fault))
        yield
    finally:
        for node in nodes:
            set_fault(c, node, "")


@contextlib.contextmanager
def hung_log_thread(c):
    """The raft worker syncs a fast disk itself, and leaves a slower one to its thread."""
    query = "SELECT disk_latency_ms > 3 FROM nodedb.health WHERE node_id = %d" % SICK
    with disk_fault(c, "log", 10):
        poll("slower flushes", lambda: local(c, SICK, query) == "t", SECONDS)
        with disk_fault(c, "log", HANGS):
            yield


@contextlib.contextmanager
def load(c):
    """A client of node 1, which must get no error. Yields the list of its commits."""
    commits, errors, stop = [], [], threading.Event()

    def write(session):
        try:
            while not stop.wait(0.03):
                commits.append(session.execute("INSERT INTO journal VALUES (repeat('x', 800))"))
        except Error as error:
            errors.append(error)

    with c.connect(1) as session:
        thread = threading.Thread(target=write, args=(session,))
        thread.start()
        try:
            yield commits
        finally:
            stop.set()
            thread.join()
    equal(errors, [])


def reason(c, node):
    return local(c, node, "SELECT reason FROM nodedb.ready()")


def await_service(c):
    for node in c:
        poll("node %d to be ready" % node, lambda n=node: reason(c, n) is None, SECONDS)


def count_unready(c, *nodes):
    return [c.log(node).count(NOT_READY) for node in nodes]


def check_sickness(c, fault, words, leaders=(1, SICK)):
    """`words` are the alternatives for the cause in status()."""
    for leader in leaders:
        await_service(c)
        c.lead(1, leader)
        before = count_unready(c, 1, 2)
        with Session(c, SICK) as holder, Session(c, SICK) as bystander, Session(c, 2) as waiter:
            holder.execute("BEGIN; UPDATE account SET n = n + 1 WHERE id = 1")
            bystander.execute("BEGIN; UPDATE account SET n = n + 1 WHERE id = 2")
            with load(c), fault():
                began = time.monotonic()
                waiter.start("UPDATE account SET n = n + 1 WHERE id = 1")
                poll("the node not to be ready", lambda: reason(c, SICK), SECONDS)
                print("leader %d: not ready after %.1f s" % (leader, time.monotonic() - began))
                equal(waiter.end(), "ok")
                poll("the cause", lambda: any(
                    text in local(c, SICK, "SELECT nodedb.status()") for text in words), SECONDS)
                poll("another leader", lambda: c.leader(1, of=1) in (1, 2), SECONDS)
                poll("node 2 to be needed", lambda: local(
                    c, 1, "SELECT may_stop FROM nodedb.may_stop(2)") == "f", SECONDS)
                c.execute(2, "BEGIN; LOCK spare; COMMIT")
            await_service(c)
            fails("40001", holder.execute, "COMMIT")
            bystander.execute("COMMIT")
        equal(count_unready(c, 1, 2), before)


@long_test
def log_disk_that_hangs_suddenly(c):
    """It comes first, because the raft worker itself syncs only a disk that has been fast."""
    check_sickness(c, lambda: disk_fault(c, "log", HANGS), ["IS NOT RESPONDING"], [SICK, 1])


@test
def hung_log_disk_of_the_leader(c):
    check_sickness(c, lambda: hung_log_thread(c), ["ITS LOG DISK IS NOT RESPONDING"], [SICK])


@long_test
def hung_log_disk_of_a_follower(c):
    check_sickness(c, lambda: hung_log_thread(c), ["ITS LOG DISK IS NOT RESPONDING"], [1])


@long_test
def slow_log_disk(c):
    check_sickness(c, lambda: disk_fault(c, "log", 200), ["MUCH SLOWER"])


@long_test
def full_log_disk(c):
    check_sickness(c, lambda: disk_fault(c, "log", IS_FULL), ["THE DISK OF THE LOG IS FULL"])


@long_test
def hung_data_disk(c):
    check_sickness(c, lambda: disk_fault(c, "data", HANGS), ["holding up", "not responding"])


@long_test
def long_work_does_not_wait_for_a_stopped_applier(c):
    """With these timeouts, a statement that waits for the node outlasts the test's patience."""
    await_service(c)
    with load(c), paused(c, SICK, "applier"), c.connect(1) as session:
        poll("the report of the sick node", lambda: "applies nothing" in local(
            c, 1, "SELECT nodedb.status()"), SECONDS)
        session.execute("SET nodedb.commit_timeout = '10min'; SET nodedb.bulk_wait = '10min';"
                        "SET statement_timeout = '%ds'" % SECONDS)
        session.execute("INSERT INTO journal SELECT repeat('x', 800) FROM generate_series(1, 4000)")
        session.execute("CREATE INDEX CONCURRENTLY ON spare (id)")
    await_service(c)


@test
def a_table_lock_does_not_wait_for_an_applier_that_stops_during_the_request(c):
    """Nothing is committed meanwhile, so no backlog shows that the applier has stopped."""
    await_service(c)
    make(c, "CREATE TABLE altered (id int)")
    with Session(c, SICK) as writer, Session(c, 1, "SET lock_timeout = '30s'") as alter:
        writer.execute("BEGIN; INSERT INTO altered VALUES (1)")
        alter.start("ALTER TABLE altered ADD n int")
        poll("the queued request", lambda: local(
            c, SICK, "SELECT min(pid) FROM pg_locks WHERE relation = 'altered'::regclass"
            " AND NOT granted"), SECONDS)
        with paused(c, SICK, "applier"):
            writer.execute("ROLLBACK")
            equal(alter.end(), "ok")
    await_service(c)
    equal(c.execute(SICK, "SELECT n FROM altered"), [])


@long_test
def slow_data_disk(c):
    check_sickness(c, lambda: disk_fault(c, "data", 200), ["FAR BEHIND"])


@long_test
def full_data_disk(c):
    check_sickness(c, lambda: disk_fault(c, "data", IS_FULL), ["No space left on device"], [1])
    check_sickness(c, lambda: disk_fault(c, "data", IS_FULL), ["A DROP or TRUNCATE on"], [SICK])


@long_test
def stopped_applier(c):
    check_sickness(c, lambda: paused(c, SICK, "applier"), ["holding up", "not responding"])


def check_advisory_locks(c, fault):
    await_service(c)
    c.lead(1, 1)
    with contextlib.ExitStack() as stack:
        holder, xact_holder, queued, bystander, late = (
            stack.enter_context(Session(c, SICK)) for _ in range(5))
        healthy = stack.enter_context(Session(c, 2))
        holder.execute("SELECT pg_advisory_lock(1)")
        xact_holder.execute("BEGIN; SELECT pg_advisory_xact_lock(2)")
        healthy.execute("SELECT pg_advisory_lock(3)")
        bystander.execute("SELECT pg_advisory_lock(4), pg_advisory_lock(0, 1)")
        late.execute("SET lock_timeout = '100ms'; SET nodedb.read_consistency = local")
        queued.start("SELECT pg_advisory_lock(3)")
        poll("a waiter", lambda: c.value(
            1, "SELECT count(*) FROM nodedb.advisory_locks WHERE NOT granted") == "1", SECONDS)
        with load(c), fault():
            poll("the node not to be ready", lambda: reason(c, SICK), SECONDS)
            healthy.execute("SET lock_timeout = '5s'; SELECT pg_advisory_unlock(3)")
            for key in (3, 2, 1):
                healthy.execute("SELECT pg_advisory_lock(%d)" % key)
            equal(queued.end(), "57P03")
            fails("57P03", late.execute, "SELECT pg_advisory_lock(5)")
        await_service(c)
        fails("40001", holder.execute, "SELECT 1")
        fails("40001", xact_holder.execute, "COMMIT")
        for session in (queued, late):
            session.execute("SELECT pg_advisory_xact_lock(5)")
        equal(c.value(1, "SELECT pg_try_advisory_xact_lock(4)"), "f")


@long_test
def advisory_locks_pass_on_from_a_stopped_applier(c):
    check_advisory_locks(c, lambda: paused(c, SICK, "applier"))


@long_test
def advisory_locks_pass_on_from_a_hung_log_disk(c):
    check_advisory_locks(c, lambda: hung_log_thread(c))


def check_try_locks(c, fault):
    await_service(c)
    c.lead(1, 1)
    with contextlib.ExitStack() as stack:
        holder, xact_holder, sharer, late = (
            stack.enter_context(Session(c, SICK)) for _ in range(4))
        healthy = stack.enter_context(Session(c, 1))
        holder.execute("SELECT pg_advisory_lock(11)")
        xact_holder.execute("BEGIN; SELECT pg_advisory_xact_lock(0, 12)")
        sharer.execute("SELECT pg_advisory_lock_shared(13)")
        healthy.execute("SELECT pg_advisory_lock(14)")
        late.execute("SET statement_timeout = '5s'; SET nodedb.read_consistency = local")
        equal(c.value(2, "SELECT pg_try_advisory_xact_lock(13)"), "f")
        with load(c), fault():
            poll("the node not to be ready", lambda: reason(c, SICK), SECONDS)
            equal(c.value(2, "SELECT pg_try_advisory_xact_lock_shared(13)"), "t")
            for key in ("11", "0, 12"):
                poll("lock " + key, lambda k=key: c.value(
                    2, "SELECT pg_try_advisory_xact_lock(%s)" % k) == "t", SECONDS)
            equal(c.value(2, "SELECT pg_try_advisory_xact_lock(14)"), "f")
            fails("57P03", late.execute, "SELECT pg_try_advisory_lock(15)")
        await_service(c)
        fails("40001", holder.execute, "SELECT 1")
        fails("40001", xact_holder.execute, "COMMIT")
        for session in (sharer, healthy):
            session.execute("SELECT pg_advisory_unlock_all()")


@long_test
def advisory_try_locks_pass_on_from_a_stopped_applier(c):
    check_try_locks(c, lambda: paused(c, SICK, "applier"))


@long_test
def advisory_try_locks_pass_on_from_a_hung_log_disk(c):
    check_try_locks(c, lambda: hung_log_thread(c))


@long_test
def slow_disks_of_most_nodes_make_no_node_unready(c):
    await_service(c)
    before = count_unready(c, *c)
    for nodes in ((1, 2, 3), (2, 3)):
        with disk_fault(c, "log", 200, nodes), load(c) as commits:
            poll("commits for several seconds", lambda done=commits: len(done) > 20, SECONDS)
    equal(count_unready(c, *c), before)


@long_test
def node_without_free_connections_keeps_up(c):
    await_service(c)
    before = count_unready(c, *c)
    with contextlib.ExitStack() as stack:
        sessions = []
        with contextlib.suppress(Error):
            while True:
                sessions.append(stack.enter_context(c.connect(SICK)))
        c.execute(1, "INSERT INTO spare VALUES (1)")
        equal(sessions[0].value("SELECT count(*) FROM spare"), "1")
    equal(count_unready(c, *c), before)


main()
