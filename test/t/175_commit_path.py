#!/usr/bin/env python3
"""Queued commits keep the log order, and commits need few shared segments and lock requests.

Whether a holder spins or sleeps depends on the machine's load, so the tests accept both.
"""
import contextlib
import os
import re
import signal

from harness import equal, fixture, main, poll, same_everywhere, setup, test
from scenario import SECONDS, Session, local, make, metric, release, stopped, wait_until_blocked
from workers import paused

setup(nodes=3, conf=["nodedb.commit_timeout = '100s'", "track_commit_timestamp = on"])

POOL_BYTES = 8 << 20


def wait_for_row(c, key):
    poll("row %d on node 3" % key, lambda: local(c, 3, "SELECT 1 FROM line WHERE id = $1", key),
         SECONDS, 0.01)


def handovers(c):
    return metric(c, 1, "nodedb_turn_spun_total") + metric(c, 1, "nodedb_turn_slept_total")


def segments(pid):
    """A process's dynamic shared memory, without the whole megabytes that statistics take."""
    with open("/proc/%d/maps" % pid) as maps:
        found = re.findall(r"^(\w+)-(\w+) .*(/PostgreSQL\.\d+)", maps.read(), re.M)
    return {name for start, end, name in found if (int(end, 16) - int(start, 16)) % (1 << 20)}


def insert_blob(key, size):
    return "INSERT INTO blobs VALUES (%d, left(repeat(md5('%d'), %d), %d))" % (
        key, key, size // 32 + 1, size)


def check_blobs(c, sizes):
    for node in c:
        rows = c.execute(node, "SELECT id, length(body) FROM blobs WHERE id >= $1 AND body = "
                         "left(repeat(md5(id::text), length(body) / 32 + 1), length(body))",
                         min(sizes))
        equal({int(key): int(size) for key, size in rows}, sizes, "node %d" % node)


@test
def queued_commits_keep_the_log_order(c):
    make(c, "CREATE TABLE line (id int PRIMARY KEY)")
    remote, terminated, count = (4, 5), 8, 12
    with contextlib.ExitStack() as stack:
        sessions = [stack.enter_context(Session(c, 2 if n in remote else 1))
                    for n in range(count)]
        for n, session in enumerate(sessions):
            session.execute("BEGIN; INSERT INTO line VALUES (%d)" % n)
        sessions[0].execute("SET nodedb.stop_at = 'in-turn'")
        for n, session in enumerate(sessions):
            session.start("COMMIT")
            wait_for_row(c, n)
        poll("the tickets", lambda: metric(c, 1, "nodedb_tickets_open") >= count, SECONDS, 0.01)
        stopped(c, 1, "in-turn", sessions[0].pid)
        os.kill(sessions[terminated].pid, signal.SIGTERM)
        equal(sessions[terminated].end() != "ok", True)
        equal(local(c, 1, "SELECT count(*) FROM line"), "0", "rows before the first commit")
        before = handovers(c)
        release(c, 1, "in-turn")
        equal({s.end() for n, s in enumerate(sessions) if n != terminated}, {"ok"})
    same_everywhere(c, "line")
    equal(c.value(1, "SELECT array_agg(id ORDER BY pg_xact_commit_timestamp(xmin), id) FROM line"),
          "{%s}" % ",".join(map(str, range(count))))
    equal(handovers(c) - before >= count - len(remote) - 2, True, "the handovers are counted")


@fixture
def blob_table(c):
    make(c, "CREATE TABLE blobs (id int PRIMARY KEY, body text)",
         "ALTER TABLE blobs ALTER body SET STORAGE EXTERNAL")


@test
def a_commit_above_the_slot_size_makes_no_segment(c):
    # Together they are larger than the pool, so its blocks must be returned.
    sizes = dict(enumerate([7000, 9000, 32000, 33000, 200000] + [900000] * 10))
    with Session(c, 1, "SET nodedb.stop_at = 'granted'") as session:
        for key, size in sizes.items():
            session.execute("BEGIN;" + insert_blob(key, size))
            before = segments(session.pid)
            session.start("COMMIT")
            stopped(c, 1, "granted", session.pid)
            equal(segments(session.pid) - before, set(), "segments for %d bytes" % size)
            release(c, 1, "granted")
            equal(session.end(), "ok")
    check_blobs(c, sizes)


@test
def requests_that_do_not_fit_in_the_pool_commit_too(c):
    size = 700000
    sizes = {100 + n: size for n in range(POOL_BYTES // size + 2)}
    with contextlib.ExitStack() as stack:
        watch = stack.enter_context(c.connect(1, consistency="local"))
        sessions = [stack.enter_context(Session(c, 1, "SET nodedb.stop_at = 'proposed'",
                                                "BEGIN;" + insert_blob(key, size)))
                    for key in sizes]
        before = [segments(session.pid) for session in sessions]
        with paused(c, 1, "raft worker"):
            for session in sessions:
                session.start("COMMIT")
            poll("all proposals", lambda: watch.value("SELECT count(*) FROM nodedb.stop_events")
                 == str(len(sessions)), SECONDS, 0.02)
            added = [len(segments(s.pid) - old) for s, old in zip(sessions, before)]
        equal(set(added), {0, 1}, "segments per session")
        release(c, 1, "proposed")
        equal({session.end() for session in sessions}, {"ok"})
    check_blobs(c, sizes)


@test
def a_transaction_with_many_small_statements_gets_a_table_grant(c):
    make(c, "CREATE TABLE counters (id int PRIMARY KEY, n int NOT NULL DEFAULT 0)",
         "INSERT INTO counters SELECT generate_series(0, 200)")
    before = metric(c, 2, "nodedb_lock_requests_total")
    with Session(c, 2) as loop, Session(c, 3) as other:
        loop.execute("BEGIN")
        for key in range(200):
            # Another node's requests recall the grant, and keep the leader from offering one.
            if key % 50 == 0:
                other.execute("UPDATE counters SET n = n + 1 WHERE id = 200")
            loop.execute("UPDATE counters SET n = n + 1 WHERE id = $1", key)
        requests = metric(c, 2, "nodedb_lock_requests_total") - before
        equal(0 < requests < 150, True, "%d requests for 200 rows" % requests)
        other.start("UPDATE counters SET n = n + 1 WHERE id = 199")
        wait_until_blocked(c, other, loop)
        loop.execute("COMMIT")
        equal(other.end(), "ok")
    equal(c.value(1, "SELECT sum(n) FROM counters"), "205")


main()
