#!/usr/bin/env python3
"""Measure the cost of one commit and one strong read in each process (`make bench-account`).

pgbench runs on three local nodes, and then on streaming replication. The program reads the kernel's
counters of all server processes twice, and divides the difference by the transactions that pgbench
logged in between. System calls are counted in a separate period, because perf stat slows them down.

Columns, all per transaction:
    cpu       microseconds of CPU time (/proc/PID/task/*/schedstat)
    waits     microseconds spent runnable but waiting for a CPU
    wakes     voluntary context switches
    send ...  system calls by kind: "epoll" is any wait for a descriptor, "signal" sets another
              process's latch, and "sync" is any call that makes a file durable

The figures are summed over both followers, and over all processes of one kind on a node.
"""
import argparse
import collections
import glob
import math
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time

sys.dont_write_bytecode = True
sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "lib"))
import cluster  # noqa: E402
from suite import systems  # noqa: E402
from suite.hardware import Hardware  # noqa: E402

# By what a process does in a transaction. A call that is in no kind counts as "other".
CALLS = collections.OrderedDict((
    ("send", ("sendmsg", "sendto", "writev")),
    ("recv", ("recvmsg", "recvfrom")),
    ("epoll", ("epoll_wait", "epoll_pwait", "poll", "ppoll", "select", "pselect6")),
    ("futex", ("futex",)),
    ("signal", ("kill", "tgkill", "rt_sigreturn")),
    ("read", ("read", "pread64", "preadv2")),
    ("write", ("write", "pwrite64", "pwritev", "pwritev2")),
    ("sync", ("fdatasync", "fsync", "sync_file_range"))))
ONE_UPDATE = "\\set aid random(1, 100000 * :scale)\n" \
    "UPDATE pgbench_accounts SET abalance = abalance + 1 WHERE aid = :aid;\n"
# A backend's title begins with its role.
KNOWN = re.compile(
    r"postgres: (?:nodedb )?(raft worker|applier|bulk applier|guard|chores|[a-z ]*worker|"
    r"wal ?writer|checkpointer|background writer|autovacuum launcher|"
    r"logical replication launcher|stats collector|"
    r"walsender|walreceiver|startup)\b")
SETTLE_S = 0.7		# clients connect, caches fill


def kind_of(pid):
    """What a process of a server is: "raft worker", "walwriter", "backend" ..."""
    try:
        with open("/proc/%d/cmdline" % pid) as file:
            title = file.read().replace("\0", " ").strip()
    except OSError:
        return None
    if not title.startswith("postgres: "):
        return "postmaster"
    match = KNOWN.match(title)
    return match.group(1) if match else "backend"


def tasks(pid):
    return glob.glob("/proc/%d/task/*" % pid)


def clocks(pid):
    """Microseconds on a processor and ready for one, voluntary switches: of all threads."""
    run = wait = switches = 0
    for task in tasks(pid):
        try:
            with open(task + "/schedstat") as file:
                fields = file.read().split()
            with open(task + "/status") as file:
                match = re.search(r"^voluntary_ctxt_switches:\s*(\d+)", file.read(), re.M)
        except OSError:
            continue
        run += int(fields[0]) / 1000
        wait += int(fields[1]) / 1000
        switches += int(match.group(1))
    return run, wait, switches


def count_calls(processes, seconds):
    """System calls of each process within so many seconds: {pid: {kind: n}}; {} without perf."""
    events = ["raw_syscalls:sys_enter"]
    events += ["syscalls:sys_enter_" + call for calls in CALLS.values() for call in calls
               if os.path.isdir("/sys/kernel/tracing/events/syscalls/sys_enter_" + call)]
    owner = {os.path.basename(task): pid for pid in processes for task in tasks(pid)}
    done = subprocess.run(
        ["perf", "stat", "-x;", "--per-thread", "-e", ",".join(events), "-p",
         ",".join(map(str, processes)), "sleep", str(seconds)],
        stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True, check=False)
    kinds = {"sys_enter_" + call: kind for kind, calls in CALLS.items() for call in calls}
    counts = collections.defaultdict(collections.Counter)
    for line in done.stderr.splitlines():
        fields = line.split(";")
        if len(fields) < 4 or not fields[1].isdigit():
            continue
        pid = owner.get(fields[0].rsplit("-", 1)[1])
        kind = kinds.get(fields[3].split(":")[1], "other")
        counts[pid][kind] += int(fields[1])
        if kind != "other":
            counts[pid]["other"] -= int(fields[1])		# raw_syscalls has them all
    return counts


class Load:
    """pgbench, and how many transactions it finished between two moments."""

    def __init__(self, dsn, seconds, arguments):
        self.dir = tempfile.mkdtemp(prefix="nodedb-account-")
        self.process = subprocess.Popen(
            [os.path.join(cluster.BIN, "pgbench"), "-n", "-T", str(seconds), "-l",
             "--log-prefix", os.path.join(self.dir, "log"), "--max-tries=100"] + arguments + [dsn],
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    def end(self):
        out = self.process.communicate()[0]
        if self.process.returncode != 0:
            raise RuntimeError("pgbench failed:\n" + out)
        self.times = []
        for path in glob.glob(os.path.join(self.dir, "log*")):
            with open(path) as file:
                for line in file:
                    fields = line.split()
                    self.times.append(int(fields[4]) + int(fields[5]) / 1e6)
        shutil.rmtree(self.dir)

    def between(self, begin, end):
        return sum(begin <= t < end for t in self.times)


def measure(servers, dsn, arguments, seconds):
    """
    servers: {role: [Server]}. Returns transactions a second, and {(role, kind): [cpu, waits, wakes,
    Counter of calls]}, of one transaction.
    """
    load = Load(dsn, math.ceil(2 * seconds + 2 * SETTLE_S), arguments)
    time.sleep(SETTLE_S)
    who = {pid: (role, kind_of(pid)) for role in servers
           for server in servers[role] for pid in server.processes()}
    who = {pid: what for pid, what in who.items() if what[1]}
    before = {pid: clocks(pid) for pid in who}
    began = time.time()
    time.sleep(seconds)
    after = {pid: clocks(pid) for pid in who}
    ended = time.time()
    calls = {}
    if shutil.which("perf"):
        calls = count_calls(list(who), seconds)
    counted = time.time()
    load.end()
    n = max(load.between(began, ended), 1)
    n_counted = max(load.between(counted - seconds, counted), 1)
    result = {}
    for pid, what in who.items():
        row = result.setdefault(what, [0.0, 0.0, 0.0, collections.Counter()])
        for i in range(3):
            row[i] += (after[pid][i] - before[pid][i]) / n
        for kind, count in calls.get(pid, {}).items():
            row[3][kind] += count / n_counted
    return n / (ended - began), result


def table(rate, result):
    """The rows that cost something, dearest first within a role."""
    names = list(CALLS) + ["other"]
    lines = ["%-10s%-20s%7s%7s%7s" % ("%d tps" % rate, "", "cpu", "waits", "wakes") +
             "".join("%7s" % name for name in names)]

    def line(role, kind, row):
        return "%-10s%-20s%7.0f%7.0f%7.2f" % (role, kind, row[0], row[1], row[2]) + \
            "".join("%7s" % ("%.2f" % row[3][name] if row[3][name] >= 0.005 else "")
                    for name in names)

    total = [0.0, 0.0, 0.0, collections.Counter()]
    roles = list(dict.fromkeys(role for role, _ in result))
    for role in roles:
        for (_, kind), row in sorted(((k, r) for k, r in result.items() if k[0] == role),
                                     key=lambda item: -item[1][0]):
            for i in range(3):
                total[i] += row[i]
            total[3].update(row[3])
            if row[0] >= 1 or row[2] >= 0.01:
                lines.append(line(role, kind, row))
    lines.append(line("all", "", total))
    return "\n".join(lines)


def works(scale, directory):
    """Name, clients, arguments of pgbench."""
    script = os.path.join(directory, "one_update.sql")
    with open(script, "w") as file:
        file.write(ONE_UPDATE)
    update = ["-f", script, "-D", "scale=%d" % scale]
    return (("a commit", ["-c", "16", "-j", "2"] + update), ("a commit, 1 client", update),
            ("a strong read", ["-S", "-c", "16", "-j", "2"]))


def of_cluster(c, scale, seconds, only=""):
    """The tables of a nodedb cluster that has pgbench's tables, as text."""
    leader = c.leader()
    follower, third = (i for i in c if i != leader)
    at_leader = {"leader": [c.servers[leader]],
                 "followers": [c.servers[follower], c.servers[third]]}
    at_follower = {"origin": [c.servers[follower]], "leader": [c.servers[leader]],
                   "third": [c.servers[third]]}
    texts = []
    with tempfile.TemporaryDirectory() as directory:
        for name, arguments in works(scale, directory):
            for where, node, servers in (("the leader", leader, at_leader),
                                         ("a follower", follower, at_follower)):
                what = "%s at %s" % (name, where)
                if only not in what:
                    continue
                reads = "strong" if "read" in name else "local"
                dsn = c.dsn(node) + " options='-c nodedb.read_consistency=%s'" % reads
                c.wait_caught_up()
                texts.append(what + "\n" + table(*measure(servers, dsn, arguments, seconds)))
    return "\n\n".join(texts)


def of_streaming(system, scale, seconds, only=""):
    """The same tables for streaming replication."""
    servers = {"primary": system.servers[:1], "standbys": system.servers[1:]}
    texts = []
    with tempfile.TemporaryDirectory() as directory:
        for name, arguments in works(scale, directory):
            what = "streaming replication: " + name
            if only in what and "read" not in name:
                dsn = system.dsn()
                texts.append(what + "\n" + table(*measure(servers, dsn, arguments, seconds)))
    return "\n\n".join(texts)


def main():
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=3, help="of each of the two windows")
    parser.add_argument("--scale", type=int, default=10)
    parser.add_argument("--only", default="", metavar="TEXT", help="tables whose name holds this")
    options = parser.parse_args()
    directory = tempfile.mkdtemp(prefix="nodedb-account-")
    os.chmod(directory, 0o755)
    try:
        hardware = Hardware(directory)
        for kind, account in ((systems.Nodedb, lambda s, *rest: of_cluster(s.cluster, *rest)),
                              (systems.Streaming, of_streaming)):
            system = kind(os.path.join(directory, kind.name), hardware)
            try:
                system.use()
                cluster.run(os.path.join(cluster.BIN, "pgbench"), "-i", "-q", "-s",
                            str(options.scale), system.dsn())
                system.finish_loading("public")
                text = account(system, options.scale, options.seconds, options.only)
                print(text + "\n", flush=True)
            finally:
                system.stop(kill=True)
    finally:
        shutil.rmtree(directory, ignore_errors=True)


if __name__ == "__main__":
    main()
