#!/usr/bin/env python3
"""Faults during a node copy: a network outage, a sender that dies, and a full disk.

The old tables stay in service until the new ones are complete. Each test waits for tens of seconds,
so only `make test-long` runs them.
"""
import contextlib
import os
import subprocess

from harness import equal, long_program, main, poll, same_everywhere, setup, test

long_program()
setup(nodes=3, netns=True, conf=["nodedb.copy_rate = 8MB", "nodedb.segment_size = 4MB"])

COPY = "SELECT %s FROM nodedb.copies WHERE direction = 'in' AND ended IS NULL"


def make_tables(c, senders=(1, 2)):
    """Heap tables are copied as well, and need no log."""
    for i in senders:
        c.execute(i, "CREATE TABLE IF NOT EXISTS ballast USING heap AS"
                     " SELECT repeat(md5(g::text), 50) FROM generate_series(1, 40000) g")
    c.execute(1, "CREATE TABLE IF NOT EXISTS written (id int)")


def in_the_middle(c, node):
    """Begin a copy to that node, and wait until files come; the session that asked for it."""
    session = c.connect(node, consistency="local")
    session.send("SELECT nodedb.rebuild(discard_own => true)")
    poll("files", lambda: int(c.value(node, COPY % "bytes") or 0) > 4 << 20)
    return session


def came_back(c, node):
    data = c.servers[node].data
    poll("the copy's turn", lambda: not os.path.exists(data + "/nodedb_incoming"))
    c.wait_ready()
    poll("the old files' end", lambda: not os.path.exists(data + "/nodedb_replaced"))
    same_everywhere(c, "written")


@test
def the_network_is_lost_for_a_while(c):
    make_tables(c)
    earlier = {i: len(c.log(i)) for i in c}  # the nodes have joined with copies too
    session = in_the_middle(c, 3)
    sender = int(c.value(3, COPY % "node_id"))
    c.isolate(3)
    poll("the sender to notice", lambda: c.value(
        sender, "SELECT error FROM nodedb.copies WHERE direction = 'out'"))
    c.execute(1, "INSERT INTO written VALUES (1)")
    c.heal()
    came_back(c, 3)
    session.close()
    equal(c.log(sender)[earlier[sender]:].count("has sent a copy of this server"), 1, "it went on")
    equal("could not get a copy yet" in c.log(3)[earlier[3]:], False, "it went on")


@test
def the_sender_dies(c):
    """Another one is asked; the exchange waits for a majority of others."""
    make_tables(c)
    session = in_the_middle(c, 3)
    sender = int(c.value(3, COPY % "node_id"))
    c.kill(sender)
    poll("another sender", lambda: c.value(3, COPY % "node_id") not in (None, str(sender)))
    c.start(sender)
    came_back(c, 3)
    session.close()


@contextlib.contextmanager
def small_disk(c):
    """A node that has joined, on a disk of 1 GB; its number."""
    i = c.new_server()
    c.stop(i)
    place, disk = c.servers[i].dir, c.servers[i].dir + ".disk"
    os.mkdir(disk)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1g,mode=755", "tmpfs", disk], check=True)
    try:
        subprocess.run(["cp", "-a", place + "/.", disk], check=True)
        subprocess.run(["mount", "--bind", disk, place], check=True)
        c.start(i)
        c.join(i)
        c.wait_ready()
        yield i
    except Exception:
        c.show_logs()  # this node's log disappears with its disk
        raise
    finally:
        c.servers.pop(i).discard()
        subprocess.run(["umount", place], check=False)
        subprocess.run(["umount", disk], check=True)


def leave(c, node, megabytes):
    """Fill that node's disk up to there; the file that takes the space."""
    path = c.servers[node].dir + "/ballast"
    free = os.statvfs(c.servers[node].dir)
    with open(path, "wb") as file:
        os.posix_fallocate(file.fileno(), 0, free.f_bavail * free.f_frsize - (megabytes << 20))
    return path


@test
def a_disk_is_full(c):
    """A sender waits until the receiver has room. The WAL that it keeps for the copy must not fill
    its own disk, which would end its server: it gives the copy up, and another node sends one."""
    make_tables(c, senders=(1, 2, 3))
    with small_disk(c) as i:
        ballast = leave(c, i, 40)
        with c.connect(i, consistency="local") as session:
            session.send("SELECT nodedb.rebuild(discard_own => true)")
            poll("the reason", lambda: "the copy needs" in (c.value(i, COPY % "error") or ""))
            c.execute(i, "INSERT INTO written VALUES (2)")
            os.unlink(ballast)
            came_back(c, i)

        # who leads least is asked first
        c.lead(0, 1)
        c.lead(1, 2)
        make_tables(c, senders=(i,))
        postmaster = c.servers[i].pid()
        session = in_the_middle(c, 3)
        equal(int(c.value(3, COPY % "node_id")), i, "the sender")
        ballast = leave(c, i, 200)
        for _ in range(8):
            c.execute(i, "SELECT pg_logical_emit_message(false, 'x', repeat('x', 10000000))")
        poll("the sender to give up", lambda: "were retained for the copy" in c.log(i))
        c.execute(i, "INSERT INTO written VALUES (3)")
        came_back(c, 3)
        session.close()
        equal(c.servers[i].pid(), postmaster, "the sender's postmaster")
        os.unlink(ballast)


main()
