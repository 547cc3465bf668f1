#!/usr/bin/env python3
"""Compare nodedb with streaming replication, Galera and one server (`make bench`).

Without names or --only, the program runs the short form, which leaves out Galera and the single
server. test/bench/README.md describes the method and the workloads.
"""
import argparse
import datetime
import os
import signal
import subprocess
import sys
import tempfile
import time

sys.dont_write_bytecode = True
from suite import HERE, bulk, commits, distance, replay, throughput  # noqa: E402
from suite.hardware import Hardware, without_simulation  # noqa: E402
from suite.lab import KINDS, Lab, Measurement, Options  # noqa: E402
from suite.results import Results  # noqa: E402
import postgres  # noqa: E402

SHORT = (distance.ORM, throughput.TPCC, throughput.SYSBENCH, *throughput.PGBENCH)
# The most important measurements come first, because --minutes drops the last ones. Those that
# need the same server settings are next to each other, which saves restarts.
ALL = (*SHORT, *replay.BACKLOG, commits.SIZES, commits.CHECKPOINT, bulk.PAIR, commits.TURNSTILE,
       *replay.SLOW_READS, throughput.READS, *throughput.FURTHER, bulk.THREE)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter,
        epilog="measurements (* is in the short form):\n" + "\n".join(
            f" {'*' if m in SHORT else ' '}{m.name:<16}{m.description}" for m in ALL))
    add = parser.add_argument
    add("names", nargs="*", metavar="NAME", help="the measurements to run")
    add("--all", action="store_true", help="run all measurements")
    add("--only", metavar="TEXT", help="run the measurements whose description contains TEXT")
    add("--skip", action="append", default=[], metavar="NAME", help="leave out a measurement")
    add("--without", action="append", default=[], choices=[kind.name for kind in KINDS],
        metavar="SYSTEM", help="leave out nodedb, streaming, galera or plain")
    add("--seconds", type=int, default=3, help="the length of one run (default: 3)")
    add("--rounds", type=int, default=3, help="runs of each system (default: 3)")
    add("--minutes", type=float, help="start no measurement after this time")
    add("--scale", type=int, default=20, help="pgbench's scale (default: 20)")
    add("--rows", type=int, default=1000000, help="rows of a large statement (default: 1000000)")
    add("--set", action="append", default=[], metavar="NAME=VALUE", dest="settings",
        help="a setting for all PostgreSQL servers")
    add("--data", metavar="DIRECTORY", help="keep the servers' data here for the next run")
    add("--prepare", action="store_true", help="with --data: load the data, but measure nothing")
    add("--results", default=f"{postgres.BUILD}/bench.json", metavar="FILE",
        help="where results are written as they arrive (default: %(default)s)")
    add("--append", action="store_true", help="keep the other measurements in the results file")
    add("--output", default=f"{postgres.BUILD}/bench.txt", metavar="FILE",
        help="where the tables are written (default: %(default)s)")
    add("--account", default="-", metavar="TEXT",
        help="also print the tables of account.py whose name contains TEXT")
    arguments = parser.parse_args()
    for name in set(arguments.names + arguments.skip) - {m.name for m in ALL}:
        parser.error(f'there is no measurement "{name}"')
    if min(arguments.seconds, arguments.rounds, arguments.scale, arguments.rows) < 1:
        parser.error("--seconds, --rounds, --scale and --rows must be at least 1")
    if arguments.prepare and not arguments.data:
        parser.error("--prepare needs --data")
    if not (arguments.names or arguments.all or arguments.only is not None):
        arguments.names = [m.name for m in SHORT]
        arguments.without += ["galera", "plain"]
    if not select(arguments):
        parser.error("no measurement is selected")
    return arguments


def select(arguments: argparse.Namespace) -> list[Measurement]:
    return [m for m in ALL if (not arguments.names or m.name in arguments.names)
            and (arguments.only or "") in m.description and m.name not in arguments.skip]


def describe_conditions(options: Options, hardware: Hardware) -> str:
    return ", ".join([
        str(datetime.date.today()), f"PostgreSQL {postgres.MAJOR}", f"{os.cpu_count()} cores",
        f"an fsync takes {hardware.real_fsync_us() / 1000:.1f} ms",
        f"`--rounds {options.rounds} --seconds {options.seconds} --scale {options.scale}`",
        *(f"`{setting}`" for setting in options.settings)])


def run_measurements(arguments: argparse.Namespace, results: Results, scratch: str) -> None:
    options = Options(arguments.seconds, arguments.rounds, arguments.scale, arguments.rows,
                      arguments.without, arguments.settings, arguments.prepare)
    hardware = Hardware(scratch)
    lab = Lab(os.path.abspath(arguments.data or scratch), hardware, options, results,
              describe_conditions(options, hardware))
    selected, finished = select(arguments), False
    try:
        for number, measurement in enumerate(selected, 1):
            if arguments.minutes and time.monotonic() - lab.began > 60 * arguments.minutes:
                lab.say("out of time for: " + " ".join(m.name for m in selected[number - 1:]))
                break
            lab.say(f"[{number}/{len(selected)}] {measurement.name}: {measurement.description}")
            lab.measure(measurement)
        finished = True
    finally:
        lab.stop(kill=not (finished and arguments.data))
    lab.say("done")


def main() -> None:
    arguments = parse_arguments()
    results = Results(arguments.results)
    if arguments.append and os.path.exists(results.path):
        results.load()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with tempfile.TemporaryDirectory(prefix="nodedb-bench-") as scratch:
        os.chmod(scratch, 0o755)
        run_measurements(arguments, results, scratch)
    if not arguments.prepare:
        text = results.markdown()
        if arguments.account != "-":
            text += "\n" + subprocess.check_output(
                [os.path.join(HERE, "..", "account.py"), "--seconds=1",
                 f"--scale={arguments.scale}", f"--only={arguments.account}"], text=True,
                env=without_simulation())
        print("\n" + text, end="")
        os.makedirs(os.path.dirname(arguments.output) or ".", exist_ok=True)
        with open(arguments.output, "w", encoding="utf-8") as file:
            file.write(text)
    sys.exit(1 if results.failures() else 0)


if __name__ == "__main__":
    main()
