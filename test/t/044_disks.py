#!/usr/bin/env python3
"""Log disks that are small, moved, or rolled back to an earlier state."""
import os
import pathlib
import shutil
import subprocess

from harness import Cluster, equal, fails, main, poll, same_everywhere, setup, test

setup(nodes=3, conf=["nodedb.log_keep = 16MB", "nodedb.segment_size = 1MB"])


def status(c: Cluster, node: int) -> str:
    with c.connect(node, consistency="local") as connection:
        return connection.value("SELECT nodedb.status()")


@test
def the_log_is_cut_by_bytes(c: Cluster) -> None:
    c.execute(1, "CREATE TABLE big (id int PRIMARY KEY, t text)")
    c.execute(1, "ALTER TABLE big ALTER t SET STORAGE EXTERNAL")  # or the log gets it compressed
    for i in range(30):
        c.execute(1, "INSERT INTO big VALUES (%d, repeat(md5('%d'), 32768))" % (i, i))
    for node in c:
        first = "SELECT first_index > 1 FROM nodedb.groups WHERE group_id = 1"
        poll("a log that is cut on node %d" % node, lambda n=node: c.value(n, first) == "t")
    same_everywhere(c, "big")


def replace_with_copy(c: Cluster, node: int) -> None:
    data = c.servers[node].data
    subprocess.run(["cp", "-a", data, data + ".new"], check=True)
    shutil.rmtree(data)
    os.rename(data + ".new", data)


def start_as_moved(c: Cluster, node: int) -> None:
    pathlib.Path(c.servers[node].data, "nodedb.moved").touch()
    c.start(node)


@test
def all_nodes_move_to_other_disks(c: Cluster) -> None:
    c.execute(1, "CREATE TABLE kept AS SELECT 1 n")
    for node in c:
        c.stop(node)
        replace_with_copy(c, node)
    for node in c:
        start_as_moved(c, node)
    c.wait_ready()
    equal([pathlib.Path(c.servers[node].data, "nodedb.moved").exists() for node in c], [False] * 3)
    c.kill(3)
    replace_with_copy(c, 3)
    start_as_moved(c, 3)
    poll("the refusal of an unclean copy", lambda: "was not shut down" in status(c, 3))
    c.restart(3)
    poll("the refusal of an unconfirmed copy", lambda: "is a copy of node 3" in status(c, 3))
    c.execute(2, "INSERT INTO kept VALUES (2)")
    c.stop(3)
    start_as_moved(c, 3)
    c.wait_ready()
    c.restart(3)
    c.wait_ready()
    equal(c.value(3, "SELECT sum(n) FROM kept"), "3")


@test
def a_disk_that_went_back_is_found(c: Cluster) -> None:
    c.execute(1, "CREATE TABLE pay (id int PRIMARY KEY)")
    # who leads knows what was acknowledged, before it has told anybody
    c.lead(1, 1)
    data = c.servers[3].data
    earlier, identity = data + ".earlier", data + ".identity"
    c.stop(3)
    subprocess.run(["cp", "-a", data, earlier], check=True)
    # a snapshot of a virtual machine has the inodes, too
    os.link(os.path.join(data, "nodedb", "identity"), identity)
    c.start(3)
    c.wait_ready()
    c.lead(1, 1)
    for i in range(10):
        c.execute(1, "INSERT INTO pay VALUES ($1)", i)
    same_everywhere(c, "pay")
    c.stop(3)
    shutil.rmtree(data)
    os.rename(earlier, data)
    os.replace(identity, os.path.join(data, "nodedb", "identity"))
    c.start(3)
    poll("the word of node 3", lambda: "rolled back to an earlier state" in status(c, 3))
    fails(("55000", "57P03"), c.execute, 3, "INSERT INTO pay VALUES (99)")
    c.execute(2, "INSERT INTO pay VALUES (10)")
    equal(c.value(1, "SELECT count(*) FROM pay"), "11")
    c.leave_broken("node 3 has lost entries that it had acknowledged")


main()
