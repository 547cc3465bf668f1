#!/usr/bin/env python3
"""When most disks are full, new rows are refused while some space remains. TRUNCATE and DROP still
work, and writes then resume. Each node has its tables and its log on a file system of its own."""
import contextlib
import os
import shutil
import signal
import subprocess
import tempfile

from harness import Error, equal, fails, fixture, long_test, main, need_mounts, poll, setup, test
import cluster
from scenario import SECONDS, local, make
from workers import stop_when_idle

MB = 1 << 20
DISK_MB = 400
RESERVE_MB = DISK_MB // 20
FILL = "INSERT INTO %s SELECT repeat('x', 1000) FROM generate_series(1, %d)"

need_mounts()
setup(nodes=3, conf=["nodedb.segment_size = 1MB"], tidy="all files must be on the small disks")
MOUNTED = []
plain_initdb = cluster.Server.initdb


def initdb_on_small_disk(server, conf):
    plain_initdb(server, conf)
    disk = tempfile.mkdtemp(prefix="nodedb-disk-")
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=%dm,mode=755" % DISK_MB, "nodedb-test",
                    disk], check=True)
    MOUNTED.append(disk)
    subprocess.run(["cp", "-a", server.dir, disk + "/node"], check=True)
    shutil.rmtree(server.dir)
    os.symlink(disk + "/node", server.dir)


cluster.Server.initdb = initdb_on_small_disk


@fixture
def table(c):
    make(c, "CREATE TABLE note (t text)")


def free_mb(node):
    return shutil.disk_usage(MOUNTED[node - 1]).free / MB


@contextlib.contextmanager
def filled(nodes, left_mb):
    try:
        for node in nodes:
            with open(MOUNTED[node - 1] + "/other", "wb") as other:
                os.posix_fallocate(other.fileno(), 0, int((free_mb(node) - left_mb) * MB))
        yield
    finally:
        for node in nodes:
            os.unlink(MOUNTED[node - 1] + "/other")


def write(c, node, table="note", rows=1):
    """Returns "ok" or the SQLSTATE."""
    try:
        c.execute(node, "SET nodedb.commit_timeout = 3000; " + FILL % (table, rows))
        return "ok"
    except Error as error:
        return error.sqlstate


def await_writes(c):
    for node in c:
        poll("a write on node %d" % node, lambda n=node: write(c, n) == "ok", SECONDS)


@test
def tables_stop_growing_and_truncate_frees_them(c):
    make(c, "CREATE TABLE big (t text) WITH (fillfactor = 10)", FILL % ("big", 3000))
    with filled(c, RESERVE_MB * 0.6):
        poll("a refusal", lambda: write(c, 1, "big", 20) == "53100", SECONDS, 0.02)
        equal(min(free_mb(node) for node in c) > RESERVE_MB / 4, True)
        for node in c:
            poll("the status", lambda n=node: "FULL" in local(c, n, "SELECT nodedb.status()"))
            equal(local(c, node, "SELECT reason FROM nodedb.ready()"), None)
        fails("53100", c.execute, 2, "UPDATE big SET t = 'y'")
        c.execute(2, "TRUNCATE big")
        await_writes(c)


@long_test
def one_full_disk_refuses_no_write(c):
    with filled([3], RESERVE_MB * 0.4):
        for node in list(c) * 20:
            equal(write(c, node), "ok")
        with filled([2], RESERVE_MB * 0.4):
            poll("a refusal", lambda: write(c, 1) == "53100", SECONDS)
    await_writes(c)


@long_test
def drop_uses_the_reserve_of_a_full_log(c):
    make(c, "CREATE TABLE old (t text) WITH (fillfactor = 10)", FILL % ("old", 3000),
         "CREATE DATABASE scratch")
    # The logs cannot be truncated while the guards do not report what is durable.
    guards = [int(local(c, node, "SELECT pid FROM pg_stat_activity "
                        "WHERE backend_type = 'nodedb guard'")) for node in c]
    with filled(c, RESERVE_MB * 0.9):
        try:
            for guard in guards:
                stop_when_idle(guard)
            for rows in (200, 10, 1):
                poll("a full log", lambda n=rows: write(c, 1, rows=n) != "ok", SECONDS, 0)
            equal("THE DISK OF THE LOG IS FULL" in local(c, 1, "SELECT nodedb.status()"), True)
            c.execute(2, "SELECT pg_table_size('old')")  # commits a page mark
            c.execute(2, "DROP TABLE old")
        finally:
            for guard in guards:
                os.kill(guard, signal.SIGCONT)
        c.execute(3, "DROP DATABASE scratch")
        await_writes(c)


try:
    main()
finally:
    for mounted in MOUNTED:
        subprocess.run(["umount", "-l", mounted], check=True)
        os.rmdir(mounted)
