#!/usr/bin/env python3
"""A 0.5 cluster that forwards statements is upgraded node by node under load and loses nothing.

An upgraded node refuses forwarded transactions, which then run on their client's node and can get
40001. Only `make test-long` runs this.
"""
import os
import sys
import threading

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "lib"))
os.environ["NODEDB_RELEASED"] = "0.5"
import released  # noqa: E402
from harness import Error, equal, fails, main, poll, same_everywhere, setup, test  # noqa: E402
from harness import long_program, needs  # noqa: E402
from scenario import local, make  # noqa: E402

long_program()
setup(nodes=3, programs=released.for_this_test(), init_options="data_groups => 2",
      conf=[released.PRELOAD, "nodedb.max_branches = 8", "nodedb.forward = on"])

ROLLED_BACK = ("40001", "40P01")
OUTCOME_UNKNOWN = ("08006", "57P01", "57P02", "57P03", "40003")


class Client(threading.Thread):
    """Increments a counter in each data group and records the attempt, in one transaction."""

    def __init__(self, c, node):
        super().__init__(daemon=True)
        self.c, self.node, self.stop = c, node, False
        self.acknowledged, self.refused, self.unexpected = set(), set(), []
        self.start()

    def run(self):
        connection, attempt = None, 0
        while not self.stop:
            attempt += 1
            name = "%d-%d" % (self.node, attempt)
            connection = connection or poll("a connection", lambda: self.c.connect(self.node), 300)
            try:
                connection.execute("BEGIN")
                connection.execute("UPDATE near SET n = n + 1 WHERE id = 1")
                connection.execute("UPDATE far SET n = n + 1 WHERE id = 1")
                connection.execute("INSERT INTO attempts (name) VALUES ($1)", name)
                connection.execute("COMMIT")
                self.acknowledged.add(name)
            except Error as error:
                if error.sqlstate in ROLLED_BACK:
                    self.refused.add(name)
                elif error.sqlstate not in OUTCOME_UNKNOWN:
                    self.unexpected.append(str(error))
                connection.close()
                connection = None
        if connection:
            connection.close()


def wait_for_commits(clients):
    wanted = [len(client.acknowledged) + 5 for client in clients]
    poll("commits of every client", lambda: all(
        len(client.acknowledged) >= count for client, count in zip(clients, wanted)), 120)


def is_forwarded(c, node, leader):
    """Does a transaction of a client of this node run on the leader of its data group?"""
    c.lead(1, leader)
    with c.connect(node) as session:
        session.execute("BEGIN")
        session.execute("INSERT INTO probe DEFAULT VALUES")
        writers = local(c, leader, "SELECT count(*) FROM pg_locks JOIN pg_stat_activity USING (pid)"
                        " WHERE relation = 'probe'::regclass AND backend_type = 'nodedb branch'")
        session.execute("COMMIT")
    return writers != "0"


def write_rows_without_keys(c, new, other):
    """Old nodes must be able to replay a new node's row locks and moves (rows format 1)."""
    with c.connect(new) as session:
        session.execute("BEGIN; INSERT INTO child VALUES (1)")
        c.execute(other, "UPDATE parent SET n = n + 1")
        c.wait_caught_up()
        try:
            session.execute("COMMIT")
        except Error as error:
            equal(error.sqlstate, "40001")
        session.execute("INSERT INTO child VALUES (1); UPDATE task SET done = NOT done")


def upgrade(c, node):
    c.stop(node)
    c.servers[node].programs = released.BIN
    c.start(node)
    c.wait_ready()


@test
def version_0_5_forwards(c):
    make(c, "CREATE TABLE near (id int PRIMARY KEY, n int)", "INSERT INTO near VALUES (1, 0)",
         "CREATE TABLE attempts (id serial PRIMARY KEY, name text)",
         "CREATE TABLE probe (id serial PRIMARY KEY)",
         "SET nodedb.default_data_group = 2; CREATE TABLE far (id int PRIMARY KEY, n int)",
         "INSERT INTO far VALUES (1, 0)",
         "CREATE TABLE parent (code int UNIQUE, n int)", "INSERT INTO parent VALUES (1, 0)",
         "CREATE TABLE child (code int REFERENCES parent (code))",
         "CREATE TABLE task (done bool) PARTITION BY LIST (done)",
         "CREATE TABLE task_open PARTITION OF task FOR VALUES IN (false)",
         "CREATE TABLE task_done PARTITION OF task DEFAULT", "INSERT INTO task VALUES (false)",
         "ALTER DATABASE nodedb SET nodedb.forward_tables = near, far")
    equal(is_forwarded(c, 2, 1), True)


@needs(version_0_5_forwards)
@test
def nodes_are_upgraded_under_load(c):
    clients = [Client(c, i) for i in c]
    wait_for_commits(clients)
    for new in c:
        c.lead(1, new)          # forwarded transactions are running on the node when it stops
        wait_for_commits(clients)
        upgrade(c, new)
        other = new % 3 + 1
        c.lead(2, other)
        equal(is_forwarded(c, other, new), False)
        wait_for_commits(clients)
        c.lead(2, new)          # old nodes ask the new one to hold rows of the second group
        equal(is_forwarded(c, new, other), False)
        wait_for_commits(clients)
        write_rows_without_keys(c, new, other)
        equal("message is missing or malformed" in c.log(new), False,
              "a refusal is logged as an intrusion")
    for client in clients:
        client.stop = True
    for client in clients:
        client.join(120)
    same_everywhere(c, "near", "far", "attempts", "probe", "parent", "child", "task")
    committed = {row[0] for row in c.execute(1, "SELECT name FROM attempts")}
    for client in clients:
        equal(client.unexpected, [])
        equal(client.acknowledged - committed, set(), "lost commits")
        equal(client.refused & committed, set(), "commits that were reported as rolled back")
    equal(c.execute(1, "SELECT near.n, far.n FROM near, far"), [(str(len(committed)),) * 2])


@needs(nodes_are_upgraded_under_load)
@test
def deprecated_settings_stay_accepted(c):
    c.execute(1, "ALTER EXTENSION nodedb UPDATE")
    equal(c.value(2, "SHOW nodedb.forward_tables"), "near, far")
    equal(c.value(2, "SHOW nodedb.max_branches"), "8")
    for value in "off", "auto", "on", "true", "false":
        c.execute(2, "SET nodedb.forward = " + value)
    c.execute(2, """ALTER DATABASE nodedb SET nodedb.forward_tables = 'public.near, "a,b"'""")
    for names in "a.b.c", "a,,b", "a,":
        fails("22023", c.execute, 2, "SET nodedb.forward_tables = '%s'" % names)


main()
