#!/usr/bin/env python3
"""Measure what clients notice of a sick node or a broken link. This needs root.

Each cell of the matrix has one fault (sick/faults.py), at a leader or at a follower, on three nodes
or on five with replication factor 3. The cluster has scope "server" and default settings. Clients
(sick/load.py) connect through the HAProxy configuration of docs/connecting.md, and run at a fixed
pace. The fault lasts longer than nodedb.commit_timeout. The columns are:

    Lost       acknowledged commits that some node does not show afterward
    Errors     failed transactions and connections of clients on healthy nodes
    On sick    the same on sick nodes, for information
    70%        the time from the start of the fault after which every second of the fault has 70% of
               the earlier throughput
    Returned   the time from the end of the fault until the sick nodes are ready and commit

A cell passes if nothing is lost, there are no errors, throughput is back within five seconds, and
the nodes return by themselves. Otherwise the exit status is 1, and the server logs are kept in
build/bench-logs. The table goes to standard output, and details to standard error.
"""
import argparse
import collections
import contextlib
import dataclasses
import os
import re
import signal
import sys
import time
import traceback
from typing import Optional

sys.dont_write_bytecode = True
from sick.faults import FAULTS  # noqa: E402
from sick.load import FAILURES, Load, transact  # noqa: E402
from sick.site import Site  # noqa: E402
from cluster import poll  # noqa: E402
import endpoints  # noqa: E402

LOGS = os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "..", "build", "bench-logs")
POSITIONS = ("leader", "follower")
BASELINE_SECONDS = 2
RECOVERY_SECONDS_MAX = 5
RECOVERED_SHARE = 0.7
RETURN_SECONDS_MAX = 30
STEPS_PER_SECOND = 10


@dataclasses.dataclass
class Result:
    lost: int
    errors: int
    sick_errors: int
    recovery_seconds: Optional[float]
    return_seconds: Optional[float]

    def passes(self) -> bool:
        return (self.lost == 0 and self.errors == 0 and self.return_seconds is not None
                and self.recovery_seconds is not None
                and self.recovery_seconds <= RECOVERY_SECONDS_MAX)

    def columns(self) -> list[object]:
        times = ["never" if seconds is None else "%.1f s" % seconds
                 for seconds in (self.recovery_seconds, self.return_seconds)]
        return [self.lost, self.errors, self.sick_errors, *times,
                "pass" if self.passes() else "FAIL"]


def recovery_seconds(load: Load, baseline: float, began: float, ended: float) -> Optional[float]:
    recovered = None
    for step in reversed(range(int((ended - began - 1) * STEPS_PER_SECOND) + 1)):
        at = began + step / STEPS_PER_SECOND
        if load.rate(at, at + 1) < RECOVERED_SHARE * baseline:
            break
        recovered = at - began
    return recovered


def is_in_service(site: Site, node: int) -> bool:
    with contextlib.suppress(*FAILURES):
        if endpoints.ask(site.c, node, "/ready").status == 200:
            with site.connect_as_application(node) as session:
                return bool(transact(session))
    return False


def return_seconds(site: Site, sick: list[int], ended: float) -> Optional[float]:
    try:
        poll("the return", lambda: all(is_in_service(site, node) for node in sick),
             RETURN_SECONDS_MAX)
    except TimeoutError:
        return None
    return time.monotonic() - ended


def count_lost(site: Site, acknowledged: set[int], nodes: list[int]) -> int:
    """A commit is also lost if its row is in the journal but its update is missing."""
    missing: set[int] = set()
    unbalanced = 0
    for node in nodes:
        rows = poll("the journal", lambda n=node: site.c.execute(
            n, "SELECT id FROM journal WHERE id >= $1", min(acknowledged)))
        missing |= acknowledged - {int(row) for row, in rows}
        unbalanced = max(unbalanced, abs(int(poll("the balance", lambda n=node: site.c.value(
            n, "SELECT sum(balance) - (SELECT count(*) FROM journal) FROM account")))))
    return max(len(missing), unbalanced)


def run_cell(site: Site, fault: str, position: str, seconds: float) -> Result:
    poll("ready nodes", lambda: all(is_in_service(site, node) for node in site.c))
    node = site.prepare_node(position)
    with site.haproxy() as port, Load(site.client_hosts, port) as load:
        poll("clients on all nodes", lambda: {c.node for c in load.clients} == set(site.c), 30)
        time.sleep(BASELINE_SECONDS)
        baseline = load.rate(time.monotonic() - BASELINE_SECONDS, time.monotonic())
        if load.errors or baseline == 0:
            raise RuntimeError("the clients fail before the fault: %r" % load.errors[:3])
        with FAULTS[fault](site, node) as sick:
            began = time.monotonic()
            time.sleep(seconds)
            ended = time.monotonic()
        returned = return_seconds(site, sick, ended)
    rates = " ".join("%.0f" % load.rate(began + s, began + s + 1) for s in range(int(seconds)))
    print(f"# sick: {sick}; commits per second: {baseline:.0f}, then {rates}", file=sys.stderr)
    errors = [re.sub(r"\d+\.[\d.]+|\s+", " ", text) for i, text in load.errors if i not in sick]
    for text, count in collections.Counter(errors).most_common(5):
        print("# %d times on healthy nodes: %s" % (count, text[:300]), file=sys.stderr)
    readable = [i for i in site.c if returned is not None or i not in sick]
    return Result(count_lost(site, {row for _, row in load.commits}, readable), len(errors),
                  len(load.errors) - len(errors), recovery_seconds(load, baseline, began, ended),
                  returned)


def print_row(*columns: object) -> None:
    print("| %s |" % " | ".join(map(str, columns)), flush=True)


def run_cells(node_count: int, cells: list[tuple[str, str]], seconds: float) -> bool:
    """The cells share a cluster, unless one of them leaves it broken. Returns whether all pass."""
    all_pass, pending = True, collections.deque(cells)
    while pending:
        with Site(node_count) as site:
            is_intact = True
            while pending and is_intact:
                fault, position = pending.popleft()
                result = None
                try:
                    result = run_cell(site, fault, position, seconds)
                except (RuntimeError, *FAILURES):
                    traceback.print_exc()
                print_row("%d%s" % (node_count, ", factor 3" * site.is_sharded), fault, position,
                          *(result.columns() if result else [""] * 5 + ["NOT MEASURED"]))
                is_intact = bool(result and result.return_seconds is not None and not result.lost)
                if not (result and result.passes()):
                    all_pass = False
                    site.save_logs(os.path.join(LOGS, f"sick-{node_count}-{fault}-{position}"))
    return all_pass


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("faults", nargs="*", metavar="FAULT",
                        help="by default all: " + ", ".join(FAULTS))
    parser.add_argument("--at", choices=POSITIONS, help="by default both")
    parser.add_argument("--nodes", type=int, choices=(3, 5), help="by default both")
    parser.add_argument("--seconds", type=float, default=11, help="duration of each fault (11)")
    options = parser.parse_args()
    for fault in set(options.faults) - set(FAULTS):
        parser.error("unknown fault " + fault)
    if os.geteuid() != 0:
        parser.error("network namespaces and mounts need root")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    cells = [(fault, position) for fault in options.faults or FAULTS
             for position in ([options.at] if options.at else POSITIONS)]
    print_row("Nodes", "Fault", "At", "Lost", "Errors", "On sick", "70%", "Returned", "Result")
    print("|---" * 9 + "|", flush=True)
    passed = [run_cells(count, cells, options.seconds)
              for count in ([options.nodes] if options.nodes else (3, 5))]
    sys.exit(0 if all(passed) else 1)


main()
