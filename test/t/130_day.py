#!/usr/bin/env python3
"""Soak test: clients write for an hour while an administrator performs one operation after another.

Every acknowledged write must survive, the replicas must be equal, and no client may be unable to
write for longer than a failover. Node 1 is not restarted until the last minutes, and the memory and
open files of its processes must stay constant.

Only `make test-long` runs this. NODEDB_DAY sets the duration in seconds (default 3600). In a much
shorter run the certifier's window does not fill, so the raft worker is still growing at the end.
"""
import itertools
import os
import shutil
import subprocess
import threading
import time

from harness import PACE, Error, equal, long_program, main, poll, same_everywhere, setup, test
import certificates
from cluster import BIN, free_ports
from leaks import WATCHED, is_flat, size
import pq

long_program()

SECONDS = float(os.environ.get("NODEDB_DAY", "3600"))
CLIENTS = 4
FAIL_OVER = 20          # seconds, on a machine that runs all nodes and other tests besides
NODEDB_NODE = os.path.join(os.path.dirname(os.path.realpath(__file__)),
                           "..", "..", "src", "tools", "nodedb_node")

PAUSE = SECONDS / 900   # between two things that the administrator does
SPARED = 0.9            # of the time node 1 runs through

setup(nodes=3, conf=["nodedb.log_keep = 64", "nodedb.log_cache = 8", "nodedb.segment_size = 16",
                     "nodedb.compare_rate = 4MB", *certificates.make(400)],
      tidy="any node may fall behind the log, and then needs a copy that discards other databases")


class Client(threading.Thread):
    """Writes its own rows one at a time, and switches to another node when it is disconnected."""

    def __init__(self, c, number):
        super().__init__(daemon=True)
        self.cluster, self.number = c, number
        self.done, self.open = set(), set()     # acknowledged; perhaps
        self.longest, self.ends = 0, False
        self.strange = []

    def sessions(self):
        """One after the other, of all nodes in turn."""
        for turn in itertools.count(self.number):
            servers = list(self.cluster.servers.values())
            try:
                with pq.Connection(servers[turn % len(servers)].dsn(), 10) as session:
                    yield session
            except (Error, OSError):
                time.sleep(0.05)
            if self.ends:
                return

    def read(self, session, row):
        """What it has written: as an application would, then as monitoring."""
        self.open.add(row)                      # should this fail, the INSERT comes again
        for level in ("bounded", "strong"):
            session.execute("SET nodedb.read_consistency = " + level)
            if not session.execute("SELECT 1 FROM written WHERE client = $1 AND row = $2",
                                   self.number, row):
                self.strange.append("a %s read lacks row %d" % (level, row))
        session.execute("SELECT * FROM nodedb.health, nodedb.metrics, nodedb.status()")

    def run(self):
        row, since = 0, time.monotonic()
        for session in self.sessions():
            while not self.ends:
                try:
                    session.execute("INSERT INTO written VALUES ($1, $2)", self.number, row)
                    self.done.add(row)
                    if row % 100 == 0:
                        self.read(session, row)
                except Error as error:
                    if error.sqlstate == "23505" and row in self.open:
                        self.done.add(row)              # it was committed
                    elif error.sqlstate in ("40001", "40P01"):
                        continue
                    elif error.sqlstate[:2] in ("08", "57") or error.sqlstate == "40003":
                        self.open.add(row)
                        break                           # the next session asks again
                    else:
                        self.strange.append(str(error))
                        return
                self.longest = max(self.longest, time.monotonic() - since)
                row, since = row + 1, time.monotonic()
                time.sleep(PACE)


def node(c, i, *words):
    server = c.servers[i]
    subprocess.run([NODEDB_NODE, *words, "--", "-h", "127.0.0.1", "-p", str(server.port),
                    "-U", "postgres"], check=True, timeout=300, stdout=subprocess.DEVNULL,
                   env=dict(os.environ, PATH=BIN + ":" + os.environ["PATH"]))


def id_of(c, i):
    return int(c.value(1, "SELECT node_id FROM nodedb.nodes WHERE name = $1", "node%d" % i))


def others(c):
    return [i for i in c if i != 1]


def restarts(c, nodes=None):
    for i in nodes or others(c):
        node(c, i, "drain", "--wait", "120")
        c.restart(i)
        c.wait_ready()


def new_address(c, i):
    server = c.servers[i]
    server.listen = free_ports(1, {s.listen for s in c.servers.values()})[0]
    server.configure("nodedb.listen = '127.0.0.1:%d'" % server.listen)


def moves(c):
    for i in others(c):
        new_address(c, i)
        restarts(c, [i])


def all_move_at_once(c):
    for i in c:
        new_address(c, i)
    for i in c:
        c.servers[i].configure("nodedb.addresses = '127.0.0.1:%d'" % c.servers[1].listen)
        c.stop(i)
    for i in c:
        c.start(i)
    c.wait_ready()


def a_crash(c):
    victim = others(c)[0]
    c.lead(1, victim)
    c.kill(victim)
    poll("another leader", lambda: c.leader() != victim)
    c.start(victim)
    c.wait_ready()


def a_replacement(c):
    """A server is lost for good."""
    lost, seed = others(c)[0], c.servers[1]
    replaced, new = id_of(c, lost), c.new_server()
    c.kill(lost)
    shutil.rmtree(c.servers.pop(lost).dir)
    with c.connect(new) as session:
        session.execute("SELECT nodedb.join_cluster($1, $2, name => $3, replaces => $4)",
                        "%s:%d" % (seed.host, seed.listen), c.token, "node%d" % new, replaced)
    poll("three nodes", lambda: c.value(1, "SELECT count(*) FROM nodedb.nodes") == "3", 300)
    c.wait_ready()


def leaders(c):
    for i in c:
        c.execute(1, "SELECT nodedb.transfer_leadership(1, $1)", id_of(c, i))
    c.execute(others(c)[0], "SELECT nodedb.balance_leadership()")


def names_and_keys(c):
    c.execute(others(c)[0], "SELECT nodedb.rename_node(1, 'south')")
    c.execute(1, "SELECT nodedb.rename_node(1, 'node1')")
    c.token = c.value(others(c)[1], "SELECT nodedb.rotate_token()")
    certificates.renew(400)


def a_guest(c):
    """A fourth node comes, learns, votes, and goes."""
    c.execute(1, "SELECT nodedb.set_voters(3)")
    i = c.new_server()
    c.join(i)
    c.execute(others(c)[0], "SELECT nodedb.set_voters(NULL)")
    c.wait_ready()
    c.execute(1, "SELECT nodedb.decommission_node($1)", id_of(c, i))
    c.stop(i)
    shutil.rmtree(c.servers.pop(i).dir)


def schema_and_tables(c):
    c.execute(others(c)[0], "ALTER TABLE written ADD COLUMN IF NOT EXISTS note text")
    c.execute(others(c)[1], "ALTER TABLE written DROP COLUMN note")
    for i in c:
        c.execute(i, "VACUUM written")
    c.execute(1, "SELECT nodedb.compare_tables()")


def do(c, *events):
    for event in events:
        print("# %s" % event.__name__, flush=True)
        event(c)
        time.sleep(PAUSE)


@test
def a_day_in_the_life(c):
    c.execute(1, "CREATE TABLE written (client int, row int, PRIMARY KEY (client, row))")
    clients = [Client(c, number) for number in range(CLIENTS)]
    for client in clients:
        client.start()
    began, sizes = time.monotonic(), {process: [] for process in WATCHED}
    try:
        while len(sizes["applier"]) < 2 or time.monotonic() < began + SPARED * SECONDS:
            do(c, leaders, restarts, a_crash, names_and_keys, a_guest, moves, a_replacement,
               schema_and_tables)
            for process in WATCHED:
                sizes[process].append(size(c, process))
        do(c, all_move_at_once)
        while time.monotonic() < began + SECONDS:
            restarts(c, list(c))
            do(c, leaders)
    finally:
        for client in clients:
            client.ends = True
        for client in clients:
            client.join(60)
    same_everywhere(c, "written")
    there = {(int(a), int(b)) for a, b in c.execute(1, "SELECT client, row FROM written")}
    for client in clients:
        acknowledged = {(client.number, row) for row in client.done}
        equal(acknowledged - there, set(), "acknowledged and not there")
    equal(len(there) - sum(len(client.done) for client in clients) <= CLIENTS, True, "invented")
    print("# %d rows; longest pauses %s s"
          % (len(there), ", ".join("%.1f" % client.longest for client in clients)))
    for client in clients:
        equal(client.strange, [], "errors that a client cannot go on from")
        equal(client.longest < FAIL_OVER, True, "longest pause: %.1f s" % client.longest)
    for process in WATCHED:
        is_flat(process, sizes[process])
    equal(c.execute(1, "SELECT to_jsonb(d) FROM nodedb.differences d"), [], "found to differ")


main()
