#!/usr/bin/env python3
"""Node copies: a node joins after log truncation, or is rebuilt, while the others keep writing.

An interruption at any step leaves either the old or the new data intact, and the copy continues.
"""
import contextlib
import os
import pathlib
import threading
import time

from harness import (LONG, PACE, Error, equal, fails, fixture, long_test, main, needs, poll,
                     same_everywhere, setup, test)
import stuck

setup(nodes=3, conf=["max_wal_size = 256MB", "nodedb.log_keep = 16MB", "nodedb.segment_size = 4MB"])

# The receiver stops there, and its server is killed.
STEPS = ["copy-files", "copy-sealed"]
if LONG:
    STEPS = ["copy-files", "copy-all", "copy-ready", "copy-sealed"]


class Writer:
    """A client of some node: adds rows until the end of the block, notes what was acknowledged."""

    def __init__(self, c, node):
        self.c, self.node, self.over, self.done = c, node, threading.Event(), []
        self.thread = threading.Thread(target=self.run, daemon=True)

    def run(self):
        with self.c.connect(self.node) as connection:
            while not self.over.wait(PACE):
                self.done.append(connection.value(
                    "INSERT INTO written (node) VALUES ($1::int) RETURNING id", self.node))

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.over.set()
        self.thread.join()
        seen = {i for i, in self.c.execute(self.node, "SELECT id FROM written")}
        if not self.done or set(self.done) - seen:
            lost = len(set(self.done) - seen)
            raise AssertionError("of %d rows %d are lost" % (len(self.done), lost))


def came_back(c, node):
    """Wait until the node has restarted with its copy and has rejoined the cluster."""
    server = c.servers[node]
    poll("the copy's turn", lambda: not os.path.exists(server.data + "/nodedb_incoming"))
    c.wait_ready()
    poll("the old files' end", lambda: not os.path.exists(server.data + "/nodedb_replaced"))


def rebuild(c, node, *arguments):
    with c.connect(node, consistency="local") as connection:
        connection.execute("SELECT nodedb.rebuild(%s)" % ", ".join(arguments))


def fill(connection):
    """Some MB of log."""
    for _ in range(10):
        connection.execute("INSERT INTO filled (t) SELECT string_agg(md5(random()::text), '')"
                           " FROM generate_series(1, 100) a, generate_series(1, 160) b GROUP BY b")


def cut_logs(c):
    def is_cut():
        first = "SELECT min(first_index) > 1 FROM nodedb.groups WHERE group_id > 0"
        return all(c.value(i, first) == "t" for i in c)

    with c.connect(1) as connection:
        while not is_cut():
            fill(connection)


@fixture
def tables(c):
    c.execute(1, "CREATE TABLE written (id bigserial PRIMARY KEY, node int)")
    c.execute(1, "CREATE TABLE filled (id bigserial PRIMARY KEY, t text)")


@test
def a_node_joins_behind_a_log_that_was_cut(c):
    cut_logs(c)
    equal(c.new_server(), 4)
    with Writer(c, 1), Writer(c, 2), c.connect(4, consistency="local") as session:
        # A database of its own keeps the node waiting, until the database is gone.
        session.execute("CREATE DATABASE mine")
        equal("database mine" in fails("55000", c.join, 4).detail, True)
        status = session.value("SELECT nodedb.status()")
        equal("NEEDS A COPY" in status and "database mine" in status, True, status)
        session.execute("DROP DATABASE mine")
        poll("the copy", lambda: "the copy is in place" in c.log(4))
        came_back(c, 4)
    same_everywhere(c, "written", "filled")
    c.execute(4, "INSERT INTO written (node) VALUES (4)")
    equal(c.value(1, "SELECT string_agg(role, ' ') FROM nodedb.nodes"), "voter voter voter voter")


def log_size(c, node):
    directory = c.servers[node].data + "/nodedb"
    size = 0
    for name in os.listdir(directory):
        with contextlib.suppress(FileNotFoundError):
            size += os.path.getsize(os.path.join(directory, name))
    return size


@needs(a_node_joins_behind_a_log_that_was_cut)
@long_test
def a_node_that_was_away_for_too_long_comes_back(c):
    """For some minutes the others keep the log for it, not longer: then it gets other tables."""
    last = "SELECT last_index FROM nodedb.groups WHERE group_id = 1"
    first = "SELECT first_index FROM nodedb.groups WHERE group_id = 1"
    seen = int(c.value(2, last))
    c.drop_other_database(2)
    c.kill(2)
    with c.connect(1) as connection:
        while any(int(c.value(i, first)) <= seen + 1 for i in (1, 3, 4)):
            fill(connection)
            time.sleep(1)
    # The first truncation ends at the last checkpoint, and the next one waits for a new checkpoint.
    for i in (1, 3, 4):
        poll("the log of node %d to shrink" % i, lambda i=i: log_size(c, i) < 64 << 20)
    # With several groups, the node can have applied a session's later commit in another group.
    pathlib.Path(c.servers[2].data, "global", "nodedb_order_gap_1").touch()
    c.start(2)
    came_back(c, 2)
    same_everywhere(c, "written", "filled")


@needs(a_node_joins_behind_a_log_that_was_cut)
@long_test
def a_node_that_needs_a_copy_terminates_the_holders_of_advisory_locks(c):
    """The copy is refused, so no restart ends the session."""
    first = "SELECT first_index FROM nodedb.groups WHERE group_id = 1"
    c.execute(2, "CREATE TABLE own (i int) USING heap")
    with c.connect(2) as holder, c.connect(1) as writer:
        holder.execute("SELECT pg_advisory_lock(3)")
        c.pause(2)
        try:
            seen = int(writer.value(first.replace("first_index", "last_index")))
            while any(int(c.value(i, first)) <= seen + 1 for i in (1, 3, 4)):
                fill(writer)
        finally:
            c.resume(2)
        equal(writer.value("SELECT pg_try_advisory_lock(3)"), "t")
        poll("the holder's end", lambda: f"terminating process {holder.pid} " in c.log(2))
        fails("40001", holder.execute, "SELECT 1")
    rebuild(c, 2, "discard_own => true")
    came_back(c, 2)


@test
def a_copy_omits_the_transient_indexes_of_its_sender(c):
    transient = "SELECT count(*) FROM pg_class WHERE relname LIKE 'written_pkey_cc%'"
    for node in set(c) - {3}:
        with c.connect(node) as writer, c.connect(node) as admin:
            writer.execute("BEGIN; INSERT INTO written (node) VALUES (0)")
            admin.send("REINDEX INDEX CONCURRENTLY written_pkey")
            poll("the transient index", lambda: c.value(node, transient) == "1")
            c.execute(node, "SELECT pg_cancel_backend($1)", admin.pid)
            fails("57014", admin.result)
    rebuild(c, 3, "discard_own => true")
    came_back(c, 3)
    equal(c.value(3, transient), "0")
    for node in set(c) - {3}:
        c.execute(node, "DROP INDEX IF EXISTS written_pkey_ccnew")


@test
def what_only_this_server_has_is_not_lost(c):
    c.execute(3, "CREATE TABLE own (i int) USING heap")
    c.execute(3, "INSERT INTO own VALUES (42)")
    error = str(fails("55000", rebuild, c, 3))
    if "public.own" not in error:
        raise AssertionError(error)
    equal(c.value(3, "SELECT i FROM own"), "42")
    postmaster = c.servers[3].pid()
    rebuild(c, 3, "discard_own => true")
    came_back(c, 3)
    equal(c.servers[3].pid(), postmaster, "postmaster")
    equal(c.value(3, "SELECT to_regclass('own')"), None)


def rows_of(c, node):
    with c.connect(node, consistency="local") as session:
        return session.value("SELECT count(*) FROM unlike")


def under_way(c, node):
    with c.connect(node, consistency="local") as session:
        return session.value("SELECT count(*) FROM nodedb.copies WHERE direction = 'in'"
                             " AND node_id IS NOT NULL AND ended IS NULL") != "0"


@needs(a_node_joins_behind_a_log_that_was_cut)
@long_test
def diverged_nodes_are_rebuilt_by_themselves(c):
    """They lack a table, so they cannot apply what the others can. One after the other gets a
    copy, and none as long as the others are no majority."""
    c.execute(1, "CREATE TABLE unlike (id int PRIMARY KEY)")
    strange = (3, 4)
    c.drop_other_database(*strange)
    stuck.mislay(c, "unlike", *strange)
    c.execute(1, "INSERT INTO unlike VALUES (1), (2)")
    for i in strange:
        poll("the comparison", lambda: "half of the nodes have applied it" in stuck.status(c, i))
    c.execute(2, "INSERT INTO unlike VALUES (3)")
    c.kill(2)
    for i in strange:
        c.servers[i].configure("nodedb.auto_rebuild = on")
        with c.connect(i, consistency="local") as session:
            poll("node 2 to be missed", lambda: session.value(
                "SELECT connected FROM nodedb.nodes WHERE node_id = 2") == "f")
            fails("55000", session.execute, "SELECT nodedb.rebuild()")
            session.execute("SELECT pg_reload_conf()")
            poll("reload", lambda: session.value("SHOW nodedb.auto_rebuild") == "on")
    equal([under_way(c, i) for i in strange], [False, False])
    c.start(2)
    mended = set()

    def both_are_rebuilt():
        for i in set(strange) - mended:
            try:
                equal(all(under_way(c, i) for i in strange), False, "both at once")
                if rows_of(c, i) == "3":
                    mended.add(i)
            except Error:                                   # it restarts
                pass
        return len(mended) == 2

    poll("both nodes are rebuilt", both_are_rebuilt, 300)
    for i in strange:
        came_back(c, i)
    same_everywhere(c, "unlike", "written")


@needs(diverged_nodes_are_rebuilt_by_themselves)
@long_test
def a_new_node_takes_the_place_of_a_dead_one(c):
    c.kill(2)
    del c.servers[2]
    i = c.new_server()
    seed = c.servers[1]
    with c.connect(i) as connection:
        connection.execute("SELECT nodedb.join_cluster($1, $2, name => 'node5', replaces => 2)",
                           "%s:%d" % (seed.host, seed.listen), c.token)
    came_back(c, i)
    poll("node 2 to go", lambda: c.value(
        1, "SELECT string_agg(node_id || ' ' || role, ', ') FROM nodedb.nodes")
        == "1 voter, 3 voter, 4 voter, 5 voter")
    same_everywhere(c, "unlike", "written")


def stop_at(c, node, event):
    c.servers[node].configure("nodedb.stop_at = '%s'" % event)


@long_test
def the_server_is_killed_at_every_step(c):
    c.drop_other_database(3)
    for event in STEPS:
        stop_at(c, 3, event)
        c.execute(3, "SELECT pg_reload_conf()")
        with Writer(c, 1), c.connect(3, consistency="local") as connection:
            connection.send("SELECT nodedb.rebuild()")
            poll(event, lambda: c.value(
                3, "SELECT count(*) FROM nodedb.stop_events WHERE event = $1", event) != "0")
            c.kill(3)
            stop_at(c, 3, "")
            c.start(3)
            came_back(c, 3)
        same_everywhere(c, "written", "filled")


main()
