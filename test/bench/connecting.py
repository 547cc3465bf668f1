#!/usr/bin/env python3
"""Measure how soon new connections succeed after a node fails, with the unchanged configurations
of docs/connecting.md. This needs root, for network namespaces.

The failed node is the leader, and the one that the client is using. From the moment of the fault,
the client starts a new connection with one write transaction every 0.1 s. The columns are:

    first commit    when the first transaction committed, which includes the election
    last failure    when the last attempt that failed was started
    slowest         the longest successful attempt, from connecting to the end of COMMIT

    test/bench/connecting.py [ROUNDS]       # default 1; the table shows the worst round
"""
import concurrent.futures
import os
import sys
import time

sys.dont_write_bytecode = True
HERE = os.path.dirname(os.path.realpath(__file__))
sys.path[:0] = [os.path.join(HERE, "..", "lib"), os.path.join(HERE, "..", "clients")]
from cluster import Cluster, poll  # noqa: E402
import documented  # noqa: E402
import endpoints  # noqa: E402

ATTEMPTS = 40
INTERVAL_SECONDS = 0.1


def measure(c, client, fault):
    def attempt():
        started = time.monotonic() - began
        return documented.succeeds(client), started, time.monotonic() - began

    victim = poll("the client works", lambda: documented.succeeds(client))
    c.lead(1, victim)
    with fault(c, victim), concurrent.futures.ThreadPoolExecutor(ATTEMPTS) as threads:
        began, futures = time.monotonic(), []
        for _ in range(ATTEMPTS):
            futures.append(threads.submit(attempt))
            time.sleep(INTERVAL_SECONDS)
        results = [future.result() for future in futures]
    c.wait_ready()
    endpoints.enable(c)
    good = [(started, ended) for node, started, ended in results if node]
    assert good, "no attempt succeeded"
    return (min(ended for _, ended in good),
            max((started for node, started, _ in results if not node), default=-1),
            max(ended - started for started, ended in good))


def main():
    rounds = int(sys.argv[1]) if len(sys.argv) > 1 else 1
    with Cluster(nodes=3, scope="server", netns=True) as c:
        programs = documented.Programs(c, patient=False, seconds=5)
        try:
            programs.start()
            print("%-10s %-10s %13s %13s %13s"
                  % ("fault", "client", "first commit", "last failure", "slowest"))
            for fault in (documented.crash, documented.silence, documented.partition):
                for name, client in programs.clients().items():
                    worst = map(max, zip(*(measure(c, client, fault) for _ in range(rounds))))
                    print("%-10s %-10s %13s %13s %13s" % (fault.__name__, name, *(
                        "%.2f s" % value if value >= 0 else "none" for value in worst)), flush=True)
        finally:
            programs.stop()


main()
