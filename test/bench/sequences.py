#!/usr/bin/env python3
"""Compare ordered sequences with per-node ranges: the duration of a bulk load, and the latency of a
single INSERT, on the leader and on a follower. The two variants alternate, and medians are shown.

    test/bench/sequences.py [--rows 1000000] [--rounds 5] [--inserts 2000]

The load is timed as a whole, and also without its table (`nextval() alone`). The second figure
shows the sequence's own cost, which is small compared with the noise of the first.
"""
import argparse
import os
import statistics
import sys
import time

sys.dont_write_bytecode = True
sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "lib"))
from cluster import Cluster  # noqa: E402

SCOPES = ("database", "server")


def timed(session, statement):
    began = time.monotonic()
    session.send(statement)
    session.result(3600)
    return time.monotonic() - began


def time_load(c, node, scope, statement):
    with c.connect(node) as session:
        session.execute("DROP TABLE IF EXISTS loaded;"
                        "CREATE TABLE loaded (id bigserial PRIMARY KEY, v int)")
        session.execute("SET nodedb.scope = " + scope)
        c.wait_caught_up(3600)
        return timed(session, statement)


def time_inserts(c, node, count):
    """Returns the latencies by scope. Each scope has its own table, and they take turns."""
    latencies = {scope: [] for scope in SCOPES}
    with c.connect(node) as ranges, c.connect(node) as ordered:
        sessions = dict(zip(SCOPES, (ranges, ordered)))
        for scope, session in sessions.items():
            session.execute("SET nodedb.scope = " + scope)
            session.execute("CREATE TABLE %s_%d (id bigserial PRIMARY KEY)" % (scope, node))
        for _ in range(count):
            for scope, session in sessions.items():
                statement = "INSERT INTO %s_%d DEFAULT VALUES" % (scope, node)
                latencies[scope].append(timed(session, statement))
    return latencies


def report(what, place, seconds):
    ranges, ordered = (statistics.median(seconds[scope]) * 1000 for scope in SCOPES)
    print("%-16s %-9s ranges %9.2f ms   ordered %9.2f ms   %+6.1f %%"
          % (what, place, ranges, ordered, (ordered / ranges - 1) * 100), flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", type=int, default=1000000)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--inserts", type=int, default=2000)
    options = parser.parse_args()
    loads = {
        "COPY": "COPY loaded (v) FROM PROGRAM 'seq 1 %d'" % options.rows,
        "nextval() alone": "SELECT count(nextval('loaded_id_seq')) FROM generate_series(1, %d)"
                           % options.rows}
    with Cluster(nodes=3, scope="server", conf=["nodedb.election_timeout = 5000"]) as c:
        c.lead(1, 1)
        for node, place in (1, "leader"), (2, "follower"):
            report("single INSERT", place, time_inserts(c, node, options.inserts))
            for what, statement in loads.items():
                seconds = {scope: [] for scope in SCOPES}
                for number in range(options.rounds):
                    for scope in SCOPES[::-1] if number % 2 else SCOPES:
                        seconds[scope].append(time_load(c, node, scope, statement))
                report(what, place, seconds)


if __name__ == "__main__":
    main()
