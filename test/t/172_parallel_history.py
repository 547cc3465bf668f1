#!/usr/bin/env python3
"""The histories of test/history stay valid while parallel appliers run under faults.

Nodes are killed, paused and partitioned, leaders change, and appliers are terminated. One test uses
the defaults of a machine with eight cores, where workers replay the backlog that a fault leaves.
The other forces rounds for any two tickets, so that local commits lie between the runs. Needs root.
"""
import contextlib
import os
import random
import signal
import sys
from concurrent.futures import ThreadPoolExecutor

from harness import Error, equal, fixture, long_program, main, same_everywhere, setup, test
from scenario import local, metric

sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "../history"))
import append  # noqa: E402
import bank  # noqa: E402
from faults import Faults  # noqa: E402

long_program()
GROUPS = 3
SEED = int(os.environ.get("HISTORY_SEED", random.randrange(1 << 30)))
KINDS = ("kill", "pause", "partition", "transfer", "terminate_applier", "pause_applier")
PARALLEL_COMMITS_MIN = 300
PASS_SECONDS = 20
PASSES_MAX = 15
AN_APPLIER = ("SELECT pid FROM pg_stat_activity WHERE backend_type IN "
              "('nodedb applier', 'nodedb parallel applier') ORDER BY random() LIMIT 1")
setup(nodes=3, netns=True, init_options=f"data_groups => {GROUPS}",
      conf=["nodedb.apply_batch = 8"])


def parallel_commits(c, node):
    return metric(c, node, "nodedb_parallel_applied_total")


class ApplierFaults(Faults):
    """Adds partitions and faults of appliers. A kill resets a node's counters."""

    lost_commits = 0

    def _kill(self, node):
        with contextlib.suppress(Error):
            self.lost_commits += parallel_commits(self.cluster, node)
        super()._kill(node)

    def _partition(self, node):
        self.cluster.isolate(node)
        self.over.wait(self.random.uniform(1, 4))
        self.cluster.heal()

    def _terminate_applier(self, node):
        with contextlib.suppress(Error):
            local(self.cluster, node, f"SELECT pg_terminate_backend(pid) FROM ({AN_APPLIER}) a")

    def _pause_applier(self, node):
        with contextlib.suppress(Error, ProcessLookupError):
            for pid, in self.cluster.execute(node, AN_APPLIER, consistency="local"):
                os.kill(int(pid), signal.SIGSTOP)
                self.over.wait(self.random.uniform(0.2, 2.5))
                os.kill(int(pid), signal.SIGCONT)


def check_pass(c, accounts, seed):
    """Returns the number of parallel commits, and the kinds of faults that occurred."""
    lists = append.Lists(c, GROUPS, seed)
    before = sum(parallel_commits(c, node) for node in c)
    faults = ApplierFaults(c, seed, KINDS).start()
    try:
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda workload: workload.run(PASS_SECONDS), (accounts, lists)))
    finally:
        faults.stop()
    same_everywhere(c, "account", "transfer", "list")
    for node in c:
        equal(accounts.check(node)[:10], [])
    equal(lists.check(1)[:10], [])
    c.execute(1, "DELETE FROM list")
    commits = sum(parallel_commits(c, node) for node in c) + faults.lost_commits - before
    print(f"{lists.summary()}; {len(faults.done)} faults; {commits} parallel commits", flush=True)
    return commits, {kind for kind, _ in faults.done}


def check_histories(c, seed):
    """Continue until every kind of fault has occurred, and the workers have done enough."""
    c.execute(1, f"DELETE FROM transfer; UPDATE account SET balance = {bank.FIRST}")
    c.wait_caught_up()
    accounts = bank.Bank(c, seed)
    total, missing = 0, set(KINDS)
    for number in range(PASSES_MAX):
        commits, kinds = check_pass(c, accounts, seed + number)
        total, missing = total + commits, missing - kinds
        if total >= PARALLEL_COMMITS_MIN and not missing:
            return
    raise AssertionError(f"{total} parallel commits; faults that did not occur: {missing}")


@fixture
def tables(c):
    print(f"HISTORY_SEED={SEED}", flush=True)
    bank.make(c, GROUPS)
    append.make(c, GROUPS)


@test
def default_of_a_large_machine(c):
    check_histories(c, SEED)


@test
def round_for_any_two_tickets(c):
    for node in c:
        c.execute(node, "ALTER SYSTEM SET nodedb.appliers = 4")
        c.execute(node, "SELECT pg_reload_conf()")
    check_histories(c, SEED + PASSES_MAX)


main()
