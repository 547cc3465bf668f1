#!/usr/bin/env python3
"""Under load, the guard rarely wakes up, and batched requests keep their guarantees.

Requests are batched only while all cores are busy (src/pg/state/commit/request_batch.h).
"""
import contextlib
import os
import re
import signal
import subprocess
import time

from harness import equal, main, poll, same_everywhere, setup, test
from postgres import BIN

setup(nodes=3, scope="server", conf=["nodedb.election_timeout = 5000"])

CLIENTS = 32
GUARD_WAKEUPS_PER_SECOND_MAX = 80  # it polls 40 times a second, or 200 times if an applier waits


@contextlib.contextmanager
def load(c, table):
    """Clients at the leader read and increment their own rows. No increment may be lost."""
    c.execute(1, f"CREATE TABLE {table} (id int PRIMARY KEY, n int); "
                 f"INSERT INTO {table} SELECT generate_series(0, {CLIENTS}), 0")
    script = os.path.join(c.dir, table + ".sql")
    with open(script, "w", encoding="utf-8") as file:
        file.write(f"SELECT n FROM {table} WHERE id = :client_id;\n" * 3 +
                   f"UPDATE {table} SET n = n + 1 WHERE id = :client_id;\n")
    with subprocess.Popen([os.path.join(BIN, "pgbench"), "-n", "-M", "prepared", "-T", "600",
                           "-c", str(CLIENTS), "-f", script, c.dsn(c.leader())],
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as clients:
        try:
            wait_for_commits(c, table, 300)
            yield
        finally:
            clients.send_signal(signal.SIGALRM)  # ends the run as its time limit does
            report = clients.communicate()[0]
    equal(clients.returncode, 0, report)
    equal(c.value(1, f"SELECT sum(n) FROM {table} WHERE id < {CLIENTS}"),
          re.search(r"actually processed: (\d+)", report).group(1))
    same_everywhere(c, table)


def wait_for_commits(c, table, count):
    poll(f"{count} commits", lambda: int(c.value(1, f"SELECT sum(n) FROM {table}")) >= count)


def wakeups(pid):
    with open(f"/proc/{pid}/status", encoding="utf-8") as file:
        return int(re.search(r"^voluntary_ctxt_switches:\s*(\d+)", file.read(), re.M).group(1))


@test
def guard_rarely_wakes_without_conflicts(c):
    guard = c.value(c.leader() % 3 + 1,
                    "SELECT pid FROM pg_stat_activity WHERE backend_type = 'nodedb guard'")
    with load(c, "quiet"):
        before, began = wakeups(guard), time.monotonic()
        poll("a sample of wakeups", lambda: wakeups(guard) >= before + 120)
        rate = (wakeups(guard) - before) / (time.monotonic() - began)
    equal(rate <= GUARD_WAKEUPS_PER_SECOND_MAX, True, f"{rate:.0f} wakeups per second")


@test
def reads_stay_strong_under_load_and_a_leader_change(c):
    leader = c.leader()
    follower = leader % 3 + 1
    with load(c, "busy"), c.connect(leader) as writer, c.connect(follower) as reader:
        for n in range(1, 41):
            if n == 20:
                c.lead(1, follower)
            writer.execute("UPDATE busy SET n = $1 WHERE id = $2", n, CLIENTS)
            equal(reader.value("SELECT n FROM busy WHERE id = $1", CLIENTS), str(n))
            writer, reader = reader, writer


main()
