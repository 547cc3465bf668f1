"""The faults of sick_nodes.py. Each is a context manager that makes one node sick.

Invariant: a fault raises an error unless there is evidence that it took effect, and that it is gone
afterward. A cell therefore cannot pass because nothing happened.
"""
import contextlib
import os
import re
import shutil
import signal
import subprocess
import threading
import time
from typing import Callable, ContextManager, Iterator

from cluster import BIN, poll, run, state
import documented
import pq

from .site import DISK_SIZE, FSYNC_US, READ_US, Site

MB = 1 << 20
SLOWDOWN = 100
PAGES = 400     # more than a server has worker slots

# A fault yields the nodes that it makes sick.
Sick = Iterator[list[int]]


def require(condition: object, what: str) -> None:
    if not condition:
        raise RuntimeError("the fault was not injected or not removed: expected " + what)


@contextlib.contextmanager
def _filled(disk: str) -> Iterator[None]:
    """Shrink the file system first, so that the file that fills it takes little memory."""
    run("mount", "-o", "remount,size=%d" % (shutil.disk_usage(disk).used + 80 * MB), disk)
    stop = threading.Event()

    def fill() -> None:
        for size in (MB, 4096):
            with contextlib.suppress(OSError):
                while True:
                    os.posix_fallocate(ballast.fileno(), os.fstat(ballast.fileno()).st_size, size)

    def keep_full() -> None:
        while not stop.wait(0.05):
            fill()

    with open(disk + "/ballast", "wb") as ballast:
        thread = threading.Thread(target=keep_full)
        fill()
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()
            os.unlink(ballast.name)
            run("mount", "-o", "remount,size=" + DISK_SIZE, disk)
    require(shutil.disk_usage(disk).free > 100 * MB, "free space")


@contextlib.contextmanager
def full_data_disk(site: Site, node: int) -> Sick:
    logged = len(site.c.log(node))
    with _filled(site.disk(node, "data")):
        poll("a write to fail", lambda: "No space left on device" in site.c.log(node)[logged:], 30)
        yield [node]


@contextlib.contextmanager
def full_log_disk(site: Site, node: int) -> Sick:
    """The fault begins when large rows have used up the log files that are already allocated."""
    other = next(i for i in site.c if i != node)
    logged = len(site.c.log(node))

    def is_full_after_padding() -> bool:
        session.execute("INSERT INTO padding VALUES (repeat('x', %d))" % (MB // 2))
        return "log disk is full" in site.c.log(node)[logged:]

    with site.c.connect(other) as session:
        session.execute("CREATE TABLE IF NOT EXISTS padding (t text);"
                        "ALTER TABLE padding ALTER t SET STORAGE EXTERNAL; TRUNCATE padding")
        with _filled(site.disk(node, "log")):
            poll("a full log", is_full_after_padding, 120, 0.01)
            yield [node]


@contextlib.contextmanager
def _disk_delay(site: Site, node: int, least_us: int) -> Iterator[None]:
    hardware = site.hardware[node]
    hardware.take_longest_wait_us()
    try:
        yield
        require(hardware.take_longest_wait_us() >= least_us, "a delayed write")
    finally:
        hardware.set_hung(False)
        hardware.set_delays(FSYNC_US, READ_US)
    poll("a fast disk", lambda: 0 < hardware.take_longest_wait_us() <= FSYNC_US, 30)


@contextlib.contextmanager
def hung_disk(site: Site, node: int) -> Sick:
    with _disk_delay(site, node, 1000000):
        site.hardware[node].set_hung(True)
        yield [node]


@contextlib.contextmanager
def slow_disk(site: Site, node: int) -> Sick:
    with _disk_delay(site, node, SLOWDOWN * FSYNC_US):
        site.hardware[node].set_delays(SLOWDOWN * FSYNC_US, SLOWDOWN * READ_US)
        yield [node]


@contextlib.contextmanager
def _stopped(pids: list[int]) -> Iterator[None]:
    def send(number: int) -> None:
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    def states() -> set[str]:
        return {state("/proc/%d" % pid) for pid in pids} - set("XZ")

    try:
        send(signal.SIGSTOP)
        poll("stopped processes", lambda: states() == {"T"}, 10, 0.01)
        yield
    finally:
        send(signal.SIGCONT)
    require("T" not in states(), "running processes")


@contextlib.contextmanager
def stalled_applier(site: Site, node: int) -> Sick:
    rows = site.c.execute(node, "SELECT pid FROM pg_stat_activity WHERE datname = 'nodedb'"
                                " AND backend_type = 'nodedb applier'")
    with _stopped([int(pid) for pid, in rows]):
        yield [node]


@contextlib.contextmanager
def paused(site: Site, node: int) -> Sick:
    """The postmaster stops first, so that it starts no process that the list would miss."""
    server = site.c.servers[node]
    with _stopped([server.pid()]), _stopped(server.processes()[1:]):
        yield [node]


@contextlib.contextmanager
def no_connections(site: Site, node: int) -> Sick:
    """Another application takes every connection slot that becomes free."""
    sessions: list[pq.Connection] = []
    exhausted, stop = threading.Event(), threading.Event()

    def take_slots() -> None:
        while not stop.is_set():
            try:
                sessions.append(site.connect_as_application(node))
            except pq.Error as error:
                if re.search("connection slots|too many clients", str(error)):
                    exhausted.set()
                time.sleep(0.02)

    thread = threading.Thread(target=take_slots)
    thread.start()
    try:
        require(exhausted.wait(60), "a refused connection")
        yield [node]
    finally:
        stop.set()
        thread.join()
        for session in sessions:
            session.close()


@contextlib.contextmanager
def no_workers(site: Site, node: int) -> Sick:
    """A parallel scan takes all free worker slots, and each worker sleeps on its first page."""
    def launched_workers() -> int:
        plan = probe.execute("EXPLAIN ANALYZE SELECT count(*) FROM pages")
        launched = re.findall(r"Workers Launched: (\d+)", str(plan))
        require(launched, "a parallel plan, not %s" % plan)
        return int(launched[0])

    # With a cost for pages, the serial plan wins once autovacuum has analyzed the table.
    settings = ("SET parallel_setup_cost = 0; SET parallel_tuple_cost = 0; SET seq_page_cost = 0;"
                "SET max_parallel_workers = 1024; SET max_parallel_workers_per_gather = %d")
    site.c.execute(node, "CREATE TABLE IF NOT EXISTS pages WITH (fillfactor = 10,"
                         " parallel_workers = %d) AS SELECT 600 AS seconds, repeat('x', 1000)"
                         " FROM generate_series(1, %d)" % (PAGES, PAGES))
    with site.c.connect(node, consistency="local") as probe, \
            site.c.connect(node, consistency="local") as hog:
        probe.execute(settings % 1)
        hog.execute(settings % PAGES)
        require(launched_workers() == 1, "a free worker slot")
        hog.send("SELECT count(*) FROM pages WHERE pg_sleep(seconds) IS NULL")
        try:
            poll("the sleeping scan", lambda: probe.value(
                "SELECT wait_event FROM pg_stat_activity WHERE pid = $1", hog.pid) == "PgSleep", 60)
            poll("exhausted workers", lambda: launched_workers() == 0, 30)
            yield [node]
        finally:
            hog.cancel()
            with contextlib.suppress(pq.Error):
                hog.result()
        poll("a free worker slot", launched_workers, 30)


@contextlib.contextmanager
def broken_link(site: Site, node: int) -> Sick:
    """The other end is a follower of group 1. Both ends count as sick."""
    def is_reachable() -> bool:
        return subprocess.run(
            ["ip", "netns", "exec", site.c.network.namespace(node), BIN + "/pg_isready", "-q",
             "-t", "1", "-h", site.c.network.address(other), "-p", "5432", "-U", "postgres"],
            check=False).returncode < 2

    leader = site.c.leader()
    other = next(i for i in site.c if i not in (node, leader))
    with documented.partition(site.c, node, [other]):
        yield [node, other]
        require(not is_reachable(), "a broken link")
    poll("the link", is_reachable, 30)


@contextlib.contextmanager
def packet_loss(site: Site, node: int) -> Sick:
    """The node loses 20% of its packets in each direction, including those of clients."""
    nft = ("ip", "netns", "exec", site.c.network.namespace(node), "nft")
    run(*nft, "add table ip loss;" + "".join(
        f"add chain ip loss {hook} {{ type filter hook {hook} priority 0; }};"
        f"add rule ip loss {hook} numgen random mod 100 < 20 counter drop;"
        for hook in ("prerouting", "postrouting")))
    try:
        yield [node]
        dropped = re.findall(r"packets (\d+)", run(*nft, "list table ip loss"))
        require(dropped and "0" not in dropped, "dropped packets")
    finally:
        run(*nft, "delete table ip loss")


FAULTS: dict[str, Callable[[Site, int], ContextManager[list[int]]]] = {
    fault.__name__.replace("_", "-"): fault
    for fault in (full_data_disk, full_log_disk, hung_disk, slow_disk, stalled_applier, paused,
                  no_connections, no_workers, broken_link, packet_loss)}
