#!/usr/bin/env python3
"""split_group() with a factor of 3 on five nodes, while nodes are down, crash or are lost.

Each transfer moves an amount between two tenants and records both sides. Every snapshot must
therefore balance, and every acknowledged transfer must be present in the end.
"""
import itertools
import random
import threading
import time

from harness import PACE, Error, equal, long_program, main, poll, setup, test
import replicas
from scenario import SECONDS, local, make, metric, same_schema

long_program()

setup(nodes=5, factor=3, init_options="data_groups => 2")

TENANTS = 60
TRANSFER = """UPDATE tenant SET total = total - {amount} WHERE id = {low};
              UPDATE tenant SET total = total + {amount} WHERE id = {high};
              INSERT INTO booking VALUES ({low}, {id}, -{amount}), ({high}, {id}, {amount})"""
BALANCE = """SELECT count(*), sum(total), count(*) FILTER (WHERE total <> coalesce(booked, 0))
             FROM tenant LEFT JOIN (SELECT tenant, sum(amount) AS booked FROM booking GROUP BY 1) b
             ON id = tenant"""
BALANCED = [str(TENANTS), "0", "0"]
# A crash may end a connection, abort a transaction, or leave its outcome unknown.
CRASH_CLASSES = ("08", "40", "57")

transfer_ids = itertools.count(1)
acknowledged = set()


def arrange(c, shards):
    """All shards are in group 2, on nodes 3, 4 and 5."""
    c.wait_ready()
    replicas.wait_settled(c)
    replicas.place(c, 2, [3, 4, 5])
    groups = "'{%s}'" % ",".join("2" * shards)
    make(c, "DROP TABLE IF EXISTS booking, tenant",
         "CREATE TABLE tenant (id int PRIMARY KEY, total bigint NOT NULL) USING nodedb",
         "CREATE TABLE booking (tenant int REFERENCES tenant, id int, amount int,"
         " PRIMARY KEY (tenant, id)) USING nodedb",
         "INSERT INTO tenant SELECT g, 0 FROM generate_series(1, %d) g" % TENANTS,
         "CALL nodedb.shard_table('tenant', 'id', %s)" % groups,
         "CALL nodedb.shard_table('booking', 'tenant', %s)" % groups)
    acknowledged.clear()


def transfer(session):
    low, high = sorted(random.sample(range(1, TENANTS + 1), 2))
    number = next(transfer_ids)
    session.execute(TRANSFER.format(low=low, high=high, id=number, amount=random.randint(1, 99)))
    acknowledged.add(number)


def transfer_on(c, node, count=10):
    with c.connect(node) as session:
        for _ in range(count):
            transfer(session)


def check_balance(session):
    equal(list(session.execute(BALANCE)[0]), BALANCED, "tenants, sum, unbalanced tenants")


def check_all(c):
    c.wait_ready()
    poll("one view of the replicas",
         lambda: all(replicas.states(c, i) == replicas.states(c, 1) for i in c), SECONDS)
    replicas.wait_settled(c)
    for node in c:
        with c.connect(node) as session:
            check_balance(session)
            found = {int(row[0]) for row in session.execute("SELECT id FROM booking")}
        equal(acknowledged - found, set(), "missing on node %d" % node)
    replicas.check_stored(c)


def split(c, node, group=2):
    return int(c.value(node, "SELECT nodedb.split_group($1)", group))


def move_from_absent_node(c, group, source, target):
    c.execute(1, "SELECT nodedb.move_replica($1, nodedb.node_id($2), nodedb.node_id($3))",
              group, "node%d" % source, "node%d" % target)


@test
def a_replica_that_was_down_keeps_its_rows(c):
    arrange(c, 4)
    files = "SELECT string_agg(pg_relation_filenode(shard_name)::text, ' ' ORDER BY shard_name)" \
            " FROM nodedb.shards"
    before = local(c, 5, files)
    c.kill(5)
    transfer_on(c, 1)
    new = split(c, 1)
    transfer_on(c, 3)
    c.start(5)
    check_all(c)
    equal(replicas.holders(c, new), [3, 4, 5])
    equal(local(c, 5, files), before)


@test
def a_replica_that_was_down_has_lost_one_of_the_groups(c):
    """Without the old group, it misses the last changes of the tables that the new group got."""
    for moves_new_group in (False, True):
        arrange(c, 4)
        c.kill(5)
        transfer_on(c, 1)
        new = split(c, 2)
        transfer_on(c, 4)
        move_from_absent_node(c, new if moves_new_group else 2, 5, 1)
        transfer_on(c, 2)
        c.start(5)
        check_all(c)
        equal(replicas.holders(c, 2 if moves_new_group else new), [3, 4, 5])


@test
def a_node_that_was_down_and_lacks_the_group_finds_the_tables(c):
    arrange(c, 4)
    c.kill(2)
    new = split(c, 3)
    split(c, 1, new)
    transfer_on(c, 1)
    c.start(2)
    check_all(c)


class Load:
    """A client on each node, which reconnects after a crash."""

    def __init__(self, c, tolerated):
        self.c, self.tolerated, self.over, self.errors = c, tolerated, threading.Event(), []
        self.threads = [threading.Thread(target=self.run, args=(node,)) for node in c]

    def run(self, node):
        while not self.over.is_set():
            try:
                with self.c.connect(node) as session:
                    while not self.over.is_set():
                        random.choice((transfer, transfer, check_balance))(session)
                        time.sleep(20 * PACE)
            except (Error, AssertionError) as error:
                if not getattr(error, "sqlstate", "").startswith(self.tolerated):
                    self.errors.append("node %d: %s" % (node, error))
                    return
                time.sleep(50 * PACE)

    def wait(self, more=5):
        goal = len(acknowledged) + more
        poll("more transfers", lambda: self.errors or len(acknowledged) >= goal, SECONDS)

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        self.wait()
        return self

    def __exit__(self, *_):
        self.over.set()
        for thread in self.threads:
            thread.join()
        equal(self.errors, [])


def largest_group(c, node):
    return int(c.value(node, "SELECT group_id FROM nodedb.shards WHERE group_id > 1"
                             " GROUP BY 1 ORDER BY count(*) DESC LIMIT 1"))


@test
def transactions_across_groups_see_no_error(c):
    arrange(c, 8)
    with Load(c, ()) as load:
        for node in (1, 3, 2, 5):
            split(c, node, largest_group(c, node))
            load.wait()
    check_all(c)


def split_or_fail(c, node, group, errors):
    try:
        split(c, node, group)
    except Error as error:
        if not error.sqlstate.startswith(CRASH_CLASSES):
            errors.append(str(error))


@test
def any_node_may_crash_at_any_time(c):
    """The delays spread the crashes over the steps of a split."""
    arrange(c, 16)
    with Load(c, CRASH_CLASSES) as load:
        for attempt in range(10):
            node, victim = random.choice(list(c)), random.choice(list(c))
            group, count = largest_group(c, node), len(c.groups(node))
            caller = threading.Thread(target=split_or_fail, args=(c, node, group, load.errors))
            caller.start()
            poll("the new group", lambda: len(c.groups(node)) > count or not caller.is_alive(),
                 SECONDS, 0.01)
            time.sleep(0.03 * attempt)
            c.kill(victim)
            c.start(victim)
            caller.join()
            c.wait_ready()
            load.wait()
        c.execute(1, "SELECT nodedb.rebalance()")
    check_all(c)
    same_schema(c)


@test
def both_groups_are_recovered_on_a_replica_that_missed_the_split(c):
    arrange(c, 4)
    for group in {group for group, _ in replicas.states(c)} - {1, 2}:
        replicas.place(c, group, [1, 2, 3])
    transfer_on(c, 3)
    check_all(c)
    c.kill(3)
    new = split(c, 1)
    c.wait_caught_up()
    for node in (4, 5):
        c.kill(node)
    c.start(3)
    poll("its connection", lambda: c.value(
        1, "SELECT connected FROM nodedb.nodes WHERE node_id = 3", consistency="local") == "t")
    poll("the loss", lambda: metric(c, 1, "nodedb_unavailable_groups") == 2, SECONDS)
    for group in (2, new):
        c.execute(1, "SELECT nodedb.recover_group($1)", group)
    transfer_on(c, 3)
    for node in (4, 5):
        c.start(node)
    check_all(c)


main()
