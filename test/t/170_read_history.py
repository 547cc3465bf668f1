#!/usr/bin/env python3
"""Histories of transactions with several reads, under pauses, partitions and leadership transfers.

Writers on all nodes increment a counter in each of two data groups. Before a reader sends a
statement, it notes the highest value that has been acknowledged. These reads must not return less:

- at level "strong", every read of a transaction that commits, by the value before that read;
- at both levels, every read, by the value before the transaction's first read of that table.

With a planted bug (nodedb.debug_read_bug), the same check must fail. Needs root.
"""
import contextlib
import os
import random
import signal
import threading
import time

from harness import PACE, Error, equal, long_program, main, poll, setup, test
from scenario import SKIP_LOCKS, local, make

long_program()
setup(nodes=3, netns=True, init_options="data_groups => 2", conf=["nodedb.commit_timeout = 5000"])

TABLES = ("near", "far")
BUGS = ("no_first_round", "no_wait", "no_confirmation", "any_term")
FAULT_COUNT = int(os.environ.get("HISTORY_FAULTS", "24"))


class History:
    """The clients, and what they have observed. A reader's kind is its level or its planted bug."""

    def __init__(self, c, kinds, settings=()):
        self.c = c
        self.acknowledged = dict.fromkeys(TABLES, 0)
        self.writes = dict.fromkeys(c, 0)
        self.commits = dict.fromkeys(kinds, 0)
        self.stale = {kind: [] for kind in kinds}
        self.errors = []
        self.lock = threading.Lock()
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
        for thread in self.threads:
            thread.join(120)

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

    def write(self, node, session, _):
        table = random.choice(TABLES)
        value = int(session.value("UPDATE %s SET v = v + 1 RETURNING v" % table))
        with self.lock:
            self.acknowledged[table] = max(self.acknowledged[table], value)
            self.writes[node] += 1

    def read(self, node, session, kind):
        first, stale = {}, []
        session.execute("BEGIN")
        for _ in range(random.randint(2, 5)):
            table = random.choice(TABLES + TABLES[:1] * 2)
            # Some transactions are idle for long enough that another leader is elected.
            self.stop.wait(random.choice((PACE, PACE, 0.1, 0.6)))
            wanted = self.acknowledged[table]
            first.setdefault(table, wanted)
            value = int(session.value("SELECT v FROM " + table))
            if value < first[table]:
                self.stale[kind].append(("first read", node, table, value, first[table]))
            if value < wanted and kind != "transaction":
                stale.append(("committed", node, table, value, wanted))
        if kind == "any_term" or random.random() < 0.5:
            session.execute("INSERT INTO done VALUES (1)")
        session.execute("COMMIT")
        with self.lock:
            self.stale[kind] += stale
            self.commits[kind] += 1

    def wait_for_writes(self, nodes, count):
        wanted = sum(self.writes[node] for node in nodes) + count
        poll("writes on nodes %s" % nodes,
             lambda: sum(self.writes[n] for n in nodes) >= wanted, 120)


@contextlib.contextmanager
def stopped_process(c, node, name):
    pid = int(local(c, node, "SELECT pid FROM pg_stat_activity WHERE backend_type = $1", name))
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


@contextlib.contextmanager
def fault(c, node, number):
    """The faults take turns. If only the raft worker is paused, sessions keep reading."""
    with contextlib.ExitStack() as stack:
        if number % 4 == 1:
            c.isolate(node)
            stack.callback(c.heal)
        elif number % 4 == 3:
            c.pause(node)
            stack.callback(c.resume, node)
        else:
            stack.enter_context(stopped_process(c, node, "nodedb raft worker"))
        yield


def depose_leader(c, history, number):
    leader = c.leader()
    with fault(c, leader, number):
        history.wait_for_writes([node for node in c if node != leader], 100)
    history.wait_for_writes([leader], 20)


@test
def tables_are_created(c):
    make(c, "CREATE TABLE near (id int PRIMARY KEY, v int);"
         "CREATE TABLE far (id int PRIMARY KEY, v int);"
         "CREATE TABLE done (n int)", "SELECT nodedb.place_table('far', 2)",
         "INSERT INTO near VALUES (1, 0); INSERT INTO far VALUES (1, 0)")


@test
def leadership_transfers_cause_no_errors(c):
    with History(c, ("strong", "transaction")) as history:
        for number in range(FAULT_COUNT):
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
            depose_leader(c, history, number)
            number += 1
    print("%d faults; commits: %s; stale reads: %s" % (
        number, history.commits, {kind: len(reads) for kind, reads in history.stale.items()}))
    equal((history.stale["strong"], history.stale["transaction"]), ([], []))
    equal({error.sqlstate for error in history.errors} - {"40001", "40003", "57P03"}, set())
    equal(min(history.commits.values()) > 0, True, "transactions committed")


main()
