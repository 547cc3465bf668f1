#!/usr/bin/env python3
"""Histories of transactions with several reads, under pauses, partitions and leadership transfers.

Writers on all nodes increment a counter in each of two data groups. Before a reader sends a
statement, it notes the highest value that has been acknowledged. These reads must not return less:

- at level "strong", every read of a transaction that commits, by the value before that read;
- at both levels, every read, by the value before the transaction's first read of that table.

Between its statements, a reader waits for more writes. So a fault usually finds it in the middle of
a transaction, and it reads again as soon as a new leader has committed something.

With a planted bug (nodedb.debug_read_bug), the same check must fail. Needs root.
"""
import contextlib
import os
import random
import threading
import time

from harness import PACE, Error, equal, fixture, long_program, main, poll, setup, test
from scenario import SKIP_LOCKS, make
from workers import paused

long_program()
setup(nodes=3, netns=True, init_options="data_groups => 2", conf=["nodedb.commit_timeout = 5000"])

TABLES = ("near", "far")
BUGS = ("no_first_round", "no_wait", "no_confirmation", "any_term")
FAULTS = ("raft worker", "partition", "raft worker", "server", "applier")
FAULT_COUNT = int(os.environ.get("HISTORY_FAULTS", "10"))


class History:
    """The clients, and what they have observed. A reader's kind is its level or its planted bug."""

    def __init__(self, c, kinds, settings=()):
        self.c = c
        self.acknowledged = dict.fromkeys(TABLES, 0)
        self.writes = dict.fromkeys(c, 0)
        self.commits = dict.fromkeys(kinds, 0)
        self.stale = {kind: [] for kind in kinds}
        self.errors = []
        self.finished = 0
        self.changed = threading.Condition()
        self.stop = threading.Event()
        clients = [(node, self.write, None, settings) for node in c]
        for kind in kinds:
            name = "debug_read_bug" if kind in BUGS else "read_consistency"
            setting = "SET nodedb.%s = %s" % (name, kind)
            clients += [(node, self.read, kind, settings + (setting,)) for node in c]
        self.threads = [threading.Thread(target=self.run, args=client, daemon=True)
                        for client in clients]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.stop.set()
        with self.changed:
            self.changed.notify_all()
        for thread in self.threads:
            thread.join(120)
        equal(self.finished, len(self.threads), "clients that ran to the end")

    def run(self, node, transaction, kind, settings):
        with self.c.connect(node) as session:
            for setting in settings:
                session.execute(setting)
            while not self.stop.wait(PACE):
                try:
                    transaction(node, session, kind)
                except Error as error:
                    self.errors.append(error)
                    session.execute("ROLLBACK")
        with self.changed:
            self.finished += 1

    def write(self, node, session, _):
        table = random.choice(TABLES)
        value = int(session.value("UPDATE %s SET v = v + 1 RETURNING v" % table))
        with self.changed:
            self.acknowledged[table] = max(self.acknowledged[table], value)
            self.writes[node] += 1
            self.changed.notify_all()

    def wait_for_change(self, table):
        """Return the highest acknowledged value, once it has grown."""
        with self.changed:
            goal = self.acknowledged[table] + random.choice((1, 5, 10))
            self.changed.wait_for(lambda: self.acknowledged[table] >= goal or self.stop.is_set())
            return self.acknowledged[table]

    def read(self, node, session, kind):
        first, stale = {}, []
        session.execute("BEGIN")
        for _ in range(random.randint(2, 5)):
            table = random.choice(TABLES + TABLES[:1] * 2)
            wanted = self.wait_for_change(table)
            first.setdefault(table, wanted)
            value = int(session.value("SELECT v FROM " + table))
            if value < first[table]:
                self.stale[kind].append(("first read", node, table, value, first[table]))
            if value < wanted and kind != "transaction":
                stale.append(("committed", node, table, value, wanted))
        if kind == "any_term" or random.random() < 0.5:
            session.execute("INSERT INTO done VALUES (1)")
        session.execute("COMMIT")
        with self.changed:
            self.stale[kind] += stale
            self.commits[kind] += 1

    def wait_for_writes(self, nodes, count):
        wanted = sum(self.writes[node] for node in nodes) + count
        poll("writes on nodes %s" % nodes,
             lambda: sum(self.writes[n] for n in nodes) >= wanted, 120)


@contextlib.contextmanager
def fault(c, node, number):
    """The faults take turns. If only one worker is paused, the node's sessions keep reading."""
    kind = FAULTS[number % len(FAULTS)]
    with contextlib.ExitStack() as stack:
        if kind == "partition":
            c.isolate(node)
            stack.callback(c.heal)
        elif kind == "server":
            c.pause(node)
            stack.callback(c.resume, node)
        else:
            stack.enter_context(paused(c, node, kind))
        yield


def disturb_leader(c, history, number):
    leader = c.leader()
    with fault(c, leader, number):
        history.wait_for_writes([node for node in c if node != leader], 100)
    history.wait_for_writes([leader], 20)


@fixture
def tables(c):
    make(c, "CREATE TABLE near (id int PRIMARY KEY, v int);"
         "CREATE TABLE far (id int PRIMARY KEY, v int);"
         "CREATE TABLE done (n int)", "SELECT nodedb.place_table('far', 2)",
         "INSERT INTO near VALUES (1, 0); INSERT INTO far VALUES (1, 0)")


@test
def leadership_transfers_cause_no_errors(c):
    with History(c, ("strong", "transaction")) as history:
        for number in range(2 * FAULT_COUNT):
            group = number % 2 + 1
            c.lead(group, c.leader(group) % 3 + 1)
            history.wait_for_writes(list(c), 30)
    equal([str(error) for error in history.errors], [])
    equal(history.stale, {"strong": [], "transaction": []})
    equal(min(history.commits.values()) > 0, True, "transactions committed")


@test
def no_stale_read_commits_under_faults(c):
    """Without cluster locks, a deposed leader's sessions do not wait for their raft worker."""
    deadline = time.monotonic() + 600
    with History(c, ("strong", "transaction") + BUGS, (SKIP_LOCKS,)) as history:
        number = 0
        while number < FAULT_COUNT or not all(history.stale[name] for name in BUGS):
            undetected = [name for name in BUGS if not history.stale[name]]
            equal(time.monotonic() < deadline, True, "detected in time: %s" % undetected)
            disturb_leader(c, history, number)
            number += 1
    print("%d faults; commits: %s; stale reads: %s" % (
        number, history.commits, {kind: len(reads) for kind, reads in history.stale.items()}))
    equal((history.stale["strong"], history.stale["transaction"]), ([], []))
    equal({error.sqlstate for error in history.errors} - {"40001", "40003", "57P03"}, set())
    equal(min(history.commits.values()) > 0, True, "transactions committed")


main()
