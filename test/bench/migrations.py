#!/usr/bin/env python3
"""Measure how migrations and maintenance affect other work, next to one server without nodedb.

pauses     Each command runs on node 1. A client on every node meanwhile updates and reads a row of
           another table. The figure is the longest of these statements, from the start of the
           command until all nodes have applied it.
databases  Three clients each run ten migrations in a database of their own, on different nodes. A
           migration is a transaction that changes the schema, works for 0.2 s and changes rows.
schema     One client installs a schema of 600 statements, each in its own transaction.
restore    pg_restore -j 4 restores eight tables of one row. A function in a constraint and in an
           index sleeps, so that each load and each build takes a second on any machine. The
           figures are the most loads, and the most builds, that were in that function at once.

The systems take turns. The cluster has scope `server` and default settings, except that
max_locks_per_transaction is raised on all servers so that one command can drop many tables.
"""
import argparse
import concurrent.futures
import contextlib
import dataclasses
import os
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator

sys.dont_write_bytecode = True
sys.path.insert(0, os.path.join(os.path.dirname(os.path.realpath(__file__)), "..", "lib"))
import plain  # noqa: E402
import pq  # noqa: E402
import replicas  # noqa: E402
from cluster import BIN, Cluster  # noqa: E402

COMMAND_SECONDS = 3600
REST_SECONDS = 0.01  # of a bystander between two statements
SAMPLE_SECONDS = 0.1
MIGRATIONS = 10
RESTORED_TABLES = 8
CREATED_AT_ONCE = 100  # tables

COMMANDS = (
    ("No command", "SELECT pg_sleep(1)"),
    ("Rewrite", "ALTER TABLE big ALTER n TYPE bigint"),
    ("Rewrite that ships its rows", "ALTER TABLE big ADD drawn float DEFAULT random()"),
    ("CREATE INDEX", "CREATE INDEX ON big (note)"),
    ("CREATE INDEX CONCURRENTLY", "CREATE UNIQUE INDEX CONCURRENTLY ON big (n)"),
    ("ADD UNIQUE", "ALTER TABLE big ADD UNIQUE (n, id)"),
    ("VALIDATE CONSTRAINT", "ALTER TABLE big VALIDATE CONSTRAINT has_note"),
    ("REINDEX", "REINDEX TABLE big"),
    ("CLUSTER", "CLUSTER big USING big_pkey"),
    ("VACUUM FULL", "VACUUM FULL big"),
    ("REFRESH", "REFRESH MATERIALIZED VIEW summary"),
    ("CREATE DATABASE", "CREATE DATABASE copied TEMPLATE filled"),
    ("Dropping many tables", "DROP SCHEMA many CASCADE"),
)
# A write to the table used to make the applier wait for these commands.
WITH_WRITER = ("REINDEX", "CLUSTER", "VACUUM FULL")

SLOW_FUNCTION = """CREATE FUNCTION slow(int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN
    IF current_database() = 'restored' THEN PERFORM pg_sleep(1); END IF; RETURN $1; END $$"""
WORKING = """SELECT count(*) FILTER (WHERE query ~ 'COPY '),
        count(*) FILTER (WHERE query ~ 'CREATE INDEX ')
    FROM pg_stat_activity
    WHERE datname = 'restored' AND backend_type = 'client backend' AND wait_event = 'PgSleep'"""


def execute(session: pq.Connection, statement: str) -> None:
    session.send(statement)
    session.result(COMMAND_SECONDS)


@dataclasses.dataclass
class System:
    """A cluster, or one server that stands for all its nodes."""
    name: str
    dsn: Callable[[int, str | None], str]
    nodes: list[int]
    settle: Callable[[], None]

    def connect(self, node: int = 1, database: str | None = None) -> pq.Connection:
        return pq.Connection(self.dsn(node, database), COMMAND_SECONDS)

    def run(self, *commands: str, node: int = 1, database: str | None = None) -> None:
        with self.connect(node, database) as session:
            for command in commands:
                execute(session, command)


def timed(work: Callable[[], object]) -> float:
    began = time.perf_counter()
    work()
    return time.perf_counter() - began


def filled_table(name: str, rows: int) -> tuple[str, str]:
    return (f"CREATE TABLE {name} (id int PRIMARY KEY, n int, note text)",
            f"INSERT INTO {name} SELECT g, g, md5(g::text) FROM generate_series(1, {rows}) g")


# ---- pauses ----

@contextlib.contextmanager
def clients(system: System, scripts: list[tuple[int, list[str]]]) -> Iterator[list[float]]:
    """Repeat each script on its node during the block. The list gets each statement's seconds."""
    seconds: list[float] = []
    is_over = threading.Event()

    def repeat(session: pq.Connection, statements: list[str]) -> None:
        while not is_over.is_set():
            for statement in statements:
                seconds.append(timed(lambda: execute(session, statement)))
                time.sleep(REST_SECONDS)

    with contextlib.ExitStack() as stack, concurrent.futures.ThreadPoolExecutor(8) as pool:
        sessions = [stack.enter_context(system.connect(node)) for node, _ in scripts]
        running = [pool.submit(repeat, session, statements)
                   for session, (_, statements) in zip(sessions, scripts)]
        try:
            yield seconds
        finally:
            is_over.set()
        for client in running:
            client.result()  # a failed statement fails the benchmark


def load_for_pauses(system: System, options: argparse.Namespace) -> None:
    system.run(*filled_table("big", options.rows), *filled_table("small", len(system.nodes)),
               "ALTER TABLE big ADD CONSTRAINT has_note CHECK (md5(note) <> '') NOT VALID",
               "CREATE MATERIALIZED VIEW summary AS SELECT id, note FROM big WITH NO DATA",
               "CREATE DATABASE filled", "CREATE SCHEMA many")
    system.run(*filled_table("big", options.rows), database="filled")
    tables = [f"CREATE TABLE many.t{i} (id int)" for i in range(options.tables)]
    system.run(*(";".join(tables[first:first + CREATED_AT_ONCE])
                 for first in range(0, len(tables), CREATED_AT_ONCE)))
    system.settle()


def measure_pause(system: System, title: str, command: str) -> str:
    bystanders = [(node, [f"UPDATE small SET n = n + 1 WHERE id = {node}",
                          f"SELECT n FROM small WHERE id = {node}"]) for node in system.nodes]
    writers = [(2, ["UPDATE big SET note = note WHERE id = 1"])] if title in WITH_WRITER else []
    with clients(system, bystanders) as seconds, clients(system, writers):
        duration = timed(lambda: system.run(command))
        system.settle()
    return f"{max(seconds) * 1000:.0f} ms | {duration:.1f} s"


def report_pauses(systems: list[System], options: argparse.Namespace) -> None:
    for system in systems:
        load_for_pauses(system, options)
    print(f"\n{options.rows:,} rows, and {options.tables:,} tables to drop\n")
    print("| Command |" + "".join(f" Longest unrelated statement, {system.name} | Duration |"
                                  for system in systems))
    print("|---|" + "---|---|" * len(systems))
    for title, command in COMMANDS:
        if title not in options.commands:
            continue
        cells = " | ".join(measure_pause(system, title, command) for system in systems)
        print(f"| {title} | {cells} |", flush=True)


# ---- durations ----

def report_ratio(title: str, seconds: list[float]) -> None:
    print(f"\n{title}: {seconds[0]:.1f} s, {seconds[0] / seconds[1]:.2f} times one server",
          flush=True)


def time_databases(system: System) -> float:
    def migrate(node: int) -> None:
        system.run(*(f"""BEGIN; CREATE TABLE step_{i} (id int PRIMARY KEY); SELECT pg_sleep(0.2);
                     INSERT INTO step_{i} VALUES (1); COMMIT""" for i in range(MIGRATIONS)),
                   node=node, database=f"migrated_{node}")

    nodes = system.nodes[:3]
    system.run(*(f"CREATE DATABASE migrated_{node}" for node in nodes))
    system.settle()
    with concurrent.futures.ThreadPoolExecutor(len(nodes)) as pool:
        return timed(lambda: list(pool.map(migrate, nodes)))


def report_databases(systems: list[System], _: argparse.Namespace) -> None:
    report_ratio("Migrations in three databases at once", list(map(time_databases, systems)))


def schema_statements(count: int) -> list[str]:
    statements = []
    for i in range(count // 6):
        statements += [
            f"CREATE TABLE app_{i} (id serial PRIMARY KEY, parent int, name text NOT NULL)",
            f"ALTER TABLE app_{i} ADD created timestamptz",
            f"CREATE INDEX ON app_{i} (parent)",
            f"ALTER TABLE app_{i} ADD UNIQUE (name)",
            f"ALTER TABLE app_{i} ADD FOREIGN KEY (parent) REFERENCES app_{i // 2}",
            f"COMMENT ON TABLE app_{i} IS 'Table {i}'"]
    return statements


def report_schema(systems: list[System], options: argparse.Namespace) -> None:
    statements = schema_statements(options.statements)
    report_ratio(f"A schema of {len(statements)} statements",
                 [timed(lambda: system.run(*statements)) for system in systems])


# ---- pg_restore ----

def measure_restore(system: System, archive: str) -> str:
    system.run("CREATE DATABASE restored")
    loads = builds = 0
    with system.connect() as observer:
        began = time.perf_counter()
        with subprocess.Popen([os.path.join(BIN, "pg_restore"), "-j", "4", "--exit-on-error",
                               "-d", system.dsn(1, "restored"), archive]) as restore:
            while restore.poll() is None:
                loading, building = map(int, observer.execute(WORKING)[0])
                loads, builds = max(loads, loading), max(builds, building)
                time.sleep(SAMPLE_SECONDS)
    if restore.returncode != 0:
        raise RuntimeError("pg_restore failed")
    return f"{loads} loads and {builds} index builds at once, {time.perf_counter() - began:.1f} s"


def report_restore(systems: list[System], _: argparse.Namespace) -> None:
    source = systems[-1]
    source.run("CREATE DATABASE dumped")
    source.run(SLOW_FUNCTION, database="dumped")
    for i in range(RESTORED_TABLES):
        source.run(f"CREATE TABLE restored_{i} (id int PRIMARY KEY CHECK (slow(id) > 0))",
                   f"INSERT INTO restored_{i} VALUES (1)",
                   f"CREATE INDEX ON restored_{i} (slow(id))", database="dumped")
    with tempfile.NamedTemporaryFile() as archive:
        subprocess.run([os.path.join(BIN, "pg_dump"), "-Fc", "-f", archive.name,
                        source.dsn(1, "dumped")], check=True)
        print()
        for system in systems:
            print(f"pg_restore -j 4, {system.name}: {measure_restore(system, archive.name)}")


MEASUREMENTS = {"pauses": report_pauses, "databases": report_databases, "schema": report_schema,
                "restore": report_restore}


def make_cluster(layout: str, conf: list[str]) -> Cluster:
    if layout == "one":
        return Cluster(conf=conf, scope="server", init_options="")
    conf = conf + ["nodedb.default_data_group = 0"]  # spreads new tables over the groups
    if layout == "groups":
        return Cluster(conf=conf, scope="server", init_options="data_groups => 4")
    return Cluster(nodes=4, factor=3, conf=conf, scope="server", init_options="")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--layout", choices=("one", "groups", "factor"), default="one",
                        help="three nodes with one data group or with four, or four nodes with a "
                        "replication factor of 3")
    parser.add_argument("--rows", type=int, default=50000)
    parser.add_argument("--tables", type=int, default=1000, help="how many one command drops")
    parser.add_argument("--statements", type=int, default=600, help="the size of the schema")
    parser.add_argument("--only", nargs="+", choices=MEASUREMENTS, default=list(MEASUREMENTS))
    titles = [title for title, _ in COMMANDS]
    parser.add_argument("--commands", nargs="+", choices=titles, default=titles, metavar="TITLE",
                        help="the commands of `pauses`: " + ", ".join(titles))
    options = parser.parse_args()
    conf = [f"max_locks_per_transaction = {64 + options.tables // 10}"]
    with make_cluster(options.layout, conf) as c, plain.server(c, conf) as server:
        if c.factor:
            replicas.wait_settled(c)
        systems = [System("nodedb", c.dsn, list(c), lambda: c.wait_caught_up(COMMAND_SECONDS)),
                   System("one server", lambda _, database: server.dsn(database), list(c),
                          lambda: None)]
        for name in options.only:
            MEASUREMENTS[name](systems, options)


if __name__ == "__main__":
    main()
