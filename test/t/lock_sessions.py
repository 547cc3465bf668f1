"""Sessions that wait for each other's locks, for the tests of locks across nodes."""
import threading

from harness import Error, equal, poll

SECONDS = 30


class Sessions:
    """Opens sessions on the nodes, and closes them all at the end of a `with` block."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.opened = []

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for session in self.opened:
            session.connection.close()

    def on(self, node, sql=None):
        session = Session(self.cluster, node)
        self.opened.append(session)
        if sql:
            session.run(sql)
        return session


class Session:
    def __init__(self, cluster, node):
        self.cluster, self.node = cluster, node
        self.connection = cluster.connect(node)
        self.pid = self.connection.value("SELECT pg_backend_pid()")
        self.connection.execute("SET nodedb.statement_retries = 0")

    def run(self, sql):
        self.connection.send(sql)
        return self.result()

    def result(self):
        return [tuple(row) for row in self.connection.result(SECONDS)]

    def outcome(self):
        """The SQLSTATE of the statement that was sent, or "ok"."""
        try:
            self.result()
        except Error as error:
            return error.sqlstate
        return "ok"

    def waits_shown(self):
        """Its rows of nodedb.locks, as (locktype, relation, mode, blocker_node, blocker_pid)."""
        return [tuple(row) for row in self.cluster.execute(self.node, """
            SELECT locktype, relation, mode, blocker_node, blocker_pid FROM nodedb.locks
            WHERE node = $1 AND pid = $2""", self.node, self.pid)]

    def is_waiting_for(self, blocker):
        equal(self.connection.waiting(), True, "the statement is still running")
        return any(row[3:] == (str(blocker.node), blocker.pid) for row in self.waits_shown())

    def wait_for(self, blocker, sql):
        """Sends the statement, and returns once nodedb.locks shows that it waits for `blocker`."""
        self.connection.send(sql)
        poll("a wait for the other session", lambda: self.is_waiting_for(blocker), SECONDS)


class Load:
    """Runs a transaction in a loop on each of the nodes, without retries, inside a `with` block."""

    def __init__(self, cluster, nodes, sql):
        self.commits, self.errors = [0] * len(nodes), []
        self.stopping = threading.Event()
        self.threads = [threading.Thread(target=self._work, args=(i, Session(cluster, node), sql))
                        for i, node in enumerate(nodes)]

    def _work(self, i, session, sql):
        with session.connection:
            while not self.stopping.is_set() and not self.errors:
                try:
                    session.run(sql)
                    self.commits[i] += 1
                except (Error, TimeoutError) as error:
                    self.errors.append(error)

    def advance(self, commits=3):
        """Waits until each client has committed so many more transactions."""
        goals = [count + commits for count in self.commits]
        poll("progress of all clients", lambda: self.errors or all(
            count >= goal for count, goal in zip(self.commits, goals)), SECONDS)
        equal(self.errors, [])

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, failure, *_):
        self.stopping.set()
        for thread in self.threads:
            thread.join()
        if failure is None:
            equal(self.errors, [])
