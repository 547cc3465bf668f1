#!/usr/bin/env python3
"""A transaction in one data group needs neither the leader of group 1 nor the sequencer.

Node 1 leads both, and its raft worker is stopped. Nodes 2 and 3 hold the tenant's shard, and node 4
is a client without it. The election timeout is so long that node 1 stays the leader.
"""
from harness import equal, fails, main, setup, test
import replicas
from scenario import make
from workers import paused

setup(nodes=4, factor=2, init_options="data_groups => 2",
      conf=["nodedb.election_timeout = 20000", "nodedb.auto_rebalance = off"])

READ = "SELECT n FROM account WHERE tenant = 1"
STATEMENTS = [READ, "BEGIN", "UPDATE account SET n = n + 1 WHERE tenant = 1", READ,
              "INSERT INTO event SELECT tenant, -n FROM account WHERE tenant = 1", "COMMIT"]


@test
def only_nextval_asks_the_leader_of_group_1(c):
    replicas.place(c, 2, (2, 3))
    make(c, "CREATE TABLE account (tenant int PRIMARY KEY, n int)",
         "CREATE TABLE event (tenant int, id bigserial, PRIMARY KEY (tenant, id))",
         "SELECT nodedb.create_distributed_table('account', 'tenant', 2)",
         "SELECT nodedb.create_distributed_table('event', 'tenant', colocate_with => 'account')",
         "ALTER TABLE event ADD FOREIGN KEY (tenant) REFERENCES account",
         "INSERT INTO account VALUES (1, 0)")
    c.lead(2, 2)
    with c.connect(2) as leader, c.connect(3) as follower, c.connect(4) as outside:
        with paused(c, 1, "raft worker"):
            for session in leader, follower, outside:
                for statement in STATEMENTS:
                    session.execute(statement)
            outside.execute("SET statement_timeout = 500")
            fails("57014", outside.execute, "INSERT INTO event VALUES (1)")
    equal([c.leader(group) for group in (1, -1)], [1, 1])
    equal(c.value(1, "SELECT array_agg(id ORDER BY id) FROM event"), "{-3,-2,-1}")


main()
