"""Run the real programs with the configurations in docs/connecting.md, and inject faults.

The cluster must use network namespaces, so that its nodes have the ports that the page shows.
Only addresses, listening ports and file names are replaced, and on request the timeouts.
A client is a function that commits one transaction and returns the number of the node that ran it.
"""
import concurrent.futures
import contextlib
import itertools
import os
import re
import shutil
import socket
import subprocess
import sys
import threading

HERE = os.path.dirname(os.path.realpath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "apps"))
from cluster import as_postgres, free_ports, poll, run  # noqa: E402
import endpoints  # noqa: E402
import pq  # noqa: E402
import prerequisites  # noqa: E402

PASSWORD = "secret"
SCHEMA = """
    CREATE ROLE app LOGIN PASSWORD '%s';
    CREATE TABLE visit (id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
                        node inet DEFAULT inet_server_addr());
    GRANT ALL ON visit TO app""" % PASSWORD
VISIT = "INSERT INTO visit DEFAULT VALUES RETURNING host(node)"
UNUSED_MAC = "02:00:00:00:00:99"
FAILURES = (pq.Error, TimeoutError)


def blocks(language):
    """Return the page's fenced blocks in this language."""
    with open(os.path.join(HERE, "..", "..", "docs", "connecting.md"), encoding="utf-8") as file:
        found = re.findall(r"^```%s\n(.*?)^```" % re.escape(language), file.read(), re.M | re.S)
    assert found, language
    return found


def substitute(text, replacements):
    for old, new in replacements.items():
        assert old in text, old
        text = text.replace(old, new)
    return text


def node_number(address):
    return int(address.rsplit(".", 1)[1])


class Programs:
    """HAProxy, PgBouncer and a JVM in front of a cluster. stop() ends them.

    patient: lengthen the timeouts that an overloaded machine could exceed without any fault.
    seconds: how long a client waits for the answer to a statement.
    """

    def __init__(self, c, patient, seconds):
        self.c, self.patient, self.seconds = c, patient, seconds
        self._processes = []
        self._answers, self._numbers, self._lock = {}, itertools.count(), threading.Lock()
        self.ports = dict(zip(("haproxy", "leader", "pooler", "pgbouncer"), free_ports(4)))
        self.conninfo = self.adapt(" ".join(blocks("conninfo")[0].split()),
                                   {"connect_timeout=1": "connect_timeout=5"})

    def start(self):
        """Raises prerequisites.Unavailable if a program is missing."""
        haproxy = prerequisites.haproxy()
        pgbouncer = prerequisites.debian_packages("pgbouncer") + "/usr/sbin/pgbouncer"
        prerequisites.require("PgBouncer", pgbouncer, "--version")
        jars = prerequisites.debian_packages("libpostgresql-jdbc-java", "libhikaricp-java",
                                             "libslf4j-java") + "/usr/share/java/"
        prerequisites.require("A Java compiler", "javac", "-version")
        for i in self.c:
            self.c.servers[i].configure(blocks("postgresql.conf")[0])
        endpoints.enable(self.c)
        self.c.execute(1, SCHEMA)
        self.c.wait_caught_up()
        self._start_haproxy(haproxy)
        self._start_pgbouncer(pgbouncer)
        self._start_java(jars)

    def stop(self):
        for process in self._processes:
            process.kill()
            process.wait()

    def adapt(self, text, timeouts):
        text = text.replace("10.0.0.", self.c.network.address(0)[:-1])
        return substitute(text, timeouts) if self.patient else text

    def _write(self, name, text):
        path = os.path.join(self.c.dir, name)
        with open(path, "w", encoding="utf-8") as file:
            file.write(text)
        os.chmod(path, 0o644)
        return path

    def _start_server(self, name, command, **options):
        path = os.path.join(self.c.dir, name + ".log")
        with open(path, "w", encoding="utf-8") as log:
            process = subprocess.Popen(command, stdout=log, stderr=log, cwd="/", **options)
        self._processes.append(process)

        def listens():
            if process.poll() is not None:
                with open(path, encoding="utf-8") as log:
                    raise AssertionError("%s did not start: %s" % (name, log.read()))
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", self.ports[name])) == 0
        poll(name + " listens", listens)

    def _start_haproxy(self, program):
        text = self.adapt("\n".join(blocks("haproxy")), {"timeout check 1s": "timeout check 5s"})
        text = substitute(text, {
            "bind :5433": "bind 127.0.0.1:%d" % self.ports["haproxy"],
            "bind :5432": "bind 127.0.0.1:%d" % self.ports["leader"],
            "bind 127.0.0.1:5434": "bind 127.0.0.1:%d" % self.ports["pooler"]})
        self._start_server("haproxy", [program, "-db", "-f", self._write("haproxy.cfg", text)])

    def _start_pgbouncer(self, program):
        text = substitute(blocks("pgbouncer")[0], {
            "port=5434": "port=%d" % self.ports["pooler"],
            "listen_addr = *": "listen_addr = 127.0.0.1\nunix_socket_dir =",
            "listen_port = 6432": "listen_port = %d" % self.ports["pgbouncer"],
            "/etc/pgbouncer/userlist.txt": self._write("userlist.txt", '"app" "%s"\n' % PASSWORD)})
        # PgBouncer refuses to run as root, and another user may be unable to enter the source tree.
        command = [shutil.copy(program, self.c.dir), self._write("pgbouncer.ini", text)]
        self._start_server("pgbouncer", command, **as_postgres())

    def _start_java(self, jars):
        url = self.adapt(blocks("jdbc")[0].strip(), {"connectTimeout=1": "connectTimeout=5"})
        names = ("postgresql", "HikariCP", "slf4j-api", "slf4j-nop")
        self._java = subprocess.Popen(
            ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC",
             "-cp", ":".join(jars + name + ".jar" for name in names),
             os.path.join(HERE, "DocumentedJdbc.java"), url,
             self._write("hikari.properties", blocks("properties")[0])],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1)
        self._processes.append(self._java)
        threading.Thread(target=self._read_java, daemon=True).start()
        poll("the JVM starts", lambda: succeeds(lambda: self.through_java("direct")))

    def _read_java(self):
        for line in self._java.stdout:
            number, answer = line.strip().split(" ", 1)
            self._answers.pop(int(number)).set_result(answer)

    def through_java(self, how):
        with self._lock:
            number = next(self._numbers)
            future = self._answers[number] = concurrent.futures.Future()
            self._java.stdin.write("%d %s\n" % (number, how))
        try:
            answer = future.result(self.seconds)
        except concurrent.futures.TimeoutError:
            raise TimeoutError("no answer from JDBC") from None
        if answer.startswith("error"):
            raise pq.Error(answer, answer.split()[1])
        return node_number(answer)

    def connect(self, way):
        """Connect with libpq, either directly or to one of the `ports`."""
        if way == "libpq":
            timeout = re.search(r"connect_timeout=(\d+)", self.conninfo)[1]
            return pq.Connection(self.conninfo, int(timeout))
        return pq.Connection("host=127.0.0.1 port=%d dbname=nodedb user=app password=%s"
                             % (self.ports[way], PASSWORD), self.seconds)

    def visit(self, session):
        for statement in ("BEGIN", VISIT, "COMMIT"):
            session.send(statement)
            rows = session.result(self.seconds)
            if statement == VISIT:
                node = node_number(rows[0][0])
        return node

    def through(self, way):
        with self.connect(way) as session:
            return self.visit(session)

    def clients(self):
        """Return the clients that open a new connection for each transaction, by name."""
        return {"libpq": lambda: self.through("libpq"),
                "JDBC": lambda: self.through_java("direct"),
                "HAProxy": lambda: self.through("haproxy"),
                "HAProxy, leader first": lambda: self.through("leader"),
                "PgBouncer": lambda: self.through("pgbouncer")}


def succeeds(client):
    """Return the client's node, or None if its transaction failed."""
    with contextlib.suppress(*FAILURES):
        return client()
    return None


def victims(clients):
    """Yield nodes until each client has been using one of them at the time."""
    pending = dict(clients)
    while pending:
        nodes = {name: poll(name + " works", lambda: succeeds(client))
                 for name, client in pending.items()}
        victim = next(iter(nodes.values()))
        # JDBC picks a node at random, so every node is in use.
        pending = {name: client for name, client in pending.items()
                   if nodes[name] != victim and name not in ("JDBC", "HikariCP")}
        yield victim


@contextlib.contextmanager
def crash(c, i):
    """The server is killed, and its machine refuses connections."""
    c.kill(i)
    try:
        yield
    finally:
        c.start(i)


@contextlib.contextmanager
def silence(c, i):
    """All packets to and from the node vanish."""
    c.isolate(i)
    try:
        yield
    finally:
        c.heal()


@contextlib.contextmanager
def partition(c, i, others=None):
    """Packets between the node and `others` (by default all) vanish, but clients still reach it."""
    def neighbors(action, *entry):
        for a, b in itertools.permutations([i, *others] if others else c, 2):
            if i in (a, b):
                run("ip", "-n", c.network.namespace(a), "neigh", action, c.network.address(b),
                    "dev", c.network.link(a) + "i", *entry)
    neighbors("replace", "lladdr", UNUSED_MAC, "nud", "permanent")
    try:
        yield
    finally:
        neighbors("del")


@contextlib.contextmanager
def hidden(c, i):
    """Clients cannot reach the node, but the other nodes can."""
    neighbor = (c.network.address(i), "dev", c.network.bridge)
    run("ip", "neigh", "replace", *neighbor, "lladdr", UNUSED_MAC, "nud", "permanent")
    try:
        yield
    finally:
        run("ip", "neigh", "del", *neighbor)
