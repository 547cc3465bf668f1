#!/usr/bin/env python3
"""With a replication factor, each table is compared and repaired among the replicas of its group,
and a damaged replica gives its rows to no other node."""
import contextlib
import threading

from harness import PACE, Cluster, equal, fails, long_test, main, poll, same_everywhere, setup, test
from damage import a_round, behind_its_back, rebuild, wait_repaired
from workers import paused
import replicas

CONF = ["nodedb.compare_rate = 1GB"]

setup(nodes=4, init_options="data_groups => 3, replication_factor => 3", conf=CONF)


def create(c, table, group, rows=100):
    c.execute(1, "CREATE TABLE %s (id int PRIMARY KEY, v int)" % table)
    c.execute(1, "SELECT nodedb.place_table($1, $2)", table, group)
    c.execute(1, "INSERT INTO %s SELECT i, 1 FROM generate_series(1, $1) i" % table, rows)
    c.wait_caught_up()


def leader(c, table):
    """The replica that the other nodes prefer."""
    return int(poll("a leader", lambda: c.value(
        1, "SELECT substr(name, 5) FROM nodedb.shards JOIN nodedb.nodes ON node_id = leader"
           " WHERE shard_name = $1::regclass", table)))


def set_setting(c, node, name, value):
    c.execute(node, "ALTER SYSTEM SET %s = '%s'" % (name, value))
    c.execute(node, "SELECT pg_reload_conf()")
    poll(name, lambda: c.value(node, "SHOW " + name) == value)


@contextlib.contextmanager
def out_of_service(c, node):
    """Compare the tables, and hold the node's repair before it changes a row."""
    def stopped():
        return c.value(node, "SELECT pid FROM nodedb.stop_events", consistency="local")

    def has_left():
        c.execute(node, "SELECT nodedb.continue_from('repair-begin')")
        return not stopped()

    c.expect_log("XX001|is damaged")
    set_setting(c, node, "nodedb.stop_at", "repair-begin")
    try:
        # An overloaded node can miss a range at every attempt of a round.
        poll("the difference", lambda: a_round(c) and c.value(
            node, "SELECT count(*) FROM nodedb.differing_tables WHERE repaired_at IS NULL"
                  " AND node_name = $1", "node%d" % node) != "0", 120)
        poll("the repair to stop", stopped)
        yield
    finally:
        set_setting(c, node, "nodedb.stop_at", "")
        poll("the repair to continue", has_left)


@test
def other_nodes_avoid_a_damaged_replica(c):
    replicas.wait_settled(c)
    create(c, "hurt", 2)
    create(c, "sound", 2)
    odd, outside = leader(c, "hurt"), replicas.node_without(c, 2)
    behind_its_back(c, odd, "hurt", "UPDATE hurt SET v = 1000")
    with c.connect(outside) as early:
        early.execute("BEGIN; SELECT count(*) FROM sound")  # opens a branch on that replica
        with out_of_service(c, odd):
            fails("XX001", c.execute, odd, "SELECT sum(v) FROM hurt")
            equal(early.value("SELECT sum(v) FROM hurt"), "100")
            early.execute("COMMIT")
            # After its first change, a transaction could not leave the replica.
            poll("a transaction that starts on another replica", lambda: c.execute(
                outside, "UPDATE sound SET v = 2 WHERE id = 1;"
                         " UPDATE hurt SET v = 2 WHERE id = 1 RETURNING v"))
    wait_repaired(c, odd, "hurt")
    equal([c.value(node, "SELECT sum(v) FROM hurt") for node in c], ["101"] * 4)


@long_test
def a_move_does_not_copy_a_damaged_table(c):
    create(c, "moved", 2)
    odd, target = leader(c, "moved"), replicas.node_without(c, 2)
    behind_its_back(c, odd, "moved", "UPDATE moved SET v = 1000")
    with out_of_service(c, odd):
        replicas.move(c, 2, next(node for node in replicas.holders(c, 2) if node != odd), target)
        equal(c.value(target, "SELECT sum(v) FROM moved"), "100")
    wait_repaired(c, odd, "moved")
    same_everywhere(c, "moved")


@long_test
def a_damaged_replica_can_move_away(c):
    create(c, "gone", 3)
    odd, target = leader(c, "gone"), replicas.node_without(c, 3)
    behind_its_back(c, odd, "gone", "UPDATE gone SET v = 1000")
    with out_of_service(c, odd):
        replicas.move(c, 3, odd, target)
    wait_repaired(c, odd, "gone")
    poll("the node to be ready", lambda: c.value(odd, "SELECT ready FROM nodedb.ready()") == "t")
    equal([c.value(node, "SELECT sum(v) FROM gone") for node in c], ["100"] * 4)


@long_test
def a_replica_that_lacks_a_changed_row_repairs_itself(c):
    create(c, "lacking", 3)
    odd, writer, _ = replicas.holders(c, 3)
    c.expect_log("XX001|is damaged")
    behind_its_back(c, odd, "lacking", "DELETE FROM lacking WHERE id < 10")
    c.execute(writer, "UPDATE lacking SET v = 2 WHERE id = 5")
    poll("the repair", lambda: c.value(
        writer, "SELECT repaired_at FROM nodedb.repairs WHERE table_name = 'lacking'"), 120)
    equal([c.value(node, "SELECT sum(v) FROM lacking") for node in c], ["101"] * 4)


@long_test
def a_difference_stays_reported_if_its_range_is_read_again_after_the_repair(c):
    """Node 4 misses the range, and the repair does not need its vote."""
    replicas.wait_settled(c)
    replicas.place(c, 2, [1, 2, 3])
    create(c, "early", 2)
    a_round(c)  # starts the readers
    c.expect_log("XX001|is damaged")
    behind_its_back(c, 3, "early", "UPDATE early SET v = 1000")
    with paused(c, 4, "reader") as resume:
        def until_the_repair():
            wait_repaired(c, 3, "early")
            c.wait_caught_up()
            resume()

        a_round(c, until_the_repair)
    equal(c.execute(3, "SELECT node_id, repaired_at IS NOT NULL FROM nodedb.differing_tables"
                       " WHERE table_name = 'early'"), [("3", "t")])


@contextlib.contextmanager
def writers(c, table):
    """Update one row, or two that may be in different groups, through every node."""
    ended, errors = threading.Event(), []

    def write(node):
        try:
            with c.connect(node) as session:
                n = 0
                while not ended.wait(max(PACE, 0.01)):
                    n += 1
                    session.execute("UPDATE %s SET v = v + 1 WHERE id IN ($1, $2)" % table,
                                    node * 100 + n % 50, node * 100 + n % 2 * 50 + n % 50)
        except Exception as error:
            errors.append(error)

    threads = [threading.Thread(target=write, args=(node,)) for node in c]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        ended.set()
        for thread in threads:
            thread.join()
    equal(errors, [])


@long_test
def writes_and_moves_cause_no_difference_and_hide_none(c):
    c.execute(1, "CREATE TABLE busy (id int PRIMARY KEY, v int, filler text)")
    c.execute(1, "SELECT nodedb.create_distributed_table('busy', 'id', 4)")
    c.execute(1, "INSERT INTO busy SELECT i, 0, repeat('x', 500) FROM generate_series(1, 8000) i")
    shards = c.execute(1, "SELECT shard_name, group_id FROM nodedb.shards"
                          " WHERE table_name = 'busy'::regclass ORDER BY group_id, 1")
    with writers(c, "busy"):
        for group in (2, 3):
            a_round(c, lambda: replicas.move(c, group, replicas.holders(c, group)[0],
                                             replicas.node_without(c, group)))
        a_round(c)
        equal(c.execute(1, "SELECT * FROM nodedb.differences WHERE table_name ~ 'busy'"), [])
    # The first replica of each group is its coordinator.
    damaged = [(replicas.holders(c, int(group))[-(i % 2)], shard)
               for i, (shard, group) in enumerate(shards)]
    c.expect_log("XX001|is damaged")
    c.wait_caught_up()
    for node, shard in damaged:
        behind_its_back(c, node, shard, "UPDATE %s SET filler = '' WHERE id > 7900" % shard)
    a_round(c)
    for node, shard in damaged:
        wait_repaired(c, node, shard)
    same_everywhere(c, *(shard for shard, _ in shards))
    equal(c.value(1, "SELECT min(length(filler)) FROM busy"), "500")


@long_test
def a_group_without_a_majority_holds_up_no_other_group(_):
    with Cluster(5, init_options="data_groups => 3, replication_factor => 3", conf=CONF) as c:
        replicas.wait_settled(c)
        replicas.place(c, 2, [1, 4, 5])
        replicas.place(c, 3, [1, 2, 3])
        create(c, "away", 2)
        create(c, "here", 3)
        c.expect_log("XX001|is damaged")
        behind_its_back(c, 3, "here", "UPDATE here SET v = 1000")
        c.stop(4)
        c.stop(5)
        poll("the report", lambda: "NO MAJORITY IN GROUP 2" in c.value(
            1, "SELECT nodedb.status()", consistency="local"))
        a_round(c)
        wait_repaired(c, 3, "here")
        equal(c.value(3, "SELECT sum(v) FROM here"), "100")


def await_tie(c):
    a_round(c)
    poll("the failed repair", lambda: "no majority" in (c.value(
        1, "SELECT repair_error FROM nodedb.differing_tables") or ""), 120)


def await_refusal(c, node):
    poll("the refusal", lambda: c.execute(
        node, "SELECT FROM nodedb.replicas r WHERE r::text LIKE '%remove the wrong one%'"))


@long_test
def a_third_replica_is_not_loaded_while_the_two_differ(_):
    with Cluster(3, init_options="data_groups => 2, replication_factor => 2", conf=CONF) as c:
        replicas.wait_settled(c)
        replicas.place(c, 2, [1, 2])
        create(c, "pair", 2)
        c.lead(2, 1)  # a new replica is loaded from the leader
        behind_its_back(c, 1, "pair", "UPDATE pair SET v = 1000")
        await_tie(c)
        c.execute(3, "CREATE SCHEMA other; ALTER TABLE pair RENAME TO moved")
        c.execute(2, "ALTER TABLE moved SET SCHEMA other; ALTER SCHEMA other RENAME TO another")
        equal(c.execute(1, "SELECT schema, table_name FROM nodedb.differing_tables"),
              [("another", "moved")])
        c.execute(1, "ALTER TABLE another.moved SET SCHEMA public")
        c.execute(1, "ALTER TABLE moved RENAME TO pair")
        with c.connect(3) as admin:
            admin.send("SELECT nodedb.set_replication_factor(3)")
            await_refusal(c, 3)
            equal([c.value(node, "SELECT sum(v) FROM pair") for node in (1, 2)], ["100000", "100"])
            rebuild(c, 1)
            admin.result(180)
        c.wait_ready()
        replicas.wait_settled(c)
        equal([c.value(node, "SELECT sum(v) FROM pair") for node in c], ["100"] * 3)


@long_test
def a_lost_third_replica_is_not_replaced_while_the_others_differ(_):
    with Cluster(4, init_options="data_groups => 2, replication_factor => 3", conf=CONF) as c:
        replicas.wait_settled(c)
        replicas.place(c, 2, [1, 2, 3])
        create(c, "pair", 2)
        for group in 0, 1, 2:
            c.lead(group, 1)
        c.kill(3)
        behind_its_back(c, 1, "pair", "UPDATE pair SET v = 1000")
        await_tie(c)
        with c.connect(4) as admin:
            admin.send("SELECT nodedb.move_replica(2, 3, 4)")
            await_refusal(c, 4)
            c.start(3)
            wait_repaired(c, 1, "pair")
            admin.result(180)
        c.wait_ready()
        replicas.wait_settled(c)
        equal([c.value(node, "SELECT sum(v) FROM pair") for node in c], ["100"] * 4)


@long_test
def the_wrong_one_of_two_replicas_can_be_removed(_):
    with Cluster(4, init_options="data_groups => 2, replication_factor => 2", conf=CONF) as c:
        replicas.wait_settled(c)
        replicas.place(c, 2, [2, 4])
        create(c, "pair", 2)
        c.lead(2, 4)
        behind_its_back(c, 4, "pair", "UPDATE pair SET v = 1000")
        await_tie(c)
        for call in "place_table('pair', 1)", "create_distributed_table('pair', 'id', 2)":
            fails("55000", c.execute, 1, "SELECT nodedb." + call)
        c.execute(1, "SELECT nodedb.decommission_node(4)")
        assert "node 4 has one of the two differing replicas of table public.pair" in c.log(1)
        c.servers.pop(4).discard()
        replicas.wait_settled(c)
        equal([c.value(node, "SELECT sum(v) FROM pair") for node in c], ["100"] * 3)


@long_test
def a_third_node_gets_no_copy_while_the_two_differ(_):
    with Cluster(2, scope="server", conf=CONF) as c:
        c.execute(1, "CREATE TABLE pair AS SELECT 1 AS v")
        c.wait_caught_up()
        behind_its_back(c, 1, "pair", "UPDATE pair SET v = 1000")
        await_tie(c)
        new = c.new_server()
        with c.connect(new) as joiner:
            joiner.send("SELECT nodedb.join_cluster('%s:%d', '%s', name => 'node3')"
                        % (c.servers[2].host, c.servers[2].listen, c.token))
            poll("the refusal", lambda: "remove the wrong one" in c.log(new))
            c.execute(2, "SELECT nodedb.decommission_node(1)")
            c.servers.pop(1).discard()
        c.wait_ready()
        equal([c.value(node, "SELECT v FROM pair") for node in c], ["1"] * 2)


main()
