#!/usr/bin/env python3
"""Measure the throughput of cluster-wide and node-local advisory locks, compared with commits, and
how long a waiter blocks after the holder's client or server is killed.

    test/bench/advisory.py [SECONDS]        # duration of each measurement, default 4
"""
import os
import re
import signal
import subprocess
import sys
import tempfile
import time

sys.dont_write_bytecode = True
HERE = os.path.dirname(os.path.realpath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "lib"))
from cluster import BIN, Cluster, poll  # noqa: E402

PAIR = "SELECT pg_advisory_lock(:client_id);\nSELECT pg_advisory_unlock(:client_id);\n"
LOCKED = "BEGIN;\nSELECT pg_advisory_xact_lock(:client_id);\nINSERT INTO b VALUES (1);\nCOMMIT;\n"
INSERT = "INSERT INTO b VALUES (1);\n"
ROWS = (("lock and unlock", "cluster", PAIR), ("lock and unlock", "local", PAIR),
        ("insert", "cluster", INSERT), ("insert under a transaction's lock", "cluster", LOCKED))


def rate(c, script, setting, clients, seconds):
    with tempfile.NamedTemporaryFile("w", suffix=".sql") as file:
        file.write(script)
        file.flush()
        command = [BIN + "/pgbench", "-n", "-M", "prepared", "-c", str(clients), "-T", str(seconds),
                   "-f", file.name, c.dsn(1)]
        environment = dict(os.environ, PGOPTIONS="-c nodedb.advisory_locks=" + setting)
        out = subprocess.run(command, env=environment, check=True, capture_output=True, text=True)
    return float(re.search(r"tps = ([0-9.]+)", out.stdout).group(1))


def wait_after(c, end):
    """Seconds from the end of the holder, a client of node 3, to the next one's turn."""
    holder = c.connect(3)
    holder.execute("SELECT pg_advisory_lock(1)")
    with c.connect(2, timeout=60) as other:
        other.send("SELECT pg_advisory_lock(1)")
        poll("the line", lambda: c.value(2, "SELECT count(*) FROM nodedb.advisory_locks") == "2")
        began = time.monotonic()
        end(holder)
        other.result(60)
        return time.monotonic() - began


def main():
    seconds = int(sys.argv[1]) if len(sys.argv) > 1 else 4
    with Cluster(nodes=3, scope="server") as c:
        c.lead(1, 1)
        c.execute(1, "CREATE TABLE b (a int)")
        for clients in (1, 8):
            for name, setting, script in ROWS:
                print("%s, %s, %d clients: %.0f a second"
                      % (name, setting, clients, rate(c, script, setting, clients, seconds)),
                      flush=True)
        client = wait_after(c, lambda holder: os.kill(holder.pid, signal.SIGTERM))
        print("after a client that was killed: %.3f s" % client, flush=True)
        print("after a server that was killed: %.1f s" % wait_after(c, lambda _: c.kill(3)))


if __name__ == "__main__":
    main()
