#!/usr/bin/env python3
"""When most disks are full, new rows are refused while some space remains. TRUNCATE and DROP still
work, and writes then resume. A single node whose disk is full rebuilds itself after such a command.
Each node has its tables and its log on a file system of its own."""
import contextlib
import os
import shutil
import signal

from harness import equal, fails, fixture, long_test, need_mounts, poll, setup, test
import cluster
from cluster import BIN, Cluster, Server, as_postgres, free_ports, run
from scenario import SECONDS, local, make, stopped
from small_disks import (CONF, DISKS, FILL, PAGE_PER_ROW, RESERVE_MB, attempt, await_refusal,
                         await_status, await_writes, continue_copy, filled, free_mb, grow,
                         main_on_small_disks, rebuilds_once, stop_copies_at, write)
from workers import stop_when_idle

LARGE_MB = 140  # more than a copy of the rest needs
NOTIFY = "SELECT pg_notify('fill', rpad(g::text, 1000, 'x')) FROM generate_series(1, %d) g"

need_mounts()
setup(nodes=3, conf=CONF, tidy="all files must be on the small disks")


@fixture
def table(c):
    make(c, "CREATE TABLE note (t text)")
    # Otherwise this node could find room for its backlog by truncating its log.
    local(c, 3, "ALTER SYSTEM SET nodedb.log_keep = '16MB'")
    local(c, 3, "SELECT pg_reload_conf()")


@test
def tables_stop_growing_and_truncate_frees_them(c):
    make(c, "CREATE TABLE big (t text) WITH (fillfactor = 10)", FILL % ("big", 3000))
    with filled(DISKS.values(), RESERVE_MB * 0.6):
        poll("a refusal", lambda: write(c, 1, "big", 20) == "53100", SECONDS, 0.02)
        equal(min(free_mb(disk) for disk in DISKS.values()) > RESERVE_MB / 4, True)
        for node in c:
            poll("the status", lambda n=node: "FULL" in local(c, n, "SELECT nodedb.status()"))
            equal(local(c, node, "SELECT reason FROM nodedb.ready()"), None)
        fails("53100", c.execute, 2, "UPDATE big SET t = 'y'")
        c.execute(2, "TRUNCATE big")
        await_writes(c)


@long_test
def one_full_disk_refuses_no_write(c):
    with filled([DISKS[3]], RESERVE_MB * 0.4):
        for node in list(c) * 20:
            equal(write(c, node), "ok")
        with filled([DISKS[2]], RESERVE_MB * 0.4):
            poll("a refusal", lambda: write(c, 1) == "53100", SECONDS)
    await_writes(c)


def recycle_wal(c, node):
    """Without a spare segment, a lack of room for WAL would be what refuses the writes."""
    for statement in ["SELECT pg_create_restore_point('x'), pg_switch_wal()"] * 2 + ["CHECKPOINT"]:
        local(c, node, statement)


def is_log_full(c, notification_count):
    return (attempt(c, 1, NOTIFY % notification_count) != "ok"
            and "THE DISK OF THE LOG IS FULL" in local(c, 1, "SELECT nodedb.status()"))


@long_test
def drop_uses_the_reserve_of_a_full_log(c):
    make(c, "CREATE TABLE old (t text) WITH (fillfactor = 10)", FILL % ("old", 3000),
         "CREATE DATABASE scratch", "CREATE SEQUENCE leased CACHE 2")
    for node in c:
        recycle_wal(c, node)
    # The logs cannot be truncated while the guards do not report what is durable.
    guards = [int(local(c, node, "SELECT pid FROM pg_stat_activity "
                        "WHERE backend_type = 'nodedb guard'")) for node in c]
    with filled(DISKS.values(), RESERVE_MB * 0.9):
        c.execute(1, "TRUNCATE note")  # opens the reserve, which the notifications must not take
        try:
            for guard in guards:
                stop_when_idle(guard)
            for rows in (200, 10, 1):
                poll("a full log", lambda n=rows: write(c, 1, rows=n) != "ok", SECONDS, 0)
            # The log may have freed an old segment, and the tables' reserve then refuses the rows.
            for count in (200, 10, 1):
                poll("a full log", lambda n=count: is_log_full(c, n), SECONDS, 0)
            equal(min(free_mb(disk) for disk in DISKS.values()) > RESERVE_MB / 3, True)
            # The worker that commits the page mark may still be waiting for another commit.
            attempt(c, 2, "SET statement_timeout = 500; SELECT nextval('leased')")
            c.execute(2, "SET nodedb.commit_timeout = 5000; SELECT pg_table_size('old')")
            c.execute(2, "DROP TABLE old")
        finally:
            for guard in guards:
                os.kill(guard, signal.SIGCONT)
        c.execute(3, "DROP DATABASE scratch")
        await_writes(c)


def make_large_table(c):
    make(c, "DROP TABLE IF EXISTS kept", "CREATE TABLE kept (id int PRIMARY KEY)",
         "INSERT INTO kept VALUES (1)", PAGE_PER_ROW % "large", "TRUNCATE note")
    c.lead(0, 1)
    grow(c, "large", LARGE_MB)
    c.wait_caught_up()


def expect_no_reads(c, node):
    for query in ("SELECT count(*) FROM kept", "SELECT id FROM kept WHERE id = 1", "TABLE kept"):
        fails("57P03", local, c, node, query)


@contextlib.contextmanager
def standby_of(c, node):
    standby = Cluster(nodes=0)
    try:
        server = standby.servers[1] = Server(standby.dir, 1, "127.0.0.1", *free_ports(2))
        os.makedirs(server.dir)
        shutil.chown(server.dir, os.stat(c.servers[node].data).st_uid)
        run(BIN + "/pg_basebackup", "-d", c.dsn(node), "-D", server.data, "-c", "fast", "-NR",
            cwd="/", **as_postgres())
        server.configure(cluster.CONF + cluster.NODEDB_CONF)
        standby.start(1)
        yield standby
    finally:
        standby.down()


@test
def drop_frees_one_full_disk_behind_a_backlog(c):
    """The node is killed when it has discarded its tables and has not installed the copy."""
    make_large_table(c)
    stop_copies_at(c, "copy-files")
    with filled([DISKS[3]], RESERVE_MB * 1.5), rebuilds_once(c, 3):
        grow(c, "large", 4 * RESERVE_MB)
        await_refusal(c, 3, "is full")
        c.execute(2, "DROP TABLE large")
        c.execute(2, "INSERT INTO kept VALUES (2)")
        await_status(c, 3, "HAS DISCARDED ITS TABLES")
        stopped(c, 3, "copy-files")
        expect_no_reads(c, 3)
        equal("QUARANTINED" in local(c, 3, "SELECT nodedb.status()").split("\nnodes")[0], False)
        for statement in ("TABLE kept", "INSERT INTO kept VALUES (3)"):
            with c.connect(3, consistency="local") as session:
                session.execute("SET nodedb.read_consistency = strong")
                fails("57P03", session.execute, statement)
        stop_copies_at(c, "copy-all")
        c.kill(3)
        c.start(3)
        expect_no_reads(c, 3)
        stopped(c, 3, "copy-all")
        continue_copy(c, "copy-all")
    equal(c.value(3, "SELECT sum(id) FROM kept"), "3")


@long_test
def tables_are_discarded_only_when_it_is_safe(c):
    make_large_table(c)
    c.execute(3, "CREATE TABLE own (id int) USING heap")
    stop_copies_at(c, "copy-discard")
    with filled([DISKS[3]], RESERVE_MB * 1.5), rebuilds_once(c, 3) as check_tables_are_kept:
        grow(c, "large", 4 * RESERVE_MB)
        await_refusal(c, 3, "is full")
        await_status(c, 3, "MB more than the disk of the data directory")
        c.execute(2, "DROP TABLE large")
        c.execute(2, "INSERT INTO kept VALUES (2)")
        await_status(c, 3, "Move these objects to another server")
        c.stop(2)
        await_status(c, 3, "are not a majority of the voters. Unless that changes")
        local(c, 3, "SET nodedb.replicate_ddl = off; DROP TABLE own")
        check_tables_are_kept()
        with c.connect(3, consistency="local") as reader, standby_of(c, 3) as standby, \
                standby.connect(1) as standby_reader:
            reader.execute("BEGIN; SELECT FROM large LIMIT 1")
            equal(standby_reader.value("SELECT count(*) FROM kept"), "1")
            c.start(2)
            stopped(c, 3, "copy-discard")
            fails("57P03", reader.execute, "SELECT * FROM kept WHERE id = 1")
            stop_copies_at(c, "copy-all")
            c.kill(3)
            c.start(3)
            expect_no_reads(c, 3)
            stopped(c, 3, "copy-all")
            poll("the standby", lambda: standby.value(1, "SELECT pg_relation_size('kept')") == "0")
            fails("57P03", standby_reader.execute, "SELECT count(*) FROM kept")
            equal(standby.value(1, "SELECT pg_promote()"), "t")
            expect_no_reads(standby, 1)
            fails("57P03", local, standby, 1, "SELECT nodedb.adopt_cluster()")
        await_status(c, 3, "HAS DISCARDED ITS TABLES")
        expect_no_reads(c, 3)
        continue_copy(c, "copy-all")
    equal(c.value(3, "SELECT sum(id) FROM kept"), "3")


@long_test
def truncate_frees_one_disk_whose_log_is_full(c):
    """The applier is idle, because the log has no room for the chunks of the next transaction."""
    make(c, PAGE_PER_ROW % "larger")
    grow(c, "larger", LARGE_MB)
    c.wait_caught_up()
    with filled([DISKS[3]], RESERVE_MB * 0.9), rebuilds_once(c, 3), \
            c.connect(3, consistency="local") as reader:
        reader.execute("BEGIN; SELECT FROM note LIMIT 1")
        c.execute(1, FILL % ("note", 25000))
        await_refusal(c, 3, "THE DISK OF THE LOG IS FULL")
        c.execute(2, "TRUNCATE larger, note")
        poll("the reader's end", lambda: "terminating connection" in c.log(3), 90)


main_on_small_disks(nodes=(1, 2, 3))
