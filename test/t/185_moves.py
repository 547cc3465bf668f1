#!/usr/bin/env python3
"""A replica that is moved has the same rows as the others, whatever happens during the move."""
import contextlib
import os
import random
import shutil
import subprocess
import threading

from harness import Error, equal, fixture, long_test, main, need_mounts, poll, setup, test
from cluster import BIN
import replicas
from scenario import (SECONDS, Session, at_event, local, make, rebuild_from_copy, release,
                      stop_applier, stopped)

GROUP = 2
TABLES = ("accounts", "events", "odd")
RETRYABLE = ("40001", "40P01", "57P03")

setup(nodes=3, factor=2, init_options="data_groups => 3",
      conf=["nodedb.commit_timeout = 30000"])


def place_in_group(table):
    return "SELECT nodedb.place_table('%s', %d)" % (table, GROUP)


@fixture
def tables(c):
    make(c, "CREATE TYPE mood AS ENUM ('low', 'high')",
         "CREATE TABLE accounts (id int PRIMARY KEY, balance int NOT NULL) USING nodedb",
         "CREATE TABLE events (n int, note text) USING nodedb",
         "CREATE TABLE odd (id int PRIMARY KEY, gone int, mood mood, big text,"
         " twice int GENERATED ALWAYS AS (2 * id) STORED) USING nodedb",
         "CREATE INDEX odd_big ON odd (md5(big))",
         *map(place_in_group, TABLES))
    for sql in ("INSERT INTO accounts SELECT g, 0 FROM generate_series(1, 1000) g",
                "INSERT INTO events SELECT g % 10, 'same' FROM generate_series(1, 100) g",
                # More than one batch, with compressed and out-of-line values.
                "INSERT INTO odd SELECT g, g, 'low', CASE WHEN g % 2 = 0 THEN repeat('x', 9000)"
                " ELSE (SELECT string_agg(md5(g || '.' || i), '') FROM generate_series(1, 700) i)"
                " END FROM generate_series(1, 120) g",
                "ALTER TABLE odd DROP COLUMN gone, ADD COLUMN late int DEFAULT 5",
                "ANALYZE accounts"):
        c.execute(replicas.holders(c, GROUP)[0], sql)


def next_move(c):
    """Return the node that gives its replica away, the one that keeps it, and the target."""
    leaving, staying = replicas.holders(c, GROUP)
    return leaving, staying, replicas.node_without(c, GROUP)


@contextlib.contextmanager
def moving(c, leaving, target, events):
    """Run a move whose processes on the target stop at these events."""
    stop_applier(c, target, events)
    with Session(c, leaving) as session:
        session.start("SELECT nodedb.move_replica(%d, nodedb.node_id('node%d'),"
                      " nodedb.node_id('node%d'))" % (GROUP, leaving, target))
        try:
            yield
        finally:
            stop_applier(c, target, "")

            def has_moved():
                for event in filter(None, events.split(",")):
                    release(c, target, event)
                return not session.busy() and target in replicas.holders(c, GROUP)
            poll("the move to end", has_moved, SECONDS)
    replicas.wait_settled(c)


def loading_table(c, node):
    return local(c, node, "SELECT relation::regclass FROM pg_locks"
                 " JOIN pg_stat_activity USING (pid)"
                 " WHERE backend_type = 'nodedb replica mover' AND mode = 'RowExclusiveLock'"
                 " AND relation::regclass::text = ANY ($1)", "{%s,last}" % ",".join(TABLES))


def run_until_loading(c, node, event, table):
    """Let the mover pass the event until it stands there with this table."""
    def is_there():
        if not at_event(c, node, event):
            return False
        return loading_table(c, node) == table or release(c, node, event) < 0
    poll("the load of " + table, is_there, SECONDS)


def check_replicas(c, tables=TABLES, database=None):
    """The holders store equal rows, and the other nodes store none."""
    c.wait_caught_up()
    holders = replicas.holders(c, GROUP)
    for table in tables:
        digests = {node: c.digest(node, table, database) for node in holders}
        equal(len(set(digests.values())), 1, "%s: %r" % (table, digests))
        for node in set(c.data_nodes()) - set(holders):
            poll("node %d to drop %s" % (node, table),
                 lambda: replicas.stored_bytes(c, node, table, database) == 0, SECONDS)


class Writers:
    """Sessions that add to accounts and record each addition in a table without a key."""

    def __init__(self, c, nodes):
        self.c, self.stopping, self.commits, self.errors = c, False, [], []
        self.threads = [threading.Thread(target=self.write, args=(node,)) for node in nodes]

    def __enter__(self):
        self.before = int(self.c.value(1, "SELECT sum(balance) FROM accounts"))
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, failure, *_):
        self.stopping = True
        for thread in self.threads:
            thread.join()
        if failure is None:
            equal(self.errors, [])
            equal(int(self.c.value(1, "SELECT sum(balance) FROM accounts")),
                  self.before + len(self.commits))

    def write(self, node):
        with self.c.connect(node) as session:
            while not self.stopping:
                key = random.randint(1, 1000)
                try:
                    session.execute("UPDATE accounts SET balance = balance + 1 WHERE id = %d;"
                                    "INSERT INTO events VALUES (%d, 'added')" % (key, 100 + key))
                    self.commits.append(node)
                except Error as error:
                    if error.sqlstate not in RETRYABLE:
                        self.errors.append(str(error))
                        return

    def wait_for_commits(self, count):
        goal = len(self.commits) + count
        poll("the writers to commit", lambda: self.errors or len(self.commits) >= goal, SECONDS)


@test
def rows_are_stored_as_on_the_source(c):
    leaving, staying, target = next_move(c)
    replicas.move(c, GROUP, leaving, target)
    check_replicas(c)
    sizes = "SELECT sum(pg_column_size(big)), count(pg_column_compression(big)) FROM odd"
    equal(c.execute(target, sizes), c.execute(staying, sizes))
    with c.connect(target) as session:
        session.execute("SET enable_seqscan = off")
        equal(session.value("SELECT count(*) FROM odd WHERE md5(big) = md5(repeat('x', 9000))"),
              "60")
    equal(local(c, leaving, "SELECT reltuples FROM pg_class WHERE relname = 'accounts'"), "1000")


@test
def toasted_values_of_a_plain_column_are_moved(c):
    def noise(size):
        return f"(SELECT string_agg(md5(i::text), '') FROM generate_series(1, {size // 32}) i)"

    make(c, "CREATE TABLE flat (id int PRIMARY KEY, a text, b text)", place_in_group("flat"))
    leaving, staying, target = next_move(c)
    c.execute(staying, f"INSERT INTO flat VALUES (1, {noise(64000)}), (2, repeat('abc', 900000)),"
              f" (3, {noise(6400)}), (4, 'short')")
    make(c, "ALTER TABLE flat ALTER a SET STORAGE PLAIN, ALTER b SET STORAGE PLAIN")
    replicas.move(c, GROUP, leaving, target)
    # The third value is inline only on the new replica, where the row then has no room for another.
    for node, size in (staying, 6400), (target, 64), (leaving, 32):
        c.execute(node, f"UPDATE flat SET b = {noise(size)}")
        check_replicas(c, ["flat"])
    make(c, "DROP TABLE flat")


@test
def changes_after_the_snapshot_are_replayed(c):
    leaving, staying, target = next_move(c)
    with moving(c, leaving, target, "move-loaded"):
        for table in TABLES:
            run_until_loading(c, target, "move-loaded", table)
            for node in (staying, target):
                c.execute(node, "UPDATE accounts SET balance = balance + 1 WHERE id < 5;"
                          "DELETE FROM events WHERE n = %d; INSERT INTO events VALUES (77, 'x');"
                          "UPDATE odd SET mood = 'high', id = id + 1000 WHERE id < 5" % node)
            # These rows are in group 1's part of the schema change.
            c.execute(staying, "CREATE VIEW during_%s AS SELECT 1;"
                      "INSERT INTO events VALUES (88, 'y')" % table)
    check_replicas(c)
    equal(c.value(target, "SELECT count(*) FROM events WHERE n IN (77, 88)"), "9")


@test
def move_concurrently_with_writers(c):
    leaving, _, target = next_move(c)
    with Writers(c, c.data_nodes()) as writers:
        writers.wait_for_commits(10)
        replicas.move(c, GROUP, leaving, target)
        writers.wait_for_commits(10)
    check_replicas(c)


@test
def a_dump_during_a_move_hides_the_shards(c):
    make(c, "CREATE TABLE spread (id int PRIMARY KEY)",
         "SELECT nodedb.create_distributed_table('spread', 'id', shards => 6)",
         "CREATE TABLE last (id int)", place_in_group("last"))
    leaving, _, target = next_move(c)
    with moving(c, leaving, target, "move-loaded"):
        run_until_loading(c, target, "move-loaded", "last")
        dump = subprocess.run([BIN + "/pg_dump", "--schema-only", c.dsn(target)], text=True,
                              capture_output=True, check=True).stdout
        assert "CREATE TABLE public.spread " in dump and "PARTITION" not in dump, dump
    make(c, "DROP TABLE spread, last")


@long_test
def schema_changes_during_a_move(c):
    leaving, staying, target = next_move(c)
    with moving(c, leaving, target, "move-loaded"):
        run_until_loading(c, target, "move-loaded", "odd")
        # The other two tables are loaded already.
        c.execute(staying, "ALTER TABLE accounts ADD COLUMN luck float8 DEFAULT random()")
        c.execute(target, "CREATE VIEW here AS SELECT 1; INSERT INTO events VALUES (99, 'z')")
        make(c, "CREATE TABLE newer (id int PRIMARY KEY) USING nodedb", place_in_group("newer"))
        c.execute(staying, "INSERT INTO newer VALUES (1), (2)")
    check_replicas(c, TABLES + ("newer",))
    equal(c.value(target, "SELECT count(*) FROM events WHERE n = 99"), "1")


@long_test
def truncate_during_a_move(c):
    leaving, staying, target = next_move(c)
    with Session(c, staying) as session:
        with moving(c, leaving, target, "move-loaded"):
            run_until_loading(c, target, "move-loaded", "events")
            session.start("TRUNCATE events; INSERT INTO events VALUES (1, 'after')")
            poll("TRUNCATE to wait or end", lambda: not session.busy() or local(
                c, target, "SELECT 1 FROM pg_locks WHERE relation = 'events'::regclass"
                " AND NOT granted"), SECONDS)
        equal(session.end(), "ok")
    check_replicas(c)
    equal(c.execute(target, "SELECT note FROM events"), [("after",)])


@long_test
def large_transaction_during_a_load(c):
    leaving, staying, target = next_move(c)
    with moving(c, leaving, target, "move-loaded"):
        run_until_loading(c, target, "move-loaded", "events")
        c.execute(staying, "INSERT INTO events SELECT -1, repeat(md5(g::text), 30)"
                  " FROM generate_series(1, 5000) g")
    check_replicas(c)
    equal(c.value(target, "SELECT count(*) FROM events WHERE n = -1"), "5000")
    c.execute(target, "DELETE FROM events WHERE n = -1")


def crash(c, node, keeps_stopping=False):
    if not keeps_stopping:
        stop_applier(c, node, "")
    c.kill(node)
    c.start(node)
    c.wait_ready()


@long_test
def target_crashes_at_each_step(c):
    for event in ("move-phase", "move-rows", "move-loaded", "move-hand-over", "move-switch"):
        leaving, staying, target = next_move(c)
        with Writers(c, [staying]), moving(c, leaving, target, event):
            stopped(c, target, event)
            crash(c, target)
        check_replicas(c)


@long_test
def crash_keeps_the_loaded_tables(c):
    leaving, staying, target = next_move(c)
    with moving(c, leaving, target, "move-loaded"):
        run_until_loading(c, target, "move-loaded", "odd")
        c.execute(target, "CHECKPOINT")
        crash(c, target, keeps_stopping=True)
        c.execute(staying, "UPDATE accounts SET balance = balance + 1; UPDATE events SET n = n + 1")
        stopped(c, target, "move-loaded")
        equal(loading_table(c, target), "odd")
    check_replicas(c)


def progress(c, node):
    return local(c, node, "SELECT progress FROM nodedb.replicas WHERE group_id = $1"
                 " AND node_id = nodedb.node_id($2)", GROUP, "node%d" % node) or ""


@long_test
def source_crashes_during_a_load(c):
    leaving, staying, target = next_move(c)
    with Writers(c, [target]), moving(c, leaving, target, "move-rows"):
        run_until_loading(c, target, "move-rows", "odd")  # its second batch is yet to be sent
        source = next(node for node in (leaving, staying)
                      if "from node %s" % local(c, node, "SELECT nodedb.node_id('node%d')" % node)
                      in progress(c, target))
        crash(c, source)
    check_replicas(c)
    equal(c.value(target, "SELECT count(*) FROM odd"), "120")


def create_database(c, node, name, template="template0"):
    with c.connect(node) as session:
        session.execute("CREATE DATABASE %s TEMPLATE %s" % (name, template))


@long_test
def databases_come_and_go_during_a_move(c):
    leaving, staying, target = next_move(c)
    for name in ("kept", "dropped"):
        create_database(c, staying, name)
        c.execute(staying, "SET nodedb.default_data_group = %d;"
                  "CREATE TABLE items AS SELECT generate_series(1, 500) AS id" % GROUP,
                  database=name)
    with moving(c, leaving, target, "move-loaded"):
        stopped(c, target, "move-loaded")
        c.execute(target, "DELETE FROM items WHERE id > 400", database="kept")
        create_database(c, target, "early", "kept")
        c.execute(staying, "DROP DATABASE dropped")
    create_database(c, leaving, "late", "kept")
    check_replicas(c)
    for name in ("kept", "early", "late"):
        check_replicas(c, ["items"], name)
        for node in c.data_nodes():
            equal(c.value(node, "SELECT count(*) FROM items", database=name), "400")
        c.execute(staying, "DROP DATABASE " + name)


@contextlib.contextmanager
def small_tablespace(c, node, table):
    """Keep one node's files of the table on a disk of 8 MB, and yield its path."""
    need_mounts()
    disk = os.path.join(c.servers[node].dir, "small")
    os.mkdir(disk)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=8m,mode=700", "tmpfs", disk], check=True)
    try:
        shutil.chown(disk, "postgres")
        c.execute(node, "CREATE TABLESPACE small LOCATION '%s'" % disk)
        c.execute(node, "ALTER TABLE %s SET TABLESPACE small" % table)
        yield disk
        c.execute(node, "ALTER TABLE %s SET TABLESPACE pg_default" % table)
        c.execute(node, "DROP TABLESPACE small")
    finally:
        subprocess.run(["umount", "--lazy", disk], check=True)


@long_test
def target_with_a_full_disk_frees_what_it_has_copied(c):
    leaving, staying, target = next_move(c)
    c.expect_log("No space left on device")
    with small_tablespace(c, target, "odd") as disk:
        with open(os.path.join(disk, "ballast"), "wb") as ballast:
            os.posix_fallocate(ballast.fileno(), 0, shutil.disk_usage(disk).free - (512 << 10))
        with moving(c, leaving, target, ""):
            poll("the error", lambda: "No space left" in progress(c, target), SECONDS)
            poll("the rows to go", lambda: replicas.stored_bytes(c, target, "odd") == 0
                 and shutil.disk_usage(disk).free > 256 << 10, SECONDS)
            equal(c.value(target, "SELECT count(*) FROM odd"), "120")
            os.unlink(ballast.name)
            c.restart(target)  # instead of waiting a minute for the next attempt
        check_replicas(c)


@long_test
def node_copies_during_a_move(c):
    for rebuilds_target in (True, False):
        leaving, staying, target = next_move(c)
        with moving(c, leaving, target, "move-loaded"):
            run_until_loading(c, target, "move-loaded", "odd")
            c.execute(staying, "UPDATE accounts SET balance = balance + 1")
            rebuild_from_copy(c, target if rebuilds_target else leaving)
            c.execute(staying, "UPDATE accounts SET balance = balance + 1")
        check_replicas(c)


main()
