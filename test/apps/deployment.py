"""The environment in which an application runs: database servers, HAProxy and a work directory.

Invariants:
1. An application reaches the database only through HAProxy, also on the plain server, so the two
   deployments differ only in the servers.
2. Every process listens only on the loopback address.
3. On exit from the `with` block, every process has ended and the work directory is removed.
"""
import collections
import concurrent.futures
import contextlib
import glob
import http.client
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile

import checked
import cluster
import content
import pq

HOST = "127.0.0.1"
DATABASE = cluster.DATABASE
ROLE = "app"
PASSWORD = "app-password-1"
COMMAND_SECONDS = 900
REQUEST_SECONDS = 180

# These settings only change logging. All other settings keep their defaults.
LOGGING = ["log_line_prefix = '%m [%p] %b user=%u %e '", "log_connections = on"]
SERVER_ERROR = re.compile(r" user=%s (\w{5}) (?:ERROR|FATAL|PANIC):  (.*)" % ROLE)
SERVER_CRASH = re.compile(r"was terminated by signal \d+|PANIC:  .*")

HAPROXY_CONF = """
defaults
    mode tcp
    maxconn 300
    timeout connect 10s
    timeout client 1h
    timeout server 1h
listen database
    bind {host}:{port}
    balance roundrobin
{servers}
listen database_with_affinity
    bind {host}:{affinity_port}
    balance source
    hash-type consistent
    stick-table type ipv6 size 100k
    stick on src
{servers}
"""


def error_kind(message):
    """Remove the numbers from a message, so that errors from different runs can be compared."""
    return re.sub(r"\d+", "N", message.strip())[:200]


def run_clients(client_count, items, action):
    """Call action(item) for all items, in `client_count` threads. Return the results in order."""
    pool = concurrent.futures.ThreadPoolExecutor(client_count)
    try:
        return list(pool.map(action, items))
    finally:
        pool.shutdown(wait=False, cancel_futures=True)


class Outcome:
    """The result of one workload on one deployment."""

    def __init__(self):
        self.operations = 0                             # requests, jobs or test cases attempted
        self.failures = collections.Counter()           # errors that the application reported
        self.server_errors = collections.Counter()      # errors in the logs of the servers
        self.invariants = {}                            # values that both runs must agree on


class Deployment:
    """The parts that both deployments share. Subclasses start the database servers.

    haproxy: the path of the program. log_dir: the directory that receives the logs on exit.
    """

    def __init__(self, haproxy, log_dir):
        self.outcome = Outcome()
        self._haproxy, self._log_dir = haproxy, log_dir
        self._cleanup = contextlib.ExitStack()
        self._services = contextlib.ExitStack()         # HAProxy and the application's server
        self._requests = []                             # the error of each request, or None

    def __enter__(self):
        try:
            self._root = self._cleanup.enter_context(
                tempfile.TemporaryDirectory(prefix="nodedb-apps-"))
            os.chmod(self._root, 0o755)
            self.dir = os.path.join(self._root, "app")
            os.mkdir(self.dir)
            self._start_servers(os.path.join(self._root, "servers"))
            self._cleanup.callback(self._save_logs)
            self._cleanup.push(self._services)
            self._create_role()
            self.port, self.affinity_port, self.http_port = cluster.free_ports(3)
            self.url = "postgres://%s:%s@%s:%d/%s" % (ROLE, PASSWORD, HOST, self.port, DATABASE)
            self._start_haproxy()
        except BaseException:
            self._cleanup.close()
            raise
        return self

    def __exit__(self, *_):
        self._cleanup.close()

    def _create_role(self):
        self.query("CREATE ROLE %s LOGIN PASSWORD '%s'" % (ROLE, PASSWORD))
        for server in self.servers:
            with pq.Connection(server.dsn()) as connection:
                connection.execute("ALTER DATABASE %s OWNER TO %s" % (DATABASE, ROLE))

    def _haproxy_servers(self):
        return ["server node%d %s:%d" % (s.number, s.host, s.port) for s in self.servers]

    def _start_haproxy(self):
        servers = "".join("    %s\n" % line for line in self._haproxy_servers())
        conf = HAPROXY_CONF.format(host=HOST, port=self.port, affinity_port=self.affinity_port,
                                   servers=servers)
        self.start("haproxy", [self._haproxy, "-db", "-f", self.write("haproxy.cfg", conf)],
                   self.port)

    def _save_logs(self):
        os.makedirs(self._log_dir, exist_ok=True)
        for path in glob.glob(self.dir + "/*.log"):
            shutil.copy(path, self._log_dir)
        for server in self.servers:
            shutil.copy(server.log, os.path.join(self._log_dir, "node%d.log" % server.number))

    def expect_log(self, pattern):
        """Declare an internal error (XX000) that the application provokes on any server."""

    def write(self, name, text):
        """Write a file below the work directory, and return its path."""
        path = os.path.join(self.dir, name)
        os.makedirs(os.path.dirname(path), exist_ok=True)
        with open(path, "w") as file:
            file.write(text)
        return path

    def read(self, name):
        """Return the text of a file below the work directory, or "" if it does not exist."""
        try:
            with open(os.path.join(self.dir, name), errors="replace") as file:
                return file.read()
        except FileNotFoundError:
            return ""

    @contextlib.contextmanager
    def _process(self, name, command, env=(), cwd=None, unprivileged=False):
        """Run a command in its own process group, with its output in NAME.log."""
        options = cluster.as_postgres() if unprivileged else {}
        # The caller's environment is not inherited, because it may name a proxy or a database.
        options["env"] = dict(env, PATH=os.environ["PATH"], HOME=self.dir, TMPDIR=self.dir,
                              LANG="C.UTF-8")
        with open(os.path.join(self.dir, name + ".log"), "wb") as log:
            process = subprocess.Popen(command, cwd=cwd or self.dir, stdin=subprocess.DEVNULL,
                                       stdout=log, stderr=log, start_new_session=True, **options)
        try:
            yield process
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    def _exit_error(self, name, process):
        return RuntimeError("%s exited with status %d (%s):\n%s" % (
            name, process.returncode, self.label, self.read(name + ".log")[-2000:]))

    def run(self, name, command, check=True, **options):
        """Run a command to completion, and return its output. _process() has the options."""
        with self._process(name, command, **options) as process:
            if process.wait(COMMAND_SECONDS) != 0 and check:
                raise self._exit_error(name, process)
        return self.read(name + ".log")

    def start(self, name, command, port, **options):
        """Start a server that runs until finish(), and wait until it listens."""
        self._last_service = self._services.enter_context(contextlib.ExitStack())
        process = self._last_service.enter_context(self._process(name, command, **options))

        def is_listening():
            if process.poll() is not None:
                raise self._exit_error(name, process)
            with socket.socket() as probe:
                return probe.connect_ex((HOST, port)) == 0
        cluster.poll("start of " + name, is_listening, REQUEST_SECONDS)

    def stop_last(self):
        """Stop the server that start() has started last."""
        self._last_service.close()

    def count_failed_requests(self):
        return sum(map(bool, self._requests))

    def request(self, operation, method, path, body=None, headers=(), find_error=None):
        """Send one HTTP request to the application, and count it. Threads may call this method.

        body: a string, or a value to send as JSON. find_error: a function that returns the error
        in a decoded response, for applications that report errors with status 200.

        Returns the decoded response, or None if the request failed.
        """
        headers = {"Content-Type": "application/json", **dict(headers)}
        if body is not None and not isinstance(body, str):
            body = json.dumps(body)
        connection = http.client.HTTPConnection(HOST, self.http_port, timeout=REQUEST_SECONDS)
        with contextlib.closing(connection):
            connection.request(method, path, body, headers)
            response = connection.getresponse()
            text = response.read()
        if response.status >= 300:
            answer, error = None, "HTTP %d" % response.status
        else:
            answer = json.loads(text or "{}")
            error = find_error and find_error(answer)
        self._requests.append(error and "%s: %s" % (operation, error))
        return None if error else answer

    def query(self, sql):
        """Run SQL as a superuser, directly on the first running server, and return the rows."""
        with pq.Connection(next(s for s in self.servers if s.running()).dsn()) as connection:
            return connection.execute(sql)

    def connect(self, database=DATABASE):
        """Connect as the application does."""
        return pq.Connection("host=%s port=%d dbname=%s user=%s password=%s" % (
            HOST, self.port, database, ROLE, PASSWORD), REQUEST_SECONDS)

    def measure(self, queries):
        """Record invariants. `queries` maps the name of each to a query that returns an integer."""
        for name, sql in queries.items():
            rows = self.query(sql)
            self.outcome.invariants[name] = int(rows[0][0]) if rows and rows[0][0] else None

    def wait_disconnected(self):
        """Wait until the application has no session on any server."""
        sql = "SELECT count(*) FROM pg_stat_activity WHERE usename = '%s'" % ROLE
        for server in self.servers:
            with pq.Connection(server.dsn()) as connection:
                cluster.poll("end of the application's sessions",
                             lambda: connection.value(sql) == "0", REQUEST_SECONDS)

    def finish(self):
        """Stop the application, and return the outcome with the errors in the server logs."""
        self._services.close()
        self.wait_disconnected()
        outcome = self.outcome
        outcome.operations += len(self._requests)
        outcome.failures.update(filter(None, self._requests))
        unused_count = 0
        for server in self.servers:
            with open(server.log, errors="replace") as file:
                log = file.read()
            outcome.server_errors.update(SERVER_CRASH.findall(log))
            # 08006 only means that the client exited without closing its connection.
            outcome.server_errors.update("%s %s" % (sqlstate, error_kind(message))
                                         for sqlstate, message in SERVER_ERROR.findall(log)
                                         if sqlstate != "08006")
            unused_count += "authorized: user=%s " % ROLE not in log
        outcome.invariants["servers that the application never connected to"] = unused_count
        return outcome


class PlainDeployment(Deployment):
    """One PostgreSQL server without nodedb."""

    label = "plain-server"

    def _start_servers(self, directory):
        server = cluster.Server(directory, 1, HOST, cluster.free_ports(1)[0], None)
        server.initdb(cluster.CONF + "\n".join(LOGGING))
        self._cleanup.callback(server.stop, "immediate")
        server.start()
        with pq.Connection(server.dsn("postgres")) as connection:
            connection.execute("CREATE DATABASE " + DATABASE)
        self.servers = [server]


class ClusterDeployment(Deployment):
    """Three nodedb nodes, with scope 'server'."""

    label = "cluster"

    def _start_servers(self, directory):
        self._cluster = checked.Cluster(3, directory, conf=LOGGING, scope="server",
                                        tidy="it is compared with a plain server")
        self._cleanup.callback(self._cluster.down)
        self._cluster.up()
        self.servers = list(self._cluster.servers.values())

    def expect_log(self, pattern):
        self._cluster.expect_log(pattern)

    def finish(self):
        """Also check that all nodes hold the same data."""
        outcome = super().finish()
        content.same_everywhere(self._cluster)
        return outcome
