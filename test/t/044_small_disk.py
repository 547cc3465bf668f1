#!/usr/bin/env python3
"""With the default nodedb.log_keep, the log does not fill a file system that is much smaller."""
import os
import shutil
import subprocess
import tempfile

from harness import Cluster, equal, fixture, main, need_mounts, needs, poll, setup, test

DISK_MB = 40
MB = 1 << 20

need_mounts()
DISK = tempfile.mkdtemp(prefix="nodedb-disk-")
setup(nodes=1, conf=["nodedb.directory = '%s/log'" % DISK, "nodedb.segment_size = 1MB"])


def free_mb() -> float:
    return shutil.disk_usage(DISK).free / MB


def log_mb(c: Cluster) -> float:
    return int(c.value(1, "SELECT value::bigint FROM nodedb.metrics "
                          "WHERE name = 'nodedb_log_bytes'")) / MB


def write_log(c: Cluster, megabytes: int) -> None:
    with c.connect(1) as session:
        for _ in range(megabytes):
            session.execute("INSERT INTO big SELECT repeat('x', 1000) "
                            "FROM generate_series(1, 1000)")


@fixture
def table(c: Cluster) -> None:
    c.execute(1, "CREATE TABLE big (t text)")
    c.restart(1)  # Otherwise the setup's last DROP keeps the reserve open for ten seconds.
    c.wait_ready()


@test
def the_log_is_truncated_before_the_disk_fills(c: Cluster) -> None:
    # The node truncates once a second, and on this disk a few seconds of writes would fill it.
    for _ in range(4):
        write_log(c, DISK_MB // 3)
        poll("half of the disk to be free", lambda: free_mb() > DISK_MB / 2)
    equal("the log disk is full" in c.log(1), False)
    equal("because of the free space on its disk" in c.log(1), True)


@needs(the_log_is_truncated_before_the_disk_fills)
@test
def the_log_gives_way_to_other_files(c: Cluster) -> None:
    before = log_mb(c)
    with open(DISK + "/other", "wb") as other:
        other.write(bytes(int((free_mb() - 3) * MB)))
    poll("a smaller log", lambda: log_mb(c) < before * 2 / 3)
    write_log(c, 1)


@needs(the_log_gives_way_to_other_files)
@test
def a_log_that_cannot_be_truncated_leaves_a_reserve(c: Cluster) -> None:
    """The log must keep the chunks of an open transaction, and this one does not fit."""
    with c.connect(1) as session:
        session.execute("SET nodedb.commit_timeout = '60s'")
        session.send("INSERT INTO big SELECT repeat('y', 1000) FROM generate_series(1, 22000)")
        poll("a full log", lambda: "the log disk is full" in c.log(1))
        equal(free_mb() >= DISK_MB * 0.04, True, "%.1f MB are free" % free_mb())
        os.unlink(DISK + "/other")
        session.result()
    equal(c.value(1, "SELECT count(*) FROM big WHERE t LIKE 'y%'"), "22000")


subprocess.run(["mount", "-t", "tmpfs", "-o", "size=%dm,mode=777" % DISK_MB, "nodedb-test", DISK],
               check=True)
try:
    main()
finally:
    subprocess.run(["umount", "-l", DISK], check=True)
    os.rmdir(DISK)
