#!/usr/bin/env python3
"""Histories for early chunks and skipped row locks, under pauses, partitions and kills.

Two workloads run on all nodes:

- Large transactions increment every row of a table, roll back to savepoints, and write a receipt.
  In every snapshot, each row equals the sum of the receipts. Acknowledged transactions have a
  receipt, and those that failed or rolled back have none.
- Small transactions lock one row twice, the second time more strongly, and then take the next free
  number. They use no cluster locks, so only the applier's locks keep the numbers distinct.

With a planted bug (nodedb.debug_apply_bug), the same checks must fail. Needs root.
"""
import contextlib
import itertools
import os
import random
import threading

from harness import (PACE, Error, equal, fixture, long_program, main, poll, same_everywhere, setup,
                     test)
from large import applied, given_up, idle
from scenario import SKIP_LOCKS, local, make

long_program()
setup(nodes=3, netns=True, conf=["nodedb.commit_timeout = 5000", "nodedb.bulk_wait = 2s"])

FAULT_COUNT = int(os.environ.get("HISTORY_FAULTS", "6"))  # each kind, on a leader and a follower
SECONDS = 300
ROWS = 300  # of 10 kB each, so a statement on all of them sends early chunks
INCREMENT = "UPDATE big SET n = n + 1, pad = repeat(md5((n + 1)::text), 320)"
UNDONE = "SAVEPOINT s; UPDATE big SET n = -1, pad = repeat('undone..', 1280); ROLLBACK TO s"
KEEP_ID = "SELECT nodedb.transaction_id()"  # abandoned chunks then need a withdrawal
SNAPSHOT = """SELECT (SELECT coalesce(sum(added), 0) FROM receipt), min(n), max(n),
                     bool_and(substr(pad, 10209) = md5(n::text)) FROM big"""
DUPLICATES = "SELECT count(*) - count(DISTINCT n) FROM numbers"
ABORTED = ("40001", "40P01", "57P03")
RECEIPTS = itertools.count(1)


class History:
    """The clients, and what they have observed."""

    def __init__(self, c, *workloads):
        self.c = c
        self.committed, self.aborted = set(), set()  # receipts
        self.numbers = 0
        self.wrong, self.errors = [], []
        self.stop = threading.Event()
        self.threads = [threading.Thread(target=self.run, args=(node, workload), daemon=True)
                        for node in c for workload in workloads]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.stop.set()
        for thread in self.threads:
            thread.join(SECONDS)

    def run(self, node, workload):
        while not self.stop.wait(0.1):
            try:
                with self.c.connect(node) as session:
                    while not self.stop.wait(PACE):
                        workload(self, session)
            except Error as error:
                self.errors.append(error)

    def write_large(self, session):
        receipt = next(RECEIPTS)
        steps = random.choices((INCREMENT, UNDONE, KEEP_ID), k=2) + [INCREMENT]
        self.aborted.add(receipt)
        # The nodes store the rows in different orders, so the updates alone would often deadlock.
        session.execute("BEGIN; SELECT FROM big WHERE id = 1 FOR UPDATE")
        for step in steps:
            session.execute(step)
        session.execute("INSERT INTO receipt VALUES ($1, $2)", receipt, steps.count(INCREMENT))
        if random.random() < 0.2:
            session.execute("ROLLBACK")
            return
        try:
            self.aborted.remove(receipt)
            session.execute("COMMIT")
            self.committed.add(receipt)
        except Error as error:
            if error.sqlstate in ABORTED:
                self.aborted.add(receipt)
            raise

    def read_large(self, session):
        acknowledged = len(self.committed)
        row, = session.execute(SNAPSHOT)
        if row != (row[0],) * 3 + ("t",) or int(row[0]) < acknowledged:
            self.wrong.append((row, acknowledged))
        self.stop.wait(0.2)

    def take_number(self, session):
        session.execute(SKIP_LOCKS)
        session.execute("BEGIN; SELECT FROM mutex FOR KEY SHARE")
        session.execute("SELECT FROM mutex FOR NO KEY UPDATE")
        session.execute("INSERT INTO numbers SELECT coalesce(max(n), 0) + 1 FROM numbers")
        self.stop.wait(random.choice((PACE, 0.1)))
        session.execute("COMMIT")
        self.numbers += 1

    def wait_for_commits(self):
        large, small = len(self.committed) + 2, self.numbers + 5
        poll("commits of both workloads",
             lambda: len(self.committed) >= large and self.numbers >= small, SECONDS)


@contextlib.contextmanager
def fault(c, node, number):
    begin, end = ((c.pause, c.resume), (c.isolate, lambda _: c.heal()), (c.kill, c.start))[number]
    begin(node)
    try:
        yield
    finally:
        end(node)
    c.wait_ready()


def plant(c, name):
    for i in c:
        c.execute(i, "ALTER SYSTEM SET nodedb.debug_apply_bug = " + name)
        c.execute(i, "SELECT pg_reload_conf()")


@fixture
def tables(c):
    make(c, "CREATE TABLE big (id int PRIMARY KEY, n int, pad text);"
         "ALTER TABLE big ALTER pad SET STORAGE EXTERNAL;"
         "CREATE TABLE receipt (id int PRIMARY KEY, added int);"
         "CREATE TABLE mutex (id int PRIMARY KEY); CREATE TABLE numbers (n int)",
         "INSERT INTO mutex VALUES (1)",
         "INSERT INTO big SELECT generate_series(1, %d), 0, repeat(md5('0'), 320)" % ROWS)


@test
def results_are_right_under_faults(c):
    with History(c, History.write_large, History.read_large, History.take_number) as history:
        poll("bulk appliers to commit and to roll back",
             lambda: all(sum(count(c, i) for i in c) > 2 for count in (applied, given_up)), SECONDS)
        for number in range(FAULT_COUNT):
            leader = c.leader()
            with fault(c, leader % 3 + 1 if number % 2 else leader, number % 3):
                history.wait_for_commits()
            history.wait_for_commits()
    print("%d large commits, %d rollbacks, %d numbers" % (
        len(history.committed), len(history.aborted), history.numbers))
    idle(c)
    same_everywhere(c, "big", "receipt", "numbers")
    with c.connect(1) as session:
        history.read_large(session)
        receipts = {int(key) for key, in session.execute("SELECT id FROM receipt")}
    equal(history.wrong, [])
    equal((history.committed - receipts, history.aborted & receipts), (set(), set()))
    equal(c.value(1, DUPLICATES), "0")
    equal([str(error) for error in history.errors
           if error.sqlstate not in ABORTED + ("40003",) and error.sqlstate[:2] != "08"], [])


@test
def skipping_a_stronger_lock_is_detected(c):
    plant(c, "weak_lock")
    with History(c, History.take_number):
        poll("a duplicate number", lambda: local(c, 1, DUPLICATES) != "0", SECONDS)


@test
def committing_rolled_back_chunks_is_detected(c):
    """The nodes differ afterwards, so this is the last test."""
    plant(c, "stale_chunks")
    with History(c, History.write_large, History.read_large) as history:
        poll("a wrong snapshot", lambda: history.wrong, SECONDS)
    c.leave_broken("the planted bug has committed rows that were rolled back")


main()
