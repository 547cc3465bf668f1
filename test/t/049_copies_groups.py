#!/usr/bin/env python3
"""A node copy in a cluster with several data groups, while clients commit across all of them.

From its first read, the new node shows every transaction completely or not at all. It then becomes
the leader of some groups.
"""
import threading

from harness import PACE, equal, main, needs, poll, same_everywhere, setup, test

GROUPS = 3
TABLES = ["part%d" % g for g in range(1, GROUPS + 1)]
setup(nodes=3, init_options="data_groups => %d" % GROUPS,
      conf=["max_wal_size = 256MB", "nodedb.log_keep = 16MB", "nodedb.segment_size = 4MB"])

# Rows that one table has and another one lacks: a transaction that is there in part.
TORN = "SELECT count(*) FROM part1 FULL JOIN part2 USING (id) FULL JOIN part3 USING (id)" \
       " WHERE part1.n IS NULL OR part2.n IS NULL OR part3.n IS NULL"


class Writer(threading.Thread):
    """Adds a row to all tables in each transaction, until the end of the block."""

    def __init__(self, c, node):
        super().__init__(daemon=True)
        self.c, self.node, self.over, self.done = c, node, threading.Event(), 0

    def run(self):
        with self.c.connect(self.node) as connection:
            while not self.over.wait(PACE):
                key = 10 * self.done + self.node
                connection.execute("BEGIN; %s; COMMIT" % "; ".join(
                    "INSERT INTO %s VALUES (%d, 0)" % (table, key) for table in TABLES))
                self.done += 1

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.over.set()
        self.join()
        equal(self.done > 0, True, "it has written")


def cut_logs(c):
    """Of every group, on every node."""
    first = "SELECT min(first_index) > 1 FROM nodedb.groups WHERE kind = 'data'"
    while not all(c.value(i, first) == "t" for i in c):
        for g in range(1, GROUPS + 1):
            c.execute(1, "INSERT INTO filled%d SELECT string_agg(md5(random()::text), '')"
                         " FROM generate_series(1, 60000) a GROUP BY a %% 20" % g)


@test
def a_node_joins_while_transactions_go_over_all_groups(c):
    for g, table in enumerate(TABLES, 1):
        c.execute(1, "CREATE TABLE %s (id bigint PRIMARY KEY, n int NOT NULL)" % table)
        c.execute(1, "CREATE TABLE filled%d (t text)" % g)
        c.execute(1, "SELECT nodedb.place_table('%s', %d)" % (table, g))
        c.execute(1, "SELECT nodedb.place_table('filled%d', %d)" % (g, g))
    cut_logs(c)
    with Writer(c, 1), Writer(c, 2):
        i = c.new_server()
        c.join(i)
        with poll("node %d" % i, lambda: c.connect(i)) as connection:
            equal(connection.value(TORN), "0", "torn transactions")
        c.wait_ready()
    equal(c.log(i).count("resuming from copied tables in %d data groups" % GROUPS), 1, "a copy")
    same_everywhere(c, *TABLES)
    equal(c.value(i, TORN), "0", "torn transactions")


@needs(a_node_joins_while_transactions_go_over_all_groups)
@test
def its_logs_are_whole(c):
    """It leads every group, and the others follow."""
    i = max(c)
    for g in range(1, GROUPS + 1):
        c.lead(g, i)
    with Writer(c, 3):
        poll("rows of node 3", lambda: c.value(i, "SELECT count(*) > 5 FROM part1"
                                                  " WHERE id % 10 = 3") == "t")
    same_everywhere(c, *TABLES)


main()
