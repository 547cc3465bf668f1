"""Run the nodedb program, and start servers on which nothing is prepared for it."""
import contextlib
import os
import select
import socket
import subprocess

import cluster
import untidy

PROGRAM = os.path.join(cluster.BIN, "nodedb")
SECONDS = 300


def environment(**variables):
    kept = {name: value for name, value in os.environ.items() if not name.startswith("PG")}
    return dict(kept, **variables)


def address(server):
    return "%s:%d" % (server.host, server.listen)


@contextlib.contextmanager
def closed_port():
    """Reserve a port that refuses connections."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield reserved.getsockname()[1]


def connection_options(server):
    """The options name no database, so the program has to find the home database."""
    return ["-h", server.host, "-p", str(server.port), "-U", cluster.USER]


def command_line(server, arguments):
    return [PROGRAM, *(connection_options(server) if server else ()), *arguments]


def nodedb(server, *arguments, status=0, says="", stdin="", **variables):
    """Run the program to its end. Check its exit status, and that its output contains `says`."""
    done = subprocess.run(command_line(server, arguments), input=stdin, capture_output=True,
                          text=True, env=environment(**variables), timeout=SECONDS,
                          start_new_session=True)
    if done.returncode != status or says not in done.stdout + done.stderr:
        raise AssertionError("nodedb %s: wanted status %d and %r, got %d:\n%s%s" % (
            " ".join(arguments), status, says, done.returncode, done.stdout, done.stderr))
    return done


class Running:
    """The program in the background, with a terminal of its own."""

    def __init__(self, server, *arguments, wrapper=(), **variables):
        self.terminal, inside = os.openpty()
        self.output = ""
        self.process = subprocess.Popen(
            ["setsid", "--ctty", *wrapper, *command_line(server, arguments)],
            stdin=inside, stdout=inside, stderr=inside, env=environment(**variables))
        os.close(inside)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()
        os.close(self.terminal)

    def _read(self):
        if not select.select([self.terminal], [], [], SECONDS)[0]:
            raise TimeoutError("nodedb has printed nothing after:\n" + self.output)
        try:
            text = os.read(self.terminal, 4096).decode(errors="replace")
        except OSError:  # the program has exited
            text = ""
        self.output += text
        return text

    def expect(self, text):
        """Wait for this text, and forget the output up to its end."""
        def arrived():
            if text not in self.output and not self._read():
                raise AssertionError("nodedb exited without %r:\n%s" % (text, self.output))
            return text in self.output
        cluster.poll("output %r" % text, arrived, SECONDS, 0)
        self.output = self.output.split(text, 1)[1]

    def type(self, text):
        os.write(self.terminal, text.encode())

    def press_ctrl_c(self):
        self.type("\x03")

    def finish(self, status):
        while self._read():
            pass
        if self.process.wait(SECONDS) != status:
            raise AssertionError("wanted status %d, got %d:\n%s" % (
                status, self.process.returncode, self.output))


def plain_server(c, *lines):
    """Start a server as a package installs it: without nodedb's library, settings or database."""
    i = max(c.servers, default=0) + 1
    taken = {port for server in c.servers.values() for port in (server.port, server.listen)}
    server = c.servers[i] = cluster.Server(c.dir, i, "127.0.0.1", *cluster.free_ports(2, taken),
                                           database=c.database)
    server.first_oid = untidy.first_oid(i)
    server.initdb("\n".join([cluster.CONF, *untidy.settings(i, server.programs),
                             "shared_preload_libraries = 'pg_stat_statements'",
                             "cluster_name = '15/main'", cluster.NO_INIT_WAIT, *lines]))
    server.start()
    return server
