#!/usr/bin/env python3
"""A node that has a session's later commit shows no group without that session's earlier commit.

Group 2 is on nodes 3 to 5, and group 3 on nodes 1 to 3. Node 3 misses a commit in each of them, and
returns while group 2 has no majority.
"""
import concurrent.futures
import contextlib
import os
import pathlib
import socket

from harness import equal, fails, long_test, main, poll, setup
import replicas
from scenario import SECONDS, make, metric
import stuck

setup(nodes=5, factor=3, init_options="data_groups => 3")
LAGGING = 3


def connect(c, node, level):
    session = c.connect(node, consistency=level)
    session.execute("SET nodedb.commit_timeout = 300")
    return session


def has_gap(c):
    return os.path.exists(os.path.join(c.servers[LAGGING].data, "global", "nodedb_order_gap_2"))


@contextlib.contextmanager
def starting(c, node):
    """Start a server whose raft worker cannot open the node port until the block ends."""
    with socket.create_server((c.servers[node].host, c.servers[node].listen)):
        c.start(node)
        poll("the failed start", lambda: "waiting to try again" in stuck.status(c, node), SECONDS)
        yield


def check_only_the_lagging_group_fails(c):
    equal(has_gap(c), True)
    for level in "local", "session":
        with connect(c, LAGGING, level) as reader:
            equal(reader.execute("TABLE later"), [("2",)])
            equal(reader.execute("SELECT * FROM later WHERE id = count_later() + 1"), [("2",)])
            for read in ("TABLE earlier", "COPY earlier TO '/dev/null'", "SELECT count_earlier()"):
                fails("57P03", reader.execute, read)
    with connect(c, 1, "local") as remote_reader:
        fails("57P03", remote_reader.execute, "TABLE earlier")


@long_test
def a_starting_node_mixes_no_stale_rows_with_remote_ones(c):
    replicas.place(c, 2, [3, 4, 5])
    replicas.place(c, 3, [1, 2, 3])
    for group, table in (2, "remote"), (3, "here"):
        make(c, f"CREATE TABLE {table} (id int); SELECT nodedb.place_table('{table}', {group})")
    c.stop(1)
    c.execute(3, "INSERT INTO here VALUES (1); INSERT INTO remote VALUES (1)")
    both = "SELECT (SELECT count(*) FROM here), (SELECT count(*) FROM remote)"
    with contextlib.ExitStack() as stack:
        with starting(c, 1):
            with connect(c, 1, "local") as reader:
                equal(reader.execute("TABLE here"), [])
                reader.execute("SET nodedb.read_consistency = strong")
                for read in "TABLE here", "COPY here TO '/dev/null'":
                    fails("57P03", reader.execute, read)
            readers = []
            for level in "local", "strong", "fenced":
                for begin in "", "BEGIN ISOLATION LEVEL REPEATABLE READ; ":
                    readers.append(stack.enter_context(c.connect(1, consistency="local")))
                    readers[-1].execute(f"SET nodedb.read_consistency = {level}")
                    readers[-1].execute("SET nodedb.commit_timeout = '60 s'")
                    readers[-1].send(begin + both)
        for reader in readers:
            equal(reader.result(), [("1", "1")])
    c.wait_ready()


@long_test
def a_stalled_group_cannot_be_read_behind_a_later_commit(c):
    replicas.place(c, 2, [3, 4, 5])
    replicas.place(c, 3, [1, 2, 3])
    for group, table in (2, "earlier"), (3, "later"):
        make(c, f"CREATE TABLE {table} (id int); SELECT nodedb.place_table('{table}', {group})",
             f"CREATE FUNCTION count_{table}() RETURNS bigint VOLATILE LANGUAGE sql"
             f" AS 'SELECT count(*) FROM {table}'")
    make(c, "CREATE FUNCTION stable_count_earlier() RETURNS bigint STABLE LANGUAGE sql"
         " AS 'SELECT count(*) FROM earlier'")
    c.lead(2, 4)
    c.stop(LAGGING)
    with c.connect(4) as writer:
        writer.execute("INSERT INTO earlier VALUES (1)")
        writer.execute("INSERT INTO later VALUES (2)")
    poll("the commit on node 1", lambda: c.execute(1, "TABLE later"), SECONDS)
    c.stop(4)
    c.stop(5)
    c.start(LAGGING)
    poll("the later commit on the lagging node",
         lambda: c.execute(LAGGING, "TABLE later", consistency="local"), SECONDS)
    check_only_the_lagging_group_fails(c)
    c.stop(LAGGING)
    with starting(c, LAGGING), connect(c, LAGGING, "local") as reader:
        equal(reader.execute("TABLE later"), [("2",)])
        for read in "TABLE earlier", "COPY earlier TO '/dev/null'":
            fails("57P03", reader.execute, read)
    poll("the node to serve its rows", lambda: replicas.states(c, LAGGING), SECONDS)
    check_only_the_lagging_group_fails(c)

    with c.connect(LAGGING, consistency="local") as reader, \
            c.connect(LAGGING, consistency="local") as idle, \
            c.connect(LAGGING, consistency="local") as cursor:
        cursor.execute("BEGIN; DECLARE old CURSOR FOR SELECT stable_count_earlier()")
        c.start(4)
        poll("group 2 to return",
             lambda: not metric(c, LAGGING, "nodedb_unavailable_groups"), SECONDS)
        equal(reader.execute("TABLE earlier"), [("1",)])
        equal(idle.execute("SELECT stable_count_earlier()"), [("1",)])
        fails("40001", cursor.execute, "FETCH old")
    poll("the gap's file to be removed", lambda: not has_gap(c), SECONDS)
    # Without a gap, a local read needs no majority.
    c.stop(4)
    equal(c.execute(LAGGING, "TABLE earlier", consistency="local"), [("1",)])
    c.start(4)
    c.start(5)


@long_test
def the_file_of_a_gap_travels_with_a_node_copy(c):
    """Every possible sender gets the file. A running node does not look at it."""
    c.wait_ready()
    files = [pathlib.Path(c.servers[node].data, "global", "nodedb_order_gap_1") for node in c]
    for file in files:
        file.touch()
    joiner = c.new_server()
    data = pathlib.Path(c.servers[joiner].data)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        joining = pool.submit(c.join, joiner)
        poll("the gap in the copy", (data / "nodedb_incoming/global" / files[0].name).exists, 40)
        joining.result()
    for file in files:
        file.unlink()
    c.wait_ready()
    poll("the gap to close", lambda: not (data / "global" / files[0].name).exists(), SECONDS)


main()
