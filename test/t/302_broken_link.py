#!/usr/bin/env python3
"""While the link between two nodes is down, their messages go through the third node.

All nodes stay ready, and transactions over several groups and their locks keep working. Needs root.
"""
import contextlib

from harness import equal, fails, fixture, long_test, main, poll, setup, test
from cluster import run

UNUSED_MAC = "02:00:00:00:00:01"
DETOUR = "the link to node %d does not work, so messages go through node %d"

setup(nodes=3, netns=True, init_options="data_groups => 2")


@contextlib.contextmanager
def dropped(c, *directions):
    """The packets from the first node of each pair to the second one vanish."""
    def neighbors(action, *entry):
        for a, b in directions:
            run("ip", "-n", c.network.namespace(a), "neigh", action, c.network.address(b),
                "dev", c.network.link(a) + "i", *entry)
    neighbors("replace", "lladdr", UNUSED_MAC, "nud", "permanent")
    try:
        yield
    finally:
        neighbors("del")


def status(c, i):
    return c.value(i, "SELECT nodedb.status()")


def await_links(c):
    poll("all links work", lambda: not any("does not work" in status(c, i) for i in c))


def commit_everywhere(c):
    """Every node updates both groups in one transaction, and the next one reads the result."""
    before = int(c.value(2, "SELECT n FROM a"))
    for count, i in enumerate(c, before):
        equal(c.value(i, "SELECT a.n + b.n FROM a, b"), str(2 * count), "node %d" % i)
        c.execute(i, "UPDATE a SET n = n + 1; UPDATE b SET n = n + 1")


def survives(c, *directions):
    await_links(c)
    for group, leader in ((1, 1), (2, 3), (-1, 3)):
        c.lead(group, leader)
    with c.connect(3) as holder:
        holder.execute("BEGIN; UPDATE held SET n = n + 1")
        with dropped(c, *directions):
            commit_everywhere(c)
            poll("the silent link is closed", lambda: "no link to node 3" in status(c, 1))
            commit_everywhere(c)
            assert DETOUR % (3, 2) in status(c, 1) and DETOUR % (1, 2) in status(c, 3)
            for i in c:
                equal(c.value(i, "SELECT bool_and(connected) FROM nodedb.nodes"), "t")
            equal(c.execute(1, "SELECT n FROM held FOR UPDATE SKIP LOCKED"), [], "locked rows")
            holder.execute("COMMIT")
            c.execute(3, "CREATE TABLE t AS SELECT generate_series(1, 1000); DROP TABLE t")
    await_links(c)
    commit_everywhere(c)


@fixture
def tables(c):
    for name, group in (("a", 1), ("b", 2), ("held", 1)):
        c.execute(1, "SET nodedb.default_data_group = %d;"
                  " CREATE TABLE %s (id int PRIMARY KEY, n int)" % (group, name))
        c.execute(1, "INSERT INTO %s VALUES (1, 0)" % name)


@test
def a_silent_link_fails_no_transaction(c):
    survives(c, (1, 3), (3, 1))


@long_test
def a_one_way_link_fails_no_transaction(c):
    survives(c, (3, 1))


@long_test
def the_only_path_may_neither_stop_nor_be_removed(c):
    def answers():
        return {c.value(i, "SELECT may_stop FROM nodedb.may_stop(2)") for i in c}
    await_links(c)
    with dropped(c, (3, 1)):
        poll("all nodes know that node 2 is needed", lambda: answers() == {"f"})
        fails("55000", c.execute, 1, "SELECT nodedb.remove_node(2)")
        equal(answers(), {"f"})
    poll("node 2 may stop again", lambda: answers() == {"t"})


@long_test
def a_node_restarts_while_its_link_is_down(c):
    with dropped(c, (1, 3), (3, 1)):
        poll("node 1 uses a detour", lambda: DETOUR % (3, 2) in status(c, 1))
        c.kill(3)
        poll("node 1 notices the crash", lambda: "NOT CONNECTED" in status(c, 1))
        c.start(3)
        c.wait_ready()
        poll("node 1 uses the detour again", lambda: DETOUR % (3, 2) in status(c, 1))
        c.lead(1, 1)
        commit_everywhere(c)
        c.execute(3, "CREATE TABLE large AS SELECT i, repeat(md5(i::text), 30) AS text"
                  " FROM generate_series(1, 20000) i")
        equal(c.value(1, "SELECT count(*) FROM large"), "20000")
    await_links(c)


main()
