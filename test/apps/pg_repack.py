"""pg_repack on a table that is being written, with its connections on different nodes.

It must succeed or refuse with a hint. In both cases it must keep every row and leave nothing.
"""
import concurrent.futures
import os
import threading

import client_programs
import cluster
import deployment
import prerequisites

RUNS = (["-t", "alice"], ["-t", "alice", "-j2"], ["-t", "alice", "--only-indexes"])
SCHEMA = """
CREATE TABLE alice (id int PRIMARY KEY, owner text, n int);
CREATE TABLE bob (LIKE alice INCLUDING ALL);
INSERT INTO alice SELECT generate_series(1, 5000), 'alice', 0;
INSERT INTO bob SELECT generate_series(1, 5000), 'bob', 0"""
LEFTOVERS = """
SELECT (SELECT count(*) FROM pg_class WHERE relname ~ '^(log|table|pk|index)_[0-9]')
     + (SELECT count(*) FROM pg_trigger WHERE tgname ~ 'repack')"""
EXPECTED = {"runs that work or give the hint": len(RUNS), "objects left behind": 0,
            "rows in the right table": 10000, "lost updates": 0}


def install():
    prerequisites.require("pg_repack", os.path.join(cluster.BIN, "pg_repack"), "--version")


def update_until(connections, stop):
    """Return the number of updates."""
    count = 0
    while not stop.wait(0.02):
        connections[count % len(connections)].execute(
            "UPDATE alice SET n = n + 1 WHERE id = $1", count % 5000 + 1)
        count += 1
    return count


def repack(site, options):
    output = client_programs.run_program(site, "pg_repack", *options, deployment.DATABASE,
                                         user="postgres", check=False)
    if "--only-indexes" not in options and "HINT:  Run VACUUM FULL" in output:
        return True
    return "INFO: repacking" in output and "ERROR" not in output and "WARNING" not in output


def run(site, _):
    site.query("CREATE EXTENSION pg_repack")
    # After an error, pg_repack reconnects and tries to clean up with the OID of the first node.
    site.expect_log("table name not found for OID")
    stop = threading.Event()
    with site.connect() as first, site.connect() as second, site.connect() as third, \
            concurrent.futures.ThreadPoolExecutor() as pool:
        first.execute(SCHEMA)
        writer = pool.submit(update_until, [first, second, third], stop)
        try:
            good_count = sum(repack(site, options) for options in RUNS)
        finally:
            stop.set()
        update_count = writer.result()
        left_count = sum(int(c.value(LEFTOVERS)) for c in (first, second, third))
    site.outcome.operations += update_count
    site.outcome.invariants.update({"runs that work or give the hint": good_count,
                                    "objects left behind": left_count})
    site.measure({
        "rows in the right table": "SELECT (SELECT count(*) FROM alice WHERE owner = 'alice')"
                                   " + (SELECT count(*) FROM bob WHERE owner = 'bob')",
        "lost updates": "SELECT %d - sum(n) FROM alice" % update_count})
