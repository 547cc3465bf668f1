#!/usr/bin/env python3
"""Leaders spread out without a command, and the reads of a hot group use all its replicas."""
import collections

from harness import equal, main, poll, setup, test
import replicas
from scenario import make

setup(nodes=4, factor=3, init_options="data_groups => 5", conf=["nodedb.auto_rebalance = off"])

GROUPS = range(2, 6)
READS = 400


@test
def a_node_gets_its_share_back_after_a_failure(c):
    """The harness has pinned all groups to node 1, which forgets that when it restarts."""
    replicas.wait_settled(c)
    c.kill(1)
    poll("new leaders", lambda: all(c.leader(group) != 1 for group in [1, *GROUPS]))
    holder = c.leader()
    c.start(1)
    c.wait_ready()
    poll("one group on each node",
         lambda: sorted(c.leader(group) for group in GROUPS) == list(c), 60)
    equal(c.leader(), holder)


@test
def a_hot_group_is_read_on_all_replicas(c):
    """Each strong read takes one round on the node that serves it."""
    holders = [node for group, node in replicas.states(c) if group == 2]
    (outside,) = set(c) - set(holders)
    make(c, "SET nodedb.default_data_group = 2; CREATE TABLE hot (id int PRIMARY KEY, n int)",
         "INSERT INTO hot VALUES (1, 0)")
    leader = c.leader(2)

    def count_rounds():
        return collections.Counter({node: int(c.value(
            node, "SELECT value FROM nodedb.metrics WHERE name = 'nodedb_read_rounds_total'",
            consistency="local")) for node in holders})

    def serving_nodes(query):
        before = count_rounds()
        with c.connect(outside) as reader, c.connect(leader) as writer:
            for i in range(READS):
                if i % 20 == 0:
                    newest = writer.execute("UPDATE hot SET n = n + 1 WHERE id = 1 RETURNING n")
                equal(reader.execute(query), newest)
        return {node for node, count in (count_rounds() - before).items() if count > READS / 8}

    equal(serving_nodes("SELECT n FROM hot WHERE id = 1"), set(holders))
    equal(serving_nodes("SELECT n FROM hot WHERE id = 1 FOR SHARE"), {leader})


main()
