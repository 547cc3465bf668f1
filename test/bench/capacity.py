#!/usr/bin/python3
"""Estimate from CPU time how many plain servers a cluster equals (`make bench-scale`).

README.md has the method. Run this as root, because it changes priorities, and on an idle machine.
The interpreter is the system's, because that one finds Debian's matplotlib.
"""
import argparse
import contextlib
import os
import statistics
import sys
import tempfile
from typing import Callable, Counter, Iterator

sys.dont_write_bytecode = True
from growth import chart, simulation, sites  # noqa: E402
from growth.load import SERIAL_KINDS, Load, Sample  # noqa: E402
from suite.results import markdown_table  # noqa: E402
from suite.systems import Plain, Streaming  # noqa: E402
import postgres  # noqa: E402

WARM_UP = 8 * sites.SHARDS  # transactions of a client, after which it has used nearly all shards
PRIVATE_MB_MAX = 256


def median(load: Load, figure: Callable[[Sample], float]) -> float:
    return statistics.median(map(figure, load.samples))


def all_nodes(sample: Sample) -> float:
    return sum(sample.costs("node").values())


def busiest_node(sample: Sample) -> float:
    return max(sample.costs("node").values())


def busiest_serial_thread(sample: Sample) -> float:
    return max(sample.costs("tid", SERIAL_KINDS).values())


def servers_equaled(cluster: Load, control: Load) -> list[float]:
    """Return one estimate for each round."""
    return [all_nodes(plain) / busiest_node(sample)
            for sample, plain in zip(cluster.samples, control.samples)]


@contextlib.contextmanager
def warmed_up(loads: list[Load], name: str, options: argparse.Namespace) -> Iterator[None]:
    with contextlib.ExitStack() as stack:
        for load in loads:
            print(f"{name}: warming up {len(load.servers)} servers", file=sys.stderr)
            stack.enter_context(load.connected(sites.SCRIPTS[name], options.clients, WARM_UP))
        yield


def run_rounds(loads: list[Load], options: argparse.Namespace, saturated: bool = False) -> None:
    for number in range(1, options.rounds + 1):
        print(f"round {number} of {options.rounds}", file=sys.stderr)
        for load in loads:
            load.take_turn(options.seconds, saturated)
    if max(sample.private_mb for load in loads for sample in load.samples) > PRIVATE_MB_MAX:
        sys.exit(f"a process has used more than {PRIVATE_MB_MAX} MB of private memory")


def describe(cluster: Load, control: Load, requests: Counter[str]) -> dict[str, str]:
    def of_kind(kind: str) -> float:
        return median(cluster, lambda sample: sample.costs("kind")[kind])

    equaled = servers_equaled(cluster, control)
    skew = median(cluster, lambda s: busiest_node(s) * len(cluster.servers) / all_nodes(s))
    microseconds = {
        "The control": median(control, all_nodes),
        "All nodes": median(cluster, all_nodes),
        "Their backends": of_kind("backend"),
        "Their branches": of_kind("branch"),
        "Their raft workers": of_kind("raft worker"),
        "Their appliers": of_kind("applier"),
        "The busiest node": median(cluster, busiest_node),
        "The busiest raft worker": median(cluster, busiest_serial_thread)}
    return {"Plain servers equaled (range of the rounds)":
            f"{statistics.median(equaled):.2f} ({min(equaled):.2f} to {max(equaled):.2f})",
            "The busiest node, relative to the average": f"{skew:.2f}",
            **{f"{title}, µs": f"{value:,.0f}" for title, value in microseconds.items()},
            "Remote requests through raft workers":
            f"{requests['relayed'] / requests['remote']:.0%}" if requests["remote"] else "",
            "Private memory of the largest process, MB":
            f"{max(sample.private_mb for sample in cluster.samples):.0f}"}


def compare_with_control(cluster: Load, control: Load, name: str,
                         options: argparse.Namespace) -> dict[str, str]:
    """Only these two take turns, because a cluster's idle branches exit."""
    with warmed_up([control, cluster], name, options):
        before = sites.count_requests(cluster.servers)
        run_rounds([cluster, control], options)
    return describe(cluster, control, sites.count_requests(cluster.servers) - before)


def print_table(name: str, columns: dict[int, dict[str, str]]) -> None:
    rows = [[title, *(column[title] for column in columns.values())]
            for title in next(iter(columns.values()))]
    print(markdown_table([f"For each {name}", *(f"{count} nodes" for count in columns)], rows),
          end="\n\n")


def compare_leaders(leader: Load, primary: Load, options: argparse.Namespace) -> None:
    with warmed_up([leader, primary], "write", options):
        run_rounds([leader, primary], options, saturated=True)
    ours, theirs = (median(load, busiest_serial_thread) for load in (leader, primary))
    print(f"With {options.clients} clients at the leader, the busiest raft worker takes {ours:.0f}"
          f" µs for a write, {ours / theirs:.2f} times a WAL sender's {theirs:.0f} µs. Its node"
          f" takes {median(leader, busiest_node):.0f} µs.\n", flush=True)


def measure_sequence_holder(followers: Load, options: argparse.Namespace) -> None:
    """The last server of this load is the leader, which has no clients."""
    with followers.connected("SELECT nextval('event_id_seq')", options.clients, WARM_UP):
        run_rounds([followers], options, saturated=True)
    cost = median(followers, lambda sample: sample.costs("node")[followers.entry_count])
    print(f"The holder of a sequence takes {cost:.1f} µs for another node's nextval().\n")


def measure(options: argparse.Namespace) -> chart.Capacity:
    capacity: chart.Capacity = {name: {} for name in sites.SCRIPTS}
    tables: dict[str, dict[int, dict[str, str]]] = {name: {} for name in sites.SCRIPTS}
    with contextlib.ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="nodedb-capacity-"))
        os.chmod(folder, 0o755)
        hardware = sites.real_hardware(folder)
        plain = [stack.enter_context(sites.postgresql(Plain(f"{folder}/plain{i}", hardware)))[0]
                 for i in range(max(options.nodes))]
        for count in options.nodes:
            print(f"starting {count} nodes", file=sys.stderr)
            with sites.nodedb(count) as servers:
                for name in sites.SCRIPTS:
                    pair = Load(servers, count), Load(plain[:count], count)
                    tables[name][count] = compare_with_control(*pair, name, options)
                    capacity[name][count] = servers_equaled(*pair)
                if count == sites.FACTOR:
                    with sites.postgresql(Streaming(f"{folder}/streaming", hardware)) as streaming:
                        compare_leaders(Load(servers, 1), Load(streaming, 1), options)
                    measure_sequence_holder(Load(servers[::-1], count - 1), options)
    for name, columns in tables.items():
        print_table(name, columns)
    return capacity


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--nodes", type=int, nargs="+", default=[3, 6, 9])
    parser.add_argument("--clients", type=int, default=32, help="on each node")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=3, help="of each sample")
    parser.add_argument("--chart", default=f"{postgres.BUILD}/capacity.svg", metavar="FILE")
    options = parser.parse_args()
    if os.geteuid() != 0:
        parser.error("this benchmark must run as root")
    messages = simulation.count_messages()
    print(simulation.table(messages), end="\n\n", flush=True)
    chart.draw(measure(options), messages, options.chart)
    print("The chart is in", options.chart)


if __name__ == "__main__":
    main()
