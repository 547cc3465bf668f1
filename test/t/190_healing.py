#!/usr/bin/env python3
"""Replicas move without a command: a new node fills, and a node that stays down is replaced.

Each test turns on only the setting that it needs, and only once the event has happened, so that a
slow machine causes no other moves.
"""
import time

from harness import Cluster, equal, long_test, main, poll, setup, test
import replicas
from scenario import SECONDS, local, make, metric, release, stopped

GROUPS = range(2, 6)
ROWS = 400
OPTIONS = {"factor": 3, "init_options": "data_groups => %d" % GROUPS[-1],
           "conf": ["nodedb.rebalance_delay = 200", "nodedb.commit_timeout = 60000"]}
UNDER_REPLICATED = "nodedb_groups_under_replicated"
setup(nodes=3, **OPTIONS)


def configure(c, name, value):
    """Change a setting on all nodes, including those that are down."""
    for node in c:
        c.servers[node].configure("nodedb.%s = '%s'" % (name, value))
    for node in c.running():
        local(c, node, "SELECT pg_reload_conf()")
    for node in c.running():
        poll(name, lambda: local(c, node, "SHOW nodedb." + name) == value, SECONDS)


def create_table(c):
    make(c, "CREATE TABLE item (id int PRIMARY KEY, n int, pad text)",
         "SELECT nodedb.create_distributed_table('item', 'id', %d)" % len(GROUPS),
         "INSERT INTO item SELECT i, 0 FROM generate_series(1, %d) i" % ROWS)


def arrange(c):
    if c.value(1, "SELECT to_regclass('item')") is None:
        create_table(c)
    if 4 not in c.servers:
        c.add()


def loads(c):
    """Return each node's number of replicas, or None while a replica is moving."""
    states = {key: state for key, state in replicas.states(c).items() if key[0] in GROUPS}
    if set(states.values()) != {"ready"}:
        return None
    return [sum(holder == node for _, holder in states) for node in c]


def wait_for_loads(c, wanted):
    poll("the loads %r" % wanted, lambda: loads(c) == wanted, SECONDS)
    replicas.wait_settled(c)


def rebalance_automatically(c, wanted):
    configure(c, "auto_rebalance", "on")
    wait_for_loads(c, wanted)
    configure(c, "auto_rebalance", "off")


def wait_for_metric(c, value):
    for node in c.running():
        poll("the metric", lambda: metric(c, node, UNDER_REPLICATED) == value, SECONDS)


def update_all_rows(c, node):
    """Change all groups in one transaction, and return the new value."""
    value = str(int(poll("a read", lambda: c.value(node, "SELECT max(n) FROM item"))) + 1)
    poll("a write", lambda: c.execute(node, "UPDATE item SET n = " + value) == [], SECONDS)
    return value


def check_rows(c, value):
    for node in c.running():
        equal(poll("a read", lambda: c.execute(node, "SELECT n, count(*) FROM item GROUP BY n")),
              [(value, str(ROWS))])


@test
def a_new_node_fills(c):
    arrange(c)
    equal(loads(c), [4, 4, 4, 0])
    rebalance_automatically(c, [3, 3, 3, 3])
    check_rows(c, "0")
    replicas.check_stored(c)


@test
def a_node_that_stays_down_is_replaced_and_drops_its_rows_when_it_returns(c):
    arrange(c)
    held = [group for group in GROUPS if 2 in replicas.holders(c, group)]
    wait_for_metric(c, 0)
    c.stop(2)
    wait_for_metric(c, len(held))
    line = "under-replicated groups: %s;" % ", ".join(map(str, held))
    equal(line in local(c, 1, "SELECT nodedb.status()"), True, line)

    configure(c, "replace_after", "1s")
    wait_for_loads(c, [4, 0, 4, 4])
    wait_for_metric(c, 0)
    configure(c, "replace_after", "0")
    equal("under-replicated" in local(c, 1, "SELECT nodedb.status()"), False)
    value = update_all_rows(c, 1)

    c.start(2)
    c.wait_ready()
    poll("node 2 to drop its rows", lambda: replicas.stored_bytes(c, 2, "item") == 0, SECONDS)
    check_rows(c, value)


@test
def a_dump_on_the_receiver_neither_fails_nor_delays_fault_tolerance(_):
    def loaded_groups():
        return c.execute(5, "SELECT group_id FROM nodedb.replicas WHERE node_id = 5 AND progress"
                         f" LIKE '%(process {dump.pid})%' ORDER BY 1", consistency="local")

    def mover_waits_for(kind, since):
        return c.value(5, "SELECT waitstart FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE"
                       " backend_type = 'nodedb replica mover' AND locktype = $1"
                       " AND waitstart > $2", kind, since, consistency="local")

    conf = ["nodedb.auto_rebalance = off"]
    with Cluster(5, scope="server", factor=3, init_options="data_groups => 3", conf=conf) as c:
        for group in 2, 3:
            replicas.place(c, group, (1, 2, 3))
        make(c, "CREATE TABLE item (id int PRIMARY KEY, n int)",
             "SELECT nodedb.create_distributed_table('item', 'id', 6)",
             "INSERT INTO item SELECT i, 0 FROM generate_series(1, %d) i" % ROWS)
        c.execute(1, "SELECT nodedb.drain_node(4)")  # which leaves node 5 as the only receiver
        with c.connect(5) as dump:
            dump.execute("BEGIN; LOCK TABLE item IN ACCESS SHARE MODE")
            c.kill(1)
            configure(c, "replace_after", "1s")
            poll("both groups to be loaded", lambda: loaded_groups() == [("2",), ("3",)], SECONDS)
            configure(c, "replace_after", "0")
            c.execute(3, "SELECT nodedb.resume_node(4)")

            # The mover waits for the dump. Queuing for its tables would stall other sessions.
            since = local(c, 5, "SELECT now()")
            for _ in range(2):
                since = poll("a wait", lambda: mover_waits_for("virtualxid", since), SECONDS)
            equal(dump.execute("SELECT count(*) FROM item"), [(str(ROWS),)])

            c.kill(2)
            check_rows(c, update_all_rows(c, 3))
            for node in c.running():
                c.execute(node, "CREATE TABLE made_on_%d ()" % node)
                equal("NO MAJORITY" in local(c, node, "SELECT nodedb.status()"), False)
            dump.execute("SELECT FROM item; COMMIT")
        poll("the replicas", lambda: all(replicas.states(c, 3).get((group, 5)) == "ready"
                                         for group in (2, 3)), SECONDS)
        check_rows(c, "1")


@long_test
def readers_on_a_joining_node_do_not_fail(_):
    """The mover pauses after each group, so that a reader can lock the shards of the others."""
    with Cluster(3, scope="server", **OPTIONS) as c:
        create_table(c)
        joiner = c.new_server()
        c.servers[joiner].configure("nodedb.stop_at = 'move-phase'")
        c.restart(joiner)
        c.join(joiner)
        poll("the node copy", lambda: local(c, joiner, "SELECT to_regclass('item')"), SECONDS)
        stopped(c, joiner, "move-phase")
        with c.connect(joiner, consistency="local") as reader:
            reader.execute("BEGIN; LOCK TABLE item IN ACCESS SHARE MODE")
            release(c, joiner, "move-phase")
            reader.execute("SELECT pg_sleep(2)")
            equal(local(c, joiner, "SELECT reason FROM nodedb.ready()"), "starting")
            reader.execute("COMMIT")

        def is_ready():
            release(c, joiner, "move-phase")
            return local(c, joiner, "SELECT ready FROM nodedb.ready()") == "t"

        poll("the node to be ready", is_ready, SECONDS)
        equal(c.value(joiner, "SELECT count(*) FROM item"), str(ROWS))


@long_test
def a_manual_move_stays(c):
    arrange(c)
    c.execute(1, "SELECT nodedb.rebalance()")
    wait_for_loads(c, [3, 3, 3, 3])
    group = next(group for group in GROUPS if 4 not in replicas.holders(c, group))
    replicas.move(c, group, 1, 4)
    pinned = replicas.holders(c, group)
    c.add()
    configure(c, "auto_rebalance", "on")
    poll("node 5 to fill", lambda: (loads(c) or [0])[-1] == 2, SECONDS)
    configure(c, "auto_rebalance", "off")
    equal(replicas.holders(c, group), pinned)


@long_test
def the_copy_rate_limits_a_move(c):
    arrange(c)
    shard = c.value(1, "SELECT shard_name FROM nodedb.shards"
                    " WHERE table_name = 'item'::regclass AND group_id = 2")
    rows = len(c.execute(1, "UPDATE %s SET pad = repeat('x', 1024) RETURNING id" % shard))
    configure(c, "copy_rate", "25kB")
    began = time.monotonic()
    replicas.move(c, 2, replicas.holders(c, 2)[0], replicas.node_without(c, 2))
    elapsed = time.monotonic() - began
    configure(c, "copy_rate", "0")
    equal(elapsed >= rows / 25, True, "%d kB took %.1f s" % (rows, elapsed))


def voters(c):
    return {int(name[len("node"):]) for name, in c.execute(
        c.running()[0], "SELECT name FROM nodedb.nodes WHERE role = 'voter'", consistency="local")}


@long_test
def the_largest_zone_fails_and_then_another_node(_):
    zones = {1: "a", 2: "a", 3: "a", 4: "b", 5: "c", 6: "c"}
    with Cluster(len(zones), **OPTIONS) as c:
        create_table(c)
        for node, zone in zones.items():
            c.servers[node].configure("nodedb.zone = '%s'" % zone)
        configure(c, "auto_rebalance", "on")
        poll("the groups to spread", lambda: loads(c) and all(
            [zones[node] for node in replicas.holders(c, group)] == ["a", "b", "c"]
            for group in GROUPS), SECONDS)
        poll("zone a to give up a vote", lambda: len(voters(c)) == 5, SECONDS)
        configure(c, "auto_rebalance", "off")
        replicas.wait_settled(c)
        for node in (1, 2, 3):
            c.kill(node)
        check_rows(c, update_all_rows(c, 4))
        poll("a schema change", lambda: c.execute(
            5, "CREATE TABLE IF NOT EXISTS other (id int PRIMARY KEY)") == [], SECONDS)

        configure(c, "replace_after", "1s")
        wait_for_loads(c, [0, 0, 0, 4, 4, 4])
        poll("the lost nodes to lose their votes", lambda: voters(c) == {4, 5, 6}, SECONDS)
        configure(c, "replace_after", "0")
        c.kill(4)
        check_rows(c, update_all_rows(c, 5))


main()
