#!/usr/bin/env python3
"""Measure the latency of small schema changes, next to one server and another nodedb release.

The systems run side by side and take turns, so that a change in the machine's load affects all of
them. Each cluster has scope `server` and default settings, and its client rotates over the nodes.
"""
import argparse
import contextlib
import os
import statistics
import sys
import time
from collections.abc import Callable

sys.dont_write_bytecode = True
sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "lib"))
import plain  # noqa: E402
import pq  # noqa: E402
from cluster import BIN, Cluster  # noqa: E402

COMMANDS = ("CREATE TABLE t (id int PRIMARY KEY, note text)",
            "ALTER TABLE t ADD done boolean DEFAULT false",
            "CREATE INDEX ON t (note)",
            "DROP TABLE t")
WARMUP_ROUNDS = 6


def time_commands(session: pq.Connection) -> list[float]:
    """Return the milliseconds that each command takes."""
    times = []
    for command in COMMANDS:
        began = time.perf_counter()
        session.execute(command)
        times.append((time.perf_counter() - began) * 1000)
    return times


def report(results: dict[str, list[list[float]]]) -> None:
    def median(system: str, figure: Callable[[list[float]], float]) -> float:
        return statistics.median(map(figure, results[system][WARMUP_ROUNDS:]))

    def line(title: str, figure: Callable[[list[float]], float]) -> None:
        own = median("this build", figure)
        print(f"{title}: {own:.1f} ms" + "".join(
            f", {own / median(system, figure):.2f} times {system}"
            for system in results if system != "this build"))

    for position, command in enumerate(COMMANDS):
        line(command, lambda times: times[position])
    line("all four", sum)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--other", metavar="BINDIR", help="the programs of a PostgreSQL "
                        "installation that has another release of nodedb")
    parser.add_argument("--factor", type=int, help="use four nodes and this replication factor")
    parser.add_argument("--rounds", type=int, default=120)
    arguments = parser.parse_args()
    sessions: dict[str, list[pq.Connection]] = {}
    with contextlib.ExitStack() as stack:
        for name, programs in (("this build", BIN), ("the other release", arguments.other)):
            if programs:
                cluster = stack.enter_context(Cluster(
                    nodes=4 if arguments.factor else 3, factor=arguments.factor, scope="server",
                    programs=programs))
                sessions[name] = [cluster.connect(node) for node in cluster]
        sessions["one server"] = [pq.Connection(stack.enter_context(plain.server()).dsn())]
        results: dict[str, list[list[float]]] = {name: [] for name in sessions}
        for number in range(WARMUP_ROUNDS + arguments.rounds):
            for name, nodes in sessions.items():
                results[name].append(time_commands(nodes[number % len(nodes)]))
    report(results)


if __name__ == "__main__":
    main()
