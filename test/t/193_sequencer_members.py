#!/usr/bin/env python3
"""With a replication factor, five of six servers have the sequencer's log. The sixth serves
everything that the others serve, and takes the place of a member that is lost or removed.

test/unit/test_node_routes.c covers the protocol, with failures at every step.
"""
from harness import equal, fails, fixture, long_test, main, poll, setup
import replicas
from scenario import SECONDS, local, make, metric

SHARDS = 4
setup(nodes=6, factor=3, init_options="data_groups => %d" % (SHARDS + 1))


def members(c, node):
    text = local(c, node, "SELECT replicas FROM nodedb.groups WHERE kind = 'sequencer'")
    return {int(member) for member in text.strip("{}").split(",")}


def role(c, node):
    return local(c, node, "SELECT role FROM nodedb.groups WHERE kind = 'sequencer'")


def wait_for_members(c):
    """Wait until all running nodes name the same five running members, and return those."""
    def agreed():
        seen = [members(c, node) for node in c.running()]
        return all(one == seen[0] for one in seen) and len(seen[0] & set(c.running())) == len(
            seen[0]) == 5 and seen[0]
    return poll("five members", agreed, SECONDS)


@fixture
def table(c):
    make(c, "CREATE TABLE item (id int PRIMARY KEY, n int)",
         "SELECT nodedb.create_distributed_table('item', 'id', %d)" % SHARDS,
         "INSERT INTO item SELECT i, 0 FROM generate_series(1, 40) i")


def update_all_shards(c, node):
    """Commit over all shards, and check that every running node then reads that at once."""
    value = poll("a commit", lambda: c.value(node, "UPDATE item SET n = n + 1 RETURNING n"),
                 SECONDS)
    for reader in c.running():
        equal(c.execute(reader, "SELECT min(n), max(n) FROM item"), [(value, value)])


@long_test
def a_node_without_the_log_serves_everything(c):
    outside, = set(c) - wait_for_members(c)
    for attempt in range(2):
        poll("the mirror", lambda: role(c, outside) == "remote", SECONDS)
        equal(c.leader(-1, of=outside) != outside, True)
        update_all_shards(c, outside)
        c.execute(outside, "ALTER TABLE item ADD COLUMN extra%d int" % attempt)
        equal(c.value(outside, "SELECT count(*) FROM item", consistency="fenced"), "40")
        poll("readiness", lambda: local(c, outside, "SELECT ready FROM nodedb.ready()") == "t",
             SECONDS)
        poll("the metric", lambda: metric(c, outside, "nodedb_sequencer_decided")
             == metric(c, c.leader(-1), "nodedb_sequencer_decided"), SECONDS)
        if attempt == 0:
            c.restart(outside)
            c.wait_ready()
    fails("22023", lambda: c.execute(outside, "SELECT nodedb.transfer_leadership(-1, $1::int)",
                                     outside))


@long_test
def a_lost_member_is_replaced(c):
    outside, = set(c) - wait_for_members(c)
    leader = c.leader(-1)
    c.kill(leader)
    update_all_shards(c, outside)
    equal(outside in wait_for_members(c), True)
    c.start(leader)
    c.wait_ready()
    wait_for_members(c)
    poll("the mirror", lambda: role(c, leader) == "remote", SECONDS)
    update_all_shards(c, leader)


def survive_without_sequencer(c, sequencer):
    """Four of seven nodes still serve group 1, after a restart too, and they stay ready."""
    lost = sorted(sequencer)[:3]
    survivor = min(set(c.running()) - sequencer)
    make(c, "CREATE TABLE plain (id int)")
    for node in lost:
        c.kill(node)
    c.restart(survivor)
    for node in c.running():
        poll("a commit", lambda: c.value(node, "INSERT INTO plain VALUES (1) RETURNING id"),
             SECONDS)
        poll("the loss", lambda: "THE SEQUENCER HAS NO LEADER" in local(
            c, node, "SELECT nodedb.status()"), SECONDS)
    with c.connect(survivor) as session:
        session.execute("SET nodedb.commit_timeout = '5s'")
        fails("57P03", session.execute, "CREATE TABLE other (id int)")
        shard = local(c, survivor, "SELECT shard_name FROM nodedb.shards JOIN nodedb.groups"
                                   " USING (group_id) WHERE state = 'ok' AND group_id > 1")
        error = fails("57P03", session.execute,
                      "INSERT INTO plain VALUES (2); UPDATE %s SET n = n" % shard)
        assert "majority of the sequencer's nodes" in str(error), error
        error = fails("57P03", session.execute, "SELECT nodedb.recover_group(2)")
        assert "while the sequencer has no leader" in str(error), error
        equal(session.value("SELECT state FROM nodedb.groups WHERE kind = 'sequencer'"),
              "no majority")
    for node in c.running():
        poll("readiness", lambda: local(c, node, "SELECT ready FROM nodedb.ready()") == "t",
             SECONDS)
    for node in lost:
        c.start(node)
    c.wait_ready()
    update_all_shards(c, survivor)


@long_test
def nodes_join_and_leave(c):
    before = wait_for_members(c)
    joined = c.add()
    equal(wait_for_members(c), before)
    update_all_shards(c, joined)
    survive_without_sequencer(c, before)
    before = wait_for_members(c)
    leaving = max(before - {joined})
    replicas.wait_settled(c)
    c.execute(joined, "SELECT nodedb.remove_node($1::int)", leaving)
    poll("the removal", lambda: local(
        c, joined, "SELECT count(*) FROM nodedb.nodes WHERE node_id = %d" % leaving) == "0", 120)
    c.stop(leaving)
    wait_for_members(c)
    update_all_shards(c, joined)


main()
