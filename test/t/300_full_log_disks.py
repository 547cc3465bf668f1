#!/usr/bin/env python3
"""The followers have their logs on separate disks, which fill up while the leader has space."""
from harness import equal, need_mounts, poll, setup, test
from scenario import SECONDS, local, make
from small_disks import (await_status, await_writes, filled, main_on_small_disks, mount, move,
                         write)
from workers import paused

FOLLOWERS = (2, 3)

need_mounts()
setup(nodes=3, conf=["nodedb.segment_size = 1MB"])


@test
def the_leader_refuses_rows_and_reports_why(c):
    make(c, "CREATE TABLE note (t text)")
    disks = [mount(200) for _ in FOLLOWERS]
    for node, disk in zip(FOLLOWERS, disks):
        c.stop(node)
        move(c.servers[node].data + "/nodedb", disk)
        open(c.servers[node].data + "/nodedb.moved", "w").close()
        c.start(node)
        c.wait_ready()
    c.lead(1, 1)
    # The logs cannot be truncated while the guards do not report what is durable.
    with paused(c, 2, "guard"), paused(c, 3, "guard"), filled(disks, 0.1):
        poll("a refusal", lambda: write(c, 1, rows=50) == "53100", SECONDS, 0)
        await_status(c, 1, "THE DISKS ARE ALMOST FULL")
        for node in FOLLOWERS:
            poll("a refusal", lambda n=node: write(c, n) == "53100", SECONDS)
        equal(local(c, 1, "SELECT reason FROM nodedb.ready()"), None)
    await_writes(c)


main_on_small_disks(nodes=())
