#!/usr/bin/env python3
"""A full disk has a way out with a replication factor, and if it holds only a tablespace or WAL."""
import os
import shutil

from harness import equal, fixture, long_program, need_mounts, poll, setup, test
import replicas
from scenario import SECONDS, local, make, stopped
from small_disks import (CONF, DISKS, PAGE_PER_ROW, RESERVE_MB, await_refusal, await_status,
                         await_writes, continue_copy, filled, grow, main_on_small_disks, mount,
                         move, rebuilds_once, stop_copies_at, write)

FULL = 3
TABLESPACE_MB = 40
TABLESPACES = {}

long_program()
need_mounts()
setup(nodes=4, factor=3, init_options="data_groups => 3",
      conf=CONF + ["nodedb.default_data_group = 1"], tidy="all files must be on the small disks")


@fixture
def tables(c):
    make(c, "CREATE TABLE note (t text)")
    c.lead(0, 1)
    for node in c:
        TABLESPACES[node] = mount(TABLESPACE_MB)
        location = TABLESPACES[node] + "/space"
        os.mkdir(location)
        shutil.chown(location, os.stat(c.servers[node].data).st_uid)
        c.execute(node, "CREATE TABLESPACE space LOCATION '%s'" % location)


def make_in_tablespace(c, table):
    make(c, PAGE_PER_ROW % table)
    for node in c:
        c.execute(node, "ALTER TABLE %s SET TABLESPACE space" % table)


@test
def drop_frees_one_replica(c):
    for table, group, nodes in (("large", 2, [1, 2, 3]), ("kept", 3, [2, 3, 4])):
        replicas.place(c, group, nodes)
        make(c, PAGE_PER_ROW % table, "SELECT nodedb.place_table('%s', %d)" % (table, group))
    # The donor leads the fewest groups. A copy of node 4 would fit, because it lacks group 2.
    c.lead(2, 1)
    c.lead(3, 4)
    grow(c, "kept", 1)
    grow(c, "large", 140)
    c.wait_caught_up()
    with filled([DISKS[FULL]], RESERVE_MB * 1.5), rebuilds_once(c, FULL) as check_tables_are_kept:
        grow(c, "large", 3 * RESERVE_MB)
        await_refusal(c, FULL, "is full")
        await_status(c, FULL, "MB more than the disk")
        check_tables_are_kept()
        stop_copies_at(c, "copy-all")
        c.execute(4, "DROP TABLE large")
        await_status(c, FULL, "HAS DISCARDED ITS TABLES")
        poll("a stale replica", lambda: replicas.states(c, 1)[3, FULL] != "ready", SECONDS)
        for node in (1, 2, 4):
            equal(c.value(node, "SELECT count(*) FROM kept"), "128")
        stopped(c, FULL, "copy-all")
        continue_copy(c, "copy-all")
    replicas.wait_settled(c)
    equal(c.value(FULL, "SELECT count(*) FROM kept"), "128")


@test
def drop_frees_one_tablespace(c):
    make_in_tablespace(c, "spaced")
    grow(c, "spaced", 10)
    c.wait_caught_up()
    with filled([TABLESPACES[FULL]], 3), rebuilds_once(c, FULL):
        grow(c, "spaced", 6)
        await_refusal(c, FULL, "pg_tblspc/")
        c.execute(2, "DROP TABLE spaced")


@test
def most_tablespaces_refuse_only_their_own_tables(c):
    make_in_tablespace(c, "crowded")
    grow(c, "crowded", 3)
    c.wait_caught_up()
    with filled([TABLESPACES[node] for node in (2, 3, 4)], 0.9):
        for node in (1, 2):
            poll("a refusal", lambda n=node: write(c, n, "crowded") == "53100", SECONDS)
            equal(write(c, node), "ok")
        c.execute(1, "TRUNCATE crowded")
        poll("a write", lambda: write(c, 1, "crowded") == "ok", SECONDS)


@test
def wal_disk_never_overflows(c):
    """Checkpoints free the WAL. While a slot retains it, the node waits instead of panicking."""
    c.stop(FULL)
    move(c.servers[FULL].data + "/pg_wal", mount(100))
    c.start(FULL)
    c.wait_ready()
    make(c, "CREATE TABLE wide (t text)")
    local(c, FULL, "SELECT pg_create_physical_replication_slot('idle', true)")
    for _ in range(110):
        equal(write(c, 1, "wide", 1000), "ok")
    await_refusal(c, FULL, "the disk of pg_wal is full")
    c.execute(2, "TRUNCATE wide")
    local(c, FULL, "SELECT pg_drop_replication_slot('idle')")
    await_writes(c, 60)
    for _ in range(110):
        equal(write(c, 1, "wide", 1000), "ok")
    c.execute(2, "DROP TABLE wide")
    await_writes(c, 60)


main_on_small_disks(nodes=(FULL,))
