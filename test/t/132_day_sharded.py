#!/usr/bin/env python3
"""Soak test of a sharded cluster: six nodes in three zones, with a replication factor of 3.

An application works for an hour while nodes and zones stop, crash, freeze, return and are replaced.
No command moves a replica. The application reconnects if it loses its connection, and must see no
other error. Every acknowledged transaction must survive, and every read must be consistent. Its
queries are pushed down, and its rows reference a reference table, which it also changes.

Node 1 is never restarted, and the memory and open files of its processes must stay constant. That
is checked only in a run of full length, because its caches take long to fill.

Only `make test-long` runs this. NODEDB_DAY sets the duration in seconds (default 3600), and
HISTORY_SEED selects the nodes that fail.
"""
import collections
import itertools
import os
import random
import shutil
import threading
import time

from harness import Error, equal, long_program, main, poll, same_everywhere, setup, test
from leaks import WATCHED, is_flat, size
import pq
import replicas
from scenario import make

long_program()

FULL_SECONDS = 3600
SECONDS = float(os.environ.get("NODEDB_DAY", FULL_SECONDS))
SEED = int(os.environ.get("HISTORY_SEED", random.randrange(1 << 30)))
FACTOR = 3
GROUPS = range(2, 8)
CLIENTS = 4
TENANTS = 60
KINDS = 5  # the rows of the reference table
PAUSE_SECONDS = 0.1  # after each transaction
SESSION_TRANSACTIONS = 100  # so that the clients also use the nodes that have returned
LONGEST_PAUSE_SECONDS = 30
HEALING_SECONDS = 300
WINDOW_KEYS = 500000  # CERTIFIER_KEYS_MAX
LOST_CONNECTION = ("08", "57P01", "57P02")
ALL_TENANTS = "SELECT count(*), sum(balance) FROM account"
ONE_TENANT = ("SELECT balance - coalesce(sum(amount), 0) FROM account"
              " LEFT JOIN entry USING (tenant) WHERE tenant = %d GROUP BY balance")

setup(nodes=6, factor=FACTOR, init_options="data_groups => %d" % GROUPS[-1],
      conf=["nodedb.auto_rebalance = on", "nodedb.replace_after = 15s",
            "nodedb.rebalance_delay = 2s", "nodedb.log_keep = 64", "nodedb.log_cache = 8",
            "nodedb.segment_size = 16", "shared_buffers = 32MB"],
      tidy="any node may fall behind the log, and then needs a copy that discards other databases")

chance = random.Random(SEED)
zones = {1: "a", 2: "a", 3: "b", 4: "b", 5: "c", 6: "c"}
addresses = {}  # of the members, by node
current_event = "the start"


class Client(threading.Thread):
    """Runs single statements and READ COMMITTED transactions, and never retries one."""

    def __init__(self, number):
        super().__init__(daemon=True)
        self.number = number
        self.chance = random.Random(SEED + number)
        self.numbers = itertools.count(number, CLIENTS)
        self.acknowledged, self.unknown = set(), set()
        self.last_entry = None
        self.error_count = 0
        self.longest_pause = 0
        self.ends = False

    def note_error(self, *details):
        self.error_count += 1
        print("# error at %s, during %s: %r" % (time.strftime("%X"), current_event, details),
              flush=True)

    def write(self, session, tenant, *statements):
        number = next(self.numbers)
        self.unknown.add(number)
        for sql in statements:
            session.execute(sql.format(number=number, tenant=tenant, kind=number % KINDS))
        self.unknown.remove(number)
        self.acknowledged.add(number)
        self.last_entry = (tenant, number)

    def insert(self, session):
        self.write(session, self.chance.randrange(TENANTS),
                   "INSERT INTO entry VALUES ({tenant}, {number}, 0, {kind})")

    def transfer(self, session):
        first, second = sorted(self.chance.sample(range(TENANTS), 2))
        self.write(session, first, "BEGIN",
                   "UPDATE account SET balance = balance + 1 WHERE tenant = {tenant}",
                   "UPDATE account SET balance = balance - 1 WHERE tenant = %d" % second,
                   "INSERT INTO entry VALUES ({tenant}, {number}, 1, {kind}),"
                   " (%d, {number}, -1, {kind})" % second,
                   "COMMIT")

    def read_own_write(self, session):
        if self.last_entry and not session.execute(
                "SELECT FROM entry WHERE tenant = $1 AND number = $2", *self.last_entry):
            self.note_error("a read lacks an acknowledged row", self.last_entry)

    def read_all_tenants(self, session):
        if session.execute(ALL_TENANTS) != [(str(TENANTS), "0")]:
            self.note_error("a read is torn")

    def read_one_tenant(self, session):
        if session.execute(ONE_TENANT % self.chance.randrange(TENANTS)) != [("0",)]:
            self.note_error("a balance differs from its entries")

    def change_reference(self, session):
        session.execute("UPDATE kind SET changes = changes + 1 WHERE id = $1",
                        self.chance.randrange(KINDS))

    def choose_work(self):
        weights = {self.insert: 10, self.transfer: 10, self.read_own_write: 10,
                   self.read_all_tenants: 5, self.read_one_tenant: 5, self.change_reference: 1}
        return self.chance.choices(list(weights), weights.values())[0]

    def connect(self):
        """Try the nodes in random order, as a load balancer does."""
        while not self.ends:
            try:
                return pq.Connection(self.chance.choice(list(addresses.values())), 2)
            except (Error, OSError):
                time.sleep(PAUSE_SECONDS)
        return None

    def run(self):
        since = time.monotonic()
        for session in iter(self.connect, None):
            with session:
                try:
                    for _ in range(SESSION_TRANSACTIONS):
                        work = self.choose_work()
                        work(session)
                        self.longest_pause = max(self.longest_pause, time.monotonic() - since)
                        since = time.monotonic()
                        time.sleep(PAUSE_SECONDS)
                except Error as error:
                    stopped_in_commit = error.sqlstate == "40003" and "FATAL:" in str(error)
                    if not error.sqlstate.startswith(LOST_CONNECTION) and not stopped_in_commit:
                        self.note_error(work.__name__, str(error), error.detail)


def is_healed(c, down):
    """Whether all groups are complete and well spread on the nodes that are up."""
    states = {key: state for key, state in replicas.states(c, 1).items() if key[0] in GROUPS}
    if set(states.values()) != {"ready"} or any(node in down for _, node in states):
        return False
    loads = collections.Counter(node for _, node in states)
    return bool(down) or (len({(group, zones[node]) for group, node in states}) == len(states)
                          and all(loads[node] == FACTOR * len(GROUPS) // len(zones) for node in c))


def wait_until_healed(c, *down):
    poll("the cluster to heal", lambda: is_healed(c, down), HEALING_SECONDS, 0.5)


def start_again(c, *nodes):
    for node in nodes:
        c.start(node)
    c.wait_ready(HEALING_SECONDS)
    wait_until_healed(c)


def some_node(c):
    return chance.choice([node for node in c if node != 1])


def a_restart(c):
    node = some_node(c)
    c.stop(node)
    start_again(c, node)


def a_crash(c):
    node = some_node(c)
    c.kill(node)
    start_again(c, node)


def a_freeze(c):
    node = some_node(c)
    c.pause(node)
    try:
        time.sleep(chance.uniform(1, 8))
    finally:
        c.resume(node)
    start_again(c)


def a_long_outage(c):
    node = some_node(c)
    c.kill(node)
    wait_until_healed(c, node)
    start_again(c, node)


def a_zone_outage(c):
    zone = chance.choice("bc")
    nodes = [node for node in c if zones[node] == zone]
    for node in nodes:
        c.kill(node)
    wait_until_healed(c, *nodes)
    start_again(c, *nodes)


def set_zone(c, node):
    c.execute(node, "ALTER SYSTEM SET nodedb.zone = '%s'" % zones[node])
    c.execute(node, "SELECT pg_reload_conf()")


def a_replacement(c):
    """A server is lost for good, and a new one joins after its replicas have been replaced."""
    lost, new = some_node(c), c.new_server()
    c.kill(lost)
    wait_until_healed(c, lost)
    c.execute(1, "SELECT nodedb.remove_node(nodedb.node_id($1))", "node%d" % lost)
    del addresses[lost]
    shutil.rmtree(c.servers.pop(lost).dir)
    zones[new] = zones.pop(lost)
    set_zone(c, new)
    c.join(new)
    addresses[new] = c.dsn(new)
    start_again(c)


def run_events(c, sizes):
    global current_event
    deadline = time.monotonic() + SECONDS
    while time.monotonic() < deadline:
        for event in (a_restart, a_crash, a_freeze, a_long_outage, a_zone_outage, a_replacement):
            current_event, began = event.__name__, time.monotonic()
            event(c)
            print("# %s (%.0f s)" % (current_event, time.monotonic() - began), flush=True)
        for process in WATCHED:
            sizes[process].append(size(c, process))
        print("# MB:", {process: sizes[process][-1].megabytes for process in WATCHED}, flush=True)


def fill_certifiers(c):
    """The clients would take hours to fill the windows, whose growth would look like a leak."""
    names = ["key%d" % i for i in range(10)]
    rows = 500 * len(GROUPS)  # within nodedb.bulk_keys
    make(c, "CREATE TABLE filler (tenant int, %s)"
         % ", ".join(f"{name} int DEFAULT 0, UNIQUE (tenant, {name})" for name in names),
         "SELECT nodedb.create_distributed_table('filler', 'tenant', colocate_with => 'account')")
    for first in range(0, WINDOW_KEYS * len(GROUPS) // len(names), rows):
        c.execute(1, f"INSERT INTO filler SELECT generate_series({first + 1}, {first + rows})")
    make(c, "DROP TABLE filler")


def check_pushdown(c):
    for queries in ([ALL_TENANTS], [ONE_TENANT % tenant for tenant in range(TENANTS)]):
        plans = [line for sql in queries for line, in c.execute(1, "EXPLAIN " + sql)]
        equal(any("Pushdown" in line for line in plans), True, "pushdown of " + queries[0])


def check_data(c, clients):
    same_everywhere(c, "account", "entry", "kind")
    replicas.check_stored(c)
    stored = {int(number) for number, in c.execute(1, "SELECT number FROM entry")}
    acknowledged = set().union(*(client.acknowledged for client in clients))
    equal(acknowledged - stored, set(), "acknowledged but lost")
    equal(stored.difference(acknowledged, *(client.unknown for client in clients)), set())
    equal(c.execute(1, "SELECT tenant FROM account LEFT JOIN entry USING (tenant)"
                    " GROUP BY tenant, balance HAVING coalesce(sum(amount), 0) <> balance"), [])
    print("# %d transactions wrote; longest pauses %s s"
          % (len(stored), ", ".join("%.1f" % client.longest_pause for client in clients)))


@test
def nodes_come_and_go(c):
    print("HISTORY_SEED=%d" % SEED, flush=True)
    for node in c:
        set_zone(c, node)
        addresses[node] = c.dsn(node)
    make(c, "CREATE TABLE account (tenant int PRIMARY KEY, balance int)",
         "CREATE TABLE kind (id int PRIMARY KEY, changes int)",
         "SELECT nodedb.create_reference_table('kind')",
         "INSERT INTO kind SELECT generate_series(0, %d), 0" % (KINDS - 1),
         "CREATE TABLE entry (tenant int, number int, amount int, kind int REFERENCES kind,"
         " PRIMARY KEY (tenant, number))",
         "SELECT nodedb.create_distributed_table('account', 'tenant', %d)" % len(GROUPS),
         "SELECT nodedb.create_distributed_table('entry', 'tenant', colocate_with => 'account')",
         "INSERT INTO account SELECT generate_series(0, %d), 0" % (TENANTS - 1))
    if SECONDS >= FULL_SECONDS:
        fill_certifiers(c)
    clients = [Client(number) for number in range(CLIENTS)]
    sizes = collections.defaultdict(list)
    for client in clients:
        client.start()
    try:
        wait_until_healed(c)
        check_pushdown(c)
        run_events(c, sizes)
    finally:
        for client in clients:
            client.ends = True
        for client in clients:
            client.join(HEALING_SECONDS)
    equal([client.number for client in clients if client.is_alive()], [], "clients that hang")
    check_data(c, clients)
    equal(sum(client.error_count for client in clients), 0, "errors")
    equal(max(client.longest_pause for client in clients) < LONGEST_PAUSE_SECONDS, True, "pauses")
    for process in WATCHED if SECONDS >= FULL_SECONDS else ():
        is_flat(process, sizes[process])


main()
