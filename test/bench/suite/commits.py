"""Measure single commits: the turnstile, the size of a commit, and the certifier's checkpoint."""
import contextlib
import statistics
import time

import cluster
import pq

from . import clients, processes
from .clients import Workload
from .lab import Lab, Measurement
from .replay import KINDS
from .systems import Nodedb
from .workloads import from_sql

SECTION = "Commits"
TABLES = from_sql("commits", """
CREATE TABLE queue (id int PRIMARY KEY);
CREATE TABLE events (id bigint PRIMARY KEY);
CREATE TABLE wide (body text);
ALTER TABLE wide ALTER body SET STORAGE EXTERNAL;
CREATE TABLE documents (id int PRIMARY KEY, document jsonb);
INSERT INTO documents SELECT 1, jsonb_object_agg('key ' || n, jsonb_build_object('name',
    'item ' || n, 'state', 'in stock', 'price', n % 100)) FROM generate_series(1, 13000) n""")
QUEUE_LENGTH = 90
SPINNING_QUEUES = 6
SPIN_METRICS = ("turn_spun_total", "turn_spun_microseconds_total")
CHECKPOINT_EVERY = 100000  # entries, as in src/pg/raft_worker/worker.h
PAUSE_WINDOW_S = 1.5


def _release_queue(system: Nodedb, sessions: list[pq.Connection]) -> list[float]:
    """Queue commits behind an entry that the stopped applier holds, and then let them all run.

    Return the microseconds between consecutive commit records.
    """
    sessions[0].execute("DELETE FROM queue")
    # An INSERT can wait for the applier, so these must finish before it stops.
    for number, session in enumerate(sessions):
        session.execute(f"BEGIN; INSERT INTO queue VALUES ({number})")
    system.settle()
    with processes.stopped(processes.of_server(system.servers[0], system.APPLIERS)):
        system.execute("INSERT INTO queue VALUES (-1)", TABLES.schema, node=1)
        for session in sessions:
            session.send("COMMIT")
        cluster.poll("the queue", lambda: system.metric("tickets_open") > len(sessions), 30, 0.01)
    time.sleep(0.002 * len(sessions))  # Reading the answers now would take up a core.
    for session in sessions:
        session.result()
    times = [float(us) for us, in sessions[0].execute(
        "SELECT extract(epoch FROM pg_xact_commit_timestamp(xmin) - now()) * 1e6 FROM queue "
        "WHERE id >= 0 ORDER BY 1")]
    return [after - before for before, after in zip(times, times[1:])]


def turnstile(lab: Lab) -> None:
    """With few cores, the time between queued commits includes the backends' other work.

    The server therefore also times the commits whose backend was spinning when its turn came. Two
    cores are hardly ever idle, so for that figure the server is told that one is.
    """
    idle_core = lab.figure(SECTION, "Turnstile: time per commit with an idle core", "µs")
    sampled = lab.figure(SECTION, "Turnstile: sample size of that time", "commits")
    gap = lab.figure(SECTION, f"Turnstile: time between {QUEUE_LENGTH} queued commits", "µs")
    for system in lab.systems([Nodedb], TABLES, settings=["track_commit_timestamp = on"]):
        with contextlib.ExitStack() as stack:
            sessions = [stack.enter_context(system.connect(0, TABLES.schema))
                        for _ in range(QUEUE_LENGTH)]
            _release_queue(system, sessions)  # This fills the backends' caches.
            for _ in lab.turns([system]):
                gaps = [us for _ in range(3) for us in _release_queue(system, sessions)]
                before = [system.metric(name) for name in SPIN_METRICS]
                with lab.hardware.seeming_idle():
                    for _ in range(SPINNING_QUEUES):
                        _release_queue(system, sessions)
                count, us = (system.metric(name) - old for name, old in zip(SPIN_METRICS, before))
                lab.record(gap, system, statistics.median(gaps))
                lab.record(sampled, system, count)
                if count:
                    lab.record(idle_core, system, us / count)


def commit_sizes(lab: Lab) -> None:
    latencies = {kb: lab.figure(SECTION, f"Latency of a {kb} kB INSERT", "ms") for kb in (7, 9)}
    sent = lab.figure(SECTION, "Sent to each follower when one key of a 1 MB jsonb value changes",
                      "kB")
    change = Workload(TABLES, [("UPDATE documents SET document = document || "
                                "jsonb_build_object('changed', random())", 1)])
    for system in lab.turns(lab.systems(KINDS, TABLES)):
        for kb, latency in latencies.items():
            insert = Workload(TABLES, [(f"INSERT INTO wide VALUES (repeat('x', {kb * 1024}))", 1)])
            lab.record(latency, system, clients.run(
                system, insert, 1, transactions=100 * lab.options.seconds).median_ms)
        system.settle()
        senders = processes.of_server(system.servers[0], system.SENDERS)
        before = processes.tcp_bytes_sent(senders)
        count = clients.run(system, change, 1, transactions=5).committed
        system.settle()
        lab.record(sent, system, (processes.tcp_bytes_sent(senders) - before) / 2 / count / 1024)


def _longest_pause_ms(times: list[float], begin: float, end: float) -> float:
    points = [begin, *(moment for moment in times if begin < moment < end), end]
    return 1000 * max(after - before for before, after in zip(points, points[1:]))


def checkpoint_pause(lab: Lab) -> None:
    """Insert rows until the certifier has passed its next checkpoint.

    The machine causes pauses too, so the same time before the checkpoint is measured as well.
    """
    workload = Workload(TABLES, [("INSERT INTO events VALUES ((random() * 9e18)::bigint) "
                                  "ON CONFLICT DO NOTHING", 1)])
    across = lab.figure(SECTION, "Longest pause across a certifier checkpoint", "ms")
    before = lab.figure(SECTION, "Longest pause just before that checkpoint", "ms")
    for system in lab.turns(lab.systems([Nodedb], TABLES), rounds=1):
        with system.connect(level="local") as session, clients.Clients(
                system, workload, 32, seconds=clients.TIMEOUT_S) as load:
            time.sleep(2 * PAUSE_WINDOW_S)
            index = (system.position() // CHECKPOINT_EVERY + 1) * CHECKPOINT_EVERY
            lab.say(f"  waiting for entry {index:,}")
            cluster.poll("the checkpoint", lambda: not load.running() or int(
                session.value(system.POSITION)) >= index, clients.TIMEOUT_S, 0.05)
            # Storing the checkpoint takes a while, so most of the window comes after it.
            begin = time.time() - PAUSE_WINDOW_S / 3
            time.sleep(PAUSE_WINDOW_S)
            load.end_early()
            times = load.wait().commit_times
        lab.record(across, system, _longest_pause_ms(times, begin, begin + PAUSE_WINDOW_S))
        lab.record(before, system, _longest_pause_ms(times, begin - PAUSE_WINDOW_S, begin))


SIZES = Measurement("sizes", "commits of 7 and 9 kB, and the bytes sent for a large jsonb value",
                    commit_sizes)
CHECKPOINT = Measurement("checkpoint", "the longest pause across a certifier checkpoint",
                         checkpoint_pause)
TURNSTILE = Measurement("turnstile", "the serial time per commit in the turnstile", turnstile)
