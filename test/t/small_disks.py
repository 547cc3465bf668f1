"""small_disks: file systems that the tests of full disks can fill."""
import contextlib
import os
import shutil
import subprocess
import tempfile

from harness import Error, equal, main, poll
import cluster
from scenario import RAFT_WORKER_RESTARTS_SERVER, SECONDS, local

MB = 1 << 20
DISK_MB = 400
RESERVE_MB = DISK_MB // 20
FILL = "INSERT INTO %s SELECT repeat('x', 1000) FROM generate_series(1, %d)"
PAGE_PER_ROW = "CREATE TABLE %s (t text) WITH (fillfactor = 10)"
ROWS_PER_MB = 128
DISCARDS = "this node discards its tables"
REBUILD_SECONDS = 150  # a new leader of group 0 permits no copy for 30 seconds

CONF = ["nodedb.segment_size = 1MB", "min_wal_size = 32MB", "max_wal_size = 48MB"]

DISKS = {}  # by node
_mounted = []


def mount(megabytes):
    disk = tempfile.mkdtemp(prefix="nodedb-disk-")
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=%dm,mode=777" % megabytes, "nodedb-test",
                    disk], check=True)
    _mounted.append(disk)
    return disk


def move(directory, disk):
    subprocess.run(["cp", "-a", directory, disk + "/moved"], check=True)
    shutil.rmtree(directory)
    os.symlink(disk + "/moved", directory)


def main_on_small_disks(nodes):
    """Each of these nodes has its tables, its WAL and its log on one disk, as by default."""
    plain_initdb = cluster.Server.initdb

    def initdb(server, conf):
        plain_initdb(server, conf)
        if server.number in nodes:
            DISKS[server.number] = mount(DISK_MB)
            move(server.dir, DISKS[server.number])

    cluster.Server.initdb = initdb
    try:
        main()
    finally:
        for disk in _mounted:
            subprocess.run(["umount", "-l", disk], check=True)
            os.rmdir(disk)


def free_mb(disk):
    return shutil.disk_usage(disk).free / MB


@contextlib.contextmanager
def filled(disks, left_mb):
    try:
        for disk in disks:
            with open(disk + "/other", "wb") as other:
                os.posix_fallocate(other.fileno(), 0, int((free_mb(disk) - left_mb) * MB))
        yield
    finally:
        for disk in disks:
            os.unlink(disk + "/other")


def attempt(c, node, sql):
    """Returns "ok" or the SQLSTATE."""
    try:
        c.execute(node, "SET nodedb.commit_timeout = 3000; " + sql)
        return "ok"
    except Error as error:
        return error.sqlstate


def write(c, node, table="note", rows=1):
    return attempt(c, node, FILL % (table, rows))


def grow(c, table, megabytes):
    """The table has one row in each page. Node 1 must refuse none of these small transactions."""
    with c.connect(1) as session:
        for _ in range(megabytes):
            session.execute(FILL % (table, ROWS_PER_MB))


def await_writes(c, seconds=SECONDS):
    for node in c:
        poll("a write on node %d" % node, lambda n=node: write(c, n) == "ok", seconds)


def await_status(c, node, text):
    def status():
        return " ".join(local(c, node, "SELECT nodedb.status()").split())

    try:
        poll("the status to say: " + text, lambda: text.lower() in status().lower(), 40, 0.3)
    except TimeoutError:
        print(status())
        raise


def await_refusal(c, node, cause):
    poll("node %d not to be ready" % node,
         lambda: local(c, node, "SELECT reason FROM nodedb.ready()"), SECONDS)
    await_status(c, node, cause)


def stop_copies_at(c, event):
    local(c, 3, "ALTER SYSTEM SET nodedb.stop_at = '%s'" % event)
    local(c, 3, "SELECT pg_reload_conf()")


def continue_copy(c, event):
    stop_copies_at(c, "")
    local(c, 3, "SELECT nodedb.continue_from('%s')" % event)


@contextlib.contextmanager
def rebuilds_once(c, node):
    before = c.log(node).count(DISCARDS)
    c.expect_log(RAFT_WORKER_RESTARTS_SERVER)
    yield lambda: equal(c.log(node).count(DISCARDS), before, "times that it discarded its tables")
    await_writes(c, REBUILD_SECONDS)
    equal(c.log(node).count(DISCARDS), before + 1, "times that it discarded its tables")
    poll("the cleanup", lambda: not os.path.exists(c.servers[node].data + "/nodedb_replaced"))
