#!/usr/bin/env python3
"""Joins that replicas run see whole transactions and all acknowledged ones, while nodes fail.

Node 1 holds no shard. A writer raises one number in a reference table and in every shard together,
and another number in the reference table alone. A reader must never see either one go back.
"""
import collections
import concurrent.futures
import itertools
import threading

from harness import Error, equal, long_program, main, poll, setup, test
import replicas

long_program()
setup(nodes=4, factor=3, init_options="data_groups => 3", conf=["fsync = off"])
JOIN = ("SELECT min(a.n), max(a.n), min(r.n), max(r.n), min(alone), max(alone)"
        " FROM account a JOIN rate r USING (k)")
QUERIES = JOIN + " WHERE t = 1", "SELECT n, n, n, n, alone, alone FROM rate", JOIN
CHANGES = {"n": "UPDATE account SET n = {0}; UPDATE rate SET n = {0}",
           "alone": "UPDATE rate SET alone = {0}"}
RETRIED = {"40001", "40003", "57P03"}


class History:
    def __init__(self, c):
        self.c, self.stop = c, threading.Event()
        self.known = {"n": 0, "alone": 0}
        self.counts = collections.Counter()

    def results(self, name, setting, statements):
        """Yield each successful statement's position, what was known before it, and its rows."""
        with self.c.connect(1) as session:
            session.execute(setting)
            for position, statement in enumerate(statements):
                if self.stop.is_set():
                    return
                before = dict(self.known)
                try:
                    yield position, before, session.execute(statement)
                    self.counts[name] += 1
                except Error as error:
                    if error.sqlstate not in RETRIED:
                        raise

    def write(self):
        columns = list(CHANGES)
        changes = (CHANGES[columns[i % 2]].format(i) for i in itertools.count())
        for i, _, _ in self.results("writer", "SELECT", changes):
            self.known[columns[i % 2]] = i

    def read(self, level):
        seen = dict(self.known)
        for _, before, (row,) in self.results(
                level, f"SET default_transaction_isolation = '{level}'", itertools.cycle(QUERIES)):
            equal((len(set(row[:4])), row[4]), (1, row[5]), f"{level} has read {row}")
            for column, value in ("n", int(row[0])), ("alone", int(row[4])):
                assert value >= max(before[column], seen[column]), (level, row, before, seen)
                seen[column] = value

    def await_progress(self, clients):
        before = self.counts.copy()
        poll("all clients to continue", lambda: any(client.done() for client in clients) or
             sum(count >= 20 for count in (self.counts - before).values()) == len(clients))


@test
def joins_are_consistent_while_replicas_fail(c):
    for group in 2, 3:
        replicas.place(c, group, [2, 3, 4])
    for statement in ("CREATE TABLE account (t int PRIMARY KEY, k int, n int)",
                      "CREATE TABLE rate (k int PRIMARY KEY, n int, alone int)",
                      "SELECT nodedb.create_distributed_table('account', 't', shards => 4)",
                      "SELECT nodedb.create_reference_table('rate')",
                      "INSERT INTO account SELECT generate_series(1, 12), 1, 0",
                      "INSERT INTO rate VALUES (1, 0, 0)", "ANALYZE account, rate"):
        c.execute(1, statement)
    assert "Partial Aggregate" in str(c.execute(1, "EXPLAIN " + JOIN))
    history = History(c)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        clients = [pool.submit(history.write), pool.submit(history.read, "read committed"),
                   pool.submit(history.read, "repeatable read")]
        try:
            history.await_progress(clients)
            for group, fail, recover in (2, c.kill, c.start), (3, c.pause, c.resume):
                victim = c.leader(group)
                fail(victim)
                try:
                    history.await_progress(clients)
                finally:
                    recover(victim)
                c.wait_ready()
                history.await_progress(clients)
        finally:
            history.stop.set()
        for client in clients:
            client.result()


main()
